"""Decode cleartext HTTP/2 (RFC 9113) and gRPC. Each stream is one request.

The server sees no frame of a stream that gets an injected error, and the other streams continue.
Both ends must still agree on the state that all streams share:

- Header compression (RFC 7541). The server has missed changes to the client's dynamic table, so all
  later requests are encoded again without one. An injected response does not use the server's.
- Flow control. The client gets credit for the discarded data. An injected response has no body.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Generator, Iterable
from typing import TYPE_CHECKING, NamedTuple, cast

from weaklink.apps.intercept.protocols.decoder import (
    MAX_BUFFER_BYTES,
    MAX_TABLE_SIZE,
    Decoder,
    ErrorScope,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.http_semantics import (
    STATUS_ERRORS,
    Headers,
    describe_request,
    make_injected_headers,
)
from weaklink.apps.intercept.protocols.labels import MAX_LABEL_LENGTH
from weaklink.apps.intercept.steps import StepKind

if TYPE_CHECKING:
    import hpack

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA = 0
_HEADERS = 1
_RST_STREAM = 3
_SETTINGS = 4
_PUSH_PROMISE = 5
_WINDOW_UPDATE = 8
_CONTINUATION = 9
_END_STREAM = 0x1
_ACK = 0x1
_END_HEADERS = 0x4
_PADDED = 0x8
_PRIORITY = 0x20
_NO_ERROR = bytes(4)
_FRAME_HEADER = struct.Struct("!IBI")  # The length shares the first field with the type.
_MAX_PAYLOAD_BYTES = 1 << 14  # Every peer accepts this much.
_HEADER_TABLE_SIZE_SETTING = 1
_DEFAULT_HEADER_TABLE_BYTES = 4096
_MAX_HEADER_TABLE_BYTES = 1 << 24
_MALFORMED = "an HTTP/2 frame is malformed"
_GRPC_ERRORS = {"unavailable": ErrorScope.PERIOD}
_GRPC_CONTENT_TYPE = re.compile(rb"application/grpc($|[+;])")
_GRPC_METHOD = re.compile(r"/[\w.]+/\w+", re.ASCII)
_GRPC_UNAVAILABLE = {
    "content-type": "application/grpc",
    "grpc-status": "14",
    "grpc-message": "injected by Weaklink",
}

_Fields = list[tuple[bytes, bytes]]


class _Frame(NamedTuple):
    """A frame in a stream's buffer, with the CONTINUATION frames that follow it."""

    type: int
    flags: int
    stream_id: int
    size: int  # Including the frame headers.
    fields: _Fields

    @property
    def ends_stream(self) -> bool:
        return self.type in (_DATA, _HEADERS) and bool(self.flags & _END_STREAM)


class _InjectedFrame(NamedTuple):
    type: int
    flags: int
    stream_id: int
    payload: bytes

    def encode(self) -> bytes:
        length_and_type = len(self.payload) << 8 | self.type
        return _FRAME_HEADER.pack(length_and_type, self.flags, self.stream_id) + self.payload


