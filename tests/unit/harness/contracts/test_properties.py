"""Tests for checking a plan's properties against query responses and acknowledged operations."""

from __future__ import annotations

import re
from typing import Any

import pytest
import yaml

from tests.support.builders.programs import option_errors
from tests.support.paths import ROOT
from weaklink.harness.contracts.op_templates import parse_custom_operations
from weaklink.harness.contracts.properties import AcknowledgedOps, QueryProperty, parse_properties

OP_TEMPLATES = parse_custom_operations(
    {"operations": {"order": {"post": "/", "json": {"id": "{unique}", "item": "{1..5}"}}}}
)


def recorded_orders() -> AcknowledgedOps:
    """Return orders of which 1 and 2 are acknowledged, 3 is indeterminate and 4 failed."""
    orders = AcknowledgedOps()
    for number in (1, 2, 3, 4):
        orders.record("order", number, {"id": number, "item": 5}, is_acknowledged=number < 3)
    orders.discard("order", 4)
    return orders


def make_property(**query: Any) -> QueryProperty:
    (prop,) = parse_properties(
        [{"name": "it holds", "eventually": {"sql": "select", **query}}], OP_TEMPLATES
    )
    assert isinstance(prop, QueryProperty)
    return prop


@pytest.mark.parametrize(
    ("query", "satisfying", "violating"),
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
def test_response_satisfies_or_violates_a_property(
    query: Any, satisfying: Any, violating: Any
) -> None:
    prop = make_property(**query)
    assert [
        response for response in satisfying if prop.find_violation(response, recorded_orders())
    ] == []
    assert [
        response for response in violating if not prop.find_violation(response, recorded_orders())
    ] == []


def test_query_with_placeholders_runs_once_per_operation() -> None:
    config = {"get": "/orders/{order.id}", "value_path": "item", "expect": "{order.item}"}
    (prop,) = parse_properties([{"name": "orders can be seen", "eventually": config}], OP_TEMPLATES)
    assert isinstance(prop, QueryProperty)
    assert prop.for_each == "order" and prop.query.get == "/orders/{id}"
    assert (
        prop.find_violation(
            [[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, 5]], recorded_orders()
        )
        is None
    )
    violation = prop.find_violation(
        [[{"id": 1, "item": 5}, 5], [{"id": 2, "item": 5}, None]], recorded_orders()
    )
    assert (
        violation and "found nothing, not 5" in violation.message and 2 in violation.related_values
    )


MUTATION_DOCS = (ROOT / "docs/reference/mutation-testing.md").read_text()
DOCUMENTED_MUTATIONS = re.findall(
    r"^\| `(expect: .+?)` \| (\w+) \| (\w+) \|$", MUTATION_DOCS, re.MULTILINE
)


@pytest.mark.parametrize(("expectation", "dropped", "duplicated"), DOCUMENTED_MUTATIONS)
def test_property_detects_mutations_as_documented(
    expectation: str, dropped: str, duplicated: str
) -> None:
    prop, recorded = make_property(**yaml.safe_load(f"{{{expectation}}}")), AcknowledgedOps()
    for number in (1, 2):
        recorded.record("order", number, {"id": number}, is_acknowledged=True)

    def classify(orders: list[int]) -> str:
        response = len(orders) if "count" in expectation else orders
        return "detected" if prop.find_violation(response, recorded) else "permitted"

    assert classify([1, 2]) == "permitted"
    assert (classify([1]), classify([1, 2, 2])) == (dropped, duplicated)


@pytest.mark.parametrize(
    ("config", "path", "code"),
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
def test_error_has_the_path_of_its_property(config: Any, path: str, code: str) -> None:
    errors = option_errors(lambda: parse_properties([{"name": "a", **config}], OP_TEMPLATES))
    assert errors == [(path, code)]


def test_duplicate_property_names_are_rejected() -> None:
    entry = {"name": "a", "always": {"sql": "select", "expect": 1}}
    errors = option_errors(lambda: parse_properties([entry, entry], OP_TEMPLATES))
    assert errors == [("1.name", "duplicate-key")]
