"""Execute one run: build the test, drive it, save and check the history, and write a report."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import datetime
from functools import partial
from importlib import import_module
from pathlib import Path
from threading import Thread

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    DEFAULT_TIME_LIMIT,
    LimitExceeded,
    default_budget,
    run_within_limits,
)
from weaklink.harness.analysis.fault_intervals import find_fault_intervals
from weaklink.harness.analysis.fault_overlaps import find_overlapping_faults
from weaklink.harness.analysis.state_coverage import find_coverage_points
from weaklink.harness.base import hash_seed
from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.durations import SECOND, US, Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    ErrorInfo,
    UserError,
    describe_exception,
)
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, combine_exit_codes
from weaklink.harness.base.log import redacting
from weaklink.harness.base.run_notes import NoteCode, RunNote, find_nondeterminism_codes
from weaklink.harness.contracts.checker import (
    Checker,
    CheckResult,
    OnlineChecker,
    Verdict,
    ViolationAlarm,
)
from weaklink.harness.contracts.driver import (
    DriverConfig,
    DriverConfigHook,
    DriverResult,
    DriverStatus,
)
from weaklink.harness.contracts.driver_kind import DriverCapabilities
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.contracts.nemesis import get_declared_name
from weaklink.harness.contracts.server_settings import ReportsSettings
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.drivers.live.hosts.scratch_directory import ScratchDirectory
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan, list_package_names
from weaklink.harness.report.evidence import collect_evidence
from weaklink.harness.report.warnings import (
    warn_delayed_faults,
    warn_duplicate_deliveries,
    warn_lost_majority,
    warn_unchecked_reads,
    warn_uniform_failures,
    warn_weak_reads,
)
from weaklink.harness.runner.building import build
from weaklink.harness.runner.building.driver_options import get_max_events
from weaklink.harness.runner.building.fault_limits import warn_untolerated_faults
from weaklink.harness.runner.building.plan_builder import BuiltPlan, as_plan
from weaklink.harness.runner.checking import run_gaps
from weaklink.harness.runner.checking.accepted_failures import (
    format_signature,
    mark_accepted_checks,
    put_new_finding_first,
)
from weaklink.harness.runner.checking.check_suite import CheckSuite, note_omissions
from weaklink.harness.runner.executors.subprocess_run import run_timeout
from weaklink.harness.runner.monitoring.health_check import OperationHealthCheck
from weaklink.harness.runner.monitoring.log_monitor import LogMonitor, find_forbidden_lines
from weaklink.harness.runner.plans import plan_info
from weaklink.harness.runner.reproduction.repro_command import format_report_command
from weaklink.harness.runner.run_options import Retention, RunOptions, StatusCallback
from weaklink.harness.store.error_findings import (
    error_to_finding,
    summarize_errors,
    violation_to_finding,
)
from weaklink.harness.store.job_status import stamp_workflow_run
from weaklink.harness.store.replay_result import ReplayResult, ReplayStatus, find_first_difference
from weaklink.harness.store.run_directory import (
    HISTORY_FILE,
    RunDirectory,
    create_run_directory,
    discard_run,
    save_provisional_results,
)
from weaklink.harness.store.run_result import (
    END_OF_RUN_CHECKS,
    EVIDENCE_CHECK,
    CheckOutcome,
    RunResult,
    compare_all_with_expected,
    failure_signatures,
    format_headline,
    get_accepted_reason,
    get_main_remedy,
    primary_failures,
)
from weaklink.systems import get_system_traits

_DEFAULT_OPTIONS = RunOptions()
# A replay is abandoned at this fraction of the worker's time limit, to leave time for the report.
_REPLAY_DEADLINE_FRACTION = 0.75
# The CPU time limit of each check in a run with `max_events`.
_CHECK_BASE_TIME = 3 * SECOND
_CHECK_TIME_PER_EVENT = 50 * US


class OpRecorder:
    """A callback that redacts secrets from each operation and records it.

    Operations go to `ops`, and also to the run directory and the online checker if there are any.
    """

    def __init__(
        self,
        run_dir: RunDirectory | None,
        online: OnlineChecker | None,
        secrets: SecretRedactor | None,
    ) -> None:
        self.ops: list[Op] = []
        self._unredacted: list[Op] = []
        self._run_dir = run_dir
        self._redact = None if secrets is None else secrets.redact_op
        self._write = run_dir.record if run_dir else None
        self._feed_checker = online.feed if online else None

    def __call__(self, op: Op) -> None:
        """Redact an operation, append it to the history, and pass it to any online checker."""
        if self._redact:
            self._unredacted.append(op)
            op = self._redact(op)
        self.ops.append(op)
        if self._write:
            self._write(op)
        if self._feed_checker:
            self._feed_checker(op)

    def redact_again(self) -> None:
        """Redact the secrets that became known only after an event had recorded them.

        For example, a query may return a token before the operation that captures it completes. A
        checker could not match the two if only the operation had the pseudonym.
        """
        if self._redact and (ops := list(map(self._redact, self._unredacted))) != self.ops:
            self.ops[:] = ops
            if self._run_dir:
                self._run_dir.rewrite_history(ops)


class _FinishedRun(Struct, frozen=True):
    """A test that the driver has finished. `alarm` is set if the online checker stopped it."""

    plan: Plan
    test: build.RunnableTest
    history: History
    driver_result: DriverResult
    alarm: ViolationAlarm | None
    secrets: SecretRedactor

    @property
    def is_complete(self) -> bool:
        """Whether the run reached its planned end."""
        result = self.driver_result
        return not (
            self.alarm or result.violation or result.infrastructure_errors or result.stop_reason
        )

    @property
    def check_time_limit(self) -> Nanos:
        """The CPU time limit of each check. It is lower if the plan bounds the run's work."""
        if max_events := get_max_events(self.plan, self.test.driver_config.system):
            return min(DEFAULT_TIME_LIMIT, _CHECK_BASE_TIME + max_events * _CHECK_TIME_PER_EVENT)
        return DEFAULT_TIME_LIMIT

    @property
    def lacks_node_states(self) -> bool:
        """Whether the run finished normally, but no node reported its final state.

        This is always false for external programs and databases, and if a node crashed.
        """
        is_external = isinstance(self.test.driver_config.system, ExternalSystem)
        has_some = self.driver_result.node_states or self.driver_result.node_failures or is_external
        return self.is_complete and not has_some


