"""How a replica comes to have the log of its chain.

    spare       copies what is committed from the tail, until it lacks so little that it may join
    joining     at the tail, in the middle: its predecessor sends it what it lacks, up to the
                `target`, where the predecessor's log ended when they compared theirs
                at the head: it copies all from its successor, clean and dirty (back-propagation,
                section 2.6)
    member      lacks nothing that was committed

Neighbours compare their logs (Hello, Sync) at the start of every epoch, and after a restart: so a
member, too, gets from its predecessor what was lost on the way.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.message import (
    CatchUpReply,
    CatchUpRequest,
    ChainEntry,
    LogSyncReply,
    LogSyncRequest,
    TruncateRecord,
)
from weaklink.systems.craq.read_path import CraqReadPath

MAX_CATCH_UP_ENTRIES = 256  # entries a joining node copies at a time
MAX_JOIN_LAG = 64  # a spare that lacks no more entries than this is ready to join


class ReplicaCatchUp:
    """What a node does to get the log it lacks, and to give its neighbours what they lack."""

    def __init__(self, node: ChainReplica, read_path: CraqReadPath) -> None:
        self.node = node
        self.read_path = read_path
        self.target_seq = 0  # while not synced: the seq from which it is
        self.deferred_sync: LogSyncRequest | None = None  # the successor's, while not synced
        self.request_id = node.incarnation  # of the copy that is asked for
        self.caught_up_epoch = 0  # a spare: the epoch whose tail it has caught up with

    @property
    def is_caught_up(self) -> bool:
        """Whether a spare may join, or a node that joins lacks nothing any more."""
        node = self.node
        return node.is_synced if node.position.is_member else self.caught_up_epoch == node.epoch > 0

    def request_missing(self) -> list[Effect]:
        """Ask for what is still missing: where the logs part, or the next stretch."""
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
        """A node that joins lacks nothing once it has all up to the target."""
        node = self.node
        if node.is_synced or not node.has_compared_logs or node.store.last_seq < self.target_seq:
            return []
        return self._become_synced(now)

    # -- neighbours agree on where their logs part --

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        """The successor starts: it gets what it lacks before anything new. A node that joins may
        still have less than its successor, and answers it later."""
        node = self.node
        if source != node.position.successor:
            return []
        if not node.is_synced:
            self.deferred_sync = request
            return []
        assert node.link is not None
        store = node.store
        common_seq = store.common_prefix_length(request.epoch_ends)
        node.link.open(common_seq, now)
        successor_last_seq = _log_length(request.epoch_ends)
        reply = LogSyncReply(
            node.epoch, request.incarnation, successor_last_seq, common_seq, store.last_seq
        )
        return [Send(source, reply), *node.link.send_backlog(store.log)]

    def on_log_sync_reply(self, source: NodeId, reply: LogSyncReply, now: Nanos) -> list[Effect]:
        """The predecessor's answer. Only a node that joins may have to drop entries; a member's
        are a prefix of its predecessor's."""
        node = self.node
        if (
            node.has_compared_logs
            or reply.incarnation != node.incarnation
            or reply.successor_last_seq != node.store.last_seq
        ):
            return []
        node.has_compared_logs, self.target_seq = True, reply.last_seq
        return [*self._truncate_log(reply.common_seq), *self.finish_if_caught_up(now)]

    def _truncate_log(self, common_seq: int) -> list[Effect]:
        node, store = self.node, self.node.store
        if common_seq >= store.last_seq:
            return []
        message = f"{node.node_id} would lose entries {common_seq + 1} to {store.last_seq}"
        assert not node.is_synced and common_seq >= store.committed_seq, message
        store.truncate(common_seq)
        self.read_path.reset(common_seq)
        return [Persist(TruncateRecord(common_seq))]

    def _become_synced(self, now: Nanos) -> list[Effect]:
        """A joining node has all that its predecessor had when that stopped sending to another, or
        committing; a joining head all that its successor had. Some of that may have been committed,
        and answered by this very node, before it lost its log: so nothing is fresh enough before
        it knows all of it to be committed."""
        node = self.node
        node.is_synced = True
        self.read_path.reset(node.store.last_seq)
        effects = [*node.request_lease(now), *node.commit_at_tail(now)]
        deferred, self.deferred_sync = self.deferred_sync, None
        return (
            effects + self.on_log_sync_request(node.position.successor, deferred, now)
            if deferred
            else effects
        )

    # -- a spare copies from the tail; a joining head from its successor --

    @property
    def _needs_state_transfer(self) -> bool:
        """Whether this node gets its log by copying: outside, or at the head while it joins."""
        node = self.node
        return bool(node.epoch and not node.position.predecessor and not node.is_synced)

    def _make_catch_up_request(self) -> Effect:
        node, position = self.node, self.node.position
        source = position.successor if position.is_member else position.tail
        return Send(source, CatchUpRequest(node.epoch, self.request_id, node.store.epoch_ends()))

    def on_catch_up_request(
        self, source: NodeId, request: CatchUpRequest, now: Nanos
    ) -> list[Effect]:
        """Send the next stretch: at the tail, of what is committed; at the successor of a head that
        joins, of everything. Its log grows no more before that head orders something."""
        node, store, position = self.node, self.node.store, self.node.position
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
        entries = self._select_entries(
            store.log[common_seq : min(common_seq + MAX_CATCH_UP_ENTRIES, end_seq)]
        )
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
        """What a copy carries: the latest clean versions, and all dirty ones."""
        return tuple(entries)

    def on_catch_up_reply(self, source: NodeId, reply: CatchUpReply, now: Nanos) -> list[Effect]:
        """Take what comes; a second answer about the log as it was before counts for nothing."""
        node, store = self.node, self.node.store
        if not self._needs_state_transfer or reply.request_id != self.request_id:
            return []
        effects = self._truncate_log(reply.common_seq)
        store.extend(reply.entries)
        store.commit(min(reply.committed_seq, store.last_seq))
        if reply.entries:
            effects += node.persist(reply.entries, now)
        if effects:
            self.request_id += 1
        if node.position.is_member:
            is_complete = store.last_seq >= reply.last_seq
            return effects + (
                self._become_synced(now) if is_complete else [self._make_catch_up_request()]
            )
        if reply.last_seq - store.last_seq > MAX_JOIN_LAG:
            return [*effects, self._make_catch_up_request()]
        if self.caught_up_epoch != node.epoch:
            self.caught_up_epoch = node.epoch
            effects += node.request_lease(now)
        return effects


def _log_length(epoch_ends: Sequence[tuple[int, int]]) -> int:
    """The length of the log that these describe."""
    return epoch_ends[-1][1] if epoch_ends else 0
