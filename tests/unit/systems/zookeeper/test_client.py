"""Tests for the operations and session handling of the ZooKeeper client, with scripted replies."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec import UNSET

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import IS_DEFINITE_FAILURE
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.state_machine import CompleteOp, RecordObservation, Send, SetTimer
from weaklink.systems.zookeeper.client import DEADLINE_TIMER, ZkSessionClient
from weaklink.systems.zookeeper.message import (
    ZK_ERROR_CODES,
    CheckVersion,
    Close,
    ConnectRequest,
    ConnectResponse,
    Create,
    Delete,
    Exists,
    GetChildren,
    GetData,
    Multi,
    SessionExpiredNotice,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    SetData,
    StreamItem,
    StreamPayload,
    Sync,
    WatchNotification,
    ZkFailure,
    ZkResult,
    ZkSuccess,
    ZnodeStat,
)

NODES = ("n1", "n2", "n3")
SESSION_TIMEOUT = 6 * SECOND
STAT = ZnodeStat(1, 2, 1, 7, 0, 0, None, 1, 0, 10, 20)
STAT_DICT = {
    **{"czxid": 1, "mzxid": 2, "pzxid": 1, "version": 7, "cversion": 0, "aversion": 0},
    **{"ephemeralOwner": None, "dataLength": 1, "numChildren": 0, "ctime": 10, "mtime": 20},
}


class ZooKeeperClientFixture:
    """A client of n2 with a 1 s operation timeout and a 6 s session timeout.

    It records `(destination, message)` pairs in `sent`, completed operations in `completions`, and
    events in `observations`. Timers fire during `advance`.
    """

    def __init__(self, *ops: Op, syncs: bool = False, connected: bool = True) -> None:
        self.client = ZkSessionClient("n2", NODES, SECOND, SESSION_TIMEOUT, sync_before_read=syncs)
        self.now: Nanos = 0
        self.sent: list[tuple[str, Any]] = []
        self.completions: list[Op] = []
        self.observations: list[Op] = []
        self._timers: dict[str, Nanos] = {}
        self._item_number = 0
        for op in ops:
            self.invoke(op)
        if connected:
            self.accept_session()

    def invoke(self, op: Op) -> ZooKeeperClientFixture:
        return self._apply_effects(self.client.invoke(op, self.now))

    def last_sent(self, kind: type) -> Any:
        """Return the last sent message of type `kind`."""
        return next(m for _, m in reversed(self.sent) if type(m) is kind)

    @property
    def last_server(self) -> str:
        """The destination of the last message."""
        return self.sent[-1][0]

    @property
    def requests(self) -> list[Any]:
        """The body of the latest request with each sequence number, in sequence order."""
        bodies = {m.seq: m.body for _, m in self.sent if type(m) is SessionRequest}
        return [bodies[seq] for seq in sorted(bodies)]

    def accept_session(self, zxid: int = 1, session: str = "0x1") -> ZooKeeperClientFixture:
        """Accept the client's last connect request."""
        hello = self.last_sent(ConnectRequest)
        self._item_number = 0
        return self.deliver(ConnectResponse(hello.connection_id, hello.session or session, zxid))

    def reject_session(self, reason: str) -> ZooKeeperClientFixture:
        return self.deliver(SessionRejected(self.last_sent(ConnectRequest).connection_id, reason))

    def reply(
        self, position: int, result: ZkResult, seq: int | None = None
    ) -> ZooKeeperClientFixture:
        """Reply to request `seq`, by default the last one."""
        return self.deliver_item(
            SessionReply(seq or self.last_sent(SessionRequest).seq, position, result)
        )

    def deliver_item(
        self, notice: StreamPayload, number: int | None = None
    ) -> ZooKeeperClientFixture:
        """Deliver item `number` of the session's stream, by default the next one."""
        self._item_number = number or self._item_number + 1
        return self.deliver(
            StreamItem(
                "0x1", self.last_sent(ConnectRequest).connection_id, self._item_number, notice
            )
        )

    def deliver(self, message: Any) -> ZooKeeperClientFixture:
        server = next(to for to, m in reversed(self.sent) if type(m) is ConnectRequest)
        return self._apply_effects(self.client.receive(server, message, self.now))

    def advance(self, ms: int) -> ZooKeeperClientFixture:
        """Advance time by `ms` milliseconds, and fire the timers that become due."""
        end = self.now + ms * MS
        while due := [(t, name) for name, t in self._timers.items() if t <= end]:
            self.now, name = min(due, key=lambda timer: (timer[0], timer[1] == DEADLINE_TIMER))
            del self._timers[name]
            self._apply_effects(self.client.on_timer(name, self.now))
        self.now = end
        return self

    def _apply_effects(self, effects: Iterable[Any]) -> ZooKeeperClientFixture:
        for effect in effects:
            if isinstance(effect, Send):
                self.sent.append((effect.to, effect.message))
            elif isinstance(effect, CompleteOp):
                self.completions.append(effect.op)
            elif isinstance(effect, RecordObservation):
                self.observations.append(effect.op)
            elif isinstance(effect, SetTimer):
                self._timers[effect.name] = self.now + effect.delay
        return self


