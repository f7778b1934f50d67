"""A simulated store whose defects leave every response correct, so that only its dumps show them.

n1 applies each request, and passes it to the other nodes through a shared journal. A node that
restarts replays that journal.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from weaklink import plugin
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op, info, ok
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    NodeStateMachine,
    SetTimer,
    make_node_state,
)
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.systems.toy import ToyMessage

POLL_INTERVAL = 50 * MS


@plugin
class JournaledStore(StateMachineSystem):
    """Each key has a list. `push` appends to it, `seal` appends "sealed", and `noop` does nothing.

    Args:
        defects: With "replay", a restart forgets a `seal` that followed a `push` of 2. With
            "replicate", the other nodes skip a `push` of 3. With "late", a `push` of 9 times out,
            and takes effect at the next restart. With "opaque", dumps do not show keys.
        lag_ms: How long a request takes to reach any node's data.
    """

    name = "journaled-store"
    message = ToyMessage
    supports = frozenset({"push", "seal", "noop"})

    def __init__(self, nodes: int, *, defects: Sequence[str] = (), lag_ms: int = 0) -> None:
        super().__init__(nodes)
        self.defects = defects
        self.lag = lag_ms * MS
        self.journal: list[tuple[Nanos, Op]] = []
        self.delayed: list[Op] = []

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        return _Node(self, is_primary=node_id == "n1")

    def client(self, client_id: str, home: str, rng: Random) -> _Client:
        return _Client(self)


class _Node(NodeStateMachine):
    def __init__(self, system: JournaledStore, *, is_primary: bool) -> None:
        self._system = system
        self._is_primary = is_primary
        self._lists: dict[str, list[Any]] = {}
        self._position = 0

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        self._system.journal += [(now, op) for op in self._system.delayed]
        self._system.delayed.clear()
        self._apply(now, is_replay=True)
        return [SetTimer("poll", POLL_INTERVAL)]

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        self._apply(now, is_replay=False)
        return [SetTimer("poll", POLL_INTERVAL)]

    def _apply(self, now: Nanos, *, is_replay: bool) -> None:
        defects = self._system.defects
        for time, op in self._system.journal[self._position :]:
            if time + self._system.lag > now:
                return
            self._position += 1
            if op.f == "noop" or (
                "replicate" in defects and op.value == 3 and not self._is_primary
            ):
                continue
            values = self._lists.setdefault(op.key, [])
            if op.f == "push":
                values.append(op.value)
            elif not ("replay" in defects and is_replay and 2 in values):
                values.append("sealed")

    def dump(self) -> NodeState:
        if "opaque" in self._system.defects:
            return make_node_state([], {"keys": len(self._lists)})
        return make_node_state([], {key: list(values) for key, values in self._lists.items()})


class _Client:
    def __init__(self, system: JournaledStore) -> None:
        self._system = system
        self._completions: list[Op] = []

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        if "late" in self._system.defects and op.value == 9:
            self._system.delayed.append(op)
            self._completions.append(info(op, "timeout"))
        else:
            self._system.journal.append((now, op))
            self._completions.append(ok(op, op.value, node="n1"))
        return [SetTimer("response", MS)]

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return [CompleteOp(self._completions.pop())]
