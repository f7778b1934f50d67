"""What a program of one's own does with Weaklink: `weaklink.run` runs a plan, and `weaklink.simulation`
makes a simulated world."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Mapping
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import parse_timestamp
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.hash_seed import is_hash_seed_fixed
from weaklink.harness.drivers.process_sim.api import Simulation
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import load_built_plan
from weaklink.harness.runner.built_plan import BuiltPlan
from weaklink.harness.runner.isolation import run_in_subprocess, run_in_user_namespace
from weaklink.harness.runner.plan_info import simulates_user_code
from weaklink.harness.runner.repro_command import format_repro_command
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import RunResult


def run(
    plan: str | Path | Mapping[str, Any], *overrides: str, results_dir: str | Path = "results"
) -> RunResult:
    """Run a plan once, and judge what its clients saw.

    `plan` is a file, the name of a bundled plan, or what a file would have as a mapping, in which
    classes and functions of your own may stand where a file has names. `overrides` are as `weaklink
    run --set` takes them: "seed=3", "system.bug=x". The run's folder is in `results_dir`. `exit` of
    the result is 0 where every check came out as the plan expects, 1 where one did not, 2 where one
    is unknown. Raises PlanError for mistakes of the plan, InfrastructureError where nodes cannot be
    started.
    """
    return load_and_run_plan(plan, overrides, Path(results_dir))[0]


def simulation(
    seed: int = 1, *, start_time: str | datetime | None = None, schedule_depth: int = 0
) -> Simulation:
    """A simulated world, in which programs that run Python are started, links cut, and time passes
    only when it is told to. The same `seed` gives the same run. `with` it: at the end every program
    is ended, and an exception says how far each had come. Its clocks begin at `start_time`, such as
    "2030-01-31 23:59:50"; raises ValueError where that is none. With a `schedule_depth` from 1 to 3, threads
    and messages are held now and then, so that races show."""
    return Simulation(
        seed,
        _current_command(),
        parse_timestamp(start_time) if start_time else DEFAULT_START_TIME,
        schedule_depth,
    )


def load_and_run_plan(
    plan: str | Path | Mapping[str, Any], overrides: tuple[str, ...], results_dir: Path
) -> tuple[RunResult, Plan]:
    """What came of a plan, and the plan as it was run."""
    built = load_built_plan(
        plan if isinstance(plan, Mapping) else _resolve_plan_file(plan), overrides
    )
    loaded_plan = built.plan
    flags = plan_loader.PlanOverrides(set_options=overrides, results_dir=results_dir)
    command = format_repro_command(loaded_plan, flags) if loaded_plan.path else _current_command()
    # What a plan in code names belongs to this process, and may hold what a test has put there.
    can_use_subprocess = loaded_plan.path and not loaded_plan.system.name.startswith("__main__:")
    needs_subprocess = (
        can_use_subprocess
        and not is_hash_seed_fixed()
        and simulates_user_code(loaded_plan, built.system)
    )
    execute = partial(_execute_plan, results_dir, command)
    return run_in_subprocess(execute, loaded_plan) if needs_subprocess else run_in_user_namespace(
        execute, built
    ), loaded_plan


def _execute_plan(results_dir: Path, command: str, plan: Plan | BuiltPlan) -> RunResult:
    started = datetime.now().astimezone()
    return run_plan(plan, RunOptions(results_dir=results_dir, started=started, command=command))


def _resolve_plan_file(plan: str | Path) -> Path:
    files = plan_loader.find_plan_files(str(plan))
    if len(files) > 1:
        raise UserError(f"{plan}: expected one plan, and here are {len(files)}")
    return files[0]


def _current_command() -> str:
    """The command that makes this run again: that of the test which runs, or of this program."""
    test_id = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
    return shlex.join(["pytest", test_id] if test_id else sys.orig_argv)