# Mapping operations to requests, and replies to completions


DATA_RESULT = ZkSuccess([4, STAT])


def last_outcome(client: ZooKeeperClientFixture) -> tuple[Any, ...]:
    completion = client.completions[-1]
    return completion.type, completion.value, completion.error


def test_first_op_opens_session_at_home_server() -> None:
    client = ZooKeeperClientFixture(invoke("read", key=3), connected=False)
    assert client.sent == [("n2", ConnectRequest("", 1, 6000, 0, 0, 1, ()))]
    client.accept_session()
    assert client.sent[1:] == [("n2", SessionRequest("0x1", 1, 1, 0, 0, GetData("/k3")))]


def test_expiry_of_a_session_that_a_duplicated_connect_opened_is_ignored() -> None:
    client = ZooKeeperClientFixture(invoke("read", key=3))
    client.deliver(StreamItem("0x2", 1, 1, SessionExpiredNotice(9)))
    assert client.completions == []
    assert last_outcome(client.reply(2, DATA_RESULT))[:2] == ("ok", 4)


def test_read_of_missing_znode_returns_none() -> None:
    client = ZooKeeperClientFixture(invoke("read", key=3)).reply(9, ZkFailure("NoNode"))
    completion = client.completions[-1]
    assert last_outcome(client) == ("ok", None, UNSET)
    assert (completion.node, completion.session, completion.seq, completion.position) == (
        "n2",
        "0x1",
        1,
        9,
    )


def test_sync_mode_reads_after_a_sync() -> None:
    client = (
        ZooKeeperClientFixture(invoke("read", key=3), syncs=True)
        .reply(9, ZkSuccess())
        .reply(9, DATA_RESULT)
    )
    assert client.requests == [Sync(), GetData("/k3")]
    assert last_outcome(client) == ("ok", 4, UNSET)


def test_write_creates_missing_znode() -> None:
    client = ZooKeeperClientFixture(invoke("write", 5, key=3)).reply(8, ZkFailure("NoNode"))
    assert client.requests == [SetData("/k3", 5, -1), Create("/k3", 5)]
    client.reply(9, ZkSuccess(["/k3", STAT]))
    assert last_outcome(client) == ("ok", 5, UNSET) and client.completions[-1].position == 9


def test_write_that_loses_create_race_retries_set_data() -> None:
    client = ZooKeeperClientFixture(invoke("write", 5, key=3)).reply(8, ZkFailure("NoNode"))
    assert client.reply(9, ZkFailure("NodeExists")).requests[2] == SetData("/k3", 5, -1)


def test_only_writes_reference_the_previous_write() -> None:
    client = ZooKeeperClientFixture(
        invoke("write", 5, key=3), invoke("read", key=3), invoke("write", 6, key=3)
    )
    sent = [m for _, m in client.sent if type(m) is SessionRequest]
    assert [(m.seq, m.prev_write_seq) for m in sent] == [(1, 0), (2, 0), (3, 1)]


