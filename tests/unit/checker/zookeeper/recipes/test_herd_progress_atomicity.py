"""Tests for the `herd`, `progress` and `atomicity` checkers of the lock recipe."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import build_history, fault_op, history_from_rows, keyed_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.zookeeper.recipes.herd_effect import HerdEffectChecker
from weaklink.checker.zookeeper.recipes.lock_atomicity import LockAtomicityChecker
from weaklink.checker.zookeeper.recipes.lock_progress import LockProgressChecker
from weaklink.harness.interfaces.state_machine import make_node_state

SECOND_MS = 1000


def acquire(start: float, end: float, process: int, events: int = 0, token: int = 1) -> list[Any]:
    value = {"token": token, "requests": 4, "events": events}
    return keyed_op(start, end, process, "acquire", None, value, position=token)


def make_op(
    start: float, end: float, process: int, f: str, value: Any = None, outcome: str = "ok"
) -> list[Any]:
    invoked = value if f == "write" else None
    return keyed_op(start, end, process, f, invoked, value, outcome)


def lock_cycles(count: int, events: int) -> list[list[Any]]:
    parts = []
    for i in range(count):
        parts.append(acquire(10 * i, 10 * i + 1, 0, events, token=i))
        parts.append(make_op(10 * i + 2, 10 * i + 3, 0, "release"))
    return parts


def run_checker(checker: Any, *parts: list[Any]) -> CheckResult:
    result: CheckResult = checker.check(build_history(*parts), UnlimitedBudget())
    return result


# Herd effect


def test_one_wakeup_per_acquire_is_not_a_herd_effect():
    result = run_checker(HerdEffectChecker(1.5), *lock_cycles(20, 1))
    assert result.verdict == "valid"
    assert result.data["events"] == {"all": 20, "max": 1, "mean": 1.0}


def test_many_wakeups_per_acquire_are_a_herd_effect():
    result = run_checker(HerdEffectChecker(1.5), *lock_cycles(20, 3))
    assert result.verdict == "invalid"
    assert "60 wake-ups for 20 acquires" in str(result.message)


def test_wakeups_are_only_counted_without_a_limit():
    assert run_checker(HerdEffectChecker(None), *lock_cycles(20, 9)).verdict == "valid"


def test_herd_check_is_unknown_with_too_few_acquires():
    assert run_checker(HerdEffectChecker(1.5), *lock_cycles(19, 9)).verdict == "unknown"


# Progress


def test_waiting_for_held_lock_is_not_a_stall():
    held = [*acquire(0, 1, 0), *make_op(9 * SECOND_MS, 9 * SECOND_MS + 1, 0, "release")]
    assert (
        run_checker(LockProgressChecker("4s"), held, acquire(2, 9 * SECOND_MS + 2, 1)).verdict
        == "valid"
    )


def test_waiting_for_free_lock_is_a_stall():
    free = [*acquire(0, 1, 0), *make_op(SECOND_MS, SECOND_MS + 1, 0, "release")]
    result = run_checker(LockProgressChecker("4s"), free, acquire(2, 9 * SECOND_MS, 1))
    assert result.verdict == "invalid"
    assert result.data["idle"]["1"]["longest_ns"] == 7_999_000_000


def test_retried_acquires_count_as_one_wait():
    attempts = [
        make_op(k * SECOND_MS, (k + 1) * SECOND_MS, 1, "acquire", outcome="fail") for k in range(6)
    ]
    assert run_checker(LockProgressChecker("4s"), *attempts).verdict == "invalid"


def test_stall_is_allowed_during_fault_and_grace_period():
    fault_window = [fault_op(1, "kill"), fault_op(4 * SECOND_MS, "start")]
    waiter = make_op(0, 7 * SECOND_MS + 3, 1, "acquire", outcome="fail")
    assert (
        run_checker(LockProgressChecker("4s", grace_period="3s"), *fault_window, waiter).verdict
        == "valid"
    )
    longer = make_op(0, 12 * SECOND_MS, 1, "acquire", outcome="fail")
    assert (
        run_checker(LockProgressChecker("4s", grace_period="3s"), *fault_window, longer).verdict
        == "invalid"
    )


def test_stall_is_allowed_until_crashed_holders_session_expires():
    crashed = [*acquire(0, 1, 0), *make_op(2, 3, 0, "write", 1, outcome="info")]
    waiter = make_op(4, 8 * SECOND_MS, 1, "acquire", outcome="fail")
    assert (
        run_checker(
            LockProgressChecker("4s", session_timeout="6s", grace_period="0.1s"), crashed, waiter
        ).verdict
        == "valid"
    )
    assert (
        run_checker(
            LockProgressChecker("4s", session_timeout="1s", grace_period="0.1s"), crashed, waiter
        ).verdict
        == "invalid"
    )


def test_stall_shows_the_last_holder_and_the_znode_that_outlived_it():
    history = build_history(
        acquire(0, 1, 0),
        make_op(2, 3, 0, "write", 1, outcome="info"),
        [(3, "watch", "info", "session", "closed", {"session": "0x1"})],
        make_op(4, 60 * SECOND_MS, 1, "acquire", outcome="fail"),
    )
    znodes = {"/lock-1": ["c0", 1, 1, 1, 0, 0, "0x1"], "/live": ["c1", 2, 2, 2, 0, 0, "0x2"]}
    history.node_states = {"n1": make_node_state([], {"znodes": znodes})}
    proof = LockProgressChecker().check(history, UnlimitedBudget()).anomalies[0].proof
    notes = " ".join(proof.notes)
    assert 0 in proof.ops and "The last client that got the lock was process 0" in notes
    assert "n1 still had the ephemeral znode /lock-1 of session 0x1" in notes
    assert "/live" not in notes


def test_fault_before_session_expiry_extends_allowed_stall():
    crashed = [*acquire(0, 1, 0), *make_op(2, 3, 0, "write", 1, outcome="info")]
    fault_window = [fault_op(SECOND_MS, "kill"), fault_op(2 * SECOND_MS, "start")]
    waiter = make_op(4, 7 * SECOND_MS, 1, "acquire", outcome="fail")
    checker = LockProgressChecker("2s", session_timeout="3s", grace_period="0.1s")
    assert run_checker(checker, crashed, waiter).verdict == "invalid"
    assert run_checker(checker, crashed, *fault_window, waiter).verdict == "valid"
    late = [fault_op(4 * SECOND_MS, "kill"), fault_op(4.1 * SECOND_MS, "start")]
    assert run_checker(checker, crashed, *late, waiter).verdict == "invalid"


def test_abandoned_session_allows_stall_only_with_orphans_option():
    session_closed = [(5, "watch", "info", "session", "closed")]
    waiter = make_op(4, 7 * SECOND_MS, 1, "acquire", outcome="fail")
    assert (
        run_checker(LockProgressChecker("4s", allow_orphans=True), session_closed, waiter).verdict
        == "valid"
    )
    assert run_checker(LockProgressChecker("4s"), session_closed, waiter).verdict == "invalid"


def test_orphan_allows_stall_only_while_its_creator_is_not_queued():
    abandoned = [
        (5, "watch", "info", "session", "closed"),
        *make_op(4, 9, 0, "acquire", outcome="fail"),
    ]
    for process, verdict in ((1, "valid"), (0, "invalid")):
        waiter = make_op(10, 7 * SECOND_MS, process, "acquire", outcome="fail")
        assert run_checker(LockProgressChecker("4s"), abandoned, waiter).verdict == verdict


# Atomicity


def test_reads_of_complete_updates_are_valid():
    parts = [acquire(0, 1, 0), make_op(2, 3, 0, "write", 7), make_op(4, 5, 0, "read", [7, 7])]
    assert run_checker(LockAtomicityChecker(), *parts).verdict == "valid"


def test_read_of_partial_update_is_invalid_and_names_writer():
    crashed = [*acquire(0, 1, 0), *make_op(2, 3, 0, "write", 7, outcome="info")]
    result = run_checker(
        LockAtomicityChecker(), crashed, acquire(10, 11, 1), make_op(12, 13, 1, "read", [7, None])
    )
    assert result.verdict == "invalid"
    assert "process 0 crashed after it had written 7 to 1 of 2 znodes" in str(result.message)
    assert result.anomalies[0].proof.culprit == 6


def test_reads_without_the_lock_are_ignored():
    result = run_checker(LockAtomicityChecker(), make_op(12, 13, 1, "read", [7, None]))
    assert result.verdict == "unknown"


def test_repairs_are_counted():
    parts = [acquire(0, 1, 0), make_op(2, 3, 0, "repair", 2), make_op(4, 5, 0, "read", [7, 7])]
    result = run_checker(LockAtomicityChecker(), *parts)
    assert (result.verdict, result.data["repaired"]) == ("valid", 2)


def test_empty_history_is_unknown():
    empty = history_from_rows()
    for checker in (LockProgressChecker(), LockAtomicityChecker()):
        assert checker.check(empty, UnlimitedBudget()).verdict == "unknown"
