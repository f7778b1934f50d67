"""The commands that are printed for running something again."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from pathlib import Path

from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import find_variable_names
from weaklink.harness.runner.plan_loader import PlanOverrides


def format_repro_command(plan: Plan, overrides: PlanOverrides) -> str:
    """The command that runs this plan again, with the same seed and nothing left to defaults that
    the user had changed."""
    argv: list[str] = [executable_name(), "run", str(plan.path), "--driver", plan.driver]
    if overrides.fuzz_targets and plan.path is None:
        argv = [
            executable_name(),
            "explore",
            *overrides.fuzz_targets,
            "--driver",
            plan.driver,
            "--budget",
            "0s",
        ]
    argv += ["--seed", str(plan.seed)]
    if plan.test_count > 1 or overrides.test_count is not None:  # the file may say so, too
        argv += ["--test-count", "1"]
    if overrides.hosts is not None:
        argv += ["--hosts", overrides.hosts]
    if overrides.time_limit is not None:
        argv += ["--time-limit", overrides.time_limit]
    for assignment in overrides.set_options:
        if not assignment.startswith("test_count="):
            argv += ["--set", assignment]
    if overrides.results_dir != Path("results"):
        argv += ["--results", str(overrides.results_dir)]
    return shlex.join([*_env_placeholders(plan), *argv])


def format_replay_command(run_dir: Path, plan: Plan | None = None) -> str:
    """The command that runs a kept run again; its `plan` is one that was run here, not read from a
    folder that may be a stranger's."""
    return shlex.join(
        [*(_env_placeholders(plan) if plan else ()), executable_name(), "replay", str(run_dir)]
    )


def _env_placeholders(plan: Plan) -> list[str]:
    """The variables that the system has from the environment, without their values, which may be
    secrets: `BUG=... weaklink run`."""
    return [
        f"{name}=..." for name in find_variable_names(plan.variables.values()) if name in os.environ
    ]


def executable_name() -> str:
    """What to type for this program: its name where the shell finds it, else its path from here
    where it is below (.venv/bin/weaklink), so that a command we print can be pasted."""
    invoked_as = Path(sys.argv[0])
    installed = os.path.realpath(shutil.which("weaklink") or "")
    if invoked_as.name != "weaklink" or os.path.realpath(invoked_as) == installed:
        return "weaklink"
    path, cwd = invoked_as.absolute(), Path.cwd()
    return str(path.relative_to(cwd) if path.is_relative_to(cwd) else path)
