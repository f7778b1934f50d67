"""A node's processes: the one that was started and all its descendants, wherever they have gone.

Programs of others give their children sessions and groups of their own (PostgreSQL does), or let
them outlive their parents. So nobody is signalled by group: a node's processes are looked up anew,
again and again, until none of them is found that is not as it should be.

A process is a descendant if its parent is one, or another of its session is, or if it has the mark
that the node was started with: in its environment, or as the name of a file in memory that is open.
A daemon leaves its parents and its session, and some wipe their environment (Redis does). That
misses only one that has closed all files as well.

Needs no more than the standard library, and of that little: the reaper imports it.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Collection, Container, Iterable, Iterator

from weaklink.harness.drivers.live.hosts.shared_memory import mapped_segments

MARK = "WEAKLINK_NODE"  # a variable of a node's processes; its value is that node's alone
LIMIT = 5.0  # seconds for all to be as they should be
ENDING = 60.0  # for all to be gone: who waits for a slow disk cannot end before that has answered
SOON = 0.5  # the same before they are killed: one that waits for another's disk stops only then
LOOK_EVERY = 0.001  # seconds between looks

Root = tuple[int, str]  # the process that was started, and its mark
NO_PID = -1  # in a root whose processes are known only by their mark


class Process:
    """A process, as the machine's process table has it."""

    __slots__ = ("is_still", "parent", "pid", "session")

    def __init__(self, pid: int, parent: int, session: int, state: str) -> None:
        self.pid, self.parent, self.session = pid, parent, session
        self.is_still = state in "Tt"


def stop(roots: Collection[Root]) -> None:
    """Stop every process of these. Returns once all their threads stand still. Raises TimeoutError
    where some do not, or where a root has ended; then all processes go on."""
    try:
        if not {pid for pid, _ in roots} <= _halt(_Family(roots)).keys():
            raise TimeoutError
    except TimeoutError:
        go_on(roots)
        raise


def go_on(roots: Collection[Root]) -> None:
    """Resume every stopped process of these. Raises TimeoutError."""
    family, until = _Family(roots), time.monotonic() + LIMIT
    while still := [process.pid for process in family.look().values() if process.is_still]:
        _send(signal.SIGCONT, still)
        _rest(until)


def end(roots: Collection[Root], spared_session: int | None = None) -> set[str]:
    """Kill these process trees, and wait until all their processes are gone.

    Args:
        roots: The trees.
        spared_session: The controller's session, which may include the user's shell. The controller
            holds a mark while it starts a process, but its session is never part of a tree.

    Returns:
        The shared memory segments that the processes had mapped.

    Raises:
        TimeoutError: If a process does not end.
    """
    family, until = _Family(roots, spared_session), time.monotonic() + ENDING
    with contextlib.suppress(TimeoutError):  # a child of one killed first might not be found
        _halt(family, SOON)
    living = family.look()
    segments = mapped_segments(living)
    while living:
        _send(signal.SIGKILL, living)
        _rest(until)
        living = family.look()
    return segments


def _halt(family: _Family, limit: float = LIMIT) -> dict[int, Process]:
    """Stop all of these, and return them. Raises TimeoutError after so many seconds.

    A parent goes first: it cannot stop while a child that it shares its memory with (vfork) has yet
    to begin its program. While one look is taken a process may fork that is found stopped later in
    it, and the child is missed: so it takes two looks that find the same, all still.
    """
    until = time.monotonic() + limit
    before: set[int] | None = None
    while True:
        processes = family.look()
        moving = {
            pid for pid, process in processes.items() if not (process.is_still and _is_still(pid))
        }
        if not moving and processes.keys() == before:
            return processes
        _send(signal.SIGSTOP, [pid for pid in moving if processes[pid].parent not in moving])
        before = None if moving else set(processes)
        if moving:
            _rest(until)


