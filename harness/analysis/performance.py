"""Compute the latency, throughput and message counts of each phase and operation of a run.

docs/experiments.md states the semantics.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from enum import StrEnum
from math import ceil

from msgspec import Struct

from weaklink.harness.analysis.phases import PhasedRequests, PhasePeriod, RequestSample
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.performance import (
    BusyTimeCounters,
    MessageCounters,
    NodeActivity,
    NodeResource,
    RunPhase,
)

MIN_REQUESTS = {50: 5, 95: 20, 99: 100, 100: 1}  # What each percentile needs.


class OperationFigures(Struct, frozen=True):
    """The outcomes, latency and throughput of one operation, or of all, in one phase.

    A request that was not served ranks as slower than all others. A percentile is None if it falls
    on such a request, or if there are too few requests.

    Attributes:
        ok: The requests that succeeded.
        rejected: Those that got a refusal which a healthy system can give, such as a
            compare-and-set with the wrong value. They count as served.
        failed: Those that had no effect because of an error.
        timeouts: Those that timed out, or never completed.
        unknown: Those that may have had an effect despite an error.
        throughput: The successful completions per second.
        request_rate: The invocations per second.
        p50_ns: The median latency. It needs 5 requests.
        p95_ns: The 95th percentile. It needs 20 requests.
        p99_ns: The 99th percentile. It needs 100 requests.
        max_ns: The highest latency.
    """

    ok: int = 0
    rejected: int = 0
    failed: int = 0
    timeouts: int = 0
    unknown: int = 0
    throughput: float = 0.0
    request_rate: float = 0.0
    p50_ns: Nanos | None = None
    p95_ns: Nanos | None = None
    p99_ns: Nanos | None = None
    max_ns: Nanos | None = None

    @property
    def unserved(self) -> int:
        """The number of requests that were not served."""
        return self.failed + self.timeouts + self.unknown

    @property
    def requests(self) -> int:
        """The number of requests with any outcome."""
        return self.ok + self.rejected + self.unserved


class MessageFigures(Struct, frozen=True):
    """The messages that were sent in a phase, including heartbeats, per successful operation.

    Attributes:
        per_operation: Those of all nodes and clients.
        busiest_node: The replica that sent the most.
        busiest_per_operation: Those that this replica sent.
    """

    per_operation: float
    busiest_node: NodeId
    busiest_per_operation: float


class NodeUtilization(Struct, frozen=True):
    """The share of a phase, from 0 to 1, that a node spent on one activity at full capacity."""

    node: NodeId
    share: float
    activity: NodeActivity = NodeActivity.PROCESSING


class PhaseFigures(Struct, frozen=True):
    """The performance in one phase.

    Attributes:
        duration_ns: The total length of the phase.
        total: The figures of all operations together.
        operations: The figures of each operation. All phases of a run have the same names.
        messages: None unless the nodes are simulated state machines, and an operation succeeded.
        utilization: That of the busiest node. None unless a simulation has service times, or a
            bandwidth for its nodes.
        has_precise_throughput: Whether the phase was long enough to measure throughput.
        asked_tail: The share of the successful reads, from 0 to 1, for which a replica had to ask
            its chain's tail. None if only tails serve reads, or there is no chain or no read.
    """

    duration_ns: Nanos
    total: OperationFigures
    operations: Mapping[str, OperationFigures]
    messages: MessageFigures | None = None
    utilization: NodeUtilization | None = None
    has_precise_throughput: bool = True
    asked_tail: float | None = None


class ForwardingFigures(Struct, frozen=True):
    """What it cost an operation that followers had to involve the leader.

    Attributes:
        share: The fraction of the served requests that went through a follower.
        follower_p50_ns: Their median latency.
        leader_p50_ns: That of the requests which went to the leader, or None if none did.
        percentiles: The percentiles of the operation that forwarding raised. 100 is the maximum.
        slows_clients: Whether it took up a noticeable part of the clients' time.
    """

    share: float
    follower_p50_ns: Nanos
    leader_p50_ns: Nanos | None
    percentiles: tuple[int, ...]
    slows_clients: bool


class ClientLimit(StrEnum):
    """How the clients limited the load."""

    RATE = "rate"  # They sent what the plan asks for, and it was served.
    CONCURRENCY = "concurrency"  # They ran at full speed, but their requests hardly queued.
    BLOCKED = "blocked"  # They sent less than the plan asks for, because all of them were waiting.


class PhaseBottlenecks(Struct, frozen=True):
    """What limited the figures of a phase, other than the system's own speed.

    Attributes:
        forwarding: By operation, for those that were slower through a follower.
        idle_nodes: The nodes that were sent far fewer reads than others, which were the limit.
        clients: How the clients limited the load, if they did.
    """

    forwarding: Mapping[str, ForwardingFigures] = {}
    idle_nodes: tuple[NodeId, ...] = ()
    clients: ClientLimit | None = None


class ThroughputBasis(StrEnum):
    """What a run's throughput rests on."""

    MEASURED = "measured"  # A live run.
    BUSY_CONTROLLER = "busy-controller"  # A live run in which Weaklink had no CPU time to spare.
    BUSY_MACHINE = "busy-machine"  # A live run in which the machine had none.
    SERVICE_TIMES = "service-times"  # A simulation with `service_times`.
    BANDWIDTH = "bandwidth"  # A simulation without them, but with a limited bandwidth.
    UNLIMITED_CAPACITY = "unlimited-capacity"  # A simulation in which computing takes no time.
    VIRTUAL_TIME = "virtual-time"  # A run of `vm`, in which only system calls take time.


