"""Publish the results of the latest test session to GitHub: summary, plots and issues."""

from __future__ import annotations

import base64
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.publishing.github_api import GitHubClient
from weaklink.harness.publishing.reports import note_skipped_runs, write_index
from weaklink.harness.report.text import github as text, junit
from weaklink.harness.report.text.github import GitHubLinks
from weaklink.harness.results import failure_db
from weaklink.harness.results.job_status import JobStatus, load_job_status
from weaklink.harness.results.latest_tests import load_latest_tests
from weaklink.harness.results.run_directory import safe_read_bytes
from weaklink.harness.results.triage import REGRESSED, FailureGroup, load_triage

MAX_NEW_ISSUES = 5  # Per session, because one bug can have many signatures.
MAX_ISSUE_PAGES = 20  # Limits the search of open issues.
ISSUES_PER_PAGE = 100
PNG_SIGNATURE = b"\x89PNG\r\n\x1a\n"


OnIssueFiled = Callable[[FailureGroup, str], None]


class Publication(Struct, frozen=True):
    """What remains to be shown after publishing.

    Attributes:
        summary: The summary, unless it was written for GitHub Actions.
        annotations: The workflow commands that annotate the job in GitHub Actions.
        errors: The requests to GitHub that failed. The summary is complete regardless.
        job: Whether the job's searches ran and finished.
    """

    summary: str
    annotations: Sequence[str]
    errors: Sequence[str]
    job: JobStatus


def publish_results(
    results_dir: Path, *, upload_images: bool, file_issues: bool, on_filed: OnIssueFiled
) -> Publication:
    """Write the job summary of the latest session, and upload plots and file issues on request.

    Args:
        results_dir: The results directory.
        upload_images: Whether to upload the plots so that the summary can show them.
        file_issues: Whether to file an issue for each failure that has none.
        on_filed: Called with the failure and the URL of each new issue.

    Raises:
        UserError: If there are no runs, outside GitHub Actions.
    """
    triage = load_triage(results_dir)
    note_skipped_runs(results_dir)
    in_actions = bool(os.environ.get("GITHUB_STEP_SUMMARY"))
    job = load_job_status(results_dir, triage.sessions)
    if not (triage.sessions or job.unfinished or job.merged_jobs or in_actions):
        raise UserError(f"{results_dir}: no saved runs were found")
    if in_actions and not job.has_results:
        _replace_cached_junit_reports(results_dir, job)

    links = _links_from_environment()
    errors = []
    if job.has_results and (upload_images or file_issues):
        with closing(GitHubClient()) as client:
            try:
                if upload_images:
                    detailed = text.select_active_groups(triage)[: text.MAX_DETAILED_GROUPS]
                    links = replace(
                        links, image_urls=_upload_images(detailed, results_dir, client, links)
                    )
            except InfrastructureError as error:
                errors.append(f"Could not upload the plots: {error}")
            try:
                if file_issues:
                    for signature, url in _file_issues(
                        text.select_active_groups(triage), client, links, on_filed
                    ):
                        failure_db.save_issue_link(results_dir, signature, url)
            except InfrastructureError as error:
                errors.append(f"Could not file issues: {error}")
        triage = load_triage(results_dir)

    write_index(results_dir, job)  # To add the issues, and because a killed search wrote none.
    tests = load_latest_tests(results_dir, triage, text.MAX_TABLES)
    summary = text.format_job_summary(triage, links, errors, job, tests)
    if not in_actions:
        return Publication(summary, [], errors, job)
    _append_job_summary(os.environ["GITHUB_STEP_SUMMARY"], summary)
    return Publication("", text.format_annotations(triage, job), errors, job)


def _replace_cached_junit_reports(results_dir: Path, job: JobStatus) -> None:
    """Replace Weaklink's JUnit reports, which a cache has restored, with an error."""
    unfinished = junit.make_unfinished_test(" ".join(job.notes))
    for path in results_dir.glob("*.xml"):
        with suppress(UserError):  # It is another program's file.
            ensure_inside(results_dir, path)
            junit.write_junit_xml(path, [], extra_tests=[unfinished])


def _links_from_environment() -> GitHubLinks:
    """Return the URLs of the repository and the workflow run, from GitHub Actions variables."""
    if not (name := os.environ.get("GITHUB_REPOSITORY")):
        return GitHubLinks()
    repository_url = f"{os.environ.get('GITHUB_SERVER_URL', 'https://github.com')}/{name}"
    run_id = os.environ.get("GITHUB_RUN_ID")
    return GitHubLinks(repository_url, f"{repository_url}/actions/runs/{run_id}" if run_id else "")


