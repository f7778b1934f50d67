"""Record the files of an installation, and find those that have changed since."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from msgspec import Struct


class InstalledFile(Struct, frozen=True, array_like=True):
    """A file or a symbolic link as it was installed. `path` is relative to the installation."""

    path: str
    size: int
    modified_ns: int
    is_executable: bool
    digest: str


def list_installed_files(directory: Path) -> list[InstalledFile]:
    """Describe the files below `directory`, except for bytecode, which Python rewrites."""
    files = []
    for path in directory.rglob("*"):
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode) or path.parent.name == "__pycache__":
            continue
        file = InstalledFile(
            path=str(path.relative_to(directory)),
            size=status.st_size,
            modified_ns=status.st_mtime_ns,
            is_executable=bool(status.st_mode & stat.S_IXUSR),
            digest=_compute_digest(str(path)),
        )
        files.append(file)
    return files


def find_damaged_files(directory: Path, files: Iterable[InstalledFile]) -> list[str]:
    """Return the paths of the `files` that are missing or changed.

    A file is read only if its modification time differs, as it may after a CI cache is restored.
    """
    return [file.path for file in files if not _is_intact(f"{directory}/{file.path}", file)]


def _is_intact(path: str, file: InstalledFile) -> bool:
    try:
        status = os.lstat(path)
        if status.st_size != file.size:
            return False
        if file.is_executable and not status.st_mode & stat.S_IXUSR:
            return False
        return status.st_mtime_ns == file.modified_ns or _compute_digest(path) == file.digest
    except OSError:
        return False


def _compute_digest(path: str) -> str:
    if os.path.islink(path):
        return os.readlink(path)
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
