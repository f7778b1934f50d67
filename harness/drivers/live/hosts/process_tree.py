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

MARK_VARIABLE = "WEAKLINK_NODE"  # a variable of a node's processes; its value is that node's alone
STOP_TIMEOUT_S = 5.0  # seconds for all to be as they should be
# for all to be gone: who waits for a slow disk cannot end before that has answered
KILL_TIMEOUT_S = 60.0
# the same before they are killed: one that waits for another's disk stops only then
STOP_BEFORE_KILL_TIMEOUT_S = 0.5
POLL_INTERVAL_S = 0.001  # seconds between looks

TreeRoot = tuple[int, str]  # the process that was started, and its mark
NO_PID = -1  # in a root whose processes are known only by their mark


class ProcessTableEntry:
    """A process, as the machine's process table has it."""

    __slots__ = ("is_stopped", "parent", "pid", "session")

    def __init__(self, pid: int, parent: int, session: int, state: str) -> None:
        self.pid, self.parent, self.session = pid, parent, session
        self.is_stopped = state in "Tt"


def stop_trees(roots: Collection[TreeRoot]) -> None:
    """Stop every process of these. Returns once all their threads stand still. Raises TimeoutError
    where some do not, or where a root has ended; then all processes go on."""
    try:
        if not {pid for pid, _ in roots} <= _stop_all(_TreeScanner(roots)).keys():
            raise TimeoutError
    except TimeoutError:
        resume_trees(roots)
        raise


def resume_trees(roots: Collection[TreeRoot]) -> None:
    """Resume every stopped process of these. Raises TimeoutError."""
    scanner, deadline = _TreeScanner(roots), time.monotonic() + STOP_TIMEOUT_S
    while stopped := [process.pid for process in scanner.scan().values() if process.is_stopped]:
        _send_signal(signal.SIGCONT, stopped)
        _wait_or_time_out(deadline)


def kill_trees(roots: Collection[TreeRoot], excluded_session: int | None = None) -> set[str]:
    """Kill these process trees, and wait until all their processes are gone.

    Args:
        roots: The trees.
        excluded_session: The controller's session, which may include the user's shell. The controller
            holds a mark while it starts a process, but its session is never part of a tree.

    Returns:
        The shared memory segments that the processes had mapped.

    Raises:
        TimeoutError: If a process does not end.
    """
    scanner, deadline = _TreeScanner(roots, excluded_session), time.monotonic() + KILL_TIMEOUT_S
    with contextlib.suppress(TimeoutError):  # a child of one killed first might not be found
        _stop_all(scanner, STOP_BEFORE_KILL_TIMEOUT_S)
    alive = scanner.scan()
    segments = mapped_segments(alive)
    while alive:
        _send_signal(signal.SIGKILL, alive)
        _wait_or_time_out(deadline)
        alive = scanner.scan()
    return segments


def _stop_all(
    scanner: _TreeScanner, timeout_s: float = STOP_TIMEOUT_S
) -> dict[int, ProcessTableEntry]:
    """Stop all of these, and return them. Raises TimeoutError after so many seconds.

    A parent goes first: it cannot stop while a child that it shares its memory with (vfork) has yet
    to begin its program. While one look is taken a process may fork that is found stopped later in
    it, and the child is missed: so it takes two looks that find the same, all still.
    """
    deadline = time.monotonic() + timeout_s
    previous_pids: set[int] | None = None
    while True:
        processes = scanner.scan()
        running = {
            pid
            for pid, process in processes.items()
            if not (process.is_stopped and _all_threads_stopped(pid))
        }
        if not running and processes.keys() == previous_pids:
            return processes
        _send_signal(
            signal.SIGSTOP, [pid for pid in running if processes[pid].parent not in running]
        )
        previous_pids = None if running else set(processes)
        if running:
            _wait_or_time_out(deadline)


@contextlib.contextmanager
def open_mark(mark: str) -> Iterator[tuple[int, ...]]:
    """The file that a node's first process is to have open; none where files have no memory."""
    from weaklink.harness.drivers.live.hosts import libc

    if not hasattr(libc.LIBC, "memfd_create"):
        yield ()
        return
    fd = libc.call_libc("memfd_create", f"{MARK_VARIABLE}={mark}".encode(), 1)  # MFD_CLOEXEC
    try:
        yield (fd,)
    finally:
        os.close(fd)


