"""Keep or discard a run's directory, and write the report and the results into it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from weaklink.checker.base.budget import LimitExceeded, default_budget, run_within_limits
from weaklink.checker.interface import CheckResult
from weaklink.harness import report
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.describe import plan_info
from weaklink.harness.check.accepted_failures import list_violation_signatures
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.interfaces.driver_kind import DriverCapabilities, DriverKind
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.recording.focus import choose_watched_focus
from weaklink.harness.report.extensions import get_report_extension
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.circumstances import is_listed
from weaklink.harness.results.job_status import stamp_run
from weaklink.harness.results.node_logs import write_node_logs
from weaklink.harness.results.repro_command import format_replay_command, format_report_command
from weaklink.harness.results.run_directory import (
    PLAN_FILE,
    RunDirectory,
    create_run_directory,
    discard_run,
    save_provisional_results,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.driving import save_history
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.recording_hint import find_recording_hint
from weaklink.harness.run.series import keep_load
from weaklink.nemesis.recorded.episodes import Load


class RunSaver:
    """Saves one run, as far as `options.retention` asks for that.

    Attributes:
        directory: The run directory, or None if it has not been created.
    """

    def __init__(self, plan: Plan, options: RunOptions, started: datetime) -> None:
        self.directory: RunDirectory | None = None
        self._plan = plan
        self._options = options
        self._started = started

    def open_before_run(self, capabilities: DriverCapabilities) -> None:
        """Create the directory, unless that can wait until the result is known.

        Processes need a place for their files. Simulated state machines do not, so a search that
        saves only failures writes nothing for their passing runs.
        """
        results_dir = self._options.results_dir
        can_wait = self._options.retention.depends_on_result and not capabilities.runs_processes
        if results_dir and not can_wait:
            self.directory = self._create_directory(results_dir)

    def open_after_run(self, run: FinishedRun, result: RunResult) -> RunResult:
        """Create the postponed directory with the history and logs, if the run has a new problem.

        Returns:
            `result`, with a note if the directory could not be written.
        """
        results_dir = self._options.results_dir
        if self.directory or not results_dir or self._has_passed(result) or self._is_known(result):
            return result
        try:
            self.directory = self._create_directory(results_dir)
            for op in run.history.ops:
                self.directory.record(op)
            save_history(self.directory, run.test, run.history)
            write_node_logs(self.directory.path, run.driver_result.node_logs)
        except (UserError, OSError) as error:  # The verdicts are still reported.
            message = f"the run could not be saved: {error}"
            return _with_notes(result, RunNote(NoteCode.RESULTS_NOT_SAVED, message))
        return result

    def save_load(self, load: Load | None) -> None:
        """Write the load that the run has chosen into its saved plan."""
        if self.directory and load:
            text = dump_saved_plan(keep_load(self._plan, load), self._options.command)
            with suppress(OSError):  # Saving the results reports that.
                write_atomic(self.directory.path / PLAN_FILE, text)

    def locate_findings(self, result: RunResult) -> RunResult:
        """Return `result` with the run's directory and a command in each finding of its table."""
        table = result.episode_table
        if self.directory is None or not table:
            return result
        path = self.directory.path
        findings = []
        for finding in table.findings:
            command = format_replay_command(path, self._plan)
            if prefix := self._options.episode_command:
                command = f"{prefix} --episode {shlex.quote(finding.episodes[0])}"
            findings.append(replace(finding, run=path.name, command=command))
        table = replace(table, findings=tuple(findings), runs=(path.name,))
        return replace(result, episode_table=table)

    def save_provisional(self, result: RunResult) -> None:
        """Save the verdicts before a slow step, which the user may interrupt."""
        if self.directory:
            save_provisional_results(self.directory.path, result)

    def record(
        self, run: FinishedRun, check_results: Mapping[str, CheckResult], result: RunResult
    ) -> tuple[list[RunNote], bool]:
        """Save a recording if the run gets a report, and has a violation or a request for one.

        Returns:
            Notes about problems, and whether recording the run repeated all of it identically.
        """
        if self.directory is None or not self._needs_report(result):
            return [], False
        path = self.directory.path
        self.save_provisional(replace(result, directory=path))
        return _save_recording(path, run, check_results, result, is_requested=self._options.record)

    def finish(
        self, run: FinishedRun, check_results: Mapping[str, CheckResult], result: RunResult
    ) -> RunResult:
        """Write the report and the results, or else discard the directory.

        Returns:
            `result`, with its directory if that was kept, and notes about files that are missing.
        """
        run_dir = self.directory
        if run_dir is None:
            return result
        if self._should_discard(result):
            discard_run(run_dir)
            return result

        result = replace(result, directory=run_dir.path)
        if self._needs_report(result):
            plot = _should_plot(self._plan, self._options, result)
            checked = _as_checked_run(run_dir.path, run, check_results, result)
            result = _with_notes(result, *_render_report(checked, run.test.driver.kind, plot=plot))
            if checked.own_findings:
                result = replace(result, episode_table=report.locate_graphs(checked))
        if result.exit_code == EXIT_OK or self._repeats_findings(result):
            run_dir.delete_node_data()
        return _save_results(run_dir, result)

    def _create_directory(self, results_dir: Path) -> RunDirectory:
        options = self._options
        run_dir = create_run_directory(results_dir, self._plan, self._started, options.command)
        if options.on_directory:
            options.on_directory(run_dir.path)
        return run_dir

    def _has_passed(self, result: RunResult) -> bool:
        return result.exit_code in self._options.retention.passing_exit_codes

    def _is_known(self, result: RunResult) -> bool:
        if result.accepted_reason:
            signatures = list_violation_signatures(self._plan, result.results)
            is_known = signatures.issubset(self._options.known_accepted)
            return is_known and not self._is_wanted_example(result)
        return result.signature in self._options.known_failures

    def _repeats_findings(self, result: RunResult) -> bool:
        return result.episode_table.only_repeats(self._options.earlier_findings)

    def _is_wanted_example(self, result: RunResult) -> bool:
        wanted = self._options.wanted_examples
        return any(
            signature in wanted and not is_listed(circumstances, wanted[signature])
            for signature, circumstances in result.circumstances.items()
        )

    def _is_kept_for_logs(self, result: RunResult) -> bool:
        keeps_live_logs = self._options.retention is Retention.FAILURES_AND_LIVE_LOGS
        if not keeps_live_logs or self._plan.driver.is_simulated:
            return False
        return result.exit_code == EXIT_UNKNOWN or any(
            section.needs_logs for section in result.sections
        )

    def _should_discard(self, result: RunResult) -> bool:
        retention = self._options.retention
        if self._is_kept_for_logs(result):
            return False
        if not retention.depends_on_result:
            return retention is Retention.NONE
        if self._has_passed(result):
            return True
        is_dispensable = self._plan.driver.is_simulated or bool(result.accepted_reason)
        return is_dispensable and self._is_known(result)

    def _needs_report(self, result: RunResult) -> bool:
        if self._is_kept_for_logs(result) or self._should_discard(result):
            return False
        if self._options.retention is Retention.ALL:
            return True
        is_notable = result.exit_code != EXIT_OK or result.has_anomaly
        return is_notable and not (self._is_known(result) or self._repeats_findings(result))


