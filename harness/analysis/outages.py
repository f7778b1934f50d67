"""Find outages: periods in which clients were waiting and no request was served."""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import pairwise
from math import inf
from operator import attrgetter

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.analysis.ledger import LedgerEntry, find_stragglers, get_ledger
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.clients.served import Outcome, may_block
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.nemesis.catalog import MAINTENANCE
from weaklink.nemesis.recorded.intervals import (
    FaultInterval,
    find_fault_intervals,
    find_quorum_losses,
)

IDLE_THRESHOLD: Nanos = SECOND  # A longer gap without pending requests ends an outage.
OVERLAP_DIVISOR = 10  # An outage counts for a period if at least a tenth of it is in that period.


class Outage(Struct, frozen=True):
    """A period in which clients were waiting and no request was served."""

    start: Nanos
    end: Nanos

    @property
    def length(self) -> Nanos:
        """The duration in nanoseconds."""
        return self.end - self.start

    def began_before(self, fault: FaultInterval) -> bool:
        """Return whether the outage began too early for a fault to have caused it.

        It may begin a little before its cause, with a request that was in progress at that time.
        """
        return OVERLAP_DIVISOR * (fault.onset - self.start) > self.length


def list_measured_requests(history: History, nodes: Sequence[str] = ()) -> list[LedgerEntry]:
    """Return the requests that show whether the system as a whole was available.

    After the workload, clients keep asking a node that does not serve, and leave the others idle.
    Given the system's `nodes`, the result also has the waits that a lost majority explains.
    """
    stragglers = find_stragglers(history)
    requests = [
        request
        for request in get_ledger(history).requests
        if request.stage is not RunStage.BASELINE and request.outcome is not Outcome.REFUSED
        if request.stage is RunStage.WORKLOAD or not request.has_alternative
        if request.call.invoke.index not in stragglers
    ]
    measured = [request for request in requests if request.outcome is not Outcome.BLOCKED]
    if nodes:
        measured += _list_futile_waits(history, requests, nodes)
    return measured


def _list_futile_waits(
    history: History, requests: Sequence[LedgerEntry], nodes: Sequence[str]
) -> Iterator[LedgerEntry]:
    """Yield, as unanswered requests, the parts of blocking waits in which the system was down.

    A healthy system may let a client wait, as for a held lock. But the system is down if it has no
    majority, fails a request, and serves none until it has a majority again.
    """
    waits = [
        request
        for request in requests
        if request.outcome is Outcome.BLOCKED
        or (request.is_served and may_block(request.call.invoke))
    ]
    if not waits:
        return
    served = [0, *sorted(request.end for request in requests if request.is_served)]
    failed = sorted(request.end for request in requests if request.outcome.is_failure)
    for start, end in _find_periods_without_majority(history, nodes):
        start = max(start, served[max(0, bisect_left(served, end) - 1)])
        if bisect_right(failed, start) == bisect_right(failed, end):
            continue
        for wait in waits:
            if wait.start < end and wait.end > start:
                yield replace(
                    wait,
                    start=max(start, wait.start),
                    end=min(end, wait.end),
                    outcome=Outcome.NO_ANSWER,
                    is_served=False,
                )


def _find_periods_without_majority(
    history: History, nodes: Sequence[str]
) -> list[tuple[Nanos, Nanos]]:
    periods: list[tuple[Nanos, Nanos]] = []
    for loss in find_quorum_losses(find_fault_intervals(history), nodes):
        continues_previous = periods and periods[-1][1] == loss.start
        periods.append((periods.pop()[0] if continues_previous else loss.start, loss.end))
    return periods


def find_outages(requests: Iterable[LedgerEntry]) -> list[Outage]:
    """Return the periods in which some of `requests` were pending or failing, and none was served.

    The wait of a request that may block, as on a held lock, does not count if it was then served.
    """
    events: list[tuple[Nanos, int, int, bool]] = []  # Time, order, change in pending, is served.
    for request in requests:
        call = request.call
        order = call.completion.index if call.completion else sys.maxsize
        if request.is_served and may_block(call.invoke):
            events.append((request.end, order, 0, True))
        else:
            events.append((request.start, call.invoke.index, 1, False))
            events.append((request.end, order, -1, request.is_served))
    events.sort()

    outages = []
    since: Nanos | None = None
    pending = previous = 0
    for time, _, change, is_served in events:
        if since is not None and not pending and time - previous > IDLE_THRESHOLD:
            outages.append(Outage(since, previous))
            since = None
        elif since is not None and is_served:
            outages.append(Outage(since, time))
            since = None
        pending += change
        previous = time
        if pending and since is None:
            since = time
    if since is not None:
        outages.append(Outage(since, previous))
    return outages


