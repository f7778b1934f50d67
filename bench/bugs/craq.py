"""Planted variants of chain replication and CRAQ: bugs to be found, and harmless differences.

Each is the plain system with a class of its replicas, their store or link, or its managers replaced
by a subclass that does one thing otherwise. What is planted as a bug of plain chain replication
runs with `apportioned: false`; there a replica without CRAQ's versions knows one value a key, the
newest that it was told.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from bench.bugs import craq_features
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
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.contracts.workload import SeededVariant, copy_with
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op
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
    """Replicas with such cells."""
    return patch_node(
        *mixins,
        store_type=make_subclass("PlantedStore", (VersionedStore,), cell_type=cell_class),
        **component_types,
    )


def patch_manager(mixin: type[Any]) -> SystemPatch:
    """Managers that are also `mixin` this type. Raises UserError where only one that is elected can
    be, and they are not."""

    def patch(system: Any) -> Any:
        if issubclass(mixin, ElectedManager) and not system.zookeeper_servers:
            raise UserError("system 'craq': bug: this one needs an `ensemble` that elects managers")
        return copy_with(system, manager_type=type("Planted", (mixin, system.manager_type), {}))

    return patch


# --- bugs: who answers a read


class ReadsLocally(CraqReadPath):
    """Answers a read itself, with the newest value it was told."""

    def _should_read_locally(self) -> bool:
        raise NotImplementedError

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer here."""
        if not self._should_read_locally() or not self.node.is_serving(now):
            return super().on_read(request, now)
        cell = self.node.store.versions_for(request.key)
        value = cell.dirty[cell.latest_version] if cell.dirty else cell.value
        return [self._make_reply(request, value, cell.latest_version)]


class HeadReads(ReadsLocally):
    """At the head."""

    def _should_read_locally(self) -> bool:
        return self.node.position.is_head


class MiddleReads(ReadsLocally):
    """In the middle."""

    def _should_read_locally(self) -> bool:
        position = self.node.position
        return bool(position.predecessor and position.successor)


class OldTailServes(CraqNode):
    """The tail looks at no lease: it takes itself for the tail until it is told otherwise."""

    def is_serving(self, now: Nanos) -> bool:
        return self.is_synced and (self.position.is_tail or super().is_serving(now))


class NoLease(CraqNode):
    """Serves whether it has a lease or not."""

    def is_serving(self, now: Nanos) -> bool:
        return self.is_synced


class LeaseFromReceipt(CraqNode):
    """Counts a lease from when the grant came."""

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


# --- bugs: when an update is answered


class AcksEarly(CraqNode):
    """The head answers as soon as it has written an update down itself."""

    def _on_write(self, request: Request, now: Nanos) -> list[Effect]:
        last = self.store.last_seq
        effects = super()._on_write(request, now)
        if self.store.last_seq > last:
            effects.append(self._make_reply(self.store.log[-1]))
        return effects


class TailAppliesLater(CraqNode):
    """The tail answers and acknowledges updates as they come, and applies them at its next tick."""

    read_path_type = craq_features.ReadsDuringPrepare
    last_replied_seq = 0  # the last seq that was answered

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
        """Apply what was answered."""
        if name == "tick":
            self.store.commit(min(self.last_replied_seq, self.store.last_seq))
        return super().on_timer(name, now)


class AcksBeforeFsync(CraqNode):
    """Says what it has written down before it has."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Records last."""
        return _move_persists_last(super().receive(source, message, now))

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Records last."""
        return _move_persists_last(super().on_timer(name, now))


def _move_persists_last(effects: Iterable[Effect]) -> list[Effect]:
    return sorted(effects, key=lambda effect: isinstance(effect, Persist))


# --- bugs: what goes down the chain

GAP_MARKER = "missing"


class AcceptsGaps(CraqNode):
    """Takes updates as they come, as if links lost nothing and kept the order: what is missing
    before one stays out, a place in the log that changes nothing."""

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
    """Takes a new successor to have all there is. A joining tail is given what it lacks."""

    node: SendsOnlyNew

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        """Send nothing of what is here already."""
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
    """The replica to OpensAtEnd."""

    catch_up_type = SkipsResend

    def defer_resend(self, common_seq: int) -> None:
        """What the successor lacks begins after `common_seq`."""


class ResendsAfterNew(SendsOnlyNew):
    """Sends a new successor what it lacks at the next tick, after what is new. Who gets an update
    late applies it then, over the newer one."""

    deferred_entries: tuple[ChainEntry, ...] = ()

    def defer_resend(self, common_seq: int) -> None:
        """Remember it until the next tick."""
        self.deferred_entries = tuple(self.store.log[common_seq:])

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Send what is owed."""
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
                cell.value, cell.version = write.value, write.version
            else:
                cell.dirty[write.version] = write.value


