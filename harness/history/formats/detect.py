"""Histories that others recorded: Jepsen's EDN and logs, tables, spans, and our own files.

Jepsen's meanings are kept. What failed did not happen, and says no more; what never completed may
have happened.
"""

from __future__ import annotations

import re
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import count
from operator import attrgetter, eq
from pathlib import Path
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import HistoryError, SourceLocation, UserError, nearest, shortened
from weaklink.harness.history.formats.column_mapping import Names
from weaklink.harness.history.formats.edn import Keyword, Reader, loads
from weaklink.harness.history.formats.otel import BEGINNING, read_spans
from weaklink.harness.history.formats.tabular import Row, is_csv, read_csv, rows_of
from weaklink.harness.history.history import (
    History,
    by_columns,
    by_lines,
    check_types,
    unreadable,
)
from weaklink.harness.history.interning import code_lines, packed
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    NEMESIS,
    OK,
    TYPES,
    UNREADABLE,
    WATCH,
    Op,
)

FORMATS = ("jsonl", "edn", "log", "csv", "spans")
DETAILS = ("link", "rebalance-log", "seek-to-beginning?")  # of Jepsen's causal and kafka workloads

_ARRAY = re.compile(rb'\s*\[\s*\{\s*"')
_JSON_LOG = re.compile(r'\s*\{(?![^\n]*"process":)[^\n]*"logger_name"')
_WITHOUT_VALUE = frozenset({"acquire", "release"})  # of a lock


class _Loose(Struct):
    """An op as other people's JSON may have it: without index and time."""

    type: str
    process: int | str | None = None
    f: str | None = None
    value: Any = UNSET
    error: Any = UNSET
    key: Any = UNSET
    node: Any = UNSET
    session: Any = UNSET
    seq: Any = UNSET
    position: Any = UNSET
    observed: Any = UNSET
    time: int | None = None
    index: int | None = None


_LOOSE = msgspec.json.Decoder(_Loose)
_MEMBERS = msgspec.json.Decoder(list[msgspec.Raw])


def load_file(
    path: Path | str,
    format: str | None = None,
    *,
    split_key: bool = False,
    columns: str | Path | Names | None = None,
) -> History:
    """Read the history in a file.

    `format` is jsonl (or one array), edn (a vector or one map a line, key-value lines too), log
    (jepsen.log, also as JSON, or history.txt), csv or spans (OpenTelemetry's); None finds out.
    `columns` says which column or attribute holds what, as `weaklink check --columns` does.
    `split_key` takes values `[k v]` apart into key and value, as jepsen.independent writes them; it
    is never guessed. Where no operation has a time, or all have the same, they are ordered as they
    stand in the file.

    Raises HistoryError naming file and line for anything that cannot be read, and UserError for a
    missing file or an unknown format.
    """
    path = Path(path)
    if path.is_char_device():  # some never end
        raise UserError(f"{path}: is a device, not a history", code=ErrorCode.INVALID_HISTORY)
    try:
        data = path.read_bytes()
    except OSError as error:
        raise UserError(
            f"{path}: {error.strerror or error}", code=ErrorCode.INVALID_HISTORY
        ) from error
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)):  # as Excel and PowerShell write
        with suppress(UnicodeError):
            data = data.decode("utf-16").encode()
    data = data.removeprefix(BOM_UTF8)
    if not data or data.isspace():
        raise HistoryError(f"{path}:1: the file is empty", path=str(path), line=1)
    if format is None:
        format = detect(data, str(path))
    if format not in FORMATS:
        raise UserError(
            f"unknown format {format!r}: {nearest(format, FORMATS)}", code=ErrorCode.INVALID_HISTORY
        )
    if format in ("csv", "spans"):
        read = read_csv if format == "csv" else read_spans
        names = columns if isinstance(columns, Names) else Names(columns or "")
        events, taken = rows_of(read(_text(data, str(path)), str(path)), names)
        history = _history(events, str(path), split_key)
        history.taken = tuple(taken)
        history.values = "text" if "values" in names.given else "cells"
        return history
    if columns:
        raise UserError(
            f"{path}: --columns is for CSV and spans, and this file is neither",
            code=ErrorCode.INVALID_HISTORY,
        )
    if format == "log":
        return read_log(_text(data, str(path)), str(path), split_key)
    rows: Iterable[Row]
    if format == "jsonl":
        history, rows = _load_json(path, data, split_key), _json_rows(data, str(path))
    else:
        rows = list(_edn_rows(_text(data, str(path)), str(path)))
        history = _history(rows, str(path), split_key, keyed=_hold_their_keys(rows))
        _ask_for_values(history, rows, str(path))
    if any(name.encode() in data for name in DETAILS):
        history.details = _details(history, list(rows))
    return history


