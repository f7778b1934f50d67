"""The shrinker prefers a plan that fails often, and states its rate without bias."""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.failure_rate import FailureRate
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.frequency import (
    SIMULATED_EFFORT,
    find_frequent_plan,
    measure_rate,
)

SMALLEST = load_plan(
    {"name": "smallest", "system": "toy", "workload": "register", "time_limit": "1s"}
)
VARIANTS = [replace(SMALLEST, name=name) for name in ("first", "second")]


class FakeSystem:
    """Fails in each second of a run with a probability that depends on the plan's name."""

    def __init__(self, chances: Mapping[str, float]) -> None:
        self.chances = chances
        self.runs: list[Plan] = []

    def get_rate(self, plan: Plan) -> float:
        return float(1 - (1 - self.chances.get(plan.name, 0)) ** (plan.time_limit / SECOND))

    def reproduce(self, plan: Plan) -> FailingRun | None:
        self.runs.append(plan)
        if Random(plan.seed).random() < self.get_rate(plan):
            return FailingRun(plan, History([]), 0)
        return None

    def search(self, smallest: Plan = SMALLEST, max_runs: int = 500) -> Plan:
        plan, _ = find_frequent_plan(
            smallest, VARIANTS, self.reproduce, SIMULATED_EFFORT, lambda: len(self.runs) < max_runs
        )
        return plan


def test_smallest_plan_is_kept_if_it_always_fails() -> None:
    assert FakeSystem({"smallest": 1, "first": 1}).search() is SMALLEST


def test_smallest_plan_is_kept_if_no_variant_fails() -> None:
    assert FakeSystem({}).search() is SMALLEST


def test_rare_failure_is_repeated_until_it_is_frequent() -> None:
    frequent = 0
    for seed in range(30):
        system = FakeSystem({"smallest": 0.1, "second": 0.1})
        plan = system.search(replace(SMALLEST, seed=seed))
        assert plan.name == "second" and system.reproduce(plan)
        if system.get_rate(plan) >= 0.8:
            frequent += 1
    assert frequent >= 27


def test_plan_has_failed_with_its_seed_even_if_time_runs_out() -> None:
    for max_runs in range(1, 30):
        system = FakeSystem({"first": 0.2})
        plan = system.search(max_runs=max_runs)
        assert len(system.runs) == max_runs
        assert plan is SMALLEST or system.reproduce(plan)


def test_rate_is_measured_with_seeds_that_did_not_choose_the_plan() -> None:
    system = FakeSystem({"first": 0.3})
    plan = system.search()
    earlier_seeds = {run.seed for run in system.runs}
    system.runs.clear()
    assert measure_rate(plan, system.reproduce, 20, lambda: True).runs == 20
    assert len({run.seed for run in system.runs} - earlier_seeds) == 20


def test_measurement_has_one_run_even_without_time() -> None:
    assert measure_rate(SMALLEST, FakeSystem({}).reproduce, 20, lambda: False) == FailureRate(0, 1)


def test_first_runs_count_only_if_time_runs_out() -> None:
    reproduce = FakeSystem({}).reproduce
    first_runs = FailureRate(3, 4)
    assert measure_rate(SMALLEST, reproduce, 20, lambda: False, first_runs) == FailureRate(3, 5)
    assert measure_rate(SMALLEST, reproduce, 20, lambda: True, first_runs) == FailureRate(0, 20)
