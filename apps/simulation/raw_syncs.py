"""Follow the syncs that bypass the libc shim, as those of Go code and of rustix do.

The shim never really syncs, so seccomp reports only the others (see seccomp.py). Their callers wait
while the simulator waits for them, and a thread therefore answers. They take no simulated time.
"""

from __future__ import annotations

import os
import re
import select
import stat
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from weaklink.apps.simulation.disk import DurabilityTracker
from weaklink.harness.drivers.live.disks import seccomp, seccomp_filter
from weaklink.harness.drivers.live.disks.disk_calls import SYNC_WRITE_FLAGS
from weaklink.harness.drivers.live.disks.seccomp import InterceptedCall
from weaklink.harness.drivers.live.disks.seccomp_filter import (
    CALL_NUMBERS,
    FILE_SYNCS,
    FILE_SYSTEM_SYNCS,
    MS_SYNC,
)

LIBC_MAPPING = re.compile(
    rb"^([0-9a-f]+)-([0-9a-f]+) .*/(?:libc[.-]|ld-musl-)[^/\n]*$", re.MULTILINE
)


def build_filter() -> list[seccomp_filter.BpfInstruction]:
    """Return a filter that reports each call that may sync, or may make later writes sync."""
    names = (*FILE_SYNCS, *FILE_SYSTEM_SYNCS, "io_submit")
    program = seccomp_filter.notify_on(CALL_NUMBERS[name] for name in names)
    program += seccomp_filter.notify_on_flags("msync", 2, MS_SYNC)
    program += seccomp_filter.notify_on_flags("pwritev2", 5, SYNC_WRITE_FLAGS)
    for name, index in seccomp_filter.OPEN_FLAGS_INDEX.items():
        program += seccomp_filter.notify_on_flags(name, index, os.O_DSYNC)
    return program


class RawSyncWatcher:
    """Answers the listeners of one simulation. The creator must call `close`."""

    def __init__(self) -> None:
        self._nodes: dict[int, str] = {}  # By the PID of each launched process.
        self._disks: dict[str, DurabilityTracker] = {}
        self._listeners: set[int] = set()
        self._thread: threading.Thread | None = None

    def watch(self, listener: int, pid: int, node: str, disk: DurabilityTracker) -> None:
        """Apply the syncs of a process and its descendants to `disk`. Take over `listener`."""
        if self._thread is None:
            self._poller = select.epoll()
            self._stop_fd = os.eventfd(0)
            self._poller.register(self._stop_fd, select.EPOLLIN)
            self._thread = threading.Thread(target=self._serve, name="raw syncs", daemon=True)
            self._thread.start()
        self._disks[node] = disk
        self._nodes[pid] = node
        self._listeners.add(listener)
        self._poller.register(listener, select.EPOLLIN)

    def close(self) -> None:
        """Stop the thread, and close the listeners."""
        if self._thread is None:
            return
        os.eventfd_write(self._stop_fd, 1)
        self._thread.join()
        self._thread = None
        self._poller.close()
        for fd in (self._stop_fd, *self._listeners):
            os.close(fd)

    def _serve(self) -> None:
        while True:
            # Take one event at a time, because the children of a fork server share a listener.
            ((fd, events),) = self._poller.poll(maxevents=1)
            if fd == self._stop_fd:
                return
            if events & select.EPOLLHUP:  # All its processes are gone.
                self._poller.unregister(fd)
                self._listeners.remove(fd)
                os.close(fd)
                continue
            with suppress(FileNotFoundError):  # A signal has aborted the call.
                call = seccomp.receive_call(fd)
                seccomp.answer_call(fd, call, self._follow(call))

    def _follow(self, call: InterceptedCall) -> int:
        """Tell the caller's disk about a call, and return its answer."""
        for disk in self._find_disks(call.tid):
            try:
                _apply_call(call, disk)
            except (FileNotFoundError, ProcessLookupError):  # A bad descriptor, or a killed thread.
                break
            except OSError:
                disk.begin_blind_spot(_describe(call))
        return seccomp.SUCCEED if call.name in FILE_SYSTEM_SYNCS else seccomp.EXECUTE

    def _find_disks(self, tid: int) -> list[DurabilityTracker]:
        """Return the disk of a thread's node, or all disks if that is unknown, as for a daemon."""
        with suppress(OSError):
            for session in _iter_sessions(tid):
                if session in self._nodes:  # Each launched process leads a session.
                    return [self._disks[self._nodes[session]]]
        return list(self._disks.values())


def _iter_sessions(pid: int) -> Iterator[int]:
    """Yield the session of a thread, and those of its ancestors."""
    while pid:
        yield os.getsid(pid)
        pid = int(seccomp.read_field(f"/proc/{pid}/status", "PPid"))


def _apply_call(call: InterceptedCall, disk: DurabilityTracker) -> None:
    if call.name in FILE_SYNCS:
        status = os.stat(call.locate_descriptor())
        if stat.S_ISREG(status.st_mode):
            disk.sync((status.st_dev, status.st_ino), call.locate_descriptor())
    elif call.name in FILE_SYSTEM_SYNCS:
        disk.sync()
    elif call.name == "msync":
        disk.end_blind_spot(_describe(call))
    elif not _comes_from_libc(call):  # Otherwise the shim follows the writes.
        disk.begin_blind_spot(_describe(call))


def _describe(call: InterceptedCall) -> str:
    return f"a call of `{call.name}` that bypasses the C library"


def _comes_from_libc(call: InterceptedCall) -> bool:
    mappings = LIBC_MAPPING.findall(Path(f"/proc/{call.tid}/maps").read_bytes())
    return any(int(start, 16) <= call.address < int(end, 16) for start, end in mappings)