def test_cas_sets_at_the_version_it_has_compared() -> None:
    client = ZooKeeperClientFixture(invoke("cas", (4, 5), key=3)).reply(8, DATA_RESULT)
    assert client.requests[1] == SetData("/k3", 5, 7)
    assert last_outcome(client.reply(9, ZkSuccess(STAT))) == ("ok", (4, 5), UNSET)


def test_mismatched_cas_without_sync_reports_no_observed_value() -> None:
    client = ZooKeeperClientFixture(invoke("cas", (3, 5), key=3)).reply(8, DATA_RESULT)
    assert last_outcome(client)[0] == "fail" and last_outcome(client)[2][0] == "busy"
    assert client.completions[-1].observed is UNSET


def test_mismatched_cas_after_sync_reports_observed_value() -> None:
    client = (
        ZooKeeperClientFixture(invoke("cas", (3, 5), key=3), syncs=True)
        .reply(8, ZkSuccess())
        .reply(8, DATA_RESULT)
    )
    assert (client.completions[-1].error, client.completions[-1].observed) == (
        "precondition-failed",
        4,
    )


def test_cas_that_loses_a_race_fails_with_bad_version() -> None:
    client = (
        ZooKeeperClientFixture(invoke("cas", (4, 5), key=3))
        .reply(8, DATA_RESULT)
        .reply(9, ZkFailure("BadVersion"))
    )
    assert last_outcome(client)[::2] == ("fail", "bad-version")


@pytest.mark.parametrize(
    ("f", "value", "body", "result", "expected"),
    [
        ("create", ["/a", 1, "es"], Create("/a", 1, "es"), ["/a7", STAT], ["/a7", STAT_DICT]),
        ("setData", ["/a", 1, -1], SetData("/a", 1), STAT, STAT_DICT),
        ("delete", ["/a", 3], Delete("/a", 3), None, None),
        ("exists", "/a", Exists("/a"), STAT, STAT_DICT),
        ("exists", ["/a", True], Exists("/a"), None, None),
        ("getData", "/a", GetData("/a"), [5, STAT], [5, STAT_DICT]),
        ("getChildren", "/a", GetChildren("/a"), [["b"], STAT], [["b"], STAT_DICT]),
        ("sync", None, Sync(), None, None),
        ("close", None, Close(), None, None),
        (
            "multi",
            [["check", "/a", 1], ["create", "/b", 2, ""]],
            Multi((CheckVersion("/a", 1), Create("/b", 2))),
            [None, ["/b", STAT]],
            [None, ["/b", STAT_DICT]],
        ),
    ],
)
def test_native_op_sends_its_request_and_returns_the_result(
    f: str, value: Any, body: Any, result: Any, expected: Any
) -> None:
    client = ZooKeeperClientFixture(invoke(f, value))
    assert client.last_sent(SessionRequest).body == body
    assert last_outcome(client.reply(9, ZkSuccess(result))) == ("ok", expected, UNSET)


@pytest.mark.parametrize("name", ZK_ERROR_CODES)
def test_server_errors_except_out_of_order_are_definite_failures(name: str) -> None:
    client = ZooKeeperClientFixture(invoke("create", ["/a", 1])).reply(9, ZkFailure(name))
    kind, _, error = last_outcome(client)
    code = error if isinstance(error, str) else error[0]
    if name == "OutOfOrder":  # An earlier write is indeterminate, so this one may still apply.
        assert (kind, error) == ("info", "connection-lost")
        return
    assert kind == "fail" and IS_DEFINITE_FAILURE[code]
    assert code == ZK_ERROR_CODES[name] or error == ["refused", ZK_ERROR_CODES[name]]


def test_multi_error_names_the_failing_op() -> None:
    client = ZooKeeperClientFixture(invoke("multi", [["check", "/a", 1], ["check", "/b", 1]]))
    client.reply(9, ZkFailure("BadVersion", 1))
    assert last_outcome(client)[2] == ["bad-version", "operation 1"]


