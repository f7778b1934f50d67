"""Label the requests on a TCP connection, so that repetitions of one request can be recognized.

A label has no values in it: IDs in paths and keys become `*`, and an SQL statement is reduced to
its verb and table. It therefore survives most changes to the program. Labels are derived from the
first bytes of a request, and parsing never raises an exception.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from weaklink.harness.contracts.steps import StepKind, StepProtocol

MAX_LABEL_LENGTH, MAX_PIPELINE_LABELS, MAX_POSITION = 100, 3, 8
LATER_MESSAGE = "a later message"
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_TEMPORARY_NAME = re.compile(r"(?<=tmp)[a-z0-9_]{8}(?![^\W_])")  # From Python's `tempfile`.
_IDENTIFIER = re.compile(r"(?<![^\W_])(?!v\d\b)[^\W_]*\d[^\W_]*")
_REQUEST_LINE = re.compile(rb"([A-Z]+) (?:\w+://[^/ ]*)?([^ ?]*)\S* HTTP/1\.[01]\r?\n")
_POSTGRES_STARTUP = (b"\x00\x03\x00\x00", b"\x00\x03\x00\x02")
_POSTGRES_ENCRYPTION_REQUESTS = (b"\x04\xd2\x16\x2f", b"\x04\xd2\x16\x30")
_NO_ROWS = re.compile(rb"C\0\0\0.(SELECT|UPDATE|DELETE|INSERT 0) 0\0", re.DOTALL)
# A function that returns a table's row, such as the next job, returns only NULLs if there is none.
_NULL_ROW = re.compile(rb"D\0\0..\0.(\xff{4}){2,}C\0\0\0\rSELECT 1\0", re.DOTALL)
_SQL_NOISE = re.compile(r"--[^\n]*|/\*.*?\*/|'(?:[^']|'')*'", re.DOTALL)
_SQL_WRITE = re.compile(
    r"\b(INSERT\s+INTO|DELETE\s+FROM|MERGE\s+INTO|(?<!FOR )(?<!KEY )(?<!DO )UPDATE)\s+([\w.]+)",
    re.IGNORECASE,
)
_SQL_SOURCE = re.compile(r"\bFROM\s+([\w.]+)(\s*\()?", re.IGNORECASE)
_SQL_FUNCTION = re.compile(r"SELECT\s+([\w.]+)\s*\(", re.IGNORECASE)
_SQL_SETUP_FUNCTION = re.compile(  # Drivers and pools call these.
    r"(^|\.)(version|now|current_\w+|set_config|pg_advisory_unlock_all)$", re.IGNORECASE
)
_SQL_SETUP = frozenset(
    ("BEGIN", "START", "ROLLBACK", "SAVEPOINT", "RELEASE", "SET", "SHOW", "RESET", "DISCARD",
     "DEALLOCATE", "LISTEN", "UNLISTEN", "CLOSE", "SELECT", "COMMIT", "END")
)  # fmt: skip
_REDIS_BULK = re.compile(rb"\$(\d{1,9})\r\n")
_REDIS_ARRAY = re.compile(rb"\*(\d{1,9})\r\n")
_REDIS_NIL = (b"$-1\r\n", b"*-1\r\n", b"_\r\n")
_REDIS_EMPTY = (*_REDIS_NIL, b"*0\r\n", b"~0\r\n", b"%0\r\n")
_REDIS_SCRIPT_COMMANDS = ("EVAL", "FCALL")  # Prefixes, which include EVALSHA and FCALL_RO.
_SCRIPT_SUBCOMMAND = re.compile(rb"[a-z_]{2,20}")
_REDIS_SETUP = frozenset(
    ("AUTH", "HELLO", "SELECT", "CLIENT", "PING", "INFO", "QUIT", "MULTI", "EXEC", "WATCH",
     "UNWATCH", "DISCARD", "SCRIPT", "CONFIG", "COMMAND", "TIME", "SUBSCRIBE", "UNSUBSCRIBE",
     "PSUBSCRIBE", "PUNSUBSCRIBE")
)  # fmt: skip
_REDIS_READ = re.compile(
    r"[HM]?GET|HMGET|HGETALL|H?EXISTS|P?TTL|TYPE|[HSZ]?SCAN|H?KEYS|HVALS|\w*LEN|[SZ]CARD|LINDEX"
    r"|LPOS|\w*MEMBERS?|[LXZ](REV)?RANGE(BY\w+)?|Z(COUNT|SCORE|RANK)|XREAD|XPENDING|XINFO"
)


class RequestLabel(NamedTuple):
    """The name of a request, and what it does."""

    text: str
    kind: StepKind


def mask_identifiers(text: str) -> str:
    """Replace the parts of a path or key that vary between requests.

    >>> mask_identifiers("/v1/orders/17/items/ch_3a9"), mask_identifiers("{queue}:a1")
    ('/v1/orders/*/items/ch_*', '(queue):*')
    """
    masked = text[: 10 * MAX_LABEL_LENGTH]
    for pattern in (_UUID, _TEMPORARY_NAME, _IDENTIFIER):
        masked = pattern.sub("*", masked)
    masked = masked.replace("{", "(").replace("}", ")")  # A plan expands braces.
    return "".join(char if char.isprintable() else "?" for char in masked[:MAX_LABEL_LENGTH])


class RequestLabeler:
    """Labels the requests of an unknown or encrypted protocol by their position."""

    protocol = StepProtocol.OTHER

    def __init__(self) -> None:
        self._position = 0

    @property
    def is_decoding(self) -> bool:
        """Whether the labeler understands the data that the connection now carries."""
        return self.protocol is not StepProtocol.OTHER

    def on_request(self, data: bytes) -> RequestLabel | None:
        """Return the label of the request that starts with `data`, or None if it is no step."""
        self._position += 1
        is_late = self._position > MAX_POSITION
        text = LATER_MESSAGE if is_late else f"message {self._position}"
        return RequestLabel(text, StepKind.WRITE)

    def on_more_data(self, data: bytes) -> None:
        """Observe data that the client sends before the server has replied."""

    def on_reply(self, request: RequestLabel, data: bytes) -> RequestLabel | None:
        """Return the label of the reply that starts with `data`, or None for an idle poll's."""
        return request

    def is_complete_reply(self, data: bytes) -> bool:
        """Return whether `data` is a whole reply. If the protocol is not parsed, any data is."""
        return True


