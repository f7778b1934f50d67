"""Run the checkers again on the history in a run directory."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct, convert
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, PlanError
from weaklink.harness.base.exit_codes import EXIT_BROKEN
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.contracts.system import is_own
from weaklink.harness.runner import build
from weaklink.harness.runner.run import check_all, of_a_part
from weaklink.harness.store.run_directory import StoredRun, load_run
from weaklink.harness.store.run_result import Judged, judge_results


class RecheckedRun(Struct, frozen=True):
    """A saved run with fresh results. `notes` describe the checks that could not be repeated."""

    run: StoredRun
    results: Mapping[str, Result]
    judged: Mapping[str, Judged]
    notes: tuple[str, ...] = ()


def recheck_run(
    folder: Path, time_limit: Nanos | None = None, *, only: Collection[str] | None = None
) -> RecheckedRun:
    """Check a saved history again, without running any code that its plan names.

    Results that only the driver can give, such as `invariants`, are copied from results.json. If
    the plan's checkers cannot be built, there are no results, and a note gives the reason. With
    `only`, just those checks run, even if the plan also has `checkers` that are user code.

    Raises:
        UserError: If `folder` is not a readable run directory.
    """
    from weaklink.checker.run import node_reports

    run = load_run(folder)
    ended = _early_end_notes(run)
    plan = run.plan
    if only is not None:
        plan = replace(plan, checkers=tuple(name for name in plan.checkers if not is_own(name)))
    try:
        checkers = build.checkers_again(plan, run.history)
    except PlanError as error:
        gone = f"its checks cannot be made again: {error.issues[0]}"
        return RecheckedRun(run, {}, {}, (*ended, gone))
    before = run.results.get("results", {})
    verdicts = {name: one["verdict"] for name, one in before.items()}
    is_broken = verdicts.get("invariants") == Verdict.INVALID  # which ended the run
    if run.results.get("stopped") or is_broken or verdicts.get("node-crashes") == Verdict.UNKNOWN:
        checkers = of_a_part(checkers)
    checkers = {  # older runs do not mark epochs that are no terms
        name: checker
        for name, checker in node_reports.beside(checkers, run.history).items()
        if name in checkers or name in before or not before
        if only is None or name in only
    }
    results = check_all(checkers, run.history, time_limit)
    for name, stored in before.items():
        if name not in results:
            results[name] = Result(
                stored["verdict"],
                stored.get("cause"),
                stored.get("data") or {},
                headline=str(stored.get("headline") or ""),
                findings=convert(stored.get("findings", ()), tuple[Finding, ...]),
            )
    if "convergence" not in results and not run.history.dumps:
        ended += ("convergence is not judged: nothing is kept of what the nodes held",)
    return RecheckedRun(run, results, judge_results(results, run.plan), ended)


def _early_end_notes(run: StoredRun) -> tuple[str, ...]:
    """Return a note if the run ended early, so that its verdicts cover only part of the plan."""
    if not run.results:
        until = show(run.history.end)
        return (f"this run has not ended: what it recorded until {until} is judged",)
    if run.results.get("exit") == EXIT_BROKEN:
        error, _ = saved_error_and_notes(run)
        first_line = error.message.splitlines()[:1] if error else []
        return (": ".join(["this run broke off", *first_line]),)
    return ()


def saved_error_and_notes(run: StoredRun) -> tuple[ErrorInfo | None, list[RunNote]]:
    """Read a run's error and notes. Earlier versions saved both as strings in `notes`."""
    notes = [
        RunNote(NoteCode.UNCLASSIFIED, note) if isinstance(note, str) else convert(note, RunNote)
        for note in run.results.get("notes", ())
    ]
    error = convert(run.results.get("error"), ErrorInfo | None)
    if error is None and notes and run.results.get("exit") == EXIT_BROKEN:
        error = ErrorInfo(ErrorCode.UNCLASSIFIED, notes.pop(0).message)
    return error, notes
