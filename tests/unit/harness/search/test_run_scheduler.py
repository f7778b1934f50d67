"""A live search gives each kind of run its share of the time."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search import run_scheduler
from weaklink.harness.search.random_plans import choose_base_index
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.run_kinds import RunKind, weigh_kinds
from weaklink.harness.search.random_plans.run_size import LiveRunLength
from weaklink.harness.search.run_scheduler import RunScheduler
from weaklink.nemesis.scenarios.single_faults import CRASHES

LENGTH = LiveRunLength(100 * SECOND, 100 * SECOND)
KILL = {"fault": "kill", "at": "3s", "duration": "1s"}


@pytest.fixture(autouse=True)
def plans_without_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give each plan only its seed and its length, and the name of its kind."""

    def generate(
        plans: list[Plan],
        seed: int,
        traffic: object,
        experience: Experience = NO_EXPERIENCE,
        bounds: LiveRunLength = LENGTH,
        kind: RunKind | None = None,
        **_: object,
    ) -> Plan:
        length = bounds.cap(kind and kind.max_length).choose(experience)
        return replace(plans[0], name=kind.name if kind else "", seed=seed, time_limit=length)

    monkeypatch.setattr(run_scheduler, "generate_plan", generate)


def make_plan(**keys: Any) -> Plan:
    return load_plan({"system": "etcd", "workload": "register", "driver": "live"} | keys)


def schedule(
    plans: list[Plan], count: int, seed: int = 0, length: LiveRunLength = LENGTH, **options: bool
) -> list[Plan]:
    scheduler = RunScheduler(plans, seed, {})
    experiences = {plan.system.name: NO_EXPERIENCE for plan in plans}
    return [
        scheduler.generate_run(experiences, lambda _: length, **options).plan for _ in range(count)
    ]


@pytest.mark.parametrize("keys", [{}, {"nemesis": [KILL]}, {"workload": "append"}])
def test_no_kind_gets_a_whole_run_ahead_of_its_share(keys: dict[str, Any]) -> None:
    base = make_plan(**keys)
    shares = {kind.name: share for kind, share in weigh_kinds(base, NO_EXPERIENCE).items()}
    runs = schedule([base], 60)
    turns = Counter[str]()
    for run in runs:
        if run.name != "crash":
            turns[run.name] += 1
            assert turns[run.name] < shares[run.name] * turns.total() + 1
    assert turns.keys() == shares.keys()
    crash_time = sum(run.time_limit for run in runs if run.name == "crash")
    assert crash_time / sum(run.time_limit for run in runs) == pytest.approx(0.4, abs=0.02)


def test_crash_runs_follow_the_first_turn_and_use_up_no_turn() -> None:
    runs = schedule([make_plan()], 20)
    assert [run.name == "crash" for run in runs[:2]] == [False, True]
    turns = [run.seed for run in runs if run.name != "crash"]
    assert turns == list(range(len(turns)))


def test_search_without_spare_time_has_only_turns() -> None:
    assert "crash" not in {run.name for run in schedule([make_plan()], 5, has_spare_time=False)}


def test_searches_begin_with_different_kinds_unless_the_plan_needs_one() -> None:
    def list_first_kinds(base: Plan) -> set[str]:
        return {schedule([base], 1, seed)[0].name for seed in range(8)}

    assert len(list_first_kinds(make_plan())) > 2
    assert list_first_kinds(make_plan(workload="append")) == {"busy"}


def test_listed_operations_get_no_episodes() -> None:
    runs = schedule([make_plan(ops=[{"at": "1s"}])], 10)
    assert {run.name for run in runs} == {"base-plan", "base-faults"}


@pytest.mark.parametrize(("is_fixed", "length_s"), [(False, 40), (True, 100)])
def test_crash_runs_are_short_unless_the_user_sets_a_length(is_fixed: bool, length_s: int) -> None:
    _, crashes = schedule([make_plan()], 2, length=replace(LENGTH, is_fixed=is_fixed))
    assert crashes.time_limit == length_s * SECOND


def test_base_plans_with_the_fewest_nodes_get_the_crash_runs() -> None:
    plans = [make_plan(), make_plan(system="nats"), make_plan(workload="append")]
    seeds = [run.seed for run in schedule(plans, 20) if run.name == "crash"]
    assert {choose_base_index(plans, seed) for seed in seeds} == {0, 2}


@pytest.mark.parametrize(
    "keys",
    [
        {"system": "raft", "driver": "sim"},
        {"workload": "etcd-robustness"},
        {"fuzz": {"excluded_faults": dict.fromkeys(CRASHES, "It keeps its data in memory.")}},
    ],
    ids=["simulated", "final-reads", "no-crashes"],
)
def test_unsuitable_base_plan_has_no_crash_runs(keys: dict[str, Any]) -> None:
    assert [run.seed for run in schedule([make_plan(**keys)], 10)] == list(range(10))