def run_plan(runnable: Plan | BuiltPlan, options: RunOptions = _DEFAULT_OPTIONS) -> RunResult:
    """Run a plan once, check its history, and save the run as `options` say.

    Raises:
        InfrastructureError: If the cluster cannot be started.
        KeyboardInterrupt: After the history so far has been saved.
    """
    with ExitStack() as cleanup:
        return _run_and_save(runnable, options, cleanup)


def _run_and_save(runnable: Plan | BuiltPlan, options: RunOptions, cleanup: ExitStack) -> RunResult:
    start = time.monotonic()
    started = options.started or datetime.now().astimezone()
    results_dir = options.results_dir
    retention = options.retention
    plan = as_plan(runnable)
    test = _build_test(runnable, options.hook)

    def open_directory(results_dir: Path) -> RunDirectory:
        run_dir = create_run_directory(results_dir, plan, started, options.command)
        if options.on_directory:
            options.on_directory(run_dir.path)
        return run_dir

    run_dir = None
    if results_dir and (test.capabilities.runs_processes or not retention.depends_on_result):
        run_dir = open_directory(results_dir)
        if retention is not Retention.NONE:
            test = _enable_capture(test, cleanup)

    run = _run_and_record(plan, test, run_dir, options.on_status)
    suite, other_results = _start_checks(run)
    if options.on_verdict:
        options.on_verdict(_summarize_verdicts(run, suite.results | other_results, started, start))
    check_results = suite.explain(findings_only=options.findings_only) | other_results
    check_results = {
        name: put_new_finding_first(plan, name, result, options.accepted_failures)
        for name, result in check_results.items()
    }
    if options.on_checked:
        options.on_checked(run.history, check_results)
    outcome = _build_run_result(run, check_results, started, options, start)

    is_known = outcome.signature in options.known_failures
    passed = outcome.exit_code in retention.passing_exit_codes
    if results_dir and not run_dir and not passed and not is_known:
        try:
            run_dir = open_directory(results_dir)
            for op in run.history.ops:
                run_dir.record(op)
            _save_history(run_dir, test, run.history)
        except (UserError, OSError) as error:  # The verdicts are still reported.
            outcome = _with_notes(
                outcome,
                RunNote(NoteCode.RESULTS_NOT_SAVED, f"the run could not be saved: {error}"),
            )
    is_new_failure = outcome.exit_code == EXIT_FAILED and not is_known
    if options.replay_failure and is_new_failure and plan.driver.deterministic:
        if run_dir:  # The replay may be interrupted.
            save_provisional_results(run_dir.path, outcome)
        deadline = start + _REPLAY_DEADLINE_FRACTION * run_timeout(plan)
        replay = _replay_failure(run, outcome, deadline)
        outcome = replace(outcome, replay=replay, notes=(*replay.to_notes(), *outcome.notes))
    if run_dir is None:
        return outcome
    keeps_logs = retention is Retention.FAILURES_AND_LIVE_LOGS and not plan.driver.deterministic
    if keeps_logs and (outcome.exit_code == EXIT_UNKNOWN or _has_failed_command(plan, outcome)):
        return _save_results(run_dir, replace(outcome, directory=run_dir.path))
    is_redundant = passed or (is_known and plan.driver.deterministic)
    if retention is Retention.NONE or (retention.depends_on_result and is_redundant):
        discard_run(run_dir)
        return outcome

    outcome = replace(outcome, directory=run_dir.path)
    is_notable = outcome.exit_code != EXIT_OK or outcome.has_anomaly
    if retention is Retention.ALL or (is_notable and not is_known):
        save_provisional_results(run_dir.path, outcome)  # Plotting is slow, and may be interrupted.
        trace_notes = _save_recording(run_dir.path, run, check_results, outcome)
        plot = _should_plot(plan, options, outcome)
        report_notes = _render_report(run_dir.path, run, check_results, outcome, plot=plot)
        outcome = _with_notes(outcome, *trace_notes, *report_notes)
    return _save_results(run_dir, outcome)


