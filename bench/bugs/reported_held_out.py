"""Seeded bugs from public reports about other systems: the held-out set.

They were chosen without knowledge of `weaklink fuzz`, whose effectiveness they measure. Each has a
witness in tests/data/reported_bugs/held_out: a plan that fails with the bug, and passes without.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from bench.bugs.inject import (
    INVARIANTS,
    liveness_bug,
    make_subclass,
    patch_node,
    patch_state_machine,
    rare_bug,
)
from bench.bugs.raft import patch_raft
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Message, Persist, Send
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.message import LogSyncReply, LogSyncRequest, TruncateRecord
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.kv_store import KvReplica
from weaklink.systems.raft.message import (
    AppendEntries,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    RequestVote,
    RequestVoteReply,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.roles import CANDIDATE
from weaklink.systems.zookeeper.message import AttachSession, SessionTxn, ZkResult
from weaklink.systems.zookeeper.server import ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import (
    SESSION_MOVED,
    AppliedWrite,
    ReplicatedSession,
    ZooKeeperStateMachine,
)

ABANDONED_SERVER = "abandoned"  # Stands for a server to which the client is no longer connected.

# --- Raft


class AdoptsSnapshotTerm(RaftFollower[Any]):
    """Sets its current term to the term of a received snapshot's last entry.

    Source: https://github.com/jgroups-extras/jgroups-raft/issues/23
    """

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        self._raft.term = last_term
        super().install_snapshot(last_index, last_term, config, chunks)


class TreatsCompactedAsConflict(RaftFollower[Any]):
    """Deletes its log if a request follows a compacted entry that is not known to be committed.

    The commit index that it consults is not persisted, so this happens only after a restart.

    Source: https://github.com/databendlabs/openraft/issues/511
    """

    _knows_commit_index = False

    def _advance_commit(self, leader_commit: int) -> None:
        super()._advance_commit(leader_commit)
        if self._match_index:
            self._knows_commit_index = True

    def _trim_compacted(self, message: AppendEntries[Any]) -> AppendEntries[Any]:
        raft = self._raft
        if self._knows_commit_index or raft.commit_index > raft.log.snapshot_index:
            return super()._trim_compacted(message)
        if message.prev_log_index < raft.log.snapshot_index:
            first_index = raft.log.snapshot_index + 1
            raft.log.replace_suffix(first_index, ())
            raft.config_log.replace_suffix(first_index, ())
            raft.effects.append(Persist(LogSuffix(first_index, ())))
        return super()._trim_compacted(message)


class CountsVotesOfEarlierTerms(RaftElection):
    """Counts a vote that was granted in one of its earlier elections.

    Source: https://github.com/ktoso/akka-raft/issues/46
    """

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        if not reply.pre_vote and reply.term < self.raft.term:
            reply = replace(reply, term=self.raft.term)
        super().on_request_vote_reply(source, reply, now)


class KeepsTruncatedConfig(RaftFollower[Any]):
    """Keeps using a configuration whose entry was truncated, until one has a higher index.

    Source: https://github.com/camunda/camunda/issues/57393
    """

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> None:
        config_log = self._raft.config_log
        configs = list(config_log.configs)
        super().merge_entries(prev_index, entries)
        if config_log.current.index <= configs[-1].index:
            config_log._configs = configs


class CountsDuplicateVotes(RaftElection):
    """Counts the replies that grant a vote, instead of the nodes that sent them.

    Source: https://github.com/xnnyygn/xraft/issues/27
    """

    _vote_count = 0

    def _start_election(self, now: Nanos, *, is_transfer: bool = False) -> None:
        self._vote_count = 1 if self.raft.node_id in self.raft.config.voters else 0
        super()._start_election(now, is_transfer=is_transfer)

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        if reply.granted and not reply.pre_vote and reply.term == self.raft.term:
            self._vote_count += 1
        super().on_request_vote_reply(source, reply, now)

    def _has_majority(self) -> bool:
        if self.raft.role == CANDIDATE:
            return self._vote_count >= self.raft.config.majority
        return super()._has_majority()


class GrantsPreVoteInOwnTerm(RaftElection):
    """Answers a pre-vote with its own term, and ignores the pre-vote messages of lower terms.

    Source: https://github.com/etcd-io/etcd/issues/8243
    """

    def on_request_vote(self, source: NodeId, request: RequestVote, now: Nanos) -> None:
        if not request.pre_vote or request.term >= self.raft.term:
            super().on_request_vote(source, request, now)

    def _decide_pre_vote(self, request: RequestVote, now: Nanos) -> RequestVoteReply:
        return replace(super()._decide_pre_vote(request, now), term=self.raft.term)

    def on_request_vote_reply(self, source: NodeId, reply: RequestVoteReply, now: Nanos) -> None:
        if reply.pre_vote and reply.granted:
            # The base class expects the next term, so only a voter of the same term counts.
            reply = replace(reply, term=reply.term + 1)
        super().on_request_vote_reply(source, reply, now)


class AdoptsLowerCommitIndex(RaftFollower[Any]):
    """Adopts the leader's commit index, even if its own is higher.

    Source: https://github.com/bakwc/PySyncObj/issues/166
    """

    def _advance_commit(self, leader_commit: int) -> None:
        super()._advance_commit(leader_commit)
        raft = self._raft
        raft.commit_index = max(raft.log.snapshot_index, min(raft.commit_index, leader_commit))


class ToleratesLowerCommitIndex(KvReplica):
    """A replica that uses `AdoptsLowerCommitIndex`, under which the base class would not return."""

    raft_type = make_subclass("PlantedRaft", (RaftNode,), follower_type=AdoptsLowerCommitIndex)

    def _process_ready(self) -> None:
        raft = self.raft
        commit_index = raft.commit_index
        last_applied = self.last_applied
        raft.commit_index = max(commit_index, last_applied)
        super()._process_ready()
        if raft.commit_index == last_applied:
            raft.commit_index = max(commit_index, raft.log.snapshot_index)


# --- ZooKeeper


class SkipsInterruptedDiff(ZooKeeperServer):
    """Records a leader's commit point as processed when it starts to synchronize with it.

    If it loses that leader before the entries arrive, it never applies them to its tree.

    Source: ZOOKEEPER-2355, https://github.com/apache/zookeeper/pull/112
    """

    _diff_indexes = range(0)
    _skipped_indexes = range(0)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        previous_leader = self.raft.leader
        effects = super().receive(source, message, now)
        if isinstance(message, AppendEntries) and self.raft.leader != previous_leader:
            self._diff_indexes = range(self.raft.log.last_index + 1, message.leader_commit + 1)
        return effects

    def on_leader_change(self) -> None:
        if self._diff_indexes:
            self._skipped_indexes = self._diff_indexes
        super().on_leader_change()

    def _apply_entry(self, entry: RaftEntry[Any]) -> None:
        if self.last_applied + 1 in self._skipped_indexes:
            entry = replace(entry, command=None)
        super()._apply_entry(entry)


class LateAttachTakesSession(ZooKeeperStateMachine):
    """Gives a session to a server whose request was overtaken, and rejects its later writes.

    The client's connection stays open, so the client has no reason to reconnect.

    Source: ZOOKEEPER-710 and ZOOKEEPER-2886, https://github.com/apache/zookeeper/pull/353
    """

    def _attach_session(
        self, session_id: str, session: ReplicatedSession, command: AttachSession
    ) -> ZkResult:
        if command.connection_id < session.connection_id and command.server != session.server:
            self._put_session(session_id, replace(session, server=ABANDONED_SERVER))
        return super()._attach_session(session_id, session, command)

    def _apply_txn(
        self, session_id: str, seq: int, txn: SessionTxn, zxid: int, time_ms: int
    ) -> AppliedWrite:
        session = self.sessions.get(session_id)
        if session is not None and session.server == ABANDONED_SERVER:
            return AppliedWrite(seq, zxid, SESSION_MOVED)
        return super()._apply_txn(session_id, seq, txn, zxid, time_ms)


class OmitsDiffFromLogCache(RaftNode[Any]):
    """Applies the entries with which it catches up, but as leader omits them when others catch up.

    No-ops take their place, because Raft cannot express a gap. A restart repairs the cache.

    Source: ZOOKEEPER-4925, https://github.com/apache/zookeeper/pull/2254
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._uncached_indexes: set[int] = set()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> None:
        previous_leader = self.leader
        first_missing = self.log.last_index + 1
        super().receive(source, message, now)
        if isinstance(message, AppendEntries) and self.leader != previous_leader:
            self._uncached_indexes.update(range(first_missing, message.leader_commit + 1))

    def send(self, to: NodeId, message: Message) -> None:
        if isinstance(message, AppendEntries):
            entries = tuple(
                replace(entry, command=None) if index in self._uncached_indexes else entry
                for index, entry in enumerate(message.entries, message.prev_log_index + 1)
            )
            message = replace(message, entries=entries)
        super().send(to, message)