def _details(history: History, rows: Sequence[Row]) -> dict[int, dict[str, Any]]:
    """The fields named in DETAILS of each op that has some. Where calls were supplied, rows are the
    answers."""
    places: Sequence[int] = range(len(rows))
    if len(history) > len(rows):
        places = [i for i, op in enumerate(history) if op.type != INVOKE]
    details = {
        i: {name: _plain(row[name]) for name in DETAILS if name in row}
        for i, (_, row) in zip(places, rows, strict=False)
    }
    return {i: fields for i, fields in details.items() if fields}


def detect(data: bytes, source: str) -> str:
    """The format of a file's content; raises HistoryError where it is none that is known."""
    if BEGINNING.match(data):
        return "spans"
    if _JSON_LOG.match(data[:65536].decode(errors="replace")):
        return "log"
    for number, line in enumerate(data[:65536].split(b"\n"), 1):
        line = line.strip()
        if not line or line.startswith(b";"):
            continue
        first = line[:1]
        if first == b"{":
            rest = line[1:].lstrip()[:1]
            return "jsonl" if rest in (b'"', b"}") else "edn"
        is_heading = first == b"#" and line[1:2] in b" #!"  # of Markdown or a script, no EDN
        if first in b"[(#" and not is_heading:
            return "jsonl" if _ARRAY.match(data) else "edn"
        text = _text(data, source)
        if not is_heading and is_csv(text):
            return "csv"
        if not is_heading and is_log(text):
            return "log"
        raise HistoryError(
            f"{source}:{number}: not a history: neither JSON, EDN, CSV nor lines of jepsen.log: "
            f"{line[:60].decode(errors='replace')!r}",
            path=source,
            line=number,
        )
    raise HistoryError(f"{source}:1: nothing but blank lines and comments", path=source, line=1)


def _text(data: bytes, source: str) -> str:
    """The file as text; raises HistoryError where it is not."""
    try:
        text = data.decode("utf-8")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise HistoryError(
            f"{source}:{line}: not text: {data[error.start]:#04x}", path=source, line=line
        ) from None
    if "\0" in text:
        line = text.count("\n", 0, text.index("\0")) + 1
        raise HistoryError(f"{source}:{line}: not text: a zero byte", path=source, line=line)
    return text


def _load_json(path: Path, data: bytes, split_key: bool) -> History:
    """Plain lines as columns, others one by one."""
    source = str(path)
    is_array = _ARRAY.match(data) is not None
    history = None if is_array else by_columns(data)
    if history is None and not is_array and _is_whole(data):
        history = by_lines(data, source)
    if history is not None:
        history = _whole_lines(history, source, split_key)
    else:
        last = -1 if is_array else data.count(b"\n") + 1
        rows = [
            (number, _loose(text, SourceLocation(source, number), is_cut=number == last))
            for number, text in _texts(data, source)
        ]
        history = _history(rows, source, split_key)
    _ask_for_values(history, _json_rows(data, source), source)
    return history