def _should_plot(plan: Plan, options: RunOptions, outcome: RunResult) -> bool:
    """Decide whether to draw the plots of the whole run, which takes longer than many runs do."""
    if options.plot:
        return True
    if os.environ.get("WEAKLINK_PLOT") == "no":
        return False
    if plan.sweep_session:  # Its latencies and rates mean nothing.
        return any(check.anomalies for check in outcome.results.values())
    return options.is_single_run or outcome.has_anomaly or not plan.driver.deterministic


def _build_test(runnable: Plan | BuiltPlan, hook: DriverConfigHook | None) -> build.RunnableTest:
    """Build the driver, generator and checkers for a run, with `hook` applied to the driver."""
    test = build.assemble_test(runnable)
    return replace(test, driver_config=test.driver_config.with_hook(hook))


def _enable_capture(test: build.RunnableTest, cleanup: ExitStack) -> build.RunnableTest:
    """Make a live run of state machines capture its messages, until `cleanup` deletes them.

    The capture is not redacted, so it stays out of the run directory.
    """
    config = test.driver_config
    if not (test.capabilities.runs_processes and isinstance(config.system, StateMachineSystem)):
        return test
    try:
        directory = cleanup.enter_context(ScratchDirectory("weaklink-capture-"))
    except OSError:  # The verdict does not depend on the capture.
        return test
    return replace(test, driver_config=replace(config, capture_directory=directory))


def _save_history(run_dir: RunDirectory, test: build.RunnableTest, history: History) -> None:
    """Write the history, and any extra formats that the workload exports, to the run directory."""
    run_dir.save_history(history, history.node_states)
    for name, write in test.exports.items():
        run_dir.export(name, partial(write, history))


