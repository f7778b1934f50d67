"""Files of a node, as the controller asks for them through `Host.call`: plain data in and out."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.crash_report import SEARCHED_BYTES, find_fatal_error
from weaklink.harness.base.errors import truncate_middle

TAIL_BYTES = 64 << 10  # bytes of a log that are read for its last lines
READ_CHUNK_BYTES = 256 << 10  # bytes of a file that are read at a time


def read_tail(path: str, max_lines: int = 8) -> str:
    """The last lines of a file, as a message shows them; long ones are shortened."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - TAIL_BYTES))
            lines = file.read(TAIL_BYTES).decode(errors="replace").splitlines()[-max_lines:]
    except OSError as error:
        return f"(cannot be read: {error.strerror})"
    return "\n  ".join(["", *map(truncate_middle, lines)]) if lines else "(empty)"


def inspect_log(path: str, start: int = 0) -> tuple[str, str, int]:
    """Return a log's last lines, the fatal error reported after byte `start`, and its size."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(start if start <= size else 0, size - SEARCHED_BYTES))
            text = file.read(SEARCHED_BYTES).decode(errors="replace")
    except OSError:
        text, size = "", 0
    return read_tail(path), find_fatal_error(text), size


def make_directory(directory: str) -> None:
    """Make a folder, with its parents where they are missing."""
    Path(directory).mkdir(parents=True, exist_ok=True)


def remove_directory(directory: str) -> int:
    """Take a folder away with all that is in it; how many files that were."""
    count = sum(len(files) for _, _, files in os.walk(directory))
    shutil.rmtree(directory, ignore_errors=True)
    return count


def move_contents(source: str, target: str) -> None:
    """Move all that is in a folder to another one, where nothing else is then; both are there."""
    if os.path.islink(source):  # the files behind it are not the run's
        raise OSError(errno.ELOOP, "a symbolic link is not followed here", source)
    remove_directory(target)
    make_directory(source)
    make_directory(target)
    for entry in os.listdir(source):
        shutil.move(os.path.join(source, entry), target)


def write_private(path: str, data: bytes) -> None:
    """Write these bytes to a file that only this user can read, since it may hold a password. Its
    folder is created if it is missing."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(data)


def write_inside(directory: str, name: str, data: bytes) -> None:
    """Write the file `name` below `directory`, as `write_private` does.

    Raises:
        PermissionError: If `..`, an absolute path or a symbolic link leads out of `directory`.
    """
    path = Path(directory, name)
    if path.name == ".." or not path.parent.resolve().is_relative_to(Path(directory).resolve()):
        raise PermissionError(errno.EACCES, f"the file would be outside {directory}", name)
    write_private(str(path), data)


def read_file(path: str) -> bytes:
    """The contents of a file; empty where there is none."""
    try:
        return Path(path).read_bytes()
    except FileNotFoundError:
        return b""


def list_files(directory: str, *patterns: str) -> list[tuple[str, int]]:
    """The files below a folder that match these patterns: the path from there, and the size."""
    paths = sorted(path for pattern in patterns for path in Path(directory).glob(pattern))
    return [(str(path.relative_to(directory)), path.stat().st_size) for path in paths]


def read_chunk(path: str, start: int) -> bytes:
    """What a file has from a byte on, up to PART bytes."""
    with open(path, "rb") as file:
        file.seek(start)
        return file.read(READ_CHUNK_BYTES)


def read_appended(path: str, start: int | None) -> tuple[int, bytes]:
    """Where a log ends now, and what it has from a byte on; nothing for None. One that was emptied
    is read from its beginning."""
    size = os.path.getsize(path)
    if start is None or start == size:
        return size, b""
    start = 0 if size < start else start
    chunk = read_chunk(path, start)
    return start + len(chunk), chunk


def stat_files(directory: str, with_metadata: bool) -> dict[str, list[int]]:
    """The files below a folder by their paths from there, each with its inode, time of change and
    size. Unless it `with_metadata` the first two are 0."""
    stats = {}
    for parent, _, names in os.walk(directory):
        for path in (os.path.join(parent, name) for name in names):
            with suppress(OSError):  # it is gone again
                status = os.lstat(path)
                metadata = [status.st_ino, status.st_mtime_ns] if with_metadata else [0, 0]
                stats[path[len(directory) + 1 :]] = [*metadata, status.st_size]
    return dict(sorted(stats.items()))


def remove_if_empty(path: str) -> None:
    """Take a file away in which nothing was ever written."""
    file = Path(path)
    if file.exists() and not file.stat().st_size:
        file.unlink()
