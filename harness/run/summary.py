"""Summarize a finished run and the results of its checks as a RunResult."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict, ViolationAlarm
from weaklink.checker.run import node_reports
from weaklink.harness.analysis.recovery_times import RecoveryTimes, measure_recovery_times
from weaklink.harness.analysis.time_use import TimeUse, divide_run_clock
from weaklink.harness.analysis.uniform_failures import warn_uniform_failures
from weaklink.harness.analysis.unknown_outcomes import warn_undeclared_response
from weaklink.harness.base import hash_seed
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.exit_codes import EXIT_FAILED, combine_exit_codes
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.describe import plan_info
from weaklink.harness.check import run_gaps
from weaklink.harness.check.accepted_failures import (
    format_signature,
    mark_accepted_checks,
    select_covering_reasons,
)
from weaklink.harness.check.check_suite import note_omissions
from weaklink.harness.check.episode_verdicts import tabulate_run
from weaklink.harness.check.failure_circumstances import find_circumstances
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.check.run_performance import measure_run, warn_about_basis
from weaklink.harness.check.trigger_hits import find_trigger_hits
from weaklink.harness.history.history import History
from weaklink.harness.history.op import EVENT_LIMIT_F
from weaklink.harness.interfaces.server_settings import ReportsSettings
from weaklink.harness.plan.schema import PROGRAM, Plan, list_package_names
from weaklink.harness.report.extensions import get_report_extension
from weaklink.harness.report.text.evidence import collect_evidence
from weaklink.harness.report.text.failure_faults import describe_faults_near_violation
from weaklink.harness.report.text.warnings import (
    warn_delayed_faults,
    warn_duplicate_deliveries,
    warn_lost_majority,
    warn_unchecked_reads,
    warn_weak_reads,
)
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import (
    EVIDENCE_CHECK,
    CheckOutcome,
    compare_all_with_expected,
    failure_signatures,
    get_accepted_reason,
    get_main_remedy,
    omit_early_end,
    primary_failures,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.driving import RunStart
from weaklink.harness.run.options import RunOptions
from weaklink.nemesis.catalog import get_declared_name
from weaklink.nemesis.recorded.episodes import count_episodes, find_episodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals
from weaklink.nemesis.recorded.overlaps import find_overlapping_faults
from weaklink.nemesis.validation.limits import warn_untolerated_faults
from weaklink.systems import get_system_traits


def summarize_verdicts(
    run: FinishedRun, check_results: Mapping[str, CheckResult], start: RunStart
) -> RunResult:
    """Return a RunResult that has only the verdicts and the facts that identify the run."""
    outcomes = compare_all_with_expected(check_results, run.plan)
    return RunResult(
        plan=run.plan.name,
        title=run.plan.title,
        seed=run.plan.seed,
        driver=run.test.driver.kind,
        started=start.date.isoformat(),
        directory=None,
        results=outcomes,
        exit_code=combine_exit_codes([outcome.exit_code for outcome in outcomes.values()]),
        duration_s=round(start.elapsed_s(), 3),
        ops=len(run.history.calls),
        reproduce="",
        cell=run.plan.cell_labels,
    )


def build_run_result(
    run: FinishedRun, check_results: Mapping[str, CheckResult], options: RunOptions, start: RunStart
) -> RunResult:
    """Summarize a finished run and its check results as a RunResult with no directory yet."""
    verdicts = summarize_verdicts(run, check_results, start)
    plan = run.plan
    history = run.history
    outcomes = verdicts.results
    if options.accepted_failures and plan.stops_after_failed_visit:
        outcomes = omit_early_end(outcomes)  # The search sees to it that the other episodes run.
    circumstances = find_circumstances(plan, history, check_results, outcomes)
    reasons = select_covering_reasons(
        options.accepted_failures, options.accepted_episodes, circumstances
    )
    outcomes = mark_accepted_checks(plan, outcomes, reasons)
    system = run.test.driver_config.system
    node_kinds = get_system_traits(plan.system.name).node_kinds
    fault_names = {
        package: get_declared_name(fault.name, fault.options)
        for package, fault in zip(list_package_names(plan), plan.nemesis, strict=True)
    }
    evidence = collect_evidence(plan, history, outcomes, node_kinds)
    faults = find_fault_intervals(history)
    visits = find_episodes(history)
    recovery_times = RecoveryTimes()
    if not plan.driver.is_simulated:
        recovery_times = measure_recovery_times(history, faults)
    return replace(
        verdicts,
        results=outcomes,
        exit_code=combine_exit_codes(
            check.exit_code for check in primary_failures(outcomes).values()
        ),
        accepted_reason=get_accepted_reason(outcomes),
        reproduce=options.command,
        signature=run_signature(plan, outcomes),
        summary=format_headline(outcomes),
        remedy=get_main_remedy(outcomes),
        metrics=run.driver_result.metrics,
        notes=tuple(_collect_notes(run, check_results)),
        stop_reason=run.alarm.description if run.alarm else run.driver_result.stop_reason,
        fault_overlaps=find_overlapping_faults(faults, fault_names),
        recovery_times=recovery_times,
        episodes=count_episodes(visits),
        last_visit=visits[-1] if visits else None,
        episode_table=tabulate_run(plan, history, check_results, outcomes, run.logged_errors),
        logged_errors=run.logged_errors,
        nearby_faults=describe_faults_near_violation(history, check_results, outcomes),
        circumstances=circumstances,
        origin=options.origin,
        trigger_hits=find_trigger_hits(plan, history, faults, system),
        assertion_coverage=node_reports.assertion_coverage(history),
        evidence=replace(evidence, performance=measure_run(run)),
        sections=tuple(get_report_extension(plan).collect_sections(plan, history)),
        packages=run.test.packages,
        changed_settings=run.secrets.redact(
            tuple(system.changed_settings()) if isinstance(system, ReportsSettings) else ()
        ),
    )


def measure_time_use(run: FinishedRun, start: RunStart, driven_s: float) -> TimeUse | None:
    """Return where the wall time of a run has gone so far, or None if it was simulated.

    `driven_s` is the time from `start` until the checks began.
    """
    plan = run.plan
    span = run.driver_result.clock_span
    if span is None or plan.driver.is_deterministic:
        return None
    awaits_startup = bool(plan.nemesis) and plan.ops is None
    on_clock = divide_run_clock(
        run.history, plan.time_limit, span.length, awaits_startup=awaits_startup
    )
    start_s = span.start / SECOND - start.monotonic_s
    return on_clock + TimeUse(
        start_s=start_s,
        teardown_s=driven_s - start_s - (span.length + span.stalled) / SECOND,
        checking_s=start.elapsed_s() - driven_s,
        other_s=span.stalled / SECOND,
    )


def run_signature(plan: Plan, results: Mapping[str, CheckOutcome]) -> str:
    """Return the string that groups runs with the same failure, or "" if the run passed.

    This signature starts with the name of the system and of any seeded bugs. That of an unknown
    run ends with the name of the plan, because the same code has another cause and another remedy
    in each plan.
    """
    if not (signatures := failure_signatures(results)):
        return ""
    signature = format_signature(plan, signatures[0])
    if any(outcome.exit_code == EXIT_FAILED for outcome in results.values()):
        return signature
    return f"{signature} [{plan.name}]"


def _suggest_declaration(plan: Plan, history: History) -> Iterator[RunNote]:
    """Yield a note on unknown outcomes, unless a client program or `unknown_if` decides them."""
    client = plan.system.options.get("client") if plan.system.name == PROGRAM else None
    if isinstance(client, Mapping) and not (client.get("command") or client.get("unknown_if")):
        yield from warn_undeclared_response(history)


def _collect_notes(run: FinishedRun, check_results: Mapping[str, CheckResult]) -> Iterator[RunNote]:
    """Yield the warnings and other notes that accompany a run's verdicts."""
    plan = run.plan
    history = run.history
    system = run.test.driver_config.system
    if run.alarm:
        yield _early_stop_note(run.alarm, check_results)
    if plan.has_episodes:
        for event in history.observations(EVENT_LIMIT_F)[:1]:
            message = f"`max_events` ended the episodes at {format_duration(round(event.time, -6))}"
            yield RunNote(NoteCode.EVENT_LIMIT_REACHED, message)
    elif (end := plan_info.find_workload_end(plan, history)) < plan.time_limit:
        rounded_to_ms = round(end, -6)
        message = f"`max_events` shortened the time limit to {format_duration(rounded_to_ms)}"
        yield RunNote(NoteCode.EVENT_LIMIT_REACHED, message)
    has_passed = all(result.verdict is Verdict.VALID for result in check_results.values())
    for note in run.driver_result.notes:
        # A system that passes without files has restored its nodes from their peers.
        if not (has_passed and note.code == NoteCode.NO_STORED_FILES):
            yield note

    for note in warn_uniform_failures(history):
        # The evidence check, if there is one, already reports an operation that always failed.
        if note.code != NoteCode.OPERATION_ALWAYS_FAILED or EVIDENCE_CHECK not in check_results:
            yield note
    yield from _suggest_declaration(plan, history)
    yield from note_omissions(check_results)
    if not plan.has_opaque_operations and not any(run_gaps.find_unchecked_reads(plan, history)):
        yield from warn_unchecked_reads(history)  # Faults excuse all of them.
    # Each service may be available without a majority, and an episode takes it away on purpose.
    if not (system.services or plan.has_episodes):
        yield from warn_lost_majority(history, system.nodes)
    yield from warn_weak_reads(plan, history, check_results, system.capabilities)
    yield from warn_untolerated_faults(plan, system)
    yield from warn_delayed_faults(history)
    yield from warn_about_basis(run)
    yield from warn_duplicate_deliveries(check_results)
    if not hash_seed.is_hash_seed_fixed() and plan_info.simulates_user_code(plan, system):
        yield RunNote(NoteCode.HASH_SEED_NOT_FIXED, hash_seed.RANDOM_HASH_SEED_WARNING)
    yield from _describe_metrics(run.driver_result.metrics, history)


