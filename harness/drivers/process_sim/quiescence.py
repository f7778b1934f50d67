"""Detect through /proc when a native server is quiescent.

A server is quiescent if all its threads were asleep at the same instant. They then stay asleep
until an external event wakes one.

Thread states cannot be read atomically, so the context switch counts are read before and after
them. A thread that woke another in between has a changed count.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct

READ_SIZE = 8192  # Enough for the longest /proc file that is read.
NO_WCHAN = b"0"  # The wchan of a thread that is running, runnable or has exited.


class _ServerProcess(Struct, frozen=True):
    """A server process, with open /proc files for each thread's switch count and wait channel."""

    namespace_pid: int
    switch_count_fds: list[int]
    wchan_fds: list[int]


class QuiescenceDetector:
    """Monitors the processes of one server. The creator must call `close`.

    Attributes:
        pids: The real PID of each process, by its PID in the server's namespace.
    """

    def __init__(self) -> None:
        """Select the /proc file that has scheduling counts on this kernel."""
        self.pids: dict[int, int] = {}
        self._processes: dict[int, _ServerProcess] = {}
        self._idle_counts: dict[int, list[bytes]] = {}  # Switch counts at the last quiescence.
        self._fds: dict[str, int] = {}
        # Prefer schedstat, which is shorter, if this kernel fills it in.
        has_schedstat = any(map(int, Path("/proc/self/schedstat").read_text().split()))
        self._counts_file = "schedstat" if has_schedstat else "status"

    def is_quiescent(self, root_pid: int) -> bool:
        """Return whether all descendants of `root_pid`, the server's launcher, are asleep."""
        try:
            while True:
                self._track([root_pid])
                before = self._read_switch_counts()
                have_run = [
                    pid for pid, entry in before.items() if entry != self._idle_counts.get(pid)
                ]
                processes = self._processes.copy()
                if not all(map(self._is_sleeping, have_run)):
                    return False
                others = (entry for pid, entry in processes.items() if pid not in have_run)
                if NO_WCHAN in [
                    os.pread(fd, READ_SIZE, 0) for entry in others for fd in entry.wchan_fds
                ]:
                    return False
                if self._processes == processes and self._read_switch_counts() == before:
                    break
        except (FileNotFoundError, ProcessLookupError):  # A process or thread has exited.
            self.close()
            return False
        self._idle_counts = before
        self.pids = {
            entry.namespace_pid: pid for pid, entry in self._processes.items() if pid != root_pid
        }
        return True

    def close(self) -> None:
        """Close all /proc files and clear the cached state. The detector remains usable."""
        self._processes.clear()
        self._idle_counts.clear()
        while self._fds:
            os.close(self._fds.popitem()[1])

    def _read_switch_counts(self) -> dict[int, list[bytes]]:
        """Return the context switch counters of each tracked process's threads, by PID.

        They are raw /proc contents, which change whenever a thread has run.
        """
        processes = self._processes.items()
        return {
            pid: [os.pread(fd, READ_SIZE, 0) for fd in entry.switch_count_fds]
            for pid, entry in processes
        }

    def _track(self, pids: Iterable[int]) -> None:
        """Start monitoring each process in `pids` that is not monitored yet.

        This also looks up the PID that the process has inside the server's PID namespace.
        """
        for pid in pids:
            if pid not in self._processes:
                status = Path(f"/proc/{pid}/status").read_bytes()
                namespace_pid = status[status.index(b"NSpid:") :].split(b"\n", 1)[0].split()[-1]
                self._processes[pid] = _ServerProcess(int(namespace_pid), [], [])

    def _is_sleeping(self, pid: int) -> bool:
        """Return whether all threads of a process sleep, and track its new threads and children."""
        threads = [f"/proc/{pid}/task/{name}" for name in os.listdir(f"/proc/{pid}/task")]
        wchan_fds = []
        for thread in threads:
            stat = self._read(f"{thread}/stat")
            state = stat[stat.rindex(b")") + 2]
            if state not in b"Z":
                wchan_fds.append(self._open(f"{thread}/wchan"))
                # A thread that was preempted just before sleeping also has the state S.
                if state not in b"S" or os.pread(wchan_fds[-1], READ_SIZE, 0) == NO_WCHAN:
                    return False
            self._track(map(int, self._read(f"{thread}/children").split()))
        count_fds = [self._open(f"{thread}/{self._counts_file}") for thread in threads]
        self._processes[pid] = _ServerProcess(
            self._processes[pid].namespace_pid, count_fds, wchan_fds
        )
        return True

    def _open(self, path: str) -> int:
        """Return a cached read-only descriptor for a /proc file."""
        if path not in self._fds:
            self._fds[path] = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        return self._fds[path]

    def _read(self, path: str) -> bytes:
        """Return the current contents of a /proc file."""
        return os.pread(self._open(path), READ_SIZE, 0)
