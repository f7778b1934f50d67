"""The copies with which the backend `syscalls` remembers what a node has synced.

They are in one directory, and are named by the inode numbers of their files, so that they follow
renames and links. Without that directory, all files count as synced. Next to a copy, there may be:

- `N.seen`: the tracker has seen the node change the file. Otherwise, something else has.
- `N.whole`: the file counts as synced as it is. The tracker sees a synchronous write only before it
  happens, and so copies the file later.
- `N.failed`: the file's size at its latest failed sync, and the checksums of the pages that such
  syncs have not stored, by offset.

The tracker may be killed at any time, so it replaces each of these in one step. It keeps a replaced
copy as `spare-N`, and makes the next one from that, by copying only what has changed since.
"""

from __future__ import annotations

import marshal
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from weaklink.harness.drivers.live.disks.sparse_files import (
    END_OF_FILE,
    WHOLE_FILE,
    copy_contents,
    copy_file,
    iter_data_ranges,
)

COPIES_DIR = "synced"  # In the node's directory.
SYNC_REQUEST_FILE = "request"  # Among the copies. The tracker syncs all files, and then deletes it.
SEEN = ".seen"
WHOLE = ".whole"
FAILED = ".failed"
PAGE_BYTES = 4096


class Capture(NamedTuple):
    """What a file's copy is to become when a sync completes. Later captures have higher numbers."""

    inode: int
    number: int
    path: Path


def list_files(directory: Path) -> dict[int, list[Path]]:
    """Return the paths of each regular file below a directory, by its inode number."""
    files: dict[int, list[Path]] = {}
    for parent, _, names in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            with suppress(FileNotFoundError):  # The program has just deleted it.
                if path.is_file() and not path.is_symlink():
                    files.setdefault(path.stat().st_ino, []).append(path)
    return files


