"""Confirm through /proc that a native server is quiescent.

A server is quiescent if all its threads were asleep at the same instant. They then stay asleep
until an external event wakes one. The server's shim announces when a thread is about to sleep, but
only the kernel knows whether that thread has woken another, through a signal, a pipe or a lock.

Thread states cannot be read atomically, so the context switch counts are read before and after
them. A thread that woke another in between has a changed count.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

READ_SIZE = 8192  # Enough for the longest /proc file that is read.
NO_WCHAN = b"0"  # The wchan of a thread that is running, runnable or has exited.
# Positions in /proc/PID/stat, counting from after the name.
STATE_FIELD = 0
THREAD_COUNT_FIELD = 17


class _ServerThread:
    """The open /proc files of a thread. Reading them raises OSError once it has been reaped.

    Attributes:
        idle_count: Its raw switch count when the server was last quiescent, or None.
        is_zombie: Whether it has exited, and has not been reaped.
    """

    def __init__(self, pid: int, thread_id: int, counts_file: str) -> None:
        self.pid = pid
        self.thread_id = thread_id
        self.idle_count: bytes | None = None
        self.is_zombie = False
        with ExitStack() as stack:

            def open_file(name: str) -> int:
                fd = os.open(f"/proc/{pid}/task/{thread_id}/{name}", os.O_RDONLY)
                stack.callback(os.close, fd)
                return fd

            self.count_fd = open_file(counts_file)
            self.wchan_fd = open_file("wchan")
            self.stat_fd = open_file("stat")
            self.children_fd = open_file("children")
            self.close = stack.pop_all().close

    def is_awake(self) -> bool:
        return not self.is_zombie and os.pread(self.wchan_fd, READ_SIZE, 0) == NO_WCHAN

    def exists(self) -> bool:
        try:
            return bool(os.pread(self.stat_fd, 1, 0))
        except (FileNotFoundError, ProcessLookupError):
            return False


class QuiescenceDetector:
    """Monitors the descendants of one process. The creator must call `close`.

    Attributes:
        pids: The real PID of each descendant at the last quiescence, by its PID in its namespace.
    """

    def __init__(self) -> None:
        """Select the /proc file that has scheduling counts on this kernel."""
        self.pids: dict[int, int] = {}
        self._threads: dict[int, _ServerThread] = {}  # By real thread ID.
        self._namespace_pids: dict[int, int] = {}  # By real PID.
        self._thread_counts: dict[int, int] = {}  # By real PID.
        self._has_changed = False  # Whether threads have come or gone since `pids` was built.
        self._last_awake: _ServerThread | None = None
        # Prefer schedstat, which is shorter, if this kernel fills it in.
        has_schedstat = any(map(int, Path("/proc/self/schedstat").read_text().split()))
        self._counts_file = "schedstat" if has_schedstat else "status"

    def is_quiescent(self, root_pid: int) -> bool:
        """Return whether `root_pid`, the server's launcher, and all its descendants are asleep."""
        try:
            self._track_process(root_pid)
            if self._last_awake is not None and not self._inspect(self._last_awake):
                return False
            self._last_awake = self._find_awake_thread()
        except (FileNotFoundError, ProcessLookupError):
            self._forget_exited_threads()
            return False
        if self._last_awake is None and self._has_changed:
            self._has_changed = False
            self.pids = {
                inner: pid for pid, inner in self._namespace_pids.items() if pid != root_pid
            }
        return self._last_awake is None

    def close(self) -> None:
        """Close all /proc files."""
        while self._threads:
            self._threads.popitem()[1].close()

    def _find_awake_thread(self) -> _ServerThread | None:
        """Return a thread that is not asleep, or None if all were asleep at the same instant."""
        counts = self._read_switch_counts()
        while True:
            others = []
            for thread, count in zip(list(self._threads.values()), counts, strict=True):
                if count == thread.idle_count:
                    others.append(thread)
                elif not self._inspect(thread):
                    return thread
            # A thread that has been woken, but has not run yet, has an unchanged count.
            if awake := next(filter(_ServerThread.is_awake, others), None):
                return awake

            before = counts
            counts = self._read_switch_counts()
            if counts == before:
                break
        for thread, count in zip(self._threads.values(), counts, strict=True):
            thread.idle_count = count
        return None

    def _read_switch_counts(self) -> list[bytes]:
        """Return a raw /proc file of each thread, which changes whenever the thread has run."""
        return [os.pread(thread.count_fd, READ_SIZE, 0) for thread in self._threads.values()]

    def _inspect(self, thread: _ServerThread) -> bool:
        """Return whether a thread that has run is asleep, and track what it has started."""
        fields = os.pread(thread.stat_fd, READ_SIZE, 0).rpartition(b")")[2].split()
        if fields[STATE_FIELD] == b"Z" and not thread.is_zombie:
            thread.is_zombie = True
            self._reinspect_all()
            return False
        # A thread that was preempted just before sleeping also has the state S.
        if fields[STATE_FIELD] not in b"SZ" or thread.is_awake():
            return False

        if int(fields[THREAD_COUNT_FIELD]) != self._thread_counts.get(thread.pid):
            self._track_threads(thread.pid, map(int, os.listdir(f"/proc/{thread.pid}/task")))
        for child in os.pread(thread.children_fd, READ_SIZE, 0).split():
            self._track_process(int(child))
        return True

    def _track_process(self, pid: int) -> None:
        """Start monitoring the main thread of a process, unless it is monitored already."""
        if pid not in self._threads:
            status = Path(f"/proc/{pid}/status").read_bytes()
            self._track_threads(pid, [pid])
            line = status[status.index(b"NSpid:") :].partition(b"\n")[0]
            self._namespace_pids[pid] = int(line.split()[-1])

    def _track_threads(self, pid: int, thread_ids: Iterable[int]) -> None:
        for thread_id in thread_ids:
            if thread_id not in self._threads:
                self._threads[thread_id] = _ServerThread(pid, thread_id, self._counts_file)
                self._thread_counts[pid] = self._thread_counts.get(pid, 0) + 1
                self._has_changed = True

    def _reinspect_all(self) -> None:
        """Treat all threads as having run, because one may have adopted the orphans of an exit."""
        for thread in self._threads.values():
            thread.idle_count = None

    def _forget_exited_threads(self) -> None:
        """Stop monitoring the threads that no longer exist."""
        self._last_awake = None
        self._has_changed = True
        self._reinspect_all()
        for thread in list(self._threads.values()):
            if not thread.exists():
                self._threads.pop(thread.thread_id).close()
                self._namespace_pids.pop(thread.thread_id, None)
                self._thread_counts[thread.pid] -= 1