def _is_whole(data: bytes) -> bool:
    """Whether the first line has all that ours have, an index and a time, too."""
    start = data[:65536] if data[:65536].strip() else data
    first = next(line for line in start.split(b"\n", 64) if line.strip())
    names = "time", "index", "process", "f"
    with suppress(*UNREADABLE):
        members = msgspec.json.decode(first, type=dict[str, msgspec.Raw])
        return all(name in members for name in names)
    return all(f'"{name}"'.encode() in first for name in names)


def _texts(data: bytes, source: str) -> list[tuple[int, bytes]]:
    """The lines that are not blank, or the members of an array; with the line where each begins."""
    if not _ARRAY.match(data):
        return [(number, line) for number, line in enumerate(data.split(b"\n"), 1) if line.strip()]
    try:
        members = [bytes(member) for member in _MEMBERS.decode(data)]
    except RecursionError as error:
        raise unreadable(error, data, SourceLocation(source, 1)) from None
    except UNREADABLE as error:
        raise _broken(error, data, source) from None
    texts = []
    line, at = 1, 0
    for member in members:
        begin = data.index(member, at)
        line += data.count(b"\n", at, begin)
        texts.append((line, member))
        line += member.count(b"\n")
        at = begin + len(member)
    return texts


def _broken(error: Exception, data: bytes, source: str) -> HistoryError:
    """What is wrong with an array, of which decoding says `error` and perhaps the byte."""
    byte = re.search(r"byte (\d+)", str(error))
    line = data.count(b"\n", 0, int(byte[1]) if byte else len(data)) + 1
    what = "the file is cut short" if "truncated" in str(error) else str(error)
    return HistoryError(f"{source}:{line}: {what}", path=source, line=line)


def _loose(text: bytes, place: SourceLocation, *, is_cut: bool) -> dict[str, Any]:
    """The fields of an op that are known here; raises HistoryError."""
    try:
        fields = asdict(_LOOSE.decode(text))
    except UNREADABLE as error:
        raise unreadable(error, text, place, is_cut=is_cut) from None
    return {name: value for name, value in fields.items() if value is not UNSET}


def _json_rows(data: bytes, source: str) -> Iterator[Row]:
    """The ops with all their fields, whatever they are."""
    for number, text in _texts(data, source):
        yield number, msgspec.json.decode(text)


def _whole_lines(history: History, source: str, split_key: bool) -> History:
    """A history of whole lines, or of columns: by the lines' order where its times do not tell
    one, and with its values split where that is asked."""
    ops, columns = history.ops, history.columns
    if columns is not None and (not history.timed or 0 <= columns.time[0] < columns.time[-1]):
        if not split_key or columns.has_keys():
            return history  # whose lines are in order, and numbered
    lines = range(1, len(ops) + 1) if history.lines is None else history.lines
    processes = map(attrgetter("process"), ops)
    times = _times(history.times, processes, lines, source) if history.timed else None
    is_numbered = all(map(eq, map(attrgetter("index"), ops), count()))
    if times is history.times and is_numbered and not split_key:
        return history
    new_times = range(len(ops)) if times is None else times
    ops = [
        replace(op, index=i, time=time)
        for i, (op, time) in enumerate(zip(ops, new_times, strict=True))
    ]
    if split_key:
        ops = [
            split(op, SourceLocation(source, number)) if op.key is UNSET and op.is_client else op
            for number, op in zip(lines, ops, strict=True)
        ]
    return History(ops, source=source, lines=history.lines, timed=times is not None)


def _edn_rows(text: str, source: str) -> Iterator[Row]:
    reader = Reader(text, source)
    for at, form in reader.members():
        if not isinstance(form, dict):
            raise HistoryError(
                f"{source}:{reader.line(at)}: not a map: {str(form)[:60]!r}",
                path=source,
                line=reader.line(at),
            )
        yield reader.line(at), form


