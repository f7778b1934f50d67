"""Find and copy SQLite databases while programs use them, without taking a lock.

Helper containers run this module too, so it uses no third-party library.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
import time
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

FILE_SUFFIXES = ("", "-journal", "-wal")
_MAGIC = b"SQLite format 3\0"
_HEADER_BYTES = 100  # They include the change counter.
_WAL_INDEX_BYTES = 48  # They include the checksum of the last commit.
_COPY_ATTEMPTS = 5
_SKIPPED_DIRECTORIES = frozenset({".git", "node_modules", "__pycache__", "site-packages"})
# The entries of virtual environments, caches, Weaklink's results, and the nodes of other runs.
_SKIP_MARKERS = (
    {"pyvenv.cfg"},
    {"conda-meta"},
    {"CACHEDIR.TAG"},
    {"current", "latest"},
    {"node.log", "command"},
)
_TIMESTAMP_TICK_S = 1.0  # A directory that is younger can change without a new timestamp.


class SqliteFinder:
    """Searches directories repeatedly, and reads the header of each file once.

    Args:
        roots: The directories or files to search.
        excluded: Directories below them to skip.
        uses_timestamps: Whether the files' timestamps may be used to detect changes.
    """

    def __init__(
        self, roots: Sequence[str], excluded: Sequence[str], uses_timestamps: bool = True
    ) -> None:
        self._roots = roots
        self._excluded = excluded
        self._uses_timestamps = uses_timestamps
        self._listings: dict[str, tuple[float | None, list[str], list[str]]] = {}
        self._other_files: set[str] = set()

    def find_versions(self) -> dict[str, str]:
        """Return the path of each database, with a text that every commit changes."""
        found = (path for root in self._roots for path in self._search(root))
        return {path: read_version(path, self._uses_timestamps) for path in found}

    def _search(self, directory: str) -> Iterator[str]:
        try:
            files, children = self._list(directory)
        except NotADirectoryError:
            files = [directory]
            children = []
        except OSError:
            return
        files[:] = [path for path in files if path not in self._other_files]
        for path in files:
            header = _read(path, len(_MAGIC))
            if header == _MAGIC:
                yield os.path.realpath(path)
            elif header.strip(b"\0"):  # A new database has no header until its first commit.
                self._other_files.add(path)
        for child in children:
            yield from self._search(child)

    def _list(self, directory: str) -> tuple[list[str], list[str]]:
        """Return a directory's possible databases and its subdirectories, cached if unchanged."""
        modified = os.stat(directory).st_ctime if self._uses_timestamps else None
        known, files, children = self._listings.get(directory, (None, [], []))
        if known is None or known != modified:
            is_settled = modified is not None and modified < time.time() - _TIMESTAMP_TICK_S
            with os.scandir(directory) as scan:
                entries = [entry for entry in scan if entry.name not in _SKIPPED_DIRECTORIES]
            names = {entry.name for entry in entries}
            if directory not in self._roots and any(map(names.issuperset, _SKIP_MARKERS)):
                entries = []
            entries = [entry for entry in entries if entry.path not in self._excluded]
            files = sorted(
                entry.path for entry in entries if entry.is_file() and _may_be_database(entry.name)
            )
            children = sorted(
                entry.path for entry in entries if entry.is_dir(follow_symlinks=False)
            )
            self._listings[directory] = modified if is_settled else None, files, children
        return files, children


def find_written_databases(root: str, excluded: Collection[str], since: float) -> list[str]:
    """Return the databases that have changed `since` a time. Paths omit the prefix `root`."""
    written = list_written_files(f"{root}/", {root + path for path in excluded}, since)
    paths = {path.removesuffix("-wal") for path in written}
    return sorted(path.removeprefix(root) for path in paths if _read(path, len(_MAGIC)) == _MAGIC)


def list_written_files(root: str, excluded: Collection[str], since: float) -> Iterator[str]:
    """Yield the regular files at or below `root` that have changed `since` a time."""
    pending = [root]
    while pending:
        with suppress(OSError):
            status = os.lstat(path := pending.pop())
            if stat.S_ISDIR(status.st_mode):
                children = (os.path.join(path, name) for name in os.listdir(path))
                pending += (child for child in children if child not in excluded)
            elif stat.S_ISREG(status.st_mode) and status.st_mtime > since:
                yield path


def is_database_file(path: str) -> bool:
    """Return whether a file is a database, or its journal, WAL or WAL index."""
    database = re.sub("-(journal|wal|shm)$", "", path)
    return os.path.isfile(database) and _read(database, len(_MAGIC)) == _MAGIC


def _may_be_database(name: str) -> bool:
    return name != "__init__.py"  # Most are empty, and would be read in every search.


def read_version(path: str, uses_timestamps: bool) -> str:
    """Return a fingerprint of a database's files, by which a later call detects changes."""
    wal_index = _read(f"{path}-shm", _WAL_INDEX_BYTES)
    parts = _read(path, _HEADER_BYTES), _read(f"{path}-journal"), wal_index or _read(f"{path}-wal")
    numbers = list(map(zlib.crc32, parts))
    for suffix in ("", "-wal"):
        with suppress(FileNotFoundError):
            status = os.stat(path + suffix)
            numbers.append(status.st_size)
            numbers.append(status.st_mtime_ns if uses_timestamps else 0)
    return str(numbers)


def copy_database(path: str, target: str, uses_timestamps: bool = True) -> None:
    """Copy a database with its journal or WAL, as a crash would leave them. Raises OSError."""
    for _ in range(_COPY_ATTEMPTS):
        version = read_version(path, uses_timestamps)
        for suffix in FILE_SUFFIXES:
            with open(target + suffix, "wb") as copy:
                with suppress(FileNotFoundError), open(path + suffix, "rb") as original:
                    shutil.copyfileobj(original, copy)
        if read_version(path, uses_timestamps) == version:
            return
    raise OSError(f"{os.path.basename(path)} changed during every attempt to copy it")


def _read(path: str, size: int = -1) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read(size)
    except (FileNotFoundError, PermissionError):
        return b""
