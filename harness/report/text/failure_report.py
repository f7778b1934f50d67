"""The failure report: what a developer needs to fix a failure, in one short file.

A `FailureReport` is written in two formats: failure.json for programs, and failure.md for people,
issues and language models.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from urllib.parse import quote

from msgspec import UNSET, Meta, Struct, ValidationError
from msgspec.structs import asdict, replace

from weaklink.checker.interface import Verdict, format_log_excerpts
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import SECOND, Nanos, format_time
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, UserError
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.base.run_notes import NoteCode, merge_node_notes
from weaklink.harness.base.text import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.history.formatting import (
    format_call_interval,
    format_call_label,
    format_client,
    format_op_error,
    format_unquoted,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import OK
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.plan.schema import PROGRAM, SERVICES
from weaklink.harness.recording.recording import Recording, ReplicaDivergence, load_recording
from weaklink.harness.report.extensions import FAILURE_SECTIONS, ReportAdditions
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.recorded_roles import find_shown_periods
from weaklink.harness.report.template_environment import create_markdown_env
from weaklink.harness.report.text.ascii_timeline import describe_edges
from weaklink.harness.report.text.coverage_table import format_coverage
from weaklink.harness.report.text.episode_markdown import format_overview
from weaklink.harness.report.text.episode_overview import EpisodeOverview, build_overview
from weaklink.harness.report.text.evidence import collect_evidence, describe_evidence
from weaklink.harness.report.text.failure_faults import (
    ReportedFault,
    describe_cause,
    describe_lost_session,
    find_failure_time,
    is_in_service_check,
    list_faults_until,
)
from weaklink.harness.report.text.failure_steps import ReportedStep, describe_ranked_steps
from weaklink.harness.report.text.log_selection import select_lines_around, select_outage_lines
from weaklink.harness.report.text.logged_errors import describe_other_errors
from weaklink.harness.report.text.stacks import ReportedStacks, select_stacks
from weaklink.harness.report.text.warnings import describe_seeded_bugs, has_invariant_violation
from weaklink.harness.report.transaction_text import format_transaction
from weaklink.harness.results import attribution as blame
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.attribution import FailureAttribution
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME, check_failure_report_files
from weaklink.harness.results.headlines import (
    capitalize_sentence,
    describe_outcome,
    format_error_headline,
    format_headline,
)
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.node_logs import (
    LogLine,
    list_nodes_with_logs,
    read_all_logs,
    separate_stack_dumps,
)
from weaklink.harness.results.outcomes import INVARIANTS_CHECK, CheckOutcome, primary_failures
from weaklink.harness.results.replay_result import ReplayResult
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    FAILURE_JSON_FILE,
    FAILURE_REPORT_FILE,
    GUEST_RECORDING_FILE,
    SHRUNK_PLAN_FILE,
    find_first_plot,
    safe_read_json,
    write_json,
)
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.saved_table import verify_table
from weaklink.nemesis.recorded.episodes import describe_episode_at
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals
from weaklink.nemesis.recorded.node_periods import (
    CRASHED,
    DOWN,
    PAUSED,
    STARTING,
    STOPPING,
    NodePeriod,
    get_period_at,
)

if TYPE_CHECKING:
    from jinja2 import Template

MARKDOWN_FILE = FAILURE_REPORT_FILE
JSON_FILE = FAILURE_JSON_FILE
SHRINK_SUMMARY_FILE = "shrunk.json"  # Saved with both the original and the shrunk run.

# A web server sends Markdown without an encoding, and only this tells a browser that it is UTF-8.
BYTE_ORDER_MARK = "\N{ZERO WIDTH NO-BREAK SPACE}"

MAX_OPERATIONS = 12
MAX_FAULTS = 8
MAX_ERRORS = 6
MAX_NOTES = 8
MAX_LINE_CHARS = 240
MAX_DETAILS_CHARS = 3_000

_NEMESIS_SECTION = re.compile(r"^nemesis:\n(?:[- ].*\n)+", re.MULTILINE)
_SILENT_NODES_NOTE = (
    "In this run, the nodes printed nothing after their start, so no log explains the failure. "
    "If your program can log more to standard output or standard error, turn that on."
)


class ReportedNodeState(Struct, frozen=True):
    """A node's last reported role and term ("" and None if unknown), and its active faults."""

    node: str
    role: str
    term: int | None
    faults: tuple[str, ...]
    is_from_before_restart: bool = False


