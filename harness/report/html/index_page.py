"""The index pages of a results directory.

index.html is the triage page: it shows the failure groups, and then compares recent sessions.
runs.html lists every run that has a directory.
"""

from __future__ import annotations

import os
from collections import Counter
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_ERROR, EXIT_FAILED, EXIT_OK
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.history.formatting import pluralize, sanitize_line
from weaklink.harness.report.html.run_page import create_jinja_env, read_stylesheet
from weaklink.harness.store.campaign_stats import SavedRunSummary
from weaklink.harness.store.file_ownership import INDEX_PAGE, check_replaceable
from weaklink.harness.store.job_status import JobStatus
from weaklink.harness.store.run_directory import write_atomic
from weaklink.harness.store.triage import (
    ACCEPTED,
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

MAX_SESSIONS = 14  # Columns in the table of sessions.
INITIAL_ROW_COUNT = 200  # Rows of runs.html that the browser lays out on load.

_CSS_CLASS_BY_EXIT_CODE = {EXIT_OK: "good", EXIT_FAILED: "bad", EXIT_ERROR: "bad"}
_STATE_DESCRIPTIONS = {
    NEW: "First seen in the latest session.",
    REGRESSED: "These failures were resolved, but occurred again in the latest session.",
    ONGOING: "Seen in earlier sessions and in the latest one.",
    ACCEPTED: "Seen in the latest session, and accepted with `weaklink accept`.",
    NOT_SEEN: "Not seen in the latest session, but too few runs have passed to "
    "consider these failures resolved.",
    NOT_RUN: "The latest session has no passing run of the plans that showed these failures.",
    RESOLVED: "These failures have been absent for enough passing runs to be considered resolved.",
}


class RunTableRow(Struct, frozen=True):
    """A row of runs.html. `link` points to the run's report, or else to its directory."""

    started: str
    plan: str
    outcome: str
    css_class: str
    summary: str
    seed: str
    driver: str
    duration: str
    op_count: str
    link: str


def write_index_pages(results_dir: Path, executable: str, job: JobStatus | None = None) -> Path:
    """Write index.html and runs.html, and return the path of index.html.

    The commands that the pages show start with `executable`.

    Raises:
        UserError: If either path is a link that leads out of `results_dir`, or a file that Weaklink
            did not create.
    """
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
        title=format_triage_title(triage, job),
        job_notes=job.notes if job else [],
        groups={state: groups for state, groups in groups_by_state.items() if groups},
        meaning=_STATE_DESCRIPTIONS,
        all_groups=triage.groups,
        sessions=triage.sessions[-MAX_SESSIONS:][::-1],
        omitted_sessions=max(0, len(triage.sessions) - MAX_SESSIONS),
        uncovered_assertions=triage.uncovered_assertions,
        search_gaps=triage.search_gaps,
        saved_count=len(triage.runs),
        safe_url=_get_safe_url,
    )
    write_atomic(index_path, html)
    rows = [_build_run_row(results_dir, run) for run in reversed(triage.runs)]
    env = create_jinja_env()
    env.filters["several"], env.finalize = pluralize, None  # The rows are already sanitized.
    html = env.get_template("runs.html.j2").render(
        style=stylesheet, rows=rows, initial_rows=INITIAL_ROW_COUNT
    )
    write_atomic(runs_path, html)
    return index_path


def format_triage_title(triage: TriageReport, job: JobStatus | None = None) -> str:
    """Summarize the triage results in one line, such as "1 new, 3 ongoing, 1 resolved"."""
    if job and not job.has_results:
        return "The search did not run"
    if job and job.unfinished:
        return "The search did not finish"
    if not triage.sessions:
        return "No run yet"
    counts = Counter(group.state for group in triage.groups)
    parts = [f"{counts[state]:,} {state}" for state in TRIAGE_STATES if counts[state]]
    if counts[NEW] or counts[REGRESSED]:
        return ", ".join(parts)
    title = f"Nothing new: {', '.join(parts)}" if parts else "Nothing failed"
    gaps = [gap for found in triage.search_gaps.values() for gap in found if not gap.is_accepted]
    if gaps:
        return f"{title}, but the searches have {pluralize(len(gaps), 'gap')}"
    return title if parts or triage.sessions[-1].passed else "No run passed"


def _build_run_row(results_dir: Path, run: SavedRunSummary) -> RunTableRow:
    """Build a saved run's row for the table in runs.html."""
    is_finished = run.exit_code in EXIT_DESCRIPTIONS
    has_report = os.path.exists(f"{results_dir}/{run.directory}/report.html")
    return RunTableRow(
        started=f"{run.start_time:%Y-%m-%d %H:%M:%S}",
        plan=sanitize_line(run.plan),
        outcome=EXIT_DESCRIPTIONS.get(run.exit_code, "unfinished"),
        css_class=_CSS_CLASS_BY_EXIT_CODE.get(run.exit_code, "unsure"),
        summary=sanitize_line(run.summary or run.read_error),
        seed=sanitize_line(str(run.seed)),
        driver=sanitize_line(run.driver),
        duration=f"{run.duration_s:.1f} s" if is_finished else "",
        op_count=f"{run.ops:,}" if is_finished else "",
        link=quote(os.fsencode(f"{run.directory}/{'report.html' * has_report}")),
    )


def _format_href(results_dir: Path, path: Path) -> str:
    return quote(os.fsencode(path.relative_to(results_dir)))


def _get_safe_url(group: FailureGroup) -> str:
    """Return the URL of a failure group's issue, or "" unless it is HTTP or HTTPS.

    A URL with another scheme could run a script.
    """
    return group.link if group.link.startswith(("https://", "http://")) else ""
