"""Listening to nodes that are processes: what they write to their files while a run goes on."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path

from weaklink.harness.clock import MS, Nanos
from weaklink.harness.contracts.driver import Steps
from weaklink.harness.contracts.protocol import NodeId
from weaklink.harness.interpreter import Command
from weaklink.harness.node_log import Growth
from weaklink.harness.op import Op

LOOK_EVERY = 5 * MS  # at most


class Listener:
    """A driver's `Steps`, which looks at the nodes' files before it takes a step. So it needs no
    clock, and a simulated world does not notice it."""

    def __init__(self, steps: Steps, folder: Path, nodes: Iterable[NodeId]) -> None:
        self._steps = steps
        self._growth = Growth(folder, nodes)
        self._now = self._next = 0

    def start(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self.look(0)
        return self._steps.start(now)

    def completed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self.look(now)
        return self._steps.completed(op, now)

    def observed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self.look(now if self._next else 0)
        return self._steps.observed(op, now)

    def woken(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self.look(now)
        return self._steps.woken(now)

    def look(self, now: Nanos) -> None:
        """Look at the files, unless that was done a moment ago."""
        self._now = max(now, self._now)
        if self._now >= self._next:
            self._next = self._now + LOOK_EVERY
            self._growth.look(self._now)

    def close(self) -> None:
        """Look a last time, once the nodes have ended, and keep the times of their logs."""
        self._next = 0
        self.look(self._now)
        self._growth.save()
