"""Decode the client/server protocol of MySQL and MariaDB.

To inject an error, the decoder replaces the command by one with the error's consequences, such as
ROLLBACK, and replaces the reply to that by the error.

See https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html and
https://mariadb.com/kb/en/clientserver-protocol/.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Generator, Mapping, Sequence
from enum import IntEnum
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
from weaklink.apps.intercept.protocols.sql import (
    DEADLOCK,
    READ_ONLY,
    UNKNOWN_STATEMENTS,
    Quoting,
    SqlSession,
    SqlStatement,
    parse_statements,
)
from weaklink.apps.intercept.steps import StepKind

_HEADER_BYTES = 4  # A packet starts with its payload's size in three bytes, and a sequence number.
_MAX_PAYLOAD = 0xFFFFFF  # A packet of this size is continued by the next.
_REPLY_PREFIX_BYTES = 24  # This includes the status of any OK packet.
_OK = 0
_LOCAL_FILE = 0xFB
_EOF = 0xFE
_ERROR = 0xFF
# Two extensions of MariaDB.
_PROGRESS_REPORT = b"\xff" * 3
_LATEST_STATEMENT = b"\xff" * 4
# Capabilities.
_COMPRESSION = 1 << 5 | 1 << 26
_PROTOCOL_41 = 1 << 9
_TLS = 1 << 11
_DEPRECATE_EOF = 1 << 24
_QUERY_ATTRIBUTES = 1 << 27
# Status flags.
_IN_TRANSACTION = 1
_AUTOCOMMIT = 2
_MORE_RESULTS = 8
_HAS_CURSOR = 64
_NO_BACKSLASHES = 512
_VALUE_SIZES = {1: 1, 2: 2, 3: 4, 4: 4, 5: 8, 6: 0, 8: 8, 9: 4, 13: 2}  # Other types have a length.
_ERROR_PACKETS = {
    DEADLOCK: struct.pack("<BH", _ERROR, 1213)
    + b"#40001Deadlock found when trying to get lock; try restarting transaction",
    READ_ONLY: struct.pack("<BH", _ERROR, 1290)
    + b"#HY000The MySQL server is running with the --read-only option"
    + b" so it cannot execute this statement",
}

# Receives the start of each packet of a reply, and returns after the last.
_ReplyParser = Generator[None, bytearray, None]


class _Com(IntEnum):
    """The commands, which the protocol's documentation calls COM_QUIT and so on."""

    QUIT = 0x01
    INIT_DB = 0x02
    QUERY = 0x03
    FIELD_LIST = 0x04
    STATISTICS = 0x09
    PING = 0x0E
    CHANGE_USER = 0x11
    BINLOG_DUMP = 0x12
    STMT_PREPARE = 0x16
    STMT_EXECUTE = 0x17
    STMT_SEND_LONG_DATA = 0x18
    STMT_CLOSE = 0x19
    STMT_RESET = 0x1A
    SET_OPTION = 0x1B
    STMT_FETCH = 0x1C
    BINLOG_DUMP_GTID = 0x1E
    RESET_CONNECTION = 0x1F
    STMT_BULK_EXECUTE = 0xFA


_SETUP_LABELS: Mapping[int, str] = {
    _Com.INIT_DB: "USE",
    _Com.PING: "ping",
    _Com.CHANGE_USER: "connect",
    _Com.RESET_CONNECTION: "RESET",
}


class _PreparedStatement(Struct):
    """A statement on the server.

    Attributes:
        rejected: An execution that the server has not seen, with the types of the parameters.
    """

    statements: Sequence[SqlStatement]
    parameter_count: int = 0
    has_long_data: bool = False
    rejected: bytes = b""


class _PendingCommand(Struct):
    """A command that the server has yet to answer in full.

    Attributes:
        replacement: What the client receives in place of the reply, which is a single packet.
    """

    parse: Callable[[], _ReplyParser]
    request: Request | None = None
    statements: Sequence[SqlStatement] = ()
    replacement: bytes | None = None
    is_reported: bool = False


