"""Tests for formatting operations as sentences and as plot labels."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.text import join_truncated, join_with_conjunction, pluralize
from weaklink.harness.history.formatting import (
    describe_call,
    format_call_label,
    format_op_error,
    format_route,
    format_unquoted,
    format_value,
    format_zxid,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op, fail, info, invoke, ok


@pytest.mark.parametrize(
    ("f", "argument", "result", "sentence", "label"),
    [
        ("write", "{a}", "{a}", 'write "{a}" was acknowledged', "write {a} ✓"),
        ("write", None, None, "write null was acknowledged", "write null ✓"),
        ("write", 7, 3, "write 7 was acknowledged", "write 7 → 3"),
        ("write", 7, [5, 7], "write 7 was acknowledged", "write 7 → token 5"),
        ("write", 1, [1, 1], "write 1 was acknowledged", "write 1 → [1, 1]"),
        ("write", 1, [None, 1], "write 1 was acknowledged", "write 1 → [null, 1]"),
        ("increment", 1, 1, "increment 1 returned 1", "increment by 1 → 1"),
        ("increment", 1, None, "increment 1 was acknowledged", "increment by 1 ✓"),
        (
            "insert",
            [4, [None, 9]],
            None,
            "insert key 4 into table 2 was acknowledged",
            "insert key 4 into table 2 ✓",
        ),
        ("read", None, {"token": 1}, 'read returned {"token": 1}', 'read → {"token": 1}'),
        ("exists", "a", False, 'exists "a" returned false', "exists a → false"),
        ("pop", None, None, "pop found nothing", "pop → nothing"),
        (
            "txn",
            [["r", "x", None]],
            [["r", "x", 1]],
            'txn (r "x" 1) was committed',
            "read key x → 1 ✓",
        ),
        (
            "setData",
            ["/a", 5, 2],
            None,
            "setData /a to 5 was acknowledged",
            "setData /a to 5 (if at version 2) ✓",
        ),
        ("delete", ["a", 1], None, 'delete ["a", 1] was acknowledged', 'delete ["a", 1] ✓'),
    ],
)
def test_sentence_and_label(f: str, argument: Any, result: Any, sentence: str, label: str) -> None:
    call = Call(invocation := invoke(f, argument), ok(invocation, result))
    assert (
        f"{describe_call(call).request_text} {describe_call(call).outcome}",
        format_call_label(call),
    ) == (sentence, label)


def test_dequeue_that_failed_as_empty_is_described_as_finding_nothing() -> None:
    invocation = invoke("dequeue", process=3, key="q", node="n2")
    call = Call(invocation, fail(invocation, "empty"))
    assert (
        describe_call(call, False).full_text
        == 'dequeue of key "q" by process 3 through n2 found nothing'
    )
    assert (format_call_label(call), format_route(call)) == ("dequeue → nothing", "process 3 → n2")


def test_counts_and_lists() -> None:
    assert [pluralize(1, "run"), pluralize(1277, "run")] == ["1 run", "1,277 runs"]
    assert [join_truncated("ab"), join_truncated("abcde")] == ["a, b", "a, b, c and 2 more"]
    assert [join_with_conjunction("a", "or"), join_with_conjunction("abc", "or")] == [
        "a",
        "a, b or c",
    ]
    assert [format_zxid(2 << 32 | 15), format_zxid(89)] == ["2:15", "89"]


def test_terminal_control_characters_are_escaped() -> None:
    assert format_value("a\u202e  \x1b") == '"a�  \\u001b"'


def test_operation_labels() -> None:
    write = invoke("write", 7)
    read = invoke("read")
    cas = invoke("cas", (3, 5))
    rejected = fail(cas, "precondition-failed", observed=4)
    labels = [
        format_call_label(Call(write, ok(write, 7))),
        format_call_label(Call(write, info(write, "timeout"))),
        format_call_label(Call(write, None)),
        format_call_label(Call(read, ok(read, 4))),
        format_call_label(Call(read, ok(read, None))),
        format_call_label(Call(read, fail(read, ["timeout", "n1"]))),
        format_call_label(Call(cas, ok(cas, (3, 5)))),
        format_call_label(Call(cas, rejected)),
        format_call_label(Call(cas, fail(cas, None))),
    ]
    assert labels == [
        "write 7 ✓", "write 7 ?", "write 7 ?", "read → 4", "read → nothing", "read ✗ timeout",
        "cas 3→5 ✓", "cas 3→5 ✗ saw 4", "cas 3→5 ✗",
    ]  # fmt: skip


def test_transaction_labels_list_micro_operations() -> None:
    invocation = invoke("txn", [["append", "x", 3], ["r", "y", None]])
    long = invoke("txn", [["r", "y", None]] * 4)
    labels = [
        format_call_label(
            Call(invocation, ok(invocation, [["append", "x", 3], ["r", "y", [1, 2]]]))
        ),
        format_call_label(Call(invocation, info(invocation, "timeout"))),
        format_call_label(Call(invocation, fail(invocation, "aborted"))),
        format_call_label(Call(long, ok(long, [["r", "y", list(range(30))]] * 4))),
    ]
    assert labels == [
        "append 3 to key x, read key y → [1, 2] ✓",
        "append 3 to key x, read key y ?",
        "append 3 to key x, read key y ✗ aborted",
        ", ".join(["read key y → [..., 29] (30 items)"] * 3) + " and 1 more ✓",
    ]


def test_long_values_are_truncated() -> None:
    assert format_op_error("x" * 100 + "new", 10) == "xxxxxxx..."
    assert format_unquoted("x" * 100 + "new", 20) == "..." + "x" * 14 + "new"


@pytest.mark.parametrize(
    ("outcome", "fields", "expected"),
    [
        ("ok", {"id": 7}, 'order {"id": 7} by process 0 was acknowledged'),
        ("info", {"id": 7}, 'order {"id": 7} by process 0 got no response'),
        ("ok", {}, "order by process 0 was acknowledged"),
    ],
)
def test_operation_without_arguments_is_described_by_its_fields(
    outcome: str, fields: dict[str, int], expected: str
) -> None:
    call = Call(
        Op(index=0, time=0, type="invoke", process=0, f="order", value={}),
        Op(index=1, time=1, type=outcome, process=0, f="order", value=fields),
    )
    assert describe_call(call, is_timed=False).full_text == expected