class Http2Decoder(Decoder):
    """Decodes HTTP/2 with prior knowledge, which is how gRPC works without TLS."""

    name = "http2"
    errors = STATUS_ERRORS | _GRPC_ERRORS

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._client_table = _make_header_decoder()
        self._server_table = _make_header_decoder()
        self._server_table_limit = _DEFAULT_HEADER_TABLE_BYTES
        self._last_stream_id = self._unacknowledged_settings = 0
        self._unanswered: dict[int, Request] = {}
        self._answered: dict[int, Request] = {}
        self._rejected: dict[int, _InjectedFrame | None] = {}  # With the response, until it is due.
        self._unsent: list[_InjectedFrame] = []

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Recognize the client's preface, or the SETTINGS frame that a server may send earlier."""
        data = from_client or from_server
        # The header of SETTINGS has a length below 256, the type 4, no flags and the stream 0.
        expected = _PREFACE if from_client else b"\0\0" + data[2:3] + b"\4\0\0\0\0\0"
        if not expected.startswith(data[: len(expected)]):
            return False
        return True if len(data) >= len(expected) else None

    def read_client(self) -> Reader:
        """Report each request before its headers are forwarded."""
        client = self.client
        while not client.buffer.startswith(_PREFACE):
            if not _PREFACE.startswith(client.buffer):
                raise UndecodableError(_MALFORMED)
            yield len(client.buffer) + 1
        client.forward(len(_PREFACE))

        while len(self._unanswered) + len(self._answered) + len(self._unsent) < MAX_TABLE_SIZE:
            frame = yield from _peek_frame(client.buffer, self._client_table)
            if frame.type == _HEADERS and frame.stream_id > self._last_stream_id:
                self._open_stream(frame)
            elif frame.type == _RST_STREAM:
                self._close_stream(frame.stream_id)
            elif frame.type == _SETTINGS and not frame.flags & _ACK:
                yield frame.size
                self._apply_settings(client.buffer[_FRAME_HEADER.size : frame.size])
            self._pass_client_frame(frame)
        raise UndecodableError("too many HTTP/2 streams are open")

    def read_server(self) -> Reader:
        """Report each response before the frame with its outcome is forwarded."""
        while True:
            frame = yield from _peek_frame(self.server.buffer, self._server_table)
            if frame.stream_id in self._unanswered and (status := _find_status(frame)) is not None:
                request = self._answered[frame.stream_id] = self._unanswered.pop(frame.stream_id)
                self.observer.on_reply(request, status=status)
            self.server.forward(frame.size)
            yield 0
            if frame.ends_stream or frame.type == _RST_STREAM:
                self._close_stream(frame.stream_id)
            elif frame.type == _SETTINGS and frame.flags & _ACK:
                self._unacknowledged_settings -= 1
                self._send_to_client()

    def _apply_settings(self, payload: bytearray) -> None:
        settings = dict(struct.iter_unpack("!HI", payload))
        if _HEADER_TABLE_SIZE_SETTING in settings:
            self._server_table_limit = settings[_HEADER_TABLE_SIZE_SETTING]
        self._unacknowledged_settings += 1

    def _open_stream(self, frame: _Frame) -> None:
        self._last_stream_id = frame.stream_id
        request = _describe_stream(dict(frame.fields))
        if len(self._rejected) >= MAX_TABLE_SIZE:
            request.errors = ()
        if error := self.observer.on_request(request):
            self._reject(frame, error)
        else:
            self._unanswered[frame.stream_id] = request

    def _close_stream(self, stream_id: int) -> None:
        self._unanswered.pop(stream_id, None)
        if request := self._answered.pop(stream_id, None):
            self.observer.on_reply_end(request)

    def _reject(self, frame: _Frame, error: str) -> None:
        """Respond after a body of known length, since many clients do not expect it earlier.

        A streaming client may wait for the response, so it gets it at once, followed by a reset.
        """
        stream_id = frame.stream_id
        is_grpc = error in _GRPC_ERRORS
        status = 200 if is_grpc else int(error)
        headers = {
            ":status": str(status),
            **(_GRPC_UNAVAILABLE if is_grpc else {}),
            **make_injected_headers(status, is_for_client=self.observer.is_from_clients),
        }
        block = _encode_literals((name.encode(), value.encode()) for name, value in headers.items())
        response = _InjectedFrame(_HEADERS, _END_HEADERS | _END_STREAM, stream_id, block)

        names = dict(frame.fields)
        if frame.ends_stream or (b"content-length" in names and b"expect" not in names):
            self._rejected[stream_id] = response
        else:
            self._rejected[stream_id] = None
            self._send_to_client(response, _InjectedFrame(_RST_STREAM, 0, stream_id, _NO_ERROR))

    def _discard_client_frame(self, frame: _Frame) -> None:
        """Drop a rejected stream's frame, and refund its window. Respond after the last frame."""
        self.client.drop(frame.size)
        response = self._rejected[frame.stream_id]
        if frame.type == _DATA and frame.size > _FRAME_HEADER.size:
            credit = (frame.size - _FRAME_HEADER.size).to_bytes(4)
            self._send_to_client(_InjectedFrame(_WINDOW_UPDATE, 0, 0, credit))
            if response and not frame.ends_stream:
                self._send_to_client(_InjectedFrame(_WINDOW_UPDATE, 0, frame.stream_id, credit))
        if response and frame.ends_stream:
            self._rejected[frame.stream_id] = None
            self._send_to_client(response)

    def _pass_client_frame(self, frame: _Frame) -> None:
        if frame.stream_id in self._rejected:
            self._discard_client_frame(frame)
        elif self._rejected and frame.type == _HEADERS:
            self.client.drop(frame.size)
            self.client.inject(_encode_without_table(frame))
        else:
            self.client.forward(frame.size)

    def _send_to_client(self, *frames: _InjectedFrame) -> None:
        """Send frames once the server has sent its preface and accepted the client's settings."""
        self._unsent += frames
        if self._unacknowledged_settings > 0:
            return
        limit = self._server_table_limit
        # The first header block after a lowered limit must confirm it.
        update = _encode_table_size(limit) if limit < self._server_table.header_table_size else b""
        for frame in self._unsent:
            prefix = update if frame.type == _HEADERS else b""
            self.server.inject(frame._replace(payload=prefix + frame.payload).encode())
        self._unsent.clear()


