"""Break one operation of a model store or of the bundled ZooKeeper.

The operation is one that the system receives. If a workload emulates a queue with transactions, or
a lock with znodes, its own client code therefore runs unchanged.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy
from enum import StrEnum
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.integration.verdicts.sabotage import stores
from weaklink import plugin
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.served import classify_operation
from weaklink.harness.history.op import NEMESIS, Op, fail, invoke, ok
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    NodeStateMachine,
    SetTimer,
)
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.systems.toy import ToyMessage
from weaklink.systems.zookeeper.client import QUERY_TYPES, ZkOpCoroutine, ZkSessionClient
from weaklink.systems.zookeeper.data_tree import DataTree
from weaklink.systems.zookeeper.message import Exists, ZkQuery, ZkResult, write_to_invocation
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine

LATENCY = 2 * MS
READS = frozenset(
    {"read", "elements", "read-only-txn", "drain", "poll", "list_committed_offsets", "range",
     "follow", "receive"}
)  # fmt: skip


class Defect(StrEnum):
    FAILS = "fails"
    REJECTED = "rejected"  # With an answer that a healthy system gives under contention.
    IGNORED = "ignored"  # An update is answered and discarded. A read sees the initial state.


class Saboteur:
    """A run hook that gives one operation a defect, at once or when the plan's fault has healed.

    Attributes:
        received: The operations that the system has received.
        hits: How often the defect applied.
    """

    def __init__(
        self, operation: str = "", defect: Defect | None = None, *, awaits_healing: bool = False
    ) -> None:
        self.received: set[str] = set()
        self.hits = 0
        self._operation = operation
        self._defect = defect
        # The injection and the healing each have an invocation and a completion.
        self._awaited_events = 4 if awaits_healing else 0

    def install(self, config: DriverConfig) -> DriverConfig:
        if isinstance(config.system, ModelSystem):
            config.system.saboteur = self
        else:
            _patch_zookeeper(config.system, self)
        return config

    def on_event(self, event: Op) -> None:
        if self._awaited_events and event.process == NEMESIS:
            self._awaited_events -= 1

    def find_defect(self, operation: str) -> Defect | None:
        """Record a request, and return the defect that applies to it now."""
        self.received.add(operation)
        if operation != self._operation or self._awaited_events:
            return None
        self.hits += 1
        return self._defect


def _decline(op: Op, defect: Defect) -> Op:
    if defect is Defect.FAILS:
        return fail(op, ["unavailable", "sabotaged"])
    return fail(
        op, ["empty" if op.f in ("dequeue", "receive") else "busy", "sabotaged"], served=True
    )


def _name_operation(op: Op) -> str:
    if op.f == "rpc":
        op = invoke(op.value["type"], op.value.get("txn"))
    if op.f == "txn" and any(micro_op[0] == "d" for micro_op in op.value):
        return "deleting-txn"
    return classify_operation(op).replace(" ", "-")


@plugin
class ModelSystem(StateMachineSystem):
    """Idle nodes, whose clients share one instance of the class `store` in stores.py."""

    name = "model"
    message = ToyMessage

    def __init__(self, nodes: int, *, store: str, timeout: str = "", topology: str = "") -> None:
        """Create the system. Maelstrom's workloads set `timeout` and `topology`."""
        super().__init__(nodes)
        self.saboteur = Saboteur()
        self._store: stores.Store = getattr(stores, store)()
        self._positions = count(1)
        self.supports = self._store.list_operations()

    @property
    def declares_refusals(self) -> bool:
        return False  # Runs get a baseline, as those of a user's program do.

    @property
    def reports_state(self) -> bool:
        return False

    def node(self, node_id: str, rng: Random) -> NodeStateMachine:
        return IdleNode()

    def client(self, client_id: str, home: str, rng: Random) -> ModelClient:
        return ModelClient(self, home)

    def respond(self, op: Op) -> Op:
        operation = _name_operation(op)
        defect = self.saboteur.find_defect(operation)
        store = self._store
        if defect is Defect.IGNORED:
            store = type(store)() if operation in READS else store.copy()
        elif defect:
            return _decline(op, defect)
        return replace(store.apply(op), position=next(self._positions))


class IdleNode(NodeStateMachine):
    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()


class ModelClient:
    def __init__(self, system: ModelSystem, home: str) -> None:
        self._system = system
        self._home = home
        self._responses: list[Op] = []

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        self._responses.append(replace(self._system.respond(op), node=op.node or self._home))
        return [SetTimer("response", LATENCY)]

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return [CompleteOp(self._responses.pop())]


def _patch_zookeeper(system: Any, saboteur: Saboteur) -> None:
    query_names = {query_type: f for f, query_type in QUERY_TYPES.items()}
    defects: dict[int, Defect | None] = {}  # By zxid, so that the replicas stay equal.

    class Client(ZkSessionClient):
        def _run_op(self, op: Op) -> ZkOpCoroutine:
            defect = saboteur.find_defect(op.f)
            if defect is None or (defect is Defect.IGNORED and op.f not in ("sync", "close")):
                return (yield from super()._run_op(op))
            yield Exists("/"), False  # The response takes time, and keeps its place in the session.
            return ok(op, None) if defect is Defect.IGNORED else _decline(op, defect)

    class Machine(ZooKeeperStateMachine):
        def query(self, query: ZkQuery) -> ZkResult:
            if saboteur.find_defect(query_names[type(query)]) is Defect.IGNORED:
                return DataTree().query(query)
            return super().query(query)

        def apply_write(self, op: Any, zxid: int, time_ms: int, session_id: str) -> ZkResult:
            if zxid not in defects:
                defects[zxid] = saboteur.find_defect(write_to_invocation(op, session_id)[0])
            tree = _copy_tree(self.tree) if defects[zxid] is Defect.IGNORED else self.tree
            return tree.apply_write(op, zxid, time_ms, session_id)

    system.client_type = Client
    system.machine_type = Machine
    # Only simulated bundled systems have this check. It would mask gaps in the common ones.
    system.liveness = lambda: None


def _copy_tree(tree: DataTree) -> DataTree:
    other = copy(tree)
    other.znodes = dict(tree.znodes)
    other.children = {path: dict(names) for path, names in tree.children.items()}
    other.ephemerals = {owner: dict(paths) for owner, paths in tree.ephemerals.items()}
    return other
