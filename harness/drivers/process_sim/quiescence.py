"""Whether a real server is at rest: there was a moment at which all its threads slept, and so they
sleep until somebody outside does something. Linux tells it in /proc.

How often each thread was switched is read before and after a look at whether they sleep. A thread
that woke another in between was switched in between."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct

SIZE = 8192  # bytes, of the longest file
NOWHERE = b"0"  # where a thread waits that runs, is about to, or has ended


class _Member(Struct, frozen=True):
    """A process of the server: its number to itself, and the open files that say how often each
    of its threads was switched, and where each waits."""

    own: int
    counts: list[int]
    places: list[int]


class Rest:
    """Looks at one server. `pids` are its processes' numbers here, by what they are to itself.
    Whoever makes one must `close` it."""

    def __init__(self) -> None:
        self.pids: dict[int, int] = {}
        self._members: dict[int, _Member] = {}
        self._slept: dict[int, list[bytes]] = {}  # the counts of each at the last rest
        self._files: dict[str, int] = {}
        # Of two files that count the shorter one, if this kernel counts there.
        is_counting = any(map(int, Path("/proc/self/schedstat").read_text().split()))
        self._counts = "schedstat" if is_counting else "status"

    def has_come(self, first: int) -> bool:
        """Whether all are at rest that this process has started, which is no part of the server."""
        try:
            while True:
                self._know([first])
                before = self._count()
                have_run = [pid for pid, it in before.items() if it != self._slept.get(pid)]
                members = self._members.copy()
                if not all(map(self._examine, have_run)):
                    return False
                others = (it for pid, it in members.items() if pid not in have_run)
                if NOWHERE in [os.pread(fd, SIZE, 0) for it in others for fd in it.places]:
                    return False
                if self._members == members and self._count() == before:
                    break
        except (FileNotFoundError, ProcessLookupError):  # somebody has ended
            self.close()
            return False
        self._slept = before
        self.pids = {it.own: pid for pid, it in self._members.items() if pid != first}
        return True

    def close(self) -> None:
        """Forget all."""
        self._members.clear()
        self._slept.clear()
        while self._files:
            os.close(self._files.popitem()[1])

    def _count(self) -> dict[int, list[bytes]]:
        members = self._members.items()
        return {pid: [os.pread(fd, SIZE, 0) for fd in it.counts] for pid, it in members}

    def _know(self, pids: Iterable[int]) -> None:
        for pid in pids:
            if pid not in self._members:
                status = Path(f"/proc/{pid}/status").read_bytes()
                own = status[status.index(b"NSpid:") :].split(b"\n", 1)[0].split()[-1]
                self._members[pid] = _Member(int(own), [], [])

    def _examine(self, pid: int) -> bool:
        """Whether a process that has run sleeps now. It may have new threads and children."""
        threads = [f"/proc/{pid}/task/{name}" for name in os.listdir(f"/proc/{pid}/task")]
        places = []
        for thread in threads:
            said = self._read(f"{thread}/stat")
            state = said[said.rindex(b")") + 2]
            if state not in b"Z":
                places.append(self._open(f"{thread}/wchan"))
                # Who was about to sleep and had to make way for others seems asleep.
                if state not in b"S" or os.pread(places[-1], SIZE, 0) == NOWHERE:
                    return False
            self._know(map(int, self._read(f"{thread}/children").split()))
        counts = [self._open(f"{thread}/{self._counts}") for thread in threads]
        self._members[pid] = _Member(self._members[pid].own, counts, places)
        return True

    def _open(self, path: str) -> int:
        if path not in self._files:
            self._files[path] = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        return self._files[path]

    def _read(self, path: str) -> bytes:
        return os.pread(self._open(path), SIZE, 0)
