"""Choose what to show about a matrix. The terminal, the page and the plot all show this table."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from statistics import median
from typing import NamedTuple

from weaklink.harness.analysis.performance import PhaseFigures, ThroughputBasis
from weaklink.harness.analysis.phases import IMPRECISION_REASON
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.exit_codes import (
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    STATUS_LABELS,
    combine_exit_codes,
)
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.matrix_options import ALL_OPERATIONS, MatrixFigure
from weaklink.harness.report.matrix.bottlenecks import FigureLimit, list_figure_limits
from weaklink.harness.report.matrix.figures import (
    NO_VALUE,
    PERCENTILES,
    RUN_FIGURES,
    FigureColumn,
    format_number,
    is_fault_free,
    select_phase,
    select_phases,
)
from weaklink.harness.report.text.performance import (
    describe_long_startup,
    find_slowest_operation,
    format_utilization,
)
from weaklink.harness.results.matrix_record import CellLabels, MatrixRecord, MatrixRun
from weaklink.harness.results.program_build import shorten_hash

MAX_DEFAULT_OPERATIONS = 3  # Of more, only the total and the slowest are shown.
_PHASE_DESCRIPTIONS = {
    RunPhase.BEFORE: "before the first fault",
    RunPhase.DURING: "during the faults",
    RunPhase.AFTER: "after the faults",
    RunPhase.ALL: "over the workload, without the start-up and the final reads",
}
_BASIS_CODES = {NoteCode.UNLIMITED_CAPACITY, NoteCode.CPU_SATURATED}  # Replaced by these notes:
_BASIS_NOTES = {
    ThroughputBasis.SERVICE_TIMES: "Simulated throughput is a model that rests on `service_times`",
    ThroughputBasis.BANDWIDTH: "In this simulation, only the bandwidth limits the nodes",
    ThroughputBasis.UNLIMITED_CAPACITY: (
        "Warning: simulated nodes have unlimited capacity without `service_times`, so throughput "
        "reflects only the clients and the latency"
    ),
    ThroughputBasis.VIRTUAL_TIME: (
        "Warning: with the driver `vm`, computing takes no time, so the figures do not show what "
        "the system can do"
    ),
    ThroughputBasis.BUSY_CONTROLLER: "Warning: Weaklink's own CPU time may have been the limit",
    ThroughputBasis.BUSY_MACHINE: "Warning: the machine's CPUs may have been the limit",
}


class MatrixRow(NamedTuple):
    """A cell with its finished runs, and the number of those that are missing."""

    labels: CellLabels
    runs: Sequence[MatrixRun]
    missing: int

    @property
    def exit_code(self) -> int:
        """The most severe exit code of the runs. A missing run counts as unknown."""
        exit_codes = [run.exit_code for run in self.runs]
        if self.missing:
            exit_codes.append(EXIT_UNKNOWN)
        return combine_exit_codes(exit_codes)

    @property
    def worst_run(self) -> MatrixRun | None:
        """The first run with the most severe exit code."""
        exit_code = combine_exit_codes(run.exit_code for run in self.runs)
        return next((run for run in self.runs if run.exit_code == exit_code), None)

    @property
    def missing_anomalies(self) -> list[str]:
        """The checks that failed a run by not finding the violation that the plan expects."""
        failed = [run for run in self.runs if run.exit_code == EXIT_FAILED]
        return sorted({name for run in failed for name in run.missing_anomalies})

    @property
    def verdict(self) -> str:
        """The status of the runs, and the checks that found a violation."""
        counts = Counter(STATUS_LABELS[run.exit_code] for run in self.runs)
        if self.missing:
            counts["not run"] = self.missing
        if len(counts) == 1:
            (status,) = counts
        else:
            status = ", ".join(f"{count} {label}" for label, count in sorted(counts.items()))
        checks = ", ".join(dict.fromkeys(name for run in self.runs for name in run.invalid_checks))
        if not checks:
            return f"{status}: no anomaly" if self.missing_anomalies else status
        if any(run.exit_code != EXIT_OK for run in self.runs):
            return f"{status}: {checks} invalid"
        return f"{status}: {checks} invalid, as expected"


class MatrixTable:
    """The rows and columns that present a matrix.

    Attributes:
        record: The saved results.
        rows: One for each cell, including those that have not run.
        phase: The phase that the figures describe.
        figures: The figures that the plan asks for, or else the defaults.
        columns: These figures for each operation that is shown.
    """

    def __init__(self, record: MatrixRecord) -> None:
        self.record = record
        self.rows = _build_rows(record)
        self._measured = [run for run in record.runs if run.performance.phases]
        self._has_faults = any(RunPhase.DURING in run.performance.phases for run in self._measured)
        self._has_one_workload = len({cell.workload for cell in record.cells}) == 1
        self._is_unpaced = any(run.performance.requested_rate is None for run in self._measured)
        self._has_failures = any(run.exit_code == EXIT_FAILED for run in record.runs)
        self._compares_builds = len({run.build.digest for run in record.runs if run.build.name}) > 1
        self.figures = record.display.figures or self._choose_figures()
        self.phase = record.display.phase or self._choose_phase()
        self.columns: list[FigureColumn] = []
        for figure in self.figures:
            if figure in RUN_FIGURES:
                self.columns.append(FigureColumn(figure, self.phase))
            elif figure is not MatrixFigure.VERDICT:
                operations = record.display.operations or self._choose_operations(figure)
                self.columns += [FigureColumn(figure, self.phase, name) for name in operations]

    def _choose_figures(self) -> tuple[MatrixFigure, ...]:
        if not self._has_one_workload or (self._compares_builds and self._has_failures):
            return MatrixFigure.VERDICT, MatrixFigure.THROUGHPUT
        if self._is_unpaced or "rate" in self.record.dimensions:
            return MatrixFigure.THROUGHPUT, MatrixFigure.P50, MatrixFigure.P99
        return MatrixFigure.P50, MatrixFigure.P99

    def _choose_phase(self) -> RunPhase:
        if self._has_faults and MatrixFigure.VERDICT not in self.figures:
            return RunPhase.DURING
        return RunPhase.ALL

    def _choose_operations(self, figure: MatrixFigure) -> Sequence[str]:
        """Show latencies by operation, since a percentile of their total hides slow writes."""
        if figure not in PERCENTILES or not self._has_one_workload:
            return [ALL_OPERATIONS]
        names = self._list_operations()
        if 0 < len(names) <= MAX_DEFAULT_OPERATIONS:
            return names
        slowest = find_slowest_operation(select_phases(self._measured, self.phase))
        return [ALL_OPERATIONS, slowest] if slowest else [ALL_OPERATIONS]

    def _list_operations(self) -> list[str]:
        phases = [phase for run in self._measured for phase in run.performance.phases.values()]
        return sorted({name for phase in phases for name in phase.operations})

    @property
    def exit_code(self) -> int:
        """The most severe exit code of the rows."""
        return combine_exit_codes(row.exit_code for row in self.rows)

    @property
    def dimension_headings(self) -> list[str]:
        """The last key of each dimension's path, or the whole path if that would be unclear."""
        paths = self.record.dimensions
        keys = [path.rpartition(".")[2] for path in paths]
        return [
            path if keys.count(key) > 1 or key.isdecimal() or key == "name" else key
            for path, key in zip(paths, keys, strict=True)
        ]

    def describe_cell(self, labels: CellLabels) -> str:
        """Name a cell, as in "system=raft, delay=10ms"."""
        return format_cell(dict(zip(self.dimension_headings, labels, strict=True)))

    def describe_size(self) -> str:
        """Name the drivers, and count the cells and the runs."""
        parts = sorted({run.driver for run in self.record.runs})
        parts += [pluralize(len(self.rows), "combination"), pluralize(len(self.record.runs), "run")]
        if missing := sum(row.missing for row in self.rows):
            parts.append(f"{missing:,} not run")
        return ", ".join(parts)

    def format_figures(self) -> dict[str, list[str]]:
        """Return the text of each row, by the heading of the column.

        Whatever the plan selects, the achieved rate, outages, long start-ups, unserved requests and
        role changes are added, since a latency is misleading without them.
        """
        texts = self._format_failures()
        texts |= {column.heading: self._format_column(column) for column in self.columns}
        phases_by_row = [select_phases(row.runs, self.phase) for row in self.rows]
        limits = list(map(self._name_bottlenecks, self.rows))
        if any(limits):
            texts["limited by"] = limits
        if MatrixFigure.BUSIEST_NODE_MESSAGES in self.figures:
            texts["sent most"] = list(map(_name_top_senders, phases_by_row))
        if any(phase.utilization for phases in phases_by_row for phase in phases):
            texts["busiest node"] = list(map(format_utilization, phases_by_row))
        if any(phase.asked_tail for phases in phases_by_row for phase in phases):
            asked_tail = FigureColumn(MatrixFigure.ASKED_TAIL, self.phase)
            texts[asked_tail.heading] = self._format_column(asked_tail)
        if any(run.performance.requested_rate for run in self._measured):
            texts["requests/s"] = list(map(self._format_rate, self.rows))
        if self._has_faults and MatrixFigure.OUTAGE not in self.figures:
            outage = FigureColumn(MatrixFigure.OUTAGE, RunPhase.ALL)
            texts[outage.heading] = self._format_column(outage)
        if any(run.performance.is_mostly_startup for run in self.record.runs):
            texts["start-up"] = list(map(_format_longest_startup, self.rows))
        unserved = self._format_column(FigureColumn(MatrixFigure.UNSERVED, self.phase))
        in_whole_run = self._format_column(FigureColumn(MatrixFigure.UNSERVED, RunPhase.ALL))
        role_changes = FigureColumn(MatrixFigure.ROLE_CHANGES, RunPhase.ALL)
        counts = {"unserved": unserved}
        if in_whole_run != unserved:
            counts["unserved (whole run)"] = in_whole_run
        counts[role_changes.heading] = self._format_column(role_changes)
        return texts | {
            heading: values for heading, values in counts.items() if set(values) - {"0", NO_VALUE}
        }

    def _format_failures(self) -> dict[str, list[str]]:
        """Return the columns that count each cell's failed runs, and identify its programs."""
        texts = {}
        is_repeated = any(len(row.runs) > 1 for row in self.rows)
        if self._compares_builds or (is_repeated and self._has_failures):
            texts["failed"] = list(map(_count_failed_runs, self.rows))
        if self._compares_builds:
            texts["programs"] = list(map(_list_digests, self.rows))
        return texts

    def _format_column(self, column: FigureColumn) -> list[str]:
        return [column.format_value(row.runs) for row in self.rows]

    def _list_limits(self, run: MatrixRun) -> list[FigureLimit]:
        if MatrixFigure.VERDICT in self.figures:  # The figures only show that something ran.
            return []
        return list_figure_limits(run, self.columns)

    def _name_bottlenecks(self, row: MatrixRow) -> str:
        """Return a row's labels, each with the figures that it limits, unless it limits all."""
        limited = {(one.label, one.heading) for run in row.runs for one in self._list_limits(run)}
        all_headings = [column.heading for column in self.columns]
        texts = []
        for label in sorted({label for label, _ in limited}):
            headings = [heading for heading in all_headings if (label, heading) in limited]
            texts.append(label if headings == all_headings else f"{label} ({', '.join(headings)})")
        return ", ".join(texts)

    def _describe_bottlenecks(self) -> Iterator[str]:
        """Explain each label of the column "limited by", with the figures of one run."""
        runs_by_label: dict[str, list[MatrixRun]] = {}
        for run in self._measured:
            for label in sorted({limit.label for limit in self._list_limits(run)}):
                runs_by_label.setdefault(label, []).append(run)
        for label, runs in runs_by_label.items():
            limit = next(limit for limit in self._list_limits(runs[0]) if limit.label == label)
            example = self._describe_example(runs)
            yield f"`{limit.heading}` is limited by {label}{example}: {limit.explanation}."

    def _format_rate(self, row: MatrixRow) -> str:
        """Format the median rate that a cell achieved, and the one that it requested."""
        achieved = []
        requested = None
        for run in row.runs:
            if phase := select_phase(run, self.phase):
                achieved.append(phase.total.request_rate)
                requested = run.performance.requested_rate
        if not achieved:
            return NO_VALUE
        text = format_number(median(achieved))
        return f"{text} of {format_number(requested)}" if requested else text

    def format_lines(self) -> list[str]:
        """Format the table as aligned lines of text, followed by its notes."""
        columns = []
        for index, heading in enumerate(self.dimension_headings):
            columns.append(_align([heading, *(row.labels[index] for row in self.rows)], "<"))
        columns.append(_align(["verdict", *(row.verdict for row in self.rows)], "<"))
        for heading, values in self.format_figures().items():
            columns.append(_align([heading, *values], ">"))
        lines = ["  ".join(texts).rstrip() for texts in zip(*columns, strict=True)]
        return [*lines, "", *map(sanitize_line, self.list_notes())]

    def describe_measurement(self) -> Iterator[str]:
        """Yield the sentences that say how the figures were measured."""
        if late := [run for run in self.record.runs if run.performance.is_mostly_startup]:
            late.sort(key=lambda run: run.performance.measured_ns)
            startup = describe_long_startup(late[0].performance)
            yield f"Warning{self._describe_example(late)}: {startup}. Increase `time_limit`."
        if not self._measured:
            return
        text = f"Measured {_PHASE_DESCRIPTIONS[self.phase]}"
        if self.phase is not RunPhase.ALL and any(map(is_fault_free, self._measured)):
            text += ", or over the whole workload if a run had no fault"
        if any(len(row.runs) > 1 for row in self.rows):
            text += ". Each figure is the median of the seeds, with their range"
        yield f"{text}."
        yield from self._describe_bottlenecks()

        if short := list(filter(self._is_too_short, self._measured)):
            yield (
                f"Warning{self._describe_example(short)}: throughput is imprecise, "
                f"because {IMPRECISION_REASON}. Increase `time_limit`, or the "
                "`duration` of the faults."
            )
        compares_throughput = (
            MatrixFigure.THROUGHPUT in self.figures and MatrixFigure.VERDICT not in self.figures
        )
        has_warning = any(NoteCode.UNLIMITED_CAPACITY in run.remarks for run in self._measured)
        irrelevant = []
        if not (compares_throughput or has_warning):
            irrelevant = [
                ThroughputBasis.SERVICE_TIMES,
                ThroughputBasis.BANDWIDTH,
                ThroughputBasis.UNLIMITED_CAPACITY,
            ]
        for basis, note in _BASIS_NOTES.items():
            runs = [run for run in self._measured if run.performance.basis is basis]
            if runs and basis not in irrelevant:
                yield f"{note}{self._describe_scope(runs)}."

    def _is_too_short(self, run: MatrixRun) -> bool:
        return any(column.is_imprecise([run]) for column in self.columns)

    def list_notes(self) -> list[str]:
        """Return what a reader needs to know about the figures, and the remarks of the runs."""
        notes = list(self.describe_measurement())
        finished = [row for row in self.rows if row.runs]
        if any(column.summarize(row.runs) is None for column in self.columns for row in finished):
            notes.append(f"`{NO_VALUE}`: a run had too few requests, or did not measure this.")
        known = self._list_operations()
        absent = ", ".join(sorted(set(self.record.display.operations) - {*known, ALL_OPERATIONS}))
        if known and absent:
            notes.append(f"Warning: no run has the operation {absent}, only {', '.join(known)}.")
        if row := next((row for row in self.rows if row.missing_anomalies), None):
            notes.append(self._suggest_expectation(row))

        runs_by_remark: dict[str, list[MatrixRun]] = {}
        for run in self.record.runs:
            for code in sorted(run.remarks.keys() - _BASIS_CODES):
                runs_by_remark.setdefault(code, []).append(run)
        for code, runs in runs_by_remark.items():
            scope = self._describe_scope(runs)
            if len({run.remarks[code] for run in runs}) > 1:
                scope = self._describe_example(runs)
            notes.append(f"Note{scope}: {runs[0].remarks[code]}")
        return notes

    def _suggest_expectation(self, row: MatrixRow) -> str:
        """Say how to exempt a cell from the anomalies that the plan expects."""
        keys = dict(zip(self.record.dimensions, row.labels, strict=True))
        keys |= {f"expect.{name}": "valid" for name in row.missing_anomalies}
        entry = ", ".join(f"{key}: {value}" for key, value in keys.items())
        return (
            "No anomaly: `expect` requires a violation that a run did not have. If it should have "
            f"none, give the plan a `matrix` with these dimensions and `include: [{{{entry}}}]`."
        )

    def _describe_example(self, runs: Sequence[MatrixRun]) -> str:
        """Name the cell of the first run in parentheses, and count the other runs."""
        cell = self.describe_cell(runs[0].cell)
        if len(runs) == 1:
            return f" ({cell})"
        return f" ({cell}; similar in {pluralize(len(runs) - 1, 'other run')})"

    def _describe_scope(self, runs: Sequence[MatrixRun]) -> str:
        """Name the cells of some runs in parentheses, unless these are all the runs."""
        if len(runs) == len(self.record.runs):
            return ""
        cells = dict.fromkeys(f"[{self.describe_cell(run.cell)}]" for run in runs)
        return f" (for {join_truncated(cells)})"


