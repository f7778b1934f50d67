"""The invariants that concern several nodes, checked periodically.

`ChainInvariants` checks the layouts and logs of all nodes. `SlotOwnershipChecker` checks which
chain owns each slot.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import NodeStateMachine, WalRecord
from weaklink.harness.interfaces.system import StepChecker, StepMonitor
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    NUM_SLOTS,
    ClusterLayout,
    initial_slot_owner,
    key_to_slot,
)
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.invariants.cite import describe_entry, describe_layout
from weaklink.systems.craq.invariants.manager import ManagerMonitor
from weaklink.systems.craq.invariants.replica import ReplicaMonitor
from weaklink.systems.craq.invariants.versions import KeyVersionInvariant
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import ChainEntry, SlotHandover, SlotTakeover
from weaklink.systems.craq.node import CraqNode


class ChainInvariants(StepChecker):
    """An incremental checker for the invariants of all chains.

    - Each version has one layout, and each epoch has one membership. No node is in two chains of a
      layout, and no chain exceeds its target length, not counting removed nodes.
    - All nodes of a chain commit the same entry at each position in the log.
    - Every synced member has all entries that its chain committed, in this or an earlier epoch.
    - A slot belongs to one chain at a time, and a migration neither loses nor creates data (see
      `SlotOwnershipChecker`).
    - A node's log is a prefix of its predecessor's: Hist_i = Hist_j + Sent_i (the Update
      Propagation Invariant; van Renesse and Schneider, "Chain Replication", section 3).
    - A multi-chain transaction has the same outcome in every chain.
    - Each full member that has its disk has all committed entries.
    - A migration ends only after the target chain has all its data.
    - A replica's clean and dirty versions agree with its log (see `KeyVersionInvariant`).

    Each call examines only what has changed since the previous call.
    """

    def __init__(self) -> None:
        self._versions = KeyVersionInvariant()
        self._newest = ClusterLayout()
        # A node that has just restarted may reveal a later version, without the layout itself.
        self._highest_version = 0
        self.layouts: dict[int, ClusterLayout] = {}
        self.epochs: dict[int, tuple[int, tuple[NodeId, ...]]] = {}  # (chain ID, members)
        self.committed: dict[int, list[ChainEntry]] = {}  # The longest committed log of each chain.
        self.txn_outcomes: dict[tuple[str, int], str] = {}  # By (client, request ID).
        self.slot_checker: SlotOwnershipChecker | None = None  # None with a single chain.
        # For each node: its state machine, its chain ID, and the number of entries already checked.
        self._commit_progress: dict[NodeId, tuple[ChainReplica, int, int]] = {}
        self._prefix_progress: dict[
            tuple[NodeId, NodeId], tuple[ChainReplica, ChainReplica, int]
        ] = {}

    def monitor_node(
        self, state_machine: NodeStateMachine, records: Sequence[WalRecord]
    ) -> StepMonitor | None:
        """Create the monitor of a replica or a manager. A coordination server has none."""
        if isinstance(state_machine, CraqNode):
            return ReplicaMonitor(state_machine, records)
        if isinstance(state_machine, ChainManager):
            return ManagerMonitor(state_machine, records)
        return None

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check the nodes' current state against everything observed so far.

        Raises:
            InvariantViolationError: If an invariant is violated.
        """
        nodes = [core for core in state_machines.values() if isinstance(core, ChainReplica)]
        previous = self._newest
        self._check_layouts(state_machines.values())
        for node in nodes:
            if node.log_chain_id != NO_CHAIN:
                self._check_commits_agree(node)
                self._highest_version = max(self._highest_version, node.min_layout_version)
        self._check_handovers(nodes)
        for node in nodes:
            if self._is_current(node):
                self._check_has_committed(node)
                self._versions.check_dirty(node)
            elif self._is_full_member(node):
                self._check_has_committed(node)
        if self._newest is not previous:
            self._check_finished_migration(previous, nodes)
        self._check_update_propagation({node.node_id: node for node in nodes})

    def _check_layouts(self, nodes: Iterable[NodeStateMachine]) -> None:
        """Check that the nodes' cluster layouts are valid, and that each version is unique."""
        for node in nodes:
            if isinstance(node, ChainManager | ChainReplica):
                known = self.layouts.get(node.layout.version)
                if known is None:
                    self._check_new_layout(node.layout)
                elif known is not node.layout and known != node.layout:
                    first, second = describe_layout(known), describe_layout(node.layout)
                    if first == second:
                        first, second = str(known), str(node.layout)
                    raise InvariantViolationError(
                        f"two layouts have version {known.version}; {node.node_id} has {second}, "
                        f"but another node had {first}",
                        code="craq-layout-conflict",
                        steps=[
                            cite.announcement(None, known),
                            cite.announcement(None, node.layout),
                        ],
                    )

    def _check_new_layout(self, layout: ClusterLayout) -> None:
        """Record a new cluster layout, and check its chains.

        They must be disjoint, non-empty and within their target lengths, and an epoch must always
        have the same members.
        """
        self.layouts[layout.version] = layout
        if layout.version > self._newest.version:
            self._newest = layout
        if self.slot_checker is None and len(layout.chains) > 1:
            self.slot_checker = SlotOwnershipChecker(len(layout.chains))
        members = [node for config in layout.chains for node in config.nodes]
        if len(set(members)) < len(members):
            raise InvariantViolationError(
                f"a node is in two chains: {describe_layout(layout)}",
                code="craq-chains-overlap",
                steps=self._cite_change(layout),
            )
        for chain_id, config in enumerate(layout.chains):
            staying = set(config.nodes) - set(layout.removed)
            if not config.nodes or len(staying) > layout.target_lengths[chain_id]:
                raise InvariantViolationError(
                    f"chain {chain_id} is empty or longer than its target length of "
                    f"{layout.target_lengths[chain_id]}: {describe_layout(layout)}",
                    code="craq-chain-length",
                    steps=self._cite_change(layout),
                )
            known = self.epochs.setdefault(config.epoch, (chain_id, config.nodes))
            if known != (chain_id, config.nodes):
                raise InvariantViolationError(
                    f"epoch {config.epoch} has two different member lists: {known[1]} and "
                    f"{config.nodes}",
                    code="craq-epoch-conflict",
                    steps=[
                        cite.announcement(None, earlier)
                        for earlier in self.layouts.values()
                        if config.epoch in (chain.epoch for chain in earlier.chains)
                    ],
                )

    def _cite_change(self, layout: ClusterLayout) -> list[CitedStep]:
        """Cite the announcements of a layout and of the one before it."""
        previous = self.layouts.get(layout.version - 1, layout)
        return [cite.announcement(None, previous), cite.announcement(None, layout)]

    def _check_finished_migration(
        self, previous: ClusterLayout, nodes: Iterable[ChainReplica]
    ) -> None:
        """If the migration in `previous` has ended, check that its target has the last chunk."""
        migration = previous.migration
        if migration is None or migration == self._newest.migration:
            return
        for node in nodes:
            if node.log_chain_id != migration.target or not self._is_full_member(node):
                continue
            entry = node.store.takeovers.get(migration.id)
            takeover = entry.migration if entry else None
            if not isinstance(takeover, SlotTakeover) or not takeover.is_last:
                raise InvariantViolationError(
                    f"migration {migration.id} ended before {node.node_id} had all its data",
                    code="craq-migration-ended-early",
                    node=node.node_id,
                    steps=[
                        cite.announcement(None, previous),
                        cite.migration(None, migration.id, SlotHandover),
                        cite.migration(node.node_id, migration.id, SlotTakeover),
                    ],
                )

    def _is_full_member(self, node: ChainReplica) -> bool:
        """Return whether the newest layout relies on the log of `node`."""
        layout = self._newest
        if node.log_chain_id == NO_CHAIN or layout.version < self._highest_version:
            return False
        config = layout.chains[node.log_chain_id]
        return node.node_id in config.full_members and layout.accepts_disk(
            node.node_id, node.disk_id
        )

    def _check_handovers(self, nodes: Iterable[ChainReplica]) -> None:
        """Check that no chain took over hash slots that their previous owner has not given up.

        Every up-to-date member of the source chain must have the handover in its log.
        """
        if self.slot_checker is None:
            return
        for migration_id in self.slot_checker.unmatched_takeovers:
            migrations = [layout.migration for layout in self.layouts.values()]
            migration = next(
                (known for known in migrations if known and known.id == migration_id), None
            )
            for node in nodes:
                is_source = migration is not None and node.position.chain_id == migration.source
                if (
                    is_source
                    and self._is_current(node)
                    and migration_id not in node.store.handovers
                ):
                    raise InvariantViolationError(
                        f"the target chain took over slots that {node.node_id} has not handed "
                        f"over: {migration}",
                        code="craq-takeover-without-handover",
                        node=node.node_id,
                        steps=[
                            cite.migration(None, migration_id, SlotTakeover),
                            cite.migration(None, migration_id, SlotHandover),
                            cite.adoption(node.node_id, node.layout),
                        ],
                    )

    def _is_current(self, node: ChainReplica) -> bool:
        """Return whether `node` is an up-to-date member of its replication chain."""
        if not node.position.is_member or not node.is_synced:
            return False
        return node.epoch == self._newest.chains[node.position.chain_id].epoch

    def _check_commits_agree(self, node: ChainReplica) -> None:
        """Check that the node committed the same entries as the other nodes of its chain."""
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
                template = "has committed {} where {} was committed earlier"
                raise _log_divergence(node.node_id, template, store.log[i], committed[i])
        if start < store.committed_seq:
            self._versions.check_clean(node)
        self._commit_progress[node.node_id] = (node, node.log_chain_id, store.committed_seq)

    def _check_txn_atomicity(self, entry: ChainEntry) -> None:
        """If `entry` commits or aborts a transaction, check that other chains decided the same."""
        txn_phase = entry.txn_phase
        if txn_phase is None or txn_phase.is_open:
            return
        known = self.txn_outcomes.setdefault((entry.client, entry.id), txn_phase.kind)
        if known != txn_phase.kind:
            first, second = sorted((known, txn_phase.kind))  # The message is independent of order.
            raise InvariantViolationError(
                f"transaction {entry.id} of {entry.client} ended with {first} in one chain, but "
                f"with {second} in another",
                code="craq-transaction-atomicity",
                steps=[
                    cite.creation(entry),
                    cite.entry_where(
                        None,
                        lambda other: (
                            (other.client, other.id) == (entry.client, entry.id)
                            and other.txn_phase
                            and other.txn_phase.kind == known
                        ),
                        first=True,
                    ),
                ],
            )

    def _check_has_committed(self, node: ChainReplica) -> None:
        """Check that the node's log contains every entry that its chain has committed."""
        committed = self.committed[node.log_chain_id]
        log = node.store.log
        num_committed = len(committed)
        if len(log) < num_committed:
            raise InvariantViolationError(
                f"{node.node_id}, {node.position.role} of epoch {node.epoch}, lacks the "
                f"committed entries {len(log) + 1} to {num_committed}",
                code="craq-committed-entry-lost",
                node=node.node_id,
                steps=[
                    cite.creation(committed[len(log)]),
                    cite.commit(None, len(log) + 1),
                    cite.truncation(node.node_id),
                    cite.adoption(node.node_id, node.layout),
                ],
            )
        if num_committed and log[num_committed - 1] != committed[-1]:
            template = "holds {} where {} was committed"
            raise _log_divergence(node.node_id, template, log[num_committed - 1], committed[-1])

    def _check_update_propagation(self, nodes: Mapping[NodeId, ChainReplica]) -> None:
        """Check that each synced node's log is a prefix of its predecessor's in the same epoch."""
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
        """Check that the successor's log is a prefix of the predecessor's log."""
        pair = (predecessor.node_id, successor.node_id)
        checked_predecessor, checked_successor, start = self._prefix_progress.get(
            pair, (predecessor, successor, 0)
        )
        predecessor_log = predecessor.store.log
        successor_log = successor.store.log
        if (
            checked_predecessor is not predecessor
            or checked_successor is not successor
            or start > len(successor_log)
        ):
            start = 0
        if len(successor_log) > len(predecessor_log):
            raise InvariantViolationError(
                f"{successor.node_id} has {len(successor_log)} entries, but its predecessor "
                f"{predecessor.node_id} has only {len(predecessor_log)}",
                code="craq-ahead-of-predecessor",
                node=successor.node_id,
                steps=[
                    cite.entry(successor.node_id, len(predecessor_log) + 1),
                    cite.entry(predecessor.node_id, len(predecessor_log) + 1),
                    cite.entry(predecessor.node_id, len(predecessor_log)),
                    cite.truncation(predecessor.node_id),
                ],
            )
        start = start or _verified_prefix_length(predecessor_log, successor_log, len(successor_log))
        for i in range(start, len(successor_log)):
            if predecessor_log[i] != successor_log[i]:
                template = "has {} where its predecessor has {}"
                raise _log_divergence(
                    successor.node_id, template, successor_log[i], predecessor_log[i]
                )
        self._prefix_progress[pair] = (predecessor, successor, len(successor_log))