class ReportedClusterState(Struct, frozen=True):
    """The state of all nodes at `time`, and the faults that were active."""

    time: Nanos
    nodes: tuple[ReportedNodeState, ...]
    faults: tuple[str, ...]


class ReportedOperation(Struct, frozen=True):
    """One operation of a counterexample.

    `index` is its index in history.jsonl, and `position` is its position in the system's own order.
    The reference documentation describes the other fields.
    """

    index: int
    process: int | str
    node: str
    key: str
    description: str
    outcome: str
    interval: str
    position: str
    violation: str
    cluster_state: ReportedClusterState
    name: str = ""
    client: str = ""
    spellings: tuple[str, ...] = ()


class ShrinkSummary(Struct, frozen=True):
    """The result of shrinking a run's plan.

    Attributes:
        reduction: A sentence that says how much smaller the plan became.
        removed: What was removed from the plan.
        original_run: The name of the original run's directory.
        shrunk_run: The name of the shrunk run's directory, which has the same parent.
    """

    reduction: str
    removed: tuple[str, ...]
    original_run: Annotated[str, Meta(pattern=r"^[\w.+-]*$")]
    shrunk_run: Annotated[str, Meta(pattern=r"^[\w.+-]*$")]


class FailureReport(Struct, frozen=True):
    """What failed and why. The reference documentation describes the fields."""

    summary: str
    check: str
    details: str
    run: str
    driver: DriverKind
    attribution: FailureAttribution
    reproduce: str
    plan: str
    shrinking: ShrinkSummary | None = None
    cause: str = ""
    episode: str = ""
    plot: str = ""
    other_failures: tuple[str, ...] = ()
    operations: tuple[ReportedOperation, ...] = ()
    conflict_edges: tuple[str, ...] = ()
    cluster_state: ReportedClusterState | None = None
    errors: tuple[str, ...] = ()
    faults: tuple[ReportedFault, ...] = ()
    earlier_faults: int = 0
    steps: tuple[ReportedStep, ...] = ()
    logs: tuple[LogLine, ...] = ()
    logged_errors: tuple[LoggedError, ...] = ()
    stacks: tuple[ReportedStacks, ...] = ()
    ruled_out: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    error: ErrorInfo | None = None
    evidence: RunEvidence | None = None
    replay: ReplayResult | None = None
    divergence: ReplicaDivergence | None = None
    remedies: dict[str, str] = {}
    episode_table: EpisodeTable = EpisodeTable()
    sections: dict[str, object] = {}  # In the file, each is a field; see `FAILURE_SECTIONS`.


def write_failure_report(run: CheckedRun, additions: ReportAdditions) -> FailureReport | None:
    """Write and return the failure report of a run that had an unexpected verdict or an error.

    For any other run, delete an existing report. The plots must already have been written.
    """
    if run.error or primary_failures(run.outcomes):
        return _save_report(run.directory, _build_report(run, additions))
    for name in (MARKDOWN_FILE, JSON_FILE):
        (run.directory / name).unlink(missing_ok=True)
    return None


