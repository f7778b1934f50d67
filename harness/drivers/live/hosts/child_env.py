"""The environment of every process that a run starts.

A developer's shell holds credentials and the addresses of real databases, so a child process gets
only the variables that its plan names and those listed here. docs/reference/run-isolation.md
documents the list.
"""

from __future__ import annotations

import os
import site
import threading
from collections.abc import Mapping, Sequence

from weaklink.harness.drivers.live.hosts.probe import modules, path

INHERITED = ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "VIRTUAL_ENV")
CONSTANT = {"LANG": "C.UTF-8", "TZ": "UTC", "USER": "user", "LOGNAME": "user"}


class _CurrentRun(threading.local):
    """The variables of the run whose event loop is in this thread."""

    variables: Mapping[str, str] = {}


_current_run = _CurrentRun()


def child_environment(
    command: Sequence[str] = (), named: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Build the complete environment of a child process.

    Args:
        command: The child's command line. It determines where the child finds Python modules.
        named: The variables that the plan or the driver sets. They take precedence.
    """
    return {
        **{name: os.environ[name] for name in INHERITED if name in os.environ},
        "PATH": path(),
        **CONSTANT,
        **_current_run.variables,
        **(modules(command) if command else {}),
        **(named or {}),
    }


def private_home(directory: str) -> dict[str, str]:
    """Return the variables that make `directory` a child's home and temporary directory.

    The real home directory holds credentials too, such as ~/.pgpass and ~/.aws. Packages that were
    installed with `pip install --user` remain importable.
    """
    user_base = site.getuserbase()
    packages = {"PYTHONUSERBASE": user_base} if os.path.isdir(user_base) else {}
    return {"HOME": directory, "TMPDIR": directory, **packages}


def set_run_variables(variables: Mapping[str, str]) -> None:
    """Add these variables to every environment that the calling thread builds from now on."""
    _current_run.variables = variables
