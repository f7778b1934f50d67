"""Write index.html, the page of a results directory.

It starts with the latest session: what is missing, and each failure with its cause and one graph.
The other runs, each plan's recent verdicts, earlier failures and all saved runs follow.
Links are relative, and avoid the `latest` symbolic links, so that they work in a moved directory
and in a CI artifact.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_DESCRIPTIONS,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
)
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.report.incidents.selection import INCIDENT_PLOTS
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.report.plots.descriptions import read_description
from weaklink.harness.report.rule_plots import RULE_PLOT
from weaklink.harness.report.template_environment import create_jinja_env, read_stylesheet
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.attribution import SYSTEM
from weaklink.harness.results.campaign_stats import REVIEW_REASON, SavedRunSummary, group_into_tests
from weaklink.harness.results.file_ownership import check_replaceable
from weaklink.harness.results.headlines import capitalize_sentence, first_clause
from weaklink.harness.results.job_status import JobStatus, load_session_status
from weaklink.harness.results.matrix_record import PAGE_FILE, PLOT_FILE, load_matrices
from weaklink.harness.results.run_directory import (
    FAILURE_JSON_FILE,
    find_first_plot,
    safe_read_json,
)
from weaklink.harness.results.triage import (
    ACCEPTED,
    ACTIVE_STATES,
    FOR_REVIEW,
    NEW,
    NOT_RUN,
    NOT_SEEN,
    ONGOING,
    REGRESSED,
    RESOLVED,
    TOLERATED_STATES,
    TRIAGE_STATES,
    FailureGroup,
    SessionSummary,
    TriageReport,
    format_day_and_time,
    load_triage,
)

MAX_SESSIONS = 14  # Columns in the tables of sessions.
MAX_LATEST_RUNS = 6
INITIAL_ROW_COUNT = 20  # Rows of the table of runs that are shown at first.

_CURRENT_STATES = (*ACTIVE_STATES, *TOLERATED_STATES)  # These groups come before the latest runs.
_FAILED = EXIT_DESCRIPTIONS[EXIT_FAILED]
_CSS_CLASS_BY_OUTCOME = {  # The worst outcome of a run comes first.
    _FAILED: "bad",
    EXIT_DESCRIPTIONS[EXIT_ERROR]: "bad",
    EXIT_DESCRIPTIONS[EXIT_UNKNOWN]: "unsure",
    FOR_REVIEW: "soft",
    ACCEPTED: "soft",
    EXIT_DESCRIPTIONS[EXIT_OK]: "good",
}
_CHART_BY_CODE = {  # The findings whose evidence is a chart of the whole run.
    FindingCode.LATENCY_TOO_HIGH: "latency.svg",
    FindingCode.THROUGHPUT_TOO_LOW: "rate.svg",
}
_STATE_DESCRIPTIONS = {
    NEW: "First seen in the latest session, or no longer accepted.",
    REGRESSED: "These failures were resolved, but occurred again in the latest session.",
    ONGOING: "Seen in earlier sessions and in the latest one.",
    FOR_REVIEW: "Seen in the latest session. These show no harm, so they do not fail the search.",
    ACCEPTED: "Seen in the latest session, and accepted with `weaklink accept`.",
    NOT_SEEN: "Not seen in the latest session, but too few runs have passed to "
    "consider these failures resolved.",
    NOT_RUN: "The latest session has no passing run of the plans that showed these failures.",
    RESOLVED: "These failures have been absent for enough passing runs to be considered resolved.",
}


class RunTableRow(Struct, frozen=True):
    """A saved run, or the main run of a test. `link` leads to its report, or else its directory."""

    started: datetime
    plan: str
    outcome: str
    css_class: str
    summary: str
    seed: str
    driver: str
    duration: str
    op_count: str
    link: str
    directory: str
    has_report: bool
    cell: str = ""
    is_failure: bool = False


class _SavedFailure(Struct, frozen=True):
    """The fields of a run's failure.json that the index shows."""

    cause: str = ""
    details: str = ""
    run: str = ""
    attribution: dict[str, str] = {}


