"""The equality of the values and keys in a history, as docs/history-formats.md defines it.

Python's `==` does not fit that definition: it merges 1, 1.0 and True, and it distinguishes lists
from tuples and NaN from itself. Readers, models and checkers therefore compare by `value_key`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Hashable, Sequence
from math import nan
from typing import Any

from msgspec import Struct

SELF_KEYED_TYPES = frozenset([int, str, type(None)])  # Values of these types are their own keys.
_STRING_TYPE = frozenset([str])


class FrozenMap(tuple[Any, ...]):
    """A map stored as a sorted tuple of pairs. It is a different value than a list of pairs."""

    __slots__ = ()


class _TypedKey(Struct, frozen=True, gc=False):
    """The key of a value that `==` could confuse with a value of another type."""

    kind: type
    content: Any

    def __repr__(self) -> str:
        return repr(thaw(self))


_NAN_KEY = _TypedKey(float, None)


def value_key(value: Any) -> Hashable:
    """Return a hashable key that two values share if and only if they are equal.

    A key can stand in for its value: it is its own key, and it is formatted like the value.

    Args:
        value: A value from a history, which may be frozen, or the state of a model.

    >>> len({value_key(value) for value in (1, 1.0, True, "1", [1], {1}, [], {})})
    8
    >>> value_key({"a": [1], "b": 2}) == value_key({"b": 2, "a": (1,)})
    True
    """
    kind: Any = type(value)
    if kind is int or kind is str or value is None or kind is _TypedKey:
        return value  # type: ignore[no-any-return]
    if kind is tuple or kind is list or kind is frozenset or kind is set:
        keys = value if SELF_KEYED_TYPES.issuperset(map(type, value)) else map(value_key, value)
        return tuple(keys) if kind is tuple or kind is list else frozenset(keys)
    if kind is FrozenMap or isinstance(value, dict):
        return _map_key(value if kind is FrozenMap else freeze(value))
    if isinstance(value, float):
        return _TypedKey(float, value or 0.0) if value == value else _NAN_KEY  # -0.0 is 0.0.
    content = tuple(map(value_key, value)) if isinstance(value, tuple) else value
    return value if isinstance(value, str) else _TypedKey(kind, content)


def _map_key(pairs: FrozenMap) -> _TypedKey:
    for name, item in pairs:
        if not isinstance(name, str) or not (type(item) is int or isinstance(item, str)):
            return _TypedKey(dict, frozenset(map(value_key, pairs)))
    return _TypedKey(dict, pairs)  # Such pairs have only one order, and are their own keys.


def values_equal(a: Any, b: Any) -> bool:
    """Return whether two values have the same `value_key`."""
    kind = type(a)
    if kind is type(b):  # Searches call this function in every step.
        if kind is int or kind is str:
            return a == b  # type: ignore[no-any-return]
        if kind is tuple and len(a) != len(b):
            return False
    return a is b or value_key(a) == value_key(b)


def freeze(value: Any) -> Any:
    """Return an equal value that is hashable, as models receive it.

    >>> freeze([1, [True, {"b": 1, "a": [2]}]])
    (1, (True, (('a', (2,)), ('b', 1))))
    """
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is list or kind is tuple:
        return tuple([freeze(item) for item in value])
    if isinstance(value, dict):
        is_flat = SELF_KEYED_TYPES.issuperset(map(type, value.values()))
        pairs = value.items() if is_flat else [(key, freeze(item)) for key, item in value.items()]
        if _STRING_TYPE.issuperset(map(type, value)):
            return FrozenMap(sorted(pairs))
        return FrozenMap(sorted(pairs, key=lambda pair: format_key_name(pair[0])))
    if kind is set:
        return frozenset(value)
    return nan if kind is float and value != value else value  # Tuples compare NaN by identity.


def freeze_distinct(values: Sequence[Any]) -> Collection[Hashable]:
    """Return the values in order, in a form that a Python set or dict keeps apart.

    Raises:
        ValueError: If two values are equal.

    >>> list(freeze_distinct([1, True, [2]]))
    [1, True, (2,)]
    """
    keys: dict[Hashable, None] = {}
    for key in map(value_key, values):
        if key in keys:
            raise ValueError(f"{format_key_name(key)[:60]!r} occurs twice")
        keys[key] = None
    frozen = dict.fromkeys(map(freeze, values))
    return frozen if len(frozen) == len(keys) else keys


def thaw(value: Any) -> Any:
    """Undo `freeze` or `value_key`, except in the elements of sets and the keys of maps."""
    if type(value) is _TypedKey:
        if value.kind is not dict:
            return nan if value == _NAN_KEY else value.content
        value = freeze(dict(value.content))
    if type(value) is FrozenMap:
        return {name: thaw(item) for name, item in value}
    return list(map(thaw, value)) if type(value) is tuple else value


def to_json_data(value: Any) -> Any:
    """Convert a value or its key for output. Sets become lists, and other map keys become names."""
    if type(value) in (_TypedKey, FrozenMap):
        value = thaw(value)
    if isinstance(value, dict):
        names = (name if type(name) is int else format_key_name(name) for name in value)
        return dict(zip(names, map(to_json_data, value.values()), strict=True))
    if isinstance(value, (set, frozenset)):
        return sorted(map(to_json_data, value), key=repr)
    if isinstance(value, (list, tuple)) and not SELF_KEYED_TYPES.issuperset(map(type, value)):
        return list(map(to_json_data, value))
    return value


def format_key_name(key: Any) -> str:
    """Return the string that stands for `key` in a JSON object. Different keys may share one.

    >>> format_key_name("a"), format_key_name(1), format_key_name([True])
    ('a', '1', '[true]')
    """
    if type(key) is int or isinstance(key, str):
        return str(key)
    return json.dumps(to_json_data(value_key(key)), ensure_ascii=False, default=str)
