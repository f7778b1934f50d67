"""The online checks raise an alarm exactly when the history so far is not linearizable."""

from __future__ import annotations

import random
import signal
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
from weaklink.checker.proof.symptoms import STALE_READ
from weaklink.checker.properties.fresh_reads import FreshReadsChecker
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.checker.run.prefixes import CheckRequest, PrefixChecker
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.online_checks import ForkedChecks, InlineChecks
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, Op

AT_CHECKPOINT = CheckRequest(is_at_checkpoint=True, is_required=True)
STALE_ROWS = [
    *ok_op(0, 1, 0, "write", 1, key=1),
    *ok_op(0, 1, 1, "write", 5, key=2),
    *ok_op(2, 3, 0, "write", 2, key=1),
    *ok_op(4, 5, 0, "read", 1, key=1),
    *ok_op(6, 7, 0, "read", 2, key=1),
]
STALE_HISTORY = build_history(STALE_ROWS)


class CountingChecker:
    """Finds every history valid, and counts the events that it has read."""

    name = "counting"

    def __init__(self) -> None:
        self.event_count = 0

    def check(self, history: History, budget: Any) -> CheckResult:
        self.event_count += len(history.ops)
        return CheckResult(Verdict.VALID)


def make_prefix_checker(checker: Any, time_limit: int = 60 * SECOND) -> PrefixChecker:
    return PrefixChecker({"only": checker}, ["only"], time_limit, checks_reports=False)


def feed_history(history: History, model: object) -> InlineChecks:
    """Feed `history` and one later event to checks that run whenever the time advances."""
    monitor = InlineChecks(make_prefix_checker(LinearizabilityChecker(model)), interval=1)
    for op in (*history, Op(len(history), history.end_time + 1, "nemesis", INFO, "heal")):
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
    assert monitor.alarm.symptom == STALE_READ


@pytest.mark.slow
def test_hard_key_is_deferred_to_final_check() -> None:
    checker = make_prefix_checker(LinearizabilityChecker(CasRegisterModel()), time_limit=MS)
    checker.extend(hard_history(8))
    result = checker.check(AT_CHECKPOINT)
    assert (result.verdict, result.alarm) == (Verdict.UNKNOWN, None)


def test_optional_checks_read_each_event_a_bounded_number_of_times() -> None:
    history = build_history(*(ok_op(2 * i, 2 * i + 1, 0, "read", None) for i in range(1000)))
    counter = CountingChecker()
    monitor = InlineChecks(make_prefix_checker(counter), interval=1)
    for op in history:
        monitor.feed(op)
    assert len(history) < counter.event_count < 40 * len(history)


def test_checker_that_needs_a_checkpoint_gets_no_other_prefix() -> None:
    counter = CountingChecker()
    checker = PrefixChecker({"only": counter}, [], SECOND, checks_reports=False)
    checker.extend(STALE_HISTORY)
    checker.check(CheckRequest(is_required=True))
    assert counter.event_count == 0
    assert checker.check(AT_CHECKPOINT).verdict == Verdict.VALID
    assert counter.event_count == len(STALE_HISTORY)


def test_append_list_key_is_checked_online() -> None:
    history = build_history(
        ok_op(0, 1, 0, "append", 1), ok_op(2, 3, 0, "append", 2), ok_op(4, 5, 0, "read", [2])
    )
    assert feed_history(history, KvModel()).alarm is not None


@pytest.mark.slow
def test_child_process_raises_alarm_and_exits() -> None:
    checker = make_prefix_checker(LinearizabilityChecker(CasRegisterModel()))
    monitor = ForkedChecks(checker, interval=None)
    monitor.start()
    pid = monitor._process.pid
    try:
        for op in STALE_HISTORY:
            monitor.feed(op)
        monitor.request_check(AT_CHECKPOINT)
        while monitor.is_checking():
            time.sleep(0.02)
        assert monitor.alarm is not None and monitor.alarm.symptom == STALE_READ
    finally:
        monitor.close()
    assert not Path(f"/proc/{pid}").exists()


@pytest.mark.slow
def test_child_process_that_dies_leaves_the_verdict_to_the_final_check() -> None:
    monitor = ForkedChecks(make_prefix_checker(CountingChecker()), interval=None)
    monitor.start()
    monitor._process.send_signal(signal.SIGKILL)
    monitor._process.wait()
    monitor.request_check(AT_CHECKPOINT)
    assert not monitor.is_checking()
    assert (monitor.verdict, monitor.alarm) == (Verdict.UNKNOWN, None)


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


def check_set_visits(checkers: dict[str, Any], last_read: list[int]) -> list[Verdict]:
    """Check eight visits. Each adds an element and reads the set, and the last has `last_read`."""
    rows = []
    for visit in range(8):
        elements = list(range(visit + 1)) if visit < 7 else last_read
        rows += ok_op(10 * visit, 10 * visit + 1, 0, "add", visit, key=1)
        rows += ok_op(10 * visit + 2, 10 * visit + 3, 1, "elements", elements, key=1)
    ops = build_history(rows).ops
    checker = PrefixChecker(checkers, [], 60 * SECOND, checks_reports=False, full_read="elements")
    verdicts = []
    for start in range(0, len(ops), 4):
        checker.extend(ops[start : start + 4])
        verdicts.append(checker.check(AT_CHECKPOINT).verdict)
    return verdicts


@pytest.mark.parametrize(
    ("last_read", "verdict"),
    [(list(range(8)), Verdict.VALID), (list(range(1, 8)), Verdict.INVALID)],
)
def test_checks_without_old_reads_still_demand_old_writes(
    last_read: list[int], verdict: Verdict
) -> None:
    checkers = {"lost-writes": LostWritesChecker(), "fresh-reads": FreshReadsChecker()}
    assert check_set_visits(checkers, last_read) == [Verdict.VALID] * 7 + [verdict]


def test_each_full_read_is_checked_only_twice() -> None:
    counting = CountingChecker()
    check_set_visits({"counting": counting}, [])
    add_events = 2 * sum(range(1, 9))
    read_events = 2 * (1 + 2 * 7)
    assert counting.event_count == add_events + read_events
