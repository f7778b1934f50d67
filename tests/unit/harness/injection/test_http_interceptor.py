"""Tests of the state machine that applies request-level faults to a connection."""

from __future__ import annotations

from random import Random
from typing import Any

import h11
import pytest

from weaklink.harness.contracts.nemesis import CLIENTS, DisruptRequests
from weaklink.harness.contracts.request_faults import AffectedRequest, RequestEffect
from weaklink.harness.injection.http_interceptor import Forwarding, RequestFaults

STATUS, RESET, DELAY, LOSE = RequestEffect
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
    "http/2": [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"\0\0\0\4"],
    "redis": [b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"],
    "inline redis": [b"GET /key\r\n", b"$-1\r\n"],
    "no newline": [b"PING", b"PONG"],
    "server first": [b"", b"INFO {}\r\n"],
    "malformed": [b"GET /a HTTP/1.1\r\nno colon\r\n\r\n", b"HTTP/1.1 400 Bad\r\n\r\n"],
}


class Connection:
    """An intercepted connection that accumulates what each end receives."""

    def __init__(self, source: str = "worker", chunk_size: int = 1 << 20) -> None:
        self.link, self.chunk_size = (source, "api"), chunk_size
        self.affected: list[AffectedRequest] = []
        self.faults = RequestFaults(self.affected.append)
        self.interceptor = self.faults.create_interceptor(self.link, Random(0).random)
        self.received = Forwarding()

    def inject(self, effect: RequestEffect, tag: str = "http", **fields: Any) -> None:
        fields |= {STATUS: {"status": 503}, DELAY: {"delay": 7}}.get(effect, {})
        self.faults.add(DisruptRequests(tag, (self.link,), effect, **fields))

    def add(self, output: Forwarding) -> None:
        total = self.received
        assert not (total.eof_to_server and (output.to_server or output.eof_to_server))
        assert not (total.eof_to_client and (output.to_client or output.eof_to_client))
        for name in {*Forwarding.__struct_fields__} - {"discarded"}:
            setattr(total, name, getattr(total, name) + getattr(output, name))

    def talk(self, *turns: bytes) -> Forwarding:
        """Let the client and the server send in turn, and return what they received."""
        for index, data in enumerate(turns):
            send = self.interceptor.on_server_data if index % 2 else self.interceptor.on_client_data
            for start in range(0, len(data), self.chunk_size):
                self.add(send(data[start : start + self.chunk_size]))
        return self.received

    def assert_forwards(self, *turns: bytes) -> None:
        """Assert that each turn arrives unchanged before the next one starts."""
        for index, data in enumerate(turns):
            self.received = Forwarding()
            expected = Forwarding(to_client=data) if index % 2 else Forwarding(to_server=data)
            assert self.talk(*[b""] * (index % 2), data) == expected
        self.received = Forwarding()


@pytest.fixture(params=[1, 7, 1 << 20])
def connection(request: pytest.FixtureRequest) -> Connection:
    return Connection(chunk_size=request.param)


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
    connection: Connection, name: str
) -> None:
    for _ in range(2):
        connection.assert_forwards(*EXCHANGES[name])
    connection.inject(RESET)
    assert connection.talk(GET) == Forwarding(eof_to_server=True, reset_client=True)
    assert connection.affected == [AffectedRequest("http", RESET, "worker", "api", "GET", "/a")]
    assert connection.faults.heal("http") == {"requests": 1}


@pytest.mark.parametrize("name", OTHER_PROTOCOLS)
def test_other_protocols_pass_during_a_fault(connection: Connection, name: str) -> None:
    connection.inject(RESET)
    connection.assert_forwards(*OTHER_PROTOCOLS[name], GET, OK)
    assert connection.faults.heal("http") == {}


@pytest.mark.parametrize(
    "handshake",
    [
        (UPGRADE, SWITCH + b"\x81\0"),
        (b"CONNECT /x HTTP/1.1\r\nHost: x\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"),
        (EXPECT, b"HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n"),
    ],
)
def test_connection_is_not_parsed_after_its_framing_becomes_unknown(
    connection: Connection, handshake: tuple[bytes, bytes]
) -> None:
    connection.assert_forwards(*handshake)
    connection.inject(RESET)
    connection.assert_forwards(GET, b"\xff")


