"""Equality and formatting of the values that operations send and queries return."""

from __future__ import annotations

import json
import re
from collections.abc import Hashable, Sequence
from decimal import Decimal
from typing import Any

from weaklink.harness.base.text import join_truncated
from weaklink.harness.base.value_types import is_number

MAX_LISTED_VALUES = 5
# An exponent needs a sign, so that a hexadecimal id such as 68312e65 is not a numeral.
_NUMERAL = re.compile(r"[+-]?(\d{1,200}(\.\d*)?|\.\d+)([eE][+-]\d{1,2})?", re.ASCII)
_BOOLEANS = {"true": True, "false": False}


def is_empty(value: Any) -> bool:
    """Return whether a value is null, or a string, list or object without elements."""
    return value is None or (isinstance(value, (str, list, dict)) and not value)


def is_only_nulls(value: Any) -> bool:
    """Return whether a value is null, or nested lists and objects that hold nothing else."""
    if isinstance(value, dict):
        return bool(value) and all(item != [] and is_only_nulls(item) for item in value.values())
    return all(map(is_only_nulls, value)) if isinstance(value, list) else value is None


def parse_numeral(text: str) -> int | float | None:
    """Return the number that a decimal numeral denotes, or None for any other text.

    >>> parse_numeral("100.00"), parse_numeral("1.50"), parse_numeral("68312e65")
    (100, 1.5, None)
    """
    if not _NUMERAL.fullmatch(text.strip()):
        return None
    number = Decimal(text)
    return int(number) if number == int(number) else float(number)


def equality_key(value: Any) -> Hashable:
    """Return a key that two values share if and only if they are equal.

    >>> equality_key(5.0) == equality_key("5"), equality_key(1.5) == equality_key("1.50")
    (True, False)
    """
    if value is None or isinstance(value, (str, bool)):
        return value
    if isinstance(value, float) and not value.is_integer():
        return format(Decimal(repr(value)), "f")
    if is_number(value):
        return str(int(value))
    if isinstance(value, dict):
        return frozenset((str(name), equality_key(item)) for name, item in value.items())
    return tuple(map(equality_key, value)) if isinstance(value, (list, tuple)) else str(value)


def are_equal(left: Any, right: Any) -> bool:
    """Return whether two values are equal after normalization by `equality_key`.

    For example, the number 5.0 equals the string "5".
    """
    return equality_key(left) == equality_key(right)


def parse_like(value: Any, example: Any) -> Any:
    """Convert the strings in `value` to the types that `example` has in their places.

    Only numbers and booleans are converted. Lists and dictionaries are processed element by
    element. A string that cannot be converted is left unchanged.

    >>> parse_like(["1.50", "1.50", "true"], [0, "a", False])
    [1.5, '1.50', True]
    """
    if isinstance(value, str) and isinstance(example, bool):
        return _BOOLEANS.get(value, value)
    if isinstance(value, str) and is_number(example):
        number = parse_numeral(value)
        return value if number is None else number
    if isinstance(value, list) and isinstance(example, list):
        return [*map(parse_like, value, example), *value[len(example) :]]
    if isinstance(value, dict) and isinstance(example, dict):
        return {name: parse_like(item, example.get(name)) for name, item in value.items()}
    return value


def unwrap_single(value: Any) -> Any:
    """Strip enclosing one-element lists, so that `[[5]]` becomes 5."""
    while isinstance(value, list) and len(value) == 1:
        value = value[0]
    return value


def format_query_value(value: Any) -> str:
    """Format a value for a message.

    >>> format_query_value(None), format_query_value("a"), format_query_value({"a": 1})
    ('nothing', 'a', '{"a": 1}')
    """
    if value is None:
        return "nothing"
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)


def format_sample(values: Sequence[Any]) -> str:
    """Format the first few values or rows as a comma-separated list.

    >>> format_sample([[5, 2], [6, 2]]), format_sample([7])
    ('(5, 2), (6, 2)', '7')
    """
    formatted = [
        f"({', '.join(map(format_query_value, value))})"
        if isinstance(value, list)
        else format_query_value(value)
        for value in map(unwrap_single, values)
    ]
    return join_truncated(formatted, MAX_LISTED_VALUES)
