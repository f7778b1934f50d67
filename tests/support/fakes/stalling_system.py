"""A system that ignores writes during a given period, so that its liveness is known in advance."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import combinations
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration, Options
from weaklink.harness.interfaces.liveness import ClusterHealth
from weaklink.harness.interfaces.state_machine import Effect, NodeStateMachine, Send, SetTimer
from weaklink.systems.toy import ToyOptions, ToyReply, ToySystem


class StallOptions(Options):
    """Writes are ignored from `start` to `end`. A node is behind for `catch_up` after it starts."""

    start: Duration = 0
    end: Duration = 0
    catch_up: Duration = 0


class StallingNode(NodeStateMachine):
    def __init__(self, options: StallOptions) -> None:
        self._options = options
        self.is_behind = True

    def start(self, records: Any, now: Nanos) -> Iterable[Effect]:
        return [SetTimer("catch up", self._options.catch_up + 1)]

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        self.is_behind = False
        return []

    def receive(self, source: str, message: Any, now: Nanos) -> Iterable[Effect]:
        if message.f == "write" and self._options.start <= now < self._options.end:
            return []
        return [Send(source, ToyReply(message.id))]


class TwoOfThreeRule:
    time_limit = 2500 * MS
    max_delay = 5 * MS

    def find_core(self, health: ClusterHealth) -> Collection[str]:
        pairs = filter(health.are_connected, combinations(health.running, 2))
        return {node for pair in pairs for node in pair}

    def find_stragglers(
        self, state_machines: Mapping[str, Any], removed: Collection[str]
    ) -> Mapping[str, str]:
        return {name: "is behind" for name, node in state_machines.items() if node.is_behind}


class StallingSystem(ToySystem):
    def __init__(self, nodes: int, options: StallOptions) -> None:
        super().__init__(nodes, ToyOptions(timeout=SECOND // 25))
        self._options = options

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        return StallingNode(self._options)

    def liveness(self) -> TwoOfThreeRule:
        return TwoOfThreeRule()
