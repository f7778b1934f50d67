"""Record whether the results in a directory belong to the current job, and are complete.

Nothing can be written when a command is killed or skipped. A command therefore creates a marker
first and deletes it when it finishes, and saved results are stamped with their workflow run.
A shard leaves a record when it finishes, and a merge records the jobs that it expected.
Only a session ID shows that results are current, since a cache restores all these files.
A command that cannot save something continues, and leaves a record that needs no free space.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import Annotated, TypeVar

from msgspec import Meta, Struct
from msgspec.json import encode
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, combine_exit_codes
from weaklink.harness.base.file_names import UNFINISHED_SUFFIX
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.campaign_stats import (
    SESSION_ID_FILE,
    TALLIES_DIRECTORY,
    AwareDatetime,
    get_session_id,
    list_readable_tallies,
)
from weaklink.harness.results.run_directory import safe_read_json
from weaklink.harness.results.triage import SessionSummary

T = TypeVar("T")

SESSION_ID_ADVICE = (
    "Set WEAKLINK_SESSION in every job to an ID of this CI run, such as its pipeline number."
)

_STAMP_FILE = "weaklink-workflow-run"
_MERGE_FILE = "weaklink-merged-jobs"
_SHARD_SUFFIX = ".shard"
_EXIT_SUFFIX = ".exit"
_UNSAVED_SUFFIX = ".weaklink-unsaved"
_MAX_NAMED_SHARDS = 20
_UNSAVED_PROBLEM = "could not save all its results. Its disk may be full; see its output"


class _CommandMarker(Struct, frozen=True):
    command: str
    started: AwareDatetime
    workflow_run: str


class ShardedCommand(Struct, frozen=True, order=True):
    """What all shards of one command have in common.

    Attributes:
        label: The command for people, such as "chaos store.yaml".
        digest: A hash of the arguments that select its runs, which may contain secrets.
        shard_count: The N of `--shard K/N`.
    """

    label: str
    digest: str
    shard_count: Annotated[int, Meta(ge=1)]


class _ShardRecord(Struct, frozen=True):
    command: ShardedCommand
    number: int
    started: AwareDatetime
    session_id: str


class _ExitRecord(Struct, frozen=True):
    exit_code: int
    session_id: str


class MergedJob(Struct, frozen=True):
    """A job that a merge expected.

    Attributes:
        runs: The number of its runs in the latest session.
        problem: Why it is incomplete, as the end of a sentence that starts with its name, or "".
        exit_code: The combined exit code of its commands, or 1 if the CI system says it failed.
    """

    name: str
    runs: int = 0
    problem: str = ""
    exit_code: int = EXIT_OK


class _MergeRecord(Struct, frozen=True):
    jobs: tuple[MergedJob, ...]
    time: AwareDatetime
    workflow_run: str


class JobStatus(Struct, frozen=True):
    """What the current job has done: the session with the current ID, or else the last command.

    Attributes:
        has_results: Whether the latest session has runs of this job.
        unfinished: The names of its commands that have not ended with a verdict.
        missing_shards: A sentence for each command of which only some shards have finished.
        merged_jobs: The jobs from which the latest session was merged.
        has_unsaved_results: Whether one of its commands could not save something.
    """

    has_results: bool
    unfinished: tuple[str, ...] = ()
    missing_shards: tuple[str, ...] = ()
    merged_jobs: tuple[MergedJob, ...] = ()
    has_unsaved_results: bool = False

    @property
    def failed_jobs(self) -> list[str]:
        """The names of the merged jobs that ended with an exit code other than 0."""
        return [job.name for job in self.merged_jobs if job.exit_code]

    @property
    def is_complete(self) -> bool:
        """Whether the latest session may be presented as the job's result."""
        if self.unfinished or self.missing_shards or self.has_unsaved_results:
            return False
        return self.has_results and not any(job.problem for job in self.merged_jobs)

    @property
    def problems(self) -> list[str]:
        """Sentences that explain what is missing."""
        notes = [describe_unfinished_command(command) for command in self.unfinished]
        notes += [f"The job {job.name} {job.problem}." for job in self.merged_jobs if job.problem]
        notes += self.missing_shards
        if self.has_unsaved_results:
            notes.append(f"This job {_UNSAVED_PROBLEM}.")
        elif not self.has_results:
            notes.append("This job completed no run. Any saved results are from earlier jobs.")
        return notes

    @property
    def notes(self) -> list[str]:
        """Sentences that explain what is missing, and which jobs failed."""
        failures = [f"The job {name} failed. See its output." for name in self.failed_jobs]
        return self.problems + failures