def _run_and_record(
    plan: Plan,
    test: build.RunnableTest,
    run_dir: RunDirectory | None,
    on_status: StatusCallback | None,
) -> _FinishedRun:
    """Execute the workload and faults, and return the finished run with its history.

    Secrets are redacted, and the history so far is saved even if the driver raises an exception.
    """
    secrets = SecretRedactor(plan)
    may_have_secrets = secrets or test.capabilities.runs_processes
    recorder = OpRecorder(run_dir, test.online_checker, secrets if may_have_secrets else None)
    log = run_dir.log if run_dir else None
    interpreter = Interpreter(test.generator, plan.concurrency, recorder, log=log)
    if test.declarations:
        interpreter.on_observation(test.declarations, 0)
    try:
        with ExitStack() as stack:
            stack.enter_context(redacting(secrets.redact))
            stack.enter_context(subscribe_to_secrets(secrets.add_captured))
            stack.callback(lambda: recorder.redact_again() if secrets else None)
            driver_result = secrets.redact(
                _drive_test(test, interpreter, run_dir, recorder.ops, on_status)
            )
    except BaseException:
        if run_dir:
            run_dir.save_history(History(recorder.ops), {})
        raise
    finally:
        if test.online_checker:
            test.online_checker.close()
        if run_dir:
            secrets.redact_files(run_dir.iter_node_written_files())
            secrets.redact_file_names(run_dir.path)
    history = History(recorder.ops, node_states=driver_result.node_states)
    if run_dir:
        _save_history(run_dir, test, history)
        if test.capabilities.runs_processes and (error := disk_full_error(run_dir, driver_result)):
            driver_result = replace(
                driver_result,
                node_failures=(),
                infrastructure_errors=(error, *driver_result.node_failures),
            )
    return _FinishedRun(
        plan,
        test,
        history,
        driver_result,
        test.online_checker.alarm if test.online_checker else None,
        secrets,
    )


def _drive_test(
    test: build.RunnableTest,
    interpreter: Interpreter,
    run_dir: RunDirectory | None,
    ops: Sequence[Op],
    on_status: StatusCallback | None,
) -> DriverResult:
    """Run the driver to completion while monitoring the nodes' logs and failing operations.

    Forbidden log lines and assertion results are appended to the history. Without a `run_dir`, the
    nodes' files go to a temporary directory. `ops` is the history, which grows as `interpreter`
    records events.
    """
    health_check = _create_health_check(test)
    path = run_dir.path if run_dir else None
    with ExitStack() as stack:
        if path is None and (test.capabilities.runs_processes or _has_forbidden_patterns(test)):
            path = stack.enter_context(ScratchDirectory())
        monitor = (
            LogMonitor(interpreter, path, test.log_rules)
            if path and test.capabilities.runs_processes
            else None
        )

        def handle_status(status: DriverStatus) -> None:
            if monitor:
                monitor.poll(status.now)
            # A crash explains failing operations, and aborting the run would hide it.
            if health_check and not status.has_node_failures:
                health_check.poll(ops, status.now)
            if on_status:
                on_status(status, ops)

        try:
            return test.driver.drive(
                replace(test.driver_config, directory=path), monitor or interpreter, handle_status
            )
        finally:
            events = monitor.close() if monitor else []
            if path and not monitor:  # Simulated state machines write their logs at the end.
                events = [
                    op
                    for node, rules in test.log_rules.items()
                    for op in find_forbidden_lines(path, node, rules)
                ]
            for op in events:
                interpreter.on_observation(op, 0)


def _create_health_check(test: build.RunnableTest) -> OperationHealthCheck | None:
    """Return the monitor that aborts a run if the operations on an external system all fail."""
    config = test.driver_config
    if not isinstance(config.system, ExternalSystem) or config.session:
        return None
    from weaklink.checker.run.evidence import EvidenceChecker

    evidence = test.checkers.get(EVIDENCE_CHECK)
    required = evidence.required_successes() if isinstance(evidence, EvidenceChecker) else None
    return OperationHealthCheck(required)


def _has_forbidden_patterns(test: build.RunnableTest) -> bool:
    return any(rule.forbid for rule in test.log_rules.values())


