"""Read a client's HTTP/1 request, and later forward it and its response."""

from __future__ import annotations

import asyncio
import re
import socket
import struct
from collections.abc import Callable, Collection
from contextlib import suppress
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import unquote

import h11
import httpx

from weaklink.apps.intercept.protocols.decoder import MAX_BUFFER_BYTES, MAX_PREFIX_BYTES
from weaklink.apps.intercept.protocols.http_semantics import IDEMPOTENCY_HEADERS, describe_request
from weaklink.apps.intercept.request_faults import REPEATABLE_REQUEST_HEADER
from weaklink.apps.intercept.steps import StepKind
from weaklink.apps.sweep.scenario.reply_errors import (
    ReplyConditions,
    find_error_member,
    reports_error,
)
from weaklink.apps.sweep.session_spec import ClientReply
from weaklink.harness.base.captured_secrets import register_http_secrets
from weaklink.harness.base.json_path import parse_body
from weaklink.harness.base.tls_contexts import get_client_context
from weaklink.harness.clients.http_transport import READ_CHUNK_BYTES
from weaklink.harness.clients.keepalive import connect_with_keepalive
from weaklink.harness.clients.response import ServiceResponse

MAX_HELD_BYTES = 256 << 20  # A longer message is treated as an endless stream.
# So is a body without a length that takes this long.
READ_STREAM_TIMEOUT_S = 1.0
WRITE_STREAM_TIMEOUT_S = 10.0
MAX_EXCERPT_LENGTH = 200
# Browsers accept these, but httpx decodes them only with optional packages.
_UNREADABLE_ENCODING = re.compile(rb"\b(br|zstd)\b")
_CONSUMED_HEADERS = (b"expect", b"transfer-encoding", b"upgrade", b"http2-settings", b"connection")