def describe_unfinished_command(command: str) -> str:
    """Explain that a command, such as "chaos", has not ended with a verdict."""
    return f"The {command} command had an error, was stopped, or is still running. See its output."


def load_job_status(results_dir: Path, sessions: Sequence[SessionSummary]) -> JobStatus:
    """Return the status of the current job, given the directory's sessions, oldest first."""
    own = _load_command_status(results_dir, sessions, _get_workflow_run())
    parts = load_session_status(results_dir, sessions)
    has_results = parts.has_results if parts.merged_jobs else own.has_results
    return replace(parts, has_results=has_results, unfinished=own.unfinished)


def load_session_status(results_dir: Path, sessions: Sequence[SessionSummary]) -> JobStatus:
    """Return which shards and jobs the latest session lacks. A command may still be running."""
    jobs = _load_merged_jobs(results_dir, sessions)
    has_results = not jobs or (bool(sessions) and any(job.runs for job in jobs))
    missing_shards = tuple(_describe_missing_shards(results_dir, sessions))
    return JobStatus(
        has_results,
        missing_shards=missing_shards,
        merged_jobs=jobs,
        has_unsaved_results=_has_unsaved_results(results_dir),
    )


def _load_command_status(
    results_dir: Path, sessions: Sequence[SessionSummary], workflow_run: str
) -> JobStatus:
    markers = list(_load_markers(results_dir).values())
    if workflow_run:
        markers = [marker for marker in markers if marker.workflow_run == workflow_run]
    if not sessions:
        has_results = False
    elif workflow_run:
        has_results = _load_stamp(results_dir) == workflow_run
    else:
        last_run_end = sessions[-1].end_time
        has_results = not markers or any(marker.started <= last_run_end for marker in markers)
    return JobStatus(has_results, tuple(sorted({marker.command for marker in markers})))


def assess_job(job_dir: Path, sessions: Sequence[SessionSummary]) -> MergedJob:
    """Determine whether a job with these `sessions` did its part of the current session."""
    session_id = get_session_id()
    status = _load_command_status(job_dir, sessions, _find_job_attempt(job_dir))
    exits = _load_files(job_dir, _EXIT_SUFFIX, _ExitRecord).values()
    exit_codes = [record.exit_code for record in exits if record.session_id == session_id]

    runs = 0
    if status.has_results:
        runs = sum(session.runs for session in sessions if session.session_id == session_id)
    if _has_unsaved_results(job_dir):
        problem = _UNSAVED_PROBLEM
    elif status.unfinished:
        problem = f"did not finish its {join_with_conjunction(status.unfinished, 'and')} command"
    elif not sessions:
        problem = "left no results"
    elif not runs:
        problem = f"ran nothing in session {session_id}"
    else:
        problem = ""
    return MergedJob(str(job_dir), runs, problem, combine_exit_codes(exit_codes))


def record_exit_code(results_dir: Path, exit_code: int) -> None:
    """Record that a command did not pass, which its saved runs may not show, as in a sweep."""
    if exit_code and (session_id := get_session_id()):
        path = results_dir / TALLIES_DIRECTORY / f"{exit_code}{_EXIT_SUFFIX}"
        _save(results_dir, path, _ExitRecord(exit_code, session_id))


