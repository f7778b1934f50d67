"""Find the periods of a run in which a fault may explain an error."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import classify_outcome
from weaklink.harness.history.history import Call, History
from weaklink.nemesis.recorded.intervals import find_disturbed_periods

DEFAULT_RECOVERY_TIME = 5 * SECOND


class NodeOutage(NamedTuple):
    """Consecutive operations that one node did not serve, before one that it served.

    Attributes:
        calls: The operations that were not served, in the order of their invocations.
        next_served: The operation that ended the outage.
    """

    calls: Sequence[Call]
    next_served: Call


def find_node_outages(calls: Sequence[Call]) -> Iterator[NodeOutage]:
    """Yield the outages that ended.

    An operation without a node, such as one that timed out, counts for each node that answered
    operations of the same name.
    """
    nodes_by_name = defaultdict[str, set[str]](set)
    for call in calls:
        if classify_outcome(call.last_op).is_served:
            nodes_by_name[call.invoke.f].add(call.served_by)
    unserved = defaultdict[str, list[Call]](list)
    for call in calls:
        if classify_outcome(call.last_op).is_served:
            if streak := unserved.pop(call.served_by, None):
                yield NodeOutage(streak, call)
        else:
            for node in [call.served_by] if call.served_by else nodes_by_name[call.invoke.f]:
                unserved[node].append(call)


class FaultWindows:
    """The periods from the start of each fault until the recovery time has passed after its end.

    Without a `recovery_time`, a window lasts 5 s after its fault, or until the end of an outage
    that began in it. An outage that never ends extends nothing.

    Args:
        history: The history with the faults.
        recovery_time: The plan's `recovery_time` in nanoseconds, or None if it sets none.

    Attributes:
        faults: The start and the end of each period with faults, in nanoseconds.
    """

    def __init__(self, history: History, recovery_time: Nanos | None) -> None:
        grace = DEFAULT_RECOVERY_TIME if recovery_time is None else recovery_time
        self.faults = list(find_disturbed_periods(history))
        self._windows = [(start, end + grace) for start, end in self.faults]
        if recovery_time is None and self.faults:
            outages = list(find_node_outages(history.calls))
            self._windows = [(start, _extend(start, end, outages)) for start, end in self._windows]

    def overlaps(self, start: Nanos, end: Nanos) -> bool:
        """Return whether the period from `start` to `end`, in nanoseconds, overlaps a window."""
        return any(start <= closed and opened <= end for opened, closed in self._windows)


def _extend(start: Nanos, end: Nanos, outages: Sequence[NodeOutage]) -> Nanos:
    """Return the end of a window, or of the last outage that began in it if that is later."""
    began_inside = (
        outage
        for outage in outages
        if start <= outage.calls[0].end_time and outage.calls[0].invoke.time <= end
    )
    return max([end, *(outage.next_served.end_time for outage in began_inside)])
