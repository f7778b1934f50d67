"""The environment of every process that a run starts.

A developer's shell holds credentials and the addresses of real databases, so a child process gets
only the variables that its plan names and those listed here. docs/hosts.md
documents the list.
"""

from __future__ import annotations

import asyncio
import os
import site
import threading
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from typing import Any

from weaklink.harness.drivers.live.platforms.capability_probe import (
    python_path_variables,
    search_path,
)
from weaklink.harness.drivers.live.processes.limit_mark import wrap_with_limit
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE, open_mark
from weaklink.harness.drivers.live.processes.spawned_command import SpawnedCommand, spawn_command

INHERITED_VARIABLES = ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "VIRTUAL_ENV")
FIXED_VARIABLES = {"LANG": "C.UTF-8", "TZ": "UTC", "USER": "user", "LOGNAME": "user"}

StartedCommand = asyncio.subprocess.Process | SpawnedCommand


class _CurrentRun(threading.local):
    """The variables and copied directories of the run whose event loop is in this thread."""

    variables: Mapping[str, str] = {}
    directory_copies: Mapping[str, str] = {}


_current_run = _CurrentRun()


def child_environment(
    command: Sequence[str] = (), variables: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Build the complete environment of a child process.

    Args:
        command: The child's command line. It determines where the child finds Python modules.
        variables: The variables that the plan or the driver sets. They take precedence.
    """
    return {
        **{name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ},
        "PATH": search_path(),
        **FIXED_VARIABLES,
        **_current_run.variables,
        **(python_path_variables(command) if command else {}),
        **(variables or {}),
    }


def add_package_paths(
    packages: Sequence[str], command: Sequence[str], variables: Mapping[str, str]
) -> Mapping[str, str]:
    """Return `variables`, changed so that `command` finds the installed `packages` first."""
    if not packages:
        return variables
    # Nodes and the agents on SSH hosts import this module, and start faster without these.
    from weaklink.harness.machine.installer.installation import Installation
    from weaklink.harness.machine.installer.spec import PackageSource

    installation = Installation(packages)
    paths = {"PATH": installation.search_path}
    if installation.select_specs(PackageSource.PYPI):
        paths["PYTHONPATH"] = installation.site_packages
    usual = child_environment(command, variables)
    for name in paths:
        if usual.get(name):
            paths[name] += os.pathsep + usual[name]
    return {**variables, **paths}


def wrap_with_packages(packages: Sequence[str], command: Sequence[str]) -> list[str]:
    """Return a command line that runs `command` so that it finds the installed `packages` first."""
    if not packages:
        return list(command)
    variables = add_package_paths(packages, command, {})
    return ["env", *(f"{name}={value}" for name, value in variables.items()), *command]


async def start_command(
    command: Sequence[str], variables: Mapping[str, str] | None = None, **options: Any
) -> StartedCommand:
    """Start a command on the controller's machine, with the run's restricted environment.

    The command runs in a new session and inherits the run's unique marker, so that any process that
    it leaves behind can be found and killed.

    Args:
        command: The program and its arguments.
        variables: The variables that the plan sets.
        options: As in `asyncio.create_subprocess_exec`. Only a simulation can write to `stdin`.

    Raises:
        OSError: If the command cannot be started.
    """
    environment = child_environment(command, variables)
    with (
        open_mark(environment[MARK_VARIABLE])
        if MARK_VARIABLE in environment
        else nullcontext(()) as mark_fds
    ):
        options |= {"env": environment, "pass_fds": mark_fds, "start_new_session": True}
        if isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop):  # As in a simulation.
            return await asyncio.create_subprocess_exec(*command, **options)
        marked_command = wrap_with_limit(command, environment, options.get("cwd"))
        return await spawn_command(marked_command, **options)


def private_home_variables(directory: str) -> dict[str, str]:
    """Return the variables that make `directory` a child's home and temporary directory.

    The real home directory holds credentials too, such as ~/.pgpass and ~/.aws. Packages that were
    installed with `pip install --user` remain importable.
    """
    user_base = site.getuserbase()
    packages = {"PYTHONUSERBASE": user_base} if os.path.isdir(user_base) else {}
    return {"HOME": directory, "TMPDIR": directory, **packages}


def set_run_variables(variables: Mapping[str, str]) -> None:
    """Set the run's environment variables for all child processes that this thread starts."""
    _current_run.variables = variables


def set_directory_copies(copies: Mapping[str, str]) -> None:
    """Record the copies that replace the user's directories in this thread's run, by original."""
    _current_run.directory_copies = copies


def locate_working_directory(directory: str) -> str:
    """Return the run's copy of a directory, or the directory itself if it was not copied."""
    for original, copy in _current_run.directory_copies.items():
        if f"{directory}/".startswith(f"{original}/"):
            return copy + directory.removeprefix(original)
    return directory
