"""Read and copy only the data of a file, since databases preallocate large files with holes."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

CHUNK_BYTES = 1 << 20
END_OF_FILE = 1 << 63
WHOLE_FILE = range(END_OF_FILE)
_SMALL_FILE_BYTES = 1 << 16  # Reading such a file costs less than looking for its holes.


def iter_data_ranges(fd: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each range of a file that may hold something but zeros."""
    size = os.fstat(fd).st_size
    if size <= _SMALL_FILE_BYTES:
        yield 0, size
        return
    offset = 0
    while offset < size:
        try:
            start = os.lseek(fd, offset, os.SEEK_DATA)
            offset = os.lseek(fd, start, os.SEEK_HOLE)
        except OSError as error:
            if error.errno != errno.ENXIO:  # The file system cannot find holes.
                yield offset, size
            return
        yield start, offset


def copy_contents(source_fd: int, target_fd: int, spans: Iterable[range] = (WHOLE_FILE,)) -> None:
    """Copy a file's size and its data within `spans`. The target must have zeros at its holes."""
    os.truncate(target_fd, os.fstat(source_fd).st_size)
    data_ranges = list(iter_data_ranges(source_fd))
    copied_until = 0
    for span in sorted(spans, key=lambda span: span.start):
        for data_start, data_end in data_ranges:
            offset = max(data_start, span.start, copied_until)
            end = min(data_end, span.stop)
            while offset < end and (
                data := os.pread(source_fd, min(end - offset, CHUNK_BYTES), offset)
            ):
                offset += os.pwrite(target_fd, data, offset)
        copied_until = max(copied_until, span.stop)


def copy_file(source: str | Path, target: str | Path) -> None:
    """Copy a file's contents, and keep its holes."""
    with open(source, "rb", buffering=0) as original, open(target, "wb", buffering=0) as copy:
        copy_contents(original.fileno(), copy.fileno())


@contextmanager
def make_writable(path: Path) -> Iterator[None]:
    """Let a file's owner write to it for a while, even if the program has made it read-only."""
    mode = path.stat().st_mode
    if mode & stat.S_IWUSR:
        yield
        return
    path.chmod(mode | stat.S_IWUSR)
    try:
        yield
    finally:
        path.chmod(mode)
