"""`weaklink report` and `weaklink check RUN`: a kept run is judged and drawn again, not run."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, convert

from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, PlanError, UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, worst_within
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.cli import summary as paragraph
from weaklink.harness.cli.commands.run import plain, write_index
from weaklink.harness.cli.terminal import say, say_json
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import Finding
from weaklink.harness.history.formatting import clean
from weaklink.harness.report.html.anomaly_index import ANOMALIES, DRAWN
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import describe_system, guess_driver_kind, system_name
from weaklink.harness.runner.repro_command import replay_command
from weaklink.harness.runner.run import check_all, of_a_part
from weaklink.harness.store.run_directory import StoredRun, ask_inside, load_run
from weaklink.harness.store.run_result import Judged, headline, judge_results


class Again(Struct, frozen=True):
    """A kept run with its checks made again; `notes` say what could not be."""

    run: StoredRun
    results: Mapping[str, Result]
    judged: Mapping[str, Judged]
    notes: tuple[str, ...] = ()


def redraw(name: str) -> int:
    """Draw a run's report and pictures again, also one that was cut short; its exit code is 0 once
    it is drawn, whatever the verdicts are."""
    from weaklink.harness import report

    folder = plan_loader.run_folder(name)
    _ask_to_write(folder)
    again = judge_again(folder, None)
    stored = again.run.results
    plan = again.run.plan
    error, told = _saved_error_and_notes(again.run)
    notes = report.draw(
        folder,
        plan,
        again.run.history,
        again.results,
        system=describe_system(plan, _driver_of(again.run)),
        judged=again.judged,
        duration=float(stored.get("duration_s", again.run.history.end / 1e9)),
        warning="; ".join(again.notes),
        told=told,
        error=error,
        command=replay_command(folder),  # not what is kept: who made the folder would choose it
    )
    for note in dict.fromkeys((*again.notes, *map(str, notes))):
        say(f"note: {note}")
    if plan_loader.is_in_results(folder):
        write_index(folder.resolve().parent.parent)
    say(f"{folder / 'report.html'}")
    return 0


def _saved_error_and_notes(run: StoredRun) -> tuple[ErrorInfo | None, list[RunNote]]:
    """Read a run's error and notes. Earlier versions saved both as strings in `notes`."""
    notes = [
        RunNote(NoteCode.UNCLASSIFIED, note) if isinstance(note, str) else convert(note, RunNote)
        for note in run.results.get("notes", ())
    ]
    error = convert(run.results.get("error"), ErrorInfo | None)
    if error is None and notes and run.results.get("exit") == EXIT_BROKEN:
        error = ErrorInfo(ErrorCode.UNCLASSIFIED, notes.pop(0).message)
    return error, notes


def _ask_to_write(folder: Path) -> None:
    """Raise UserError where the report's page cannot be written, or a picture would be written
    outside the folder."""
    drawn = [path for path in folder.iterdir() if path.suffix in DRAWN or path.name == ANOMALIES]
    ask_inside(folder, *drawn)
    page = folder / "report.html"
    is_new = not page.exists()
    try:
        page.open("a").close()
        if is_new:
            page.unlink()
    except OSError as error:
        what = error.strerror or str(error)
        raise UserError(f"{folder}: the report cannot be written: {what}") from error


def check_run(name: str, time_limit: Nanos, *, json: bool) -> int:
    """Judge a kept run by its own plan, print each check's verdict, and return the exit code."""
    folder = plan_loader.run_folder(name)
    again = judge_again(folder, time_limit)
    if not again.judged:
        raise UserError(f"{folder}: {'; '.join(again.notes)}; judge it with --model")
    code = worst_within([judgement.exit for judgement in again.judged.values()])
    if json:
        say_json(plain(again.run.plan, _driver_of(again.run), folder, again.judged, code))
        return code
    summary = paragraph.verdicts(system_name(again.run.plan), again.judged, code)
    said = clean(headline(again.judged))
    say(f"{folder}: {said}\n  {summary}" if said else f"{folder}: {summary}")
    for text in paragraph.reasons(again.judged):
        say(f"  {text}")
    for note in again.notes:
        say(f"  note: {note}")
    return code


def judge_again(folder: Path, time_limit: Nanos | None) -> Again:
    """The run's checks made again from what it kept. What only the run itself could see (the
    invariants) is taken from its results.json.

    A run whose system or checkers are gone has no checks, and a note that says so.
    """
    from weaklink.checker.run import node_reports as said
    from weaklink.harness.runner import build

    run = load_run(folder)
    ended = _ended(run)
    try:
        checkers = build.checkers_again(run.plan, run.history)
    except PlanError as error:
        gone = f"its checks cannot be made again: {error.issues[0]}"
        return Again(run, {}, {}, (*ended, gone))
    before = run.results.get("results", {})
    verdicts = {name: one["verdict"] for name, one in before.items()}
    is_broken = verdicts.get("invariants") == Verdict.INVALID  # which ended the run
    if run.results.get("stopped") or is_broken or verdicts.get("node-crashes") == Verdict.UNKNOWN:
        checkers = of_a_part(checkers)
    checkers = {  # older runs do not mark epochs that are no terms
        name: checker
        for name, checker in said.beside(checkers, run.history).items()
        if name in checkers or name in before or not before
    }
    results = check_all(checkers, run.history, time_limit)
    for name, stored in before.items():
        if name not in results and stored.get("verdict") in (
            Verdict.VALID,
            Verdict.INVALID,
            Verdict.UNKNOWN,
        ):
            results[name] = Result(
                stored["verdict"],
                stored.get("cause"),
                stored.get("data") or {},
                headline=str(stored.get("headline") or ""),
                findings=convert(stored.get("findings", ()), tuple[Finding, ...]),
            )
    if "convergence" not in results and not run.history.dumps:
        ended += ("convergence is not judged: nothing is kept of what the nodes held",)
    return Again(run, results, judge_results(results, run.plan), ended)


def _ended(run: StoredRun) -> tuple[str, ...]:
    """Notes on a run that did not end as planned: its verdicts are of a part."""
    if not run.results:
        until = show(run.history.end)
        return (f"this run has not ended: what it recorded until {until} is judged",)
    if run.results.get("exit") == EXIT_BROKEN:
        error, _ = _saved_error_and_notes(run)
        first_line = error.message.splitlines()[:1] if error else []
        return (": ".join(["this run broke off", *first_line]),)
    return ()


def _driver_of(run: StoredRun) -> DriverKind:
    """Return the driver in a saved run's results, or the likely one if the run did not finish."""
    saved = run.results.get("driver")
    return DriverKind(saved) if saved in list(DriverKind) else guess_driver_kind(run.plan)