# --- bugs: requests that come again


class NoDedup(CraqNode):
    """Does a request as often as it comes."""

    def _on_write(self, request: Request, now: Nanos) -> list[Effect]:
        if self.position.is_head and self._treats_as_new(request):
            self.store.last_requests.pop(request.client, None)
        return super()._on_write(request, now)

    def _treats_as_new(self, request: Request) -> bool:
        return True


class CasNoDedup(NoDedup):
    """Does a compare-and-set as often as it comes."""

    def _treats_as_new(self, request: Request) -> bool:
        return request.f == "cas"


class DedupAtHead(NoDedup):
    """Knows only of the requests that it took itself, since it was started."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._last_request_ids: dict[str, int] = {}

    def _treats_as_new(self, request: Request) -> bool:
        is_new = request.id > self._last_request_ids.get(request.client, 0)
        self._last_request_ids[request.client] = max(
            request.id, self._last_request_ids.get(request.client, 0)
        )
        return is_new


# --- bugs: configurations


class OldTailReads(CraqReadPath):
    """A tail that gets a successor goes on answering reads as the tail."""

    node: OldTailCommits

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer what is clean here."""
        if not self.node.was_tail or not self.node.is_serving(now):
            return super().on_read(request, now)
        return [self.reply_with_clean_version(request)]


class OldTailCommits(CraqNode):
    """The replica to OldTailReads: it answers updates, too, when it has them."""

    read_path_type = OldTailReads
    was_tail = False

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        old_epoch, was_tail = self.epoch, self.is_synced and self.position.is_tail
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
    """A joining tail takes itself to lack nothing, though the old one may still commit."""

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        old_epoch = self.epoch
        effects = super()._enter_epoch(config, now)
        if self.epoch == old_epoch or self.is_synced or not self.position.is_member:
            return effects
        self.is_synced = True
        return [*effects, *self.commit_at_tail(now)]


class TracksPromotion(CraqNode):
    """Remembers what it held when it became the tail in another's place."""

    last_seq_at_promotion = 0  # the last seq that it had then

    def _enter_epoch(self, config: ChainConfig, now: Nanos) -> list[Effect]:
        is_tail = config.nodes[-1:] == (self.node_id,) and config.joining != self.node_id
        if config.epoch > self.epoch and is_tail and not self.position.is_tail:
            self.last_seq_at_promotion = self.store.last_seq
        return super()._enter_epoch(config, now)


class PromotedSilently(TracksPromotion):
    """A promoted tail answers nobody for what it had before."""

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        suppressed_replies = max(0, self.last_seq_at_promotion - self.store.committed_seq)
        return super().commit_at_tail(now)[suppressed_replies:]


class PromotedDirty(TracksPromotion):
    """A promoted tail acknowledges what it had before, and leaves its own versions dirty: it
    answers with the older one."""

    read_path_type = craq_features.ReadsDuringPrepare

    def commit_at_tail(self, now: Nanos) -> list[Effect]:
        effects: list[Effect] = []
        serving = self.position.is_tail and self.is_serving(now)
        if serving and self.store.committed_seq < self.last_seq_at_promotion:
            self.store.committed_seq = self.last_seq_at_promotion
            effects = [self._make_ack()] if self.position.predecessor else []
        return effects + super().commit_at_tail(now)


class IgnoresElection(ElectedManager):
    """Leads though another does, and writes the configuration whatever its version is: each starts
    the next epoch as it sees the chain."""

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
    """Never stops leading, and looks at no lease of its own when it grants one."""

    def _become_standby(self) -> list[Effect]:
        return []

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        """As if it could not be deposed."""
        return ChainManager.lease_duration_for(self, node, now)


class NoFence(ChainManager):
    """Starts an epoch without a node while that may still have its lease."""

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        self.last_granted_at = dict.fromkeys(self.nodes, -self.timeouts.lease_expiry_wait)
        return super()._reconfigure(now)


