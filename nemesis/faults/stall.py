"""The `stall` fault, which varies the order in which the threads of a node run."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.options import PositiveDuration
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import THREADS_STALLING, Action, ClusterView, StallThreads, StopStalls
from weaklink.nemesis.faults import target
from weaklink.nemesis.faults.base import NodeFaultNemesis
from weaklink.nemesis.faults.options import FaultDefinition, TargetedOptions


class StallOptions(TargetedOptions):
    """Hold threads back at random, just after they have woken another thread.

    Only the driver `vm` supports this fault.

    Attributes:
        one_in: A thread stalls after one in this many of the system calls with which it wakes
            another thread.
        max_length: The longest stall. Each lasts a uniformly random time up to this.
    """

    one_in: Annotated[int, Meta(ge=1, le=1_000_000_000)] = 40
    max_length: PositiveDuration = 30 * MS


class StallNemesis(NodeFaultNemesis):
    """Starts and ends the stalls of nodes. A node that is down stalls once it has restarted."""

    def __init__(self, one_in: int, max_length: Nanos) -> None:
        description = f"1 in {one_in}, up to {format_duration(max_length)}"
        super().__init__(
            catalog.STALL.kind,
            catalog.STALL.start_op,
            frozenset({StallThreads, StopStalls}),
            description,
        )
        self._one_in = one_in
        self._max_length = max_length

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Start the stalls of the targets, or end all that this fault has started."""
        if op.f != catalog.STALL.start_op:
            return [StopStalls(node) for node in self._affected]
        stalling = {node for node, fault in view.node_faults if fault == THREADS_STALLING}
        nodes, self.skip_reason = target.select_nodes(
            op, view, rng, lambda node: node in view.up - stalling
        )
        return [StallThreads(node, self._one_in, self._max_length) for node in nodes]


def stall_fault(options: StallOptions) -> FaultDefinition:
    """Define the `stall` fault."""
    nemesis = StallNemesis(options.one_in, options.max_length)
    return FaultDefinition(nemesis, catalog.STALL)
