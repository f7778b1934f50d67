"""Decide from a plan, without running it, how its run can get a recording."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.checked_run import RecordingHint
from weaklink.harness.results.repro_command import format_replay_command, format_report_command
from weaklink.systems import STATE_MACHINE_SYSTEMS


def is_safe_to_simulate(plan: Plan) -> bool:
    """Return whether an untrusted plan runs only Weaklink's own state machines, without I/O."""
    if not plan.driver.is_simulated or plan.kind != STANDARD_KIND:
        return False
    if plan.system.name not in STATE_MACHINE_SYSTEMS:
        return False
    names = [plan.workload.name, *(fault.name for fault in plan.nemesis), *plan.checkers]
    return not any(map(is_import_path, names))


def find_recording_hint(
    run_dir: Path, plan: Plan, driver: DriverKind, *, has_replay_failed: bool = False
) -> RecordingHint | None:
    """Return the command that records a run's messages, or None if they cannot be recorded."""
    if is_safe_to_simulate(plan) and not has_replay_failed:
        return RecordingHint("To add them, run", format_report_command(run_dir), accepts_time=True)
    command = f"{format_replay_command(run_dir)} --record"
    if driver is DriverKind.SIM or plan.system.name in STATE_MACHINE_SYSTEMS:
        return RecordingHint("To record them in a new run, use", command)
    if is_import_path(plan.system.name):  # Only importing it would tell what kind of system it is.
        return RecordingHint("If the nodes are state machines, record a new run with", command)
    return None