def _describe_stream(headers: Headers) -> Request:
    method = headers[b":method"]
    target = headers.get(b":path") or headers[b":authority"]
    if not method.isalpha():
        raise UndecodableError(_MALFORMED)
    request = describe_request(method.decode(), target.decode(errors="replace"), headers)
    if _is_grpc(headers):
        request.errors = _GRPC_ERRORS
        if _GRPC_METHOD.fullmatch(request.path):  # Digits in these names are not values.
            request.label = request.path[-MAX_LABEL_LENGTH:]
        if request.path.startswith(("/grpc.health.", "/grpc.reflection.")):
            request.kind = StepKind.SETUP
    return request


def _is_grpc(headers: Headers) -> bool:
    return bool(_GRPC_CONTENT_TYPE.match(headers.get(b"content-type", b"")))


def _find_status(frame: _Frame) -> str | None:
    """Return the status of an unanswered stream, or None if the frame does not tell the outcome.

    A gRPC server may send its headers before it has run the method.
    """
    if frame.type != _HEADERS:
        return "" if frame.type == _DATA else None
    headers = dict(frame.fields)
    if code := headers.get(b"grpc-status"):
        return f"grpc-status {int(code)}" if int(code) else ""
    status = str(int(headers.get(b":status", b"200")))
    is_interim = status.startswith("1")
    if is_interim or (_is_grpc(headers) and not frame.ends_stream):
        return None
    return status


def _peek_frame(buffer: bytearray, table: hpack.Decoder) -> Generator[int, None, _Frame]:
    """Wait for a frame's header, and for the whole header block if the frame starts one."""
    yield _FRAME_HEADER.size
    first = last = _parse_frame_header(buffer, 0)
    if first.type not in (_HEADERS, _PUSH_PROMISE):
        return first

    start = _FRAME_HEADER.size
    end = first.size
    padding = 0
    yield end
    if first.flags & _PADDED:
        padding = buffer[start]
        start += 1
    if first.type == _PUSH_PROMISE:
        start += 4  # The promised stream.
    elif first.flags & _PRIORITY:
        start += 5  # The parent stream and the weight.
    block = buffer[start : end - padding]

    while not last.flags & _END_HEADERS:
        start = end + _FRAME_HEADER.size
        yield start
        last = _parse_frame_header(buffer, end)
        if (last.type, last.stream_id) != (_CONTINUATION, first.stream_id):
            raise UndecodableError(_MALFORMED)
        end += last.size
        yield end
        block += buffer[start:end]
    return first._replace(size=end, fields=cast(_Fields, table.decode(bytes(block), raw=True)))


def _parse_frame_header(buffer: bytearray, offset: int) -> _Frame:
    length_and_type, flags, stream_id = _FRAME_HEADER.unpack_from(buffer, offset)
    length, frame_type = divmod(length_and_type, 256)
    return _Frame(frame_type, flags, stream_id & 0x7FFFFFFF, _FRAME_HEADER.size + length, [])


def _encode_without_table(frame: _Frame) -> bytes:
    """Encode a frame's headers as literals, which do not depend on HPACK's dynamic table."""
    block = _encode_table_size(0) + _encode_literals(frame.fields)
    frame_type = _HEADERS
    flags = frame.flags & _END_STREAM
    output = b""
    while block:
        payload = block[:_MAX_PAYLOAD_BYTES]
        block = block[_MAX_PAYLOAD_BYTES:]
        if not block:
            flags |= _END_HEADERS
        output += _InjectedFrame(frame_type, flags, frame.stream_id, payload).encode()
        frame_type = _CONTINUATION
        flags = 0
    return output


def _make_header_decoder() -> hpack.Decoder:
    import hpack

    decoder = hpack.Decoder(max_header_list_size=MAX_BUFFER_BYTES)
    decoder.max_allowed_table_size = _MAX_HEADER_TABLE_BYTES
    return decoder


def _encode_literals(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    import hpack

    literals = [hpack.NeverIndexedHeaderTuple(*field) for field in fields]
    return hpack.Encoder().encode(literals, huffman=False)


def _encode_table_size(size: int) -> bytes:
    from hpack.hpack import encode_integer

    update = encode_integer(size, 5)
    update[0] |= 0x20
    return bytes(update)