def record_unsaved_results(results_dir: Path) -> None:
    """Record that the current job's results are incomplete, even if the disk is full.

    The record is only a file name, because an empty file needs no data block. If there is no free
    inode either, the stamp that shows the results to be current is renamed to it.
    """
    path = _get_unsaved_path(results_dir, _get_attempt())
    with suppress(OSError, UserError):  # Then only the command's exit code can tell.
        ensure_inside(results_dir, path)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        except OSError:
            path.with_name(_STAMP_FILE).rename(path)


def _get_unsaved_path(results_dir: Path, attempt: str) -> Path:
    session = hashlib.sha256(os.fsencode(get_session_id())).hexdigest()[:12]
    return results_dir / TALLIES_DIRECTORY / f"{session}-{attempt}{_UNSAVED_SUFFIX}"


def _has_unsaved_results(results_dir: Path) -> bool:
    return bool(_list_files(results_dir, _get_unsaved_path(results_dir, attempt="*").name))


def check_job_records(job_dir: Path) -> None:
    """Raise UserError if the record of a failed or unfinished command is damaged."""
    for path in _list_files(job_dir, f"*{_EXIT_SUFFIX}"):
        safe_read_json(path, _ExitRecord)
    for path in _list_files(job_dir, f"*{UNFINISHED_SUFFIX}"):
        safe_read_json(path, _CommandMarker)


def _find_job_attempt(job_dir: Path) -> str:
    """Return the attempt of this workflow run in which a job last ran. Not all are repeated."""
    attempts = [marker.workflow_run for marker in _load_markers(job_dir).values()]
    for attempt in (*attempts, _load_stamp(job_dir)):
        if attempt.rpartition("-")[0] == get_session_id():
            return attempt
    return _get_workflow_run()


def save_merged_jobs(
    results_dir: Path, jobs: Sequence[MergedJob], sessions: Sequence[SessionSummary]
) -> None:
    """Record the jobs that the latest of `sessions` should consist of.

    Raises:
        OSError: If the record cannot be written.
        UserError: If a link leads out of `results_dir`.
    """
    # The clock of a job may be ahead of this one.
    time = sessions[-1].end_time if sessions else datetime.now().astimezone()
    record = _MergeRecord(tuple(jobs), time, _get_workflow_run())
    _write(results_dir, results_dir / TALLIES_DIRECTORY / _MERGE_FILE, record)


def _load_merged_jobs(
    results_dir: Path, sessions: Sequence[SessionSummary]
) -> tuple[MergedJob, ...]:
    try:
        record = safe_read_json(results_dir / TALLIES_DIRECTORY / _MERGE_FILE, _MergeRecord)
    except UserError:
        return ()
    if workflow_run := _get_workflow_run():
        is_current = record.workflow_run == workflow_run
    else:
        is_current = not sessions or sessions[-1].start_time <= record.time
    return record.jobs if is_current else ()


@contextmanager
def record_shard(results_dir: Path, command: ShardedCommand, number: int) -> Iterator[None]:
    """Record that a shard has finished, if the block ends normally."""
    record = _ShardRecord(command, number, datetime.now().astimezone(), get_session_id())
    yield
    _save(results_dir, _get_shard_path(results_dir, record), record)


def copy_shard_records(job_dirs: Sequence[Path], results_dir: Path) -> None:
    """Save the records of the current session's shards in `results_dir`."""
    for job_dir in job_dirs:
        for record in _load_files(job_dir, _SHARD_SUFFIX, _ShardRecord).values():
            if record.session_id == get_session_id():
                _write(results_dir, _get_shard_path(results_dir, record), record)


def _get_shard_path(results_dir: Path, record: _ShardRecord) -> Path:
    name = hashlib.sha256(encode((record.command, record.number))).hexdigest()[:12]
    return results_dir / TALLIES_DIRECTORY / f"{name}{_SHARD_SUFFIX}"


