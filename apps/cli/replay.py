"""`weaklink replay --debug`: stop a simulated program in the debugger."""

from __future__ import annotations

import sys

from msgspec.structs import asdict, replace

from weaklink.apps.simulation.controller_protocol import DebuggedPlan
from weaklink.harness.base.durations import Nanos, parse_duration_flag
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.build.describe.plan_info import driver_kind
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import Plan
from weaklink.harness.replay.saved_run import ReplaySetup


def add_breakpoint(replay: ReplaySetup, node: str, time_text: str) -> ReplaySetup:
    """Return a replay in which a node's program stops at a simulated time, such as "9.1s"."""
    stop_at = _parse_breakpoint(replay.plan, node, time_text)
    plan = DebuggedPlan(**asdict(replay.plan), stop_at=stop_at)
    return replace(replay, plan=plan)


def _parse_breakpoint(plan: Plan, node: str, time_text: str) -> tuple[str, Nanos]:
    """Parse the flags `--debug NODE` and `--at TIME` of `weaklink replay`.

    Return the node to stop in the debugger, and the simulated time at which to stop it.

    Raises:
        UserError: If a flag is invalid or the run cannot be debugged.
    """
    if not plan.driver.is_simulated:
        raise UserError("--debug: only simulated runs can be debugged, and this run is live")
    if driver_kind(plan) is not DriverKind.PROCESS_SIM:
        raise UserError(
            f"--debug: only external programs can be debugged, and {plan.system.name} has no "
            "processes"
        )
    nodes = all_node_ids(ResolvedPlan(plan).system)
    if node not in nodes:
        raise UserError(f"--debug: unknown node {node!r}; {suggest_spelling(node, list(nodes))}")
    if not sys.stdin.isatty():
        raise UserError("--debug: standard input must be a terminal")
    try:
        return node, parse_duration_flag(time_text)
    except ValueError as error:
        raise UserError(f"--at: {error}") from None
