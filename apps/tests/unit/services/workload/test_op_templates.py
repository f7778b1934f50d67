"""Tests for parsing a plan's custom operations and generating their values."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.programs import option_errors
from weaklink.apps.services.op_templates import OperationTemplate, parse_custom_operations
from weaklink.apps.services.workload.sampler import OperationSampler

ORDER = {"post": "/orders", "json": {"id": "{unique}", "item": "{1..5}"}, "capture": {"token": "t"}}


def parse_operations(config: Any) -> dict[str, OperationTemplate]:
    return parse_custom_operations({"operations": config})


def test_values_are_named_and_generated_in_plan_order() -> None:
    path = {"post": "/{unique}/{1..2}"}
    body = {"json": {"id": "{unique}"}}
    assert list(parse_operations({"a": path | body})["a"].expressions) == ["unique", "_1_2"]
    assert list(parse_operations({"a": body | path})["a"].expressions) == ["id", "_1_2"]


def test_values_take_the_field_name_unless_named_explicitly() -> None:
    templates = parse_operations(
        {"order": ORDER, "pay": {"post": "/pay/{order.id}?sum={amount=1..100}"}}
    )
    assert templates["order"].requests[0].json == {"id": "{id}", "item": "{item}"}
    assert templates["pay"].requests[0].post == "/pay/{order_id}?sum={amount}"
    assert templates["order"].fields == {"id", "item", "token"}


def test_repeated_placeholder_in_an_operation_has_one_value() -> None:
    templates = parse_operations(
        {"move": {"sql": ["insert {unique}", "update {unique} {a=1..9} {a}"]}}
    )
    assert list(templates["move"].expressions) == ["unique", "a"]


def test_operation_is_not_generated_before_its_dependency() -> None:
    sampler = OperationSampler(
        parse_operations({"order": ORDER, "pay": {"post": "/{order.token}", "weight": 99}}),
        Random(1),
    )
    assert {sampler.sample()[0] for _ in range(20)} == {"order"}
    sampler.record_ok("order", {"id": 7, "token": "abc"})
    samples = [sampler.sample() for _ in range(20)]
    assert ("pay", {"order_token": "abc"}) in samples


def test_unique_values_differ_and_ranges_are_respected() -> None:
    sampler = OperationSampler(parse_operations({"order": ORDER}), Random(2))
    values = [sampler.sample()[1] for _ in range(200)]
    assert len({value["id"] for value in values}) == 200
    assert {value["item"] for value in values} == {1, 2, 3, 4, 5}


@pytest.mark.parametrize(
    ("config", "path", "code"),
    [
        ({}, "operations", "out-of-range"),
        ({"order": 5}, "operations.order", "wrong-type"),
        ({"Order": ORDER}, "operations.Order", "invalid-value"),
        ({"order": {"post": "/", "sql": "select"}}, "operations.order", "conflict"),
        ({"order": {"post": "/", "weight": 0}}, "operations.order.weight", "out-of-range"),
        ({"order": {"post": "/", "key_order": []}}, "operations.order.key_order", "unknown-key"),
        ({"pay": {"post": "/{ordr.id}"}, "order": ORDER}, "operations.pay", "unknown-name"),
        ({"pay": {"post": "/{order.idd}"}, "order": ORDER}, "operations.pay", "unknown-name"),
        ({"pay": {"post": "/{pay.id}", "capture": {"id": "id"}}}, "operations", "conflict"),
    ],
)
def test_error_has_the_path_of_its_operation(config: Any, path: str, code: str) -> None:
    assert option_errors(lambda: parse_operations(config)) == [(path, code)]


def sample_fields(operation: Any) -> dict[str, Any]:
    return OperationSampler(parse_operations({"order": operation}), Random(0)).sample()[1]


def test_field_has_the_whole_value_that_was_sent() -> None:
    body = {"id": "ord-{unique}", "ref": "{unique}", "raw": '{"n":{unique}}'}
    fields = sample_fields({"put": "/{unique}", "json": body})
    assert fields == {"unique": 1, "id": "ord-1", "ref": 1, "raw": '{"n":1}'}


def test_outermost_field_keeps_a_repeated_name() -> None:
    body = {"customer": {"id": "{7..7}"}, "id": "{unique}", "lines": [{"id": "{8..8}"}]}
    assert sample_fields({"post": "/", "json": body}) == {
        "customer_id": 7,
        "id": 1,
        "lines_0_id": 8,
    }


def test_operation_whose_capture_failed_is_not_referenced() -> None:
    templates = parse_operations({"order": ORDER, "pay": {"post": "/{order.token}", "weight": 99}})
    sampler = OperationSampler(templates, Random(1))
    sampler.record_ok("order", {"id": 7})
    assert {sampler.sample()[0] for _ in range(20)} == {"order"}


def test_records_of_one_operation_belong_to_one_login() -> None:
    create = {"post": "/", "json": {"id": "{unique}"}}
    templates = parse_operations({"a": create, "b": create, "link": {"put": "/{a.id}/{b.id}"}})
    sampler = OperationSampler(templates, Random(0))
    sampler.record_ok("a", {"id": 1, "login#": 1})
    sampler.record_ok("b", {"id": 2, "login#": 2})
    assert templates["link"] not in sampler.list_eligible()
    for name, owner in (("a", 2), ("b", 1), ("a", 3)):
        sampler.record_ok(name, {"id": owner, "login#": owner})
    drawn = {tuple(sampler.generate_values(templates["link"]).values()) for _ in range(30)}
    assert drawn == {(1, 1, 1), (2, 2, 2)}
