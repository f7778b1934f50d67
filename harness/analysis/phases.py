"""Divide a run into phases, and assign its requests to them.

docs/experiments.md states the semantics.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from operator import itemgetter
from typing import NamedTuple

from msgspec import Struct

from weaklink.harness.analysis.ledger import LedgerEntry, find_interruptions, get_ledger
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import Outcome
from weaklink.harness.history.history import History
from weaklink.harness.history.op import EVENT_LIMIT_F
from weaklink.harness.interfaces.performance import RunPhase
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import find_disturbed_periods, find_fault_intervals

# The requests in progress at either end of a phase change its throughput by about the ratio of
# their latency to its length. Queues also take several latencies to reach their steady state.
MIN_LATENCIES = 20
IMPRECISION_REASON = (
    f"the phase lasted less than {MIN_LATENCIES} times the median latency of its slowest operation"
)


class PhasePeriod(NamedTuple):
    """An uninterrupted part of a phase."""

    phase: RunPhase
    start: Nanos
    end: Nanos


class RequestSample(Struct):
    """The requests of a phase. `OperationFigures` describes the outcomes.

    Attributes:
        latencies: The latency of each request that succeeded or was rejected, in no order.
        served: Those requests themselves.
        invocations: The number of invocations within the phase.
        successes: The number of successful completions within the phase.
    """

    latencies: list[Nanos] = []
    served: list[LedgerEntry] = []
    rejected: int = 0
    failed: int = 0
    timeouts: int = 0
    unknown: int = 0
    invocations: int = 0
    successes: int = 0

    @property
    def requests(self) -> int:
        """The number of requests, whether or not they were served."""
        return len(self.latencies) + self.failed + self.timeouts + self.unknown

    def add(self, request: LedgerEntry) -> None:
        """Add a request with any outcome."""
        if request.is_served:
            self.latencies.append(request.end - request.start)
            self.served.append(request)
            if request.outcome is Outcome.REJECTED:
                self.rejected += 1
        elif request.call.completion is None or request.code == "timeout":
            self.timeouts += 1
        elif request.call.is_failed:
            self.failed += 1
        else:
            self.unknown += 1

    def extend(self, other: RequestSample) -> None:
        """Add all requests of another sample."""
        self.latencies += other.latencies
        self.served += other.served
        self.rejected += other.rejected
        self.failed += other.failed
        self.timeouts += other.timeouts
        self.unknown += other.unknown
        self.invocations += other.invocations
        self.successes += other.successes


class PhasedRequests(Struct, frozen=True):
    """The measured part of a run.

    Attributes:
        periods: The periods from the end of the start-up to the end of the workload. They are
            consecutive, except for the checks between episodes.
        samples: The requests by phase and operation. There is no entry for `RunPhase.ALL`.
        startup: The length of the start-up.
        startup_unserved: The number of unserved requests that were left out with the start-up.
        startup_wait: The time from the first request until the start-up was over, and the last of
            those unserved requests had ended.
        load_duration: The time from the first request to the end of the last period.
    """

    periods: Sequence[PhasePeriod] = ()
    samples: Mapping[RunPhase, Mapping[str, RequestSample]] = {}
    startup: Nanos = 0
    startup_unserved: int = 0
    startup_wait: Nanos = 0
    load_duration: Nanos = 0

    def list_periods(self, phase: RunPhase) -> list[PhasePeriod]:
        """Return the periods of which a phase consists."""
        return [period for period in self.periods if phase in (period.phase, RunPhase.ALL)]

    def measure_duration(self, phase: RunPhase) -> Nanos:
        """Return the total length of a phase, or 0 if the run does not have it."""
        return sum(period.end - period.start for period in self.list_periods(phase))

    def list_operations(self) -> list[str]:
        """Return the sorted names of the operations of all phases."""
        return sorted({name for by_name in self.samples.values() for name in by_name})

    def select(self, phase: RunPhase, operation: str | None = None) -> RequestSample:
        """Return a phase's requests of one operation, or else of all."""
        selected = RequestSample()
        for sample_phase, by_name in self.samples.items():
            if phase not in (sample_phase, RunPhase.ALL):
                continue
            for name, sample in by_name.items():
                if operation in (name, None):
                    selected.extend(sample)
        return selected

    def has_precise_throughput(self, phase: RunPhase) -> bool:
        """Return whether a phase lasted `MIN_LATENCIES` times the median latency of each operation.

        The slowest operation decides for all, since a client that waits for it sends nothing else.
        """
        medians = []
        for name in self.list_operations():
            latencies = sorted(self.select(phase, name).latencies)
            if latencies:
                medians.append(latencies[(len(latencies) - 1) // 2])
        if not medians:  # Any successes are those of requests from before the phase.
            return not self.select(phase).successes
        return self.measure_duration(phase) >= MIN_LATENCIES * max(medians)


def split_into_phases(
    history: History, time_limit: Nanos, listed_ops: int | None = None
) -> PhasedRequests:
    """Find the phases of a run and the workload's requests, without start-up and refusals.

    Args:
        history: The history of the run.
        time_limit: The plan's time limit. A run with episodes ends with the last one instead.
        listed_ops: The length of the plan's `ops`, if it has that key.
    """
    ledger = get_ledger(history)
    faults = find_disturbed_periods(history)
    event_limits = (op.time for op in history.observations(EVENT_LIMIT_F))
    episodes = find_episodes(history)
    planned_end = episodes[-1].end if episodes else ledger.workload_start + time_limit
    end = min([planned_end, *event_limits])
    if faults:  # After a slow start-up, faults and clients continue beyond the time limit.
        end = max(end, faults[-1][0])
        faults += [(fault.start, fault.end) for fault in find_fault_intervals(history)]

    listed = history.calls[:listed_ops]
    last_index = listed[-1].invoke.index if listed else -1
    requests = [
        request
        for request in ledger.select(RunStage.WORKLOAD)
        if request.start < end and request.call.invoke.index <= last_index
        if request.outcome is not Outcome.REFUSED
    ]
    if not requests:
        return PhasedRequests()
    last_activity = max(request.end for request in requests)
    first_served = min((request.end for request in requests if request.is_served), default=0)
    start = min([first_served, *(fault_start for fault_start, _ in faults)])
    periods = _divide_time(start, min(end, last_activity), faults)
    periods = _remove_interruptions(periods, find_interruptions(history))
    if periods:
        return _assign_requests(requests, periods, ledger.workload_start)
    if start >= end:
        unserved = sum(1 for request in requests if not request.is_served)
        return PhasedRequests(startup=start - ledger.workload_start, startup_unserved=unserved)
    return PhasedRequests()


def _divide_time(
    start: Nanos, end: Nanos, faults: Iterable[tuple[Nanos, Nanos]]
) -> list[PhasePeriod]:
    """Divide the time from `start` to `end` into periods with and without faults."""
    periods = []
    quiet_phase = RunPhase.BEFORE
    time = start
    for fault_start, fault_end in sorted(faults):
        periods.append(PhasePeriod(quiet_phase, time, min(fault_start, end)))
        periods.append(PhasePeriod(RunPhase.DURING, max(time, fault_start), min(fault_end, end)))
        quiet_phase = RunPhase.AFTER
        time = max(time, fault_end)
    periods.append(PhasePeriod(quiet_phase, time, end))

    merged: list[PhasePeriod] = []
    for period in periods:
        if period.start >= period.end:
            continue
        if merged and merged[-1].phase is period.phase:
            merged[-1] = merged[-1]._replace(end=period.end)
        else:
            merged.append(period)
    return merged


def _remove_interruptions(
    periods: Iterable[PhasePeriod], interruptions: Sequence[tuple[Nanos, Nanos]]
) -> list[PhasePeriod]:
    """Return the parts of `periods` in which the workload ran. Both lists are in time order."""
    parts = []
    for phase, start, end in periods:
        index = bisect_right(interruptions, start, key=itemgetter(1))
        while index < len(interruptions) and interruptions[index][0] < end:
            parts.append(PhasePeriod(phase, start, interruptions[index][0]))
            start = interruptions[index][1]
            index += 1
        parts.append(PhasePeriod(phase, start, end))
    return [part for part in parts if part.start < part.end]


def _assign_requests(
    requests: Sequence[LedgerEntry], periods: Sequence[PhasePeriod], workload_start: Nanos
) -> PhasedRequests:
    """Group the requests by phase and operation. One that overlaps a fault counts as `DURING`."""
    samples: dict[RunPhase, dict[str, RequestSample]] = {
        period.phase: defaultdict(RequestSample) for period in periods
    }
    by_period = [samples[period.phase] for period in periods]
    starts = [period.start for period in periods]
    end = periods[-1].end
    unserved = []
    for request in requests:
        name = request.call.invoke.f
        first = bisect_right(starts, request.start) - 1  # It is -1 during the start-up.
        last = bisect_right(starts, request.end) - 1
        if request.outcome is Outcome.OK and starts[0] < request.end <= end:
            by_period[last][name].successes += 1

        if first < last and _has_fault(periods[max(first, 0) : last + 1]):
            samples[RunPhase.DURING][name].add(request)
        elif first >= 0:
            by_period[first][name].add(request)
        elif not request.is_served:
            unserved.append(request)
        if first >= 0:
            by_period[first][name].invocations += 1

    wait_ends = [request.end if request.call.completion else end for request in unserved]
    first_request = requests[0].start
    return PhasedRequests(
        periods,
        samples,
        startup=max(0, starts[0] - workload_start),
        startup_unserved=len(unserved),
        startup_wait=max(first_request, starts[0], *wait_ends) - first_request,
        load_duration=end - first_request,
    )


def _has_fault(periods: Sequence[PhasePeriod]) -> bool:
    return any(period.phase is RunPhase.DURING for period in periods)
