"""A control file: a few 64-bit numbers that a process maps into its memory, so that it reads them
at no cost while others write them, and that outlive it however it ends.

The words are little-endian, 8 bytes each. Whoever reads or writes them from outside needs no more
than the file's path (`read_slots`, `write_slots`): that is done on the host where the file is.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Sequence
from pathlib import Path

SLOT = struct.Struct("<q")


def read_slots(path: str, count: int) -> list[int]:
    """The first `count` words of a control file; nothing but zeros where there is none."""
    try:
        data = Path(path).read_bytes()
    except FileNotFoundError:
        data = b""
    data = data.ljust(count * SLOT.size, b"\0")
    return list(struct.unpack_from(f"<{count}q", data))


def write_slots(path: str, updates: Sequence[tuple[int, int]]) -> None:
    """Write these (place, value) pairs one after another, each atomically; the file is created if
    it is missing."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        for index, value in updates:
            os.pwrite(fd, SLOT.pack(value), index * SLOT.size)
    finally:
        os.close(fd)


def map_slots(path: Path, count: int) -> memoryview:
    """The words of a control file in this process's memory, to be read and written by place; the
    file is made, of zeros, where there is none."""
    size = count * SLOT.size
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        if os.fstat(fd).st_size < size:
            os.ftruncate(fd, size)
        return memoryview(mmap.mmap(fd, size)).cast("q")
    finally:
        os.close(fd)
