"""What faults of processes, clocks and disks share: each ends only what it began."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.contracts.nemesis import Action, Outcome
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion


class Holding:
    """A fault that hits nodes, and remembers which of them it still holds. `fault` is its kind,
    `begin` the op that begins it, and `words` are what a report says after the nodes."""

    asks: frozenset[str] = frozenset()

    def __init__(self, fault: str, begin: str, needs: frozenset[type], words: str = "") -> None:
        self.needs = needs
        self._fault, self._begin, self._words = fault, begin, words
        self._held: tuple[NodeId, ...] = ()
        self.why = ""  # no target was hit

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the nodes that were hit; healed with those that are well again. The next
        end op tries the others again."""
        done = [action for action, outcome in zip(actions, outcomes, strict=True) if outcome.done]
        nodes = nodes_in(done)
        if op.f != self._begin:
            self._held = tuple(node for node in self._held if node not in nodes)
            return completion.ended(op, self._fault, outcomes, targets=nodes)
        self._held = tuple(sorted({*self._held, *nodes}))
        shape = self._shape(done)
        return completion.started(
            op, self._fault, outcomes, targets=nodes, shape=shape, why=self.why
        )

    def _shape(self, done: Sequence[Action]) -> str:
        return " ".join(filter(None, (*nodes_in(done), self._words)))


def nodes_in(actions: Sequence[Action]) -> tuple[NodeId, ...]:
    """The node of each of these actions."""
    return tuple(action.node for action in actions)  # type: ignore[union-attr]