class FailureCard(Struct, frozen=True):
    """A failure group, with what explains its example run.

    Attributes:
        number: Its position among all groups, from 1.
        system: The name of the system under test, or "" if the run has no failure report.
        cause: The likely cause in a sentence, or "".
        plot: The plot that best explains the failure, if there is one.
        details: The check's message or the error, if no plot of an anomaly says as much.
    """

    group: FailureGroup
    number: int
    system: str
    cause: str
    plot: Path | None
    details: str

    @property
    def harm_plot(self) -> Path | None:
        """The plot of what a client sees if the run continues past a violated rule."""
        path = self.plot.with_name(f"{self.plot.stem}-harm.svg") if self.plot else None
        return path if path and path.is_file() else None


class LatestRunCard(Struct, frozen=True):
    """One of the latest runs that did not fail, with an expected anomaly or else its timeline."""

    run: RunTableRow
    thumbnail: Path | None


class MatrixCard(Struct, frozen=True):
    """A saved matrix, with the paths of its page and its plot."""

    table: MatrixTable
    outcome: str
    css_class: str
    page: Path
    plot: Path


class VerdictCount(Struct, frozen=True):
    """How many runs of a plan had one outcome in a session. `link` leads to one, if it is saved."""

    runs: int
    outcome: str
    css_class: str
    link: str


def write_index_page(results_dir: Path, executable: str, job: JobStatus | None = None) -> Path:
    """Write index.html.

    Args:
        results_dir: The results directory.
        executable: The first word of the commands that the page shows.
        job: The status of the current job. If it is incomplete, the page says so. Missing shards
            and merged jobs are shown even without it.

    Returns:
        The path of the page.

    Raises:
        UserError: If that path is a link that leads out of `results_dir`, or a file that Weaklink
            did not create.
    """
    from markupsafe import Markup

    index_path = results_dir / "index.html"
    ensure_inside(results_dir, index_path)
    check_replaceable(index_path, FileKind.INDEX)
    triage = load_triage(results_dir, executable)
    job = job or load_session_status(results_dir, triage.sessions)
    env = create_jinja_env()
    stylesheet = Markup(read_stylesheet())
    env.filters |= {
        "day": format_day_and_time,
        "several": pluralize,
        "words": read_description,
        "href": partial(_format_href, results_dir),
    }
    cards_by_state: dict[str, list[FailureCard]] = {}
    for number, group in enumerate(triage.groups, 1):
        cards_by_state.setdefault(group.state, []).append(_build_failure_card(group, number))
    sessions = triage.sessions[-MAX_SESSIONS:][::-1]
    tests = sorted(group_into_tests(triage.runs), key=lambda test: test[0].start_time)
    rows = [_build_run_row(results_dir, main) for main, _ in reversed(tests)]
    results_dir.mkdir(parents=True, exist_ok=True)
    html = env.get_template("index.html.j2").render(
        style=stylesheet,
        title=format_triage_title(triage, job),
        job=job,
        obsolete_acceptances=triage.obsolete_acceptances,
        # A failure on the page explains a failed job better than a pointer to the job's output.
        job_notes=job.problems if cards_by_state.keys() & ACTIVE_STATES else job.notes,
        cards_by_state=cards_by_state,
        meaning=_STATE_DESCRIPTIONS,
        all_groups=triage.groups,
        active_states=ACTIVE_STATES,
        tolerated_states=TOLERATED_STATES,
        outcomes=EXIT_DESCRIPTIONS,
        sessions=sessions,
        session_outcomes=_tabulate_session_outcomes(sessions),
        plan_verdicts=_tabulate_plan_verdicts(sessions, rows),
        omitted_sessions=max(0, len(triage.sessions) - MAX_SESSIONS),
        uncovered_assertions=triage.uncovered_assertions,
        search_gaps=triage.search_gaps,
        untested=triage.untested,
        latest_runs=_select_latest_runs(results_dir, rows, sessions),
        matrices=_list_matrices(results_dir),
        max_matrix_cards=MAX_LATEST_RUNS,
        rows=rows,
        initial_rows=INITIAL_ROW_COUNT,
        executable=executable,
        safe_url=_get_safe_url,
    )
    write_atomic(index_path, html)
    return index_path


