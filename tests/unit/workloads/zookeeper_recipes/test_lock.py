"""Tests of the lock recipes against a fake ZooKeeper server."""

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
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op, fail, invoke, observation
from weaklink.harness.interfaces.state_machine import CompleteOp
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.zookeeper_recipes.critical_section import (
    LockHolderClient,
    LockHolderSettings,
)
from weaklink.workloads.zookeeper_recipes.lock import (
    ScalableLock,
    SimpleLock,
    _match_deletion,
    lock,
)

LOCK_CLASSES = {"simple": SimpleLock, "scalable": ScalableLock}
EACH_KIND = pytest.mark.parametrize("kind", sorted(LOCK_CLASSES))


def make_workload(seed: int = 1, **options: Any) -> Workload:
    return build_workload(lock, nodes=("n1",), rng=Random(seed), **options)


def check_history(workload: Workload, history: History) -> dict[str, CheckResult]:
    return {
        name: checker.check(history, UnlimitedBudget())
        for name, checker in workload.checkers.items()
    }


def run_and_check(workload: Workload, **run_options: Any) -> dict[str, str]:
    history, _ = run_recipe(workload, **run_options)
    return {name: result.verdict for name, result in check_history(workload, history).items()}


class LockScenario:
    """A simulation with scheduled lock operations, in which the parent znode already exists."""

    def __init__(self, kind: str, session: float | None = None, **settings: Any) -> None:
        timeout = None if session is None else round(session * SECOND)
        self.world = FakeZkSimulation(timeout=SECOND, session_timeout=timeout)
        self.world.add_client("setup")
        self.world.invoke("setup", invoke("create", ["/locks-1", None], process=99))
        self.world.run(10 * MS)
        self._lock_class = LOCK_CLASSES[kind]
        self._settings = LockHolderSettings(
            retry_timeout=5 * SECOND, op_timeout=60 * SECOND, **settings
        )

    def schedule(self, at_ms: float, process: int, f: str, value: Any = None) -> None:
        name = f"c{process}"
        if name not in self.world.clients:
            rng = Random(process)
            lock_class = self._lock_class
            self.world.add_client(name, lambda core: lock_class(core, name, rng, self._settings))
        op = invoke(f, value, process=process, key=1)
        self.world.invoke(name, op, at=round(at_ms * MS))

    def run_to_completion(self, until_s: float = 30) -> list[Op]:
        """Run the simulation, and return the completions of all clients except the setup client."""
        self.world.run(round(until_s * SECOND))
        completions = [op for op in self.world.history if op.type != "invoke" and op.process != 99]
        return [op for op in completions if isinstance(op.process, int)]

    def recipe_for(self, process: int) -> LockHolderClient:
        core = self.world.clients[f"c{process}"]
        assert isinstance(core, LockHolderClient)
        return core


@EACH_KIND
def test_second_client_gets_the_lock_when_the_first_has_released_it(kind: str):
    scenario = LockScenario(kind)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 1, "acquire")
    scenario.schedule(60, 0, "release")
    first, released, second = scenario.run_to_completion()
    assert [op.process for op in (first, released, second)] == [0, 0, 1]
    assert first.value["token"] < second.value["token"]
    assert released.position <= second.position


@EACH_KIND
def test_token_is_the_zxid_of_the_lock_znode(kind: str):
    scenario = LockScenario(kind)
    scenario.schedule(20, 0, "acquire")
    (acquired,) = scenario.run_to_completion()
    path = "/lock-1" if kind == "simple" else "/locks-1/c0.1-0000000000"
    assert acquired.value["token"] == scenario.world.server.znodes[path].czxid


@EACH_KIND
def test_write_without_the_lock_is_never_sent(kind: str):
    scenario = LockScenario(kind)
    scenario.schedule(20, 0, "write", 7)
    (failed,) = scenario.run_to_completion()
    assert (failed.type, failed.error[0]) == ("fail", "not-sent")
    assert (
        scenario.world.server.request_counts["setData"]
        == scenario.world.server.request_counts["getData"]
        == 0
    )


@EACH_KIND
def test_acquire_timeout_leaves_no_znode(kind: str):
    scenario = LockScenario(kind)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 1, "acquire")
    acquired, busy = scenario.run_to_completion()
    assert (busy.process, busy.type, busy.error[0]) == (1, "fail", "busy")
    assert acquired.type == OK
    remaining = [
        p for p in scenario.world.server.znodes if p.startswith("/lock") and p != "/locks-1"
    ]
    assert len(remaining) == 1  # The holder's znode.


def test_scalable_lock_wakes_only_the_next_in_the_queue():
    scenario = LockScenario("scalable")
    for i in range(5):
        scenario.schedule(20 + 10 * i, i, "acquire")
    scenario.schedule(200, 0, "release")
    scenario.world.run(SECOND)
    assert scenario.world.server.event_counts["deleted"] == 1


