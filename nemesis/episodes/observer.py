"""Tell from the events of a run whether the system serves."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Hashable

from msgspec import convert

from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import classify_outcome, is_local
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op, ProcessId
from weaklink.harness.interfaces.service_check import MIN_FAILURES, ServiceReport
from weaklink.nemesis.actions import FaultReport
from weaklink.nemesis.recorded.intervals import parse_role_report

RECENT_UPDATES = 100  # A key that is not among this many updates is no longer in use.


class ServiceObserver:
    """Follows a run's events, to tell whether the system has served since a certain moment.

    Only updates count, because a node may answer reads alone. A rejection counts as well, such as
    that of a lock which is held. This sets the pace of an episode, and never gives a verdict.

    Attributes:
        has_served: Whether an update has been sent and served since the last `watch`.
        has_requests: Whether any request has been sent since then.
        fault_reports: The latest report of each package.
        first_targets: The nodes that each package has hit first, until the dictionary is cleared.
        reported_roles: The roles that any node has had.
    """

    def __init__(self, report: ServiceReport) -> None:
        self.has_served = False
        self.has_requests = False
        self.fault_reports: dict[str, FaultReport] = {}
        self.first_targets: dict[str, tuple[NodeId, ...]] = {}
        self.reported_roles: set[str] = set()
        self._report = report
        self._ignored_nodes: Collection[NodeId] = ()
        self._pending: dict[ProcessId, Op] = {}
        self._sends_updates = False
        self._recent_keys: deque[Hashable] = deque(maxlen=RECENT_UPDATES)
        self._served_keys: set[Hashable] = set()

    def watch(self, ignored_nodes: Collection[NodeId] = ()) -> None:
        """Start over, and from now on disregard what `ignored_nodes` serve."""
        self.has_served = False
        self.has_requests = False
        self._ignored_nodes = ignored_nodes
        self._pending.clear()
        self._recent_keys.clear()
        self._served_keys.clear()

    def has_stalled_key(self) -> bool:
        """Return whether clients keep updating a key that has not been served since `watch`."""
        counts = Counter(key for key in self._recent_keys if key not in self._served_keys)
        return max(counts.values(), default=0) >= MIN_FAILURES

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS and is_fault_report(event):
            package = find_package_name(event)
            report = convert(event.value, FaultReport)
            self.fault_reports[package] = report
            if report.state == "installed":
                self.first_targets.setdefault(package, report.targets)
        elif not event.is_client:
            if role := parse_role_report(event):
                self.reported_roles.add(role[0])
        elif is_local(event):
            return
        elif event.type == INVOKE:
            self.has_requests = True
            self._sends_updates |= not is_read(event)
            self._pending[event.process] = event
            if not is_read(event) and self._report.find_node(event) not in self._ignored_nodes:
                self._recent_keys.append(event.key)
        elif invocation := self._pending.pop(event.process, None):
            node = event.node or self._report.find_node(invocation)
            is_evidence = not (self._sends_updates and is_read(invocation))
            is_served = classify_outcome(event).is_served
            if is_evidence and is_served and node not in self._ignored_nodes:
                self.has_served = True
                self._served_keys.add(invocation.key)
