"""Tests of the leader election recipe against a fake ZooKeeper server."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from bench.bugs.zookeeper_recipes import VARIANTS
from tests.support.fakes.recipe_runner import drop_randomly, run_recipe
from tests.support.fakes.zookeeper_server import FakeZkSimulation
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.zookeeper_recipes.critical_section import LockHolderSettings
from weaklink.workloads.zookeeper_recipes.election import (
    NOT_LEADER_MESSAGE,
    ElectionCandidate,
    election,
)


def make_workload(seed: int = 1, **options: Any) -> Workload:
    return build_workload(election, nodes=("n1",), rng=Random(seed), **options)


def run_and_check(workload: Workload, **run_options: Any) -> dict[str, str]:
    history, _ = run_recipe(workload, **run_options)
    return {
        name: checker.check(history, UnlimitedBudget()).verdict
        for name, checker in workload.checkers.items()
    }


class ElectionScenario:
    """A simulation with scheduled operations of election candidates."""

    def __init__(self, **settings: Any) -> None:
        self.world = FakeZkSimulation(timeout=SECOND, session_timeout=SECOND)
        self._settings = LockHolderSettings(
            retry_timeout=9 * SECOND, op_timeout=60 * SECOND, **settings
        )

    def schedule(self, at_ms: float, process: int, f: str, value: Any = None) -> None:
        name = f"c{process}"
        if name not in self.world.clients:
            self.world.add_client(
                name, lambda core: ElectionCandidate(core, name, Random(1), self._settings)
            )
        self.world.invoke(name, invoke(f, value, process=process, key=1), at=round(at_ms * MS))

    def run_to_completion(self, until_s: float = 10) -> list[tuple[Any, str, str]]:
        self.world.run(round(until_s * SECOND))
        completions = [op for op in self.world.history if op.type != "invoke"]
        return [(op.process, op.f, op.type) for op in completions if isinstance(op.process, int)]

    def last_op(self) -> Op:
        return [op for op in self.world.history if isinstance(op.process, int)][-1]


def test_next_in_line_leads_when_the_leader_resigns():
    scenario = ElectionScenario()
    scenario.schedule(10, 0, "lead")
    scenario.schedule(30, 1, "lead")
    scenario.schedule(50, 0, "write", 7)
    scenario.schedule(70, 0, "resign")
    assert scenario.run_to_completion() == [
        (0, "lead", OK),
        (0, "write", OK),
        (0, "resign", OK),
        (1, "lead", OK),
    ]


def test_leader_steps_down_on_session_expiry():
    scenario = ElectionScenario()
    scenario.schedule(10, 0, "lead")
    scenario.world.schedule(50 * MS, lambda: scenario.world.expire("c0"))
    scenario.schedule(100, 0, "write", 7)
    assert scenario.run_to_completion()[-1] == (0, "write", "fail")
    assert scenario.last_op().error == ["unavailable", NOT_LEADER_MESSAGE]
    assert (
        scenario.world.server.request_counts["setData"]
        == scenario.world.server.request_counts["getData"]
        == 0
    )


def test_session_expiry_between_check_and_write_prevents_write():
    scenario = ElectionScenario()
    scenario.schedule(10, 0, "lead")
    scenario.schedule(30, 0, "write", 6)
    scenario.schedule(100, 0, "write", 7)
    scenario.world.schedule(round(100.5 * MS), lambda: scenario.world.expire("c0"))
    scenario.run_to_completion()
    assert scenario.last_op().error == ["unavailable", NOT_LEADER_MESSAGE]
    assert scenario.world.server.znodes["/data-1-a"].data[1] == 6


def test_leader_paused_past_its_session_steps_down_and_can_lead_again():
    scenario = ElectionScenario(pause_probability=1.0, pause_duration=3 * SECOND)
    scenario.schedule(10, 0, "lead")
    scenario.schedule(30, 1, "lead")
    scenario.schedule(50, 0, "write", 7)
    scenario.schedule(4000, 1, "resign")
    scenario.schedule(4100, 0, "lead")
    assert scenario.run_to_completion() == [
        (0, "lead", OK),
        (1, "lead", OK),
        (0, "write", "fail"),
        (1, "resign", OK),
        (0, "lead", OK),
    ]


def test_non_leader_sends_no_write():
    scenario = ElectionScenario()
    scenario.schedule(10, 0, "write", 7)
    assert scenario.run_to_completion() == [(0, "write", "fail")]
    assert not scenario.world.server.request_counts


# The complete workload, with its generator


def test_election_is_valid_with_crashed_and_paused_leaders(seeds: Seeds):
    for seed in seeds(2):
        results = run_and_check(
            make_workload(seed, pause_probability=0.05, crash_probability=0.05), seed=seed
        )
        assert set(results.values()) == {"valid"}, results


def test_lost_responses_cause_no_false_positive(seeds: Seeds):
    for seed in seeds(2):
        results = run_and_check(
            make_workload(seed),
            should_drop=drop_randomly(0.02, seed, include_requests=True),
            seed=seed,
        )
        assert "invalid" not in results.values()


def make_variant(name: str, seed: int = 1, **options: Any) -> Workload:
    workload: Workload = VARIANTS[name].apply(make_workload(seed, **options))
    return workload


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("leader-goes-on", {"pause_probability": 0.1}),
        ("leader-does-not-stop", {"pause_probability": 0.1}),
        ("leader-by-name", {}),
    ],
)
def test_seeded_bugs_are_detected(name: str, options: dict[str, Any]):
    assert run_and_check(make_variant(name, **options))["leader"] == "invalid"


@pytest.mark.parametrize("name", ["leader-other-names", "leader-sync-first", "leader-no-guard"])
def test_correct_variants_pass(name: str, seeds: Seeds):
    for seed in seeds(1):
        results = run_and_check(
            make_variant(name, seed, pause_probability=0.05, crash_probability=0.02), seed=seed
        )
        assert set(results.values()) == {"valid"}, results


def test_bug_of_another_workload_is_rejected():
    with pytest.raises(ValueError, match="requires the workload zookeeper-election, not 'tree'"):
        VARIANTS["leader-goes-on"].apply(
            Workload("tree", frozenset(), None, None, {}),
        )


@pytest.mark.parametrize(
    ("options", "path"),
    [({"pause_probability": 2}, "pause_probability"), ({"terms": 2}, "terms")],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str):
    assert invalid_paths(make_workload, **options) == [path]