def test_simple_lock_wakes_all_waiters():
    scenario = LockScenario("simple")
    for i in range(5):
        scenario.schedule(20 + 10 * i, i, "acquire")
    scenario.schedule(200, 0, "release")
    scenario.world.run(SECOND)
    assert scenario.world.server.event_counts["deleted"] == 4


def test_timed_out_waiter_does_not_block_the_queue():
    scenario = LockScenario("scalable")
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 1, "acquire")  # Times out after 5 s.
    scenario.schedule(4000, 2, "acquire")
    scenario.schedule(6000, 0, "release")
    completions = scenario.run_to_completion()
    assert [(op.process, op.type) for op in completions] == [(0, OK), (1, "fail"), (0, OK), (2, OK)]


@EACH_KIND
def test_fencing_rejects_holder_paused_past_its_session(kind: str):
    scenario = LockScenario(kind, session=1, pause_probability=1.0, pause_duration=3 * SECOND)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 0, "write", 7)
    scenario.schedule(50, 1, "acquire")
    scenario.world.run(2 * SECOND)
    scenario.recipe_for(1).settings = LockHolderSettings(op_timeout=SECOND)
    scenario.schedule(2100, 1, "write", 8)
    completions = scenario.run_to_completion(until_s=5)
    assert [(op.process, op.f, op.type) for op in completions] == [
        (0, "acquire", OK),
        (1, "acquire", OK),
        (1, "write", OK),
        (0, "write", "fail"),
    ]
    assert completions[-1].error[0] == "refused"


@EACH_KIND
def test_late_release_leaves_the_next_holders_lock_alone(kind: str):
    scenario = LockScenario(kind, session=1, pause_probability=1.0, pause_duration=3 * SECOND)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 0, "write", 7)
    scenario.schedule(50, 1, "acquire")
    scenario.schedule(3500, 0, "release")
    completions = scenario.run_to_completion(until_s=6)
    assert (completions[-1].process, completions[-1].f, completions[-1].type) == (
        0,
        "release",
        "fail",
    )
    held = [p for p in scenario.world.server.znodes if p.startswith("/lock") and p != "/locks-1"]
    owner = scenario.world.server.znodes[held[0]].owner
    assert len(held) == 1 and owner == completions[1].session


def test_crashed_holder_releases_lock_with_partial_write():
    scenario = LockScenario("scalable", session=1, crash_probability=1.0, parts=3)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 0, "write", 7)
    scenario.schedule(50, 1, "acquire")
    scenario.schedule(3000, 1, "read")
    completions = scenario.run_to_completion(until_s=5)
    assert [(op.process, op.f, op.type) for op in completions] == [
        (0, "acquire", OK),
        (0, "write", "info"),
        (1, "acquire", OK),
        (1, "read", OK),
    ]
    assert completions[-1].value[0] == 7 and completions[-1].value[2] is None


def test_repair_completes_partial_write():
    scenario = LockScenario("scalable", session=1, crash_probability=1.0, parts=3)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 0, "write", 7)
    scenario.schedule(50, 1, "acquire")
    scenario.schedule(3000, 1, "repair")
    scenario.schedule(3500, 1, "read")
    *_, repaired, read = scenario.run_to_completion(until_s=5)
    assert repaired.value >= 1
    assert read.value == [7, 7, 7]


def test_znode_from_indeterminate_create_is_found_and_removed():
    lost: list[Any] = []

    def lose(to: str, message: Any) -> bool:
        error = getattr(message, "error", 1)
        is_create_response = to == "c0" and error is None and isinstance(message.value, list)
        if is_create_response and not lost and "/locks-1/" in str(message.value[0]):
            lost.append(message)
            return True
        return False

    scenario = LockScenario("scalable", session=4)
    scenario.world._should_drop = lose
    scenario.schedule(20, 0, "acquire")
    (acquired,) = scenario.run_to_completion(until_s=3)  # Before the old session expires.
    assert lost and acquired.type == OK
    (remaining,) = scenario.world.server.znodes["/locks-1"].children
    assert remaining.startswith("c0.2-") and scenario.recipe_for(0).request_count == 6
    assert scenario.world.server.request_counts["sync"] == 1  # The lookup must not be stale.


def test_own_znode_from_earlier_attempt_is_removed():
    scenario = LockScenario("scalable")
    scenario.world.invoke("setup", invoke("create", ["/locks-1/c0.9-", None, "es"], process=99))
    scenario.schedule(20, 0, "acquire")
    (acquired,) = scenario.run_to_completion(until_s=3)
    assert acquired.type == OK
    assert list(scenario.world.server.znodes["/locks-1"].children) == ["c0.1-0000000001"]


def reject_first_request(f: str, scenario: LockScenario, process: int) -> list[Any]:
    """Fail the client's first `f` without sending it, although its session is still alive.

    Returns a list that receives the rejected operation.
    """
    rejected: list[Any] = []
    inner = scenario.recipe_for(process).inner
    original_invoke = inner.invoke

    def rejecting_invoke(op: Op, now: int) -> Any:
        if op.f == f and not rejected:
            rejected.append(op)
            return [CompleteOp(fail(op, ["unavailable", "no server accepted a session"]))]
        return original_invoke(op, now)

    inner.invoke = rejecting_invoke  # type: ignore[method-assign]
    return rejected


