"""Decode version 3 of PostgreSQL's protocol. Each Query or Execute message is a request.

To inject a conflict, the decoder replaces the request by one for a portal that does not exist, and
rewrites the resulting error. The server thus aborts the transaction, and skips the rest of a
pipeline, as it does after a real conflict.

See https://www.postgresql.org/docs/current/protocol-flow.html.
"""

from __future__ import annotations

import re
import struct
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar

from msgspec import Struct

from weaklink.apps.intercept.protocols.decoder import (
    MAX_PREFIX_BYTES,
    MAX_TABLE_SIZE,
    Decoder,
    ErrorScope,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.protocols.postgres_kernels import skip_rows
from weaklink.apps.intercept.protocols.sql import (
    DEADLOCK,
    READ_ONLY,
    SERIALIZATION_FAILURE,
    UNKNOWN_STATEMENTS,
    Isolation,
    Quoting,
    SqlSession,
    SqlStatement,
    parse_statements,
)
from weaklink.apps.intercept.steps import DELIVERY_PREFIX, StepKind

_HEADER = struct.Struct("!cI")
_NUMERIC_HEADER = struct.Struct("!BI")
_VERSION_3 = b"\0\3\0"
_CANCEL_REQUEST = b"\x04\xd2\x16\x2e"
_ENCRYPTION_REQUESTS = (b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x30")
_MAX_NAME_BYTES = 63  # The server ignores the rest of a statement's or portal's name.
_MALFORMED = "a PostgreSQL message is malformed"
# A function that returns a table's row, such as the next job, returns only NULLs if there is none.
_NULL_ROW = re.compile(rb"..(?>(?:\xff{4}){2,})", re.DOTALL)
_SQLSTATE = re.compile(rb"(?:^|\0)C([0-9A-Z]{5})\0")
_MISSING_PORTAL = re.compile(rb"\0C34000\0.*Weaklink injects ([a-z-]+)")
_ERROR_FIELDS = {
    DEADLOCK: b"C40P01\0Mdeadlock detected\0",
    SERIALIZATION_FAILURE: b"C40001\0Mcould not serialize access due to concurrent update\0",
}
# This ends with the transaction, so that PgBouncer cannot pass it to other clients.
_SET_READ_ONLY = b"SET transaction_read_only = on;"

# Receives a message's start and end in the buffer. Returns how much it removed from the buffer,
# or a negative number to skip that many bytes after the message.
_Handler = Callable[[int, int], int | None]


class _PendingReply(Struct):
    """A message that the server has yet to answer in full.

    Attributes:
        request: None if the reply is not to be reported, or has been.
        ends_with_ready: Whether the reply lasts until ReadyForQuery. That of an Execute does not.
        is_hidden: Whether the decoder sent the message, so the client must not see the reply.
        completed: The number of statements that have finished.
    """

    request: Request | None
    statements: Sequence[SqlStatement] = ()
    ends_with_ready: bool = True
    is_hidden: bool = False
    completed: int = 0


_SYNC = _PendingReply(None)
_SYNC_AFTER_COPY = _PendingReply(None)
_ACKNOWLEDGMENT = _PendingReply(None, ends_with_ready=False)  # Of Parse, Bind or Close.
_OWN_NAME = b"weaklink"  # Of the statement and the portal that a decoder adds.
_HIDDEN = _PendingReply(None, ends_with_ready=False, is_hidden=True)
_HIDDEN_SYNC = _PendingReply(None, is_hidden=True)


class PostgresDecoder(Decoder):
    """Decodes the simple and the extended query protocol, with pipelining and COPY."""

    name = "postgres"
    errors: ClassVar[Mapping[str, ErrorScope]] = {
        DEADLOCK: ErrorScope.REQUEST,
        SERIALIZATION_FAILURE: ErrorScope.REQUEST,
        READ_ONLY: ErrorScope.CONNECTION,
    }
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._session = SqlSession(is_mysql=False)
        self._quoting = Quoting.POSTGRES
        self._statements: dict[bytes, Sequence[SqlStatement]] = {}
        self._portals: dict[bytes, Sequence[SqlStatement]] = {}
        self._pending = deque[_PendingReply]()
        self._replying: list[Request] = []
        self._is_negotiating = self._has_null_row = self._has_ended_copy = False
        self._is_idle = False  # Whether no transaction or pipeline is open.
        self._has_settings = False  # A minimal imitation of a server reports none.
        self._unstarted_portal: bytes | None = None

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Recognize a startup message, or a request for encryption or cancellation."""
        # Each starts with a 4-byte size below 65,536, and a 4-byte code.
        if from_server or any(from_client[:2]):
            return False
        if len(from_client) < 8:
            return None
        return from_client.startswith((_VERSION_3, _CANCEL_REQUEST, *_ENCRYPTION_REQUESTS), 4)

    def read_client(self) -> Reader:
        """Decode the startup messages, which have no type, and then the requests."""
        buffer = self.client.buffer
        is_started = False
        while not is_started:
            yield 8  # The size and the protocol version have four bytes each.
            size = int.from_bytes(buffer[:4])
            if size < 8:
                raise UndecodableError(_MALFORMED)
            yield size
            self._is_negotiating = buffer.startswith(_ENCRYPTION_REQUESTS, 4)
            is_started = buffer.startswith(_VERSION_3, 4)
            if is_started:
                request = Request("connect", StepKind.SETUP)
                self.observer.on_request(request)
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
            # Describe, Flush, Terminate, CopyData and passwords need no handler.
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
            b"A": self._on_notification,
            b"G": self._on_copy_start,
            **dict.fromkeys((b"C", b"I", b"s"), self._on_completion),
            **dict.fromkeys((b"1", b"2", b"3"), self._on_acknowledgment),
            **dict.fromkeys(kind.encode() for kind in "HKNRTVWcdntv"),
        }
        yield from _read_messages(self.server, handlers)

    # Messages from the client

    def _on_query(self, start: int, end: int) -> int:
        """Report a simple query, and forward it, make it read-only, or replace it with an error."""
        statements = parse_statements(_read_strings(self.client, start, end)[0], self._quoting)
        if start:
            self.client.forward(start)
        self._query_isolation(0)
        size = end - start
        request = self._session.describe(statements)
        error = self.observer.on_request(request)
        if error == READ_ONLY:
            self._session.is_demoted = True

        if error in _ERROR_FIELDS:
            # Closing a missing cursor fails. `_on_error` turns that into the injected error.
            sql = b'CLOSE "Weaklink injects %b"\0' % error.encode()
            if _ends_transaction(statements[0]):
                sql = b"ROLLBACK;" + sql
                self._expect(_HIDDEN)
            self.client.inject(_encode(b"Q", sql))
            self.client.drop(size)
        elif self._session.is_demoted and self._check_demoted_request(statements):
            self._expect(_HIDDEN)
            self.client.drop(_HEADER.size)
            self.client.inject(_HEADER.pack(b"Q", size - 1 + len(_SET_READ_ONLY)) + _SET_READ_ONLY)
            self.client.forward(size - _HEADER.size)
        else:
            self.client.forward(size)
        self._expect(_PendingReply(None if error else request, statements))
        return end

    def _on_parse(self, start: int, end: int) -> int:
        name, sql, *_ = _read_strings(self.client, start, end)
        _store(self._statements, name, parse_statements(sql, self._quoting)[:1])
        forwarded = self._query_isolation(start)
        self._expect(_ACKNOWLEDGMENT)
        return forwarded

    def _on_bind(self, start: int, end: int) -> int:
        portal, name, _ = _read_strings(self.client, start, end)
        statements = self._statements.get(name[:_MAX_NAME_BYTES], UNKNOWN_STATEMENTS)
        _store(self._portals, portal, statements)
        self._unstarted_portal = portal
        if self._session.is_demoted and self._check_demoted_request(statements):
            self.client.forward(start)
            forwarded = start
            self._execute_hidden(_SET_READ_ONLY)
        else:
            forwarded = self._query_isolation(start)
        self._expect(_ACKNOWLEDGMENT)
        return forwarded

    def _on_execute(self, start: int, end: int) -> int:
        portal = _read_strings(self.client, start, end)[0]
        statements = self._portals.get(portal[:_MAX_NAME_BYTES], UNKNOWN_STATEMENTS)
        if portal == _OWN_NAME:  # A proxy has passed on a statement of another decoder.
            self.client.forward(end)
            self._expect(_PendingReply(None, statements, ends_with_ready=False))
            return end

        request = self._session.describe(statements)
        if portal != self._unstarted_portal:  # The client may only be fetching more rows.
            request.errors = ()
        elif request.errors and not statements[0].modifies:  # Bind has checked a SELECT already.
            request.errors = [name for name in request.errors if name != READ_ONLY]
        self._unstarted_portal = None

        if error := self.observer.on_request(request):
            self.client.forward(start)
            self._fail_execution(error, statements[0], end - start)
        else:
            self.client.forward(end)
        self._expect(_PendingReply(None if error else request, statements, ends_with_ready=False))
        return end

    def _on_close(self, start: int, end: int) -> None:
        target = _read_strings(self.client, start, end)[0]
        # The name follows "S" for a prepared statement, or "P" for a portal.
        table = self._statements if target.startswith(b"S") else self._portals
        table.pop(target[1:], None)
        self._expect(_ACKNOWLEDGMENT)

    def _on_sync(self, start: int, end: int) -> None:
        self._expect(_SYNC_AFTER_COPY if self._has_ended_copy else _SYNC)

    def _on_function_call(self, start: int, end: int) -> None:
        self.observer.on_request(request := self._session.describe(UNKNOWN_STATEMENTS))
        if self._session.is_demoted:
            self.observer.close()
        self._expect(_PendingReply(request))

    def _on_copy_end(self, start: int, end: int) -> None:
        self._has_ended_copy = True

    def _expect(self, reply: _PendingReply) -> None:
        if len(self._pending) >= MAX_TABLE_SIZE:
            raise UndecodableError("too many PostgreSQL requests await a reply")
        self._pending.append(reply)
        self._has_ended_copy = self._is_idle = False

    # Messages from the decoder

    def _fail_execution(self, error: str, statement: SqlStatement, size: int) -> None:
        if error == READ_ONLY:
            self._session.is_demoted = True
            self._execute_hidden(_SET_READ_ONLY)
            self.client.forward(size)
            return
        if _ends_transaction(statement):
            self._execute_hidden(b"ROLLBACK")
        self.client.inject(_encode(b"E", b"Weaklink injects " + error.encode() + bytes(5)))
        self.client.drop(size)

    def _check_demoted_request(self, statements: Sequence[SqlStatement]) -> bool:
        """Return whether to make a request read-only. Disconnect if its reply would mislead."""
        if any(statement.asks_role for statement in statements) or _may_escape_read_only(
            statements
        ):
            self.observer.close()
        return any(map(_depends_on_read_only, statements)) and not _ends_transaction(statements[0])

    def _query_isolation(self, start: int) -> int:
        """Ask for the default isolation level if needed, and return how many bytes were forwarded.

        A configuration file, a database or a role can set it, and the server does not announce it.
        """
        is_due = self._is_idle and self._has_settings and not self._session.default_isolation
        if not (is_due and self.observer.allows_queries):
            return 0
        self._session.default_isolation = Isolation.READ_COMMITTED  # Until the server replies.
        self.client.forward(start)
        self._execute_hidden(b"SHOW default_transaction_isolation")
        self.client.inject(_encode(b"S", b""))
        self._expect(_HIDDEN_SYNC)
        return start

    def _execute_hidden(self, sql: bytes) -> None:
        """Execute a statement without replacing the client's unnamed statement and portal."""
        name = _OWN_NAME + b"\0"
        for kind, body in (
            (b"C", b"S" + name),  # An error may have left the statement behind.
            (b"P", name + sql + bytes(3)),
            (b"B", name + name + bytes(6)),
            (b"E", name + bytes(4)),
            (b"C", b"P" + name),
            (b"C", b"S" + name),
        ):
            self.client.inject(_encode(kind, body))
            self._expect(_HIDDEN)

    # Messages from the server

    def _on_acknowledgment(self, start: int, end: int) -> int:
        if self._pending.popleft().is_hidden:
            return self._hide(start, end)
        return self._end_replies(end) if self._replying and not self._pending else 0

    def _on_row(self, start: int, end: int) -> int:
        """Handle a DataRow, and skip the rows after it. See `_Handler` for the result."""
        reply = self._pending[0]
        buffer = self.server.buffer
        if reply.is_hidden:  # The answer to the decoder's own query for the isolation level.
            if self._session.default_isolation:  # Otherwise, the client has changed it meanwhile.
                level = buffer[start:end].decode("latin-1")
                self._session.default_isolation = Isolation.find(level.upper())
            return self._hide(start, end)

        if reply.request:
            prefix_end = min(end, start + MAX_PREFIX_BYTES)
            self._has_null_row = bool(_NULL_ROW.fullmatch(buffer, start + _HEADER.size, prefix_end))
            if self._has_null_row:
                return 0
            self._report_reply()
        return end - skip_rows(buffer, end)

    def _on_completion(self, start: int, end: int) -> int:
        """Handle the end of a statement's result. See `_Handler` for the arguments and result."""
        if self._pending[0].is_hidden:
            return self._on_acknowledgment(start, end)

        reply = self._pending[0]
        tag = self.server.buffer[start + _HEADER.size : end]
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

    def _on_error(self, start: int, end: int) -> int:
        """Report an ErrorResponse, or hide or replace it if the decoder itself provoked it."""
        fields = self.server.buffer[start + _HEADER.size : end]
        pending = self._pending
        while pending and (pending[0] is _ACKNOWLEDGMENT or pending[0] is _HIDDEN):
            pending.popleft()
        if not pending:
            return 0

        if pending[0] is _HIDDEN_SYNC and b"FATAL\0" not in fields:
            return self._hide(start, end)
        if not pending[0].request and (injected := _MISSING_PORTAL.search(fields)):
            body = b"SERROR\0VERROR\0%b\0" % _ERROR_FIELDS[injected[1].decode()]
            self._hide(start, end)
            self.server.inject(_encode(b"E", body))
            return end

        code = _SQLSTATE.search(fields)
        self._report_reply(code[1].decode() if code else "error")
        return 0 if pending[-1].ends_with_ready else self._end_replies(end)

    def _on_ready(self, start: int, end: int) -> int:
        while not self._pending[0].ends_with_ready:  # The server skipped them after an error.
            self._pending.popleft()
        self._report_reply()
        if self._pending.popleft().is_hidden:
            return self._hide(start, end)
        if not self._pending:
            status = self.server.buffer[start + _HEADER.size : end]
            self._is_idle = status == b"I"
            self._session.synchronize(is_in_transaction=status != b"I", is_aborted=status == b"E")
        return self._end_replies(end)

    def _on_notification(self, start: int, end: int) -> int:
        channel = _read_strings(self.server, start + 4, end)[0].decode(errors="replace")
        delivery = Request(DELIVERY_PREFIX + mask_identifiers(channel), StepKind.READ)
        self.server.forward(start)
        self.observer.on_reply(delivery)
        self.server.forward(end - start)
        self.observer.on_reply_end(delivery)
        return end

    def _on_parameter(self, start: int, end: int) -> None:
        name, value, _ = _read_strings(self.server, start, end)
        self._has_settings = True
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

    def _hide(self, start: int, end: int) -> int:
        self.server.forward(start)
        self.server.drop(end - start)
        return end

    def _end_replies(self, end: int) -> int:
        self.server.forward(end)
        for request in self._replying:
            self.observer.on_reply_end(request)
        self._replying.clear()
        return end


def _encode(kind: bytes, body: bytes) -> bytes:
    return _HEADER.pack(kind, 4 + len(body)) + body


def _ends_transaction(statement: SqlStatement) -> bool:
    return statement.verb in ("COMMIT", "END", "ROLLBACK", "ABORT")


def _depends_on_read_only(statement: SqlStatement) -> bool:
    return statement.kind is not StepKind.SETUP or statement.verb in ("SHOW", "SELECT")


def _may_escape_read_only(statements: Sequence[SqlStatement]) -> bool:
    """Return whether a request might write although it starts in a read-only transaction."""
    is_read_only = True
    for statement in statements:
        if statement.verb in ("CALL", "DO"):  # A procedure can commit, and continue.
            return True
        if statement.verb in ("BEGIN", "START", "SET"):
            if "READ WRITE" in statement.text or "READ_ONLY" in statement.text:
                is_read_only = False
        elif _ends_transaction(statement) or statement.verb in ("PREPARE", "RELEASE", "RESET"):
            is_read_only = False
        if not is_read_only and _depends_on_read_only(statement):
            return True
    return False


def _read_messages(stream: Stream, handlers: Mapping[bytes, _Handler | None]) -> Reader:
    """Call each message's handler once its prefix has arrived, and forward in large pieces."""
    buffer = stream.buffer
    start = 0
    while True:
        needed = _HEADER.size
        available = len(buffer) - start
        if available >= needed:
            kind, length = _HEADER.unpack_from(buffer, start)
            if length < 4 or kind not in handlers:
                raise UndecodableError(_MALFORMED)
            handler = handlers[kind]
            end = start + 1 + length  # The length does not include the type byte.
            if not handler or available > length or available >= MAX_PREFIX_BYTES:
                removed = handler(start, end) if handler else None
                start = end - removed if removed else end
                continue
            needed = min(1 + length, MAX_PREFIX_BYTES)
        if start:
            stream.forward(start)
            start = 0
        yield needed


def _read_strings(stream: Stream, start: int, end: int) -> list[bytes]:
    """Return up to two strings from the start of a message, and the rest of its prefix."""
    return bytes(stream.buffer[start + _HEADER.size : min(end, start + MAX_PREFIX_BYTES)]).split(
        b"\0", 2
    )


def _store(
    table: dict[bytes, Sequence[SqlStatement]], name: bytes, statements: Sequence[SqlStatement]
) -> None:
    if len(table) >= MAX_TABLE_SIZE:  # DEALLOCATE and COMMIT leave entries behind.
        del table[next(iter(table))]
    table[name[:_MAX_NAME_BYTES]] = statements
