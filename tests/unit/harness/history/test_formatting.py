"""A sentence and a label say the same of an operation."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.history.formatting import (
    bare,
    describe,
    few,
    listed,
    route,
    say,
    several,
    show_error,
    value,
    zxid,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import fail, info, invoke, ok


@pytest.mark.parametrize(
    ("f", "given", "answer", "sentence", "label"),
    [
        ("write", "{a}", "{a}", 'write "{a}" was acknowledged', "write {a} ✓"),
        ("write", None, None, "write null was acknowledged", "write null ✓"),
        ("write", 7, 3, "write 7 was acknowledged", "write 7 → 3"),
        ("write", 7, [5, 7], "write 7 was acknowledged", "write 7 → token 5"),
        ("write", 1, [1, 1], "write 1 was acknowledged", "write 1 → [1, 1]"),
        ("write", 1, [None, 1], "write 1 was acknowledged", "write 1 → [null, 1]"),
        ("increment", 1, 1, "increment 1 returned 1", "increment 1 → 1"),
        ("increment", 1, None, "increment 1 was acknowledged", "increment 1 ✓"),
        ("read", None, {"token": 1}, 'read returned {"token": 1}', 'read → {"token": 1}'),
        ("exists", "a", False, 'exists "a" returned false', "exists a → false"),
        ("pop", None, None, "pop found nothing", "pop → nothing"),
        ("txn", [["r", "x", None]], [["r", "x", 1]], 'txn (r "x" 1) was committed', "r x 1 ✓"),
        ("setData", ["/a", 5, 2], None, "setData /a to 5 was acknowledged", "setData /a 5 2 ✓"),
        ("delete", ["a", 1], None, 'delete ["a", 1] was acknowledged', 'delete ["a", 1] ✓'),
    ],
)
def test_sentence_and_label(f: str, given: Any, answer: Any, sentence: str, label: str) -> None:
    call = Call(asked := invoke(f, given), ok(asked, answer))
    assert (f"{say(call).what} {say(call).came}", describe(call)) == (sentence, label)


def test_take_that_was_refused_as_empty_found_nothing() -> None:
    asked = invoke("dequeue", process=3, key="q", node="n2")
    call = Call(asked, fail(asked, "empty"))
    assert say(call, False).whole == 'dequeue of key "q" by process 3 through n2 found nothing'
    assert (describe(call), route(call)) == ("dequeue → nothing", "process 3 → n2")


def test_counts_and_lists() -> None:
    assert [several(1, "run"), several(1277, "run")] == ["1 run", "1,277 runs"]
    assert [few("ab"), few("abcde")] == ["a, b", "a, b, c and 2 more"]
    assert [listed("a", "or"), listed("abc", "or")] == ["a", "a, b or c"]
    assert [zxid(2 << 32 | 15), zxid(89)] == ["2:15", "89"]


def test_value_hides_what_a_terminal_would_obey() -> None:
    assert value("a\u202e  \x1b") == '"a�  \\u001b"'


def test_operations_in_words() -> None:
    write, read, cas = invoke("write", 7), invoke("read"), invoke("cas", (3, 5))
    refused = fail(cas, "precondition-failed", observed=4)
    told = [
        describe(Call(write, ok(write, 7))),
        describe(Call(write, info(write, "timeout"))),
        describe(Call(write, None)),
        describe(Call(read, ok(read, 4))),
        describe(Call(read, ok(read, None))),
        describe(Call(read, fail(read, ["timeout", "n1"]))),
        describe(Call(cas, ok(cas, (3, 5)))),
        describe(Call(cas, refused)),
        describe(Call(cas, fail(cas, None))),
    ]
    assert told == [
        "write 7 ✓", "write 7 ?", "write 7 ?", "read → 4", "read → nothing", "read ✗ timeout",
        "cas 3→5 ✓", "cas 3→5 ✗ saw 4", "cas 3→5 ✗",
    ]  # fmt: skip


def test_transactions_in_words_by_their_parts() -> None:
    asked = invoke("txn", [["append", "x", 3], ["r", "y", None]])
    long = invoke("txn", [["r", "y", None]] * 4)
    told = [
        describe(Call(asked, ok(asked, [["append", "x", 3], ["r", "y", [1, 2]]]))),
        describe(Call(asked, info(asked, "timeout"))),
        describe(Call(asked, fail(asked, "aborted"))),
        describe(Call(long, ok(long, [["r", "y", [*range(30)]]] * 4))),
    ]
    assert told == [
        "append x 3, r y [1, 2] ✓", "append x 3, r y ?", "append x 3, r y ✗ aborted",
        "r y [..., 27, 28, 29] (30), " * 2 + "r y [..., 27, 28, 29] (30) and 1 more ✓",
    ]  # fmt: skip


def test_long_values_are_cut() -> None:
    assert show_error("x" * 100 + "new", 10) == "xxxxxxx..."
    assert bare("x" * 100 + "new", 20) == "..." + "x" * 14 + "new"