def disk_full_error(run_dir: RunDirectory, driver_result: DriverResult) -> ErrorInfo | None:
    """Return a DISK_FULL error if failed writes spoiled the run, and otherwise None.

    The run is spoiled if its history could not be written. It is also spoiled if another file could
    not be written and a node failed, because the full disk may have caused that failure.
    """
    if HISTORY_FILE not in run_dir.write_errors and not (
        run_dir.write_errors and driver_result.node_failures
    ):
        return None
    reason = next(iter(run_dir.write_errors.values()))
    return ErrorInfo(
        ErrorCode.DISK_FULL, f"the run directory could not be written during the run: {reason}"
    )


def _start_checks(run: _FinishedRun) -> tuple[CheckSuite, dict[str, CheckResult]]:
    """Run all applicable checkers up to their verdicts.

    Returns:
        The suite of checkers, and the results that need no checker, by name. Those are the driver's
            own checks, the run's gaps, and an unknown result for each check that the plan expects
            to fail but that did not run.
    """
    from weaklink.checker.run import node_reports
    from weaklink.checker.run.convergence import ConvergenceChecker

    checkers = run.test.checkers if run.is_complete else checkers_for_partial_run(run.test.checkers)
    if run.lacks_node_states:
        checkers = {
            name: checker
            for name, checker in checkers.items()
            if not isinstance(checker, ConvergenceChecker)
        }
    checkers = node_reports.add_node_report_checkers(
        checkers, run.history, has_patterns=_has_forbidden_patterns(run.test)
    )
    check_results = _driver_check_results(run.driver_result, run.test.capabilities)
    for name, verdict in run.plan.expect.items():
        has_run = name in checkers or name in check_results
        if not has_run and verdict != Verdict.VALID and run.is_complete:
            reason = node_reports.NO_DATA_REASONS.get(
                name, f"the {run.test.driver.kind} driver does not perform this check"
            )
            check_results[name] = CheckResult.unknown(FindingCode.CHECK_NOT_RUN.finding(reason))
    suite = CheckSuite(checkers, run.history, time_limit=run.check_time_limit)
    gaps = list(run_gaps.find_unchecked_reads(run.plan, run.history))
    if run.is_complete:
        # A sweep lists an unused stub in its coverage table.
        excused = GapCode.STUB_NOT_CALLED if run.plan.sweep_session else None
        gaps += (gap for gap in run.driver_result.gaps if gap.code is not excused)
        gaps += run_gaps.find_skipped_checks(run.plan, {*checkers, *check_results})
    elif run.driver_result.stop_reason:
        gaps.append(run_gaps.make_abandoned_gap(run.driver_result.stop_reason))
    elif run.alarm and all(it.verdict != Verdict.INVALID for it in suite.results.values()):
        gaps.append(run_gaps.make_unfinished_gap("`stop_on` ended the run without a violation"))
    return suite, check_results | run_gaps.report_gaps(gaps)


def _has_failed_command(plan: Plan, outcome: RunResult) -> bool:
    if not plan.has_command:
        return False
    from weaklink.harness.runner.applications.observations import has_failed_script

    return has_failed_script(outcome)


def checkers_for_partial_run(checkers: Mapping[str, Checker]) -> dict[str, Checker]:
    """Return the checkers that apply to a run that ended early or had an infrastructure error.

    Such a run need not have applied all its faults, performed all its operations, converged or
    recovered.
    """
    from weaklink.checker.run.faults_applied import FaultsAppliedChecker

    applicable = {
        name: checker
        for name, checker in checkers.items()
        if name not in END_OF_RUN_CHECKS and name != EVIDENCE_CHECK
    }
    return applicable | {"faults-applied": FaultsAppliedChecker()}