# --- bugs: versions clean and dirty


class ReadsNewestDirty(CraqReadPath):
    """Answers the newest version, committed or not."""

    def _query_tail(self, request: Request) -> list[Effect]:
        cell = self.node.store.versions_for(request.key)
        return [self._make_reply(request, cell.dirty[cell.latest_version], cell.latest_version)]


class CleanWithoutQuery(CraqReadPath):
    """Answers what it knows to be committed, without asking whether there is more."""

    def _query_tail(self, request: Request) -> list[Effect]:
        return [self.reply_with_clean_version(request)]


class QueriesSuccessor(CraqReadPath):
    """Asks its successor which version is committed; that says what it knows of."""

    def _query_tail(self, request: Request) -> list[Effect]:
        node = self.node
        self.pending_reads[request.client] = request
        query = VersionQuery(node.epoch, request.client, request.id, request.key)
        return [Send(node.position.successor or node.node_id, query)]

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        """Answer, be this the tail or not."""
        node = self.node
        if not node.is_serving(now):
            return []
        version = node.store.versions_for(query.key).version
        return [Send(source, VersionReply(node.epoch, query.client, query.id, version))]


class AckMarksAll(KeyVersions):
    """An acknowledged version makes all of its key clean, the newer ones too."""

    def mark_clean(self, version: int) -> None:
        """The newest is clean."""
        super().mark_clean(self.latest_version if version > self.version else version)


class AckDeletesNewer(KeyVersions):
    """An acknowledged version is the only one that stays of its key; one that was deleted is not
    there to be marked when it is acknowledged itself."""

    def mark_clean(self, version: int) -> None:
        """The others are deleted."""
        if version in self.dirty:
            super().mark_clean(version)
            self.dirty.clear()


class OverwritesEarly(VersionedStore):
    """Keeps one value a key: the clean one is gone when a newer one comes, and a read that is to
    have it gets that."""

    def append(self, entry: ChainEntry) -> None:
        """The value is overwritten."""
        super().append(entry)
        for write in entry.writes:
            self.versions_for(write.key).value = write.value


class ResetsVersions(CraqNode):
    """A head counts a key's versions from 1, as of its own start; of an older version everybody
    takes it that it is done."""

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
    """Compares with the committed value, whatever is outstanding. (To compare with the newest one
    would be right here, since the outcome follows it in the log: see CasOnNewest.)"""

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        return (
            None
            if versions.value == expected
            else (versions.value, versions.version, "precondition-failed")
        )


# --- bugs: operations and read modes


class StartsFromClean(CraqNode):
    """Appends to, and adds to, the committed value, whatever is outstanding."""

    def latest_version(self, key: Any) -> tuple[int, Any]:
        cell = self.store.versions_for(key)
        return cell.latest_version, cell.value


class OneKeyAtATime(CraqNode):
    """Gives each key that a transaction writes an entry of its own: the first at once, the others
    at the next tick."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._deferred_writes: list[VersionedWrite] = []

    def _request_to_entry(self, request: Request) -> ChainEntry:
        entry = super()._request_to_entry(request)
        self._deferred_writes += entry.writes[1:]
        return replace(entry, writes=entry.writes[:1])

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Write the rest."""
        effects = list(super().on_timer(name, now))
        deferred, self._deferred_writes = self._deferred_writes, []
        for write in deferred if self.position.is_head else ():
            version = self.store.versions_for(write.key).latest_version + 1
            entry = ChainEntry(
                self.store.last_seq + 1, self.epoch, "", 0, (replace(write, version=version),)
            )
            self.store.append(entry)
            effects += [*self.persist((entry,), now), *self._propagate((entry,), now)]
        return effects


