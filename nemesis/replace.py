"""Members that are exchanged for new ones, as when a machine is given up."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import (
    REPLACE,
    Action,
    Actions,
    Administer,
    Outcome,
    Start,
    Terminate,
    View,
    Wipe,
)
from weaklink.harness.faults.injection import home_of_administrator
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis import completion
from weaklink.nemesis.membership import Acting, asking
from weaklink.nemesis.options import Fault
from weaklink.nemesis.rolling_restart import DOWNTIME, InTurn, RollingOptions, restart


class Replace:
    """replace ends nodes; replaced has the cluster exchange each for a new member of its name,
    which starts with an empty disk. One that could not be exchanged stays down until the next end:
    perhaps another fault stands in the way."""

    needs: frozenset[type] = frozenset({Terminate, Administer, Wipe, Start})
    asks = frozenset({REPLACE})

    def __init__(self, grace: Nanos) -> None:
        self._restart = restart(grace, "replace")

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """End the targets; or bring new members in their place."""
        planned = self._restart.plan(op, view, rng)
        if op.f == "replace":
            return planned
        nodes = [start.node for start in planned if isinstance(start, Start)]
        return self._exchange(nodes, home_of_administrator(view))

    def _exchange(self, nodes: Sequence[NodeId], asked: NodeId) -> Acting:
        for node in nodes:
            ask = invoke(REPLACE, node, process=NEMESIS, node=asked)
            if (yield from asking(Administer(ask))).done:
                yield Wipe(node)
                yield Start(node, serves=True)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the nodes that ended; healed with the new ones, and how many files the old
        ones had."""
        pairs = zip(actions, outcomes, strict=True)
        own = [(a, o) for a, o in pairs if isinstance(a, Terminate | Start)]
        plain = self._restart.done(op, [a for a, _ in own], [o for _, o in own])
        if op.f == "replace":
            return plain
        counts = completion.counted(actions, outcomes)
        targets = plain.value.get("targets", ())
        return completion.ended(op, "replace", outcomes, targets=targets, proof=counts)


class ReplaceOptions(RollingOptions):
    """Replace nodes one at a time, each with a new member that has the same name and no data."""


def replace_fault(options: ReplaceOptions) -> Fault:
    nemesis = InTurn(Replace(options.grace_period), "replace", options.node_interval, DOWNTIME)
    return Fault(nemesis, "replace", "replaced")