class _HttpLabeler(RequestLabeler):
    protocol = StepProtocol.HTTP
    _is_upgraded = False

    @property
    def is_decoding(self) -> bool:
        return not self._is_upgraded

    def on_reply(self, request: RequestLabel, data: bytes) -> RequestLabel | None:
        self._is_upgraded |= data[9:12] == b"101" or request.text.startswith("CONNECT ")
        return request

    def on_request(self, data: bytes) -> RequestLabel | None:
        if not (line := _REQUEST_LINE.match(data)):
            return None  # A body after "100 Continue", or an upgraded connection.
        method, path = line[1].decode(), mask_identifiers(line[2].decode("latin-1"))
        is_read = method in ("GET", "HEAD", "OPTIONS")
        return RequestLabel(f"{method} {path or '/'}", StepKind.READ if is_read else StepKind.WRITE)

    def is_complete_reply(self, data: bytes) -> bool:
        head, separator, body = data.partition(b"\r\n\r\n")
        if not separator or head[9:12] in (b"204", b"304"):
            return bool(separator)
        if length := re.search(rb"(?im)^content-length: *(\d{1,18})", head):
            return len(body) >= int(length[1])
        return b"chunked" in head.lower() and body.endswith(b"0\r\n\r\n")


class _RedisLabeler(RequestLabeler):
    protocol = StepProtocol.REDIS

    def on_request(self, data: bytes) -> RequestLabel | None:
        return _combine_labels([*map(_label_redis_command, _split_redis_commands(data))])

    def on_reply(self, request: RequestLabel, data: bytes) -> RequestLabel | None:
        if data in _REDIS_NIL and request.text.startswith(_REDIS_SCRIPT_COMMANDS):
            # The script may have written and returned nothing, or it may be an idle poll. As a
            # separate step, this reply gets its faults without diverting those of other replies.
            return request._replace(text=f"{request.text} returning nil")
        return None if data in _REDIS_EMPTY or data.startswith(b"-NOSCRIPT") else request


