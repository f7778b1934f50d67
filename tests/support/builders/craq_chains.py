"""CRAQ chains in which the test controls the delivery of every message."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.systems.craq.cluster_config import (
    NO_DISK,
    ChainConfig,
    ClusterLayout,
    CraqTimeouts,
    initial_layout,
)
from weaklink.systems.craq.message import (
    ChainEntry,
    LeaseGrant,
    LeaseRequest,
    Request,
    VersionedWrite,
)
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.read_path import StalenessBound
from weaklink.systems.craq.two_phase_commit import TXN_MESSAGES

DEFAULT_TIMEOUTS = CraqTimeouts()


def single_chain_layout(config: ChainConfig, target_length: int = 3) -> ClusterLayout:
    """Return the layout of a single chain, with the chain's epoch as its version."""
    return ClusterLayout(config.epoch, (config,), ((0, 0),), (target_length,))


class ManualChain:
    """A chain of nodes n1..nN in epoch 1, with leases that end at 600 ms.

    Attributes:
        now: The current time, initially 1 ms.
        in_flight: Undelivered messages between nodes, as (source, target, message).
        client_replies: Messages sent to clients, as (client, message).
        disks: The records that each node has persisted.
    """

    def __init__(
        self, count: int = 3, *, apportioned: bool = True, tolerance: StalenessBound | None = None
    ) -> None:
        self.now: Nanos = 1 * MS
        self.names = tuple(f"n{i + 1}" for i in range(count))
        self.options: dict[str, Any] = {"apportioned": apportioned, "staleness_bound": tolerance}
        self.in_flight: list[tuple[str, str, Any]] = []
        self.client_replies: list[tuple[str, Any]] = []
        self.pings: list[LeaseRequest] = []
        self.disks: dict[str, list[Any]] = {name: [] for name in self.names}
        self.nodes: dict[str, CraqNode] = {}
        for name in self.names:
            self.start_node(name)
        self.grant_config(ChainConfig(1, self.names))
        self.deliver_all()
        self.client_replies.clear()

    def __getitem__(self, name: str) -> CraqNode:
        return self.nodes[name]

    def start_node(self, name: str) -> None:
        """Start a node from its persisted records."""
        rng = Random(f"{name}/{len(self.disks[name])}/{self.now}")
        node = CraqNode(name, self.names, ("m1",), DEFAULT_TIMEOUTS, rng, **self.options)
        node.disk_id = NO_DISK  # The layouts of the tests name no disks.
        self.nodes[name] = node
        self.apply_effects(name, node.start(tuple(self.disks[name]), self.now))

    def apply_effects(self, name: str, effects: Any) -> list[Effect]:
        """Persist records and queue messages, then return the effects as a list."""
        applied = list(effects)
        for effect in applied:
            if isinstance(effect, Persist):
                self.disks[name].append(effect.record)
            elif isinstance(effect, Send):
                self._send(name, effect)
        return applied

    def _send(self, name: str, send: Send) -> None:
        if send.to == "m1":
            self.pings.append(send.message)
        elif send.to in self.nodes:
            self.in_flight.append((name, send.to, send.message))
        else:
            self.client_replies.append((send.to, send.message))

    def deliver(self, name: str, message: Any, source: str = "x") -> list[Effect]:
        """Deliver one message to a node, and return the resulting effects."""
        return self.apply_effects(name, self.nodes[name].receive(source, message, self.now))

    def grant_config(self, config: ChainConfig, *recipients: str, lease: bool = True) -> None:
        """Grant a lease under `config` to `recipients` (default: all nodes).

        The grant responds to a lease request that was sent at the current time.
        """
        for name in recipients or self.names:
            node = self.nodes[name]
            lease_duration = DEFAULT_TIMEOUTS.lease if lease and name in config.nodes else 0
            self.deliver(
                name,
                LeaseGrant(
                    single_chain_layout(config, len(self.names)),
                    node.incarnation,
                    self.now,
                    lease_duration,
                ),
            )

    def grant_layout(self, layout: ClusterLayout, *recipients: str, lease: bool = True) -> None:
        """Grant a lease as `grant_config` does, for an arbitrary layout."""
        for name in recipients or self.names:
            lease_duration = (
                DEFAULT_TIMEOUTS.lease
                if lease and layout.chain_id_for_node(name) is not None
                else 0
            )
            self.deliver(
                name,
                LeaseGrant(layout, self.nodes[name].incarnation, self.now, lease_duration),
                "m1",
            )

    def deliver_all(
        self, should_deliver: Callable[[str, str, Any], bool] = lambda *_: True
    ) -> None:
        """Deliver messages in order until only those that `should_deliver` rejects remain."""
        undelivered: list[tuple[str, str, Any]] = []
        while self.in_flight:
            source, target, message = self.in_flight.pop(0)
            if should_deliver(source, target, message):
                self.deliver(target, message, source)
            else:
                undelivered.append((source, target, message))
        self.in_flight = undelivered

    def drop_all(self) -> list[Any]:
        """Drop and return all messages in flight."""
        dropped = [message for _, _, message in self.in_flight]
        self.in_flight = []
        return dropped

    def tick(self, *names: str) -> None:
        """Fire the tick timer of the given nodes (default: all)."""
        for name in names or self.names:
            self.apply_effects(name, self.nodes[name].on_timer("tick", self.now))

    def write(self, value: Any, *, client: str = "c1", id: int = 1, key: Any = "k") -> None:
        """Send a client's write to the head."""
        self.send_request("write", value, client=client, id=id, key=key)

    def send_request(
        self, f: str, value: Any = None, *, node: str = "", client: str = "c1", id: int = 1,
        key: Any = "k", epoch: int | None = None,
    ) -> None:  # fmt: skip
        """Send a client request, by default to the head and in the receiving node's epoch."""
        name = node or next(n for n in self.names if self.nodes[n].position.is_head)
        epoch = self.nodes[name].epoch if epoch is None else epoch
        self.deliver(name, Request(client, id, epoch, f, key, value))

    def log_values(self, name: str) -> list[Any]:
        """Return the value in each entry's reply or, if it has none, the value that it writes."""
        return [
            entry.writes[0].value if entry.writes and entry.value is None else entry.value
            for entry in self.nodes[name].store.log
        ]

    def clean_value(self, name: str, key: Any = "k") -> Any:
        """Return the committed value of `key` on a node."""
        return self.nodes[name].store.versions_for(key).value


