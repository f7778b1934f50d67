"""A live search gives a fixed share of its time to runs that only crash a small cluster."""

from __future__ import annotations

from itertools import count
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.crash_runs import CRASH_SHARE, CrashRuns
from weaklink.harness.search.random_plans import choose_base_index
from weaklink.nemesis.scenarios.single_faults import CRASHES

FIRST_CRASH_SEED = 1000


def make_plan(**keys: Any) -> Plan:
    return load_plan({"system": "etcd", "workload": "register", "driver": "live"} | keys)


def plan_search(plans: list[Plan], run_count: int) -> tuple[CrashRuns, list[Plan]]:
    """Plan runs of 30 s whenever a crash run is due, and otherwise of 100 s."""
    crash_runs = CrashRuns(plans, count(FIRST_CRASH_SEED))
    runs = []
    for other_seed in range(run_count):
        seed = crash_runs.take_seed_if_due()
        if seed is None:
            runs.append(replace(plans[0], seed=other_seed, time_limit=100 * SECOND))
        else:
            runs.append(replace(plans[0], seed=seed, time_limit=30 * SECOND))
        crash_runs.add_planned(runs[-1], only_crashes=seed is not None)
    return crash_runs, runs


def test_crash_runs_get_their_share_after_a_run_with_all_faults() -> None:
    _, runs = plan_search([make_plan()], 100)
    assert [run.seed >= FIRST_CRASH_SEED for run in runs[:2]] == [False, True]
    own_time = sum(run.time_limit for run in runs if run.seed >= FIRST_CRASH_SEED)
    assert own_time / sum(run.time_limit for run in runs) == pytest.approx(CRASH_SHARE, abs=0.02)


def test_base_plans_with_the_fewest_nodes_take_turns() -> None:
    plans = [
        make_plan(),
        make_plan(system="nats", workload="register"),
        make_plan(workload="append"),
    ]
    _, runs = plan_search(plans, 20)
    seeds = [run.seed for run in runs if run.seed >= FIRST_CRASH_SEED]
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
    crash_runs, runs = plan_search([make_plan(**keys)], 10)
    assert (crash_runs.share, [run.seed for run in runs]) == (0, list(range(10)))
