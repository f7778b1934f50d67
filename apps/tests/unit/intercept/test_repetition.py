"""What the sender and the receiver of a repeated request observe."""

from __future__ import annotations

import pytest

from apps.tests.support.fakes.intercepted_connection import FakeConnection
from weaklink.apps.intercept.interceptor import Interceptor
from weaklink.apps.intercept.repetition import LONG_ROUNDS
from weaklink.apps.intercept.steps import Step, StepEffect, StepFault

HEAD = b"POST /a HTTP/1.1\r\nHost: api\r\n"
POST = HEAD + b"Content-Length: 6\r\n\r\nsecret"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n6\r\nsecret\r\n0\r\n\r\n"
EFFECTS = [StepEffect.REPEAT, StepEffect.REPEAT_CONCURRENTLY]


def reply(status: int, body: bytes = b"", header: bytes = b"Date: 1") -> bytes:
    return b"HTTP/1.1 %d X\r\n%b\r\nContent-Length: %d\r\n\r\n" % (status, header, len(body)) + body


def make_fault(effect: StepEffect, *, only_repeatable: bool = False) -> StepFault:
    return StepFault(Step("worker", "api", ""), effect, only_repeatable=only_repeatable)


def connect(fault: StepFault, chunk_size: int = 1 << 16) -> FakeConnection:
    connection = FakeConnection(chunk_size=chunk_size)
    connection.faults.add_rule(fault.to_rule())
    return connection


@pytest.mark.parametrize("effect", EFFECTS)
@pytest.mark.parametrize(("sent", "chunk_size"), [(POST, 1000), (POST, 1), (CHUNKED, 3)])
@pytest.mark.parametrize(
    ("first", "second", "is_delivered"),
    [
        (reply(200, b"a"), reply(200, b"a", b"Date: 2"), True),
        (reply(201), reply(409), True),
        (reply(200), reply(404), True),
        (reply(409), reply(201), False),
        (reply(409), reply(500), False),
        (reply(200, b"duplicate"), reply(200, b"created"), False),
        (reply(303, b"", b"Location: /error"), reply(303, b"", b"Location: /done"), False),
        (reply(200, b"", b"ETag: v1"), reply(200, b"", b"ETag: v2"), False),
        (reply(409), b"", False),
        (reply(409), b"garbage\r\n\r\n", False),
    ],
)
def test_sender_gets_its_reply_only_if_the_copy_cannot_contradict_it(
    effect: StepEffect,
    sent: bytes,
    chunk_size: int,
    first: bytes,
    second: bytes,
    is_delivered: bool,
) -> None:
    connection = connect(make_fault(effect), chunk_size)
    received = connection.talk(sent)
    if effect is StepEffect.REPEAT:
        assert not connection.copies
        connection.talk(b"", first)
        assert connection.copies[0].on_connect() == sent
        assert not received.to_client
        connection.copies[0].on_data(second)
    else:
        assert received.to_server != sent
        assert connection.copies[0].on_connect() == sent
        connection.copies[0].on_data(second)
        connection.talk(b"", first)

    assert received.to_server == sent
    assert received.to_client == (first if is_delivered else b"")
    assert received.reset_client == (not is_delivered)
    assert not connection.open_copies
    assert connection.faults.remove_rule(make_fault(effect).trigger) == {"requests": 1}
    assert "secret" not in repr(connection.affected)


def test_pipelined_neighbors_are_not_repeated() -> None:
    connection = connect(make_fault(StepEffect.REPEAT, only_repeatable=True))
    put = POST.replace(b"POST", b"PUT")
    replies = reply(201) + reply(200) + reply(202)
    assert connection.talk(POST + put + POST, replies).to_client == reply(201)
    assert connection.copies[0].on_connect() == put
    connection.copies[0].on_data(reply(200))
    assert connection.received.to_client == replies


def test_endless_replies_end_with_the_fault() -> None:
    connection = connect(fault := make_fault(StepEffect.REPEAT))
    connection.talk(POST, b"HTTP/1.1 200 OK\r\n\r\nstream")
    connection.run_timers()
    connection.copies[0].on_connect()
    connection.faults.remove_rule(fault.trigger)
    assert connection.received.reset_client and not connection.open_copies


def test_writes_wait_for_each_other_only_during_a_concurrent_repeat() -> None:
    connection = connect(make_fault(StepEffect.REPEAT_CONCURRENTLY))
    other = FakeConnection()
    other.interceptor = Interceptor(("api", "store"), connection.faults, other)
    connection.talk(POST)
    connection.copies[0].on_connect()
    other.assert_forwards(b"GET /a HTTP/1.1\r\n\r\n", reply(404))
    assert not other.talk(POST).to_server
    other.run_timers()
    assert other.received.to_server == POST

    connection.copies[0].on_data(reply(200))
    connection.talk(b"", reply(200))
    other.assert_forwards(POST)


@pytest.mark.parametrize(
    ("polling_service", "paths"), [("api", [b"/poll"]), ("worker", [b"/w", b"/x", b"/y", b"/z"])]
)
def test_earlier_polls_do_not_shorten_the_hold_of_a_write(
    polling_service: str, paths: list[bytes]
) -> None:
    poller = FakeConnection(polling_service)
    writer = FakeConnection()
    writer.interceptor = Interceptor(("api", "store"), poller.faults, writer)
    poller.faults.hold_writes()
    for path in paths * 20:
        poller.talk(POST.replace(b"/a", path))
        poller.run_timers()
        poller.talk(b"", reply(200))
    poller.talk(POST.replace(b"/a", paths[0]))

    writer.talk(POST)
    poller.run_timers()
    assert not writer.received.to_server
    assert [delay for delay, _ in writer.timers] == [LONG_ROUNDS[0]]
    assert writer.run_timers().to_server == POST


@pytest.mark.parametrize("effect", EFFECTS)
@pytest.mark.parametrize(
    "turns",
    [
        [HEAD + b"Content-Length: 2000000\r\n\r\n" + b"x" * 2_000_000, reply(200)],
        [POST[:-1], reply(413)],
        [b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", b":1\r\n"],
    ],
)
def test_request_that_cannot_be_repeated_is_forwarded_and_reported(
    effect: StepEffect, turns: list[bytes]
) -> None:
    connection = connect(make_fault(effect))
    connection.assert_forwards(*turns)
    (report,) = connection.affected
    assert report.skip_reason and not connection.copies


def test_refused_copy_releases_the_original() -> None:
    connection = connect(make_fault(StepEffect.REPEAT_CONCURRENTLY))
    connection.talk(POST)
    connection.copies[0].on_data(b"")
    assert connection.received.to_server == POST
    assert connection.affected[0].skip_reason
