"""The checker `stats`: counts by operation, node and error."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import merged, ok
from weaklink import (
    Availability,
    Stats,
)
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.contracts.checker import Checker, Result, Verdict
from weaklink.harness.history.history import History


def judge(it: Checker, history: History) -> Result:
    return it.check(history, Unlimited())


def fails(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def test_stats_count_by_f_node_and_error() -> None:
    history = merged(
        ok(0, 1, 0, "read", 1, node="n1"),
        ok(0, 1, 1, "write", 1, node="n2"),
        fails(2, 3, 0, "read", ["busy", "detail"]),
        [(4, 1, "invoke", "write", 2), (5, 1, "info", "write", 2, {"error": "timeout"})],
        [(6, 0, "invoke", "write", 3)],
    )
    assert judge(Stats(), history) == Result(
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


def test_stats_and_availability_of_a_system_that_refuses_all_are_unknown() -> None:
    history = merged(*(fails(i, i + 0.5, 0, "read", "refused") for i in range(50)))
    for it in (Stats(), Availability()):
        result = judge(it, history)
        assert (result.verdict, result.cause) == (Verdict.UNKNOWN, "no operation was answered ok")
