"""Tell from the events of a run whether the system serves."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Hashable

from msgspec import convert

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import (
    classify_operation,
    classify_outcome,
    identify_error,
    is_local,
)
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, Op, ProcessId
from weaklink.harness.interfaces.driver import NODE_LOST
from weaklink.harness.interfaces.service_check import MIN_FAILURES, ServiceReport
from weaklink.nemesis.actions import FaultReport
from weaklink.nemesis.recorded.intervals import parse_role_report

RECENT_UPDATES = 100  # A key that is not among this many updates is no longer in use.


class ServiceObserver:
    """Follows a run's events, to tell whether the system has served since a certain moment.

    Only updates count, because a node may answer reads alone. A rejection counts as well, such as
    that of a lock which is held. This sets the pace of an episode. A wait for a failover that ends
    without service is also recorded, as `FailoverOutcome.UNSERVED`, and a checker reports that.

    Attributes:
        fault_reports: The latest report of each package.
        first_targets: The nodes that each package has hit first, until the dictionary is cleared.
        reported_roles: The roles that any node has had.
        roles: The latest role of each node.
        asked_nodes: The nodes to which a request has been sent since the last `watch`.
        lost_nodes: The nodes that have exited by themselves, and that nothing has restarted.
        served_count: How many updates have been sent and served since the last `watch`.
        outage: The time from the first update since the last `watch` until one was served.
        latency: How long that update took.
        has_timed_out: Whether a node that is not ignored has left an update without an answer.
    """

    def __init__(self, report: ServiceReport) -> None:
        self.fault_reports: dict[str, FaultReport] = {}
        self.first_targets: dict[str, tuple[NodeId, ...]] = {}
        self.reported_roles: set[str] = set()
        self.roles: dict[NodeId, str] = {}
        self.asked_nodes: set[NodeId] = set()
        self.lost_nodes: set[NodeId] = set()
        self.served_count = 0
        self.outage: Nanos = 0
        self.latency: Nanos = 0
        self.has_timed_out = False
        self._leaders: set[NodeId] = set()  # They served updates that the other nodes refuse.
        self._first_update: Nanos | None = None
        self._report = report
        self._ignored_nodes: Collection[NodeId] = ()
        self._pending: dict[ProcessId, Op] = {}
        self._sends_updates = False
        self._recent_keys: deque[Hashable] = deque(maxlen=RECENT_UPDATES)
        self._served_keys: set[Hashable] = set()

    def watch(self, ignored_nodes: Collection[NodeId] = ()) -> None:
        """Start over, and from now on disregard what `ignored_nodes` serve."""
        self.asked_nodes.clear()
        self.served_count = 0
        self.outage = 0
        self.latency = 0
        self.has_timed_out = False
        self._first_update = None
        self._ignored_nodes = ignored_nodes
        self._leaders.clear()
        self._pending.clear()
        self._recent_keys.clear()
        self._served_keys.clear()

    @property
    def has_served(self) -> bool:
        """Whether an update has been sent and served since the last `watch`."""
        return self.served_count > 0

    @property
    def sole_server(self) -> NodeId | None:
        """The only node that has served updates since the last `watch`, if the others refuse."""
        return next(iter(self._leaders)) if len(self._leaders) == 1 else None

    @property
    def pending_count(self) -> int:
        """How many of the requests since the last `watch` have no answer yet."""
        return len(self._pending)

    def has_stalled_key(self) -> bool:
        """Return whether clients keep updating a key that has not been served since `watch`."""
        counts = Counter(key for key in self._recent_keys if key not in self._served_keys)
        return max(counts.values(), default=0) >= MIN_FAILURES

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS and is_fault_report(event):
            self._record_fault(event)
        elif not event.is_client:
            self._record_observation(event)
        elif is_local(event):
            return
        elif event.type == INVOKE:
            self._record_request(event)
        elif invocation := self._pending.pop(event.process, None):
            self._record_answer(invocation, event)

    def _record_fault(self, event: Op) -> None:
        package = find_package_name(event)
        report = convert(event.value, FaultReport)
        self.fault_reports[package] = report
        if report.state == "installed":
            self.first_targets.setdefault(package, report.targets)
        # The fault may have restarted them. If not, the driver reports them again.
        self.lost_nodes.difference_update(report.targets)

    def _record_observation(self, event: Op) -> None:
        if not event.node:
            return
        if role := parse_role_report(event):
            self.reported_roles.add(role[0])
            self.roles[event.node] = role[0]
        elif event.f == "role":  # A program has answered with a word that its plan does not map.
            self.roles.pop(event.node, None)
        elif event.f == "state" and event.value == NODE_LOST:
            self.lost_nodes.add(event.node)

    def _record_request(self, invocation: Op) -> None:
        node = self._report.find_node(invocation)
        self.asked_nodes.add(node)
        self._pending[invocation.process] = invocation
        if is_read(invocation):
            return
        self._sends_updates = True
        if node not in self._ignored_nodes:
            self._recent_keys.append(invocation.key)
            if self._first_update is None:
                self._first_update = invocation.time

    def _record_answer(self, invocation: Op, completion: Op) -> None:
        node = completion.node or self._report.find_node(invocation)
        is_evidence = not (self._sends_updates and is_read(invocation))
        if not is_evidence or node in self._ignored_nodes:
            return
        self.has_timed_out |= completion.code == "timeout"
        # A follower's refusal may look like a rejection, as the status 400 or an empty queue does.
        operation = classify_operation(invocation)
        measured = self._report.measured_refusals.get(operation, ())
        if not classify_outcome(completion).is_served or identify_error(completion) in measured:
            return
        if not self.has_served and self._first_update is not None:
            self.outage = completion.time - self._first_update
            self.latency = completion.time - invocation.time
        self.served_count += 1
        if self._report.server_counts.get(operation) == 1:
            self._leaders.add(node)
        self._served_keys.add(invocation.key)
