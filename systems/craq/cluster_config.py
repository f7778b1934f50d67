"""The cluster layout: the chains, their members, and the chain that owns each key.

The layout is a versioned document that only the manager changes. A key hashes to a fixed slot, and
each range of slots belongs to one chain. Every change to a chain's membership starts a new epoch,
whose number is the layout version that introduced it. Chains therefore never share an epoch, and
two logs with entries from the same epoch belong to the same chain.

The module also defines `ChainPosition`, and the `CraqTimeouts` that nodes and managers must share.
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
NO_CHAIN = -1  # The chain ID that stands for no chain.
NO_DISK = 0  # The disk ID of a node that has yet to be registered.

# Where a node can join a chain.
HEAD = "head"
MIDDLE = "middle"
TAIL = "tail"


class ChainConfig(Struct, frozen=True, array_like=True):
    """The membership of a chain in one epoch.

    Attributes:
        epoch: The epoch number, or 0 if none is known yet.
        nodes: The members, head first.
        joining: The member that may still lack committed entries, or "" if there is none.
    """

    epoch: int = 0
    nodes: tuple[NodeId, ...] = ()
    joining: NodeId = ""

    @property
    def full_members(self) -> tuple[NodeId, ...]:
        """The members that are not joining."""
        return tuple(node for node in self.nodes if node != self.joining)

    def describe_nodes(self) -> str:
        """List the members from head to tail, with a joining member in parentheses."""
        names = [f"({node})" if node == self.joining else node for node in self.nodes]
        return " ".join(names) or "none"


class SlotMigration(Struct, frozen=True, array_like=True):
    """A move of the slots `[first_slot, end_slot)` from chain `source` to chain `target`.

    `id` is the version of the layout that started the migration.
    """

    id: int
    first_slot: int
    end_slot: int
    source: int
    target: int

    def includes_slot(self, slot: int) -> bool:
        return self.first_slot <= slot < self.end_slot


class ClusterLayout(Struct, frozen=True, tag=str.lower, array_like=True):
    """One version of the assignment of nodes and slots to chains.

    Attributes:
        version: The version number, or 0 if no layout is known yet.
        chains: The chains, indexed by chain ID. A node that is in no chain is a spare.
        slot_ranges: Sorted `(first slot, chain ID)` pairs. Each range ends where the next begins.
        target_lengths: The desired number of nodes in each chain.
        removed: The nodes that an administrator removed. They must leave their chains, and are not
            used as spares.
        migration: The active migration, if any. Its slots belong to the source until it finishes.
        last_admin_ops: The ID of each client's last admin operation that wrote a layout.
        disks: The ID of the disk with which each node last entered a chain.
    """

    version: int = 0
    chains: tuple[ChainConfig, ...] = ()
    slot_ranges: tuple[tuple[int, int], ...] = ()
    target_lengths: tuple[int, ...] = ()
    removed: tuple[NodeId, ...] = ()
    migration: SlotMigration | None = None
    last_admin_ops: dict[str, int] = {}
    disks: dict[NodeId, int] = {}

    def get_disk_id(self, node: NodeId) -> int:
        """Return the ID of the disk with which `node` last entered a chain, or NO_DISK."""
        return self.disks.get(node, NO_DISK)

    def accepts_disk(self, node: NodeId, disk_id: int) -> bool:
        """Return whether `node` may take its place with this disk. A spare may have any disk."""
        return self.get_disk_id(node) == disk_id or self.chain_id_for_node(node) is None

    def with_disks(self, disks: dict[NodeId, int]) -> ClusterLayout:
        """Return this version of the layout, with the disk IDs of some nodes replaced."""
        return replace(self, disks=self.disks | disks)

    def chain_id_for_key(self, key: Any) -> int:
        """Return the ID of the chain that owns `key`, or NO_CHAIN if no layout is known."""
        if len(self.slot_ranges) == 1:  # One chain owns all slots, so the key needs no hashing.
            _, owner = self.slot_ranges[0]
            return owner
        return self.slot_owner(key_to_slot(key))

    def slot_owner(self, slot: int) -> int:
        """Return the ID of the chain that owns `slot`, or NO_CHAIN if no layout is known."""
        return next(
            (chain_id for first_slot, chain_id in reversed(self.slot_ranges) if first_slot <= slot),
            NO_CHAIN,
        )

    def chain_for_key(self, key: Any) -> ChainConfig:
        """Return the chain that owns `key`, or an empty chain if no layout is known."""
        chain_id = self.chain_id_for_key(key)
        return self.chains[chain_id] if chain_id != NO_CHAIN else ChainConfig()

    def chain_id_for_node(self, node: NodeId) -> int | None:
        """Return the ID of the chain that contains `node`, or None if it is in no chain."""
        for chain_id, config in enumerate(self.chains):
            if node in config.nodes:
                return chain_id
        return None

    def members(self) -> tuple[NodeId, ...]:
        """Return the nodes of all chains. Spares are not included."""
        return tuple(node for config in self.chains for node in config.nodes)

    def is_under_replicated(self, chain_id: int) -> bool:
        """Return whether a chain has fewer nodes than its target length.

        Nodes that an administrator has removed do not count, even if they are still in the chain.
        """
        staying = [node for node in self.chains[chain_id].nodes if node not in self.removed]
        return len(staying) < self.target_lengths[chain_id]

    def assigned_chain_id(self, node: NodeId, all_nodes: Iterable[NodeId]) -> int:
        """Return the chain that `node` is in or, for a spare, should join; otherwise NO_CHAIN.

        The spares among `all_nodes` are assigned round-robin to the under-replicated chains.
        """
        chain_id = self.chain_id_for_node(node)
        if chain_id is not None:
            return chain_id
        under_replicated = [
            chain_id for chain_id in range(len(self.chains)) if self.is_under_replicated(chain_id)
        ]
        if not under_replicated or node in self.removed:
            return NO_CHAIN
        members = self.members()
        spares = [
            other for other in all_nodes if other not in members and other not in self.removed
        ]
        return under_replicated[spares.index(node) % len(under_replicated)]

    def with_new_epoch(
        self, chain_id: int, nodes: Sequence[NodeId], joining: NodeId = ""
    ) -> ClusterLayout:
        """Return the next layout, in which a chain starts a new epoch with `nodes`, head first.

        `joining` is the member that may still lack committed entries, or "" if there is none.
        """
        version = self.version + 1
        config = ChainConfig(version, tuple(nodes), joining)
        return replace(self, version=version, chains=_replace_chain(self.chains, chain_id, config))

    def with_join_finished(self, chain_id: int) -> ClusterLayout:
        """Return the next layout, in which the chain's joining node is a full member."""
        config = replace(self.chains[chain_id], joining="")
        return replace(
            self, version=self.version + 1, chains=_replace_chain(self.chains, chain_id, config)
        )

    def with_migration_started(self, first_slot: int, end_slot: int, target: int) -> ClusterLayout:
        """Return the next layout, in which `[first_slot, end_slot)` starts to move to `target`.

        All of these slots must belong to one chain.
        """
        version = self.version + 1
        migration = SlotMigration(
            version, first_slot, end_slot, self.slot_owner(first_slot), target
        )
        return replace(self, version=version, migration=migration)

    def with_migration_finished(self) -> ClusterLayout:
        """Return the next layout, in which the migrating slots belong to the target chain."""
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
    """Return `chain` with `node` inserted at `position`, which is one of JOIN_POSITIONS.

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
    """Return the first layout, which divides the nodes and slots evenly among the chains.

    The last `spares` nodes join no chain. There must be at least one other node per chain.
    """
    members = nodes[: len(nodes) - spares]
    configs = tuple(
        ChainConfig(chain_id + 1, tuple(members[start:end]))
        for chain_id, (start, end) in enumerate(_split_evenly(len(members), num_chains))
    )
    target_lengths = tuple(len(config.nodes) for config in configs)
    return ClusterLayout(num_chains, configs, initial_slot_ranges(num_chains), target_lengths)


@lru_cache
def initial_slot_ranges(num_chains: int) -> tuple[tuple[int, int], ...]:
    """Return the `(first slot, chain ID)` pairs that divide the slots evenly among the chains."""
    return tuple(
        (first_slot, chain_id)
        for chain_id, (first_slot, _) in enumerate(_split_evenly(NUM_SLOTS, num_chains))
    )


@lru_cache
def initial_slot_owner(slot: int, num_chains: int) -> int:
    """Return the ID of the chain that owns `slot` before any migration."""
    return next(
        chain_id
        for first_slot, chain_id in reversed(initial_slot_ranges(num_chains))
        if first_slot <= slot
    )


def _split_evenly(count: int, num_parts: int) -> list[tuple[int, int]]:
    return [(count * i // num_parts, count * (i + 1) // num_parts) for i in range(num_parts)]


@lru_cache(maxsize=1 << 16, typed=True)
def key_to_slot(key: Any) -> int:
    """Hash a key to its slot. The result is the same in every process."""
    return crc32(json.encode(key)) % NUM_SLOTS


class ChainPosition:
    """A node's position in its chain: its neighbors, and whether it is the head or the tail.

    For a spare, the chain is the one that it is assigned to join. A spare is neither head nor tail,
    and its neighbors are "". If the node has no chain at all, `chain_id` is NO_CHAIN, `epoch` is 0,
    and `head` and `tail` are "".

    `all_nodes` lists all replicas. It is needed only for a spare, to choose the chain that it
    joins.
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
        """One of "head", "middle", "tail" and "spare". The only node of a chain is "head"."""
        if not self.is_member:
            return "spare"
        if self.is_head:
            return "head"
        return "tail" if self.is_tail else "middle"


class CraqTimeouts(Struct, frozen=True):
    """The timing parameters that nodes and managers share. Durations are in nanoseconds.

    Attributes:
        heartbeat: The interval between a node's lease requests.
        lease: The duration of a lease, counted from when the request was sent.
        failure_timeout: The time without contact after which a node is considered failed.
        drift: The maximum relative difference between two clock rates; 0.1 means 10%.
        lease_margin: Extra time that the manager waits for a lease to expire.
    """

    heartbeat: Nanos = 100 * MS
    lease: Nanos = 600 * MS
    failure_timeout: Nanos = 500 * MS
    drift: float = 0.1
    lease_margin: Nanos = 50 * MS

    @property
    def lease_expiry_wait(self) -> Nanos:
        """How long to wait after granting a lease until the lease has certainly expired.

        The wait allows for drift of the lease holder's clock, and includes a safety margin.
        """
        return round(self.lease * (1 + self.drift)) + self.lease_margin


class CraqLimits(Struct, frozen=True):
    """The sizes of transfers between replicas. See the options of the same names."""

    update_entries: int = 64
    catch_up_entries: int = 256
    join_lag: int = 64
    migration_chunk: int = 32
