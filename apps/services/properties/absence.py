"""Decide whether the result of a lookup can be told from the result for an absent record.

A response such as `{"id": 7, "state": "unknown"}` is not empty, and has the value that was looked
up, but may still mean that there is no record. Its words do not settle that. A control lookup, for
a value that no operation used, shows what the system returns for an absent record.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import count
from typing import Any

from weaklink.apps.services.properties.assessment import Assessment, ambiguous_result
from weaklink.apps.services.properties.evaluations import QueryLookup
from weaklink.apps.services.properties.operations import Fields, select_field
from weaklink.apps.services.properties.query_types import EXIT_STATUS
from weaklink.apps.services.properties.result_shapes import show_value
from weaklink.apps.services.properties.syntax import Emptiness, QueryProperty
from weaklink.apps.services.properties.values import are_equal, equality_key, format_query_value
from weaklink.harness.base.json_path import list_members
from weaklink.harness.base.value_types import is_number
from weaklink.harness.clients.requests import RequestKind

_UNUSED_OFFSET = 1_000_003  # Beyond the sequential IDs of a run, and within a 32-bit column.
_OTHER_DIGITS = str.maketrans("0123456789", "5678901234")
_LAST_WORD_WITH_DIGIT = re.compile(r"([^\W\d_]*)(\d[^\W_]*)(?=[^\d/]*/?$)")
_HEX = re.compile(r"[0-9a-fA-F]{8}")


def needs_control(prop: QueryProperty) -> bool:
    """Return whether a lookup tests only for existence, in a protocol that can disguise absence."""
    if not prop.for_each or prop.query.kind not in (RequestKind.HTTP, RequestKind.RUN):
        return False
    if isinstance(prop.expect, Emptiness):
        return prop.query.kind is RequestKind.HTTP or prop.query.value_path != EXIT_STATUS
    return bool(prop.expected_fields) and set(prop.expected_fields) <= set(prop.lookup_fields)


def make_control_fields(prop: QueryProperty, operations: list[Fields]) -> Fields:
    """Return the fields of the last of `operations`, with an identifier that none of them has.

    Only the field with the most values changes. In `/users/{user}/orders/{id}`, an absent user may
    have another response than an absent order.
    """
    used = {
        name: set(map(equality_key, select_field(operations, name))) for name in prop.lookup_fields
    }
    name = max(reversed(used), key=lambda field: len(used[field]))
    candidates = (_vary_value(operations[-1][name], attempt) for attempt in count(1))
    unused = next(value for value in candidates if equality_key(value) not in used[name])
    return {**operations[-1], name: unused}


def _vary_value(value: Any, attempt: int) -> Any:
    """Return another value of the same form, so that a router does not reject it as malformed.

    >>> [_vary_value(value, 1) for value in (7, "/v1/orders/o7/", "4000-80ab12", "tea")]
    [1000010, '/v1/orders/o1000010/', '4000-35ab67', 'teax']
    """
    if is_number(value):
        return value + attempt * _UNUSED_OFFSET
    text = format_query_value(value)
    if word := _LAST_WORD_WITH_DIGIT.search(text):
        before = text[: word.start(2)]
        digits = word[2]
        after = text[word.end() :]
        if digits.isdecimal() and not _HEX.search(word[0]):
            return f"{before}{int(digits) + attempt * _UNUSED_OFFSET}{after}"
        if attempt == 1:
            return before + digits.translate(_OTHER_DIGITS) + after
    return text + "x" * attempt


def question_absence(
    prop: QueryProperty,
    found: Sequence[QueryLookup],
    control: QueryLookup | None,
    *,
    is_control_found: bool,
) -> Assessment | None:
    """Return a question if the lookups that seem to have found a record may have found none.

    Args:
        prop: A property that `needs_control`.
        found: These lookups. There is at least one.
        control: The control lookup, or None if the history has none.
        is_control_found: Whether it, too, seems to have found a record.
    """
    query = prop.query
    results = [lookup.answer.value for lookup in found]
    if control and is_control_found:
        return ambiguous_result(
            f"a lookup of a value that no operation used returned "
            f"{show_value(control.answer.value)}, so an absent record looks like an existing one",
            _suggest_declaration(prop, found, control),
        )
    if query.not_found_on or query.not_found_if or query.ok_if:
        return None
    if all(isinstance(result, list) for result in results):
        return None

    by_members = {
        frozenset(result) if isinstance(result, dict) else None: result for result in results
    }
    if control is None or control.answer.error is not None:
        reason = f" ({control.answer.error})" if control else ""
        message = f"the response for an absent record could not be observed{reason}"
    elif len(by_members) > 1 and prop.expect is Emptiness.NOT_EMPTY:
        examples = " and ".join(map(show_value, list(by_members.values())[:2]))
        message = f"the lookups returned different kinds of result, such as {examples}"
    else:
        return None
    line = "not_found_on: 404" if query.kind is RequestKind.HTTP else "not_found_if: {status: 1}"
    return ambiguous_result(
        message,
        f"If the status alone says that a record is absent, add `{line}` to the query. Otherwise "
        "describe that response with `not_found_if: {path: MEMBER, equals: VALUE}`.",
    )


def question_wrapper(prop: QueryProperty, lookup: QueryLookup) -> Assessment | None:
    """Return a question if an object may only wrap an empty result.

    The control lookup cannot show that: `/orders/7/charges` may return 404 for an absent order, but
    `{"charges": []}` for an absent charge.
    """
    query = prop.query
    record = lookup.answer.value
    if not isinstance(record, dict) or query.not_found_if or query.ok_if:
        return None

    members = list_members(record)
    sent = set(map(equality_key, lookup.fields.values()))
    looked_up = [lookup.fields.get(name) for name in prop.lookup_fields]
    others = dict(members)  # Without those that only echo the values that were looked up.
    for value in looked_up:
        others.pop(next((path for path in others if are_equal(others[path], value)), ""), None)
    is_blank = bool(others) and not any(others.values())
    has_sent_value = not sent.isdisjoint(map(equality_key, members.values()))
    if not is_blank and (has_sent_value or [] not in others.values()):
        return None

    path = next(path for path, value in others.items() if is_blank or value == [])
    full_path = f"{query.value_path}.{path}" if query.value_path else path
    status = 200 if query.kind is RequestKind.HTTP else 0
    return ambiguous_result(
        f"a lookup returned {show_value(record)}, which may be a record or an empty result",
        f"If it means that nothing was found, add `{_format_condition(full_path, others[path])}` "
        f"to the query. If it is a record, add `ok_if: {{status: {status}}}`.",
    )


def _suggest_declaration(
    prop: QueryProperty, found: Sequence[QueryLookup], control: QueryLookup
) -> str:
    """Return the remedy for a lookup whose control also seems to find a record."""
    if not prop.query.value_path and (line := _describe_absence(prop, found, control)):
        return f"If that response means that the record is absent, add `{line}` to the query."

    looked_up = {equality_key(found[-1].fields.get(name)) for name in prop.lookup_fields}
    others = (
        name for name, value in found[-1].fields.items() if equality_key(value) not in looked_up
    )
    field = next(others, "FIELD")
    return (
        "Compare a member that only an existing record has, as with "
        f'`value_path: {field}, expect: "{{{prop.for_each}.{field}}}"`, or describe the response '
        "for an absent record with `not_found_if: {path: MEMBER, equals: VALUE}`."
    )


def _describe_absence(
    prop: QueryProperty, found: Sequence[QueryLookup], control: QueryLookup
) -> str:
    """Return the `not_found_if` that best tells the control from the other lookups, or ""."""
    looked_up = "|".join(
        re.escape(format_query_value(control.fields.get(name))) for name in prop.lookup_fields
    )
    absent = list_members(control.answer.value)
    records = [list_members(lookup.answer.value) for lookup in found]

    ranks: dict[str, tuple[bool, bool]] = {}
    for path in dict.fromkeys(path for members in (absent, *records) for path in members):
        value = absent.get(path)
        parts = re.split(looked_up, format_query_value(value))
        if len(parts) == 1:
            line = _format_condition(path, value)
        elif isinstance(value, str) and (text := max(parts, key=len).strip()):
            line = _format_condition(path, text, "contains")
        else:
            continue
        # A member that records have too may be a timestamp, so one that they lack is better.
        values = [members.get(path) for members in records]
        is_unlike_records = any((other is None) != (value is None) for other in values)
        ranks[line] = is_unlike_records, any(other != value for other in values)
    return max(ranks, key=ranks.__getitem__, default="")


def _format_condition(path: str, value: Any, test: str = "equals") -> str:
    where = f"path: {json.dumps(path)}, " if path else ""
    return f"not_found_if: {{{where}{test}: {json.dumps(value, ensure_ascii=False)}}}"
