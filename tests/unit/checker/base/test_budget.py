"""What a check may use: time, memory, and what does not count."""

from __future__ import annotations

import time
from random import Random
from typing import Any

import pytest

from tests.support.generators import repeated_values
from tests.support.paths import DATA
from weaklink import CasRegister, Linearizable, Stack
from weaklink.checker import api
from weaklink.checker.base.budget import (
    TimeBudget,
    Unlimited,
    budget_after,
    compiling,
    default_budget,
    memory_limit_reached,
)
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.cli import main
from weaklink.harness.contracts.checker import Budget
from weaklink.harness.contracts.findings import Code
from weaklink.harness.runner.run import check_all
from weaklink.harness.store.history_loader import load


def reached(budget: Budget) -> tuple[str, dict[str, Any]]:
    limit = budget.expired()
    assert limit is not None
    return limit.code, limit.details


def test_what_is_still_being_compiled_does_not_count_as_time() -> None:
    budget = default_budget()
    with compiling():
        _work(100 * MS)
        assert budget.spent < 50 * MS
    _work(50 * MS)
    assert budget.spent >= 50 * MS


def _work(took: int) -> None:
    end = time.thread_time_ns() + took
    while time.thread_time_ns() < end:
        pass


def test_only_processor_time_counts() -> None:
    budget = default_budget(50 * MS)
    time.sleep(0.1)
    assert budget.expired() is None
    _work(50 * MS)
    assert reached(budget) == (Code.TIME_LIMIT, {"clock": "cpu", "limit_ns": 50 * MS})


def test_the_wall_clock_is_a_second_limit() -> None:
    times = iter([0, 719 * SECOND, 720 * SECOND])
    budget = TimeBudget(lambda: 0, 60 * SECOND, wall=lambda: next(times))
    assert budget.expired() is None
    assert reached(budget) == (Code.TIME_LIMIT, {"clock": "wall", "limit_ns": 720 * SECOND})


def test_an_unknown_verdict_says_how_to_raise_the_limit(capsys: pytest.CaptureFixture[str]) -> None:
    file = DATA / "histories/slow-stack.jsonl"
    cause = api.check(file, "stack", time_limit=1e-9).cause or ""
    assert cause.startswith("processor time limit of 1 ns: ")
    assert cause.endswith(". To allow more time, raise time_limit")
    cause = (
        api.check(
            repeated_values.history(Random(0), "stack", 2000), "stack", memory_limit=1000
        ).cause
        or ""
    )
    assert cause.endswith(". To allow more memory, raise memory_limit")
    assert main.main(["check", str(file), "--model", "stack", "--time-limit", "1ns"]) == 2
    assert "To allow more time, raise --time-limit" in " ".join(capsys.readouterr().out.split())
    (result,) = check_all({"it": Linearizable(Stack())}, load(file), 1).values()
    assert (result.cause or "").endswith("`weaklink check RUN` with a longer --time-limit")


def test_memory_beyond_the_limit_is_the_reason() -> None:
    had = iter([100, 120, 160])
    times = iter(range(0, 10**12, 10**10))
    budget = TimeBudget(lambda: next(times), 10**12, lambda: next(had), 50)
    assert budget.expired() is None
    assert reached(budget) == (Code.MEMORY_LIMIT, {"limit_bytes": 50})


def test_a_late_budget_counts_from_its_first_look_at_the_memory() -> None:
    had = iter([100, 120, 160])
    times = iter(range(0, 10**12, 10**10))
    budget = TimeBudget(lambda: next(times), 10**12, lambda: next(had), 50, late=True)
    assert [budget.expired() for _ in range(3)] == [None, None, memory_limit_reached(50)]


def test_a_budget_of_another_process_goes_on_where_that_is() -> None:
    spent = budget_after(5 * SECOND, 1 << 62, 5 * SECOND, 1 << 30)
    assert reached(spent) == (Code.TIME_LIMIT, {"clock": "cpu", "limit_ns": 5 * SECOND})
    late = budget_after(0, 0, 5 * SECOND, 1 << 30)
    assert reached(late) == (Code.TIME_LIMIT, {"clock": "wall", "limit_ns": 170 * SECOND})


def test_check_gives_its_memory_limit_to_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def made(limit: int, memory_limit: int = 0, *, late: bool = False) -> Unlimited:
        assert late  # the history is short
        asked.append((limit, memory_limit))
        return Unlimited()

    monkeypatch.setattr(api, "default_budget", made)
    api.check([], CasRegister, time_limit=3, memory_limit=1 << 20)
    assert asked == [(3 * 10**9, 1 << 20)]
