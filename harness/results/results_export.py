"""Copy the part of a results directory that a CI job should upload for `weaklink merge`."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import (
    ACCEPT_DIRECTORY,
    DATA_DIR,
    DISK_DIRECTORIES,
    VERIFY_DIRECTORY,
)
from weaklink.harness.base.log import log_warning
from weaklink.harness.results.campaign_stats import SESSION_ID_FILE, get_session_id
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.run_directory import (
    SHRUNK_PLAN_FILE,
    iter_shareable_files,
    safe_read_json,
    walk_files,
)

# actions/upload-artifact rejects the whole artifact for one of these characters (actions/toolkit,
# path-and-artifact-name-validation.ts). The surrogates stand for bytes that are not UTF-8.
_UNPORTABLE_CHARACTER = re.compile(r'[":<>|*?\\\r\n\udc80-\udcff]')


def export_results(results_dir: Path, destination: Path) -> int:
    """Copy the results to a new directory, and return the number of files.

    Links, the nodes' disks, files that may hold secrets, and the runs of earlier sessions and of
    `verify` are left out. Characters that a CI system rejects in a file name are percent-encoded.

    Raises:
        UserError: If there are no results, or `destination` is in use or cannot be written.
    """
    if not results_dir.is_dir():
        raise UserError(f"{results_dir}: no such directory", code=ErrorCode.RESULTS_UNREADABLE)
    if destination.resolve().is_relative_to(results_dir.resolve()):
        raise UserError(f"{destination}: choose a directory outside {results_dir}")
    count = 0
    try:
        if destination.exists() and any(destination.iterdir()):
            raise UserError(f"{destination}: the directory is not empty; choose a new one")
        for path in _select_files(results_dir):
            if not os.access(path, os.R_OK):  # A node chose the permissions.
                log_warning(f"{path} is not readable, and was left out")
                continue
            target = destination / _make_portable(path.relative_to(results_dir))
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, target)
            count += 1
    except OSError as error:
        raise UserError(
            f"{error.filename or destination}: cannot export the results: {error.strerror}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return count


def _select_files(results_dir: Path) -> Iterator[Path]:
    for entry in _list_entries(results_dir):
        if entry.name in (ACCEPT_DIRECTORY, VERIFY_DIRECTORY):
            continue
        for path in _list_entries(entry) if entry.is_dir() else [entry]:
            if path.is_file():
                yield path
            elif not RUN_DIRECTORY_NAME.fullmatch(path.name):
                yield from walk_files(path)
            elif not _is_cached(path):
                files = iter_shareable_files(path)
                yield from (file for file in files if not _is_on_disk(file.relative_to(path)))


def _list_entries(directory: Path) -> list[Path]:
    return sorted(path for path in directory.iterdir() if not path.is_symlink())


def _is_cached(run_dir: Path) -> bool:
    """Return whether the job that merges already has a run. This job may have shrunk an old one."""
    if get_session_id() and not (run_dir / SHRUNK_PLAN_FILE).exists():
        with suppress(UserError):
            return safe_read_json(run_dir / SESSION_ID_FILE, str) != get_session_id()
    return False


def _is_on_disk(path_in_run: Path) -> bool:
    """Return whether a file belongs to a node's disk, or to a copy of it such as `data.old`."""
    _, *in_node = path_in_run.parts
    return bool(in_node) and (in_node[0] in DISK_DIRECTORIES or in_node[0].startswith(DATA_DIR))


def _make_portable(path: Path) -> str:
    return _UNPORTABLE_CHARACTER.sub(lambda match: quote(os.fsencode(match[0])), str(path))