def _build_report(run: CheckedRun, additions: ReportAdditions) -> FailureReport:
    plan = run.plan
    history = run.history
    outcomes = run.outcomes
    error = run.error
    failures = {} if error else primary_failures(outcomes)
    check = next(iter(failures), "")
    anomalies = run.results[check].anomalies if check in run.results else ()
    anomaly = anomalies[0] if anomalies and failures[check].verdict == Verdict.INVALID else None
    if error:
        details = str(error)
    elif anomaly:
        details = anomaly.message
    else:
        details = failures[check].message or ""
    excerpts = failures[check].log_excerpts if failures else ()
    findings = failures[check].findings if failures else ()
    details = "\n".join([details, *format_log_excerpts(excerpts, details)])
    view = ProofView(anomaly, history) if anomaly else None
    calls = view.calls if view else {}
    failure_time = find_failure_time(anomaly, calls, findings, excerpts)
    if failure_time is None:
        failure_time = history.end_time
    episode = describe_episode_at(history, failure_time, calls.values())
    is_violation = bool(failures) and failures[check].verdict == Verdict.INVALID

    faults = find_fault_intervals(history)
    recording = _load_failure_recording(run.directory, failures)
    servers = {call.served_by for call in history.calls} - {""}
    periods = find_shown_periods(history, recording, servers)
    steps = describe_ranked_steps(recording)
    divergence = recording.divergence
    prior_faults = list_faults_until(history, failure_time)
    latest_faults = prior_faults[-MAX_FAULTS:]

    run_description = (
        f'{run.system.name}, plan "{plan.name}", seed {plan.seed}, driver {run.system.driver}'
    )
    remarks = [*run.warnings, *map(str, merge_node_notes(run.notes))]
    logs, dumps = separate_stack_dumps(read_all_logs(run.directory))
    if additions.failure_logs is not None:
        logs, _ = separate_stack_dumps(additions.failure_logs)
    if not error and _has_silent_programs(run, logs):
        remarks.insert(0, _SILENT_NODES_NOTE)
    failure_fields = _list_failure_fields(run, findings)
    if anomaly or divergence or plan.driver.is_simulated or not failure_fields:
        log_lines = select_lines_around(logs, divergence.time if divergence else failure_time)
    else:
        # Later lines are about the shutdown, in which the nodes lose each other.
        logs = [line for line in logs if line.time <= max(history.end_time, failure_time + SECOND)]
        crashes = [fields for fields in failure_fields if "stack_trace" in fields]
        log_lines = select_outage_lines(logs, failure_time, (crashes or failure_fields)[0])
    plan_text = dump_plan(plan, compact=True, for_display=True)
    if additions.plan_comment:
        plan_text += f"# {additions.plan_comment}\n"
    plot_path = find_first_plot(run.directory)

    own_statements = blame.describe_own_statements(plan, history, failure_time)
    if error:
        attribution = blame.attribute_error(error)
    else:
        attribution = blame.attribute_verdict(
            check, outcomes, anomaly, history, run.notes, own_statements
        )
    cause = attribution.reason
    if attribution.component == blame.SYSTEM and check:
        attribution, cause = _explain_violation(run, check, anomaly, calls, attribution)
        if own_statements not in cause:
            cause = f"{cause} {own_statements}"
        if anomaly and is_in_service_check(history, failure_time):
            remark = (
                "The wrong answer was to a request that tests the recovery after "
                f"{'an episode' if plan.has_episodes else 'the workload'}. For the recovery, any "
                "answer counts as a success."
            )
            attribution = replace(attribution, reason=f"{attribution.reason} {remark}")

    return FailureReport(
        summary=format_error_headline(error) if error else format_headline(outcomes),
        check=check,
        details=strip_control_chars(details[:MAX_DETAILS_CHARS]),
        run=f"{run_description}, {len(history.calls):,} operations",
        driver=run.system.driver,
        attribution=attribution,
        cause=cause,
        episode=sanitize_line(episode) if is_violation else "",
        reproduce=run.command or shlex.join(["weaklink", "replay", str(run.directory)]),
        plan=plan_text,
        plot=plot_path.with_suffix(".png").relative_to(run.directory).as_posix()
        if plot_path
        else "",
        other_failures=() if error else _describe_other_failures(check, outcomes),
        operations=_describe_operations(view, periods, faults) if view else (),
        conflict_edges=_describe_conflict(view) if view else (),
        cluster_state=None
        if anomaly
        else _build_cluster_state(periods, faults, failure_time, failure_time),
        errors=() if anomaly or check == INVARIANTS_CHECK else _summarize_errors(history),
        faults=tuple(latest_faults),
        earlier_faults=len(prior_faults) - len(latest_faults),
        steps=steps if anomaly or divergence or check == INVARIANTS_CHECK else (),
        divergence=divergence,
        logs=log_lines,
        logged_errors=tuple(run.logged_errors),
        stacks=select_stacks(failure_fields, dumps),
        ruled_out=tuple(
            blame.find_ruled_out_causes(
                outcomes if failures else {},
                anomaly,
                history,
                run.notes,
                has_virtual_time=plan.driver.is_deterministic,
                is_reproduced=bool(steps),  # Only an identical replay ranks steps.
            )
        ),
        notes=(
            *describe_seeded_bugs(plan, run.system, outcomes),
            *(sanitize_line(line)[:MAX_DETAILS_CHARS] for line in remarks[:MAX_NOTES]),
        ),
        error=error,
        evidence=replace(collect_evidence(plan, history, outcomes), performance=run.performance),
        replay=run.replay,
        remedies={name: outcome.remedy for name, outcome in failures.items() if outcome.remedy},
        episode_table=run.episode_table,
        sections=additions.failure_sections,
    )


