"""Format the shell commands that reproduce a run."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan

_TEST_COUNT = "test_count="


def format_repro_command(plan: Plan, overrides: PlanOverrides) -> str:
    """Return the shell command that reruns this plan with the same seed and overrides."""
    argv: list[str] = [executable_name(), "run", str(plan.path), "--driver", plan.driver]
    if overrides.fuzz_targets and plan.path is None:
        argv = [
            executable_name(),
            "fuzz",
            *overrides.fuzz_targets,
            "--driver",
            plan.driver,
            "--max-time",
            "0s",
        ]
    argv += ["--seed", str(plan.seed)]
    counts = [text for text in _list_assignments(plan, overrides) if text.startswith(_TEST_COUNT)]
    # An option may have replaced a larger count in the plan file.
    if plan.test_count > 1 or overrides.test_count is not None or counts:
        argv += ["--test-count", "1"]
    argv += list_test_options(plan, overrides)
    for code in overrides.accept_gaps:
        argv += ["--accept-gap", code]
    if overrides.results_dir != Path("results"):
        argv += ["--results-dir", str(overrides.results_dir)]
    return format_env_prefix(plan.shell_variables) + shlex.join(argv)


def list_test_options(plan: Plan, overrides: PlanOverrides) -> list[str]:
    """Return the arguments that change what the runs of a plan do, apart from their driver."""
    argv = []
    if overrides.hosts is not None:
        argv += ["--hosts", overrides.hosts]
    if overrides.time_limit is not None:
        argv += ["--time-limit", overrides.time_limit]
    for assignment in _list_assignments(plan, overrides):
        if not assignment.startswith(_TEST_COUNT):
            argv += ["--set", assignment]
    for episode in overrides.episodes:
        argv += ["--episode", episode]
    return argv


def format_episode_command(plan: Plan, overrides: PlanOverrides) -> str:
    """Return the command that repeats a finding if `--episode NAME` is appended, or else "".

    A deterministic run needs none, because its replay repeats the finding for certain.
    """
    if plan.path is None or plan.driver.is_deterministic:
        return ""
    return format_repro_command(plan, replace(overrides, episodes=()))


def _list_assignments(plan: Plan, overrides: PlanOverrides) -> list[str]:
    """Return the arguments of `--set`, in the order in which they were applied."""
    assignments = list(overrides.set_options)
    # Without `--matrix`, the plan may be an ordinary one, which has another default.
    has_added_values = any(selector.flag.startswith("--matrix") for selector in plan.cell)
    if has_added_values and plan.wait_until_ready and "wait_until_ready" not in plan.cell_labels:
        assignments.append("wait_until_ready=true")
    if plan.cell:
        assignments += [f"{selector.field}={selector.text}" for selector in plan.cell]
        assignments.sort(key=lambda assignment: assignment.partition("=")[0].count("."))
    return assignments


def format_replay_command(run_dir: Path, plan: Plan | None = None) -> str:
    """Return the shell command that replays a saved run.

    If `plan` is given, the command lists its secrets. The saved plan has the values of its other
    variables. Pass only a plan that this process ran, not one from a run directory, which is
    untrusted input.
    """
    prefix = format_env_prefix(dict.fromkeys(plan.secret_values)) if plan else ""
    return prefix + shlex.join([executable_name(), "replay", str(run_dir)])


def format_shrink_command(run_dir: Path) -> str:
    """Return the shell command that shrinks the plan of a saved run."""
    return shlex.join([executable_name(), "shrink", str(run_dir)])


def format_verify_command(run_dir: Path) -> str:
    """Return the shell command that decides whether the failure of a saved run is fixed."""
    return shlex.join([executable_name(), "verify", str(run_dir)])


def format_pack_command(run_dir: Path) -> str:
    """Return the shell command that writes the bundle of a saved run."""
    return shlex.join([executable_name(), "pack", str(run_dir)])


def format_vm_run_command(run_dir: Path) -> str:
    """Return the shell command that runs the plan of a saved run with the driver `vm`."""
    return shlex.join([executable_name(), "run", str(run_dir / "plan.yaml"), "--driver", "vm"])


def format_report_command(run_dir: Path) -> str:
    """Return the shell command that renders the report and plots of a saved run."""
    return shlex.join([executable_name(), "report", str(run_dir)])


def format_accept_command(plan_name: str, results_dir: Path) -> str:
    """Return the shell command that accepts a search's findings, with a placeholder as reason."""
    argv = [executable_name(), "accept", plan_name]
    if results_dir != Path("results"):
        argv += ["--results-dir", str(results_dir)]
    return shlex.join([*argv, "--reason", "TEXT"])


def format_env_prefix(variables: Mapping[str, str | None]) -> str:
    """Return the shell assignments of `variables`, in which None stands for a secret.

    A secret, or a value that does not fit on a line, is written as `NAME="${NAME?}"`. If it is not
    set, the shell reports that instead of running a different test.
    """
    return "".join(
        f"{name}={shlex.quote(value)} "
        if value is not None and value.isprintable()
        else f'{name}="${{{name}?}}" '
        for name, value in variables.items()
    )


def executable_name() -> str:
    """Return the command that invokes Weaklink, so that printed commands can be pasted.

    This is "weaklink" if PATH leads to the running program, and otherwise its path, such as
    .venv/bin/weaklink.
    """
    invoked_as = Path(sys.argv[0])
    installed = os.path.realpath(shutil.which("weaklink") or "")
    if invoked_as.name != "weaklink" or os.path.realpath(invoked_as) == installed:
        return "weaklink"
    path = invoked_as.absolute()
    cwd = Path.cwd()
    return str(path.relative_to(cwd) if path.is_relative_to(cwd) else path)


def format_current_command() -> str:
    """Return the shell command that reruns the current pytest test, or else this program."""
    test_id = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
    return shlex.join(["pytest", test_id] if test_id else sys.orig_argv)
