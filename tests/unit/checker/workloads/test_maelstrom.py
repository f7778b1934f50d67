"""The rules by which Maelstrom judges: one test a rule."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from tests.unit.checker.workloads.test_definitions import Forever
from weaklink.checker.workloads.maelstrom import Answers, Broadcast, Echo, LastSum, OkFraction
from weaklink.harness.contracts.checker import Result
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, invoke, ok


def judged(checker: Any, *ops: tuple[Op, Any]) -> Result:
    """Judge operations one after the other, each (invocation, completion)."""
    lines = [line for pair in ops for line in pair]
    timed = [replace(op, index=i, time=i * 1_000_000, process=0) for i, op in enumerate(lines)]
    result: Result = checker.check(History(timed), Forever())
    return result


def did(f: str, value: Any, answer: Any = ..., node: str = "") -> tuple[Op, Op]:
    """An operation that came out ok; with `node` it asked that one."""
    op = invoke(f, None if f == "read" else value, node=node) if node else invoke(f, value)
    return op, ok(op, value if answer is ... else answer, node=node or "n0")


ADD = invoke("add", 5)


def test_echo_is_what_was_said() -> None:
    assert judged(Echo(), did("echo", "a")).verdict == "valid"
    assert judged(Echo(), did("echo", "a"), did("echo", "a", "b")).verdict == "invalid"
    unheard = invoke("echo", "a")
    assert judged(Echo(), (unheard, info(unheard, "timeout"))).verdict == "unknown"


def test_last_read_of_a_counter_is_the_sum_of_what_was_acknowledged() -> None:
    adds = did("add", 3), did("add", -1)
    assert judged(LastSum(), *adds, did("read", 2, node="n0")).verdict == "valid"
    result = judged(LastSum(), *adds, did("read", 2, node="n0"), did("read", 3, node="n1"))
    assert (result.verdict, result.data["errors"]) == ("invalid", [["n1", 3]])


def test_add_of_unknown_outcome_may_count_or_not() -> None:
    maybe = ADD, info(ADD, "timeout")
    for total, verdict in ((3, "valid"), (8, "valid"), (5, "invalid"), (-2, "invalid")):
        result = judged(LastSum(), did("add", 3), maybe, did("read", total, node="n0"))
        assert (result.verdict, result.data["acceptable"]) == (verdict, [[3, 3], [8, 8]])


def test_refused_add_never_counts() -> None:
    refused = ADD, fail(ADD, [11, ""])
    assert judged(LastSum(), refused, did("read", 5, node="n0")).verdict == "invalid"


def test_reads_of_a_counter_before_the_end_may_be_old() -> None:
    early = did("add", 3), did("read", 0)
    assert judged(LastSum(), *early, did("read", 3, node="n0")).verdict == "valid"
    assert judged(LastSum(), *early).verdict == "unknown"


def test_broadcast_that_a_later_read_lacks_is_lost() -> None:
    sent = did("broadcast", 1), did("broadcast", 2)
    assert judged(
        Broadcast(), *sent, did("read", None, [1]), did("read", None, [2, 1])
    ).verdict == ("valid")
    result = judged(Broadcast(), *sent, did("read", None, [1, 2]), did("read", None, [1]))
    assert (result.verdict, result.data["lost"]) == ("invalid", [2])


def test_malformed_answer_is_named_with_its_line() -> None:
    assert judged(Answers(), did("echo", "a")).verdict == "valid"
    wrong = ADD, info(ADD, ["malformed", "answered 'add' with {}"], node="n1")
    result = judged(Answers(), did("echo", "a"), wrong)
    assert result.verdict == "invalid"
    assert result.cause == "line 4: node n1 answered 'add' with {}"
    assert [one.at for one in result.anomalies] == [2]  # so that it is drawn


def test_enough_operations_have_to_succeed() -> None:
    ops = did("add", 1), did("add", 1), did("add", 1), (ADD, fail(ADD, [11, ""]))
    assert judged(OkFraction(0.75), *ops).verdict == "valid"
    assert judged(OkFraction(1), *ops).verdict == "invalid"
