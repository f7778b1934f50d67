"""Drive a test: execute its workload and faults, and record the history."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.build import build
from weaklink.harness.build.online_checks import OnlineChecks
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.check.finished_run import FinishedRun, has_forbidden_patterns
from weaklink.harness.check.log_errors import find_logged_errors
from weaklink.harness.clients.padding import strip_padding
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import (
    DrivenRun,
    DriverConfigHook,
    DriverResult,
    DriverStatus,
    StatusCallback,
)
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_directory import HISTORY_FILE, RunDirectory
from weaklink.harness.results.saved_exits import save_exits
from weaklink.harness.run.log_monitor import LogMonitor, find_forbidden_lines


class RunStart(Struct, frozen=True):
    """When a run began: the date that is recorded, and the value of `time.monotonic()`."""

    date: datetime
    monotonic_s: float

    def elapsed_s(self) -> float:
        """Return the wall-clock time since the start, in seconds."""
        return time.monotonic() - self.monotonic_s


class OpRecorder:
    """A callback that redacts secrets from each operation and records it.

    Operations go to `ops`, and also to the run directory and the online checks if there are any.
    """

    def __init__(
        self,
        run_dir: RunDirectory | None,
        online: OnlineChecks | None,
        secrets: SecretRedactor | None,
    ) -> None:
        self.ops: list[Op] = []
        self._unredacted: list[Op] = []
        self._run_dir = run_dir
        self._redact = None if secrets is None else secrets.redact_op
        self._write = run_dir.record if run_dir else None
        self._feed_checker = online.feed if online else None

    def __call__(self, op: Op) -> None:
        """Redact an operation, append it to the history, and pass it to any online checks."""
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
        if not self._redact:
            return
        ops = [self._redact(op) for op in self._unredacted]
        if ops != self.ops:
            self.ops[:] = ops
            if self._run_dir:
                self._run_dir.rewrite_history(ops)


def build_test(runnable: Plan | BuiltPlan, hook: DriverConfigHook | None) -> build.RunnableTest:
    """Build the driver, generator and checkers for a run, with `hook` applied to the driver."""
    test = build.assemble_test(runnable)
    return replace(test, driver_config=test.driver_config.with_hook(hook))


def enable_capture(test: build.RunnableTest, cleanup: ExitStack) -> build.RunnableTest:
    """Make a live run of state machines capture its messages, until `cleanup` deletes them.

    The capture is not redacted, so it stays out of the run directory.
    """
    config = test.driver_config
    if not (test.driver.kind is DriverKind.LIVE and isinstance(config.system, StateMachineSystem)):
        return test
    try:
        directory = cleanup.enter_context(ScratchDirectory("weaklink-capture-"))
    except OSError:  # The verdict does not depend on the capture.
        return test
    return replace(test, driver_config=replace(config, capture_directory=directory))


def run_and_record(
    plan: Plan,
    test: build.RunnableTest,
    run_dir: RunDirectory | None,
    on_status: StatusCallback | None,
) -> FinishedRun:
    """Execute the workload and faults, and return the finished run with its history.

    Secrets are redacted, and the history so far is saved even if the driver raises an exception.
    """
    secrets = SecretRedactor(plan)
    if run_dir and secrets:
        run_dir.mark_unredacted()
    try:
        if test.driver.kind is DriverKind.VM:
            from weaklink.harness.drivers.vm.guest_run import drive_in_guest

            driven = drive_in_guest(plan, run_dir, on_status, secrets)
        else:
            driven = drive_and_record(test, run_dir, on_status, secrets)
    except BaseException:
        if run_dir:
            run_dir.save_partial_history()
        raise

    driver_result = driven.result
    if test.value_size:
        node_states = strip_padding(driver_result.node_states, test.value_size)
        driver_result = replace(driver_result, node_states=node_states)
    history = History(driven.ops, node_states=driver_result.node_states)
    if run_dir:
        save_history(run_dir, test, history)
        if test.capabilities.runs_processes and (error := disk_full_error(run_dir, driver_result)):
            driver_result = replace(
                driver_result,
                node_failures=(),
                infrastructure_errors=(error, *driver_result.node_failures),
                exits=None,  # They may be due to the disk, so they must not be judged again.
            )
    alarm = driven.alarm if plan.stops_at_violation else None  # Otherwise the run had its ending.
    run = FinishedRun(plan, test, history, driver_result, alarm, secrets)
    if run_dir and test.capabilities.runs_processes:
        run = replace(run, logged_errors=find_logged_errors(run_dir.path, history))
    if run_dir and driver_result.exits:
        save_exits(run_dir, driver_result.exits, is_complete=run.is_complete)
    return run


def drive_and_record(
    test: build.RunnableTest,
    run_dir: RunDirectory | None,
    on_status: StatusCallback | None,
    secrets: SecretRedactor,
) -> DrivenRun:
    """Run the test's driver in this process, and redact `secrets` from all that it produces."""
    may_have_secrets = secrets or test.capabilities.runs_processes
    recorder = OpRecorder(run_dir, test.online_checks, secrets if may_have_secrets else None)
    log = run_dir.log if run_dir else None
    interpreter = test.build_interpreter(recorder, log)

    def add_secret(value: str) -> None:
        had_secrets = bool(secrets)
        secrets.add_captured(value)
        if run_dir and secrets and not had_secrets:
            run_dir.mark_unredacted()

    try:
        with secrets.guard_output(), ExitStack() as stack:
            if test.online_checks:
                stack.callback(test.online_checks.close)
                test.online_checks.start()
            stack.enter_context(subscribe_to_secrets(add_secret))
            stack.callback(lambda: recorder.redact_again() if secrets else None)
            driver_result = secrets.redact(
                _drive_test(test, interpreter, run_dir, recorder.ops, on_status)
            )
    finally:
        if run_dir:
            run_dir.redact(secrets)
    alarm = test.online_checks.alarm if test.online_checks else None
    return DrivenRun(recorder.ops, driver_result, alarm)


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
    health_check = test.health_check
    path = run_dir.path if run_dir else None
    with ExitStack() as stack:
        if path is None and (test.capabilities.runs_processes or has_forbidden_patterns(test)):
            path = stack.enter_context(ScratchDirectory())
        monitor = None
        if path and test.capabilities.runs_processes:
            monitor = _create_log_monitor(test, interpreter, path, stack)

        def handle_status(status: DriverStatus) -> None:
            if monitor:
                monitor.poll(status.now)
            if status.has_node_failures:
                test.report_crash()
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
            events: list[Op] = []
            if monitor:
                events += monitor.close()
            elif path:  # Simulated state machines write their logs at the end.
                for node, rules in test.log_rules.items():
                    events += find_forbidden_lines(path, node, rules)
            for op in events:
                interpreter.on_observation(op, 0)


