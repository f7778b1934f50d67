"""Copy the results of several jobs into one results directory.

The jobs may have started from copies of the same earlier results. What they share is counted once.
Their directories are untrusted, so no link out of them is followed.
"""

from __future__ import annotations

import filecmp
import os
import shutil
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from itertools import groupby
from operator import attrgetter
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.results import campaign_stats, failure_db, matrix_record
from weaklink.harness.results.atomic_files import open_atomic, write_atomic
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.run_directory import (
    PLAN_FILE,
    RESULTS_FILE,
    format_directory_name,
    iter_shareable_files,
    safe_read_bytes,
    walk_files,
)
from weaklink.harness.results.triage import (
    FAILURES_FILE,
    merge_failure_records,
    read_failure_records,
)


def copy_job_results(job_dir: Path, results_dir: Path) -> None:
    """Add a job's runs, statistics, matrices and known failures to `results_dir`.

    Raises:
        UserError: If the job's results are damaged or have a newer format.
        OSError: If a file cannot be copied.
    """
    renamed = _copy_runs(job_dir, results_dir)
    for path in campaign_stats.load_tallies(job_dir):
        ensure_inside(job_dir, path)
        text = _rename_runs(safe_read_bytes(path).decode(errors="replace"), renamed)
        write_atomic(_prepare_target(results_dir, path.relative_to(job_dir)), text)

    for directory in matrix_record.list_matrix_directories(job_dir):
        matrix = matrix_record.load_matrix(directory)
        runs = tuple(
            replace(run, directory=renamed.get(run.directory, run.directory)) for run in matrix.runs
        )
        matrix_record.save_matrix(results_dir, directory.name, replace(matrix, runs=runs))

    if (job_dir / FAILURES_FILE).exists():
        ensure_inside(job_dir, job_dir / FAILURES_FILE)
        job_records = read_failure_records(job_dir / FAILURES_FILE)
        with failure_db.edit_failures(results_dir) as records:
            for signature, record in job_records.items():
                for example in record.examples:
                    example.plan = _rename_runs(example.plan, renamed)
                records[signature] = merge_failure_records(records.get(signature, record), record)


def copy_sweep_reports(job_dirs: Sequence[Path], results_dir: Path) -> None:
    """Copy each sweep's report from the job that ran it.

    A sweep replaces its previous report, of which the other jobs may have a copy. Artifacts have no
    modification times, so the current report is the one that `results_dir` does not have yet.
    """
    changed = {}
    for job_dir in job_dirs:
        for path in walk_files(job_dir / SWEEPS_DIRECTORY):
            relative_path = path.relative_to(job_dir)
            if not _have_same_content(path, results_dir / relative_path):
                changed[relative_path] = path
    for relative_path, path in changed.items():
        _copy_file(path, _prepare_target(results_dir, relative_path))


def _copy_runs(job_dir: Path, results_dir: Path) -> dict[str, str]:
    """Copy the run directories, and return the new relative path of each one that was renamed."""
    renamed = {}
    for run_dir in campaign_stats.list_run_directories(job_dir):
        started = campaign_stats.parse_datetime(run_dir.name)
        if started is None or not RUN_DIRECTORY_NAME.fullmatch(run_dir.name):
            continue
        plan = run_dir.parent.name
        name = _choose_run_name(run_dir, started, results_dir / plan)
        if name != run_dir.name:
            renamed[f"{plan}/{run_dir.name}"] = f"{plan}/{name}"
        _copy_run(run_dir, results_dir, results_dir / plan / name)
    return renamed


def _copy_run(run_dir: Path, results_dir: Path, target_run: Path) -> None:
    """Copy the files of a run that `target_run` lacks, or of which it has a truncated copy.

    Resolving a path costs more than copying a small file, so a directory is checked only once.
    The plan and the results identify a run, so they appear atomically.
    """
    for source_dir, paths in groupby(iter_shareable_files(run_dir), key=attrgetter("parent")):
        target_dir = target_run / source_dir.relative_to(run_dir)
        ensure_inside(results_dir, target_dir)
        target_dir.mkdir(parents=True, exist_ok=True)
        existing = set(os.listdir(target_dir))
        for path in paths:
            if path.name in existing or path.name in (PLAN_FILE, RESULTS_FILE):
                target = target_dir / path.name
                ensure_inside(results_dir, target)
                if not target.exists() or target.stat().st_size < path.stat().st_size:
                    _copy_file(path, target)
            else:
                _create_copy(path, os.path.join(target_dir, path.name))


def _create_copy(source: Path, target: str) -> None:
    """Copy a file to a new name. If the process is killed, the next merge completes the copy."""
    with open(source, "rb", buffering=0) as original, open(target, "xb") as copy:
        try:
            shutil.copyfileobj(original, copy)  # Exclusive creation never follows a link.
            copy.flush()
        except BaseException:
            os.unlink(target)
            raise


def _copy_file(source: Path, target: Path) -> None:
    with source.open("rb") as original, open_atomic(target) as copy:
        shutil.copyfileobj(original, copy)


def _choose_run_name(run_dir: Path, started: datetime, plan_dir: Path) -> str:
    """Return the run's name, or a later one if another job started a run in that millisecond."""
    name = run_dir.name
    while True:
        other_plan = plan_dir / name / PLAN_FILE
        if _have_same_content(run_dir / PLAN_FILE, other_plan):
            return name
        is_name_of_sibling = name != run_dir.name and run_dir.with_name(name).exists()
        if not other_plan.exists() and not is_name_of_sibling:
            return name
        started += timedelta(milliseconds=1)
        name = format_directory_name(started)


def _rename_runs(text: str, renamed: Mapping[str, str]) -> str:
    for old, new in renamed.items():
        text = text.replace(old, new)
    return text


def _have_same_content(first: Path, second: Path) -> bool:
    return first.is_file() and second.is_file() and filecmp.cmp(first, second, shallow=False)


def _prepare_target(results_dir: Path, relative_path: Path) -> Path:
    target = results_dir / relative_path
    ensure_inside(results_dir, target)
    target.parent.mkdir(parents=True, exist_ok=True)
    return target
