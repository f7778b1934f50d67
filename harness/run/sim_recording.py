"""Replay a simulated run, and save its recording."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from weaklink.checker.base.budget import LimitExceeded, default_budget, run_within_limits
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.build import build_plan
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.history.replay_comparison import normalize_events
from weaklink.harness.interfaces.driver import DriverConfig, DriverStatus
from weaklink.harness.recording.builder import save_recording
from weaklink.harness.recording.focus import RecordingFocus, choose_focus, choose_watched_focus
from weaklink.harness.recording.recorded_steps import ValueFormatter
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.harness.results.run_directory import HISTORY_FILE, load_results, safe_read_bytes
from weaklink.harness.run.driving import OpRecorder, build_test, run_and_record
from weaklink.harness.run.failure_replay import is_identical
from weaklink.harness.run.harm import find_harm
from weaklink.harness.run.recording_hint import is_safe_to_simulate


def record_saved_run(saved: CheckedRun, at: Nanos | None) -> list[RunNote]:
    """Simulate a saved run again, and save recording.json if that gives the saved history.

    Args:
        saved: The run. It is untrusted, so its plan must satisfy `is_safe_to_simulate`.
        at: The time to record if there is no violation. None selects an ordinary write.

    Returns:
        Notes about any problem.
    """
    assert is_safe_to_simulate(saved.plan)
    run_dir = saved.directory
    mismatch = "simulating the plan again gave another history. Has Weaklink been upgraded?"

    def stop_if_longer(status: DriverStatus, ops: Sequence[Op]) -> None:
        if len(ops) > len(saved.history):
            raise UserError(mismatch)

    def record() -> list[RunNote]:
        if not load_results(run_dir):
            raise UserError("the run did not finish")
        test = build_test(build_plan(saved.plan, imports_plugins=False), None)
        run = run_and_record(saved.plan, test, None, stop_if_longer)
        replayed = b"".join(map(encode_jsonl_line, run.history.ops))
        if normalize_events(replayed) != normalize_events(safe_read_bytes(run_dir / HISTORY_FILE)):
            raise UserError(mismatch)
        requested = choose_watched_focus(run.history, at)
        notes, _ = record_simulated_run(
            run_dir, run, saved.results, saved.outcomes, requested, imports_plugins=False
        )
        return notes

    try:
        return run_within_limits(default_budget(), record)
    except (Exception, LimitExceeded) as error:
        return [RunNote(NoteCode.TRACE_FAILED, f"the messages could not be recorded: {error}")]


def record_simulated_run(
    run_dir: Path,
    run: FinishedRun,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
    requested: RecordingFocus | None,
    *,
    imports_plugins: bool = True,
) -> tuple[list[RunNote], bool]:
    """Save recording.json if a check found a violation, or a recording is `requested`.

    Args:
        run_dir: The run directory.
        run: The run to replay.
        results: Each checker's result, by name.
        outcomes: Each verdict, compared with the plan's expectation.
        requested: What to record if there is no violation.
        imports_plugins: Whether the code that the plan names may be imported.

    Returns:
        Notes about any problem with the replay. Such a problem never affects the verdict. Then
        whether the replay repeated the whole run identically.
    """
    history = run.history
    first_run = run.driver_result
    failures = primary_failures(outcomes).values()
    has_failed = any(failure.verdict == Verdict.INVALID for failure in failures)
    has_diverged = any(
        result.has_code(FindingCode.REPLICAS_DIVERGED) for result in results.values()
    )
    try:
        focus = choose_focus(history, results, outcomes) or requested
        if focus is None:
            return [], False

        from weaklink.harness.drivers.sim.tracer import replay_with_trace, sample_until_divergence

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
            with _prepare_replay(run, imports_plugins) as (config, interpreter, _):
                samples = sample_until_divergence(config, interpreter, end)

        formatter = ValueFormatter(run.secrets.redact)
        with _prepare_replay(run, imports_plugins) as (config, interpreter, ops):
            recording, result = replay_with_trace(
                config, interpreter, first_run, focus, samples, formatter
            )
        if recording is None or ops != history.ops[: len(ops)]:
            message = (
                "a second run with the same seed differed: the system or workload is not "
                "deterministic"
            )
            return [RunNote(NoteCode.NONDETERMINISTIC_RUN, message)], False

        if recording.diagram:
            harm = find_harm(run_dir, run, outcomes, imports_plugins=imports_plugins)
            recording = replace(recording, diagram=replace(recording.diagram, harm=harm))
        save_recording(run_dir, recording)
    except Exception as error:
        message = f"the steps could not be traced: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.TRACE_FAILED, run.secrets.redact(message))], False
    if result is None:
        return [], False
    replay = replace(run, history=History(ops), driver_result=run.secrets.redact(result))
    return [], is_identical(run, replay)


@contextmanager
def _prepare_replay(
    run: FinishedRun, imports_plugins: bool
) -> Iterator[tuple[DriverConfig, Interpreter, list[Op]]]:
    """Build a test again. Yield its configuration, its interpreter and its growing history."""
    built = build_plan(run.plan, imports_plugins=imports_plugins)
    test = build_test(built, run.test.driver_config.hook)
    recorder = OpRecorder(None, test.online_checks, run.secrets or None)
    interpreter = test.build_interpreter(recorder, None)
    with run.secrets.guard_output():
        yield test.driver_config, interpreter, recorder.ops