def test_oversized_write_fails_without_being_sent() -> None:
    ops = [["create", f"/{n}", "x" * 1_000_000] for n in range(9)]
    client = ZooKeeperClientFixture(invoke("multi", ops), connected=False)
    assert (last_outcome(client)[0], last_outcome(client)[2][0], client.sent) == (
        "fail",
        "too-large",
        [],
    )


# Timeouts


def test_write_timeout_is_info_and_ends_the_session() -> None:
    client = ZooKeeperClientFixture(invoke("write", 5, key=3)).advance(1000)
    assert last_outcome(client)[::2] == ("info", "timeout")
    assert (client.completions[-1].session, client.completions[-1].seq) == ("0x1", 1)
    assert [op.value for op in client.observations] == ["opened", "closed"]
    client.invoke(invoke("read", key=3))
    assert client.last_sent(ConnectRequest).session == ""


def test_read_timeout_is_a_definite_failure() -> None:
    assert last_outcome(ZooKeeperClientFixture(invoke("read", key=3)).advance(1000))[::2] == (
        "fail",
        "timeout",
    )


def test_write_without_a_session_is_a_definite_failure() -> None:
    client = ZooKeeperClientFixture(invoke("write", 5, key=3), connected=False).advance(1000)
    assert last_outcome(client)[0] == "fail" and last_outcome(client)[2][0] == "unavailable"


def test_pinned_op_uses_a_session_that_never_moves() -> None:
    client = ZooKeeperClientFixture(invoke("read", key=3, node="n1"), connected=False).advance(999)
    assert {to for to, _ in client.sent} == {"n1"} and len(client.sent) > 2
    client.invoke(invoke("read", key=3))
    assert client.last_server == "n2"


def test_each_op_has_its_own_timeout() -> None:
    client = (
        ZooKeeperClientFixture(invoke("read", 1, key=1))
        .advance(200)
        .invoke(invoke("read", 2, key=2))
    )
    client.advance(799)
    assert client.completions == []
    client.advance(1)
    assert [op.key for op in client.completions] == [1]
    client.advance(200)
    assert [op.key for op in client.completions] == [1, 2]


def test_cas_from_none_creates_the_znode() -> None:
    client = ZooKeeperClientFixture(invoke("cas", (None, 5), key=3)).reply(8, ZkFailure("NoNode"))
    assert client.requests[1] == Create("/k3", 5)
    client.reply(9, ZkFailure("NodeExists"))
    assert last_outcome(client)[::2] == ("fail", "node-exists")


def test_completions_carry_the_operation_that_was_invoked() -> None:
    ops = [invoke("read", process=p, key=p) for p in (4, 5)]
    client = ZooKeeperClientFixture(*ops).reply(9, DATA_RESULT, 1).reply(9, ZkFailure("NoNode"), 2)
    assert [(op.process, op.key, op.value) for op in client.completions] == [
        (4, 4, 4),
        (5, 5, None),
    ]
    assert all(isinstance(op, Op) for op in client.completions)


# Sessions


READ = invoke("read", key=3)
WRITE = invoke("write", 5, key=3)
WATCHING_READ = invoke("getData", ["/a", True])


def watch_events(client: ZooKeeperClientFixture) -> list[object]:
    return [op.value for op in client.observations if op.f == "watch"]


# Response stream


def test_replies_are_processed_in_stream_order() -> None:
    client = ZooKeeperClientFixture(READ, READ)
    client.deliver_item(SessionReply(2, 9, ZkSuccess([6, STAT])), number=2)
    assert client.completions == []
    client.deliver_item(SessionReply(1, 8, DATA_RESULT), number=1)
    assert [(op.value, op.position) for op in client.completions] == [(4, 8), (6, 9)]


def test_duplicate_stream_item_is_processed_once() -> None:
    client = ZooKeeperClientFixture(WATCHING_READ).reply(8, DATA_RESULT)
    for _ in range(2):
        client.deliver_item(WatchNotification("changed", "/a", 9), number=2)
    assert watch_events(client) == [["changed", "/a"]]