def _log_divergence(
    node: NodeId, template: str, own: ChainEntry, other: ChainEntry
) -> InvariantViolationError:
    """Return the error for a node's entry that differs from `other`, as `template` describes.

    All log comparisons raise this same error, so that a failure's identity does not depend on which
    comparison runs first.
    """
    detail = template.format(*describe_entry_pair(own, other))
    return InvariantViolationError(
        f"the logs of a chain differ at entry {other.seq}; {node} {detail}",
        code="craq-log-divergence",
        steps=[cite.creation(other), cite.creation(own), cite.entry(node, own.seq)],
    )


def _verified_prefix_length(a: Sequence[ChainEntry], b: Sequence[ChainEntry], length: int) -> int:
    """Return `length` if the first `length` entries of both logs are equal, and 0 otherwise.

    This is a fast path for logs that share entry objects. After 0, the caller compares the entries
    individually.
    """
    return length if a[:length] == b[:length] else 0


# --- slots


class MigratedState(Struct, frozen=True):
    """The state that a migration must transfer.

    Attributes:
        keys: The `(version, value)` of each key in the migrating slots.
        last_request_ids: The ID of each client's last completed request.
    """

    keys: dict[Any, tuple[int, Any]]
    last_request_ids: dict[str, int]


class SlotOwnershipChecker:
    """A checker that tracks slot ownership through each chain's committed entries, in log order.

    - A chain commits writes only to keys in slots that it owns.
    - A chain hands over only slots that it owns. The target receives exactly the keys and completed
      requests that were handed over.

    If all source nodes are down, a takeover may be observed before its handover. The comparison is
    then deferred.
    """

    def __init__(self, num_chains: int) -> None:
        self._owned_slots = [
            {slot for slot in range(NUM_SLOTS) if initial_slot_owner(slot, num_chains) == chain_id}
            for chain_id in range(num_chains)
        ]
        self._handovers: dict[int, MigratedState] = {}  # By migration ID.
        self._takeovers: dict[int, list[ChainEntry]] = {}  # The chunks of each migration.

    @property
    def unmatched_takeovers(self) -> Sequence[int]:
        """The IDs of migrations that the target chain logged, but the source has not.

        A migration moves hash slots between chains. The source chain logs a handover, and the
        target chain logs a takeover. Only log entries that this checker has observed count.
        """
        return [
            migration_id for migration_id in self._takeovers if migration_id not in self._handovers
        ]

    def on_commit(
        self, chain_id: int, entry: ChainEntry, earlier_entries: Sequence[ChainEntry]
    ) -> None:
        """Check a newly committed entry, which follows `earlier_entries` in the chain's log.

        Raises:
            InvariantViolationError: If the entry violates slot ownership.
        """
        migration = entry.migration
        if isinstance(migration, SlotTakeover):
            self._on_takeover_chunk(chain_id, migration, entry)
            return
        owned = self._owned_slots[chain_id]
        for write in entry.writes:
            if key_to_slot(write.key) not in owned:
                raise InvariantViolationError(
                    f"chain {chain_id} has committed {describe_entry(entry)}, but does not own "
                    "the key's slot",
                    code="craq-write-to-foreign-slot",
                    steps=[
                        cite.creation(entry),
                        cite.entry_where(
                            None, lambda other: isinstance(other.migration, SlotHandover)
                        ),
                    ],
                )
        if isinstance(migration, SlotHandover):
            slots = set(range(migration.first_slot, migration.end_slot))
            if not slots <= owned:
                raise InvariantViolationError(
                    f"chain {chain_id} handed over slots that it does not own: {migration}",
                    code="craq-handover-of-foreign-slot",
                    steps=[
                        cite.creation(entry),
                        cite.migration(None, migration.migration_id - 1, SlotHandover),
                    ],
                )
            owned -= slots
            self._handovers[migration.migration_id] = compute_migrated_state(
                earlier_entries, migration
            )
            self._check_migration(migration.migration_id)

    def _on_takeover_chunk(self, chain_id: int, migration: SlotTakeover, entry: ChainEntry) -> None:
        """Record a chunk of migrated data that a chain committed, and check the chunks' order.

        After the last chunk, the chain owns the migrated slots.
        """
        chunks = self._takeovers.setdefault(migration.migration_id, [])
        if migration.chunk_number != len(chunks) + 1:
            raise InvariantViolationError(
                f"chain {chain_id} accepted migration chunk {migration.chunk_number} after chunk "
                f"{len(chunks)}",
                code="craq-takeover-out-of-order",
                steps=[cite.creation(chunk) for chunk in (entry, *chunks[-1:])],
            )
        chunks.append(entry)
        if migration.is_last:
            self._owned_slots[chain_id] |= set(range(migration.first_slot, migration.end_slot))
            self._check_migration(migration.migration_id)

    def _check_migration(self, migration_id: int) -> None:
        """Check that a migration's target chain received exactly what the source chain gave up.

        Do nothing until both the handover and the last chunk have been observed.
        """
        handed_over = self._handovers.get(migration_id)
        chunks = self._takeovers.get(migration_id, ())
        takeovers = [
            entry.migration for entry in chunks if isinstance(entry.migration, SlotTakeover)
        ]
        if handed_over is None or not any(takeover.is_last for takeover in takeovers):
            return

        keys = {
            write.key: (write.version, write.value) for entry in chunks for write in entry.writes
        }
        request_ids = {
            request.client: request.id
            for takeover in takeovers
            for request in takeover.completed_requests
        }
        for label, expected, actual in (
            ("the version and value of key {}", handed_over.keys, keys),
            ("the last request of {}", handed_over.last_request_ids, request_ids),
        ):
            if expected != actual:
                raise InvariantViolationError(
                    f"in migration {migration_id}, {_describe_difference(label, expected, actual)}",
                    code="craq-migration-mismatch",
                    steps=[
                        cite.migration(None, migration_id, SlotHandover),
                        *map(cite.creation, chunks[-2:]),
                    ],
                )


