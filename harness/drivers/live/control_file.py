"""A control file: a few 64-bit numbers that a process maps into its memory, so that it reads them
at no cost while others write them, and that outlive it however it ends.

The words are little-endian, 8 bytes each. Whoever reads or writes them from outside needs no more
than the file's path (`words`, `set_words`): that is done on the host where the file is.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Sequence
from pathlib import Path

WORD = struct.Struct("<q")


def words(path: str, count: int) -> list[int]:
    """The first `count` words of a control file; nothing but zeros where there is none."""
    try:
        data = Path(path).read_bytes()
    except FileNotFoundError:
        data = b""
    data = data.ljust(count * WORD.size, b"\0")
    return list(struct.unpack_from(f"<{count}q", data))


def set_words(path: str, values: Sequence[tuple[int, int]]) -> None:
    """Write these (place, value) pairs one after another, each atomically; the file is created if
    it is missing."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        for place, value in values:
            os.pwrite(fd, WORD.pack(value), place * WORD.size)
    finally:
        os.close(fd)


def mapped(path: Path, count: int) -> memoryview:
    """The words of a control file in this process's memory, to be read and written by place; the
    file is made, of zeros, where there is none."""
    size = count * WORD.size
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        if os.fstat(fd).st_size < size:
            os.ftruncate(fd, size)
        return memoryview(mmap.mmap(fd, size)).cast("q")
    finally:
        os.close(fd)
