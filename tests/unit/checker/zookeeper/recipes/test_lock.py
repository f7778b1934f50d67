"""Tests for the `lock` checker of the lock recipe."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.recipes.lock import LockRecipeChecker
from weaklink.checker.zookeeper.recipes.tenures import LEASE_VOCABULARY, LOCK_VOCABULARY
from weaklink.harness.history.history import History

EPOCH_1 = 1 << 32


def acquire(
    start: float, end: float, process: int, token: int, held_zxid: int | None = None
) -> Any:
    value = {"token": EPOCH_1 | token, "requests": 1, "events": 0}
    position = EPOCH_1 | (token if held_zxid is None else held_zxid)
    return keyed_op(start, end, process, "acquire", None, value, position=position)


def write(start: float, end: float, process: int, value: int, zxid: int) -> Any:
    return keyed_op(start, end, process, "write", value, value, position=EPOCH_1 | zxid)


def rejected_write(start: float, end: float, process: int, value: int) -> Any:
    error = ["refused", "by the guard"]
    return keyed_op(start, end, process, "write", value, value, "fail", error=error)


def release(start: float, end: float, process: int, zxid: int) -> Any:
    return keyed_op(start, end, process, "release", position=EPOCH_1 | zxid)


def check_lock(history: History, *, fencing: bool = True) -> Any:
    return LockRecipeChecker(fenced=fencing).check(history, UnlimitedBudget())


TWO_HOLDERS = [
    acquire(0, 1, 0, 5),
    write(2, 3, 0, 1, 6),
    release(4, 5, 0, 7),
    acquire(6, 7, 1, 8),
    write(8, 9, 1, 2, 9),
    release(10, 11, 1, 10),
]


def test_consecutive_holders_are_valid():
    result = check_lock(build_history(*TWO_HOLDERS))
    assert result.verdict == "valid"
    assert result.data["acquired"] == 2 and result.data["overlapping"] == 0


def test_stale_token_write_after_newer_write_is_reported():
    late = write(12, 13, 0, 3, 11)
    history = build_history(acquire(0, 1, 0, 5), *TWO_HOLDERS[3:], late)
    result = check_lock(history)
    assert result.verdict == "invalid"
    assert result.data["violations"] == {LOCK_VOCABULARY.stale_write_rule.label: 1}
    assert result.message.startswith(LOCK_VOCABULARY.stale_write_rule.label)
    assert (
        "write 3 of key 1 by process 0 with token 1:5 was accepted at zxid 1:11" in result.message
    )
    anomaly = result.anomalies[0]
    assert history.ops[anomaly.proof.culprit].value == 3
    assert [edge.kind for edge in anomaly.proof.cycle] == ["zxid", "required"]


def test_write_with_an_older_token_at_the_zxid_of_a_newer_write_is_invalid():
    result = check_lock(
        build_history(acquire(0, 1, 0, 5), *TWO_HOLDERS[3:], write(12, 13, 0, 3, 9))
    )
    assert result.data["violations"] == {LOCK_VOCABULARY.stale_write_rule.label: 1}


def test_two_holders_at_one_zxid_are_invalid_though_the_first_never_released():
    result = check_lock(build_history(acquire(0, 1, 0, 5, held_zxid=8), *TWO_HOLDERS[3:]))
    assert result.data["violations"] == {LOCK_VOCABULARY.two_holders_rule.label: 1}


def test_stale_write_rejected_by_fencing_is_valid_and_counted():
    result = check_lock(
        build_history(acquire(0, 1, 0, 5), *TWO_HOLDERS[3:], rejected_write(12, 13, 0, 3))
    )
    assert (result.verdict, result.data["refused"]) == ("valid", 1)


STALE_WRITE_FIRST = [
    acquire(0, 1, 0, 5),
    acquire(6, 7, 1, 8),
    write(8, 9, 0, 3, 9),
    write(10, 11, 1, 2, 10),
]


def test_stale_write_before_newer_write_is_valid_with_fencing():
    assert check_lock(build_history(*STALE_WRITE_FIRST)).verdict == "valid"


def test_stale_write_after_new_holder_is_invalid_without_fencing():
    result = check_lock(build_history(*STALE_WRITE_FIRST), fencing=False)
    assert result.verdict == "invalid"
    assert "process 1 had held the lock with token 1:8 since zxid 1:8" in result.message


def test_writes_are_ordered_by_zxid_not_response_time():
    delayed_response = [acquire(0, 1, 0, 5), write(2, 20, 0, 1, 6), *TWO_HOLDERS[3:]]
    assert check_lock(build_history(*delayed_response), fencing=False).verdict == "valid"


def test_duplicate_token_is_invalid():
    result = check_lock(
        build_history(acquire(0, 1, 0, 5), acquire(0.5, 2, 1, 5, 6), write(3, 4, 1, 1, 9))
    )
    assert result.data["violations"] == {FindingCode.TOKEN_REUSED.rule.label: 1}


def test_decreasing_token_is_invalid():
    result = check_lock(
        build_history(acquire(0, 1, 0, 5), write(2, 3, 0, 1, 6), acquire(6, 7, 1, 4))
    )
    assert result.data["violations"] == {FindingCode.TOKEN_NOT_INCREASING.rule.label: 1}


def test_tokens_of_concurrent_acquires_may_be_in_any_order():
    history = build_history(acquire(0, 1, 0, 5), acquire(0.5, 7, 1, 4), write(8, 9, 0, 1, 10))
    assert check_lock(history).verdict == "valid"


def test_acquire_before_previous_release_is_invalid():
    history = build_history(
        acquire(0, 1, 0, 5),
        acquire(2, 3, 1, 6, held_zxid=8),
        write(4, 5, 0, 1, 9),
        release(6, 7, 0, 10),
    )
    result = check_lock(history)
    assert result.data["violations"] == {LOCK_VOCABULARY.two_holders_rule.label: 1}
    assert "released it only at zxid 1:10" in result.message


def test_holder_with_ended_session_is_not_a_second_holder():
    history = build_history(acquire(0, 1, 0, 5), acquire(2, 3, 1, 8), write(4, 5, 1, 1, 9))
    result = check_lock(history)
    assert (result.verdict, result.data["overlapping"]) == ("valid", 1)


@pytest.mark.parametrize("parts", [[], [acquire(0, 1, 0, 5)]])
def test_history_without_writes_under_a_lock_is_unknown(parts: Any):
    assert check_lock(build_history(*parts)).verdict == "unknown"


def test_write_without_a_zxid_is_unknown():
    without_zxid = [
        (2, 0, "invoke", "write", 1, {"key": 1}),
        (3, 0, "ok", "write", 1, {"key": 1}),
    ]
    assert check_lock(build_history(acquire(0, 1, 0, 5), without_zxid)).verdict == "unknown"


@pytest.mark.parametrize(("write_zxid", "verdict"), [(4, "unknown"), (9, "invalid")])
def test_acquire_without_a_zxid_prevents_a_pass(write_zxid: int, verdict: str):
    history = build_history(
        acquire(0, 1, 0, 2),
        keyed_op(2, 3, 1, "acquire", None, {"token": EPOCH_1 | 3}),
        write(4, 5, 0, 1, write_zxid),
        write(4, 5, 1, 2, 5),
        release(6, 7, 0, 10),
    )
    result = check_lock(history)
    assert (result.verdict, result.has_code("missing-field")) == (verdict, verdict == "unknown")


def test_release_without_a_zxid_is_valid():
    history = build_history(*TWO_HOLDERS[:2], keyed_op(4, 5, 0, "release"), *TWO_HOLDERS[3:])
    assert check_lock(history).verdict == "valid"


def test_grant_during_another_tenure_names_every_broken_rule():
    history = build_history(acquire(0, 1, 0, 5), acquire(0, 2, 1, 5), release(3, 4, 0, 7))
    result = LockRecipeChecker(vocab=LEASE_VOCABULARY).check(history, UnlimitedBudget())
    assert [finding.code for finding in result.findings] == ["token-reused", "two-lock-holders"]
    assert "at revision" in result.findings[1].message
