"""Flip bits in a file of a node's data directory, or truncate it. This runs on the node's host.

A program can put links and mounts in its directory that lead to the user's files. Each entry is
therefore opened relative to its parent's descriptor, and is examined through its own descriptor.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from fnmatch import fnmatchcase
from itertools import compress, count
from random import Random
from typing import Any

from weaklink.harness.base.file_names import DATA_DIR

CHUNK_BYTES = 64 << 10
EXCERPT_BYTES = 16  # How much of the data that a truncation removes is recorded.
_ZEROS = bytes(CHUNK_BYTES)


def damage_file(
    node_dir: str, pattern: str, seed: int, bits: int, truncate: bool, is_fuse: bool = False
) -> dict[str, Any]:
    """Damage one file of a node that is down.

    Each nonzero byte of the matching files is equally likely to be hit, because databases
    preallocate files that consist mostly of zeros.

    Args:
        node_dir: The directory that contains the data directory.
        pattern: A glob for the file's name, or for its path in the data directory.
        seed: Determines the damage, given the files.
        bits: The number of bytes in which to flip one bit, if the file has that many.
        truncate: Whether to remove a byte and all later ones instead.
        is_fuse: Whether the data directory is Weaklink's own mount.

    Returns:
        The "file" and its former "size", the "offsets" of the damage, and the bytes there "before"
            and "after" it, in hexadecimal. Empty if no matching file has data.

    Raises:
        OSError: If a file cannot be read or written.
    """
    rng = Random(seed)
    total = 0
    with ExitStack() as chosen_file:
        for path, fd in _open_data_files(node_dir, is_fuse):
            if not (fnmatchcase(path, pattern) or fnmatchcase(os.path.basename(path), pattern)):
                continue
            weight = sum(nonzero for _, _, nonzero in _read_data_chunks(fd))
            total += weight
            if weight and rng.randrange(total) < weight:  # Weighted reservoir sampling.
                chosen_file.close()
                chosen = path, os.dup(fd), weight
                chosen_file.callback(os.close, chosen[1])
        if not total:
            return {}

        path, fd, weight = chosen
        ranks = rng.sample(range(weight), 1 if truncate else min(bits, weight))
        evidence = _apply_damage(fd, list(_locate_nonzero_bytes(fd, ranks)), truncate, rng)
        return {"file": os.fsencode(path).decode(errors="backslashreplace"), **evidence}


def _apply_damage(fd: int, offsets: Sequence[int], truncate: bool, rng: Random) -> dict[str, Any]:
    """Flip a bit at each offset, or truncate at the first one, and return the evidence."""

    def read_excerpt() -> bytes:
        return b"".join(os.pread(fd, EXCERPT_BYTES if truncate else 1, at) for at in offsets)

    size = os.fstat(fd).st_size
    before = read_excerpt()
    if truncate:
        os.ftruncate(fd, offsets[0])
    else:
        for offset, byte in zip(offsets, before, strict=True):
            os.pwrite(fd, bytes([byte ^ (1 << rng.randrange(8))]), offset)
    os.fsync(fd)
    return {"size": size, "offsets": offsets, "before": before.hex(), "after": read_excerpt().hex()}


def _read_data_chunks(fd: int) -> Iterator[tuple[int, bytes, int]]:
    """Yield `(offset, contents, number of nonzero bytes)` for the chunks of a file."""
    for offset in range(0, os.fstat(fd).st_size, CHUNK_BYTES):
        if (chunk := os.pread(fd, CHUNK_BYTES, offset)) != _ZEROS:
            yield offset, chunk, len(chunk) - chunk.count(0)


def _locate_nonzero_bytes(fd: int, ranks: Sequence[int]) -> Iterator[int]:
    """Yield the offset of the nth nonzero byte for each n in `ranks`, in ascending order."""
    seen = 0
    for start, chunk, nonzero in _read_data_chunks(fd):
        if wanted := sorted(rank - seen for rank in ranks if 0 <= rank - seen < nonzero):
            offsets = list(compress(count(start), chunk))  # Of the chunk's nonzero bytes.
            yield from (offsets[rank] for rank in wanted)
        seen += nonzero


def _open_data_files(node_dir: str, is_fuse: bool) -> Iterator[tuple[str, int]]:
    """Yield the relative path and a temporary descriptor of each file that may be damaged."""
    if sys.platform != "linux":
        raise OSError("damaging a program's files needs Linux")
    with (
        suppress(FileNotFoundError, NotADirectoryError),  # It is missing, or is a symbolic link.
        _open_entry(node_dir, os.O_DIRECTORY) as parent,
        _open_entry(DATA_DIR, os.O_DIRECTORY, parent) as root,
    ):
        if is_fuse or _read_mount_id(root) == _read_mount_id(parent):
            yield from _open_files_below(root, "")


def _open_files_below(directory: int, prefix: str) -> Iterator[tuple[str, int]]:
    mount_id = _read_mount_id(directory)
    for name in sorted(os.listdir(directory)):
        # O_PATH does not open the file itself, which for a device could have an effect.
        with suppress(PermissionError), _open_entry(name, os.O_PATH, directory) as entry:
            status = os.fstat(entry)
            if _read_mount_id(entry) != mount_id:
                continue
            if stat.S_ISDIR(status.st_mode):
                with _open_entry(".", os.O_DIRECTORY, entry) as child:
                    yield from _open_files_below(child, f"{prefix}{name}/")
            elif stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
                with open(f"/proc/self/fd/{entry}", "r+b", buffering=0) as file:
                    yield prefix + name, file.fileno()


@contextmanager
def _open_entry(name: str, flags: int, directory: int | None = None) -> Iterator[int]:
    fd = os.open(name, flags | os.O_NOFOLLOW, dir_fd=directory)
    try:
        yield fd
    finally:
        os.close(fd)


def _read_mount_id(fd: int) -> int:
    """Return the ID of a file's mount. Unlike the device number, it reveals a bind mount."""
    with open(f"/proc/self/fdinfo/{fd}", encoding="ascii") as fields:
        for line in fields:
            if line.startswith("mnt_id:"):
                return int(line.split()[1])
    raise OSError("the kernel does not report which mount a file belongs to")