class GateStream(NamedTuple):
    """A connection to a client or a node."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    @property
    def is_open(self) -> bool:
        return not (self.reader.at_eof() or self.writer.is_closing())

    async def read(self) -> bytes:
        return await self.reader.read(READ_CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        if self.writer.is_closing():
            raise ConnectionResetError
        self.writer.write(data)
        await self.writer.drain()

    async def copy_to(self, other: GateStream) -> None:
        """Forward all data, and then the end of the stream or its reset."""
        try:
            while data := await self.read():
                await other.write(data)
            if other.writer.can_write_eof():
                other.writer.write_eof()
            else:
                other.writer.close()
        except OSError:
            self.reset()
            other.reset()

    def reset(self) -> None:
        if not self.writer.is_closing():
            with suppress(OSError):
                sock = self.writer.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.writer.transport.abort()


class GateUpstream(NamedTuple):
    """Where a listener forwards to. Unless `is_gated`, its connections are not read."""

    host: str
    port: int
    uses_tls: bool = False
    is_gated: bool = True
    node: str = ""
    port_name: str = ""

    async def connect(self) -> GateStream:
        tls = get_client_context() if self.uses_tls else None
        return GateStream(*await connect_with_keepalive(self.host, self.port, tls))


class BufferedRequest:
    """A complete request. It is marked as repeatable if its label is in `repeated`.

    Attributes:
        declared: The plan's conditions on the response, such as `fail_if`.
    """

    def __init__(self, head: h11.Request, body: bytes, repeated: Collection[str]) -> None:
        self.declared = ReplyConditions()
        named = dict(head.headers)
        is_json = b"/json" in named.get(b"content-type", b"") and len(body) <= MAX_PREFIX_BYTES
        target = head.target.decode(errors="replace")
        step = describe_request(head.method.decode(), target, named, body if is_json else b"")
        self.label = step.label
        self.is_safe = step.kind is StepKind.READ
        self.is_repeatable = step.label in repeated or not IDEMPOTENCY_HEADERS.isdisjoint(named)

        headers = _remove_headers(head.headers.raw_items(), *_CONSUMED_HEADERS)
        if b"transfer-encoding" in named:
            headers = _remove_headers(headers, b"content-length")
            headers.append((b"Content-Length", b"%d" % len(body)))
        if _UNREADABLE_ENCODING.search(named.get(b"accept-encoding", b"")):
            headers = _remove_headers(headers, b"accept-encoding")
            encoding = b"gzip" if b"gzip" in named[b"accept-encoding"] else b"identity"
            headers.append((b"Accept-Encoding", encoding))
        if b"host" not in named:
            headers.append((b"Host", b"localhost"))
        if step.label in repeated:
            headers.append((REPEATABLE_REQUEST_HEADER.encode(), b"true"))

        self._method = head.method
        self._target = head.target
        self._headers = headers
        self._body = body

    def encode(self, protocol: h11.Connection) -> bytes:
        events = self._head, h11.Data(data=self._body), h11.EndOfMessage()
        return b"".join(protocol.send(event) or b"" for event in events)

    @property
    def _head(self) -> h11.Request:  # It is not stored, because it cannot be unpickled.
        return h11.Request(method=self._method, target=self._target, headers=self._headers)

    def is_error(self, response: httpx.Response) -> bool:
        """Return whether a response to this request reports an error that its status hides."""
        headers = dict(self._head.headers)
        pairs = headers.get(b"cookie", b"").decode("latin-1").split(";")
        pairs += [line.partition(";")[0] for line in response.headers.get_list("set-cookie")]
        cookies = {}
        for pair in pairs:
            name, _, value = pair.strip().partition("=")
            cookies[name] = unquote(value.strip('"'))

        body, is_text = parse_body(response.text, response.headers.get("content-type", ""))
        parsed = ServiceResponse(
            body, is_text, response.status_code, response.headers, cookies=cookies
        )
        target = self._head.target.decode(errors="replace")
        member = find_error_member(target, headers.get(b"content-type", b""), self._body)
        return reports_error(parsed, self.declared, member)


def _remove_headers(headers: list[tuple[bytes, bytes]], *names: bytes) -> list[tuple[bytes, bytes]]:
    return [(name, value) for name, value in headers if name.lower() not in names]


async def read_request(
    client: GateStream, protocol: h11.Connection, repeated: Collection[str]
) -> BufferedRequest | bytes:
    """Return the next request. If it cannot be held, or there is none, return the bytes read."""
    raw = bytearray(protocol.trailing_data[0])
    body = bytearray()
    head = None
    deadline = None
    with suppress(h11.RemoteProtocolError, TimeoutError):
        while len(raw) < MAX_HELD_BYTES:
            event = protocol.next_event()
            if event is h11.NEED_DATA:
                if protocol.they_are_waiting_for_100_continue:
                    proceed = h11.InformationalResponse(status_code=100, headers=[])
                    await client.write(protocol.send(proceed))
                async with asyncio.timeout_at(deadline):
                    data = await client.read()
                raw += data
                if not data:
                    return b""
                protocol.receive_data(data)
            elif isinstance(event, h11.Request) and not _switches_protocol(event):
                head = event
                if b"transfer-encoding" in dict(head.headers):
                    deadline = asyncio.get_running_loop().time() + WRITE_STREAM_TIMEOUT_S
            elif isinstance(event, h11.Data):
                body += event.data
            elif isinstance(event, h11.EndOfMessage) and head:
                return BufferedRequest(head, bytes(body), repeated)
            else:
                break
    return bytes(raw)


def _switches_protocol(head: h11.Request) -> bool:
    # Java offers HTTP/2 with every ordinary request. The gate declines that.
    return head.method == b"CONNECT" or dict(head.headers).get(b"upgrade", b"h2c") != b"h2c"


class ResponseContent(NamedTuple):
    """A response without the headers that differ each time."""

    status: int
    location: str
    text: str

    def summarize(self, *, has_error: bool) -> ClientReply:
        """Return the reply to record. Only a failure has an excerpt."""
        if self.status < HTTPStatus.BAD_REQUEST and not has_error:
            return ClientReply(self.status)
        text = " ".join(self.text.split())
        if len(text) > MAX_EXCERPT_LENGTH:  # A part of a secret would escape redaction.
            end = max(0, *(text.rfind(separator, 0, MAX_EXCERPT_LENGTH) for separator in ' "<'))
            text = text[:end] + "..."
        return ClientReply(self.status, text, has_error)


class UpstreamCall:
    """One delivery of a request, on a new connection. The creator must call `close`.

    Attributes:
        content: The response, once `fetch_reply` has received one.
    """

    def __init__(self, request: BufferedRequest, upstream: GateUpstream) -> None:
        self._request = request
        self._upstream = upstream
        self._protocol = h11.Connection(h11.CLIENT, MAX_BUFFER_BYTES)
        self._server: GateStream | None = None
        self._head: h11.Response | None = None
        self._body = bytearray()
        self._end: h11.EndOfMessage | None = None
        self.content: ResponseContent | None = None

    async def fetch_reply(self) -> ClientReply:
        """Send the request, and buffer the response, or the beginning of an endless one."""
        try:
            self._server = await self._upstream.connect()
            self._server.writer.write(self._request.encode(self._protocol))
            while not self._head:
                await self._receive()
            await self._buffer_body(has_length=b"content-length" in dict(self._head.headers))
        except (OSError, h11.ProtocolError):
            return ClientReply()

        response = _decode_response(self._head, bytes(self._body[:MAX_BUFFER_BYTES]))
        register_http_secrets(response)
        location = response.headers.get("location", "")
        self.content = ResponseContent(response.status_code, location, response.text)
        return self.content.summarize(has_error=self._request.is_error(response))

    async def _buffer_body(self, *, has_length: bool) -> None:
        limit_s = READ_STREAM_TIMEOUT_S if self._request.is_safe else WRITE_STREAM_TIMEOUT_S
        with suppress(TimeoutError):
            async with asyncio.timeout(None if has_length else limit_s):
                while not self._end and len(self._body) < MAX_HELD_BYTES:
                    await self._receive()

    async def _receive(self) -> None:
        assert self._server is not None
        while (event := self._protocol.next_event()) is h11.NEED_DATA:
            self._protocol.receive_data(await self._server.read())
        if isinstance(event, h11.Response):
            self._head = event
        elif isinstance(event, h11.Data):
            self._body += event.data
        elif isinstance(event, h11.EndOfMessage):
            self._end = event
            self._server.writer.transport.abort()  # A single-threaded server would wait on it.

    async def relay_response(
        self, client: GateStream, protocol: h11.Connection, rewrite_url: Callable[[bytes], bytes]
    ) -> None:
        """Pass the response to the client. Raises OSError and h11.ProtocolError."""
        assert self._head is not None
        headers = [
            (name, rewrite_url(value) if name.lower() == b"location" else value)
            for name, value in self._head.headers.raw_items()
        ]
        status = self._head.status_code
        reason = self._head.reason
        data = protocol.send(h11.Response(status_code=status, reason=reason, headers=headers))
        while True:
            if self._body:
                data += protocol.send(h11.Data(data=bytes(self._body)))
                self._body.clear()
            if self._end:
                return await client.write(data + protocol.send(self._end))
            await client.write(data)
            data = b""
            await self._receive()

    def close(self) -> None:
        if self._server:
            self._server.reset()


def _decode_response(head: h11.Response, body: bytes) -> httpx.Response:
    headers = head.headers.raw_items()
    request = httpx.Request("GET", "/")
    try:
        return httpx.Response(head.status_code, headers=headers, content=body, request=request)
    except httpx.DecodingError:
        return httpx.Response(head.status_code, headers=headers, request=request)
