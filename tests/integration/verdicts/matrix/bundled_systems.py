"""The bundled systems, with the behaviors of the verdict matrix patched in."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.integration.verdicts.matrix.store_server import (
    ONSET_S,
    VICTIM,
    Behavior,
    die_of_segmentation_fault,
)
from weaklink import plugin
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.op import Op, fail, info
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
    SetTimer,
)
from weaklink.harness.interfaces.system import NullInvariantChecker, all_node_ids
from weaklink.systems.craq.system import Craq
from weaklink.systems.raft.kv_store import RaftStore
from weaklink.systems.zookeeper.system import BundledZooKeeper, ZooKeeperOptions

ONSET = round(ONSET_S * SECOND)
LAG = 2 * SECOND
# These keep the invariants. A lagging follower is correct too, but it drops messages in place of
# the network, and the step rules count those as delivered.
CORRECT_WITHOUT_DROPS = (Behavior.LEADER_ONLY, Behavior.LEADER_ONLY_READS, Behavior.FIRST_ELECTION)
_REJECTION_TIMER = "rejection"


@plugin
def patched(nodes: int, *, base: str, behavior: str) -> Any:
    """Build the bundled system `base` with a `Behavior`."""
    system: Any = {
        "raft": RaftStore(nodes),
        "craq": Craq(nodes),
        "zookeeper": BundledZooKeeper(nodes, ZooKeeperOptions(read_mode="sync")),
    }[base]
    peers = set(all_node_ids(system))

    class PatchedNode(system.node_type):  # type: ignore[misc]
        def receive(self, source: str, message: Message, now: Nanos) -> Any:
            if self.node_id == VICTIM and now >= ONSET:
                if behavior == Behavior.FATAL_SIGNAL:
                    die_of_segmentation_fault()
                if behavior == Behavior.LOSES_WRITES:
                    _forget_values(self, base)
                if _ignores_message(Behavior(behavior), now, is_from_peer=source in peers):
                    return ()
            return super().receive(source, message, now)

    create_client = system.client

    def create_patched_client(client_id: str, home: str, rng: Random) -> PatchedClient:
        return PatchedClient(create_client(client_id, home, rng), home, Behavior(behavior))

    # Only simulated bundled systems have these checks. They would mask gaps in the common ones.
    system.liveness = lambda: None
    if behavior not in CORRECT_WITHOUT_DROPS:
        system.invariants = NullInvariantChecker
    system.node_type = PatchedNode
    system.client = create_patched_client
    return system


def _ignores_message(behavior: Behavior, now: Nanos, *, is_from_peer: bool) -> bool:
    if not is_from_peer:
        return behavior is Behavior.DEAF
    if behavior is Behavior.LAGGING_FOLLOWER:
        return now < ONSET + LAG
    return behavior is Behavior.STOPS_APPLYING


def _forget_values(node: Any, base: str) -> None:
    if base == "raft":
        node.machine.values.update(dict.fromkeys(node.machine.values))
    elif base == "craq":
        for versions in node.store.versions_by_key.values():
            versions.value = None
    else:
        znodes = node.machine.tree.znodes
        for path in list(znodes):
            znodes[path] = replace(znodes[path], data=None)


class PatchedClient:
    """Stands in for a front end that drops writes, or that refuses requests at followers."""

    def __init__(self, client: ClientStateMachine, home: str, behavior: Behavior) -> None:
        self._client = client
        self._home = home
        self._behavior = behavior
        self._request_numbers = count()
        self._rejections: list[Op] = []

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        rejection = self._find_rejection(op, now)
        if rejection is None:
            return self._client.invoke(op, now)
        self._rejections.append(rejection)
        return [SetTimer(_REJECTION_TIMER, 10 * MS)]

    def _find_rejection(self, op: Op, now: Nanos) -> Op | None:
        behavior = self._behavior
        writes = not is_read(op)
        blocks_writes = behavior is Behavior.NO_WRITES or (
            behavior is Behavior.WRITES_STOP and now >= ONSET
        )
        if writes and blocks_writes:
            return info(op, "timeout")
        is_victim = (op.node or self._home) == VICTIM and now >= ONSET
        if behavior is Behavior.INTERMITTENT and is_victim and next(self._request_numbers) % 5 < 2:
            return fail(op, "status-500")
        needs_leader = behavior in (Behavior.LEADER_ONLY, Behavior.FOLLOWERS_BREAK) or (
            behavior is Behavior.LEADER_ONLY_READS and not writes
        )
        leader = VICTIM if now < ONSET else "n3"
        if needs_leader and (op.node or self._home) != leader:
            is_broken = behavior is Behavior.FOLLOWERS_BREAK and now >= ONSET
            return fail(op, "status-500" if is_broken else "not-leader")
        return None

    def receive(self, source: str, message: Message, now: Nanos) -> Iterable[Effect]:
        return self._client.receive(source, message, now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == _REJECTION_TIMER:
            return [CompleteOp(self._rejections.pop())]
        return self._client.on_timer(name, now)
