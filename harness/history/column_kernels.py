"""The inner loops that convert events to integer columns and back. See harness/base/kernels.py.

An *event* is a tuple with the fields of `Op`, in order. Those after `key` may be omitted.
integer_encoding.py defines the codes of values, and columnar.py describes the columns.
"""

from __future__ import annotations

from array import array
from marshal import dumps
from typing import Any

from msgspec import UNSET

from weaklink.harness.history import integer_encoding
from weaklink.harness.history.op import FAIL, NEMESIS, OP_TYPES, WATCH, Op

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int8Array,
        Int32Array,
        Int64Array,
        int64,
        poll_signals,
    )
else:
    from weaklink.harness.base.c_types import Int8Array, Int32Array, Int64Array, int64, poll_signals

ABSENT = cython.declare(int64, integer_encoding.ABSENT)
NULL_CODE = cython.declare(int64, integer_encoding.NULL)
MIN_INLINE = cython.declare(object, 1 - integer_encoding.INLINE_INT_LIMIT)
MAX_INLINE = cython.declare(object, integer_encoding.INLINE_INT_LIMIT - 1)
MAX_TIME = cython.declare(object, (1 << 63) - 1)
UNSET_FIELD = cython.declare(object, UNSET)
TYPE_CODES = cython.declare(dict, {name: code for code, name in enumerate(OP_TYPES)})
TYPE_FAIL = cython.declare(int64, OP_TYPES.index(FAIL))
INDEX_FIELD = cython.declare(int64, Op.__struct_fields__.index("index"))
TIME_FIELD = cython.declare(int64, Op.__struct_fields__.index("time"))
PROCESS_FIELD = cython.declare(int64, Op.__struct_fields__.index("process"))
TYPE_FIELD = cython.declare(int64, Op.__struct_fields__.index("type"))
F_FIELD = cython.declare(int64, Op.__struct_fields__.index("f"))
VALUE_FIELD = cython.declare(int64, Op.__struct_fields__.index("value"))
FIRST_OPTIONAL_FIELD = cython.declare(int64, Op.__struct_fields__.index("error"))
KEY_FIELD = cython.declare(int64, Op.__struct_fields__.index("key"))
OBSERVED_FIELD = cython.declare(int64, Op.__struct_fields__.index("observed"))
CHUNK_SIZE = cython.declare(int64, 1024)
# Longer collections rarely repeat, so they are stored without a search for an identical one.
MAX_SHARED_LENGTH = cython.declare(int64, 64)


class UnsupportedEventError(Exception):
    """An event is invalid, or lacks a field that the general loader may be able to infer."""


@cython.final
@cython.cclass
class ColumnBuffer:
    """A growing column of 64-bit integers."""

    size: int64
    _items: Any
    _chunk: Any  # The most recent items. An array cannot grow while a view of it exists.
    _view: Int64Array
    _used: int64

    def __init__(self) -> None:
        self._items = array("q")
        self._chunk = array("q", [0]) * CHUNK_SIZE
        self._view = memoryview(self._chunk)
        self.size = self._used = 0

    @cython.cfunc
    def push(self, item: int64) -> None:
        if self._used == CHUNK_SIZE:
            self._items.extend(self._chunk)
            self._used = 0
        self._view[self._used] = item
        self._used += 1
        self.size += 1

    @cython.cfunc
    def push_at(self, row: int64, item: int64) -> None:
        """Append ABSENT up to `row`, and then `item`."""
        while self.size < row:
            self.push(ABSENT)
        self.push(item)

    def finish(self, min_size: int64 = 0) -> Any:
        """Return the items as an `array`, padded with ABSENT to `min_size`."""
        while self.size < min_size:
            self.push(ABSENT)
        self._items.extend(self._chunk[: self._used])
        return self._items