def format_triage_title(triage: TriageReport, job: JobStatus | None = None) -> str:
    """Summarize the triage results in one line, such as "Failures: 1 new, 3 ongoing"."""
    if job and not job.has_results:
        return "The search did not run"
    if job and job.unfinished:
        return "The search did not finish"

    counts = Counter(group.state for group in triage.groups)
    parts = [f"{counts[state]:,} {state}" for state in TRIAGE_STATES if counts[state]]
    if triage.obsolete_acceptances:
        parts.append(pluralize(len(triage.obsolete_acceptances), "obsolete acceptance"))

    if job and not job.is_complete:
        title = "Some results are missing"
    elif counts[NEW] or counts[REGRESSED]:
        return "Failures: " + ", ".join(parts)
    elif job and job.failed_jobs:
        title = f"{pluralize(len(job.failed_jobs), 'job')} failed"
    else:
        title = _describe_session_without_news(triage)
    if parts:
        separator = "; " if job and job.notes else ": "
        title += separator + ", ".join(parts)
    if gaps := triage.unaccepted_gaps:
        conjunction = "and" if job and job.notes else "but"
        title += f", {conjunction} the searches have {pluralize(len(gaps), 'gap')}"
    return title


def _describe_session_without_news(triage: TriageReport) -> str:
    if not triage.sessions:
        return "No run yet"
    if any(group.state in _CURRENT_STATES for group in triage.groups):
        return "Nothing new"
    if triage.sessions[-1].passed or triage.unaccepted_gaps:
        return "Nothing failed"
    return "No run passed"


def _build_failure_card(group: FailureGroup, number: int) -> FailureCard:
    saved = _SavedFailure()
    if group.run_dir:
        with suppress(UserError):
            saved = safe_read_json(group.run_dir / FAILURE_JSON_FILE, _SavedFailure)
    system = saved.run.partition(", plan ")[0]
    if group.plot:
        # If the system is at fault, the cause only names the nearest faults. These pictures show
        # the faults that matter, and a stall is found only while no fault is active.
        is_explained = saved.attribution.get("component") == SYSTEM and (
            group.plot.stem in (RULE_PLOT, *INCIDENT_PLOTS)
            or FindingCode.NO_PROGRESS in group.signature
        )
        cause = "" if is_explained else saved.cause
        return FailureCard(group, number, system, cause, group.plot, "")

    plot = None
    for code, name in _CHART_BY_CODE.items():
        if group.run_dir and code in group.signature and (group.run_dir / name).is_file():
            plot = group.run_dir / name
    details = saved.details
    if details.partition("; ")[0].lower() in group.summary.lower():
        details = details.partition("; ")[2]
    return FailureCard(group, number, system, saved.cause, plot, details)


def _build_run_row(results_dir: Path, run: SavedRunSummary) -> RunTableRow:
    outcome = EXIT_DESCRIPTIONS.get(run.exit_code, "unfinished")
    if run.accepted_reason:
        outcome = FOR_REVIEW if run.accepted_reason == REVIEW_REASON else ACCEPTED
    is_finished = run.exit_code in EXIT_DESCRIPTIONS
    has_report = os.path.exists(f"{results_dir}/{run.directory}/report.html")
    page = "report.html" if has_report else ""
    table = run.episode_table
    summary = run.summary or run.read_error or _describe_expected_anomaly(run)
    if len(table.findings) > 1:
        summary += f", and {pluralize(len(table.findings) - 1, 'more finding')}"
    return RunTableRow(
        started=run.start_time,
        plan=sanitize_line(run.plan),
        outcome=outcome,
        css_class=_CSS_CLASS_BY_OUTCOME.get(outcome, "unsure"),
        summary=sanitize_line(summary),
        seed=sanitize_line(str(run.seed)),
        driver=sanitize_line(run.driver),
        duration=f"{table.duration_s or run.duration_s:.1f} s" if is_finished else "",
        op_count=f"{table.ops or run.ops:,}" if is_finished else "",
        link=quote(os.fsencode(f"{run.directory}/{page}")),
        directory=run.directory,
        has_report=has_report,
        cell=sanitize_line(format_cell(run.cell)),
        is_failure=bool(run.signature),
    )


def _describe_expected_anomaly(run: SavedRunSummary) -> str:
    """Describe the first anomaly of a run that passed, or return "" if there is none."""
    if run.exit_code != EXIT_OK:
        return ""
    for name, check in run.results.items():
        if check.verdict == Verdict.INVALID:
            headline = first_clause(check.summary or check.message or f"{name} is invalid")
            return f"Expected anomaly. {capitalize_sentence(headline)}"
    return ""


