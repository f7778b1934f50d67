"""Find and copy SQLite databases while programs use them, without taking a lock.

Helper containers run this module too, so it uses no third-party library.
"""

from __future__ import annotations

import os
import shutil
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
        uses_timestamps: As `HostCapabilities.exposes_file_metadata`.
    """

    def __init__(
        self, roots: Sequence[str], excluded: Sequence[str], uses_timestamps: bool = True
    ) -> None:
        self._roots, self._excluded, self._uses_timestamps = roots, excluded, uses_timestamps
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
            files, children = [directory], []
        except OSError:
            return
        files[:] = [it for it in files if it not in self._other_files]
        for path in files:
            header = _read(path, len(_MAGIC))
            if header == _MAGIC:
                yield os.path.realpath(path)
            elif header.strip(b"\0"):  # A new database has no header until its first commit.
                self._other_files.add(path)
        for child in children:
            yield from self._search(child)

    def _list(self, directory: str) -> tuple[list[str], list[str]]:
        modified = os.stat(directory).st_ctime if self._uses_timestamps else None
        known, files, children = self._listings.get(directory, (None, [], []))
        if known is None or known != modified:
            is_settled = modified is not None and modified < time.time() - _TIMESTAMP_TICK_S
            with os.scandir(directory) as scan:
                entries = [it for it in scan if it.name not in _SKIPPED_DIRECTORIES]
            names = {it.name for it in entries}
            if directory not in self._roots and any(map(names.issuperset, _SKIP_MARKERS)):
                entries = []
            entries = [it for it in entries if it.path not in self._excluded]
            files = sorted(it.path for it in entries if it.is_file() and _may_be_database(it.name))
            children = sorted(it.path for it in entries if it.is_dir(follow_symlinks=False))
            self._listings[directory] = modified if is_settled else None, files, children
        return files, children


def find_written_databases(root: str, excluded: Collection[str], since: float) -> list[str]:
    """Return the databases that have changed `since` a time. Paths omit the prefix `root`."""
    found, pending = set[str](), ["/"]
    while pending:
        with suppress(OSError), os.scandir(root + pending.pop()) as entries:
            for entry in (it for it in entries if it.path.removeprefix(root) not in excluded):
                with suppress(OSError):
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(entry.path.removeprefix(root))
                    elif entry.is_file(follow_symlinks=False) and entry.stat().st_mtime > since:
                        if _read(path := entry.path.removesuffix("-wal"), len(_MAGIC)) == _MAGIC:
                            found.add(path.removeprefix(root))
    return sorted(found)


def _may_be_database(name: str) -> bool:
    return name != "__init__.py"  # Most are empty, and would be read in every search.


def read_version(path: str, uses_timestamps: bool) -> str:
    wal_index = _read(f"{path}-shm", _WAL_INDEX_BYTES)
    parts = _read(path, _HEADER_BYTES), _read(f"{path}-journal"), wal_index or _read(f"{path}-wal")
    numbers = [*map(zlib.crc32, parts)]
    for suffix in ("", "-wal"):
        with suppress(FileNotFoundError):
            status = os.stat(path + suffix)
            numbers += status.st_size, status.st_mtime_ns * uses_timestamps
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
