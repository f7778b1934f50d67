"""`weaklink github`: publish the results of the latest test session to GitHub."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.cli.terminal import echo, echo_workflow_command
from weaklink.harness.publishing.github_publishing import publish_results


def publish_to_github(results_dir: Path, *, upload_images: bool, file_issues: bool) -> int:
    """Publish the results, and return the exit code."""
    publication = publish_results(
        results_dir,
        upload_images=upload_images,
        file_issues=file_issues,
        on_filed=lambda group, url: echo(f"filed {url}: {group.summary}"),
    )
    if publication.summary:
        echo(publication.summary)
    for annotation in publication.annotations:
        echo_workflow_command(annotation)
    for message in publication.errors:
        echo(message, err=True)
    if publication.errors:
        return EXIT_ERROR
    return EXIT_OK if publication.job.is_complete else EXIT_UNKNOWN
