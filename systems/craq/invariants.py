"""What chains promise, checked while they run in the simulator.

`ChainInvariants` looks at every node's log, `SlotOwnershipChecker` at who has which slots.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.contracts.state_machine import NodeStateMachine
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    NUM_SLOTS,
    ClusterLayout,
    initial_slot_owner,
    key_to_slot,
)
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import ChainEntry, SlotHandover, SlotTakeover


class ChainInvariants:
    """- a version has one layout, and an epoch one chain; nobody is in two chains of a layout, and
      no chain is longer than it is to be, those that are to leave it not counted;
    - what is committed anywhere in a chain is committed everywhere, at the same place in the log;
    - every member that lacks nothing holds all that its chain ever committed, in every later epoch
      too;
    - a slot is had by one chain at a time, and nothing is lost or made anew when it moves
      (`SlotOwnershipChecker`);
    - the log of a later node of the chain is a prefix of an earlier one's: Hist_i = Hist_j + Sent_i
      (Chain Replication, section 3: the Update Propagation Invariant);
    - a transaction over several chains ends in all of them alike.

    Looks only at what is new since the last check.
    """

    def __init__(self) -> None:
        self.layouts: dict[int, ClusterLayout] = {}
        self.epochs: dict[int, tuple[int, tuple[NodeId, ...]]] = {}  # of which chain, and who
        self.committed: dict[int, list[ChainEntry]] = {}  # the longest committed log seen so far
        self.txn_outcomes: dict[tuple[str, int], str] = {}  # of transactions over several chains
        self.slot_checker: SlotOwnershipChecker | None = None  # where there are several chains
        # A core, its chain, and how far it was compared.
        self._commit_progress: dict[NodeId, tuple[ChainReplica, int, int]] = {}
        self._prefix_progress: dict[
            tuple[NodeId, NodeId], tuple[ChainReplica, ChainReplica, int]
        ] = {}

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Compare what is new with all that was seen before. Raises InvariantViolated."""
        nodes = [core for core in state_machines.values() if isinstance(core, ChainReplica)]
        self._check_layouts(state_machines.values())
        for node in nodes:
            if node.log_chain_id != NO_CHAIN:
                self._check_commits_agree(node)
        self._check_handovers(nodes)
        for node in nodes:
            if self._is_current(node):
                self._check_has_committed(node)
        self._check_update_propagation({node.node_id: node for node in nodes})

    def _check_layouts(self, nodes: Iterable[NodeStateMachine]) -> None:
        for node in nodes:
            if isinstance(node, ChainManager | ChainReplica):
                known = self.layouts.get(node.layout.version)
                if known is None:
                    self._check_new_layout(node.layout)
                elif known is not node.layout and known != node.layout:
                    summary = f"two layouts have version {known.version}"
                    raise InvariantViolationError(
                        f"{summary}; they are {known} and {node.layout}",
                        code="craq-layout-conflict",
                    )

    def _check_new_layout(self, layout: ClusterLayout) -> None:
        """Check a layout that is seen for the first time."""
        self.layouts[layout.version] = layout
        if self.slot_checker is None and len(layout.chains) > 1:
            self.slot_checker = SlotOwnershipChecker(len(layout.chains))
        members = [node for config in layout.chains for node in config.nodes]
        if len(set(members)) < len(members):
            raise InvariantViolationError(
                f"somebody is in two chains: {layout}", code="craq-chains-overlap"
            )
        for chain_id, config in enumerate(layout.chains):
            staying = set(config.nodes) - set(layout.removed)
            if not config.nodes or len(staying) > layout.target_lengths[chain_id]:
                raise InvariantViolationError(
                    f"chain {chain_id} is empty, or too long: {layout}", code="craq-chain-length"
                )
            known = self.epochs.setdefault(config.epoch, (chain_id, config.nodes))
            if known != (chain_id, config.nodes):
                raise InvariantViolationError(
                    f"epoch {config.epoch} has two chains: {known[1]}, {config.nodes}",
                    code="craq-epoch-conflict",
                )

    def _check_handovers(self, nodes: Iterable[ChainReplica]) -> None:
        """What a chain has taken over the other has handed over before: whoever of that lacks
        nothing knows."""
        for migration_id in self.slot_checker.unmatched_takeovers if self.slot_checker else ():
            migrations = [layout.migration for layout in self.layouts.values()]
            migration = next((m for m in migrations if m and m.id == migration_id), None)
            for node in nodes:
                is_source = migration is not None and node.position.chain_id == migration.source
                if (
                    is_source
                    and self._is_current(node)
                    and migration_id not in node.store.handovers
                ):
                    raise InvariantViolationError(
                        f"{node.node_id} has not handed over what was taken: {migration}",
                        code="craq-takeover-without-handover",
                        node=node.node_id,
                    )

    def _is_current(self, node: ChainReplica) -> bool:
        """Whether a node lacks nothing, in the newest epoch of its chain that anybody has seen."""
        if not node.position.is_member or not node.is_synced:
            return False
        return node.epoch == self.layouts[max(self.layouts)].chains[node.position.chain_id].epoch

    def _check_commits_agree(self, node: ChainReplica) -> None:
        checked_node, chain_id, start = self._commit_progress.get(
            node.node_id, (node, node.log_chain_id, 0)
        )
        store = node.store
        committed = self.committed.setdefault(node.log_chain_id, [])
        if checked_node is not node or chain_id != node.log_chain_id or start > store.committed_seq:
            start = _verified_prefix_length(
                store.log, committed, min(store.committed_seq, len(committed))
            )
        for i in range(start, store.committed_seq):
            if i == len(committed):
                if self.slot_checker:
                    self.slot_checker.on_commit(node.log_chain_id, store.log[i], committed)
                committed.append(store.log[i])
                self._check_txn_atomicity(store.log[i])
            elif store.log[i] != committed[i]:
                actual, expected = describe_entry_pair(store.log[i], committed[i])
                raise _log_divergence(
                    i, f"{node.node_id} has committed {actual} where {expected} was"
                )
        self._commit_progress[node.node_id] = (node, node.log_chain_id, store.committed_seq)

    def _check_txn_atomicity(self, entry: ChainEntry) -> None:
        """Check that a transaction ends here as it did in other chains."""
        txn_phase = entry.txn_phase
        if txn_phase is None or txn_phase.is_open:
            return
        known = self.txn_outcomes.setdefault((entry.client, entry.id), txn_phase.kind)
        if known != txn_phase.kind:
            first, second = sorted((known, txn_phase.kind))  # one failure, whichever was seen first
            raise InvariantViolationError(
                f"transaction {entry.id} of {entry.client} ended in one chain with {first}, in "
                f"another with {second}",
                code="craq-transaction-atomicity",
            )

    def _check_has_committed(self, node: ChainReplica) -> None:
        committed = self.committed[node.position.chain_id]
        log, num_committed = node.store.log, len(committed)
        if len(log) < num_committed:
            raise InvariantViolationError(
                f"{node.node_id}, {node.position.role} of epoch {node.epoch}, has lost committed entries "
                f"{len(log) + 1} to {num_committed}",
                code="craq-committed-entry-lost",
                node=node.node_id,
            )
        if num_committed and log[num_committed - 1] != committed[-1]:
            actual, expected = describe_entry_pair(log[num_committed - 1], committed[-1])
            raise _log_divergence(
                num_committed - 1, f"{node.node_id} holds {actual} where {expected} was committed"
            )

    def _check_update_propagation(self, nodes: Mapping[NodeId, ChainReplica]) -> None:
        """Neighbours of one epoch: the later one's log is a prefix of the earlier one's."""
        for successor in nodes.values():
            predecessor = nodes.get(successor.position.predecessor)
            if (
                predecessor
                and predecessor.epoch == successor.epoch
                and successor.is_synced
                and predecessor.is_synced
            ):
                self._check_prefix(predecessor, successor)

    def _check_prefix(self, predecessor: ChainReplica, successor: ChainReplica) -> None:
        pair = (predecessor.node_id, successor.node_id)
        checked_predecessor, checked_successor, start = self._prefix_progress.get(
            pair, (predecessor, successor, 0)
        )
        predecessor_log, successor_log = predecessor.store.log, successor.store.log
        if (
            checked_predecessor is not predecessor
            or checked_successor is not successor
            or start > len(successor_log)
        ):
            start = 0
        if len(successor_log) > len(predecessor_log):
            raise InvariantViolationError(
                f"{successor.node_id} has {len(successor_log)} entries, its predecessor {predecessor.node_id} {len(predecessor_log)}",
                code="craq-ahead-of-predecessor",
                node=successor.node_id,
            )
        start = start or _verified_prefix_length(predecessor_log, successor_log, len(successor_log))
        for i in range(start, len(successor_log)):
            if predecessor_log[i] != successor_log[i]:
                actual, expected = describe_entry_pair(successor_log[i], predecessor_log[i])
                raise _log_divergence(
                    i, f"{successor.node_id} has {actual} where its predecessor has {expected}"
                )
        self._prefix_progress[pair] = (predecessor, successor, len(successor_log))