def _history(rows: list[Row], source: str, split_key: bool, *, keyed: bool = False) -> History:
    """Ops of rows, numbered as they stand; `keyed` if values hold their keys, too. Raises
    HistoryError for what is no op."""
    if not rows:
        raise HistoryError(f"{source}:1: no operation in this file", path=source, line=1)
    rows, taken = supplied(rows)
    lines = [number for number, _ in rows]
    processes = (row.get("process") for _, row in rows)
    times = _times([row.get("time") for _, row in rows], processes, lines, source)
    ops = []
    for i, (number, row) in enumerate(rows):
        place = SourceLocation(source, number)
        op = op_of(row, i, i if times is None else times[i], place)
        ops.append(meant(op, row, place, keyed=keyed, split_key=split_key))
    history = _of_ops(ops, source, lines, timed=times is not None)
    history.taken = taken
    return history


def _of_ops(ops: list[Op], source: str, lines: list[int], *, timed: bool) -> History:
    """The history of these ops. If its values are plain it is coded at once, as long files are: a
    file is read once, and may be judged several times."""
    history = History(check_types(ops, source, lines), source=source, lines=lines, timed=timed)
    with suppress(ValueError):
        history.coded = packed(code_lines(ops, history.partner))
    return history


def _times(
    times: list[Any], processes: Iterable[Any], lines: Sequence[int], source: str
) -> list[int] | None:
    """The time of each op; None where their order says what came first: where no client's has a
    time, or all have the same (0, from a recorder without a clock), with which nothing would come
    before anything. A fault without a time has that of the line before it.

    Raises HistoryError for the first op of a client without a time, where others have one, and for
    a time that is no whole number.
    """
    if set(map(type, times)) != {int} or min(times) < 0:
        known = [type(time) is int and time >= 0 for time in times]
        clients = [i for i, process in enumerate(processes) if isinstance(process, int)]
        without = [i for i in clients if not known[i]]
        are_missing = all(times[i] is None or type(times[i]) is int for i in without)
        if len(without) == len(clients) and are_missing:
            return None
        if without:
            raise _no_time(times[without[0]], SourceLocation(source, lines[without[0]]))
        last = times[clients[0]]
        times = [
            last := time if is_known else last for time, is_known in zip(times, known, strict=True)
        ]
    return None if len(times) > 2 and times.count(times[0]) == len(times) else times


def _no_time(time: Any, place: SourceLocation) -> HistoryError:
    if time is None:
        return HistoryError.at(place, "no time in this operation, though others have one")
    return HistoryError.at(place, f"time is {time!r}; it must be a whole number from 0")


def _ask_for_values(history: History, rows: Iterable[Row], source: str) -> None:
    """Raises HistoryError where no client's op has the field of its value, though some need it: it
    may have another name. `rows` are only looked at where there is no value but null."""
    if history.columns is not None or any(op.is_client and op.value is not None for op in history):
        return
    if all(op.type != OK or op.f in _WITHOUT_VALUE for op in history if op.is_client):
        return
    clients = [(number, row) for number, row in rows if isinstance(row["process"], int)]
    if any("value" in row for _, row in clients):
        return
    number, first = clients[0]
    unknown = [repr(str(name)) for name in first if name not in Op.__struct_fields__]
    hint = f"; unknown fields here: {', '.join(unknown)}" if unknown else ", not even null"
    raise HistoryError(
        f"{source}:{number}: no operation has the field 'value'{hint}", path=source, line=number
    )


def _hold_their_keys(rows: list[Row]) -> bool:
    """Whether the value of each op with a key is `[k v]`, as our own history.edn has it."""
    return all("key" not in row or _holds_its_key(row) for _, row in rows)


def _holds_its_key(row: dict[str, Any]) -> bool:
    value = row.get("value")
    return isinstance(value, list) and len(value) == 2 and value[0] == row["key"]


