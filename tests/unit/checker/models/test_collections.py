"""Legal and illegal steps of the collection models."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from weaklink import UNKNOWN, FifoQueueModel, PriorityQueueModel, SetModel, StackModel, check
from weaklink.checker.interface import Verdict

EMPTY: Any = None


def apply_steps(model: Any, *steps: tuple[str, Any, Any]) -> Any:
    """Return the state after `steps`, or None if a step is illegal."""
    state = model.initial()
    for step in steps:
        state = model.step(state, *step)
        if state is None:
            return None
    return state


def test_queue_returns_oldest_first() -> None:
    put = [("enqueue", v, v) for v in (1, 2)]
    assert (
        apply_steps(
            FifoQueueModel(),
            *put,
            ("dequeue", EMPTY, 1),
            ("dequeue", EMPTY, 2),
            ("dequeue", EMPTY, EMPTY),
        )
        == ()
    )
    assert apply_steps(FifoQueueModel(), *put, ("dequeue", EMPTY, 2)) is None
    assert apply_steps(FifoQueueModel(), *put, ("dequeue", EMPTY, EMPTY)) is None
    assert apply_steps(FifoQueueModel(), *put, ("dequeue", EMPTY, UNKNOWN)) == (2,)
    assert apply_steps(FifoQueueModel(), ("dequeue", EMPTY, UNKNOWN)) == ()


def test_stack_returns_newest_first() -> None:
    put = [("push", v, v) for v in (1, 2)]
    assert (
        apply_steps(StackModel(), *put, ("pop", EMPTY, 2), ("pop", EMPTY, 1), ("pop", EMPTY, EMPTY))
        == ()
    )
    assert apply_steps(StackModel(), *put, ("pop", EMPTY, 1)) is None
    assert apply_steps(StackModel(), *put, ("pop", EMPTY, UNKNOWN)) == (1,)


def test_priority_queue_returns_a_minimum() -> None:
    put = [("insert", v, v) for v in ((2, "b"), (1, "x"), (1, "y"), (3, "c"))]
    model = PriorityQueueModel()
    assert apply_steps(model, *put, ("extract-min", EMPTY, (2, "b"))) is None
    assert apply_steps(model, *put, ("extract-min", EMPTY, (1, "y"))) == (
        (1, "x"),
        (2, "b"),
        (3, "c"),
    )
    either = apply_steps(model, *put, ("extract-min", EMPTY, UNKNOWN))
    assert isinstance(either, frozenset) and len(either) == 2
    assert model.step(either, "extract-min", EMPTY, (1, "x")) == ((2, "b"), (3, "c"))
    assert model.step(either, "extract-min", EMPTY, (2, "b")) is None


def test_numbers_sort_before_strings() -> None:
    put = [("insert", v, v) for v in ("a", 7)]
    assert (
        apply_steps(
            PriorityQueueModel(), *put, ("extract-min", EMPTY, 7), ("extract-min", EMPTY, "a")
        )
        == ()
    )


def test_a_set_holds_an_element_once() -> None:
    twice = [("add", 1, 1), ("add", 1, 1), ("add", 2, 2)]
    assert apply_steps(SetModel(), *twice, ("read", EMPTY, (2, 1))) == {1, 2}
    assert apply_steps(SetModel(), *twice, ("read", EMPTY, (2, 1, 1))) is None
    assert apply_steps(SetModel(), *twice, ("remove", 1, 1), ("contains", 1, False)) == {2}
    assert apply_steps(SetModel(), ("add", 1, 1), ("contains", True, True)) is None


def test_dequeue_failed_as_empty_implies_empty_queue() -> None:
    put = ok_op(0, 1, 0, "enqueue", 7)
    invocation = (2, 1, "invoke", "dequeue", None)
    for error, verdict in (("empty", Verdict.INVALID), ("busy", Verdict.VALID)):
        failed = [invocation, (3, 1, "fail", "dequeue", None, {"error": error})]
        assert check(build_history(put, failed), "fifo-queue").verdict == verdict


def test_add_failed_as_present_implies_membership() -> None:
    failed = [(0, 0, "invoke", "add", 1), (1, 0, "fail", "add", 1, {"error": "present"})]
    assert check(build_history(failed), "set").verdict == Verdict.INVALID
    assert check(build_history(pending_op(0, 1, "add", 1), failed), "set").verdict == Verdict.VALID


@pytest.mark.parametrize(
    ("model", "row"),
    [
        ("fifo-queue", ok_op(0, 1, 0, "enqueue", None)),
        ("priority-queue", ok_op(0, 1, 0, "insert", [[1], "x"])),
        ("set", ok_op(0, 1, 0, "contains", 3)),
        ("set", ok_op(0, 1, 0, "read", 3)),
    ],
)
def test_malformed_operation_is_unknown_with_cause(model: str, row: list[Any]) -> None:
    result = check(build_history(row), model)
    assert result.verdict == Verdict.UNKNOWN
    assert result.message is not None and result.message.startswith("line 1: ")