def find_failure_series(
    requests: Iterable[LedgerEntry], group: Callable[[LedgerEntry], Hashable]
) -> Iterator[tuple[list[LedgerEntry], LedgerEntry | None]]:
    """Yield each series of consecutive failures within a group, and the request that ended it.

    Unlike an outage, a series may have long pauses, in which the system may or may not have worked.
    """
    current: dict[Hashable, list[LedgerEntry]] = {}
    for request in requests:
        if not request.is_served and request.outcome.is_failure:
            current.setdefault(group(request), []).append(request)
        elif current and (series := current.pop(group(request), None)):
            yield series, request
    for series in current.values():
        yield series, None


def find_longest_failure_series(
    requests: Sequence[LedgerEntry],
    since: Nanos,
    max_idle: float = inf,
    clip: Callable[[Outage], Outage] | None = None,
) -> tuple[str, Outage]:
    """Find the longest series of requests of one operation or key, of which none was served.

    Args:
        requests: The requests to examine.
        since: The time before which failures do not count.
        max_idle: How long the series may go without a pending request, in nanoseconds. The system
            may or may not have worked in that time.
        clip: Returns the part of an outage that counts. By default, all of it does.

    Returns:
        The operation or key, such as "key 3", and the time from its first to its last failure.
    """
    completed = [
        request for request in requests if request.end >= since and request.call.completion
    ]
    completed.sort(key=attrgetter("end"))
    with_key = [request for request in completed if request.key is not UNSET]
    name = ""
    longest = Outage(0, 0)
    for selected, describe in ((completed, _describe_operation), (with_key, _describe_key)):
        for series, _ in find_failure_series(selected, describe):
            start = series[0].end
            for earlier, request in pairwise(series):
                # The next episode begins only once the system has recovered.
                if request.start - earlier.end > max_idle or request.episode != earlier.episode:
                    start = request.end
                outage = Outage(start, request.end)
                counted = clip(outage) if clip else outage
                if counted.length > longest.length:
                    name = describe(request)
                    longest = counted
    return name, longest


def _describe_operation(request: LedgerEntry) -> str:
    return f"`{request.operation}`"


def _describe_key(request: LedgerEntry) -> str:
    return f"key {request.key}"


def find_longest_outage(
    requests: Sequence[LedgerEntry],
    faults: Sequence[FaultInterval],
    operation: str | None = None,
    clip: Callable[[Outage], Outage] | None = None,
) -> tuple[str, Outage]:
    """Find the longest outage of the whole system, of one operation, or of one key.

    The start-up is no outage. It lasts until the first served request or the first fault. Neither
    is the wait of an operation that may block in a healthy system, as on a held lock.

    Args:
        requests: The result of `list_measured_requests`.
        faults: The history's faults.
        operation: The only operation to consider, once the start-up is over.
        clip: Returns the part of an outage that counts. By default, all of it does.

    Returns:
        The operation or key, and the outage. The former is "" if nothing at all was served for at
            least nine tenths of that time.
    """
    first_answer = min((request.end for request in requests if request.is_served), default=0)
    started = min([first_answer, *(fault.start for fault in faults)])
    if operation is not None:
        requests = [request for request in requests if request.call.invoke.f == operation]
    outages = {"": find_outages(requests)} | _find_outages_by(requests, attrgetter("operation"))

    name = ""
    longest = Outage(0, 0)
    for f in outages:
        for outage in outages[f]:
            if clip:
                outage = clip(outage)
            start = max(outage.start, started)
            if outage.end - start > longest.length:
                name = f"`{f}`" if f else ""
                longest = Outage(start, outage.end)
    # Requests for one key are rare, so the wait for the next one must not count.
    scope, series = find_longest_failure_series(requests, started, IDLE_THRESHOLD, clip)
    if series.length > longest.length:
        name = scope
        longest = series
    total = longest_outage(outages[""], longest.start, longest.end)
    return ("" if total.length >= 0.9 * longest.length else name), longest


def describe_sparse_failures(scope: str, series: Outage) -> str:
    """Describe a series of failures that is too sparse to prove an outage."""
    return (
        f"all requests for {scope} failed for {format_duration(series.length)}, from "
        f"{format_duration(series.start)}, but too few were sent to call that an outage"
    )