# Operations in a jepsen.log and in history.txt. Between process, type, f and value are tabs or
# blanks; what stands before them has changed from version to version:
#
#    INFO  jepsen.util - 0 :invoke :read nil
#    INFO [2019-11-08 06:38:56,868] jepsen worker 0 - jepsen.util 0 :invoke :read nil
#    2020-09-11 15:37:05,049{GMT} INFO [jepsen worker 0] jepsen.util: 0 :invoke :read nil
#    INFO [2026-03-01 00:02:11,257] jepsen worker 0 - jepsen.print 0 :invoke :read nil
#    0 :invoke :read nil
#    {"message": "0\t:invoke\t:read\tnil", "logger_name": "jepsen.print", ...}

_SAID = r"(?!-\s)(\S+)\s+:(\S+)\s+:(\S+)\s+(\S.*)$"
_OP = re.compile(r"jepsen\.(?:\S{1,200} -|(?:util|print):?) " + _SAID)
_BARE_OP = re.compile(_SAID)
_BARE = re.compile(r"\s*(?:\d+|:\w+)\s+:(?:invoke|ok|fail|info)\b")
_OTHER = re.compile(r"(?:.*\s)?(?:INFO|WARN|ERROR|DEBUG|TRACE)\b.*(?: - |\] \S+:(?:\s|$))")
# Of an operation's line that is cut short, what is there.
_CUT = re.compile(
    r"jepsen\.util -|\s:(?:invoke|ok|fail|info)(?:\s|$)"
    r"|jepsen\.(?:util|print):?(?:\s+(?:\d+|:\S*)(?:\s+:.*)?)?\s*$"
)
_HEAD = 1_000  # characters of a line by which it is known to be a log's: it may be very long
_BEGUN = re.compile(r"\d{4}-|INFO|WARN|ERROR|DEBUG|TRACE|jepsen\.")


def is_log(text: str) -> bool:
    """Whether a text looks like a jepsen.log or a history.txt."""
    return "jepsen" in text or bool(_OTHER.match(text, 0, _HEAD) or _BARE.match(text))


def read_log(text: str, source: str, split_key: bool) -> History:
    """The history in a log whose other lines are passed over; a line that is neither is an error.
    What was said once is not read again: of most operations only the process differs."""
    if _JSON_LOG.match(text):
        text = "\n".join(_messages(text, source))
    ops: list[Op] = []
    lines: list[int] = []
    find = _BARE_OP.match if _BARE.match(text) else _OP.search
    others = _Others(text.count("\n") + 1)
    for number, line in enumerate(text.split("\n"), 1):
        match = find(line.rstrip("\r"))
        if match is None:
            if not others.take(line, number, len(lines)):
                shown = line.rstrip("\r")[:80]
                raise HistoryError(
                    f"{source}:{number}: not a whole log line: {shown!r}", path=source, line=number
                )
            continue
        process, *words = match.groups()
        op, i = _parse_op(*words, split_key), len(ops)
        if op and process.isascii() and process.isdigit() and len(process) < 19:
            value = list(op.value) if type(op.value) is list else op.value
            ops.append(Op(i, i, int(process), op.type, op.f, value, op.error, op.key))
        else:
            row, place = _fields(match.groups(), source, number), SourceLocation(source, number)
            ops.append(meant(op_of(row, i, i, place), row, place, split_key=split_key))
        lines.append(number)
    if not lines:
        raise HistoryError(f"{source}:1: no operation in this log", path=source, line=1)
    return _of_ops(ops, source, lines, timed=False)


class _Logged(Struct):
    """A line of a log that was written with `--logging-json`."""

    logger_name: str
    message: str = ""


def _messages(text: str, source: str) -> Iterator[str]:
    """The lines of a JSON log as those of a history.txt, blank where they are no operation."""
    lines = text.split("\n")
    for number, line in enumerate(lines, 1):
        try:
            logged = msgspec.json.decode(line, type=_Logged) if line.strip() else _Logged("")
        except UNREADABLE as error:
            place = SourceLocation(source, number)
            raise unreadable(error, line.encode(), place, is_cut=number == len(lines)) from None
        is_op = logged.logger_name in ("jepsen.util", "jepsen.print") and _BARE.match(
            logged.message
        )
        yield logged.message.replace("\n", " ") if is_op else ""


