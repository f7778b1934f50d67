"""Measure a figure in the runs of a matrix's cell, and format it."""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import median
from typing import NamedTuple

from weaklink.harness.analysis.performance import MIN_REQUESTS, OperationFigures, PhaseFigures
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.plan.matrix_options import ALL_OPERATIONS, MatrixFigure
from weaklink.harness.report.text.performance import IMPRECISE_MARK
from weaklink.harness.results.matrix_record import MatrixRun

NO_VALUE = "-"
PERCENTILES = {
    MatrixFigure.P50: 50,
    MatrixFigure.P95: 95,
    MatrixFigure.P99: 99,
    MatrixFigure.MAX: 100,
}
# The headings of the figures that do not belong to one operation.
RUN_FIGURES = {
    MatrixFigure.MESSAGES: "messages/op",
    MatrixFigure.BUSIEST_NODE_MESSAGES: "busiest node's messages/op",
    MatrixFigure.ASKED_TAIL: "reads that asked the tail",
    MatrixFigure.ROLE_CHANGES: "role changes",
}


class SeedRange(NamedTuple):
    """A figure over several seeds. The latency of a request that was not served is infinite."""

    median: float
    low: float
    high: float


class FigureColumn(NamedTuple):
    """A figure of one operation in one phase. Times are in milliseconds."""

    figure: MatrixFigure
    phase: RunPhase
    operation: str = ALL_OPERATIONS

    @property
    def heading(self) -> str:
        """The column's name in a table."""
        if self.figure in RUN_FIGURES:
            return RUN_FIGURES[self.figure]
        is_total = self.operation == ALL_OPERATIONS
        if self.figure is MatrixFigure.THROUGHPUT:
            return "ops/s" if is_total else f"{self.operation}/s"
        if self.figure is MatrixFigure.OUTAGE and is_total:
            return "longest outage"
        return str(self.figure) if is_total else f"{self.operation} {self.figure}"

    def summarize(self, runs: Sequence[MatrixRun]) -> SeedRange | None:
        """Return the median and the range over the runs that measured anything.

        The result is None if one of them lacks this figure. A run with too few requests is often
        the slowest, so the others alone would flatter the cell.
        """
        values = []
        for run in runs:
            if run.performance.phases:
                value = self._measure(run)
                if value is None:
                    return None
                values.append(value)
        return SeedRange(median(values), min(values), max(values)) if values else None

    def format_value(self, runs: Sequence[MatrixRun]) -> str:
        """Format the figure of a cell, as in "2.1 ms (1.9-2.4)"."""
        summary = self.summarize(runs)
        if summary is None:
            return NO_VALUE
        text, low, high = map(format_number, summary)
        is_time = self.figure in PERCENTILES or self.figure is MatrixFigure.OUTAGE
        if is_time and math.isfinite(summary.median):
            text += " ms"
        if self.figure is MatrixFigure.ASKED_TAIL:
            text += "%"
        if self.is_imprecise(runs):
            text = IMPRECISE_MARK + text
        return text if low == high else f"{text} ({low}-{high})"

    def is_imprecise(self, runs: Sequence[MatrixRun]) -> bool:
        """Return whether this is a throughput that one of the runs measured too briefly."""
        if self.figure is not MatrixFigure.THROUGHPUT:
            return False
        return not all(phase.has_precise_throughput for phase in select_phases(runs, self.phase))

    def _measure(self, run: MatrixRun) -> float | None:
        if self.figure is MatrixFigure.ROLE_CHANGES:
            return run.role_changes
        if self.figure is MatrixFigure.OUTAGE:
            outage = get_longest_outage(run, self.operation)
            return None if outage is None else outage / MS
        phase = select_phase(run, self.phase)
        if phase is None:
            return None
        if self.figure is MatrixFigure.MESSAGES:
            return phase.messages.per_operation if phase.messages else None
        if self.figure is MatrixFigure.BUSIEST_NODE_MESSAGES:
            return phase.messages.busiest_per_operation if phase.messages else None
        if self.figure is MatrixFigure.ASKED_TAIL:
            return None if phase.asked_tail is None else 100 * phase.asked_tail
        figures = {**phase.operations, ALL_OPERATIONS: phase.total}.get(self.operation)
        return self._measure_operation(figures) if figures else None

    def _measure_operation(self, figures: OperationFigures) -> float | None:
        if self.figure is MatrixFigure.THROUGHPUT:
            return figures.throughput
        if self.figure is MatrixFigure.UNSERVED:
            return figures.unserved
        if figures.requests < MIN_REQUESTS[PERCENTILES[self.figure]]:
            return None
        latency = getattr(figures, f"{self.figure}_ns")
        return math.inf if latency is None else latency / MS


def get_longest_outage(run: MatrixRun, operation: str) -> Nanos | None:
    """Return the longest outage of one operation, or of any, or None if it was not measured."""
    if operation == ALL_OPERATIONS:
        return run.longest_outage_ns
    return run.performance.longest_outages_ns.get(operation)


def resolve_phase(run: MatrixRun, phase: RunPhase) -> RunPhase:
    """Return the phase to show of a run. A run without faults is the baseline for every phase."""
    return RunPhase.ALL if is_fault_free(run) else phase


def select_phase(run: MatrixRun, phase: RunPhase) -> PhaseFigures | None:
    """Return a run's figures in the phase that `resolve_phase` selects."""
    return run.performance.phases.get(resolve_phase(run, phase))


def select_phases(runs: Sequence[MatrixRun], phase: RunPhase) -> list[PhaseFigures]:
    """Return the figures of those runs that have a phase."""
    return [figures for run in runs if (figures := select_phase(run, phase))]


def is_fault_free(run: MatrixRun) -> bool:
    """Return whether a run was measured, and had no fault in that time."""
    return run.performance.phases.keys() == {RunPhase.BEFORE, RunPhase.ALL}


def format_number(value: float) -> str:
    """Round a figure for display.

    >>> list(map(format_number, [0.12345, 3.0, 12345.6, math.inf]))
    ['0.123', '3', '12,346', 'unserved']
    """
    if math.isinf(value):
        return "unserved"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
