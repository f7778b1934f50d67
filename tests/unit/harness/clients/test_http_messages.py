"""The cached heads give the same messages as httpx and h11 give without them."""

from __future__ import annotations

from typing import Any

import httpx
import pytest

from weaklink.harness.clients.http_messages import (
    Origin,
    ParsedResponse,
    ResponseParser,
    build_request,
    encode_request,
    parse_whole_response,
)

ORIGIN = Origin("http://127.0.0.1:80", "", (("Accept", "*/*"),))
GET = build_request(ORIGIN, "GET", "/k", ())
OK = b"HTTP/1.1 200 OK\r\n"


def describe(parsed: ParsedResponse | None) -> tuple[object, ...]:
    assert parsed is not None
    response = parsed.response
    return response.status_code, response.headers.raw, response.text, parsed.keeps_alive


@pytest.mark.parametrize("method", ["GET", "PUT"])
@pytest.mark.parametrize(
    "body", [{}, {"json": None}, {"json": 0}, {"content": b"\0a"}, {"data": {"a": ["1", "é"]}}]
)
def test_a_request_is_as_httpx_builds_it(method: str, body: dict[str, Any]) -> None:
    request = build_request(ORIGIN, method, "k?a=1", (), **body)
    expected = httpx.Request(method, "http://127.0.0.1/k?a=1", headers=ORIGIN.headers, **body)
    assert request.url == expected.url
    assert request.headers.raw == expected.headers.raw
    assert request.content == expected.content


def test_messages_with_the_same_head_keep_their_own_bodies_and_headers() -> None:
    first, second = (build_request(ORIGIN, "PUT", "/k", (), json=value) for value in (1, 2))
    first.headers["Cookie"] = "a=b"
    assert encode_request(first).data.startswith(b"PUT /k HTTP/1.1\r\nHost: 127.0.0.1\r\n")
    assert encode_request(first).data.endswith(b"Cookie: a=b\r\n\r\n1")
    assert encode_request(second).data.endswith(b"application/json\r\n\r\n2")
    for body in (b"1", b"2"):
        parsed = parse_whole_response(GET, OK + b"Content-Length: 1\r\n\r\n" + body)
        assert parsed and parsed.response.content == body


def test_header_values_are_sent_as_utf_8() -> None:
    origin = Origin(ORIGIN.base_url, "", (("X-User", "Zoë"),))
    request = build_request(origin, "PUT", "/k", (("X-City", "東京"),), json=1)
    request.headers["Cookie"] = "a=b"
    assert "X-User: Zoë\r\n".encode() in encode_request(request).data
    assert "X-City: 東京\r\n".encode() in encode_request(request).data


def test_a_request_may_be_chunked_and_may_close_the_connection() -> None:
    headers = (("Transfer-Encoding", "chunked"), ("Connection", "close"))
    encoded = encode_request(build_request(ORIGIN, "PUT", "/k", headers, content=b"a\0"))
    assert encoded.data.endswith(b"\r\n\r\n2\r\na\0\r\n0\r\n\r\n")
    assert not encoded.keeps_alive


@pytest.mark.parametrize(
    "data",
    [
        OK + b"Content-Length: 4\r\n\r\n\r\n\r\n",
        OK + b"Content-Length: 1\r\nContent-Type: text/plain; charset=latin-1\r\n\r\n\xe9",
        OK + b"Content-Length: 1\r\nConnection: close\r\n\r\na",
        b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 204 No Content\r\n\r\n",
    ],
)
def test_a_whole_response_is_as_the_parser_reads_it(data: bytes) -> None:
    assert describe(parse_whole_response(GET, data)) == describe(ResponseParser(GET).feed(data))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"nonsense\r\n\r\n",
        OK + b"Content-Length: 2\r\n\r\na",
        OK + b"Content-Length: 1\r\n\r\nab",
        OK + b"\r\nuntil the connection ends",
        OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
        OK + b"Content-Encoding: gzip\r\nContent-Length: 1\r\n\r\na",
        b"HTTP/1.1 200 OK\nContent-Length: 6\n\na\r\n\r\nb",
        b"HTTP/1.1 100 Continue\r\n\r\n" + OK + b"Content-Length: 0\r\n\r\n",
    ],
)
def test_other_data_is_left_to_the_parser(data: bytes) -> None:
    assert parse_whole_response(GET, data) is None


def test_the_parser_takes_pieces_and_keeps_the_excess() -> None:
    parser = ResponseParser(GET)
    assert parser.feed(OK + b"Content-Length: 2\r\n\r\na") is None
    parsed = parser.feed(b"bc")
    assert parsed and (parsed.response.content, parsed.excess) == (b"ab", b"c")
