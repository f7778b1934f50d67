"""Find the evidence that a live system which did not answer may only have been slow."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.analysis.ledger import LedgerEntry, RequestLedger
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.interfaces.service_check import RunStage, ServiceFailure

# A server that was busy for this long has shown how many requests it can serve.
THROUGHPUT_WINDOW = SECOND
DRAIN_MARGIN = 2  # A server with a long backlog does not keep up the pace of its best second.
_LOAD_REMEDY = "Lower `rate` or `concurrency`, or raise the system's `timeout`."


def explain_slowness(
    ledger: RequestLedger, failure: ServiceFailure, request: LedgerEntry, message: str
) -> Finding | None:
    """Return an unknown verdict if the machine or the load may have caused a failure.

    Args:
        ledger: The requests of the run.
        failure: What still failed when the service check gave up.
        request: The last request that had the ordinary timeout.
        message: The failure in words.
    """
    if failure.starved_nodes:
        nodes = join_with_conjunction(list(failure.starved_nodes), "and")
        return FindingCode.MACHINE_SATURATED.finding(
            f"{message}; the machine was saturated: {nodes} often waited for a CPU",
            time_ns=request.start,
        )
    if not failure.extended_timeout:
        return None
    served_times = sorted(each.end for each in ledger.requests if each.is_served)
    abandoned = _list_abandoned(ledger, request)
    throughput = _measure_peak_throughput(served_times)
    if not (abandoned and throughput):
        return None
    drained_at = abandoned[0].start + DRAIN_MARGIN * len(abandoned) * SECOND / throughput
    if drained_at <= request.end + failure.extended_timeout:
        return None
    return FindingCode.CLUSTER_OVERLOADED.finding(
        f"{message}; it may still have been working on {len(abandoned):,} requests that had "
        f"timed out, because it never served more than {throughput:,} a second",
        remedy=_LOAD_REMEDY,
        time_ns=request.start,
    )


def _list_abandoned(ledger: RequestLedger, request: LedgerEntry) -> list[LedgerEntry]:
    """Return the workload's requests that timed out since the node of `request` last served."""
    earlier = [each for each in ledger.requests if each.start <= request.start]
    last_served = max(
        (each.start for each in earlier if each.is_served and each.node == request.node), default=0
    )
    return [
        each
        for each in earlier
        if each.start > last_served and each.stage is RunStage.WORKLOAD and each.code == "timeout"
    ]


def _measure_peak_throughput(times: Sequence[Nanos]) -> int:
    """Return how many of the sorted `times` fall into the busiest second."""
    counts = (
        position + 1 - bisect_left(times, time - THROUGHPUT_WINDOW)
        for position, time in enumerate(times)
    )
    return max(counts, default=0)
