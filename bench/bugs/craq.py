"""Seeded bugs and harmless variants of chain replication and CRAQ.

Each variant replaces one class (the replica, one of its components, or the manager) with a subclass
that changes one behavior. Bugs of plain chain replication run with `apportioned: false`. They treat
a replica as holding one value per key: the newest that it has received.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from bench.bugs.craq_features import (
    AbortsUnilaterally,
    AcceptsDuringHandover,
    AnnouncesBeforeLogged,
    CountsFromNewest,
    DeliversEarly,
    DeliversTwice,
    DuplicatesTxnMessages,
    FallsBackToClean,
    ForgetsAborts,
    ForgetsGrants,
    ForgetsRequests,
    ForgetsRestart,
    ForgetsReturnedVersions,
    HandsOverClean,
    IgnoresLease,
    IgnoresMissingVersion,
    KeepsMovedKeys,
    KeepsOldChainLog,
    KeepsOwnRequests,
    LocksNothing,
    LocksOnlyWrites,
    MovesLockedKeys,
    NewHeadAborts,
    OrdersBeforeCatchUp,
    QueriesTailDuringMove,
    ReadsDuringPrepare,
    ReappliesDelivery,
    RemovesBeforeLeaseEnds,
    RenewsLeaving,
    ReportsMoveEarly,
    ResetsMovedVersions,
    ServesMovedKeys,
    ServesWhileJoining,
    ShortVoteTimeout,
    SkipsWriteOnlyVotes,
    SyncsSuccessorEarly,
    TransfersOnlyNewest,
    TreatsCatchUpAsFresh,
    TrustsLayout,
    VotesBeforeLogged,
)
from bench.bugs.inject import (
    INVARIANTS,
    SystemPatch,
    harmless_variant,
    liveness_bug,
    make_subclass,
    patch_node,
    safety_bug,
)
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.harness.interfaces.workload import SeededVariant, copy_with
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.chain_replica import SuccessorLink
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import (
    Ack,
    ChainEntry,
    LeaseGrant,
    LogSyncReply,
    LogSyncRequest,
    Reply,
    Request,
    Update,
    VersionedWrite,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.read_path import CraqReadPath, StalenessTracker
from weaklink.systems.craq.versioned_store import KeyVersions, VersionedStore
from weaklink.systems.craq.zookeeper_coordination import CONFIG_PATH, ElectedManager


def _patch_cell(
    cell_class: type[KeyVersions], *mixins: type[Any], **component_types: type[Any]
) -> SystemPatch:
    """Return a patch that makes replicas store each key's versions in `cell_class`.

    The other arguments are passed to `patch_node`.
    """
    return patch_node(
        *mixins,
        store_type=make_subclass("PlantedStore", (VersionedStore,), cell_type=cell_class),
        **component_types,
    )


def patch_manager(mixin: type[Any]) -> SystemPatch:
    """Return a patch that mixes `mixin` into the system's chain managers.

    The patch raises UserError if `mixin` requires elected managers and the system has no ZooKeeper
    ensemble.
    """

    def patch(system: Any) -> Any:
        if issubclass(mixin, ElectedManager) and not system.zookeeper_servers:
            raise UserError(
                "system 'craq': bug: this bug requires elected managers; set `ensemble` to 1 or "
                "more"
            )
        return copy_with(system, manager_type=type("Planted", (mixin, system.manager_type), {}))

    return patch


# --- bugs: which replica serves a read


class ReadsLocally(CraqReadPath):
    """Serves reads locally from the newest version, even if it is uncommitted."""

    def _should_read_locally(self) -> bool:
        raise NotImplementedError

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        if not self._should_read_locally() or not self.node.is_serving(now):
            return super().on_read(request, now)
        cell = self.node.store.versions_for(request.key)
        value = cell.dirty[cell.latest_version] if cell.dirty else cell.value
        return [self._make_reply(request, value, cell.latest_version)]


class HeadReads(ReadsLocally):
    """Serves uncommitted reads at the head."""

    def _should_read_locally(self) -> bool:
        return self.node.position.is_head


class MiddleReads(ReadsLocally):
    """Serves uncommitted reads at the middle replicas."""

    def _should_read_locally(self) -> bool:
        position = self.node.position
        return bool(position.predecessor and position.successor)


class OldTailServes(CraqNode):
    """Ignores the lease at the tail, which keeps serving until it learns of its removal."""

    def is_serving(self, now: Nanos) -> bool:
        return self.is_synced and (self.position.is_tail or super().is_serving(now))


class NoLease(CraqNode):
    """Serves requests without a valid lease."""

    def is_serving(self, now: Nanos) -> bool:
        return self.is_synced


class LeaseFromReceipt(CraqNode):
    """Measures a lease from the receipt of the grant instead of from the request."""

    def _on_lease_grant(self, grant: LeaseGrant, now: Nanos) -> list[Effect]:
        previous = self.last_acked_at
        effects = super()._on_lease_grant(grant, now)
        if (
            self.last_acked_at > previous
            and grant.duration
            and grant.layout.version == self.layout.version
        ):
            self.lease_expiry = max(self.lease_expiry, now + grant.duration)
        return effects


# --- bugs: when an update is acknowledged


class AcksEarly(CraqNode):
    """Acknowledges an update as soon as the head has logged it."""

    def _on_write(self, request: Request, now: Nanos) -> list[Effect]:
        last = self.store.last_seq
        effects = super()._on_write(request, now)
        if self.store.last_seq > last:
            effects.append(self._make_reply(self.store.log[-1]))
        return effects


class TailAppliesLater(CraqNode):
    """Acknowledges updates on arrival at the tail, but applies them only at the next tick."""

    read_path_type = ReadsDuringPrepare
    last_replied_seq = 0

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        store = self.store
        if not self.position.is_tail or not self.is_serving(now):
            return []
        new_entries = store.log[max(self.last_replied_seq, store.committed_seq) :]
        if not new_entries:
            return []
        self.last_replied_seq = store.last_seq
        effects: list[Effect] = [self._make_reply(entry) for entry in new_entries]
        if self.position.predecessor:
            effects.append(
                Send(
                    self.position.predecessor,
                    Ack(self.epoch, self.last_replied_seq, store.last_seq),
                )
            )
        return effects

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == "tick":
            self.store.commit(min(self.last_replied_seq, self.store.last_seq))
        return super().on_timer(name, now)


class AcksBeforeFsync(CraqNode):
    """Sends messages before the records that they depend on are durable."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return _move_persists_last(super().receive(source, message, now))

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return _move_persists_last(super().on_timer(name, now))