def _split_redis_commands(data: bytes) -> Iterator[list[bytes]]:
    offset = 0
    while array := _REDIS_ARRAY.match(data, offset):
        offset, words = array.end(), list[bytes]()
        while len(words) < int(array[1]) and (bulk := _REDIS_BULK.match(data, offset)):
            offset = bulk.end() + int(bulk[1]) + 2
            words.append(data[bulk.end() : offset - 2])
        if words:
            yield words


def _label_redis_command(words: Sequence[bytes]) -> RequestLabel:
    command = mask_identifiers(words[0].decode("latin-1")).upper()
    if command in _REDIS_SETUP:  # The arguments may be a password.
        return RequestLabel(command, StepKind.SETUP)
    if command.startswith(_REDIS_SCRIPT_COMMANDS) and words[2:]:
        return _label_redis_script(command, *words[1:])
    keys = words[1:2]
    if command.startswith("XREAD"):
        upper = [word.upper() for word in words]
        keys = words[upper.index(b"STREAMS") + 1 :][:1] if b"STREAMS" in upper else []
    text = " ".join([command, *(mask_identifiers(key.decode("latin-1")) for key in keys)])
    return RequestLabel(text, StepKind.READ if _REDIS_READ.fullmatch(command) else StepKind.WRITE)


def _label_redis_script(
    command: str, script: bytes, key_count: bytes, *rest: bytes
) -> RequestLabel:
    """Label a call by its script, its first key, and its first argument if that is a plain word.

    A library often runs all its scripts on one key, or has one script with several subcommands.
    """
    if command.startswith("FCALL"):
        name = mask_identifiers(script.decode("latin-1"))
    else:
        is_digest = command.startswith("EVALSHA") and script.isalnum()
        digest = script.decode() if is_digest else hashlib.sha1(script).hexdigest()
        name = digest[:6].lower()
    count = int(key_count[:9]) if key_count.isdigit() else 0
    words = [*rest[:count][:1], *filter(_SCRIPT_SUBCOMMAND.fullmatch, rest[count:][:1])]
    text = " ".join([command, name, *(mask_identifiers(it.decode("latin-1")) for it in words)])
    return RequestLabel(text, StepKind.READ if command.endswith("_RO") else StepKind.WRITE)


def _combine_labels(labels: Sequence[RequestLabel]) -> RequestLabel | None:
    """Return the label of a pipeline, which names its most important commands."""
    if not labels:
        return None
    kind = min((label.kind for label in labels), key=[*StepKind].index)
    texts = [*dict.fromkeys(label.text for label in labels if label.kind is kind)]
    return RequestLabel(", ".join(texts[:MAX_PIPELINE_LABELS]), kind)


