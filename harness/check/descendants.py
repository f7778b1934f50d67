"""Measure and kill the processes that descend from this one. This has an effect only on Linux."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import Self

from weaklink.harness.base.durations import SECOND, Nanos

_PR_SET_CHILD_SUBREAPER = 36
_CPU_TIME_FIELDS = slice(11, 15)  # utime, stime, cutime and cstime, counted from after the name.


class DescendantProcesses:
    """The processes that start within a `with` block, and that are killed when it ends.

    This process adopts orphans meanwhile, so a daemon in a session of its own is included.
    """

    def __enter__(self) -> Self:
        self._older_children = _list_children(os.getpid())
        _adopt_orphans(enabled=True)
        return self

    def __exit__(self, *_: object) -> None:
        # The children of a killed process become children of this one.
        while children := self._list_new_children():
            for pid in children:
                try:
                    os.kill(pid, signal.SIGKILL)
                    os.waitpid(pid, 0)
                except OSError:  # For example, it runs as another user.
                    self._older_children.add(pid)
        _adopt_orphans(enabled=False)

    def cpu_time(self) -> Nanos:
        """Return the CPU time of the processes, including the descendants that they waited for."""
        ticks = 0
        pending = self._list_new_children()
        while pending:
            pid = pending.pop()
            with suppress(OSError):  # It has just exited.
                fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
                ticks += sum(map(int, fields[_CPU_TIME_FIELDS]))
            pending |= _list_children(pid)
        return ticks * SECOND // os.sysconf("SC_CLK_TCK")

    def _list_new_children(self) -> set[int]:
        return _list_children(os.getpid()) - self._older_children


def _list_children(pid: int) -> set[int]:
    children: set[int] = set()
    with suppress(OSError):  # The process has exited, or there is no /proc.
        for thread in os.listdir(f"/proc/{pid}/task"):
            with suppress(OSError):
                listing = Path(f"/proc/{pid}/task/{thread}/children").read_bytes()
                children.update(map(int, listing.split()))
    return children


def _adopt_orphans(*, enabled: bool) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(enabled))
