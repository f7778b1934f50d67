"""The lie that a node tells: it comes back from a kill without what it had stored."""

from __future__ import annotations

from collections.abc import Collection, Generator, Sequence
from random import Random
from typing import Any, cast

from weaklink.harness.contracts.nemesis import (
    Action,
    Actions,
    Crash,
    Kill,
    Nemesis,
    Outcome,
    View,
    Wipe,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.mutation.client import Lie
from weaklink.harness.plan.schema import Plan

ENDS = (Kill, Crash)


class Forgotten(Lie):
    """Whoever a plan kills first loses what is on its disk; but where it kills a majority now and
    then, they do, since the others might still have everything."""

    words = "a node comes back without its data"
    lacks = "no node is killed, or too few at once"

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        self.moment = 0
        targets = [fault.options.get("targets") for fault in plan.nemesis]
        drawn = [word for it in targets for word in (it if isinstance(it, list) else [it])]
        self._waits = "all" in drawn or "majority" in drawn

    @classmethod
    def fits(cls, fs: Collection[str], acts: Collection[type]) -> bool:
        """Only where nodes are killed."""
        return any(end in acts for end in ENDS)

    def hits(self, nodes: Collection[NodeId], view: View) -> bool:
        """Whether it is the turn of these, who are about to be killed."""
        is_enough = not self._waits or 2 * len(nodes) > len(view.nodes)
        return bool(nodes) and is_enough and not self.effect

    def nemesis(self, nemesis: Nemesis) -> Nemesis:
        """The run's faults, of which one takes more than it says."""
        return cast(Nemesis, _Forgetting(nemesis, self))


class _Forgetting:
    """A nemesis whose kills are followed by a Wipe, once. The nemesis itself does not know of it,
    and so does not report it."""

    def __init__(self, inner: Nemesis, lie: Forgotten) -> None:
        self._inner, self._lie = inner, lie
        self._wipes: Collection[int] = ()  # places among the actions of the present op

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """What the nemesis plans, and the Wipe of each node that it kills."""
        planned = self._inner.plan(op, view, rng)
        self._wipes = ()
        if isinstance(planned, Generator):
            return planned
        nodes = [action.node for action in planned if isinstance(action, ENDS)]
        if not self._lie.hits(nodes, view):
            return planned
        self._wipes = range(len(planned), len(planned) + len(nodes))
        return [*planned, *map(Wipe, nodes)]

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """The completion, by what the nemesis itself had planned."""
        wiped = [actions[i].node for i in self._wipes if any(outcomes[i].proof.values())]  # type: ignore[union-attr]
        if wiped:  # others had stored nothing
            self._lie.effect = f"{', '.join(wiped)} lost what was stored"
        kept = [place for place in range(len(actions)) if place not in self._wipes]
        return self._inner.done(op, [actions[i] for i in kept], [outcomes[i] for i in kept])
