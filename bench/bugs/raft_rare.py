"""Bugs of the replicated log and its store that take a rare situation: copies that come seconds
late, a client at a leader that was cut off, a snapshot that is loaded, a cluster of even size.
No plan was made for them: `weaklink fuzz` is to find them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from bench.bugs.inject import INVARIANTS, patch_node, patch_state_machine, rare_bug
from bench.bugs.raft import patch_raft
from bench.bugs.raft_kv_store import patch_lease
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import WalRecord
from weaklink.harness.contracts.workload import SeededVariant
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.kv_state_machine import (
    AppliedRequest,
    KvCommand,
    KvResult,
    KvStateMachine,
    Put,
)
from weaklink.systems.raft.kv_store import KvReplica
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
from weaklink.systems.raft.raft import (
    CANDIDATE,
    FollowerProgress,
    LeaderLease,
    PendingReadIndex,
    RaftElection,
    RaftFollower,
    RaftLeader,
    RaftNode,
    ReadIndexQueue,
)
from weaklink.systems.raft.replicated_service import ReplicatedService


class LeaseWithoutMargin(LeaderLease):
    """Is as long as voters wait, as if all clocks went at one speed."""

    def is_valid(self, sent_at: Nanos, now: Nanos) -> bool:
        return bool(self.duration) and now < sent_at + self.duration * 11 // 10


class AssumesFastLinks(LeaderLease):
    """Takes it that what is answered was sent no more than 50 ms ago."""

    def round_start_time(self, round_: int, now: Nanos) -> Nanos:
        return max(super().round_start_time(round_, now), now - 50 * MS) if self.duration else 0


class CountsStaleResponses(RaftNode[Any]):
    """Takes an answer from an earlier term that it led for one from this."""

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
    """Does not ask which snapshot a part is of."""

    def _store_chunk(self, message: InstallSnapshot) -> int:
        self._incoming_snapshot = (
            (message.term, message.last_included_index),
            self._incoming_snapshot[1],
        )
        return super()._store_chunk(message)


class InstallsOldSnapshots(RaftFollower[Any]):
    """Installs a snapshot though its own state is newer."""

    def on_install_snapshot(self, source: NodeId, message: InstallSnapshot, now: Nanos) -> None:
        if (
            message.last_included_index <= self._raft.commit_index
            and message.term == self._raft.term
        ):
            self._store_chunk(message)
        super().on_install_snapshot(source, message, now)


class ReusesTokens(ReplicatedService):
    """Numbers its questions from 1 at each start: an answer to its last life may pass for one to
    this."""

    def start(self, records: Any, now: Nanos) -> Any:
        self._read_token = -now
        return super().start(records, now)


class ReadJoinsRunningRound(ReadIndexQueue):
    """Lets a read join the round that is under way, which may have begun before it came."""

    def enqueue(self, read: PendingReadIndex, position: int) -> bool:
        if self._in_flight:
            self._in_flight.append((self._in_flight[-1][0], read, position))
            return False
        return super().enqueue(read, position)


class RoundJoiningLeader(RaftLeader[Any]):
    """The leader to JoinsRound."""

    def __init__(self, raft: RaftNode[Any], now: Nanos) -> None:
        super().__init__(raft, now)
        self._reads = ReadJoinsRunningRound()


class EvictsClientSessions(KvStateMachine):
    """Remembers what it did for the 32 clients that wrote last, and for nobody else."""

    def apply(self, entry: RaftEntry[KvCommand], position: int) -> AppliedRequest | None:
        applied = super().apply(entry, position)
        window = self.dedup
        if entry.client in window.results:
            window.results[entry.client] = window.results.pop(entry.client)  # the last one
        while len(window.results) > 32:
            oldest = next(iter(window.results))
            del window.results[oldest]
            window.evicted_seq.pop(oldest, None)
        return applied


class KeepsOwnMembers(RaftFollower[Any]):
    """Installs a snapshot's state, but takes the members from its own log (async-raft #133). It
    misses the changes that the snapshot stands for."""

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        super().install_snapshot(
            last_index, last_term, self._raft.config_log.config_at(last_index), chunks
        )


class SharesDedupWindow(KvStateMachine):
    """Copies the values for a snapshot, but not the window. A write that is applied while the
    snapshot is made counts as done in it, though its value is missing."""

    def snapshot(self) -> Iterator[bytes]:
        return (msgpack.encode(part) for part in (list(self.values.items()), self.dedup))


class TruncatesLogFirst(RaftNode[Any]):
    """Installs a snapshot in two writes: the log's new beginning, then the state. After a crash
    between them it has the old state and takes it for the new one."""

    def persist_snapshot(self, chunks: tuple[bytes, ...]) -> None:
        super().persist_snapshot(self.snapshot_chunks)
        super().persist_snapshot(chunks)


class SkipsKnownIndices(RaftNode[Any]):
    """Reads its log from disk, and takes a second entry for an index to be a copy of the first.
    Entries that a later leader had replaced come back."""

    def start(self, records: Sequence[WalRecord], now: Nanos) -> None:
        last, kept_records = 0, []
        for record in records:
            if isinstance(record, SnapshotRecord):
                last = record.snapshot_index + len(record.entries)
            elif isinstance(record, LogSuffix):
                record = LogSuffix(last + 1, record.entries[last + 1 - record.first_index :])
                last += len(record.entries)
            kept_records.append(record)
        super().start(kept_records, now)


class CountsLearners(RaftLeader[Any]):
    """Commits what enough members hold, whether they vote or not."""

    def quorum_match_index(self) -> int:
        learners = [self.progress[n] for n in self.raft.config.learners if n in self.progress]
        replicas = [*self._voter_progress(), *learners]
        matches = sorted(self.raft.log.last_index if p is None else p.match_index for p in replicas)
        return matches[-self.quorum_size()]


class AlwaysCountsItself(RaftLeader[Any]):
    """Counts itself toward a majority while it is being removed (thesis, 4.2.2). That does no harm
    where the cluster was of odd size: the others that it needs still meet every majority."""

    def _voter_progress(self) -> list[FollowerProgress | None]:
        return [None, *(peer for peer in super()._voter_progress() if peer is not None)]


class KeepsOldMatchIndex(RaftFollower[Any]):
    """Remembers in a new term how far its log equalled the last leader's, and commits that far."""

    def reset(self) -> None:
        self._leader_commit = 0


