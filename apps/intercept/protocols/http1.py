"""Decode HTTP/1.0 and HTTP/1.1 (RFC 9112).

Messages are framed here, because h11 takes several times as long as all the rest of interception.
The tests compare the two.
"""

from __future__ import annotations

import contextlib
import re
from collections import deque
from collections.abc import Callable, Generator
from http import HTTPMethod, HTTPStatus

from msgspec import Struct

from weaklink.apps.intercept.protocols.decoder import (
    MAX_PREFIX_BYTES,
    MAX_TABLE_SIZE,
    Decoder,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.http_semantics import (
    IDEMPOTENCY_HEADERS,
    STATUS_ERRORS,
    Headers,
    describe_request,
    make_injected_headers,
)

# Special values for the length of a body.
_CHUNKED = -1
_UNTIL_EOF = -2
_MALFORMED = "an HTTP message is malformed"
_INJECTED_BODY = b'{"error": "injected by Weaklink"}\n'
_EXTENSION_METHODS = "PROPFIND", "PROPPATCH", "MKCOL", "COPY", "MOVE", "REPORT", "PURGE", "QUERY"
_METHOD_PREFIXES = [f"{method} ".encode() for method in (*HTTPMethod, *_EXTENSION_METHODS)]
_REQUEST_LINE = re.compile(rb"[\r\n]*+([A-Z_-]++) ([^\0- ]++) HTTP/1\.[01]\r?\n")
_REQUEST_HEAD = re.compile(_REQUEST_LINE.pattern + rb"(?>(?:(?:[!-9;-~]++:|[ \t]).*+\n)*)\r?\n")
_RESPONSE_HEAD = re.compile(rb"[\r\n]*+HTTP/1\.[01] (\d{3}).*+\n(?>(?:[^\r\n].*+\n)*)\r?\n")
# These match the beginnings of a head, however short.
_REQUEST_START = re.compile(rb"[A-Z_-]++( [^\0- ]*+( [HTP/.01]{0,8}\r?)?)?\Z|.* HTTP/1\.[01]\r?\n")
_RESPONSE_START = re.compile(rb"HTTP/1\.|H[TP/1]{0,5}\Z")
_EMPTY_LINE = re.compile(rb"\n\r?\n")
_RELEVANT_HEADER = re.compile(
    rb"\n(?i:(content-(?:length|type)|transfer-encoding|expect|x-amz-target|%b)):[ \t]*+(.*)"
    % b"|".join(sorted(IDEMPOTENCY_HEADERS))
)
_CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,20})[ \t]*(?:;.*)?\r?\n")
_CHUNK_SIZE_START = re.compile(rb"[0-9a-fA-F]{0,20}[ \t]*(?:;.*)?\r?")


class _Rejection(Struct):
    """An injected response, which must wait for the responses to earlier requests."""

    unsent: bytes = b""
    is_complete: bool = False