def _driver_check_results(
    driver_result: DriverResult, capabilities: DriverCapabilities
) -> dict[str, CheckResult]:
    """Convert the failures that the driver itself detected into check results, by check name.

    Simulated state machines have `invariants` and `liveness`. Processes have `node-crashes`.
    """
    if driver_result.violation is not None:
        return {"invariants": CheckResult.invalid(violation_to_finding(driver_result.violation))}
    if not capabilities.runs_processes:
        data = {"checked": driver_result.metrics.get("invariants_checked", 0)}
        results = {"invariants": CheckResult(Verdict.VALID, data=data)}
        if driver_result.liveness is not None:
            results["liveness"] = driver_result.liveness
        return results
    errors = driver_result.node_failures or driver_result.infrastructure_errors
    if not errors:
        return {"node-crashes": CheckResult(Verdict.VALID)}
    verdict = Verdict.INVALID if driver_result.node_failures else Verdict.UNKNOWN
    distinct = {error.message: error for error in reversed(errors)}
    findings = tuple(
        error_to_finding(error) for error in errors if distinct[error.message] is error
    )
    return {"node-crashes": CheckResult(verdict, summarize_errors(errors), findings=findings)}


def _summarize_verdicts(
    run: _FinishedRun, check_results: Mapping[str, CheckResult], started: datetime, start: float
) -> RunResult:
    """Return a RunResult that has only the verdicts and the facts that identify the run.

    `start` is the `time.monotonic()` at which the run began, and `started` is its date.
    """
    outcomes = compare_all_with_expected(check_results, run.plan)
    return RunResult(
        plan=run.plan.name,
        title=run.plan.title,
        seed=run.plan.seed,
        driver=run.test.driver.kind,
        started=started.isoformat(),
        directory=None,
        results=outcomes,
        exit_code=combine_exit_codes([outcome.exit_code for outcome in outcomes.values()]),
        duration_s=round(time.monotonic() - start, 3),
        ops=len(run.history.calls),
        reproduce="",
    )


def _build_run_result(
    run: _FinishedRun,
    check_results: Mapping[str, CheckResult],
    started: datetime,
    options: RunOptions,
    start: float,
) -> RunResult:
    """Summarize a finished run and its check results as a RunResult with no directory yet.

    `started` and `start` are as in `_summarize_verdicts`.
    """
    from weaklink.checker.run import node_reports

    verdicts = _summarize_verdicts(run, check_results, started, start)
    plan = run.plan
    history = run.history
    if plan.tracks_steps or plan.sweep_session:
        from weaklink.harness.runner.applications.observations import add_observations

        verdicts = add_observations(verdicts, plan, history)
    outcomes = mark_accepted_checks(plan, verdicts.results, options.accepted_failures)
    system = run.test.driver_config.system
    node_kinds = get_system_traits(plan.system.name).node_kinds
    fault_names = {
        package: get_declared_name(fault.name, fault.options)
        for package, fault in zip(list_package_names(plan), plan.nemesis, strict=True)
    }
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
        fault_overlaps=find_overlapping_faults(find_fault_intervals(history), fault_names),
        state_coverage=find_coverage_points(history),
        assertion_coverage=node_reports.assertion_coverage(history),
        evidence=collect_evidence(plan, history, outcomes, node_kinds),
        changed_settings=(
            tuple(system.changed_settings()) if isinstance(system, ReportsSettings) else ()
        ),
    )


def run_signature(plan: Plan, results: Mapping[str, CheckOutcome]) -> str:
    """Return the string that groups runs with the same failure, or "" if the run passed.

    This signature starts with the name of the system and of any seeded bugs.
    """
    if not (signatures := failure_signatures(results)):
        return ""
    return format_signature(plan, signatures[0])


