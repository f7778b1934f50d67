"""Models of counters and unique ID generators."""

from __future__ import annotations

from math import inf, isfinite, isinf
from typing import Any

from weaklink.checker.models.base import OBSERVER, UNKNOWN, UPDATE, Model, format_elements
from weaklink.harness.base.value_types import is_number
from weaklink.harness.history.values import value_key


class CounterModel(Model):
    """A counter, initially 0.

    - `increment` (or `add`) adds a finite amount, and returns the new total or null.
    - `read` (or `get`) returns the total. Null stands for 0.

    Integers are exact at any size. Other numbers are floats, which overflow to infinity. NaN is not
    allowed. The results 1 and 1.0 are equal, because JavaScript and spreadsheets cannot distinguish
    them.
    """

    name = state_noun = "counter"
    operations = frozenset({"read", "increment"})
    aliases = {"get": "read", "add": "increment"}
    increment_ops = frozenset({"increment", "add"})

    def initial(self) -> Any:
        """Return the initial total, 0."""
        return 0

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Require amounts and results to be numbers."""
        if f == "increment" and not _is_finite(value):
            return f"an increment must be a number, not {value!r}"
        if result is UNKNOWN or result is None or _is_non_nan_number(result):
            return None
        return f"{f} must return a number, not {result!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the total after a read or increment, or None if the operation is illegal."""
        if f == "increment":
            next_state = add_numbers(state, value)
            if result is UNKNOWN or result is None:
                return next_state
            return result if is_same_number(result, next_state) else None
        observed = 0 if result is None else result
        return state if result is UNKNOWN or is_same_number(observed, state) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an increment as UPDATE, and a read or an increment by 0 as OBSERVER.

        An increment by 0.0 is an UPDATE, because it may round the total.
        """
        is_update = f == "increment" and (value != 0 or type(value) is float)
        return UPDATE if is_update else OBSERVER

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the counter's total after an operation, if the operation reveals it.

        Only an increment with a known result counts, because that result is the new total. For any
        other operation, return None.
        """
        return None if f != "increment" or result is UNKNOWN else result


class UniqueIdsModel(Model):
    """An ID generator, whose `generate` operation never returns the same ID twice."""

    name = "unique-ids"
    state_noun = "ids"
    operations = frozenset({"generate"})

    def initial(self) -> Any:
        """Return the empty set of issued IDs."""
        return frozenset()

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Reject null and NaN as IDs."""
        if result is UNKNOWN or (result is not None and result == result):
            return None
        return f"{f} must return an ID, not {result!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Add the returned ID to the issued IDs, or return None if it was already issued."""
        if result is UNKNOWN:
            return state
        return None if value_key(result) in state else state | {value_key(result)}

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an ID request as changing the state (UPDATE) or not (OBSERVER).

        The state is the set of issued IDs. A request whose returned ID is unknown leaves that set
        unchanged.
        """
        return OBSERVER if result is UNKNOWN else UPDATE

    def format_state(self, state: Any) -> str:
        """List the issued IDs."""
        return f"given out: {format_elements(state)}" if state else "all free"


def is_same_number(a: Any, b: Any) -> bool:
    """Return whether both values are numbers and are equal. 1 equals 1.0, but not True."""
    return _is_non_nan_number(a) and _is_non_nan_number(b) and bool(a == b)


def add_numbers(number: Any, amount: Any) -> Any:
    """Add two numbers, overflowing to infinity. Return None if either is not a number.

    >>> add_numbers(1.5, -(10**400)), add_numbers(1, 1.5), add_numbers("1", 1)
    (-inf, 2.5, None)
    """
    if not (_is_non_nan_number(number) and _is_non_nan_number(amount)):
        return None
    try:
        return number + amount
    except OverflowError:  # An integer is too large to convert to a float.
        integer, other = (number, amount) if isinstance(number, int) else (amount, number)
        if isinf(other):
            return other
        return inf if integer > 0 else -inf


def _is_non_nan_number(value: Any) -> bool:
    return is_number(value) and value == value


def _is_finite(value: Any) -> bool:
    return _is_non_nan_number(value) and (isinstance(value, int) or isfinite(value))
