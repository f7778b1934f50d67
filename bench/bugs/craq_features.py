"""The classes that bugs/craq.py plants in read modes, joining, members, moves, leases and
transactions over several chains."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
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

# --- bugs: read modes, what a replica takes to be fresh enough, or no step back


class ForgetsRestart(StalenessTracker):
    """Answers what it knows to be committed as soon as it is started again."""

    def reset(self, last_seq: int) -> None:
        """Whatever the log holds."""
        super().reset(0)


class ForgetsReturnedVersions(StalenessTracker):
    """Does not remember versions that it has answered and the tail alone knows to be committed."""

    def record_served(self, key: Any, version: int) -> None:
        """Of no interest."""


class IgnoresLease(StalenessTracker):
    """Counts how old a value is from the versions that came, and not from its lease's end."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        """As if the lease ran for ever."""
        return super().is_within_bound(versions, committed_seq, now, now)


class CountsFromNewest(StalenessTracker):
    """Counts from when the last version came that is not committed, not the first."""

    def record_arrival(self, last_seq: int, committed_seq: int, now: Nanos) -> None:
        """Those before are forgotten."""
        self._arrivals.clear()
        super().record_arrival(last_seq, committed_seq, now)


class FallsBackToClean(CraqReadPath):
    """A read that is to have a version which is not here any more gets the clean one."""

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        return versions.dirty.get(version, versions.value)


class TrustsCatchUp(ReplicaCatchUp):
    """A node that lacks nothing any more trusts at once in what it has."""

    def _become_synced(self, now: Nanos) -> list[Effect]:
        saved, self.read_path.staleness = self.read_path.staleness, None
        effects = super()._become_synced(now)
        self.read_path.staleness = saved
        return effects


class TreatsCatchUpAsFresh(CraqNode):
    """A node that joins takes what it lacked to be as new as its coming."""

    catch_up_type = TrustsCatchUp

    def persist(self, entries: tuple[ChainEntry, ...], now: Nanos) -> list[Effect]:
        """Write them down as if they were new."""
        saved, self.is_synced = self.is_synced, True
        effects = super().persist(entries, now)
        self.is_synced = saved
        return effects


# --- bugs: nodes that join elsewhere than at the tail, and who carries the log to them

OMITTED_MARKER = "left out"


class TransfersOnlyNewest(ReplicaCatchUp):
    """Carries to a joining head only the newest version of each key; in place of the other dirty
    ones come entries that change nothing."""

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
    """Answers reads as soon as it has a lease, whatever it lacks."""

    read_path_type = FallsBackToClean

    def is_serving(self, now: Nanos) -> bool:
        return self.position.is_member and now < self.lease_expiry


class TruncatesToPredecessor(ReplicaCatchUp):
    """Drops whatever its predecessor lacks."""

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        if common_seq >= self.node.store.last_seq:
            return []
        self.node.store.truncate(common_seq)
        return [Persist(TruncateRecord(common_seq))]


class OrdersBeforeCatchUp(CraqNode):
    """A head that joins orders updates before it has what its successor has."""

    catch_up_type = TruncatesToPredecessor

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        effects = super()._enter_epoch(config, now)
        self.is_synced = self.is_synced or self.position.is_head
        return effects


class SyncsSuccessorEarly(TruncatesToPredecessor):
    """A node that joins in the middle tells its successor where their logs part before it has what
    that has."""

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        """Answer as if nothing were lacking."""
        saved, self.node.is_synced = self.node.is_synced, True
        effects = super().on_log_sync_request(source, request, now)
        self.node.is_synced = saved
        return effects


# --- bugs: spares and members


class ClaimsCurrentEpoch(TruncatesToPredecessor):
    """A spare says that its log is of the epoch of the chain that calls it."""

    def _make_catch_up_request(self) -> Effect:
        node, last = self.node, self.node.store.last_seq
        epoch_ranges = ((node.epoch, last),) if last else ()
        return Send(node.position.tail, CatchUpRequest(node.epoch, self.request_id, epoch_ranges))


class KeepsOldChainLog(CraqNode):
    """A spare takes the log that it has for a part of that of the chain that calls it, as it would
    if both counted epochs from 1."""

    catch_up_type = ClaimsCurrentEpoch

    def _switch_chain(self, chain_id: int) -> None:
        self.log_chain_id = chain_id


class RemovesBeforeLeaseEnds(ChainManager):
    """Whom an administrator takes out is out at once: its lease is not waited for."""

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        for node in self.layout.removed:
            self.last_granted_at[node] = -self.timeouts.lease_expiry_wait
        return super()._reconfigure(now)