def save_shrink_summary(run_dir: Path, shrink_summary: ShrinkSummary) -> None:
    """Save a shrink summary in a run directory, and add it to any failure report there.

    Raises:
        UserError: If the existing report cannot be read, or would replace a user's file.
        OSError: If a file cannot be written.
    """
    write_json(run_dir / SHRINK_SUMMARY_FILE, shrink_summary)
    if (run_dir / JSON_FILE).exists():
        check_failure_report_files(run_dir)
        _save_report(run_dir, _load_report(run_dir))


def replace_reproduce_command(run_dir: Path, command: str) -> None:
    """Write a run's failure report again, if it has one, with another command to reproduce it.

    Raises:
        UserError: If the report cannot be read.
        OSError: If it cannot be written.
    """
    if (run_dir / JSON_FILE).exists():
        _save_report(run_dir, replace(_load_report(run_dir), reproduce=command))


def render_standalone_markdown(run_dir: Path) -> str:
    """Render a run's failure report as Markdown without links to files, for use in an issue.

    Raises:
        UserError: If the report cannot be read.
    """
    return _render_markdown(run_dir, replace(_load_report(run_dir), plot=""), has_links=False)


def _load_report(run_dir: Path) -> FailureReport:
    path = run_dir / JSON_FILE
    fields = safe_read_json(path, dict[str, object])
    sections = {name: fields.get(name) for name in FAILURE_SECTIONS}
    report = safe_read_json(path, FailureReport)
    table = verify_table(report.episode_table, run_dir)
    return replace(report, episode_table=table, sections=sections)


def find_shrunk_run(run_dir: Path) -> Path | None:
    """Return the directory of the run to which this one was shrunk, if it still exists."""
    try:
        summary = safe_read_json(run_dir / SHRINK_SUMMARY_FILE, ShrinkSummary)
    except UserError:
        return None
    if summary.original_run != run_dir.name or not RUN_DIRECTORY_NAME.fullmatch(summary.shrunk_run):
        return None
    shrunk_dir = run_dir.with_name(summary.shrunk_run)
    return shrunk_dir if shrunk_dir.is_dir() and not shrunk_dir.is_symlink() else None


def _save_report(run_dir: Path, report: FailureReport) -> FailureReport:
    """Add any saved shrink summary to a report, write it as JSON and Markdown, and return it."""
    if (run_dir / SHRINK_SUMMARY_FILE).exists():
        report = replace(
            report, shrinking=safe_read_json(run_dir / SHRINK_SUMMARY_FILE, ShrinkSummary)
        )
    fields = asdict(report)
    del fields["sections"]
    fields |= {name: report.sections.get(name) for name in FAILURE_SECTIONS}
    kind = FileKind.FAILURE_REPORT
    write_json(
        run_dir / JSON_FILE, {"generator": kind.marker, **fields, "format_version": FORMAT_VERSION}
    )
    markdown = _render_markdown(run_dir, report, has_links=True)
    write_atomic(run_dir / MARKDOWN_FILE, f"{BYTE_ORDER_MARK}{kind.comment}\n{markdown}")
    return report


# Collecting the contents


def _load_failure_recording(run_dir: Path, failures: Mapping[str, CheckOutcome]) -> Recording:
    """Load the recording of an unexpected violation, or else return an empty one."""
    if all(failure.verdict != Verdict.INVALID for failure in failures.values()):
        return Recording()
    try:
        return load_recording(run_dir) or Recording()
    except UserError:  # The run's page says that the file is damaged.
        return Recording()


def _has_silent_programs(run: CheckedRun, logs: Sequence[LogLine]) -> bool:
    """Return whether the user's programs have logs, but without a line from after their start."""
    if run.plan.system.name not in (PROGRAM, SERVICES) or not list_nodes_with_logs(run.directory):
        return False
    return all(line.time == 0 for line in logs)


