"""Collect the runs that are cells of matrices, and save a report of each matrix."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from hashlib import sha256
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.log import log_warning
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.matrix.table import MatrixTable
from weaklink.harness.results.atomic_files import exclusive_lock
from weaklink.harness.results.campaign_stats import get_session_id
from weaklink.harness.results.matrix_record import (
    PAGE_FILE,
    MatrixRecord,
    MatrixRun,
    PlannedCell,
    load_matrices,
    load_matrix,
    save_matrix,
)
from weaklink.harness.results.run_directory import format_directory_name
from weaklink.harness.results.run_result import RunResult


class MatrixResult(Struct, frozen=True):
    """The result of a matrix. Its truth value is `passed`.

    Attributes:
        record: The contents of matrix.json.
        directory: Where the page, the plot and the CSV file are, or None if they were not saved.
        runs: The result of each run of this command. Its `cell` has the value of each dimension.
    """

    record: MatrixRecord
    directory: Path | None
    runs: Sequence[RunResult] = ()

    @property
    def exit_code(self) -> int:
        """The most severe exit code of the runs. A missing run counts as unknown."""
        return MatrixTable(self.record).exit_code

    @property
    def passed(self) -> bool:
        """Whether every run of every cell passed."""
        return self.exit_code == EXIT_OK

    @property
    def table(self) -> str:
        """The table that `weaklink run` prints, with its notes."""
        return "\n".join(MatrixTable(self.record).format_lines())

    def __bool__(self) -> bool:
        return self.passed

    def __repr__(self) -> str:
        return f"<MatrixResult: exit code {self.exit_code}, {self.directory}>"


class MatrixCollector:
    """Gathers the results of a command's matrices, and ignores its other plans.

    Args:
        plans: All plans of the command, including those that other shards run.
        overrides: The command's options.
        is_shard: Whether the command is a shard. Those of one session share their report.
        is_search: Whether the command chooses the number of runs, rather than the plans.
    """

    def __init__(
        self,
        plans: Sequence[Plan],
        overrides: PlanOverrides,
        *,
        is_shard: bool = False,
        is_search: bool = False,
    ) -> None:
        self._cells = [plan for plan in plans if plan.cell]
        self._overrides = overrides
        self._session_id = get_session_id() if is_shard else ""
        self._is_search = is_search
        self._started = datetime.now().astimezone()
        self._results: dict[Path | None, list[RunResult]] = {}

    def add(self, result: RunResult, plan: Plan) -> None:
        """Note a finished run."""
        if plan.cell:
            self._results.setdefault(plan.path, []).append(result)

    def save(self) -> list[MatrixResult]:
        """Save each matrix that has a finished run. A write error is only logged."""
        matrices = []
        for path, results in self._results.items():
            record = self._create_record(path).with_runs(list(map(MatrixRun.from_result, results)))
            try:
                name = self._choose_name(path, record)
                directory = save_matrix(self._overrides.results_dir, name, record)
                matrices.append(replace(_render_matrix(directory), runs=results))
            except (OSError, UserError) as error:
                log_warning(f"the matrix of {record.plan} could not be saved: {error}")
                matrices.append(MatrixResult(record, None, results))
        return matrices

    def _create_record(self, path: Path | None) -> MatrixRecord:
        plans = [plan for plan in self._cells if plan.path == path]
        cells = [
            PlannedCell(
                labels=tuple(plan.cell_labels.values()),
                workload=plan.workload.name,
                run_count=1 if self._is_search else plan.test_count,
            )
            for plan in plans
        ]
        first = plans[0]
        return MatrixRecord(
            plan=first.name,
            started=self._started,
            dimensions=tuple(first.cell_labels),
            cells=tuple(dict.fromkeys(cells)),  # The command may name a plan twice.
            title=first.title,
            description=first.description,
            display=first.matrix_display,
            is_search=self._is_search,
        )

    def _choose_name(self, path: Path | None, record: MatrixRecord) -> str:
        """Return a directory name that only the other shards of this command also choose."""
        options = replace(self._overrides, results_dir=Path(), seed=None, hosts=None, plot=False)
        file = path.parts[-2:] if path else ()  # Machines may have it in different places.
        identity = ascii([self._session_id, self._is_search, file, options, record.cells])
        digest = sha256(identity.encode()).hexdigest()
        if self._session_id:
            return f"{record.plan}-{digest[:16]}"
        return f"{record.plan}-{format_directory_name(self._started)}-{digest[:4]}"


def find_matrix_page(results_dir: Path, run_dir: Path) -> Path | None:
    """Return the page of the matrix that a run belongs to, or None if there is no such page."""
    name = "/".join(run_dir.resolve().parts[-2:])
    for directory, record in load_matrices(results_dir).items():
        page = directory / PAGE_FILE
        if any(run.directory == name for run in record.runs) and page.is_file():
            return page
    return None


def render_merged_matrices(results_dir: Path) -> list[MatrixResult]:
    """Write the report of each saved matrix that has none, and return these matrices."""
    return [
        _render_matrix(directory)
        for directory in load_matrices(results_dir)
        if not (directory / PAGE_FILE).exists()
    ]


def _render_matrix(directory: Path) -> MatrixResult:
    from weaklink.harness.report.matrix.files import write_matrix_report

    with exclusive_lock(directory):
        record = load_matrix(directory)
        try:
            write_matrix_report(directory, record)
        except Exception as error:  # As with a run's report, this must not change the verdict.
            log_warning(f"{directory}: the report could not be rendered: {error!r}")
    return MatrixResult(record, directory)