def _log_divergence(index: int, detail: str) -> InvariantViolationError:
    """Logs that differ are one failure, whichever check sees them first."""
    return InvariantViolationError(
        f"the logs of a chain differ at entry {index + 1}; {detail}", code="craq-log-divergence"
    )


def _verified_prefix_length(a: Sequence[ChainEntry], b: Sequence[ChainEntry], length: int) -> int:
    """`length` if both begin with the same so many entries, else 0: then one has to look closer.
    Quick where they are the same objects."""
    return length if a[:length] == b[:length] else 0


# --- slots


class MigratedState(Struct, frozen=True):
    """What goes with some slots: version and value of each key, and each client's last request
    that is over."""

    keys: dict[Any, tuple[int, Any]]
    last_request_ids: dict[str, int]


class SlotOwnershipChecker:
    """Who has which slots, by what the chains have committed, each entry seen once, in its log's
    order:

    - a chain commits updates only of keys whose slots it has;
    - it hands over only what it has, and what another takes is what was handed over: all keys as
      they were, and all requests that were done.

    A Takeover may be seen before the Handover that it follows from, where nobody of the source is
    up: then it waits.
    """

    def __init__(self, num_chains: int) -> None:
        self._owned_slots = [
            {slot for slot in range(NUM_SLOTS) if initial_slot_owner(slot, num_chains) == chain_id}
            for chain_id in range(num_chains)
        ]
        self._handovers: dict[int, MigratedState] = {}  # by the number of the move
        self._takeovers: dict[int, list[ChainEntry]] = {}  # all parts of a move, the last one too

    @property
    def unmatched_takeovers(self) -> Sequence[int]:
        """Moves that were taken over, and not seen to be handed over."""
        return [
            migration_id for migration_id in self._takeovers if migration_id not in self._handovers
        ]

    def on_commit(
        self, chain_id: int, entry: ChainEntry, earlier_entries: Sequence[ChainEntry]
    ) -> None:
        """A chain has committed this entry, after those before it. Raises InvariantViolated."""
        migration = entry.migration
        if isinstance(migration, SlotTakeover):
            self._on_takeover_chunk(chain_id, migration, entry)
            return
        owned = self._owned_slots[chain_id]
        for write in entry.writes:
            if key_to_slot(write.key) not in owned:
                raise InvariantViolationError(
                    f"chain {chain_id} has committed {describe_entry(entry)}: not its slot",
                    code="craq-write-to-foreign-slot",
                )
        if isinstance(migration, SlotHandover):
            slots = set(range(migration.first_slot, migration.end_slot))
            if not slots <= owned:
                raise InvariantViolationError(
                    f"chain {chain_id} hands over what it has not: {migration}",
                    code="craq-handover-of-foreign-slot",
                )
            owned -= slots
            self._handovers[migration.migration_id] = compute_migrated_state(
                earlier_entries, migration
            )
            self._check_migration(migration.migration_id)

    def _on_takeover_chunk(self, chain_id: int, migration: SlotTakeover, entry: ChainEntry) -> None:
        chunks = self._takeovers.setdefault(migration.migration_id, [])
        if migration.chunk_number != len(chunks) + 1:
            raise InvariantViolationError(
                f"chain {chain_id} takes part {migration.chunk_number} after {len(chunks)}",
                code="craq-takeover-out-of-order",
            )
        chunks.append(entry)
        if migration.is_last:
            self._owned_slots[chain_id] |= set(range(migration.first_slot, migration.end_slot))
            self._check_migration(migration.migration_id)

    def _check_migration(self, migration_id: int) -> None:
        """What was taken is what was handed over, where both are known."""
        handed_over, chunks = (
            self._handovers.get(migration_id),
            self._takeovers.get(migration_id, ()),
        )
        takeovers = [entry.migration for entry in chunks]
        if handed_over is None or not any(
            isinstance(m, SlotTakeover) and m.is_last for m in takeovers
        ):
            return
        keys = {w.key: (w.version, w.value) for entry in chunks for w in entry.writes}
        request_ids = {
            d.client: d.id
            for m in takeovers
            if isinstance(m, SlotTakeover)
            for d in m.completed_requests
        }
        for label, expected, actual in (
            ("keys", handed_over.keys, keys),
            ("requests", handed_over.last_request_ids, request_ids),
        ):
            if expected != actual:
                raise InvariantViolationError(
                    f"move {migration_id}: {_describe_difference(label, expected, actual)}",
                    code="craq-migration-mismatch",
                )