def _move_persists_last(effects: Iterable[Effect]) -> list[Effect]:
    return sorted(effects, key=lambda effect: isinstance(effect, Persist))


# --- bugs: propagation along the chain

GAP_MARKER = "missing"


class AcceptsGaps(CraqNode):
    """Accepts updates out of order, as if links were reliable and FIFO.

    Each missing entry becomes a no-op in the log, marked with `GAP_MARKER`.
    """

    def _accept_entries(self, entries: Sequence[ChainEntry]) -> tuple[tuple[ChainEntry, ...], bool]:
        appended: list[ChainEntry] = []
        for entry in entries:
            if entry.seq > self.store.last_seq:
                for seq in range(self.store.last_seq + 1, entry.seq):
                    appended.append(ChainEntry(seq, entry.epoch, "", 0, (), error=GAP_MARKER))
                    self.store.append(appended[-1])
                appended.append(entry)
                self.store.append(entry)
        return tuple(appended), False

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        return [e for e in super().commit_at_tail(now) if not (isinstance(e, Send) and not e.to)]


class SkipsResend(ReplicaCatchUp):
    """Assumes that a new successor has the whole log. Only a joining tail is caught up."""

    node: SendsOnlyNew

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        """Reply to the successor without resending the entries that it is missing."""
        node = self.node
        if source != node.position.successor or source == node.position.config.joining:
            return super().on_log_sync_request(source, request, now)
        assert node.link is not None
        store = node.store
        common_seq = store.common_prefix_length(request.epoch_ends)
        node.link.open(store.last_seq, now)
        node.defer_resend(common_seq)
        successor_last_seq = request.epoch_ends[-1][1] if request.epoch_ends else 0
        return [
            Send(
                source,
                LogSyncReply(
                    node.epoch, request.incarnation, successor_last_seq, common_seq, store.last_seq
                ),
            )
        ]


class SendsOnlyNew(AcceptsGaps):
    """A replica that forwards only new entries to a new successor; see `SkipsResend`."""

    catch_up_type = SkipsResend

    def defer_resend(self, common_seq: int) -> None:
        """Handle a successor that is missing the entries after `common_seq`. Do nothing here."""


