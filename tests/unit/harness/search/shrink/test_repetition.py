"""A plan is repeated only in ways that a correct system survives."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.failing_run import FailingRun, make_failing_run
from weaklink.harness.search.shrink.repetition import list_variants, repeat_plan


def make_plan(*faults: dict[str, Any], **keys: Any) -> Plan:
    base = {"system": "raft", "workload": "register", "time_limit": "3s", "rate": 10}
    return load_plan({**base, "recovery_time": 0, "nemesis": list(faults), **keys})


def record(plan: Plan, failure_time: int) -> FailingRun:
    histories: list[History] = []
    run_plan(plan, RunOptions(on_checked=lambda history, _: histories.append(history)))
    return make_failing_run(plan, histories[0], None, failure_time)


@pytest.mark.parametrize(
    ("schedule", "repeated"),
    [
        ({"at": "1s", "duration": "1s"}, [{"at": "1s", "duration": "1s", "every": "3s"}]),
        ({"at": "1s"}, [{"at": "1s", "duration": "2s", "every": "3s"}]),
        ({"at": "0s", "duration": "3s"}, [{"at": "0s"}]),
        ({"interval": "1s"}, [{"interval": "1s"}]),
        (
            {"trigger": "leader", "duration": "1s", "not_before": "1s"},
            [{"trigger": "leader", "duration": "1s", "not_before": at} for at in ("1s", "4s")],
        ),
    ],
)
def test_fault_occurs_in_each_period(
    schedule: dict[str, str], repeated: list[dict[str, str]]
) -> None:
    plan = make_plan({"fault": "pause", **schedule}, driver_options={"max_events": 1000})
    longer = repeat_plan(plan, 2)
    assert [fault.options for fault in longer.nemesis] == repeated
    assert longer.time_limit == 6 * SECOND and longer.driver_options["max_events"] == 2000
    assert is_runnable(longer)


@pytest.mark.slow
def test_named_nodes_become_the_roles_that_they_had() -> None:
    pause = {"fault": "pause", "targets": "all", "at": "2s", "duration": "10ms"}
    groups = [["leader", "follower"], ["others"]]
    partition = {"fault": "partition", "groups": groups, "at": "2500ms", "duration": "10ms"}
    run = record(make_plan(pause, partition), 3 * SECOND)
    paused, cut_off = list_variants(run, run)[0].nemesis
    assert sorted(paused.options["targets"]["together"]) == ["follower", "follower", "leader"]
    assert cut_off.options["groups"] == [["follower"], ["others"]]


def test_faults_that_destroy_data_are_not_repeated() -> None:
    plan = make_plan({"fault": "kill", "silent_wipe": True, "at": "1s", "duration": "100ms"})
    run = record(plan, 2 * SECOND)
    assert list_variants(run, run) == []


def test_plan_with_limits_keeps_its_own_schedule() -> None:
    plan = make_plan({"fault": "kill", "interval": "2s"}, limits={"max_outage": "1s"})
    run = FailingRun(plan, History([]), 1)
    assert list_variants(run, run) == [plan]
    assert list_variants(replace(run, depends_on_load=True), run) == []


@pytest.mark.slow
def test_failing_episode_is_repeated_alone_and_briefly() -> None:
    episodes = [
        {"episode": f"pause-{number}", "fault": "pause", "targets": "follower", "duration": "100ms"}
        for number in range(3)
    ]
    run = record(make_plan(*episodes, time_limit="1s"), 0)
    long_plan = replace(run.plan, time_limit=600 * SECOND)
    run = replace(run, plan=long_plan, failure_time=None)
    variant = list_variants(run, run)[0]
    assert variant.nemesis == long_plan.nemesis[-1:] and variant.time_limit < 60 * SECOND
    assert repeat_plan(variant, 4) == replace(variant, time_limit=4 * variant.time_limit)
