"""Decode version 3 of PostgreSQL's protocol. Each Query or Execute message is a request.

See https://www.postgresql.org/docs/current/protocol-flow.html.
"""

from __future__ import annotations

import re
import struct
from collections import deque
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from weaklink.harness.contracts.steps import StepKind
from weaklink.harness.protocols.decoder import (
    MAX_PREFIX_BYTES,
    MAX_TABLE_SIZE,
    Decoder,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.harness.protocols.sql import Quoting, SqlSession, SqlStatement, parse_statements

_HEADER, _NUMERIC_HEADER = struct.Struct("!cI"), struct.Struct("!BI")
_VERSION_3, _CANCEL_REQUEST = b"\0\3\0", b"\x04\xd2\x16\x2e"
_ENCRYPTION_REQUESTS = (b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x30")
_MAX_NAME_BYTES = 63  # The server ignores the rest of a statement's or portal's name.
_MALFORMED = "a PostgreSQL message is malformed"
# A function that returns a table's row, such as the next job, returns only NULLs if there is none.
_NULL_ROW = re.compile(rb"..(?:\xff{4}){2,}+", re.DOTALL)
_SQLSTATE = re.compile(rb"(?:^|\0)C([0-9A-Z]{5})\0")
_UNKNOWN_STATEMENT = (SqlStatement("EXECUTE", "EXECUTE", StepKind.WRITE),)

# Receives a message's start and end in the buffer. Returns how much it removed from the buffer,
# or a negative number to skip that many bytes after the message.
_Handler = Callable[[int, int], int | None]


class _PendingReply(Struct):
    """A message that the server has yet to answer in full.

    Attributes:
        request: None for a Sync, and once the reply is reported.
        ends_with_ready: Whether the reply lasts until ReadyForQuery. That of an Execute does not.
        completed: The number of statements that have finished.
    """

    request: Request | None
    statements: Sequence[SqlStatement] = ()
    ends_with_ready: bool = True
    completed: int = 0


_SYNC, _SYNC_AFTER_COPY = _PendingReply(None), _PendingReply(None)


class PostgresDecoder(Decoder):
    """Decodes the simple and the extended query protocol, with pipelining and COPY."""

    name = "postgres"
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._session, self._quoting = SqlSession(), Quoting.POSTGRES
        self._statements: dict[bytes, Sequence[SqlStatement]] = {}
        self._portals: dict[bytes, Sequence[SqlStatement]] = {}
        self._pending = deque[_PendingReply]()
        self._replying: list[Request] = []
        self._is_negotiating = self._has_null_row = self._has_ended_copy = False

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Recognize a startup message, or a request for encryption or cancellation."""
        if from_server or any(from_client[:2]):
            return False
        if len(from_client) < 8:
            return None
        return from_client.startswith((_VERSION_3, _CANCEL_REQUEST, *_ENCRYPTION_REQUESTS), 4)

    def read_client(self) -> Reader:
        """Decode the startup messages, which have no type, and then the requests."""
        buffer, is_started = self.client.buffer, False
        while not is_started:
            yield 8
            if (size := int.from_bytes(buffer[:4])) < 8:
                raise UndecodableError(_MALFORMED)
            yield size
            self._is_negotiating = buffer.startswith(_ENCRYPTION_REQUESTS, 4)
            if is_started := buffer.startswith(_VERSION_3, 4):
                self.observer.on_request(request := Request("connect", StepKind.SETUP))
                self._expect(_PendingReply(request))
            self.client.forward(size)
        handlers: dict[bytes, _Handler | None] = {
            b"Q": self._on_query,
            b"P": self._on_parse,
            b"B": self._on_bind,
            b"E": self._on_execute,
            b"C": self._on_close,
            b"S": self._on_sync,
            b"F": self._on_function_call,
            **dict.fromkeys((b"c", b"f"), self._on_copy_end),
            **dict.fromkeys((b"D", b"H", b"X", b"d", b"p")),
        }
        yield from _read_messages(self.client, handlers)

    def read_server(self) -> Reader:
        """Decode the answers to requests for encryption, and then the replies."""
        yield 1
        while self._is_negotiating:
            if self.server.buffer.startswith((b"S", b"G")):
                raise UndecodableError("PostgreSQL is encrypted; connect with sslmode=disable")
            self._is_negotiating = False
            self.server.forward(self.server.buffer.startswith(b"N"))
            yield 1
        handlers: dict[bytes, _Handler | None] = {
            b"D": self._on_row,
            b"E": self._on_error,
            b"Z": self._on_ready,
            b"S": self._on_parameter,
            b"G": self._on_copy_start,
            **dict.fromkeys((b"C", b"I", b"s"), self._on_completion),
            **dict.fromkeys(kind.encode() for kind in "123AHKNRTVWcdntv"),
        }
        yield from _read_messages(self.server, handlers)

    # Messages from the client

    def _on_query(self, start: int, end: int) -> int:
        statements = parse_statements(_read_strings(self.client, start, end)[0], self._quoting)
        return self._start_request(statements, start, end, is_query=True)

    def _on_parse(self, start: int, end: int) -> None:
        name, sql, *_ = _read_strings(self.client, start, end)
        _store(self._statements, name, parse_statements(sql, self._quoting)[:1])

    def _on_bind(self, start: int, end: int) -> None:
        portal, name, _ = _read_strings(self.client, start, end)
        statements = self._statements.get(name[:_MAX_NAME_BYTES], _UNKNOWN_STATEMENT)
        _store(self._portals, portal, statements)

    def _on_execute(self, start: int, end: int) -> int:
        portal = _read_strings(self.client, start, end)[0][:_MAX_NAME_BYTES]
        statements = self._portals.get(portal, _UNKNOWN_STATEMENT)
        return self._start_request(statements, start, end, is_query=False)

    def _on_close(self, start: int, end: int) -> None:
        target = _read_strings(self.client, start, end)[0]
        (self._statements if target.startswith(b"S") else self._portals).pop(target[1:], None)

    def _on_sync(self, start: int, end: int) -> None:
        self._expect(_SYNC_AFTER_COPY if self._has_ended_copy else _SYNC)

    def _on_function_call(self, start: int, end: int) -> int:
        return self._start_request(_UNKNOWN_STATEMENT, start, end, is_query=True)

    def _on_copy_end(self, start: int, end: int) -> None:
        self._has_ended_copy = True

    def _start_request(
        self, statements: Sequence[SqlStatement], start: int, end: int, *, is_query: bool
    ) -> int:
        request = self._session.describe(statements)
        self.observer.on_request(request)
        self._expect(_PendingReply(request, statements, is_query))
        self.client.forward(end)
        return end

    def _expect(self, reply: _PendingReply) -> None:
        if len(self._pending) >= MAX_TABLE_SIZE:
            raise UndecodableError("too many PostgreSQL requests await a reply")
        self._pending.append(reply)
        self._has_ended_copy = False

    # Messages from the server

    def _on_row(self, start: int, end: int) -> int:
        buffer = self.server.buffer
        if self._pending[0].request:
            prefix_end = min(end, start + MAX_PREFIX_BYTES)
            self._has_null_row = bool(_NULL_ROW.fullmatch(buffer, start + 5, prefix_end))
            if self._has_null_row:
                return 0
            self._report_reply()
        return end - _skip_rows(buffer, end)

    def _on_completion(self, start: int, end: int) -> int:
        reply, tag = self._pending[0], self.server.buffer[start + 5 : end]
        is_empty = tag.endswith(b" 0\0") or (self._has_null_row and tag == b"SELECT 1\0")
        self._has_null_row = False
        if reply.completed < len(reply.statements):
            statement = reply.statements[reply.completed]
            reply.completed += 1
            if is_empty:
                self._session.discount_write(statement)
            elif reply.request and statement.kind is StepKind.SETUP and tag != b"COMMIT\0":
                is_empty = reply.request.kind is not StepKind.SETUP  # The other statements decide.
        if not is_empty or reply.completed == len(reply.statements):
            self._report_reply(is_empty=is_empty)
        if not reply.ends_with_ready:
            self._pending.popleft()
        return 0 if self._pending else self._end_replies(end)

    def _on_error(self, start: int, end: int) -> None:
        if self._pending:
            code = _SQLSTATE.search(self.server.buffer[start + 5 : end])
            self._report_reply(code[1].decode() if code else "error")

    def _on_ready(self, start: int, end: int) -> int:
        while not self._pending[0].ends_with_ready:  # The server skipped them after an error.
            self._pending.popleft()
        self._report_reply()
        self._pending.popleft()
        if not self._pending:
            if self.server.buffer.startswith(b"I", start + 5):
                self._session.end_transaction()
            else:
                self._session.is_in_transaction = True
        return self._end_replies(end)

    def _on_parameter(self, start: int, end: int) -> None:
        name, value, _ = _read_strings(self.server, start, end)
        if name == b"standard_conforming_strings":
            is_on = value == b"on"
            self._quoting = Quoting.POSTGRES if is_on else Quoting.POSTGRES_WITH_BACKSLASHES

    def _on_copy_start(self, start: int, end: int) -> None:
        while len(self._pending) > 1 and self._pending[1] is _SYNC:  # The server ignores it now.
            del self._pending[1]

    def _report_reply(self, status: str = "", *, is_empty: bool = False) -> None:
        reply = self._pending[0]
        if request := reply.request:
            reply.request = None
            self._replying.append(request)
            self.observer.on_reply(request, status=status, is_empty=is_empty)

    def _end_replies(self, end: int) -> int:
        self.server.forward(end)
        for request in self._replying:
            self.observer.on_reply_end(request)
        self._replying.clear()
        return end


def _read_messages(stream: Stream, handlers: Mapping[bytes, _Handler | None]) -> Reader:
    """Call each message's handler once its prefix has arrived, and forward in large pieces."""
    buffer, start = stream.buffer, 0
    while True:
        needed, available = _HEADER.size, len(buffer) - start
        if available >= needed:
            kind, length = _HEADER.unpack_from(buffer, start)
            if length < 4 or kind not in handlers:
                raise UndecodableError(_MALFORMED)
            handler, end = handlers[kind], start + 1 + length
            if not handler or available > length or available >= MAX_PREFIX_BYTES:
                start = end - ((handler and handler(start, end)) or 0)
                continue
            needed = min(1 + length, MAX_PREFIX_BYTES)
        if start:
            stream.forward(start)
            start = 0
        yield needed


def _skip_rows(buffer: bytearray, start: int) -> int:
    """Return the end of the consecutive rows at `start`, which may be beyond the buffer."""
    unpack, row_type = _NUMERIC_HEADER.unpack_from, ord("D")
    try:
        while True:
            kind, length = unpack(buffer, start)
            if kind != row_type or length < 4:
                return start
            start += length + 1
    except struct.error:
        return start


def _read_strings(stream: Stream, start: int, end: int) -> list[bytes]:
    """Return up to two strings from the start of a message, and the rest of its prefix."""
    return bytes(stream.buffer[start + 5 : min(end, start + MAX_PREFIX_BYTES)]).split(b"\0", 2)


def _store(
    table: dict[bytes, Sequence[SqlStatement]], name: bytes, statements: Sequence[SqlStatement]
) -> None:
    if len(table) >= MAX_TABLE_SIZE:  # DEALLOCATE and COMMIT leave entries behind.
        del table[next(iter(table))]
    table[name[:_MAX_NAME_BYTES]] = statements
