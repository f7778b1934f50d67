"""Measure the performance of a finished run, and determine what its throughput rests on."""

from __future__ import annotations

from weaklink.harness.analysis.performance import (
    RunPerformance,
    ThroughputBasis,
    measure_performance,
)
from weaklink.harness.analysis.phases import split_into_phases
from weaklink.harness.plan.schema import UNLIMITED_RATE
from weaklink.harness.runner.driving import FinishedRun


def measure_run(run: FinishedRun) -> RunPerformance:
    """Return the latency, throughput and message counts of a run."""
    plan = run.plan
    rate = plan.resolve_rate(run.test.workload_rate)
    is_paced = plan.ops is None and rate != UNLIMITED_RATE
    return measure_performance(
        split_into_phases(run.history, plan.time_limit, plan.listed_op_count),
        _find_basis(run),
        rate if is_paced else None,
        run.driver_result.message_counters,
    )


def _find_basis(run: FinishedRun) -> ThroughputBasis:
    if not run.plan.driver.deterministic:
        return ThroughputBasis.MEASURED
    if run.plan.service_times:
        return ThroughputBasis.SERVICE_TIMES
    return ThroughputBasis.UNLIMITED_CAPACITY
