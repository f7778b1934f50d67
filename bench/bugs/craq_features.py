"""Classes for the CRAQ variants that `bench.bugs.craq` registers.

They cover read modes, joining, membership, migration, leases and cross-chain transactions.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.cluster_config import ChainConfig, SlotMigration, key_to_slot
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import (
    ABORT,
    PREPARE,
    CatchUpRequest,
    ChainEntry,
    LogSyncRequest,
    MigrationChunk,
    Request,
    SlotHandover,
    SlotTakeover,
    TruncateRecord,
    TxnDecision,
    TxnPhase,
    TxnPrepare,
    TxnVote,
    VersionedWrite,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.read_path import CraqReadPath, StalenessTracker
from weaklink.systems.craq.shard_migration import SlotMigrator
from weaklink.systems.craq.two_phase_commit import BUSY, TwoPhaseCommit
from weaklink.systems.craq.update_evaluation import UpdateOutcome
from weaklink.systems.craq.versioned_store import HandoverState, KeyVersions, VersionedStore
from weaklink.systems.craq.zookeeper_coordination import ElectedManager

# --- bugs: bounded staleness and monotonic reads


class ForgetsRestart(StalenessTracker):
    """Serves local reads immediately after a restart, so reads can go back in time."""

    def reset(self, last_seq: int) -> None:
        super().reset(0)


class ForgetsReturnedVersions(StalenessTracker):
    """Forgets that it served a dirty version that the tail had reported as committed."""

    def record_served(self, key: Any, version: int) -> None:
        """Discard the record."""


class IgnoresLease(StalenessTracker):
    """Computes staleness from update arrivals only, ignoring lease expiry."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        return super().is_within_bound(versions, committed_seq, now, now)


class CountsFromNewest(StalenessTracker):
    """Measures staleness from the newest uncommitted version instead of the oldest."""

    def record_arrival(self, last_seq: int, committed_seq: int, now: Nanos) -> None:
        self._arrivals.clear()
        super().record_arrival(last_seq, committed_seq, now)


class FallsBackToClean(CraqReadPath):
    """Returns the clean value if the requested version no longer exists."""

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        return versions.dirty.get(version, versions.value)


class TrustsCatchUp(ReplicaCatchUp):
    """Does not notify the staleness tracker when catch-up completes."""

    def _become_synced(self, now: Nanos) -> list[Effect]:
        saved = self.read_path.staleness
        self.read_path.staleness = None
        effects = super()._become_synced(now)
        self.read_path.staleness = saved
        return effects


class TreatsCatchUpAsFresh(CraqNode):
    """Treats the entries received during catch-up as if they had just been written."""

    catch_up_type = TrustsCatchUp

    def persist(self, entries: tuple[ChainEntry, ...], now: Nanos) -> list[Effect]:
        saved = self.is_synced
        self.is_synced = True
        effects = super().persist(entries, now)
        self.is_synced = saved
        return effects


# --- bugs: joining at the head or in the middle

OMITTED_MARKER = "left out"


class TransfersOnlyNewest(ReplicaCatchUp):
    """Sends a joining head only the newest version of each key.

    The other dirty versions are replaced with no-op entries.
    """

    def _select_entries(self, entries: Sequence[ChainEntry]) -> tuple[ChainEntry, ...]:
        return tuple(
            e if self._is_newest(e) else ChainEntry(e.seq, e.epoch, "", 0, (), error=OMITTED_MARKER)
            for e in entries
        )

    def _is_newest(self, entry: ChainEntry) -> bool:
        cells = self.node.store.versions_by_key
        is_clean = entry.seq <= self.node.store.committed_seq
        return is_clean or all(cells[w.key].latest_version == w.version for w in entry.writes)


class ServesWhileJoining(CraqNode):
    """Serves reads as soon as it has a lease, before it has caught up."""

    read_path_type = FallsBackToClean

    def is_serving(self, now: Nanos) -> bool:
        return self.position.is_member and now < self.lease_expiry


class TruncatesToPredecessor(ReplicaCatchUp):
    """Discards all entries that the predecessor does not have."""

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        if common_seq >= self.node.store.last_seq:
            return []
        self.node.store.truncate(common_seq)
        return [Persist(TruncateRecord(common_seq))]


