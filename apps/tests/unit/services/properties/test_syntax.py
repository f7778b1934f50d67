"""Tests for parsing and validating a plan's properties."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.programs import option_errors
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.properties.syntax import QueryProperty, parse_properties

OP_TEMPLATES = parse_custom_operations(
    {"operations": {"order": {"post": "/", "json": {"id": "{unique}", "item": "{1..5}"}}}}
)


def parse_query(**query: Any) -> QueryProperty:
    entries = [{"name": "it holds", "eventually": query}]
    (prop,) = parse_properties(entries, OP_TEMPLATES)
    assert isinstance(prop, QueryProperty)
    return prop


def test_query_with_placeholders_runs_once_per_operation() -> None:
    prop = parse_query(get="/orders/{order.id}", value_path="item", expect="{order.item}")
    assert (prop.for_each, prop.query.get) == ("order", "/orders/{id}")
    assert prop.required_fields == ("id", "item")


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT COUNT(*) FROM t",
        "select coalesce(sum(n), 0) from t where note = 'group by'",
        "select count(*) from (select id from t group by id having count(*) > 1) twice",
        "with d as (select id from t group by id) select count(*) from d",
        "select exists (select 1 from t)",
        "select extract(epoch from max(at)) from t",
    ],
)
@pytest.mark.parametrize("expect", ["empty", "not_empty"])
def test_emptiness_of_a_single_aggregate_is_rejected(statement: str, expect: str) -> None:
    errors = option_errors(lambda: parse_query(sql=statement, expect=expect))
    assert errors == [("0.eventually.expect", "conflict")]


@pytest.mark.parametrize(
    "statement",
    [
        "select id, count(*) from t group by id",
        "select max(n) from t having max(n) > 3",
        "select count(*) over () from t",
        "select id from t where n > (select max(n) from u)",
        "select id, (select count(*) from u) from t",
        "select 1 where exists (select 1 from t)",
        "select account_count from t",
    ],
)
def test_emptiness_of_other_statements_is_accepted(statement: str) -> None:
    assert parse_query(sql=statement, expect="empty").expect == "empty"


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
        ({"always": {"sql": "s", "expect": 1, "settle": "1s"}}, "0.always.settle", "conflict"),
        ({"always": {"sql": "s", "expect": 1, "distinct": True}}, "0.always.distinct", "conflict"),
        (
            {"always": {"sql": "s", "expect": ["{order.count}"]}},
            "0.always.expect.0",
            "invalid-value",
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


@pytest.mark.parametrize(
    ("command", "expect"),
    [("type", "not_empty"), ("EXISTS", "empty"), ("TTL", "not_empty"), ("PTTL", {"max": 9})],
)
def test_expectation_that_overlooks_a_missing_redis_key_is_rejected(
    command: str, expect: Any
) -> None:
    errors = option_errors(lambda: parse_query(redis=[command, "k"], expect=expect))
    assert errors == [("0.eventually.expect", "conflict")]


@pytest.mark.parametrize(
    ("command", "expect"),
    [("TYPE", "none"), ("GET", "empty"), ("TTL", {"min": -2, "max": 9}), ("LLEN", {"max": 9})],
)
def test_other_expectations_of_redis_replies_are_accepted(command: str, expect: Any) -> None:
    assert parse_query(redis=[command, "k"], expect=expect).query.redis == [command, "k"]
