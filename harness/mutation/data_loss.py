"""The mutation in which a killed node restarts without its data."""

from __future__ import annotations

from collections.abc import Collection, Generator, Sequence
from random import Random
from typing import Any, cast

from weaklink.harness.contracts.nemesis import (
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    KillNode,
    Nemesis,
    PowerFailure,
    WipeNode,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.mutation.mutating_client import Mutation
from weaklink.harness.plan.schema import Plan

KILL_ACTIONS = (KillNode, PowerFailure)


class DataLoss(Mutation):
    """Wipes the disks of the first nodes that the plan kills.

    If the plan sometimes kills a majority, this waits for such a kill, because otherwise the
    surviving nodes might still have all the data.
    """

    description = "a node restarts without its data"
    inapplicable_reason = "no node is killed, or too few nodes are killed at the same time"

    def __init__(self, plan: Plan, read_ops: Collection[str] = ()) -> None:
        super().__init__(plan, read_ops)
        self.start_time = 0
        names: list[object] = []
        for fault in plan.nemesis:
            targets = fault.options.get("targets")
            if isinstance(targets, dict):
                targets = targets.get("one_of")
            names += targets if isinstance(targets, list) else [targets]
        self._needs_majority = "all" in names or "majority" in names

    @classmethod
    def is_applicable(cls, operations: Collection[str], action_types: Collection[type]) -> bool:
        """Return whether the plan's faults can kill a node.

        `action_types` are the classes of the actions that those faults use. `operations` is
        ignored.
        """
        return any(action_type in action_types for action_type in KILL_ACTIONS)

    def should_wipe(self, nodes: Collection[NodeId], view: ClusterView) -> bool:
        """Return whether to erase the disks of `nodes`, which are about to be killed.

        Data is erased at most once per run. If a fault in the plan targets a majority or all of the
        nodes, then `nodes` must be a majority of the cluster.
        """
        is_enough = not self._needs_majority or 2 * len(nodes) > len(view.nodes)
        return bool(nodes) and is_enough and not self.effect

    def wrap_nemesis(self, nemesis: Nemesis) -> Nemesis:
        """Wrap the nemesis so that one of its kills also erases the killed nodes' data."""
        return cast(Nemesis, _WipingNemesis(nemesis, self))


class _WipingNemesis:
    """Wraps a nemesis, and adds a wipe after one of its kills.

    The inner nemesis never sees the wipe, so the history does not report it.
    """

    def __init__(self, inner: Nemesis, mutation: DataLoss) -> None:
        self._inner = inner
        self._mutation = mutation
        self._wipe_indexes: Collection[int] = ()  # Indexes into the current op's actions.

    def __getattr__(self, name: str) -> Any:
        """Forward all other attributes to the wrapped nemesis."""
        return getattr(self._inner, name)

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the wrapped nemesis's actions, possibly followed by disk wipes.

        If the actions kill nodes and `DataLoss.should_wipe` agrees, an action that erases each
        killed node's disk is appended.
        """
        planned = self._inner.plan_actions(op, view, rng)
        self._wipe_indexes = ()
        if isinstance(planned, Generator):
            return planned
        nodes = [action.node for action in planned if isinstance(action, KILL_ACTIONS)]
        if not self._mutation.should_wipe(nodes, view):
            return planned
        self._wipe_indexes = range(len(planned), len(planned) + len(nodes))
        return [*planned, *map(WipeNode, nodes)]

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the wrapped nemesis's completion of `op`, hiding the added disk wipes.

        `plan_actions` may have added actions that erase the disks of killed nodes. These are
        removed from `actions` and `results`, so that the history shows an ordinary kill.
        """
        wiped = [actions[i].node for i in self._wipe_indexes if any(results[i].evidence.values())]  # type: ignore[union-attr]
        if wiped:  # Wiping an empty disk is not a mutation.
            self._mutation.effect = f"{', '.join(wiped)} lost all stored data"
        inner_indexes = [i for i in range(len(actions)) if i not in self._wipe_indexes]
        return self._inner.complete_op(
            op, [actions[i] for i in inner_indexes], [results[i] for i in inner_indexes]
        )
