"""Tests of the counter, configuration and queue recipes against a fake ZooKeeper server."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from bench.bugs.zookeeper_recipes import VARIANTS
from tests.support.fakes.recipe_runner import drop_randomly, run_recipe
from tests.support.fakes.zookeeper_server import FakeZkSimulation
from tests.support.options import build_workload, invalid_paths
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.zookeeper.recipes.herd_effect import max_request_count
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.zookeeper_recipes.config_update import config
from weaklink.workloads.zookeeper_recipes.counter import counter, counter_herd
from weaklink.workloads.zookeeper_recipes.queue import queue

FACTORIES: dict[str, Callable[..., Workload]] = {
    "counter": counter,
    "config": config,
    "queue": queue,
}
EACH_KIND = pytest.mark.parametrize("kind", sorted(FACTORIES))
RECIPE_VARIANTS = {
    n: v for n, v in VARIANTS.items() if v.plans[0].removeprefix("recipes/") in FACTORIES
}


def make_workload(kind: str, seed: int = 1, **options: Any) -> Workload:
    factory = {**FACTORIES, "counter-herd": counter_herd}[kind]
    return build_workload(factory, nodes=("n1",), rng=Random(seed), **options)


def run_and_check(workload: Workload, **run_options: Any) -> CheckResult:
    history, _ = run_recipe(workload, **run_options)
    (checker,) = workload.checkers.values()
    return checker.check(history, UnlimitedBudget())


class RecipeScenario:
    """A simulation with scheduled client operations."""

    def __init__(self, workload: Workload, **env_options: Any) -> None:
        self.world = FakeZkSimulation(timeout=SECOND, **env_options)
        self._workload = workload

    def schedule(self, at_ms: float, process: int, f: str, value: Any = None) -> None:
        name = f"c{process}"
        if name not in self.world.clients:
            self.world.add_client(name, self._make_wrapper(name))
        self.world.invoke(name, invoke(f, value, process=process, key=1), at=round(at_ms * MS))

    def _make_wrapper(self, name: str) -> Callable[[ClientStateMachine], ClientStateMachine]:
        wrap = self._workload.wrap_client
        assert wrap is not None
        return lambda core: wrap(core, name, Random(name))

    def run_to_completion(self, until_s: float = 30) -> list[tuple[Any, str, str, Any]]:
        """Run the simulation, and return `(process, f, type, value)` for each completion."""
        self.world.run(round(until_s * SECOND))
        return [(op.process, op.f, op.type, op.value) for op in self._completions()]

    def _completions(self) -> list[Op]:
        history = self.world.history
        return [op for op in history if op.type != "invoke" and isinstance(op.process, int)]


# Counters


def test_concurrent_increments_return_distinct_values() -> None:
    scenario = RecipeScenario(make_workload("counter"))
    scenario.schedule(1, 0, "increment")
    scenario.schedule(10, 1, "increment")
    scenario.schedule(10, 2, "increment")
    scenario.schedule(30, 3, "read")
    completions = scenario.run_to_completion()
    assert sorted(
        value for _, f, op_type, value in completions if (f, op_type) == ("increment", OK)
    ) == [1, 2, 3]
    assert completions[-1] == (3, "read", OK, 3)
    assert scenario.world.server.request_counts["setData"] == 3  # One of them fails.


def test_indeterminate_increment_reports_attempted_value() -> None:
    workload = make_workload("counter")
    scenario = RecipeScenario(
        workload, should_drop=lambda to, message: to == "c1" and message.seq == 2
    )
    scenario.schedule(1, 0, "increment")
    scenario.schedule(10, 1, "increment")
    scenario.schedule(3000, 0, "increment")
    assert scenario.run_to_completion() == [
        (0, "increment", OK, 1),
        (1, "increment", "info", 2),
        (0, "increment", OK, 3),
    ]


# Configurations


def test_reader_restarts_when_its_watch_fires() -> None:
    scenario = RecipeScenario(make_workload("config"))
    scenario.schedule(0, 0, "configure", 1)
    scenario.schedule(100, 1, "read")
    # The writes arrive while the reader is reading the second part.
    scenario.schedule(101, 0, "configure", 2)
    completions = scenario.run_to_completion()
    assert completions[-1] == (1, "read", OK, [2, 2, 2, 2, 2])
    assert scenario.world.server.request_counts["exists"] > 1


def test_reader_without_a_watch_reads_a_mix() -> None:
    scenario = RecipeScenario(make_workload("config", watch=False))
    scenario.schedule(0, 0, "configure", 1)
    scenario.schedule(100, 1, "read")
    scenario.schedule(105, 0, "configure", 2)
    assert scenario.run_to_completion()[-1] == (1, "read", OK, [1, 1, 2, 2, 2])


def test_reader_waits_until_a_configuration_is_ready() -> None:
    scenario = RecipeScenario(make_workload("config"))
    scenario.schedule(0, 1, "read")
    scenario.schedule(500, 0, "configure", 1)
    assert scenario.run_to_completion() == [
        (0, "configure", OK, 1),
        (1, "read", OK, [1, 1, 1, 1, 1]),
    ]


def test_reader_restarts_after_session_expiry() -> None:
    scenario = RecipeScenario(make_workload("config"))
    scenario.schedule(0, 0, "configure", 1)
    scenario.schedule(100, 1, "read")
    scenario.world.schedule(104 * MS, lambda: scenario.world.expire("c1"))
    assert scenario.run_to_completion()[-1] == (1, "read", OK, [1, 1, 1, 1, 1])
    assert scenario.world.server.request_counts["exists"] == 2


def test_second_writer_waits_for_first_session_to_expire() -> None:
    scenario = RecipeScenario(make_workload("config"), session_timeout=2 * SECOND)
    scenario.schedule(0, 0, "configure", 1)
    scenario.schedule(500, 1, "configure", 2)
    scenario.world.schedule(SECOND, lambda: scenario.world.remove_client("c0"))
    completions = scenario.run_to_completion()
    assert completions == [(0, "configure", OK, 1), (1, "configure", OK, 2)]
    assert scenario.world.history[-1].time > 2 * SECOND


def test_writer_reacquires_role_after_session_expiry() -> None:
    scenario = RecipeScenario(make_workload("config"))
    scenario.schedule(0, 0, "configure", 1)
    scenario.world.schedule(100 * MS, lambda: scenario.world.expire("c0"))
    scenario.schedule(200, 0, "configure", 2)
    scenario.schedule(300, 1, "read")
    assert scenario.run_to_completion()[-1] == (1, "read", OK, [2, 2, 2, 2, 2])
    created = [path for path in scenario.world.server.znodes if path == "/writer-1"]
    assert created


def test_configuration_writes_are_pipelined() -> None:
    scenario = RecipeScenario(make_workload("config"))
    scenario.schedule(0, 0, "configure", 1)
    scenario.schedule(100, 0, "configure", 2)
    scenario.run_to_completion()
    assert scenario.world.history[-1].time == 102 * MS  # One round trip for seven writes.


# Queues


def test_items_are_taken_in_fifo_order() -> None:
    scenario = RecipeScenario(make_workload("queue"))
    for i in range(3):
        scenario.schedule(10 * i, 0, "put", 7 + i)
    for i in range(3):
        scenario.schedule(100 + 10 * i, 1 + i, "take")
    taken = [value for _, f, _, value in scenario.run_to_completion() if f == "take"]
    assert taken == [[0, 7], [1, 8], [2, 9]]


def test_concurrent_takes_get_distinct_items() -> None:
    scenario = RecipeScenario(make_workload("queue"))
    scenario.schedule(0, 0, "put", 7)
    scenario.schedule(10, 0, "put", 8)
    scenario.schedule(100, 1, "take")
    scenario.schedule(100, 2, "take")
    taken = [value for _, f, _, value in scenario.run_to_completion() if f == "take"]
    assert sorted(taken) == [[0, 7], [1, 8]]
    assert scenario.world.server.request_counts["delete"] == 3


def test_take_waits_for_an_item_and_fails_on_timeout() -> None:
    scenario = RecipeScenario(make_workload("queue", wait="500ms"))
    scenario.schedule(0, 0, "put", 7)
    scenario.schedule(10, 1, "take")
    scenario.schedule(100, 1, "take")
    scenario.schedule(200, 2, "put", 8)
    scenario.schedule(1000, 1, "take")
    completions = scenario.run_to_completion()
    assert [(f, op_type, value) for process, f, op_type, value in completions if process == 1] == [
        ("take", OK, [0, 7]),
        ("take", OK, [1, 8]),  # Sequence numbers also count deletes.
        ("take", "fail", None),
    ]


def test_indeterminate_take_reports_its_item() -> None:
    scenario = RecipeScenario(
        make_workload("queue"),
        should_drop=lambda to, message: to == "c1" and _is_delete_response(message),
    )
    scenario.schedule(0, 0, "put", 7)
    scenario.schedule(10, 1, "take")
    assert scenario.run_to_completion()[-1] == (1, "take", "info", [0, 7])


def _is_delete_response(message: Any) -> bool:
    return getattr(message, "seq", 0) == 3  # After getChildren and getData.


# The complete workloads, with their generators


@pytest.mark.slow
@EACH_KIND
def test_correct_recipe_is_valid_despite_lost_responses(kind: str, seeds: Seeds) -> None:
    unknown = 0
    for seed in seeds(2):
        result = run_and_check(
            make_workload(kind, seed), should_drop=drop_randomly(0.02 * (seed % 2), seed), seed=seed
        )
        assert result.verdict == "valid"
        unknown += result.data["unknown"]
    assert unknown


@pytest.mark.parametrize("name", [n for n, v in RECIPE_VARIANTS.items() if v.kind == "safety"])
@pytest.mark.slow
def test_seeded_bug_is_detected(name: str) -> None:
    workload = RECIPE_VARIANTS[name].apply(make_workload(RECIPE_VARIANTS[name].detected_by))
    assert run_and_check(workload, should_drop=drop_randomly(0.02)).verdict == "invalid"


@pytest.mark.parametrize("name", [n for n, v in RECIPE_VARIANTS.items() if v.kind == "correct"])
@pytest.mark.slow
def test_correct_variant_passes(name: str, seeds: Seeds) -> None:
    kind = RECIPE_VARIANTS[name].plans[0].removeprefix("recipes/")
    for seed in seeds(1):
        workload = RECIPE_VARIANTS[name].apply(make_workload(kind, seed))
        assert (
            run_and_check(workload, should_drop=drop_randomly(0.02, seed), seed=seed).verdict
            == "valid"
        )


def test_variant_of_another_workload_is_rejected() -> None:
    with pytest.raises(
        ValueError, match="requires the workload zookeeper-queue, not 'zookeeper-counter'"
    ):
        VARIANTS["queue-blind-delete"].apply(make_workload("counter"))


# The herd effect on a counter


@pytest.mark.parametrize("n", [1, 2, 10, 30])
def test_lockstep_herd_needs_quadratic_requests(n: int) -> None:
    workload = make_workload("counter-herd")
    history, env = run_recipe(workload, seconds=60, concurrency=n, rate=1e6, session_timeout_s=1000)
    result = workload.checkers["retries"].check(history, UnlimitedBudget())
    assert (result.verdict, result.data["requests"]) == ("valid", max_request_count(n))
    assert env.server.request_counts["setData"] == max_request_count(n) // 2
    assert workload.checkers["counter"].check(history, UnlimitedBudget()).verdict == "valid"


def test_herd_without_think_time_stays_within_request_bound() -> None:
    workload = make_workload("counter-herd", think_time="0s")
    history, _ = run_recipe(workload, seconds=60, concurrency=20, rate=1e6, session_timeout_s=1000)
    result = workload.checkers["retries"].check(history, UnlimitedBudget())
    assert result.verdict == "valid" and 40 <= result.data["requests"] <= max_request_count(20)


@pytest.mark.parametrize(
    ("kind", "options", "path"),
    [
        ("counter", {"kays": 1}, "kays"),
        ("counter", {"read_ratio": 2}, "read_ratio"),
        ("config", {"parts": 9}, "parts"),
        ("config", {"watch": 1}, "watch"),
        ("queue", {"put_ratio": -1}, "put_ratio"),
        ("counter-herd", {"hold_time": 1}, "hold_time"),
    ],
)
def test_invalid_option_is_reported_at_its_path(
    kind: str, options: dict[str, Any], path: str
) -> None:
    assert invalid_paths(make_workload, kind, **options) == [path]
