"""Tests for the adapter that runs a client coroutine as a state machine."""

from __future__ import annotations

import pytest
from msgspec import Struct

from weaklink.harness.base.durations import MS
from weaklink.harness.clients.coroutine import (
    COROUTINE_TIMER,
    ClientCoroutine,
    CoroutineClient,
    SendAndWait,
    Sleep,
)
from weaklink.harness.history.op import fail, info, invoke, ok
from weaklink.harness.interfaces.state_machine import CancelTimer, CompleteOp, Send, SetTimer


class GetRequest(Struct, frozen=True):
    id: int


class GetResponse(Struct, frozen=True):
    id: int
    value: int


class UnrelatedMessage(Struct, frozen=True):
    text: str


def try_two_nodes(op, now) -> ClientCoroutine:
    """Send the request to n1, then to n2, then sleep and fail."""
    for node in ("n1", "n2"):
        reply = yield SendAndWait(node, GetRequest(1), 100 * MS)
        if reply is not None:
            return ok(op, reply.message.value, node=reply.source)
    yield Sleep(50 * MS)
    return fail(op, "unavailable")


def make_client(run=try_two_nodes, timeout=1000 * MS) -> CoroutineClient:
    return CoroutineClient(run, timeout=timeout)


READ = invoke("read", process=3)
WRITE = invoke("write", 5, process=3)


def test_request_sends_the_message_and_sets_a_timer():
    effects = list(make_client().invoke(READ, 10))
    assert effects == [Send("n1", GetRequest(1)), SetTimer(COROUTINE_TIMER, 100 * MS)]


def test_reply_completes_the_operation_with_the_responding_node():
    client = make_client()
    client.invoke(READ, 0)
    effects = list(client.receive("n1", GetResponse(1, 42), 5))
    assert effects == [CancelTimer(COROUTINE_TIMER), CompleteOp(ok(READ, 42, node="n1"))]


def test_reply_to_another_request_is_ignored():
    client = make_client()
    client.invoke(READ, 0)
    assert list(client.receive("n1", GetResponse(2, 42), 5)) == []
    assert list(client.receive("n1", UnrelatedMessage("x"), 5)) == []


def test_late_reply_after_the_completion_is_ignored():
    client = make_client()
    client.invoke(READ, 0)
    client.receive("n1", GetResponse(1, 42), 5)
    assert list(client.receive("n1", GetResponse(1, 42), 6)) == []
    assert list(client.on_timer(COROUTINE_TIMER, 100 * MS)) == []


def test_request_timeout_resumes_with_none():
    client = make_client()
    client.invoke(READ, 0)
    assert list(client.on_timer(COROUTINE_TIMER, 100 * MS)) == [
        Send("n2", GetRequest(1)),
        SetTimer(COROUTINE_TIMER, 100 * MS),
    ]


def test_late_reply_from_the_first_node_satisfies_the_retry():
    client = make_client()
    client.invoke(READ, 0)
    client.on_timer(COROUTINE_TIMER, 100 * MS)
    assert list(client.receive("n1", GetResponse(1, 7), 101 * MS))[-1] == CompleteOp(
        ok(READ, 7, node="n1")
    )


def test_reply_during_a_sleep_is_ignored():
    client = make_client()
    client.invoke(READ, 0)
    client.on_timer(COROUTINE_TIMER, 100 * MS)
    assert list(client.on_timer(COROUTINE_TIMER, 200 * MS)) == [SetTimer(COROUTINE_TIMER, 50 * MS)]
    assert list(client.receive("n1", GetResponse(1, 7), 201 * MS)) == []
    assert list(client.on_timer(COROUTINE_TIMER, 250 * MS))[-1] == CompleteOp(
        fail(READ, "unavailable")
    )


def test_deadline_completes_a_read_as_fail_and_a_write_as_info():
    for op, complete in ((READ, fail), (WRITE, info)):
        client = make_client(timeout=150 * MS)
        client.invoke(op, 0)
        assert list(client.on_timer(COROUTINE_TIMER, 100 * MS))[-1] == SetTimer(
            COROUTINE_TIMER, 50 * MS
        )
        assert list(client.on_timer(COROUTINE_TIMER, 150 * MS)) == [
            CompleteOp(complete(op, "timeout"))
        ]


def test_send_is_forwarded_without_waiting():
    def send_then_request(op, now) -> ClientCoroutine:
        yield Send("n2", GetRequest(9))
        yield SendAndWait("n1", GetRequest(1), 10)
        return ok(op)

    effects = list(make_client(send_then_request).invoke(READ, 0))
    assert effects == [
        Send("n2", GetRequest(9)),
        Send("n1", GetRequest(1)),
        SetTimer(COROUTINE_TIMER, 10),
    ]


def test_coroutine_that_never_waits_completes_immediately():
    def reject(op, now):
        return fail(op, "unsupported")

    assert list(make_client(reject).invoke(READ, 0)) == [CompleteOp(fail(READ, "unsupported"))]


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (None, r"run returned None: expected ok\(op, ...\), fail"),
        (
            GetRequest(1),
            r"run yielded GetRequest\(id=1\): expected SendAndWait, Sleep, Send or ReportState",
        ),
        (Sleep(MS * 0.5), "run waits 500000.0: expected integer nanoseconds, such as SECOND // 10"),
    ],
)
def test_invalid_yield_or_return_raises_a_descriptive_error(step, message):
    def run(op, now):
        if step:
            yield step

    with pytest.raises(TypeError, match=message):
        make_client(run).invoke(READ, 0)


def test_client_handles_consecutive_operations():
    client = make_client()
    for value in (1, 2):
        client.invoke(READ, value * 1000)
        assert list(client.receive("n1", GetResponse(1, value), value * 1000 + 1))[
            -1
        ] == CompleteOp(ok(READ, value, node="n1"))