@cython.final
@cython.cclass
class ObjectTable:
    """Assigns codes to values without losing their types or the order of their members.

    Equal strings have the same code. Other objects with the same code are identical, but equal ones
    may have different codes.
    """

    objects: list[Any]
    _codes: dict[Any, Any]

    def __init__(self) -> None:
        self.objects = []
        self._codes = {}

    @cython.cfunc
    def encode(self, value: Any) -> int64:
        if value is None:
            return NULL_CODE
        if type(value) is int and MIN_INLINE <= value <= MAX_INLINE:  # type: ignore[operator]
            return value
        identity: Any = value
        if type(value) is not str:
            if isinstance(value, (list, dict, frozenset)) and len(value) > MAX_SHARED_LENGTH:
                return self._store(value)
            try:
                identity = dumps(value, 2)  # Later versions of marshal depend on reference counts.
            except ValueError:  # It contains a frozen map or a `value_key`.
                return self._store(value)
        code: Any = self._codes.get(identity)
        if code is None:
            code = self._store(value)
            self._codes[identity] = code
        return code  # type: ignore[no-any-return]

    @cython.cfunc
    def _store(self, value: Any) -> int64:
        self.objects.append(value)
        return ABSENT - len(self.objects)


@cython.final
@cython.cclass
class MicroOpEncoder:
    """Collects the fields of `MicroOpColumns`."""

    line: ColumnBuffer
    _f: ColumnBuffer
    _key: ColumnBuffer
    _value: ColumnBuffer
    _size: ColumnBuffer
    _elements: ColumnBuffer
    _f_codes: dict[Any, Any]

    def __init__(self) -> None:
        self.line = ColumnBuffer()
        self._f = ColumnBuffer()
        self._key = ColumnBuffer()
        self._value = ColumnBuffer()
        self._size = ColumnBuffer()
        self._elements = ColumnBuffer()
        self._f_codes = {}

    @cython.cfunc
    def add(self, row: int64, txn: list[Any], table: ObjectTable) -> None:
        for f, key, value in txn:
            self.line.push(row)
            self._f.push(self._f_codes.setdefault(f, len(self._f_codes)))
            self._key.push(table.encode(key))
            # A list in a register is a single value.
            if type(value) is list and f == "r" and "w" not in self._f_codes:
                self._value.push(self._elements.size)
                self._size.push(len(value))
                for element in value:
                    self._elements.push(table.encode(element))
            else:
                self._value.push(table.encode(value))
                self._size.push(-1)

    def finish(self) -> dict[str, Any]:
        return {
            "line": self.line.finish(),
            "f": self._f.finish(),
            "key": self._key.finish(),
            "value": self._value.finish(),
            "size": self._size.finish(),
            "elements": self._elements.finish(),
            "f_names": tuple(self._f_codes),
        }


