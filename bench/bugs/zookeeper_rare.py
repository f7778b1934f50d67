"""Bugs of the ZooKeeper-like service that take a rare situation, for `weaklink fuzz` to find.
No plan of zookeeper was made for any of them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from bench.bugs.inject import patch_node, patch_state_machine, rare_bug
from bench.bugs.raft import patch_raft
from bench.bugs.raft_rare import ReusesTokens
from bench.bugs.zookeeper import patch_client_link
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.workload import SeededVariant, copy_with
from weaklink.harness.history.op import fail
from weaklink.systems.raft.message import position_to_index
from weaklink.systems.raft.raft import RaftElection, RaftLeader
from weaklink.systems.zookeeper.client import SessionLink, ZkSessionClient
from weaklink.systems.zookeeper.message import ConnectRequest, ForwardedWrite, SessionTxn
from weaklink.systems.zookeeper.server import LeaderSessionTracker, ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import (
    AppliedWrite,
    ReplicatedSession,
    ZooKeeperStateMachine,
    _encode_snapshot_chunks,
)


class AcceptsSessionWhileBehind(ZooKeeperServer):
    """Takes a session in if it lacks no more than ten entries of what its client has seen."""

    def _rejection_reason(self, request: ConnectRequest) -> str | None:
        reason = super()._rejection_reason(request)
        lag = position_to_index(max(request.last_seen_zxid, request.min_zxid)) - position_to_index(
            self.applied_position
        )
        return None if reason == "behind" and lag <= 10 else reason


class AppliesLateDuplicates(ZooKeeperStateMachine):
    """Does a write again that its session has long gone on from."""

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
    """Proposes what it has proposed before, unless that was the last."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        attach, last_seq = self._last_proposed.get(write.session, (0, 0))
        if attach == write.connection_id and write.seq < last_seq:
            txn = SessionTxn(write.connection_id, write.prev_write_seq, write.op)
            self._propose(write.session, write.seq, txn)
        else:
            super().propose_write(write, now)


def allow_late_duplicates(system: Any) -> Any:
    """Leaders propose late copies, and servers do them."""
    return patch_state_machine(AppliesLateDuplicates)(
        patch_node(session_tracker_type=ProposesDuplicates)(system)
    )


class KeepsOneResult(ZooKeeperStateMachine):
    """Remembers the last answer of a session alone: who asks again for one before is told that the
    write was refused."""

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
    """Leads with the votes of half of the voters."""

    def _has_majority(self) -> bool:
        return 2 * len(self._votes & self.raft.config.voters.keys()) >= len(self.raft.config.voters)


class HalfCommits(RaftLeader[Any]):
    """Commits what half of the voters have."""

    def quorum_size(self) -> int:
        return (len(self.raft.config.voters) + 1) // 2


class StaysAttached(ZooKeeperServer):
    """Keeps its sessions when a snapshot takes the place of its state."""

    def on_snapshot_restored(self) -> None:
        return


class FuzzySnapshot(ZooKeeperStateMachine):
    """Saves the tree without copying it first. A write that is applied while the snapshot is being
    made gets into it, and is applied again by whoever loads it."""

    def snapshot(self) -> Iterator[bytes]:
        owned = {name: tuple(paths) for name, paths in self.tree.ephemerals.items() if paths}
        return _encode_snapshot_chunks(self.tree.znodes, owned, dict(self.sessions))


class KeepsOldChildren(ZooKeeperStateMachine):
    """Does not clear the lists of children when it loads a snapshot. A server that was running
    still lists the znodes that were deleted while it was behind."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        old_children = self.tree.children
        super().restore(chunks)
        for parent, names in old_children.items():
            self.tree.children.setdefault(parent, {}).update(names)


class KeepsOldHeartbeatTimes(ZooKeeperServer):
    """Keeps the times at which it last heard each session when it stops leading. If it leads again,
    it takes the time in between for silence."""

    _saved_heartbeat_times: dict[str, Nanos] | None = None

    def on_caught_up(self) -> None:
        was_leading = self.session_tracker is not None
        super().on_caught_up()
        if self.session_tracker is not None and not was_leading:
            self._saved_heartbeat_times = self.session_tracker._last_heard_at = (
                self._saved_heartbeat_times or {}
            ) | self.session_tracker._last_heard_at


class ExpiredMeansFailed(ZkSessionClient):
    """Reports the open writes of an expired session as refused. They may have been done before it
    expired."""

    def on_request_lost(self, link: SessionLink, token: int, seq: int, error_code: str) -> None:
        if error_code != "session-expired" or not seq:
            super().on_request_lost(link, token, seq, error_code)
            return
        op = self._pending_ops[token].op
        self._complete(token, fail(op, ["refused", error_code], session=link.session, seq=seq))


class RepeatsReads(SessionLink):
    """Sends all open reads again to its next server. A later write of the session may be done by
    then, and the read sees it."""

    def _fail_unretryable_reads(self) -> None:
        return


VARIANTS: dict[str, SeededVariant] = {
    "half-is-enough": rare_bug(
        "half of the servers count as a majority",
        patch_raft(election_type=HalfElects, leader_type=HalfCommits),
        caught_by="zookeeper",
    ),
    "sync-tokens-again": rare_bug(
        "a server that was started again takes answers to its last life for new ones",
        patch_node(ReusesTokens),
        caught_by="zookeeper",
    ),
    "stays-after-snapshot": rare_bug(
        "sessions stay at a server whose state a snapshot replaces, and miss what changed",
        patch_node(StaysAttached),
        caught_by="zookeeper",
    ),
    "nearly-there": rare_bug(
        "a server takes a session in though it lacks some of what its client has seen",
        patch_node(AcceptsSessionWhileBehind),
        caught_by="zookeeper",
    ),
    "write-copied-late": rare_bug(
        "a late copy of a write is done again when its session has gone on",
        allow_late_duplicates,
        caught_by="zookeeper",
    ),
    "one-answer-kept": rare_bug(
        "a write before a session's last is said to have failed when it is asked for again",
        patch_state_machine(KeepsOneResult),
        caught_by="zookeeper",
    ),
    "fuzzy-snapshot": rare_bug(
        "a write that is applied while a snapshot is made gets into it, and is applied twice",
        patch_state_machine(FuzzySnapshot),
        caught_by="zookeeper",
    ),
    "children-survive-snapshot": rare_bug(
        "a running server that is sent a snapshot still lists children that were deleted",
        patch_state_machine(KeepsOldChildren),
        caught_by="zookeeper",
    ),
    "silent-between-terms": rare_bug(
        "a server that leads again expires the sessions that it has not heard since it last led",
        patch_node(KeepsOldHeartbeatTimes),
        caught_by="zookeeper",
    ),
    "expired-means-failed": rare_bug(
        "a write that is open when its session expires is reported as failed, though it was done",
        lambda system: copy_with(system, client_type=ExpiredMeansFailed),
        caught_by="zookeeper",
    ),
    "read-repeated-after-move": rare_bug(
        "a read is sent again to the session's next server, and sees a later write of the session",
        patch_client_link(RepeatsReads),
        caught_by="zookeeper",
    ),
}