class AcksByIndex(KvReplica):
    """Acknowledges a put, which has no result to wait for, once the index that it was proposed at
    is applied. Another leader's entry may be there by then."""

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
    """Tells answers apart by their term alone: a trial vote that comes when the node already
    stands counts as a vote."""

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        if self.raft.role == CANDIDATE and reply.term == self.raft.term:
            reply = replace(reply, pre_vote=False)
        super().on_request_vote_reply(source, reply, now)


class CachesTime(RaftLeader[Any]):
    """Checks its lease against the time of the last heartbeat or answer, not that of the read. So
    the lease ends only at a heartbeat."""

    def _has_lease(self, now: Nanos) -> bool:
        return super()._has_lease(self._now)


VARIANTS: dict[str, SeededVariant] = {
    "read-joins-round": rare_bug(
        "a read is confirmed by a round that began before it came",
        patch_raft(leader_type=RoundJoiningLeader),
    ),
    "few-clients-known": rare_bug(
        "what was done is remembered for 32 clients only", patch_state_machine(EvictsClientSessions)
    ),
    "lease-without-margin": rare_bug(
        "a leader's lease is as long as voters wait, as if all clocks went at one speed",
        patch_lease(LeaseWithoutMargin),
    ),
    "lease-of-quick-links": rare_bug(
        "a leader's lease counts from 50 ms before the answers came, whenever it asked",
        patch_lease(AssumesFastLinks),
    ),
    "old-answers-count": rare_bug(
        "a leader counts late answers from a term that it led before",
        patch_raft(CountsStaleResponses),
    ),
    "snapshots-mixed": rare_bug(
        "a snapshot is put together from parts of two", patch_raft(follower_type=MixesSnapshots)
    ),
    "old-snapshot-taken": rare_bug(
        "a late copy of a snapshot takes the place of a newer state",
        patch_raft(follower_type=InstallsOldSnapshots),
    ),
    "same-tokens": rare_bug(
        "a node that was started again takes answers to its last life for new ones",
        patch_node(ReusesTokens),
    ),
    "snapshot-without-members": rare_bug(
        "a node that is sent a snapshot keeps the members that it knew",
        patch_raft(follower_type=KeepsOwnMembers),
    ),
    "snapshot-shares-window": rare_bug(
        "a write that is applied while a snapshot is made is lost when that is loaded",
        patch_state_machine(SharesDedupWindow),
    ),
    "log-cut-before-snapshot": rare_bug(
        "a node that is sent a snapshot cuts its log on disk before it writes the snapshot",
        patch_raft(TruncatesLogFirst),
    ),
    "replaced-entries-return": rare_bug(
        "a restart brings back entries that a later leader had replaced",
        patch_raft(SkipsKnownIndices),
    ),
    "learners-count": rare_bug(
        "a member that does not vote yet counts toward a commit",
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
        "a put is acknowledged when its index is applied, whichever entry is there",
        patch_node(AcksByIndex),
    ),
    "trial-votes-count": rare_bug(
        "a candidate counts a late trial vote as a vote",
        patch_raft(election_type=CountsPreVotes),
        caught_by=INVARIANTS,
    ),
    "lease-ends-at-heartbeat": rare_bug(
        "a leader notices only at a heartbeat that its lease has ended",
        patch_raft(leader_type=CachesTime),
    ),
}
