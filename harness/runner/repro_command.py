"""The commands that are printed for running something again."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from pathlib import Path

from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import names
from weaklink.harness.runner.plan_loader import Flags


def run_command(plan: Plan, flags: Flags) -> str:
    """The command that runs this plan again, with the same seed and nothing left to defaults that
    the user had changed."""
    words: list[str] = [program(), "run", str(plan.path), "--driver", plan.driver]
    if flags.explored and plan.path is None:
        words = [program(), "explore", *flags.explored, "--driver", plan.driver, "--budget", "0s"]
    words += ["--seed", str(plan.seed)]
    if plan.test_count > 1 or flags.test_count is not None:  # the file may say so, too
        words += ["--test-count", "1"]
    if flags.hosts is not None:
        words += ["--hosts", flags.hosts]
    if flags.time_limit is not None:
        words += ["--time-limit", flags.time_limit]
    for change in flags.sets:
        if not change.startswith("test_count="):
            words += ["--set", change]
    if flags.results != Path("results"):
        words += ["--results", str(flags.results)]
    return shlex.join([*_given(plan), *words])


def replay_command(folder: Path, plan: Plan | None = None) -> str:
    """The command that runs a kept run again; its `plan` is one that was run here, not read from a
    folder that may be a stranger's."""
    return shlex.join([*(_given(plan) if plan else ()), program(), "replay", str(folder)])


def _given(plan: Plan) -> list[str]:
    """The variables that the system has from the environment, without their values, which may be
    secrets: `BUG=... weaklink run`."""
    return [f"{name}=..." for name in names(plan.variables.values()) if name in os.environ]


def program() -> str:
    """What to type for this program: its name where the shell finds it, else its path from here
    where it is below (.venv/bin/weaklink), so that a command we print can be pasted."""
    called = Path(sys.argv[0])
    installed = os.path.realpath(shutil.which("weaklink") or "")
    if called.name != "weaklink" or os.path.realpath(called) == installed:
        return "weaklink"
    path, here = called.absolute(), Path.cwd()
    return str(path.relative_to(here) if path.is_relative_to(here) else path)
