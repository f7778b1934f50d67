"""Who may answer a read, and how fresh the answer is.

    the key is clean here     answer it, under a lease
    it is dirty               ask the tail which version is committed, and answer that
    it may be elsewhere       ask the tail whether its slot has moved to another chain

That is strong reading. In the other read modes (`StalenessTracker`) a replica may answer from its own
store although it is behind. What a replica knows, it knows of its log as a whole. While it is a
member of the chain under a lease, whatever is committed has passed it. So a key that is clean here
is the newest there is, now or (without a lease) as of when the lease ended; and one that is dirty
was the newest until its first dirty version came by. Leases count from when they were asked for,
hence so does this.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import Effect, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.message import (
    KEY_MIGRATED,
    ChainEntry,
    NotReady,
    Reply,
    Request,
    VersionQuery,
    VersionReply,
)
from weaklink.systems.craq.shard_migration import SlotMigrator
from weaklink.systems.craq.versioned_store import KeyVersions

NEVER: Nanos = -(1 << 62)
STRONG, EVENTUAL, BOUNDED = ("strong", "eventual", "bounded")


class StalenessBound(Struct, frozen=True):
    """What a read may be behind: `time` ns, and `versions` of its key, of those committed when it
    began. What is None is no bound; with neither, reads are eventual."""

    time: Nanos | None = None
    versions: int | None = None


class StalenessTracker:
    """When entries came that are not committed yet, and whether a clean value is fresh enough.

    A replica never answers with an older version than before: neither than one of which the tail
    told it, and it has not heard otherwise that it is committed; nor, started again, than what it
    knew to be committed. It does not know how far that was, so all of its log has to be first.
    """

    def __init__(self, bound: StalenessBound, drift: float) -> None:
        self.is_bounded = bound != StalenessBound()
        self._max_versions = bound.versions
        self._max_age = None if bound.time is None else round(bound.time / (1 + drift))
        self._resume_seq = 0
        # key -> a version, not clean here, that was answered
        self._served_versions: dict[Any, int] = {}
        self._arrivals: deque[tuple[int, Nanos]] = deque()  # (seq, when), oldest first

    def reset(self, last_seq: int) -> None:
        """The log ends here, and nothing is known of when its entries came."""
        self._resume_seq = last_seq
        self._served_versions.clear()
        self._arrivals.clear()

    def record_served(self, key: Any, version: int) -> None:
        """This version was answered, and is not clean here."""
        self._served_versions[key] = version

    def would_regress(self, key: Any, versions: KeyVersions | None) -> bool:
        """Whether the clean version is older than what was answered before."""
        version = self._served_versions.get(key)
        if version is None:
            return False
        if versions is not None and versions.version >= version:
            del self._served_versions[key]
            return False
        return True

    def record_arrival(self, last_seq: int, committed_seq: int, now: Nanos) -> None:
        """Entries up to the seq `last_seq` have come; at NEVER, if they may have been committed before
        that elsewhere."""
        self._arrivals.append((last_seq, now))
        self._drop_committed(committed_seq)

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        """Whether the clean version may be answered. `known_until`: whatever was committed before
        then has passed this node."""
        if committed_seq < self._resume_seq:
            return False
        if self._max_versions is not None:
            versions_behind = versions.latest_version - versions.version if versions else 0
            if known_until < now or versions_behind > self._max_versions:
                return False
        if self._max_age is None:
            return True
        fresh_at = known_until
        if versions and versions.dirty:
            self._drop_committed(committed_seq)
            fresh_at = min(
                fresh_at, min((arrived_at for _, arrived_at in self._arrivals), default=NEVER)
            )
        return now - fresh_at < self._max_age

    def _drop_committed(self, committed_seq: int) -> None:
        while self._arrivals and self._arrivals[0][0] <= committed_seq:
            self._arrivals.popleft()


class CraqReadPath:
    """How a node answers reads. `staleness` is None where all are strong; with `apportioned` False
    (plain chain replication) only the tail answers."""

    def __init__(
        self,
        node: ChainReplica,
        migrator: SlotMigrator,
        staleness: StalenessTracker | None,
        *,
        apportioned: bool,
    ) -> None:
        self.node = node
        self.migrator = migrator
        self.staleness = staleness
        self.apportioned = apportioned
        self.pending_reads: dict[str, Request] = {}  # client -> its read that asked the tail
        # the tail: of keys that are not decided
        self.deferred_queries: dict[tuple[NodeId, str], VersionQuery] = {}

    # -- what the replica has to remember of its log --

    def reset(self, last_seq: int) -> None:
        """The log ends at `last_seq` now, and nothing is known of when its entries came."""
        if self.staleness:
            self.staleness.reset(last_seq)

    def record_arrival(self, entries: Sequence[ChainEntry], now: Nanos) -> None:
        """These entries have come, and are the last of the log."""
        if self.staleness:
            node = self.node
            may_be_committed = not node.is_synced or any(
                entry.txn_phase is not None for entry in entries
            )
            self.staleness.record_arrival(
                node.store.last_seq, node.store.committed_seq, NEVER if may_be_committed else now
            )

    # -- a client's read --

    def can_read_locally(self, request: Request, now: Nanos) -> bool:
        """Whether the read mode lets this node answer from its own store. It may have missed newer
        epochs; of one that the client has missed the client is told first. A spare, whose log may
        be shorter than it was, has nothing to say."""
        node, staleness = self.node, self.staleness
        if staleness is None or not node.is_synced or request.epoch < node.epoch:
            return False
        if node.position.chain_id != node.layout.chain_id_for_key(request.key):
            return False
        if node.is_sharded and not self.migrator.owns_key_committed(request.key):
            return False
        if request.key in node.store.locks and staleness.is_bounded:
            return False
        versions = node.store.versions_by_key.get(request.key)
        if staleness.would_regress(request.key, versions):
            return False
        known_until = min(now, node.lease_expiry) if node.lease_expiry else NEVER
        return staleness.is_within_bound(versions, node.store.committed_seq, known_until, now)

    def reply_with_clean_version(self, request: Request) -> Send:
        """Answer with the newest version that is known here to be committed."""
        versions = self.node.store.versions_for(request.key)
        return self._make_reply(request, versions.value, versions.version)

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        """Answer with the newest version there is, or ask the tail which one that is."""
        node, position = self.node, self.node.position
        if not self.apportioned and not position.is_tail:
            return [Send(position.tail, request)]
        if not node.is_serving(now):
            return [Send(request.client, NotReady(request.id, node.epoch))]
        if node.is_sharded and not self.migrator.owns_key_committed(request.key):
            if self.migrator.is_ownership_committed(request.key):
                return [self.migrator.redirect(request)]
            return self._query_tail(request)
        versions = node.store.versions_by_key.get(request.key)
        if versions is None:
            return [Send(request.client, Reply(request.id, node.epoch))]
        if not versions.dirty:
            return [self._make_reply(request, versions.value, versions.version)]
        return self._query_tail(request)

    def _make_reply(self, request: Request, value: Any, version: int) -> Send:
        return Send(request.client, Reply(request.id, self.node.epoch, "", value, version))

    # -- which version is committed? --

    def _query_tail(self, request: Request) -> list[Effect]:
        node = self.node
        self.pending_reads[request.client] = request
        query = VersionQuery(node.epoch, request.client, request.id, request.key)
        if node.position.is_tail:
            self.deferred_queries[node.node_id, request.client] = query
            return []
        return [Send(node.position.tail, query)]

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        """At the tail, where a key's committed version is its clean one; it is dirty while a
        transaction over several chains is not decided."""
        node = self.node
        if not node.position.is_tail or not node.is_serving(now):
            return []
        versions = node.store.versions_by_key.get(query.key)
        version = versions.version if versions else 0
        if node.is_sharded and not self.migrator.owns_key(query.key):
            version = KEY_MIGRATED
        elif versions and versions.dirty:
            self.deferred_queries[source, query.client] = query
            return []
        return [Send(source, VersionReply(node.epoch, query.client, query.id, version))]

    def answer_deferred_queries(self, now: Nanos) -> list[Effect]:
        """Something was committed: the tail answers the questions that waited for it."""
        deferred, self.deferred_queries = self.deferred_queries, {}
        effects: list[Effect] = []
        for (source, client), query in deferred.items():
            if source != self.node.node_id:
                effects += self.on_version_query(source, query, now)
            elif request := self.pending_reads.pop(client, None):
                effects += self.on_read(request, now)
        return effects

    def on_version_reply(self, source: NodeId, reply: VersionReply, now: Nanos) -> list[Effect]:
        """The tail has said: answer that version, or a newer one that is clean by now.

        The newer one was committed after the tail answered and before now, hence while the read was
        open; so neither needs a lease here.
        """
        request = self.pending_reads.get(reply.client)
        if request is None or request.id != reply.id:
            return []
        del self.pending_reads[reply.client]
        if reply.version == KEY_MIGRATED:
            return [self.migrator.redirect(request)]
        store = self.node.store
        versions = store.versions_for(request.key)
        if versions.version >= reply.version:
            return [self._make_reply(request, versions.value, versions.version)]
        if store.migrated_slots and reply.version not in versions.dirty:
            return [self.migrator.redirect(request)]  # the slot has gone from here since
        if self.staleness:
            self.staleness.record_served(request.key, reply.version)
        return [
            self._make_reply(request, self._dirty_value(versions, reply.version), reply.version)
        ]

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        """The value of a version that is not clean here."""
        return versions.dirty[version]

    def take_pending_reads(self) -> list[Request]:
        """The reads that wait for the tail's answer, which are to be asked again."""
        pending, self.pending_reads = [*self.pending_reads.values()], {}
        self.deferred_queries.clear()
        return pending
