"""A simulated store of sets, counters, queues and locks, whose lag and defect a test chooses."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink import StateMachineSystem
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    NodeStateMachine,
    SetTimer,
)

OPERATIONS = {
    "set": {"add", "remove", "elements"},
    "counter": {"add", "read"},
    "queue": {"enqueue", "dequeue"},
    "total-queue": {"enqueue", "dequeue", "drain"},
    "acked-queue": {"enqueue", "receive", "ack", "reject"},
    "lock": {"acquire", "release"},
    "maelstrom-g-set": {"rpc"},
    "maelstrom-g-counter": {"rpc"},
    "maelstrom-pn-counter": {"rpc"},
}
LEASE = SECOND // 2  # Of a lock, or of a message that was received.
DAMAGED_UPDATES = 2
HIDING_TIMES = {"hides": float("inf"), "for-a-while": 68 * SECOND}


class _Update(Struct):
    op: Op
    origin: str
    hidden_until: float = 0  # From n2.
    leased_until: Nanos = 0


class _UnusedMessage(Struct, frozen=True, tag=True):
    pass


class LaggingStore(StateMachineSystem):
    """Its nodes are idle, and its clients share one log of updates.

    Args:
        kind: A key of `OPERATIONS`.
        lag_ms: How long an update takes to reach the other nodes, or a value the queue's head.
        timeouts: How many updates get no answer, and have no effect, early in the run.
        defect: `ignores-remove` and `endless-lease` always apply. The others take effect when a
            node restarts: `loses` and `repeats` the latest updates, or `hides` them from n2 for
            good or `for-a-while`.
    """

    name = "lagging"
    message = _UnusedMessage

    def __init__(
        self, nodes: int, *, kind: str, lag_ms: int = 0, timeouts: int = 0, defect: str = ""
    ) -> None:
        super().__init__(nodes)
        self.supports = frozenset(OPERATIONS[kind])
        self._kind = kind
        self._lag = lag_ms * MS
        self._timeouts = timeouts
        self._defect = defect
        self._log: list[_Update] = []
        self._start_count = 0
        self._request_count = 0
        self._holder: Any = None
        self._expiry: float = 0

    @property
    def reports_state(self) -> bool:
        return False

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        self._start_count += 1
        if self._start_count == len(self.nodes) + 1:
            self._damage()
        return _IdleNode()

    def client(self, client_id: str, home: str, rng: Random) -> _Client:
        return _Client(self, home)

    def _damage(self) -> None:
        latest = [update for update in self._log if update.op.value][-DAMAGED_UPDATES:]
        if self._defect == "loses":
            self._log = [update for update in self._log if update not in latest]
        elif self._defect == "repeats":
            self._log += latest
        elif self._defect in HIDING_TIMES:
            for update in latest:
                update.hidden_until = update.op.time + HIDING_TIMES[self._defect]

    def apply(self, op: Op, node: str) -> Op:
        if op.f == "rpc":
            return self._apply_rpc(op, node)
        if op.f in ("receive", "ack", "reject"):
            return self._apply_to_message(op, node)
        self._request_count += 1
        if op.f in ("add", "dequeue") and self._request_count > 30 and self._timeouts:
            self._timeouts -= 1
            return info(op, "timeout", node=node)
        if op.f in ("acquire", "release"):
            return self._apply_to_lock(op, node)
        if op.f in ("add", "remove", "enqueue"):
            if (op.f, self._defect) != ("remove", "ignores-remove"):
                self._log.append(_Update(op, node))
            return ok(op, op.value, node=node)
        return ok(op, self._query(op, node), node=node)

    def _query(self, op: Op, node: str) -> Any:
        visible = [update for update in self._log if self._is_visible(update, op, node)]
        if op.f == "dequeue":
            if not visible:
                return None
            self._log.remove(visible[0])
            return visible[0].op.value
        if op.f == "drain":
            self._log = [update for update in self._log if update not in visible]
            return [update.op.value for update in visible]
        values = defaultdict[str, list[int]](list)
        for update in visible:
            values[update.op.f].append(update.op.value)
        if op.f == "read":
            return sum(values["add"])
        return sorted(set(values["add"]).difference(values["remove"]))

    def _is_visible(self, update: _Update, query: Op, node: str) -> bool:
        if update.op.key != query.key or (node == "n2" and query.time < update.hidden_until):
            return False
        is_local = update.origin == node and query.f not in ("dequeue", "drain")
        return is_local or query.time >= update.op.time + self._lag

    def _apply_rpc(self, op: Op, node: str) -> Op:
        f = op.value["type"]
        is_set_read = f == "read" and self._kind == "maelstrom-g-set"
        value = op.value.get("element", op.value.get("delta"))
        done = self.apply(replace(op, f="elements" if is_set_read else f, value=value), node)
        return replace(done, f="rpc", value={"type": f"{f}_ok", "value": done.value})

    def _apply_to_message(self, op: Op, node: str) -> Op:
        for update in self._log:
            if op.f == "receive" and update.leased_until <= op.time:
                update.leased_until = op.time + LEASE
                return ok(op, update.op.value, node=node)
            if op.f != "receive" and update.op.value == op.value:
                update.leased_until = 0
                if op.f == "ack":
                    self._log.remove(update)
                break
        return ok(op, op.value, node=node)

    def _apply_to_lock(self, op: Op, node: str) -> Op:
        if op.f == "release":
            if self._holder != op.process:
                return fail(op, "precondition-failed", node=node)
            self._holder = None
        elif self._holder is not None and op.time < self._expiry:
            return fail(op, "busy", node=node)
        else:
            self._holder = op.process
            self._expiry = float("inf") if self._defect == "endless-lease" else op.time + LEASE
        return ok(op, node=node)


class _IdleNode(NodeStateMachine):
    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()


class _Client:
    def __init__(self, store: LaggingStore, home: str) -> None:
        self._store = store
        self._home = home

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        self._completion = self._store.apply(op, op.node or self._home)
        return [SetTimer("done", MS)]

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return [CompleteOp(self._completion)]
