"""Promises in a user's own words: which answers keep them, beside what clients were told."""

from __future__ import annotations

import re
from typing import Any

import pytest
import yaml

from tests.support.paths import ROOT
from weaklink.harness.contracts.op_templates import operations
from weaklink.harness.contracts.properties import Promise, Told, promises

KINDS = operations({"order": {"post": "/", "json": {"id": "{unique}", "item": "{1..5}"}}})


def told() -> Told:
    """Orders 1 and 2 were answered, nobody knows of 3, and 4 was refused."""
    heard = Told()
    for number in (1, 2, 3, 4):
        heard.note("order", number, {"id": number, "item": 5}, sure=number < 3)
    heard.forget("order", 4)
    return heard


def promise(**question: Any) -> Promise:
    (made,) = promises([{"it holds": {"in the end": {"sql": "select", **question}}}], KINDS)
    return made


@pytest.mark.parametrize(
    ("question", "kept", "broken"),
    [
        ({"finds": "nothing"}, [[], None, ""], [[[17]], "x"]),
        ({"finds": "something"}, [[[17]]], [[], None]),
        ({"finds": 5}, [5, "5", [[5]]], [6, [], [[5], [5]]]),
        ({"finds": {"at least": 0}}, [0, [[3]]], [-1, None, "many"]),
        ({"finds": {"at least": 1, "at most": 2}}, [1, 2], [0, 3]),
        (
            {"finds": "{order.id}"},
            [[[1], [2]], [[2], [1], [3]], ["1", "2"], [1, 2, 99]],
            [[[1]], [], [1, 2, 2], [1, 2, 3, 3]],
        ),
        ({"finds": "{order.id}", "times": "at least once"}, [[1, 1, 2]], [[1, 1]]),
        ({"finds": "{order.id}", "times": "at most once"}, [[], [1, 3]], [[3, 3]]),
        ({"finds": "{order.count}"}, [2, 3, [["3"]]], [1, 4, []]),
    ],
)
def test_answer_keeps_a_promise_or_breaks_it(question: Any, kept: Any, broken: Any) -> None:
    made = promise(**question)
    assert [answer for answer in kept if made.broken(answer, told())] == []
    assert [answer for answer in broken if not made.broken(answer, told())] == []


def test_question_with_words_of_an_operation_is_asked_for_each() -> None:
    given = {"get": "/orders/{order.id}", "value": "item", "finds": "{order.item}"}
    (made,) = promises([{"orders can be seen": {"in the end": given}}], KINDS)
    assert made.each == "order" and made.question["get"] == "/orders/{id}"
    assert made.broken([[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, 5]], told()) is None
    broken = made.broken([[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, None]], told())
    assert broken and "found nothing, not 5" in broken.words and 2 in broken.touched


PAGE = (ROOT / "docs/reference/doubt.md").read_text()
LIES = re.findall(r"^\| `(finds: .+?)` \| (\w+) \| (\w+) \|$", PAGE, re.MULTILINE)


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
    ("given", "wrong"),
    [
        ({}, "expected a sentence and its question"),
        ({"a": {"allways": {}}}, "a: expected `always` or `in the end`: .*'always'"),
        ({"a": {"always": {"sql": "select"}}}, "what does it find"),
        ({"a": {"always": {"sql": "s", "finds": 1, "times": "twice"}}}, "times: expected once"),
        ({"a": {"always": {"sql": "s", "finds": 1, "every": "soon"}}}, "a.always.every: "),
        ({"a": {"always": {"sql": "s", "finds": "{ordr.id}"}}}, "no operation 'ordr'"),
        ({"a": {"always": {"sql": "s", "finds": "{order.nr}"}}}, "order has no 'nr'"),
        ({"a": {"always": {"get": "/{order.id}", "finds": 1}}}, "`in the end` alone"),
        ({"a": {"python": "os.system"}}, "expected module:function"),
    ],
)
def test_mistake_names_its_promise(given: Any, wrong: str) -> None:
    with pytest.raises(ValueError, match=rf"^0\..*{wrong}"):
        promises([given], KINDS)


def test_two_promises_of_one_name_are_refused() -> None:
    one = {"a": {"always": {"sql": "select", "finds": 1}}}
    with pytest.raises(ValueError, match=r"1\.a: there are two"):
        promises([one, one], KINDS)
