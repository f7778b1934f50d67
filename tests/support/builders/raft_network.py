"""A minimal simulated Raft cluster for multi-node tests.

Messages take 1 to 3 ms, plus `extra_delay`. They are dropped, duplicated and reordered at random,
with configurable probabilities. Persisted records are durable immediately. Replies to clients are
collected in a list.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.options import convert_options
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompactWal,
    Effect,
    Persist,
    PersistSnapshot,
    ReportState,
    Send,
    SetTimer,
    WalRecord,
)
from weaklink.harness.interfaces.system import StepMonitor
from weaklink.systems.raft.invariants.kv_store import KvInvariants
from weaklink.systems.raft.kv_message import KvWrite
from weaklink.systems.raft.kv_state_machine import Put
from weaklink.systems.raft.kv_store import RaftOptions, RaftStore
from weaklink.systems.raft.message import RaftAdminReply, RaftAdminRequest
from weaklink.systems.raft.replicated_service import ReplicatedService


class RaftTestCluster:
    """A Raft cluster whose steps are checked against the rules of Raft."""

    def __init__(
        self,
        seed: int = 0,
        nodes: int = 3,
        snapshot_every: int = 0,
        patch: Callable[[Any], Any] = lambda system: system,
        *,
        checks_invariants: bool = True,
        **options: Any,
    ) -> None:
        raft_options = convert_options(RaftOptions, {"snapshot_every": snapshot_every, **options})
        self.system: Any = patch(RaftStore(nodes, raft_options))
        self.rng = Random(seed)
        self.now: Nanos = 0
        self.loss_probability = self.duplicate_probability = self.reorder_probability = 0.0
        self.extra_delay: Nanos = 0
        self.up: dict[str, ReplicatedService] = {}
        self.disks: dict[str, list[WalRecord]] = {n: [] for n in self.system.nodes}
        self.isolated: set[str] = set()  # Nodes that can neither send nor receive.
        self.cut_links: set[tuple[str, str]] = set()
        self.clock_offset: Nanos = 0  # Of all nodes.
        self.checks_invariants = checks_invariants
        self.client_replies: list[tuple[str, str, Any]] = []  # node, client, message
        self.delivered_counts: dict[type, int] = {}  # messages delivered between nodes, by type
        self.state_reports: list[tuple[str, ReportState]] = []
        self.start_count = 0
        self.seq = 0
        self._queue: list[tuple[Nanos, int, Callable[[], None]]] = []
        self._event_count = 0
        self._timers: dict[tuple[str, str], int] = {}
        self._invariants = KvInvariants()
        self._monitors: dict[str, StepMonitor] = {}
        for node in self.system.nodes:
            self.start(node)

    # --- nodes

    def start(self, node: str) -> None:
        self.start_count += 1
        replica = self.system.node(node, Random(f"{node}/{self.start_count}"))
        self.up[node] = replica
        records = list(self.disks[node])
        self._monitors[node] = self._invariants.monitor_node(replica, records)
        self._finish_step(node, "", None, replica.start(records, self.now + self.clock_offset))

    def kill(self, node: str) -> None:
        del self.up[node]
        self._timers = {key: n for key, n in self._timers.items() if key[0] != node}

    def wipe(self, node: str) -> None:
        assert node not in self.up
        self.disks[node] = []

    def restart(self, node: str, *, wiped: bool = False) -> None:
        self.kill(node)
        if wiped:
            self.wipe(node)
        self.start(node)

    @property
    def leader(self) -> str | None:
        """The active leader with the highest term, if any."""
        leaders = [
            (replica.raft.term, n)
            for n, replica in self.up.items()
            if replica.raft.is_active_leader
        ]
        return max(leaders)[1] if leaders else None

    # --- time

    def run(self, duration: Nanos, until: Callable[[], object] = lambda: False) -> bool:
        """Run for `duration` or until `until()` is true, and return whether it became true."""
        end = self.now + duration
        while self._queue and self._queue[0][0] <= end:
            self.now, _, callback = heappop(self._queue)
            callback()
            if until():
                return True
        self.now = end
        return bool(until())

    def elect(self, node: str | None = None) -> str:
        """Wait for a leader to commit in its term, then transfer leadership to `node`."""

        def is_settled() -> bool:
            leader = self.leader
            if leader is None or leader in self.isolated:
                return False
            raft = self.up[leader].raft
            return raft.log.term_at(raft.commit_index) == raft.term

        assert self.run(20_000 * MS, is_settled), "no leader was elected"
        assert self.leader is not None
        if node not in (None, self.leader):
            self.administer("transfer", str(node))
        return self.leader

    # --- clients

    def send(self, node: str, message: Any, client: str = "c1") -> None:
        if node in self.up:
            effects = self.up[node].receive(client, message, self.now + self.clock_offset)
            self._finish_step(node, client, message, effects)

    def write(self, count: int = 1, duration: Nanos = 20_000 * MS) -> None:
        """Write x = 1, 2, ... through the leader, retrying each until it is acknowledged."""
        for _ in range(count):
            self.seq += 1
            write = KvWrite("c1", self.seq, Put("x", self.seq))
            end = self.now + duration
            while not self._has_reply(self.seq):
                assert self.now < end, f"write {self.seq} is not acknowledged"
                if self.leader is not None:
                    self.send(self.leader, write)
                self.run(100 * MS, lambda: self._has_reply(self.seq))

    def administer(
        self, operation: str, node: str, duration: Nanos = 10_000 * MS
    ) -> RaftAdminReply:
        """Send an admin request to the leader until it completes or is rejected."""
        self.seq += 1
        replies: list[RaftAdminReply] = []
        end = self.now + duration
        while not any(reply.done or reply.error for reply in replies):
            assert self.now < end, f"{operation} {node} timed out"
            if self.leader is not None:
                ticket = max((reply.ticket for reply in replies), default=0)
                self.send(self.leader, RaftAdminRequest(self.seq, operation, node, ticket), "admin")
            self.run(40 * MS)
            admin_replies = [m for _, _, m in self.client_replies if isinstance(m, RaftAdminReply)]
            replies = [m for m in admin_replies if m.id == self.seq]
        return next(reply for reply in replies if reply.done or reply.error)

    def prepare_admin_request(self, leader: str, operation: str, node: str) -> RaftAdminRequest:
        """Get a ticket from `leader`, and return the request that a client would send next."""
        self.seq += 1
        self.send(leader, RaftAdminRequest(self.seq, operation, node), "admin")
        _, _, reply = self.client_replies.pop()
        return RaftAdminRequest(self.seq, operation, node, reply.ticket)

    def voters(self, node: str | None = None) -> list[str]:
        """Return the voters in the configuration of `node` (default: the leader)."""
        node_id = node or self.leader
        assert node_id is not None
        return sorted(self.up[node_id].raft.config.voters)

    def _has_reply(self, seq: int) -> bool:
        return any(getattr(m, "seq", None) == seq for _, _, m in self.client_replies)

    # --- effects

    def _finish_step(self, node: str, source: str, message: Any, effects: Iterable[Effect]) -> None:
        effects = list(effects)
        if self.checks_invariants:
            self._monitors[node].check_step(source, message, effects, self.now + self.clock_offset)
        for effect in effects:
            if isinstance(effect, Persist):
                self.disks[node].append(effect.record)
            elif isinstance(effect, (PersistSnapshot, CompactWal)):
                self.disks[node] = [effect.record]
            elif isinstance(effect, Send):
                self._send(node, effect)
            elif isinstance(effect, SetTimer):
                self._set_timer(node, effect)
            elif isinstance(effect, CancelTimer):
                self._timers.pop((node, effect.name), None)
            elif isinstance(effect, ReportState):
                self.state_reports.append((node, effect))

    def _schedule(self, delay: Nanos, callback: Callable[[], None]) -> int:
        self._event_count += 1
        heappush(self._queue, (self.now + delay, self._event_count, callback))
        return self._event_count

    def _set_timer(self, node: str, timer: SetTimer) -> None:
        key = (node, timer.name)

        def fire() -> None:
            if self._timers.get(key) == timer_id:
                del self._timers[key]
                effects = self.up[node].on_timer(timer.name, self.now + self.clock_offset)
                self._finish_step(node, "", None, effects)

        timer_id = self._timers[key] = self._schedule(timer.delay, fire)

    def _send(self, node: str, send: Send) -> None:
        if send.to not in self.disks:
            self.client_replies.append((node, send.to, send.message))
            return
        rng = self.rng
        copies = 2 if rng.random() < self.duplicate_probability else 1
        for _ in range(copies):
            if rng.random() >= self.loss_probability:
                reorder_delay = 50 * MS if rng.random() < self.reorder_probability else 0
                delay = rng.randint(1, 3) * MS + reorder_delay + self.extra_delay
                self._schedule(delay, lambda: self._deliver(node, send.to, send.message))

    def _deliver(self, source: str, target: str, message: Any) -> None:
        if (source, target) in self.cut_links:
            return
        if target in self.up and not {source, target} & self.isolated:
            self.delivered_counts[type(message)] = self.delivered_counts.get(type(message), 0) + 1
            self.send(target, message, source)


def state_digests(cluster: RaftTestCluster, nodes: Sequence[str] | None = None) -> set[int]:
    """Return the distinct state digests of the nodes. There is one if they all agree."""
    return {cluster.up[n].machine.digest for n in nodes or cluster.up}
