"""Decode RESP2 and RESP3, the protocols of Redis and Valkey.

To inject an error, the decoder sends the server a substitute with the same consequences, and
replaces the reply. The server thus keeps the replies in order, and aborts an open transaction.
See https://redis.io/docs/latest/develop/reference/protocol-spec/.
"""

from __future__ import annotations

import itertools
import re
from collections import Counter, deque
from collections.abc import Callable, Generator, Mapping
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
from weaklink.apps.intercept.protocols.redis_commands import (
    LOADING,
    READ_ONLY,
    SAME_ON_REPLICA,
    SCRIPTS,
    SUBSCRIPTIONS,
    RedisCommand,
    describe_command,
    mask_word,
)
from weaklink.apps.intercept.steps import DELIVERY_PREFIX, StepKind

_MAX_TRANSACTION_LABELS = 3
_MALFORMED = "a Redis message is malformed"
_FIRST_COMMAND = re.compile(rb"\*\d{1,9}\r\n\$")
_FIRST_COMMAND_START = re.compile(rb"\*\d{0,9}\r?\n?")
_ERROR_CODE = re.compile(rb"-([A-Z]{1,20})\b")
# The first byte of a RESP value gives its type.
_TYPES = b"$*+-:_,#(=!~>%|"
_STRINGS = b"$=!"
_LISTS = b"*~>"
_MAPS = b"%|"
_ARRAY, _PUSH, _ATTRIBUTES, _ERROR = b"*>|-"
_NIL = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")
_EMPTY = (*_NIL, b"*0\r\n", b"~0\r\n", b"%0\r\n", b"-NOSCRIPT")
_UNKNOWN_COMMAND = b"*1\r\n$8\r\nWEAKLINK\r\n"
_DISCARD = b"*1\r\n$7\r\nDISCARD\r\n"
_MESSAGES = {
    READ_ONLY: b"READONLY You can't write against a read only replica.",
    LOADING: b"LOADING Redis is loading the dataset in memory",
}
_SCRIPT_REFUSALS = (  # What EVAL_RO says where EVAL on a replica says READONLY.
    b"ERR Write commands are not allowed from read-only scripts.",
    b"ERR Can not execute a script with write flag using *_ro command.",
)


class _ArrayHead(Struct):
    """The first elements of an array, their end in the buffer, and the number of further ones."""

    words: list[bytes]
    end: int
    remaining: int


class _PendingCommand(Struct):
    """A command that awaits its reply.

    Attributes:
        request: None if the reply is not reported.
        arguments: Their number. The server confirms each argument of SUBSCRIBE separately.
        replacement: What the client receives instead of the reply. b"" closes the connection.
        queue_errors: The errors with which a server can refuse to add it to a transaction.
    """

    name: bytes
    request: Request | None
    arguments: int
    replacement: bytes | None = None
    queue_errors: tuple[str, ...] = ()


class _Transaction:
    """The summary of the commands since MULTI, which names the most important ones."""

    def __init__(self) -> None:
        self._labels: dict[StepKind, list[str]] = {}
        self._errors = set[str]()
        self._queued = Counter[str]()  # How many accepted commands each error applies to.
        self._size = 0

    def add(self, command: RedisCommand, pending: _PendingCommand) -> None:
        labels = self._labels.setdefault(command.kind, [])
        if len(labels) < _MAX_TRANSACTION_LABELS and command.label not in labels:
            labels.append(command.label)
        # A replica does not refuse EXEC because of a script, which may never write.
        pending.queue_errors = (LOADING,) if pending.name in SCRIPTS else command.errors
        self._errors.update(pending.queue_errors)
        for error in pending.queue_errors:
            self._queued[error] += 1
        self._size += 1

    def refuse(self, pending: _PendingCommand, error: str) -> None:
        if error in pending.queue_errors and pending.replacement is None:
            pending.replacement = b"-%b\r\n" % _MESSAGES[error]
            self._queued.subtract(pending.queue_errors)

    def abort(self, unanswered: deque[_PendingCommand], error: str) -> bytes:
        """Let the error start at the first unanswered command, and return the reply to EXEC."""
        for pending in itertools.islice(reversed(unanswered), self._size):
            self.refuse(pending, error)
        cause = b": " + _MESSAGES[error] if self._queued[error] else b" previous errors."
        return b"-EXECABORT Transaction discarded because of%b\r\n" % cause

    def describe(self) -> Request:
        kind = next(kind for kind in StepKind if kind in self._labels)
        return Request(", ".join(self._labels[kind]), kind, sorted(self._errors))