def _describe_difference(label: str, expected: Mapping[Any, Any], actual: Mapping[Any, Any]) -> str:
    lost = {key: value for key, value in expected.items() if actual.get(key) != value}
    unexpected = {key: value for key, value in actual.items() if expected.get(key) != value}
    return f"{label} handed over and not taken as they were: {lost}; taken: {unexpected}"


def compute_migrated_state(log: Sequence[ChainEntry], handover: SlotHandover) -> MigratedState:
    """What a move takes along: the slots' keys and the requests done, after this log."""
    keys: dict[Any, tuple[int, Any]] = {}
    # the last request, and whether it is still open
    last_requests: dict[str, tuple[int, bool]] = {}
    for entry in log:
        is_open = entry.txn_phase is not None and entry.txn_phase.is_open
        if entry.client and entry.id >= last_requests.get(entry.client, (0, False))[0]:
            last_requests[entry.client] = (entry.id, is_open)
        for write in () if is_open else entry.writes:
            keys[write.key] = (write.version, write.value)
        if isinstance(entry.migration, SlotTakeover):
            for request in entry.migration.completed_requests:
                known = last_requests.get(request.client, (-1, False))
                if request.id > known[0] or (request.id == known[0] and request.has_reply):
                    last_requests[request.client] = (request.id, False)
        elif isinstance(entry.migration, SlotHandover):
            handed_slots = range(entry.migration.first_slot, entry.migration.end_slot)
            keys = {
                key: value for key, value in keys.items() if key_to_slot(key) not in handed_slots
            }
    migrating_slots = range(handover.first_slot, handover.end_slot)
    completed_ids = {
        client: request_id - is_open for client, (request_id, is_open) in last_requests.items()
    }
    return MigratedState(
        {key: value for key, value in keys.items() if key_to_slot(key) in migrating_slots},
        completed_ids,
    )


