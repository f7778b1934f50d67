"""What faults of processes, clocks and disks share: each ends only what it began."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.contracts.nemesis import Action, ActionResult
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion


class NodeFaultNemesis:
    """A fault that hits nodes, and remembers which of them it still holds. `fault` is its kind,
    `begin` the op that begins it, and `words` are what a report says after the nodes."""

    required_operations: frozenset[str] = frozenset()

    def __init__(
        self, kind: str, start_f: str, required_actions: frozenset[type], description: str = ""
    ) -> None:
        self.required_actions = required_actions
        self._kind, self._start_f, self._description = kind, start_f, description
        self._affected: tuple[NodeId, ...] = ()
        self.skip_reason = ""  # no target was hit

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed with the nodes that were hit; healed with those that are well again. The next
        end op tries the others again."""
        applied = [
            action for action, result in zip(actions, results, strict=True) if result.applied
        ]
        nodes = get_action_nodes(applied)
        if op.f != self._start_f:
            self._affected = tuple(node for node in self._affected if node not in nodes)
            return completion.complete_stop(op, self._kind, results, targets=nodes)
        self._affected = tuple(sorted({*self._affected, *nodes}))
        description = self._describe(applied)
        return completion.complete_start(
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
    """The node of each of these actions."""
    return tuple(action.node for action in actions)  # type: ignore[union-attr]
