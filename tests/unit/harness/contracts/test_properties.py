"""Promises in a user's own words: which answers keep them, beside what clients were told."""

from __future__ import annotations

import re
from typing import Any

import pytest
import yaml

from tests.support.builders.programs import option_errors
from tests.support.paths import ROOT
from weaklink.harness.contracts.op_templates import custom_operations
from weaklink.harness.contracts.properties import QueryProperty, Told, parse_properties

KINDS = custom_operations(
    {"operations": {"order": {"post": "/", "json": {"id": "{unique}", "item": "{1..5}"}}}}
)


def told() -> Told:
    """Orders 1 and 2 were answered, nobody knows of 3, and 4 was refused."""
    heard = Told()
    for number in (1, 2, 3, 4):
        heard.note("order", number, {"id": number, "item": 5}, sure=number < 3)
    heard.forget("order", 4)
    return heard


def promise(**question: Any) -> QueryProperty:
    (made,) = parse_properties(
        [{"name": "it holds", "eventually": {"sql": "select", **question}}], KINDS
    )
    assert isinstance(made, QueryProperty)
    return made


@pytest.mark.parametrize(
    ("question", "kept", "broken"),
    [
        ({"expect": "empty"}, [[], None, ""], [[[17]], "x"]),
        ({"expect": "not_empty"}, [[[17]]], [[], None]),
        ({"expect": {"equals": "empty"}}, ["empty"], [[], None]),
        ({"expect": {"equals": {"min": 1}}}, [{"min": 1}], [1, 2]),
        ({"expect": None}, [None, [[None]]], [0, []]),
        ({"expect": 5}, [5, "5", [[5]]], [6, [], [[5], [5]]]),
        ({"expect": {"min": 0}}, [0, [[3]]], [-1, None, "many"]),
        ({"expect": {"min": 1, "max": 2}}, [1, 2], [0, 3]),
        (
            {"expect": {"contains_each": "{order.id}"}},
            [[[1], [2]], [[2], [1], [3]], ["1", "2"], [1, 2, 99]],
            [[[1]], [], [1, 2, 2], [1, 2, 3, 3]],
        ),
        (
            {"expect": {"contains_each": "{order.id}"}, "occurs": "at_least_once"},
            [[1, 1, 2]],
            [[1, 1]],
        ),
        (
            {"expect": {"contains_each": "{order.id}"}, "occurs": "at_most_once"},
            [[], [1, 3]],
            [[3, 3]],
        ),
        ({"expect": "{order.count}"}, [2, 3, [["3"]]], [1, 4, []]),
    ],
)
def test_answer_keeps_a_promise_or_breaks_it(question: Any, kept: Any, broken: Any) -> None:
    made = promise(**question)
    assert [answer for answer in kept if made.broken(answer, told())] == []
    assert [answer for answer in broken if not made.broken(answer, told())] == []


def test_question_with_words_of_an_operation_is_asked_for_each() -> None:
    given = {"get": "/orders/{order.id}", "value_path": "item", "expect": "{order.item}"}
    (made,) = parse_properties([{"name": "orders can be seen", "eventually": given}], KINDS)
    assert isinstance(made, QueryProperty)
    assert made.for_each == "order" and made.query.get == "/orders/{id}"
    assert made.broken([[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, 5]], told()) is None
    broken = made.broken([[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, None]], told())
    assert broken and "found nothing, not 5" in broken.words and 2 in broken.touched


PAGE = (ROOT / "docs/reference/doubt.md").read_text()
LIES = re.findall(r"^\| `(expect: .+?)` \| (\w+) \| (\w+) \|$", PAGE, re.MULTILINE)


@pytest.mark.parametrize(("finds", "dropped", "twice"), LIES)
def test_promise_notices_the_lies_that_the_page_says(finds: str, dropped: str, twice: str) -> None:
    made, heard = promise(**yaml.safe_load(f"{{{finds}}}")), Told()
    for number in (1, 2):
        heard.note("order", number, {"id": number}, sure=True)

    def comes_of(orders: list[int]) -> str:
        answer = len(orders) if "count" in finds else orders
        return "noticed" if made.broken(answer, heard) else "allowed"

    assert comes_of([1, 2]) == "allowed"
    assert (comes_of([1]), comes_of([1, 2, 2])) == (dropped, twice)


@pytest.mark.parametrize(
    ("given", "path", "code"),
    [
        ({}, "0", "missing-key"),
        ({"allways": {}}, "0.allways", "unknown-key"),
        ({"python": "os.system"}, "0.python", "invalid-value"),
        ({"python": "a:b", "always": {"run": ["true"]}}, "0", "conflict"),
        ({"always": {"sql": "s"}}, "0.always.expect", "missing-key"),
        ({"always": {"sql": "s", "expect": 1, "occurs": "2"}}, "0.always.occurs", "invalid-value"),
        ({"always": {"sql": "s", "expect": 1, "every": "soon"}}, "0.always.every", "invalid-value"),
        ({"always": {"sql": "s", "expect": "{ordr.count}"}}, "0.always.expect", "unknown-name"),
        ({"always": {"sql": "s", "expect": "{order.id}"}}, "0.always.expect", "invalid-value"),
        (
            {"always": {"sql": "s", "expect": {"contains_each": "{order.nr}"}}},
            "0.always.expect",
            "unknown-name",
        ),
        ({"always": {"get": "/{order.id}", "expect": 1}}, "0.always.get", "conflict"),
    ],
)
def test_error_has_the_path_of_its_property(given: Any, path: str, code: str) -> None:
    errors = option_errors(lambda: parse_properties([{"name": "a", **given}], KINDS))
    assert errors == [(path, code)]


def test_two_promises_of_one_name_are_refused() -> None:
    one = {"name": "a", "always": {"sql": "select", "expect": 1}}
    errors = option_errors(lambda: parse_properties([one, one], KINDS))
    assert errors == [("1.name", "duplicate-key")]