class OrdersBeforeCatchUp(CraqNode):
    """Orders updates at a joining head before catching up with the successor."""

    catch_up_type = TruncatesToPredecessor

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        effects = super()._enter_epoch(config, now)
        self.is_synced = self.is_synced or self.position.is_head
        return effects


class SyncsSuccessorEarly(TruncatesToPredecessor):
    """Synchronizes the successor's log with that of a joining node that has not caught up."""

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        saved = self.node.is_synced
        self.node.is_synced = True
        effects = super().on_log_sync_request(source, request, now)
        self.node.is_synced = saved
        return effects


# --- bugs: spares and membership


class ClaimsCurrentEpoch(TruncatesToPredecessor):
    """Claims that a spare's whole log belongs to the current epoch of its new chain."""

    def _make_catch_up_request(self) -> Effect:
        node = self.node
        last = self.node.store.last_seq
        epoch_ranges = ((node.epoch, last),) if last else ()
        return Send(node.position.tail, CatchUpRequest(node.epoch, self.request_id, epoch_ranges))


class KeepsOldChainLog(CraqNode):
    """Treats a spare's old log as a prefix of its new chain's log.

    This would happen if every chain numbered its epochs from 1.
    """

    catch_up_type = ClaimsCurrentEpoch

    def _switch_chain(self, chain_id: int) -> None:
        self.log_chain_id = chain_id


class RemovesBeforeLeaseEnds(ChainManager):
    """Removes a node on an administrator's request without waiting for its lease to expire."""

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        for node in self.layout.removed:
            self.last_granted_at[node] = -self.timeouts.lease_expiry_wait
        return super()._reconfigure(now)


# --- bugs: shard migration


class DeliversEarly(SlotMigrator):
    """Sends keys as soon as the handover is in the source head's log, before it commits."""

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        is_new = migration.id not in self.node.store.handovers
        effects = super()._hand_over(migration, now)
        return [*effects, *super()._hand_over(migration, now)] if effects and is_new else effects

    def _committed_handover(self, migration: SlotMigration) -> HandoverState | None:
        return self.node.store.handovers.get(migration.id)


class TrustsLayout(SlotMigrator):
    """Determines key ownership from the cached layout instead of the log."""

    def owns_key(self, key: Any) -> bool:
        return self.node.layout.chain_id_for_key(key) == self.node.position.chain_id

    def is_ownership_committed(self, key: Any) -> bool:
        return True


class ServesMovedKeys(SlotMigrator):
    """Keeps serving reads of keys that have moved. Only updates are rejected."""

    def owns_key_committed(self, key: Any) -> bool:
        return super().owns_key_committed(key) or key in self.node.store.versions_by_key


class KeepsMovedKeys(VersionedStore):
    """Retains keys after they have moved, for variants that keep using them."""

    def drop_migrated_keys(self, seq: int, handover: SlotHandover) -> None:
        """Keep the keys."""


class ForgetsRequests(VersionedStore):
    """Takes over keys without their deduplication records, so retries execute again."""

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        super().apply_takeover(entry, replace(takeover, completed_requests=()))


class HandsOverClean(VersionedStore):
    """Hands over only clean versions, so dirty versions are lost."""

    def apply_handover(self, entry: ChainEntry, handover: SlotHandover) -> None:
        super().apply_handover(entry, handover)
        handed_over = self.handovers[handover.migration_id]
        cells = [(write.key, self.versions_by_key[write.key]) for write in handed_over.writes]
        writes = tuple(
            VersionedWrite(key, cell.version, cell.value) for key, cell in cells if cell.version
        )
        self.handovers[handover.migration_id] = HandoverState(
            handed_over.seq, writes, handed_over.completed_requests
        )


class ResetsMovedVersions(SlotMigrator):
    """Resets the version of every migrated key to 1."""

    def make_chunk(
        self, migration: SlotMigration, state: HandoverState, chunk_number: int
    ) -> MigrationChunk:
        deliver = super().make_chunk(migration, state, chunk_number)
        return replace(
            deliver, writes=tuple(VersionedWrite(w.key, 1, w.value) for w in deliver.writes)
        )


