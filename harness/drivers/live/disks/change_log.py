"""Tell which parts of a file may have changed, so that a sync need not copy all of it.

A missed change would be lost although it was synced. Whenever there is doubt, the answer is
therefore the whole file.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from weaklink.harness.drivers.live.disks.sparse_files import WHOLE_FILE

MAX_SPANS = 1024  # This bounds the memory for a file that is never synced.


class ChangeLog:
    """The changes to one file. Each `status` is that of the file at the time of the call."""

    def __init__(self) -> None:
        self._spans = [WHOLE_FILE]
        self._unfinished: dict[int, range] = {}  # The latest write of each thread.
        self._is_traceable = True
        self._size = 0
        self._idle_ctime: int | None = None  # While no known write can change the file.

    def record(self, thread: int, span: range, status: os.stat_result) -> None:
        """Record a write that a thread is about to make."""
        self._detect_unseen_change(status)
        self._idle_ctime = None
        self._unfinished[thread] = span
        self._spans.append(span)
        if len(self._spans) > MAX_SPANS:
            self._spans = [WHOLE_FILE]

    def give_up(self) -> None:
        """Assume from now on that any part may change at any time, as through a mapping."""
        self._is_traceable = False

    def collect(self, status: os.stat_result, may_be_writing: Callable[[int], bool]) -> list[range]:
        """Return the spans that may have changed since the previous call.

        A write that has not ended is returned next time too, because it may come after the copy.
        """
        self._detect_unseen_change(status)
        spans = self._spans if self._is_traceable else [WHOLE_FILE]
        self._unfinished = {
            thread: span for thread, span in self._unfinished.items() if may_be_writing(thread)
        }
        self._spans = list(self._unfinished.values())
        self._idle_ctime = None if self._unfinished else status.st_ctime_ns
        return spans

    def _detect_unseen_change(self, status: os.stat_result) -> None:
        """Notice O_TRUNC, and the write of another process while the node leaves the file alone."""
        if status.st_size < self._size or self._idle_ctime not in (None, status.st_ctime_ns):
            self._spans = [WHOLE_FILE]
        self._size = status.st_size
