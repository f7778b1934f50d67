"""The `stats` checker: counts by operation, node and error."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import build_history, ok_op
from weaklink import AvailabilityChecker, StatsChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.harness.history.history import History


def run_checker(checker: Checker, history: History) -> CheckResult:
    return checker.check(history, UnlimitedBudget())


def failed_op(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def test_stats_count_by_f_node_and_error() -> None:
    history = build_history(
        ok_op(0, 1, 0, "read", 1, node="n1"),
        ok_op(0, 1, 1, "write", 1, node="n2"),
        failed_op(2, 3, 0, "read", ["busy", "detail"]),
        [(4, 1, "invoke", "write", 2), (5, 1, "info", "write", 2, {"error": "timeout"})],
        [(6, 0, "invoke", "write", 3)],
    )
    assert run_checker(StatsChecker(), history) == CheckResult(
        Verdict.VALID,
        None,
        {
            "count": 5,
            "fail": 1,
            "info": 1,
            "ok": 2,
            "open": 1,
            "by_f": {
                "read": {"fail": 1, "ok": 1},
                "write": {"info": 1, "ok": 1, "open": 1},
            },
            "by_node": {"n1": 1, "n2": 1},
            "by_error": {"busy": 1, "timeout": 1},
        },
    )


def test_stats_and_availability_are_unknown_if_every_operation_fails() -> None:
    history = build_history(*(failed_op(i, i + 0.5, 0, "read", "refused") for i in range(50)))
    for checker in (StatsChecker(), AvailabilityChecker()):
        result = run_checker(checker, history)
        assert (result.verdict, result.message) == (Verdict.UNKNOWN, "no operation succeeded")
