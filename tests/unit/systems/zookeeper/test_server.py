"""Tests for a ZooKeeper server: sessions, request order, watches and fencing.

In most tests n1 follows n2, whose messages are scripted, so the test controls when each entry
commits.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.interfaces.state_machine import Send
from weaklink.systems.raft.identity import FOUNDER
from weaklink.systems.raft.message import (
    AppendEntries,
    IdentityRecord,
    InstallSnapshot,
    RaftEntry,
    ReadIndex,
    ReadIndexReply,
    make_position,
)
from weaklink.systems.raft.timing import ELECTION_TIMER
from weaklink.systems.zookeeper.message import (
    AttachSession,
    ConnectRequest,
    ConnectResponse,
    Create,
    Delete,
    Exists,
    ExpireSession,
    ForwardedConnect,
    ForwardedWrite,
    GetChildren,
    GetData,
    OpenSession,
    SessionExpiredNotice,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    SessionTxn,
    SetData,
    StreamItem,
    Sync,
    TouchSessions,
    WatchNotification,
    ZkFailure,
    ZkSuccess,
)
from weaklink.systems.zookeeper.server import SESSION_TIMER, ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine

TIMEOUT_MS = 6000
HELLO = ConnectRequest("", 1, TIMEOUT_MS, 0, 0, 1, ())
LEADER_MESSAGE_TYPES = (ForwardedWrite, ForwardedConnect, TouchSessions, ReadIndex)


def zxid(index: int) -> int:
    return make_position(1, index)


# The sessions that the first two log entries open.
SESSION = f"0x{zxid(1):x}"
OTHER_SESSION = f"0x{zxid(2):x}"


class FollowerFixture:
    """The follower n1. Records its messages to clients and its session messages to the leader."""

    def __init__(self, *, open_sessions: bool = True, started_at: Nanos = 0) -> None:
        self.server = ZooKeeperServer(
            "n1", ("n1", "n2", "n3"), ZooKeeperStateMachine(), Random(1), tick=SECOND
        )
        self.now = started_at
        self.to_clients: list[tuple[str, Any]] = []
        self.to_leader: list[Any] = []
        self._last_index = self._seq = 0
        self._apply_effects(self.server.start((IdentityRecord(1, FOUNDER),), started_at))
        self.replicate()
        if open_sessions:
            self.receive(HELLO)
            self.replicate(RaftEntry(1, "c0", 1, OpenSession(TIMEOUT_MS, "n1")))
            self.replicate(RaftEntry(1, "c9", 1, OpenSession(TIMEOUT_MS, "n3")))

    def replicate(self, *entries: RaftEntry[Any], commits: bool = True) -> FollowerFixture:
        """Deliver `entries` from the leader. Without entries, this is a heartbeat."""
        prev_index = self._last_index
        self._last_index = self._last_index + len(entries)
        commit = self._last_index if commits else prev_index
        append = AppendEntries(1, prev_index, 1 if prev_index else 0, entries, commit, 1)
        return self.receive(append, "n2")

    def commit_write(
        self, op: Any, session: str = OTHER_SESSION, attach: int = 1
    ) -> FollowerFixture:
        """Commit `op` as the next write of `session`."""
        last = self.server.machine.sessions[session].last_write_seq
        return self.replicate(RaftEntry(1, session, last + 1, SessionTxn(attach, last, op), 5))

    def receive(self, message: Any, source: str = "c0") -> FollowerFixture:
        return self._apply_effects(self.server.receive(source, message, self.now))

    def request(self, body: Any, *, watch: bool = False, prev: int = 0) -> FollowerFixture:
        """Deliver the next request of `SESSION`."""
        self._seq += 1
        return self.receive(SessionRequest(SESSION, 1, self._seq, prev, 0, body, watch))

    def tick(self, ms: int) -> FollowerFixture:
        self.now += ms * MS
        return self._apply_effects(self.server.on_timer(SESSION_TIMER, self.now))

    def _apply_effects(self, effects: Iterable[Any]) -> FollowerFixture:
        for effect in effects:
            if isinstance(effect, Send) and effect.to.startswith("c"):
                self.to_clients.append((effect.to, effect.message))
            elif isinstance(effect, Send) and isinstance(effect.message, LEADER_MESSAGE_TYPES):
                self.to_leader.append(effect.message)
        return self

    @property
    def stream(self) -> list[Any]:
        """The payloads of the session's stream, in order and without duplicates."""
        items = {m.stream_seq: m.payload for _, m in self.to_clients if type(m) is StreamItem}
        return [items[number] for number in sorted(items)]


