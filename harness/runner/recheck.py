"""Run the checkers again on the history in a run directory."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from msgspec import Struct, convert

from weaklink.checker.base.budget import TimeBudget
from weaklink.checker.base.limited_check import load_within_limit
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, PlanError
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.runner import build
from weaklink.harness.runner.check_suite import CheckSuite, note_omissions
from weaklink.harness.runner.run import checkers_for_partial_run
from weaklink.harness.store.run_directory import StoredRun, load_run
from weaklink.harness.store.run_result import (
    EVIDENCE_CHECK,
    CheckOutcome,
    compare_all_with_expected,
)


class RecheckedRun(Struct, frozen=True):
    """A saved run with fresh results. `notes` describe the checks that could not be repeated.

    `budget` is what remains of the time limit, if there was one.
    """

    run: StoredRun
    results: Mapping[str, CheckResult]
    outcomes: Mapping[str, CheckOutcome]
    notes: tuple[str, ...] = ()
    budget: TimeBudget | None = None


def recheck_run(
    run_dir: Path,
    time_limit: Nanos | None = None,
    *,
    on_verdict: Callable[[RecheckedRun], None] | None = None,
) -> RecheckedRun:
    """Check a saved history again, without running any user code named in its plan.

    Results that only the driver can give, such as `invariants`, are copied from results.json. If
    the plan's checkers cannot be built, there are no results, and a note gives the reason.

    Args:
        run_dir: The directory of the saved run.
        time_limit: The CPU time limit for reading the run and for all checks together. None gives
            each checker the default limit.
        on_verdict: Called as soon as all verdicts are known, before they are explained.

    Raises:
        UserError: If `run_dir` is not a readable run directory.
        LimitExceeded: If reading the run takes longer than `time_limit`.
    """
    from weaklink.checker.run import node_reports

    run, budget = (
        load_within_limit(partial(load_run, run_dir), time_limit)
        if time_limit is not None
        else (load_run(run_dir), None)
    )
    notes = _early_end_notes(run)
    try:
        checkers = build.build_recheck_checkers(run.plan, run.history)
    except PlanError as error:
        message = f"the checks cannot be repeated: {error.issues[0]}"
        return RecheckedRun(run, {}, {}, (*notes, message))
    saved_results = run.results.get("results", {})
    verdicts = {name: saved["verdict"] for name, saved in saved_results.items()}
    invariant_violated = verdicts.get("invariants") == Verdict.INVALID  # This ended the run.
    if (
        run.results.get("stop_reason")
        or invariant_violated
        or verdicts.get("node-crashes") == Verdict.UNKNOWN
    ):
        checkers = checkers_for_partial_run(checkers)
    if saved_results and EVIDENCE_CHECK not in saved_results:
        # Earlier versions saved default thresholds that they did not apply to custom operations.
        checkers.pop(EVIDENCE_CHECK, None)
    # Add no check that the run did not have: older runs do not mark the epochs that are not terms.
    checkers = {
        name: checker
        for name, checker in node_reports.add_node_report_checkers(checkers, run.history).items()
        if name in checkers or name in saved_results or not saved_results
    }
    suite = CheckSuite(checkers, run.history, budget)
    copied = {}
    for name, stored in saved_results.items():
        if name not in checkers:
            copied[name] = CheckResult(
                stored["verdict"],
                stored.get("message"),
                stored.get("data") or {},
                summary=str(stored.get("summary") or ""),
                findings=convert(stored.get("findings", ()), tuple[Finding, ...]),
            )
    if on_verdict:
        results = suite.results | copied
        on_verdict(RecheckedRun(run, results, compare_all_with_expected(results, run.plan)))
    results = suite.explain() | copied
    notes += tuple(map(str, note_omissions(results)))
    if "convergence" not in results and not run.history.node_states:
        notes += ("convergence was not checked, because the nodes' final states were not saved",)
    return RecheckedRun(run, results, compare_all_with_expected(results, run.plan), notes, budget)


def _early_end_notes(run: StoredRun) -> tuple[str, ...]:
    """Return a note if a saved run was interrupted or ended with an error, and otherwise none."""
    if not run.results:
        end_time = format_duration(run.history.end_time)
        return (f"this run did not finish: only its history up to {end_time} was checked",)
    if _has_ended_with_error(run):
        error, _ = saved_error_and_notes(run)
        first_line = error.message.splitlines()[:1] if error else []
        return (": ".join(["this run ended with an error", *first_line]),)
    return ()


def _has_ended_with_error(run: StoredRun) -> bool:
    """Return whether a saved run was ended by an error.

    A run also gets the error exit code if a property's query result had the wrong structure
    (PROPERTY_SHAPE_MISMATCH). That alone does not count, because it does not end the run.
    """
    has_shape_error = any(
        finding.get("code") == FindingCode.PROPERTY_SHAPE_MISMATCH
        for result in run.results.get("results", {}).values()
        for finding in result.get("findings", ())
    )
    is_error = run.results.get("exit_code") == EXIT_ERROR
    return is_error and (bool(run.results.get("error")) or not has_shape_error)


def saved_error_and_notes(run: StoredRun) -> tuple[ErrorInfo | None, list[RunNote]]:
    """Return the error that ended a saved run (or None), and the run's notes.

    Earlier versions saved both as plain strings in `notes`; that format is accepted too.
    """
    notes = [
        RunNote(NoteCode.UNCLASSIFIED, note) if isinstance(note, str) else convert(note, RunNote)
        for note in run.results.get("notes", ())
    ]
    error = convert(run.results.get("error"), ErrorInfo | None)
    if error is None and notes and _has_ended_with_error(run):
        error = ErrorInfo(ErrorCode.UNCLASSIFIED, notes.pop(0).message)
    return error, notes
