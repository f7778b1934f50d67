"""A live search checks the history after each episode, and stops its run at the first anomaly."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.integration.plans.test_episodes import CRASH, ISOLATE, make_plan, run
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.build.build import assemble_test
from weaklink.harness.run.episode_checks import has_anomaly
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.episodes import EPISODE_END_F
from weaklink.workloads.set import SetOptions, build_set_workload

STALE_CRAQ = {"name": "craq", "read_mode": "eventual"}
ISOLATE_TAIL = ISOLATE | {"targets": "tail", "duration": "1s"}
QUIET = {"episode": "quiet", "fault": "slow", "targets": "n1", "delay": "1ms", "duration": "100ms"}


def check_each_episode(*nemesis: Any, **keys: Any) -> list[bool]:
    plan = make_plan(*nemesis, **keys)
    _, history = run(plan)
    ops = list(history)
    checkers = assemble_test(plan).episode_checkers
    ends = [index + 1 for index, op in enumerate(ops) if op.f == EPISODE_END_F]
    return [has_anomaly(checkers, ops[:end]) for end in ends]


@pytest.mark.parametrize("workload", ["cas-register", "kv", "counter", "bank", "append"])
def test_correct_system_has_no_anomaly_before_its_final_reads(workload: str) -> None:
    assert check_each_episode(ISOLATE, CRASH, workload=workload) == [False] * 3


@pytest.mark.parametrize("stale_reads", [False, True])
def test_set_needs_its_final_reads_only_if_others_may_be_stale(stale_reads: bool) -> None:
    options = SetOptions(stale_reads=stale_reads)
    workload = build_set_workload(options, nodes=["n1"], rng=Random(0))
    assert workload.judges_checkpoints != stale_reads


def test_queue_is_judged_only_after_it_has_been_drained() -> None:
    assert not assemble_test(make_plan(CRASH, workload="queue")).episode_checkers


@pytest.mark.quick
def test_anomaly_is_found_when_its_episode_ends() -> None:
    workload = {"name": "register", "readers": {"node": "n3", "threads": 3}}
    found = check_each_episode(ISOLATE_TAIL, QUIET, system=STALE_CRAQ, workload=workload)
    assert found == [True, True]
    assert check_each_episode(ISOLATE_TAIL, QUIET, system="craq", workload=workload) == [False] * 2


@pytest.mark.live
def test_live_run_ends_its_episodes_at_an_anomaly_and_still_has_its_final_checks() -> None:
    plan = make_plan(ISOLATE_TAIL, system=STALE_CRAQ, driver="live", time_limit="4m")
    result = run_plan(plan, RunOptions(checks_episodes=True, findings_only=True))
    assert result.exit_code == EXIT_FAILED
    assert result.episodes.duration < plan.time_limit
    assert result.results["convergence"].verdict == "valid"


@pytest.mark.live
def test_live_run_without_an_anomaly_has_all_its_episodes() -> None:
    plan = make_plan(ISOLATE, CRASH, driver="live")
    result = run_plan(plan, RunOptions(checks_episodes=True))
    assert result.exit_code == EXIT_OK
    assert result.episodes.is_complete
