"""File operations that the controller runs on a node's host through `Host.call`.

Their arguments and results are plain data, so that they can be sent to a remote host.
"""

from __future__ import annotations

import errno
import os
import shutil
from collections.abc import Collection, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from weaklink.harness.base.crash_log_parser import (
    SEARCHED_BYTES,
    find_crash_stack,
    find_fatal_error,
    find_go_signal,
    select_log_tail,
    skip_stack_dumps,
)
from weaklink.harness.base.errors import truncate_middle

READ_CHUNK_BYTES = 256 << 10


def read_tail(path: str, max_lines: int = 8) -> str:
    """Return the last lines of a file, indented and truncated for use in an error message."""
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - SEARCHED_BYTES))
            text = file.read(SEARCHED_BYTES).decode(errors="replace")
    except OSError as error:
        return f"(cannot be read: {error.strerror})"
    lines = select_log_tail(skip_stack_dumps(text).splitlines(), max_lines)
    return "\n  ".join(["", *map(truncate_middle, lines)]) if lines else "(empty)"


def inspect_log(path: str, start: int = 0) -> tuple[str, str, int]:
    """Read the end of a log, and look for a fatal error message after byte `start`.

    Returns:
        The log's last lines, the fatal error ("" if there is none), and the log's size in bytes.
    """
    text, size = _read_log_end(path, start)
    return read_tail(path), find_fatal_error(text), size


def read_crash_stack(path: str, start: int) -> str:
    """Return the stack trace that ends a log after byte `start`, or ""."""
    text, _ = _read_log_end(path, start)
    return find_crash_stack(text)


def find_logged_signal(path: str, start: int) -> str:
    """Return the name of the fatal signal that a log reports after byte `start`, or ""."""
    text, _ = _read_log_end(path, start)
    return find_go_signal(text)


def _read_log_end(path: str, start: int) -> tuple[str, int]:
    try:
        with open(path, "rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(start if start <= size else 0, size - SEARCHED_BYTES))
            text = file.read(SEARCHED_BYTES).decode(errors="replace")
    except OSError:
        return "", 0
    return skip_stack_dumps(text), size


def make_directory(directory: str) -> None:
    """Create a directory and any missing parents."""
    Path(directory).mkdir(parents=True, exist_ok=True)


def is_empty(directory: str, ignored: Collection[str] = ()) -> bool:
    """Return whether a directory has no entries, apart from those that `ignored` names."""
    return all(name in ignored for name in os.listdir(directory))


def find_stored_file(directory: str, ignored: Sequence[str] = (), min_size: int = 1) -> str:
    """Return the relative path of a regular file of at least `min_size`, or "" if a tree has none.

    `ignored` has the relative paths of files and directories to skip, or globs for them.
    """
    pending = [""]
    while pending:
        parent = pending.pop()
        with suppress(OSError), os.scandir(os.path.join(directory, parent)) as entries:
            for entry in sorted(entries, key=lambda entry: entry.name):
                path = os.path.join(parent, entry.name)
                if entry.is_symlink() or any(fnmatch(path, pattern) for pattern in ignored):
                    continue
                if entry.is_dir():
                    pending.append(path)
                elif entry.stat().st_size >= min_size:
                    return path
    return ""


def remove_directory(directory: str) -> int:
    """Delete a directory tree, and return how many files it contained."""
    count = sum(len(files) for _, _, files in os.walk(directory))
    shutil.rmtree(directory, ignore_errors=True)
    return count


def move_contents(source: str, target: str) -> None:
    """Replace the contents of `target` with those of `source`, leaving `source` empty.

    Both directories are created if they are missing.
    """
    if os.path.islink(source):  # It may point to files outside the run.
        raise OSError(errno.ELOOP, "refusing to follow a symbolic link", source)
    remove_directory(target)
    make_directory(source)
    make_directory(target)
    for entry in os.listdir(source):
        shutil.move(os.path.join(source, entry), target)


def write_private(path: str, data: bytes) -> None:
    """Write a file that only this user can read, since it may contain a password.

    Missing parent directories are created.
    """
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).unlink(missing_ok=True)
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(data)


def append_chunk(path: str, data: bytes) -> None:
    """Append data to a file, which is created if it is missing."""
    with open(path, "ab") as file:
        file.write(data)


def write_inside(directory: str, name: str, data: bytes) -> None:
    """Write the file `name` under `directory`, readable only by this user.

    Raises:
        PermissionError: If `..`, an absolute path or a symbolic link leads out of `directory`.
    """
    write_private(str(_locate_inside(directory, name)), data)


def link_inside(directory: str, name: str, target: str) -> None:
    """Make `name` under `directory` a relative link to `target`. Raises like `write_inside`."""
    path = _locate_inside(directory, name)
    path.parent.mkdir(parents=True, exist_ok=True)
    relative_target = os.path.relpath(target, path.parent)
    if not (path.is_symlink() and os.readlink(path) == relative_target):
        path.unlink(missing_ok=True)
        path.symlink_to(relative_target)


def _locate_inside(directory: str, name: str) -> Path:
    path = Path(directory, name)
    if path.name == ".." or not path.parent.resolve().is_relative_to(Path(directory).resolve()):
        raise PermissionError(errno.EACCES, f"the file would be outside {directory}", name)
    return path


def read_file(path: str) -> bytes:
    """Return the contents of a file, or b"" if it does not exist."""
    try:
        return Path(path).read_bytes()
    except FileNotFoundError:
        return b""


def list_files(directory: str, *patterns: str) -> list[tuple[str, int]]:
    """Return the relative path and size of each file in `directory` that matches a glob pattern."""
    paths = sorted(path for pattern in patterns for path in Path(directory).glob(pattern))
    return [(str(path.relative_to(directory)), path.stat().st_size) for path in paths]


def read_chunk(path: str, start: int) -> bytes:
    """Read up to READ_CHUNK_BYTES of a file, beginning at offset `start`."""
    with open(path, "rb") as file:
        file.seek(start)
        return file.read(READ_CHUNK_BYTES)


def read_appended(path: str, start: int | None) -> tuple[int, bytes]:
    """Read a chunk of a log from offset `start`, and return the next offset and the data.

    If `start` is None, return the log's size and no data. A log that has shrunk below `start` is
    read from its beginning.
    """
    size = os.path.getsize(path)
    if start is None or start == size:
        return size, b""
    start = 0 if size < start else start
    chunk = read_chunk(path, start)
    return start + len(chunk), chunk


def stat_files(directory: str) -> dict[str, list[int]]:
    """Return `[inode, mtime_ns, size]` for each file under `directory`, keyed by relative path."""
    stats = {}
    for parent, _, names in os.walk(directory):
        for path in (os.path.join(parent, name) for name in names):
            with suppress(OSError):  # The file has just been deleted.
                status = os.lstat(path)
                stats[path[len(directory) + 1 :]] = [
                    status.st_ino,
                    status.st_mtime_ns,
                    status.st_size,
                ]
    return dict(sorted(stats.items()))


def count_packets(pid: int) -> int:
    """Return how many packets have entered and left the network of a process, or 0 if unknown."""
    total = 0
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/net/dev").read_text().splitlines():
            device, separator, counters = line.partition(":")
            if separator and device.strip() != "lo":
                fields = counters.split()
                total += int(fields[1]) + int(fields[9])  # Received, and sent.
    return total


def remove_if_empty(path: str) -> None:
    """Delete a file if it exists and is empty."""
    file = Path(path)
    if file.exists() and not file.stat().st_size:
        file.unlink()
