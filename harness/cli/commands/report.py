"""`weaklink report` and `weaklink check RUN`: recheck a saved run without running it again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from textwrap import wrap
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.log import is_quiet
from weaklink.harness.check.recheck import recheck_with_evidence
from weaklink.harness.cli import summary
from weaklink.harness.cli.commands.run import serialize_run
from weaklink.harness.cli.layout import (
    TEXT_WIDTH,
    format_fields,
    format_status_line,
    print_indented,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.publishing.reports import write_index
from weaklink.harness.publishing.web_browser import start_browser
from weaklink.harness.report.text.episode_overview import describe_scope
from weaklink.harness.report.text.episode_table import format_table
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.lookup import (
    find_results_directory,
    find_run_directory,
    is_in_results_directory,
)
from weaklink.harness.results.outcomes import omit_early_end
from weaklink.harness.results.repro_command import format_replay_command
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.saved_table import get_runs_directory
from weaklink.harness.run.saved_report import can_add_recording, rewrite_report


def regenerate_report(
    name: str, results_dir: Path = Path("results"), at: Nanos | None = None
) -> int:
    """Render the report and plots of a saved run again, even if the run was interrupted.

    Args:
        name: A run directory, the name of a plan, or "latest".
        results_dir: Where to look for the run.
        at: The time around which to record the messages; see `rewrite_report`.

    Returns:
        0, regardless of the verdicts.

    Raises:
        UserError: If there is no such run, or its report cannot be written.
    """
    run_dir = find_run_directory(name, results_dir)
    _render_run(run_dir, at)
    _update_index(run_dir)
    echo(str(run_dir / "report.html"))
    return EXIT_OK


def open_report(name: str, results_dir: Path, at: Nanos | None = None) -> int:
    """Open the report of a saved run in a browser, after rendering it if it is incomplete.

    If the run was shrunk, open the shrunk run instead. If `name` is a plan or "latest", and that
    run is a cell of a matrix, open the matrix. The arguments, the result and the errors are those
    of `regenerate_report`.
    """
    from weaklink.harness.publishing.matrices import find_matrix_page
    from weaklink.harness.report.text.failure_report import find_shrunk_run

    run_dir = find_run_directory(name, results_dir)
    if at is None and name in ("latest", run_dir.resolve().parent.name):
        if page := find_matrix_page(find_results_directory(run_dir), run_dir):
            return _open_page(page)
    if shrunk_dir := find_shrunk_run(run_dir):
        echo("Opening the shrunk run. Its page links to the original.", err=True)
        run_dir = shrunk_dir
    if at is not None or not _has_complete_report(run_dir) or can_add_recording(run_dir):
        _render_run(run_dir, at)
    _update_index(run_dir)
    return _open_page(run_dir / "report.html")


def _open_page(page: Path) -> int:
    address = (page.parent.resolve() / page.name).as_uri()
    echo(address)
    start_browser(address)
    return EXIT_OK


def _render_run(run_dir: Path, at: Nanos | None) -> None:
    for note in rewrite_report(run_dir, at):
        echo(f"Note: {note}")


def _update_index(run_dir: Path) -> None:
    if is_in_results_directory(run_dir):
        write_index(find_results_directory(run_dir))


def _has_complete_report(run_dir: Path) -> bool:
    """Return whether a run has its plots and its page."""
    names = ("report.html", "timeline.svg", "latency.svg", "rate.svg")
    return all((run_dir / name).is_file() for name in names)


def check_saved_run(
    name: str,
    time_limit: Nanos,
    on_verdict: Callable[[tuple[int, dict[str, Any]]], None],
    *,
    as_json: bool,
    accept_gaps: Sequence[str] = (),
) -> int:
    """Check a saved run according to its plan, print the verdicts, and return the exit code.

    `name` is a run directory, or a name such as "latest". `time_limit` applies to reading the run
    and to all checks together. `on_verdict` gets the exit code and the result for `--json` as soon
    as the verdicts are known. `accept_gaps` adds to the plan's key of that name.

    Raises:
        LimitExceeded: If the run is too large to read in that time.
    """
    run_dir = find_run_directory(name)

    def serialize(checked: CheckedRun, evidence: RunEvidence) -> dict[str, Any]:
        plan = checked.plan
        driver = checked.system.driver
        exit_code = checked.exit_code
        document = serialize_run(plan, driver, run_dir, checked.outcomes, evidence, exit_code)
        if checked.episode_table:
            document["episode_table"] = checked.episode_table
        return document

    def announce(verdicts: CheckedRun) -> None:
        if not verdicts.outcomes:
            return
        exit_code = verdicts.exit_code
        if not (as_json or (exit_code == EXIT_OK and is_quiet())):
            details = [verdicts.system.name]
            line = format_status_line(exit_code, str(run_dir), details)
            print_status_line(exit_code, line)
        on_verdict((exit_code, serialize(verdicts, RunEvidence())))

    rechecked, evidence = recheck_with_evidence(
        run_dir, time_limit, on_verdict=announce, accept_gaps=accept_gaps
    )
    if not rechecked.outcomes:
        raise UserError(f"{run_dir}: {'; '.join(rechecked.warnings)}; check it with --model")
    exit_code = rechecked.exit_code
    if as_json:
        echo_json(serialize(rechecked, evidence))
        return exit_code
    if exit_code == EXIT_OK and is_quiet():
        return exit_code
    plan = rechecked.plan
    lines = _format_episodes(rechecked)
    outcomes = rechecked.outcomes
    if rechecked.episode_table.has_other_runs:
        outcomes = omit_early_end(outcomes)
        gaps = tuple(gap for outcome in outcomes.values() for gap in outcome.gaps)
        evidence = replace(evidence, gaps=gaps)
    lines += summary.format_checks(outcomes, evidence)
    lines += summary.format_other_errors(rechecked.logged_errors, rechecked.episode_table, run_dir)
    lines += [f"Note: {note}" for note in rechecked.warnings]
    lines += ["", *format_fields({"Reproduce": format_replay_command(run_dir, plan)})]
    print_indented(lines)
    return exit_code


def _format_episodes(run: CheckedRun) -> list[str]:
    """Format the table of a run's episodes and its findings, or return [] if it has none."""
    table = run.episode_table
    if not table.rows:
        return []
    runs_dir = get_runs_directory(run.directory)
    lines = [*format_table(table), *summary.format_findings(table, runs_dir)]
    if scope := describe_scope(table):
        lines += [*wrap(scope, TEXT_WIDTH), ""]
    return lines