class ResendsAfterNew(SendsOnlyNew):
    """Resends a new successor's missing entries at the next tick, after newer entries.

    The successor applies each late entry on arrival, overwriting the newer value.
    """

    deferred_entries: tuple[ChainEntry, ...] = ()

    def defer_resend(self, common_seq: int) -> None:
        """Save the missing entries until the next tick."""
        self.deferred_entries = tuple(self.store.log[common_seq:])

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        effects = list(super().on_timer(name, now))
        if name == "tick" and self.deferred_entries:
            if self.position.successor:
                effects.append(
                    Send(self.position.successor, Update(self.epoch, self.deferred_entries))
                )
            self.deferred_entries = ()
        return effects

    def _accept_entries(self, entries: Sequence[ChainEntry]) -> tuple[tuple[ChainEntry, ...], bool]:
        for entry in entries:
            existing = self.store.log[entry.seq - 1] if entry.seq <= self.store.last_seq else None
            if existing is not None and existing.error == GAP_MARKER:
                self._apply_late_entry(entry)
        return super()._accept_entries(entries)

    def _apply_late_entry(self, entry: ChainEntry) -> None:
        self.store.log[entry.seq - 1] = entry
        self.store.last_requests[entry.client] = entry
        for write in entry.writes:
            cell = self.store.versions_for(write.key)
            if entry.seq <= self.store.committed_seq:
                cell.value = write.value
                cell.version = write.version
            else:
                cell.dirty[write.version] = write.value


# --- bugs: duplicate requests


class NoDedup(CraqNode):
    """Executes every copy of a retried request."""

    def _on_write(self, request: Request, now: Nanos) -> list[Effect]:
        if self.position.is_head and self._treats_as_new(request):
            self.store.last_requests.pop(request.client, None)
        return super()._on_write(request, now)

    def _treats_as_new(self, request: Request) -> bool:
        return True


class CasNoDedup(NoDedup):
    """Executes every copy of a retried compare-and-set."""

    def _treats_as_new(self, request: Request) -> bool:
        return request.f == "cas"