class ReappliesDelivery(SlotMigrator):
    """Applies duplicate migration chunks, overwriting newer writes."""

    def _is_next_chunk(self, takeover: SlotTakeover) -> bool:
        return True


class MovesLockedKeys(SlotMigrator):
    """Hands over keys that an undecided transaction has locked."""

    def _can_hand_over(self, migration: SlotMigration) -> bool:
        return True


class AcceptsDuringHandover(SlotMigrator):
    """Accepts updates at the source head between logging and committing the handover."""

    def can_write_key(self, key: Any) -> bool:
        return self.owns_key(key) or not self.is_ownership_committed(key)


class ReportsMoveEarly(SlotMigrator):
    """Reports a migration as finished once the takeover is logged, before it commits."""

    def finished_migration_id(self) -> int:
        last = self.final_takeover_entry()
        return (
            last.migration.migration_id if last and isinstance(last.migration, SlotTakeover) else 0
        )


class KeepsOwnRequests(VersionedStore):
    """Ignores migrated deduplication records of known clients, even if they are newer."""

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        completed = tuple(
            request
            for request in takeover.completed_requests
            if request.client not in self.last_requests
        )
        super().apply_takeover(entry, replace(takeover, completed_requests=completed))


# --- bugs: leases


class ForgetsGrants(ChainManager):
    """Assumes after a restart that no node holds a lease."""

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        effects = super().start(records, now)
        self.last_granted_at = dict.fromkeys(self.nodes, -self.timeouts.lease_expiry_wait)
        return effects


class RenewsLeaving(ElectedManager):
    """Renews a node's lease while the layout that removes the node is being written."""

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        saved = self.evicting
        self.evicting = frozenset() if self._is_writing else saved
        lease = super().lease_duration_for(node, now)
        self.evicting = saved
        return lease


# --- harmless variants


class DeliversTwice(SlotMigrator):
    """Sends every chunk twice."""

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        effects = super()._hand_over(migration, now)
        first = effects[0] if effects else None
        is_delivery = isinstance(first, Send) and isinstance(first.message, MigrationChunk)
        return effects * 2 if is_delivery else effects


class QueriesTailDuringMove(SlotMigrator):
    """Queries the tail for every read of a key that is being migrated."""

    def is_ownership_committed(self, key: Any) -> bool:
        move = self.node.layout.migration
        position = self.node.position
        if move is not None and not position.is_tail and move.includes_slot(key_to_slot(key)):
            return False
        return super().is_ownership_committed(key)


# --- cross-chain transactions


class SkipsWriteOnlyVotes(TwoPhaseCommit):
    """Assumes a yes vote from each chain that the transaction only writes to."""

    def _on_vote(self, vote: TxnVote, now: Nanos) -> list[Effect]:
        entry = self.node.store.open_txns.get((vote.client, vote.id))
        if entry is not None and entry.txn_phase is not None:
            votes = self.votes.setdefault((vote.client, vote.id), {})
            ops_by_chain: dict[int, list[Any]] = {}
            for chain, micro_op in zip(
                entry.txn_phase.chains, entry.txn_phase.micro_ops, strict=True
            ):
                ops_by_chain.setdefault(chain, []).append(micro_op)
            for chain, micro_ops in ops_by_chain.items():
                if all(f != "r" for f, _, _ in micro_ops):
                    votes.setdefault(chain, micro_ops)
        return super()._on_vote(vote, now)


class ForgetsAborts(TwoPhaseCommit):
    """Forgets the outcome of finished transactions, so a late voter receives a commit."""

    def _send_decision(self, chain_id: int, final_entry: ChainEntry) -> list[Effect]:
        return super()._send_decision(chain_id, replace(final_entry, error=""))

    def on_phase_committed(
        self, entry: ChainEntry, txn_phase: TxnPhase, now: Nanos
    ) -> list[Effect]:
        """Announce commits, but not aborts."""
        effects = super().on_phase_committed(entry, txn_phase, now)
        return [] if entry.error else effects


