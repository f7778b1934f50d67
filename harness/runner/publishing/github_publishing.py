"""Publish the results of the latest test session to GitHub: summary, plots and issues."""

from __future__ import annotations

import base64
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import httpx
from msgspec import Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_FAILED
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.history.formatting import sanitize_line
from weaklink.harness.report import github as text, junit
from weaklink.harness.report.github import GitHubLinks
from weaklink.harness.runner.publishing.reports import note_skipped_runs, write_index
from weaklink.harness.store import failure_db
from weaklink.harness.store.job_status import JobStatus, load_job_status
from weaklink.harness.store.run_directory import safe_read_bytes
from weaklink.harness.store.triage import NEW, REGRESSED, FailureGroup, load_triage

MAX_NEW_ISSUES = 5  # Per session, because one bug can have many signatures.
MAX_ISSUE_PAGES = 20  # Limits the search of open issues.
ISSUES_PER_PAGE = 100
PNG_SIGNATURE = b"\x89PNG\r\n\x1a\n"


OnIssueFiled = Callable[[FailureGroup, str], None]


class Publication(Struct, frozen=True):
    """What remains to be shown after publishing.

    Attributes:
        output: The annotations in GitHub Actions, and the summary elsewhere.
        errors: The requests to GitHub that failed. The summary is complete regardless.
        job: Whether the job's searches ran and finished.
    """

    output: Sequence[str]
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
    in_actions = "GITHUB_STEP_SUMMARY" in os.environ
    job = load_job_status(results_dir, triage.sessions)
    if not (triage.sessions or job.unfinished or job.merged_jobs or in_actions):
        raise UserError(f"{results_dir}: no saved runs were found")
    if in_actions and not job.has_results:
        _replace_cached_junit_reports(results_dir, job)

    links = _links_from_environment()
    errors = []
    if job.has_results and (upload_images or file_issues):
        with closing(_GitHubClient()) as client:
            try:
                if upload_images:
                    detailed = text.select_active_groups(triage)[: text.MAX_DETAILED_GROUPS]
                    links = replace(
                        links, image_urls=_upload_images(detailed, results_dir, client, links)
                    )
            except InfrastructureError as error:
                errors.append(
                    f"Could not upload the plots, which requires `contents: write`: {error}"
                )
            try:
                if file_issues:
                    for signature, url in _file_issues(
                        text.select_active_groups(triage), client, links, on_filed
                    ):
                        failure_db.save_issue_link(results_dir, signature, url)
            except InfrastructureError as error:
                errors.append(f"Could not file issues, which requires `issues: write`: {error}")
        triage = load_triage(results_dir)

    write_index(results_dir, job)  # To add the issues, and because a killed search wrote none.
    summary = text.format_job_summary(triage, links, errors, job)
    output = []
    if path := os.environ.get("GITHUB_STEP_SUMMARY"):
        _append_job_summary(path, summary)
    else:
        output.append(summary)
    if in_actions:
        output += [f"::error::{sanitize_line(note)}" for note in job.notes]
    if in_actions and job.has_results:
        output += [
            text.format_annotation(group)
            for group in triage.groups
            if group.state in (NEW, REGRESSED)
        ]
        output += map(text.format_obsolete_annotation, triage.obsolete_acceptances)
    return Publication(output, errors, job)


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


class _GitHubClient:
    """A client for the job's repository in GitHub's REST API.

    The constructor raises UserError unless GITHUB_REPOSITORY and GITHUB_TOKEN are set.
    """

    def __init__(self) -> None:
        for name in ("GITHUB_REPOSITORY", "GITHUB_TOKEN"):
            if not os.environ.get(name):
                message = f"--upload-images and --issues need the environment variable {name}"
                raise UserError(f"{message}: see docs/how-to/github-actions.md")
        api_url = os.environ.get("GITHUB_API_URL", "https://api.github.com")
        self._http = httpx.Client(
            base_url=f"{api_url}/repos/{os.environ['GITHUB_REPOSITORY']}/",
            headers={
                "Authorization": f"Bearer {os.environ['GITHUB_TOKEN']}",
                "Accept": "application/vnd.github+json",
            },
            timeout=60,
        )

    def request(self, path: str, **body: Any) -> Any:
        """Call the GitHub REST API at `path`, and return the decoded JSON response.

        Keyword arguments are sent as the JSON body of a POST request. Without any, the request is a
        GET.

        Raises:
            InfrastructureError: If the request fails.
        """
        try:
            response = self._http.request("POST" if body else "GET", path, json=body or None)
            if response.is_success:
                return response.json()
        except (httpx.HTTPError, ValueError) as error:
            raise InfrastructureError(
                f"the request to GitHub failed: {error}", code=ErrorCode.GITHUB_REQUEST_FAILED
            ) from None
        raise InfrastructureError(
            f"GitHub returned {response.status_code}: {response.text[:200]}",
            code=ErrorCode.GITHUB_REQUEST_FAILED,
        )

    def close(self) -> None:
        self._http.close()


def _upload_images(
    groups: Sequence[FailureGroup], results_dir: Path, client: _GitHubClient, links: GitHubLinks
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
    client.request("git/refs", ref=f"refs/weaklink/{commit}", sha=commit)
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
    client: _GitHubClient,
    links: GitHubLinks,
    on_filed: OnIssueFiled,
) -> Iterator[tuple[str, str]]:
    """Find or file an issue for each failure that needs one, and yield `(signature, url)`.

    A failure needs an issue if it has none, or if it regressed after its issue was closed. Runs
    without a verdict get no issue.
    """
    unreported = [
        group
        for group in groups
        if group.exit_code == EXIT_FAILED and (not group.link or group.state == REGRESSED)
    ]
    open_issues = list(_list_open_issues(client)) if unreported else []
    url_by_marker = {
        marker: url for url, body in open_issues for marker in text.find_issue_markers(body)
    }
    remaining = MAX_NEW_ISSUES
    for group in unreported:
        if url := url_by_marker.get(text.format_issue_marker(group.signature)):
            yield group.signature, url
        elif remaining and group.link not in dict(open_issues):
            remaining -= 1
            url = client.request("issues", **asdict(text.draft_issue(group, links)))["html_url"]
            on_filed(group, url)
            yield group.signature, url


def _list_open_issues(client: _GitHubClient) -> Iterator[tuple[str, str]]:
    """Yield the URL and the body of each open issue."""
    for page in range(1, MAX_ISSUE_PAGES + 1):
        issues = client.request(f"issues?state=open&per_page={ISSUES_PER_PAGE}&page={page}")
        yield from ((issue["html_url"], issue.get("body") or "") for issue in issues)
        if len(issues) < ISSUES_PER_PAGE:
            return
