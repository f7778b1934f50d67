"""Tests of the state machine that applies request-level faults to a connection."""

from __future__ import annotations

from typing import Any

import h11
import pytest

from apps.tests.support.fakes.intercepted_connection import FakeConnection
from weaklink.apps.intercept.actions import DisruptRequests
from weaklink.apps.intercept.interceptor import Forwarding
from weaklink.apps.intercept.protocols.decoder import Request
from weaklink.apps.intercept.request_faults import AffectedRequest
from weaklink.apps.intercept.step_tracker import StepOccurrence
from weaklink.apps.intercept.steps import (
    REPEATABLE_EFFECTS,
    Step,
    StepEffect,
    StepFault,
    StepKind,
    StepReached,
)
from weaklink.nemesis.actions import CLIENTS

STATUS, RESET, DELAY, LOSE, FRAGMENT, HOLD = REPEATABLE_EFFECTS
GET = b"GET /a?token=secret HTTP/1.1\r\nhOsT:  x \r\n\r\n"
OK = b"HTTP/1.1 200 Fine\r\nContent-Length: 2\r\n\r\nok"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
EXPECT = b"PUT /b HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n"
UPGRADE = b"GET /ws HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
SWITCH = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n%x;x=1\r\n%b\r\n0\r\nSum: 1\r\n\r\n" % (len(GET), GET)
# In each exchange, the client and the server take turns. Some bodies look like requests.
EXCHANGES = {
    "plain": [GET, OK],
    "chunked": [b"POST /b HTTP/1.1\r\nHost: x\r\n" + CHUNKED, b"HTTP/1.1 200 OK\r\n" + CHUNKED],
    "length": [
        b"POST /b HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(GET), GET),
        OK,
    ],
    "continue": [EXPECT, CONTINUE, b"body", OK],
    "head": [b"HEAD /b HTTP/1.1\r\nHost: x\r\n\r\n", OK.removesuffix(b"ok")],
    "not modified": [GET, b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"],
    "early hints": [GET, b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK],
    "early response": [EXPECT.replace(b"Expect", b"Other"), OK, b"body"],
    "http/1.0": [b"GET /b HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", OK.replace(b"1.1", b"1.0")],
    "refused upgrade": [UPGRADE, OK],
}
OTHER_PROTOCOLS = {
    "tls": [b"\x16\x03\x01\x02\x00", b"\x16\x03\x03"],
    "redis": [b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"],
    "inline redis": [b"GET /key\r\n", b"$-1\r\n"],
    "no newline": [b"PING", b"PONG"],
    "server first": [b"", b"INFO {}\r\n"],
    "malformed": [b"GET /a HTTP/1.1\r\nno colon\r\n\r\n", b"HTTP/1.1 400 Bad\r\n\r\n"],
}


@pytest.fixture(params=[1, 7, 1 << 20])
def connection(request: pytest.FixtureRequest) -> FakeConnection:
    return FakeConnection(chunk_size=request.param)


def parse_status(data: bytes, method: str = "GET") -> int:
    """Return the final status of a complete response, with nothing after it."""
    parser = h11.Connection(h11.CLIENT)
    parser.send(h11.Request(method=method, target="/", headers=[("host", "x")]))
    parser.receive_data(data)
    events = []
    while not isinstance(event := parser.next_event(), h11.EndOfMessage):
        assert event is not h11.NEED_DATA
        events.append(event)
    assert not parser.trailing_data[0]
    return next(event.status_code for event in events if isinstance(event, h11.Response))


@pytest.mark.parametrize("name", EXCHANGES)
def test_fault_hits_next_request_on_a_connection_opened_earlier(
    connection: FakeConnection, name: str
) -> None:
    for _ in range(2):
        connection.assert_forwards(*EXCHANGES[name])
    connection.inject(RESET)
    assert connection.talk(GET) == Forwarding(eof_to_server=True, reset_client=True)
    assert connection.affected == [
        AffectedRequest("http", RESET, "worker", "api", "GET", "/a", label="GET /a")
    ]
    assert connection.faults.remove_rule("http") == {"requests": 1}


@pytest.mark.parametrize("name", OTHER_PROTOCOLS)
def test_other_protocols_pass_during_a_fault(connection: FakeConnection, name: str) -> None:
    connection.inject(RESET)
    connection.assert_forwards(*OTHER_PROTOCOLS[name], GET, OK)
    assert connection.faults.remove_rule("http") == {}


@pytest.mark.parametrize(
    "handshake",
    [
        (UPGRADE, SWITCH + b"\x81\0"),
        (b"CONNECT /x HTTP/1.1\r\nHost: x\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"),
        (EXPECT, b"HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n"),
    ],
)
def test_connection_is_not_parsed_after_its_framing_becomes_unknown(
    connection: FakeConnection, handshake: tuple[bytes, bytes]
) -> None:
    connection.assert_forwards(*handshake)
    connection.inject(RESET)
    connection.assert_forwards(GET, b"\xff")


@pytest.mark.parametrize("name", ["plain", "chunked", "length", "head", "http/1.0"])
def test_status_is_sent_after_the_whole_request(connection: FakeConnection, name: str) -> None:
    connection.inject(STATUS)
    request = EXCHANGES[name][0]
    assert not connection.talk(request[:-1]).to_client
    received = connection.talk(request[-1:], b"HTTP/1.1 400 Empty request\r\n\r\n", GET)
    assert parse_status(received.to_client, "HEAD" if name == "head" else "GET") == 503
    assert received.eof_to_client and received.eof_to_server and not received.to_server
    assert len(connection.affected) == 1


def test_status_does_not_leave_a_client_waiting_for_continue(connection: FakeConnection) -> None:
    connection.inject(STATUS)
    assert connection.talk(EXPECT).to_client == CONTINUE
    assert parse_status(connection.talk(b"body").to_client) == 503


@pytest.mark.parametrize(("source", "is_marked"), [(CLIENTS, True), ("worker", False)])
def test_only_responses_to_clients_are_marked(source: str, is_marked: bool) -> None:
    connection = FakeConnection(source)
    connection.inject(STATUS)
    assert (b"weaklink-injected" in connection.talk(GET).to_client) is is_marked


@pytest.mark.parametrize("name", ["plain", "chunked", "continue", "head"])
def test_lost_response_is_reset_only_after_its_end(connection: FakeConnection, name: str) -> None:
    connection.inject(LOSE)
    *turns, last = EXCHANGES[name]
    assert not connection.talk(*turns, last[:-1]).reset_client
    received = connection.talk(*[b""] * len(turns), last[-1:])
    assert received.reset_client and received.to_server == b"".join(EXCHANGES[name][::2])
    assert received.to_client == (CONTINUE if name == "continue" else b"")
    assert [request.status for request in connection.affected] == [200]


def test_response_that_ends_with_the_connection_can_be_lost(connection: FakeConnection) -> None:
    connection.inject(LOSE)
    connection.talk(GET, b"HTTP/1.0 200 OK\r\n\r\nok")
    connection.interceptor.feed(b"", is_from_client=False)
    assert connection.received == Forwarding(GET, eof_to_server=True, reset_client=True)


def test_delay_holds_back_the_response_and_the_end_of_the_stream(
    connection: FakeConnection,
) -> None:
    connection.inject(DELAY)
    connection.talk(GET, OK)
    connection.interceptor.feed(b"", is_from_client=False)
    assert connection.received == Forwarding(to_server=GET)
    assert connection.run_timers() == Forwarding(to_client=OK, eof_to_client=True)


def test_pipelined_requests_keep_their_order_and_precede_eof(connection: FakeConnection) -> None:
    second = GET.replace(b"/a", b"/b")
    connection.inject(DELAY, path="/a")
    connection.talk(GET + second)
    connection.interceptor.feed(b"", is_from_client=True)
    assert connection.talk(b"", OK + OK) == Forwarding(GET + second, eof_to_server=True)
    assert connection.run_timers() == Forwarding(to_client=OK + OK)


@pytest.mark.parametrize("effect", [DELAY, LOSE])
def test_response_after_healing_is_not_affected(effect: StepEffect) -> None:
    connection = FakeConnection()
    connection.inject(effect)
    connection.assert_forwards(GET)
    assert connection.faults.remove_rule("http") == {}
    connection.assert_forwards(b"", OK)
    assert not connection.affected


def test_truncated_request_reaches_the_server_before_eof() -> None:
    connection = FakeConnection()
    connection.talk(GET[:9])
    connection.interceptor.feed(b"", is_from_client=True)
    assert connection.received == Forwarding(GET[:9], eof_to_server=True)


@pytest.mark.parametrize(
    ("scope", "target", "is_affected"),
    [
        ({"method": "POST"}, "/a", False),
        ({"method": "GET", "path": "/a"}, "/a?b=1", True),
        ({"path": "/a"}, "/ab", False),
        ({"path": "/a.b"}, "/axb", False),
        ({"path": "/a"}, "http://api:80/a", True),
        ({"path": "/a b"}, "/a%20b", True),
        ({"path": "/a/*"}, "/a/1/b", True),
        ({"path": "/a/{id}"}, "/a/1", True),
        ({"path": "/a/{id}"}, "/a/1/b", False),
    ],
)
def test_method_and_path_select_requests(
    scope: dict[str, str], target: str, is_affected: bool
) -> None:
    connection = FakeConnection()
    connection.inject(RESET, **scope)
    connection.talk(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert bool(connection.affected) is is_affected


def test_probability_selects_a_fraction_and_leaves_the_rest_to_later_faults() -> None:
    connection = FakeConnection()
    connection.faults.add_rule(DisruptRequests("other link", (("api", "worker"),), RESET))
    connection.inject(DELAY, "first", probability=0.25)
    connection.inject(DELAY, "second")
    for _ in range(200):
        connection.talk(GET, OK)
        connection.run_timers()
    first, second = (connection.faults.remove_rule(tag)["requests"] for tag in ("first", "second"))
    assert 30 < first < 70 and first + second == 200


def add_step_fault(
    connection: FakeConnection, effect: str, label: str = "GET /a", **fields: Any
) -> str:
    rule = StepFault(Step("worker", "api", label), StepEffect(effect), **fields).to_rule()
    connection.faults.add_rule(rule)
    return rule.tag


def list_deliveries(connection: FakeConnection, requests: list[bytes]) -> list[bool]:
    """Send each request on a new connection, and return which ones the server received."""
    delivered = []
    for request in requests:
        connection.reconnect()
        delivered.append(bool(connection.talk(request).to_server))
    return delivered


def test_occurrence_and_count_select_consecutive_requests(connection: FakeConnection) -> None:
    tag = add_step_fault(connection, "error", error="429", occurrence=2, count=2)
    assert list_deliveries(connection, [GET] * 4) == [True, False, False, True]
    assert sum(isinstance(event, StepReached) for event in connection.affected) == 1
    assert connection.faults.remove_rule(tag) == {"requests": 2}


def test_persistent_error_spreads_to_the_link_until_it_ends(connection: FakeConnection) -> None:
    tag = add_step_fault(connection, "persistent-error", error="503")
    other = GET.replace(b"/a", b"/b")
    assert not connection.interceptor.persistent_error
    assert list_deliveries(connection, [other, GET, other, GET]) == [True, False, False, False]
    assert connection.interceptor.persistent_error == "503"
    assert not connection.faults.find_persistent_error(("other1", "other2"))
    connection.faults.remove_rule(tag)
    assert not connection.interceptor.persistent_error
    assert list_deliveries(connection, [GET]) == [True]


def test_error_that_the_protocol_lacks_is_not_injected(connection: FakeConnection) -> None:
    add_step_fault(connection, "error", error="deadlock")
    connection.assert_forwards(GET, OK)
    assert not connection.affected


def test_step_fault_waits_if_an_older_rule_takes_its_occurrence(connection: FakeConnection) -> None:
    connection.inject(RESET, count=1)
    add_step_fault(connection, "error", error="503")
    assert list_deliveries(connection, [GET] * 3) == [False, False, True]


def test_request_is_held_by_one_rule_and_its_reply_lost_by_another(
    connection: FakeConnection,
) -> None:
    tag = add_step_fault(connection, "hold")
    connection.inject(LOSE)
    assert connection.talk(GET) == Forwarding()
    assert connection.interceptor.count_held_bytes(is_from_client=True) == len(GET)
    connection.faults.remove_rule(tag)
    assert connection.talk(b"", OK) == Forwarding(GET, eof_to_server=True, reset_client=True)


def test_crash_hides_everything_until_its_rule_is_removed(connection: FakeConnection) -> None:
    tag = add_step_fault(connection, "crash-after")
    connection.talk(GET, OK)
    connection.interceptor.feed(b"", is_from_client=False)
    assert connection.received == Forwarding(GET)
    connection.faults.remove_rule(tag)
    assert connection.received == Forwarding(GET, eof_to_server=True, reset_client=True)


def test_fragments_split_a_character_and_add_up_to_the_reply() -> None:
    connection = FakeConnection()
    reply = OK.replace(b"2\r", b"5\r") + "é!".encode()
    add_step_fault(connection, "fragment-reply")
    assert connection.talk(GET, reply) == Forwarding(GET)
    prefixes = []
    for _, release in connection.timers:
        release()
        prefixes.append(connection.received.to_client)
    assert reply[:1] in prefixes and reply[:-2] in prefixes and prefixes[-1] == reply
    connection.assert_forwards(GET, OK)


def test_message_that_resembles_a_known_protocol_is_not_withheld_forever() -> None:
    connection = FakeConnection()
    assert connection.talk(b"GET") == Forwarding()
    assert connection.run_timers() == Forwarding(b"GET")


def test_positions_restart_with_each_client_operation() -> None:
    connection = FakeConnection()
    connection.faults.start_recording([])
    operation = StepOccurrence((CLIENTS, "worker"), Request("POST /", StepKind.WRITE), "")
    for _ in range(10):
        connection.faults.observe(operation, connection.random)
        connection.talk(b"debit\n", b"ok\n", b"credit\n", b"ok\n")
    assert {event.step.request for event in connection.affected} == {
        "POST /",
        "message 1",
        "message 2",
    }


def test_empty_replies_to_a_write_are_a_separate_step() -> None:
    connection = FakeConnection()
    poll = b"*2\r\n$4\r\nLPOP\r\n$4\r\njobs\r\n"
    connection.faults.start_recording([])
    connection.talk(poll, b"$-1\r\n", poll, b"$-1\r\n", poll, b"$1\r\n7\r\n")
    requests = [
        (event.occurrence, event.is_waiting) for event in connection.affected if not event.is_reply
    ]
    assert requests == [(1, False), (2, False), (3, True), (3, False)]
    assert [
        (event.step.request, event.occurrence) for event in connection.affected if event.is_reply
    ] == [
        ("LPOP jobs returning nothing", 1),
        ("LPOP jobs returning nothing", 2),
        ("LPOP jobs", 1),
    ]
    add_step_fault(connection, "lose-reply", "")
    assert not connection.talk(poll, b"$-1\r\n").reset_client
    add_step_fault(connection, "lose-reply", "LPOP jobs returning nothing")
    assert connection.talk(poll, b"$-1\r\n").reset_client


def test_response_that_continues_over_operations_has_deliveries() -> None:
    connection = FakeConnection()
    connection.talk(GET, b"HTTP/1.1 200 OK\r\n\r\n")
    add_step_fault(connection, "lose-reply", "deliver more of GET /a")
    for event in (b"data: 1\n\n", b"data: 2\n\n"):
        connection.faults.client_requests += 1
        received = connection.talk(b"", event)
    assert received.to_client.endswith(b"data: 1\n\n") and received.reset_client


def test_server_does_not_recover_within_a_pipeline() -> None:
    connection = FakeConnection()
    first, second = (b"*2\r\n$4\r\nINCR\r\n$1\r\n%b\r\n" % key for key in (b"a", b"b"))
    add_step_fault(connection, "error", "INCR a", error="loading")
    assert second not in connection.talk(first + second).to_server
    assert second in connection.talk(second).to_server


def test_termination_starts_while_the_reply_has_been_held_for_a_while() -> None:
    connection = FakeConnection()
    add_step_fault(connection, "terminate")
    assert connection.talk(GET, OK) == Forwarding(GET) and not connection.affected
    (_, signal), (_, release) = sorted(connection.timers, key=lambda timer: timer[0])
    signal()
    assert isinstance(connection.affected[0], StepReached) and not connection.received.to_client
    release()
    assert connection.received.to_client == OK
