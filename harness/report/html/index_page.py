"""results/index.html, the page for the morning: causes first, then the nights side by side. Beside
it, runs.html lists every run that has a folder."""

from __future__ import annotations

import os
from collections import Counter
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_ERROR, EXIT_FAILED, EXIT_OK
from weaklink.harness.history.formatting import pluralize, sanitize_line
from weaklink.harness.report.html.run_page import create_jinja_env, read_stylesheet
from weaklink.harness.store.campaign_stats import SavedRunSummary
from weaklink.harness.store.ownership import INDEX_PAGE, check_replaceable
from weaklink.harness.store.run_directory import ensure_inside, write_atomic
from weaklink.harness.store.triage import (
    NEW,
    NOT_RUN,
    NOT_SEEN,
    ONGOING,
    REGRESSED,
    RESOLVED,
    TRIAGE_STATES,
    FailureGroup,
    TriageReport,
    format_day_and_time,
    load_triage,
)

MAX_SESSIONS = 14  # that stand side by side
INITIAL_ROW_COUNT = 200  # of runs, that a browser lays out at first

_CSS_CLASS_BY_EXIT_CODE = {EXIT_OK: "good", EXIT_FAILED: "bad", EXIT_ERROR: "bad"}
_STATE_DESCRIPTIONS = {
    NEW: "The last night was the first to see these.",
    REGRESSED: "These were gone, and the last night saw them again.",
    ONGOING: "Earlier nights saw these, and so did the last.",
    NOT_SEEN: "The last night did not see these, but it may have missed them.",
    NOT_RUN: "The last night says nothing about these.",
    RESOLVED: "These would have shown up by now.",
}


class RunTableRow(Struct, frozen=True):
    """A run in the list. `link` leads to its report, or to its folder where it has none."""

    started: str
    plan: str
    outcome: str
    css_class: str
    headline: str
    seed: str
    driver: str
    duration: str
    op_count: str
    link: str


def write_index_pages(results_dir: Path, executable: str) -> Path:
    """Write both pages; returns the path of index.html. Raises UserError where one is a link that
    leads out of `results_dir`, or a file that Weaklink did not create."""
    from markupsafe import Markup

    index_path, runs_path = results_dir / "index.html", results_dir / "runs.html"
    ensure_inside(results_dir, index_path, runs_path)
    for path in (index_path, runs_path):
        check_replaceable(path, INDEX_PAGE)
    triage = load_triage(results_dir, executable)
    env, stylesheet = create_jinja_env(), Markup(read_stylesheet())
    env.filters |= {
        "day": format_day_and_time,
        "several": pluralize,
        "href": partial(_format_href, results_dir),
    }
    groups_by_state = {
        state: [group for group in triage.groups if group.state == state] for state in TRIAGE_STATES
    }
    results_dir.mkdir(parents=True, exist_ok=True)
    html = env.get_template("index.html.j2").render(
        style=stylesheet,
        title=format_triage_title(triage),
        groups={state: groups for state, groups in groups_by_state.items() if groups},
        meaning=_STATE_DESCRIPTIONS,
        causes=triage.groups,
        nights=triage.sessions[-MAX_SESSIONS:][::-1],
        earlier=max(0, len(triage.sessions) - MAX_SESSIONS),
        unseen=triage.uncovered_assertions,
        kept=len(triage.runs),
        address=_get_safe_url,
    )
    write_atomic(index_path, html)
    rows = [_build_run_row(results_dir, run) for run in reversed(triage.runs)]
    env = create_jinja_env()
    env.filters["several"], env.finalize = pluralize, None  # rows are clean already
    html = env.get_template("runs.html.j2").render(
        style=stylesheet, rows=rows, at_first=INITIAL_ROW_COUNT
    )
    write_atomic(runs_path, html)
    return index_path


def format_triage_title(triage: TriageReport) -> str:
    """All of a morning in one line: "1 new, 3 still there, 1 gone"."""
    if not triage.sessions:
        return "No run yet"
    counts = Counter(group.state for group in triage.groups)
    parts = [f"{counts[state]:,} {state}" for state in TRIAGE_STATES if counts[state]]
    if counts[NEW] or counts[REGRESSED]:
        return ", ".join(parts)
    if parts:
        return f"Nothing new: {', '.join(parts)}"
    last_session = triage.sessions[-1]
    return "Nothing failed" if last_session.passed else "No run passed"


def _build_run_row(results_dir: Path, run: SavedRunSummary) -> RunTableRow:
    is_finished = run.exit in EXIT_DESCRIPTIONS
    has_report = os.path.exists(f"{results_dir}/{run.folder}/report.html")
    return RunTableRow(
        started=f"{run.start_time:%Y-%m-%d %H:%M:%S}",
        plan=sanitize_line(run.plan),
        outcome=EXIT_DESCRIPTIONS.get(run.exit, "unfinished"),
        css_class=_CSS_CLASS_BY_EXIT_CODE.get(run.exit, "unsure"),
        headline=sanitize_line(run.headline or run.read_error),
        seed=sanitize_line(str(run.seed)),
        driver=sanitize_line(run.driver),
        duration=f"{run.duration_s:.1f} s" if is_finished else "",
        op_count=f"{run.ops:,}" if is_finished else "",
        link=quote(os.fsencode(f"{run.folder}/{'report.html' * has_report}")),
    )


def _format_href(results_dir: Path, path: Path) -> str:
    return quote(os.fsencode(path.relative_to(results_dir)))


def _get_safe_url(group: FailureGroup) -> str:
    """A cause's link, if it leads to a page on the web: a stranger's could run a script."""
    return group.link if group.link.startswith(("https://", "http://")) else ""
