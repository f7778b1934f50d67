"""Values as whole numbers, and the lines of a history in that form. Nothing here needs NumPy.

A value has two *codes*. A list of two has the code of each member. Any other value has its own
code, and ABSENT. A whole number is its own code, and null is NULL. All other values are *objects*,
which are kept in a list: the code says where.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.history.op import FAIL, INFO, OP_TYPES, Op

NULL = -(1 << 62)
ABSENT = NULL - 1  # nothing at all: a key that is not there, or the second code of what is no pair
INLINE_INT_LIMIT = 1 << 60  # whole numbers from here on, or as far below 0, are objects

_TYPE_CODES = {name: index for index, name in enumerate(OP_TYPES)}
_NON_CLIENT_PLACEHOLDER = Op(-1, 0, 0, INFO, "")  # stands for a line that is no client's

# an object's identity, and the form to keep it in
IdentityFunction = Callable[[Any], tuple[Hashable, Any]]


class EventColumns(NamedTuple):
    """Lists or arrays with a place for each line.

    `type` is a place in TYPES, and lines that are no client's count as `info`. `f` and `error` are
    places in those of CodedLines. `process` and `key` are codes, `value_a` and `value_b` the codes of the
    value, `observed_a` and `observed_b` of what was observed. `partner` is as in a History.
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


COLUMN_TYPECODES = "biiqqqqqqq"  # of Lines, as `array` and NumPy have them: int8, int32 and int64


class EncodedEvents(Struct, frozen=True):
    """Lines, and what their numbers stand for. `errors` are the codes of errors: the first is None,
    and "" stands for any that is no text."""

    columns: EventColumns
    f_names: Sequence[str]
    errors: Sequence[str | None]
    objects: Sequence[Any] = ()


class ValueInterner:
    """Gives values their codes, and keeps the `objects` among them. Texts need no `identify`:
    without one, any other object raises ValueError.

    >>> codes = ValueInterner()
    >>> codes.encode_atom(7), decode_value(*codes.encode_pair(["x", None]), codes.objects)
    (7, ('x', None))
    """

    def __init__(self, identify: IdentityFunction | None = None) -> None:
        self.objects: list[Any] = []
        self._identify = identify
        self._codes: dict[Hashable, int] = {}

    def encode_atom(self, value: Any) -> int:
        """The code of a value that is not taken apart."""
        if type(value) is int and -INLINE_INT_LIMIT < value < INLINE_INT_LIMIT:
            return value
        if value is None:
            return NULL
        identity = value
        if type(value) is not str:
            if self._identify is None:
                raise ValueError("not a whole number, a text or null")
            identity, value = self._identify(value)
        code = self._codes.get(identity)
        if code is None:
            code = self._codes[identity] = object_code(len(self.objects))
            self.objects.append(value)
        return code

    def encode_pair(self, value: Any) -> tuple[int, int]:
        """Both codes of a value."""
        if type(value) in (list, tuple) and len(value) == 2:
            return self.encode_atom(value[0]), self.encode_atom(value[1])
        return self.encode_atom(value), ABSENT

    def encode_column(self, values: list[Any]) -> tuple[list[int], list[int]]:
        """The first codes of many values, and their second codes. The list is changed."""
        seconds = [ABSENT] * len(values)
        for i, value in enumerate(values):
            if value is None:
                values[i] = NULL
            elif type(value) is not int or not abs(value) < INLINE_INT_LIMIT:
                values[i], seconds[i] = self.encode_pair(value)
        return values, seconds


def object_code(index: int) -> int:
    """The code of the object at this place."""
    return ABSENT - 1 - index


def decode_value(a: int, b: int, objects: Sequence[Any]) -> Any:
    """The value that has these two codes. A pair is a tuple."""
    first = a if a > NULL else None if a == NULL else objects[ABSENT - 1 - a]
    return first if b == ABSENT else (first, decode_value(b, ABSENT, objects))


def encode_events(
    ops: Sequence[Op], partner: Sequence[int], identify: IdentityFunction | None = None
) -> EncodedEvents:
    """The lines of these ops. Raises ValueError as Codes does."""
    interner = ValueInterner(identify)
    ops = [_NON_CLIENT_PLACEHOLDER if isinstance(op.process, str) else op for op in ops]
    f_codes = {f: index for index, f in enumerate(dict.fromkeys([op.f for op in ops]))}
    errors: dict[str | None, int] = {None: 0}
    error, observed_a, observed_b = [0] * len(ops), [ABSENT] * len(ops), [ABSENT] * len(ops)
    for i in [i for i, op in enumerate(ops) if op.type == FAIL]:
        name = ops[i].code
        error[i] = errors.setdefault(name if isinstance(name, str | None) else "", len(errors))
        if ops[i].observed is not UNSET:
            observed_a[i], observed_b[i] = interner.encode_pair(ops[i].observed)
    types, f = [_TYPE_CODES[op.type] for op in ops], [f_codes[op.f] for op in ops]
    process = interner.encode_column([op.process for op in ops])[0]
    key = [ABSENT if op.key is UNSET else interner.encode_atom(op.key) for op in ops]
    value_a, value_b = interner.encode_column([op.value for op in ops])
    columns = EventColumns(
        types, f, error, process, key, value_a, value_b, observed_a, observed_b, partner
    )
    return EncodedEvents(columns, tuple(f_codes), tuple(errors), interner.objects)


def pack_columns(events: EncodedEvents) -> EncodedEvents:
    """The same lines with arrays for lists: they take less room, and NumPy need not copy them."""
    return replace(events, columns=EventColumns(*map(array, COLUMN_TYPECODES, events.columns)))