def _create_log_monitor(
    test: build.RunnableTest, interpreter: Interpreter, path: Path, cleanup: ExitStack
) -> LogMonitor:
    if test.driver.kind is not DriverKind.LIVE or test.driver_config.is_sandboxed:
        return LogMonitor(interpreter, path, test.log_rules)
    # It imports ctypes, which a simulated run does not need.
    from weaklink.harness.drivers.live.disks.directory_watch import DirectoryWatch

    watch = DirectoryWatch(path / node for node in test.log_rules)
    cleanup.callback(watch.close)
    return LogMonitor(interpreter, path, test.log_rules, watch.may_have_changed)


def save_history(run_dir: RunDirectory, test: build.RunnableTest, history: History) -> None:
    """Write the history, and any extra formats that the workload exports, to the run directory."""
    run_dir.save_history(history, history.node_states)
    for name, write in test.exports.items():
        run_dir.export(name, partial(write, history))


def disk_full_error(run_dir: RunDirectory, driver_result: DriverResult) -> ErrorInfo | None:
    """Return a DISK_FULL error if failed writes spoiled the run, and otherwise None.

    The run is spoiled if its history could not be written. It is also spoiled if another file could
    not be written and a node failed, because the full disk may have caused that failure.
    """
    may_have_failed_node = run_dir.write_errors and driver_result.node_failures
    if HISTORY_FILE not in run_dir.write_errors and not may_have_failed_node:
        return None
    reason = next(iter(run_dir.write_errors.values()))
    return ErrorInfo(
        ErrorCode.DISK_FULL, f"the run directory could not be written during the run: {reason}"
    )