class Http1Decoder(Decoder):
    """Decodes HTTP/1. Requests may be pipelined, and a response may precede its request's body."""

    name = "http"
    errors = STATUS_ERRORS

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._pending = deque[Request]()  # Each stays until the end of its response.
        self._awaiting_continue: Request | None = None
        self._ends_at_eof = False
        self._rejection: _Rejection | None = None

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Recognize a request line."""
        if from_server or b"\n" in from_client:
            return not from_server and bool(_REQUEST_LINE.match(from_client))
        has_method = any(
            prefix.startswith(from_client[: len(prefix)]) for prefix in _METHOD_PREFIXES
        )
        return None if has_method and _REQUEST_START.match(from_client) else False

    def read_client(self) -> Reader:
        """Report each request before its first byte is forwarded."""
        client = self.client
        buffer = self.client.buffer
        while len(self._pending) < MAX_TABLE_SIZE:
            yield 1
            head = _REQUEST_HEAD.match(buffer)
            if not head:
                head = yield from _await_head(client, _REQUEST_HEAD, _REQUEST_START)
            method = head[1].decode()
            target = head[2].decode(errors="replace")
            size = head.end()
            headers = _parse_headers(head[0])
            length = _find_body_length(headers, default=0)

            body = b""
            expects_continue = length != 0 and b"expect" in headers
            if length and not expects_continue and b"/json" in headers.get(b"content-type", b""):
                body = yield from _peek_body(buffer, size, length, target)

            request = describe_request(method, target, headers, body)
            if status := self.observer.on_request(request):
                client.drop(size)
                yield from self._reject(int(status), method, length, expects_continue)
            self._pending.append(request)

            if expects_continue:
                client.forward(size)
                size = 0
                yield from self._await_body(request)
            if length == _CHUNKED:
                yield from _pass_chunks(buffer, size, client.forward)
            else:
                client.forward(size + length)
        raise UndecodableError("too many HTTP requests are pipelined")

    def read_server(self) -> Reader:
        """Report each final response before its first byte is forwarded."""
        server = self.server
        buffer = self.server.buffer
        pending = self._pending
        while True:
            yield 1
            if self._rejection and not pending:
                server.drop(len(buffer))
                continue

            head = _RESPONSE_HEAD.match(buffer)
            if not head:
                head = yield from _await_head(server, _RESPONSE_HEAD, _RESPONSE_START)
            status = head[1].decode()
            if not pending:  # A server may send 408 before it closes an idle connection.
                yield from self._forward_response(head, has_body=True)
            elif status[0] == "1" and status != "101":  # An interim response.
                if status == "100" and self._awaiting_continue is pending[0]:
                    self._awaiting_continue = None
                server.forward(head.end())
            else:
                method = pending[0].method
                is_switch = status == "101" or (method == "CONNECT" and status[0] == "2")
                has_body = not (is_switch or method == "HEAD" or status in ("204", "304"))
                self.observer.on_reply(pending[0], status=status)
                yield from self._forward_response(head, has_body=has_body)
                self.observer.on_reply_end(pending.popleft())
                if self._rejection:
                    self._send_rejection(self._rejection)
                elif is_switch:
                    raise UndecodableError("HTTP was upgraded to WebSocket or another protocol")

    def on_server_eof(self) -> None:
        """Finish a response that has no length."""
        if self._ends_at_eof and self._pending:
            self._ends_at_eof = False
            self.observer.on_reply_end(self._pending[0])

    def _await_body(self, request: Request) -> Reader:
        self._awaiting_continue = request
        yield 1
        if self._awaiting_continue and not self._pending:  # This may or may not be the body.
            raise UndecodableError("an HTTP connection was reused after a refused 100-continue")

    def _forward_response(self, head: re.Match[bytes], *, has_body: bool) -> Reader:
        server = self.server
        length = _find_body_length(_parse_headers(head[0]), default=_UNTIL_EOF) if has_body else 0
        if length >= 0:
            server.forward(head.end() + length)
            yield 0
        elif length == _CHUNKED:
            yield from _pass_chunks(server.buffer, head.end(), server.forward)
        else:
            self._ends_at_eof = True
            while True:
                server.forward(len(server.buffer))
                yield 1

    def _reject(self, status: int, method: str, length: int, expects_continue: bool) -> Reader:
        """Discard a request's body and all later data, respond, and close the connection.

        Many clients do not look for a response while they send. If the client could keep the
        connection, a single-threaded server would wait on it for a request.
        """
        client = self.client
        self._rejection = rejection = _Rejection()
        if expects_continue:
            rejection.unsent = b"HTTP/1.1 100 Continue\r\n\r\n"
            self._send_rejection(rejection)
        if length == _CHUNKED:
            with contextlib.suppress(UndecodableError):
                yield from _pass_chunks(client.buffer, 0, client.drop)
        else:
            client.drop(length)
            yield 0
        rejection.unsent += _format_head(status, is_for_client=self.observer.is_from_clients)
        rejection.unsent += b"" if method == "HEAD" else _INJECTED_BODY
        rejection.is_complete = True
        self._send_rejection(rejection)
        while True:
            client.drop(len(client.buffer))
            yield 1

    def _send_rejection(self, rejection: _Rejection) -> None:
        if rejection.unsent and not self._pending:
            self.server.inject(rejection.unsent)
            rejection.unsent = b""
            if rejection.is_complete:
                self.observer.close()


def _await_head(
    stream: Stream, whole: re.Pattern[bytes], start: re.Pattern[bytes]
) -> Generator[int, None, re.Match[bytes]]:
    """Wait for a complete message head, and return its match of the pattern `whole`.

    Fail as soon as the data does not match `start`. The sender of other data may be waiting for a
    response, and would never complete a head.
    """
    buffer = stream.buffer
    searched = 0
    while buffer[0] in b"\r\n":
        stream.forward(len(buffer) - len(buffer.lstrip(b"\r\n")))
        yield 1

    while not _EMPTY_LINE.search(buffer, searched) and start.match(buffer, 0, 1024):
        searched = max(0, len(buffer) - 2)
        yield len(buffer) + 1
    if not (head := whole.match(buffer)):
        raise UndecodableError(_MALFORMED)
    return head


def _parse_headers(head: bytes) -> Headers:
    return {name.lower(): value for name, value in _RELEVANT_HEADER.findall(head)}


def _find_body_length(headers: Headers, default: int) -> int:
    coding = headers.get(b"transfer-encoding")
    if coding and b"chunked" in coding.lower():
        return _CHUNKED

    value = headers.get(b"content-length")
    if value is None:
        return default
    digits = value.partition(b",")[0].rstrip()  # The length may be repeated, as in "42, 42".
    if not digits.isdigit():
        raise UndecodableError(_MALFORMED)
    return int(digits)


def _peek_body(
    buffer: bytearray, start: int, length: int, target: str
) -> Generator[int, None, bytes]:
    """Return a short body, or its first chunk, without forwarding anything.

    Other than in GraphQL, a client may wait for the response before it sends its first chunk.
    """
    if length == _CHUNKED and "graphql" in target:
        while _CHUNK_SIZE_START.fullmatch(buffer, start):
            yield len(buffer) + 1
        if line := _CHUNK_SIZE.match(buffer, start):
            start = line.end()
            length = int(line[1], 16)
    if not 0 < length <= MAX_PREFIX_BYTES:
        return b""
    yield start + length
    return bytes(buffer[start : start + length])


def _pass_chunks(buffer: bytearray, offset: int, consume: Callable[[int], None]) -> Reader:
    """Forward or drop `offset` bytes, and the chunked body that follows them."""
    while True:
        line = _CHUNK_SIZE.match(buffer, offset)
        if not line:  # The line with the next chunk's size is incomplete.
            consume(offset)
            if not _CHUNK_SIZE_START.fullmatch(buffer):
                raise UndecodableError(_MALFORMED)
            offset = 0
            yield len(buffer) + 1
        elif size := int(line[1], 16):
            offset = line.end() + size + 2  # The chunk ends with CRLF.
        else:
            break

    # The last chunk has the size 0. Trailers may follow it, and then an empty line.
    searched = line.end() - 1
    while not (end := _EMPTY_LINE.search(buffer, searched)):
        consume(offset)
        offset = 0
        searched = max(0, len(buffer) - 2)
        yield len(buffer) + 1
    consume(end.end())


def _format_head(status: int, *, is_for_client: bool) -> bytes:
    reason = next((known.phrase for known in HTTPStatus if known == status), "Error")
    headers = {
        "content-type": "application/json",
        "content-length": len(_INJECTED_BODY),
        "connection": "close",
        **make_injected_headers(status, is_for_client=is_for_client),
    }
    fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status} {reason}\r\n{fields}\r\n".encode()
