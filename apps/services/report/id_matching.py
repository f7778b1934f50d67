"""Decide which operations, stub calls and log lines mention an ID.

A long ID, such as a UUID, is found by searching for it. A small number is not: 7 is also a
quantity, a duration and a part of a timestamp. Records are therefore grouped by their kind, such as
a stub's route or a log message's template. A number counts only in the position that holds IDs
throughout its group.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from weaklink.apps.services.properties.values import equality_key
from weaklink.apps.services.report.log_groups import UUID
from weaklink.harness.base.durations import Nanos

MIN_DISTINCTIVE_DIGITS = 6
MAX_MENTIONS_PER_ID = 5  # A position whose values repeat more often on average holds no IDs.
_MONTH = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)"
# Each alternative before the last consumes digits that are not an ID.
_NUMBER = re.compile(
    rf"""
    {UUID.pattern}
    | (?<![^\W_])(?:
        \d\d?[/ ]{_MONTH}[/ ]\d{{4}}[\d:]* | {_MONTH}\ +\d\d?(?:\ \d{{4}})?\b
        | \d{{4}}([-/])\d\d?\1\d\d?(?:T[\d:.]+)? | \d+(?:[.:]\d+)+(?:,\d{{3}})?
        | (?i:line|pid|port|attempt|retry|status|code|errno|signal)[:=\ ]+\d+
        | \d+\ ?(?:%|(?:[mnuµ]?s|secs?|seconds?|minutes?|bytes?|[kKM]B)\b)
        | (?P<number>\d+)(?![^\W_])
    )
    """,
    re.VERBOSE,
)


class Record(NamedTuple):
    """An operation, a stub call or a log line.

    Attributes:
        group: Equal for records that have the same structure.
        time: When it was recorded.
        texts: Its values, by the path of their field.
    """

    group: Hashable
    time: Nanos
    texts: Mapping[str, str]


class IdField(NamedTuple):
    """A field of an operation that identifies an item.

    Attributes:
        value: The value for the item that is followed.
        first_seen: When each of the field's values was first sent.
    """

    value: str
    first_seen: Mapping[str, Nanos]


def flatten_fields(value: Any, path: str = "") -> dict[str, str]:
    """Return the strings and numbers in JSON data as text, by their path.

    >>> flatten_fields({"order": {"id": 7.0, "paid": True, "items": ["a"]}})
    {'order.id': '7', 'order.items.0': 'a'}
    """
    if isinstance(value, Mapping | list | tuple):
        items = value.items() if isinstance(value, Mapping) else enumerate(value)
        fields: dict[str, str] = {}
        for key, item in items:
            fields |= flatten_fields(item, f"{path}.{key}" if path else str(key))
        return fields
    is_scalar = value not in (None, "") and not isinstance(value, bool)
    return {path: str(equality_key(value))} if is_scalar else {}


def is_small_number(value: str) -> bool:
    """Return whether an ID is a number that could also occur with another meaning."""
    return value.isdecimal() and len(value) < MIN_DISTINCTIVE_DIGITS


def find_numbers(text: str) -> list[str]:
    """Return the integers in a text that could be IDs.

    >>> find_numbers("2024-01-07 12:07:07,007 10.0.0.7 GET /orders/17 took 7 ms, key order_8")
    ['17', '8']
    """
    return [match["number"] for match in _NUMBER.finditer(text) if match["number"]]


def find_containing(records: Sequence[Record], value: str) -> set[int]:
    """Return the indices of the records that contain `value` as a whole word."""
    pattern = re.compile(rf"(?<![^\W_])(?<!\d\.){re.escape(value)}(?![^\W_]|\.\d)")
    return {
        index
        for index, record in enumerate(records)
        if any(value in text and pattern.search(text) for text in record.texts.values())
    }


def find_mentions(records: Sequence[Record], fields: Sequence[IdField]) -> set[int]:
    """Return the indices of the records that mention an item.

    Args:
        records: All records of the run.
        fields: The item's IDs. If two fit a group of records equally well, the first is used.
    """
    found = set[int]()
    numeric = [field for field in fields if is_small_number(field.value)]
    for field in fields:
        found |= set() if field in numeric else find_containing(records, field.value)
    groups: dict[Hashable, list[int]] = {}
    for index, record in enumerate(records if numeric else ()):
        groups.setdefault(record.group, []).append(index)
    for indices in groups.values():
        found.update(_find_numeric_mentions(records, indices, numeric))
    return found


def _find_numeric_mentions(
    records: Sequence[Record], indices: Sequence[int], fields: Sequence[IdField]
) -> Iterator[int]:
    """Yield those `indices` of one group whose records have the item's number in an ID position."""
    columns: dict[tuple[str, int], dict[int, str]] = {}
    for index in indices:
        for path, text in records[index].texts.items():
            for position, number in enumerate(find_numbers(text)):
                columns.setdefault((path, position), {})[index] = number
    for column, field in _select_id_columns(records, list(columns.values()), fields):
        yield from (
            index
            for index, number in column.items()
            if number == field.value and records[index].time >= field.first_seen[number]
        )


def _select_id_columns(
    records: Sequence[Record], columns: Sequence[Mapping[int, str]], fields: Sequence[IdField]
) -> list[tuple[Mapping[int, str], IdField]]:
    """Return the columns of numbers that best fit one of the `fields`, each with that field."""
    fits: list[tuple[tuple[int, int], Mapping[int, str], IdField]] = []
    for rank, field in enumerate(fields):
        for column in columns:
            ids = {
                number
                for index, number in column.items()
                if field.first_seen.get(number, records[index].time + 1) <= records[index].time
            }
            # A quantity has few values. So do IDs, if the run has few items.
            is_varied = len(ids) >= min(
                len(column) / MAX_MENTIONS_PER_ID, len(field.first_seen) / 2
            )
            if ids and is_varied and 2 * len(ids) >= len(set(column.values())):
                fits.append(((len(ids), -rank), column, field))
    best = max((score for score, _, _ in fits), default=None)
    return [(column, field) for score, column, field in fits if score == best]
