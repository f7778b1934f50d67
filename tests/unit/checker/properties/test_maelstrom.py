"""Tests for the checkers of Maelstrom's workloads, one per rule."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from tests.unit.checker.properties.test_verdicts import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.properties.maelstrom import (
    BroadcastChecker,
    EchoChecker,
    FinalSumChecker,
    OkFractionChecker,
    WellFormedResponseChecker,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, invoke, ok


def check_ops(checker: Any, *ops: tuple[Op, Any]) -> CheckResult:
    """Check a sequential history, given as (invocation, completion) pairs."""
    lines = [line for pair in ops for line in pair]
    timed = [replace(op, index=i, time=i * 1_000_000, process=0) for i, op in enumerate(lines)]
    result: CheckResult = checker.check(History(timed), UnlimitedBudget())
    return result


def ok_op(f: str, value: Any, result: Any = ..., node: str = "") -> tuple[Op, Op]:
    """Return the invocation and ok completion of an operation, pinned to `node` if given."""
    op = invoke(f, None if f == "read" else value, node=node) if node else invoke(f, value)
    return op, ok(op, value if result is ... else result, node=node or "n0")


ADD = invoke("add", 5)


def test_echo_response_must_match_request() -> None:
    assert check_ops(EchoChecker(), ok_op("echo", "a")).verdict == "valid"
    assert (
        check_ops(EchoChecker(), ok_op("echo", "a"), ok_op("echo", "a", "b")).verdict == "invalid"
    )
    timed_out = invoke("echo", "a")
    assert check_ops(EchoChecker(), (timed_out, info(timed_out, "timeout"))).verdict == "unknown"


def test_final_counter_read_must_equal_sum_of_acknowledged_adds() -> None:
    adds = ok_op("add", 3), ok_op("add", -1)
    assert check_ops(FinalSumChecker(), *adds, ok_op("read", 2, node="n0")).verdict == "valid"
    result = check_ops(
        FinalSumChecker(), *adds, ok_op("read", 2, node="n0"), ok_op("read", 3, node="n1")
    )
    assert (result.verdict, result.data["errors"]) == ("invalid", [["n1", 3]])


def test_indeterminate_add_may_or_may_not_count() -> None:
    indeterminate = ADD, info(ADD, "timeout")
    for total, verdict in ((3, "valid"), (8, "valid"), (5, "invalid"), (-2, "invalid")):
        result = check_ops(
            FinalSumChecker(), ok_op("add", 3), indeterminate, ok_op("read", total, node="n0")
        )
        assert (result.verdict, result.data["acceptable"]) == (verdict, [[3, 3], [8, 8]])


def test_failed_add_never_counts() -> None:
    failed = ADD, fail(ADD, [11, ""])
    assert check_ops(FinalSumChecker(), failed, ok_op("read", 5, node="n0")).verdict == "invalid"


def test_non_final_counter_reads_may_be_stale() -> None:
    early = ok_op("add", 3), ok_op("read", 0)
    assert check_ops(FinalSumChecker(), *early, ok_op("read", 3, node="n0")).verdict == "valid"
    assert check_ops(FinalSumChecker(), *early).verdict == "unknown"


def test_broadcast_missing_from_later_read_is_lost() -> None:
    sent = ok_op("broadcast", 1), ok_op("broadcast", 2)
    assert check_ops(
        BroadcastChecker(), *sent, ok_op("read", None, [1]), ok_op("read", None, [2, 1])
    ).verdict == ("valid")
    result = check_ops(
        BroadcastChecker(), *sent, ok_op("read", None, [1, 2]), ok_op("read", None, [1])
    )
    assert (result.verdict, result.data["lost"]) == ("invalid", [2])


def test_malformed_response_is_reported_with_line_number() -> None:
    assert check_ops(WellFormedResponseChecker(), ok_op("echo", "a")).verdict == "valid"
    malformed = ADD, info(ADD, ["malformed", "answered 'add' with {}"], node="n1")
    result = check_ops(WellFormedResponseChecker(), ok_op("echo", "a"), malformed)
    assert result.verdict == "invalid"
    assert result.message == "line 4: node n1 answered 'add' with {}"
    assert [anomaly.proof.culprit for anomaly in result.anomalies] == [2]  # Needed for the plot.


def test_ok_fraction_below_threshold_is_invalid() -> None:
    ops = ok_op("add", 1), ok_op("add", 1), ok_op("add", 1), (ADD, fail(ADD, [11, ""]))
    assert check_ops(OkFractionChecker(0.75), *ops).verdict == "valid"
    assert check_ops(OkFractionChecker(1), *ops).verdict == "invalid"