class DedupAtHead(NoDedup):
    """Deduplicates only the requests that this node received as head since it started."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._last_request_ids: dict[str, int] = {}

    def _treats_as_new(self, request: Request) -> bool:
        is_new = request.id > self._last_request_ids.get(request.client, 0)
        self._last_request_ids[request.client] = max(
            request.id, self._last_request_ids.get(request.client, 0)
        )
        return is_new


# --- bugs: reconfiguration


class OldTailReads(CraqReadPath):
    """Keeps serving reads as the tail after gaining a successor."""

    node: OldTailCommits

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        if not self.node.was_tail or not self.node.is_serving(now):
            return super().on_read(request, now)
        return [self.reply_with_clean_version(request)]


class OldTailCommits(CraqNode):
    """Keeps committing updates and serving reads as the tail after gaining a successor."""

    read_path_type = OldTailReads
    was_tail = False

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        old_epoch = self.epoch
        was_tail = self.is_synced and self.position.is_tail
        effects = super()._enter_epoch(config, now)
        if self.epoch > old_epoch:
            self.was_tail = was_tail and bool(self.position.successor)
        return effects

    def _propagate(self, entries: Sequence[ChainEntry], now: Nanos) -> list[Effect]:
        effects = super()._propagate(entries, now)
        if not self.was_tail or not self.is_serving(now):
            return effects
        replies = [self._make_reply(entry) for entry in self.store.commit(self.store.last_seq)]
        return [*effects, *replies, *([self._make_ack()] if self.position.predecessor else [])]


class ServesBeforeCatchUp(CraqNode):
    """Treats a joining tail as caught up, although the old tail may still commit."""

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        old_epoch = self.epoch
        effects = super()._enter_epoch(config, now)
        if self.epoch == old_epoch or self.is_synced or not self.position.is_member:
            return effects
        self.is_synced = True
        return [*effects, *self.commit_at_tail(now)]


class TracksPromotion(CraqNode):
    """Records the end of the log when the node is promoted to tail."""

    last_seq_at_promotion = 0

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        is_tail = config.nodes[-1:] == (self.node_id,) and config.joining != self.node_id
        if config.epoch > self.epoch and is_tail and not self.position.is_tail:
            self.last_seq_at_promotion = self.store.last_seq
        return super()._enter_epoch(config, now)


class PromotedSilently(TracksPromotion):
    """After promotion to tail, sends no replies for the entries that were already in the log."""

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        suppressed_replies = max(0, self.last_seq_at_promotion - self.store.committed_seq)
        return super().commit_at_tail(now)[suppressed_replies:]


class PromotedDirty(TracksPromotion):
    """After promotion to tail, acknowledges pending entries but leaves their versions dirty.

    Reads therefore return the older clean version.
    """

    read_path_type = ReadsDuringPrepare

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        effects: list[Effect] = []
        serving = self.position.is_tail and self.is_serving(now)
        if serving and self.store.committed_seq < self.last_seq_at_promotion:
            self.store.committed_seq = self.last_seq_at_promotion
            effects = [self._make_ack()] if self.position.predecessor else []
        return effects + super().commit_at_tail(now)


class IgnoresElection(ElectedManager):
    """Acts as leader despite losing the election, and writes the configuration unconditionally.

    Each manager then starts the next epoch from its own view of the chain.
    """

    def _on_leader_exists(self, op: Op, now: Nanos) -> list[Effect]:
        if op.type != OK:
            return super()._on_leader_exists(op, now)
        return self._zookeeper.submit("getData", CONFIG_PATH, self._on_config_read, now)

    @property
    def _config_znode_version(self) -> int:
        return -1

    @_config_znode_version.setter
    def _config_znode_version(self, version: int) -> None:
        """Ignore the version that was read."""


class DeposedKeepsLeading(ElectedManager):
    """Never steps down, and grants leases without checking its own leadership lease."""

    def _become_standby(self) -> list[Effect]:
        return []

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        return ChainManager.lease_duration_for(self, node, now)


class NoFence(ChainManager):
    """Starts an epoch without waiting for the lease of a removed node to expire."""

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        self.last_granted_at = dict.fromkeys(self.nodes, -self.timeouts.lease_expiry_wait)
        return super()._reconfigure(now)


# --- bugs: clean and dirty versions


class ReadsNewestDirty(CraqReadPath):
    """Returns the newest version, even if it is uncommitted."""

    def _query_tail(self, request: Request) -> list[Effect]:
        cell = self.node.store.versions_for(request.key)
        return [self._make_reply(request, cell.dirty[cell.latest_version], cell.latest_version)]


class CleanWithoutQuery(CraqReadPath):
    """Returns the clean version of a dirty key without querying the tail."""

    def _query_tail(self, request: Request) -> list[Effect]:
        return [self.reply_with_clean_version(request)]


class QueriesSuccessor(CraqReadPath):
    """Sends version queries to the successor, whose view of commits may be out of date."""

    def _query_tail(self, request: Request) -> list[Effect]:
        node = self.node
        self.pending_reads[request.client] = request
        query = VersionQuery(node.epoch, request.client, request.id, request.key)
        return [Send(node.position.successor or node.node_id, query)]

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        """Reply with the local clean version, even if this node is not the tail."""
        node = self.node
        if not node.is_serving(now):
            return []
        version = node.store.versions_for(query.key).version
        return [Send(source, VersionReply(node.epoch, query.client, query.id, version))]


class AckMarksAll(KeyVersions):
    """Marks all versions of a key clean when any one of them is acknowledged."""

    def mark_clean(self, version: int) -> None:
        super().mark_clean(self.latest_version if version > self.version else version)


class AckDeletesNewer(KeyVersions):
    """Deletes the newer versions of a key when one version is acknowledged.

    Later acknowledgments of the deleted versions have no effect.
    """

    def mark_clean(self, version: int) -> None:
        if version in self.dirty:
            super().mark_clean(version)
            self.dirty.clear()


class OverwritesEarly(VersionedStore):
    """Overwrites the clean value as soon as a newer, uncommitted version arrives."""

    def append(self, entry: ChainEntry) -> None:
        super().append(entry)
        for write in entry.writes:
            self.versions_for(write.key).value = write.value


class ResetsVersions(CraqNode):
    """Restarts each key's version numbers from 1 at a new head.

    Replicas ignore the resulting low versions as already committed.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._local_versions: dict[Any, int] = {}

    def _request_to_entry(self, request: Request) -> ChainEntry:
        entry = super()._request_to_entry(request)
        writes = tuple(
            replace(write, version=self._next_local_version(write.key)) for write in entry.writes
        )
        version = writes[0].version if writes else entry.version
        return replace(entry, writes=writes, version=version)

    def _next_local_version(self, key: Any) -> int:
        version = self._local_versions[key] = self._local_versions.get(key, 0) + 1
        return version


class CasOnDirty(CraqNode):
    """Evaluates a compare-and-set against the committed value, ignoring pending writes.

    Comparing with the newest version would be correct; see `CasOnNewest`.
    """

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        return (
            None
            if versions.value == expected
            else (versions.value, versions.version, "precondition-failed")
        )


# --- bugs: operations and read modes


class StartsFromClean(CraqNode):
    """Applies appends and increments to the committed value, ignoring pending writes."""

    def latest_version(self, key: Any) -> tuple[int, Any]:
        cell = self.store.versions_for(key)
        return cell.latest_version, cell.value


class OneKeyAtATime(CraqNode):
    """Logs each write of a transaction separately: the first now, the rest at the next tick."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._deferred_writes: list[VersionedWrite] = []

    def _request_to_entry(self, request: Request) -> ChainEntry:
        entry = super()._request_to_entry(request)
        self._deferred_writes += entry.writes[1:]
        return replace(entry, writes=entry.writes[:1])

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        effects = list(super().on_timer(name, now))
        deferred = self._deferred_writes
        self._deferred_writes = []
        if self.position.is_head:
            for write in deferred:
                version = self.store.versions_for(write.key).latest_version + 1
                entry = ChainEntry(
                    self.store.last_seq + 1, self.epoch, "", 0, (replace(write, version=version),)
                )
                self.store.append(entry)
                effects += [*self.persist((entry,), now), *self._propagate((entry,), now)]
        return effects


class AlwaysFresh(StalenessTracker):
    """Treats every clean value as within the staleness bound."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        return True


