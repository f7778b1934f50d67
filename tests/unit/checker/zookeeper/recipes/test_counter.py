"""Tests for the `counter` and `retries` checkers of the counter recipe."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.recipes.counter import CounterRecipeChecker
from weaklink.checker.zookeeper.recipes.herd_effect import CounterRetryChecker

EPOCH_1 = 1 << 32


def ok_op(
    f: str, start: float, end: float, process: int, value: int | None, zxid: int, key: int = 1
) -> Any:
    return keyed_op(start, end, process, f, None, value, key=key, position=EPOCH_1 | zxid)


def increment(start: float, end: float, process: int, value: int, zxid: int, key: int = 1) -> Any:
    return ok_op("increment", start, end, process, value, zxid, key)


def read(start: float, end: float, process: int, value: int, zxid: int) -> Any:
    return ok_op("read", start, end, process, value, zxid)


def indeterminate_increment(
    start: float, end: float, process: int, value: int | None = None
) -> Any:
    return keyed_op(start, end, process, "increment", None, value, "info", error="timeout")


def failed_increment(start: float, end: float, process: int) -> Any:
    return keyed_op(start, end, process, "increment", None, None, "fail", error=["busy", "again"])


def check_counter(*parts: Any) -> CheckResult:
    return CounterRecipeChecker().check(build_history(*parts), UnlimitedBudget())


INCREMENT_1 = increment(0, 1, 0, 1, 5)
INCREMENT_2 = increment(2, 3, 1, 2, 8)


@pytest.mark.parametrize(
    "parts",
    [
        [INCREMENT_1, INCREMENT_2],
        [INCREMENT_1, INCREMENT_2, read(4, 5, 2, 2, 8)],
        # The read is concurrent with the increment, so it may return either value.
        [INCREMENT_1, increment(0.5, 3, 1, 2, 8), read(0.7, 2, 2, 1, 7)],
        [INCREMENT_1, failed_increment(1, 2, 3), INCREMENT_2],
        [INCREMENT_1, indeterminate_increment(1, 2, 3), INCREMENT_2],  # Not applied.
        [INCREMENT_1, indeterminate_increment(1, 2, 3), increment(4, 5, 1, 3, 9)],  # Applied.
        [INCREMENT_1, indeterminate_increment(1, 2, 3, 2), increment(4, 5, 1, 3, 9)],
        [INCREMENT_1, indeterminate_increment(1, 2, 3), read(4, 5, 1, 2, 9), read(6, 7, 1, 2, 9)],
        # Applied late.
        [
            INCREMENT_1,
            indeterminate_increment(1, 2, 3),
            read(4, 5, 1, 1, 6),
            increment(6, 7, 1, 3, 9),
        ],
        [INCREMENT_1, increment(0, 1, 1, 1, 6, key=2)],  # Counters are independent.
    ],
)
def test_correct_counter_histories_are_valid(parts: list[Any]) -> None:
    result = check_counter(*parts)
    assert (result.verdict, result.data["violations"]) == ("valid", {})


@pytest.mark.parametrize(
    ("parts", "rule"),
    [
        ([INCREMENT_1, increment(2, 3, 1, 1, 8)], FindingCode.LOST_UPDATE.rule),  # Duplicate value.
        # Duplicate value from concurrent increments.
        (
            [INCREMENT_1, increment(0, 1, 1, 1, 6), increment(4, 5, 2, 2, 9)],
            FindingCode.LOST_UPDATE.rule,
        ),
        (
            [INCREMENT_1, INCREMENT_2, read(4, 5, 2, 1, 8)],
            FindingCode.LOST_UPDATE.rule,
        ),  # The read is too low.
        # Low for its zxid.
        (
            [INCREMENT_1, increment(0, 9, 1, 2, 8), read(4, 5, 2, 1, 8)],
            FindingCode.LOST_UPDATE.rule,
        ),
        (
            [INCREMENT_1, increment(2, 3, 1, 3, 8)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),  # 2 was skipped.
        # A failed increment cannot account for 2.
        (
            [INCREMENT_1, failed_increment(1, 2, 3), increment(2, 3, 1, 3, 8)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),
        # The indeterminate increment was invoked too late to account for 2.
        (
            [INCREMENT_1, indeterminate_increment(4, 5, 3), increment(2, 3, 1, 3, 8)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),
        # The indeterminate increment would have produced 3, not 2.
        (
            [INCREMENT_1, indeterminate_increment(1, 2, 3, 3), increment(2, 3, 1, 3, 8)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),
        # One indeterminate increment cannot account for both 2 and 3.
        (
            [INCREMENT_1, indeterminate_increment(1, 2, 3), increment(2, 3, 1, 4, 8)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),
        (
            [INCREMENT_1, INCREMENT_2, read(4, 5, 2, 3, 9)],
            FindingCode.COUNTER_TOO_HIGH.rule,
        ),  # 3 was never written.
        (
            [INCREMENT_1, increment(2, 3, 1, 2, 4)],
            FindingCode.COUNTER_DECREASED.rule,
        ),  # Its zxid is lower.
        ([increment(0, 1, 0, 2, 8), increment(2, 3, 1, 1, 5)], FindingCode.COUNTER_DECREASED.rule),
        # The read returns 2 at a zxid before the increment to 2.
        (
            [INCREMENT_1, increment(4, 5, 1, 2, 9), read(0.5, 6, 2, 2, 8)],
            FindingCode.COUNTER_DECREASED.rule,
        ),
    ],
)
def test_lost_or_duplicated_increment_reports_its_rule(parts: list[Any], rule: Rule) -> None:
    result = check_counter(*parts)
    assert result.verdict == "invalid"
    assert result.message is not None and result.message.startswith(rule.label)


def test_lost_update_report_shows_both_increments() -> None:
    history = build_history(INCREMENT_1, increment(0.5, 3, 1, 1, 8))
    result = CounterRecipeChecker().check(history, UnlimitedBudget())
    assert result.message == (
        "lost update: process 0 and process 1 both incremented counter 1 to 1, at zxid 1:5"
        " and at zxid 1:8: the second increment overwrote the first"
    )
    [anomaly] = result.anomalies
    assert history.ops[anomaly.proof.culprit].process == 1
    assert {(e.kind, history.ops[e.source.op].process) for e in anomaly.proof.cycle} == {
        ("rw", 0),
        ("rw", 1),
    }


@pytest.mark.parametrize(
    "parts",
    [
        [],
        [read(0, 1, 0, 0, 3)],
        [[(0, 0, "invoke", "increment", None, {}), (1, 0, "ok", "increment", 1, {})]],
        [ok_op("increment", 0, 1, 0, None, 5)],
    ],
)
def test_history_with_insufficient_information_is_unknown(parts: list[Any]) -> None:
    assert check_counter(*parts).verdict == "unknown"


def check_retries(requests: list[int]) -> CheckResult:
    rows: list[Any] = []
    for process, count in enumerate(requests):
        rows.append(increment(0, 1, process, process + 1, process + 5))
        rows.append(ok_op("requests", 2, 3, process, count, 99))
    return CounterRetryChecker().check(build_history(*rows), UnlimitedBudget())


@pytest.mark.parametrize(
    ("requests", "verdict"),
    [
        ([2, 2, 2], "valid"),
        ([2, 4, 6], "valid"),
        ([2, 4, 8], "invalid"),
        ([2, 2, 1], "invalid"),
        ([2, 2, 3], "invalid"),
        ([], "unknown"),
    ],
)
def test_three_clients_need_6_to_12_requests_two_per_attempt(
    requests: list[int], verdict: str
) -> None:
    assert check_retries(requests).verdict == verdict


def test_retry_check_is_unknown_if_an_increment_did_not_succeed() -> None:
    result = CounterRetryChecker().check(
        build_history(INCREMENT_1, indeterminate_increment(0, 1, 1)), UnlimitedBudget()
    )
    assert (result.verdict, result.message) == ("unknown", "1 of 2 increments succeeded")