def _collect_notes(
    run: _FinishedRun, check_results: Mapping[str, CheckResult]
) -> Iterator[RunNote]:
    """Yield the warnings and other notes that accompany a run's verdicts."""
    plan = run.plan
    history = run.history
    metrics = run.driver_result.metrics
    system = run.test.driver_config.system
    if run.alarm:
        yield _early_stop_note(run.alarm, check_results)
    if (end := plan_info.find_workload_end(plan, history)) < plan.time_limit:
        message = f"`max_events` shortened the time limit to {format_duration(round(end, -6))}"
        yield RunNote(NoteCode.EVENT_LIMIT_REACHED, message)
    yield from (
        *run.driver_result.notes,
        *(
            note
            for note in warn_uniform_failures(history)
            if note.code != NoteCode.OPERATION_ALWAYS_FAILED or EVIDENCE_CHECK not in check_results
        ),
        *note_omissions(check_results),
    )
    if not plan.has_custom_operations and not any(run_gaps.find_unchecked_reads(plan, history)):
        yield from warn_unchecked_reads(history)  # Faults excuse all of them.
    if not system.services:  # Each service may be available without a majority.
        yield from warn_lost_majority(history, system.nodes)
    yield from warn_weak_reads(plan, check_results, system.capabilities.linearizable_read_mode)
    yield from warn_untolerated_faults(plan, system)
    yield from warn_delayed_faults(history)
    yield from warn_duplicate_deliveries(check_results)
    if not hash_seed.is_hash_seed_fixed() and plan_info.simulates_user_code(plan, system):
        yield RunNote(NoteCode.HASH_SEED_NOT_FIXED, hash_seed.RANDOM_HASH_SEED_WARNING)
    if sent := metrics.get("messages_between_nodes"):
        message = f"{sent / max(len(history.calls), 1):.3g} messages between nodes per operation"
        yield RunNote(NoteCode.MESSAGES_PER_OPERATION, message)
    if refused := metrics.get("connections_refused"):
        subject = "outside connection was" if refused == 1 else "outside connections were"
        yield RunNote(NoteCode.CONNECTIONS_REFUSED, f"{refused} {subject} refused")
    if stalled_s := metrics.get("stalled_s"):
        reason = "the process was suspended, or the machine was asleep or overloaded"
        message = (
            f"the controller stalled for {stalled_s} s ({reason}): all durations exclude this time"
        )
        yield RunNote(NoteCode.CONTROLLER_STALLED, message)


def _early_stop_note(alarm: ViolationAlarm, results: Mapping[str, CheckResult]) -> RunNote:
    """Return a note that the plan's `stop_on` option ended the run at a detected violation.

    If no final check confirms the violation, the online checker was wrong, and the note asks for a
    bug report.
    """
    note = f"stopped by stop_on: {alarm.description}"
    if any(result.verdict == Verdict.INVALID for result in results.values()):
        return RunNote(NoteCode.STOPPED_EARLY, note)
    message = (
        f"{note}, but no check of the whole history confirms this violation: please report this "
        "as a bug in Weaklink"
    )
    return RunNote(NoteCode.UNCONFIRMED_VIOLATION, message)


def _with_notes(outcome: RunResult, *notes: RunNote) -> RunResult:
    return replace(outcome, notes=(*outcome.notes, *notes))


def _replay_failure(run: _FinishedRun, outcome: RunResult, deadline: float) -> ReplayResult:
    """Repeat a failed simulated run without saving it, and compare the two.

    The replay is abandoned when `time.monotonic()` passes `deadline`. No problem with the replay
    affects the verdict.
    """

    def enforce_deadline(*_: object) -> None:
        if time.monotonic() > deadline:
            raise TimeoutError("the time limit for the run and its replay was reached")

    causes = find_nondeterminism_codes(outcome.notes)
    if NoteCode.RANDOM_ADDRESSES in causes:
        from weaklink.harness.drivers.process_sim import fork_server

        fork_server.close_all()  # Their children would have the addresses of the first run.
    try:
        enforce_deadline()
        test = _build_test(run.plan, run.test.driver_config.hook)
        replay = _run_and_record(run.plan, test, None, enforce_deadline)
    except (Exception, SystemExit) as error:  # A user-defined system may call sys.exit().
        message = SecretRedactor(run.plan).redact(describe_exception(error).message)
        return ReplayResult(ReplayStatus.INCOMPLETE, likely_causes=causes, error=message)
    difference = find_first_difference(
        map(encode_jsonl_line, run.history.ops), map(encode_jsonl_line, replay.history.ops)
    )
    if difference is None and _summarize_ending(run) == _summarize_ending(replay):
        return ReplayResult(ReplayStatus.IDENTICAL)  # The checkers would have the same input.
    suite, other_results = _start_checks(replay)
    results = compare_all_with_expected(suite.explain(findings_only=True) | other_results, run.plan)
    if failure_signatures(outcome.results)[0] not in failure_signatures(results):
        return ReplayResult(ReplayStatus.NOT_REPRODUCED, difference, causes)
    if difference is None:
        return ReplayResult(ReplayStatus.IDENTICAL)
    return ReplayResult(ReplayStatus.SAME_FAILURE, difference, causes)


