"""How the leader replicates its log, commits entries, and confirms reads."""

from __future__ import annotations

from typing import Generic

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Persist, SetTimer
from weaklink.systems.raft.limits import LARGE_MESSAGE_BYTES
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    CommandT,
    CommitNotice,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    ReadIndexReply,
    TimeoutNow,
    make_position,
)
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.reads import LeaderLease, ReadIndexQueue
from weaklink.systems.raft.reconfiguration import RaftReconfigurator
from weaklink.systems.raft.roles import RaftContext
from weaklink.systems.raft.timing import HEARTBEAT_TIMER, LONG_AGO


class RaftLeader(Generic[CommandT]):
    """A leader's state for one term. It is discarded, with any pending reads, on stepping down."""

    reconfigurator_type: type[RaftReconfigurator] = RaftReconfigurator
    lease_type: type[LeaderLease] = LeaderLease

    def __init__(self, raft: RaftContext[CommandT], now: Nanos) -> None:
        self.raft = raft
        self.progress: dict[NodeId, FollowerProgress] = {}
        self._removed_nodes: list[NodeId] = []  # To be notified when their removal is committed.
        self._reads = ReadIndexQueue()
        self._lease = self.lease_type(raft.timeouts.lease)
        self._now = now  # The latest known time.
        self.reconfigurator = self.reconfigurator_type(self, now)
        self._sync_progress(now)

    @property
    def max_batch_entries(self) -> int:
        """The maximum number of entries in one AppendEntries."""
        return self.raft.limits.append_batch

    def start(self, now: Nanos) -> None:
        """Begin acting as leader: start the heartbeat timer, and append a no-op entry.

        Committing the no-op also commits any entries that remain from earlier terms.
        """
        self.raft.effects.append(SetTimer(HEARTBEAT_TIMER, self.raft.timeouts.heartbeat))
        self.propose("", 0, None, now // MS)

    def _sync_progress(self, now: Nanos) -> None:
        """Update the leader's per-follower replication state after a membership change.

        New peers get a fresh entry in `self.progress`. Peers that left the configuration lose their
        entry.
        """
        raft = self.raft
        old_progress = self.progress
        peers = raft.config.peers(raft.node_id)
        self._removed_nodes += [node for node in old_progress if node not in peers]
        self.progress = {
            peer: old_progress.get(peer) or FollowerProgress(raft.log.last_index + 1, now)
            for peer in peers
        }

    # --- the log

    def propose(self, client: str, seq: int, command: CommandT | None, time_ms: int) -> int:
        """Append a log entry for request number `seq` of `client`, send it, and return its index.

        A `command` of None makes a no-op entry. `time_ms` is the entry's timestamp.
        """
        return self._append_entry(RaftEntry(self.raft.term, client, seq, command, time_ms))

    def propose_config(self, config: RaftConfiguration, now: Nanos) -> None:
        """Append and activate a configuration, and send it to both old and new members."""
        entry: RaftEntry[CommandT] = RaftEntry(self.raft.term, "", 0, None, now // MS, config)
        old_progress = self.progress
        self.raft.config_log.replace_suffix(config.index, (entry,))
        self._sync_progress(now)
        new_progress = self.progress
        self.progress = {**self.progress, **old_progress}
        self._append_entry(entry, new_progress)

    def _append_entry(
        self, entry: RaftEntry[CommandT], new_progress: dict[NodeId, FollowerProgress] | None = None
    ) -> int:
        """Append `entry` to the log, send it to followers, persist it, and return its index.

        `new_progress` is given only for an entry that changes the membership. It maps the new
        followers to their replication state, and replaces `self.progress` after the entry has been
        sent.
        """
        raft = self.raft
        index = raft.log.append(entry)
        for node, progress in self.progress.items():
            if len(progress.inflight) < self.raft.limits.append_window:
                self._send_append_entries(node, progress)
        if new_progress is not None:
            self.progress = new_progress
        raft.effects.append(Persist(LogSuffix(index, (entry,))))
        if raft.config.voters.keys() == {raft.node_id}:
            self._advance_commit()
        return index

    def on_heartbeat(self, now: Nanos) -> None:
        """Send heartbeats, or step down if a majority has not replied recently."""
        raft = self.raft
        self._now = now
        cutoff = now - 2 * raft.timeouts.election
        contact_times = [
            now if voter is None else voter.last_heard_at for voter in self._voter_progress()
        ]
        if sum(heard_at >= cutoff for heard_at in contact_times) < raft.config.majority:
            raft.become_follower(raft.term, None, now)
            return

        self.reconfigurator.on_heartbeat(now)
        if not raft.has_leader_role:
            return
        self._advance_round()
        for node, progress in self.progress.items():
            progress.reset_inflight_if_stalled()
            with_entries = (
                progress.last_heard_at >= cutoff
                and len(progress.inflight) < self.raft.limits.append_window
            )
            self._send_append_entries(node, progress, with_entries=with_entries)
        raft.effects.append(SetTimer(HEARTBEAT_TIMER, raft.timeouts.heartbeat))

    def on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        """Handle a reply to an AppendEntries or InstallSnapshot of the current term."""
        self._now = now
        progress = self._record_reply(source, message, now)
        if progress is None:
            return
        if isinstance(message, AppendAccepted):
            self._on_append_accepted(source, progress, message)
        elif isinstance(message, AppendRejected):
            self._on_append_rejected(source, progress, message)
        else:
            self._on_install_snapshot_reply(source, progress, message)
        self.reconfigurator.on_follower_reply(source, progress, now)

    def _on_append_accepted(
        self, source: NodeId, progress: FollowerProgress, message: AppendAccepted
    ) -> None:
        """Advance the follower's match index, commit if possible, and send more entries."""
        progress.release_inflight(message.match_index)
        if message.match_index > progress.match_index:
            progress.match_index = message.match_index
            progress.next_index = max(progress.next_index, message.match_index + 1)
            progress.has_advanced = True
            if message.match_index > self.raft.commit_index:
                self._advance_commit()
        if (
            progress.next_index <= self.raft.log.last_index
            and len(progress.inflight) < self.raft.limits.append_window
        ):
            self._send_append_entries(source, progress)

    def _on_append_rejected(
        self, source: NodeId, progress: FollowerProgress, message: AppendRejected
    ) -> None:
        """Move the follower's next index back, and retry."""
        if (
            message.prev_log_index <= progress.match_index
            or progress.next_index <= self.raft.log.snapshot_index
        ):
            return  # The rejection is outdated, or a snapshot transfer is in progress.
        # The leader probes backward, so a later rejection has a lower index.
        if not progress.accept_if_newer(message.round, -message.prev_log_index):
            return
        progress.next_index = max(
            progress.match_index + 1, min(message.conflict_index, message.prev_log_index)
        )
        progress.inflight = []
        self._send_append_entries(source, progress)

    def _record_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> FollowerProgress | None:
        """Record that the follower `source` replied, and return its replication state.

        Return None if `source` is no longer in the cluster. If the reply has a new disk ID, the
        follower has lost its data, so its replication state starts afresh.
        """
        progress = self.progress.get(source)
        if progress is None:
            return None
        if progress.disk_id != message.disk_id:
            if progress.disk_id is not None:
                if message.round <= progress.acked_round:
                    return None  # It may be from an earlier disk, and would demote a good voter.
                progress = self.progress[source] = FollowerProgress(
                    self.raft.log.last_index + 1, now
                )
            progress.disk_id = message.disk_id
        if message.round >= progress.acked_round:  # An older reply is no sign of life.
            progress.last_heard_at = now
        if progress.large_chunk_round is not None and message.round > progress.large_chunk_round:
            progress.large_chunk_round = None
        if message.round > progress.acked_round:
            progress.acked_round = message.round
            progress.acked_round_start = self._lease.round_start_time(message.round, now)
            self._confirm_ready_reads()
        return progress

    def _on_install_snapshot_reply(
        self, source: NodeId, progress: FollowerProgress, message: InstallSnapshotReply
    ) -> None:
        """Send the next snapshot chunk or, after the last one, the entries that follow."""
        log = self.raft.log
        if (
            message.last_included_index != log.snapshot_index
            or progress.match_index >= log.snapshot_index
        ):
            return  # For an older snapshot, or outdated.
        if not progress.accept_if_newer(message.round, message.chunks_received):
            return
        progress.has_advanced = True
        progress.chunks_installed = message.chunks_received
        progress.inflight = []
        if message.chunks_received == len(self.raft.snapshot_chunks):
            progress.match_index = log.snapshot_index
            progress.next_index = log.snapshot_index + 1
            progress.chunks_installed = 0
        self._send_append_entries(source, progress)

    def _send_snapshot_chunk(self, node: NodeId, progress: FollowerProgress) -> None:
        """Send the next snapshot chunk to a follower that needs compacted entries."""
        raft = self.raft
        progress.inflight = [raft.log.snapshot_index]
        log = raft.log
        chunks = raft.snapshot_chunks
        chunk_index = min(progress.chunks_installed, len(chunks) - 1)
        if len(chunks[chunk_index]) > LARGE_MESSAGE_BYTES:
            progress.large_chunk_round = self._reads.round
        request = InstallSnapshot(
            term=raft.term,
            last_included_index=log.snapshot_index,
            last_included_term=log.snapshot_term,
            chunk_index=chunk_index,
            total_chunks=len(chunks),
            chunk=chunks[chunk_index],
            round=self._reads.round,
            config=raft.config_log.config_at(log.snapshot_index),
        )
        raft.send(node, request)

    def _send_append_entries(
        self, node: NodeId, progress: FollowerProgress, *, with_entries: bool = True
    ) -> None:
        """Send a follower its next batch of entries, or a snapshot chunk if they are compacted.

        If `with_entries` is false, send only a heartbeat.
        """
        raft = self.raft
        prev_index = progress.next_index - 1
        if prev_index < raft.log.snapshot_index:
            if with_entries and not progress.inflight:
                self._send_snapshot_chunk(node, progress)
                return
            # The follower will reject this heartbeat, but its reply still proves contact.
            prev_index = raft.log.snapshot_index
            with_entries = False

        entries: tuple[RaftEntry[CommandT], ...] = ()
        if with_entries:
            unsent = raft.log.entries_after(prev_index, self.max_batch_entries)
            entries = self._limit_batch_size(unsent)
        if entries:
            progress.next_index += len(entries)
            progress.inflight.append(progress.next_index - 1)
        prev_term = raft.log.term_at(prev_index)
        round_ = self._reads.round
        raft.send(
            node,
            AppendEntries(raft.term, prev_index, prev_term, entries, raft.commit_index, round_),
        )

    def _limit_batch_size(
        self, entries: tuple[RaftEntry[CommandT], ...]
    ) -> tuple[RaftEntry[CommandT], ...]:
        """Return the longest prefix that fits in `append_bytes`, but at least one entry."""
        if len(entries) < 2:
            return entries
        bytes_left = self.raft.limits.append_bytes
        for i, entry in enumerate(entries):
            if entry.command is not None:
                bytes_left -= self.raft.estimate_size(entry.command)
            if bytes_left < 0:
                return entries[: max(1, i)]
        return entries

    def is_follower_catching_up(self, index: int, now: Nanos) -> bool:
        """Return whether a responsive follower has not yet been sent the entry at `index`."""
        cutoff = now - 3 * self.raft.timeouts.heartbeat
        return any(
            progress.next_index <= index and progress.last_heard_at >= cutoff
            for progress in self.progress.values()
        )

    # --- majorities

    def _voter_progress(self) -> list[FollowerProgress | None]:
        """Return the replication state of each voter, with None for the leader itself.

        A voter that has lost its disk gets a blank state, so that it does not count toward a
        majority. The loss shows as a disk ID that differs from the one in the configuration.
        """
        raft = self.raft
        voter_progress: list[FollowerProgress | None] = []
        for node, disk_id in raft.config.voters.items():
            if node == raft.node_id:
                voter_progress.append(None)
            else:
                progress = self.progress[node]
                if progress.disk_id not in (None, disk_id):
                    progress = FollowerProgress(0, LONG_AGO)
                voter_progress.append(progress)
        return voter_progress

    def quorum_size(self) -> int:
        """Return the number of voters that must store an entry to commit it."""
        return self.raft.config.majority

    def quorum_match_index(self) -> int:
        """Return the highest index that is stored on a majority of voters."""
        match_indexes = sorted(
            self.raft.log.last_index if voter is None else voter.match_index
            for voter in self._voter_progress()
        )
        return match_indexes[len(match_indexes) - self.quorum_size()]

    def can_commit(self, index: int) -> bool:
        """Return whether entry `index` is of the current term (Raft paper, figure 8).

        Only such entries may be committed by counting replicas.
        """
        return self.raft.log.term_at(index) == self.raft.term

    def _advance_commit(self) -> None:
        """Commit up to the majority's match index, if that entry is of the current term."""
        raft = self.raft
        index = self.quorum_match_index()
        if index <= raft.commit_index or not self.can_commit(index):
            return
        raft.commit_index = index
        self.broadcast_commit()
        if raft.config.index <= index:
            self._removed_nodes = []
        for requester, token in self._reads.take_deferred():
            self.read_index(requester, token)

    def broadcast_commit(self) -> None:
        """Send the commit index to all peers, including those that were just removed."""
        raft = self.raft
        for node in (*self.progress, *self._removed_nodes):
            raft.send(node, CommitNotice(raft.term, raft.commit_index))

    # --- reads

    def has_committed_in_term(self) -> bool:
        """Return whether this leader has committed an entry in its current term.

        Until then, the leader's commit index may be out of date.
        """
        return self.raft.log.term_at(self.raft.commit_index) == self.raft.term

    def read_index(self, requester: NodeId | None, token: int, now: Nanos | None = None) -> None:
        """Handle a request for a read index: the log position that a read must wait for.

        With a valid lease, the leader answers at once. Otherwise it answers after a majority has
        acknowledged the next heartbeat.

        Args:
            requester: The node to answer, or None for this node.
            token: Identifies the read in the answer.
            now: The current time, or None to ignore the lease.
        """
        raft = self.raft
        if not self.has_committed_in_term():
            self._reads.defer((requester, token))
        elif now is not None and self._has_lease(now):
            self._confirm_read(requester, token, make_position(raft.term, raft.commit_index))
        elif self._reads.enqueue((requester, token), make_position(raft.term, raft.commit_index)):
            self._broadcast_round()

    def _has_lease(self, now: Nanos) -> bool:
        """Return whether a majority acknowledged a heartbeat sent within the lease duration."""
        self._now = now
        return self.is_lease_valid(now)

    def is_lease_valid(self, now: Nanos) -> bool:
        """Return whether the lease covers `now`, without changing any state."""
        round_starts = sorted(
            now if voter is None else voter.acked_round_start for voter in self._voter_progress()
        )
        return self._lease.is_valid(round_starts[len(round_starts) - self.quorum_size()], now)

    def _advance_round(self) -> None:
        """Assign the next heartbeat its round number, without sending the heartbeat.

        Queued reads will be confirmed when a majority acknowledges this round. The round's start
        time is recorded for the leader's lease.
        """
        self._reads.start_round()
        self._lease.start_round(self._reads.round, self._now)

    def _broadcast_round(self) -> None:
        """Send a new numbered heartbeat to all followers.

        Once a majority acknowledges the heartbeat, this node is known to be the leader still, and
        the queued reads can be served.
        """
        self._advance_round()
        for node, progress in self.progress.items():
            self._send_append_entries(
                node, progress, with_entries=len(progress.inflight) < self.raft.limits.append_window
            )
        if self.raft.config.voters.keys() == {self.raft.node_id}:
            self._confirm_ready_reads()

    def _confirm_ready_reads(self) -> None:
        """Send the read index to each waiting read for which leadership is now confirmed.

        Leadership is confirmed once a majority acknowledges a heartbeat that was sent after the
        read arrived. If newer reads are waiting, send another heartbeat.
        """
        for requester, token, position in self._reads.take_confirmed(self.quorum_round()):
            self._confirm_read(requester, token, position)
        if self._reads.needs_round:
            self._broadcast_round()

    def _confirm_read(self, requester: NodeId | None, token: int, position: int) -> None:
        """Deliver the read index `position` for the read request that `token` identifies."""
        if requester is None:
            self.raft.confirmed_reads.append((token, position))
        else:
            self.raft.send(requester, ReadIndexReply(token, position))

    def quorum_round(self) -> int:
        """Return the latest heartbeat round that a majority has acknowledged."""
        rounds = sorted(
            self._reads.round if voter is None else voter.acked_round
            for voter in self._voter_progress()
        )
        return rounds[len(rounds) - self.quorum_size()]

    # --- members

    def send_timeout_now(self, node: NodeId) -> None:
        """Give up the lease, and tell `node` to start an election immediately."""
        self._lease.revoke()
        self.raft.send(node, TimeoutNow(self.raft.term))