class RedisDecoder(Decoder):
    """Decodes Redis. Each command is a request, except that a transaction is one, at its EXEC."""

    name = "redis"
    errors: ClassVar[Mapping[str, ErrorScope]] = {
        READ_ONLY: ErrorScope.CONNECTION,
        LOADING: ErrorScope.PERIOD,
    }
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._pending = deque[_PendingCommand]()
        self._transaction: _Transaction | None = None
        self._subscriptions: dict[bytes, int] = {}  # By the command's prefix: none, P or S.
        self._arrays_are_pushed = self._is_read_only = False

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        if _FIRST_COMMAND_START.fullmatch(from_client):
            return None
        return bool(_FIRST_COMMAND.match(from_client))

    def read_client(self) -> Reader:
        client = self.client
        while True:
            yield 1
            if client.buffer[0] != _ARRAY:
                raise UndecodableError("a Redis command is inline or malformed")
            head = yield from _read_array_head(client.buffer)
            is_forwarded = not head.words or self._start_command(head)
            consume = client.forward if is_forwarded else client.drop
            yield from _pass_values(client.buffer, head.end, head.remaining, consume)

    def _start_command(self, head: _ArrayHead) -> bool:
        """Report a command, and return whether to forward it."""
        name = head.words[0].upper()
        self._check_decodable(name, head.words)
        command = describe_command(name, head.words, self.shared)
        pending = _PendingCommand(name, None, len(head.words) + head.remaining - 1)

        transaction = self._transaction
        persistent = self.observer.persistent_error
        if request := self._make_request(command, pending):
            error = self.observer.on_request(request)
        else:
            error = persistent if persistent in command.errors else ""
        pending.request = None if error else request
        self._pending.append(pending)

        if READ_ONLY in (error, persistent):
            if error == READ_ONLY or command.kind is StepKind.WRITE:
                self._is_read_only = True
        if not error and self._is_read_only and READ_ONLY in command.errors:
            error = READ_ONLY
        if not error and (not self._is_read_only or name in SAME_ON_REPLICA):
            return True

        if name in SCRIPTS and error == READ_ONLY:
            self._forbid_script_writes(name, head)
            return True
        if not error:  # A replica's reply cannot be imitated, but a failover may close connections.
            pending.replacement = b""
        elif not transaction:
            pending.replacement = b"-%b\r\n" % _MESSAGES[error]
        elif name == b"EXEC":
            pending.replacement = transaction.abort(self._pending, error)
        else:
            transaction.refuse(pending, error)
        # Send a substitute, so that the server's reply marks where the replacement belongs.
        self.client.inject(_DISCARD if name == b"EXEC" else _UNKNOWN_COMMAND)
        return False

    def _check_decodable(self, name: bytes, words: list[bytes]) -> None:
        if name in (b"MONITOR", b"SYNC", b"PSYNC"):
            raise UndecodableError(f"the stream after Redis's {name.decode()} is not decoded")
        if name == b"CLIENT" and b" ".join(words[1:]).upper() in (b"REPLY OFF", b"REPLY SKIP"):
            raise UndecodableError("Redis replies are turned off; avoid CLIENT REPLY in tests")
        if self._transaction and name in SUBSCRIPTIONS:
            raise UndecodableError("a Redis transaction changes subscriptions")
        if len(self._pending) >= MAX_TABLE_SIZE:
            raise UndecodableError("a Redis pipeline is too long")

    def _make_request(self, command: RedisCommand, pending: _PendingCommand) -> Request | None:
        """Return a command's request, or None if it is part of a transaction that is still open."""
        name = pending.name
        if name == b"MULTI":
            self._transaction = self._transaction or _Transaction()
        elif name in (b"DISCARD", b"RESET"):
            self._transaction = None

        transaction = self._transaction
        if not transaction:
            return Request(*command)
        transaction.add(command, pending)
        if name != b"EXEC":
            return None
        self._transaction = None
        return transaction.describe()

    def _forbid_script_writes(self, name: bytes, head: _ArrayHead) -> None:
        """Turn EVAL into EVAL_RO, which runs a script until its first write, as a replica does."""
        size = self.client.buffer.index(head.words[0]) + len(name)
        name += b"_RO"
        self.client.drop(size)
        self.client.inject(
            b"*%d\r\n$%d\r\n%b" % (len(head.words) + head.remaining, len(name), name)
        )
        head.end -= size

    def read_server(self) -> Reader:
        server = self.server
        buffer = self.server.buffer
        while True:
            yield 1
            line_end = yield from _read_line(buffer, 0)

            request = None
            is_subscribing = self._pending and self._pending[0].name in SUBSCRIPTIONS
            is_array_pushed = self._arrays_are_pushed or is_subscribing
            if buffer[0] == _PUSH or (buffer[0] == _ARRAY and is_array_pushed):
                head = yield from _read_array_head(buffer)
                request = self._start_push(head.words)
            elif self._pending and self._pending[0].replacement is not None:
                server.drop(line_end)
                if replacement := self._pending.popleft().replacement:
                    server.inject(replacement)
                else:
                    self.observer.close()
                continue
            elif self._pending:
                request = self._start_reply()

            edit = self._translate_script_error if self._is_read_only else None
            yield from _pass_values(buffer, 0, 1, server.forward, edit)
            if request:
                yield 0
                self.observer.on_reply_end(request)

    def _start_reply(self) -> Request | None:
        """Report the reply to the oldest pending command, and return its request, if it has one."""
        pending = self._pending.popleft()
        buffer = self.server.buffer
        if pending.name == b"RESET" and buffer[0] != _ERROR:
            self._subscriptions = {}
            self._arrays_are_pushed = False
        if request := pending.request:
            is_empty = buffer.startswith(_EMPTY)
            if pending.name in SCRIPTS and buffer.startswith(_NIL):
                # The script may have written and returned nothing, or it may be an idle poll. As a
                # separate step, this reply gets its faults without diverting those of the others.
                request.label = f"{request.label} returning nil"
                is_empty = False
            code = _ERROR_CODE.match(buffer)
            status = code[1].decode() if code else ""
            self.observer.on_reply(request, status=status, is_empty=is_empty)
        return request

    def _start_push(self, words: list[bytes]) -> Request | None:
        """Handle a pushed message, and return the request that it delivers or answers, if any."""
        name = words[0].upper()
        is_array = self.server.buffer[0] == _ARRAY
        if name in (b"MESSAGE", b"PMESSAGE", b"SMESSAGE"):
            channel = words[2 if name == b"PMESSAGE" else 1]
            delivery = Request(DELIVERY_PREFIX + mask_word(channel), StepKind.WRITE)
            self.observer.on_reply(delivery)
            return delivery
        if name not in SUBSCRIPTIONS:  # The reply to PING, or the invalidation of a cached key.
            return self._start_reply() if is_array else None

        # The group is b"" for channels, b"P" for patterns, and b"S" for sharded channels.
        group = name.removesuffix(b"SUBSCRIBE").removesuffix(b"UN")
        counts = self._subscriptions
        others = 0
        if group != b"S":  # The server reports the sum of channels and patterns.
            others = counts.get(b"" if group else b"P", 0)
        counts[group] = int(words[2]) - others
        self._arrays_are_pushed = is_array and any(counts.values())

        if not self._pending or self._pending[0].name != name:
            return None
        pending = self._pending[0]
        pending.arguments -= 1  # Without arguments, UNSUBSCRIBE ends all subscriptions.
        is_last = pending.arguments == 0 or (pending.arguments < 0 and not counts[group])
        return self._start_reply() if is_last else None

    def _translate_script_error(self, line: bytearray) -> bytearray:
        if line.startswith(b"-ERR unknown command"):  # EVAL_RO needs Redis 7.
            self.observer.close()
        for refusal in _SCRIPT_REFUSALS:
            line = line.replace(refusal, _MESSAGES[READ_ONLY])
        return line