class RunPerformance(Struct, frozen=True):
    """The latency and throughput of a run, without its start-up and its final reads.

    Attributes:
        phases: The figures of "before", "during", "after" and "all", as far as the run has these
            phases. It is empty if nothing was measured.
        startup_ns: The length of the start-up.
        requested_rate: The invocations per second that the plan asks for, or None if it sets no
            limit or lists its operations.
        basis: What the throughput rests on.
        startup_unserved: The number of unserved requests that were left out with the start-up.
        bottlenecks: What limited each phase. It is measured only in a cell of a matrix.
        longest_outages_ns: The longest outage of each operation in the whole run. It too is
            measured only in a cell.
    """

    phases: Mapping[RunPhase, PhaseFigures] = {}
    startup_ns: Nanos = 0
    requested_rate: float | None = None
    basis: ThroughputBasis = ThroughputBasis.MEASURED
    startup_unserved: int = 0
    bottlenecks: Mapping[RunPhase, PhaseBottlenecks] = {}
    longest_outages_ns: Mapping[str, Nanos] = {}

    @property
    def measured_ns(self) -> Nanos:
        """The length of all phases together."""
        return self.phases[RunPhase.ALL].duration_ns if self.phases else 0

    @property
    def is_mostly_startup(self) -> bool:
        """Whether the start-up was longer than the time that was measured."""
        return self.startup_ns > self.measured_ns


def measure_performance(
    requests: PhasedRequests,
    basis: ThroughputBasis = ThroughputBasis.MEASURED,
    requested_rate: float | None = None,
    counters: MessageCounters | None = None,
    busy_times: BusyTimeCounters | None = None,
    tail_queries: Sequence[Nanos] | None = None,
) -> RunPerformance:
    """Compute the figures of each phase that a run has."""
    names = requests.list_operations()
    phases = {}
    for phase in RunPhase:
        duration = requests.measure_duration(phase)
        if not (duration and names):
            continue
        total = requests.select(phase)
        messages = None
        if counters and total.successes:
            messages = _count_messages(counters, requests.list_periods(phase), total.successes)
        utilization = None
        if busy_times:
            utilization = _find_busiest_node(busy_times, requests.list_periods(phase), duration)
        operations = {name: _summarize(requests.select(phase, name), duration) for name in names}
        phases[phase] = PhaseFigures(
            duration,
            _summarize(total, duration),
            operations,
            messages,
            utilization,
            requests.has_precise_throughput(phase),
            _measure_asked_tail(tail_queries, requests, phase),
        )
    return RunPerformance(
        phases, requests.startup, requested_rate, basis, requests.startup_unserved
    )


def find_percentile(latencies: Sequence[Nanos], requests: int, percent: int) -> Nanos | None:
    """Return a percentile by the nearest-rank method, or None as `OperationFigures` describes.

    Args:
        latencies: The sorted latencies of the requests that were served.
        requests: The number of all requests.
        percent: A key of `MIN_REQUESTS`.

    >>> find_percentile([1, 2, 3], 6, 50), find_percentile([1, 2, 3], 7, 50)
    (3, None)
    """
    rank = ceil(requests * percent / 100)
    if requests < MIN_REQUESTS[percent] or rank > len(latencies):
        return None
    return latencies[rank - 1]


def _summarize(sample: RequestSample, duration: Nanos) -> OperationFigures:
    latencies = sorted(sample.latencies)
    requests = sample.requests
    return OperationFigures(
        ok=len(latencies) - sample.rejected,
        rejected=sample.rejected,
        failed=sample.failed,
        timeouts=sample.timeouts,
        unknown=sample.unknown,
        throughput=sample.successes * SECOND / duration,
        request_rate=sample.invocations * SECOND / duration,
        p50_ns=find_percentile(latencies, requests, 50),
        p95_ns=find_percentile(latencies, requests, 95),
        p99_ns=find_percentile(latencies, requests, 99),
        max_ns=find_percentile(latencies, requests, 100),
    )


def _count_messages(
    counters: MessageCounters, periods: Sequence[PhasePeriod], successes: int
) -> MessageFigures:
    def count_sent(replica: NodeId | None) -> int:
        return sum(
            counters.count_until(period.end, replica) - counters.count_until(period.start, replica)
            for period in periods
        )

    busiest = max(counters.replicas, key=count_sent)
    return MessageFigures(count_sent(None) / successes, busiest, count_sent(busiest) / successes)


def _measure_asked_tail(
    tail_queries: Sequence[Nanos] | None, requests: PhasedRequests, phase: RunPhase
) -> float | None:
    if tail_queries is None or not (reads := requests.select(phase, "read").successes):
        return None
    asked = sum(
        bisect_right(tail_queries, period.end) - bisect_right(tail_queries, period.start)
        for period in requests.list_periods(phase)
    )
    return min(1.0, asked / reads)  # A live report can fall just before its read's phase.


def _find_busiest_node(
    counters: BusyTimeCounters, periods: Sequence[PhasePeriod], duration: Nanos
) -> NodeUtilization:
    def measure_busy_time(resource: NodeResource) -> Nanos:
        return sum(
            counters.measure_until(period.end, resource)
            - counters.measure_until(period.start, resource)
            for period in periods
        )

    busiest = max(counters.resources, key=measure_busy_time)
    node, activity = busiest
    # A message counts in full when its service begins, so the sum can exceed the phase.
    return NodeUtilization(node, min(1.0, measure_busy_time(busiest) / duration), activity)