# --- bugs: moves


class DeliversEarly(SlotMigrator):
    """The source's head delivers as soon as the Handover is in its own log."""

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        is_new = migration.id not in self.node.store.handovers
        effects = super()._hand_over(migration, now)
        return [*effects, *super()._hand_over(migration, now)] if effects and is_new else effects

    def _committed_handover(self, migration: SlotMigration) -> HandoverState | None:
        return self.node.store.handovers.get(migration.id)


class TrustsLayout(SlotMigrator):
    """A key is where the layout says that it is, whatever the log says."""

    def owns_key(self, key: Any) -> bool:
        """By the layout."""
        return self.node.layout.chain_id_for_key(key) == self.node.position.chain_id

    def is_ownership_committed(self, key: Any) -> bool:
        """Of no interest."""
        return True


class ServesMovedKeys(SlotMigrator):
    """A replica goes on answering reads of what has gone: only updates are refused."""

    def owns_key_committed(self, key: Any) -> bool:
        """As long as it has the key."""
        return super().owns_key_committed(key) or key in self.node.store.versions_by_key


class KeepsMovedKeys(VersionedStore):
    """The store to those who are not done with what has gone: it is not forgotten."""

    def drop_migrated_keys(self, seq: int, handover: SlotHandover) -> None:
        """It stays."""


class ForgetsRequests(VersionedStore):
    """Of what it takes over it takes the keys alone: a request that comes again is done again."""

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        """Without the requests."""
        super().apply_takeover(entry, replace(takeover, completed_requests=()))


class HandsOverClean(VersionedStore):
    """Hands over what it knows to be committed when the Handover comes: what is dirty is lost."""

    def apply_handover(self, entry: ChainEntry, handover: SlotHandover) -> None:
        """The clean versions."""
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
    """Delivers keys as if each had been written once."""

    def make_chunk(
        self, migration: SlotMigration, state: HandoverState, chunk_number: int
    ) -> MigrationChunk:
        """All at version 1."""
        deliver = super().make_chunk(migration, state, chunk_number)
        return replace(
            deliver, writes=tuple(VersionedWrite(w.key, 1, w.value) for w in deliver.writes)
        )


class ReappliesDelivery(SlotMigrator):
    """Takes a part as often as it comes, over what was written since."""

    def _is_next_chunk(self, takeover: SlotTakeover) -> bool:
        return True


class MovesLockedKeys(SlotMigrator):
    """Hands keys over though a transaction that is not decided has them."""

    def _can_hand_over(self, migration: SlotMigration) -> bool:
        return True


class AcceptsDuringHandover(SlotMigrator):
    """The source's head takes updates until its Handover is committed, behind it in the log."""

    def can_write_key(self, key: Any) -> bool:
        """Also while the Handover is on its way down."""
        return self.owns_key(key) or not self.is_ownership_committed(key)


class ReportsMoveEarly(SlotMigrator):
    """Tells the manager that all is taken over when it is in the log, committed or not."""

    def finished_migration_id(self) -> int:
        """By the log as far as it goes."""
        last = self.final_takeover_entry()
        return (
            last.migration.migration_id if last and isinstance(last.migration, SlotTakeover) else 0
        )


class KeepsOwnRequests(VersionedStore):
    """Of the requests that come with a move it takes those of clients that it does not know."""

    def apply_takeover(self, entry: ChainEntry, takeover: SlotTakeover) -> None:
        """The others' last here may be older than their last there."""
        completed = tuple(
            request
            for request in takeover.completed_requests
            if request.client not in self.last_requests
        )
        super().apply_takeover(entry, replace(takeover, completed_requests=completed))


# --- bugs: leases


class ForgetsGrants(ChainManager):
    """Started again, it takes it that nobody has a lease."""

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """As if whatever was granted were over."""
        effects = super().start(records, now)
        self.last_granted_at = dict.fromkeys(self.nodes, -self.timeouts.lease_expiry_wait)
        return effects


class RenewsLeaving(ElectedManager):
    """Renews the leases of those that are to be left out while the layout is being written."""

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        """As long as the old layout is the newest."""
        saved = self.evicting
        self.evicting = frozenset() if self._is_writing else saved
        lease = super().lease_duration_for(node, now)
        self.evicting = saved
        return lease


# --- harmless differences


class MovesOneKeyPerChunk(SlotMigrator):
    """One key or request a part."""

    chunk_size = 1


