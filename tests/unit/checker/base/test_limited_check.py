"""A check is interrupted at its limits, and what happens after the verdict cannot change it."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from random import Random
from typing import NoReturn

import pytest
from msgspec.structs import replace

from tests.support.paths import DATA
from tests.unit.checker.test_golden_verdicts import GENERATED_CASES
from weaklink import CasRegisterModel, History, LinearizabilityChecker, load
from weaklink.checker.base.budget import (
    MEMORY_MARGIN,
    TIME_MARGIN,
    LimitExceeded,
    TimeBudget,
    UnlimitedBudget,
    explanation_budget,
    reserve_explanation_time,
    run_within_limits,
)
from weaklink.checker.base.limited_check import describe_omissions, explain_verdict, reach_verdict
from weaklink.checker.interface import (
    CheckBudget,
    CheckResult,
    CheckStages,
    Detail,
    StagedChecker,
    Verdict,
    iter_check_stages,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import SECOND

UNEXPLAINED = CheckResult(Verdict.INVALID, "stale", omitted=(Detail.COUNTEREXAMPLE,))


class FakeProcess:
    """The CPU time and memory usage that a test sets, and a budget of 5 s and 1000 bytes."""

    def __init__(self) -> None:
        self.time = self.memory = 0
        self.budget = TimeBudget(lambda: self.time, 5 * SECOND, lambda: self.memory, 1000)

    def overrun_time(self) -> NoReturn:
        self.time = 5 * SECOND + TIME_MARGIN
        spin()

    def overrun_memory(self) -> NoReturn:
        self.memory = 1001 + MEMORY_MARGIN
        spin()

    def crash(self) -> NoReturn:
        raise KeyError("k")

    def exhaust_machine(self) -> NoReturn:
        raise MemoryError


def spin() -> NoReturn:
    while True:
        with suppress(Exception):
            sum(range(10_000))


LIMITS = {
    FindingCode.TIME_LIMIT: FakeProcess.overrun_time,
    FindingCode.MEMORY_LIMIT: FakeProcess.overrun_memory,
    FindingCode.OUT_OF_MEMORY: FakeProcess.exhaust_machine,
}
FAILURES = LIMITS | {FindingCode.CHECKER_CRASHED: FakeProcess.crash}


@pytest.mark.parametrize("code", LIMITS)
def test_check_that_never_polls_is_unknown_at_its_limit(code: FindingCode) -> None:
    process = FakeProcess()
    result = reach_verdict((LIMITS[code](process) for _ in range(1)), process.budget)
    assert result.verdict == Verdict.UNKNOWN and result.has_code(code)


@pytest.mark.parametrize("code", FAILURES)
def test_failure_while_explaining_keeps_the_verdict(code: FindingCode) -> None:
    process = FakeProcess()

    def check() -> CheckStages:
        yield UNEXPLAINED
        FAILURES[code](process)

    stages = check()
    result = explain_verdict(reach_verdict(stages, process.budget), stages, process.budget)
    assert result.omitted_because is not None and result.omitted_because.code == code
    assert replace(result, omitted_because=None) == UNEXPLAINED
    assert "the counterexample had to be left out" in describe_omissions(result, "", "")


def test_limit_is_not_enforced_within_its_margin() -> None:
    process = FakeProcess()
    process.time = 5 * SECOND + TIME_MARGIN - 1
    process.memory = 1000 + MEMORY_MARGIN
    assert process.budget.exceeded_limit() and not process.budget.find_overrun()


def test_import_is_not_interrupted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "slow_import.py").write_text(
        "import signal\nfor _ in range(5):\n    signal.raise_signal(signal.SIGPROF)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    process = FakeProcess()
    process.time = 60 * SECOND

    def import_and_spin() -> None:
        import_module("slow_import")
        spin()

    with pytest.raises(LimitExceeded):
        run_within_limits(process.budget, import_and_spin)
    assert sys.modules.pop("slow_import", None)


@pytest.mark.parametrize(
    "spent, allowed",
    [(0, 3 * SECOND), (4 * SECOND, SECOND + TIME_MARGIN // 2), (5 * SECOND, TIME_MARGIN // 2)],
)
def test_explanation_ends_before_the_check_is_interrupted(spent: int, allowed: int) -> None:
    process = FakeProcess()
    process.time = spent
    budget = explanation_budget(process.budget, 0)
    process.time += allowed - 1
    assert not budget.exceeded_limit()
    process.time += 1
    assert budget.exceeded_limit() and not process.budget.find_overrun()


@pytest.mark.parametrize("spent, reached", [(0, 3 * SECOND), (4 * SECOND, 5 * SECOND)])
def test_explanation_reports_the_limit_that_it_reached(spent: int, reached: int) -> None:
    process = FakeProcess()
    process.time = spent
    budget = explanation_budget(process.budget, 0)
    process.time += 3 * SECOND
    finding = budget.exceeded_limit()
    assert finding is not None and finding.details["limit_ns"] == reached


def test_remaining_keys_leave_time_for_the_explanation() -> None:
    process = FakeProcess()
    with reserve_explanation_time(process.budget):
        process.time = 3 * SECOND
        assert process.budget.exceeded_limit()
    assert not process.budget.exceeded_limit()


def test_overridden_check_method_is_not_bypassed() -> None:
    class Lenient(LinearizabilityChecker):
        def check(self, history: History, budget: CheckBudget) -> CheckResult:
            return CheckResult(Verdict.UNKNOWN, "overridden")

    history = load(DATA / "histories/cas-needs-its-write.jsonl")
    (result,) = iter_check_stages(Lenient(CasRegisterModel()), history, UnlimitedBudget())
    assert result.message == "overridden"


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", [kind for kind in GENERATED_CASES if kind.endswith(("few", "transactions"))]
)
def test_stages_agree_on_the_verdict_and_the_findings(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    checks: list[list[CheckResult]] = []

    def record(checker: StagedChecker, history: History, budget: CheckBudget) -> CheckResult:
        checks.append(list(checker.check_in_stages(history, budget)))
        return checks[-1][-1]

    monkeypatch.setattr(StagedChecker, "check", record)
    generate: Callable[[Random], CheckResult] = GENERATED_CASES[kind][1]
    for seed in range(40 if kind == "transactions" else 6):
        generate(Random(f"{kind}/{seed}"))
    assert checks
    for *earlier, last in checks:
        assert not last.omitted
        assert last.verdict != Verdict.INVALID or not last.anomalies or earlier
        for stage in earlier:
            assert stage.omitted and stage.verdict == last.verdict
            assert Detail.COUNTEREXAMPLE in stage.omitted or stage.findings == last.findings
