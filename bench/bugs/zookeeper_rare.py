"""Seeded bugs of the ZooKeeper-like service that need rare conditions.

No bundled plan targets them. They measure the effectiveness of `weaklink fuzz`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from bench.bugs.inject import patch_node, patch_state_machine, rare_bug
from bench.bugs.raft import patch_raft
from bench.bugs.raft_rare import ReusesTokens
from bench.bugs.zookeeper import patch_client_link
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import fail
from weaklink.harness.interfaces.state_machine import Message
from weaklink.harness.interfaces.workload import SeededVariant, copy_with
from weaklink.systems.raft.election import RaftElection
from weaklink.systems.raft.leader import RaftLeader
from weaklink.systems.raft.message import position_to_index
from weaklink.systems.zookeeper.client import SessionLink, ZkSessionClient
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    ForwardedWrite,
    SessionPing,
    SessionTxn,
    TouchSessions,
    WatchNotification,
)
from weaklink.systems.zookeeper.server import LeaderSessionTracker, ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import (
    AppliedWrite,
    ReplicatedSession,
    ZooKeeperStateMachine,
    _encode_snapshot_chunks,
)


class AcceptsSessionWhileBehind(ZooKeeperServer):
    """Accepts a session while up to ten entries behind the state that its client has seen."""

    def _rejection_reason(self, request: ConnectRequest) -> str | None:
        reason = super()._rejection_reason(request)
        lag = position_to_index(max(request.last_seen_zxid, request.min_zxid)) - position_to_index(
            self.applied_position
        )
        return None if reason == "behind" and lag <= 10 else reason


class AppliesLateDuplicates(ZooKeeperStateMachine):
    """Applies a duplicate of a write that is older than the session's latest write."""

    def _apply_txn(
        self, session_id: str, seq: int, txn: SessionTxn, zxid: int, time_ms: int
    ) -> AppliedWrite:
        session = self.sessions.get(session_id)
        if (
            session is not None
            and seq < session.last_write_seq
            and txn.connection_id == session.connection_id
        ):
            return AppliedWrite(seq, zxid, self.apply_write(txn.op, zxid, time_ms, session_id))
        return super()._apply_txn(session_id, seq, txn, zxid, time_ms)


class ProposesDuplicates(LeaderSessionTracker):
    """Proposes duplicates of any write other than the session's latest."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        attach, last_seq = self._last_proposed.get(write.session, (0, 0))
        if attach == write.connection_id and write.seq < last_seq:
            txn = SessionTxn(write.connection_id, write.prev_write_seq, write.op)
            self._propose(write.session, write.seq, txn)
        else:
            super().propose_write(write, now)


def allow_late_duplicates(system: Any) -> Any:
    """Return a copy of `system` that proposes and applies late duplicates of writes."""
    return patch_state_machine(AppliesLateDuplicates)(
        patch_node(session_tracker_type=ProposesDuplicates)(system)
    )


class KeepsOneResult(ZooKeeperStateMachine):
    """Keeps only a session's latest result, so a retry of an earlier write appears to fail."""

    def _put_session(self, session_id: str, session: ReplicatedSession | None) -> None:
        if session is not None:
            fields = (
                session.timeout_ms,
                session.server,
                session.connection_id,
                session.last_write_seq,
            )
            session = ReplicatedSession(*fields, session.recent_writes[-1:])
        super()._put_session(session_id, session)


class HalfElects(RaftElection):
    """Wins an election with the votes of only half of the voters."""

    def _has_majority(self) -> bool:
        return 2 * len(self._votes & self.raft.config.voters.keys()) >= len(self.raft.config.voters)


class HalfCommits(RaftLeader[Any]):
    """Commits entries that only half of the voters have."""

    def quorum_size(self) -> int:
        return (len(self.raft.config.voters) + 1) // 2


class StaysAttached(ZooKeeperServer):
    """Keeps sessions connected when a snapshot replaces the server's state."""

    def on_snapshot_restored(self) -> None:
        return


class FuzzySnapshot(ZooKeeperStateMachine):
    """Serializes the tree without copying it first.

    A write that is applied during the snapshot is included in it, and is applied again after the
    snapshot is restored.
    """

    def snapshot(self) -> Iterator[bytes]:
        owned = {name: tuple(paths) for name, paths in self.tree.ephemerals.items() if paths}
        return _encode_snapshot_chunks(self.tree.znodes, owned, dict(self.sessions), self.limits)


class KeepsOldChildren(ZooKeeperStateMachine):
    """Does not clear the child lists when it restores a snapshot.

    A running server then still lists the znodes that were deleted while it was behind.
    """

    def restore(self, chunks: Iterable[bytes]) -> None:
        old_children = self.tree.children
        super().restore(chunks)
        for parent, names in old_children.items():
            self.tree.children.setdefault(parent, {}).update(names)