class MysqlDecoder(Decoder):
    """Decodes queries and prepared statements, with pipelining, cursors and LOAD DATA LOCAL."""

    name = "mysql"
    errors: ClassVar[Mapping[str, ErrorScope]] = {
        DEADLOCK: ErrorScope.REQUEST,
        READ_ONLY: ErrorScope.CONNECTION,
    }
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._session = SqlSession(is_mysql=True)
        self._quoting = Quoting.MYSQL
        self._capabilities = 0
        self._prepared: dict[bytes, _PreparedStatement] = {}
        self._pending = deque[_PendingCommand]()
        self._is_sending_file = self._controls_locks = False

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        """Recognize the greeting: a short packet 0, with protocol 10 and the server's version."""
        if from_client or not b"\0\0\0\x0a".startswith(from_server[1:5]):
            return False
        return from_server[5:6].isdigit() if len(from_server) > 5 else None

    def read_client(self) -> Reader:
        """Decode the handshake response, and then the commands."""
        buffer = self.client.buffer
        yield _HEADER_BYTES + 4  # The handshake response starts with the client's capabilities.
        self._negotiate(int.from_bytes(buffer[_HEADER_BYTES : _HEADER_BYTES + 4], "little"))
        self._expect_setup(_Com.CHANGE_USER, self._parse_authentication)

        while True:
            yield _HEADER_BYTES
            size = int.from_bytes(buffer[:3], "little")
            error = ""
            sequence = buffer[3]
            if sequence or self._is_sending_file:  # Only packet 0 starts a command.
                if size == 0:  # An empty packet ends the file.
                    self._is_sending_file = False
            else:
                end = _HEADER_BYTES + min(size, MAX_PREFIX_BYTES)
                yield end
                error = self._on_command(bytes(buffer[_HEADER_BYTES:end]))

            consume = self.client.drop if error else self.client.forward
            while (size := int.from_bytes(buffer[:3], "little")) == _MAX_PAYLOAD:
                consume(_HEADER_BYTES + size)
                yield _HEADER_BYTES
            sequence = buffer[3]
            consume(_HEADER_BYTES + size)
            if error:
                yield 0
                self._inject_error(error, sequence + 1)

    def read_server(self) -> Reader:
        """Decode the greeting, and then the replies."""
        buffer = self.server.buffer
        end = _HEADER_BYTES + buffer[0]
        yield end
        # The two halves of the capabilities are at a fixed distance from the version string's end.
        version_end = buffer.index(0, _HEADER_BYTES + 1)
        low, high = struct.unpack_from("<H3xH", buffer, version_end + 14)
        self._capabilities = high << 16 | low
        self.server.forward(end)

        while True:
            yield _HEADER_BYTES
            end = _HEADER_BYTES + int.from_bytes(buffer[:3], "little")
            if not self._pending:  # The server explains why it closes the connection.
                self.server.forward(end)
                continue

            command = self._pending[0]
            if command.replacement is None:
                yield from self._forward_reply(command.parse())
            else:
                self.server.inject(command.replacement)
                self.server.drop(end)
            yield 0
            self._pending.popleft()
            if command.request:
                self.observer.on_reply_end(command.request)

    # Commands

    def _negotiate(self, requested: int) -> None:
        self._capabilities &= requested
        if requested & _TLS:
            raise UndecodableError("MySQL is encrypted; connect with ssl-mode=DISABLED")
        if self._capabilities & _COMPRESSION:
            raise UndecodableError("MySQL is compressed; disable compression in the client")
        if not self._capabilities & _PROTOCOL_41:
            raise UndecodableError("the MySQL protocol is older than version 4.1")

    def _on_command(self, payload: bytes) -> str:
        """Observe a command, and return the error with which it must fail, if any."""
        if max(len(self._pending), len(self._prepared)) >= MAX_TABLE_SIZE:
            raise UndecodableError("too many MySQL commands or statements are open")
        match payload[0]:
            case _Com.QUERY:
                start = _skip_attributes(payload) if self._capabilities & _QUERY_ATTRIBUTES else 1
                return self._start_request(parse_statements(payload[start:], self._quoting))
            case _Com.STMT_EXECUTE | _Com.STMT_BULK_EXECUTE:
                return self._on_execute(payload)
            case _Com.STMT_PREPARE:
                prepared = _PreparedStatement(parse_statements(payload[1:], self._quoting)[:1])
                self._prepared[_LATEST_STATEMENT] = prepared
                self._expect_setup(payload[0], lambda: self._parse_preparation(prepared))
            case _Com.STMT_SEND_LONG_DATA:
                self._find_prepared(payload).has_long_data = True
            case _Com.STMT_CLOSE:
                self._prepared.pop(payload[1:5], None)
            case code:
                self._on_other_command(code)
        return ""

    def _on_other_command(self, code: int) -> None:
        if code in (_Com.BINLOG_DUMP, _Com.BINLOG_DUMP_GTID):
            raise UndecodableError("MySQL's replication is not decoded")
        if code in (_Com.CHANGE_USER, _Com.RESET_CONNECTION):
            self._prepared.clear()
            self._expect_setup(code, self._parse_authentication)
        elif code in (_Com.STMT_FETCH, _Com.FIELD_LIST):
            self._expect_setup(code, self._parse_list)
        elif code in (*_SETUP_LABELS, _Com.STATISTICS, _Com.STMT_RESET, _Com.SET_OPTION):
            self._expect_setup(code, self._parse_single_packet)
        elif code != _Com.QUIT:
            self._start_request([SqlStatement("", f"command {code}", StepKind.WRITE)])

    def _expect_setup(self, code: int, parse: Callable[[], _ReplyParser]) -> None:
        request = Request(_SETUP_LABELS[code], StepKind.SETUP) if code in _SETUP_LABELS else None
        if request:
            self.observer.on_request(request)
        self._pending.append(_PendingCommand(parse, request))

    def _find_prepared(self, payload: bytes) -> _PreparedStatement:
        statement_id = payload[1:5]
        return self._prepared.get(statement_id) or _PreparedStatement(UNKNOWN_STATEMENTS)

    def _on_execute(self, payload: bytes) -> str:
        """Observe the execution of a prepared statement, and return the error to inject, or ""."""
        prepared = self._find_prepared(payload)
        if error := self._start_request(prepared.statements):
            if not prepared.rejected or self._locate_types(payload, prepared).types:
                prepared.rejected = payload
            if prepared.has_long_data:  # A failed execution consumes it too.
                self._send_hidden(_Com.STMT_RESET, payload[1:5], b"")
        elif prepared.rejected:
            self._restore_types(payload, prepared)
        prepared.has_long_data = False
        return error

    def _start_request(self, statements: Sequence[SqlStatement]) -> str:
        """Report a request to the observer, and return the name of the error to inject, or ""."""
        session = self._session
        request = session.describe(statements)
        for statement in statements:
            if statement.verb in ("XA", "LOCK", "UNLOCK"):
                self._controls_locks = statement.verb != "UNLOCK"
        if self._controls_locks:  # XA forbids ROLLBACK, and LOCK TABLES prevents both errors.
            request.errors = ()

        error = self.observer.on_request(request)
        if error == READ_ONLY:
            session.is_demoted = True
        if session.is_demoted:
            if statements and session.resolve(statements[0]).needs_primary:
                error = READ_ONLY
                for statement in statements:
                    session.discount_write(statement)
            elif any(
                statement.asks_role or statement.needs_primary or statement.may_write
                for statement in statements
            ):
                self.observer.close()  # The server would act as a primary.

        if not error:
            self._pending.append(_PendingCommand(self._parse_results, request, statements))
        return error

    # Injected errors

    def _inject_error(self, error: str, sequence: int) -> None:
        reply = _encode(_ERROR_PACKETS[error], sequence)
        if error == DEADLOCK:
            attributes = b"\0\1" if self._capabilities & _QUERY_ATTRIBUTES else b""
            self._send_hidden(_Com.QUERY, attributes + b"ROLLBACK AND NO CHAIN NO RELEASE", reply)
            self._session.synchronize(is_in_transaction=False)
        else:
            self._send_hidden(_Com.PING, b"", reply)

    def _send_hidden(self, code: _Com, body: bytes, reply: bytes) -> None:
        self.client.inject(_encode(bytes([code]) + body, 0))
        self._pending.append(_PendingCommand(self._parse_single_packet, replacement=reply))

    def _restore_types(self, payload: bytes, prepared: _PreparedStatement) -> None:
        """Add the types from a rejected execution, since a client may send them only once."""
        types = self._locate_types(prepared.rejected, prepared).types
        prepared.rejected = b""
        buffer = self.client.buffer
        place = self._locate_types(payload, prepared)
        size = int.from_bytes(buffer[:3], "little") + len(types)
        if not types or place.types:
            return
        if size >= _MAX_PAYLOAD:  # All later packets of the command would have to be split again.
            self.observer.close()
            return

        buffer[:3] = size.to_bytes(3, "little")
        buffer[_HEADER_BYTES + place.flag_offset] |= place.flag
        buffer[_HEADER_BYTES + place.offset : _HEADER_BYTES + place.offset] = types

    def _locate_types(self, payload: bytes, prepared: _PreparedStatement) -> _ParameterTypes:
        """Find the parameter types in an execution's payload, or the place where they belong."""
        count = prepared.parameter_count
        offset = 10  # After the command, the statement's ID, the flags and the iteration count.
        has_names = bool(count and self._capabilities & _QUERY_ATTRIBUTES)
        if has_names:
            count, offset = _read_integer(payload, offset)
        offset += (count + 7) // 8  # The bitmap of NULLs.
        if payload[0] == _Com.STMT_BULK_EXECUTE:
            place = _ParameterTypes(flag_offset=5, flag=128, offset=7)
        else:
            place = _ParameterTypes(flag_offset=offset, flag=1, offset=offset + 1)

        if count and payload[place.flag_offset] & place.flag:
            end = place.offset
            for _ in range(count):
                end = _skip_string(payload, end + 2) if has_names else end + 2
            place.types = payload[place.offset : end]
        return place

    # Replies

    def _forward_reply(self, parser: _ReplyParser) -> Reader:
        """Forward the packets of one reply, which ends when `parser` returns or at an error."""
        buffer = self.server.buffer
        start = 0
        is_continued = False
        next(parser)
        while True:
            size = int.from_bytes(buffer[start : start + 3], "little")
            end = start + _HEADER_BYTES + min(size, _REPLY_PREFIX_BYTES)
            if len(buffer) < end:
                needed = end - start if len(buffer) >= start + _HEADER_BYTES else _HEADER_BYTES
                self.server.forward(start)
                start = 0
                yield needed
                continue

            packet = buffer[start + _HEADER_BYTES : end]
            start += _HEADER_BYTES + size
            if size == _MAX_PAYLOAD:
                packet[0] = 0  # A row this long can start like an EOF packet.
            try:
                if not (is_continued or packet.startswith(_PROGRESS_REPORT)):
                    if packet[0] == _ERROR:
                        self._on_error(packet)
                        break
                    parser.send(packet)
            except StopIteration:
                self._report_reply()
                break
            is_continued = size == _MAX_PAYLOAD
        self.server.forward(start)

    def _on_error(self, packet: bytearray) -> None:
        if statements := self._pending[0].statements:
            self._session.discount_write(statements[-1])
        is_deadlock = packet[:3] == _ERROR_PACKETS[DEADLOCK][:3]  # The type and the error number.
        if is_deadlock and len(self._pending) == 1:
            self._session.synchronize(is_in_transaction=False)
        self._report_reply(str(int.from_bytes(packet[1:3], "little")))

    def _parse_single_packet(self) -> _ReplyParser:
        yield

    def _parse_authentication(self) -> _ReplyParser:
        packet = yield
        while packet[0] != _OK:
            packet = yield
        self._read_status(packet)

    def _parse_list(self) -> _ReplyParser:
        while (yield)[0] != _EOF:
            pass

    def _parse_preparation(self, prepared: _PreparedStatement) -> _ReplyParser:
        """Consume the reply to a PREPARE, and register the statement under the server's ID."""
        packet = yield
        key, columns, prepared.parameter_count = struct.unpack_from("<x4sHH", packet)
        self._prepared[key] = prepared
        has_metadata = packet[12:] != b"\0"
        has_eof = not self._capabilities & _DEPRECATE_EOF
        for count in filter(None, (prepared.parameter_count, columns)):
            if has_metadata:
                for _ in range(count):
                    yield  # The definition of a parameter or a column.
            if has_eof:
                yield

    def _parse_results(self) -> _ReplyParser:
        statements = iter(self._pending[0].statements)
        status = _MORE_RESULTS
        while status & _MORE_RESULTS:
            statement = next(statements, UNKNOWN_STATEMENTS[0])
            packet = yield
            if packet[0] == _LOCAL_FILE:
                self._is_sending_file = True
                packet = yield
            if packet[0] in (_OK, _EOF):
                status = self._read_status(packet)
                is_empty = statement.modifies and not packet[1]
            else:
                status, is_empty = yield from self._parse_result_set(packet)
            if is_empty and statement.verb != "CALL":
                self._session.discount_write(statement)
            else:
                self._report_reply()
        self._report_reply(is_empty=True)

    def _parse_result_set(self, header: bytearray) -> Generator[None, bytearray, tuple[int, bool]]:
        """Return the status after a result set, and whether the set is empty."""
        columns, offset = _read_integer(header, 0)
        if header[offset:] != b"\0":  # Otherwise the client has cached the column definitions.
            for _ in range(columns):
                yield
        if not self._capabilities & _DEPRECATE_EOF:
            packet = yield  # The EOF packet after the columns.
            if packet[3] & _HAS_CURSOR:
                return self._read_status(packet), False

        packet = yield
        has_rows = packet[0] != _EOF
        if has_rows:
            self._report_reply()
        while packet[0] != _EOF:
            packet = yield
        status = self._read_status(packet)
        return status, not (has_rows or status & _HAS_CURSOR)

    def _read_status(self, packet: bytearray) -> int:
        """Return the status flags of an OK or EOF packet, and update the session from them."""
        is_eof = packet[0] == _EOF and len(packet) == 5
        if is_eof:
            offset = 3  # After the type and the number of warnings.
        else:
            _affected_rows, offset = _read_integer(packet, 1)
            _last_insert_id, offset = _read_integer(packet, offset)
        status = int.from_bytes(packet[offset : offset + 2], "little")

        self._quoting = (
            Quoting.MYSQL_WITHOUT_BACKSLASHES if status & _NO_BACKSLASHES else Quoting.MYSQL
        )
        if len(self._pending) == 1 and not status & _MORE_RESULTS:
            self._session.autocommits = bool(status & _AUTOCOMMIT)
            self._session.synchronize(is_in_transaction=bool(status & _IN_TRANSACTION))
        return status

    def _report_reply(self, status: str = "", *, is_empty: bool = False) -> None:
        command = self._pending[0]
        if command.request and not command.is_reported:
            command.is_reported = True
            self.observer.on_reply(command.request, status=status, is_empty=is_empty)


