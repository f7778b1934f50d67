"""`weaklink github`: the last step of a nightly job, which tells GitHub what the night found."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator, Sequence
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any

import httpx
from msgspec.structs import asdict, replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK, EXIT_WRONG
from weaklink.harness.cli import failure_db
from weaklink.harness.cli.commands.run import write_index
from weaklink.harness.cli.terminal import say
from weaklink.harness.report import github as text
from weaklink.harness.report.github import Links
from weaklink.harness.store.campaign_stats import PAUSE
from weaklink.harness.store.run_directory import ask_inside, contents
from weaklink.harness.store.triage import BACK, NEW, Cause, day, morning

MOST_ISSUES = 5  # a night: one bug can show in many ways
PAGES, PER_PAGE = 20, 100  # of open issues that are looked through
PNG = b"\x89PNG\r\n\x1a\n"


def github(results: Path, *, pictures: bool, issues: bool) -> int:
    """Write the job's summary and its annotations; outside a job, print them. `pictures` are put
    where the summary can show them, and `issues` are filed. What GitHub refuses costs no summary,
    and gives the exit code 255. Raises UserError where nothing has run tonight."""
    told = morning(results)
    if not told.nights:
        raise UserError(f"{results}: no runs are kept here")
    is_job = "GITHUB_STEP_SUMMARY" in os.environ
    if is_job and datetime.now().astimezone() - (last := told.nights[-1].ended) > PAUSE:
        raise UserError(f"{results}: nothing has run since {day(last)}, so there is no news")
    links, troubles = _links(), []
    if pictures or issues:
        with closing(_Repository()) as repository:
            try:
                if pictures:
                    shown = text.seen(told)[: text.IN_FULL]
                    links = replace(links, pictures=_publish(shown, results, repository, links))
            except InfrastructureError as error:
                troubles.append(f"The pictures are missing, which need `contents: write`: {error}")
            try:
                if issues:
                    for name, address in _file(text.seen(told), repository, links):
                        failure_db.link(results, name, address)
            except InfrastructureError as error:
                troubles.append(f"Issues were not filed, which needs `issues: write`: {error}")
        told = morning(results)
        write_index(results)
    _add_to_summary(text.summary(told, links, troubles))
    for cause in told.causes if is_job else ():
        if cause.state in (NEW, BACK):
            say(text.annotation(cause))
    for trouble in troubles:
        say(trouble, err=True)
    return EXIT_BROKEN if troubles else EXIT_OK


def _links() -> Links:
    if not (name := os.environ.get("GITHUB_REPOSITORY")):
        return Links()
    repository = f"{os.environ.get('GITHUB_SERVER_URL', 'https://github.com')}/{name}"
    run = os.environ.get("GITHUB_RUN_ID")
    return Links(repository, f"{repository}/actions/runs/{run}" if run else "")


def _add_to_summary(summary: str) -> None:
    if not (path := os.environ.get("GITHUB_STEP_SUMMARY")):
        say(summary)
        return
    try:
        with open(path, "a", encoding="utf-8", errors="replace") as file:
            file.write(summary)
    except OSError as error:
        raise UserError(f"{path}: the summary cannot be written: {error.strerror}") from None


class _Repository:
    """The job's repository in GitHub's REST API. Raises UserError without a name and a token."""

    def __init__(self) -> None:
        for name in ("GITHUB_REPOSITORY", "GITHUB_TOKEN"):
            if not os.environ.get(name):
                what = f"--pictures and --issues need the variable {name}"
                raise UserError(f"{what}: see docs/how-to/github.md")
        api = os.environ.get("GITHUB_API_URL", "https://api.github.com")
        self._http = httpx.Client(
            base_url=f"{api}/repos/{os.environ['GITHUB_REPOSITORY']}/",
            headers={
                "Authorization": f"Bearer {os.environ['GITHUB_TOKEN']}",
                "Accept": "application/vnd.github+json",
            },
            timeout=60,
        )

    def ask(self, path: str, **json: Any) -> Any:
        """What it answers to a GET, or with `json` to a POST. Raises InfrastructureError."""
        try:
            answer = self._http.request("POST" if json else "GET", path, json=json or None)
            if answer.is_success:
                return answer.json()
        except (httpx.HTTPError, ValueError) as error:
            raise InfrastructureError(
                f"GitHub did not answer: {error}", code=ErrorCode.GITHUB_REQUEST_FAILED
            ) from None
        raise InfrastructureError(
            f"GitHub answered {answer.status_code}: {answer.text[:200]}",
            code=ErrorCode.GITHUB_REQUEST_FAILED,
        )

    def close(self) -> None:
        """Close the connection."""
        self._http.close()


def _publish(
    causes: Sequence[Cause], results: Path, repository: _Repository, links: Links
) -> dict[str, str]:
    """The addresses of their pictures. GitHub only shows a picture that has one, so they become a
    commit. It is on no branch, and clones do not fetch it."""
    tree: list[dict[str, str]] = []
    names = {}
    for cause in causes:
        if data := _png(cause.picture, results):
            content = base64.b64encode(data).decode()
            sha = repository.ask("git/blobs", content=content, encoding="base64")["sha"]
            names[cause.name] = f"{len(tree) + 1}.png"
            tree.append({"path": names[cause.name], "mode": "100644", "type": "blob", "sha": sha})
    if not tree:
        return {}
    message = f"Pictures of the failures that Weaklink found\n\n{links.run}"
    made = repository.ask("git/trees", tree=tree)["sha"]
    commit = repository.ask("git/commits", message=message, tree=made, parents=[])["sha"]
    repository.ask("git/refs", ref=f"refs/weaklink/{commit}", sha=commit)
    return {
        name: f"{links.repository}/blob/{commit}/{file}?raw=true" for name, file in names.items()
    }


def _png(path: Path | None, results: Path) -> bytes:
    """A picture among the results, and no other file that a link there may lead to."""
    if path is None:
        return b""
    try:
        ask_inside(results, path)
        data = contents(path)
    except UserError:
        return b""
    return data if data.startswith(PNG) else b""


def _file(
    causes: Sequence[Cause], repository: _Repository, links: Links
) -> Iterator[tuple[str, str]]:
    """Have an issue for each cause that has none, or that is back after its issue was closed: the
    cause's name, and the issue's address. Runs without a verdict accuse nobody."""
    due = [c for c in causes if c.exit == EXIT_WRONG and (not c.link or c.state == BACK)]
    open_ones = list(_open_issues(repository)) if due else []
    marked = {mark: address for address, body in open_ones for mark in text.marks_in(body)}
    left = MOST_ISSUES
    for cause in due:
        marks = map(text.mark, (cause.name, *cause.former_signatures))
        if address := next(filter(None, map(marked.get, marks)), None):
            yield cause.name, address
        elif left and cause.link not in dict(open_ones):
            left -= 1
            address = repository.ask("issues", **asdict(text.issue(cause, links)))["html_url"]
            say(f"filed {address}: {cause.headline}")
            yield cause.name, address


def _open_issues(repository: _Repository) -> Iterator[tuple[str, str]]:
    """Their addresses and texts."""
    for page in range(1, PAGES + 1):
        found = repository.ask(f"issues?state=open&per_page={PER_PAGE}&page={page}")
        yield from ((issue["html_url"], issue.get("body") or "") for issue in found)
        if len(found) < PER_PAGE:
            return
