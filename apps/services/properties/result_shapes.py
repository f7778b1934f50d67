"""Decide whether a result can be compared with an expectation, and suggest a path if it cannot."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import Assessment, undecided
from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.values import (
    equality_key,
    is_empty,
    parse_numeral,
    unwrap_single,
)
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import PathNotFoundError, append_key, select_path
from weaklink.harness.base.value_types import is_number
from weaklink.harness.clients.requests import RequestKind, ServiceRequest

_MAX_SEARCH_DEPTH = 5
_MAX_SEARCHED_KEYS = 50  # Of each object.
_MAX_SHOWN_CHARS = 60


def list_elements(answer: QueryAnswer) -> list[Any] | None:
    """Return a query's result as a list of elements, or None if it is not list-like.

    An SQL row with one column becomes that column's value. A text result is split into its
    non-blank lines. An empty result gives an empty list.
    """
    value = answer.value
    if is_empty(value):
        return []
    if isinstance(value, list):
        return [unwrap_single(element) for element in value]
    if isinstance(value, str) and answer.is_text:
        return [line.strip() for line in value.splitlines() if line.strip()]
    return None


def are_comparable(found: Sequence[Any], expected: Sequence[Any]) -> bool:
    """Return whether a query's `found` values share a type with the `expected` ones.

    A numeric string also counts as a number. None values are ignored. The result is True if either
    list has no other values.

    >>> are_comparable(["7"], [1]), are_comparable(["ord-7"], [1]), are_comparable([{}], [1])
    (True, False, False)
    """
    found_types, expected_types = (
        {name for value in values for name in _list_types(value)} for values in (found, expected)
    )
    return not found_types or not expected_types or not found_types.isdisjoint(expected_types)


def _list_types(value: Any) -> tuple[str, ...]:
    """Return the names of the types as which `value` can be compared.

    A numeric string counts as both "str" and "number". None has no type.
    """
    if value is None:
        return ()
    if isinstance(value, str):
        return ("str",) if parse_numeral(value) is None else ("str", "number")
    return ("number" if is_number(value) else type(value).__name__,)


def is_wrapped_object(found: Any, expected: Any) -> bool:
    """Return whether an object has none of the expected keys, but has a member that does.

    >>> is_wrapped_object({"data": {"n": 0}}, {"n": 0}), is_wrapped_object({"m": 0}, {"n": 0})
    (True, False)
    """
    if not (isinstance(found, dict) and isinstance(expected, dict)) or found.keys() & expected:
        return False
    return any(isinstance(member, dict) and member.keys() & expected for member in found.values())


def shape_error(
    query: ServiceRequest,
    answer: QueryAnswer,
    expected: str,
    *,
    examples: Sequence[Any] = (),
    wants_list: bool = False,
    advice: str = "",
    if_shape_known: Assessment | None = None,
) -> Assessment:
    """Return an "undecided" assessment for a query result that has the wrong shape.

    For example, the query returned a list, but the plan expects a number. The assessment's message
    describes the mismatch, and its remedy says how to fix the plan.

    Args:
        query: The query that returned the result.
        answer: The result.
        expected: A description of the expected result, such as "a number".
        examples: Expected values. If the result contains similar ones, the advice points to them.
        wants_list: Whether a list is expected.
        advice: What to change. By default, a `value_path` is suggested.
        if_shape_known: The assessment to use instead if the same query returns the expected shape
            at another time, which shows that the query itself is correct.
    """
    value = answer.value
    if answer.path_missing:
        problem = f"`value_path: {query.value_path}` cannot be applied to {show_value(value)}"
    elif isinstance(value, list) and len(value) > 1:
        problem = f"the query returned {len(value):,} elements such as {show_value(value[0])}"
    else:
        problem = f"the query returned {show_value(unwrap_single(value))}"
    advice = advice or _suggest_fix(query, answer, examples, wants_list=wants_list)
    if not answer.path_missing:
        problem += f", but the plan expects {expected}"
    return undecided(
        AppFindingCode.PROPERTY_SHAPE_MISMATCH,
        problem,
        f"In that request, {advice}.",
        if_shape_known=if_shape_known,
    )


def suggest_conversion(query: ServiceRequest, *, wants_list: bool = False) -> str:
    """Return advice for a user whose query returned numbers as strings, such as "7".

    The advice suggests a `value_path` expression that converts the result. If `wants_list` is true,
    the expression converts each element of a list.
    """
    path = query.value_path or "@"
    fixed = f"map(&to_number(@), {path})" if wants_list else f"to_number({path})"
    return f"write the same type on both sides, or convert the result with `value_path: {fixed}`"


def show_value(value: Any) -> str:
    """Format a value as short JSON, which shows its type."""
    return truncate_middle(json.dumps(value, ensure_ascii=False, default=str), _MAX_SHOWN_CHARS)


def _suggest_fix(
    query: ServiceRequest, answer: QueryAnswer, examples: Sequence[Any], *, wants_list: bool
) -> str:
    """Return advice on how to change a query whose result has the wrong shape.

    If part of `answer` resembles the expected values in `examples`, the advice is a `value_path`
    that selects that part. `wants_list` says whether a list is expected.
    """
    if query.kind is RequestKind.SQL and not query.value_path:
        return "select a single column" if wants_list else "select one row and column of that type"
    if answer.path_missing and ("[?" in query.value_path or "(" in query.value_path):
        # Another path would lack the filter or the function, and so mean something else.
        return _explain_missing_path(query.value_path, answer.value)
    prefix = "" if answer.path_missing else query.value_path.removesuffix("[*]")
    path = find_matching_path(answer.value, examples, prefix, wants_list=wants_list)
    if path is None or path == query.value_path:
        return "change `expect`, or select the value with `value_path`"
    return f"try `value_path: {path!r}`"


def _explain_missing_path(path: str, document: Any) -> str:
    """Return advice that says why `path` does not fit `document`."""
    try:
        if "{" not in path:  # The values of placeholders are not known here.
            select_path(document, path)
    except PathNotFoundError as error:
        return f"correct the path: {error.reason}"
    return "check the keys in the path, and compare strings as numbers with to_number(...)"


def find_matching_path(
    document: Any, examples: Sequence[Any], prefix: str = "", *, wants_list: bool
) -> str | None:
    """Return the path in `document` whose value best resembles the expected `examples`.

    >>> find_matching_path({"items": [{"n": 1, "id": 7}]}, [7, 8], wants_list=True)
    'items[*].id'
    >>> find_matching_path({"state": "ok", "total": 99}, [100], wants_list=False)
    'total'
    """
    wanted = set(map(equality_key, examples))
    best = None
    best_matches = -1
    for path, value in _walk_paths(document, prefix):
        is_list = isinstance(value, list)
        if is_list and not wants_list and len(value) == 1 and path.count("[*]") == 1:
            path = path.replace("[*]", "[0]")
            value = value[0]
            is_list = False
        values = value if is_list else [value]
        if path != prefix and is_list == wants_list and are_comparable(values, examples):
            matches = len(wanted.intersection(map(equality_key, values)))
            if matches > best_matches and (matches or not path.startswith("keys(")):
                best = path
                best_matches = matches
    return best


def _walk_paths(value: Any, path: str, depth: int = 0) -> Iterator[tuple[str, Any]]:
    """Yield JMESPath expressions that begin with `path`, each with the value that it selects."""
    yield path, value
    if depth == _MAX_SEARCH_DEPTH:
        return
    if isinstance(value, dict):
        for name in list(value)[:_MAX_SEARCHED_KEYS]:
            yield from _walk_paths(value[name], append_key(path, name), depth + 1)
        yield f"keys({path or '@'})", list(value)
    elif isinstance(value, list) and value:
        projection = path if "[*]" in path else f"{path}[*]"
        if isinstance(value[0], dict):
            for name in list(value[0])[:_MAX_SEARCHED_KEYS]:
                column = [item[name] for item in value if isinstance(item, dict) and name in item]
                yield from _walk_paths(column, append_key(projection, name), depth + 1)
        elif isinstance(value[0], list):
            for index in range(min(len(value[0]), _MAX_SEARCHED_KEYS)):
                column = [row[index] for row in value if isinstance(row, list) and index < len(row)]
                yield f"{projection}[{index}]", column