class SyncedCopies:
    """The copies in `directory`. Only one process at a time may change them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._numbers = count(1)
        self._stored_numbers: dict[int, int] = {}  # Of the capture that each copy is.
        self._spare_numbers: dict[int, int] = {}
        # By inode and the number of a capture: where the file may differ from that capture.
        self._differences: dict[int, dict[int, list[range]]] = {}
        self._failed_sizes: dict[int, int] = {}
        self._failed_pages: dict[int, dict[int, int]] = {}
        for path in directory.glob(f"*{FAILED}"):
            inode = int(path.stem)
            self._failed_sizes[inode], self._failed_pages[inode] = marshal.loads(path.read_bytes())

    def locate(self, inode: int, suffix: str = "") -> Path:
        """Return the path of a file's copy, or with a suffix, of one of its marks."""
        return self.directory / f"{inode}{suffix}"

    def forget(self, inode: int) -> None:
        """Delete the copy and the marks of a file that no longer exists."""
        self._stored_numbers.pop(inode, None)
        self._spare_numbers.pop(inode, None)
        self._differences.pop(inode, None)
        self._locate_spare(inode).unlink(missing_ok=True)
        self._failed_sizes.pop(inode, None)
        self._failed_pages.pop(inode, None)
        for suffix in ("", SEEN, WHOLE, FAILED):
            self.locate(inode, suffix).unlink(missing_ok=True)

    def capture(
        self, fd: int, changes: Sequence[range] = (WHOLE_FILE,), span: range = WHOLE_FILE
    ) -> Capture:
        """Copy what a sync of a file's `span` covers now.

        `changes` must cover all that has changed since the previous capture of the file.
        """
        status = os.fstat(fd)
        number = next(self._numbers)
        capture = Capture(status.st_ino, number, self.directory / f"capture-{number}")
        differences = self._differences.setdefault(capture.inode, {})
        for spans in differences.values():
            spans.extend(changes)
        stale = self._start_from_spare(capture)
        with open(os.open(capture.path, os.O_RDWR | os.O_CREAT, 0o666), "r+b", buffering=0) as file:
            copy_contents(fd, file.fileno(), stale)
            kept = list(self._iter_unwritten_pages(capture.inode, file.fileno()))
            kept += filter(None, [range(span.start), range(span.stop, status.st_size)])
            if kept:
                self._restore_spans(capture.inode, file.fileno(), kept)
        differences[number] = [WHOLE_FILE] if kept else []
        return capture

    def store(self, capture: Capture) -> None:
        """Make a capture the copy of its file, unless a later one already is."""
        if self._is_outdated(capture) or self._has_only_failed_changes(capture):
            self.discard(capture)
            return
        inode = capture.inode
        if replaced_number := self._stored_numbers.get(inode):
            if spare_number := self._spare_numbers.get(inode):
                self._locate_spare(inode).unlink()
                del self._differences[inode][spare_number]
            self._locate_spare(inode).hardlink_to(self.locate(inode))
            self._spare_numbers[inode] = replaced_number
        self._stored_numbers[inode] = capture.number
        capture.path.replace(self.locate(inode))

    def discard(self, capture: Capture) -> None:
        """Delete a capture that will not be stored."""
        del self._differences[capture.inode][capture.number]
        capture.path.unlink()

    def store_file(self, fd: int, changes: Sequence[range] = (WHOLE_FILE,)) -> None:
        """Sync a file, once no synchronous write to it is in progress."""
        capture = self.capture(fd, changes)
        self.store(capture)
        self.locate(capture.inode, WHOLE).unlink(missing_ok=True)

    def find_changed_pages(self, capture: Capture) -> dict[int, int]:
        """Return the checksums of the pages that storing a capture would change, by offset."""
        if self._is_outdated(capture):
            return {}
        pages = {}
        with (
            capture.path.open("rb") as new,
            open(self._locate_or_empty(capture.inode), "rb") as old,
        ):
            for start, end in iter_data_ranges(new.fileno()):
                for offset in range(start - start % PAGE_BYTES, end, PAGE_BYTES):
                    page = _read_page(new.fileno(), offset)
                    if page != _read_page(old.fileno(), offset):
                        pages[offset] = crc32(page)
        return pages

    def add_failed_pages(self, capture: Capture, pages: dict[int, int]) -> None:
        """Keep later syncs from storing these results of `find_changed_pages`."""
        inode = capture.inode
        self._failed_sizes[inode] = capture.path.stat().st_size
        self._save_failed_pages(inode, self._failed_pages.get(inode, {}) | pages)

    def record_write(self, inode: int, span: range) -> None:
        """Let later syncs store the failed pages that are written again, even unchanged."""
        if pages := self._failed_pages.get(inode):
            untouched = {
                offset: checksum
                for offset, checksum in pages.items()
                if offset + PAGE_BYTES <= span.start or offset >= span.stop
            }
            if len(untouched) < len(pages):
                self._save_failed_pages(inode, untouched)

    def has_failed_pages(self, inode: int) -> bool:
        """Return whether a file may have data that no sync would store."""
        return bool(self._failed_pages.get(inode))

    def _locate_spare(self, inode: int) -> Path:
        return self.directory / f"spare-{inode}"

    def _start_from_spare(self, capture: Capture) -> list[range]:
        """Move a file's spare to a new capture, if that helps. Return the spans left to copy."""
        if capture.inode not in self._spare_numbers:
            return [WHOLE_FILE]
        spare = self._locate_spare(capture.inode)
        stale = self._differences[capture.inode].pop(self._spare_numbers.pop(capture.inode))
        if WHOLE_FILE in stale:  # The spare may have data where the file now has a hole.
            spare.unlink()
            return [WHOLE_FILE]
        return [*stale, range(spare.rename(capture.path).stat().st_size, END_OF_FILE)]

    def _is_outdated(self, capture: Capture) -> bool:
        return capture.number < self._stored_numbers.get(capture.inode, 0)

    def _has_only_failed_changes(self, capture: Capture) -> bool:
        """Return whether a file is unchanged since a failed sync, whose size is then not stored."""
        return (
            self.has_failed_pages(capture.inode)
            and capture.path.stat().st_size == self._failed_sizes[capture.inode]
            and not self.find_changed_pages(capture)
        )

    def _save_failed_pages(self, inode: int, pages: dict[int, int]) -> None:
        self._failed_pages[inode] = pages
        temporary = self.directory / "failed"
        temporary.write_bytes(marshal.dumps((self._failed_sizes[inode], pages)))
        temporary.replace(self.locate(inode, FAILED))

    def _iter_unwritten_pages(self, inode: int, fd: int) -> Iterator[range]:
        """Yield the failed pages that have not changed since, as by a truncation."""
        for offset, checksum in self._failed_pages.get(inode, {}).items():
            if crc32(_read_page(fd, offset)) == checksum:
                yield range(offset, offset + PAGE_BYTES)

    def _restore_spans(self, inode: int, fd: int, spans: list[range]) -> None:
        """Give parts of a capture the contents that they have in the file's copy."""
        size = os.fstat(fd).st_size
        with open(self._locate_or_empty(inode), "rb") as old:
            data_ranges = [*iter_data_ranges(fd), *iter_data_ranges(old.fileno())]
            for span in spans:
                for start, end in data_ranges:
                    first = max(start - start % PAGE_BYTES, span.start)
                    for offset in range(first, min(end, span.stop, size), PAGE_BYTES):
                        os.pwrite(fd, _read_page(old.fileno(), offset)[: size - offset], offset)

    def _locate_or_empty(self, inode: int) -> str | Path:
        copy = self.locate(inode)
        return copy if copy.exists() else os.devnull


def _read_page(fd: int, offset: int) -> bytes:
    return os.pread(fd, PAGE_BYTES, offset).ljust(PAGE_BYTES, b"\0")


def prepare_copies(directory: Path, data_dir: Path) -> None:
    """Bring the copies of a node that is down up to date, for a new tracker.

    What the node has not changed itself counts as synced, such as the files of its plan.
    """
    files = list_files(data_dir)
    if not directory.exists():
        staging_dir = directory.with_name(f"{directory.name}-new")
        staging_dir.mkdir(exist_ok=True)
        for inode, (path, *_) in files.items():
            copy_file(path, staging_dir / str(inode))
        staging_dir.rename(directory)
        return

    names = set(map(str, files))
    for entry in directory.iterdir():
        if entry.stem not in names and entry.name != SYNC_REQUEST_FILE:
            entry.unlink()
    copies = SyncedCopies(directory)
    for inode, (path, *_) in files.items():
        if copies.locate(inode, WHOLE).exists() or not copies.locate(inode, SEEN).exists():
            with path.open("rb") as file:
                copies.store_file(file.fileno())
