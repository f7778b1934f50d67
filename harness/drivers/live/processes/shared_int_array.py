"""Memory-mapped arrays of integers that processes share through a file (a "control file").

A process maps the file into its memory, so it can cheaply read values that other processes write.
The values survive a crash of the process.

Each slot is a little-endian signed 64-bit integer. `read_slots` and `write_slots` need only the
file's path, so the controller can call them on the file's host.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Sequence
from pathlib import Path

SLOT = struct.Struct("<q")


def read_slots(path: str, count: int) -> list[int]:
    """Return the first `count` 64-bit integers of a file, with zeros for any that are missing."""
    try:
        data = Path(path).read_bytes()
    except FileNotFoundError:
        data = b""
    data = data.ljust(count * SLOT.size, b"\0")
    return list(struct.unpack_from(f"<{count}q", data))


def write_slots(path: str, updates: Sequence[tuple[int, int]]) -> None:
    """Write `(index, value)` pairs to a file of 64-bit integers, creating it if necessary.

    The values are written in order, and each write is atomic.
    """
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        for index, value in updates:
            os.pwrite(fd, SLOT.pack(value), index * SLOT.size)
    finally:
        os.close(fd)


def map_slots(path: Path, count: int) -> memoryview:
    """Memory-map a file as `count` 64-bit integers, creating it with zeros if necessary."""
    size = count * SLOT.size
    fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o644)
    try:
        if os.fstat(fd).st_size < size:
            os.ftruncate(fd, size)
        return memoryview(mmap.mmap(fd, size)).cast("q")
    finally:
        os.close(fd)
