"""Process faults: kill and start, pause and resume.

A package heals only what it injected. `start` restarts the nodes that the same package killed, and
leaves others down. A paused node that another package then kills is not resumed; that package
restarts it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    Action,
    ClusterView,
    KillNode,
    PauseNode,
    PowerFailure,
    ResumeNode,
    StartNode,
)
from weaklink.nemesis.faults import target
from weaklink.nemesis.faults.base import NodeFaultNemesis
from weaklink.nemesis.faults.options import FaultDefinition, TargetedOptions


class ProcessNemesis(NodeFaultNemesis):
    """Applies an action such as kill or pause to nodes, and later its inverse."""

    def __init__(
        self,
        kind: str,
        start_f: str,
        make_action: Callable[[NodeId], Action],
        make_undo_action: Callable[[NodeId], Action],
        description: str = "",
    ) -> None:
        super().__init__(
            kind,
            start_f,
            frozenset({type(make_action("n1")), type(make_undo_action("n1"))}),
            description,
        )
        self._make_action = make_action
        self._make_undo_action = make_undo_action

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the actions that kill, stop or pause the targets, or that heal them."""
        self._affected = tuple(
            node for node in self._affected if self._is_still_affected(node, view)
        )
        if op.f != self._start_f:
            return [self._make_undo_action(node) for node in self._affected]
        may_be_paused = not self.required_actions.isdisjoint((KillNode, PowerFailure))
        nodes, no_target_reason = target.select_running_nodes(
            op, view, rng, may_be_paused=may_be_paused
        )
        self.skip_reason = (
            f"the fault already affects {' '.join(nodes)}" if nodes else no_target_reason
        )
        return [self._make_action(node) for node in nodes if node not in self._affected]

    def _is_still_affected(self, node: NodeId, view: ClusterView) -> bool:
        return node in view.paused if self._kind == "pause" else node not in view.up


def make_kill_nemesis() -> ProcessNemesis:
    """Return a nemesis that kills nodes with SIGKILL, and restarts them with their data."""
    return ProcessNemesis("kill", "kill", KillNode, StartNode)


def make_pause_nemesis() -> ProcessNemesis:
    """Return a nemesis that pauses nodes with SIGSTOP, and resumes them with SIGCONT."""
    return ProcessNemesis("pause", "pause", PauseNode, ResumeNode)


class PauseOptions(TargetedOptions):
    """Pause nodes with SIGSTOP, and resume them with SIGCONT when the fault ends."""


def pause_fault(options: PauseOptions) -> FaultDefinition:
    """Define the `pause` fault, which suspends nodes with SIGSTOP."""
    return FaultDefinition(make_pause_nemesis(), catalog.PAUSE)
