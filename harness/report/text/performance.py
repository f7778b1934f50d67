"""Format a run's latency and throughput for its summary and its page."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from weaklink.harness.analysis.operation_counts import OperationCounts
from weaklink.harness.analysis.performance import (
    MIN_REQUESTS,
    OperationFigures,
    PhaseFigures,
    RunPerformance,
    ThroughputBasis,
)
from weaklink.harness.analysis.phases import IMPRECISION_REASON
from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.base.text import pluralize, sanitize_line
from weaklink.harness.interfaces.performance import NodeActivity, RunPhase
from weaklink.harness.report.text.evidence import MAX_BRIEF_OPERATIONS

BASIS_LABELS = {
    ThroughputBasis.MEASURED: "live",
    ThroughputBasis.BUSY_CONTROLLER: "live, limited by Weaklink's CPU",
    ThroughputBasis.BUSY_MACHINE: "live, limited by the machine's CPUs",
    ThroughputBasis.SERVICE_TIMES: "simulated, with the plan's service times",
    ThroughputBasis.BANDWIDTH: "simulated, with the plan's bandwidth",
    ThroughputBasis.UNLIMITED_CAPACITY: "simulated, with unlimited capacity",
    ThroughputBasis.VIRTUAL_TIME: "in virtual time, where computing is free",
}
IMPRECISE_MARK = "~"
_TOO_FEW = "-"
_UNSERVED = "unserved"
_LONG_STARTUP = 2 * SECOND  # A summary mentions a longer one.
# It also mentions a median latency that the faults raised by this factor, and by this much.
_SLOWDOWN_FACTOR = 3
_MIN_SLOWDOWN = 5 * MS


class PhaseTable(NamedTuple):
    """One phase in the table of a run's page, with the cells of each operation."""

    title: str
    remark: str
    rows: Sequence[Sequence[str]]


class PerformanceTable(NamedTuple):
    """The table of a run's page."""

    columns: Sequence[str]
    phases: Sequence[PhaseTable]
    caption: str


def summarize_performance(
    performance: RunPerformance, counts: Mapping[str, OperationCounts]
) -> list[str]:
    """Return aligned lines with a row for each operation, and a column for each phase.

    `counts` has the outcomes of the whole run. Many operations are added up in one row, and
    only the slowest gets its own.
    """
    phases = _name_phases(performance)
    rows = [["median latency, ok/s", *phases]]
    names = list(counts)
    if len(counts) > MAX_BRIEF_OPERATIONS:
        label = _label_row(f"{len(counts)} types", list(counts.values()))
        rows.append([label, *(_format_cell(phase.total, phase) for phase in phases.values())])
        slowest = find_slowest_operation(phases.values())
        names = [name for name in names if name == slowest]
    for name in names:
        cells = [
            _format_cell(phase.operations.get(name, OperationFigures()), phase)
            for phase in phases.values()
        ]
        if counts[name].ok and name not in performance.phases[RunPhase.ALL].operations:
            cells = ["only in start-up or final reads"] + [""] * (len(phases) - 1)
        title = name if len(names) == len(counts) else f"{name} (slowest)"
        rows.append([_label_row(title, [counts[name]]), *cells])
    if any(phase.utilization for phase in phases.values()):
        rows.append(["busiest node", *(format_utilization([phase]) for phase in phases.values())])

    remarks = []
    if performance.requested_rate:
        rates = ", ".join(_round(phase.total.request_rate) + "/s" for phase in phases.values())
        remarks.append(f"sent {rates} of {_round(performance.requested_rate)}/s requested")
    remarks.append(BASIS_LABELS[performance.basis])

    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    lines.append("; ".join(remarks))
    if not all(phase.has_precise_throughput for phase in phases.values()):
        lines.append(f"{IMPRECISE_MARK} imprecise: {IMPRECISION_REASON}")
    return lines


def describe_slowdown(performance: RunPerformance) -> str:
    """Describe the operation that the faults slowed most, or return "" if none was much slower."""
    before = performance.phases.get(RunPhase.BEFORE)
    during = performance.phases.get(RunPhase.DURING)
    if before is None or during is None:
        return ""
    slowdowns = []
    for name, figures in during.operations.items():
        normal = before.operations.get(name, OperationFigures()).p50_ns
        slow = figures.p50_ns
        if normal and slow and slow >= max(_SLOWDOWN_FACTOR * normal, normal + _MIN_SLOWDOWN):
            slowdowns.append((slow - normal, name, normal, slow))
    if not slowdowns:
        return ""
    _, name, normal, slow = max(slowdowns)
    return (
        f"{sanitize_line(name)}: median {_round(normal / MS)} ms before the faults, and "
        f"{_round(slow / MS)} ms during them"
    )


def find_slowest_operation(phases: Iterable[PhaseFigures]) -> str | None:
    """Return the operation with the highest median in any phase, or None if none has a median."""
    medians = []
    for phase in phases:
        for name, figures in phase.operations.items():
            if figures.requests >= MIN_REQUESTS[50]:
                medians.append((inf if figures.p50_ns is None else figures.p50_ns, name))
    return max(medians)[1] if medians else None


def format_utilization(phases: Iterable[PhaseFigures]) -> str:
    """Name the node that was busiest in any of these phases, as in "n2, 98% busy"."""
    measured = [phase.utilization for phase in phases if phase.utilization]
    if not measured:
        return "-"
    highest = max(measured, key=lambda utilization: utilization.share)
    text = f"{sanitize_line(highest.node)}, {highest.share:.0%} busy"
    if highest.activity is NodeActivity.PROCESSING:
        return text
    return f"{text} {highest.activity}"