# --- liveness bugs


class MarksOnlyAckedVersion(VersionedStore):
    """Marks only the acknowledged version clean, instead of all versions up to it.

    After a lost or cumulative acknowledgment, versions stay dirty until their key is written again.
    """

    is_handling_ack = False

    def mark_clean(self, entries: Iterable[ChainEntry]) -> None:
        entries = tuple(entries)
        super().mark_clean(entries[-1:] if self.is_handling_ack else entries)


class SingleAckNode(CraqNode):
    """A replica that uses `MarksOnlyAckedVersion`.

    On promotion to tail, it still marks all committed versions clean.
    """

    store: MarksOnlyAckedVersion

    def _on_ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        self.store.is_handling_ack = True
        effects = super()._on_ack(source, ack, now)
        self.store.is_handling_ack = False
        return effects

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        if config.nodes[-1:] == (self.node_id,):
            self.store.mark_clean(self.store.log[: self.store.committed_seq])
        return super()._enter_epoch(config, now)


class DirtyIsNeverFresh(StalenessTracker):
    """Treats every dirty key as outside the staleness bound."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        is_dirty = versions is not None and bool(versions.dirty)
        return not is_dirty and super().is_within_bound(versions, committed_seq, known_until, now)


# --- harmless variants


class DuplicatesChainMessages(CraqNode):
    """Sends each update, acknowledgment, version query and version reply twice."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return [
            copy
            for effect in super().receive(source, message, now)
            for copy in ((effect, effect) if _is_chain_message(effect) else (effect,))
        ]


def _is_chain_message(effect: Effect) -> bool:
    return isinstance(effect, Send) and isinstance(
        effect.message, Update | Ack | VersionQuery | VersionReply
    )


def _patch_limits(**limits: int) -> SystemPatch:
    return lambda system: copy_with(system, limits=replace(system.limits, **limits))


class ResendsSoon(SuccessorLink):
    """Retransmits after a fifth of the normal timeout."""

    resend_timeout = 30 * MS


class AlwaysQueriesTail(CraqReadPath):
    """Queries the tail for every read, even if the key is clean."""

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        effects = super().on_read(request, now)
        reply = effects[0].message if effects and isinstance(effects[0], Send) else None
        can_query_tail = self.apportioned and not self.node.position.is_tail
        if (
            can_query_tail
            and isinstance(reply, Reply)
            and request.key in self.node.store.versions_by_key
        ):
            return self._query_tail(request)
        return effects


class CasOnNewest(CraqNode):
    """Evaluates a compare-and-set against the newest version, even if it is dirty.

    This is correct: the result follows that version in the log, so it commits after that version or
    not at all.
    """

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        value = versions.dirty[versions.latest_version] if versions.dirty else versions.value
        return (
            None if value == expected else (value, versions.latest_version, "precondition-failed")
        )


class HeadAlsoReplies(CraqNode):
    """Also replies to the client from the head when the acknowledgment arrives."""

    def _on_ack(self, source: NodeId, ack: Ack, now: Nanos) -> list[Effect]:
        old_committed = self.store.committed_seq
        effects = super()._on_ack(source, ack, now)
        if not self.position.is_head:
            return effects
        newly_committed = self.store.log[old_committed : self.store.committed_seq]
        return [
            *effects,
            *(self._make_reply(entry) for entry in newly_committed if self._needs_reply(entry)),
        ]


