"""Change files in a results directory that other processes read and write at the same time."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from weaklink.harness.results.file_ownership import check_run_link


@contextmanager
def exclusive_lock(directory: Path) -> Iterator[None]:
    """Hold an advisory lock on a directory, waiting for other processes to release it."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def update_symlink(link: Path, target: str) -> None:
    """Create or replace a symbolic link atomically. `target` is relative to the link's directory.

    Raises:
        ForeignFileError: If `link` exists and is not a link to a run.
    """
    check_run_link(link)
    temp_path = link.with_name(f".{link.name}.{os.getpid()}")
    temp_path.unlink(missing_ok=True)
    temp_path.symlink_to(target)
    os.replace(temp_path, link)


def write_atomic(path: Path, content: bytes | str) -> None:
    """Write a file with `open_atomic`."""
    if isinstance(content, str):
        content = content.encode("utf-8", "replace")
    with open_atomic(path) as file:
        file.write(content)


@contextmanager
def open_atomic(path: Path) -> Iterator[BinaryIO]:
    """Open a new file, which is renamed over `path` if the block ends normally.

    An existing symbolic link or hard link is replaced, and never written through.
    """
    temp_path = path.with_name(f".{path.name}.{os.getpid()}")
    temp_path.unlink(missing_ok=True)
    try:
        with temp_path.open("xb") as file:  # Exclusive creation never follows a link.
            yield file
        os.replace(temp_path, path)
    finally:
        temp_path.unlink(missing_ok=True)
