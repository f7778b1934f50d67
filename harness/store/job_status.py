"""Record whether the results in a directory belong to the current job, and are complete.

Nothing can be written when a command is killed or skipped. A command therefore creates a marker
first and deletes it when it finishes, and saved results are stamped with their workflow run.
Write errors are ignored here, because saving the runs reports them.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path

from msgspec import Struct
from msgspec.json import encode

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import UNFINISHED_SUFFIX
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.store.campaign_stats import (
    TALLIES_DIRECTORY,
    AwareDatetime,
    list_current_tallies,
)
from weaklink.harness.store.run_directory import safe_read_json, write_atomic

_STAMP_FILE = "weaklink-workflow-run"


class _CommandMarker(Struct, frozen=True):
    command: str
    started: AwareDatetime
    workflow_run: str


class JobStatus(Struct, frozen=True):
    """What the current job has done: a workflow run in GitHub Actions, or else the last command.

    Attributes:
        has_results: Whether the latest session has runs of this job.
        unfinished: The names of its commands that have not ended with a verdict.
    """

    has_results: bool
    unfinished: tuple[str, ...]

    @property
    def is_complete(self) -> bool:
        """Whether the latest session may be presented as the job's result."""
        return self.has_results and not self.unfinished

    @property
    def notes(self) -> list[str]:
        """Sentences that explain why the job is not complete."""
        notes = [describe_unfinished_command(command) for command in self.unfinished]
        if not self.has_results:
            notes.append("This job completed no run. Any saved results are from earlier jobs.")
        return notes


def describe_unfinished_command(command: str) -> str:
    """Explain that a command, such as "chaos", has not ended with a verdict."""
    return f"The {command} command had an error, was stopped, or is still running. See its output."


def load_job_status(results_dir: Path, last_run_end: datetime | None) -> JobStatus:
    """Return the status of the current job. `last_run_end` is None if no run is saved."""
    markers = list(_load_markers(results_dir).values())
    workflow_run = _get_workflow_run()
    if workflow_run:
        markers = [marker for marker in markers if marker.workflow_run == workflow_run]
    if last_run_end is None:
        has_results = False
    elif workflow_run:
        has_results = _load_stamp(results_dir) == workflow_run
    else:
        has_results = not markers or any(marker.started <= last_run_end for marker in markers)
    return JobStatus(has_results, tuple(sorted({marker.command for marker in markers})))


def stamp_workflow_run(results_dir: Path) -> None:
    """Record that the current workflow run, if there is one, has saved results."""
    if workflow_run := _get_workflow_run():
        _save(results_dir, results_dir / TALLIES_DIRECTORY / _STAMP_FILE, workflow_run)


@contextmanager
def mark_unfinished(results_dir: Path, command: str) -> Iterator[None]:
    """Mark a command as unfinished until the block ends normally, and forget earlier jobs."""
    if _has_newer_format(results_dir):  # This version neither changes nor publishes such results.
        yield
        return
    workflow_run = _get_workflow_run()
    for earlier_path, earlier in _load_markers(results_dir).items():
        if not workflow_run or earlier.workflow_run != workflow_run:
            _delete(earlier_path, [])
    path = results_dir / TALLIES_DIRECTORY / f"{os.urandom(6).hex()}{UNFINISHED_SUFFIX}"
    new_directories = [parent for parent in path.parents if not os.path.lexists(parent)]
    _save(results_dir, path, _CommandMarker(command, datetime.now().astimezone(), workflow_run))
    try:
        yield
    except BaseException:
        # A mistyped command should not leave a results directory that has nothing but its marker.
        with suppress(OSError):
            is_empty = all(entry in (path, path.parent) for entry in results_dir.rglob("*"))
            if is_empty and not workflow_run:
                _delete(path, new_directories)
        raise
    _delete(path, new_directories)


def _has_newer_format(results_dir: Path) -> bool:
    with suppress(OSError):
        try:
            list_current_tallies(results_dir)
        except UserError:
            return True
    return False


def _get_workflow_run() -> str:
    if run_id := os.environ.get("GITHUB_RUN_ID"):
        return f"{run_id}-{os.environ.get('GITHUB_RUN_ATTEMPT', '1')}"
    return ""


def _load_stamp(results_dir: Path) -> str:
    try:
        return safe_read_json(results_dir / TALLIES_DIRECTORY / _STAMP_FILE, str)
    except UserError:
        return ""


def _load_markers(results_dir: Path) -> dict[Path, _CommandMarker]:
    markers = {}
    with suppress(OSError):
        for path in (results_dir / TALLIES_DIRECTORY).glob(f"*{UNFINISHED_SUFFIX}"):
            with suppress(UserError):
                ensure_inside(results_dir, path)
                markers[path] = safe_read_json(path, _CommandMarker)
    return markers


def _save(results_dir: Path, path: Path, content: object) -> None:
    with suppress(OSError, UserError):
        ensure_inside(results_dir, path)
        path.parent.mkdir(parents=True, exist_ok=True)
        write_atomic(path, encode(content))


def _delete(marker: Path, directories: list[Path]) -> None:
    """Delete a marker, and then each of `directories` until one is not empty."""
    with suppress(OSError):
        marker.unlink()
        for directory in directories:
            directory.rmdir()