class KeepsOldHeartbeatTimes(ZooKeeperServer):
    """Keeps the sessions' last heartbeat times after losing leadership.

    If the server is elected again, it treats the sessions as silent in between.
    """

    _saved_heartbeat_times: dict[str, Nanos] | None = None

    def on_caught_up(self) -> None:
        was_leading = self.session_tracker is not None
        super().on_caught_up()
        if self.session_tracker is not None and not was_leading:
            self._saved_heartbeat_times = self.session_tracker._last_heard_at = (
                self._saved_heartbeat_times or {}
            ) | self.session_tracker._last_heard_at


class ExpiredMeansFailed(ZkSessionClient):
    """Reports the pending writes of an expired session as failed, although they may have run."""

    def on_request_lost(self, link: SessionLink, token: int, seq: int, error_code: str) -> None:
        if error_code != "session-expired" or not seq:
            super().on_request_lost(link, token, seq, error_code)
            return
        op = self._pending_ops[token].op
        self._complete(token, fail(op, ["refused", error_code], session=link.session, seq=seq))


class RepeatsReads(SessionLink):
    """Resends all pending reads to the next server, where they may see later writes."""

    def _fail_unretryable_reads(self) -> None:
        return


class TrustsFirstEvent(SessionLink):
    """Assumes after one watch event that it has received all events with that zxid."""

    def _on_watch_notification(self, event: WatchNotification) -> None:
        super()._on_watch_notification(event)
        self.last_seen_zxid = max(self.last_seen_zxid, event.zxid)


class ReportsOnlyPings(ZooKeeperServer):
    """As a follower, reports only the sessions that have pinged. A busy client never pings."""

    _pinged: frozenset[str] = frozenset()

    def _on_ping(self, source: NodeId, ping: SessionPing) -> None:
        self._pinged |= {ping.session}
        super()._on_ping(source, ping)

    def send(self, to: NodeId, message: Message) -> None:
        if isinstance(message, TouchSessions):
            sessions = tuple(session for session in message.sessions if session in self._pinged)
            message = TouchSessions(sessions, message.sent_at)
            self._pinged = frozenset()
        super().send(to, message)


VARIANTS: dict[str, SeededVariant] = {
    "half-is-enough": rare_bug(
        "half of the servers count as a majority",
        patch_raft(election_type=HalfElects, leader_type=HalfCommits),
        caught_by="zookeeper",
    ),
    "sync-tokens-again": rare_bug(
        "a restarted server accepts replies that were meant for its previous incarnation",
        patch_node(ReusesTokens),
        caught_by="zookeeper",
    ),
    "stays-after-snapshot": rare_bug(
        "sessions stay connected while a snapshot replaces the server's state, and miss changes",
        patch_node(StaysAttached),
        caught_by="zookeeper",
    ),
    "nearly-there": rare_bug(
        "a server accepts a session while slightly behind the state that its client has seen",
        patch_node(AcceptsSessionWhileBehind),
        caught_by="zookeeper",
    ),
    "write-copied-late": rare_bug(
        "a late duplicate of a write is applied again after newer writes of its session",
        allow_late_duplicates,
        caught_by="zookeeper",
    ),
    "one-answer-kept": rare_bug(
        "a retry of any write but the session's latest is reported as failed",
        patch_state_machine(KeepsOneResult),
        caught_by="zookeeper",
    ),
    "fuzzy-snapshot": rare_bug(
        "a write that is applied during a snapshot is included in it, and later applied again",
        patch_state_machine(FuzzySnapshot),
        caught_by="zookeeper",
    ),
    "children-survive-snapshot": rare_bug(
        "a running server still lists deleted children after installing a snapshot",
        patch_state_machine(KeepsOldChildren),
        caught_by="zookeeper",
    ),
    "silent-between-terms": rare_bug(
        "a re-elected leader expires sessions based on heartbeat times from its earlier term",
        patch_node(KeepsOldHeartbeatTimes),
        caught_by="zookeeper",
    ),
    "expired-means-failed": rare_bug(
        "a write that is pending when its session expires is reported as failed, although it was "
        "applied",
        lambda system: copy_with(system, client_type=ExpiredMeansFailed),
        caught_by="zookeeper",
    ),
    "read-repeated-after-move": rare_bug(
        "a read is resent to the session's next server, and sees a later write of the session",
        patch_client_link(RepeatsReads),
        caught_by="zookeeper",
    ),
    "second-event-lost": rare_bug(
        "a session that moves between two watch events of one write never gets the second",
        patch_client_link(TrustsFirstEvent),
        caught_by="zookeeper",
    ),
    "readers-not-reported": rare_bug(
        "followers do not report a session that only reads, so it expires",
        patch_node(ReportsOnlyPings),
        caught_by="zookeeper",
    ),
}
