"""Follow the workload of a run, to learn what the check of its recovery must require."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import (
    Outcome,
    classify_operation,
    classify_outcome,
    identify_error,
    is_local,
)
from weaklink.harness.generator.transforms import map_ops
from weaklink.harness.history.history import History
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op, ProcessId
from weaklink.harness.interfaces.driver import NODE_LOST
from weaklink.harness.interfaces.service_check import (
    MIN_FAILURES,
    MIN_RECOVERY_TIME,
    RecoveryRule,
    ServiceFailure,
    ServiceReport,
    ServiceSymptom,
)
from weaklink.nemesis.actions import ADD_NODE, REMOVE_NODE
from weaklink.nemesis.catalog import NodeEffect, find_recorded_type
from weaklink.nemesis.recorded.absent_nodes import find_exempt_nodes, find_stopped_nodes


class WorkloadWatcher:
    """Collects a run's faults, and applies the rule for workloads without a service sequence.

    Such a workload continues until each of its operations that has ever succeeded does so again,
    after the last fault and after its last failure. It also waits for nodes that keep failing.

    Args:
        report: Has the run's rule, and its refusals.
        operations: The names of the operations that the workload keeps sending.

    Attributes:
        starting_nodes: The nodes that a fault has restarted, and that have neither served nor
            crashed since.
        lost_nodes: The nodes that have exited by themselves, and that nothing has restarted.
        last_failure: For a workload without a sequence, when it sent the last request that failed.
    """

    def __init__(self, report: ServiceReport, operations: Collection[str]) -> None:
        self.starting_nodes: set[NodeId] = set()
        self.lost_nodes: set[NodeId] = set()
        self.last_failure: Nanos = 0
        self._report = report
        self._operations = operations
        self._cluster_changes: list[Op] = []
        self._pending: dict[ProcessId, Op] = {}
        self._last_fault: Nanos = 0
        self._has_succeeded: set[str] = set()
        self._awaited: dict[str, list[Op]] = {}  # The attempts at each operation that must succeed.
        self._failing: set[tuple[str, NodeId]] = set()
        # In overtime nothing new is awaited, so occasional failures do not keep the run going.
        self._is_overtime = False

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS or (event.is_client and event.f in (ADD_NODE, REMOVE_NODE)):
            self._cluster_changes.append(replace(event, index=len(self._cluster_changes)))
        self._track_starts(event)
        if self._report.rule is not RecoveryRule.REPETITION:
            return
        if event.process == NEMESIS:
            self._is_overtime = False
            self._last_fault = event.time
            self._awaited = {operation: [] for operation in sorted(self._has_succeeded)}
        elif event.type == INVOKE and event.f in self._operations:
            self._pending[event.process] = event
        elif invocation := self._pending.pop(event.process, None):
            self._record_outcome(invocation, event)

    def _track_starts(self, event: Op) -> None:
        if event.process == NEMESIS and is_fault_report(event):
            fault = find_recorded_type(event.f, find_package_name(event))
            if event.value["state"] == "healed" and fault.node_effect is NodeEffect.DOWN:
                self.starting_nodes.update(event.value.get("targets", ()))
                self.lost_nodes.difference_update(self.starting_nodes)
        elif event.f == "state" and event.value == NODE_LOST:
            self.starting_nodes.discard(event.node or "")
            self.lost_nodes.add(event.node or "")
        elif self.starting_nodes and event.is_client and event.type == OK and not is_local(event):
            self.starting_nodes.discard(self._report.find_node(event))

    def _record_outcome(self, invocation: Op, completion: Op) -> None:
        operation = classify_operation(invocation)
        outcome = classify_outcome(completion)
        if outcome is Outcome.OK:
            self._has_succeeded.add(operation)
            if invocation.time >= self._last_fault:
                self._awaited.pop(operation, None)
        elif outcome is Outcome.NOT_SENT or operation not in self._has_succeeded:
            return
        elif operation in self._awaited or (outcome.is_failure and not self._is_overtime):
            self._awaited.setdefault(operation, []).append(invocation)

        if outcome.is_failure and operation in self._awaited:
            self.last_failure = invocation.time
        route = (operation, self._report.find_node(invocation))
        if not outcome.is_failure or self._report.is_refusal(operation, identify_error(completion)):
            self._failing.discard(route)
        elif not (self._is_overtime or invocation.node):
            self._failing.add(route)

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether the workload must continue. Call this only after the last fault."""
        if not (self._awaited or self._failing):
            return False
        if not self._is_overtime:
            self._is_overtime = True
            exempt = self.find_exempt_nodes()
            self._failing = {route for route in self._failing if route[1] not in exempt}
        return True

    def find_exempt_nodes(self) -> set[NodeId]:
        """Return the nodes that need not serve, because they are removed or damaged."""
        return find_exempt_nodes(History(self._cluster_changes))

    def avoid_stopped_nodes(self, reads: gen.Generator) -> gen.Generator:
        """Return `reads`, with those for a node that does not return sent to one that runs."""
        stopped = find_stopped_nodes(History(self._cluster_changes))
        survivors = [node for node in self._report.homes if node not in stopped]
        if not (stopped and survivors):
            return reads

        def redirect(op: Op) -> Op:
            is_futile = op.is_client and op.type == INVOKE and self._report.find_node(op) in stopped
            return replace(op, node=survivors[0]) if is_futile else op

        return map_ops(redirect, reads)

    def find_failure(self) -> ServiceFailure | None:
        """Return the failure of an operation that has not succeeded again, if there is one."""
        if not self._awaited:
            return None
        operation, attempts = max(self._awaited.items(), key=lambda item: len(item[1]))
        # A workload that ran out of operations may have left the system no time to recover.
        if len(attempts) < MIN_FAILURES or attempts[-1].time < attempts[0].time + MIN_RECOVERY_TIME:
            return (
                ServiceFailure(ServiceSymptom.NOT_REPEATED, operation, ())
                if self._last_fault
                else None
            )
        nodes = tuple(sorted(set(map(self._report.find_node, attempts))))
        return ServiceFailure(ServiceSymptom.ERROR, operation, nodes, attempts[-1].index)
