"""Seeded bugs of the kinds that implementers of these protocols have made: the blind set.

They were chosen without reading the invariants, the liveness rules or the plan generator of
`weaklink fuzz`, whose effectiveness they measure. Each has a witness in
tests/data/reported_bugs/blind: a plan that fails with the bug, and passes without.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from bench.bugs.craq import patch_manager
from bench.bugs.inject import INVARIANTS, liveness_bug, patch_node, rare_bug
from bench.bugs.raft import patch_raft
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, WalRecord
from weaklink.harness.interfaces.workload import SeededVariant
from weaklink.systems.craq.cluster_config import ChainConfig, ClusterLayout
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import TxnVote
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.two_phase_commit import TwoPhaseCommit
from weaklink.systems.craq.versioned_store import EpochEnds, VersionedStore
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.follower import RaftFollower
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    InstallSnapshotReply,
    TimeoutNow,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.progress import FollowerProgress
from weaklink.systems.raft.roles import FOLLOWER
from weaklink.systems.zookeeper.message import (
    CHILD_WATCH,
    ConnectRequest,
    WatchKey,
    WatchNotification,
)
from weaklink.systems.zookeeper.server import (
    ClientConnection,
    LeaderSessionTracker,
    ZooKeeperServer,
)

# --- Raft


class SkipsTermCheckForHeartbeat(RaftFollower[Any]):
    """Accepts a heartbeat if it has an entry at the previous index, whatever that entry's term.

    A deposed leader then commits its own entries in place of those that replaced them.
    """

    def on_append_entries(self, source: NodeId, message: AppendEntries[Any], now: Nanos) -> None:
        log = self._raft.log
        if not message.entries and log.snapshot_index <= message.prev_log_index <= log.last_index:
            message = replace(message, prev_log_term=log.term_at(message.prev_log_index))
        super().on_append_entries(source, message, now)


class ObeysOldTimeoutNow(RaftElection):
    """Starts an election on a TimeoutNow from any term.

    Voters take the election for a transfer, so they do not wait for the current leader's lease to
    expire. That leader then serves stale reads. Without leases, the election is only a disruption.
    """

    def on_timeout_now(self, source: NodeId, message: TimeoutNow, now: Nanos) -> None:
        if self.raft.role == FOLLOWER and self._can_campaign():
            self._start_election(now, is_transfer=True)


class KeepsProgressOfLostDisk(RaftLeader[Any]):
    """Keeps the match index of a follower that has lost its disk.

    It never sends the entries up to that index again, so the follower cannot catch up until the
    leader changes or compacts its log.
    """

    def _record_reply(
        self,
        source: NodeId,
        message: AppendAccepted | AppendRejected | InstallSnapshotReply,
        now: Nanos,
    ) -> FollowerProgress | None:
        progress = self.progress.get(source)
        if progress is not None and message.round > progress.acked_round:
            progress.disk_id = message.disk_id
        return super()._record_reply(source, message, now)


class RestartsWithSnapshotConfig(RaftNode[Any]):
    """Recovers its configuration from its snapshot, and ignores the changes in its log.

    A majority of that configuration need not overlap with a majority of the current one.
    """

    def start(self, records: Sequence[WalRecord], now: Nanos) -> None:
        super().start(records, now)
        self.config_log.replace_suffix(self.log.snapshot_index + 1, ())


class PersistsTermOnlyWithVote(RaftNode[Any]):
    """Persists a new term when it votes, but not when it merely learns of that term.

    After a restart, it lets a deposed leader overwrite entries that it has acknowledged.
    """

    def set_term(self, term: int, voted_for: NodeId | None) -> None:
        super().set_term(term, voted_for)
        if voted_for is None:
            self._is_hard_state_dirty = False


# --- CRAQ


class RecoversDirtyAsClean(CraqNode):
    """Treats every entry that it recovers from its disk as committed.

    It then serves versions that have not reached the tail.
    """

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        effects = super().start(records, now)
        self.store.commit(self.store.last_seq)
        return effects


class IgnoresOwnEpochEnd(VersionedStore):
    """Limits the common prefix of two logs by its log's end, instead of the common epoch's end.

    A former head that rejoins then keeps the entries that only it had received.
    """

    def common_prefix_length(self, epoch_ends: EpochEnds) -> int:
        for epoch, last_seq in reversed(epoch_ends):
            if epoch in self._epoch_ends:
                return min(last_seq, self.last_seq)
        return 0


class PromotesLoneJoiner(ChainManager):
    """Continues a chain with its joining node alone if all full members fail.

    The committed entries that this node has not copied yet are lost. Kafka calls this an unclean
    leader election.
    """

    def _largest_connected_subset(
        self, nodes: Sequence[NodeId], config: ChainConfig
    ) -> tuple[NodeId, ...]:
        return super()._largest_connected_subset(nodes, replace(config, joining=""))

    def _next_layout(
        self, chain_id: int, survivors: tuple[NodeId, ...], now: Nanos
    ) -> ClusterLayout | None:
        layout = super()._next_layout(chain_id, survivors, now)
        if layout is not None and survivors == (self.layout.chains[chain_id].joining,):
            return self.layout.with_new_epoch(chain_id, survivors, "")
        return layout


class SendsDecisionOnce(TwoPhaseCommit):
    """Ignores a vote for a finished transaction, instead of repeating the decision.

    A participant that has missed the decision keeps its keys locked forever.
    """

    def _on_vote(self, vote: TxnVote, now: Nanos) -> list[Effect]:
        if (vote.client, vote.id) not in self.node.store.open_txns:
            return []
        return super()._on_vote(vote, now)


# --- ZooKeeper


class RestoresChildWatchByMzxid(ZooKeeperServer):
    """Decides whether a moved session's child watch has fired by the znode's mzxid, not its pzxid.

    The client misses a change of the children, or is notified when only the data has changed.
    """

    def restore_watch(
        self, connection: ClientConnection, watch: WatchKey, last_seen_zxid: int
    ) -> None:
        kind, path = watch
        znode = self.machine.tree.znodes.get(path)
        if kind != CHILD_WATCH or znode is None:
            super().restore_watch(connection, watch, last_seen_zxid)
        elif znode.mzxid > last_seen_zxid:
            self.send_on_stream(connection, WatchNotification("child", path, self.applied_position))
        else:
            self.watches.add(connection.session, watch)


class ChecksExpiryBeforeLag(ZooKeeperServer):
    """Looks up a moving session before it checks that it has caught up with the client.

    This breaks the guarantee that a session expires only after its timeout:

    1. n3 is cut off from the leader, n1, for less than the session timeout.
    2. A client opens a session at n2. The entry is committed without n3.
    3. n2 crashes, and the client asks n3 to resume the session.
    4. n3 does not know the session, and answers "expired" instead of "behind".
    5. The client gives up the session, although it is open and its ephemeral znodes still exist.
    """

    def _rejection_reason(self, request: ConnectRequest) -> str | None:
        if request.session not in self.machine.sessions:
            return "expired"
        return super()._rejection_reason(request)


class TracksOnlyHeardSessions(LeaderSessionTracker):
    """Starts the timeout of a session only when it first hears from that session.

    If a client disappears around a change of leader, its session and ephemeral znodes stay forever.
    """

    def expire_sessions(self, now: Nanos) -> None:
        self._started_at = now
        super().expire_sessions(now)


RAFT_VARIANTS: dict[str, SeededVariant] = {
    "heartbeat-skips-term-check": rare_bug(
        "a follower accepts a heartbeat without comparing the previous entry's term",
        patch_raft(follower_type=SkipsTermCheckForHeartbeat),
        INVARIANTS,
    ),
    "old-timeout-now-obeyed": rare_bug(
        "a late request to take over starts an election during another leader's lease",
        patch_raft(election_type=ObeysOldTimeoutNow),
    ),
    "match-survives-lost-disk": liveness_bug(
        "a leader keeps the match index of a follower that has lost its disk",
        patch_raft(leader_type=KeepsProgressOfLostDisk),
        caught_by="liveness",
    ),
    "restart-ignores-logged-config": rare_bug(
        "a restarted node ignores the membership changes after its snapshot",
        patch_raft(RestartsWithSnapshotConfig),
        INVARIANTS,
    ),
    "term-persisted-only-with-vote": rare_bug(
        "a restarted node forgets a term in which it did not vote",
        patch_raft(PersistsTermOnlyWithVote),
        INVARIANTS,
    ),
}

CRAQ_VARIANTS: dict[str, SeededVariant] = {
    "restart-marks-all-clean": rare_bug(
        "a restarted node treats its whole log as committed",
        patch_node(RecoversDirtyAsClean),
        INVARIANTS,
    ),
    "prefix-ignores-epoch-end": rare_bug(
        "a rejoining node keeps entries of an old epoch that the chain never received",
        patch_node(store_type=IgnoresOwnEpochEnd),
        INVARIANTS,
    ),
    "lone-joiner-promoted": rare_bug(
        "the manager continues a chain with only a node that has not caught up",
        patch_manager(PromotesLoneJoiner),
        INVARIANTS,
    ),
    "decision-sent-once": liveness_bug(
        "a coordinator never repeats a lost decision, so a participant's keys stay locked",
        patch_node(two_phase_commit_type=SendsDecisionOnce),
        caught_by="liveness",
    ),
}

ZOOKEEPER_VARIANTS: dict[str, SeededVariant] = {
    "child-watch-by-mzxid": rare_bug(
        "a moved session's child watch is compared with the last change of data, not of children",
        patch_node(RestoresChildWatchByMzxid),
        "zookeeper",
    ),
    "lagging-server-says-expired": rare_bug(
        "a lagging server reports a session that it does not know yet as expired",
        patch_node(ChecksExpiryBeforeLag),
        INVARIANTS,
    ),
    "inherited-session-never-expires": liveness_bug(
        "a new leader never expires a session from which it has not heard",
        patch_node(session_tracker_type=TracksOnlyHeardSessions),
        caught_by="progress",
    ),
}
