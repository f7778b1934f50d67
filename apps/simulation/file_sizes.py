"""Track the sizes of a native server's files, for fault triggers.

The controller asks for them twenty times per simulated second, and a PostgreSQL data directory has
a thousand files. inotify tells which of them may have changed.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from contextlib import suppress

from weaklink.harness.drivers.live.processes.libc import LIBC

# From inotify(7).
IN_MODIFY = 0x2
IN_MOVE = 0xC0
IN_CREATE = 0x100
IN_DELETE = 0x200
IN_DELETE_SELF = 0x400
IN_MOVE_SELF = 0x800
IN_ISDIR = 0x4000_0000
WATCHED_EVENTS = IN_MODIFY | IN_MOVE | IN_CREATE | IN_DELETE | IN_DELETE_SELF | IN_MOVE_SELF
EVENT_HEADER = struct.Struct("iIII")  # The watch, the mask, a cookie, and the length of the name.
READ_SIZE = 1 << 16


class FileSizeTracker:
    """The sizes of the files under a directory. The creator must call `close`.

    Where inotify is unavailable or at its limits, each call of `read_sizes` scans all files.
    """

    def __init__(self, root: str) -> None:
        self._root = root
        self._fd: int = LIBC.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self._directories: dict[int, str] = {}  # By watch. The key -1 means that a watch failed.
        self._sizes: dict[str, int] = {}

    def read_sizes(self, *, only_if_changed: bool = False) -> dict[str, int] | None:
        """Return each file's size by its relative path. No process may be writing meanwhile.

        With `only_if_changed`, return None if the result would equal the previous one.
        """
        previous = self._sizes.copy()
        # The watch descriptor -1 means that a directory could not be watched.
        needs_scan = not self._directories or -1 in self._directories
        changed = set()
        for watch, mask, name in self._read_events():
            if name and watch in self._directories and not mask & IN_ISDIR:
                changed.add(os.path.join(self._directories[watch], name))
            else:  # A directory has changed, or the queue has overflowed.
                needs_scan = True

        if needs_scan:
            self._sizes.clear()
            changed = set(self._watch_and_list_files())
        for path in changed:
            relative_path = path[len(self._root) + 1 :]
            try:
                self._sizes[relative_path] = os.lstat(path).st_size
            except OSError:
                self._sizes.pop(relative_path, None)
        if only_if_changed and self._sizes == previous:
            return None
        return dict(sorted(self._sizes.items()))

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)

    def _watch_and_list_files(self) -> Iterator[str]:
        self._directories.clear()
        for directory, _, names in os.walk(self._root):
            watch = LIBC.inotify_add_watch(self._fd, os.fsencode(directory), WATCHED_EVENTS)
            self._directories[watch] = directory
            yield from (os.path.join(directory, name) for name in names)

    def _read_events(self) -> Iterator[tuple[int, int, str]]:
        """Yield `(watch, mask, file name)` for each pending event."""
        with suppress(BlockingIOError):
            while self._fd >= 0:
                data = os.read(self._fd, READ_SIZE)
                offset = 0
                while offset < len(data):
                    watch, mask, _, length = EVENT_HEADER.unpack_from(data, offset)
                    offset += EVENT_HEADER.size + length
                    yield watch, mask, os.fsdecode(data[offset - length : offset].rstrip(b"\0"))