class _ParameterTypes(Struct):
    """Where an execution has the types of its parameters, and the flag that announces them."""

    flag_offset: int
    flag: int
    offset: int
    types: bytes = b""


def _encode(payload: bytes, sequence: int) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence % 256]) + payload


def _read_integer(data: bytes | bytearray, offset: int) -> tuple[int, int]:
    """Return a length-encoded integer, and the offset after it."""
    if data[offset] < 0xFB:
        return data[offset], offset + 1
    end = offset + 1 + {0xFC: 2, 0xFD: 3, 0xFE: 8}[data[offset]]
    return int.from_bytes(data[offset + 1 : end], "little"), end


def _skip_string(data: bytes, offset: int) -> int:
    size, start = _read_integer(data, offset)
    return start + size


def _skip_attributes(query: bytes) -> int:
    """Return the offset of the SQL in a query that starts with attributes, such as a trace ID."""
    count, offset = _read_integer(query, 1)
    null_bitmap = offset + 1  # One bit for each attribute.
    offset = null_bitmap + (count + 7) // 8
    if count:
        offset += 1  # The flag `new_params_bind_flag`.

    # Each attribute has a type of two bytes, and a name.
    types = []
    for index in range(count):
        is_null = query[null_bitmap + index // 8] & (1 << (index % 8))
        if not is_null:
            types.append(query[offset])
        offset = _skip_string(query, offset + 2)

    # The values that are not NULL follow.
    for code in types:
        if code in _VALUE_SIZES:
            offset += _VALUE_SIZES[code]
        else:
            offset = _skip_string(query, offset)
    return offset
