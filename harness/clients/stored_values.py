"""Convert what a database returns to the values of a history."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec import DecodeError, json


def decode_stored_value(data: bytes) -> Any:
    """Decode a stored value as JSON, or else as plain text. Empty data means None.

    >>> decode_stored_value(b"a"), decode_stored_value(b""), decode_stored_value(b"[1]")
    ('a', None, [1])
    """
    if not data:
        return None
    try:
        return json.decode(data)
    except (DecodeError, UnicodeDecodeError):
        return data.decode(errors="replace")


def decode_register_or_list(text: str | None) -> Any:
    """Decode a register, or a list that is stored as its items, each preceded by a comma.

    Damaged text becomes the only item of a list. No client wrote that, to a register or to a list.

    >>> [decode_register_or_list(text) for text in ("5", ",5,6", None, ",5,?", "")]
    [5, [5, 6], None, [',5,?'], ['']]
    """
    if text is None:
        return None
    try:
        return json.decode(f"[{text[1:]}]" if text.startswith(",") else text)
    except DecodeError:
        return [text]


def sort_elements(elements: Iterable[Any]) -> list[Any]:
    """Sort values of mixed types, by the name of the type and then by value.

    >>> sort_elements([10, "a", 9])
    [9, 10, 'a']
    """
    return sorted(elements, key=lambda element: (type(element).__name__, element))