def _describe_metrics(metrics: Mapping[str, Any], history: History) -> Iterator[RunNote]:
    if sent := metrics.get("messages_between_nodes"):
        message = f"{sent / max(len(history.calls), 1):.3g} messages between nodes per operation"
        yield RunNote(NoteCode.MESSAGES_PER_OPERATION, message)
    if refused := metrics.get("connections_refused"):
        subject = "outside connection was" if refused == 1 else "outside connections were"
        yield RunNote(NoteCode.CONNECTIONS_REFUSED, f"{refused} {subject} refused")
    if stalled_s := metrics.get("stalled_s"):
        reason = "the process was suspended, or the machine was asleep or overloaded"
        message = f"Weaklink stalled for {stalled_s} s ({reason}): all durations exclude this time"
        yield RunNote(NoteCode.CONTROLLER_STALLED, message)


def _early_stop_note(alarm: ViolationAlarm, results: Mapping[str, CheckResult]) -> RunNote:
    """Return a note that the plan's `stop_on` option ended the run at a detected violation.

    If no final check confirms the violation, the online check was wrong, and the note asks for a
    bug report.
    """
    note = f"the run stopped at its first violation: {alarm.description}"
    if any(result.verdict == Verdict.INVALID for result in results.values()):
        return RunNote(NoteCode.STOPPED_EARLY, note)
    message = (
        f"{note}, but no check of the whole history confirms this violation: please report this "
        "as a bug in Weaklink"
    )
    return RunNote(NoteCode.UNCONFIRMED_VIOLATION, message)