def _describe_missing_shards(
    results_dir: Path, sessions: Sequence[SessionSummary]
) -> Iterator[str]:
    records = list(_load_files(results_dir, _SHARD_SUFFIX, _ShardRecord).values())
    session_id = get_session_id() or (sessions[-1].session_id if sessions else "")
    if session_id:
        records = [record for record in records if record.session_id == session_id]
    elif len(sessions) > 1:
        records = [record for record in records if record.started > sessions[-2].end_time]

    for command in sorted({record.command for record in records}):
        count = command.shard_count
        finished = {record.number for record in records if record.command == command}
        missing = (str(number) for number in range(1, count + 1) if number not in finished)
        names = list(islice(missing, _MAX_NAMED_SHARDS))
        if next(missing, None):
            names.append("others")
        subject = f"`{command.label}`, which has {count} shards."
        if len(names) == 1:
            yield f"Shard {names[0]} is missing from {subject}"
        elif names:
            yield f"Shards {join_with_conjunction(names, 'and')} are missing from {subject}"
        elif count > 1 and not session_id:
            yield f"Some shards of `{command.label}` may be from a cache. {SESSION_ID_ADVICE}"


def stamp_run(run_dir: Path) -> None:
    """Record that a saved run belongs to the current session, if that has an ID."""
    if session_id := get_session_id():
        _save(run_dir.parent.parent, run_dir / SESSION_ID_FILE, session_id)
        stamp_workflow_run(run_dir.parent.parent)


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
    _forget_earlier_jobs(results_dir, workflow_run)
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


def _forget_earlier_jobs(results_dir: Path, workflow_run: str) -> None:
    for path, marker in _load_markers(results_dir).items():
        if not workflow_run or marker.workflow_run != workflow_run:
            _delete(path, [])
    for path in _list_files(results_dir, f"*{_UNSAVED_SUFFIX}"):
        if not workflow_run or path != _get_unsaved_path(results_dir, _get_attempt()):
            _delete(path, [])


def _has_newer_format(results_dir: Path) -> bool:
    with suppress(OSError):
        try:
            list_readable_tallies(results_dir)
        except UserError:
            return True
    return False


def _get_workflow_run() -> str:
    if run_id := get_session_id():
        return f"{run_id}-{_get_attempt()}"
    return ""


def _get_attempt() -> str:
    return os.environ.get("GITHUB_RUN_ATTEMPT", "1")


def _load_stamp(results_dir: Path) -> str:
    try:
        return safe_read_json(results_dir / TALLIES_DIRECTORY / _STAMP_FILE, str)
    except UserError:
        return ""


def _load_markers(results_dir: Path) -> dict[Path, _CommandMarker]:
    return _load_files(results_dir, UNFINISHED_SUFFIX, _CommandMarker)


def _load_files(results_dir: Path, suffix: str, record_type: type[T]) -> dict[Path, T]:
    records = {}
    for path in _list_files(results_dir, f"*{suffix}"):
        with suppress(UserError):
            records[path] = safe_read_json(path, record_type)
    return records


def _list_files(results_dir: Path, pattern: str) -> list[Path]:
    paths = []
    with suppress(OSError):
        for path in (results_dir / TALLIES_DIRECTORY).glob(pattern):
            with suppress(UserError):
                ensure_inside(results_dir, path)
                paths.append(path)
    return paths


def _save(results_dir: Path, path: Path, content: object) -> None:
    try:
        _write(results_dir, path, content)
    except (OSError, UserError):
        record_unsaved_results(results_dir)


def _write(results_dir: Path, path: Path, content: object) -> None:
    ensure_inside(results_dir, path)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, encode(content))


def _delete(marker: Path, directories: list[Path]) -> None:
    """Delete a marker, and then each of `directories` until one is not empty."""
    with suppress(OSError):
        marker.unlink()
        for directory in directories:
            directory.rmdir()