# --- CRAQ


class TruncatesToCommitPoint(CraqNode):
    """Discards at a restart the entries after its stored commit point, which lags the chain's.

    Source: Kafka's KIP-101, "Alter Replication Protocol to use Leader Epoch rather than High
    Watermark for Truncation", scenario 1.
    """

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        effects = super().start(records, now)
        committed_seq = self.store.committed_seq
        if committed_seq == self.store.last_seq:
            return effects
        self.store.truncate(committed_seq)
        return [Persist(TruncateRecord(committed_seq)), *effects]


class JoinsAtLaggingCommitPoint(ReplicaCatchUp):
    """Requires a joining successor to reach only this node's commit point, which may lag.

    Source: https://issues.apache.org/jira/browse/KAFKA-7128
    """

    def on_log_sync_request(
        self, source: NodeId, request: LogSyncRequest, now: Nanos
    ) -> list[Effect]:
        effects: list[Effect] = []
        for effect in super().on_log_sync_request(source, request, now):
            if isinstance(effect, Send) and isinstance(effect.message, LogSyncReply):
                reply = replace(effect.message, last_seq=self.node.store.committed_seq)
                effect = Send(source, reply)
            effects.append(effect)
        return effects


RAFT_VARIANTS: dict[str, SeededVariant] = {
    "snapshot-sets-term": rare_bug(
        "a follower goes back to the term of a received snapshot",
        patch_raft(follower_type=AdoptsSnapshotTerm),
        INVARIANTS,
    ),
    "compacted-means-conflict": rare_bug(
        "a restarted follower deletes its log if a request precedes its snapshot",
        patch_raft(follower_type=TreatsCompactedAsConflict),
        "liveness",
    ),
    "vote-of-earlier-term": rare_bug(
        "a candidate counts votes from its earlier elections",
        patch_raft(election_type=CountsVotesOfEarlierTerms),
        INVARIANTS,
    ),
    "truncated-config-stays": rare_bug(
        "a node keeps a configuration whose entry was overwritten",
        patch_raft(follower_type=KeepsTruncatedConfig),
        INVARIANTS,
    ),
    "duplicate-vote-counts": rare_bug(
        "a candidate counts a duplicated vote twice",
        patch_raft(election_type=CountsDuplicateVotes),
        INVARIANTS,
    ),
    "pre-vote-in-own-term": liveness_bug(
        "nodes whose terms differ ignore each other's pre-votes",
        patch_raft(election_type=GrantsPreVoteInOwnTerm),
        caught_by="liveness",
    ),
    "commit-index-decreases": rare_bug(
        "a follower adopts a commit index that is lower than its own",
        patch_node(ToleratesLowerCommitIndex),
        INVARIANTS,
    ),
}

ZOOKEEPER_VARIANTS: dict[str, SeededVariant] = {
    "interrupted-diff-skipped": rare_bug(
        "a server that loses its leader while catching up skips the missing entries",
        patch_node(SkipsInterruptedDiff),
        INVARIANTS,
    ),
    "late-attach-takes-session": liveness_bug(
        "a late request to move a session makes all its writes fail",
        patch_state_machine(LateAttachTakesSession),
        caught_by="availability",
    ),
    "log-cache-has-gap": rare_bug(
        "a leader omits the entries with which it once caught up itself",
        patch_raft(OmitsDiffFromLogCache),
        INVARIANTS,
    ),
}

CRAQ_VARIANTS: dict[str, SeededVariant] = {
    "restart-truncates-to-commit": rare_bug(
        "a restarted node discards the entries after its stored commit point",
        patch_node(TruncatesToCommitPoint),
    ),
    "join-at-lagging-commit": rare_bug(
        "a joining node catches up only to its predecessor's commit point",
        patch_node(catch_up_type=JoinsAtLaggingCommitPoint),
        INVARIANTS,
    ),
}
