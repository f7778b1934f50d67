"""`weaklink report` and `weaklink check RUN`: a kept run is judged and drawn again, not run."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, worst_within
from weaklink.harness.base.log import is_quiet
from weaklink.harness.cli import summary as paragraph
from weaklink.harness.cli.commands.run import plain, write_index
from weaklink.harness.cli.terminal import say, say_json
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.history.formatting import clean
from weaklink.harness.report.html.anomaly_index import ANOMALIES, DRAWN
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.plan_info import describe_system, guess_driver_kind, system_name
from weaklink.harness.runner.recheck import recheck_run, saved_error_and_notes
from weaklink.harness.runner.repro_command import replay_command
from weaklink.harness.store.ownership import check_report_files
from weaklink.harness.store.run_directory import StoredRun, ask_inside
from weaklink.harness.store.run_result import headline


def redraw(name: str) -> int:
    """Draw a run's report and pictures again, also one that was cut short; its exit code is 0 once
    it is drawn, whatever the verdicts are."""
    from weaklink.harness import report

    folder = plan_loader.run_folder(name)
    _ask_to_write(folder)
    again = recheck_run(folder)
    stored = again.run.results
    plan = again.run.plan
    error, told = saved_error_and_notes(again.run)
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


def _ask_to_write(folder: Path) -> None:
    """Raise UserError if the report cannot be written, would be written outside the directory, or
    would replace a file of the user."""
    drawn = [path for path in folder.iterdir() if path.suffix in DRAWN or path.name == ANOMALIES]
    ask_inside(folder, *drawn)
    check_report_files(folder)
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
    again = recheck_run(folder, time_limit)
    if not again.judged:
        raise UserError(f"{folder}: {'; '.join(again.notes)}; judge it with --model")
    code = worst_within([judgement.exit for judgement in again.judged.values()])
    if json:
        say_json(plain(again.run.plan, _driver_of(again.run), folder, again.judged, code))
        return code
    if code == EXIT_OK and is_quiet():
        return code
    summary = paragraph.verdicts(system_name(again.run.plan), again.judged, code)
    said = clean(headline(again.judged))
    say(f"{folder}: {said}\n  {summary}" if said else f"{folder}: {summary}")
    for text in paragraph.reasons(again.judged):
        say(f"  {text}")
    for note in again.notes:
        say(f"  note: {note}")
    return code


def _driver_of(run: StoredRun) -> DriverKind:
    """Return the driver in a saved run's results, or the likely one if the run did not finish."""
    saved = run.results.get("driver")
    return DriverKind(saved) if saved in list(DriverKind) else guess_driver_kind(run.plan)
