"""Operations in a plan's own words: what is drawn for each."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from weaklink.harness.contracts.op_templates import Drawer, operations

ORDER = {"post": "/orders", "json": {"id": "{unique}", "item": "{1..5}"}, "keep": {"token": "t"}}


def test_values_are_called_as_the_fields_they_fill_or_as_they_are_named() -> None:
    kinds = operations({"order": ORDER, "pay": {"post": "/pay/{order.id}?sum={amount=1..100}"}})
    assert kinds["order"].call["json"] == {"id": "{id}", "item": "{item}"}
    assert kinds["pay"].call == {"post": "/pay/{order_id}?sum={amount}"}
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
    ("given", "wrong"),
    [
        ({}, "expected requests by name"),
        ({"order": 5}, "operations.order: expected a request"),
        ({"order": {"post": "/", "weight": 0}}, "weight: expected more than 0"),
        ({"pay": {"post": "/{ordr.id}"}, "order": ORDER}, "there is no operation 'ordr'.*'order'"),
        ({"pay": {"post": "/{order.idd}"}, "order": ORDER}, "order has no 'idd': it has id, item"),
        ({"pay": {"post": "/{pay.id}", "keep": {"id": "id"}}}, "none can be the first"),
    ],
)
def test_mistake_names_its_operation(given: Any, wrong: str) -> None:
    with pytest.raises(ValueError, match=wrong):
        operations(given)
