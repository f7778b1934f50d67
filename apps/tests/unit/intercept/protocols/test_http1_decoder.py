"""The labels, framing and injected responses of HTTP/1. The oracle for framing is h11."""

import json
from random import Random

import h11
import pytest

from apps.tests.support.conversations import Transcript
from weaklink.apps.intercept.protocols.decoder import Request

GET = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
BODY_PIECES = [GET, OK, b"0\r\n\r\n", b"\n", b"x" * 300]


def describe(line: str, header: str = "Host: x", body: str = "") -> Request:
    requests: list[Request] = []

    def keep(request: Request) -> str:
        assert not transcript.to_server
        requests.append(request)
        return ""

    data = f"{line} HTTP/1.1\r\n{header}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    transcript = Transcript(keep)
    assert transcript.feed((True, bytes([byte])) for byte in data).to_server == data
    return requests[0]


@pytest.mark.parametrize(
    ("line", "header", "expected"),
    [
        ("POST /v1/o/17?token=a", "A: b", ("POST /v1/o/*", "write", "/v1/o/17", False)),
        ("POST /pay", "Idempotency-Key: k", ("POST /pay", "write", "/pay", True)),
        ("DELETE /a", "A: b", ("DELETE /a", "write", "/a", True)),
        ("GET http://me:secret@host?a", "A: b", ("GET /", "read", "/", True)),
        ("POST /", "X-Amz-Target: Db_20120810.PutItem", ("POST / PutItem", "write", "/", False)),
        ("GET /g?query=%7Bme%7D", "A: b", ("GET /g query me", "read", "/g", True)),
        ("GET /search?query=shoes", "A: b", ("GET /search", "read", "/search", True)),
    ],
)
def test_request_is_described_by_its_head(line: str, header: str, expected: object) -> None:
    request = describe(line, header)
    assert (request.label, request.kind, request.path, request.is_repeatable) == expected


@pytest.mark.parametrize(
    ("body", "operation", "kind"),
    [
        ({"query": 'query Me($a: In = {b: "}"}) @live { me { id } }'}, " query Me", "read"),
        ({"query": '# query A {a}\nmutation { x: pay(card: "secret") }'}, " mutation pay", "write"),
        ({"query": "fragment F on T { a } mutation M { b { ...F } }"}, " mutation M", "write"),
        ({"query": "query A { a } mutation B { b }", "operationName": "B"}, " mutation B", "write"),
        ([{"query": "{ a }"}, {"query": "mutation { b }"}], " query a, mutation b", "write"),
        ({"operationName": "Pay", "extensions": {"persistedQuery": {}}}, " operation Pay", "write"),
        ({"query": "query planning"}, "", "write"),
        ({"query": {"match": "a"}}, "", "write"),
        ({"query": "{ a }", "title": "A saved query"}, "", "write"),
    ],
)
def test_graphql_call_is_labeled_by_its_operation(body: object, operation: str, kind: str) -> None:
    request = describe("POST /api", "Content-Type: application/json", json.dumps(body))
    assert (request.label, request.kind) == (f"POST /api{operation}", kind)


def generate_message(sender: h11.Connection, method: str, status: int, rng: Random) -> bytes:
    pieces = rng.choices(BODY_PIECES, k=rng.randrange(4))
    chunked = ("Transfer-Encoding", "chunked")
    length = str(sum(map(len, pieces)))
    framing = rng.choice([chunked, ("content-LENGTH", length)])
    content_type = "Content-Type", rng.choice(["application/json", "text/plain"])
    headers = rng.sample([("Host", "x"), ("X-Content-Length", "1"), content_type, framing], k=4)
    events: list[h11.Event] = [h11.Request(method=method, target="/graphql", headers=headers)]
    if status:
        hints = [h11.InformationalResponse(status_code=103, headers=[])] * rng.randrange(2)
        events = [*hints, h11.Response(status_code=status, headers=headers)]
        pieces = [] if method == "HEAD" or status in (204, 304) else pieces
    trailers = [("Sum", "1")] * rng.randrange(3) if pieces and framing is chunked else []
    events += [*map(h11.Data, pieces), h11.EndOfMessage(headers=trailers)]
    return b"".join(sender.send(event) or b"" for event in events)


@pytest.mark.parametrize("max_size", [1, 5, 50, 10_000])
def test_pipelined_messages_have_the_boundaries_that_h11_gave_them(max_size: int) -> None:
    rng = Random(max_size)
    transcript = Transcript()
    exchanges = []

    def send(data: bytes, *, is_from_client: bool) -> None:
        while data:
            size = rng.randint(1, max_size)
            transcript.feed([(is_from_client, data[:size])])
            data = data[size:]

    for _ in range(60):
        method = rng.choice(["GET", "HEAD", "POST"])
        status = rng.choice([200, 204, 304, 500])
        request = generate_message(h11.Connection(h11.CLIENT), method, 0, rng)
        server = h11.Connection(h11.SERVER)
        server.receive_data(request)
        server.next_event()
        response = generate_message(server, method, status, rng)
        exchanges.append((f"{method} /graphql", str(status), request, response))
    send(requests := b"".join(exchange[2] for exchange in exchanges), is_from_client=True)
    assert transcript.to_server == requests
    assert transcript.labels == [exchange[0] for exchange in exchanges]
    for label, code, _, response in exchanges:
        transcript.events = []
        transcript.to_client = bytearray()
        send(response[:-1], is_from_client=False)
        assert ("end", label) not in transcript.events
        send(response[-1:], is_from_client=False)
        assert transcript.events == [("reply", label, code, False), ("end", label)]
        assert transcript.to_client == response


def test_injected_response_follows_those_of_earlier_pipelined_requests() -> None:
    transcript = Transcript(lambda request: "429" if request.path == "/b" else "")
    transcript.feed([(True, GET + GET.replace(b"/a", b"/b") + GET), (False, OK[:-1])])
    assert transcript.to_server == GET and transcript.to_client == OK[:-1]
    transcript.feed([(False, OK[-1:])])
    assert transcript.to_client.startswith(OK + b"HTTP/1.1 429 Too Many Requests\r\n")
    assert transcript.is_closed


@pytest.mark.parametrize(
    "framing", [b"Content-Length: 100000000\r\n", b"Transfer-Encoding: chunked\r\n\r\n5f5e100"]
)
def test_large_body_is_not_withheld(framing: bytes) -> None:
    data = b"POST /graphql HTTP/1.1\r\nContent-Type: application/json\r\n%b\r\n{" % framing
    assert Transcript().feed([(True, data)]).to_server == data


def test_response_without_length_ends_with_the_connection() -> None:
    transcript = Transcript().feed([(True, GET), (False, b"HTTP/1.0 200 OK\n\n" + OK)])
    assert transcript.events[1:] == [("reply", "GET /a", "200", False)]
    assert transcript.feed([(False, b"")]).events[2:] == [("end", "GET /a")]


def test_timeout_of_an_idle_connection_is_neither_a_reply_nor_undecodable() -> None:
    responses = OK + b"HTTP/1.1 408 Request Timeout\r\n\r\n"
    transcript = Transcript().feed([(True, GET), (False, responses), (False, b"")])
    assert len(transcript.events) == 3 and transcript.to_client == responses
    assert not transcript.connection.stop_reason
