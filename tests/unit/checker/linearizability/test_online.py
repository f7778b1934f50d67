"""The online checker raises an alarm exactly when the history so far is not linearizable."""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, history_from_rows, ok_op
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability.test_checker import hard_history
from weaklink import MODELS, CasRegisterModel, KvModel, LinearizabilityChecker, check
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.linearizability import online
from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, Op

STALE_ROWS = [
    *ok_op(0, 1, 0, "write", 1, key=1),
    *ok_op(0, 1, 1, "write", 5, key=2),
    *ok_op(2, 3, 0, "write", 2, key=1),
    *ok_op(4, 5, 0, "read", 1, key=1),
    *ok_op(6, 7, 0, "read", 2, key=1),
]
STALE_HISTORY = build_history(STALE_ROWS)


@pytest.fixture(autouse=True)
def check_after_every_completion(monkeypatch: pytest.MonkeyPatch) -> None:
    """Check after every completion, so that the time of the alarm is predictable."""
    monkeypatch.setattr(online, "MIN_COMPLETIONS_PER_CHECK", 1)


def feed_history(history: History, model: object) -> OnlineLinearizabilityChecker:
    """Feed `history` and one later event to a new online checker, and return the checker."""
    monitor = OnlineLinearizabilityChecker(model)
    for op in (*history, Op(-1, history.end_time + 1, "nemesis", INFO, "heal")):
        monitor.feed(op)
    return monitor


def check_offline(ops: Sequence[Op], model: Any) -> CheckResult:
    """Check `ops` as a native history, in which an increment returns the new total."""
    return LinearizabilityChecker(model, explain=False).check(History(ops), UnlimitedBudget())


def with_distinct_times(history: History) -> History:
    """Give each event a distinct time, in the checker's order, and each op a distinct process."""
    renumbered = [replace(op, process=max(i, history.partner[i])) for i, op in enumerate(history)]
    ops = sorted(renumbered, key=lambda op: (op.time, op.type != INVOKE, op.index))
    return History([replace(op, index=i, time=i) for i, op in enumerate(ops)])


@pytest.mark.parametrize("name", ["cas-register", "mutex", "append-list", "counter"])
def test_alarm_fires_at_end_of_shortest_violating_prefix(name: str, seeds: Seeds) -> None:
    model = MODELS[name]()
    alarms = 0
    for seed in seeds(30):
        rng = random.Random(f"online/{name}/{seed}")
        history = with_distinct_times(
            linearizability.SmallHistoryGenerator(rng, model, name).generate()
        )
        monitor = feed_history(history, model)
        offline = check_offline(history.ops, model)
        assert (monitor.alarm is not None) == (offline.verdict == Verdict.INVALID), history.ops
        if monitor.alarm is not None:
            alarms += 1
            until = [op for op in history if op.time <= monitor.alarm.time]
            before = [op for op in history if op.time < monitor.alarm.time]
            assert check_offline(until, model).verdict == Verdict.INVALID
            assert check_offline(before, model).verdict != Verdict.INVALID
    assert alarms > seeds.case_count / 10


@pytest.mark.parametrize("name", ["cas-register", "mutex", "append-list", "counter"])
def test_alarm_agrees_with_offline_check_at_equal_times(name: str, seeds: Seeds) -> None:
    model = MODELS[name]()
    for seed in seeds(30):
        rng = random.Random(f"online/equal/{name}/{seed}")
        history = linearizability.SmallHistoryGenerator(rng, model, name).generate()
        is_invalid = check_offline(history.ops, model).verdict == Verdict.INVALID
        assert (feed_history(history, model).alarm is not None) == is_invalid, history.ops


def test_write_invoked_when_read_returns_is_concurrent() -> None:
    read = [(0, 0, "invoke", "read", None), (1, 0, "ok", "read", 5)]
    write = [(1, 1, "invoke", "write", 5), (2, 1, "ok", "write", 5)]
    history = history_from_rows(*read, *write)
    assert check(history, CasRegisterModel()).verdict == Verdict.VALID
    assert feed_history(history, CasRegisterModel()).alarm is None


def test_alarm_reports_operation_and_time() -> None:
    monitor = feed_history(STALE_HISTORY, CasRegisterModel())
    assert monitor.alarm is not None
    assert monitor.alarm.time == 5_000_000
    assert monitor.alarm.description == (
        "not linearizable since 5 ms: read of key 1 by process 0 returned 1 at 5 ms"
    )


@pytest.mark.slow
def test_hard_key_is_deferred_to_final_check() -> None:
    monitor = feed_history(hard_history(8), CasRegisterModel())
    assert monitor.alarm is None and monitor.undecided_count > 0


def test_append_list_key_is_checked_online() -> None:
    history = build_history(
        ok_op(0, 1, 0, "append", 1), ok_op(2, 3, 0, "append", 2), ok_op(4, 5, 0, "read", [2])
    )
    assert feed_history(history, KvModel()).alarm is not None


@pytest.mark.slow
def test_subprocess_monitor_raises_alarm_and_exits() -> None:
    watcher = LinearizabilityChecker(CasRegisterModel()).create_online_checker(in_subprocess=True)
    try:
        for op in build_history(
            STALE_ROWS, *[ok_op(8 + i, 8.5 + i, 0, "read", 2, key=1) for i in range(9)]
        ):
            watcher.feed(op)
        end = time.monotonic() + 30
        while watcher.alarm is None and time.monotonic() < end:
            time.sleep(0.02)
            watcher.poll_alarm()
        assert watcher.alarm is not None and watcher.alarm.time >= 5_000_000
    finally:
        watcher.close()
    assert not Path(f"/proc/{watcher.pid}").exists()


def test_valid_history_raises_no_alarm() -> None:
    history = build_history(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 1, "read", 1))
    assert check(history, CasRegisterModel).verdict == Verdict.VALID
    assert feed_history(history, CasRegisterModel()).alarm is None


def test_multi_key_operations_are_checked_together_online() -> None:
    both = [["w", "x", 1], ["w", "y", 1]]
    write = [(0, 0, "invoke", "txn", both), (1, 0, "ok", "txn", both)]
    for seen, is_valid in ((1, True), (None, False)):
        monitor = feed_history(
            build_history(write, ok_op(2, 3, 1, "read", seen, key="y")), MODELS["multi-register"]()
        )
        assert (monitor.alarm is None) == is_valid