def describe_outage(scope: str, outage: Outage, faults: Sequence[FaultInterval]) -> str:
    """Describe an outage, with the faults that overlap most of it, or else the one before it.

    A fault that began later may have prolonged the outage, and is named separately.

    >>> describe_outage("`write`", Outage(2 * SECOND, 5 * SECOND), [])
    '3 s for `write`, from 2 s, and began while no fault was active'
    """

    def measure_overlap(fault: FaultInterval) -> Nanos:
        return min(fault.end, outage.end) - max(fault.onset, outage.start)

    started = [fault for fault in faults if fault.onset < outage.end]
    earlier = [fault for fault in started if not outage.began_before(fault)]
    later = [fault for fault in started if outage.began_before(fault)]
    beginning = "while no fault was active"
    sequel = ""
    if earlier:
        main = max(earlier, key=measure_overlap)
        others = [fault for fault in earlier if 2 * measure_overlap(fault) > outage.length]
        names = _name_faults([main, *others])
        if measure_overlap(main) < 0:
            beginning = f"after {names} had ended"
        else:
            beginning = f"during {names}"
            if 2 * (outage.end - main.end) > outage.length:
                sequel = ". Most of it came after that fault had ended"
    if later:
        sequel = f". It continued during {_name_faults(later)}"
    affected = f" for {scope}" if scope else ""
    length = format_duration(outage.length)
    return (
        f"{length}{affected}, from {format_duration(outage.start)}, and began {beginning}{sequel}"
    )


def _name_faults(faults: Sequence[FaultInterval]) -> str:
    """Return a phrase such as "the faults `kill` on n1, n2 and `pause` on n3"."""
    nodes_by_name: dict[str, set[str]] = {}
    for fault in faults:
        if fault.type is MAINTENANCE or not fault.nodes:  # Its label names the task, or the links.
            nodes_by_name[fault.label] = set()
        else:
            nodes_by_name.setdefault(fault.name, set()).update(fault.nodes)
    names = [
        f"`{name}` on {', '.join(sorted(nodes))}" if nodes else f"`{name}`"
        for name, nodes in nodes_by_name.items()
    ]
    return f"the {'fault' if len(names) == 1 else 'faults'} {join_with_conjunction(names, 'and')}"


def _find_outages_by(
    requests: Sequence[LedgerEntry], get_name: Callable[[LedgerEntry], str]
) -> dict[str, list[Outage]]:
    groups = defaultdict[str, list[LedgerEntry]](list)
    for request in requests:
        groups[get_name(request)].append(request)
    return {name: find_outages(groups[name]) for name in sorted(groups)}


def longest_outage(outages: Sequence[Outage], start: Nanos, end: Nanos) -> Outage:
    """Return the longest outage of which at least 10% lies between `start` and `end`.

    `outages` must be in time order. If none qualifies, the result has length 0.
    """
    first = bisect_left(outages, start, key=lambda o: o.end)
    stop = bisect_left(outages, end, key=lambda o: o.start)
    longest = None
    longest_length = -1
    for outage in outages[first:stop]:
        length = outage.length
        if length > longest_length:
            overlap = min(outage.end, end) - max(outage.start, start)
            if OVERLAP_DIVISOR * overlap >= length:
                longest = outage
                longest_length = length
    return longest or Outage(start, start)


class FaultImpact(Struct, frozen=True):
    """The longest outage of each operation type around the start and the end of a fault.

    `at_end` is None if the fault never ended. Of an outage that began before the fault, only the
    part from the fault's onset counts.
    """

    fault: FaultInterval
    at_start: dict[str, Outage]
    at_end: dict[str, Outage] | None


def find_fault_impacts(history: History, faults: Sequence[FaultInterval]) -> list[FaultImpact]:
    """Return the longest outages around the start and the end of each fault.

    They are computed for each operation type, over the period from the fault's onset (or end) until
    the next onset or end of any fault.
    """
    if not faults:
        return []
    outages_by_f = _find_outages_by(list_measured_requests(history), attrgetter("call.invoke.f"))
    boundaries = sorted({time for fault in faults for time in (fault.onset, fault.end)})

    def longest_after(onset: Nanos, time: Nanos, fault: FaultInterval) -> dict[str, Outage]:
        i = bisect_right(boundaries, time)
        until = boundaries[i] if i < len(boundaries) else _history_end(history) + 1
        longest = {}
        for f, outages in outages_by_f.items():
            outage = longest_outage(outages, onset, until)
            if outage.began_before(fault):
                outage = Outage(fault.onset, outage.end)
            longest[f] = outage
        return longest

    return [
        FaultImpact(
            fault,
            longest_after(fault.onset, fault.start, fault),
            longest_after(fault.end, fault.end, fault) if fault.ended else None,
        )
        for fault in faults
    ]


def _history_end(history: History) -> Nanos:
    return max(history.times, default=0)
