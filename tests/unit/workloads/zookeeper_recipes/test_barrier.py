"""Tests of the double barrier recipe against a fake ZooKeeper server."""

from __future__ import annotations

from collections import Counter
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
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, OK, Op, invoke
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.zookeeper_recipes.barrier import (
    SESSION_ENDED_ERROR,
    BarrierParticipant,
    BarrierSettings,
    barrier,
)


def make_workload(seed: int = 1, **options: Any) -> Workload:
    return build_workload(barrier, nodes=("n1",), rng=Random(seed), **{"size": 3, **options})


def check_history(workload: Workload, history: History) -> dict[str, Any]:
    return {
        name: checker.check(history, UnlimitedBudget())
        for name, checker in workload.checkers.items()
    }


def run_and_check(workload: Workload, **run_options: Any) -> dict[str, str]:
    history, _ = run_recipe(workload, **run_options)
    return {name: result.verdict for name, result in check_history(workload, history).items()}


class BarrierScenario:
    """A simulation with scheduled barrier operations. By default, process i is participant i."""

    def __init__(self, size: int = 2, **settings: Any) -> None:
        self.world = FakeZkSimulation(timeout=SECOND, session_timeout=SECOND)
        self._settings = BarrierSettings(
            retry_timeout=9 * SECOND, op_timeout=60 * SECOND, size=size, **settings
        )

    def schedule(
        self, at_ms: float, process: int, f: str, *, participant: int = 0, round_: int = 1
    ) -> None:
        name = f"c{process}"
        if name not in self.world.clients:
            self.world.add_client(
                name, lambda core: BarrierParticipant(core, name, Random(1), self._settings)
            )
        op = invoke(f, [round_, participant or process], process=process, key=1)
        self.world.invoke(name, op, at=round(at_ms * MS))

    def run_to_completion(self, until_s: float = 10) -> list[Op]:
        self.world.run(round(until_s * SECOND))
        completions = [op for op in self.world.history if op.type != INVOKE]
        return [op for op in completions if isinstance(op.process, int)]


def summarize(completions: list[Op]) -> list[tuple[Any, str, str]]:
    return [(op.process, op.f, op.type) for op in completions]


def test_enter_blocks_until_all_participants_arrive():
    scenario = BarrierScenario(3)
    for i, at_ms in enumerate((10, 20, 500), 1):
        scenario.schedule(at_ms, i, "enter")
    completions = scenario.run_to_completion()
    assert {(op.f, op.type) for op in completions} == {("enter", OK)} and len(completions) == 3
    assert min(op.time for op in completions) > 500 * MS
    assert len({op.value["ready"] for op in completions}) == 1


def test_leave_blocks_until_all_participants_leave():
    scenario = BarrierScenario(2)
    for process in (1, 2):
        scenario.schedule(10, process, "enter")
        scenario.schedule(100, process, "compute")
    scenario.schedule(200, 1, "leave")
    scenario.schedule(600, 2, "leave")
    *_, first, second = scenario.run_to_completion()
    assert {first.f, second.f} == {"leave"} and min(first.time, second.time) > 600 * MS
    assert not [p for p in scenario.world.server.znodes if "/p" in p]


def test_leave_waits_for_crashed_participant_session_to_expire():
    scenario = BarrierScenario(2)
    scenario.schedule(10, 1, "enter")
    scenario.schedule(10, 2, "enter")
    scenario.world.schedule(100 * MS, lambda: scenario.world.remove_client("c2"))
    scenario.schedule(200, 1, "leave")
    left = scenario.run_to_completion()[-1]
    assert (left.f, left.type) == ("leave", OK)
    assert 800 * MS < left.time < 2500 * MS


