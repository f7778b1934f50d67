"""Seeded bugs of Raft and its key-value store that need rare conditions.

Examples are duplicates that arrive seconds late, a client at a partitioned leader, snapshot
installation, and a cluster of even size. No bundled plan targets these bugs. They measure the
effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from bench.bugs.inject import INVARIANTS, patch_node, patch_state_machine, rare_bug
from bench.bugs.raft import patch_raft
from bench.bugs.raft_kv_store import patch_lease
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import WalRecord
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.kv_state_machine import (
    AppliedRequest,
    KvCommand,
    KvResult,
    KvStateMachine,
    Put,
)
from weaklink.systems.raft.kv_store import KvReplica
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendRejected,
    InstallSnapshot,
    InstallSnapshotReply,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    RequestVoteReply,
    SnapshotRecord,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.reads import LeaderLease, PendingReadIndex, ReadIndexQueue
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.raft.roles import CANDIDATE, RaftContext


class LeaseWithoutMargin(LeaderLease):
    """Lasts as long as the voters' leader stickiness, with no margin for clock drift."""

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        return bool(self.duration) and now < sent_at + self.duration * 11 // 10


class AssumesFastLinks(LeaderLease):
    """Assumes that a round trip takes at most 50 ms."""

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        return max(super().round_start_time(round_, now), now - 50 * MS) if self.duration else 0


class CountsStaleResponses(RaftNode[Any]):
    """Treats replies from an earlier term as replies from the current term."""

    def _on_follower_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> None:
        if message.term < self.term:
            message = replace(message, term=self.term)
        super()._on_follower_reply(source, message, now)


class MixesSnapshots(RaftFollower[Any]):
    """Does not check which snapshot a chunk belongs to."""

    def _store_chunk(self, message: InstallSnapshot) -> int:
        self._incoming_snapshot = (
            (message.term, message.last_included_index),
            self._incoming_snapshot[1] if message.chunk_index else [],
        )
        return super()._store_chunk(message)


class InstallsOldSnapshots(RaftFollower[Any]):
    """Installs a snapshot that is older than the follower's state."""

    def on_install_snapshot(self, source: NodeId, message: InstallSnapshot, now: Nanos) -> None:
        if (
            message.last_included_index <= self._raft.commit_index
            and message.term == self._raft.term
        ):
            self._store_chunk(message)
        super().on_install_snapshot(source, message, now)


class ReusesTokens(ReplicatedService):
    """Restarts read tokens from 1, so a reply to an earlier incarnation can match a new read."""

    def start(self, records: Any, now: Nanos) -> Any:
        self.last_read_token = -now
        return super().start(records, now)


class ReadJoinsRunningRound(ReadIndexQueue):
    """Adds a read to the confirmation round in progress, which began before the read arrived."""

    def enqueue(self, read: PendingReadIndex, position: int) -> bool:
        if self._in_flight:
            self._in_flight.append((self._in_flight[-1][0], read, position))
            return False
        return super().enqueue(read, position)


class RoundJoiningLeader(RaftLeader[Any]):
    """A leader that uses `ReadJoinsRunningRound`."""

    def __init__(self, raft: RaftContext[Any], now: Nanos) -> None:
        super().__init__(raft, now)
        self._reads = ReadJoinsRunningRound()


class EvictsClientSessions(KvStateMachine):
    """Keeps deduplication records only for the 32 clients that wrote most recently."""

    def apply(self, entry: RaftEntry[KvCommand], position: int) -> AppliedRequest | None:
        applied = super().apply(entry, position)
        window = self.dedup
        if entry.client in window.results:
            window.results[entry.client] = window.results.pop(entry.client)  # Move to the end.
        while len(window.results) > 32:
            oldest = next(iter(window.results))
            del window.results[oldest]
            window.evicted_seq.pop(oldest, None)
        return applied


class KeepsOwnMembers(RaftFollower[Any]):
    """Installs a snapshot's state but keeps the local membership (async-raft #133).

    The follower misses the membership changes that the snapshot covers.
    """

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        super().install_snapshot(
            last_index, last_term, self._raft.config_log.config_at(last_index), chunks
        )


class SharesDedupWindow(KvStateMachine):
    """Copies the values for a snapshot, but shares the live deduplication table.

    A write that is applied during the snapshot is recorded as executed, but its value is missing.
    """

    def snapshot(self) -> Iterator[bytes]:
        return (msgpack.encode(part) for part in (list(self.values.items()), self.dedup))


class TruncatesLogFirst(RaftNode[Any]):
    """Installs a snapshot in two writes: first the new start of the log, then the state.

    After a crash between the writes, the node treats its old state as the new one.
    """

    def persist_snapshot(self, chunks: tuple[bytes, ...]) -> None:
        super().persist_snapshot(self.snapshot_chunks)
        super().persist_snapshot(chunks)


class SkipsKnownIndices(RaftNode[Any]):
    """During recovery, treats a second entry for an index as a duplicate of the first.

    This restores entries that a later leader had overwritten.
    """

    def start(self, records: Sequence[WalRecord], now: Nanos) -> None:
        last = 0
        kept_records = []
        for record in records:
            if isinstance(record, SnapshotRecord):
                last = record.snapshot_index + len(record.entries)
            elif isinstance(record, LogSuffix):
                record = LogSuffix(last + 1, record.entries[last + 1 - record.first_index :])
                last += len(record.entries)
            kept_records.append(record)
        super().start(kept_records, now)


