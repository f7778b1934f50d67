"""Prepare the replay of a saved run, and compare the replay with the recording."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos, parse_duration_flag
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.base.run_notes import find_nondeterminism_codes
from weaklink.harness.contracts.system import all_node_ids
from weaklink.harness.history.replay_comparison import normalize_events
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.build import load_saved_plan
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.runner.plans import plan_loader
from weaklink.harness.runner.plans.plan_info import driver_kind
from weaklink.harness.runner.plans.plan_loader import PlanOverrides
from weaklink.harness.runner.reproduction.repro_command import format_replay_command
from weaklink.harness.store.replay_result import find_first_difference
from weaklink.harness.store.run_directory import (
    HISTORY_FILE,
    require_current_format,
    safe_read_bytes,
)
from weaklink.harness.store.run_result import RunResult


class ReplaySetup(Struct, frozen=True):
    """How to repeat the run saved in `run_dir`. `command` reproduces the replay."""

    run_dir: Path
    plan: Plan
    overrides: PlanOverrides
    command: str


def prepare_replay(
    name: str, results_dir: Path | None, debug_node: str, debug_time: str
) -> ReplaySetup:
    """Load the plan of a saved run.

    Args:
        name: A run directory, or a name such as "latest".
        results_dir: Where to save the new run. None selects the original's results directory.
        debug_node: The node whose program stops in the debugger, or "".
        debug_time: The simulated time at which it stops, such as "9.1s".

    Raises:
        UserError: If there is no such run, or it cannot be debugged.
    """
    run_dir = plan_loader.find_run_directory(name, results_dir or Path("results"))
    require_current_format(run_dir)
    plan = load_saved_plan(run_dir / "plan.yaml", ["test_count=1"]).plan
    if debug_node:
        plan = replace(plan, debug=_parse_breakpoint(plan, debug_node, debug_time))
    overrides = PlanOverrides(
        results_dir=results_dir or plan_loader.find_results_directory(run_dir)
    )
    command = format_replay_command(run_dir, plan)
    if results_dir is not None:
        command += f" --results-dir {shlex.quote(str(results_dir))}"
    return ReplaySetup(run_dir, plan, overrides, command)


def _parse_breakpoint(plan: Plan, node: str, time_text: str) -> tuple[str, Nanos]:
    """Parse the flags `--debug NODE` and `--at TIME` of `weaklink replay`.

    Return the node to stop in the debugger, and the simulated time at which to stop it.

    Raises:
        UserError: If a flag is invalid or the run cannot be debugged.
    """
    if not plan.driver.deterministic:
        raise UserError("--debug: only simulated runs can be debugged, and this run is live")
    if not driver_kind(plan).capabilities.supports_debugger:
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


def compare_histories(run_dir: Path, outcome: RunResult) -> tuple[int, str]:
    """Compare the history saved in `run_dir` with that of its replay, whose result is `outcome`.

    Return an exit code and a message. The code is EXIT_FAILED if the histories differ, and EXIT_OK
    if they match or either is missing.
    """
    recorded_path = run_dir / HISTORY_FILE
    if outcome.directory is None or not recorded_path.is_file():
        return (
            EXIT_OK,
            f"not compared with the recording, because one of the runs has no {HISTORY_FILE}",
        )
    recorded = safe_read_bytes(recorded_path)
    replayed = safe_read_bytes(outcome.directory / HISTORY_FILE)
    if recorded == replayed:
        line_count = recorded.count(b"\n")
        return EXIT_OK, f"identical to the recording ({line_count:,} lines)"
    old_events = normalize_events(recorded)
    new_events = normalize_events(replayed)
    if (difference := find_first_difference(old_events, new_events)) is None:
        return (
            EXIT_OK,
            f"identical to the recording ({len(old_events):,} lines), apart from wording",
        )
    advice = "Has the code changed since it was recorded?"
    if causes := find_nondeterminism_codes(outcome.notes):
        advice = f"Likely causes, unless the code has changed: {', '.join(causes)} (see the notes)"
    return EXIT_FAILED, (
        f"differs from the recording at line {difference.line} ({recorded_path}, "
        f"{outcome.directory / HISTORY_FILE}). {advice}"
    )
