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

from weaklink.harness.history.op import FAIL, INFO, TYPES, Op

NULL = -(1 << 62)
ABSENT = NULL - 1  # nothing at all: a key that is not there, or the second code of what is no pair
MOST = 1 << 60  # whole numbers from here on, or as far below 0, are objects

_TYPE = {name: place for place, name in enumerate(TYPES)}
_NOBODYS = Op(-1, 0, 0, INFO, "")  # stands for a line that is no client's

Identify = Callable[[Any], tuple[Hashable, Any]]  # an object's identity, and the form to keep it in


class Lines(NamedTuple):
    """Lists or arrays with a place for each line.

    `type` is a place in TYPES, and lines that are no client's count as `info`. `f` and `error` are
    places in those of CodedLines. `process` and `key` are codes, `a` and `b` the codes of the
    value, `seen_a` and `seen_b` of what was observed. `partner` is as in a History.
    """

    type: Any
    f: Any
    error: Any
    process: Any
    key: Any
    a: Any
    b: Any
    seen_a: Any
    seen_b: Any
    partner: Any


TYPECODES = "biiqqqqqqq"  # of Lines, as `array` and NumPy have them: int8, int32 and int64


class CodedLines(Struct, frozen=True):
    """Lines, and what their numbers stand for. `errors` are the codes of errors: the first is None,
    and "" stands for any that is no text."""

    lines: Lines
    fs: Sequence[str]
    errors: Sequence[str | None]
    objects: Sequence[Any] = ()


class Codes:
    """Gives values their codes, and keeps the `objects` among them. Texts need no `identify`:
    without one, any other object raises ValueError.

    >>> codes = Codes()
    >>> codes.one(7), decoded(*codes.two(["x", None]), codes.objects)
    (7, ('x', None))
    """

    def __init__(self, identify: Identify | None = None) -> None:
        self.objects: list[Any] = []
        self._identify = identify
        self._known: dict[Hashable, int] = {}

    def one(self, value: Any) -> int:
        """The code of a value that is not taken apart."""
        if type(value) is int and -MOST < value < MOST:
            return value
        if value is None:
            return NULL
        identity = value
        if type(value) is not str:
            if self._identify is None:
                raise ValueError("not a whole number, a text or null")
            identity, value = self._identify(value)
        code = self._known.get(identity)
        if code is None:
            code = self._known[identity] = coded(len(self.objects))
            self.objects.append(value)
        return code

    def two(self, value: Any) -> tuple[int, int]:
        """Both codes of a value."""
        if type(value) in (list, tuple) and len(value) == 2:
            return self.one(value[0]), self.one(value[1])
        return self.one(value), ABSENT

    def columns(self, values: list[Any]) -> tuple[list[int], list[int]]:
        """The first codes of many values, and their second codes. The list is changed."""
        seconds = [ABSENT] * len(values)
        for i, value in enumerate(values):
            if value is None:
                values[i] = NULL
            elif type(value) is not int or not abs(value) < MOST:
                values[i], seconds[i] = self.two(value)
        return values, seconds


def coded(place: int) -> int:
    """The code of the object at this place."""
    return ABSENT - 1 - place


def decoded(a: int, b: int, objects: Sequence[Any]) -> Any:
    """The value that has these two codes. A pair is a tuple."""
    first = a if a > NULL else None if a == NULL else objects[ABSENT - 1 - a]
    return first if b == ABSENT else (first, decoded(b, ABSENT, objects))


def code_lines(
    ops: Sequence[Op], partner: Sequence[int], identify: Identify | None = None
) -> CodedLines:
    """The lines of these ops. Raises ValueError as Codes does."""
    codes = Codes(identify)
    ops = [_NOBODYS if isinstance(op.process, str) else op for op in ops]
    fs = {f: place for place, f in enumerate(dict.fromkeys([op.f for op in ops]))}
    errors: dict[str | None, int] = {None: 0}
    error, seen_a, seen_b = [0] * len(ops), [ABSENT] * len(ops), [ABSENT] * len(ops)
    for i in [i for i, op in enumerate(ops) if op.type == FAIL]:
        name = ops[i].code
        error[i] = errors.setdefault(name if isinstance(name, str | None) else "", len(errors))
        if ops[i].observed is not UNSET:
            seen_a[i], seen_b[i] = codes.two(ops[i].observed)
    types, f = [_TYPE[op.type] for op in ops], [fs[op.f] for op in ops]
    process = codes.columns([op.process for op in ops])[0]
    key = [ABSENT if op.key is UNSET else codes.one(op.key) for op in ops]
    a, b = codes.columns([op.value for op in ops])
    lines = Lines(types, f, error, process, key, a, b, seen_a, seen_b, partner)
    return CodedLines(lines, tuple(fs), tuple(errors), codes.objects)


def packed(coded: CodedLines) -> CodedLines:
    """The same lines with arrays for lists: they take less room, and NumPy need not copy them."""
    return replace(coded, lines=Lines(*map(array, TYPECODES, coded.lines)))
