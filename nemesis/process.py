"""Faults of nodes as processes: kill and start, pause and resume.

A package ends only what it began: `start` starts the nodes that this package's `make_kill_nemesis` ended, and
leaves a node alone that another package holds down. A node that was paused and then killed by
another package is not resumed: whoever killed it starts it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.contracts.nemesis import (
    Action,
    ClusterView,
    KillNode,
    PauseNode,
    ResumeNode,
    StartNode,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import target
from weaklink.nemesis.base import NodeFaultNemesis
from weaklink.nemesis.options import FaultDefinition, TargetedOptions


class ProcessNemesis(NodeFaultNemesis):
    """Kill and start, or pause and resume, by the actions it is made with."""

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
        self._make_action, self._make_undo_action = make_action, make_undo_action

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Strike the targets that this package does not hold yet; or undo all that it holds."""
        self._affected = tuple(
            node for node in self._affected if self._is_still_affected(node, view)
        )
        if op.f != self._start_f:
            return [self._make_undo_action(node) for node in self._affected]
        nodes, no_target_reason = target.select_nodes(op, view, rng, view.is_running)
        self.skip_reason = f"{' '.join(nodes)} is hit already" if nodes else no_target_reason
        return [self._make_action(node) for node in nodes if node not in self._affected]

    def _is_still_affected(self, node: NodeId, view: ClusterView) -> bool:
        """Whether a node is still as this package left it."""
        return node in view.paused if self._kind == "pause" else node not in view.up


def make_kill_nemesis() -> ProcessNemesis:
    """SIGKILL, and a start from what was persisted."""
    return ProcessNemesis("kill", "kill", KillNode, StartNode)


def make_pause_nemesis() -> ProcessNemesis:
    """The fault that pauses nodes by SIGSTOP, and resumes them by SIGCONT."""
    return ProcessNemesis("pause", "pause", PauseNode, ResumeNode)


class PauseOptions(TargetedOptions):
    """Pause nodes with SIGSTOP, and resume them with SIGCONT when the fault ends."""


def pause_fault(options: PauseOptions) -> FaultDefinition:
    return FaultDefinition(make_pause_nemesis(), "pause", "resume")
