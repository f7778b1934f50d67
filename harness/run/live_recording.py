"""Save the recording of a live run of state machines."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from weaklink.checker.base.budget import LimitExceeded, default_budget, run_within_limits
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.capture.assembly import assemble_capture
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.recording.builder import build_recording, save_recording
from weaklink.harness.recording.focus import RecordingFocus, choose_focus
from weaklink.harness.recording.recorded_steps import ValueFormatter
from weaklink.harness.results.outcomes import CheckOutcome


def record_live_run(
    run_dir: Path,
    history: History,
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
    *,
    config: DriverConfig,
    secrets: SecretRedactor,
    requested: RecordingFocus | None = None,
) -> list[RunNote]:
    """Write recording.json from a run's capture, if it has a violation or is `requested`.

    Args:
        run_dir: The run's directory.
        history: The run's history.
        results: Each checker's result, by name.
        outcomes: Each verdict, compared with the plan's expectation.
        config: The configuration with which the driver ran. It has a `capture_directory`.
        secrets: The secrets to keep out of the file.
        requested: What to record if there is no violation.

    Returns:
        Notes about any error. An error never affects the verdict.
    """
    formatter = ValueFormatter(secrets.redact)

    def save() -> None:
        assert config.capture_directory and isinstance(config.system, StateMachineSystem)
        if focus := choose_focus(history, results, outcomes) or requested:
            raw = assemble_capture(
                config.capture_directory, config.system, config.seed, history, focus, formatter
            )
            save_recording(run_dir, build_recording(raw, focus, formatter))

    try:
        run_within_limits(default_budget(), save)
    except (Exception, LimitExceeded) as error:
        message = f"the messages and states could not be saved: {type(error).__name__}: {error}"
        return [RunNote(NoteCode.TRACE_FAILED, formatter.redact(message))]
    return []