def reply_positions(follower: FollowerFixture) -> list[tuple[int, int]]:
    """Return the sequence number and the log index of each reply."""
    return [(a.seq, a.zxid & 0xFFFFFFFF) for a in follower.stream if isinstance(a, SessionReply)]


# Sessions


def test_session_is_accepted_once_its_creation_commits() -> None:
    follower = FollowerFixture(open_sessions=False).receive(HELLO)
    assert (follower.to_clients, follower.to_leader) == (
        [],
        [ForwardedConnect("c0", "", 1, TIMEOUT_MS)],
    )
    opening = RaftEntry(1, "c0", 1, OpenSession(TIMEOUT_MS, "n1"))
    assert follower.replicate(opening, commits=False).to_clients == []
    assert follower.replicate().to_clients == [("c0", ConnectResponse(1, SESSION, zxid(1)))]


def test_retried_connect_gets_same_reply_and_opens_one_session() -> None:
    follower = FollowerFixture().receive(HELLO)
    assert follower.to_clients == [("c0", ConnectResponse(1, SESSION, zxid(1)))] * 2
    assert len(follower.to_leader) == 1


def test_late_connect_does_not_revive_a_connection_that_opened_before_a_restart() -> None:
    follower = FollowerFixture(open_sessions=False, started_at=SECOND).receive(HELLO)
    follower.replicate(RaftEntry(1, "c0", 1, OpenSession(TIMEOUT_MS, "n1")))
    follower.receive(SessionPing(SESSION, 1, 0))
    assert follower.to_clients == [("c0", SessionRejected(1, "moved"))]


@pytest.mark.parametrize(
    ("logged_incarnations", "answer"),
    [
        pytest.param([SECOND], SessionPong(SESSION, 2), id="new"),
        pytest.param([0], SessionRejected(2, "moved"), id="replayed"),
        pytest.param([0, SECOND], SessionRejected(2, "moved"), id="logged-again"),
    ],
)
def test_session_moves_only_to_the_incarnation_that_asked_for_it(
    logged_incarnations: list[int], answer: object
) -> None:
    follower = FollowerFixture(started_at=SECOND)
    for incarnation in logged_incarnations:
        follower.receive(ConnectRequest(SESSION, 2, TIMEOUT_MS, 0, 0, 1, ()))
        follower.replicate(RaftEntry(1, SESSION, 0, AttachSession(2, "n1", incarnation)))
    assert follower.to_leader[-1].incarnation == SECOND
    assert follower.receive(SessionPing(SESSION, 2, 0)).to_clients[-1] == ("c0", answer)


def test_server_rejects_session_that_has_seen_a_newer_zxid() -> None:
    follower = FollowerFixture().receive(
        ConnectRequest(SESSION, 2, TIMEOUT_MS, zxid(3), zxid(3), 1, ()), "c1"
    )
    assert follower.to_clients[-1] == ("c1", SessionRejected(2, "behind"))


def test_connect_with_expired_session_is_rejected() -> None:
    follower = FollowerFixture().receive(ConnectRequest("0x7", 2, TIMEOUT_MS, 0, 0, 1, ()), "c1")
    assert follower.to_clients[-1] == ("c1", SessionRejected(2, "expired"))