def test_late_message_from_earlier_attach_is_ignored() -> None:
    client = ZooKeeperClientFixture(READ)
    old_attach = client.last_sent(ConnectRequest).connection_id
    client.advance(600)  # The client retries, then tries another server.
    assert client.last_sent(ConnectRequest).connection_id > old_attach
    client.accept_session()
    assert client.client.receive("n2", SessionRejected(old_attach, "expired"), client.now) == []


def test_buffered_item_from_earlier_attach_is_discarded() -> None:
    client = ZooKeeperClientFixture(READ, READ)
    client.deliver_item(SessionReply(2, 9, ZkSuccess([6, STAT])), number=2)
    client.reject_session("moved").accept_session().deliver_item(SessionReply(1, 8, DATA_RESULT))
    assert [op.value for op in client.completions] == [4]


# State that survives a move to another server


def test_unanswered_request_is_retried_then_sent_to_next_server() -> None:
    client = ZooKeeperClientFixture(WRITE).advance(249)
    assert len([m for _, m in client.sent if type(m) is SessionRequest]) == 1
    client.advance(1)
    requests = [m for _, m in client.sent if type(m) is SessionRequest]
    assert len(requests) == 2 and requests[0] == requests[1]
    client.advance(250)
    assert client.sent[-1] == ("n3", ConnectRequest("0x1", 2, 6000, 0, 1, 1, ()))
    client.accept_session(zxid=7)
    resent = client.last_sent(SessionRequest)
    assert client.last_server == "n3" and (resent.connection_id, resent.seq, resent.body) == (
        2,
        1,
        requests[0].body,
    )


def test_client_backs_off_while_attempts_to_connect_are_unanswered() -> None:
    fixture = ZooKeeperClientFixture(invoke("getData", key="/a"), connected=False)

    def count_attempts(ms: int) -> int:
        fixture.sent.clear()
        fixture.advance(ms)
        return sum(isinstance(message, ConnectRequest) for _, message in fixture.sent)

    assert count_attempts(2000) == 8
    assert count_attempts(4000) == 4


def test_reconnect_requires_at_least_last_seen_zxid() -> None:
    client = ZooKeeperClientFixture(READ).reply(9, DATA_RESULT).invoke(WRITE).advance(600)
    assert (
        client.last_sent(ConnectRequest).last_seen_zxid,
        client.last_sent(ConnectRequest).min_zxid,
    ) == (9, 9)


def test_session_stays_with_the_server_it_moved_to() -> None:
    client = (
        ZooKeeperClientFixture(WRITE)
        .advance(600)
        .accept_session()
        .reply(9, ZkSuccess(STAT))
        .invoke(READ)
    )
    assert client.last_server == "n3"


def test_unfired_watches_move_with_the_session() -> None:
    client = ZooKeeperClientFixture(
        WATCHING_READ, invoke("exists", ["/b", True]), invoke("getChildren", ["/c", True])
    )
    client.reply(8, DATA_RESULT, 1).reply(8, ZkSuccess(), 2).reply(8, ZkSuccess([[], STAT]), 3)
    client.deliver_item(WatchNotification("changed", "/a", 9))
    client.invoke(READ).advance(600)
    assert client.last_sent(ConnectRequest).watches == (("exist", "/b"), ("child", "/c"))
    # The write at zxid 9 may have fired those too, so the next server looks for changes after 8.
    assert client.last_sent(ConnectRequest).last_seen_zxid == 8
    assert client.last_sent(ConnectRequest).min_zxid == 9


def test_failed_query_registers_no_watch() -> None:
    client = (
        ZooKeeperClientFixture(WATCHING_READ)
        .reply(8, ZkFailure("NoNode"))
        .invoke(READ)
        .advance(600)
    )
    assert client.last_sent(ConnectRequest).watches == ()


