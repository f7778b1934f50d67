"""Files of a node, as the controller asks for them through `Host.call`: plain data in and out."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.crash_report import SEARCHED_BYTES, find_fatal_error
from weaklink.harness.base.errors import shortened

LAST = 64 << 10  # bytes of a log that are read for its last lines
PART = 256 << 10  # bytes of a file that are read at a time


def tail(path: str, count: int = 8) -> str:
    """The last lines of a file, as a message shows them; long ones are shortened."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - LAST))
            lines = file.read(LAST).decode(errors="replace").splitlines()[-count:]
    except OSError as error:
        return f"(cannot be read: {error.strerror})"
    return "\n  ".join(["", *map(shortened, lines)]) if lines else "(empty)"


def inspect_log(path: str, start: int = 0) -> tuple[str, str, int]:
    """Return a log's last lines, the fatal error reported after byte `start`, and its size."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(start if start <= size else 0, size - SEARCHED_BYTES))
            text = file.read(SEARCHED_BYTES).decode(errors="replace")
    except OSError:
        text, size = "", 0
    return tail(path), find_fatal_error(text), size


def make(folder: str) -> None:
    """Make a folder, with its parents where they are missing."""
    Path(folder).mkdir(parents=True, exist_ok=True)


def remove(folder: str) -> int:
    """Take a folder away with all that is in it; how many files that were."""
    count = sum(len(files) for _, _, files in os.walk(folder))
    shutil.rmtree(folder, ignore_errors=True)
    return count


def move(folder: str, to: str) -> None:
    """Move all that is in a folder to another one, where nothing else is then; both are there."""
    if os.path.islink(folder):  # the files behind it are not the run's
        raise OSError(errno.ELOOP, "a symbolic link is not followed here", folder)
    remove(to)
    make(folder)
    make(to)
    for entry in os.listdir(folder):
        shutil.move(os.path.join(folder, entry), to)


def write(path: str, data: bytes) -> None:
    """Write these bytes to a file that only this user can read, since it may hold a password. Its
    folder is created if it is missing."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(data)


def write_inside(directory: str, name: str, data: bytes) -> None:
    """Write the file `name` below `directory`, as `write` does.

    Raises:
        PermissionError: If `..`, an absolute path or a symbolic link leads out of `directory`.
    """
    path = Path(directory, name)
    if path.name == ".." or not path.parent.resolve().is_relative_to(Path(directory).resolve()):
        raise PermissionError(errno.EACCES, f"the file would be outside {directory}", name)
    write(str(path), data)


def read(path: str) -> bytes:
    """The contents of a file; empty where there is none."""
    try:
        return Path(path).read_bytes()
    except FileNotFoundError:
        return b""


def logs(folder: str, *patterns: str) -> list[tuple[str, int]]:
    """The files below a folder that match these patterns: the path from there, and the size."""
    paths = sorted(path for pattern in patterns for path in Path(folder).glob(pattern))
    return [(str(path.relative_to(folder)), path.stat().st_size) for path in paths]


def part(path: str, start: int) -> bytes:
    """What a file has from a byte on, up to PART bytes."""
    with open(path, "rb") as file:
        file.seek(start)
        return file.read(PART)


def grown(path: str, start: int | None) -> tuple[int, bytes]:
    """Where a log ends now, and what it has from a byte on; nothing for None. One that was emptied
    is read from its beginning."""
    size = os.path.getsize(path)
    if start is None or start == size:
        return size, b""
    start = 0 if size < start else start
    more = part(path, start)
    return start + len(more), more


def marks(folder: str, is_exact: bool) -> dict[str, list[int]]:
    """The files below a folder by their paths from there, each with its inode, time of change and
    size. Unless it `is_exact` the first two are 0."""
    found = {}
    for above, _, names in os.walk(folder):
        for path in (os.path.join(above, name) for name in names):
            with suppress(OSError):  # it is gone again
                status = os.lstat(path)
                exact = [status.st_ino, status.st_mtime_ns] if is_exact else [0, 0]
                found[path[len(folder) + 1 :]] = [*exact, status.st_size]
    return dict(sorted(found.items()))


def drop_empty(path: str) -> None:
    """Take a file away in which nothing was ever written."""
    file = Path(path)
    if file.exists() and not file.stat().st_size:
        file.unlink()