def _read_line(buffer: bytearray, start: int) -> Generator[int, None, int]:
    """Wait for the first line of the value at `start`, and return its end."""
    searched = start
    if len(buffer) <= start:
        yield start + 1
    if buffer[start] not in _TYPES:
        raise UndecodableError(_MALFORMED)
    while not (end := buffer.find(b"\n", searched) + 1):
        searched = len(buffer)
        yield searched + 1
    return end


def _read_array_head(buffer: bytearray) -> Generator[int, None, _ArrayHead]:
    """Read an array's leading scalars, as far as they lie within MAX_PREFIX_BYTES."""
    offset = yield from _read_line(buffer, 0)
    remaining = int(buffer[1:offset])
    words = []
    while remaining > 0 and offset < MAX_PREFIX_BYTES:
        end = buffer.find(b"\n", offset) + 1
        if not end:
            end = yield from _read_line(buffer, offset)

        tag = buffer[offset]
        word = buffer[offset + 1 : end - 2]
        if tag in _STRINGS and (size := int(word)) >= 0:
            needed = min(end + size + 2, MAX_PREFIX_BYTES)  # The string ends with CRLF.
            if len(buffer) < needed:
                yield needed
            word = buffer[end : min(end + size, needed)]
            end += size + 2
        elif tag in _LISTS or tag in _MAPS:
            break
        words.append(bytes(word))
        offset = end
        remaining -= 1
    return _ArrayHead(words, offset, remaining)


def _pass_values(
    buffer: bytearray,
    offset: int,
    count: int,
    consume: Callable[[int], None],
    edit_error: Callable[[bytearray], bytearray] | None = None,
) -> Reader:
    """Forward or drop `offset` bytes and `count` values after them. The caller must yield next."""
    is_nested = False
    while count > 0:
        end = buffer.find(b"\n", offset) + 1
        if not end:  # The value's first line is incomplete.
            consume(offset)
            offset = 0
            end = yield from _read_line(buffer, 0)

        tag = buffer[offset]
        if tag in _STRINGS:
            size = int(buffer[offset + 1 : end])
            if size >= 0:  # A negative size means null.
                end += size + 2  # The string and its CRLF.
        elif tag in _LISTS or tag in _MAPS:
            length = max(0, int(buffer[offset + 1 : end]))
            count += 2 * length if tag in _MAPS else length
            if tag == _ATTRIBUTES or (tag == _PUSH and is_nested):
                count += 1  # Neither counts as one of the expected values.
        elif tag == _ERROR and edit_error:
            buffer[offset:end] = line = edit_error(buffer[offset:end])
            end = offset + len(line)
        elif tag not in _TYPES:
            raise UndecodableError(_MALFORMED)

        offset = end
        count -= 1
        is_nested = True
    consume(offset)