@contextlib.contextmanager
def open_mark(mark: str) -> Iterator[tuple[int, ...]]:
    """The file that a node's first process is to have open; none where files have no memory."""
    from weaklink.harness.drivers.live.hosts import libc

    if not hasattr(libc.LIBRARY, "memfd_create"):
        yield ()
        return
    file = libc.call("memfd_create", f"{MARK}={mark}".encode(), 1)  # MFD_CLOEXEC
    try:
        yield (file,)
    finally:
        os.close(file)


class _Family:
    """The roots and their descendants. One that was found stays found, whatever becomes of its
    parents; a stranger stays one, and is not looked at again: a machine may have thousands."""

    def __init__(self, roots: Collection[Root], spared_session: int | None = None) -> None:
        self._spared_session = spared_session
        self._marks = [f"{MARK}={mark}".encode() for _, mark in roots if mark]
        self._ours = {pid for pid, _ in roots}  # processes, and their sessions
        self._strangers = {os.getpid()}

    def look(self) -> dict[int, Process]:
        """The family's processes that have not ended, by pid."""
        there = _table(self._strangers)
        there = {pid: it for pid, it in there.items() if it.session != self._spared_session}
        self._ours.update(pid for pid in there if pid not in self._ours and self._is_marked(pid))
        members: dict[int, Process] = {}
        while relatives := [
            process
            for process in there.values()
            if not self._ours.isdisjoint((process.pid, process.parent, process.session))
        ]:
            for process in relatives:
                members[process.pid] = there.pop(process.pid)
                self._ours |= {process.pid, process.session}
        self._strangers |= there.keys()
        return members

    def _is_marked(self, pid: int) -> bool:
        if not self._marks:
            return False
        around = _read(f"/proc/{pid}/environ")
        return any(mark in around for mark in self._marks) or any(
            mark in file for file in _files(pid) for mark in self._marks
        )


def _is_still(pid: int) -> bool:
    """Whether no thread of a process runs: its first may stop before the others."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return True
    stats = [_read(f"/proc/{pid}/task/{thread}/stat") for thread in threads]
    return all(stat.rpartition(b") ")[2][:1] in b"TtZX" for stat in stats)


def _table(strangers: Container[int] = ()) -> dict[int, Process]:
    """All processes of this machine that have not ended, without the `strangers`, by pid."""
    if not os.path.exists("/proc/self/stat"):
        return {pid: process for pid, process in _table_by_ps().items() if pid not in strangers}
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    processes = {pid: _process(pid) for pid in pids if pid not in strangers}
    return {pid: process for pid, process in processes.items() if process is not None}


def _process(pid: int) -> Process | None:
    """A process as /proc shows it; None where it has ended."""
    words = _read(f"/proc/{pid}/stat").rpartition(b") ")[2].decode().split()
    if not words or words[0] in "ZX":
        return None
    return Process(pid, int(words[1]), int(words[3]), words[0])


def _table_by_ps() -> dict[int, Process]:
    """All processes by `ps`, where there is no /proc; process groups stand for sessions."""
    import subprocess

    command = ["ps", "-A", "-o", "pid=,ppid=,pgid=,state="]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.decode()
    rows = [line.split() for line in output.splitlines()]
    return {
        int(pid): Process(int(pid), int(parent), int(group), state[0])
        for pid, parent, group, state in rows
        if state[0] not in "ZX"
    }


def _read(path: str) -> bytes:
    """The contents of a file of /proc; empty where the process is gone or another user's."""
    try:
        with open(path, "rb", 0) as file:
            return file.read()
    except OSError:
        return b""


def _files(pid: int) -> Iterator[bytes]:
    """The names of the files that a process has open; none where it is gone or another's."""
    with contextlib.suppress(OSError):
        for file in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):  # closed meanwhile
                yield os.readlink(f"/proc/{pid}/fd/{file}".encode())


def _send(number: int, pids: Iterable[int]) -> None:
    for pid in pids:
        try:
            os.kill(pid, number)
        except OSError:  # it has just ended
            continue


def _rest(until: float) -> None:
    if time.monotonic() > until:
        raise TimeoutError
    time.sleep(LOOK_EVERY)
