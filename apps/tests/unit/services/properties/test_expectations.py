"""Tests of the assessment of a single evaluation: values, shapes, counting and lookups."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from weaklink.apps.services.properties.assessment import Assessment
from weaklink.apps.services.properties.evaluations import (
    Evaluation,
    EvaluationPhase,
    QueryAnswer,
    QueryLookup,
)
from weaklink.apps.services.properties.expectations import assess_evaluation
from weaklink.apps.services.properties.operations import OperationLog
from weaklink.apps.services.properties.result_shapes import find_matching_path
from weaklink.apps.services.properties.syntax import QueryProperty, parse_properties
from weaklink.harness.base.json_path import select_path
from weaklink.harness.history.op import FAIL, INFO, OK, invoke

EACH = {"contains_each": "{order.id}"}
NOTHING = QueryAnswer()
NOT_FOUND = QueryAnswer(not_found=True)
ASKED = 10


def text(value: Any) -> QueryAnswer:
    return QueryAnswer(value, is_text=True)


def as_answer(result: Any) -> QueryAnswer:
    return result if isinstance(result, QueryAnswer) else QueryAnswer(result)


def parse_query(query: dict[str, Any]) -> QueryProperty:
    (prop,) = parse_properties([{"name": "p", "eventually": {"get": "/", **query}}], None)
    assert isinstance(prop, QueryProperty)
    return prop


def assess(
    result: Any,
    *,
    acked: Sequence[Any] = (),
    unknown: Sequence[Any] = (),
    rejected: Sequence[Any] = (),
    in_flight: Sequence[Any] = (),
    baseline: QueryAnswer | None = NOTHING,
    **query: Any,
) -> Assessment:
    """Assess a result after orders with the given ids. None is an id that was never captured."""
    log = OperationLog()
    groups = ((acked, OK, 1), (unknown, INFO, 1), (rejected, FAIL, 1), (in_flight, OK, ASKED + 5))
    for ids, outcome, end in groups:
        for id_ in ids:
            invocation = invoke("order", {} if id_ is None else {"id": id_}, process=0, time=0)
            log.add(invocation)
            log.add(replace(invocation, type=outcome, time=end))
    evaluation = Evaluation(EvaluationPhase.POLL, ASKED, ASKED + 1, as_answer(result))
    return assess_evaluation(parse_query(query), evaluation, log, baseline)


def short_code(assessment: Assessment) -> str:
    return assessment.code.removeprefix("property-") if assessment.code else "holds"


@pytest.mark.parametrize(
    ("expect", "holding", "wrong", "mismatched"),
    [
        (
            100,
            [100.0, [[100]], "100", text("100.00")],
            [99, "99.00", None, [], [[None]]],
            ["100.00", True, {"total": 100}, [100, 100], [[100, 1]], "many"],
        ),
        (2**53 + 1, [2**53 + 1, text(str(2**53 + 1))], [float(2**53)], []),
        (True, [True, text("true")], [False, text("false")], [1]),
        ("1.50", ["1.50"], ["1.5", text("1.5")], [1.5]),
        (None, [None, [[None]], []], [0], []),
        ({"equals": "empty"}, ["empty"], [[], None], []),
        ({"equals": {"n": 1}}, [{"n": 1.0}, text({"n": "1.0"})], [{"n": True}, {"m": 1}], [1]),
        ([1, 2], [[1.0, 2], [[1], [2]], [[1, 2]], text("1\n2")], [[2, 1], []], [{"a": [1, 2]}, 1]),
        ({"min": 0, "max": 2}, [0, [[2]], text("1.50")], [-1, 3, None], ["1.50", "many", [1, 2]]),
        (
            "empty",
            [[], None, "", {}, text(None), text("null")],
            [[[0]], [0], "x", text("7")],
            [0, 3, False, text("0"), {"items": []}, {"count": 0}],
        ),
        ("not_empty", [[[17]], text("a")], [[], None], [0, 3, text("0"), {"items": []}]),
    ],
)
def test_result_is_compared_with_a_literal(
    expect: Any, holding: list[Any], wrong: list[Any], mismatched: list[Any]
) -> None:
    for status, results in (("HOLDS", holding), ("WRONG", wrong), ("UNDECIDED", mismatched)):
        for result in results:
            assert assess(result, expect=expect).status.name == status, result


def test_misspelled_url_or_path_is_not_an_empty_result() -> None:
    assert short_code(assess(NOT_FOUND, expect="empty")) == "query-failed"
    assert short_code(assess(NOT_FOUND, expect="empty", not_found_on=404)) == "holds"
    missing = assess(QueryAnswer({"a": []}, path_missing=True), expect="empty", value_path="b")
    assert short_code(missing.resolve(is_shape_known=True)) == "shape-mismatch"


def test_wrapped_object_is_a_shape_mismatch() -> None:
    assert short_code(assess({"data": {"n": 0}}, expect={"equals": {"n": 0}})) == "shape-mismatch"


def test_missing_key_is_wrong_once_the_shape_is_known() -> None:
    missing = assess(QueryAnswer({}, path_missing=True), expect=5, value_path="total")
    assert short_code(missing) == "shape-mismatch"
    assert short_code(missing.resolve(is_shape_known=True)) == "wrong-value"


@pytest.mark.parametrize(
    ("result", "setup", "code"),
    [
        ([[2], ["1"], None], {"acked": [1, 2.0]}, "holds"),
        (text("2.0\n1\n"), {"acked": [1, 2]}, "holds"),
        (["68312e65"], {"acked": ["68312e65"]}, "holds"),
        ([1], {"acked": [1, 1]}, "items-missing"),
        ([1, 1], {"acked": [1], "unknown": [1]}, "holds"),
        ([1, 1], {"acked": [1], "rejected": [1]}, "items-duplicated"),
        ([2, 2], {"unknown": [2]}, "items-duplicated"),
        ([2], {"in_flight": [2]}, "holds"),
        ([], {"in_flight": [2]}, "holds"),
        ([1, 2], {"acked": [1], "rejected": [2]}, "rejected-applied"),
        ([1, 9], {"acked": [1]}, "items-invented"),
        ([1, 9], {"acked": [1], "unknown": [None]}, "holds"),
        ([1, 9, 9], {"acked": [1], "unknown": [None]}, "items-invented"),
        ([1, 9, 9], {"acked": [1], "unknown": [None], "occurs": "at_least_once"}, "holds"),
        ([1, 1], {"acked": [1], "unknown": [None]}, "items-duplicated"),
        ([1, 1, 1], {"acked": [1, 1], "unknown": [None]}, "holds"),
        ([1, 1, 1, 9], {"acked": [1, 1], "unknown": [None]}, "items-invented"),
        ([1, 2, 9], {"acked": [1], "rejected": [2], "ignore_others": True}, "holds"),
        ([1], {"acked": [1, 1], "occurs": "at_least_once"}, "items-missing"),
        ([], {"acked": [1], "occurs": "at_most_once"}, "holds"),
        ([1], {"acked": [1, 1], "distinct": True}, "holds"),
        ([1, 1], {"acked": [1, 1], "distinct": True}, "items-duplicated"),
        ([1], {"acked": [1], "distinct": True, "baseline": QueryAnswer([1])}, "holds"),
        ([1, 1, 9], {"acked": [1], "baseline": QueryAnswer([1, 9])}, "holds"),
        ([1], {"acked": [1], "baseline": QueryAnswer([1])}, "items-missing"),
        (["seed"], {"acked": [1], "baseline": QueryAnswer(["seed"])}, "items-missing"),
        ([1, 9], {"acked": [1], "baseline": None}, "no-baseline"),
        ([1, 1], {"acked": [1], "baseline": None}, "items-duplicated"),
        ([9], {"acked": [1], "baseline": None}, "items-missing"),
        ([{"id": 1}], {"acked": [1]}, "shape-mismatch"),
        ({"ids": [1]}, {"acked": [1]}, "shape-mismatch"),
        ([[1, "paid"]], {"acked": [1]}, "shape-mismatch"),
        (["ord-1"], {"acked": [1]}, "shape-mismatch"),
        (["1.50"], {"acked": [1.5]}, "shape-mismatch"),
        ([1.5], {"acked": ["1.50"]}, "shape-mismatch"),
        (["1.5"], {"acked": ["1.50"]}, "items-missing"),
    ],
)
def test_values_are_counted(result: Any, setup: dict[str, Any], code: str) -> None:
    assert short_code(assess(result, expect=EACH, **setup)) == code


@pytest.mark.parametrize(
    ("result", "baseline", "code"),
    [
        ([[2]], NOTHING, "holds"),
        (text("3"), NOT_FOUND, "holds"),
        (4, NOTHING, "wrong-count"),
        (text(None), NOTHING, "wrong-count"),
        (12, QueryAnswer([[10]]), "holds"),
        (2, text("10"), "wrong-count"),
        (12, None, "no-baseline"),
        (1, None, "wrong-count"),
        ([1, 2], NOTHING, "shape-mismatch"),
    ],
)
def test_count_is_between_acknowledged_and_possible_operations(
    result: Any, baseline: QueryAnswer | None, code: str
) -> None:
    orders: dict[str, Any] = {"acked": [1, 2], "unknown": [3], "rejected": [4]}
    assert short_code(assess(result, expect="{order.count}", baseline=baseline, **orders)) == code


@pytest.mark.parametrize(
    "document",
    [
        [{"item": 1, "id": 7}, {"item": 1, "id": 8}],
        {"data": {"all orders": [{"order": {"id": 7}}, {"order": {"id": 8}}]}},
        {"pages": [1], "ids": [7, 8]},
        [["paid", 7], ["paid", 8]],
        {"7": "paid", "8": "paid"},
    ],
)
def test_suggested_path_selects_the_expected_values(document: Any) -> None:
    path = find_matching_path(document, [7, 8], wants_list=True)
    assert path and list(map(int, select_path(document, path))) == [7, 8]


@pytest.mark.parametrize(
    ("expect", "results", "code"),
    [
        ("{order.id}", [1, 2], "holds"),
        ("{order.id}", [1, NOT_FOUND], "items-missing"),
        ("{order.id}", [QueryAnswer(error="timeout"), []], "items-missing"),
        ("{order.id}", [QueryAnswer(error="timeout"), 2], "query-failed"),
        ("{order.id}", [[[1]], [[2], [2]]], "wrong-value"),
        ("{order.id}", [{"id": 1}, {"id": 2}], "shape-mismatch"),
        (["{order.id}", "paid"], [[[1, "paid"]], [[2, "paid"]]], "holds"),
        ({"equals": {"ref": "o-{order.id}"}}, [{"ref": "o-1"}, {"ref": "o-2"}], "holds"),
        ("o-{order.id}", ["o-1", "o-1"], "wrong-value"),
        ("empty", [NOT_FOUND, []], "holds"),
        ("empty", [NOT_FOUND, {"id": 2}], "not-empty"),
        ("not_empty", [{"id": 1, "tags": [], "state": "paid"}], "holds"),
        ("not_empty", [{"order": {"state": "paid", "note": None}}], "holds"),
        ("not_empty", [{"id": 1}, {"id": 2, "state": "weg"}], "ambiguous-result"),
        ("not_empty", [{"id": 1}, {"state": "weg"}, NOT_FOUND], "items-missing"),
        ("not_empty", [{"items": [], "took": 9}], "ambiguous-result"),
        ("not_empty", [{"id": 1, "x": False}], "ambiguous-result"),
        ("not_empty", [{"data": {"order": None}}], "items-missing"),
        ("empty", [{"data": {"order": None}}], "ambiguous-result"),
        ({"equals": {"id": "{order.id}"}}, [{"id": 1}, {"state": "weg"}], "wrong-value"),
    ],
)
def test_lookups_are_combined(expect: Any, results: list[Any], code: str) -> None:
    lookups = tuple(QueryLookup({"id": n}, as_answer(found)) for n, found in enumerate(results, 1))
    prop = parse_query({"get": "/{order.id}", "expect": expect})
    control = QueryLookup({"id": 99}, NOT_FOUND)
    evaluation = Evaluation(EvaluationPhase.POLL, 0, 0, lookups=lookups, control=control)
    assert short_code(assess_evaluation(prop, evaluation, OperationLog(), None)) == code


@pytest.mark.parametrize(
    ("expectation", "dropped", "duplicated"),
    [
        ('expect: {contains_each: "{order.id}"}', "detected", "detected"),
        ('expect: {contains_each: "{order.id}"}, occurs: at_least_once', "detected", "permitted"),
        ('expect: {contains_each: "{order.id}"}, occurs: at_most_once', "permitted", "detected"),
        ('expect: "{order.count}"', "detected", "detected"),
    ],
)
def test_property_detects_dropped_and_duplicated_orders(
    expectation: str, dropped: str, duplicated: str
) -> None:
    def classify(orders: list[int]) -> str:
        result = len(orders) if "count" in expectation else orders
        assessment = assess(result, acked=[1, 2], **yaml.safe_load(f"{{{expectation}}}"))
        return "detected" if assessment.code else "permitted"

    assert classify([1, 2]) == "permitted"
    assert (classify([1]), classify([1, 2, 2])) == (dropped, duplicated)


@pytest.mark.parametrize("result", [text([None, None]), [[None]], [[None, None]]])
def test_nulls_do_not_satisfy_not_empty(result: Any) -> None:
    assert short_code(assess(result, expect="not_empty")) == "empty"


@pytest.mark.parametrize(
    ("cell", "expect", "code"),
    [([1, 2], EACH, "holds"), ([1, 2, 2], EACH, "items-duplicated"), (None, [], "holds")],
)
def test_single_cell_with_a_list_is_that_list(cell: Any, expect: Any, code: str) -> None:
    prop = parse_query({"expect": expect})
    query = replace(prop.query, get="", sql="select json_agg(id) from t")
    log = OperationLog()
    for id_ in (1, 2):
        log.add(invocation := invoke("order", {"id": id_}, process=0, time=0))
        log.add(replace(invocation, type=OK, time=1))
    evaluation = Evaluation(EvaluationPhase.POLL, ASKED, ASKED + 1, QueryAnswer([[cell]]))
    assessment = assess_evaluation(replace(prop, query=query), evaluation, log, NOTHING)
    assert short_code(assessment) == code


@pytest.mark.parametrize(("key", "advice"), [("stok", "stock"), ("price", "to_number")])
def test_advice_keeps_the_filter_of_a_path(key: str, advice: str) -> None:
    answer = QueryAnswer({"items": [{"stock": 1, "price": "5.00"}]}, path_missing=True)
    remedy = assess(answer, value_path=f"items[?{key} < `0`]", expect="empty").remedy
    assert advice in remedy.partition("correct the path")[2]
