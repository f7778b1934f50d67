"""Seeded bugs from public reports about other systems: the development set.

They were chosen without knowledge of `weaklink fuzz`, whose effectiveness they measure. Each has a
witness in tests/data/reported_bugs/development: a plan that fails with the bug, and passes without.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import INVARIANTS, liveness_bug, patch_node, rare_bug
from bench.bugs.raft import patch_raft
from bench.bugs.zookeeper import patch_client_link
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Message, Persist, PersistSnapshot
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.catch_up import ReplicaCatchUp
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import CatchUpReply, LeaseRequest
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.log import ConfigurationLog
from weaklink.systems.raft.message import (
    InstallSnapshotReply,
    LogSuffix,
    RaftConfiguration,
    RaftEntry,
    RequestVote,
    make_position,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.roles import RaftContext
from weaklink.systems.zookeeper.client import SessionLink
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    ExpiryRequest,
    StreamPayload,
    WatchNotification,
)
from weaklink.systems.zookeeper.server import LeaderSessionTracker, ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine

# --- Raft


class AwaitsSnapshotReplyForever(RaftLeader[Any]):
    """Sends a follower only heartbeats until it answers a snapshot chunk, which may be lost.

    Source: https://github.com/dgraph-io/dgraph/pull/2707
    """

    def __init__(self, raft: RaftContext[Any], now: Nanos) -> None:
        super().__init__(raft, now)
        self._paused: set[FollowerProgress] = set()

    def _send_snapshot_chunk(self, node: NodeId, progress: FollowerProgress) -> None:
        if progress in self._paused:
            self._send_append_entries(node, progress, with_entries=False)
        else:
            self._paused.add(progress)
            super()._send_snapshot_chunk(node, progress)

    def _on_install_snapshot_reply(
        self, source: NodeId, progress: FollowerProgress, message: InstallSnapshotReply
    ) -> None:
        self._paused.discard(progress)
        super()._on_install_snapshot_reply(source, progress, message)


class ClearsVoteOnMismatch(RaftFollower[Any]):
    """Clears its vote when an AppendEntries does not match its log, as if the term were new.

    Source: https://github.com/microsoft/CCF/pull/8094
    """

    def _find_conflict_index(self, prev_index: int) -> int:
        self._raft.voted_for = None
        return super()._find_conflict_index(prev_index)


class KeepsConflictAtSnapshot(RaftFollower[Any]):
    """Keeps a log that reaches a received snapshot's last index, even if the terms there differ.

    Source: https://github.com/hashicorp/raft/issues/697
    """

    def install_snapshot(
        self, last_index: int, last_term: int, config: RaftConfiguration, chunks: tuple[bytes, ...]
    ) -> None:
        log = self._raft.log
        if last_index <= log.last_index:
            last_term = log.term_at(last_index)
        super().install_snapshot(last_index, last_term, config, chunks)


class LearnerNeverVotes(RaftElection):
    """Denies votes while its own log lists it as a learner, although it may have been promoted.

    Source: https://github.com/tikv/raft-rs/issues/57
    """

    def _can_vote_for(self, request: RequestVote) -> bool:
        is_learner = self.raft.node_id in self.raft.config.learners
        return not is_learner and super()._can_vote_for(request)


class TruncatesWithoutConflict(RaftFollower[Any]):
    """Truncates its log where a request's entries begin, even if it already has those entries.

    Unlike the original, it skips the entries that it has applied.

    Source: https://github.com/hashicorp/raft/pull/113
    """

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> None:
        raft = self._raft
        kept_index = max(prev_index, raft.commit_index)
        if prev_index + len(entries) > kept_index:
            raft.log.replace_suffix(kept_index + 1, ())
            self._match_index = min(self._match_index, kept_index)
        super().merge_entries(prev_index, entries)


class PinnedConfigurationLog(ConfigurationLog):
    """Cannot revert the configurations up to `pinned_index`; see `SnapshotsLatestConfig`."""

    pinned_index = 0

    def compact(self, index: int) -> None:
        super().compact(index)
        self.pinned_index = self.current.index

    def reset(self, config: RaftConfiguration) -> None:
        super().reset(config)
        self.pinned_index = 0

    def replace_suffix(self, first_index: int, entries: Iterable[RaftEntry[Any]]) -> None:
        assert first_index > self.pinned_index, "the previous configuration is not available"
        super().replace_suffix(first_index, entries)


class SnapshotsLatestConfig(RaftNode[Any]):
    """Cannot revert a configuration that was uncommitted when the node took a snapshot.

    The original stored that configuration in the snapshot, and failed an assertion in the rollback.
    This variant models only the failed rollback, and only until the node restarts.

    Source: https://github.com/canonical/raft/issues/250
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.config_log = PinnedConfigurationLog(self.config.voters)