def _select_latest_runs(
    results_dir: Path, rows: Sequence[RunTableRow], sessions: Sequence[SessionSummary]
) -> list[LatestRunCard]:
    """Return cards for the latest session's runs with a report. The lists start with the newest."""
    # A matrix has one card for all its cells. Only those with an anomaly also get their own.
    reported = [row for row in rows if row.has_report and (row.summary or not row.cell)]
    reported = [row for row in reported if not row.is_failure]  # Those are shown by their groups.
    if sessions:
        reported = [row for row in reported if row.started >= sessions[0].start_time]
    return [
        LatestRunCard(row, _find_thumbnail(results_dir / row.directory))
        for row in reported[:MAX_LATEST_RUNS]
    ]


def _list_matrices(results_dir: Path) -> list[MatrixCard]:
    cards = []
    for directory, record in load_matrices(results_dir).items():
        table = MatrixTable(record)
        outcome = EXIT_DESCRIPTIONS[table.exit_code]
        css_class = _CSS_CLASS_BY_OUTCOME[outcome]
        cards.append(
            MatrixCard(table, outcome, css_class, directory / PAGE_FILE, directory / PLOT_FILE)
        )
    return cards


def _find_thumbnail(run_dir: Path) -> Path | None:
    if plot := find_first_plot(run_dir):
        return plot.with_suffix(".png")
    timeline = run_dir / "timeline.svg"
    return timeline if timeline.is_file() else None


def _tabulate_plan_verdicts(
    sessions: Sequence[SessionSummary], rows: Sequence[RunTableRow]
) -> dict[str, list[list[VerdictCount]]]:
    """Count each plan's outcomes in each session. Both arguments start with the newest.

    The plans with the worst outcomes in the latest session come first.
    """
    reported: dict[str, list[RunTableRow]] = {}
    for row in rows:
        if row.has_report:
            reported.setdefault(row.plan, []).append(row)

    def rank_plan(plan: str) -> int:
        counts = _count_outcomes(sessions[0], plan)
        for rank, outcome in enumerate(_CSS_CLASS_BY_OUTCOME):
            if counts[outcome]:
                return rank
        return len(_CSS_CLASS_BY_OUTCOME)

    plans = sorted({plan for session in sessions for plan in session.plan_exit_codes})
    return {
        plan: [_count_verdicts(plan, session, reported.get(plan, [])) for session in sessions]
        for plan in sorted(plans, key=rank_plan)
    }


def _count_verdicts(
    plan: str, session: SessionSummary, plan_rows: Sequence[RunTableRow]
) -> list[VerdictCount]:
    """Count a plan's outcomes in a session, and link each to its newest run in `plan_rows`."""
    links: dict[str, str] = {}
    for row in plan_rows:
        if session.start_time <= row.started <= session.end_time:
            links.setdefault(row.outcome, row.link)
    counts = _count_outcomes(session, plan)
    return [
        VerdictCount(counts[outcome], outcome, css_class, links.get(outcome, ""))
        for outcome, css_class in _CSS_CLASS_BY_OUTCOME.items()
        if counts[outcome]
    ]


def _count_outcomes(session: SessionSummary, plan: str) -> Counter[str]:
    """Count a plan's runs in a session by outcome. A tolerated failure does not count as failed."""
    counts = Counter[str]()
    for exit_code, outcome in EXIT_DESCRIPTIONS.items():
        counts[outcome] = session.plan_exit_codes.get(plan, {}).get(exit_code, 0)
    for state, runs_by_plan in session.tolerated.items():
        counts[state] = runs_by_plan.get(plan, 0)
        counts[_FAILED] -= counts[state]
    return counts


def _tabulate_session_outcomes(sessions: Sequence[SessionSummary]) -> dict[str, list[int]]:
    """Return the number of runs in each session, for each outcome that occurred, best first."""
    totals = [
        sum((_count_outcomes(session, plan) for plan in session.plan_exit_codes), Counter[str]())
        for session in sessions
    ]
    return {
        outcome: [counts[outcome] for counts in totals]
        for outcome in reversed(_CSS_CLASS_BY_OUTCOME)
        if any(counts[outcome] for counts in totals)
    }


def _format_href(results_dir: Path, path: Path) -> str:
    return quote(os.fsencode(path.relative_to(results_dir)))


def _get_safe_url(group: FailureGroup) -> str:
    """Return the URL of a failure group's issue, or "" unless it is HTTP or HTTPS.

    A URL with another scheme could run a script.
    """
    return group.link if group.link.startswith(("https://", "http://")) else ""