def test_server_stops_serving_session_that_moved_away() -> None:
    follower = FollowerFixture().replicate(RaftEntry(1, SESSION, 0, AttachSession(2, "n3")))
    before = len(follower.stream)
    assert follower.request(GetData("/")).to_clients[-1] == ("c0", SessionRejected(1, "moved"))
    assert len(follower.stream) == before


def test_write_applied_before_session_moved_gets_its_original_result() -> None:
    follower = FollowerFixture().replicate(RaftEntry(1, SESSION, 0, AttachSession(2, "n3")))
    follower.commit_write(Create("/a"), SESSION, attach=2)
    follower.receive(ConnectRequest(SESSION, 3, TIMEOUT_MS, zxid(1), zxid(1), 1, ()))
    follower.replicate(RaftEntry(1, SESSION, 0, AttachSession(3, "n1")))
    assert follower.to_clients[-1] == ("c0", ConnectResponse(3, SESSION, zxid(5), last_write_seq=1))
    follower.receive(SessionRequest(SESSION, 3, 1, 0, 0, Create("/a")))
    assert follower.stream == [
        SessionReply(1, zxid(4), follower.server.machine.sessions[SESSION].recent_writes[0].result)
    ]


def test_session_expiry_is_streamed_and_removes_its_watches() -> None:
    follower = FollowerFixture().commit_write(Create("/a")).request(GetData("/a"), watch=True)
    follower.replicate(RaftEntry(1, SESSION, 0, ExpireSession()))
    assert follower.stream[-1] == SessionExpiredNotice(zxid(4))
    # The session's watches no longer fire.
    assert follower.commit_write(SetData("/a", 1)).stream[-1] == SessionExpiredNotice(zxid(4))


def test_server_reports_sessions_active_since_last_tick_to_leader() -> None:
    follower = FollowerFixture().tick(1000).replicate()
    assert follower.to_leader[-1].sessions == (SESSION,)
    count = len(follower.to_leader)
    assert len(follower.tick(1000).to_leader) == count
    follower.replicate().receive(SessionPing(SESSION, 1, 0)).tick(1000)
    assert [report.sessions for report in follower.to_leader[count:]] == [(SESSION,)]


def test_server_without_leader_ignores_pings_and_eventually_reads() -> None:
    follower = FollowerFixture().receive(SessionPing(SESSION, 1, 0))
    assert follower.to_clients[-1] == ("c0", SessionPong(SESSION, 1))
    follower.now = 2 * SECOND
    count = len(follower.to_clients)
    assert len(follower.receive(SessionPing(SESSION, 1, 0)).to_clients) == count
    assert len(follower.request(GetData("/")).to_clients) == count + 1  # A stale read is allowed.
    follower.now = TIMEOUT_MS * MS + 1
    # The session may have expired by now, so the server does not reply.
    assert len(follower.request(GetData("/")).to_clients) == count + 1


# Request order within a session


def test_read_is_served_immediately_from_local_state() -> None:
    follower = FollowerFixture().commit_write(Create("/a", 1)).request(GetData("/a"))
    [reply] = follower.stream
    assert (reply.seq, reply.zxid, reply.result.value[0]) == (1, zxid(3), 1)


def test_read_after_a_write_waits_for_it_and_sees_it() -> None:
    follower = FollowerFixture().request(Create("/a", 1)).request(GetData("/a"))
    assert (
        follower.to_leader[-1] == ForwardedWrite(SESSION, 1, 1, 0, Create("/a", 1))
        and follower.stream == []
    )
    follower.commit_write(Create("/b"))
    assert follower.stream == []
    follower.commit_write(Create("/a", 1), SESSION)
    assert reply_positions(follower) == [(1, 4), (2, 4)] and follower.stream[1].result.value[0] == 1


def test_read_before_a_write_does_not_wait() -> None:
    assert reply_positions(FollowerFixture().request(Exists("/a")).request(Create("/a"))) == [
        (1, 2)
    ]


def test_writes_are_pipelined_to_the_leader() -> None:
    follower = FollowerFixture().request(Create("/a")).request(Create("/b"), prev=1)
    assert [m.seq for m in follower.to_leader if type(m) is ForwardedWrite] == [1, 2]


