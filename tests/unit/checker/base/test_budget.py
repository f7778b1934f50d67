"""Time and memory limits of a check, and the work that is not charged to them."""

from __future__ import annotations

import time
from random import Random
from typing import Any

import pytest

from tests.support.generators import repeated_values
from tests.support.paths import DATA
from weaklink import CasRegisterModel, LinearizabilityChecker, StackModel
from weaklink.checker import api
from weaklink.checker.base.budget import (
    TimeBudget,
    UnlimitedBudget,
    default_budget,
    memory_limit_reached,
    resume_budget,
)
from weaklink.checker.interface import CheckBudget
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.cli import main
from weaklink.harness.results.history_loader import load


def expired_limit(budget: CheckBudget) -> tuple[str, dict[str, Any]]:
    limit = budget.exceeded_limit()
    assert limit is not None
    return limit.code, limit.details


def _burn_cpu(duration_ns: int) -> None:
    end = time.thread_time_ns() + duration_ns
    while time.thread_time_ns() < end:
        pass


def test_only_processor_time_counts() -> None:
    budget = default_budget(50 * MS)
    time.sleep(0.1)
    assert budget.exceeded_limit() is None
    _burn_cpu(50 * MS)
    assert expired_limit(budget) == (FindingCode.TIME_LIMIT, {"clock": "cpu", "limit_ns": 50 * MS})


def test_wall_clock_is_a_second_limit() -> None:
    times = iter([0, 719 * SECOND, 720 * SECOND])
    budget = TimeBudget(lambda: 0, 60 * SECOND, wall_clock=lambda: next(times))
    assert budget.exceeded_limit() is None
    assert expired_limit(budget) == (
        FindingCode.TIME_LIMIT,
        {"clock": "wall", "limit_ns": 720 * SECOND},
    )


def test_an_unknown_verdict_says_how_to_raise_the_limit(capsys: pytest.CaptureFixture[str]) -> None:
    file = DATA / "histories/slow-stack.jsonl"
    [finding] = api.check(file, "stack", time_limit=1e-9).findings
    assert finding.message.startswith("processor time limit of 1 ns: ")
    assert "raise time_limit" in finding.remedy
    history = repeated_values.generate_history(Random(0), "stack", 2000)
    assert "raise memory_limit" in api.check(history, "stack", memory_limit=1000).findings[0].remedy
    assert main.main(["check", str(file), "--model", "stack", "--timeout", "1ns"]) == 2
    assert "To allow more time, raise --timeout" in " ".join(capsys.readouterr().out.split())
    checkers = {"it": LinearizabilityChecker(StackModel())}
    (result,) = CheckSuite(checkers, load(file), default_budget(1)).explain().values()
    assert "`weaklink check RUN` with a longer --timeout" in result.findings[0].remedy


def test_exceeding_memory_limit_expires_budget() -> None:
    memory_readings = iter([100, 120, 160])
    times = iter(range(0, 10**12, 10**10))
    budget = TimeBudget(lambda: next(times), 10**12, lambda: next(memory_readings), 50)
    assert budget.exceeded_limit() is None
    assert expired_limit(budget) == (FindingCode.MEMORY_LIMIT, {"limit_bytes": 50})


def test_late_budget_uses_first_memory_reading_as_baseline() -> None:
    memory_readings = iter([100, 120, 160])
    times = iter(range(0, 10**12, 10**10))
    budget = TimeBudget(
        lambda: next(times), 10**12, lambda: next(memory_readings), 50, lazy_baseline=True
    )
    assert [budget.exceeded_limit() for _ in range(3)] == [None, None, memory_limit_reached(50)]


def test_resumed_budget_keeps_time_already_spent() -> None:
    spent = resume_budget(lambda: 5 * SECOND, 1 << 62, 5 * SECOND, 1 << 30)
    assert expired_limit(spent) == (
        FindingCode.TIME_LIMIT,
        {"clock": "cpu", "limit_ns": 5 * SECOND},
    )
    late = resume_budget(lambda: 0, 0, 5 * SECOND, 1 << 30)
    assert expired_limit(late) == (
        FindingCode.TIME_LIMIT,
        {"clock": "wall", "limit_ns": 170 * SECOND},
    )


def test_check_passes_memory_limit_to_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = []

    def fake_default_budget(
        limit: int, memory_limit: int = 0, *, lazy_baseline: bool = False
    ) -> UnlimitedBudget:
        assert lazy_baseline  # The history is short.
        calls.append((limit, memory_limit))
        return UnlimitedBudget()

    monkeypatch.setattr(api, "default_budget", fake_default_budget)
    api.check([], CasRegisterModel, time_limit=3, memory_limit=1 << 20)
    assert calls == [(3 * 10**9, 1 << 20)]