def describe_long_startup(performance: RunPerformance) -> str:
    """Describe a start-up that was long, or took most of the run. Return "" for any other."""
    length = format_duration(performance.startup_ns)
    unserved = f"left {pluralize(performance.startup_unserved, 'request')} unserved"
    if performance.is_mostly_startup:
        measured = "nothing"
        if performance.phases:
            measured = f"only {format_duration(performance.measured_ns)}"
        return (
            f"the start-up took most of the run ({length}) and {unserved}; {measured} was measured"
        )
    if performance.startup_ns > _LONG_STARTUP:
        return f"the start-up took {length} and {unserved}"
    return ""


def tabulate_performance(performance: RunPerformance) -> PerformanceTable:
    """Return all figures of each phase and operation."""
    tables = []
    for title, phase in _name_phases(performance).items():
        remark = format_duration(phase.duration_ns)
        if messages := phase.messages:
            remark += (
                f"; {_round(messages.per_operation)} messages per successful operation, "
                f"{_round(messages.busiest_per_operation)} of them from {messages.busiest_node}, "
                "which sent the most"
            )
        if phase.utilization:
            remark += f"; busiest node: {format_utilization([phase])}"
        if phase.asked_tail:
            remark += f"; {_round(100 * phase.asked_tail)}% of the reads asked the tail"
        if not phase.has_precise_throughput:
            remark += f"; ok/s is imprecise, because {IMPRECISION_REASON}"
        rows = [_list_cells(name, figures) for name, figures in phase.operations.items()]
        if len(rows) > 1:
            rows.append(_list_cells("all", phase.total))
        tables.append(PhaseTable(title, remark, rows))

    caption = f"The run was {BASIS_LABELS[performance.basis]}. "
    if performance.requested_rate:
        caption += f"The plan asks for {_round(performance.requested_rate)} requests a second. "
    caption += (
        f"The start-up ({format_duration(performance.startup_ns)}) and the final reads are left "
        f'out. A percentile is "{_TOO_FEW}" if it has too few requests, and "{_UNSERVED}" if it '
        "falls on one that was not served. A request that overlaps a fault counts as during it."
    )
    if startup := describe_long_startup(performance):
        caption += f" Note that {startup}."
    outcomes = ("ok", "rejected", "failed", "timeouts", "unknown")
    latencies = ("p50 (ms)", "p95 (ms)", "p99 (ms)", "max (ms)")
    return PerformanceTable((*latencies, "ok/s", "sent/s", *outcomes), tables, caption)


def _name_phases(performance: RunPerformance) -> dict[str, PhaseFigures]:
    """Return the phases other than `ALL`, by their titles."""
    has_faults = not performance.phases.keys() <= {RunPhase.BEFORE, RunPhase.ALL}
    return {
        f"{phase} faults" if has_faults else "without faults": figures
        for phase, figures in performance.phases.items()
        if phase is not RunPhase.ALL
    }


def _label_row(name: str, counts: Sequence[OperationCounts]) -> str:
    ok = sum(count.ok for count in counts)
    total = ok + sum(count.failed + count.unknown for count in counts)
    share = f"{ok:,}" if ok == total else f"{ok:,} of {total:,}"
    return f"{sanitize_line(name)}: {share} ok"


def _format_latency(figures: OperationFigures) -> str:
    """Format the median and any p99, or else say why there is no median.

    >>> _format_latency(OperationFigures(ok=100, p50_ns=1_830_000, p99_ns=51 * MS))
    '1.8 ms (p99 51)'
    >>> _format_latency(OperationFigures(ok=3)), _format_latency(OperationFigures(timeouts=9))
    ('only 3 sent', 'none served')
    """
    if figures.requests < MIN_REQUESTS[50]:
        return f"only {figures.requests} sent"
    if figures.p50_ns is None:
        return "none served" if figures.unserved == figures.requests else "most unserved"
    median = f"{_round(figures.p50_ns / MS)} ms"
    if figures.p99_ns is None:
        return median
    return f"{median} (p99 {_round(figures.p99_ns / MS)})"


def _format_cell(figures: OperationFigures, phase: PhaseFigures) -> str:
    """Format an operation's latency, throughput and unserved requests in one phase."""
    if not (figures.requests or figures.throughput):
        return "none sent"
    parts = [_format_latency(figures)] if figures.requests else []
    mark = "" if phase.has_precise_throughput else IMPRECISE_MARK
    parts.append(f"{mark}{_round(figures.throughput)}/s")
    if figures.timeouts:
        parts.append(pluralize(figures.timeouts, "timeout"))
    if errors := figures.failed + figures.unknown:
        parts.append(pluralize(errors, "error"))
    return ", ".join(parts)


def _list_cells(name: str, figures: OperationFigures) -> list[str]:
    counts = (figures.ok, figures.rejected, figures.failed, figures.timeouts, figures.unknown)
    return [
        sanitize_line(name),
        _format_percentile(figures, 50, figures.p50_ns),
        _format_percentile(figures, 95, figures.p95_ns),
        _format_percentile(figures, 99, figures.p99_ns),
        _format_percentile(figures, 100, figures.max_ns),
        _round(figures.throughput),
        _round(figures.request_rate),
        *(f"{count:,}" for count in counts),
    ]


def _format_percentile(figures: OperationFigures, percent: int, latency: Nanos | None) -> str:
    if latency is not None:
        return _round(latency / MS)
    return _TOO_FEW if figures.requests < MIN_REQUESTS[percent] else _UNSERVED


def _round(value: float) -> str:
    """Format a number as an integer, or with two significant digits if it is below 10."""
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"
