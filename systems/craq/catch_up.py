"""State transfer: how a replica obtains the log of its chain.

    spare       copies committed entries from the tail until its lag is small enough to join
    joining     as tail or middle: receives entries from its predecessor up to `target_seq`,
                the end of the predecessor's log when the two compared logs
                as head: copies all clean and dirty versions from its successor
                (back-propagation, section 2.6 of the CRAQ paper)
    member      has every committed entry

Neighbors compare logs (LogSyncRequest, LogSyncReply) at the start of each epoch and after a
restart. This also lets a member recover updates that were lost in transit.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.systems.craq.chain_replica import ChainReplica, has_large_entry, limit_batch_size
from weaklink.systems.craq.message import (
    CatchUpReply,
    CatchUpRequest,
    ChainEntry,
    LogSyncReply,
    LogSyncRequest,
    TruncateRecord,
)
from weaklink.systems.craq.read_path import CraqReadPath


class ReplicaCatchUp:
    """The part of a node that fetches missing log entries and supplies them to other nodes."""

    def __init__(self, node: ChainReplica, read_path: CraqReadPath) -> None:
        self.node = node
        self.read_path = read_path
        self.target_seq = 0  # A joining node is synced once its log reaches this.
        # From the successor; answered once synced.
        self.deferred_sync: LogSyncRequest | None = None
        self.request_id = node.incarnation  # Identifies the current CatchUpRequest.
        self.caught_up_epoch = 0  # The last epoch in which this spare caught up with the tail.
        # For each node that copies this log, its last request that got large entries.
        self._large_replies: dict[NodeId, CatchUpRequest] = {}

    @property
    def is_caught_up(self) -> bool:
        """Whether this node has copied enough of the chain's log.

        A spare node outside the chain must be close enough to the tail to join. A node that is
        joining the chain must have every committed entry.
        """
        node = self.node
        return node.is_synced if node.position.is_member else self.caught_up_epoch == node.epoch > 0

    def request_missing(self) -> list[Effect]:
        """Return the messages that request the log entries that this node lacks, if any.

        A node that has a predecessor in the chain asks the predecessor to compare logs. A spare
        outside the chain, or a node that is joining as the head, asks for the next batch of
        entries.
        """
        node = self.node
        if node.position.predecessor and not node.has_compared_logs:
            return [
                Send(
                    node.position.predecessor,
                    LogSyncRequest(node.epoch, node.incarnation, node.store.epoch_ends()),
                )
            ]
        return [self._make_catch_up_request()] if self._needs_state_transfer else []

    def finish_if_caught_up(self, now: Nanos) -> list[Effect]:
        """Finish this node's joining of the chain, if its log is now complete.

        The log is complete once it reaches the last entry that the predecessor reported when the
        two nodes compared logs.
        """
        node = self.node
        if node.is_synced or not node.has_compared_logs or node.store.last_seq < self.target_seq:
            return []
        return self._become_synced(now)

    # -- log comparison between neighbors --

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        """Handle the successor's request to compare logs, and send the entries that it lacks.

        If this node is still joining the chain, it may have fewer entries than the successor. The
        reply is then deferred until this node's log is complete.
        """
        node = self.node
        if source != node.position.successor:
            return []
        if not node.is_synced:
            self.deferred_sync = request
            return []
        assert node.link is not None
        store = node.store
        common_seq = store.common_prefix_length(request.epoch_ends)
        successor_last_seq = _log_length(request.epoch_ends)
        reply = LogSyncReply(
            node.epoch, request.incarnation, successor_last_seq, common_seq, store.last_seq
        )
        return [Send(source, reply), *node.link.synchronize(common_seq, store.log, now)]

    def on_log_sync_reply(self, source: NodeId, reply: LogSyncReply, now: Nanos) -> list[Effect]:
        """Handle the predecessor's reply to this node's request to compare logs.

        This node discards any log entries that differ from the predecessor's log. Only a node that
        is joining the chain can have such entries. The log of an established member is a prefix of
        its predecessor's log.
        """
        node = self.node
        if (
            node.has_compared_logs
            or reply.incarnation != node.incarnation
            or reply.successor_last_seq != node.store.last_seq
        ):
            return []
        node.has_compared_logs = True
        self.target_seq = reply.last_seq
        return [*self._truncate_log(reply.common_seq), *self.finish_if_caught_up(now)]

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        """Discard the log entries after `common_seq`, and persist the truncation."""
        node = self.node
        store = self.node.store
        if common_seq >= store.last_seq:
            return []
        message = f"{node.node_id} would lose entries {common_seq + 1} to {store.last_seq}"
        assert not node.is_synced and common_seq >= store.committed_seq, message
        store.truncate(common_seq)
        self.read_path.reset(common_seq)
        return [Persist(TruncateRecord(common_seq))]

    def _become_synced(self, now: Nanos) -> list[Effect]:
        """Record that this node has finished copying the log after joining a chain.

        The node now has every entry that its predecessor had when the chain was reconfigured. A new
        head has every entry of its successor instead. The node then requests a lease, and resumes
        the work that was waiting for the log.

        Weakly consistent reads stay disabled until the whole log is known to be committed, because
        the node may have served some of these entries before it lost its log.
        """
        node = self.node
        node.is_synced = True
        self.read_path.reset(node.store.last_seq)
        effects = [*node.request_lease(now), *node.commit_at_tail(now)]
        deferred = self.deferred_sync
        self.deferred_sync = None
        if deferred:
            return effects + self.on_log_sync_request(node.position.successor, deferred, now)
        return effects

    # -- state transfer: from the tail to a spare, or from the successor to a joining head --

    @property
    def _needs_state_transfer(self) -> bool:
        """Whether this node must fetch its missing log entries by requesting them.

        This applies to a node with an incomplete log and no predecessor to send it entries. Such a
        node is either a spare outside the chain, or is joining the chain as its head.
        """
        node = self.node
        return bool(node.epoch and not node.position.predecessor and not node.is_synced)

    def _make_catch_up_request(self) -> Effect:
        """Return the message that asks another replica for the next batch of log entries."""
        node = self.node
        position = self.node.position
        source = position.successor if position.is_member else position.tail
        return Send(source, CatchUpRequest(node.epoch, self.request_id, node.store.epoch_ends()))

    def on_catch_up_request(
        self, source: NodeId, request: CatchUpRequest, now: Nanos
    ) -> list[Effect]:
        """Send the next batch of log entries to a replica that is copying this node's log.

        If the requester is a spare outside the chain, the tail answers, and sends only committed
        entries. If the requester is joining as the new head, its successor answers, and sends all
        entries. The successor's log cannot grow until the new head accepts updates.

        Requests are repeated while a large batch is on its way. They get an empty reply, which
        travels behind the batch, and so shows the requester whether the batch was lost.
        """
        node = self.node
        store = self.node.store
        position = self.node.position
        is_joining_head = (
            source == position.predecessor == position.config.joining and source == position.head
        )
        if is_joining_head and node.is_synced:
            end_seq = store.last_seq
        elif position.is_tail and node.is_serving(now):
            end_seq = store.committed_seq
        else:
            return []
        common_seq = store.common_prefix_length(request.epoch_ends)
        batch = store.log[common_seq : min(common_seq + node.limits.catch_up_entries, end_seq)]
        entries = self._select_entries(limit_batch_size(batch))
        if self._large_replies.get(source) == request:
            entries = ()
        elif has_large_entry(entries):
            self._large_replies[source] = request
        return [
            Send(
                source,
                CatchUpReply(
                    node.epoch,
                    request.request_id,
                    common_seq,
                    entries,
                    end_seq,
                    store.committed_seq,
                ),
            )
        ]

    def _select_entries(self, entries: Sequence[ChainEntry]) -> tuple[ChainEntry, ...]:
        """Return `entries` unfiltered, for transfer to a node that is catching up.

        Seeded bugs override this method to omit entries.
        """
        return tuple(entries)

    def on_catch_up_reply(self, source: NodeId, reply: CatchUpReply, now: Nanos) -> list[Effect]:
        """Append a batch of log entries that this node requested from another replica.

        If the log is still too far behind, request the next batch. A reply to an outdated request
        is ignored.
        """
        node = self.node
        store = self.node.store
        if not self._needs_state_transfer or reply.request_id != self.request_id:
            return []
        effects = self._truncate_log(reply.common_seq)
        store.extend(reply.entries)
        store.commit(min(reply.committed_seq, store.last_seq))
        if reply.entries:
            effects += node.persist(reply.entries, now)
        is_batch_lost = not reply.entries and reply.common_seq < reply.last_seq
        if effects or is_batch_lost:
            self.request_id += 1
        if node.position.is_member:
            is_complete = store.last_seq >= reply.last_seq
            return effects + (
                self._become_synced(now) if is_complete else [self._make_catch_up_request()]
            )
        if reply.last_seq - store.last_seq > node.limits.join_lag:
            return [*effects, self._make_catch_up_request()]
        if self.caught_up_epoch != node.epoch:
            self.caught_up_epoch = node.epoch
            effects += node.request_lease(now)
        return effects


def _log_length(epoch_ends: Sequence[tuple[int, int]]) -> int:
    """Return the length of a log, given the `(epoch, last seq)` pair of each of its epochs."""
    return epoch_ends[-1][1] if epoch_ends else 0