def _describe_difference(
    template: str, sent: Mapping[Any, Any], received: Mapping[Any, Any]
) -> str:
    """Describe the first item that a migration changed. `template` names an item, given its key."""
    key = next(key for key in (*sent, *received) if sent.get(key) != received.get(key))
    return (
        f"the source chain handed over {sent.get(key, 'nothing')} as {template.format(key)}, but "
        f"the target chain received {received.get(key, 'nothing')}"
    )


def compute_migrated_state(log: Sequence[ChainEntry], handover: SlotHandover) -> MigratedState:
    """Replay `log` to compute the keys and completed requests that `handover` must transfer."""
    keys: dict[Any, tuple[int, Any]] = {}
    # For each client: the last request ID, and whether that request is an undecided transaction.
    last_requests: dict[str, tuple[int, bool]] = {}
    for entry in log:
        is_open = entry.txn_phase is not None and entry.txn_phase.is_open
        last_id, _ = last_requests.get(entry.client, (0, False))
        if entry.client and entry.id >= last_id:
            last_requests[entry.client] = (entry.id, is_open)
        if not is_open:
            for write in entry.writes:
                keys[write.key] = (write.version, write.value)
        if isinstance(entry.migration, SlotTakeover):
            for request in entry.migration.completed_requests:
                last_id, _ = last_requests.get(request.client, (-1, False))
                if request.id > last_id or (request.id == last_id and request.has_reply):
                    last_requests[request.client] = (request.id, False)
        elif isinstance(entry.migration, SlotHandover):
            handed_slots = range(entry.migration.first_slot, entry.migration.end_slot)
            keys = {
                key: value for key, value in keys.items() if key_to_slot(key) not in handed_slots
            }
    migrating_slots = range(handover.first_slot, handover.end_slot)
    completed_ids = {
        client: request_id - 1 if is_open else request_id
        for client, (request_id, is_open) in last_requests.items()
    }
    return MigratedState(
        {key: value for key, value in keys.items() if key_to_slot(key) in migrating_slots},
        completed_ids,
    )


# --- formatting


def describe_entry_pair(first: ChainEntry, second: ChainEntry) -> tuple[str, str]:
    """Describe two different entries, in full if their short descriptions would be identical."""
    first_text = describe_entry(first)
    second_text = describe_entry(second)
    if first_text == second_text:
        return str(first), str(second)
    return first_text, second_text