def make_chain_entry(seq: int, client: str, value: Any) -> ChainEntry:
    """Return a client's first write to "k" in epoch 1, with `seq` as the key's version."""
    return ChainEntry(seq, 1, client, 1, (VersionedWrite("k", seq, value),), None, seq)


class TwoManualChains(ManualChain):
    """Chain 0 (n1, n2) with keys X and X2, and chain 1 (n3, n4) with keys Y and Y2."""

    def __init__(self) -> None:
        self.layout = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)
        super().__init__(4)

    def grant_config(self, config: ChainConfig, *recipients: str, lease: bool = True) -> None:
        """Grant the current layout to all nodes, ignoring the arguments."""
        self.grant_layout(self.layout)

    def grant_layout(self, layout: ClusterLayout) -> None:
        """Install `layout` on all nodes, with leases that start now."""
        self.layout = layout
        for name in self.names:
            node = self.nodes[name]
            is_member = any(name in chain.nodes for chain in layout.chains)
            lease_duration = DEFAULT_TIMEOUTS.lease if is_member else 0
            self.deliver(name, LeaseGrant(layout, node.incarnation, self.now, lease_duration))

    def reconfigure_chain(self, chain_id: int, *members: NodeId) -> None:
        """Start a new epoch of a chain with the given members."""
        self.now += 1 * MS
        self.grant_layout(self.layout.with_new_epoch(chain_id, members))

    def txn(self, *micro_ops: list[Any], client: str = "c1", id: int = 1) -> None:
        """Send a transaction to the head of its first key's chain."""
        home = self.layout.chain_for_key(micro_ops[0][1])
        self.deliver(home.nodes[0], Request(client, id, home.epoch, "txn", None, list(micro_ops)))

    def update(self, f: str, key: Any, value: Any, *, client: str = "c2", id: int = 1) -> None:
        """Send an update to the head of its key's chain."""
        home = self.layout.chain_for_key(key)
        self.deliver(home.nodes[0], Request(client, id, home.epoch, f, key, value))

    def read(self, key: Any, node: str, client: str = "r") -> None:
        self.deliver(node, Request(client, 1, self.nodes[node].epoch, "read", key))

    def deliver_until(self, message_type: type) -> Any:
        """Deliver all messages except the one of `message_type`, and return that one."""
        self.deliver_all(lambda source, target, message: not isinstance(message, message_type))
        held = [message for _, _, message in self.in_flight if isinstance(message, message_type)]
        assert len(held) == 1
        return held[0]

    def deliver_within_chains(self) -> None:
        """Deliver all messages except two-phase commit messages between heads."""
        self.deliver_all(lambda source, target, message: not isinstance(message, TXN_MESSAGES))

    def advance_ticks(self, rounds: int = 2) -> None:
        """Run rounds that advance 200 ms, renew leases, fire timers and deliver messages."""
        for _ in range(rounds):
            self.now += 200 * MS
            self.grant_layout(self.layout)
            self.tick()
            self.deliver_all()


def _find_key_in_chain(chain_id: int, exclude: str = "") -> str:
    layout = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)
    keys = (f"k{i}" for i in count())
    return next(key for key in keys if layout.chain_id_for_key(key) == chain_id and key != exclude)


X = _find_key_in_chain(0)
Y = _find_key_in_chain(1)
X2 = _find_key_in_chain(0, X)
Y2 = _find_key_in_chain(1, Y)