def test_sync_completes_once_leader_commit_index_is_applied_locally() -> None:
    follower = FollowerFixture().request(Sync()).request(GetData("/a"))
    [index_request] = [m for m in follower.to_leader if type(m) is ReadIndex]
    follower.receive(ReadIndexReply(index_request.token, zxid(3)), "n2")
    assert follower.stream == []
    follower.commit_write(Create("/a", 1))
    assert reply_positions(follower) == [(1, 3), (2, 3)] and isinstance(
        follower.stream[1].result, ZkSuccess
    )


def test_reply_to_rejected_write_carries_its_zxid() -> None:
    follower = FollowerFixture().request(Delete("/a")).commit_write(Delete("/a"), SESSION)
    assert follower.stream == [SessionReply(1, zxid(3), ZkFailure("NoNode"))]


def test_unacknowledged_reply_is_resent_on_retry() -> None:
    follower = FollowerFixture().request(GetData("/"))
    item = follower.to_clients[-1]
    assert (
        follower.receive(SessionRequest(SESSION, 1, 1, 0, 0, GetData("/"))).to_clients[-1] == item
    )
    follower.receive(SessionPing(SESSION, 1, 1))
    assert type(follower.to_clients[-1][1]) is SessionPong


# Watches


@pytest.mark.parametrize(
    ("query", "write", "event"),
    [
        (GetData("/a"), SetData("/a", 2), ("changed", "/a")),
        (Exists("/a"), SetData("/a", 2), ("changed", "/a")),
        (Exists("/b"), Create("/b"), ("created", "/b")),
        (GetChildren("/"), Create("/b"), ("child", "/")),
        (GetChildren("/a"), Delete("/a"), ("deleted", "/a")),
        (GetData("/a"), Delete("/a"), ("deleted", "/a")),
    ],
)
def test_watch_fires_once_on_matching_change(
    query: Any, write: Any, event: tuple[str, str]
) -> None:
    follower = (
        FollowerFixture()
        .commit_write(Create("/a", 1))
        .request(query, watch=True)
        .commit_write(write)
    )
    assert follower.stream[1:] == [WatchNotification(*event, zxid(4))]
    follower.commit_write(Create("/z")).commit_write(SetData("/z", 1))
    assert len(follower.stream) == 2


def test_watch_event_precedes_replies_from_the_new_state() -> None:
    follower = FollowerFixture().commit_write(Create("/a", 1)).request(GetData("/a"), watch=True)
    follower.request(SetData("/a", 2)).request(GetData("/a"))
    follower.replicate(RaftEntry(1, SESSION, 2, SessionTxn(1, 0, SetData("/a", 2))))
    kinds = [type(item).__name__ for item in follower.stream]
    assert kinds == ["SessionReply", "WatchNotification", "SessionReply", "SessionReply"]


def test_failed_or_non_watching_query_leaves_no_watch() -> None:
    follower = FollowerFixture().request(GetData("/a"), watch=True).request(Exists("/a"))
    assert len(follower.commit_write(Create("/a")).stream) == 2


def test_watches_are_restored_or_fired_first_on_reconnect() -> None:
    follower = (
        FollowerFixture()
        .commit_write(Create("/a", 1))
        .commit_write(Create("/b", 1))
        .commit_write(SetData("/a", 2))
    )
    watches = (("data", "/a"), ("data", "/b"), ("exist", "/c"), ("child", "/x"))
    follower.receive(ConnectRequest(SESSION, 2, TIMEOUT_MS, zxid(4), zxid(4), 1, watches))
    follower.replicate(RaftEntry(1, SESSION, 0, AttachSession(2, "n1")))
    attach_zxid = zxid(6)
    assert follower.stream == [
        WatchNotification("changed", "/a", attach_zxid),
        WatchNotification("deleted", "/x", attach_zxid),
    ]
    assert follower.to_clients[-3][1] == ConnectResponse(2, SESSION, attach_zxid)
    follower.commit_write(SetData("/b", 2)).commit_write(Create("/c"))
    assert [e.path for e in follower.stream[2:]] == ["/b", "/c"]


