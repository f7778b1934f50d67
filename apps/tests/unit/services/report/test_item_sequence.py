"""Tests for following an order through a history and the nodes' logs."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.report.item_sequence import follow_affected_item
from weaklink.apps.services.report.sequence_format import ItemSequence
from weaklink.apps.services.stubs.calls import StubCall, encode_stub_call
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.rules import BaseFindingCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import invoke, ok
from weaklink.harness.results.node_logs import LogLine

ORDERS = range(1, 31)
END = 1_000
TASK = "0c9d3f52-7a11-4b7e-9d0a-5e2f6c1b8a7d"


def follow(
    value: Any,
    *lines: tuple[int, str],
    code: BaseFindingCode = AppFindingCode.PROPERTY_ITEMS_DUPLICATED,
) -> ItemSequence | None:
    """Follow `value` in a run in which each order is charged, and most have the quantity 7."""
    ops = []
    for order in ORDERS:
        fields = {"id": order, "quantity": 7 if order % 5 else 2}
        invocation = invoke("order", fields, process=0)
        charge = StubCall(
            service="payments", method="POST", path="/c", json=fields, response=f"ch_100{order}"
        )
        events = invocation, ok(invocation, fields), encode_stub_call(charge)
        ops += [replace(op, time=10 * order + offset) for offset, op in enumerate(events)]
    history = History([replace(op, index=index) for index, op in enumerate(ops)])
    logs = [LogLine("worker1", time, number, text) for number, (time, text) in enumerate(lines)]
    result = CheckResult.invalid(code.finding("wrong", time_ns=END), {"offending_values": [value]})
    return follow_affected_item(result, history, logs)


def select_texts(sequence: ItemSequence | None, kind: str) -> list[str]:
    assert sequence
    return [step.text for step in sequence.steps if step.kind == kind]


def test_quantity_is_not_taken_for_an_id() -> None:
    sequence = follow(7)
    assert select_texts(sequence, "invocation") == ['order {"id": 7, "quantity": 7}']
    assert select_texts(sequence, "stub-call") == ['POST /c {"id": 7, "quantity": 7}']


def test_item_is_found_by_the_field_that_a_python_property_compared() -> None:
    ops = []
    for order in ORDERS:
        fields = {"id": order, "ref": 31 - order}
        invocation = invoke("order", fields, process=0)
        ops += [invocation, ok(invocation, fields)]
    history = History([replace(op, index=index, time=index) for index, op in enumerate(ops)])
    finding = AppFindingCode.PROPERTY_ITEMS_MISSING.finding("lost", time_ns=END)
    data = {"offending_values": [1], "offending_field": ["order", "ref"]}
    sequence = follow_affected_item(CheckResult.invalid(finding, data), history, [])
    assert select_texts(sequence, "invocation") == ['order {"id": 30, "ref": 1}']


@pytest.mark.parametrize(
    "line", ["order 7 failed", "GET /orders/7", "order_id=7", "charge(7,)", "saved ch_1007"]
)
def test_line_that_mentions_the_order_is_shown(line: str) -> None:
    assert select_texts(follow(7, (END, line)), "log") == [line]


@pytest.mark.parametrize(
    "line",
    [
        "order 17 failed",
        "saved ch_10077",
        "2024-01-7 7:07:7,007 tick",
        "7/Jan/2024 tick",
        "from 10.0.0.7",
        "took 7 ms, or 0.7 s",
        'File "a.py", line 7',
        "commit a7",
    ],
)
def test_line_with_the_same_digits_is_not_shown(line: str) -> None:
    assert not select_texts(follow(7, (END, line)), "log")


def test_number_counts_only_where_a_message_has_ids() -> None:
    lines = [(END, f"thread 7 charges order {order}") for order in ORDERS]
    assert select_texts(follow(7, *lines), "log") == ["thread 7 charges order 7"]


def test_banner_is_not_shown_when_it_repeats_after_a_restart() -> None:
    assert not select_texts(follow(7, (0, "booting worker 3"), (END, "booting worker 7")), "log")


def test_task_of_the_order_is_followed() -> None:
    lines = [f"task {TASK} received", f"task {TASK} charges order 7"]
    assert select_texts(follow(7, *((END, line) for line in lines)), "log") == lines


def test_wrong_sum_identifies_no_order() -> None:
    assert follow(7, code=AppFindingCode.PROPERTY_WRONG_VALUE) is None