class _Others:
    """The lines of a log that are no operations. A message may go on for lines, as a stack trace
    does, until the next operation."""

    def __init__(self, last: int) -> None:
        self._last = last  # the number of the file's last line, which is blank or was not ended
        self._message = -1  # how many operations there were before the last message

    def take(self, line: str, number: int, ops: int) -> bool:
        """Whether this line can be passed over, and not an operation's that was cut short."""
        if _OTHER.match(line, 0, _HEAD):
            self._message = ops
            return not _CUT.search(line)
        is_cut = number == self._last and _BEGUN.match(line)
        return not line.strip() or (self._message == ops and not is_cut)


@lru_cache(10_000)
def _parse_op(type_: str, f: str, rest: str, split_key: bool) -> Op | None:
    """The op of a client that says this; None where it cannot be read, or holds lists in lists,
    which every op should have its own of."""
    try:
        row = _fields(("0", type_, f, rest), "", 0)
        nowhere = SourceLocation("")
        op = meant(op_of(row, 0, 0, nowhere), row, nowhere, split_key=split_key)
    except HistoryError:
        return None
    is_flat = type(op.value) is not list or {type(v) for v in op.value} <= {int, str, type(None)}
    return op if is_flat and type(op.error) is not list else None


def _fields(words: tuple[str, ...], source: str, number: int) -> dict[str, Any]:
    """The fields of a row, read from the words of a line."""
    process, type_, f, rest = words
    processes = loads(process, source, number)
    value, has_error, error = rest.partition("\t")
    values = None
    with suppress(*[HistoryError] if has_error else []):
        values = loads(rest, source, number)
    if values is None or (has_error and len(values) > 2):  # an error is printed as any text
        values = [*loads(value, source, number)[:1], error]
    fields: dict[str, Any] = {
        "process": processes[0] if processes else None,  # a comma or a comment
        "type": type_,
        "f": f,
        "value": values[0] if values else None,
    }
    if len(values) > 1:
        fields["error"] = values[1]
    return fields


def supplied(rows: list[Row]) -> tuple[list[Row], tuple[str, ...]]:
    """The rows with what Elle's histories may leave out, and what was taken to be so.

    A transaction needs no `f`. Where no operation has a process, each has its own, or all one if
    each is answered before the next is called. Where there are answers only, each operation is
    called as early as it can have been: at the beginning, or once its process's last one is over.
    Where calls overlap, each has its own process, if it is clear which answer is whose.
    """
    clients = [fields for _, fields in rows if fields.get("process") not in (NEMESIS, WATCH)]
    for fields in clients:
        if fields.get("f") is None and _is_txn(fields.get("value")):
            fields["f"] = "txn"
    types = [fields.get("type") for fields in clients]
    has_calls = INVOKE in types
    taken: tuple[str, ...] = ()
    if clients and all(fields.get("process") is None for fields in clients):
        in_turn = all((type_ == INVOKE) == (i % 2 == 0) for i, type_ in enumerate(types))
        for i, fields in enumerate(clients):
            if in_turn or not has_calls:
                fields["process"] = 0 if has_calls else i
        if has_calls and not in_turn:
            _pair(clients)
        whose = "all are one process's" if has_calls and in_turn else "each is another's"
        taken = (f"no operation has a process: {whose}",)
    if has_calls or not clients:
        return rows, taken
    early = "only answers are there: each operation counts as called as early as it can have been"
    return _called(rows), (*taken, early)


def _pair(clients: Sequence[dict[str, Any]]) -> None:
    """Give each call a process, and each answer that of the only open call that it fits, by its f
    and value; an answer that fits several, or none, stays without one."""
    calls: list[dict[str, Any]] = []
    for number, fields in enumerate(clients):
        if fields.get("type") == INVOKE:
            fields["process"] = number
            calls.append(fields)
            continue
        fits = [call for call in calls if call.get("f") == fields.get("f")]
        fits = [call for call in fits if call.get("value") == fields.get("value")] or fits
        if len(fits) == 1:
            fields["process"] = fits[0]["process"]
            calls = [call for call in calls if call is not fits[0]]