def test_missed_deletion_fires_once_for_two_watches_on_reconnect() -> None:
    follower = FollowerFixture().commit_write(Create("/a", 1)).commit_write(Delete("/a"))
    follower.receive(
        ConnectRequest(
            SESSION, 2, TIMEOUT_MS, zxid(3), zxid(3), 1, (("data", "/a"), ("child", "/a"))
        )
    )
    follower.replicate(RaftEntry(1, SESSION, 0, AttachSession(2, "n1")))
    assert follower.stream == [WatchNotification("deleted", "/a", zxid(5))]
    follower.commit_write(Create("/a")).commit_write(Delete("/a"))
    assert len(follower.stream) == 1


# Leader changes and snapshots


def test_pending_requests_are_resent_to_new_leader() -> None:
    follower = FollowerFixture().request(Create("/a")).request(GetData("/a")).request(Sync())
    follower.receive(ConnectRequest("", 1, TIMEOUT_MS, 0, 0, 1, ()), "c1")
    before = len(follower.to_leader)
    append = AppendEntries(2, 2, 1, (), 2, 1)
    follower.receive(append, "n3")
    sent = follower.to_leader[before:]
    assert (
        ForwardedConnect("c1", "", 1, TIMEOUT_MS) in sent
        and ForwardedWrite(SESSION, 1, 1, 0, Create("/a")) in sent
    )
    assert [type(m) for m in sent if type(m) is ReadIndex] == [ReadIndex]


def test_read_index_from_previous_leader_is_ignored() -> None:
    follower = FollowerFixture().request(Sync())
    [index_request] = [m for m in follower.to_leader if type(m) is ReadIndex]
    follower.receive(AppendEntries(2, 2, 1, (), 2, 1), "n3").receive(
        ReadIndexReply(index_request.token, zxid(2)), "n2"
    )
    assert follower.stream == []


def test_write_logged_twice_is_applied_once() -> None:
    follower = FollowerFixture().request(Create("/q-", None, "s"))
    entry = RaftEntry(1, SESSION, 1, SessionTxn(1, 0, Create("/q-", None, "s")))
    follower.replicate(entry).replicate(entry)
    [reply] = follower.stream
    assert reply.result.value[0] == "/q-0000000000"
    assert sorted(follower.server.machine.tree.znodes) == ["/", "/q-0000000000"]


def test_sessions_reattach_after_snapshot_is_installed() -> None:
    source = FollowerFixture().commit_write(Create("/a")).commit_write(Create("/b"))
    chunks = tuple(source.server.machine.snapshot())
    follower = FollowerFixture().request(GetData("/"), watch=True)
    members = follower.server.raft.config
    for i, chunk in enumerate(chunks):
        follower.receive(InstallSnapshot(1, 4, 1, i, len(chunks), chunk, 1, members), "n2")
    assert follower.server.last_applied == 4 and "/b" in follower.server.machine.tree.znodes
    assert follower.to_clients[-1] == ("c0", SessionRejected(1, "moved"))
    follower.receive(ConnectRequest(SESSION, 2, TIMEOUT_MS, zxid(2), zxid(2), 2, (("child", "/"),)))
    assert follower.to_leader[-1] == ForwardedConnect("c0", SESSION, 2, TIMEOUT_MS)


def test_session_that_expires_while_attaching_is_rejected() -> None:
    follower = FollowerFixture().receive(
        ConnectRequest(OTHER_SESSION, 5, TIMEOUT_MS, 0, 0, 1, ()), "c9"
    )
    follower.replicate(
        RaftEntry(1, OTHER_SESSION, 0, ExpireSession()),
        RaftEntry(1, OTHER_SESSION, 0, AttachSession(5, "n1")),
    )
    assert follower.to_clients[-1] == ("c9", SessionRejected(5, "expired"))