class _PostgresLabeler(RequestLabeler):
    """Follows prepared statements and transactions, to label a COMMIT by what it commits."""

    protocol = StepProtocol.POSTGRES

    def __init__(self) -> None:
        super().__init__()
        self._statements: dict[bytes, bytes] = {}
        self._is_started = self._is_encrypted = self._is_in_transaction = False
        self._first_write = self._unconfirmed_write = ""

    @property
    def is_decoding(self) -> bool:
        return not self._is_encrypted

    def on_request(self, data: bytes) -> RequestLabel | None:
        self._is_encrypted |= not self._is_started and data.startswith(b"\x16")
        if self._is_encrypted:
            return super().on_request(data)
        if not self._is_started:
            self._is_started = data[4:8] in _POSTGRES_STARTUP
            return RequestLabel("connect", StepKind.SETUP) if self._is_started else None
        return _combine_labels([*map(self._label_statement, self._find_statements(data))])

    def on_more_data(self, data: bytes) -> None:
        if not self._is_encrypted:
            self.on_request(data)

    def on_reply(self, request: RequestLabel, data: bytes) -> RequestLabel | None:
        has_rows = not (_NO_ROWS.search(data) or _NULL_ROW.search(data))
        if has_rows and self._is_in_transaction:
            self._first_write = _choose_write(self._first_write, self._unconfirmed_write)
        self._unconfirmed_write = ""
        return request if has_rows else None

    def _find_statements(self, data: bytes) -> Iterator[str]:
        """Yield the statements that Query and Bind messages execute."""
        offset = 0
        while (length := int.from_bytes(data[offset + 1 : offset + 5])) >= 4:
            kind = data[offset : offset + 1]
            first, second, *_ = *data[offset + 5 : offset + 1 + length].split(b"\0", 2), b""
            offset += 1 + length
            if kind == b"P":
                self._statements[first] = second
            elif kind in (b"Q", b"B"):
                sql = first if kind == b"Q" else self._statements.get(second, b"")
                text = _SQL_NOISE.sub(" ", sql.decode(errors="replace")).replace('"', "")
                yield from filter(None, (" ".join(part.split()) for part in text.split(";")))

    def _label_statement(self, sql: str) -> RequestLabel:
        verb = mask_identifiers(re.split(r"[ (]", sql.lstrip("( "))[0]).upper()
        if verb in ("BEGIN", "START", "COMMIT", "END", "ROLLBACK") and " TO " not in sql.upper():
            written = _choose_write(self._first_write, self._unconfirmed_write)
            self._is_in_transaction = verb in ("BEGIN", "START")
            self._first_write = self._unconfirmed_write = ""
            if written and verb in ("COMMIT", "END"):
                return RequestLabel(f"COMMIT of {written}", StepKind.WRITE)
        label = _label_sql(verb, sql)
        if label.kind is StepKind.WRITE and self._is_in_transaction:
            self._unconfirmed_write = _choose_write(self._unconfirmed_write, label.text)
            return label._replace(kind=StepKind.UNCOMMITTED_WRITE)
        return label


def _choose_write(earlier: str, later: str) -> str:
    """Return the label that names a transaction. A function call may only take a lock."""
    return min(filter(None, (earlier, later)), key=lambda it: it.startswith("SELECT "), default="")


def _label_sql(verb: str, sql: str) -> RequestLabel:
    """Label a statement by its verb and table. A function call may write, so it counts as one."""
    if write := _SQL_WRITE.search(sql):
        return RequestLabel(f"{write[1].upper()} {mask_identifiers(write[2])}", StepKind.WRITE)
    if verb in ("SELECT", "WITH"):
        source = _SQL_SOURCE.search(sql)
        if source and not source[2]:
            return RequestLabel(f"SELECT FROM {mask_identifiers(source[1])}", StepKind.READ)
        if function := source or _SQL_FUNCTION.match(sql):
            kind = StepKind.SETUP if _SQL_SETUP_FUNCTION.search(function[1]) else StepKind.WRITE
            return RequestLabel(f"SELECT {mask_identifiers(function[1])}()", kind)
    return RequestLabel(verb, StepKind.SETUP if verb in _SQL_SETUP else StepKind.WRITE)


def select_labeler(first_data: bytes) -> RequestLabeler:
    """Return the labeler for a connection, given the first data that its client sends."""
    if _REQUEST_LINE.match(first_data):
        return _HttpLabeler()
    if _REDIS_ARRAY.match(first_data):
        return _RedisLabeler()
    if first_data[4:8] in (*_POSTGRES_STARTUP, *_POSTGRES_ENCRYPTION_REQUESTS):
        return _PostgresLabeler()
    return RequestLabeler()
