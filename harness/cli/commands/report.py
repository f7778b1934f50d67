"""`weaklink report` and `weaklink check RUN`: recheck a saved run without running it again."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from weaklink.checker.base.budget import LimitExceeded, run_within_limits
from weaklink.checker.base.limited_check import describe_omission
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, combine_check_exit_codes
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli import summary
from weaklink.harness.cli.commands.run import serialize_run
from weaklink.harness.cli.layout import (
    format_fields,
    format_status_line,
    print_indented,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.server_settings import DatabaseSettings
from weaklink.harness.report.evidence import collect_evidence
from weaklink.harness.report.html.anomaly_index import ANOMALIES_DIR, OUTPUT_SUFFIXES
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.check_suite import LIMIT_HINTS
from weaklink.harness.runner.plan_info import describe_system, guess_driver_kind, system_name
from weaklink.harness.runner.recheck import RecheckedRun, recheck_run, saved_error_and_notes
from weaklink.harness.runner.reports import write_index
from weaklink.harness.runner.repro_command import format_replay_command
from weaklink.harness.store.file_ownership import check_report_files
from weaklink.harness.store.replay_result import ReplayResult
from weaklink.harness.store.run_directory import StoredRun
from weaklink.harness.store.run_evidence import RunEvidence


def regenerate_report(name: str) -> int:
    """Render the report and plots of a saved run again, even if the run was interrupted.

    Return 0 regardless of the verdicts.

    `name` is a run directory, or a name such as "latest".
    """
    from weaklink.harness import report

    run_dir = plan_loader.find_run_directory(name)
    _ensure_report_writable(run_dir)
    rechecked = recheck_run(run_dir)
    saved_results = rechecked.run.results
    plan = rechecked.run.plan
    error, saved_notes = saved_error_and_notes(rechecked.run)
    notes = report.write_report(
        run_dir,
        plan,
        rechecked.run.history,
        rechecked.results,
        system=describe_system(plan, _saved_driver_kind(rechecked.run)),
        outcomes=rechecked.outcomes,
        duration_s=float(saved_results.get("duration_s", rechecked.run.history.end_time / 1e9)),
        warning="; ".join(rechecked.notes),
        run_notes=saved_notes,
        error=error,
        replay=msgspec.convert(saved_results.get("replay"), ReplayResult | None),
        changed_settings=msgspec.convert(
            saved_results.get("changed_settings", ()), tuple[DatabaseSettings, ...]
        ),
        # The saved command is untrusted input, so build a new one.
        command=format_replay_command(run_dir),
    )
    for note in dict.fromkeys((*rechecked.notes, *map(str, notes))):
        echo(f"Note: {note}")
    if plan_loader.is_in_results_directory(run_dir):
        write_index(run_dir.resolve().parent.parent)
    echo(f"{run_dir / 'report.html'}")
    return 0


def _ensure_report_writable(run_dir: Path) -> None:
    """Check that the report can be written safely.

    Raises:
        UserError: If it is not writable, would be written outside the directory, or would replace a
            user's file.
    """
    report_files = [
        path
        for path in run_dir.iterdir()
        if path.suffix in OUTPUT_SUFFIXES or path.name == ANOMALIES_DIR
    ]
    ensure_inside(run_dir, *report_files)
    check_report_files(run_dir)
    page = run_dir / "report.html"
    is_new = not page.exists()
    try:
        page.open("a").close()
        if is_new:
            page.unlink()
    except OSError as error:
        reason = error.strerror or str(error)
        raise UserError(f"{run_dir}: the report cannot be written: {reason}") from error


def check_saved_run(
    name: str,
    time_limit: Nanos,
    on_verdict: Callable[[tuple[int, dict[str, Any]]], None],
    *,
    as_json: bool,
) -> int:
    """Check a saved run according to its plan, print the verdicts, and return the exit code.

    `name` is a run directory, or a name such as "latest". `time_limit` applies to reading the run
    and to all checks together. `on_verdict` gets the exit code and the result for `--json` as soon
    as the verdicts are known.

    Raises:
        LimitExceeded: If the run is too large to read in that time.
    """
    run_dir = plan_loader.find_run_directory(name)

    def serialize(checked: RecheckedRun, evidence: RunEvidence) -> dict[str, Any]:
        plan, driver = checked.run.plan, _saved_driver_kind(checked.run)
        exit_code = _combine_exit_codes(checked)
        return serialize_run(plan, driver, run_dir, checked.outcomes, evidence, exit_code)

    def announce(verdicts: RecheckedRun) -> None:
        if not verdicts.outcomes:
            return
        exit_code = _combine_exit_codes(verdicts)
        if not (as_json or (exit_code == EXIT_OK and is_quiet())):
            details = [system_name(verdicts.run.plan)]
            line = format_status_line(exit_code, str(run_dir), details)
            print_status_line(exit_code, line)
        on_verdict((exit_code, serialize(verdicts, RunEvidence())))

    rechecked = recheck_run(run_dir, time_limit, on_verdict=announce)
    if not rechecked.outcomes:
        raise UserError(f"{run_dir}: {'; '.join(rechecked.notes)}; check it with --model")
    exit_code = _combine_exit_codes(rechecked)
    collect = partial(
        collect_evidence, rechecked.run.plan, rechecked.run.history, rechecked.outcomes
    )
    notes = rechecked.notes
    assert rechecked.budget is not None
    try:
        evidence = run_within_limits(rechecked.budget, collect)
    except LimitExceeded as error:
        evidence = RunEvidence()
        notes += (describe_omission("the evidence", error.finding, *LIMIT_HINTS),)
    if as_json:
        echo_json(serialize(rechecked, evidence))
        return exit_code
    if exit_code == EXIT_OK and is_quiet():
        return exit_code
    plan = rechecked.run.plan
    lines = summary.format_checks(rechecked.outcomes, evidence)
    lines += [f"Note: {note}" for note in notes]
    lines += ["", *format_fields({"Reproduce": format_replay_command(run_dir, plan)})]
    print_indented(lines)
    return exit_code


def _combine_exit_codes(rechecked: RecheckedRun) -> int:
    return combine_check_exit_codes([outcome.exit_code for outcome in rechecked.outcomes.values()])


def _saved_driver_kind(run: StoredRun) -> DriverKind:
    """Return the driver that a saved run used. If it did not finish, infer that from its plan."""
    saved = run.results.get("driver")
    return DriverKind(saved) if saved in list(DriverKind) else guess_driver_kind(run.plan)
