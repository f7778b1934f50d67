"""What a program of one's own does with Weaklink: `weaklink.run` runs a plan, and `weaklink.world`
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

from weaklink.harness.base.durations import moment
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.hash_seed import is_fixed
from weaklink.harness.drivers.process_sim.api import Scene
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import load_built_plan
from weaklink.harness.runner.built_plan import BuiltPlan
from weaklink.harness.runner.isolation import apart, with_rights
from weaklink.harness.runner.plan_info import simulates_own_code
from weaklink.harness.runner.repro_command import run_command
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.run_result import RunResult


def run(
    plan: str | Path | Mapping[str, Any], *changes: str, results: str | Path = "results"
) -> RunResult:
    """Run a plan once, and judge what its clients saw.

    `plan` is a file, the name of a bundled plan, or what a file would have as a mapping, in which
    classes and functions of your own may stand where a file has names. `changes` are as `weaklink
    run --set` takes them: "seed=3", "system.bug=x". The run's folder is in `results`. `exit` of
    the result is 0 where every check came out as the plan expects, 1 where one did not, 2 where one
    is unknown. Raises PlanError for mistakes of the plan, InfrastructureError where nodes cannot be
    started.
    """
    return carried_out(plan, changes, Path(results))[0]


def world(seed: int = 1, *, date: str | datetime | None = None, depth: int = 0) -> Scene:
    """A simulated world, in which programs that run Python are started, links cut, and time passes
    only when it is told to. The same `seed` gives the same run. `with` it: at the end every program
    is ended, and an exception says how far each had come. Its clocks begin at `date`, such as
    "2030-01-31 23:59:50"; raises ValueError where that is none. With a `depth` from 1 to 3, threads
    and messages are held now and then, so that races show."""
    return Scene(seed, _this_program(), moment(date) if date else DEFAULT_START_TIME, depth)


def carried_out(
    plan: str | Path | Mapping[str, Any], changes: tuple[str, ...], results: Path
) -> tuple[RunResult, Plan]:
    """What came of a plan, and the plan as it was run."""
    built = load_built_plan(plan if isinstance(plan, Mapping) else _file(plan), changes)
    loaded = built.plan
    flags = plan_loader.Flags(sets=changes, results=results)
    command = run_command(loaded, flags) if loaded.path else _this_program()
    # What a plan in code names belongs to this process, and may hold what a test has put there.
    may_move = loaded.path and not loaded.system.name.startswith("__main__:")
    moves = may_move and not is_fixed() and simulates_own_code(loaded, built.system)
    execute = partial(_run, results, command)
    return apart(execute, loaded) if moves else with_rights(execute, built), loaded


def _run(results: Path, command: str, plan: Plan | BuiltPlan) -> RunResult:
    started = datetime.now().astimezone()
    return run_plan(plan, RunOptions(results=results, started=started, command=command))


def _file(plan: str | Path) -> Path:
    files = plan_loader.find(str(plan))
    if len(files) > 1:
        raise UserError(f"{plan}: expected one plan, and here are {len(files)}")
    return files[0]


def _this_program() -> str:
    """The command that makes this run again: that of the test which runs, or of this program."""
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
    return shlex.join(["pytest", test] if test else sys.orig_argv)