def test_follower_expires_no_session_and_deletes_no_ephemeral() -> None:
    follower = FollowerFixture().commit_write(Create("/e", 1, "e"), SESSION)
    before = follower.server.machine.digest
    follower.tick(TIMEOUT_MS + 1).tick(TIMEOUT_MS + 1)
    assert follower.server.machine.digest == before and follower.server.last_applied == 3


def test_server_detaches_session_of_long_silent_client() -> None:
    follower = FollowerFixture()
    follower.tick(2 * TIMEOUT_MS + 1)
    assert follower.server.connections == {}


# Leader behavior


def make_leader() -> ZooKeeperServer:
    """Return the only server of a cluster, elected leader at 1 s."""
    server = ZooKeeperServer("n1", ("n1",), ZooKeeperStateMachine(), Random(1), tick=SECOND)
    server.start((), 0)
    server.on_timer(ELECTION_TIMER, SECOND)
    assert server.raft.is_active_leader
    return server


def sent_messages(effects: Iterable[Any]) -> list[Any]:
    return [effect.message for effect in effects if isinstance(effect, Send)]


def test_single_server_replies_as_soon_as_it_is_elected() -> None:
    server = ZooKeeperServer("n1", ("n1",), ZooKeeperStateMachine(), Random(1), tick=SECOND)
    server.start((), 0)
    server.receive("c0", HELLO, 0)
    messages = sent_messages(server.on_timer(ELECTION_TIMER, SECOND))
    assert [type(m) for m in messages] == [
        ConnectResponse
    ] and server.last_applied == server.raft.commit_index


def test_leader_logs_sessions_and_writes_forwarded_by_followers() -> None:
    server = make_leader()
    server.receive("n2", ForwardedConnect("c0", "", 1, TIMEOUT_MS), SECOND)
    [session] = server.machine.sessions
    for _ in range(2):
        server.receive("n2", ForwardedWrite(session, 1, 1, 0, Create("/a", 1, "e")), SECOND)
    assert server.machine.tree.znodes["/a"].ephemeral_owner == session
    assert [line["type"] for line in server.dump().log] == ["noop", "createSession", "create"]
    assert server.connections == {}  # The client is connected to n2.


def test_leader_expires_session_that_no_server_reports() -> None:
    server = make_leader()
    for client in ("c0", "c1"):
        server.receive("n2", ForwardedConnect(client, "", 1, TIMEOUT_MS), SECOND)
    active, silent = server.machine.sessions
    now = SECOND
    while now < SECOND + 7 * SECOND:
        now += SECOND
        server.receive("n2", TouchSessions((active,)), now)
        server.on_timer(SESSION_TIMER, now)
    assert list(server.machine.sessions) == [active]
    last = server.dump().log[-1]
    assert (last["type"], last["value"], last["expired"]) == ("closeSession", silent, True)


def test_leader_pause_expires_no_session() -> None:
    server = make_leader()
    server.receive("n2", ForwardedConnect("c0", "", 1, TIMEOUT_MS), SECOND)
    server.on_timer(SESSION_TIMER, 60 * SECOND)
    assert len(server.machine.sessions) == 1


def test_sync_on_single_server_completes_immediately() -> None:
    server = make_leader()
    [welcome] = sent_messages(server.receive("c0", HELLO, SECOND))
    [item] = sent_messages(
        server.receive("c0", SessionRequest(welcome.session, 1, 1, 0, 0, Sync()), SECOND)
    )
    assert item.payload == SessionReply(1, server.applied_position, ZkSuccess())


def test_follower_drops_messages_meant_for_leader() -> None:
    follower = FollowerFixture()
    before = len(follower.to_leader)
    follower.receive(ForwardedWrite(SESSION, 1, 1, 0, Create("/a")), "n3").receive(
        ForwardedConnect("c5", "", 1, 500), "n3"
    )
    follower.receive(TouchSessions((SESSION,)), "n3")
    assert len(follower.to_leader) == before and follower.to_clients[1:] == []