@cython.final
@cython.cclass
class EventEncoder:
    """Collects the fields of `HistoryColumns` that need no comparison between events.

    With `split_key`, the value of an event without a key must be `[key, value]`.

    Attributes:
        is_numbered: Whether the index of each event is its position.
        non_client_events: The events of the nemesis and the observations, by position.
    """

    is_numbered = cython.declare(bool, visibility="readonly")
    non_client_events = cython.declare(dict, visibility="readonly")

    _split_key: bool
    _time: ColumnBuffer
    _process: ColumnBuffer
    _type: ColumnBuffer
    _f: ColumnBuffer
    _key: ColumnBuffer
    _value_a: ColumnBuffer
    _value_b: ColumnBuffer
    _observed_a: ColumnBuffer
    _observed_b: ColumnBuffer
    _extras: dict[Any, Any]  # A ColumnBuffer for each position of a field in an event.
    _f_codes: dict[Any, Any]
    _values: ObjectTable
    _extra_values: ObjectTable
    _micro_ops: MicroOpEncoder

    def __init__(self, split_key: bool) -> None:
        self._split_key = split_key
        self.is_numbered = True
        self._time = ColumnBuffer()
        self._process = ColumnBuffer()
        self._type = ColumnBuffer()
        self._f = ColumnBuffer()
        self._key = ColumnBuffer()
        self._value_a = ColumnBuffer()
        self._value_b = ColumnBuffer()
        self._observed_a = ColumnBuffer()
        self._observed_b = ColumnBuffer()
        self._extras = {}
        self._f_codes = {}
        self.non_client_events = {}
        self._values = ObjectTable()
        self._extra_values = ObjectTable()
        self._micro_ops = MicroOpEncoder()

    def add_events(self, events: Any) -> None:
        """Append events, whose times are integers or None. Raises UnsupportedEventError."""
        event: tuple[Any, ...]
        for event in events:
            row: int64 = self._time.size
            time = event[TIME_FIELD]
            process = event[PROCESS_FIELD]
            type_code = TYPE_CODES.get(event[TYPE_FIELD])
            if type_code is None or (time is not None and time > MAX_TIME):
                raise UnsupportedEventError
            if self.is_numbered and event[INDEX_FIELD] != row:
                self.is_numbered = False
            self._time.push(-1 if time is None or time < 0 else time)
            self._type.push(type_code)
            if type(process) is int and 0 <= process <= MAX_INLINE:  # type: ignore[operator]
                self._process.push(process)
                self._add_operation(row, event)
                self._add_extras(row, event, type_code)
            elif process in (NEMESIS, WATCH) and event[F_FIELD] is not None:
                self.non_client_events[row] = event
                self._process.push(-1)
                self._f.push(0)
                self._value_a.push(NULL_CODE)
            else:
                raise UnsupportedEventError

    @cython.cfunc
    def _add_operation(self, row: int64, event: tuple[Any, ...]) -> None:
        f = event[F_FIELD]
        value = event[VALUE_FIELD]
        key = event[KEY_FIELD]
        if f is None:
            if not value or not _is_txn(value):
                raise UnsupportedEventError
            f = "txn"
        self._f.push(self._f_codes.setdefault(f, len(self._f_codes)))
        if self._split_key and key is UNSET_FIELD:
            if type(value) is not list or len(value) != 2:
                raise UnsupportedEventError
            key, value = value
        if key is not UNSET_FIELD:
            self._key.push_at(row, self._values.encode(key))
        if f == "txn" and _is_txn(value):
            self._value_a.push(ABSENT)
            self._value_b.push_at(row, self._micro_ops.line.size)
            self._micro_ops.add(row, value, self._values)
        else:
            self._add_pair(row, value, self._value_a, self._value_b)

    @cython.cfunc
    def _add_extras(self, row: int64, event: tuple[Any, ...], type_code: int64) -> None:
        field: int64
        for field in range(FIRST_OPTIONAL_FIELD, len(event)):
            if event[field] is UNSET_FIELD or field == KEY_FIELD:
                continue
            if field not in self._extras:
                self._extras[field] = ColumnBuffer()
            column: ColumnBuffer = self._extras[field]
            column.push_at(row, self._extra_values.encode(event[field]))
            if field == OBSERVED_FIELD and type_code == TYPE_FAIL:
                self._add_pair(row, event[field], self._observed_a, self._observed_b)

    @cython.cfunc
    def _add_pair(self, row: int64, value: Any, first: ColumnBuffer, second: ColumnBuffer) -> None:
        if type(value) is list and len(value) == 2:
            first.push_at(row, self._values.encode(value[0]))
            second.push_at(row, self._values.encode(value[1]))
        else:
            first.push_at(row, self._values.encode(value))

    def finish(self) -> dict[str, Any]:
        """Return the fields by name. Each column is an `array`, and a missing time is -1."""
        size = self._time.size
        names = Op.__struct_fields__
        return {
            "time": self._time.finish(),
            "process": self._process.finish(),
            "type": self._type.finish(),
            "f": self._f.finish(),
            "key": self._key.finish(size),
            "value_a": self._value_a.finish(),
            "value_b": self._value_b.finish(size),
            "observed_a": self._observed_a.finish(size),
            "observed_b": self._observed_b.finish(size),
            "f_names": tuple(self._f_codes),
            "objects": self._values.objects,
            "extras": {names[i]: column.finish(size) for i, column in self._extras.items()},
            "extra_objects": self._extra_values.objects,
            "micro_ops": self._micro_ops.finish(),
        }


