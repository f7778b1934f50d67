"""A live run of episodes shrinks to the one that does the damage, repeated for long enough."""

from __future__ import annotations

from itertools import cycle
from random import Random
from typing import Any

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.shrinking import make_shrinker
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, WATCH, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.episode_table import Disturbance, EpisodeFinding
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.live_episodes import (
    LEAD_IN,
    MANY_KEYS,
    fit_time_limit,
    narrow_episodes,
)
from weaklink.harness.search.shrink.plan_times import get_fault_start
from weaklink.harness.search.shrink.profiles import choose_profile
from weaklink.harness.search.shrink.shrinker import Goal, Shrinker
from weaklink.nemesis.recorded.episodes import (
    EPISODE_END_F,
    EPISODE_START_F,
    EpisodeEnd,
    EpisodeStart,
    FailoverOutcome,
    ReplicaOutcome,
)

EPISODES = ["kill-1", "pause-2", "pause-3", "kill-4", "kill-5", "pause-6", "kill-7"]
OUTCOME = EpisodeEnd(
    nodes=(),
    skipped_faults=(),
    failover=FailoverOutcome.SERVED,
    healed_at=0,
    recovery_time=0,
    replicas=ReplicaOutcome.EQUAL,
)


def make_plan(**keys: Any) -> Plan:
    schedule = {"targets": "n1", "at": "20ms", "duration": "5ms"}
    faults = [{"fault": name.split("-")[0], "episode": name, **schedule} for name in EPISODES]
    base = {"system": "raft", "driver": "live", "workload": "register", "time_limit": "60s"}
    return load_plan({**base, "nemesis": faults, **keys})


def list_names(plan: Plan) -> list[str]:
    return [fault.options["episode"] for fault in plan.nemesis]


def make_run(plan: Plan, written_in: int, read_in: int) -> FailingRun:
    """Return a run whose episodes take a second each, and in which a read misses a write."""
    times = [1000 * written_in - 600, 1000 * read_in - 500]
    ops = list(build_history(*(ok_op(ms, ms + 1, 0, "read", 0) for ms in times)).ops)
    for number, name in zip(range(1, read_in + 1), cycle(list_names(plan))):
        start = to_builtins(EpisodeStart(name, "n1", number, len(plan.nemesis)))
        for time, f, value in (
            ((number - 1) * SECOND, EPISODE_START_F, start),
            (number * SECOND - MS, EPISODE_END_F, to_builtins(OUTCOME)),
        ):
            ops.append(Op(index=0, time=time, process=WATCH, type=INFO, f=f, value=value))
    ops.sort(key=lambda op: op.time)
    history = History([replace(op, index=index) for index, op in enumerate(ops)])
    return FailingRun(plan, history, read_in, (times[1] + 1) * MS, frozenset({0, 1}))


def narrow(needed: set[str], plan: Plan, min_length: Nanos = 0) -> tuple[Plan, list[Plan]]:
    """Return the result and the candidates, for a write of episode 3 that 6 does not read."""
    tried = []

    def reproduce(candidate: Plan) -> FailingRun | None:
        tried.append(candidate)
        if needed <= set(list_names(candidate)) and candidate.time_limit >= min_length:
            return make_run(candidate, 1, len(candidate.nemesis))
        return None

    shrinker = make_shrinker(make_run(plan, 3, 6), reproduce)
    narrow_episodes(shrinker)
    return shrinker.best.plan, tried


def blame_visit(run: FailingRun, number: int) -> FailingRun:
    finding = EpisodeFinding(
        LOST_WRITES, Verdict.INVALID, ("",), Disturbance.NONE, "", visit_number=number
    )
    return replace(run, finding=finding)


def test_failing_visit_is_the_first_candidate() -> None:
    pauses = {"fault": "pause", "episode": "pause", "targets": {"one_of": ["n1", "n2", "n3"]}}
    plan = make_plan(nemesis=[{"fault": "kill", "episode": "kill", "targets": "n1"}, pauses])
    original = replace(
        blame_visit(make_run(plan, 1, 1), 3), history=History([]), counterexample=frozenset()
    )
    shrinker = make_shrinker(original, lambda candidate: FailingRun(candidate, History([]), 9))
    narrow_episodes(shrinker)
    (fault,) = shrinker.best.plan.nemesis
    assert (fault.name, fault.options["targets"]) == ("pause", "n2")