def _count_failed_runs(row: MatrixRow) -> str:
    failed = sum(run.exit_code == EXIT_FAILED for run in row.runs)
    return f"{failed:,} of {len(row.runs):,}" if row.runs else NO_VALUE


def _list_digests(row: MatrixRow) -> str:
    digests = dict.fromkeys(shorten_hash(run.build.digest) for run in row.runs)
    return join_truncated(filter(None, digests)) or NO_VALUE


def _name_top_senders(phases: Sequence[PhaseFigures]) -> str:
    nodes = {phase.messages.busiest_node for phase in phases if phase.messages}
    return " or ".join(sorted(nodes)) or NO_VALUE


def _format_longest_startup(row: MatrixRow) -> str:
    if not row.runs:
        return NO_VALUE
    slowest = max(row.runs, key=lambda run: run.performance.startup_ns).performance
    text = format_duration(slowest.startup_ns)
    return f"{text}, {slowest.startup_unserved:,} unserved" if slowest.startup_unserved else text


def _build_rows(record: MatrixRecord) -> list[MatrixRow]:
    runs: dict[CellLabels, list[MatrixRun]] = {cell.labels: [] for cell in record.cells}
    for run in record.runs:
        runs[run.cell].append(run)
    return [
        MatrixRow(cell.labels, runs[cell.labels], max(0, cell.run_count - len(runs[cell.labels])))
        for cell in record.cells
    ]


def _align(texts: Sequence[str], alignment: str) -> list[str]:
    lines = list(map(sanitize_line, texts))
    width = max(map(len, lines))
    return [f"{line:{alignment}{width}}" for line in lines]
