"""Tests for a server's per-client connection: request ordering and the response stream."""

from __future__ import annotations

from typing import Any

from weaklink.systems.zookeeper.limits import DEFAULT_LIMITS
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    ConnectResponse,
    Create,
    GetData,
    SessionReply,
    SessionRequest,
    Sync,
    ZkSuccess,
)
from weaklink.systems.zookeeper.server import ClientConnection
from weaklink.systems.zookeeper.state_machine import AppliedWrite

READ = GetData("/a")
WRITE = Create("/a")


def make_connection(*bodies: Any, first_seq: int = 1) -> ClientConnection:
    """Return a connection with `bodies` enqueued as requests, numbered from `first_seq`."""
    hello = ConnectRequest("0x1", 2, 6000, 5, 5, first_seq, ())
    connection = ClientConnection("c0", ConnectResponse(2, "0x1", 7), 6000, hello, 0)
    for seq, body in enumerate(bodies, first_seq):
        connection.enqueue(make_request(seq, body))
    return connection


def make_request(seq: int, body: Any = READ) -> SessionRequest:
    return SessionRequest("0x1", 2, seq, 0, 0, body)


def test_requests_are_queued_in_sequence_order() -> None:
    connection = make_connection()
    assert connection.enqueue(make_request(3)) == [] and connection.enqueue(make_request(2)) == []
    assert [w.request.seq for w in connection.enqueue(make_request(1))] == [1, 2, 3]
    assert connection.next_seq == 4


def test_sequence_numbers_continue_from_client_position() -> None:
    connection = make_connection(READ, first_seq=8)
    assert connection.next_seq == 9 and connection.find_request(8) is connection.queue[0]
    assert connection.find_request(7) is None and connection.find_request(9) is None


def test_writes_are_forwarded_once_and_pending_ones_again_to_new_leader() -> None:
    connection = make_connection(WRITE, READ, WRITE)
    assert [f.seq for f in connection.take_writes_to_forward()] == [1, 3]
    assert list(connection.take_writes_to_forward()) == []
    assert [f.seq for f in connection.take_writes_to_forward(resend=True)] == [1, 3]
    connection.queue[0].applied = AppliedWrite(1, 9, ZkSuccess())
    assert [f.seq for f in connection.take_writes_to_forward(resend=True)] == [3]


def test_write_after_sync_is_not_forwarded_until_sync_completes() -> None:
    connection = make_connection(WRITE, Sync(), WRITE)
    assert [f.seq for f in connection.take_writes_to_forward()] == [1]
    connection.queue.popleft()
    connection.queue.popleft()
    assert [f.seq for f in connection.take_writes_to_forward()] == [3]


def test_stream_items_are_numbered_and_retained_until_acknowledged() -> None:
    connection = make_connection()
    items = [
        connection.append_to_stream(SessionReply(seq, seq + 10, ZkSuccess())) for seq in (1, 2, 3)
    ]
    assert [item.stream_seq for item in items] == [1, 2, 3] and connection.unacked_items() == items
    connection.acknowledge(2)
    assert connection.unacked_items() == items[2:]


def test_unacknowledged_items_are_resent_in_bounded_batches() -> None:
    connection = make_connection()
    for seq in range(DEFAULT_LIMITS.resend_batch + 20):
        connection.append_to_stream(SessionReply(seq, seq, ZkSuccess()))
    assert [item.stream_seq for item in connection.unacked_items()] == list(
        range(1, DEFAULT_LIMITS.resend_batch + 1)
    )


def test_session_tracks_highest_zxid_sent_to_client() -> None:
    connection = make_connection()
    assert connection.max_zxid == 5
    connection.append_to_stream(SessionReply(1, 9, ZkSuccess()))
    connection.append_to_stream(SessionReply(2, 8, ZkSuccess()))
    assert connection.max_zxid == 9
