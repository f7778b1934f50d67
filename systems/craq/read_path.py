"""The read path: which replica may serve a read, and how stale the result may be.

A strongly consistent read has three cases:

    the key is clean          return it, if this node holds a lease
    the key is dirty          ask the tail which version is committed, and return that version
    the key may have moved    ask the tail whether its slot now belongs to another chain

With eventual or bounded consistency (`StalenessTracker`), a replica may return its clean version
even if that is stale. While a replica is a member with a lease, every committed entry has passed
through it. A clean key is therefore current or, without a lease, was current when the lease
expired. The clean version of a dirty key was current until the first dirty version arrived.
Staleness is tracked for the log as a whole, not per key, and leases count from when they were
requested.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Send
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
STRONG = "strong"
EVENTUAL = "eventual"
BOUNDED = "bounded"


class StalenessBound(Struct, frozen=True):
    """The maximum staleness of a read, relative to the versions committed when it began.

    `time` is in nanoseconds, and `versions` counts versions of the key. None means no bound.
    Without either bound, reads are eventually consistent.
    """

    time: Nanos | None = None
    versions: int | None = None


class StalenessTracker:
    """Tracks when uncommitted entries arrived, to decide whether a clean value is fresh enough.

    It also keeps the reads at one replica monotonic, in two cases. After serving a dirty version
    that the tail confirmed, the replica must not serve the older clean version. After a restart, it
    does not know which entries it has served, so it waits until its whole recovered log is
    committed.

    `drift` is the maximum relative difference between clock rates; a time bound is tightened by it.
    """

    def __init__(self, bound: StalenessBound, drift: float) -> None:
        self.bound = bound
        self.is_bounded = bound != StalenessBound()
        self._max_versions = bound.versions
        self._max_age = None if bound.time is None else round(bound.time / (1 + drift))
        self._resume_seq = 0
        # For each key, a version that was served while it was still dirty on this node.
        self._served_versions: dict[Any, int] = {}
        self._arrivals: deque[tuple[int, Nanos]] = deque()  # (seq, arrival time), oldest first

    def reset(self, last_seq: int) -> None:
        """Forget all arrival times, and allow no stale reads until `last_seq` is committed."""
        self._resume_seq = last_seq
        self._served_versions.clear()
        self._arrivals.clear()

    def record_served(self, key: Any, version: int) -> None:
        """Record that this node returned `version` of `key` to a client.

        The tail has committed that version, but this node's log still shows it as uncommitted.
        Later reads on this node must not return an older version.
        """
        self._served_versions[key] = version

    def would_regress(self, key: Any, versions: KeyVersions | None) -> bool:
        """Return whether a local read of `key` would be older than an earlier read on this node.

        A local read returns the newest version that this node knows to be committed. `versions`
        holds the key's versions on this node, or is None if the key was never written.
        """
        version = self._served_versions.get(key)
        if version is None:
            return False
        if versions is not None and versions.version >= version:
            del self._served_versions[key]
            return False
        return True

    def record_arrival(self, last_seq: int, committed_seq: int, now: Nanos) -> None:
        """Record that the log entries up to sequence number `last_seq` arrived at time `now`.

        If the entries may already have been committed on other nodes, pass the constant NEVER as
        `now`. The arrival times of entries up to `committed_seq` are no longer needed, and are
        forgotten.
        """
        self._arrivals.append((last_seq, now))
        self._drop_committed(committed_seq)

    def is_within_bound(
        self, versions: KeyVersions | None, committed_seq: int, known_until: Nanos, now: Nanos
    ) -> bool:
        """Return whether a key's committed version on this node satisfies the staleness bound.

        Args:
            versions: The key's versions, or None if it was never written.
            committed_seq: The last log entry that this node knows to be committed.
            known_until: A time such that all entries committed before it have reached this node.
            now: The current time.
        """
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
        """Forget the arrival times of the log entries up to `committed_seq`."""
        while self._arrivals and self._arrivals[0][0] <= committed_seq:
            self._arrivals.popleft()


class CraqReadPath:
    """The part of a node that serves reads.

    `staleness` is None if all reads are strongly consistent. If `apportioned` is false, only the
    tail serves reads, as in plain chain replication.
    """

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
        self.pending_reads: dict[str, Request] = {}  # By client; each awaits the tail's reply.
        # At the tail: queries for keys that an undecided transaction has locked, by (node, client).
        self.deferred_queries: dict[tuple[NodeId, str], VersionQuery] = {}

    # -- staleness tracking --

    def reset(self, last_seq: int) -> None:
        """Reset the tracking of read staleness, after the log was recovered or truncated.

        `last_seq` is the sequence number of the log's last entry.
        """
        if self.staleness:
            self.staleness.reset(last_seq)

    def record_arrival(self, entries: Sequence[ChainEntry], now: Nanos) -> None:
        """Record when new log entries arrived, in order to bound the staleness of reads.

        This does nothing if all reads are strongly consistent.
        """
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
        """Return whether this node may answer a read without asking the tail.

        The answer would be the newest version that this node knows to be committed, which may be
        stale. This requires weak consistency to be enabled, and the version to be within the
        staleness bound.

        The result is false if the client knows an older chain configuration than this node. It is
        also false on a spare node outside the chain, whose log may have been truncated.
        """
        node = self.node
        staleness = self.staleness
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
        """Answer a read with the key's newest version that this node knows to be committed."""
        versions = self.node.store.versions_for(request.key)
        return self._make_reply(request, versions.value, versions.version)

    def on_read(self, request: Request, now: Nanos) -> list[Effect]:
        """Serve a strongly consistent read.

        If this node has a version of the key that may be uncommitted, the node first asks the tail
        which version is committed.
        """
        node = self.node
        position = self.node.position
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

    def _make_reply(
        self, request: Request, value: Any, version: int, *, asked_tail: bool = False
    ) -> Send:
        reply = Reply(request.id, self.node.epoch, "", value, version, asked_tail)
        return Send(request.client, reply)

    # -- version queries --

    def _query_tail(self, request: Request) -> list[Effect]:
        """Postpone a client's read, and ask the tail which version of the key is committed.

        If this node is the tail, no message is sent. The read is instead retried after the next
        commit.
        """
        node = self.node
        self.pending_reads[request.client] = request
        query = VersionQuery(node.epoch, request.client, request.id, request.key)
        if node.position.is_tail:
            self.deferred_queries[node.node_id, request.client] = query
            return []
        return [Send(node.position.tail, query)]

    def on_version_query(self, source: NodeId, query: VersionQuery, now: Nanos) -> list[Effect]:
        """Answer another replica's question about which version of a key is committed.

        Only the tail answers, and only while it is allowed to serve requests. If an undecided
        transaction across chains has written the key, the answer is postponed.
        """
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
        """Retry the postponed requests for a key's committed version, and return the replies.

        The tail postpones such a request while an undecided transaction involves the key.
        """
        deferred = self.deferred_queries
        self.deferred_queries = {}
        effects: list[Effect] = []
        for (source, client), query in deferred.items():
            if source != self.node.node_id:
                effects += self.on_version_query(source, query, now)
            elif request := self.pending_reads.pop(client, None):
                effects += self.on_read(request, now)
        return effects

    def on_version_reply(self, source: NodeId, reply: VersionReply, now: Nanos) -> list[Effect]:
        """Answer a waiting read, now that the tail has reported the key's committed version.

        If this node has meanwhile learned that a newer version is committed, the read returns the
        newer version. That is safe, because the newer version was committed during the read. This
        node needs no lease in either case.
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
            return [self._make_reply(request, versions.value, versions.version, asked_tail=True)]
        if store.migrated_slots and reply.version not in versions.dirty:
            return [self.migrator.redirect(request)]  # The slot has since migrated.
        if self.staleness:
            self.staleness.record_served(request.key, reply.version)
        value = self._dirty_value(versions, reply.version)
        return [self._make_reply(request, value, reply.version, asked_tail=True)]

    def _dirty_value(self, versions: KeyVersions, version: int) -> Any:
        return versions.dirty[version]

    def take_pending_reads(self) -> list[Request]:
        """Remove and return the client reads that are waiting for a reply from the tail."""
        pending = list(self.pending_reads.values())
        self.pending_reads = {}
        self.deferred_queries.clear()
        return pending