# --- ZooKeeper


class PersistsAfterSynchronization(RaftFollower[Any]):
    """Acknowledges a new leader's entries from memory, until it learns that it is up to date.

    The first commit of the leader's term stands for ZooKeeper's UPTODATE message.

    Source: ZOOKEEPER-3911, https://github.com/apache/zookeeper/pull/1445
    """

    _first_unsaved: int | None = None

    def merge_entries(self, prev_index: int, entries: tuple[RaftEntry[Any], ...]) -> None:
        effects = self._raft.effects
        effect_count = len(effects)
        super().merge_entries(prev_index, entries)
        if len(effects) == effect_count:
            return
        if self._first_unsaved is not None:
            effects.pop()
        elif not self._is_up_to_date():
            write = effects.pop()
            assert isinstance(write, Persist) and isinstance(write.record, LogSuffix)
            self._first_unsaved = write.record.first_index

    def _advance_commit(self, leader_commit: int) -> None:
        super()._advance_commit(leader_commit)
        if self._is_up_to_date():
            self._save_entries()

    def reset(self) -> None:
        self._save_entries()
        super().reset()

    def _is_up_to_date(self) -> bool:
        raft = self._raft
        return raft.log.term_at(raft.commit_index) == raft.term

    def _save_entries(self) -> None:
        if self._first_unsaved is None:
            return
        log = self._raft.log
        if self._first_unsaved <= log.snapshot_index:
            self._raft.persist_snapshot(self._raft.snapshot_chunks)
        else:
            entries = log.entries_after(self._first_unsaved - 1, len(log.entries))
            self._raft.effects.append(Persist(LogSuffix(self._first_unsaved, entries)))
        self._first_unsaved = None


class SnapshotsWhenElected(ZooKeeperServer):
    """Writes a snapshot of its whole log when it is elected, before a majority has that log.

    Source: https://issues.apache.org/jira/browse/ZOOKEEPER-1549
    """

    def on_leader_change(self) -> None:
        log = self.raft.log
        if self.raft.is_active_leader:
            last_inherited = log.first_index_of_term(log.last_index) - 1
            if last_inherited > self.last_applied:
                self._write_snapshot(last_inherited)
        super().on_leader_change()

    def _write_snapshot(self, last_index: int) -> None:
        raft = self.raft
        machine = ZooKeeperStateMachine(self.machine.tree.max_bytes, self.machine.limits)
        machine.restore(self.machine.snapshot())
        for index in range(self.last_applied + 1, last_index + 1):
            entry = raft.log.entry_at(index)
            if entry.command is not None:
                machine.apply(entry, make_position(entry.term, index))
        record = replace(
            raft._make_snapshot_record(raft.snapshot_chunks),
            snapshot_index=last_index,
            snapshot_term=raft.log.term_at(last_index),
            chunks=tuple(machine.snapshot()),
            entries=raft.log.entries_after(last_index, len(raft.log.entries)),
            config=raft.config_log.config_at(last_index),
        )
        raft.effects.append(PersistSnapshot(record))


class AdoptsZxidOfWatchEvent(SessionLink):
    """Reconnects with the zxid of its last message, which ZooKeeper sets to -1 in a watch event.

    Source: https://github.com/bonifaido/rust-zookeeper/issues/50
    """

    _has_lost_zxid = False

    def _on_payload(self, payload: StreamPayload, now: Nanos) -> None:
        self._has_lost_zxid = isinstance(payload, WatchNotification)
        super()._on_payload(payload, now)

    def _send_to_server(self, message: Message) -> None:
        if isinstance(message, ConnectRequest) and self._has_lost_zxid:
            message = replace(message, last_seen_zxid=-1, min_zxid=-1)
        super()._send_to_server(message)


class KeepsDeadlinesAfterStall(LeaderSessionTracker):
    """Lets sessions time out while the leader is stalled; see `ForwardsStaleExpiries`."""

    def reset_deadlines(self, now: Nanos) -> None:
        pass


class ForwardsStaleExpiries(ZooKeeperServer):
    """Asks its successor to expire the sessions that timed out while it believed that it led.

    Source: https://github.com/etcd-io/etcd/issues/15247
    """

    session_tracker_type = KeepsDeadlinesAfterStall

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._timed_out: list[str] = []

    def on_leader_change(self) -> None:
        tracker = self.session_tracker
        if tracker is not None:
            for session_id, session in self.machine.sessions.items():
                silence = self.now - tracker._last_heard_at.get(session_id, tracker._started_at)
                if session_id in tracker._expiring or silence > session.timeout_ms * MS:
                    self._timed_out.append(session_id)
        super().on_leader_change()
        leader = self.raft.leader
        if leader is None:
            return
        if leader != self.node_id:
            for session_id in self._timed_out:
                self.send(leader, ExpiryRequest(session_id))
        self._timed_out = []


