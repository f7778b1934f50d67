"""A simulated store of registers, sets and queues that serves only at its leader.

Its nodes share their data and a lease, so it is correct unless it has a defect. A node renews or
takes the lease only while it hears from a peer.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink import StateMachineSystem
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    NodeStateMachine,
    Send,
    SetTimer,
)
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

TICK = 100 * MS
LEASE = 400 * MS
REDELIVERY_TIME = 500 * MS
TAKES = ("dequeue", "receive", "drain")


class Heartbeat(Struct, frozen=True, tag=True):
    pass


class Request(Struct, frozen=True, tag=True):
    op: Op


class Response(Struct, frozen=True, tag=True):
    op: Op


class LeaderStore(StateMachineSystem):
    """A store whose first leader is n2.

    Args:
        followers: What they do. They `refuse` each request with the status 503, or call each queue
            empty with a success (`null`) or an error (`empty`). With `forward`, they also serve
            the other requests.
        defect: With `stale-reads`, a leader that is cut off answers reads from its last copy. With
            `drops-values`, a queue keeps nothing.
    """

    name = "leader-store"
    supports = frozenset({"read", "write", "add", "elements", "enqueue", "ack", "reject", *TAKES})
    message = Heartbeat | Request | Response

    def __init__(self, nodes: int, *, followers: str = "refuse", defect: str = "") -> None:
        super().__init__(nodes)
        self.followers = followers
        self.defect = defect
        self.leader = "n2"
        self.lease_end = LEASE
        self.values: dict[Any, Any] = {}
        self.queues = defaultdict[Any, deque[Any]](deque)
        self.deliveries: dict[tuple[Any, Any], Nanos] = {}  # When each held value was received.

    @property
    def declares_refusals(self) -> bool:
        return False

    @property
    def reports_state(self) -> bool:
        return False

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        return _Node(self, node_id)

    def client(self, client_id: str, home: str, rng: Random) -> _Client:
        return _Client(home)

    def perform(self, op: Op, now: Nanos) -> Any:
        """Apply an operation to the data, and return its result."""
        for (key, value), time in list(self.deliveries.items()):
            if now > time + REDELIVERY_TIME:
                del self.deliveries[key, value]
                self.queues[key].append(value)
        queue = self.queues[op.key]
        match op.f:
            case "read":
                return self.values.get(op.key)
            case "write":
                self.values[op.key] = op.value
            case "elements":
                return list(queue)
            case "add" | "enqueue" if self.defect != "drops-values":
                queue.append(op.value)
            case "dequeue":
                return queue.popleft() if queue else None
            case "receive" if queue:
                self.deliveries[op.key, queue[0]] = now
                return queue.popleft()
            case "ack":
                self.deliveries.pop((op.key, op.value), None)
            case "drain":
                return list(self.queues.pop(op.key))
        return op.value


class _Node(NodeStateMachine):
    def __init__(self, store: LeaderStore, name: str) -> None:
        self._store = store
        self._name = name
        self._copy: dict[Any, Any] | None = None  # The values, until it knows that it is deposed.

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        return self.on_timer("tick", now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        peers = [node for node in self._store.nodes if node != self._name]
        return [SetTimer("tick", TICK), *(Send(peer, Heartbeat()) for peer in peers)]

    def receive(self, source: str, message: Any, now: Nanos) -> Iterable[Effect]:
        store = self._store
        if isinstance(message, Request):
            return [Send(source, Response(self._answer(message.op, now)))]
        if store.leader == self._name or now > store.lease_end:
            store.leader = self._name
            store.lease_end = now + LEASE
        self._copy = dict(store.values) if store.leader == self._name else None
        return ()

    def _answer(self, op: Op, now: Nanos) -> Op:
        store = self._store
        is_leader = store.leader == self._name and now <= store.lease_end
        if is_leader or (store.followers == "forward" and op.f not in TAKES):
            return ok(op, store.perform(op, now), node=self._name)
        if op.f == "read" and store.defect == "stale-reads" and self._copy is not None:
            return ok(op, self._copy.get(op.key), node=self._name)
        if op.f == "drain" and store.followers != "refuse":
            return ok(op, [], node=self._name)
        if op.f in TAKES and store.followers != "refuse":
            return fail(op, "empty") if store.followers == "empty" else ok(op, None)
        return _give_up(op, ["status-503", f"not leader, try {store.leader}"])


class _Client:
    def __init__(self, home: str) -> None:
        self._home = home
        self._pending: Op | None = None

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        self._pending = op
        return [Send(op.node or self._home, Request(op)), SetTimer("timeout", 2 * SECOND)]

    def receive(self, source: str, message: Any, now: Nanos) -> Iterable[Effect]:
        if self._pending is None or message.op.index != self._pending.index:
            return ()
        self._pending = None
        return [CancelTimer("timeout"), CompleteOp(message.op)]

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        assert self._pending is not None
        completion = _give_up(self._pending, "timeout")
        self._pending = None
        return [CompleteOp(completion)]


def _give_up(op: Op, error: Any) -> Op:
    return fail(op, error) if op.f in ("read", "elements") else info(op, error)


def run_leader_store(
    *, followers: str = "refuse", defect: str = "", **keys: Any
) -> tuple[RunResult, History]:
    """Run `register` while n2 is cut off for two seconds, unless `keys` change that."""
    plan = {
        "name": "leader-store",
        "system": {"name": f"{__name__}:LeaderStore", "followers": followers, "defect": defect},
        "workload": "register",
        "nemesis": [{"fault": "partition", "targets": "n2", "at": "1s", "duration": "2s"}],
        "time_limit": "4s",
        "rate": 100,
        "concurrency": 9,
    }
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    return run_plan(load_built_plan(plan | keys), options), histories[0]
