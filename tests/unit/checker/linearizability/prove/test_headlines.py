"""Headlines say what happened to the user's data, and blame the right operation."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op, keyed_op, ok_op, pending_op
from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.lookup import resolve_model
from weaklink.checker.properties import WORKLOAD_CHECKERS
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.base.plugins import import_object
from weaklink.harness.results.headlines import format_headline
from weaklink.harness.results.outcomes import CheckOutcome, compare_with_expected


def check_invalid(model: str, *parts: list[Any]) -> CheckResult:
    checker = import_object(WORKLOAD_CHECKERS[model[7:]])() if model.startswith("jepsen:") else None
    result: CheckResult = (checker or LinearizabilityChecker(resolve_model(model))).check(
        build_history(*parts), default_budget()
    )
    assert result.verdict == Verdict.INVALID
    return result


def sequential_ops(*ops: tuple[Any, ...]) -> list[list[Any]]:
    """Build sequential `(f, value[, result])` operations through n1, one process each."""
    return [
        [
            (10 * i, i, "invoke", f, value),
            (10 * i + 1, i, "ok", f, result[0] if result else value, {"node": "n1"}),
        ]
        for i, (f, value, *result) in enumerate(ops)
    ]


def read(value: Any) -> tuple[Any, ...]:
    return "read", None, value


WRITE_1 = ("write", 1)
WRITE_2 = ("write", 2)
INCREMENT = ("increment", 1, None)
ENQUEUE_1 = ("enqueue", 1)
ENQUEUE_2 = ("enqueue", 2)
DEQUEUE_1 = ("dequeue", None, 1)

HEADLINES = [
    (
        "register",
        [WRITE_1, WRITE_2, read(1)],
        "n1 returned 1 after 2 had been written (stale read)",
    ),
    (
        "register",
        [WRITE_1, WRITE_1, WRITE_2, read(1)],
        "n1 returned 1 after 2 had been written (stale read)",
    ),
    (
        "register",
        [WRITE_1, read(None)],
        "n1 returned nothing after 1 had been written (stale read)",
    ),
    (
        "register",
        [WRITE_1, WRITE_2, read(1), read(1)],
        "2 was acknowledged, but all 2 later reads returned 1 (lost write)",
    ),
    (
        "register",
        [WRITE_1, WRITE_2, read(1), read(1), read(2)],
        "n1 returned 1 after 2 had been written (stale read)",
    ),
    ("register", [WRITE_1, read(7)], "n1 returned 7, which was never written"),
    (
        "cas-register",
        [WRITE_1, ("cas", [1, 2]), ("cas", [1, 3])],
        "two compare-and-sets both replaced 1 (lost update)",
    ),
    (
        "cas-register",
        [WRITE_1, WRITE_2, ("cas", [1, 3])],
        "a compare-and-set matched 1 after 2 had been written",
    ),
    (
        "counter",
        [INCREMENT, INCREMENT, read(1)],
        "the counter is too low: n1 returned 1, but at least 2 had been added",
    ),
    (
        "counter",
        [INCREMENT, read(3)],
        "the counter is too high: n1 returned 3, but at most 1 had been added",
    ),
    ("counter", [("increment", 1, 1)] * 2, "two increments both returned 1 (lost update)"),
    (
        "set",
        [("add", 1), ("add", 2), ("add", 3), read([2])],
        "n1 did not return 2 of 3 acknowledged elements",
    ),
    ("set", [("add", 1), read([1, 5])], "n1 returned 5, which was never added"),
    ("append-list", [("append", 1), read([])], "n1 did not return 1, which had been acknowledged"),
    (
        "append-list",
        [("append", 1), read([1, 1])],
        "n1 returned an element twice, though it was added only once",
    ),
    ("fifo-queue", [ENQUEUE_1, DEQUEUE_1, DEQUEUE_1], "the queue delivered 1 twice"),
    ("fifo-queue", [ENQUEUE_2, ENQUEUE_1, DEQUEUE_1], "the queue delivered 1 out of order"),
    ("fifo-queue", [ENQUEUE_2, DEQUEUE_1], "the queue delivered 1, which was never put in"),
    ("stack", [("push", 1), ("pop", None)], "the stack said that it was empty when it was not"),
    ("mutex", [("acquire", None)] * 2, "the lock was granted while it was still held"),
    ("leased-lock", [("acquire", None, 34)] * 2, "the fencing token 34 was given out twice"),
    (
        "leased-lock",
        [("acquire", None, 34), ("acquire", None, 33)],
        "the fencing token went back from 34 to 33",
    ),
    ("unique-ids", [("generate", None, 5)] * 2, "the id 5 was given out twice"),
    (
        "set",  # With removes, there is no specific headline.
        [("add", 1), ("remove", 1), read([1])],
        "a read through n1 returned [1], though no order of the operations allows it",
    ),
    ("jepsen:set", [("add", 1), ("add", 2), read([2])], "1 of 2 acknowledged elements lost"),
    (
        "jepsen:counter",
        [("add", 2), read(1)],
        "the counter is too low: it read 1, but at least 2 had been added",
    ),
    (
        "jepsen:total-queue",
        [ENQUEUE_1, ENQUEUE_2, ("drain", None, [2])],
        "1 of 2 acknowledged values were never dequeued",
    ),
]


@pytest.mark.parametrize(("model", "ops", "expected"), HEADLINES)
def test_headline_says_what_happened_to_the_data(model: str, ops: list[Any], expected: str) -> None:
    result = check_invalid(model, *sequential_ops(*ops))
    assert result.summary == result.anomalies[0].headline == expected


def test_write_is_not_called_lost_where_only_another_node_was_read() -> None:
    reads = [ok_op(t, t + 1, 1, "read", None, node="n2") for t in (5, 7)]
    result = check_invalid("register", ok_op(0, 1, 0, "write", 1, node="n1"), *reads)
    assert result.summary == "n2 returned nothing after 1 had been written (stale read)"


@pytest.mark.parametrize("before", [[], ok_op(0, 1, 9, "write", 15)], ids=["unique", "searched"])
@pytest.mark.parametrize("is_old_first", [True, False])
def test_disagreeing_reads_blame_the_one_with_the_older_value(
    before: list[Any], is_old_first: bool
) -> None:
    old, new = (220, 250) if is_old_first else (250, 220)
    parts = [
        before,
        ok_op(100, 160, 0, "write", 15, node="n1"),
        ok_op(150, 190, 3, "write", 16, node="n1"),
        ok_op(old, old + 20, 11, "read", 15, node="n2"),
        ok_op(new, new + 10, 0, "read", 16, node="n1"),
    ]
    (anomaly,) = check_invalid("register", *parts).anomalies
    assert build_history(*parts).ops[anomaly.proof.culprit].process == 11
    assert anomaly.description.startswith("read by process 11 through n2 returned 15 at ")
    newer = (
        "16 had been written" if is_old_first else "another read had returned the newer value 16"
    )
    assert anomaly.headline == f"n2 returned 15 after {newer} (stale read)"


def test_counter_says_how_many_increments_were_possible() -> None:
    indeterminate = [pending_op(5, process, "increment", 1) for process in (7, 8)]
    (anomaly,) = check_invalid(
        "counter", *sequential_ops(INCREMENT, read(9)), *indeterminate
    ).anomalies
    assert anomaly.description.endswith(
        "1 had certainly been added, and up to 2 more may have been"
    )


def test_lost_element_message_uses_the_times_of_its_add() -> None:
    history = build_history(
        keyed_op(1_000, 1_100, 0, "add", 7, 7, node="n1"),  # Not lost: n1 still has it.
        fault_op(8_999, "start-partition", state="installed", description="[n2]"),
        keyed_op(10_000, 10_100, 0, "add", 353, 353, node="n2"),
        fault_op(11_999, "kill", state="installed", description="n2"),
        keyed_op(16_000, 16_691, 1, "elements", None, [7], node="n1"),
        keyed_op(16_000, 16_691, 2, "elements", None, [], node="n2"),
    )
    result = LostWritesChecker().check(history, default_budget())
    assert (
        format_headline({"lost-writes": compare_with_expected("lost-writes", result, {})})
        == "1 of 2 acknowledged elements lost"
    )
    assert result.anomalies[0].message.endswith(
        "the first of them is 353; add 353 of key 1 was acknowledged through n2 at 10.1 s,"
        " 1.1 s after the start of the partition [n2] and 1.9 s before kill n2"
    )


@pytest.mark.parametrize(
    ("name", "outcome", "expected"),
    [
        ("lost-writes", CheckOutcome(Verdict.VALID, Verdict.VALID), ""),
        ("lost-writes", CheckOutcome(Verdict.INVALID, Verdict.INVALID, "all is lost"), ""),
        (
            "lost-writes",
            CheckOutcome(Verdict.VALID, Verdict.INVALID),
            'The check "lost-writes" was expected to fail, but no violation was found',
        ),
        (
            "all is paid",
            CheckOutcome(Verdict.UNKNOWN, Verdict.VALID, "the query never ran", is_property=True),
            'No verdict from the property "all is paid": the query never ran',
        ),
        (
            "node-crashes",
            CheckOutcome(Verdict.INVALID, Verdict.VALID, "n2 ended\n  panic: x"),
            "n2 ended",
        ),
        (
            "mine",
            CheckOutcome(Verdict.INVALID, Verdict.VALID, "word " * 99),
            "Word" + " word" * 30 + "...",
        ),
    ],
)
def test_run_has_headline_only_for_unexpected_verdict(
    name: str, outcome: CheckOutcome, expected: str
) -> None:
    assert format_headline({name: outcome}) == expected