def _summarize_ending(run: _FinishedRun) -> tuple[object, ...]:
    """Return a tuple that describes how a run ended, for comparison with its replay.

    The tuple has whether the run was complete, the nodes' final states, and the driver's errors.
    Verdicts depend on these as well as on the history.
    """
    result = run.driver_result
    errors = result.violation, result.node_failures, result.infrastructure_errors
    return run.is_complete, result.node_states, errors


def _save_recording(
    run_dir: Path, run: _FinishedRun, results: Mapping[str, CheckResult], outcome: RunResult
) -> list[RunNote]:
    """Save the steps around a run's violations, and return notes about any problem with that."""
    config = run.test.driver_config
    if config.capture_directory:
        from weaklink.harness.runner.reproduction.live_recording import record_live_run

        return record_live_run(
            run_dir, run.history, results, outcome.results, config=config, secrets=run.secrets
        )
    if run.test.capabilities.runs_processes or (outcome.replay and outcome.replay.differs):
        return []
    from weaklink.harness.runner.reproduction.sim_recording import record_simulated_run

    return record_simulated_run(
        run_dir,
        run.history,
        results,
        outcome.results,
        first_run=run.driver_result,
        secrets=run.secrets,
        prepare_replay=partial(_prepare_replay, run),
    )


@contextmanager
def _prepare_replay(run: _FinishedRun) -> Iterator[tuple[DriverConfig, Interpreter, list[Op]]]:
    """Build a test again. Yield its configuration, its interpreter and its growing history."""
    test = _build_test(run.plan, run.test.driver_config.hook)
    recorder = OpRecorder(None, test.online_checker, run.secrets or None)
    try:
        interpreter = Interpreter(test.generator, run.plan.concurrency, recorder)
        if test.declarations:
            interpreter.on_observation(test.declarations, 0)
        with redacting(run.secrets.redact):
            yield test.driver_config, interpreter, recorder.ops
    finally:
        if test.online_checker:
            test.online_checker.close()


def _render_report(
    run_dir: Path,
    run: _FinishedRun,
    results: Mapping[str, CheckResult],
    outcome: RunResult,
    *,
    plot: bool,
) -> list[RunNote]:
    """Write the report, with plots if `plot`, and return notes about errors instead of raising.

    `results` are the checkers' full results, and `outcome` is the run's summary.
    """
    try:
        from weaklink.harness import report

        write = partial(
            report.write_report,
            run_dir,
            run.plan,
            run.history,
            results,
            system=plan_info.describe_system(run.plan, run.test.driver.kind),
            outcomes=outcome.results,
            duration_s=outcome.duration_s,
            command=outcome.reproduce,
            run_notes=outcome.notes,
            replay=outcome.replay,
            changed_settings=outcome.changed_settings,
            plot_command="" if plot else format_report_command(run_dir),
        )
        return run_within_limits(default_budget(), write)
    except LimitExceeded as error:
        message = f"the report was not finished within the {error.finding}"
        return [RunNote(NoteCode.REPORT_FAILED, message)]
    except Exception as error:
        message = f"the report could not be rendered: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.REPORT_FAILED, message)]


def _save_results(run_dir: RunDirectory, outcome: RunResult) -> RunResult:
    """Save the results, and return `outcome` with a note if any file could not be written."""
    if outcome.exit_code == EXIT_OK:
        run_dir.delete_node_data()
    run_dir.save_results(outcome)
    stamp_workflow_run(run_dir.path.parent.parent)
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


def preload_plotting() -> None:
    """Import Matplotlib in the background, so that its slow import overlaps with a live run."""
    Thread(target=import_module, args=["matplotlib.figure"], daemon=True).start()
