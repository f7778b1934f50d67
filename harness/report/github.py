"""The causes of a night in GitHub's forms: a job's summary, annotations, and the texts of issues.

Source: docs.github.com, "Workflow commands for GitHub Actions".
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import quote, urlencode

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_WRONG
from weaklink.harness.report import failure_report
from weaklink.harness.report.html.index_page import title
from weaklink.harness.report.markdown import as_block, as_text
from weaklink.harness.store.triage import BACK, NEW, STILL, Cause, Morning, day

SEEN = (NEW, BACK, STILL)  # in the last night
IN_FULL, IN_A_LINE, NIGHTS = 10, 30, 7  # at most: a summary of more than 1 MB is not shown
TITLE, BODY = 200, 60_000  # characters of an issue; GitHub takes 256 and 65,536

_MARK = re.compile(r"<!-- weaklink [0-9a-f]{16} -->")
_ADDRESS = re.compile(r"https?://[^\s<>()]+")


class Links(Struct, frozen=True):
    """Addresses on GitHub, or "": of the `repository`, of this `run` of the workflow, and of the
    `pictures` by the names of their causes."""

    repository: str = ""
    run: str = ""
    pictures: Mapping[str, str] = {}


class Issue(Struct, frozen=True):
    """An issue that can be filed as it is."""

    title: str
    body: str


def seen(morning: Morning) -> list[Cause]:
    """The causes that the last night saw, new ones first."""
    return [cause for cause in morning.causes if cause.state in SEEN]


def summary(morning: Morning, links: Links, notes: list[str]) -> str:
    """The job's summary in Markdown: the causes, then the nights. There must be a night."""
    parts = [f"## {title(morning)}", *(f"> {as_text(n)}" for n in notes)]
    shown = seen(morning)[:IN_FULL]
    for cause in shown:
        parts += _in_full(cause, links)
    if others := morning.causes[len(shown) :]:
        lines = [
            f"- **{cause.state.capitalize()}:** {as_text(cause.headline)}. {as_text(cause.story)}"
            + _link(cause, " [Its issue]({})")
            for cause in others[:IN_A_LINE]
        ]
        more = [f"- {len(others) - IN_A_LINE:,} more"] * (len(others) > IN_A_LINE)
        parts += ["### Other causes" if shown else "### Earlier causes", "\n".join(lines + more)]
    rows = [
        f"| {day(night.began)} | {night.runs:,} | {night.passed:,} | {night.failed:,} "
        f"| {night.unknown:,} | {night.broken:,} |"
        for night in morning.nights[::-1][:NIGHTS]
    ]
    head = [
        "| night | runs | passed | failed | unknown | not finished |",
        "|:--" + "|--:" * 5 + "|",
    ]
    parts += ["### The last nights", "\n".join(head + rows)]
    if links.run:
        parts.append(
            f"For all of it, [download the results]({links.run}#artifacts) and open `index.html`."
        )
    return "\n\n".join(parts) + "\n"


def _in_full(cause: Cause, links: Links) -> list[str]:
    parts = [
        f"### {cause.state.capitalize()}: {as_text(cause.headline)}",
        as_text(cause.story) + _link(cause, " [Its issue]({})"),
        *_picture(cause, links),
        *([as_block(cause.command, "sh")] if cause.command else []),
    ]
    if not cause.link:
        text = issue(cause, links)
        how = "Copy this text"
        if links.repository:
            new = (
                f"{links.repository}/issues/new?{urlencode({'title': text.title}, quote_via=quote)}"
            )
            how = f"[Open an issue]({new}) and paste this text"
        parts += [
            "<details><summary>The text of an issue</summary>",
            f"{how}:",
            as_block(text.body, "markdown"),
            "</details>",
        ]
    return parts


def _link(cause: Cause, form: str) -> str:
    return form.format(cause.link) if _ADDRESS.fullmatch(cause.link) else ""


def _picture(cause: Cause, links: Links) -> list[str]:
    address = links.pictures.get(cause.name)
    return [f"![A picture of the failure]({address})"] if address else []


def annotation(cause: Cause) -> str:
    """The line that has a runner show a cause: an error, or a warning where there is no verdict."""
    kind = "error" if cause.exit == EXIT_WRONG else "warning"
    title = _escaped(f"{cause.state.capitalize()}: {cause.headline}"[:TITLE], "%\r\n:,")
    return f"::{kind} title={title}::" + _escaped(f"{cause.story}\n{cause.command}", "%\r\n")


def _escaped(text: str, signs: str) -> str:
    return "".join(f"%{ord(sign):02X}" if sign in signs else sign for sign in text)


def issue(cause: Cause, links: Links) -> Issue:
    """The issue of a cause: how often it was seen, its picture, and its brief."""
    told = as_block(cause.command, "sh")
    if cause.folder is not None:
        with suppress(UserError, OverflowError):  # it may be damaged
            told = failure_report.standing_alone(cause.folder).partition("\n\n")[
                2
            ]  # without its title
    found = f"[A nightly run of Weaklink]({links.run})" if links.run else "Weaklink"
    files = " Its artifact has the files that are named below." if links.run else ""
    before = _link(cause, " It was [reported before]({}).")
    head = f"{found} found this.{files} {as_text(cause.story)}{before}"
    body = "\n\n".join([mark(cause.name), head, *_picture(cause, links), told])
    return Issue(cause.headline[:TITLE], body[:BODY])


def mark(signature: str) -> str:
    """Return the hidden comment that identifies the issue for a failure signature."""
    return f"<!-- weaklink {hashlib.sha256(signature.encode()).hexdigest()[:16]} -->"


def marks_in(body: str) -> list[str]:
    """The marks of causes in the text of an issue."""
    return _MARK.findall(body)