class AnnouncesBeforeLogged(TwoPhaseCommit):
    """Announces a decision before it is committed in the coordinator's chain."""

    def _decide(
        self, entry: ChainEntry, txn_phase: TxnPhase, error: str, now: Nanos
    ) -> list[Effect]:
        chains = sorted(set(txn_phase.chains) - {txn_phase.coordinator})
        announcements = [
            e for chain in chains for e in self._send_decision(chain, replace(entry, error=error))
        ]
        return [*announcements, *super()._decide(entry, txn_phase, error, now)]


class VotesBeforeLogged(TwoPhaseCommit):
    """Votes as soon as the head has prepared, before its chain commits the prepare record."""

    def _on_prepare(self, prepare: TxnPrepare, now: Nanos) -> list[Effect]:
        effects = super()._on_prepare(prepare, now)
        entry = self.node.store.open_txns.get((prepare.client, prepare.id))
        if entry is not None and entry.txn_phase is not None and effects:
            effects += self._send_vote(entry, entry.txn_phase)
        return effects


class LocksNothing(TwoPhaseCommit):
    """Allows updates to keys that a transaction has locked."""

    def is_blocked(self, request: Request) -> bool:
        return False


class IgnoresMissingVersion(KeyVersions):
    """Tolerates the acknowledgment of a deleted version.

    Under `LocksNothing`, two updates can share a version number, and an abort then deletes both.
    """

    def mark_clean(self, version: int) -> None:
        if version in self.dirty:
            super().mark_clean(version)


class LocksOnlyWrites(VersionedStore):
    """Locks the keys that a cross-chain transaction writes, but not those that it reads."""

    def _apply_txn_phase(self, entry: ChainEntry, txn_phase: TxnPhase) -> None:
        txn = (entry.client, entry.id)
        other_locks = {key: owner for key, owner in self.locks.items() if owner != txn}
        super()._apply_txn_phase(entry, txn_phase)
        writes = entry.writes if txn_phase.is_open else ()
        self.locks = other_locks | {write.key: txn for write in writes}


class AbortsUnilaterally(TwoPhaseCommit):
    """Aborts a prepared transaction after two seconds without a decision."""

    def tick(self, now: Nanos) -> list[Effect]:
        effects = super().tick(now)
        for txn, entry in list(self.node.store.open_txns.items()):
            stage = entry.txn_phase
            if stage is None or stage.kind != PREPARE or entry.seq > self.node.store.committed_seq:
                continue
            if now - self.started_at.setdefault(txn, now) >= 2 * SECOND:
                outcome = UpdateOutcome((), None, 0, BUSY)
                effects += self._append_decision(
                    txn, outcome, TxnPhase(ABORT, stage.coordinator), now
                )
        return effects


class ReadsDuringPrepare(CraqReadPath):
    """Returns the clean version of a key that is dirty at the tail, instead of waiting.

    A key is dirty at the tail while a transaction that writes it is undecided.
    """

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        node = self.node
        if not node.position.is_tail or not node.is_serving(now):
            return []
        version = node.store.versions_for(query.key).version
        return [Send(source, VersionReply(node.epoch, query.client, query.id, version))]

    def _query_tail(self, request: Request) -> list[Effect]:
        if not self.node.position.is_tail:
            return super()._query_tail(request)
        return [self.reply_with_clean_version(request)]


class ShortVoteTimeout(TwoPhaseCommit):
    """Waits for votes for a fifth of the normal timeout."""

    vote_timeout = 200 * MS


class DuplicatesTxnMessages(TwoPhaseCommit):
    """Sends every two-phase commit message twice."""

    def _send_to_head(self, message: TxnPrepare | TxnVote | TxnDecision) -> list[Effect]:
        return [*super()._send_to_head(message), *super()._send_to_head(message)]


class NewHeadAborts(TwoPhaseCommit):
    """Aborts the open transactions of the previous head.

    This is safe, because any committed decision would be in the new head's log.
    """

    def tick(self, now: Nanos) -> list[Effect]:
        store = self.node.store
        effects: list[Effect] = []
        for entry in list(store.open_txns.values()):
            stage = entry.txn_phase
            if stage is not None and stage.micro_ops and entry.epoch != self.node.epoch:
                effects += self._decide(entry, stage, "busy", now)
        return [*effects, *super().tick(now)]
