"""Find the figures that show a plan's clients and their placement, and not the system's ability.

docs/experiments.md explains the labels, under "What limits a figure". Each rests on these
measurements of a phase, with the thresholds below:

- Forwarding limits a latency if both the median through followers and the figure itself exceed
  those at the leader, or if no request went to the leader. It limits the throughput of too few
  clients if it adds to the time that they wait. It is not reported if a node was saturated.
- Servers are idle if most requests were reads, and a node had a small share both of the reads and
  of the clients' time. That is not reported if the clients are the limit, if no simulated node was
  saturated, or if all reads involve the leader.
- The rate is the limit if the clients reached it, and their requests were served.
- The number of clients is the limit if they are unpaced, all requests succeeded about as quickly
  as those of the service check, and no node was saturated.
- Waiting clients are the limit if they missed the rate, and were all blocked for a while.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Sequence
from math import ceil
from statistics import median_low

from msgspec import Struct

from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.analysis.performance import (
    MIN_REQUESTS,
    ClientLimit,
    ForwardingFigures,
    PhaseBottlenecks,
    PhaseFigures,
    RunPerformance,
    ThroughputBasis,
    find_percentile,
)
from weaklink.harness.analysis.phases import PhasedRequests, PhasePeriod, RequestSample
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.interfaces.service_check import RunStage

MIN_FORWARDING_COST = 1.1  # Of a latency to that at the leader.
# A latency beyond this multiple of the forwarded requests' median has another cause, like a fault.
MAX_FORWARDED_LATENCY = 1.5
MIN_READS_PER_NODE = 20  # With fewer, a node may get none by chance.
IDLE_SHARE = 0.7  # Of the load on the node that answered the most reads.
REACHED_RATE_SHARE = 0.9
MIN_BLOCKED_SHARE = 0.1  # Of a phase, in which all clients waited.
MAX_UNQUEUED_SLOWDOWN = 1.25  # Of the latencies under load to those of the idle system.
SATURATED_SHARE = 0.85


class ClientSetup(Struct, frozen=True):
    """What a run's history does not say about its clients and nodes.

    Attributes:
        nodes: The nodes to which clients can send requests.
        concurrency: The number of clients.
        is_unpaced: Whether each client sends a request as soon as its previous one has ended.
        forwards_reads: See `SystemCapabilities`.
    """

    nodes: Sequence[NodeId]
    concurrency: int
    is_unpaced: bool
    forwards_reads: bool


def find_bottlenecks(
    history: History, requests: PhasedRequests, performance: RunPerformance, setup: ClientSetup
) -> dict[RunPhase, PhaseBottlenecks]:
    """Return what limited the figures of each phase of `performance`, which measured `requests`."""
    finder = _BottleneckFinder(history, requests, performance, setup)
    return {phase: finder.examine(phase) for phase in performance.phases}


class _BottleneckFinder:
    def __init__(
        self,
        history: History,
        requests: PhasedRequests,
        performance: RunPerformance,
        setup: ClientSetup,
    ) -> None:
        self._ledger = get_ledger(history)
        self._requests = requests
        self._performance = performance
        self._setup = setup
        self._role_reports = defaultdict[NodeId, list[tuple[Nanos, str]]](list)
        for report in history.observations("role"):
            self._role_reports[str(report.node)].append((report.time, report.value[0]))

    def examine(self, phase: RunPhase) -> PhaseBottlenecks:
        figures = self._performance.phases[phase]
        total = self._requests.select(phase)
        forwarding = {}
        for name in figures.operations:
            sample = self._requests.select(phase, name)
            measured = self._measure_forwarding(sample, sum(total.latencies))
            # At a saturated node, the requests that skip the follower only queue for longer.
            if measured and not _is_saturated(figures):
                forwarding[name] = measured
        clients = self._find_client_limit(phase)
        idle_nodes: tuple[NodeId, ...] = ()
        if clients not in (ClientLimit.RATE, ClientLimit.CONCURRENCY):
            idle_nodes = self._find_idle_nodes(figures, total.served)
        return PhaseBottlenecks(forwarding, idle_nodes, clients)

    def _measure_forwarding(
        self, sample: RequestSample, total_wait: Nanos
    ) -> ForwardingFigures | None:
        """Compare an operation at the followers and at the leader. Return None if they are alike.

        `total_wait` is the sum of the latencies of all operations.
        """
        forwarded = []
        direct = []
        for request in sample.served:
            if is_read(request.call.invoke) and not self._setup.forwards_reads:
                continue
            role = self._find_role(request)
            if role == "follower":
                forwarded.append(request.end - request.start)
            elif role == "leader":
                direct.append(request.end - request.start)
        if len(forwarded) < MIN_REQUESTS[50]:
            return None
        share = len(forwarded) / len(sample.served)
        follower_median = median_low(forwarded)
        leader_median = None
        slows_clients = 2 * sum(forwarded) > total_wait
        if direct:
            leader_median = median_low(direct)
            if follower_median < MIN_FORWARDING_COST * leader_median:
                return None
            direct_wait = total_wait - len(forwarded) * (follower_median - leader_median)
            slows_clients = total_wait >= MIN_FORWARDING_COST * direct_wait

        direct.sort()
        latencies = sorted(sample.latencies)
        raised = []
        for percent in MIN_REQUESTS:
            latency = find_percentile(latencies, sample.requests, percent)
            if latency is None or latency > MAX_FORWARDED_LATENCY * follower_median:
                continue
            rank = ceil(len(direct) * percent / 100)
            if not direct or latency >= MIN_FORWARDING_COST * direct[rank - 1]:
                raised.append(percent)
        return ForwardingFigures(
            share, follower_median, leader_median, tuple(raised), slows_clients
        )

    def _find_role(self, request: LedgerEntry) -> str:
        """Return the role that the node which answered a request had last reported, or ""."""
        reports = self._role_reports[_get_server(request)]
        count = bisect_right(reports, request.end, key=lambda report: report[0])
        return reports[count - 1][1] if count else ""

    def _find_idle_nodes(
        self, figures: PhaseFigures, served: Sequence[LedgerEntry]
    ) -> tuple[NodeId, ...]:
        """Return the nodes that were sent too few reads, if they could have relieved the rest."""
        nodes = self._setup.nodes
        if self._setup.forwards_reads or self._has_spare_capacity(figures):
            return ()
        servers = [_get_server(request) for request in served if is_read(request.call.invoke)]
        if 2 * len(servers) < len(served) or len(servers) < MIN_READS_PER_NODE * len(nodes):
            return ()
        counts = Counter(servers)
        if not counts.keys() <= set(nodes):  # The client does not say which node answered.
            return ()
        # A slow node also answers few reads, but its clients spend as much time there as others.
        client_times = Counter[NodeId]()
        for request in served:
            client_times[_get_server(request)] += request.end - request.start
        busiest = max(nodes, key=counts.__getitem__)
        return tuple(
            node
            for node in nodes
            if counts[node] < IDLE_SHARE * counts[busiest]
            and client_times[node] < IDLE_SHARE * client_times[busiest]
        )

    def _has_spare_capacity(self, figures: PhaseFigures) -> bool:
        """Return whether it is known that no node was saturated."""
        if figures.utilization:
            return not _is_saturated(figures)
        return self._performance.basis is ThroughputBasis.UNLIMITED_CAPACITY

    def _find_client_limit(self, phase: RunPhase) -> ClientLimit | None:
        figures = self._performance.phases[phase]
        total = figures.total
        if rate := self._performance.requested_rate:
            if total.request_rate >= REACHED_RATE_SHARE * rate:
                is_served = total.ok + total.rejected >= REACHED_RATE_SHARE * total.requests
                return ClientLimit.RATE if is_served else None
            blocked = self._measure_blocked_time(self._requests.list_periods(phase))
            is_blocked = blocked >= MIN_BLOCKED_SHARE * figures.duration_ns
            return ClientLimit.BLOCKED if is_blocked else None

        if not self._setup.is_unpaced or total.unserved or total.rejected:
            return None
        if _is_saturated(figures):
            return None
        if self._is_unqueued(self._requests.select(phase).served):
            return ClientLimit.CONCURRENCY
        return None

    def _measure_blocked_time(self, periods: Sequence[PhasePeriod]) -> Nanos:
        """Return for how long within `periods` every client had a pending request."""
        changes = []
        for request in self._ledger.select(RunStage.WORKLOAD):
            changes += [(request.start, 1), (request.end, -1)]
        blocked = pending = previous = 0
        for time, change in sorted(changes):
            if pending == self._setup.concurrency:
                for period in periods:
                    blocked += max(0, min(time, period.end) - max(previous, period.start))
            pending += change
            previous = time
        return blocked

    def _is_unqueued(self, served: Sequence[LedgerEntry]) -> bool:
        """Return whether requests were about as fast as those of the service check.

        That check sends one request at a time. The comparison therefore shows a queue at any
        resource, including disks, links and locks, which the busy time of a node does not.
        """
        samples = defaultdict[tuple[str, NodeId], list[Nanos]](list)
        # The checks between episodes meet a system that is still recovering.
        last_start = max(request.start for request in self._ledger.select(RunStage.WORKLOAD))
        for request in self._ledger.select(RunStage.SERVICE_CHECK):
            if request.is_served and request.start >= last_start:
                samples[request.operation, _get_server(request)].append(request.end - request.start)
        idle_latencies = {route: median_low(latencies) for route, latencies in samples.items()}

        loaded_time = idle_time = 0
        for request in served:
            idle_latency = idle_latencies.get((request.operation, _get_server(request)))
            if idle_latency is None:
                return False
            loaded_time += request.end - request.start
            idle_time += idle_latency
        return 0 < loaded_time <= MAX_UNQUEUED_SLOWDOWN * idle_time


def _is_saturated(figures: PhaseFigures) -> bool:
    """Return whether it is known that a node was saturated."""
    return figures.utilization is not None and figures.utilization.share >= SATURATED_SHARE


def _get_server(request: LedgerEntry) -> NodeId:
    """Return the node that answered a request, or "" if its client does not say."""
    return request.call.last_op.node or ""
