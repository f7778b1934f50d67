"""Shrinking with the driver `vm`, whose runs repeat exactly, but change with any edit."""

from __future__ import annotations

from contextlib import nullcontext
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.shrinking import make_shrinker, shrink_run
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.shrink.explicit_faults import get_targets
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run
from weaklink.harness.search.shrink.plan_times import get_fault_end, get_fault_start
from weaklink.harness.search.shrink.trials import TrialRunner
from weaklink.nemesis.targets import list_names

RACE_TIME = 6 * SECOND
STALL = {"fault": "stall", "targets": {"together": ["n1", "n2", "n3"]}, "at": 0, "duration": "8s"}
PLAN = {
    "system": "raft",
    "driver": "vm",
    "workload": "register",
    "time_limit": "8s",
    "nemesis": [STALL],
}


def run_fake_guest(plan: Plan) -> FailingRun | None:
    """Return a run that fails if n2 stalls at RACE_TIME."""
    if not plan.nemesis or plan.ops is not None or plan.time_limit <= RACE_TIME:
        return None
    (fault,) = plan.nemesis
    nodes = [str(name) for name in list_names(get_targets(fault))]
    start = get_fault_start(fault)
    end = get_fault_end(fault)
    if "n2" not in nodes or not start <= RACE_TIME <= end:
        return None
    rows = [ok_op(ms, ms + 1, 0, "read", 0) for ms in range(0, plan.time_limit // MS, 500)]
    for time, state in ((start, "installed"), (end, "healed")):
        values = ({"package": "stall"}, {"package": "stall", "state": state, "targets": nodes})
        rows.append([(time / MS, "nemesis", "info", "start-stall", value) for value in values])
    return make_failing_run(plan, build_history(*rows), None, RACE_TIME)


def test_stalls_are_narrowed_to_a_node_and_a_period_within_sixty_runs() -> None:
    original = run_fake_guest(load_plan(PLAN))
    assert original
    tried = []

    def reproduce(plan: Plan) -> FailingRun | None:
        tried.append(plan)
        return run_fake_guest(plan)

    (stall,) = shrink_run(original, reproduce, lambda: len(tried) / 60).plan.nemesis
    assert [str(name) for name in list_names(get_targets(stall))] == ["n2"]
    assert get_fault_end(stall) - get_fault_start(stall) < SECOND / 2


def test_run_is_ended_at_its_failure_even_if_that_needs_the_exact_schedule() -> None:
    late_fault = {"fault": "partition", "at": "30s", "duration": "1s"}
    stall = {**STALL, "at": "5s", "duration": "1s"}
    plan = load_plan({**PLAN, "time_limit": "60s", "nemesis": [stall, late_fault]})

    def reproduce(candidate: Plan) -> FailingRun | None:
        if candidate.nemesis != plan.nemesis or candidate.seed != plan.seed:
            return None
        run = run_fake_guest(replace(candidate, nemesis=candidate.nemesis[:1]))
        return run and replace(run, plan=candidate)

    original = reproduce(plan)
    assert original
    clock = count()
    shrunk = shrink_run(original, reproduce, lambda: next(clock) / 50).plan
    assert RACE_TIME < shrunk.time_limit < RACE_TIME + SECOND


@pytest.mark.parametrize("finished_runs", [0, 1])
def test_error_is_raised_only_if_no_candidate_can_run(
    finished_runs: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = run_fake_guest(load_plan(PLAN))
    assert original
    trials = TrialRunner("", {}, original.plan, timeout_s=1)

    def run_plan(*_: object) -> SimpleNamespace:
        if trials.run_count > finished_runs:
            raise InfrastructureError(
                "n1 needs the program ./server", code=ErrorCode.DEPENDENCY_MISSING
            )
        return SimpleNamespace(results={})

    monkeypatch.setattr("weaklink.harness.search.shrink.trials.run_plan", run_plan)
    with nullcontext() if finished_runs else pytest.raises(InfrastructureError, match="server"):
        for _ in range(5):
            assert trials.run_once(original.plan) is None


@pytest.mark.parametrize("failing_attempt", [1, 2])
def test_result_is_the_exact_plan_that_failed_once(failing_attempt: int) -> None:
    original = run_fake_guest(load_plan(PLAN))
    assert original
    tried: list[Plan] = []

    def reproduce(plan: Plan) -> FailingRun | None:
        tried.append(plan)
        return run_fake_guest(plan) if len(tried) == failing_attempt else None

    candidate = original.plan
    shrinker = make_shrinker(original, reproduce)
    assert shrinker.try_plans(candidate)

    assert len({plan.seed for plan in tried}) == len(tried) == failing_attempt
    assert tried[0].seed == candidate.seed
    assert shrinker.best.plan == tried[-1]


def test_rare_failure_gets_more_seeds() -> None:
    original = run_fake_guest(load_plan(PLAN))
    assert original
    rng = Random(0)
    shrinker = make_shrinker(original, lambda plan: original if rng.random() < 0.3 else None)
    hits = [trial for trial in range(100) if shrinker.try_plans(original.plan)]
    assert len(hits) > 70  # With two seeds each, it would be about 50.