@EACH_KIND
def test_unsent_release_is_retried(kind: str):
    scenario = LockScenario(kind)
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 1, "acquire")
    scenario.schedule(60, 0, "release")
    scenario.world.run(30 * MS)
    rejected = reject_first_request("delete", scenario, 0)
    _, released, second = scenario.run_to_completion()
    assert rejected and (released.f, released.type) == ("release", OK)
    assert (second.process, second.type) == (1, OK)


def test_acquire_timeout_retries_unsent_delete():
    scenario = LockScenario("scalable")
    scenario.schedule(20, 0, "acquire")
    scenario.schedule(40, 1, "acquire")
    scenario.world.run(50 * MS)
    rejected = reject_first_request("delete", scenario, 1)
    _, busy = scenario.run_to_completion()
    assert rejected and (busy.process, busy.error[0]) == (1, "busy")
    assert len(scenario.world.server.znodes["/locks-1"].children) == 1  # The holder's znode.


# The complete workloads, with their generators


@pytest.mark.slow
@EACH_KIND
def test_fenced_lock_is_valid(kind: str, seeds: Seeds):
    seen: set[str] = set()
    for seed in seeds(2):
        results = run_and_check(
            make_workload(seed, kind=kind, pause_probability=0.1 * (seed % 2)), seed=seed
        )
        assert "invalid" not in results.values(), results
        seen |= set(results.values())
    assert seen == {"valid"}  # Rarely, too few acquires succeed for a verdict.


@pytest.mark.slow
@EACH_KIND
def test_unfenced_lock_is_invalid_with_paused_holders(kind: str):
    for seed in (1, 2, 3):
        results = run_and_check(
            make_workload(kind=kind, pause_probability=0.1, fencing=False), seed=seed
        )
        assert results["lock"] == "invalid"


@pytest.mark.slow
@EACH_KIND
def test_unfenced_lock_is_valid_without_pauses(kind: str, seeds: Seeds):
    for seed in seeds(1):
        assert (
            run_and_check(make_workload(seed, kind=kind, fencing=False), seed=seed)["lock"]
            == "valid"
        )


@EACH_KIND
@pytest.mark.slow
def test_partial_write_violates_atomicity_unless_repaired(kind: str):
    assert (
        run_and_check(make_workload(kind=kind, crash_probability=0.1, parts=3))["atomicity"]
        == "invalid"
    )
    assert (
        run_and_check(make_workload(kind=kind, crash_probability=0.1, parts=3, repair=True))[
            "atomicity"
        ]
        == "valid"
    )


@EACH_KIND
def test_lost_responses_cause_no_false_positive(kind: str, seeds: Seeds):
    for seed in seeds(1):
        results = run_and_check(
            make_workload(seed, kind=kind),
            should_drop=drop_randomly(0.02, seed, include_requests=True),
            seed=seed,
        )
        assert "invalid" not in results.values(), results


def make_variant(name: str, seed: int = 1, **options: Any) -> Workload:
    return VARIANTS[name].apply(make_workload(seed, **options))


def test_bug_no_fencing_token_is_caught():
    assert (
        run_and_check(make_variant("no-fencing-token", pause_probability=0.1))["lock"] == "invalid"
    )


@pytest.mark.slow
def test_bug_watch_lowest_is_caught_as_a_herd():
    assert run_and_check(make_variant("watch-lowest"), concurrency=10)["herd"] == "invalid"


@pytest.mark.parametrize("name", ["lock-other-names", "lock-sync-first"])
def test_correct_variants_pass(name: str, seeds: Seeds):
    seen: set[str] = set()
    for seed in seeds(1):
        results = run_and_check(make_variant(name, seed, pause_probability=0.05), seed=seed)
        assert "invalid" not in results.values(), results
        seen |= set(results.values())
    assert seen == {"valid"}


@pytest.mark.slow
def test_final_operations_use_every_lock_once_more():
    history, _ = run_recipe(make_workload(keys=3), seconds=5)
    last = [op for op in history.ops if isinstance(op.process, int) and op.time > 8 * SECOND]
    assert {op.key for op in last if op.f == "write" and op.type == OK} == {1, 2, 3}


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"kind": "quick"}, "kind"),
        ({"pause_probability": 2}, "pause_probability"),
        ({"frees": 0.1}, "frees"),
        ({"parts": 3, "pause_probability": 0.1}, "pause_probability"),
    ],
)
def test_invalid_option_is_reported_at_its_path(options: dict[str, Any], path: str):
    assert invalid_paths(make_workload, **options) == [path]


def test_waiter_wakes_if_lock_changed_owner_while_disconnected() -> None:
    is_wakeup = _match_deletion("/lock-1")
    assert is_wakeup(observation("watch", ["changed", "/lock-1"]))
    assert not is_wakeup(observation("watch", ["changed", "/lock-2"]))