# --- CRAQ


class AcceptsReportOfLostDisk(ChainManager):
    """Finishes a join on a report that the node sent before it restarted with an empty disk.

    As in Kafka, a replica that is not yet in sync may register again with a new disk.

    Source: KAFKA-14139 and KIP-903, https://github.com/apache/kafka/pull/13408
    """

    def _on_lease_request(self, node: NodeId, request: LeaseRequest, now: Nanos) -> list[Effect]:
        layout = self.layout
        is_joining = any(config.joining == node for config in layout.chains)
        if not is_joining or layout.accepts_disk(node, request.disk_id):
            return super()._on_lease_request(node, request, now)
        if request.epoch:
            return self._maybe_finish_join(node, request, now)
        layout = replace(layout, version=layout.version + 1)
        return self.publish_layout(layout.with_disks({node: request.disk_id}), now)


class CommitsBeforeTruncating(ReplicaCatchUp):
    """Adopts the commit point in a catch-up reply before it discards its divergent entries.

    Kafka exposed those entries to readers. Here, the node asserts that it keeps committed entries.

    Source: KAFKA-14704, https://github.com/apache/kafka/pull/13230
    """

    def on_catch_up_reply(self, source: NodeId, reply: CatchUpReply, now: Nanos) -> list[Effect]:
        store = self.node.store
        if self._needs_state_transfer and reply.request_id == self.request_id:
            store.commit(min(reply.committed_seq, store.last_seq))
        return super().on_catch_up_reply(source, reply, now)


RAFT_VARIANTS: dict[str, SeededVariant] = {
    "snapshot-never-resent": liveness_bug(
        "a leader never resends a lost snapshot chunk",
        patch_raft(leader_type=AwaitsSnapshotReplyForever),
        caught_by="liveness",
    ),
    "mismatch-clears-vote": rare_bug(
        "a follower forgets its vote when it rejects entries",
        patch_raft(follower_type=ClearsVoteOnMismatch),
        INVARIANTS,
    ),
    "snapshot-keeps-conflict": rare_bug(
        "a follower keeps a log that conflicts with a received snapshot",
        patch_raft(follower_type=KeepsConflictAtSnapshot),
        INVARIANTS,
    ),
    "learner-denies-votes": liveness_bug(
        "a learner that has missed its promotion denies all votes",
        patch_raft(election_type=LearnerNeverVotes),
        caught_by="liveness",
    ),
    "truncate-without-conflict": rare_bug(
        "a follower that receives entries again discards the later ones",
        patch_raft(follower_type=TruncatesWithoutConflict),
        INVARIANTS,
    ),
    "snapshot-uncommitted-config": rare_bug(
        "a snapshot stores an uncommitted configuration, which cannot be reverted",
        patch_raft(SnapshotsLatestConfig),
        INVARIANTS,
    ),
}

ZOOKEEPER_VARIANTS: dict[str, SeededVariant] = {
    "diff-acked-from-memory": rare_bug(
        "a follower persists a new leader's entries only after it is up to date",
        patch_raft(follower_type=PersistsAfterSynchronization),
        INVARIANTS,
    ),
    "dirty-snapshot": rare_bug(
        "a new leader writes a snapshot that includes uncommitted entries",
        patch_node(SnapshotsWhenElected),
        INVARIANTS,
    ),
    "watch-event-resets-zxid": rare_bug(
        "a client that reconnects after a watch event claims to have seen nothing",
        patch_client_link(AdoptsZxidOfWatchEvent),
        "zookeeper",
    ),
    "old-leader-expires-sessions": rare_bug(
        "a deposed leader has its successor expire live sessions",
        patch_node(ForwardsStaleExpiries),
        "zookeeper",
    ),
}

CRAQ_VARIANTS: dict[str, SeededVariant] = {
    "join-report-of-lost-disk": rare_bug(
        "a late report makes a node a full member after it has lost its disk",
        patch_manager(AcceptsReportOfLostDisk),
        INVARIANTS,
    ),
    "commit-before-truncate": rare_bug(
        "a returning node commits its divergent entries before it truncates them",
        patch_node(catch_up_type=CommitsBeforeTruncating),
        INVARIANTS,
    ),
}