def _called(rows: list[Row]) -> list[Row]:
    """The rows, with a call put before each answer."""
    waiting: dict[Any, deque[Row]] = {}
    for number, fields in rows:
        if isinstance(process := fields.get("process"), int):
            value = None if fields.get("f") in ("read", "get") else fields.get("value")
            call = {**fields, "type": INVOKE, "value": value}
            call.pop("error", None)
            waiting.setdefault(process, deque()).append((number, call))
    first = rows[0][1].get("time")
    result = [_at(calls.popleft(), first) for calls in waiting.values()]
    for row in rows:
        result.append(row)
        calls = waiting.get(row[1].get("process"))
        if calls:
            result.append(_at(calls.popleft(), row[1].get("time")))
    return result


def _at(row: Row, time: Any) -> Row:
    return row[0], row[1] | ({} if time is None else {"time": time})


def _is_txn(value: Any) -> bool:
    """Whether a value is a list of [f, key, value]."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(isinstance(part, list) and len(part) == 3 for part in value)


def op_of(fields: dict[str, Any], index: int, time: int, place: SourceLocation) -> Op:
    """The op with these fields, unchanged. Raises HistoryError where they are no op."""
    missing = [name for name in ("process", "type", "f") if fields.get(name) is None]
    if missing:
        raise HistoryError.at(place, f"no :{missing[0]} in this operation")
    process, type_, f = fields["process"], fields["type"], fields["f"]
    if not isinstance(process, (int, str)) or isinstance(process, bool):
        raise HistoryError.at(place, f"process is {process!r}; it must be a number or nemesis")
    if not isinstance(type_, str) or type_ not in TYPES:
        raise HistoryError.at(
            place, f"type is {str(type_)!r}; it must be one of {', '.join(TYPES)}"
        )
    names = "key", "node", "session", "seq", "position", "observed", "error"
    try:
        extra = {
            name: _plain(fields[name]) for name in names if fields.get(name, UNSET) is not UNSET
        }
        value = _plain(fields.get("value"))
    except RecursionError:
        raise HistoryError.at(place, "nested too deeply") from None
    process = str(process) if isinstance(process, str) else process
    return Op(index, time, process, str(type_), str(f), value, **extra)


def meant(
    op: Op,
    fields: dict[str, Any],
    place: SourceLocation,
    *,
    keyed: bool = False,
    split_key: bool = False,
) -> Op:
    """The op as our histories have it, from a row that others recorded; with `keyed`, values also
    hold their keys."""
    if not isinstance(op.process, int):
        return op
    if keyed and op.key is not UNSET:
        op = replace(op, value=op.value[1])
    elif split_key and op.key is UNSET:
        op = split(op, place)
    if _says_why(fields):
        op = replace(op, value=None, error=op.value)
    return op


def split(op: Op, place: SourceLocation) -> Op:
    """The op of value `[key value]` with its key apart; raises HistoryError for another value."""
    if not isinstance(op.value, list) or len(op.value) != 2:
        shown = shortened(repr(op.value), 80)
        raise HistoryError.at(place, f"the value should be [key value]: {shown}")
    key, value = op.value
    return replace(op, key=key, value=value)


def _says_why(fields: dict[str, Any]) -> bool:
    """Whether the value is no value but the reason, as in `:fail :read :timed-out`."""
    why = isinstance(fields.get("value"), Keyword) and "error" not in fields
    return why and fields["type"] in (FAIL, INFO)


def _plain(value: Any) -> Any:
    """Keywords as plain strings, all the way down."""
    if isinstance(value, Keyword):
        return str(value)
    if isinstance(value, list):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return {_plain(key): _plain(item) for key, item in value.items()}
    return value
