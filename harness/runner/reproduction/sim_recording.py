"""Replay a simulated run that has a violation, and save its recording."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.contracts.driver import DriverConfig, DriverResult, InterpreterPort
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.drivers.sim.tracer import replay_with_trace, sample_until_divergence
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.store.recorded_steps import ValueFormatter
from weaklink.harness.store.recording_builder import save_recording
from weaklink.harness.store.recording_focus import choose_focus
from weaklink.harness.store.run_result import CheckOutcome, primary_failures

PreparedReplay = tuple[DriverConfig, InterpreterPort, list[Op]]


def record_simulated_run(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
    *,
    first_run: DriverResult,
    secrets: SecretRedactor,
    prepare_replay: Callable[[], AbstractContextManager[PreparedReplay]],
) -> list[RunNote]:
    """Save recording.json if a check found a violation.

    Args:
        run_dir: The run directory.
        history: The run's history.
        results: Each checker's result, by name.
        outcomes: Each verdict, compared with the plan's expectation.
        first_run: The driver's result.
        secrets: The secrets to keep out of the file.
        prepare_replay: Builds the test again, and provides its configuration, its interpreter and
            its growing, redacted history.

    Returns:
        Notes about any problem with the replay. Such a problem never affects the verdict.
    """
    failures = primary_failures(outcomes).values()
    has_failed = any(failure.verdict == Verdict.INVALID for failure in failures)
    has_diverged = any(
        result.has_code(FindingCode.REPLICAS_DIVERGED) for result in results.values()
    )
    try:
        focus = choose_focus(history, results, outcomes)
        if focus is None:
            return []

        samples = []
        if first_run.violation:
            may_have_diverged = first_run.violation.code != ErrorCode.NODE_CRASHED
        else:
            may_have_diverged = has_diverged or (has_failed and bool(focus.calls))
        if may_have_diverged:
            end = max(
                (call.last_op.time for call in focus.calls),
                default=first_run.metrics["simulated_end"],
            )
            with prepare_replay() as (config, interpreter, _):
                samples = sample_until_divergence(config, interpreter, end)

        formatter = ValueFormatter(secrets.redact)
        with prepare_replay() as (config, interpreter, ops):
            recording = replay_with_trace(config, interpreter, first_run, focus, samples, formatter)
        if recording is None or ops != history.ops[: len(ops)]:
            message = (
                "a second run with the same seed differed: the system or workload is not "
                "deterministic"
            )
            return [RunNote(NoteCode.NONDETERMINISTIC_RUN, message)]

        save_recording(run_dir, recording)
    except Exception as error:
        message = (
            f"the steps that led to the failure could not be traced: {type(error).__name__}: "
            f"{error}"
        )
        return [RunNote(NoteCode.TRACE_FAILED, secrets.redact(message))]
    return []
