"""Tables as histories: a row for each operation with its start and end, or a row for each event.

Where a table leaves room for doubt, it is read in the way that accuses nobody, and a note says so.
"""

from __future__ import annotations

import ast
import csv
import io
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from itertools import pairwise
from typing import Any
from warnings import catch_warnings, simplefilter

import msgspec
from msgspec import Struct

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.column_mapping import UNITS, USUAL, Names
from weaklink.harness.history.formatting import few
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, UNREADABLE

Row = tuple[int, dict[str, Any]]  # of a file: the number of the line, and its fields

_TYPES = {
    word: type_
    for type_, words in {
        INVOKE: "invoke call start begin",
        OK: "ok success true t unset",
        FAIL: "fail",
        INFO: "info unknown timeout error failed failure false f",  # it may have happened
    }.items()
    for word in words.split()
}
_READS = frozenset({"read", "get", "dequeue", "pop", "extract-min", "generate"})
_WITHOUT_VALUE = _READS | {"acquire", "release", "delete"}
_NULLS = r",null,NULL,\N,nil,(nil),<nil>,None,undefined,nan,NaN,NaT,<NA>"
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_WORDS = dict.fromkeys(_NULLS.split(",")) | _BOOLEANS
_YES = {"true": True, "t": True, "false": False, "f": False}
_NUMBER = re.compile(r"-?\d{1,30}(?:\.\d*)?(?:[eE][-+]?\d\d?)?")
_FRACTION = re.compile(r"(?:(?<=:\d\d)|(?<=\d{6}))[.,](\d+)")
_ZONE = re.compile(r":\d\d(?:[.,]\d+)? ?[-+ZU]")
_UNIT = re.compile(r"_(s|ms|us|ns)$")
_NO_PYTHON = SyntaxError, ValueError, TypeError, MemoryError  # what `literal_eval` raises
_OUTPUT = "--columns output=NAME"
_SINCE_1970 = 10**17  # ns: later than 1973, which no test lasts


class Record(Struct, frozen=True):
    """A row of a table: its line, how errors name it, and its cells by column. `texts` has
    those with blanks at their ends once more, as they were written."""

    line: int
    place: str
    cells: dict[str, Any]
    texts: dict[str, str] = {}


class Table(Struct, frozen=True):
    """The rows of a file, and what was assumed when they were read."""

    source: str
    records: list[Record]
    notes: tuple[str, ...] = ()
    of_spans: bool = False


def is_csv(text: str) -> bool:
    """Whether a text begins with the names of columns."""
    first, second, *_ = [*text[:65536].lstrip().splitlines(), "", ""]
    mark = _delimiter(first)
    names = [_plain_name(name.strip('" ')) for name in first.split(mark)]
    if len(names) < 3 or not all(re.fullmatch(r"(?:[^\W\d][^:\[]*)?", name) for name in names):
        return False
    is_usual = any(name in usual for name in names for usual in USUAL.values())
    return is_usual or second.count(mark) >= first.count(mark)


def read_csv(text: str, source: str) -> Table:
    """The rows below a line of names. Raises HistoryError."""
    first = text.lstrip().partition("\n")[0]
    mark = _delimiter(first)
    is_padded = f"{mark} " in first or f" {mark}" in first  # else a blank belongs to its value
    csv.field_size_limit(max(len(text), csv.field_size_limit()))  # a read of a whole set is long
    lines = io.StringIO(text, newline="")
    reader = csv.reader(lines, delimiter=mark, skipinitialspace=is_padded, strict=True)
    names: list[str] = []
    records, line = [], 1
    try:
        for row in reader:
            cells = [cell.strip() for cell in row]
            if mark == ";":  # where the comma is the decimal point
                cells = [re.sub(r"^(-?\d+),(\d+)$", r"\1.\2", cell) for cell in cells]
            if any(cells) and not names:
                names = cells
                if twice := [name for name in names if name and names.count(name) > 1]:
                    raise csv.Error(f"two columns are named {twice[0]!r}")
            elif any(cells) and cells != names:  # files that were joined repeat the names
                if len(cells) != len(names):
                    raise csv.Error(f"{len(cells)} cells, but {len(names)} columns")
                named = {name: cell for name, cell in zip(names, cells, strict=True) if name}
                raw = zip(names, cells if is_padded else row, cells, strict=True)
                texts = {name: text for name, text, cell in raw if text != cell}
                records.append(Record(line, f"{source}:{line}", named, texts))
            line = reader.line_num + 1
    except csv.Error as error:
        raise HistoryError(f"{source}:{line}: {error}", path=source, line=line) from None
    return Table(source, records)