class EndsLeaseEarly(CraqNode):
    """Stops serving after three quarters of the lease."""

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(now + self.timeouts.lease // 4)


def double_timeouts(system: Any) -> Any:
    """Return a copy of `system` with heartbeat interval, lease and failure timeout doubled."""
    timeouts = system.timeouts
    doubled = replace(
        timeouts,
        heartbeat=2 * timeouts.heartbeat,
        lease=2 * timeouts.lease,
        failure_timeout=2 * timeouts.failure_timeout,
    )
    return copy_with(system, timeouts=doubled)


PLAIN_CHAIN_OPTIONS: dict[str, Any] = {"apportioned": False}


VARIANTS: dict[str, SeededVariant] = {
    "head-read": safety_bug(
        "the head serves reads of uncommitted values",
        patch_node(read_path_type=HeadReads),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "mid-read": safety_bug(
        "a middle replica serves reads of uncommitted values",
        patch_node(read_path_type=MiddleReads),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-early": safety_bug(
        "the head acknowledges an update before it reaches the tail",
        patch_node(AcksEarly),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "tail-ack-before-apply": safety_bug(
        "the tail acknowledges an update before applying it",
        patch_node(TailAppliesLater),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-before-fsync": safety_bug(
        "updates are forwarded and acknowledged before they are durable",
        patch_node(AcksBeforeFsync),
        "craq-restart",
        caught_by=INVARIANTS,
    ),
    "no-resend": safety_bug(
        "unacknowledged updates are not resent to a new successor",
        patch_node(SendsOnlyNew),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "resend-after-new": safety_bug(
        "a new successor receives its missing updates after newer ones",
        patch_node(ResendsAfterNew),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "no-dedup": safety_bug(
        "the head executes every copy of a retried request",
        patch_node(NoDedup),
        "craq-packet",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "dedup-not-replicated": safety_bug(
        "a new head does not know which requests were already executed",
        patch_node(DedupAtHead),
        "craq-kill-slow",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "old-tail-serves": safety_bug(
        "a removed tail keeps serving without a lease",
        patch_node(OldTailServes),
        "chain-partition",
        "craq-old-tail",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "no-lease": safety_bug(
        "replicas serve requests without a lease", patch_node(NoLease), "craq-partition"
    ),
    "lease-from-receipt": safety_bug(
        "a lease is measured from the receipt of the grant instead of from the request",
        patch_node(LeaseFromReceipt),
        "craq-leases",
    ),
    "no-fence": safety_bug(
        "the manager starts an epoch before the lease of a removed node has expired",
        patch_manager(NoFence),
        "craq-partition",
    ),
    "deposed-goes-on": safety_bug(
        "a deposed manager keeps granting leases",
        patch_manager(DeposedKeepsLeading),
        "craq-deposed",
    ),
    "oldtail-not-stopped": safety_bug(
        "the old tail keeps acting as the tail after a new one has joined",
        patch_node(OldTailCommits),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "joining-tail-serves": safety_bug(
        "a joining tail serves requests while the old tail may still commit",
        patch_node(ServesBeforeCatchUp),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "backprop-latest-only": safety_bug(
        "a joining head receives only the newest version of each key",
        patch_node(
            read_path_type=FallsBackToClean,
            catch_up_type=TransfersOnlyNewest,
        ),
        "craq-join-head",
        caught_by=INVARIANTS,
    ),
    "joining-head-orders": safety_bug(
        "a joining head orders updates before catching up with its successor",
        patch_node(OrdersBeforeCatchUp),
        "craq-join-head",
        caught_by=INVARIANTS,
    ),
    "joining-head-answers": safety_bug(
        "a joining node serves reads before catching up with its neighbor",
        patch_node(ServesWhileJoining),
        "craq-join-head",
    ),
    "joining-middle-greets": safety_bug(
        "a node that joins in the middle truncates its successor's log before catching up",
        patch_node(catch_up_type=SyncsSuccessorEarly),
        "craq-join-middle",
        caught_by=INVARIANTS,
    ),
    "ack-skips": safety_bug(
        "an update is accepted and acknowledged although an earlier one is missing",
        patch_node(AcceptsGaps),
        "craq-packet",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "two-configs-one-epoch": safety_bug(
        "both managers act as leader, and write the configuration without a version check",
        patch_manager(IgnoresElection),
        "craq-managers",
        caught_by=INVARIANTS,
    ),
    "dirty-newest": safety_bug(
        "reads return the newest version, even if it is uncommitted",
        patch_node(read_path_type=ReadsNewestDirty),
        "craq-kill-middle",
    ),
    "clean-without-query": safety_bug(
        "a dirty key is read without querying the tail",
        patch_node(read_path_type=CleanWithoutQuery),
        "craq-slow-replica",
    ),
    "query-neighbour": safety_bug(
        "version queries go to the successor instead of the tail",
        patch_node(read_path_type=QueriesSuccessor),
        "craq-slow-replica",
    ),
    "ack-marks-all": safety_bug(
        "acknowledging a version also marks newer versions clean",
        _patch_cell(AckMarksAll),
        "craq-hot-keys",
    ),
    "ack-deletes-newer": safety_bug(
        "acknowledging a version deletes newer versions",
        _patch_cell(AckDeletesNewer, read_path_type=FallsBackToClean),
        "craq-slow-replica",
    ),
    "gc-early": safety_bug(
        "a clean version is discarded when a newer one arrives, before that one commits",
        patch_node(store_type=OverwritesEarly),
        "craq-slow-replica",
    ),
    "head-version-reset": safety_bug(
        "a new head restarts version numbers from 1", patch_node(ResetsVersions), "craq-kill-head"
    ),
    "cas-on-dirty": safety_bug(
        "a compare-and-set checks the committed value, ignoring pending writes",
        patch_node(CasOnDirty),
        "craq-packet",
    ),
    "cas-no-dedup": safety_bug(
        "every copy of a retried compare-and-set is executed", patch_node(CasNoDedup), "craq-packet"
    ),
    "append-on-clean": safety_bug(
        "appends and increments use the committed value, ignoring pending writes",
        patch_node(StartsFromClean),
        "craq-operations",
    ),
    "torn-multi-key": safety_bug(
        "a transaction's keys are written one at a time instead of atomically",
        patch_node(OneKeyAtATime),
        "craq-txn",
        caught_by="transactions",
    ),
    "bound-ignored": safety_bug(
        "a replica ignores the staleness bound",
        patch_node(staleness_type=AlwaysFresh),
        "craq-bounded",
        "craq-bounded-versions",
        caught_by="bounded-staleness",
    ),
    "bound-without-lease": safety_bug(
        "the staleness of a clean value ignores lease expiry",
        patch_node(staleness_type=IgnoresLease),
        "craq-bounded",
        caught_by="bounded-staleness",
    ),
    "bound-from-newest": safety_bug(
        "the staleness of a dirty key is measured from its newest version instead of its oldest",
        patch_node(staleness_type=CountsFromNewest),
        "craq-bounded-joining",
        caught_by="bounded-staleness",
    ),
    "joining-counts-as-new": safety_bug(
        "a joining node treats old entries as fresh when it catches up",
        patch_node(TreatsCatchUpAsFresh),
        "craq-bounded-joining",
        caught_by="bounded-staleness",
    ),
    "restart-goes-back": safety_bug(
        "a restarted replica returns older versions than before the restart",
        patch_node(staleness_type=ForgetsRestart),
        "craq-eventual-steady",
        caught_by="bounded-staleness",
    ),
    "told-goes-back": safety_bug(
        "a replica returns an older version than the tail has already reported to it",
        patch_node(staleness_type=ForgetsReturnedVersions),
        "craq-eventual-steady",
        caught_by="bounded-staleness",
    ),
    "manager-forgets-grants": safety_bug(
        "a restarted manager does not wait for the leases that it granted earlier",
        patch_manager(ForgetsGrants),
        "craq-lone-manager",
    ),
    "leaving-is-renewed": safety_bug(
        "a node's lease is renewed while the layout that removes it is being written",
        patch_manager(RenewsLeaving),
        "craq-left-out",
    ),
    "commit-before-all-voted": safety_bug(
        "a transaction commits without the votes of chains that it only writes to",
        patch_node(two_phase_commit_type=SkipsWriteOnlyVotes),
        "shard-txn",
        caught_by="transactions",
    ),
    "abort-forgotten": safety_bug(
        "a chain that votes after an abort receives a commit decision",
        patch_node(two_phase_commit_type=ForgetsAborts),
        "shard-txn",
        caught_by=INVARIANTS,
    ),
    "coordinator-forgets": safety_bug(
        "the coordinator announces a decision before committing it in its own chain",
        patch_node(two_phase_commit_type=AnnouncesBeforeLogged),
        "shard-txn-heads",
        caught_by=INVARIANTS,
    ),
    "vote-before-commit": safety_bug(
        "a chain votes yes before its prepare record is committed",
        patch_node(two_phase_commit_type=VotesBeforeLogged),
        "shard-txn-heads",
        caught_by="transactions",
    ),
    "keys-not-locked": safety_bug(
        "updates ignore the locks of cross-chain transactions",
        _patch_cell(IgnoresMissingVersion, two_phase_commit_type=LocksNothing),
        "shard-txn",
        caught_by="transactions",
    ),
    "reads-not-locked": safety_bug(
        "a cross-chain transaction does not lock the keys that it only reads: long fork",
        patch_node(store_type=LocksOnlyWrites),
        "shard-txn-slow",
        caught_by="transactions",
    ),
    "voter-gives-up": safety_bug(
        "a chain that has voted aborts unilaterally after two seconds without a decision",
        patch_node(two_phase_commit_type=AbortsUnilaterally),
        "shard-txn-storm",
        caught_by=INVARIANTS,
    ),
    "read-under-prepare": safety_bug(
        "reads return the old version while a cross-chain transaction is undecided",
        patch_node(read_path_type=ReadsDuringPrepare),
        "shard-txn-slow",
        caught_by="transactions",
    ),
    "spare-keeps-log": safety_bug(
        "a spare treats the log of its previous chain as a prefix of its new chain's log",
        patch_node(KeepsOldChainLog),
        "craq-spare",
        caught_by=INVARIANTS,
    ),
    "removed-at-once": safety_bug(
        "a node is removed from a chain before its lease expires",
        patch_manager(RemovesBeforeLeaseEnds),
        "craq-taken-out",
    ),
    "handover-early": safety_bug(
        "keys are sent to the target chain before the source chain commits the handover",
        patch_node(migration_type=DeliversEarly),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-by-layout": safety_bug(
        "a replica determines key ownership from its cached layout instead of its log",
        patch_node(migration_type=TrustsLayout),
        "shard-spread",
    ),
    "source-keeps-serving": safety_bug(
        "replicas keep serving reads of keys that have moved to another chain",
        patch_node(migration_type=ServesMovedKeys, store_type=KeepsMovedKeys),
        "shard-spread",
    ),
    "source-takes-behind": safety_bug(
        "the source chain accepts updates after logging the handover of their keys",
        patch_node(
            migration_type=AcceptsDuringHandover,
            store_type=KeepsMovedKeys,
        ),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-forgets-requests": safety_bug(
        "deduplication records do not move with their keys",
        patch_node(store_type=ForgetsRequests),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-keeps-old-requests": safety_bug(
        "the target chain ignores newer deduplication records of clients that it already knows",
        patch_node(store_type=KeepsOwnRequests),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "moved-said-early": safety_bug(
        "a migration is reported to the manager before it is committed",
        patch_node(migration_type=ReportsMoveEarly),
        "shard-storm",
        caught_by=INVARIANTS,
    ),
    "move-forgets-dirty": safety_bug(
        "dirty versions do not move with their keys",
        patch_node(store_type=HandsOverClean),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-resets-versions": safety_bug(
        "version numbers of moved keys restart from 1",
        patch_node(migration_type=ResetsMovedVersions),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-twice": safety_bug(
        "a duplicate migration chunk is applied again, overwriting newer writes",
        patch_node(migration_type=ReappliesDelivery),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-under-lock": safety_bug(
        "keys move while an undecided transaction has them locked",
        patch_node(migration_type=MovesLockedKeys, store_type=KeepsMovedKeys),
        "shard-txn-move",
        caught_by=INVARIANTS,
    ),
    "promote-keeps-dirty": safety_bug(
        "a promoted tail leaves pending versions dirty, and returns the older version",
        patch_node(PromotedDirty),
        "craq-kill-tail",
    ),
    "tail-promote-silent": liveness_bug(
        "a promoted tail does not send the replies that the failed tail owed to clients",
        patch_node(PromotedSilently),
        "craq-kill-tail",
        caught_by="availability",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-lost-never-clean": liveness_bug(
        "a version whose acknowledgment is lost stays dirty until its key is written again",
        patch_node(
            SingleAckNode, store_type=MarksOnlyAckedVersion, staleness_type=DirtyIsNeverFresh
        ),
        "craq-packet",
        caught_by="convergence",
    ),
    "slow-timers": harmless_variant(
        "the heartbeat interval, lease and failure timeout are doubled", double_timeouts
    ),
    "says-twice": harmless_variant(
        "every message between replicas is sent twice", patch_node(DuplicatesChainMessages)
    ),
    "one-by-one": harmless_variant(
        "each message carries one entry", _patch_limits(update_entries=1)
    ),
    "resends-soon": harmless_variant(
        "entries are retransmitted after 30 ms", patch_node(link_type=ResendsSoon)
    ),
    "always-asks": harmless_variant(
        "every read queries the tail", patch_node(read_path_type=AlwaysQueriesTail)
    ),
    "cas-on-newest": harmless_variant(
        "a compare-and-set checks the newest version, even if it is dirty", patch_node(CasOnNewest)
    ),
    "head-answers-too": harmless_variant(
        "the head also replies to acknowledged updates", patch_node(HeadAlsoReplies)
    ),
    "impatient-home": harmless_variant(
        "the coordinator waits only 200 ms for votes",
        patch_node(two_phase_commit_type=ShortVoteTimeout),
    ),
    "heads-say-twice": harmless_variant(
        "every two-phase commit message is sent twice",
        patch_node(two_phase_commit_type=DuplicatesTxnMessages),
    ),
    "new-head-aborts": harmless_variant(
        "a new head aborts the undecided transactions of the previous head",
        patch_node(two_phase_commit_type=NewHeadAborts),
    ),
    "moves-by-ones": harmless_variant(
        "each migration chunk carries one key",
        _patch_limits(migration_chunk=1),
    ),
    "delivers-twice": harmless_variant(
        "every migration chunk is sent twice",
        patch_node(migration_type=DeliversTwice),
    ),
    "asks-at-every-move": harmless_variant(
        "every read of a migrating key queries the tail",
        patch_node(migration_type=QueriesTailDuringMove),
    ),
    "shy-of-lease": harmless_variant(
        "replicas stop serving after three quarters of a lease", patch_node(EndsLeaseEarly)
    ),
}