def _list_failure_fields(
    run: CheckedRun, main_findings: Sequence[Finding]
) -> list[Mapping[str, Any]]:
    """Return the fields of the run's error, or of all its findings, with the main ones first."""
    if run.error:
        return [run.error.fields]
    findings = [finding for outcome in run.outcomes.values() for finding in outcome.findings]
    return [finding.details for finding in (*main_findings, *findings)]


def _explain_violation(
    run: CheckedRun,
    check: str,
    anomaly: Anomaly | None,
    calls: Mapping[int, Call],
    attribution: FailureAttribution,
) -> tuple[FailureAttribution, str]:
    """Return the attribution and the cause of a violation, given what the plan's options permit.

    `attribution` blames the system, and does not consider those options.
    """
    lost_session = describe_lost_session(run.history, anomaly)
    if lost_session and check == "lock" and run.plan.workload.options.get("fencing") is False:
        reason = (
            f"{lost_session} With `fencing: false`, nothing stops a client from writing after it "
            "has lost its lock."
        )
        return FailureAttribution(blame.PLAN, reason), reason

    permission = ""
    for note in run.notes:
        if note.code == NoteCode.STALE_READS_PERMITTED and check in ("linearizable", "consistency"):
            sentence = note.message.partition(". ")[0]  # The remedy follows.
            permission = f"{capitalize_sentence(sentence)}."
    cause = describe_cause(run.history, run.outcomes[check], anomaly, calls, permission)
    reason = " ".join(filter(None, [attribution.reason, permission, lost_session]))
    return replace(attribution, reason=reason), cause or reason


def _describe_other_failures(check: str, outcomes: Mapping[str, CheckOutcome]) -> tuple[str, ...]:
    """Return summary lines for the failures other than the report's main one.

    The main failure is the first anomaly of the check named `check`. One line counts that check's
    remaining anomalies. Each other check with an unexpected verdict also gets a line, unless a
    violated invariant stopped the run.
    """
    failures = primary_failures(outcomes)
    if not has_invariant_violation(outcomes):
        failures |= {name: outcome for name, outcome in outcomes.items() if outcome.exit_code}
    lines = []
    for name, outcome in failures.items():
        if name != check:
            prefix = "unknown: " if outcome.verdict == Verdict.UNKNOWN else ""
            message = sanitize_line(outcome.message or describe_outcome(name, outcome))
            lines.append(f"{name}: {prefix}{message[: 2 * MAX_LINE_CHARS]}")

    if other_anomalies := failures[check].anomalies[1:]:
        count = pluralize(len(other_anomalies), "more violation")
        lines.insert(0, f"{check}: {count} in this run; see report.html")
    return tuple(lines)


def _describe_operations(
    view: ProofView, periods: Mapping[str, Sequence[NodePeriod]], faults: Sequence[FaultInterval]
) -> tuple[ReportedOperation, ...]:
    """Return the failure report's entry for each operation of an anomaly's counterexample."""
    positions = view.proof.positions
    blamed = (view.proof.culprit, *view.proof.blamed)
    operations = []
    for index, call in view.select_calls(MAX_OPERATIONS).items():
        position = call.completion.position if call.completion else UNSET
        position_text = positions.get(index, "")
        if not position_text and position not in (UNSET, None):
            position_text = _format_position(position)
        if view.is_about_transactions:
            description = format_transaction(view.proof, call)
        else:
            description = _describe_call_in_full(call)

        operations.append(
            ReportedOperation(
                index=index,
                name=view.items[index].name,
                process=call.invoke.process,
                client=format_client(call.invoke),
                node=call.served_by,
                key="" if call.invoke.key is UNSET else format_unquoted(call.invoke.key),
                description=description,
                spellings=tuple(map(sanitize_line, call.last_op.spellings)),
                outcome=call.outcome,
                interval=format_call_interval(call),
                position=position_text,
                violation=(view.label or "cannot be linearized") if index in blamed else "",
                cluster_state=_build_cluster_state(
                    periods, faults, call.invoke.time, call.end_time
                ),
            )
        )
    return tuple(operations)


def _format_position(position: Any) -> str:
    return f"position {format_unquoted(position)}"


