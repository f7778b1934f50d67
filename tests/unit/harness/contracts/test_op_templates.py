"""Operations in a plan's own words: what is drawn for each."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.programs import option_errors
from weaklink.harness.contracts.op_templates import Drawer, OperationTemplate, custom_operations

ORDER = {"post": "/orders", "json": {"id": "{unique}", "item": "{1..5}"}, "capture": {"token": "t"}}


def operations(given: Any) -> dict[str, OperationTemplate]:
    return custom_operations({"operations": given})


def test_values_are_named_and_drawn_in_the_order_of_the_plan() -> None:
    path, body = {"post": "/{unique}/{1..2}"}, {"json": {"id": "{unique}"}}
    assert list(operations({"a": path | body})["a"].draws) == ["unique", "_1_2"]
    assert list(operations({"a": body | path})["a"].draws) == ["id", "_1_2"]


def test_values_are_called_as_the_fields_they_fill_or_as_they_are_named() -> None:
    kinds = operations({"order": ORDER, "pay": {"post": "/pay/{order.id}?sum={amount=1..100}"}})
    assert kinds["order"].request.json == {"id": "{id}", "item": "{item}"}
    assert kinds["pay"].request.post == "/pay/{order_id}?sum={amount}"
    assert kinds["order"].fields == {"id", "item", "token"}


def test_same_word_within_an_operation_is_the_same_value() -> None:
    kinds = operations({"move": {"sql": ["insert {unique}", "update {unique} {a=1..9} {a}"]}})
    assert list(kinds["move"].draws) == ["unique", "a"]


def test_operation_waits_for_the_one_whose_value_it_needs() -> None:
    drawer = Drawer(
        operations({"order": ORDER, "pay": {"post": "/{order.token}", "weight": 99}}), Random(1)
    )
    assert {drawer.draw()[0] for _ in range(20)} == {"order"}
    drawer.remember("order", {"id": 7, "token": "abc"})
    drawn = [drawer.draw() for _ in range(20)]
    assert ("pay", {"order_token": "abc"}) in drawn


def test_unique_values_differ_and_ranges_are_kept() -> None:
    drawer = Drawer(operations({"order": ORDER}), Random(2))
    values = [drawer.draw()[1] for _ in range(200)]
    assert len({value["id"] for value in values}) == 200
    assert {value["item"] for value in values} == {1, 2, 3, 4, 5}


@pytest.mark.parametrize(
    ("given", "path", "code"),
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
def test_error_has_the_path_of_its_operation(given: Any, path: str, code: str) -> None:
    assert option_errors(lambda: operations(given)) == [(path, code)]