def test_replacement_client_enters_after_old_znode_expires():
    scenario = BarrierScenario(2)
    scenario.schedule(10, 2, "enter")
    scenario.world.schedule(100 * MS, lambda: scenario.world.remove_client("c2"))
    scenario.schedule(200, 12, "enter", participant=2)
    scenario.schedule(300, 1, "enter")
    completions = scenario.run_to_completion()
    # The crashed client's znode still existed, and counted.
    assert summarize(completions)[0] == (1, "enter", OK)
    assert summarize(completions)[1] == (12, "enter", OK)
    assert completions[1].value["czxid"] > completions[0].value["ready"]


def test_client_paused_past_its_session_computes_nothing_more():
    scenario = BarrierScenario(2, pause_probability=1.0, pause_duration=3 * SECOND)
    scenario.schedule(10, 1, "enter")
    scenario.schedule(10, 2, "enter")
    scenario.schedule(100, 1, "compute")
    scenario.schedule(100, 2, "leave")
    *_, left, computed = scenario.run_to_completion()
    assert (left.process, left.f, left.type) == (2, "leave", OK)
    assert (computed.f, computed.type, computed.error) == ("compute", "fail", SESSION_ENDED_ERROR)
    assert "/result-1-1" not in scenario.world.server.znodes


def test_enter_times_out_without_other_participants():
    scenario = BarrierScenario(2)
    scenario.schedule(10, 1, "enter")
    (completion,) = scenario.run_to_completion(until_s=12)
    assert (completion.type, completion.error) == (INFO, "timeout")


# The complete workload, with its generator


@pytest.mark.slow
def test_barrier_is_valid_with_crashed_and_paused_clients(seeds: Seeds):
    totals = Counter()
    for seed in seeds(2):
        workload = make_workload(seed, pause_probability=0.02, crash_probability=0.02)
        history, _ = run_recipe(workload, seed=seed)
        results = check_history(workload, history)
        assert {result.verdict for result in results.values()} == {"valid"}, results
        totals.update({count: results["barrier"].data[count] for count in ("complete", "lost")})
    assert totals["complete"] > 10 * seeds.case_count and totals["lost"] > 0


def test_lost_responses_cause_no_false_positive(seeds: Seeds):
    for seed in seeds(1):
        assert (
            "invalid"
            not in run_and_check(
                make_workload(seed),
                should_drop=drop_randomly(0.02, seed, include_requests=True),
                seed=seed,
            ).values()
        )


def test_threads_outside_a_complete_group_are_idle():
    history, _ = run_recipe(make_workload(), concurrency=5, seconds=3)
    assert {op.process % 5 for op in history.ops if isinstance(op.process, int)} == {0, 1, 2}


@pytest.mark.slow
def test_every_barrier_has_one_more_round_at_the_end():
    workload = make_workload()
    history, _ = run_recipe(workload, seconds=5)
    late = [op for op in history.ops if op.type == OK and op.time > 8 * SECOND]
    left = {(op.key, op.process) for op in late if op.f == "leave"}
    assert len(left) == 6
    assert check_history(workload, history)["barrier"].data["rounds"] >= 4


def make_variant(name: str, seed: int = 1, **options: Any) -> Workload:
    workload: Workload = VARIANTS[name].apply(make_workload(seed, **options))
    return workload


@pytest.mark.parametrize(
    ("name", "checker"),
    [
        ("barrier-begins-alone", "barrier"),
        ("barrier-leaves-at-once", "barrier"),
        ("barrier-waits-for-one", "barrier"),
        ("barrier-counts-once", "progress"),
    ],
)
@pytest.mark.slow
def test_seeded_bugs_are_detected(name: str, checker: str):
    assert run_and_check(make_variant(name))[checker] == "invalid"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["barrier-watches-all", "barrier-sync-first"])
def test_correct_variants_pass(name: str, seeds: Seeds):
    for seed in seeds(1):
        results = run_and_check(
            make_variant(name, seed, pause_probability=0.02, crash_probability=0.02), seed=seed
        )
        assert set(results.values()) == {"valid"}, results


@pytest.mark.parametrize(
    ("options", "path"),
    [({"size": 0}, "size"), ({"n": 2}, "n")],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str):
    assert invalid_paths(make_workload, **options) == [path]