def rows_of(table: Table, names: Names) -> tuple[list[Row], list[str]]:
    """The calls and answers in a table in the order of their times, and what was assumed. Raises
    HistoryError."""
    if not table.records:
        raise HistoryError(
            f"{table.source}:1: no operation in this file", path=table.source, line=1
        )
    reader = _Reader(table, names)
    return reader.rows(), reader.notes


class _Reader:
    """Reads one table. `column` has the name of the column that holds each field."""

    def __init__(self, table: Table, names: Names) -> None:
        self.table, self.names = table, names
        self.notes = list(table.notes)
        self.all = list({name: None for record in table.records for name in record.cells})
        self.column: dict[str, str] = {}
        self._find_columns()
        taken = {*self.column.values(), *names.groups["only"], *names.groups["skip"]}
        own = ("span.", "service.", "telemetry.") if table.of_spans else ()
        self.unused = [name for name in self.all if name not in taken and not name.startswith(own)]
        guessed = [f"{field}={c}" for field, c in self.column.items() if field not in names.given]
        said = [f"read as --columns {','.join(guessed)}"] if guessed else []
        said += [f"not used: {', '.join(self.unused)}"] if self.unused else []
        self.notes += ["; ".join(said)] if said else []
        if not {"type", "error"} & {*self.column}:
            self.notes.append("no column is the `type`: an operation with an end counts as ok")

    def rows(self) -> list[Row]:
        records = self._wanted()
        are_events = "start" not in self.column
        times = self._times(records, ("time",) if are_events else ("start", "end"))
        processes = self._processes(records)
        order = list(range(len(records)))
        if times[0][0] is not None:
            order = self._in_order(records, processes, [(t[0], t[-1] or t[0]) for t in times])
        read = self._events if are_events else self._operations
        rows = read((records[i], processes[i], times[i]) for i in order)
        self._ask_for_values(rows)
        if not are_events and rows[2:] and len({row["time"] for _, row in rows}) == 1:
            raise HistoryError(
                f"{self.table.source}:1: all operations have the same time",
                path=self.table.source,
                line=1,
            )
        if unknown := sum(row["type"] == INFO for _, row in rows):
            self.notes.append(f"operations that may or may not have taken effect: {unknown:,}")
        return rows if are_events else sorted(rows, key=lambda row: row[1]["time"])

    def _in_order(
        self, records: Sequence[Record], processes: Sequence[int], times: Sequence[tuple[int, int]]
    ) -> list[int]:
        """The places of the rows by their times. The file's order settles a process's ties, and it
        may have the newest first. Raises HistoryError for such a tie in a file without an order."""
        last: dict[int, int] = {}
        rises, falls = False, False
        for process, (start, _) in zip(processes, times, strict=True):
            rises |= last.get(process, start) < start
            falls |= last.get(process, start) > start
            last[process] = start
        if not rises and not falls:
            falls = times[0] != times[-1] and all(a >= b for a, b in pairwise(times))
        order = sorted(
            range(len(times))[:: -1 if falls and not rises else 1], key=times.__getitem__
        )
        seen: dict[tuple[int, int, int], int] = {}
        for i in order if rises and falls and "start" in self.column else ():
            other = seen.setdefault((processes[i], *times[i]), i)
            if other != i and times[i][0] == times[i][1]:
                raise self._record_error(
                    records[i],
                    f"was this before or after line {records[other].line}? "
                    "Sort the rows by time, or leave out the process with --columns process=",
                )
        return order

    # Which columns, and which rows.

    def _find_columns(self) -> None:
        given = {field: name for field, name in self.names.given.items() if field in USUAL}
        for name in (*given.values(), *self.names.groups["only"], *self.names.groups["skip"]):
            if name and name not in self.all:
                raise self._error(f"there is no {name!r}")
        free = {_plain_name(name): name for name in self.all if name not in given.values()}
        column = self.column
        for field, usual in USUAL.items():
            found = [name for name in usual if name in free and self._fits(field, free[name])]
            if given.get(field) or (found and field not in given):
                column[field] = given.get(field) or free.pop(found[0])
        needed = ("f", "start", "end")
        if not {"start", "end"} & {*column} and "type" in column:
            needed = ("f", "process", "type")
        for field in needed:
            if field not in column:
                raise self._error(f"which is `{field}`? Say so with --columns {field}=NAME")
        if "start" in column:
            column.pop("time", None)

    def _fits(self, field: str, name: str) -> bool:
        """Whether a column may hold this field: a `result` is an outcome, or what was returned."""
        if field != "type" or _plain_name(name) != "result":
            return True
        results = [(self._f(record), record.cells.get(name)) for record in self.table.records]
        if any(f == "contains" and isinstance(_yes_or_no(cell), bool) for f, cell in results):
            return False
        reads = [cell for f, cell in results if f in _READS]
        if reads and all(map(_is_null, reads)):  # they found nothing
            return False
        return all(_is_null(cell) or self._meaning(cell) for _, cell in results)

    def _wanted(self) -> list[Record]:
        """The rows that are operations. A note counts the others."""
        records = [record for record in self.table.records if self.names.wants(record.cells)]
        if self.table.of_spans:
            records = self._related(records)
        if not records:
            raise self._error("no operation is left")
        kept = set(map(id, records))
        others = (record for record in self.table.records if id(record) not in kept)
        left = Counter(str(r.cells.get("span.name") or self._cell(r, "f")) for r in others)
        if left:
            counts = (f"{name} ({count:,})" for name, count in left.most_common())
            self.notes.append(f"left out: {few(counts, 20)}")
        return records

    def _related(self, spans: Sequence[Record]) -> list[Record]:
        """The spans whose name comes with a key or value somewhere, or was given a meaning. An HTTP
        library's `GET` is no `get`. Raises HistoryError for an operation without a name."""
        named = [(str(self._cell(span, "f")), span) for span in spans if self._has(span, "f")]
        for span in spans:
            if not self._has(span, "f") and (self._has(span, "value") or self._has(span, "output")):
                raise self._record_error(
                    span,
                    f"it has a value, but no {self.column['f']}. If it is no "
                    f"operation, say --columns skip.span.name={span.cells['span.name']}",
                )
        fields = "key", "value", "output"
        ours = {name for name, span in named if any(self._has(span, each) for each in fields)}
        ours |= {name for name, _ in named if self.names.meaning("f", name)}
        if "key" not in self.column:
            every = {name for name, _ in named}
            bare = {name for name in every - {"GET", "DELETE"} if name.lower() in _WITHOUT_VALUE}
            ours |= bare if ours else every
        return [span for name, span in named if name in ours]

    def _error(self, what: str) -> HistoryError:
        kind = "attributes" if self.table.of_spans else "columns"
        return HistoryError(
            f"{self.table.source}:1: {what}. The {kind}: {', '.join(self.all)}",
            path=self.table.source,
            line=1,
        )

    def _ask_for_values(self, rows: Sequence[Row]) -> None:
        """Raises HistoryError where what was written or read may be in an unused column."""
        is_said = "value" in self.column or "value" in self.names.given
        if self.unused and not is_said and any(row["f"] not in _WITHOUT_VALUE for _, row in rows):
            raise self._error("which is `value`? Say so with --columns value=NAME")
        reads = [row["value"] for _, row in rows if row["type"] == OK and row["f"] in _READS]
        if self.unused and "output" not in self.column and reads and reads == [None] * len(reads):
            raise self._error(f"no read has a value. Say where it is with {_OUTPUT}")

    # Calls and answers.

    def _operations(self, ordered: Iterable[tuple[Record, int, list[Any]]]) -> list[Row]:
        rows: list[Row] = []
        last: dict[int, Row] = {}  # the answer to each process's latest call
        for record, process, (start, end) in ordered:
            type_ = self._type(record) if end is not None else INFO
            type_ = INFO if type_ == INVOKE else type_
            if end is not None and end < start:
                raise self._record_error(record, "it ends before it starts")
            line, before = last.get(process, (0, {"time": start}))
            if before["time"] > start and before["type"] != INFO:
                raise self._record_error(
                    record,
                    f"{self.column['process']} {self._cell(record, 'process')} is "
                    f"still busy with line {line}. If it does several things at once, leave it "
                    "unnamed with --columns process=",
                )
            before["time"] = min(before["time"], start)
            call = self._call(record) | {"process": process, "time": start}
            answer = self._answer(record, call, type_) | {"time": start if end is None else end}
            last[process] = record.line, answer
            rows += (record.line, call), last[process]
        return rows

    def _events(self, ordered: Iterable[tuple[Record, int, list[Any]]]) -> list[Row]:
        rows: list[Row] = []
        calls: dict[int, dict[str, Any]] = {}
        for record, process, (time,) in ordered:
            type_ = self._type(record)
            if type_ == INVOKE:
                row = calls[process] = self._call(record)
            elif process in calls:
                row = self._answer(record, calls.pop(process), type_)
                row |= self._where(record)
            else:
                raise self._record_error(
                    record,
                    f"an answer without a call. If each row is a whole operation, "
                    f"say --columns start=NAME,end=NAME. The columns: {', '.join(self.all)}",
                )
            rows.append((record.line, row | {"process": process, "time": time}))
        return rows

    def _call(self, record: Record) -> dict[str, Any]:
        f, value = self._f(record), self._value(record, "value")
        if not f:
            raise self._record_error(record, f"{self.column['f']} is empty")
        if f in _READS:
            value = None
        elif f == "cas" and "old" in self.column:
            value = [self._value(record, "old"), value]
        call = {"type": INVOKE, "f": f, "value": value, **self._where(record)}
        if "key" not in call and "key" in self.column and f != "txn" and self._has_keys():
            raise self._record_error(record, f"no {self.column['key']}, though others have one")
        return call

    def _where(self, record: Record) -> dict[str, Any]:
        """The node and the key, as far as a row has them."""
        where: dict[str, Any] = {
            field: str(self._cell(record, field))
            for field in ("node", "key")
            if self._has(record, field)
        }
        if re.fullmatch(r"0|-?[1-9][0-9]{0,17}", where.get("key", "")):
            where["key"] = int(where["key"])
        return where

    def _has_keys(self) -> bool:
        if not any(self._has(record, "key") for record in self.table.records):
            del self.column["key"]
        return "key" in self.column

    def _answer(self, record: Record, call: dict[str, Any], type_: str) -> dict[str, Any]:
        f = self._f(record) or call["f"]
        answer = call | {"type": type_, "f": f}
        if self._has_error(record):
            answer["error"] = self._cell(record, "error")
        if type_ != OK:
            return answer
        value, output = self._value(record, "value"), self._value(record, "output")
        if f == "cas" and isinstance(did := _yes_or_no(output), bool):
            return answer | {"type": OK if did else FAIL}
        if f == "contains":
            output = _yes_or_no(output)
        if f in _READS:
            return answer | {"value": self._seen(record, value, output)}
        if output not in (None, "OK", "ok"):
            return answer | {"value": output}
        return answer if value is None or f == "cas" else answer | {"value": value}

    def _seen(self, record: Record, value: Any, output: Any) -> Any:
        """What a read returned. Raises HistoryError where two columns may say it."""
        if self.names.given.get("output") or value is None:
            return output
        if output not in (None, value):
            both = f"{self.column['value']} or {self.column['output']}"
            raise self._record_error(record, f"did this read return {both}? Say {_OUTPUT}")
        return value

    # What cells mean.

    def _cell(self, record: Record, field: str) -> Any:
        return record.cells.get(self.column.get(field, ""))

    def _has(self, record: Record, field: str) -> bool:
        return not _is_empty(self._cell(record, field))

    def _has_error(self, record: Record) -> bool:
        cell = self._cell(record, "error")
        return not _is_null(cell) and _yes_or_no(cell) not in (False, "0")

    def _f(self, record: Record) -> str:
        word = self._cell(record, "f")
        return "" if _is_empty(word) else self.names.meaning("f", word) or str(word).lower()

    def _meaning(self, word: Any) -> str | None:
        return self.names.meaning("type", word) or _TYPES.get(str(word).lower())

    def _type(self, record: Record) -> str:
        word = self._cell(record, "type")
        if _is_empty(word) or (_is_null(word) and not self._meaning(word)):
            is_named = "type" in self.column
            word = record.cells.get("span.status", "" if is_named else "ok")
            if self._has_error(record) and self._meaning(word) == OK:
                word = "error"
        type_ = self._meaning(word) if word != "" else INFO
        if not type_:
            raise self._record_error(
                record,
                f"what does {self.column.get('type', 'status')} {word!r} mean? Say "
                f"--columns type.ok={word} if it took effect, type.fail={word} if it certainly did "
                f"not, or type.info={word}",
            )
        return type_

    def _value(self, record: Record, field: str) -> Any:
        cell = self._cell(record, field)
        if "values" in self.names.given:
            text = record.texts.get(self.column.get(field, ""), cell)
            return None if _is_empty(text) else str(text)
        try:
            return value_of(cell)
        except RecursionError:
            raise self._record_error(record, "nested too deeply") from None

    def _record_error(self, record: Record, message: str) -> HistoryError:
        return HistoryError(f"{record.place}: {message}", path=self.table.source, line=record.line)

    def _processes(self, records: Sequence[Record]) -> list[int]:
        if "process" not in self.column:
            self.notes.append("no column is the `process`: each operation has its own")
            return list(range(len(records)))
        for record in records:
            if not self._has(record, "process"):
                raise self._record_error(record, f"{self.column['process']} is empty")
        names = [str(self._cell(record, "process")) for record in records]
        if all(re.fullmatch(r"0|[1-9][0-9]{0,17}", name) for name in names):
            return list(map(int, names))
        numbers = {name: i for i, name in enumerate(dict.fromkeys(names))}
        self.notes.append(f"process {few((f'{i} is {name}' for name, i in numbers.items()), 10)}")
        return [numbers[name] for name in names]

    def _times(self, records: Sequence[Record], fields: Sequence[str]) -> list[list[Any]]:
        """These times of each row in ns; dates count from the first one. Only an end may lack."""
        if fields[0] not in self.column:
            return [[None] for _ in records]
        unit = self._unit(records, fields)
        times = [[self._time(record, field, unit[field]) for field in fields] for record in records]
        cells = (str(self._cell(record, field)) for record in records for field in fields)
        if len({bool(_ZONE.search(cell)) for cell in cells if ":" in cell}) > 1:
            self.notes.append("only some times have a zone: the others are taken to be in UTC")
        first = min(row[0] or 0 for row in times)
        zero = 0 if 0 <= first < _SINCE_1970 else first
        for record, row in zip(records, times, strict=True):
            row[:] = [None if time is None else time - zero for time in row]
            if max(filter(None, row), default=0) >= 2**62:
                raise self._record_error(
                    record,
                    "this time is centuries after the first one. If the unit is "
                    "wrong, give it with --columns unit=ns",
                )
        return times

    def _unit(self, records: Sequence[Record], fields: Sequence[str]) -> dict[str, int]:
        """The ns in one unit of each field: as given, by its column's name, or by its size."""
        unit = self.names.given.get("unit") or ("ns" if self.table.of_spans else "")
        named = {field: _UNIT.search(_snake(self.column[field])) for field in fields}
        unit = unit or next((match[1] for match in named.values() if match), "")
        first = str(self._cell(records[0], fields[0]))
        if not unit and _NUMBER.fullmatch(first):
            dates = (u for u, ns in UNITS.items() if 10**18 <= Decimal(first) * ns < 10**19)
            cells = (str(self._cell(record, field)) for record in records for field in fields)
            unit = next(dates, "s" if any("." in c or "e-" in c.lower() for c in cells) else "ns")
            self.notes.append(f"times are taken to be in {unit} (change it with --columns unit=)")
        is_given = "unit" in self.names.given
        return {f: UNITS[m[1] if m and not is_given else unit or "ns"] for f, m in named.items()}

    def _time(self, record: Record, field: str, unit: int) -> int | None:
        cell = self._cell(record, field)
        if field == "end" and _is_null(cell):
            return None
        try:
            return nanoseconds(str(cell), unit)
        except (ValueError, OverflowError):
            what = f"{self.column[field]} is {cell!r}: expected a number or an ISO 8601 time"
            raise self._record_error(record, f"{what}") from None