def _should_plot(plan: Plan, options: RunOptions, outcome: RunResult) -> bool:
    """Decide whether to draw the plots of the whole run, which few runs of a batch need."""
    if options.plot:
        return True
    if os.environ.get("WEAKLINK_PLOT") == "no":
        return False
    if not get_report_extension(plan).has_load:
        return any(check.anomalies for check in outcome.results.values())
    return options.is_single_run or outcome.has_anomaly or not plan.driver.is_simulated


def _with_notes(outcome: RunResult, *notes: RunNote) -> RunResult:
    return replace(outcome, notes=(*outcome.notes, *notes))


def _save_recording(
    run_dir: Path,
    run: FinishedRun,
    results: Mapping[str, CheckResult],
    outcome: RunResult,
    *,
    is_requested: bool,
) -> tuple[list[RunNote], bool]:
    """Save a recording in the way that suits the run's driver; see `RunSaver.record`."""
    requested = choose_watched_focus(run.history) if is_requested else None
    config = run.test.driver_config
    if config.capture_directory:
        from weaklink.harness.run.live_recording import record_live_run

        notes = record_live_run(
            run_dir,
            run.history,
            results,
            outcome.results,
            config=config,
            secrets=run.secrets,
            requested=requested,
        )
        return notes, False
    if run.test.capabilities.runs_processes and is_requested:
        message = "nothing was recorded: --record needs a bundled system or your own state machines"
        return [RunNote(NoteCode.TRACE_FAILED, message)], False
    if run.test.capabilities.runs_processes:
        return [], False
    from weaklink.harness.run.sim_recording import record_simulated_run

    return record_simulated_run(run_dir, run, results, outcome.results, requested)


def _as_checked_run(
    run_dir: Path, run: FinishedRun, results: Mapping[str, CheckResult], outcome: RunResult
) -> CheckedRun:
    """Return what a report shows, from the checkers' full `results` and the run's summary."""
    return CheckedRun(
        run_dir,
        run.plan,
        run.history,
        results,
        system=plan_info.describe_system(run.plan, run.test.driver.kind),
        outcomes=outcome.results,
        duration_s=outcome.duration_s,
        command=outcome.reproduce,
        notes=outcome.notes,
        replay=outcome.replay,
        changed_settings=outcome.changed_settings,
        packages=outcome.packages,
        performance=outcome.evidence.performance,
        cell=outcome.cell,
        accepted_reason=outcome.accepted_reason,
        build=outcome.build,
        episode_table=outcome.episode_table,
        logged_errors=outcome.logged_errors,
    )


def _render_report(run: CheckedRun, driver: DriverKind, *, plot: bool) -> list[RunNote]:
    """Write the report, with plots if `plot`, and return notes about errors instead of raising."""
    run_dir = run.directory
    try:
        reported = replace(run, recording_hint=find_recording_hint(run_dir, run.plan, driver))
        plot_command = "" if plot else format_report_command(run_dir)
        write = partial(report.write_report, reported, plot_command=plot_command)
        return run_within_limits(default_budget(), write)
    except LimitExceeded as error:
        message = f"the report was not finished within the {error.finding}"
        return [RunNote(NoteCode.REPORT_FAILED, message)]
    except Exception as error:
        message = f"the report could not be rendered: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.REPORT_FAILED, message)]


def _save_results(run_dir: RunDirectory, outcome: RunResult) -> RunResult:
    """Save the results, and return `outcome` with a note if any file could not be written."""
    run_dir.save_results(outcome)
    stamp_run(run_dir.path)
    if not run_dir.write_errors:
        return outcome
    reason = next(iter(run_dir.write_errors.values()))
    names = ", ".join(run_dir.write_errors)
    return _with_notes(
        outcome,
        RunNote(
            NoteCode.RESULTS_NOT_SAVED,
            f"{reason}: these files in the run directory are missing or incomplete: {names}",
        ),
    )
