"""A backup, and a cluster that begins anew from it."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Duration
from weaklink.harness.contracts.nemesis import (
    Action,
    Kill,
    Load,
    Outcome,
    Save,
    Start,
    Terminate,
    View,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion, target
from weaklink.nemesis.membership import Acting
from weaklink.nemesis.options import Fault, TargetedOptions


class Restore:
    """backup has one node take a backup; restore ends all nodes, and starts each from that.

    It remembers whose backup is to be restored, and which nodes it has ended and not started.
    """

    needs: frozenset[type] = frozenset({Save, Terminate, Kill, Load, Start})
    asks: frozenset[str] = frozenset()

    def __init__(self, grace: Nanos) -> None:
        self._grace = grace
        self._nodes: tuple[NodeId, ...] = ()  # of the backup's service
        self._ended: tuple[NodeId, ...] = ()
        self._why = ""

    def plan(self, op: Op, view: View, rng: Random) -> Acting:
        """Take a backup at one of the targets; or restore it."""
        if op.f == "backup":
            return self._save(op, view, rng)
        return self._restore(view)

    def _save(self, op: Op, view: View, rng: Random) -> Acting:
        nodes, self._why = target.aim(op, view, rng, view.runs)
        for node in rng.sample(nodes, min(len(nodes), 1)):
            if (yield Save(node)).done:
                self._nodes = view.nodes

    def _restore(self, view: View) -> Acting:
        nodes, self._nodes = self._nodes, ()
        for node in nodes:
            if node in view.up:
                yield Kill(node) if node in view.paused else Terminate(node, self._grace)
        for node in nodes:
            if not (yield Load(node)).done:
                break
        self._ended = (*self._ended, *(node for node in nodes if node in view.up))
        for node in self._ended:
            if (yield Start(node, serves=node == self._ended[-1])).done:
                self._ended = tuple(other for other in self._ended if other != node)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the node that has the backup; healed with those that began anew."""
        pairs = list(zip(actions, outcomes, strict=True))
        nodes = tuple(a.node for a, o in pairs if isinstance(a, Save | Start) and o.done)
        if op.f == "restore":
            return completion.ended(op, "restore", outcomes, targets=nodes)
        shape = f"of {' '.join(nodes)}"
        return completion.started(
            op, "restore", outcomes, targets=nodes, shape=shape, why=self._why
        )


class RestoreOptions(TargetedOptions):
    """Take a backup on one target, and restart all nodes from it when the fault ends.

    Attributes:
        grace_period: How long a node may take to exit before it is killed.
    """

    grace_period: Duration = 10 * SECOND


def restore_fault(options: RestoreOptions) -> Fault:
    return Fault(Restore(options.grace_period), "backup", "restore")
