"""Find the workload's requests that met some faults, and the faults of each episode."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter

from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import is_local
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.nemesis.recorded.episodes import RecordedEpisode
from weaklink.nemesis.recorded.intervals import FaultInterval

TimeSpan = tuple[Nanos, Nanos]


def merge_fault_periods(faults: Iterable[FaultInterval]) -> list[TimeSpan]:
    """Return the disjoint periods in which requests test any of `faults`, in time order."""
    periods: list[TimeSpan] = []
    for start, end in sorted((fault.start, fault.effect_end) for fault in faults):
        if periods and start <= periods[-1][1]:
            periods[-1] = (periods[-1][0], max(end, periods[-1][1]))
        else:
            periods.append((start, end))
    return periods


def find_main_periods(
    episodes: Iterable[RecordedEpisode], faults: Sequence[FaultInterval]
) -> list[TimeSpan]:
    """Return when the faults of each episode were active, apart from those that only prepare it.

    A preparation is not the last fault, and leaves its nodes in the cluster.
    `faults` must be sorted by their start.
    """
    periods = []
    for episode in episodes:
        own = _select_episode_faults(episode, faults)
        if own:
            # A rolling fault has an interval for each node.
            start = next(
                fault.start
                for fault in own
                if fault.package == own[-1].package or fault.type.node_effect.takes_node_out
            )
            # Nodes that stopped earlier return later.
            stops = (fault for fault in own if fault.type.node_effect.takes_node_out)
            end = max(fault.effect_end for fault in (own[-1], *stops))
            periods.append((start, min(end, episode.end)))
    return periods


def _select_episode_faults(
    episode: RecordedEpisode, faults: Sequence[FaultInterval]
) -> Sequence[FaultInterval]:
    """Return the faults that began in an episode. `faults` must be sorted by their start."""
    first = bisect_left(faults, episode.start, key=attrgetter("start"))
    stop = bisect_left(faults, episode.end, key=attrgetter("start"))
    return faults[first:stop]


class FaultTraffic:
    """The requests that can show what a fault did: the workload's, if they reach the system.

    Each method takes disjoint periods in time order.

    Attributes:
        operations: The sorted kinds of these requests.
    """

    def __init__(self, history: History) -> None:
        requests = [
            request
            for request in get_ledger(history).select(RunStage.WORKLOAD, RunStage.FINAL_READS)
            if not is_local(request.call.invoke)
        ]
        self.operations = sorted({request.operation for request in requests})
        self._served = [request for request in requests if request.is_served]
        self._served.sort(key=attrgetter("end"))
        self._unserved = [request for request in requests if not request.is_served]

    def list_served(self, periods: Sequence[TimeSpan]) -> list[LedgerEntry]:
        """Return the requests that succeeded or were rejected within a period."""
        served = []
        for start, end in periods:
            first = bisect_left(self._served, start, key=attrgetter("end"))
            stop = bisect_right(self._served, end, key=attrgetter("end"))
            served += self._served[first:stop]
        return served

    def list_successes(self, periods: Sequence[TimeSpan]) -> list[LedgerEntry]:
        """Return the requests that succeeded within a period."""
        return [request for request in self.list_served(periods) if request.call.is_ok]

    def list_stopped(self, periods: Sequence[TimeSpan]) -> list[LedgerEntry]:
        """Return the failures that overlap a period, and the requests that waited for its end."""
        starts = [start for start, _ in periods]
        stopped = []
        for request in self._unserved:
            begun = bisect_right(starts, request.end)
            if begun and request.start <= periods[begun - 1][1] and request.outcome.is_failure:
                stopped.append(request)
        for request in self._served:
            begun = bisect_right(starts, request.start)
            if begun and request.start <= periods[begun - 1][1] < request.end:
                stopped.append(request)
        return stopped
