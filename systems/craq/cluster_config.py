"""A layout: which chains there are, who is in them, and which of them answers for which key.

One versioned document, changed only by the manager. A key belongs to a slot, for ever; a slot to
one of the `ranges`, and so to a chain. A chain goes from epoch to epoch; an epoch's number is the
layout's version that began it, so no two chains ever have one in common: two logs that both have
entries of an epoch are logs of one chain.

With it come a node's `ChainPosition` in it, and the `CraqTimeouts` on which nodes and manager have to agree.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any
from zlib import crc32

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId

NUM_SLOTS = 64
NO_CHAIN = -1  # the number of no chain
HEAD, MIDDLE, TAIL = JOIN_POSITIONS = ("head", "middle", "tail")  # where a node may join


class ChainConfig(Struct, frozen=True, array_like=True):
    """One epoch of a chain, head first. `joining` is a node of it while that may still lack some
    of what was committed, "" when none does. Epoch 0: none known yet."""

    epoch: int = 0
    nodes: tuple[NodeId, ...] = ()
    joining: NodeId = ""


class SlotMigration(Struct, frozen=True, array_like=True):
    """The slots from `first_slot` up to, not including, `end_slot` are to go from one chain to another.
    `id` is the version of the layout that says so first."""

    id: int
    first_slot: int
    end_slot: int
    source: int
    target: int

    def includes_slot(self, slot: int) -> bool:
        """Whether a slot is among them."""
        return self.first_slot <= slot < self.end_slot


class ClusterLayout(Struct, frozen=True, tag=str.lower, array_like=True):
    """Chains by number, from 0. `slot_ranges` are (first slot, chain), in order of slots, each up to the
    next one's first; while a `migration` is under way its slots are still the source's here. A chain is
    to have `target_lengths` nodes; a node that is in no chain is a spare. What an administrator has taken
    `removed` is none, and is to leave its chain. Version 0: none known yet."""

    version: int = 0
    chains: tuple[ChainConfig, ...] = ()
    slot_ranges: tuple[tuple[int, int], ...] = ()
    target_lengths: tuple[int, ...] = ()
    removed: tuple[NodeId, ...] = ()
    migration: SlotMigration | None = None

    def chain_id_for_key(self, key: Any) -> int:
        """The chain that answers for a key."""
        return (
            self.slot_ranges[0][1]
            if len(self.slot_ranges) == 1
            else self.slot_owner(key_to_slot(key))
        )

    def slot_owner(self, slot: int) -> int:
        """The chain that a slot belongs to."""
        return next(
            (chain_id for first_slot, chain_id in reversed(self.slot_ranges) if first_slot <= slot),
            NO_CHAIN,
        )

    def chain_for_key(self, key: Any) -> ChainConfig:
        """The present epoch of the chain that answers for a key; an empty one where no layout is
        known."""
        chain_id = self.chain_id_for_key(key)
        return self.chains[chain_id] if chain_id != NO_CHAIN else ChainConfig()

    def chain_id_for_node(self, node: NodeId) -> int | None:
        """The chain that a node is in."""
        return next((n for n, config in enumerate(self.chains) if node in config.nodes), None)

    def members(self) -> tuple[NodeId, ...]:
        """The nodes that are in a chain."""
        return tuple(node for config in self.chains for node in config.nodes)

    def is_under_replicated(self, chain_id: int) -> bool:
        """Whether a chain has fewer nodes that are to stay than it is to have."""
        staying = [node for node in self.chains[chain_id].nodes if node not in self.removed]
        return len(staying) < self.target_lengths[chain_id]

    def assigned_chain_id(self, node: NodeId, all_nodes: Iterable[NodeId]) -> int:
        """The chain that a node is in, or, for a spare, that calls it; else NOWHERE. Chains that
        are short call the spares in turn, so that each has some to choose from. `all_nodes` are all."""
        chain_id = self.chain_id_for_node(node)
        if chain_id is not None:
            return chain_id
        under_replicated = [
            chain_id for chain_id in range(len(self.chains)) if self.is_under_replicated(chain_id)
        ]
        if not under_replicated or node in self.removed:
            return NO_CHAIN
        members = self.members()
        spares = [n for n in all_nodes if n not in members and n not in self.removed]
        return under_replicated[spares.index(node) % len(under_replicated)]

    def with_new_epoch(
        self, chain_id: int, nodes: Sequence[NodeId], joining: NodeId = ""
    ) -> ClusterLayout:
        """The next version, in which a chain begins a new epoch."""
        version = self.version + 1
        config = ChainConfig(version, tuple(nodes), joining)
        return replace(self, version=version, chains=_replace_chain(self.chains, chain_id, config))

    def with_join_finished(self, chain_id: int) -> ClusterLayout:
        """The next version: in this chain's epoch nobody is joining any more."""
        config = replace(self.chains[chain_id], joining="")
        return replace(
            self, version=self.version + 1, chains=_replace_chain(self.chains, chain_id, config)
        )

    def with_migration_started(self, first_slot: int, end_slot: int, target: int) -> ClusterLayout:
        """The next version: these slots, all of one chain, begin to move to another."""
        version = self.version + 1
        migration = SlotMigration(
            version, first_slot, end_slot, self.slot_owner(first_slot), target
        )
        return replace(self, version=version, migration=migration)

    def with_migration_finished(self) -> ClusterLayout:
        """The next version: what was to move has moved."""
        migration = self.migration
        assert migration is not None
        owners = [
            migration.target if migration.includes_slot(slot) else self.slot_owner(slot)
            for slot in range(NUM_SLOTS)
        ]
        ranges = tuple(
            (slot, owner)
            for slot, owner in enumerate(owners)
            if slot == 0 or owners[slot - 1] != owner
        )
        return replace(self, version=self.version + 1, slot_ranges=ranges, migration=None)


