"""Take the nodes of a program out of their cluster, and bring them back as new members.

A bundled node keeps running when it is removed. A real one often exits, and can return only without
its data, and with other arguments.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence

from msgspec.structs import replace

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis.actions import (
    ADD_NODE,
    PREPARE_JOIN,
    REMOVE_NODE,
    Action,
    ActionResult,
    KillNode,
    RunAdminOp,
    StartNode,
    WipeNode,
)
from weaklink.nemesis.faults import fault_report

JOIN_ATTEMPTS = 2  # Per heal. The driver also retries each request.


def make_admin_action(f: str, node: NodeId) -> RunAdminOp:
    """Return the action that performs the cluster operation `f` on `node`."""
    return RunAdminOp(invoke(f, node, process=NEMESIS))


class ProgramMembers:
    """The membership changes of one fault. A node is wiped only after a confirmed removal.

    Attributes:
        absent: The nodes that the fault may have removed, and that have not joined again.
    """

    def __init__(self) -> None:
        self.absent: set[NodeId] = set()

    def remove(self, node: NodeId) -> Generator[Action, ActionResult, bool]:
        """Yield the actions that remove and stop `node`, and return whether it is out."""
        result = yield make_admin_action(REMOVE_NODE, node)
        if fault_report.is_possibly_applied(result):
            self.absent.add(node)
        if result.applied:
            yield KillNode(node)
        return result.applied

    def rejoin(self, stopped: Sequence[NodeId] = ()) -> Generator[Action, ActionResult, None]:
        """Yield the actions that make new members of the absent nodes, and the `stopped` ones."""
        if len(self.absent) > 1:  # A joining node must be told exactly who the members are.
            for node in sorted(self.absent):
                yield from self.remove(node)
        for node in dict.fromkeys((*sorted(self.absent), *stopped)):
            yield from self._replace(node)

    def _replace(self, node: NodeId) -> Generator[Action, ActionResult, None]:
        for _ in range(JOIN_ATTEMPTS):
            if not (yield from self.remove(node)):
                yield StartNode(node)  # It keeps its data, and the others may need its vote.
                return
            if not (yield WipeNode(node)).applied:
                return
            if not (yield make_admin_action(PREPARE_JOIN, node)).applied:
                continue
            yield StartNode(node)
            if (yield make_admin_action(ADD_NODE, node)).applied:
                self.absent.remove(node)
                return

    def complete_rejoin(
        self, op: Op, fault: str, actions: Sequence[Action], results: Sequence[ActionResult]
    ) -> Op:
        """Return the completion of the operation whose actions came from `rejoin`."""
        actions, results = fault_report.select_by_type(
            actions, results, RunAdminOp, WipeNode, StartNode
        )
        applied = fault_report.list_applied(actions, results)
        started = dict.fromkeys(action.node for action in applied if isinstance(action, StartNode))
        counts = fault_report.count_evidence(actions, results)
        for counter in ("removed", PREPARE_JOIN):  # These requests are repeated.
            counts.pop(counter, None)
        completion = fault_report.complete_stop(
            op, fault, results, targets=tuple(started), evidence=counts
        )
        return self.report_absent(completion)

    def report_absent(self, completion: Op) -> Op:
        """Add the absent nodes, which need not serve, to the report in `completion`."""
        if not self.absent:
            return completion
        return replace(completion, value={**completion.value, "absent": sorted(self.absent)})
