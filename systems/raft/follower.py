"""How a follower receives log entries and snapshots (Raft paper, 5.3 and 7)."""

from __future__ import annotations

from typing import Generic

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Persist, ReportState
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
)
from weaklink.systems.raft.roles import RaftContext


class RaftFollower(Generic[CommandT]):
    """The follower's side of log replication and snapshot transfer."""

    def __init__(self, raft: RaftContext[CommandT]) -> None:
        self._raft = raft
        self._match_index = 0  # The log matches the current leader's up to here.
        self._leader_commit = 0  # The current leader's commit index.
        self._latest_round = (0, 0)  # The highest (term, heartbeat round) that has arrived.
        # ((term, last included index), chunks received so far)
        self._incoming_snapshot: tuple[tuple[int, int], list[bytes]] = ((0, 0), [])

    def reset(self) -> None:
        """Forget the previous leader's match and commit indexes at the start of a new term."""
        self._match_index = self._leader_commit = 0

    def on_append_entries(
        self, source: NodeId, message: AppendEntries[CommandT], now: Nanos
    ) -> None:
        """Check log consistency, append the entries, advance the commit index, and reply."""
        raft = self._raft
        if not self._accept_leader(source, message, message.prev_log_index, now):
            return
        message = self._trim_compacted(message)
        disk_id = raft.identity.claimed_disk_id
        if not raft.log.has_entry(message.prev_log_index, message.prev_log_term):
            conflict_index = self._find_conflict_index(message.prev_log_index)
            raft.send(
                source,
                AppendRejected(
                    raft.term, message.prev_log_index, conflict_index, message.round, disk_id
                ),
            )
            return
        match_index = message.prev_log_index + len(message.entries)
        if message.entries:
            self.merge_entries(message.prev_log_index, message.entries)
        self._match_index = max(self._match_index, match_index)
        self._advance_commit(message.leader_commit)
        raft.send(source, AppendAccepted(raft.term, match_index, message.round, disk_id))

    def _accept_leader(
        self,
        source: NodeId,
        message: AppendEntries[CommandT] | InstallSnapshot,
        prev_index: int,
        now: Nanos,
    ) -> bool:
        """Accept `source` as the leader and return True, unless the message's term is stale.

        For a stale term, send a rejection for `prev_index` and return False.
        """
        raft = self._raft
        term = message.term
        if term < raft.term:
            raft.send(
                source, AppendRejected(raft.term, prev_index, 0, 0, raft.identity.claimed_disk_id)
            )
            return False
        if raft.is_new_leader(source, term):
            raft.become_follower(term, source, now)
        # Late copies of a dead leader's heartbeats must not postpone the election. The reply to one
        # is safe for a lease, because this node has had contact since a later round began.
        if (term, message.round) >= self._latest_round:
            self._latest_round = (term, message.round)
            raft.on_leader_contact(now)
        return True

    def _trim_compacted(self, message: AppendEntries[CommandT]) -> AppendEntries[CommandT]:
        """Return `message` without the entries that this node's snapshot already covers.

        Those entries are committed, so they are known to match.
        """
        log = self._raft.log
        overlap = log.snapshot_index - message.prev_log_index
        if overlap <= 0:
            return message
        rest = message.entries[overlap:]
        return AppendEntries(
            message.term,
            log.snapshot_index,
            log.snapshot_term,
            rest,
            message.leader_commit,
            message.round,
        )

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[CommandT], ...]) -> None:
        """Append and persist those `entries` that the log lacks, replacing any conflicting suffix.

        The first of `entries` belongs at index `prev_index + 1`.
        """
        raft = self._raft
        log = self._raft.log
        matching_count = 0
        if prev_index < log.last_index:
            for entry in entries:
                if not log.has_entry(prev_index + matching_count + 1, entry.term):
                    break
                matching_count += 1
        if matching_count == len(entries):
            return
        first_index = prev_index + matching_count + 1
        new_entries = entries[matching_count:]
        assert first_index > raft.commit_index, (
            f"{raft.node_id} would overwrite committed entry {first_index}"
        )
        log.replace_suffix(first_index, new_entries)
        raft.config_log.replace_suffix(first_index, new_entries)
        raft.persist_hard_state()  # The stored term must never be behind a stored entry.
        raft.effects.append(Persist(LogSuffix(first_index, new_entries)))

    def _find_conflict_index(self, prev_index: int) -> int:
        """Return the index from which the leader should retry after a mismatch at `prev_index`.

        It is the index after the end of the log, or the first uncommitted index of the conflicting
        term (Raft paper, end of 5.3).
        """
        log = self._raft.log
        if prev_index > log.last_index:
            return log.last_index + 1
        return max(log.first_index_of_term(prev_index), self._raft.commit_index + 1)

    def on_commit_notice(self, source: NodeId, message: CommitNotice, now: Nanos) -> None:
        """Advance the commit index if the notice is from the current leader."""
        if message.term == self._raft.term and self._raft.leader == source:
            self._advance_commit(message.commit_index)

    def _advance_commit(self, leader_commit: int) -> None:
        """Commit up to `leader_commit`, but only as far as the log matches the leader's."""
        self._leader_commit = max(self._leader_commit, leader_commit)
        self._raft.commit_index = max(
            self._raft.commit_index, min(self._leader_commit, self._match_index)
        )

    # --- snapshots

    def on_install_snapshot(self, source: NodeId, message: InstallSnapshot, now: Nanos) -> None:
        """Store a chunk of the leader's snapshot, and reply with the number received."""
        raft = self._raft
        if not self._accept_leader(source, message, message.last_included_index, now):
            return
        chunks_received = message.total_chunks  # Unless the snapshot is still needed.
        if message.last_included_index > raft.commit_index:
            chunks_received = self._store_chunk(message)
        disk_id = raft.identity.claimed_disk_id
        raft.send(
            source,
            InstallSnapshotReply(
                raft.term, message.last_included_index, chunks_received, message.round, disk_id
            ),
        )

    def _store_chunk(self, message: InstallSnapshot) -> int:
        """Store one chunk of the leader's snapshot, and return how many have arrived.

        The last chunk causes the snapshot to be installed. A chunk from a new leader discards the
        earlier chunks, because leaders may split a snapshot differently.
        """
        snapshot_id = (message.term, message.last_included_index)
        incoming_id, chunks = self._incoming_snapshot
        if incoming_id != snapshot_id:
            chunks = []
            self._raft.effects.append(ReportState("state", {"state": "snapshot"}))
        if message.chunk_index == len(chunks):
            chunks.append(message.chunk)
        self._incoming_snapshot = (snapshot_id, chunks)
        if len(chunks) == message.total_chunks:
            self._incoming_snapshot = ((0, 0), [])
            self.install_snapshot(
                message.last_included_index,
                message.last_included_term,
                message.config,
                tuple(chunks),
            )
        return len(chunks)

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        """Install and persist a complete snapshot from the leader.

        `chunks` is the serialized state, and `config` the membership, as of the entry with
        `last_index` and `last_term`. If the log contains that entry, the later entries are kept.
        """
        raft = self._raft
        log = self._raft.log
        if log.has_entry(last_index, last_term):
            log.compact(last_index)
            raft.config_log.compact(last_index)
        else:
            log.reset(last_index, last_term)
            raft.config_log.reset(config)
        self._match_index = max(self._match_index, last_index)
        raft.commit_index = last_index
        raft.pending_restore = chunks
        raft.persist_snapshot(chunks)