# --- entries in words


def describe_entry(entry: ChainEntry) -> str:
    """An entry in a few words.

    >>> from weaklink.systems.craq.message import VersionedWrite
    >>> describe_entry(ChainEntry(282, 5, "c5", 35, (VersionedWrite(3, 7, [1, 2]),)))
    'entry 282 (epoch 5; request 35 of c5; writes 3=[1, 2] as version 7)'
    >>> describe_entry(ChainEntry(282, 5, "", 0, (), error="left out"))
    "entry 282 (epoch 5; error 'left out'; writes nothing)"
    """
    parts = [f"epoch {entry.epoch}"]
    if entry.client:
        parts.append(f"request {entry.id} of {entry.client}")
    if entry.txn_phase:
        parts.append(f"{entry.txn_phase.kind} of a transaction")
    if isinstance(entry.migration, SlotHandover):
        parts.append(
            f"hands over slots {entry.migration.first_slot} to {entry.migration.end_slot - 1}"
        )
    elif isinstance(entry.migration, SlotTakeover):
        migration = entry.migration
        parts.append(
            f"takes part {migration.chunk_number} of slots {migration.first_slot} to {migration.end_slot - 1}"
        )
    if entry.error:
        parts.append(f"error {entry.error!r}")
    writes = ", ".join(f"{w.key}={w.value!r} as version {w.version}" for w in entry.writes)
    parts.append(f"writes {writes or 'nothing'}")
    return f"entry {entry.seq} ({'; '.join(parts)})"


def describe_entry_pair(first: ChainEntry, second: ChainEntry) -> tuple[str, str]:
    """Two entries that differ, so that it is seen in what: whole where in brief they are alike."""
    texts = describe_entry(first), describe_entry(second)
    return texts if texts[0] != texts[1] else (str(first), str(second))
