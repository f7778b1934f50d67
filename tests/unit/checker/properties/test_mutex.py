"""Tests for the mutual exclusion and fencing token checks of `MutexChecker`."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.properties.mutex import MutexChecker

TWO_ACQUIRES = (keyed_op(0, 10, 1, "acquire", result=5), keyed_op(20, 30, 2, "acquire", result=6))


def release_op(start: int, process: int, outcome: str = "ok") -> list[Any]:
    return keyed_op(start, start + 1, process, "release", outcome=outcome, error="refused")


@pytest.mark.parametrize(
    ("mutex", "extra_ops", "verdict"),
    [
        (MutexChecker(), [], "invalid"),
        (MutexChecker(), [release_op(12, 1)], "valid"),
        (MutexChecker(), [release_op(31, 1)], "invalid"),
        (MutexChecker(lease=29 * MS), [], "valid"),
        (MutexChecker(lease=35 * MS), [], "invalid"),
        (MutexChecker(session_bound=True), [release_op(31, 1, "fail"), release_op(40, 2)], "valid"),
        (MutexChecker(session_bound=True), [release_op(31, 1), release_op(40, 2)], "invalid"),
    ],
)
def test_two_holders_are_invalid_only_if_definitely_overlapping(
    mutex: MutexChecker, extra_ops: Any, verdict: str
) -> None:
    assert (
        mutex.check(build_history(*TWO_ACQUIRES, *extra_ops), UnlimitedBudget()).verdict == verdict
    )


@pytest.mark.parametrize(("token", "verdict"), [(5, "invalid"), (4, "invalid"), (6, "valid")])
def test_fencing_tokens_must_increase(token: int, verdict: str) -> None:
    later = keyed_op(20, 30, 2, "acquire", result=token)
    assert (
        MutexChecker(fencing=True)
        .check(build_history(TWO_ACQUIRES[0], release_op(11, 1), later), UnlimitedBudget())
        .verdict
        == verdict
    )


def test_lock_stuck_after_indeterminate_release_is_unknown() -> None:
    rejected = [
        keyed_op(20 + i, 20.5 + i, 2, "acquire", outcome="fail", error="busy") for i in range(30)
    ]
    result = MutexChecker().check(
        build_history(TWO_ACQUIRES[0], release_op(11, 1, "info"), *rejected), UnlimitedBudget()
    )
    assert result.verdict == "unknown" and "may hold the lock forever" in str(result.message)


def test_token_is_only_a_handle_by_default() -> None:
    later = keyed_op(20, 30, 2, "acquire", result=4)
    history = build_history(TWO_ACQUIRES[0], release_op(11, 1), later)
    assert MutexChecker().check(history, UnlimitedBudget()).verdict == "valid"


@pytest.mark.parametrize("token", [None, "a7f3"])
def test_fencing_is_unknown_without_integer_tokens(token: Any) -> None:
    history = build_history(keyed_op(0, 10, 1, "acquire", result=token))
    assert MutexChecker(fencing=True).check(history, UnlimitedBudget()).verdict == "unknown"


def test_lock_with_a_known_holder_is_not_abandoned() -> None:
    lost = keyed_op(11, 12, 3, "acquire", outcome="info")
    rejected = [
        keyed_op(20 + i, 20.5 + i, 2, "acquire", outcome="fail", error="busy") for i in range(30)
    ]
    history = build_history(TWO_ACQUIRES[0], lost, *rejected, release_op(60, 1))
    assert MutexChecker().check(history, UnlimitedBudget()).verdict == "valid"