class _TreeScanner:
    """The roots and their descendants. One that was found stays found, whatever becomes of its
    parents; a stranger stays one, and is not looked at again: a machine may have thousands."""

    def __init__(self, roots: Collection[TreeRoot], excluded_session: int | None = None) -> None:
        self._excluded_session = excluded_session
        self._marks = [f"{MARK_VARIABLE}={mark}".encode() for _, mark in roots if mark]
        self._member_ids = {pid for pid, _ in roots}  # processes, and their sessions
        self._unrelated_pids = {os.getpid()}

    def scan(self) -> dict[int, ProcessTableEntry]:
        """The family's processes that have not ended, by pid."""
        table = _read_process_table(self._unrelated_pids)
        table = {
            pid: entry for pid, entry in table.items() if entry.session != self._excluded_session
        }
        self._member_ids.update(
            pid for pid in table if pid not in self._member_ids and self._is_marked(pid)
        )
        members: dict[int, ProcessTableEntry] = {}
        while relatives := [
            process
            for process in table.values()
            if not self._member_ids.isdisjoint((process.pid, process.parent, process.session))
        ]:
            for process in relatives:
                members[process.pid] = table.pop(process.pid)
                self._member_ids |= {process.pid, process.session}
        self._unrelated_pids |= table.keys()
        return members

    def _is_marked(self, pid: int) -> bool:
        if not self._marks:
            return False
        environ = _read_proc_file(f"/proc/{pid}/environ")
        return any(mark in environ for mark in self._marks) or any(
            mark in file for file in _list_open_files(pid) for mark in self._marks
        )


def _all_threads_stopped(pid: int) -> bool:
    """Whether no thread of a process runs: its first may stop before the others."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return True
    stats = [_read_proc_file(f"/proc/{pid}/task/{thread}/stat") for thread in threads]
    return all(stat.rpartition(b") ")[2][:1] in b"TtZX" for stat in stats)


def _read_process_table(excluded: Container[int] = ()) -> dict[int, ProcessTableEntry]:
    """All processes of this machine that have not ended, without the `excluded`, by pid."""
    if not os.path.exists("/proc/self/stat"):
        return {
            pid: process for pid, process in _read_table_from_ps().items() if pid not in excluded
        }
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    processes = {pid: _read_process_entry(pid) for pid in pids if pid not in excluded}
    return {pid: process for pid, process in processes.items() if process is not None}


def _read_process_entry(pid: int) -> ProcessTableEntry | None:
    """A process as /proc shows it; None where it has ended."""
    fields = _read_proc_file(f"/proc/{pid}/stat").rpartition(b") ")[2].decode().split()
    if not fields or fields[0] in "ZX":
        return None
    return ProcessTableEntry(pid, int(fields[1]), int(fields[3]), fields[0])


def _read_table_from_ps() -> dict[int, ProcessTableEntry]:
    """All processes by `ps`, where there is no /proc; process groups stand for sessions."""
    import subprocess

    command = ["ps", "-A", "-o", "pid=,ppid=,pgid=,state="]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout.decode()
    rows = [line.split() for line in output.splitlines()]
    return {
        int(pid): ProcessTableEntry(int(pid), int(parent), int(group), state[0])
        for pid, parent, group, state in rows
        if state[0] not in "ZX"
    }


def _read_proc_file(path: str) -> bytes:
    """The contents of a file of /proc; empty where the process is gone or another user's."""
    try:
        with open(path, "rb", 0) as file:
            return file.read()
    except OSError:
        return b""


def _list_open_files(pid: int) -> Iterator[bytes]:
    """The names of the files that a process has open; none where it is gone or another's."""
    with contextlib.suppress(OSError):
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):  # closed meanwhile
                yield os.readlink(f"/proc/{pid}/fd/{fd}".encode())


def _send_signal(signum: int, pids: Iterable[int]) -> None:
    for pid in pids:
        try:
            os.kill(pid, signum)
        except OSError:  # it has just ended
            continue


def _wait_or_time_out(deadline: float) -> None:
    if time.monotonic() > deadline:
        raise TimeoutError
    time.sleep(POLL_INTERVAL_S)
