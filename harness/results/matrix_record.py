"""The saved results of a matrix, from which its table, plot and CSV file are derived."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.analysis.performance import RunPerformance
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.plan.matrix_options import MatrixDisplay
from weaklink.harness.plan.migration import FORMAT_VERSION, reject_newer_format
from weaklink.harness.results.atomic_files import exclusive_lock
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_directory import read_file_format, safe_read_json, write_json
from weaklink.harness.results.run_result import RunResult

MATRICES_DIRECTORY = "matrices"  # In results/, has a directory for each execution of a matrix.
RECORD_FILE = "matrix.json"
PAGE_FILE = "report.html"
PLOT_FILE = "plot.svg"  # There is also a .png version.
CSV_FILE = "runs.csv"

CellLabels = tuple[str, ...]  # A cell's value in each dimension.
_Time = Annotated[datetime, Meta(tz=True)]


class MatrixRun(Struct, frozen=True):
    """One run of a cell. Most fields are those of `RunResult`.

    Attributes:
        directory: The run's directory within the results directory, or "" if it was not saved.
        invalid_checks: The checks that found a violation, whether or not the plan expects it.
        missing_anomalies: The checks that found no violation, although the plan expects one.
        remarks: The run's notes, warnings, gaps and disabled checks, by their codes or names.
        build: The build, without the digests of the single programs.
    """

    cell: CellLabels
    seed: int
    started: _Time
    driver: str
    exit_code: int
    summary: str = ""
    remedy: str = ""
    reproduce: str = ""
    directory: str = ""
    invalid_checks: tuple[str, ...] = ()
    missing_anomalies: tuple[str, ...] = ()
    remarks: dict[str, str] = {}
    role_changes: int = 0
    longest_outage_ns: Nanos | None = None
    performance: RunPerformance = RunPerformance()
    build: ProgramBuild = ProgramBuild()

    @classmethod
    def from_result(cls, result: RunResult) -> MatrixRun:
        """Extract what a matrix reports about a run."""
        evidence = result.evidence
        messages: dict[str, list[str]] = {}
        for note in result.notes:
            messages.setdefault(str(note.code), []).append(note.message)
        for gap in evidence.gaps:
            messages.setdefault(str(gap.code), []).append(str(gap))
        remarks = {code: "; ".join(texts) for code, texts in messages.items()}
        remarks |= evidence.warnings
        remarks |= {check.setting: f"disabled: {check}" for check in evidence.disabled}
        if result.accepted_reason:
            remarks["accepted"] = f"the failure is accepted: {result.accepted_reason}"
        missing_anomalies = tuple(
            name
            for name, check in result.results.items()
            if check.verdict == Verdict.VALID and check.expected == Verdict.INVALID
        )
        return cls(
            cell=tuple(result.cell.values()),
            seed=result.seed,
            started=datetime.fromisoformat(result.started),
            driver=str(result.driver),
            exit_code=result.exit_code,
            summary=result.summary,
            remedy=result.remedy,
            reproduce=result.reproduce,
            directory="/".join(result.directory.parts[-2:]) if result.directory else "",
            invalid_checks=tuple(
                name for name, check in result.results.items() if check.verdict == Verdict.INVALID
            ),
            missing_anomalies=missing_anomalies,
            remarks=remarks,
            role_changes=len(evidence.role_changes),
            longest_outage_ns=evidence.longest_outage_ns,
            performance=evidence.performance,
            build=replace(result.build, programs={}),
        )


class PlannedCell(Struct, frozen=True):
    """A cell, the name of its workload, and how many runs it should have."""

    labels: CellLabels
    workload: str
    run_count: int = 1


class MatrixRecord(Struct, frozen=True):
    """All cells of a matrix, and the runs that have finished.

    Attributes:
        is_search: Whether `chaos` ran the matrix. It is then deleted like the runs of a search.
    """

    plan: str
    started: _Time
    dimensions: tuple[str, ...]
    cells: tuple[PlannedCell, ...]
    runs: tuple[MatrixRun, ...] = ()
    title: str = ""
    description: str = ""
    display: MatrixDisplay = MatrixDisplay()
    is_search: bool = False
    format_version: int = FORMAT_VERSION

    def __post_init__(self) -> None:
        """Reject a damaged file. The decoder reports the ValueError like a wrong type."""
        cells = {cell.labels for cell in self.cells}
        if not self.dimensions or set(map(len, cells)) != {len(self.dimensions)}:
            raise ValueError("the cells do not match the dimensions")
        if any(
            run.cell not in cells or run.exit_code not in EXIT_DESCRIPTIONS for run in self.runs
        ):
            raise ValueError("a run has an unknown cell or exit code")

    def with_runs(self, runs: Sequence[MatrixRun]) -> MatrixRecord:
        """Add runs, in the order of the cells. Of two with one cell and seed, the later counts."""
        by_time = sorted([*self.runs, *runs], key=lambda run: run.started)
        positions = {cell.labels: position for position, cell in enumerate(self.cells)}
        latest = {(positions[run.cell], run.seed): run for run in by_time}
        return replace(self, runs=tuple(latest[key] for key in sorted(latest)))


def list_matrix_directories(results_dir: Path) -> list[Path]:
    """Return the directories of the saved matrices, without following symbolic links."""
    files = (results_dir / MATRICES_DIRECTORY).glob(f"*/{RECORD_FILE}")
    return sorted(
        file.parent for file in files if not any(map(Path.is_symlink, (file, *file.parents[:2])))
    )


def load_matrix(directory: Path) -> MatrixRecord:
    """Load the record in a matrix's directory. Raise UserError if it is damaged or newer."""
    path = directory / RECORD_FILE
    reject_newer_format(path, read_file_format(path))
    return safe_read_json(path, MatrixRecord)


def load_matrices(results_dir: Path) -> dict[Path, MatrixRecord]:
    """Load the readable records by their directories, newest first."""
    records = {}
    for directory in list_matrix_directories(results_dir):
        with suppress(UserError):
            records[directory] = load_matrix(directory)
    return dict(sorted(records.items(), key=lambda item: item[1].started, reverse=True))


def save_matrix(results_dir: Path, name: str, record: MatrixRecord) -> Path:
    """Save a record together with the runs that other shards have saved under this name.

    A page that lacks some of the runs is deleted.

    Returns:
        The directory of the matrix.

    Raises:
        UserError: If the saved record is damaged or has other cells.
        OSError: If the directory cannot be written.
    """
    directory = results_dir / MATRICES_DIRECTORY / name
    ensure_inside(results_dir, directory)
    directory.mkdir(parents=True, exist_ok=True)
    with exclusive_lock(directory):
        if (directory / RECORD_FILE).exists():
            saved = load_matrix(directory)
            if saved.cells != record.cells:
                raise UserError(f"{directory}: the saved matrix has other cells")
            record = saved.with_runs(record.runs)
            if record == saved:
                return directory
            (directory / PAGE_FILE).unlink(missing_ok=True)
        write_json(directory / RECORD_FILE, record)
    return directory


def delete_search_matrices(results_dir: Path, before: datetime) -> None:
    """Delete the matrices that `chaos` started before this time."""
    for directory, record in load_matrices(results_dir).items():
        if record.is_search and record.started < before:
            shutil.rmtree(directory)
