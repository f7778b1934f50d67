"""Event coverage: at which events faults were injected, and which role the node had at the time."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import ROLE_TARGETS
from weaklink.nemesis.recorded.intervals import FaultInterval, parse_role_report

STARTING = "starting"  # The role of a node that a fault has stopped, until it has recovered.
MAX_START_LAG = 2 * SECOND  # A fault may end before its node is ready, and has reported a role.


class AimedFault(Struct, frozen=True):
    """A fault that an event triggered.

    Attributes:
        event: A trigger, such as "sends InstallSnapshot".
        role: The role of the event's node: one of ROLE_TARGETS, STARTING, or "" for any other.
        fault: The declared name of the fault.
    """

    event: str
    role: str
    fault: str


class EventCoverage(Struct, frozen=True):
    """The events of one system at which `fuzz` has injected faults.

    Attributes:
        hit_events: The events that have triggered a fault.
        missed_events: The other events that the search knows.
        combinations: The number of distinct combinations of event, role and fault.
    """

    hit_events: Sequence[str]
    missed_events: Sequence[str]
    combinations: int


class RoleHistory:
    """The role of each node at any time of a run.

    Args:
        history: The run's history.
        stops: The faults that stopped their nodes.
        system: The system. A trigger can select only the roles that it declares.
    """

    def __init__(self, history: History, stops: Sequence[FaultInterval], system: System) -> None:
        self._stops = stops
        self._reports: dict[NodeId, list[tuple[Nanos, str]]] = {}
        selectable = system.roles.intersection(ROLE_TARGETS)
        for op in history.ops:
            if report := parse_role_report(op):
                role = report[0] if report[0] in selectable else ""
                self._reports.setdefault(str(op.node), []).append((op.time, role))

    def _find_stop(self, node: NodeId, time: Nanos) -> FaultInterval | None:
        """Return the fault from which `node` is still recovering at `time`, if any."""
        for stop in reversed(self._stops):
            if stop.start < time <= stop.end + MAX_START_LAG and node in stop.nodes:
                reports = self._reports.get(node, [])
                has_role = any(stop.start < reported <= time for reported, _ in reports)
                if time <= stop.end or not has_role:
                    return stop
        return None

    def find_role(self, node: NodeId, time: Nanos) -> str:
        """Return the role of `node` at `time`, as in `AimedFault`."""
        if self._find_stop(node, time):
            return STARTING
        reports = self._reports.get(node, [])
        count = bisect_right(reports, time, key=lambda report: report[0])
        return reports[count - 1][1] if count else ""
