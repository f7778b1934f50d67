"""Numbers: those that count, and those that are given out once."""

from __future__ import annotations

from math import inf, isfinite, isinf
from typing import Any

from weaklink.checker.models.base import (
    OBSERVER,
    UNKNOWN,
    UPDATE,
    Model,
    format_elements,
    strict_key,
)


class CounterModel(Model):
    """A number.

    - `increment` (or `add`) by an amount, answered the new number, or null where it is not told;
    - `read` (or `get`), answered the number, or null for 0.

    0 at first. Whole numbers are exact, of any size; others are floating point, in which what is
    too large is infinite. An amount is finite, and nothing is NaN. 1 and 1.0 are the same answer:
    JavaScript and spreadsheets cannot tell them apart.
    """

    name = state_noun = "counter"
    operations = frozenset({"read", "increment"})
    aliases = {"get": "read", "add": "increment"}
    increment_ops = frozenset({"increment", "add"})

    def initial(self) -> Any:
        """Zero."""
        return 0

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Amounts and answers must be numbers."""
        if f == "increment" and not _is_finite(value):
            return f"an increment takes a number, not {value!r}"
        if result is UNKNOWN or result is None or _is_number(result):
            return None
        return f"{f} is answered a number, not {result!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The number after a read or an increment."""
        if f == "increment":
            next_state = add_numbers(state, value)
            if result is UNKNOWN or result is None:
                return next_state
            return result if is_same_number(result, next_state) else None
        observed = 0 if result is None else result
        return state if result is UNKNOWN or is_same_number(observed, state) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Reads observe; an increment needs the state, also by 0.0, which may round it."""
        is_update = f == "increment" and (value != 0 or type(value) is float)
        return UPDATE if is_update else OBSERVER

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """An increment whose answer is known leads to that number."""
        return None if f != "increment" or result is UNKNOWN else result


class UniqueIdsModel(Model):
    """Something that gives out ids, none of them twice.

    - `generate`, answered an id.
    """

    name = "unique-ids"
    state_noun = "ids"
    operations = frozenset({"generate"})

    def initial(self) -> Any:
        """None is given out."""
        return frozenset()

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """An answer must be an id: neither null nor NaN, which does not even equal itself."""
        if result is UNKNOWN or (result is not None and result == result):
            return None
        return f"a {f} is answered an id, not {result!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Give out an id; which one is unknown where there was no answer."""
        if result is UNKNOWN:
            return state
        return None if strict_key(result) in state else state | {strict_key(result)}

    def kind(self, f: str, value: Any, result: Any) -> int:
        """An id that nobody was told changes nothing."""
        return OBSERVER if result is UNKNOWN else UPDATE

    def format_state(self, state: Any) -> str:
        """The ids that are given out."""
        return f"given out: {format_elements(state)}" if state else "all free"


def is_same_number(a: Any, b: Any) -> bool:
    """Whether both are numbers, and equal: 1 is 1.0, but not true."""
    return _is_number(a) and _is_number(b) and bool(a == b)


def add_numbers(number: Any, amount: Any) -> Any:
    """What adding an amount to a number gives; None where one of them is no number.

    >>> add_numbers(1.5, -(10**400)), add_numbers(1, 1.5), add_numbers("1", 1)
    (-inf, 2.5, None)
    """
    if not (_is_number(number) and _is_number(amount)):
        return None
    try:
        return number + amount
    except OverflowError:  # one is whole, and too large for the other's floating point
        integer, other = (number, amount) if isinstance(number, int) else (amount, number)
        return other if isinf(other) else inf if integer > 0 else -inf


def _is_number(value: Any) -> bool:
    return isinstance(value, (int, float)) and type(value) is not bool and value == value


def _is_finite(value: Any) -> bool:
    return _is_number(value) and (isinstance(value, int) or isfinite(value))
