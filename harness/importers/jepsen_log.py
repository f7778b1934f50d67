"""Load the operations in Jepsen's jepsen.log and history.txt."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.history import History, json_decode_error
from weaklink.harness.history.op import JSON_DECODE_ERRORS, Op
from weaklink.harness.importers.edn import loads
from weaklink.harness.importers.edn_values import NotationTable
from weaklink.harness.importers.general_loader import history_from_ops, normalize_op, op_from_fields

JSON_LOG_START = re.compile(r'\s*\{(?![^\n]*"process":)[^\n]*"logger_name"')
# Operation lines in jepsen.log and history.txt. Tabs or spaces separate the process, type, f and
# value. The prefix differs between Jepsen versions:
#
#    INFO  jepsen.util - 0 :invoke :read nil
#    INFO [2019-11-08 06:38:56,868] jepsen worker 0 - jepsen.util 0 :invoke :read nil
#    2020-09-11 15:37:05,049{GMT} INFO [jepsen worker 0] jepsen.util: 0 :invoke :read nil
#    INFO [2026-03-01 00:02:11,257] jepsen worker 0 - jepsen.print 0 :invoke :read nil
#    0 :invoke :read nil
#    {"message": "0\t:invoke\t:read\tnil", "logger_name": "jepsen.print", ...}
_OP_FIELDS_PATTERN = r"(?!-\s)(\S+)\s+:(\S+)\s+:(\S+)\s+(\S.*)$"
_LOG_OP = re.compile(r"jepsen\.(?:\S{1,200} -|(?:util|print):?) " + _OP_FIELDS_PATTERN)
_BARE_OP = re.compile(_OP_FIELDS_PATTERN)
_BARE_OP_START = re.compile(r"\s*(?:\d+|:\w+)\s+:(?:invoke|ok|fail|info)\b")
_LOG_MESSAGE = re.compile(r"(?:.*\s)?(?:INFO|WARN|ERROR|DEBUG|TRACE)\b.*(?: - |\] \S+:(?:\s|$))")
# Matches the remains of a truncated operation line.
_TRUNCATED_OP = re.compile(
    r"jepsen\.util -|\s:(?:invoke|ok|fail|info)(?:\s|$)"
    r"|jepsen\.(?:util|print):?(?:\s+(?:\d+|:\S*)(?:\s+:.*)?)?\s*$"
)
# Lines can be very long, so only this many characters are examined to recognize a log message.
_MAX_PREFIX_LENGTH = 1_000
_LOG_LINE_START = re.compile(r"\d{4}-|INFO|WARN|ERROR|DEBUG|TRACE|jepsen\.")
_TEXT_ERROR = re.compile(r"\t(?!:)")  # After the value of an operation. A keyword has one line.
# Also matches a bare operation line that is truncated, or that has an unknown type.
_BARE_OP_PREFIX = re.compile(r"(?:\s*\d+|:\w*)(?:\s+:|\s*$)")


def is_jepsen_log(text: str) -> bool:
    """Return whether `text` looks like a jepsen.log or a history.txt."""
    return "jepsen" in text or bool(
        _LOG_MESSAGE.match(text, 0, _MAX_PREFIX_LENGTH) or _BARE_OP_START.match(text)
    )


def read_jepsen_log(text: str, source: str, split_key: bool) -> History:
    """Parse the operations in a jepsen.log or history.txt, skipping other log messages.

    Parsed operations are cached, because most lines differ only in their process. `source` is the
    file's name, for error messages. With `split_key`, each `[key value]` value is split into the
    op's key and value.

    Raises:
        HistoryError: If a line is neither an operation nor a log message, or there are no
            operations.
    """
    if JSON_LOG_START.match(text):
        text = "\n".join(_iter_json_log_messages(text, source))
    ops: list[Op] = []
    lines: list[int] = []
    match_op = _BARE_OP.match if _BARE_OP_START.match(text) else _LOG_OP.search
    notations = NotationTable()
    parse_op = lru_cache(10_000)(partial(_parse_op, notations))
    messages = _LogMessageFilter(text.count("\n") + 1)
    follows_error = False  # The text of an error may continue over several lines.
    for line_number, line in enumerate(text.split("\n"), 1):
        if follows_error and not messages.may_begin_record(line, line_number):
            continue
        match = match_op(line.rstrip("\r"))
        if match is None:
            if not messages.can_skip(line, line_number, len(lines)):
                excerpt = line.rstrip("\r")[:80]
                raise HistoryError(
                    f"{source}:{line_number}: incomplete or malformed log line: {excerpt!r}",
                    path=source,
                    line=line_number,
                )
            continue
        follows_error = _TEXT_ERROR.search(match[4]) is not None
        process, *op_fields = match.groups()
        i = len(ops)
        is_client = process.isascii() and process.isdigit() and len(process) < 19
        if is_client and (op := parse_op(*op_fields, split_key)):
            value = list(op.value) if type(op.value) is list else op.value
            ops.append(Op(i, i, int(process), op.type, op.f, value, op.error, op.key))
        else:
            row = _parse_log_fields(match.groups(), source, line_number, notations)
            location = SourceLocation(source, line_number)
            ops.append(
                normalize_op(
                    op_from_fields(row, i, i, location), row, location, split_key=split_key
                )
            )
        lines.append(line_number)
    if not lines:
        raise HistoryError(f"{source}:1: the log contains no operations", path=source, line=1)
    return history_from_ops(ops, source, lines, is_timed=False)


class _JsonLogLine(Struct):
    """A line of a log that was written with `--logging-json`."""

    logger_name: str
    message: str = ""


def _iter_json_log_messages(text: str, source: str) -> Iterator[str]:
    """Yield the operation on each line of a JSON Jepsen log as text, or "" if it has none."""
    lines = text.split("\n")
    for line_number, line in enumerate(lines, 1):
        try:
            logged = (
                msgspec.json.decode(line, type=_JsonLogLine) if line.strip() else _JsonLogLine("")
            )
        except JSON_DECODE_ERRORS as error:
            location = SourceLocation(source, line_number)
            raise json_decode_error(
                error, line.encode(), location, is_truncated=line_number == len(lines)
            ) from None
        is_op = logged.logger_name in ("jepsen.util", "jepsen.print") and _BARE_OP_START.match(
            logged.message
        )
        yield logged.message.replace("\n", " ") if is_op else ""


class _LogMessageFilter:
    """Recognizes the log lines that are not operations.

    A message, such as a stack trace, may continue over several lines until the next operation.
    """

    def __init__(self, last_line_number: int) -> None:
        # The last line is either blank or has no terminating newline.
        self._last_line_number = last_line_number
        self._op_count_at_last_message = -1

    def can_skip(self, line: str, line_number: int, op_count: int) -> bool:
        """Return whether a Jepsen log line that did not parse as an operation is safe to ignore.

        Blank lines and ordinary log messages are safe; a truncated operation is not. `op_count` is
        the number of operations before the line.
        """
        if _LOG_MESSAGE.match(line, 0, _MAX_PREFIX_LENGTH):
            self._op_count_at_last_message = op_count
            return not _TRUNCATED_OP.search(line)
        is_in_message = self._op_count_at_last_message == op_count
        return not line.strip() or (is_in_message and not self._is_cut_off(line, line_number))

    def may_begin_record(self, line: str, line_number: int) -> bool:
        """Return whether a line may be an operation or a log message, or the remains of one."""
        if _BARE_OP_PREFIX.match(line) or _LOG_MESSAGE.match(line, 0, _MAX_PREFIX_LENGTH):
            return True
        return self._is_cut_off(line, line_number) or _LOG_OP.search(line) is not None

    def _is_cut_off(self, line: str, line_number: int) -> bool:
        return line_number == self._last_line_number and _LOG_LINE_START.match(line) is not None


def _parse_op(
    notations: NotationTable, type_: str, f: str, rest: str, split_key: bool
) -> Op | None:
    """Parse a client op from the fields of a Jepsen log line, for caching.

    `type_` and `f` are the op's type and function, and `rest` is the remaining text. With
    `split_key`, a `[key value]` value is split into the op's key and value.

    Return None if parsing fails. Also return None if the op has nested mutable values, because
    identical lines share the cached op.
    """
    try:
        row = _parse_log_fields(("0", type_, f, rest), "", 0, notations)
        no_location = SourceLocation("")
        op = normalize_op(
            op_from_fields(row, 0, 0, no_location), row, no_location, split_key=split_key
        )
    except HistoryError:
        return None
    is_flat = type(op.value) is not list or {type(v) for v in op.value} <= {int, str, type(None)}
    return op if is_flat and type(op.error) is not list else None


def _parse_log_fields(
    groups: tuple[str, ...], source: str, line_number: int, notations: NotationTable
) -> dict[str, Any]:
    """Parse the `(process, type, f, rest)` groups of a log line into op fields."""
    process, type_, f, rest = groups
    processes = loads(process, source, line_number)
    value, has_error, error = rest.partition("\t")
    try:
        values = loads(rest, source, line_number)
    except HistoryError:
        if not has_error:
            raise
        values = None
    if values is None or (has_error and len(values) > 2):  # The error may be arbitrary text.
        values = [*loads(value, source, line_number)[:1], error]
    fields: dict[str, Any] = {
        "process": processes[0] if processes else None,  # Empty for a comma or a comment.
        "type": type_,
        "f": f,
        "value": values[0] if values else None,
    }
    if len(values) > 1:
        fields["error"] = values[1]
    try:
        notations.add_entry(fields)
    except ValueError as conflict:
        location = SourceLocation(source, line_number)
        raise HistoryError.from_location(location, str(conflict)) from None
    return fields
