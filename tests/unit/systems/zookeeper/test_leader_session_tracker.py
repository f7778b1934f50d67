"""Tests for the leader's session tracker: per-session write order and session expiry."""

from __future__ import annotations

from typing import Any

from weaklink.harness.base.durations import MS, SECOND
from weaklink.systems.raft.message import RaftEntry
from weaklink.systems.zookeeper.limits import DEFAULT_LIMITS, ZooKeeperLimits
from weaklink.systems.zookeeper.message import (
    AttachSession,
    Create,
    ExpireSession,
    ForwardedConnect,
    ForwardedWrite,
    OpenSession,
    SessionTxn,
)
from weaklink.systems.zookeeper.server import LeaderSessionTracker
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine

OP = Create("/a")


class ZooKeeperLeaderFixture:
    """A leader since time 0, with sessions 0x1 and 0x2 open at n1 (timeout: 6 s)."""

    def __init__(self, last_seq: int = 0, limits: ZooKeeperLimits = DEFAULT_LIMITS) -> None:
        self.machine = ZooKeeperStateMachine(limits=limits)
        self.log: list[tuple[str, int, Any]] = []
        for zxid in (1, 2):
            self.machine.apply(RaftEntry(1, "c", zxid, OpenSession(6000, "n1")), zxid)
        for seq in range(1, last_seq + 1):
            self.machine.apply(RaftEntry(1, "0x1", seq, SessionTxn(1, seq - 1, OP)), seq + 2)
        self.leading = LeaderSessionTracker(self.machine, self._propose, 0)

    def _propose(self, client: str, seq: int, command: Any) -> int:
        self.log.append((client, seq, command))
        return len(self.log)

    def write(self, seq: int, prev: int, attach: int = 1, session: str = "0x1") -> None:
        self.leading.propose_write(ForwardedWrite(session, attach, seq, prev, OP), 0)

    @property
    def proposed_seqs(self) -> list[int]:
        return [seq for _, seq, _ in self.log]


def test_out_of_order_write_waits_for_its_predecessor() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.write(3, 2)
    leader.write(2, 1)
    assert leader.log == []
    leader.write(1, 0)
    assert leader.log == [("0x1", seq, SessionTxn(1, seq - 1, OP)) for seq in (1, 2, 3)]


def test_retried_write_is_proposed_once() -> None:
    leader = ZooKeeperLeaderFixture()
    for _ in range(2):
        leader.write(1, 0)
        leader.write(2, 1)
    assert leader.proposed_seqs == [1, 2]


def test_new_leader_continues_from_last_logged_write() -> None:
    leader = ZooKeeperLeaderFixture(last_seq=2)
    leader.write(2, 1)
    leader.write(4, 2)
    assert leader.proposed_seqs == [4]


def test_write_after_a_missing_write_is_not_proposed() -> None:
    leader = ZooKeeperLeaderFixture(last_seq=1)
    leader.write(3, 2)
    leader.write(4, 3)
    assert leader.log == []


def test_sessions_do_not_wait_for_one_another() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.write(2, 1)
    leader.write(1, 0, session="0x2")
    assert leader.log == [("0x2", 1, SessionTxn(1, 0, OP))]


def test_write_from_previous_server_of_session_is_not_proposed() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.machine.apply(RaftEntry(1, "0x1", 0, AttachSession(2, "n2")), 9)
    leader.write(1, 0, attach=1)
    assert leader.log == []
    leader.write(1, 0, attach=2)
    assert leader.proposed_seqs == [1]


def test_write_is_proposed_again_after_session_moves() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.write(1, 0)  # This has no effect if the session's move precedes it in the log.
    leader.machine.apply(RaftEntry(1, "0x1", 0, AttachSession(2, "n2")), 9)
    leader.write(1, 0, attach=2)
    assert [txn.connection_id for _, _, txn in leader.log] == [1, 2]


def test_write_of_a_session_that_is_not_open_is_not_proposed() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.write(1, 0, session="0x9")
    assert leader.log == []


def test_join_is_proposed_once_per_attempt() -> None:
    leader = ZooKeeperLeaderFixture()
    for join_request in (
        ForwardedConnect("c7", "", 1, 500),
        ForwardedConnect("c0", "0x1", 4, 6000),
    ) * 2:
        leader.leading.propose_connect("n3", join_request, 0, 0)
    assert leader.log == [("c7", 1, OpenSession(500, "n3")), ("0x1", 0, AttachSession(4, "n3"))]


def make_leader_with_full_backlog(server: str) -> ZooKeeperLeaderFixture:
    leader = ZooKeeperLeaderFixture(limits=ZooKeeperLimits(append_batch=3, append_window=2))
    for client in range(20):
        leader.leading.propose_connect(server, ForwardedConnect(f"c{client}", "", 1, 500), 0, 0)
    assert len(leader.log) == 6
    return leader


def test_dropped_connect_is_proposed_if_resent_after_the_backlog_shrinks() -> None:
    leader = make_leader_with_full_backlog("n2")
    for client in ("c18", "c19"):
        request = ForwardedConnect(client, "", 1, 500)
        leader.leading.propose_connect("n2", request, committed_index=1, now=0)
    assert leader.log[6:] == [("c18", 1, OpenSession(500, "n2"))]


def test_backlog_of_one_server_does_not_block_connects_at_another() -> None:
    leader = make_leader_with_full_backlog("n2")
    leader.leading.propose_connect("n3", ForwardedConnect("c19", "", 2, 500), 0, 0)
    assert leader.log[-1] == ("c19", 2, OpenSession(500, "n3"))


def test_dropped_connect_keeps_session_alive() -> None:
    leader = make_leader_with_full_backlog("n2")
    leader.leading.propose_connect("n2", ForwardedConnect("c", "0x1", 4, 6000), 0, 5 * SECOND)
    leader.leading.expire_sessions(7 * SECOND)
    assert leader.log[6:] == [("0x2", 0, ExpireSession())]


def test_silent_session_is_expired_once_and_only_after_its_timeout() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.leading.touch_sessions(("0x2",), 2 * SECOND)
    leader.leading.expire_sessions(6 * SECOND)
    assert leader.log == []
    for _ in range(2):
        leader.leading.expire_sessions(6 * SECOND + MS)
    assert leader.log == [("0x1", 0, ExpireSession())]
    leader.leading.expire_sessions(8 * SECOND + MS)
    assert leader.log[1:] == [("0x2", 0, ExpireSession())]


def test_write_keeps_session_alive() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.leading.propose_write(ForwardedWrite("0x1", 1, 1, 0, OP), 5 * SECOND)
    leader.leading.expire_sessions(7 * SECOND)
    assert [name for name, _, command in leader.log if command == ExpireSession()] == ["0x2"]


def test_leader_resets_session_timeouts_after_being_paused() -> None:
    leader = ZooKeeperLeaderFixture()
    leader.leading.reset_deadlines(20 * SECOND)
    leader.leading.expire_sessions(26 * SECOND)
    assert leader.log == []
    leader.leading.expire_sessions(27 * SECOND)
    assert len(leader.log) == 2
