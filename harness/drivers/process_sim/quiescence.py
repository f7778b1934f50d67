"""Whether a real server is at rest: there was a moment at which all its threads slept, and so they
sleep until somebody outside does something. Linux tells it in /proc.

How often each thread was switched is read before and after a look at whether they sleep. A thread
that woke another in between was switched in between."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct

READ_SIZE = 8192  # bytes, of the longest file
NO_WCHAN = b"0"  # where a thread waits that runs, is about to, or has ended


class _ServerProcess(Struct, frozen=True):
    """A process of the server: its number to itself, and the open files that say how often each
    of its threads was switched, and where each waits."""

    namespace_pid: int
    switch_count_fds: list[int]
    wchan_fds: list[int]


class QuiescenceDetector:
    """Looks at one server. `pids` are its processes' numbers here, by what they are to itself.
    Whoever makes one must `close` it."""

    def __init__(self) -> None:
        self.pids: dict[int, int] = {}
        self._processes: dict[int, _ServerProcess] = {}
        self._idle_counts: dict[int, list[bytes]] = {}  # the counts of each at the last rest
        self._fds: dict[str, int] = {}
        # Of two files that count the shorter one, if this kernel counts there.
        has_schedstat = any(map(int, Path("/proc/self/schedstat").read_text().split()))
        self._counts_file = "schedstat" if has_schedstat else "status"

    def is_quiescent(self, root_pid: int) -> bool:
        """Whether all are at rest that this process has started, which is no part of the server."""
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
        except (FileNotFoundError, ProcessLookupError):  # somebody has ended
            self.close()
            return False
        self._idle_counts = before
        self.pids = {
            entry.namespace_pid: pid for pid, entry in self._processes.items() if pid != root_pid
        }
        return True

    def close(self) -> None:
        """Forget all."""
        self._processes.clear()
        self._idle_counts.clear()
        while self._fds:
            os.close(self._fds.popitem()[1])

    def _read_switch_counts(self) -> dict[int, list[bytes]]:
        processes = self._processes.items()
        return {
            pid: [os.pread(fd, READ_SIZE, 0) for fd in entry.switch_count_fds]
            for pid, entry in processes
        }

    def _track(self, pids: Iterable[int]) -> None:
        for pid in pids:
            if pid not in self._processes:
                status = Path(f"/proc/{pid}/status").read_bytes()
                namespace_pid = status[status.index(b"NSpid:") :].split(b"\n", 1)[0].split()[-1]
                self._processes[pid] = _ServerProcess(int(namespace_pid), [], [])

    def _is_sleeping(self, pid: int) -> bool:
        """Whether a process that has run sleeps now. It may have new threads and children."""
        threads = [f"/proc/{pid}/task/{name}" for name in os.listdir(f"/proc/{pid}/task")]
        wchan_fds = []
        for thread in threads:
            stat = self._read(f"{thread}/stat")
            state = stat[stat.rindex(b")") + 2]
            if state not in b"Z":
                wchan_fds.append(self._open(f"{thread}/wchan"))
                # Who was about to sleep and had to make way for others seems asleep.
                if state not in b"S" or os.pread(wchan_fds[-1], READ_SIZE, 0) == NO_WCHAN:
                    return False
            self._track(map(int, self._read(f"{thread}/children").split()))
        count_fds = [self._open(f"{thread}/{self._counts_file}") for thread in threads]
        self._processes[pid] = _ServerProcess(
            self._processes[pid].namespace_pid, count_fds, wchan_fds
        )
        return True

    def _open(self, path: str) -> int:
        if path not in self._fds:
            self._fds[path] = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        return self._fds[path]

    def _read(self, path: str) -> bytes:
        return os.pread(self._open(path), READ_SIZE, 0)