def value_of(cell: Any) -> Any:
    """A cell as a value. A number is the same whether it comes as text, whole or with `.0`: else a
    store that is given 1 and answers "1" would be accused.

    >>> [value_of(cell) for cell in ("1", "1.0", '"1"', "007", "NULL", '["1", 2.5]')]
    [1, 1, 1, '007', None, [1, 2.5]]
    """
    if isinstance(cell, str) and not re.fullmatch(r"\d+[eE]\d+", cell):  # which may be a hex id
        if re.fullmatch(r"\{[\w,.-]*\}", cell):  # an array of PostgreSQL
            return value_of(re.findall(r"[^{},]+", cell))
        with suppress(*UNREADABLE):
            return value_of(msgspec.json.decode(cell))
        if cell[:1] in ("[", "("):  # as Python prints it
            with suppress(*UNREADABLE, *_NO_PYTHON), catch_warnings():
                simplefilter("ignore")
                return value_of(msgspec.json.decode(msgspec.json.encode(ast.literal_eval(cell))))
        return _WORDS.get(cell, cell)
    if isinstance(cell, list):
        return [value_of(item) for item in cell]
    if isinstance(cell, dict):
        return {name: value_of(item) for name, item in cell.items()}
    return int(cell) if isinstance(cell, float) and cell.is_integer() else cell


