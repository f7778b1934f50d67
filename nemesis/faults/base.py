"""The base class of process, clock and disk faults. Each heals only what it injected."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import Action, ActionResult
from weaklink.nemesis.faults import fault_report


class NodeFaultNemesis:
    """A fault that affects individual nodes, and tracks which ones it has yet to heal.

    `kind` is the fault's name in reports, and `start_f` is the op that starts it. `description`
    follows the node names in a report.
    """

    required_operations: frozenset[str] = frozenset()

    def __init__(
        self, kind: str, start_f: str, required_actions: frozenset[type], description: str = ""
    ) -> None:
        self.required_actions = required_actions
        self._kind = kind
        self._start_f = start_f
        self._description = description
        self._affected: tuple[NodeId, ...] = ()
        self.skip_reason = ""  # Reported if a start op affects no node.

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes that were affected or healed.

        Nodes that could not be healed are retried by the next stop op.
        """
        applied = fault_report.list_applied(actions, results)
        nodes = get_action_nodes(applied)
        if op.f != self._start_f:
            self._affected = tuple(node for node in self._affected if node not in nodes)
            return fault_report.complete_stop(op, self._kind, results, targets=nodes)
        self._affected = tuple(sorted({*self._affected, *nodes}))
        description = self._describe(applied)
        return fault_report.complete_start(
            op,
            self._kind,
            results,
            targets=nodes,
            description=description,
            skip_reason=self.skip_reason,
        )

    def _describe(self, applied: Sequence[Action]) -> str:
        return " ".join(filter(None, (*get_action_nodes(applied), self._description)))


def get_action_nodes(actions: Sequence[Action]) -> tuple[NodeId, ...]:
    """Return the node that each action applies to. Every action must have a `node`."""
    return tuple(action.node for action in actions)  # type: ignore[union-attr]