class DeliversTwice(SlotMigrator):
    """Every part is sent twice."""

    def _hand_over(self, migration: SlotMigration, now: Nanos) -> list[Effect]:
        effects = super()._hand_over(migration, now)
        first = effects[0] if effects else None
        is_delivery = isinstance(first, Send) and isinstance(first.message, MigrationChunk)
        return effects * 2 if is_delivery else effects


class QueriesTailDuringMove(SlotMigrator):
    """While a move is under way replicas ask the tail about each of its keys."""

    def is_ownership_committed(self, key: Any) -> bool:
        """Not while it is."""
        move, position = self.node.layout.migration, self.node.position
        if move is not None and not position.is_tail and move.includes_slot(key_to_slot(key)):
            return False
        return super().is_ownership_committed(key)


# --- transactions over several chains


class SkipsWriteOnlyVotes(TwoPhaseCommit):
    """Does not wait for the vote of a chain that is only written to: it is taken for a yes."""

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
    """Knows of what has ended only that it has: who votes after the end is told to commit."""

    def _send_decision(self, chain_id: int, final_entry: ChainEntry) -> list[Effect]:
        return super()._send_decision(chain_id, replace(final_entry, error=""))

    def on_phase_committed(
        self, entry: ChainEntry, txn_phase: TxnPhase, now: Nanos
    ) -> list[Effect]:
        """An abort is told to nobody who does not ask."""
        effects = super().on_phase_committed(entry, txn_phase, now)
        return [] if entry.error else effects


class AnnouncesBeforeLogged(TwoPhaseCommit):
    """Tells the others what it decides before that is committed in its own chain."""

    def _decide(
        self, entry: ChainEntry, txn_phase: TxnPhase, error: str, now: Nanos
    ) -> list[Effect]:
        chains = sorted(set(txn_phase.chains) - {txn_phase.coordinator})
        announcements = [
            e for chain in chains for e in self._send_decision(chain, replace(entry, error=error))
        ]
        return [*announcements, *super()._decide(entry, txn_phase, error, now)]


class VotesBeforeLogged(TwoPhaseCommit):
    """Votes when it has prepared itself, before that is committed in its chain."""

    def _on_prepare(self, prepare: TxnPrepare, now: Nanos) -> list[Effect]:
        effects = super()._on_prepare(prepare, now)
        entry = self.node.store.open_txns.get((prepare.client, prepare.id))
        if entry is not None and entry.txn_phase is not None and effects:
            effects += self._send_vote(entry, entry.txn_phase)
        return effects


class LocksNothing(TwoPhaseCommit):
    """Lets updates of a key through while a transaction has it."""

    def is_blocked(self, request: Request) -> bool:
        """Never."""
        return False


class IgnoresMissingVersion(KeyVersions):
    """For LocksNothing: of two updates that take one version, an abort deletes both."""

    def mark_clean(self, version: int) -> None:
        """Unless it is gone."""
        if version in self.dirty:
            super().mark_clean(version)


class LocksOnlyWrites(VersionedStore):
    """A transaction over several chains locks the keys that it writes, not those that it reads."""

    def _apply_txn_phase(self, entry: ChainEntry, txn_phase: TxnPhase) -> None:
        txn = (entry.client, entry.id)
        other_locks = {key: owner for key, owner in self.locks.items() if owner != txn}
        super()._apply_txn_phase(entry, txn_phase)
        writes = entry.writes if txn_phase.is_open else ()
        self.locks = other_locks | {write.key: txn for write in writes}


class AbortsUnilaterally(TwoPhaseCommit):
    """A chain that has voted and hears nothing for two seconds aborts by itself."""

    def tick(self, now: Nanos) -> list[Effect]:
        """After all else."""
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
    """A tail answers with its clean version of a key that is dirty there: with what was before,
    while a transaction is not decided."""

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        """Answer at once."""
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
    """Waits for the votes a fifth of the time."""

    vote_timeout = 200 * MS


class DuplicatesTxnMessages(TwoPhaseCommit):
    """Says everything twice to the other heads."""

    def _send_to_head(self, message: TxnPrepare | TxnVote | TxnDecision) -> list[Effect]:
        return [*super()._send_to_head(message), *super()._send_to_head(message)]


class NewHeadAborts(TwoPhaseCommit):
    """A head aborts what another has begun: nothing was decided, or it would know."""

    def tick(self, now: Nanos) -> list[Effect]:
        """Before all else."""
        store = self.node.store
        effects: list[Effect] = []
        for entry in list(store.open_txns.values()):
            stage = entry.txn_phase
            if stage is not None and stage.micro_ops and entry.epoch != self.node.epoch:
                effects += self._decide(entry, stage, "busy", now)
        return [*effects, *super().tick(now)]
