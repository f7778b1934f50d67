"""Encode values and history events as integers. Importing this module does not load NumPy.

A value is encoded as two *codes*. A two-element list has the code of each element. Any other value
has its code followed by ABSENT. An integer is its own code, and null is NULL. All other values are
*objects*, which are stored in a list; their code encodes the index.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.history.op import FAIL, INFO, OP_TYPES, Op

NULL = -(1 << 62)
ABSENT = NULL - 1  # A missing key, or the second code of a value that is not a pair.
INLINE_INT_LIMIT = 1 << 60  # Integers of this magnitude or more are stored as objects.

_TYPE_CODES = {name: index for index, name in enumerate(OP_TYPES)}
_NON_CLIENT_PLACEHOLDER = Op(-1, 0, 0, INFO, "")  # Replaces each non-client event.

# Returns a hashable identity for an object, and the form in which to store it.
IdentityFunction = Callable[[Any], tuple[Hashable, Any]]


class EventColumns(NamedTuple):
    """Lists or arrays with one entry per event.

    Attributes:
        type: An index into `OP_TYPES`. Non-client events count as info.
        f: An index into `EncodedEvents.f_names`.
        error: An index into `EncodedEvents.errors`.
        process: The code of the process.
        key: The code of the key.
        value_a: The first code of the value.
        value_b: The second code of the value.
        observed_a: The first code of `Op.observed`.
        observed_b: The second code of `Op.observed`.
        partner: The index of the matching invocation or completion, or -1.
    """

    type: Any
    f: Any
    error: Any
    process: Any
    key: Any
    value_a: Any
    value_b: Any
    observed_a: Any
    observed_b: Any
    partner: Any


COLUMN_TYPECODES = "biiqqqqqqq"  # For `EventColumns`: b is int8, i is int32 and q is int64.


class EncodedEvents(Struct, frozen=True):
    """Encoded events, with the tables needed to decode them.

    Attributes:
        columns: The events.
        f_names: The function names.
        errors: The error codes. The first is None, and "" represents any code that is not a string.
        objects: The values that are neither small integers nor null.
    """

    columns: EventColumns
    f_names: Sequence[str]
    errors: Sequence[str | None]
    objects: Sequence[Any] = ()


class ValueInterner:
    """Assigns codes to values, and stores those that need a table entry in `objects`.

    Without `identify`, encoding an object other than a string raises ValueError.

    `identify` maps an object to a hashable key, so that equal objects get the same code. Without
    it, only integers, strings and None can be encoded.

    >>> codes = ValueInterner()
    >>> codes.encode_atom(7), decode_value(*codes.encode_pair(["x", None]), codes.objects)
    (7, ('x', None))
    """

    def __init__(self, identify: IdentityFunction | None = None) -> None:
        self.objects: list[Any] = []
        self._identify = identify
        self._codes: dict[Hashable, int] = {}

    def encode_atom(self, value: Any) -> int:
        """Encode a value as one integer: itself if it is a small int, else a reserved code.

        Null has the code NULL. Any other value is stored in `objects`, and its code refers to it.
        """
        if type(value) is int and -INLINE_INT_LIMIT < value < INLINE_INT_LIMIT:
            return value
        if value is None:
            return NULL
        identity = value
        if type(value) is not str:
            if self._identify is None:
                raise ValueError("not an integer, a string or null")
            identity, value = self._identify(value)
        code = self._codes.get(identity)
        if code is None:
            code = self._codes[identity] = object_code(len(self.objects))
            self.objects.append(value)
        return code

    def encode_pair(self, value: Any) -> tuple[int, int]:
        """Encode a value as two integers.

        A two-element list or tuple becomes the integer codes of its two elements. Any other value
        becomes its own code, followed by the marker ABSENT.
        """
        if type(value) in (list, tuple) and len(value) == 2:
            return self.encode_atom(value[0]), self.encode_atom(value[1])
        return self.encode_atom(value), ABSENT

    def encode_column(self, values: list[Any]) -> tuple[list[int], list[int]]:
        """Encode each of `values` as two integers, and return the integers in two lists.

        A pair has one element in each list. Any other value is in the first list, and the second
        list then has the marker ABSENT. The list `values` is overwritten, and is returned as the
        first list.
        """
        seconds = [ABSENT] * len(values)
        for i, value in enumerate(values):
            if value is None:
                values[i] = NULL
            elif type(value) is not int or not abs(value) < INLINE_INT_LIMIT:
                values[i], seconds[i] = self.encode_pair(value)
        return values, seconds


def object_code(index: int) -> int:
    """Return the negative integer that stands for entry `index` of the interned values."""
    return ABSENT - 1 - index


def decode_value(a: int, b: int, objects: Sequence[Any]) -> Any:
    """Decode a value from the two integers that `ValueInterner.encode_pair` returned.

    `objects` is the interner's table of non-integer values. A pair is returned as a tuple.
    """
    first: Any = a
    if a <= NULL:
        first = None if a == NULL else objects[ABSENT - 1 - a]
    return first if b == ABSENT else (first, decode_value(b, ABSENT, objects))


def encode_events(
    ops: Sequence[Op], partner: Sequence[int], identify: IdentityFunction | None = None
) -> EncodedEvents:
    """Encode ops as parallel lists of integers, the input of the linearizability checker.

    `partner` has the index of each event's matching invocation or completion. `identify` maps an
    object to a hashable key, so that equal objects get the same code.

    Raises:
        ValueError: If `identify` is None and a value is not an integer, a string, null or a pair of
            those.
    """
    interner = ValueInterner(identify)
    ops = [_NON_CLIENT_PLACEHOLDER if isinstance(op.process, str) else op for op in ops]
    f_codes = {f: index for index, f in enumerate(dict.fromkeys([op.f for op in ops]))}
    errors: dict[str | None, int] = {None: 0}
    error = [0] * len(ops)
    observed_a = [ABSENT] * len(ops)
    observed_b = [ABSENT] * len(ops)
    for i in [i for i, op in enumerate(ops) if op.type == FAIL]:
        name = ops[i].code
        error[i] = errors.setdefault(name if isinstance(name, str | None) else "", len(errors))
        if ops[i].observed is not UNSET:
            observed_a[i], observed_b[i] = interner.encode_pair(ops[i].observed)
    types = [_TYPE_CODES[op.type] for op in ops]
    f = [f_codes[op.f] for op in ops]
    process = interner.encode_column([op.process for op in ops])[0]
    key = [ABSENT if op.key is UNSET else interner.encode_atom(op.key) for op in ops]
    value_a, value_b = interner.encode_column([op.value for op in ops])
    columns = EventColumns(
        types, f, error, process, key, value_a, value_b, observed_a, observed_b, partner
    )
    return EncodedEvents(columns, tuple(f_codes), tuple(errors), interner.objects)


def merge_equal_objects(events: EncodedEvents, identify: IdentityFunction) -> EncodedEvents:
    """Return the events of a reader as `encode_events` would have encoded them with `identify`."""
    if {str}.issuperset(map(type, events.objects)):
        return events
    import numpy as np

    interner = ValueInterner(identify)
    new_codes = np.fromiter(map(interner.encode_atom, events.objects), np.int64)
    columns = {
        name: replace_object_codes(getattr(events.columns, name), new_codes)
        for name in ("key", "value_a", "value_b", "observed_a", "observed_b")
    }
    return replace(events, columns=events.columns._replace(**columns), objects=interner.objects)


def replace_object_codes(column: Any, new_codes: Any) -> Any:
    """Return a NumPy array of codes with `new_codes[i]` in place of the code of object `i`."""
    is_object = column < ABSENT
    if is_object.any():
        column = column.copy()
        column[is_object] = new_codes[ABSENT - 1 - column[is_object]]
    return column


def pack_columns(events: EncodedEvents) -> EncodedEvents:
    """Convert the event columns from lists to compact `array`s that NumPy need not copy."""
    return replace(events, columns=EventColumns(*map(array, COLUMN_TYPECODES, events.columns)))
