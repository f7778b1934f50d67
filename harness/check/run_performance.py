"""Measure the performance of a finished run, and determine what its throughput rests on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.analysis.bottlenecks import ClientSetup, find_bottlenecks
from weaklink.harness.analysis.outages import find_longest_outage, list_measured_requests
from weaklink.harness.analysis.performance import (
    RunPerformance,
    ThroughputBasis,
    measure_performance,
)
from weaklink.harness.analysis.phases import split_into_phases
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.driver_options import limits_bandwidth
from weaklink.harness.check.finished_run import FinishedRun
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan
from weaklink.harness.report.extensions import get_report_extension
from weaklink.nemesis.recorded.intervals import find_fault_intervals

SATURATED_CPU_SHARE = 0.85


def measure_run(run: FinishedRun) -> RunPerformance:
    """Return the latency, throughput and message counts of a run."""
    plan = run.plan
    if not get_report_extension(plan).has_load:
        return RunPerformance()
    rate = plan.resolve_rate(run.test.workload_rate)
    is_paced = plan.ops is None and rate != UNLIMITED_RATE
    config = run.test.driver_config
    capabilities = config.system.capabilities
    may_ask_tail = bool(capabilities.chains) and not capabilities.reads_only_at_tail
    requests = split_into_phases(run.history, plan.time_limit, plan.listed_op_count)
    performance = measure_performance(
        requests,
        find_basis(plan, run.driver_result.metrics),
        rate if is_paced else None,
        run.driver_result.message_counters,
        run.driver_result.busy_times,
        run.driver_result.tail_queries if may_ask_tail and not config.has_composite_ops else None,
    )
    if not plan.source_cell:  # Only the table of a matrix shows the rest.
        return performance

    system = config.system
    is_unpaced = plan.ops is None and rate == UNLIMITED_RATE
    setup = ClientSetup(
        system.nodes, plan.concurrency, is_unpaced, system.capabilities.forwards_reads
    )
    return replace(
        performance,
        bottlenecks=find_bottlenecks(run.history, requests, performance, setup),
        longest_outages_ns=_measure_outages(run.history, requests.list_operations()),
    )


def _measure_outages(history: History, operations: Sequence[str]) -> dict[str, Nanos]:
    requests = list_measured_requests(history)
    faults = find_fault_intervals(history)
    return {name: find_longest_outage(requests, faults, name)[1].length for name in operations}


def find_basis(plan: Plan, metrics: Mapping[str, Any]) -> ThroughputBasis:
    """Return what the throughput of a run rests on, given its driver's metrics."""
    if plan.service_times:
        return ThroughputBasis.SERVICE_TIMES
    if plan.driver.is_simulated and limits_bandwidth(plan):
        return ThroughputBasis.BANDWIDTH
    if plan.driver.is_simulated:
        return ThroughputBasis.UNLIMITED_CAPACITY
    if plan.driver.is_deterministic:
        return ThroughputBasis.VIRTUAL_TIME
    if metrics.get("controller_cpu", 0) >= SATURATED_CPU_SHARE:
        return ThroughputBasis.BUSY_CONTROLLER
    if metrics.get("machine_cpu", 0) >= SATURATED_CPU_SHARE:
        return ThroughputBasis.BUSY_MACHINE
    return ThroughputBasis.MEASURED


def warn_about_basis(run: FinishedRun) -> Iterator[RunNote]:
    """Yield a note if a plan measures figures that do not show what the system can do."""
    plan = run.plan
    basis = find_basis(plan, run.driver_result.metrics)
    if basis is ThroughputBasis.UNLIMITED_CAPACITY and _measures_throughput(run):
        remedy = "Measure it with --driver live"
        if run.test.capabilities.supports_service_times:
            remedy = "Model the capacity with `service_times`, or measure it with --driver live"
        message = (
            "simulated nodes have unlimited capacity, so the throughput depends only on the "
            f"clients and on network and disk delays. {remedy}"
        )
        yield RunNote(NoteCode.UNLIMITED_CAPACITY, message)
    if basis is ThroughputBasis.VIRTUAL_TIME and _measures_throughput(run):
        message = (
            "with the driver `vm`, computing takes no time, so the throughput does not show what "
            "the system can do. Measure it with --driver live"
        )
        yield RunNote(NoteCode.UNLIMITED_CAPACITY, message)
    if plan.limits and basis in (ThroughputBasis.BUSY_CONTROLLER, ThroughputBasis.BUSY_MACHINE):
        message = (
            "the run had no CPU time to spare, so the system may be faster than measured. Lower "
            "the `rate`, or use an idle machine"
        )
        yield RunNote(NoteCode.CPU_SATURATED, message)


def _measures_throughput(run: FinishedRun) -> bool:
    """Return whether a plan bounds the throughput, or has clients go at full speed throughout."""
    plan = run.plan
    if any(limit.min_throughput for limit in plan.limits):
        return True
    is_unpaced = plan.ops is None and plan.rate == UNLIMITED_RATE
    return is_unpaced and run.history.end_time >= plan.time_limit
