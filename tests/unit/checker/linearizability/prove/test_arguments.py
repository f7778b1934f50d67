"""A counterexample without a cycle says what was expected, why, and what came instead."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from weaklink.checker.base.budget import default_budget
from weaklink.checker.bounded_staleness import BoundedStalenessChecker
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.linearizability.prove.messages.notes import PROOF_ONLY_NOTE
from weaklink.checker.lookup import resolve_model
from weaklink.harness.report.proof_view import ProofView


def make_op(start: int, end: int, f: str, value: Any, result: Any) -> list[Any]:
    return [(start, start, "invoke", f, value), (end, start, "ok", f, result)]


def increment(start: int, end: int, result: int) -> list[Any]:
    return make_op(start, end, "increment", 1, result)


FAILED_WRITE = [(0, 0, "invoke", "write", 9), (1, 0, "fail", "write", 9)]
APPENDS = [ok_op(0, 1, 0, "append", 1), ok_op(2, 3, 0, "append", 2)]


@pytest.mark.parametrize(
    ("model", "ops", "expected"),
    [
        ("register", [FAILED_WRITE, ok_op(2, 3, 1, "read", 9)], "A tried, but was reported as"),
        ("register", [ok_op(2, 3, 1, "read", 9)], "A found 9, which was not there at the start"),
        (
            "counter",
            [increment(0, 1, 1), increment(2, 5, 2), increment(3, 6, 2)],
            "whichever of A and B came second had to return more than the first. Both returned 2.",
        ),
        (
            "counter",
            [increment(0, 1, 1), pending_op(2, 9, "increment", 1), ok_op(3, 4, 1, "read", 3)],
            "A could return at most 2, but it returned 3.",
        ),
        (
            "counter",
            [increment(0, 9, 3), increment(1, 3, 2)],
            "none returned 1. That leaves 1 total for 0 increments with an unknown result.",
        ),
        (
            "append-list",
            [*APPENDS, ok_op(4, 5, 1, "read", [1, 2, 2])],
            "Only one operation can have appended 2",
        ),
        (
            "fifo-queue",
            [
                ok_op(0, 1, 0, "enqueue", 1),
                ok_op(2, 3, 0, "enqueue", 2),
                pending_op(4, 9, "dequeue", None),
                make_op(5, 6, "dequeue", None, None),
            ],
            "Only 1 unanswered dequeue had begun, which can have removed at most 1 of these 2",
        ),
        (
            "unique-ids",
            [make_op(0, 1, "generate", None, 7), make_op(2, 3, "generate", None, 7)],
            "Whichever of A and B came second had to get a new ID. Both got 7.",
        ),
    ],
)
def test_violation_without_a_cycle_has_an_argument(
    model: str, ops: list[Any], expected: str
) -> None:
    checker = LinearizabilityChecker(resolve_model(model))
    (anomaly,) = checker.check(build_history(*ops), default_budget()).anomalies
    assert not anomaly.proof.cycle
    assert expected in anomaly.proof.notes[0]
    assert PROOF_ONLY_NOTE not in anomaly.proof.notes


def test_graph_of_divergent_reads_shows_both_although_one_also_missed_an_append() -> None:
    history = build_history(*APPENDS, ok_op(4, 5, 1, "read", [1, 2]), ok_op(6, 7, 1, "read", [2]))
    checker = LinearizabilityChecker(resolve_model("append-list"))
    (anomaly,) = checker.check(history, default_budget()).anomalies
    assert anomaly.proof.ops == (4, 6)
    assert anomaly.headline == "two reads contradict each other"
    assert "element number 1 is 1 in A, and 2 in B" in anomaly.proof.notes[0]


def test_long_read_is_labeled_with_the_element_that_it_lacks() -> None:
    adds = [ok_op(2 * i, 2 * i + 1, 0, "add", i) for i in range(60)]
    history = build_history(*adds, ok_op(200, 201, 1, "read", [i for i in range(60) if i != 7]))
    checker = LinearizabilityChecker(resolve_model("set"))
    (anomaly,) = checker.check(history, default_budget()).anomalies
    items = ProofView(anomaly, history).items
    assert [item.text for item in items.values()] == ["add 7 ✓", "read → 59 items, without 7"]


def test_argument_for_a_false_empty_result_covers_each_period() -> None:
    history = build_history(
        ok_op(0, 1, 0, "enqueue", 1),
        make_op(2, 20, "dequeue", None, None),
        ok_op(3, 4, 0, "enqueue", 2),
        pending_op(5, 9, "dequeue", None),
    )
    checker = LinearizabilityChecker(resolve_model("fifo-queue"))
    (anomaly,) = checker.check(history, default_budget()).anomalies
    first, second, conclusion = anomaly.proof.notes[:3]
    assert first.startswith("From when B began until D began: A had already put in 1,")
    assert second.startswith("From when D began until B finished: A and C had already put in")
    assert second.endswith("at most 1 of these 2 elements.")
    assert conclusion.startswith("So the queue was never empty while B ran")


def test_lag_of_a_read_follows_from_the_drawn_versions() -> None:
    increments = [increment(2 * i, 2 * i + 1, i + 1) for i in range(5)]
    history = build_history(*increments, ok_op(20, 21, 99, "read", 1))
    (anomaly,) = BoundedStalenessChecker(versions=2).check(history, default_budget()).anomalies
    assert anomaly.headline.startswith("a read was 4 versions behind")
    assert list(anomaly.proof.positions.values()) == ["version 5", "version 1"]
    assert "had to return version 3 or a later one. It returned version 1" in anomaly.proof.notes[0]