@cython.cfunc
def _is_txn(value: Any) -> bool:
    if type(value) is not list:
        return False
    for part in value:  # A generator expression would be several times slower.
        if type(part) is not list or len(part) != 3 or type(part[0]) is not str:
            return False
    return True


@cython.cfunc
def _decode(code: int64, objects: list[Any]) -> Any:
    if code > NULL_CODE:
        return code
    if code == NULL_CODE:
        return None
    return UNSET_FIELD if code == ABSENT else objects[ABSENT - 1 - code]


@cython.final
@cython.cclass
class MicroOpDecoder:
    """Reconstructs transactions from a `MicroOpColumns`."""

    _line: Int64Array
    _f: Int64Array
    _key: Int64Array
    _value: Int64Array
    _size: Int64Array
    _elements: Int64Array
    _f_names: Any

    def __init__(self, columns: Any) -> None:
        self._line = memoryview(columns.line)
        self._f = memoryview(columns.f)
        self._key = memoryview(columns.key)
        self._value = memoryview(columns.value)
        self._size = memoryview(columns.size)
        self._elements = memoryview(columns.elements)
        self._f_names = columns.f_names

    @cython.cfunc
    def decode(self, row: int64, i: int64, objects: list[Any]) -> Any:
        """Return the transaction of the event `row`, which starts at micro-operation `i`."""
        txn = []
        value: Any
        j: int64
        while i < len(self._line) and self._line[i] == row:
            if self._size[i] < 0:
                value = _decode(self._value[i], objects)
            else:
                value = [None] * self._size[i]
                for j in range(self._size[i]):
                    value[j] = _decode(self._elements[self._value[i] + j], objects)
            txn.append([self._f_names[self._f[i]], _decode(self._key[i], objects), value])
            i += 1
        return txn


def decode_ops(columns: Any, start: int64, stop: int64) -> list[Any]:
    """Reconstruct the ops from `start` to `stop - 1` of a `HistoryColumns`."""
    time: Int64Array = memoryview(columns.time)
    process: Int64Array = memoryview(columns.process)
    types: Int8Array = memoryview(columns.type)
    f: Int32Array = memoryview(columns.f)
    key: Int64Array = memoryview(columns.key)
    value_a: Int64Array = memoryview(columns.value_a)
    value_b: Int64Array = memoryview(columns.value_b)
    micro_ops: MicroOpDecoder = MicroOpDecoder(columns.micro_ops)
    names = Op.__struct_fields__
    f_names = columns.f_names
    objects = columns.objects
    extras = [(names.index(name), memoryview(column)) for name, column in columns.extras.items()]
    fields: list[Any] = [UNSET_FIELD] * len(names)
    ops = []
    for row in range(start, stop):
        if process[row] < 0:
            ops.append(columns.non_client_ops[row])
            continue
        fields[INDEX_FIELD] = row
        fields[TIME_FIELD] = time[row]
        fields[PROCESS_FIELD] = process[row]
        fields[TYPE_FIELD] = OP_TYPES[types[row]]
        fields[F_FIELD] = f_names[f[row]]
        if value_a[row] == ABSENT:
            fields[VALUE_FIELD] = micro_ops.decode(row, value_b[row], objects)
        elif value_b[row] == ABSENT:
            fields[VALUE_FIELD] = _decode(value_a[row], objects)
        else:
            fields[VALUE_FIELD] = [_decode(value_a[row], objects), _decode(value_b[row], objects)]
        fields[KEY_FIELD] = _decode(key[row], objects)
        for field, column in extras:
            fields[field] = _decode(column[row], columns.extra_objects)
        ops.append(Op(*fields))
        poll_signals(row)
    return ops