def _describe_call_in_full(call: Call) -> str:
    """Describe an operation and its result in detail, for the failure report.

    The text has the format of `format_call_label`, but allows longer values. If the operation has
    an error and is too long for the default limits of that function, the error is appended.
    """
    description = format_call_label(call, MAX_LINE_CHARS // 2, MAX_OPERATIONS)
    needs_error = call.last_op.error is not UNSET and (
        description != format_call_label(call) or description.endswith("...")
    )
    return (
        f"{description} {format_unquoted(call.last_op.error, MAX_LINE_CHARS)}"
        if needs_error
        else description
    )


def _describe_conflict(view: ProofView) -> tuple[str, ...]:
    """Return lines that explain why the counterexample's operations cannot be ordered.

    The lines refer to operations by their names in the report. Related observations and the
    anomaly's notes follow.
    """
    lines = describe_edges(view)
    if omitted := view.op_count - min(len(view.calls), MAX_OPERATIONS):
        lines.append(f"{omitted:,} more operations are part of the contradiction")
    lines += [
        f"a client saw {op.f} {format_unquoted(op.value, MAX_LINE_CHARS)} at {format_time(op.time)}"
        for op in view.events[-MAX_OPERATIONS:]
    ]
    notes = view.proof.explanation[:MAX_NOTES]
    return (*lines, *(sanitize_line(note)[: 2 * MAX_LINE_CHARS] for note in notes))


def _build_cluster_state(
    periods_by_node: Mapping[str, Sequence[NodePeriod]],
    faults: Sequence[FaultInterval],
    start: Nanos,
    end: Nanos,
) -> ReportedClusterState:
    """Return each node's role at `end`, and the faults that were active from `start` to `end`."""
    states = []
    for node, periods in periods_by_node.items():
        last = get_period_at(periods, end)
        covered = [period for period in periods if start < period.end and period.start <= end]
        conditions = dict.fromkeys(name for period in (*covered, last) for name in period.faults)
        if DOWN in conditions or CRASHED in conditions:
            conditions = {name: None for name in conditions if name not in (STOPPING, STARTING)}
        states.append(
            ReportedNodeState(
                node, last.role, last.epoch or None, tuple(conditions), last.is_from_before_restart
            )
        )

    paused = {state.node for state in states if PAUSED in state.faults}
    labels = [
        sanitize_line(fault.label)
        for fault in faults
        if fault.start <= end and (fault.end > start or not fault.ended)
        if fault.node_status != PAUSED or not fault.nodes or paused.intersection(fault.nodes)
    ]
    return ReportedClusterState(end, tuple(states), tuple(labels))


def _summarize_errors(history: History) -> tuple[str, ...]:
    """Return a line for each of the most common operation errors, with count and time range."""
    times: dict[str, list[Nanos]] = {}
    for call in history.calls:
        completion = call.completion
        if completion is not None and completion.type != OK:
            via = f" through {call.served_by}" if call.served_by else ""
            reason = (
                "no reason" if completion.error is UNSET else format_op_error(completion.code, 80)
            )
            times.setdefault(f"{sanitize_line(completion.f)}{via}: {reason}", []).append(
                completion.time
            )
    return tuple(
        f"{description} ({pluralize(len(error_times), 'operation')}, "
        f"{format_time(min(error_times))} to {format_time(max(error_times))})"
        for description, error_times in sorted(times.items(), key=lambda item: -len(item[1]))[
            :MAX_ERRORS
        ]
    )


# Rendering as Markdown


def _render_markdown(run_dir: Path, report: FailureReport, *, has_links: bool) -> str:
    """Render a failure report as Markdown, with links to other files if `has_links`."""
    shrink_summary = report.shrinking
    shrunk_command = ""
    other_link = ""
    if shrink_summary is not None:
        is_original_run = shrink_summary.original_run == run_dir.resolve().name
        if is_original_run:
            shrunk_command = shlex.join(["weaklink", "run", str(run_dir / SHRUNK_PLAN_FILE)])
        other_run = shrink_summary.shrunk_run if is_original_run else shrink_summary.original_run
        other_link = f"../{other_run}/{MARKDOWN_FILE}" if has_links else ""

    is_shrunk_run = shrink_summary is not None and not shrunk_command
    is_unpacked = (run_dir / BUNDLE_FILE).exists()
    can_be_packed = (run_dir / GUEST_RECORDING_FILE).exists() and not is_unpacked
    evidence = describe_evidence(report.evidence, brief=True) if report.evidence else {}
    coverage = format_coverage(report.evidence.coverage) if report.evidence else []
    if coverage:
        evidence.pop("faults", None)  # The table has them.
    evidence.pop("not served", None)  # As in the summary, which has it only with -v.
    if report.errors:
        evidence.pop("errors", None)
    if report.episode_table.findings:  # The table has the times of each episode.
        evidence.pop("outage", None)
        evidence.pop("recovery", None)
    table = report.episode_table
    overview = build_overview(table, run_dir if has_links else None)
    own_errors = [each for each in report.logged_errors if each.run in ("", run_dir.resolve().name)]
    other_errors = [each for each in report.logged_errors if each not in own_errors]
    text = _load_markdown_template().render(
        report=report,
        reproduce=_choose_command(report, overview),
        plan=report.plan if is_shrunk_run else _shorten_plan(report),
        overview=overview,
        episodes=format_overview(overview) if overview.rows else "",
        sections=_render_sections(run_dir, report.sections),
        evidence=evidence,
        coverage="\n".join(coverage),
        shrunk_command=shrunk_command,
        guest_run=shlex.quote(str(run_dir)) if can_be_packed else "",
        has_links=has_links,
        other_link=other_link if other_link and (run_dir / other_link).is_file() else "",
        logged_errors="\n".join(describe_other_errors(own_errors, table, run_dir)),
        errors_of_other_runs="\n".join(describe_other_errors(other_errors, table, run_dir)),
        logs="\n".join(
            f"{format_time(line.time):>9} {line.node}: {line.text}" for line in report.logs
        ),
    )
    return text.rstrip() + "\n"


def _choose_command(report: FailureReport, overview: EpisodeOverview) -> str:
    """Return the command that reproduces a run. That of a later run skips the test's start."""
    commands = [item.finding.command for item in overview.findings if overview.main_link]
    return next(filter(None, commands), report.reproduce)


def _shorten_plan(report: FailureReport) -> str:
    """Return a report's plan, without the faults if they are those of several episodes.

    They would be a third of the report, which already lists the faults before the failure.
    """
    table = report.episode_table
    if len(table.rows) + len(table.unfinished) < 2:
        return report.plan
    return _NEMESIS_SECTION.sub("nemesis: ...  # plan.yaml has the episodes\n", report.plan)


def _render_sections(run_dir: Path, sections: Mapping[str, object]) -> list[str]:
    names = [name for name in FAILURE_SECTIONS if sections.get(name)]
    try:
        return [FAILURE_SECTIONS[name](sections[name]) for name in names]
    except ValidationError as error:
        message = f"{run_dir / JSON_FILE}: {error}"
        raise UserError(message, code=ErrorCode.RESULTS_UNREADABLE) from None


@cache
def _load_markdown_template() -> Template:
    templates = create_markdown_env()
    templates.filters |= {
        "nodes": _format_cluster_state,
        "link": quote,
        "sentence": capitalize_sentence,
    }
    return templates.get_template("failure.md.j2")


def _format_cluster_state(state: ReportedClusterState) -> str:
    """Format a cluster state, as in "n1: leader, term 2; n2 n3: follower, term 3"."""
    fault_names = {label.partition(" ")[0] for label in state.faults}  # They are listed anyway.
    nodes_by_status: dict[str, list[str]] = {}
    for node_state in state.nodes:
        term = f"term {node_state.term}" if node_state.term else ""
        role = f"was {node_state.role}" if node_state.is_from_before_restart else node_state.role
        conditions = [name for name in node_state.faults if name not in fault_names]
        status = ", ".join(filter(None, [role, term, *conditions]))
        nodes_by_status.setdefault(status, []).append(node_state.node)
    node_text = "; ".join(
        f"{' '.join(nodes)}: {status}" for status, nodes in nodes_by_status.items() if status
    )
    fault_text = (
        f"Active faults: {'; '.join(state.faults)}." if state.faults else "No fault was active."
    )
    return f"{node_text}. {fault_text}" if node_text else fault_text
