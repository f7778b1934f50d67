"""Give a new process the part of its mark that a daemon does not drop; see process_tree.py.

A limit belongs to a whole process, so the controller must not set its own: a child that another
thread starts meanwhile would be killed with the run. Setting it in the child would need `fork`,
which is slow in a large process. The program `prlimit` sets it instead, and executes the command.
"""

from __future__ import annotations

import functools
import os
import resource
from collections.abc import Mapping, Sequence

from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE, encode_as_limit


def wrap_with_limit(
    command: Sequence[str], environment: Mapping[str, str], cwd: str | None = None
) -> Sequence[str]:
    """Return a command line that executes `command` with the mark of `environment` as its limit.

    The command is unchanged if this machine cannot do so, or if its program is missing, so that
    starting it raises the usual error.
    """
    prlimit = _find_prlimit()
    mark = environment.get(MARK_VARIABLE)
    if prlimit and mark and _is_unlimited() and _is_executable(command[0], environment, cwd):
        return [prlimit, f"--rss={encode_as_limit(mark)}:", "--", *command]
    return command


def set_limit(pid: int, mark: str) -> None:
    """Mark a process that has not started a child yet. The pid 0 is this process. Linux only."""
    if _is_unlimited():
        resource.prlimit(pid, resource.RLIMIT_RSS, (encode_as_limit(mark), resource.RLIM_INFINITY))


@functools.cache
def _find_prlimit() -> str | None:
    return which("prlimit")


def _is_unlimited() -> bool:
    """Return whether the hard limit allows any soft limit."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_RSS)
    return hard_limit == resource.RLIM_INFINITY


def _is_executable(program: str, environment: Mapping[str, str], cwd: str | None) -> bool:
    """Return whether a child with this environment and working directory finds `program`."""
    directories = [""] if "/" in program else os.get_exec_path(environment)
    paths = (os.path.join(cwd or "", directory, program) for directory in directories)
    return any(os.path.isfile(path) and os.access(path, os.X_OK) for path in paths)