@pytest.mark.parametrize("name", ["plain", "chunked", "length", "head", "http/1.0"])
def test_status_is_sent_after_the_whole_request(connection: Connection, name: str) -> None:
    connection.inject(STATUS)
    request = EXCHANGES[name][0]
    assert not connection.talk(request[:-1]).to_client
    received = connection.talk(request[-1:], b"HTTP/1.1 400 Empty request\r\n\r\n", GET)
    assert parse_status(received.to_client, "HEAD" if name == "head" else "GET") == 503
    assert received.eof_to_client and received.eof_to_server and not received.to_server
    assert len(connection.affected) == 1


def test_status_does_not_leave_a_client_waiting_for_continue(connection: Connection) -> None:
    connection.inject(STATUS)
    assert connection.talk(EXPECT).to_client == CONTINUE
    assert parse_status(connection.talk(b"body").to_client) == 503


@pytest.mark.parametrize(("source", "is_marked"), [(CLIENTS, True), ("worker", False)])
def test_only_responses_to_clients_are_marked(source: str, is_marked: bool) -> None:
    connection = Connection(source)
    connection.inject(STATUS)
    assert (b"weaklink-injected" in connection.talk(GET).to_client) is is_marked


@pytest.mark.parametrize("name", ["plain", "chunked", "continue", "head", "early response"])
def test_lost_response_is_reset_only_after_the_whole_exchange(
    connection: Connection, name: str
) -> None:
    connection.inject(LOSE)
    *turns, last = EXCHANGES[name]
    assert not connection.talk(*turns, last[:-1]).reset_client
    received = connection.talk(*[b""] * len(turns), last[-1:])
    assert received.reset_client and received.to_server == b"".join(EXCHANGES[name][::2])
    assert received.to_client == (CONTINUE if name == "continue" else b"")
    assert [request.status for request in connection.affected] == [200]


def test_response_that_ends_with_the_connection_can_be_lost(connection: Connection) -> None:
    connection.inject(LOSE)
    connection.talk(GET, b"HTTP/1.0 200 OK\r\n\r\nok")
    connection.add(connection.interceptor.on_server_data(b""))
    assert connection.received == Forwarding(GET, eof_to_server=True, reset_client=True)


def test_delay_holds_back_the_response_and_the_end_of_the_stream(connection: Connection) -> None:
    connection.inject(DELAY)
    connection.talk(GET, OK)
    connection.add(connection.interceptor.on_server_data(b""))
    assert connection.received == Forwarding(to_server=GET, delay=7)
    assert connection.interceptor.on_delay_elapsed() == Forwarding(to_client=OK, eof_to_client=True)


def test_pipelined_requests_keep_their_order_and_precede_eof(connection: Connection) -> None:
    second = GET.replace(b"/a", b"/b")
    connection.inject(DELAY, path="/a")
    connection.talk(GET + second)
    connection.add(connection.interceptor.on_client_data(b""))
    assert connection.talk(b"", OK) == Forwarding(to_server=GET, delay=7)
    assert connection.interceptor.on_delay_elapsed() == Forwarding(second, True, OK)


@pytest.mark.parametrize("effect", [DELAY, LOSE])
def test_response_after_healing_is_not_affected(effect: RequestEffect) -> None:
    connection = Connection()
    connection.inject(effect)
    connection.assert_forwards(GET)
    assert connection.faults.heal("http") == {}
    connection.assert_forwards(b"", OK)
    assert not connection.affected


def test_truncated_request_reaches_the_server_before_eof() -> None:
    connection = Connection()
    connection.talk(GET[:9])
    assert connection.interceptor.on_client_data(b"") == Forwarding(GET[:9], eof_to_server=True)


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
    connection = Connection()
    connection.inject(RESET, **scope)
    connection.talk(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
    assert bool(connection.affected) is is_affected


def test_probability_selects_a_fraction_and_leaves_the_rest_to_later_faults() -> None:
    connection = Connection()
    connection.faults.add(DisruptRequests("other link", (("api", "worker"),), RESET))
    connection.inject(DELAY, "first", probability=0.25)
    connection.inject(DELAY, "second")
    for _ in range(200):
        connection.talk(GET, OK)
        connection.interceptor.on_delay_elapsed()
    first, second = (connection.faults.heal(tag)["requests"] for tag in ("first", "second"))
    assert 30 < first < 70 and first + second == 200