def nanoseconds(text: str, unit: int) -> int:
    """A number of units, or a date, in ns with all its digits. A date without a zone is in UTC.
    Raises ValueError.

    >>> nanoseconds("1790000000.000000001", 10**9), nanoseconds("1970-01-01 01:00:01.5+01:00", 1)
    (1790000000000000001, 1500000000)
    """
    if _NUMBER.fullmatch(text):
        return int(Decimal(text) * unit)
    fraction = _FRACTION.search(text)
    date = datetime.fromisoformat(_FRACTION.sub("", text).removesuffix(" UTC"))
    seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
    return seconds * 10**9 + (int(fraction[1][:9].ljust(9, "0")) if fraction else 0)


def _delimiter(line: str) -> str:
    return max(",;\t|", key=line.count)


def _snake(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[ ()-]+", "_", name).lower().strip("_")


def _plain_name(name: str) -> str:
    """A column's name in small letters and without its unit.

    >>> _plain_name("StartTime"), _plain_name("end (ms)")
    ('start_time', 'end')
    """
    return _UNIT.sub("", _snake(name))


def _is_empty(cell: Any) -> bool:
    return cell is None or cell == ""


def _is_null(cell: Any) -> bool:
    return _WORDS.get(str(cell), cell) is None


def _yes_or_no(cell: Any) -> Any:
    """True or False where a cell says so, also as databases write it; else the cell."""
    return _YES.get(str(cell).lower(), cell)
