"""A store's own lock: who is accused of a second holder, and who is not."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import MS, call, merged
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.workloads.mutex import Mutex

TWO = (call(0, 10, 1, "acquire", answer=5), call(20, 30, 2, "acquire", answer=6))


def releases(start: int, process: int, how: str = "ok") -> list[Any]:
    return call(start, start + 1, process, "release", how=how, error="refused")


@pytest.mark.parametrize(
    ("mutex", "more", "verdict"),
    [
        (Mutex(), [], "invalid"),
        (Mutex(), [releases(12, 1)], "valid"),
        (Mutex(), [releases(31, 1)], "invalid"),
        (Mutex(lease=29 * MS), [], "valid"),
        (Mutex(lease=35 * MS), [], "invalid"),
        (Mutex(sessions=True), [releases(31, 1, "fail"), releases(40, 2)], "valid"),
        (Mutex(sessions=True), [releases(31, 1), releases(40, 2)], "invalid"),
    ],
)
def test_two_holders_are_an_error_while_both_certainly_hold(
    mutex: Mutex, more: Any, verdict: str
) -> None:
    assert mutex.check(merged(*TWO, *more), Unlimited()).verdict == verdict


@pytest.mark.parametrize(("token", "verdict"), [(5, "invalid"), (4, "invalid"), (6, "valid")])
def test_a_later_holder_has_a_higher_token(token: int, verdict: str) -> None:
    later = call(20, 30, 2, "acquire", answer=token)
    assert Mutex().check(merged(TWO[0], releases(11, 1), later), Unlimited()).verdict == verdict


def test_a_lock_that_was_lost_with_its_holder_says_nothing_of_the_store() -> None:
    refused = [call(20 + i, 20.5 + i, 2, "acquire", how="fail", error="busy") for i in range(30)]
    result = Mutex().check(merged(TWO[0], releases(11, 1, "info"), *refused), Unlimited())
    assert result.verdict == "unknown" and "may hold it for ever" in str(result.cause)
