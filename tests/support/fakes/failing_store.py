"""A replicated register with one defect of each kind that has no counterexample."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink import (
    CoroutineClient,
    NodeStateMachine,
    Persist,
    Send,
    SendAndWait,
    SetTimer,
    StateMachineSystem,
    info,
    make_node_state,
    ok,
    plugin,
)
from weaklink.harness.base.durations import MS
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import Effect, ReportState


class Put(Struct, frozen=True, tag=True):
    id: int
    key: int
    value: int | None  # None for a read.


class Done(Struct, frozen=True, tag=True):
    id: int
    value: int | None


class Copy(Struct, frozen=True, tag=True):
    data: dict[int, int]


class FailingNode(NodeStateMachine):
    """n1 serves all requests, and regularly sends its data to the others."""

    def __init__(self, name: str, peers: Sequence[str], defect: str) -> None:
        self._name = name
        self._peers = peers
        self._defect = defect
        self._data: dict[int, int] = {}
        self._has_restarted = False

    def start(self, records: Sequence[Copy], now: int) -> Iterable[Effect]:
        self._has_restarted = bool(records)
        self._data = dict(records[-1].data) if records else {}
        role = "leader" if self._name == "n1" else "follower"
        yield ReportState("role", {"role": role, "epoch": 0})
        yield Persist(Copy(dict(self._data)))
        if self._name == "n1":
            yield SetTimer("copy", 100 * MS)

    def on_timer(self, name: str, now: int) -> Iterable[Effect]:
        return [
            *(Send(peer, Copy(dict(self._data))) for peer in self._peers),
            SetTimer(name, 100 * MS),
        ]

    def receive(self, source: str, message: Put | Copy, now: int) -> Iterable[Effect]:
        defect = self._defect if self._has_restarted else ""
        if defect == "crash":
            raise KeyError("no such peer")
        if defect == "deaf":
            return []
        if isinstance(message, Copy):
            self._data = dict(message.data)
            return []
        if message.value is None:
            return [Send(source, Done(message.id, self._data.get(message.key)))]
        self._data[message.key] = message.value
        return [Persist(Copy(dict(self._data))), Send(source, Done(message.id, message.value))]

    def dump(self) -> NodeState:
        return make_node_state([], sorted(self._data.items()))

    def describe_state(self, keys: Sequence[Any]) -> dict[str, Any]:
        return {"keys": len(self._data)}


def _call(op: Op, now: int) -> Any:
    reply = yield SendAndWait("n1", Put(op.index, op.key, op.value), 200 * MS)
    return info(op, "timeout") if reply is None else ok(op, reply.message.value, node="n1")


@plugin
class FailingStore(StateMachineSystem):
    """After a restart, a node with the defect "crash" raises, and a "deaf" one ignores all."""

    name = "failing-store"
    supports = frozenset({"read", "write"})
    roles = frozenset({"leader", "follower"})
    message = Put | Done | Copy
    record = Copy

    def __init__(self, nodes: int, *, defect: str = "") -> None:
        super().__init__(nodes)
        self._defect = defect

    def node(self, node_id: str, rng: Random) -> FailingNode:
        return FailingNode(node_id, self.nodes[1:], self._defect)

    def client(self, client_id: str, home: str, rng: Random) -> CoroutineClient:
        return CoroutineClient(_call, timeout=400 * MS)
