"""Faults of nodes as processes: kill and start, pause and resume.

A package ends only what it began: `start` starts the nodes that this package's `kill` ended, and
leaves a node alone that another package holds down. A node that was paused and then killed by
another package is not resumed: whoever killed it starts it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.contracts.nemesis import Action, Kill, Pause, Resume, Start, View
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import target
from weaklink.nemesis.base import Holding
from weaklink.nemesis.options import Fault, TargetedOptions


class Process(Holding):
    """Kill and start, or pause and resume, by the actions it is made with."""

    def __init__(
        self,
        fault: str,
        begin: str,
        strike: Callable[[NodeId], Action],
        undo: Callable[[NodeId], Action],
        words: str = "",
    ) -> None:
        super().__init__(fault, begin, frozenset({type(strike("n1")), type(undo("n1"))}), words)
        self._strike, self._undo = strike, undo

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        """Strike the targets that this package does not hold yet; or undo all that it holds."""
        self._held = tuple(node for node in self._held if self._is_hit(node, view))
        if op.f != self._begin:
            return [self._undo(node) for node in self._held]
        nodes, nobody = target.aim(op, view, rng, view.runs)
        self.why = f"{' '.join(nodes)} is hit already" if nodes else nobody
        return [self._strike(node) for node in nodes if node not in self._held]

    def _is_hit(self, node: NodeId, view: View) -> bool:
        """Whether a node is still as this package left it."""
        return node in view.paused if self._fault == "pause" else node not in view.up


def kill() -> Process:
    """SIGKILL, and a start from what was persisted."""
    return Process("kill", "kill", Kill, Start)


def pause() -> Process:
    """The fault that pauses nodes by SIGSTOP, and resumes them by SIGCONT."""
    return Process("pause", "pause", Pause, Resume)


class PauseOptions(TargetedOptions):
    """Pause nodes with SIGSTOP, and resume them with SIGCONT when the fault ends."""


def pause_fault(options: PauseOptions) -> Fault:
    return Fault(pause(), "pause", "resume")