def insert_node(chain: Sequence[NodeId], node: NodeId, position: str) -> tuple[NodeId, ...]:
    """The chain with one more node, at one of PLACES.

    >>> insert_node(["a", "b"], "c", MIDDLE)
    ('a', 'c', 'b')
    """
    index = {HEAD: 0, MIDDLE: (len(chain) + 1) // 2, TAIL: len(chain)}[position]
    return (*chain[:index], node, *chain[index:])


def _replace_chain(
    chains: Sequence[ChainConfig], chain_id: int, config: ChainConfig
) -> tuple[ChainConfig, ...]:
    return (*chains[:chain_id], config, *chains[chain_id + 1 :])


def initial_layout(nodes: Sequence[NodeId], num_chains: int = 1, spares: int = 0) -> ClusterLayout:
    """The first: the nodes but the last `spares` are shared out evenly among the chains, in order,
    and the slots likewise. There must be a node for each chain."""
    members = nodes[: len(nodes) - spares]
    configs = tuple(
        ChainConfig(chain_id + 1, tuple(members[start:end]))
        for chain_id, (start, end) in enumerate(_split_evenly(len(members), num_chains))
    )
    return ClusterLayout(
        num_chains, configs, initial_slot_ranges(num_chains), tuple(len(c.nodes) for c in configs)
    )


@lru_cache
def initial_slot_ranges(num_chains: int) -> tuple[tuple[int, int], ...]:
    """How so many chains share the slots before any was moved."""
    return tuple(
        (first_slot, chain_id)
        for chain_id, (first_slot, _) in enumerate(_split_evenly(NUM_SLOTS, num_chains))
    )


@lru_cache
def initial_slot_owner(slot: int, num_chains: int) -> int:
    """The chain, of so many, that a slot belongs to before it was ever moved."""
    return next(
        chain_id
        for first_slot, chain_id in reversed(initial_slot_ranges(num_chains))
        if first_slot <= slot
    )


def _split_evenly(count: int, num_parts: int) -> list[tuple[int, int]]:
    return [(count * i // num_parts, count * (i + 1) // num_parts) for i in range(num_parts)]


@lru_cache(maxsize=1 << 16, typed=True)
def key_to_slot(key: Any) -> int:
    """A key's slot: the same in every process, at every time."""
    return crc32(json.encode(key)) % NUM_SLOTS


class ChainPosition:
    """Where `node_id` stands in its chain: its neighbours, and whether it is head or tail.

    A spare's chain is the one that calls it; it is outside of that, neither head nor tail, and has
    no neighbours. Where there is none, `chain_id` is NOWHERE, the epoch 0, and head and tail are "".
    """

    __slots__ = (
        "chain_id",
        "config",
        "epoch",
        "head",
        "is_head",
        "is_member",
        "is_tail",
        "node_id",
        "predecessor",
        "successor",
        "tail",
    )

    def __init__(
        self, node_id: NodeId, layout: ClusterLayout, all_nodes: Iterable[NodeId] = ()
    ) -> None:
        self.chain_id = layout.assigned_chain_id(node_id, all_nodes)
        config = layout.chains[self.chain_id] if self.chain_id != NO_CHAIN else ChainConfig()
        chain = config.nodes
        self.node_id = node_id
        self.config = config
        self.epoch = config.epoch
        self.head: NodeId = chain[0] if chain else ""
        self.tail: NodeId = chain[-1] if chain else ""
        self.is_member = node_id in chain
        index = chain.index(node_id) if self.is_member else -1
        self.predecessor: NodeId = chain[index - 1] if index > 0 else ""
        self.successor: NodeId = chain[index + 1] if 0 <= index < len(chain) - 1 else ""
        self.is_head = index == 0
        self.is_tail = self.is_member and not self.successor

    @property
    def role(self) -> str:
        """head (also of a chain of one), middle, tail, or spare for a node outside."""
        if not self.is_member:
            return "spare"
        if self.is_head:
            return "head"
        return "tail" if self.is_tail else "middle"


class CraqTimeouts(Struct, frozen=True):
    """All in ns. A node pings the manager every `heartbeat`; its lease runs for `lease` from when the
    ping was sent. Whoever is not heard for `failure_timeout` is taken for lost. `drift` is the most by which
    two clocks' speeds differ (0.1: a tenth); `lease_margin` is added to every wait for a lease to end."""

    heartbeat: Nanos = 100 * MS
    lease: Nanos = 600 * MS
    failure_timeout: Nanos = 500 * MS
    drift: float = 0.1
    lease_margin: Nanos = 50 * MS

    @property
    def lease_expiry_wait(self) -> Nanos:
        """How long after its last grant a node may still believe in its lease."""
        return round(self.lease * (1 + self.drift)) + self.lease_margin