def test_read_before_pending_write_fails_when_session_moves() -> None:
    client = ZooKeeperClientFixture(READ, WRITE, READ).advance(600)
    lost = [(op.f, op.type, op.error) for op in client.completions]
    assert lost == [("read", "fail", "connection-lost")]
    client.accept_session()
    sent = [m.seq for to, m in client.sent if type(m) is SessionRequest and to == "n3"]
    assert sent == [1, 2, 3]  # The sequence numbers have no gap.


def test_read_before_pending_write_fails_on_reattach_to_same_server() -> None:
    client = ZooKeeperClientFixture(READ, WRITE, READ).reject_session("moved")
    assert client.last_server == "n2"
    assert [(op.f, op.error) for op in client.completions] == [("read", "connection-lost")]


# Rejected and ended sessions


def test_client_tries_next_server_if_server_is_behind() -> None:
    client = ZooKeeperClientFixture(READ, connected=False).reject_session("behind")
    assert client.last_server == "n3"
    assert client.reject_session("behind").last_server == "n1"
    before = len(client.sent)
    client.reject_session("behind")  # All servers are behind, so the client backs off.
    assert len(client.sent) == before
    assert client.advance(300).last_sent(ConnectRequest).connection_id == 4


def test_client_reattaches_to_server_that_dropped_the_session() -> None:
    client = ZooKeeperClientFixture(READ).reject_session("moved")
    assert client.sent[-1] == ("n2", ConnectRequest("0x1", 2, 6000, 0, 1, 1, ()))


def test_session_expiry_completes_pending_ops() -> None:
    client = ZooKeeperClientFixture(READ, WRITE).reject_session("expired")
    assert [(op.f, op.type, op.error) for op in client.completions] == [
        ("read", "fail", "session-expired"),
        ("write", "info", "session-expired"),
    ]
    assert [op.value for op in client.observations] == ["opened", "expired"]


def test_session_expiry_arrives_through_the_stream() -> None:
    client = (
        ZooKeeperClientFixture(READ).reply(8, DATA_RESULT).deliver_item(SessionExpiredNotice(9))
    )
    event = client.observations[-1]
    assert (event.f, event.value, event.session, event.position) == ("session", "expired", "0x1", 9)
    client.invoke(READ)
    assert client.last_sent(ConnectRequest).session == ""


def test_out_of_order_write_ends_the_session() -> None:
    client = ZooKeeperClientFixture(WRITE, WRITE).reply(9, ZkFailure("OutOfOrder"), 1)
    assert [(op.type, op.error) for op in client.completions] == [("info", "connection-lost")] * 2
    assert client.observations[-1].value == "closed"


def test_ops_pipelined_after_close_fail() -> None:
    client = ZooKeeperClientFixture(invoke("close"), READ).reply(9, ZkSuccess(), 1)
    assert [(op.f, op.type) for op in client.completions] == [("close", "ok"), ("read", "fail")]
    assert client.observations[-1].value == "closed"


# Keepalive


def test_idle_session_pings_at_a_third_of_its_timeout() -> None:
    client = ZooKeeperClientFixture(READ).reply(8, DATA_RESULT).advance(1999)
    assert not any(type(m) is SessionPing for _, m in client.sent)
    client.advance(251)
    assert client.sent[-1] == ("n2", SessionPing("0x1", 1, 1, 2))


def test_idle_session_whose_pings_are_answered_stays() -> None:
    client = ZooKeeperClientFixture(READ).reply(8, DATA_RESULT)
    for _ in range(10):
        client.advance(1000).deliver(SessionPong("0x1", 1))
    assert {to for to, _ in client.sent} == {"n2"}
    assert sum(type(m) is SessionPing for _, m in client.sent) >= 3


def test_idle_client_without_session_sends_nothing() -> None:
    client = ZooKeeperClientFixture(invoke("close")).reply(9, ZkSuccess())
    sent_count = len(client.sent)
    assert len(client.advance(20_000).sent) == sent_count


def test_idle_session_with_unanswered_pings_moves_before_expiry() -> None:
    client = ZooKeeperClientFixture(READ).reply(8, DATA_RESULT).advance(4000)
    assert client.last_server != "n2" and type(client.sent[-1][1]) is ConnectRequest
