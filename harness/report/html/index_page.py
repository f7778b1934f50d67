"""results/index.html, the page for the morning: causes first, then the nights side by side. Beside
it, runs.html lists every run that has a folder."""

from __future__ import annotations

import os
from collections import Counter
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK, EXIT_WORDS, EXIT_WRONG
from weaklink.harness.history.formatting import clean, several
from weaklink.harness.report.html.run_page import environment, style
from weaklink.harness.store.campaign_stats import Kept
from weaklink.harness.store.ownership import INDEX_PAGE, check_replaceable
from weaklink.harness.store.run_directory import ask_inside, write_whole
from weaklink.harness.store.triage import (
    BACK,
    GONE,
    NEW,
    NOT_SEEN,
    NOT_TRIED,
    STATES,
    STILL,
    Cause,
    Morning,
    day,
    morning,
)

NIGHTS = 14  # that stand side by side
ROWS = 200  # of runs, that a browser lays out at first

_TONES = {EXIT_OK: "good", EXIT_WRONG: "bad", EXIT_BROKEN: "bad"}
_MEANING = {
    NEW: "The last night was the first to see these.",
    BACK: "These were gone, and the last night saw them again.",
    STILL: "Earlier nights saw these, and so did the last.",
    NOT_SEEN: "The last night did not see these, but it may have missed them.",
    NOT_TRIED: "The last night says nothing about these.",
    GONE: "These would have shown up by now.",
}


class Row(Struct, frozen=True):
    """A run in the list. `link` leads to its report, or to its folder where it has none."""

    when: str
    plan: str
    outcome: str
    tone: str
    headline: str
    seed: str
    driver: str
    took: str
    ops: str
    link: str


def write(results: Path, program: str) -> Path:
    """Write both pages; returns the path of index.html. Raises UserError where one is a link that
    leads out of `results`, or a file that Weaklink did not create."""
    from markupsafe import Markup

    index, runs = results / "index.html", results / "runs.html"
    ask_inside(results, index, runs)
    for path in (index, runs):
        check_replaceable(path, INDEX_PAGE)
    summary = morning(results, program)
    templates, sheet = environment(), Markup(style())
    templates.filters |= {"day": day, "several": several, "href": partial(_href, results)}
    groups = {state: [c for c in summary.causes if c.state == state] for state in STATES}
    results.mkdir(parents=True, exist_ok=True)
    page = templates.get_template("index.html.j2").render(
        style=sheet,
        title=title(summary),
        groups={state: causes for state, causes in groups.items() if causes},
        meaning=_MEANING,
        causes=summary.causes,
        nights=summary.nights[-NIGHTS:][::-1],
        earlier=max(0, len(summary.nights) - NIGHTS),
        unseen=summary.unseen,
        kept=len(summary.runs),
        address=_address,
    )
    write_whole(index, page)
    rows = [_row(results, run) for run in reversed(summary.runs)]
    templates = environment()
    templates.filters["several"], templates.finalize = several, None  # rows are clean already
    page = templates.get_template("runs.html.j2").render(style=sheet, rows=rows, at_first=ROWS)
    write_whole(runs, page)
    return index


def title(summary: Morning) -> str:
    """All of a morning in one line: "1 new, 3 still there, 1 gone"."""
    if not summary.nights:
        return "No run yet"
    counts = Counter(cause.state for cause in summary.causes)
    parts = [f"{counts[state]:,} {state}" for state in STATES if counts[state]]
    if counts[NEW] or counts[BACK]:
        return ", ".join(parts)
    if parts:
        return f"Nothing new: {', '.join(parts)}"
    last = summary.nights[-1]
    return "Nothing failed" if last.passed else "No run passed"


def _row(results: Path, run: Kept) -> Row:
    is_over = run.exit in EXIT_WORDS
    has_report = os.path.exists(f"{results}/{run.folder}/report.html")
    return Row(
        when=f"{run.began:%Y-%m-%d %H:%M:%S}",
        plan=clean(run.plan),
        outcome=EXIT_WORDS.get(run.exit, "unfinished"),
        tone=_TONES.get(run.exit, "unsure"),
        headline=clean(run.headline or run.trouble),
        seed=clean(str(run.seed)),
        driver=clean(run.driver),
        took=f"{run.duration_s:.1f} s" if is_over else "",
        ops=f"{run.ops:,}" if is_over else "",
        link=quote(os.fsencode(f"{run.folder}/{'report.html' * has_report}")),
    )


def _href(results: Path, path: Path) -> str:
    return quote(os.fsencode(path.relative_to(results)))


def _address(cause: Cause) -> str:
    """A cause's link, if it leads to a page on the web: a stranger's could run a script."""
    return cause.link if cause.link.startswith(("https://", "http://")) else ""