class AlwaysFresh(StalenessTracker):
    """Takes whatever is clean to be fresh enough."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        """Always."""
        return True


# --- bugs that only slow


class MarksOnlyAckedVersion(VersionedStore):
    """An acknowledgement marks only the version it is for: where it is lost, or one is for several,
    versions stay dirty until their key is written again."""

    is_handling_ack = False  # while an acknowledgement is being heard

    def mark_clean(self, entries: Iterable[ChainEntry]) -> None:
        """The last one only."""
        entries = tuple(entries)
        super().mark_clean(entries[-1:] if self.is_handling_ack else entries)


class SingleAckNode(CraqNode):
    """The replica to OneAckOneVersion. A tail that is promoted marks all that is committed."""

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
    """A key that is dirty may have been so for any time."""

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        """Clean keys alone."""
        is_dirty = versions is not None and bool(versions.dirty)
        return not is_dirty and super().is_within_bound(versions, committed_seq, known_until, now)


# --- harmless differences


class DuplicatesChainMessages(CraqNode):
    """Sends every message of the chain twice."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Updates, acknowledgements, queries and their answers."""
        return [
            copy
            for effect in super().receive(source, message, now)
            for copy in ((effect, effect) if _is_chain_message(effect) else (effect,))
        ]


def _is_chain_message(effect: Effect) -> bool:
    return isinstance(effect, Send) and isinstance(
        effect.message, Update | Ack | VersionQuery | VersionReply
    )


class UnbatchedLink(SuccessorLink):
    """Sends entries one by one."""

    max_batch_entries = 1


class ResendsSoon(SuccessorLink):
    """Sends again after a fifth of the time."""

    resend_timeout = 30 * MS


class AlwaysQueriesTail(CraqReadPath):
    """Asks the tail of every read, also of a clean key."""

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        """Ask, where there is an answer."""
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
    """Compares with the newest version, be it dirty: the outcome follows that one in the log, and
    is committed after it or not at all."""

    def _check_cas(self, versions: KeyVersions, expected: Any) -> tuple[Any, int, str] | None:
        value = versions.dirty[versions.latest_version] if versions.dirty else versions.value
        return (
            None if value == expected else (value, versions.latest_version, "precondition-failed")
        )


