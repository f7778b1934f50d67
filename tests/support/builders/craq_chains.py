"""Chains whose messages are carried by hand: the test says what is said, to whom, and when."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import (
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
    """The layout of a lone chain, of which no version changed nothing in the chain."""
    return ClusterLayout(config.epoch, (config,), ((0, 0),), (target_length,))


class ManualChain:
    """Nodes n1..nN in epoch 1 under leases that end at 600 ms; `now` starts at 1 ms.

    `in_flight` are the messages between nodes that are under way, `client_replies` what clients
    were told, and `disks` what each node wrote.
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
        """Start a node from what it wrote."""
        rng = Random(f"{name}/{len(self.disks[name])}/{self.now}")
        node = CraqNode(name, self.names, ("m1",), DEFAULT_TIMEOUTS, rng, **self.options)
        self.nodes[name] = node
        self.apply_effects(name, node.start(tuple(self.disks[name]), self.now))

    def apply_effects(self, name: str, effects: Any) -> list[Effect]:
        """Carry out effects: write, and put messages under way."""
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
        """One node hears one message."""
        return self.apply_effects(name, self.nodes[name].receive(source, message, self.now))

    def grant_config(self, config: ChainConfig, *recipients: str, lease: bool = True) -> None:
        """The manager grants a lease under this configuration, to all in it or to these only; the
        ping it answers was sent now."""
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
        """The same for a layout of any chains."""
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
        """Deliver in order what is wanted, and what comes of it; the rest stays under way."""
        undelivered: list[tuple[str, str, Any]] = []
        while self.in_flight:
            source, target, message = self.in_flight.pop(0)
            if should_deliver(source, target, message):
                self.deliver(target, message, source)
            else:
                undelivered.append((source, target, message))
        self.in_flight = undelivered

    def drop_all(self) -> list[Any]:
        """Drop all that is under way; returns it."""
        dropped, self.in_flight = [message for _, _, message in self.in_flight], []
        return dropped

    def tick(self, *names: str) -> None:
        """Their timers fire."""
        for name in names or self.names:
            self.apply_effects(name, self.nodes[name].on_timer("tick", self.now))

    def write(self, value: Any, *, client: str = "c1", id: int = 1, key: Any = "k") -> None:
        """A client's write comes to the head."""
        self.send_request("write", value, client=client, id=id, key=key)

    def send_request(
        self, f: str, value: Any = None, *, node: str = "", client: str = "c1", id: int = 1,
        key: Any = "k", epoch: int | None = None,
    ) -> None:  # fmt: skip
        """A client's request comes to a node: to the head, unless said otherwise; in the node's
        epoch, unless said otherwise."""
        name = node or next(n for n in self.names if self.nodes[n].position.is_head)
        epoch = self.nodes[name].epoch if epoch is None else epoch
        self.deliver(name, Request(client, id, epoch, f, key, value))

    def log_values(self, name: str) -> list[Any]:
        """The values in a node's log."""
        return [entry.value for entry in self.nodes[name].store.log]

    def clean_value(self, name: str, key: Any = "k") -> Any:
        """The committed value of a key, as a node knows it."""
        return self.nodes[name].store.versions_for(key).value


def make_chain_entry(seq: int, client: str, value: Any) -> ChainEntry:
    """A client's first write of "k" in epoch 1, which is the key's version `seq`."""
    return ChainEntry(seq, 1, client, 1, (VersionedWrite("k", seq, value),), value, seq)


class TwoManualChains(ManualChain):
    """n1, n2 are chain 0, which has the keys X and X2; n3, n4 are chain 1, which has Y and Y2."""

    def __init__(self) -> None:
        self.layout = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)
        super().__init__(4)

    def grant_config(self, config: ChainConfig, *recipients: str, lease: bool = True) -> None:
        """All are told the layout, whatever the configuration."""
        self.grant_layout(self.layout)

    def grant_layout(self, layout: ClusterLayout) -> None:
        """All follow this layout, under a lease that was asked for now."""
        self.layout = layout
        for name in self.names:
            node = self.nodes[name]
            is_member = any(name in chain.nodes for chain in layout.chains)
            lease_duration = DEFAULT_TIMEOUTS.lease if is_member else 0
            self.deliver(name, LeaseGrant(layout, node.incarnation, self.now, lease_duration))

    def reconfigure_chain(self, chain_id: int, *members: NodeId) -> None:
        """A chain goes on with these."""
        self.now += 1 * MS
        self.grant_layout(self.layout.with_new_epoch(chain_id, members))

    def txn(self, *micro_ops: list[Any], client: str = "c1", id: int = 1) -> None:
        """A client's transaction comes to the head of its first key's chain."""
        home = self.layout.chain_for_key(micro_ops[0][1])
        self.deliver(home.nodes[0], Request(client, id, home.epoch, "txn", None, list(micro_ops)))

    def update(self, f: str, key: Any, value: Any, *, client: str = "c2", id: int = 1) -> None:
        """An update comes to the head of its key's chain."""
        home = self.layout.chain_for_key(key)
        self.deliver(home.nodes[0], Request(client, id, home.epoch, f, key, value))

    def read(self, key: Any, node: str, client: str = "r") -> None:
        """A read comes to a node."""
        self.deliver(node, Request(client, 1, self.nodes[node].epoch, "read", key))

    def deliver_until(self, message_type: type) -> Any:
        """Deliver all but what heads say to one another of this kind, which is returned."""
        self.deliver_all(lambda source, target, message: not isinstance(message, message_type))
        held = [message for _, _, message in self.in_flight if isinstance(message, message_type)]
        assert len(held) == 1
        return held[0]

    def deliver_within_chains(self) -> None:
        """Deliver all but what heads say to one another."""
        self.deliver_all(lambda source, target, message: not isinstance(message, TXN_MESSAGES))

    def advance_ticks(self, rounds: int = 2) -> None:
        """Time passes, leases are renewed, and timers fire."""
        for _ in range(rounds):
            self.now += 200 * MS
            self.grant_layout(self.layout)
            self.tick()
            self.deliver_all()


def _find_key_in_chain(chain_id: int, exclude: str = "") -> str:
    layout = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)
    keys = (f"k{i}" for i in count())
    return next(key for key in keys if layout.chain_id_for_key(key) == chain_id and key != exclude)


X, Y = _find_key_in_chain(0), _find_key_in_chain(1)
X2, Y2 = _find_key_in_chain(0, X), _find_key_in_chain(1, Y)