class CountsLearners(RaftLeader[Any]):
    """Counts learners toward the commit quorum."""

    def quorum_match_index(self) -> int:
        learners = [self.progress[n] for n in self.raft.config.learners if n in self.progress]
        replicas = [*self._voter_progress(), *learners]
        matches = sorted(self.raft.log.last_index if p is None else p.match_index for p in replicas)
        return matches[-self.quorum_size()]


class AlwaysCountsItself(RaftLeader[Any]):
    """Counts itself toward a majority while it is being removed (Raft dissertation, 4.2.2).

    This is harmless if the cluster had an odd size, because the other nodes in the quorum still
    intersect every majority.
    """

    def _voter_progress(self) -> list[FollowerProgress | None]:
        return [None, *(peer for peer in super()._voter_progress() if peer is not None)]


class KeepsOldMatchIndex(RaftFollower[Any]):
    """Keeps the index up to which its log matched the previous leader's, and commits up to it."""

    def reset(self) -> None:
        self._leader_commit = 0


class AcksByIndex(KvReplica):
    """Acknowledges a put when its index is applied, even if another entry has replaced it."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._puts_by_index: dict[int, tuple[str, int]] = {}

    def propose(self, client: str, seq: int, command: Any) -> int:
        index = super().propose(client, seq, command)
        if isinstance(command, Put):
            self._puts_by_index[index] = (client, seq)
        return index

    def _apply_entry(self, entry: RaftEntry[Any]) -> None:
        super()._apply_entry(entry)
        key = self._puts_by_index.pop(self.last_applied, None)
        if key is not None and key in self._pending_writes:
            source, write, _ = self._pending_writes.pop(key)
            self._send_reply(
                source, write.seq, AppliedRequest(self.applied_position, KvResult(None))
            )


class CountsPreVotes(RaftElection):
    """Matches vote replies by term only, so a candidate counts a late pre-vote as a vote."""

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        if self.raft.role == CANDIDATE and reply.term == self.raft.term:
            reply = replace(reply, pre_vote=False)
        super().on_request_vote_reply(source, reply, now)


class CachesTime(RaftLeader[Any]):
    """Checks the lease against the time of the last heartbeat or reply instead of the read.

    The lease therefore expires only at a heartbeat.
    """

    def _has_lease(self, now: Nanos) -> bool:
        return super()._has_lease(self._now)


VARIANTS: dict[str, SeededVariant] = {
    "read-joins-round": rare_bug(
        "a read is confirmed by a quorum round that began before the read arrived",
        patch_raft(leader_type=RoundJoiningLeader),
    ),
    "few-clients-known": rare_bug(
        "deduplication records are kept for only 32 clients",
        patch_state_machine(EvictsClientSessions),
    ),
    "lease-without-margin": rare_bug(
        "a leader's lease has no margin for clock drift",
        patch_lease(LeaseWithoutMargin),
    ),
    "lease-of-quick-links": rare_bug(
        "a leader's lease assumes that a round trip takes at most 50 ms",
        patch_lease(AssumesFastLinks),
    ),
    "old-answers-count": rare_bug(
        "a leader counts late replies from one of its earlier terms",
        patch_raft(CountsStaleResponses),
    ),
    "snapshots-mixed": rare_bug(
        "a snapshot is assembled from chunks of two different snapshots",
        patch_raft(follower_type=MixesSnapshots),
    ),
    "old-snapshot-taken": rare_bug(
        "a late duplicate of a snapshot overwrites newer state",
        patch_raft(follower_type=InstallsOldSnapshots),
    ),
    "same-tokens": rare_bug(
        "a restarted node accepts replies that were meant for its previous incarnation",
        patch_node(ReusesTokens),
    ),
    "snapshot-without-members": rare_bug(
        "a node keeps its old membership when it installs a snapshot",
        patch_raft(follower_type=KeepsOwnMembers),
    ),
    "snapshot-shares-window": rare_bug(
        "a write that is applied during a snapshot is lost when the snapshot is restored",
        patch_state_machine(SharesDedupWindow),
    ),
    "log-cut-before-snapshot": rare_bug(
        "a node truncates its log on disk before persisting a received snapshot",
        patch_raft(TruncatesLogFirst),
    ),
    "replaced-entries-return": rare_bug(
        "a restart restores entries that a later leader had overwritten",
        patch_raft(SkipsKnownIndices),
    ),
    "learners-count": rare_bug(
        "learners count toward the commit quorum",
        patch_raft(leader_type=CountsLearners),
    ),
    "removed-leader-counts": rare_bug(
        "a leader that is being removed still counts itself toward a majority",
        patch_raft(leader_type=AlwaysCountsItself),
    ),
    "match-outlives-term": rare_bug(
        "a follower commits an old leader's entries when a new leader commits their indices",
        patch_raft(follower_type=KeepsOldMatchIndex),
    ),
    "put-answered-by-index": rare_bug(
        "a put is acknowledged when its index is applied, even if another entry replaced it",
        patch_node(AcksByIndex),
    ),
    "trial-votes-count": rare_bug(
        "a candidate counts a late pre-vote as a vote",
        patch_raft(election_type=CountsPreVotes),
        caught_by=INVARIANTS,
    ),
    "lease-ends-at-heartbeat": rare_bug(
        "a leader notices that its lease has expired only at the next heartbeat",
        patch_raft(leader_type=CachesTime),
    ),
}