def _append_job_summary(path: str, summary: str) -> None:
    try:
        with open(path, "a", encoding="utf-8", errors="replace") as file:
            file.write(summary)
    except OSError as error:
        raise UserError(f"{path}: the summary cannot be written: {error.strerror}") from None


def _upload_images(
    groups: Sequence[FailureGroup], results_dir: Path, client: GitHubClient, links: GitHubLinks
) -> dict[str, str]:
    """Upload the plot of each failure group, and return the URLs by signature.

    A job summary can only show images that have a URL, so the plots are stored in a commit. The
    commit is on no branch, and clones do not fetch it.
    """
    tree: list[dict[str, str]] = []
    file_names = {}
    for group in groups:
        if data := _read_png(group.plot, results_dir):
            content = base64.b64encode(data).decode()
            sha = client.request("git/blobs", content=content, encoding="base64")["sha"]
            file_names[group.signature] = f"{len(tree) + 1}.png"
            tree.append(
                {"path": file_names[group.signature], "mode": "100644", "type": "blob", "sha": sha}
            )
    if not tree:
        return {}
    message = f"Plots of the failures that Weaklink found\n\n{links.run_url}"
    tree_sha = client.request("git/trees", tree=tree)["sha"]
    commit = client.request("git/commits", message=message, tree=tree_sha, parents=[])["sha"]
    find_ref = partial(client.request, f"git/matching-refs/weaklink/{commit}")
    client.request("git/refs", find_applied=find_ref, ref=f"refs/weaklink/{commit}", sha=commit)
    return {
        signature: f"{links.repository_url}/blob/{commit}/{file}?raw=true"
        for signature, file in file_names.items()
    }


def _read_png(path: Path | None, results_dir: Path) -> bytes:
    """Read a PNG file in the results directory.

    Return b"" if it is missing, is not a PNG, or is reached by a link out of the directory.
    """
    if path is None:
        return b""
    try:
        ensure_inside(results_dir, path)
        data = safe_read_bytes(path)
    except UserError:
        return b""
    return data if data.startswith(PNG_SIGNATURE) else b""


def _file_issues(
    groups: Sequence[FailureGroup],
    client: GitHubClient,
    links: GitHubLinks,
    on_filed: OnIssueFiled,
) -> Iterator[tuple[str, str]]:
    """Find or file an issue for each failure that needs one, and yield `(signature, url)`.

    A failure needs an issue if it has none, or if its issue was closed before it regressed or
    changed. Runs without a verdict get no issue.
    """
    unreported = [
        group
        for group in groups
        if group.exit_code == EXIT_FAILED
        and (not group.link or group.state == REGRESSED or group.differs_from_acceptance)
    ]
    open_issues = list(_list_open_issues(client)) if unreported else []
    url_by_marker = {
        marker: url for url, body in open_issues for marker in text.find_issue_markers(body)
    }
    remaining = MAX_NEW_ISSUES
    for group in unreported:
        markers = map(text.format_issue_marker, (group.signature, *group.former_signatures))
        if url := next(filter(None, map(url_by_marker.get, markers)), None):
            yield group.signature, url
        elif remaining and group.link not in dict(open_issues):
            remaining -= 1
            url = _create_issue(group, client, links)
            on_filed(group, url)
            yield group.signature, url


def _create_issue(group: FailureGroup, client: GitHubClient, links: GitHubLinks) -> str:
    """File a failure's issue exactly once, and return its URL."""
    marker = text.format_issue_marker(group.signature)

    def find_issue() -> dict[str, str] | None:
        urls = (url for url, body in _list_open_issues(client) if marker in body)
        return next(({"html_url": url} for url in urls), None)

    draft = text.draft_issue(group, links)
    issue = client.request("issues", find_applied=find_issue, title=draft.title, body=draft.body)
    return str(issue["html_url"])


def _list_open_issues(client: GitHubClient) -> Iterator[tuple[str, str]]:
    """Yield the URL and the body of each open issue."""
    for page in range(1, MAX_ISSUE_PAGES + 1):
        issues = client.request(f"issues?state=open&per_page={ISSUES_PER_PAGE}&page={page}")
        yield from ((issue["html_url"], issue.get("body") or "") for issue in issues)
        if len(issues) < ISSUES_PER_PAGE:
            return