class HeadAlsoReplies(CraqNode):
    """The head answers a client, too, once the acknowledgement has come."""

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
    """Believes in its lease for three quarters of the time only."""

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(now + self.timeouts.lease // 4)


def double_timeouts(system: Any) -> Any:
    """Pings, leases and the manager's patience at half the pace."""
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
        "the head answers reads, with what is not committed yet",
        patch_node(read_path_type=HeadReads),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "mid-read": safety_bug(
        "the middle answers reads, with what is not committed yet",
        patch_node(read_path_type=MiddleReads),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-early": safety_bug(
        "the head answers an update before the tail has it",
        patch_node(AcksEarly),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "tail-ack-before-apply": safety_bug(
        "the tail answers an update before it has applied it",
        patch_node(TailAppliesLater),
        "chain-spread",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-before-fsync": safety_bug(
        "updates are passed on and answered before they are durable",
        patch_node(AcksBeforeFsync),
        "craq-restart",
        caught_by=INVARIANTS,
    ),
    "no-resend": safety_bug(
        "a new successor is not sent what the dead one was not known to have passed on",
        patch_node(SendsOnlyNew),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "resend-after-new": safety_bug(
        "a new successor is sent what it lacks after what is new",
        patch_node(ResendsAfterNew),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "no-dedup": safety_bug(
        "the head does a request as often as it comes",
        patch_node(NoDedup),
        "craq-packet",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "dedup-not-replicated": safety_bug(
        "a new head does not know which requests were done",
        patch_node(DedupAtHead),
        "craq-kill-slow",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "old-tail-serves": safety_bug(
        "a tail that was left out goes on answering, without a lease",
        patch_node(OldTailServes),
        "chain-partition",
        "craq-old-tail",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "no-lease": safety_bug(
        "replicas answer without a lease", patch_node(NoLease), "craq-partition"
    ),
    "lease-from-receipt": safety_bug(
        "a lease is counted from when it came, not from when it was asked for",
        patch_node(LeaseFromReceipt),
        "craq-leases",
    ),
    "no-fence": safety_bug(
        "the manager starts an epoch while who is left out may have its lease",
        patch_manager(NoFence),
        "craq-partition",
    ),
    "deposed-goes-on": safety_bug(
        "a manager that was deposed goes on granting leases",
        patch_manager(DeposedKeepsLeading),
        "craq-deposed",
    ),
    "oldtail-not-stopped": safety_bug(
        "the old tail goes on as the tail when another has joined",
        patch_node(OldTailCommits),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "joining-tail-serves": safety_bug(
        "a joining tail serves while the old one may still commit",
        patch_node(ServesBeforeCatchUp),
        "craq-kill-slow",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "backprop-latest-only": safety_bug(
        "a head that joins is carried only the newest version of each key",
        patch_node(
            read_path_type=craq_features.FallsBackToClean,
            catch_up_type=craq_features.TransfersOnlyNewest,
        ),
        "craq-join-head",
        caught_by=INVARIANTS,
    ),
    "joining-head-orders": safety_bug(
        "a head that joins orders updates before it has what its successor has",
        patch_node(craq_features.OrdersBeforeCatchUp),
        "craq-join-head",
        caught_by=INVARIANTS,
    ),
    "joining-head-answers": safety_bug(
        "a node that joins answers reads before it has what its neighbour has",
        patch_node(craq_features.ServesWhileJoining),
        "craq-join-head",
    ),
    "joining-middle-greets": safety_bug(
        "a node that joins in the middle has its successor drop what it lacks itself",
        patch_node(catch_up_type=craq_features.SyncsSuccessorEarly),
        "craq-join-middle",
        caught_by=INVARIANTS,
    ),
    "ack-skips": safety_bug(
        "an update is taken and acknowledged though one before it is missing",
        patch_node(AcceptsGaps),
        "craq-packet",
        caught_by=INVARIANTS,
        **PLAIN_CHAIN_OPTIONS,
    ),
    "two-configs-one-epoch": safety_bug(
        "both managers lead, and write the configuration without regard to its version",
        patch_manager(IgnoresElection),
        "craq-managers",
        caught_by=INVARIANTS,
    ),
    "dirty-newest": safety_bug(
        "the newest version is answered, committed or not",
        patch_node(read_path_type=ReadsNewestDirty),
        "craq-kill-middle",
    ),
    "clean-without-query": safety_bug(
        "a dirty key is answered without asking the tail",
        patch_node(read_path_type=CleanWithoutQuery),
        "craq-slow-replica",
    ),
    "query-neighbour": safety_bug(
        "a replica asks its successor, not the tail, which version is committed",
        patch_node(read_path_type=QueriesSuccessor),
        "craq-slow-replica",
    ),
    "ack-marks-all": safety_bug(
        "an acknowledged version makes the newer ones clean, too",
        _patch_cell(AckMarksAll),
        "craq-hot-keys",
    ),
    "ack-deletes-newer": safety_bug(
        "an acknowledged version has the newer ones deleted",
        _patch_cell(AckDeletesNewer, read_path_type=craq_features.FallsBackToClean),
        "craq-slow-replica",
    ),
    "gc-early": safety_bug(
        "a clean version goes when a newer one comes, not when that is committed",
        patch_node(store_type=OverwritesEarly),
        "craq-slow-replica",
    ),
    "head-version-reset": safety_bug(
        "a new head counts versions from 1 again", patch_node(ResetsVersions), "craq-kill-head"
    ),
    "cas-on-dirty": safety_bug(
        "a compare-and-set is compared with the committed value while another is outstanding",
        patch_node(CasOnDirty),
        "craq-packet",
    ),
    "cas-no-dedup": safety_bug(
        "a compare-and-set is done as often as it comes", patch_node(CasNoDedup), "craq-packet"
    ),
    "append-on-clean": safety_bug(
        "appends and increments start from the committed value while another is outstanding",
        patch_node(StartsFromClean),
        "craq-operations",
    ),
    "torn-multi-key": safety_bug(
        "a transaction's keys are written one after another",
        patch_node(OneKeyAtATime),
        "craq-txn",
        caught_by="transactions",
    ),
    "bound-ignored": safety_bug(
        "a replica answers what it has, however long it may be behind",
        patch_node(staleness_type=AlwaysFresh),
        "craq-bounded",
        "craq-bounded-versions",
        caught_by="bounded-staleness",
    ),
    "bound-without-lease": safety_bug(
        "how old a clean value may be is not counted from the lease's end",
        patch_node(staleness_type=craq_features.IgnoresLease),
        "craq-bounded",
        caught_by="bounded-staleness",
    ),
    "bound-from-newest": safety_bug(
        "how old a dirty key's value may be is counted from its newest version, not its oldest",
        patch_node(staleness_type=craq_features.CountsFromNewest),
        "craq-bounded-joining",
        caught_by="bounded-staleness",
    ),
    "joining-counts-as-new": safety_bug(
        "what a joining node lacked counts as new when it comes, however long ago it was committed",
        patch_node(craq_features.TreatsCatchUpAsFresh),
        "craq-bounded-joining",
        caught_by="bounded-staleness",
    ),
    "restart-goes-back": safety_bug(
        "a replica that was started again answers older versions than before",
        patch_node(staleness_type=craq_features.ForgetsRestart),
        "craq-eventual-steady",
        caught_by="bounded-staleness",
    ),
    "told-goes-back": safety_bug(
        "a replica answers an older version than the one that the tail told it of",
        patch_node(staleness_type=craq_features.ForgetsReturnedVersions),
        "craq-eventual-steady",
        caught_by="bounded-staleness",
    ),
    "manager-forgets-grants": safety_bug(
        "a manager that was started again does not wait for the leases that it granted before",
        patch_manager(craq_features.ForgetsGrants),
        "craq-lone-manager",
    ),
    "leaving-is-renewed": safety_bug(
        "who is to be left out gets leases while the layout without it is being written",
        patch_manager(craq_features.RenewsLeaving),
        "craq-left-out",
    ),
    "commit-before-all-voted": safety_bug(
        "a transaction is committed without the votes of the chains that it only writes to",
        patch_node(two_phase_commit_type=craq_features.SkipsWriteOnlyVotes),
        "shard-txn",
        caught_by="transactions",
    ),
    "abort-forgotten": safety_bug(
        "a chain that votes after an abort is told to commit",
        patch_node(two_phase_commit_type=craq_features.ForgetsAborts),
        "shard-txn",
        caught_by=INVARIANTS,
    ),
    "coordinator-forgets": safety_bug(
        "the other chains are told a decision that may yet be lost",
        patch_node(two_phase_commit_type=craq_features.AnnouncesBeforeLogged),
        "shard-txn-heads",
        caught_by=INVARIANTS,
    ),
    "vote-before-commit": safety_bug(
        "a chain votes yes with a Prepare that may yet be lost",
        patch_node(two_phase_commit_type=craq_features.VotesBeforeLogged),
        "shard-txn-heads",
        caught_by="transactions",
    ),
    "keys-not-locked": safety_bug(
        "updates are let through while a transaction over several chains has their key",
        _patch_cell(
            craq_features.IgnoresMissingVersion, two_phase_commit_type=craq_features.LocksNothing
        ),
        "shard-txn",
        caught_by="transactions",
    ),
    "reads-not-locked": safety_bug(
        "a transaction over several chains does not lock the keys that it only reads: long fork",
        patch_node(store_type=craq_features.LocksOnlyWrites),
        "shard-txn-slow",
        caught_by="transactions",
    ),
    "voter-gives-up": safety_bug(
        "a chain that has voted aborts by itself when it hears nothing for two seconds",
        patch_node(two_phase_commit_type=craq_features.AbortsUnilaterally),
        "shard-txn-storm",
        caught_by=INVARIANTS,
    ),
    "read-under-prepare": safety_bug(
        "the older version is answered while a transaction over several chains is not decided",
        patch_node(read_path_type=craq_features.ReadsDuringPrepare),
        "shard-txn-slow",
        caught_by="transactions",
    ),
    "spare-keeps-log": safety_bug(
        "a spare takes the log of the chain it was in for a part of that of its new one",
        patch_node(craq_features.KeepsOldChainLog),
        "craq-spare",
        caught_by=INVARIANTS,
    ),
    "removed-at-once": safety_bug(
        "who is taken out of a chain is out before its lease is over",
        patch_manager(craq_features.RemovesBeforeLeaseEnds),
        "craq-taken-out",
    ),
    "handover-early": safety_bug(
        "keys are delivered to the other chain before their own has ended with them",
        patch_node(migration_type=craq_features.DeliversEarly),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-by-layout": safety_bug(
        "a replica answers for what the layout it knows says is its chain's",
        patch_node(migration_type=craq_features.TrustsLayout),
        "shard-spread",
    ),
    "source-keeps-serving": safety_bug(
        "replicas go on answering reads of keys that have moved to another chain",
        patch_node(
            migration_type=craq_features.ServesMovedKeys, store_type=craq_features.KeepsMovedKeys
        ),
        "shard-spread",
    ),
    "source-takes-behind": safety_bug(
        "updates are taken behind the handover of their keys",
        patch_node(
            migration_type=craq_features.AcceptsDuringHandover,
            store_type=craq_features.KeepsMovedKeys,
        ),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-forgets-requests": safety_bug(
        "the requests that were done do not move with their keys",
        patch_node(store_type=craq_features.ForgetsRequests),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-keeps-old-requests": safety_bug(
        "of a client that the target knows the newer requests do not move with their keys",
        patch_node(store_type=craq_features.KeepsOwnRequests),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "moved-said-early": safety_bug(
        "the manager is told that a range has moved before that is committed",
        patch_node(migration_type=craq_features.ReportsMoveEarly),
        "shard-storm",
        caught_by=INVARIANTS,
    ),
    "move-forgets-dirty": safety_bug(
        "what is not known to be committed does not move with its key",
        patch_node(store_type=craq_features.HandsOverClean),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-resets-versions": safety_bug(
        "versions of keys that have moved are counted from 1 again",
        patch_node(migration_type=craq_features.ResetsMovedVersions),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-twice": safety_bug(
        "what is delivered twice is taken twice, over what was written since",
        patch_node(migration_type=craq_features.ReappliesDelivery),
        "shard-move",
        caught_by=INVARIANTS,
    ),
    "move-under-lock": safety_bug(
        "keys move though a transaction that is not decided has them",
        patch_node(
            migration_type=craq_features.MovesLockedKeys, store_type=craq_features.KeepsMovedKeys
        ),
        "shard-txn-move",
        caught_by=INVARIANTS,
    ),
    "promote-keeps-dirty": safety_bug(
        "a promoted tail leaves what it had dirty, and answers the older version",
        patch_node(PromotedDirty),
        "craq-kill-tail",
    ),
    "tail-promote-silent": liveness_bug(
        "a promoted tail does not answer clients for the dead one",
        patch_node(PromotedSilently),
        "craq-kill-tail",
        caught_by="availability",
        **PLAIN_CHAIN_OPTIONS,
    ),
    "ack-lost-never-clean": liveness_bug(
        "a version whose acknowledgement is lost stays dirty until its key is written again",
        patch_node(
            SingleAckNode, store_type=MarksOnlyAckedVersion, staleness_type=DirtyIsNeverFresh
        ),
        "craq-packet",
        caught_by="convergence",
    ),
    "slow-timers": harmless_variant(
        "pings, leases and the manager's patience at half the pace", double_timeouts
    ),
    "says-twice": harmless_variant(
        "every message of the chain is sent twice", patch_node(DuplicatesChainMessages)
    ),
    "one-by-one": harmless_variant("one entry a message", patch_node(link_type=UnbatchedLink)),
    "resends-soon": harmless_variant(
        "entries are sent again after 30 ms", patch_node(link_type=ResendsSoon)
    ),
    "always-asks": harmless_variant(
        "the tail is asked of every read", patch_node(read_path_type=AlwaysQueriesTail)
    ),
    "cas-on-newest": harmless_variant(
        "a compare-and-set is compared with the newest", patch_node(CasOnNewest)
    ),
    "head-answers-too": harmless_variant(
        "the head answers updates, too, when acknowledged", patch_node(HeadAlsoReplies)
    ),
    "impatient-home": harmless_variant(
        "a transaction waits 200 ms for its votes",
        patch_node(two_phase_commit_type=craq_features.ShortVoteTimeout),
    ),
    "heads-say-twice": harmless_variant(
        "heads say everything twice to one another",
        patch_node(two_phase_commit_type=craq_features.DuplicatesTxnMessages),
    ),
    "new-head-aborts": harmless_variant(
        "a head aborts the transactions that another has begun",
        patch_node(two_phase_commit_type=craq_features.NewHeadAborts),
    ),
    "moves-by-ones": harmless_variant(
        "keys move one by one", patch_node(migration_type=craq_features.MovesOneKeyPerChunk)
    ),
    "delivers-twice": harmless_variant(
        "all that moves is sent twice", patch_node(migration_type=craq_features.DeliversTwice)
    ),
    "asks-at-every-move": harmless_variant(
        "the tail is asked of every read of a key that is to move",
        patch_node(migration_type=craq_features.QueriesTailDuringMove),
    ),
    "shy-of-lease": harmless_variant(
        "replicas believe in three quarters of a lease", patch_node(EndsLeaseEarly)
    ),
}
