"""Tests that a session cannot expire within its timeout of invoking a write."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import fault_op, history_from_rows, ok_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.history.node_state import NodeState

EARLY_EXPIRY = "session ended early"


def log_entry(index: int, type_: str, value: Any, session: str | None = None, **fields: Any) -> Any:
    defaults = {
        "index": index,
        "term": 1,
        "position": 1 << 32 | index,
        "time": index,
        "error": None,
    }
    seq = 1 if session else 0
    return {**defaults, "session": session, "seq": seq, "type": type_, "value": value, **fields}


def anomaly_counts(end_ms: int, *extra_ops: Any, **close_fields: Any) -> dict[str, int]:
    """Count the anomalies of a history in which a reply at `end_ms` shows that a session ended.

    The session has a timeout of 1 s, and invokes a create at 100 ms.
    """
    log = [
        log_entry(1, "createSession", {"session": "a", "timeout_ms": 1000}),
        log_entry(2, "create", ["/x", 1], "a"),
        log_entry(3, "closeSession", "a", **close_fields),
    ]
    metadata = {"node": "n1", "session": "b", "seq": 1, "position": 1 << 32 | 3}
    history = history_from_rows(
        *ok_op(100, 200, 0, "create", ["/x", 1], node="n1", session="a", seq=1,
            position=1 << 32 | 2),
        *extra_ops,
        *ok_op(end_ms - 50, end_ms, 1, "exists", "/x", **metadata),
        dumps={"n1": NodeState(log, None, "d")},
    )  # fmt: skip
    counts: dict[str, int] = ZooKeeperChecker().check(history, UnlimitedBudget()).data["names"]
    return counts


@pytest.mark.parametrize("end_ms", [300, 1050])
def test_expiry_within_timeout_of_write_is_reported(end_ms: int) -> None:
    assert EARLY_EXPIRY in anomaly_counts(end_ms, expired=True)


def test_expiry_after_timeout_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(1150, expired=True)


def test_close_not_marked_as_expiry_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(300, expired=False)
    assert EARLY_EXPIRY not in anomaly_counts(300)


def test_early_expiry_during_clock_fault_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(1050, *fault_op(900, "strobe-clock"), expired=True)
    assert EARLY_EXPIRY in anomaly_counts(1050, *fault_op(900, "kill"), expired=True)