def test_only_the_crash_to_which_an_anomaly_goes_back_precedes_the_failing_visit() -> None:
    tried: list[Plan] = []
    plan = make_plan(workload={"name": "register", "keys": 1})
    narrow_episodes(make_shrinker(blame_visit(make_run(plan, 3, 6), 6), tried.append))
    assert list(map(list_names, tried[:3])) == [["kill-4"], ["pause-6"], EPISODES[2:6]]


@pytest.mark.parametrize("fails", [True, False])
def test_slow_candidate_leaves_time_to_confirm_it_and_is_not_taken_for_rare(fails: bool) -> None:
    """A run takes 100 s of the three minutes."""
    original = blame_visit(make_run(make_plan(), 6, 6), 6)
    tried: list[Plan] = []

    def reproduce(candidate: Plan) -> FailingRun | None:
        tried.append(candidate)
        return make_run(candidate, 1, 1) if fails else None

    shrinker = Shrinker(original, choose_profile(original), reproduce, lambda: len(tried) / 1.8)
    shrinker.run_stages()
    assert list(map(list_names, tried)) == [["pause-6"]]
    assert shrinker.missed_goals == {Goal.FREQUENCY if fails else Goal.SIZE}


def test_first_crash_after_the_lost_write_is_tried_first_and_gets_time_to_run() -> None:
    plan, tried = narrow({"kill-4"}, make_plan())
    assert tried == [plan] and list_names(plan) == ["kill-4"]
    assert get_fault_start(plan.nemesis[0]) == LEAD_IN


@pytest.mark.parametrize(("options", "keys"), [({}, MANY_KEYS), ({"keys": 1}, 1)])
def test_crash_gets_many_keys_unless_the_keys_are_fixed(options: dict[str, int], keys: int) -> None:
    plan, _ = narrow({"kill-4"}, make_plan(workload={"name": "register", **options}))
    assert plan.workload.options["keys"] == keys


def test_episodes_that_are_needed_together_stay_close_together() -> None:
    plan, _ = narrow({"kill-4", "kill-5"}, make_plan())
    assert list_names(plan) == EPISODES[2:6]
    assert list(map(get_fault_start, plan.nemesis)) == [LEAD_IN, 20 * MS, 20 * MS, 20 * MS]


def test_candidates_become_longer_until_one_fails() -> None:
    plan, _ = narrow({"kill-4"}, make_plan(), min_length=50 * SECOND)
    assert list_names(plan) == ["kill-4"]
    assert narrow({"kill-7"}, make_plan())[0] == make_plan()


@pytest.mark.parametrize(("workload", "stop_on"), [("register", "invalid"), ("set", "")])
def test_candidate_stops_at_its_anomaly_if_its_workload_can(workload: str, stop_on: str) -> None:
    plan, _ = narrow({"kill-4"}, make_plan(system="etcd", workload=workload))
    assert plan.stop_on == stop_on


@pytest.mark.parametrize(("chance", "max_length_s"), [(1, 2), (0.4, 25), (0.1, 60)])
def test_time_limit_suffices_for_most_runs(chance: float, max_length_s: int) -> None:
    rng = Random(0)

    def reproduce(plan: Plan) -> FailingRun | None:
        for number in range(1, plan.time_limit // SECOND + 1):
            if rng.random() < chance:
                return make_run(plan, number, number)
        return None

    def fit(run: FailingRun) -> Plan:
        shrinker = make_shrinker(run, reproduce)
        fit_time_limit(shrinker)
        assert shrinker.frequent
        return shrinker.frequent

    crash = {"fault": "kill", "episode": "kill-1", "at": "20ms", "duration": "5ms"}
    start = make_plan(time_limit="25s", nemesis=[crash])
    runs = list(filter(None, (reproduce(start) for _ in range(30))))
    lengths_s = [fit(run).time_limit / SECOND for run in runs]
    assert max(lengths_s) <= max_length_s + 1
    assert sum(1 - (1 - chance) ** length_s for length_s in lengths_s) >= 0.85 * len(runs)
