"""Tests of the Python API: running plans with custom components, and recording histories."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

import weaklink
from weaklink import (
    CasRegisterModel,
    CheckResult,
    ClusterView,
    DropLinks,
    History,
    KillNode,
    LinearizabilityChecker,
    PauseNode,
    SlowDisk,
    Workload,
    check,
    invoke,
)
from weaklink.harness.base.errors import HistoryError, PlanError, UserError
from weaklink.harness.generator import log
from weaklink.systems.toy import ToySystem

pytestmark = pytest.mark.quick

RunPlanFixture = Any  # The type of the `weaklink` fixture.


def register_workload(nodes: Sequence[str], rng: Random, share: float = 0.5) -> Workload:
    def next_op(ctx: object) -> Any:
        is_read = rng.random() < share
        return invoke("read", key="x") if is_read else invoke("write", rng.randrange(9), key="x")

    return Workload(
        name="register",
        required_operations=frozenset({"read", "write"}),
        generator=next_op,
        final_generator=[invoke("read", key="x", node=node) for node in nodes],
        checkers={"linearizable": LinearizabilityChecker(CasRegisterModel())},
    )


def logging_workload(nodes: Sequence[str], rng: Random) -> Workload:
    workload = register_workload(nodes, rng)
    return replace(workload, generator=[log("and so it begins"), workload.generator])


class EveryNodeResponded:
    """A checker that requires a successful operation on every node."""

    name = "answered"

    def check(self, history: History, budget: object) -> CheckResult:
        silent = {"n1", "n2", "n3"} - {op.node for op in history.ops if op.type == "ok"}
        return CheckResult("invalid", f"silent: {silent}") if silent else CheckResult("valid")


class ToyWithoutStateDump(ToySystem):
    """A toy system whose nodes do not report their state."""

    def node(self, node_id: str, rng: Random) -> Any:
        node: Any = super().node(node_id, rng)
        node.dump = lambda: None
        return node


class convergence(EveryNodeResponded):
    """A custom checker with the same name as a built-in one."""


def workload_with_custom_checker(nodes: Sequence[str], rng: Random) -> Workload:
    return replace(register_workload(nodes, rng), checkers={"availability": EveryNodeResponded()})


def combined_fault(view: ClusterView, rng: Random, node: str = "n1") -> list[Any]:
    other = rng.choice([name for name in view.nodes if name != node])
    return [
        KillNode(node),
        PauseNode(other),
        DropLinks("mine", ((other, node),)),
        SlowDisk(other, 1_000_000),
    ]


def raising_fault(view: ClusterView, rng: Random) -> list[Any]:
    raise RuntimeError("no luck today")


PLAN = {
    "system": ToySystem,
    "workload": register_workload,
    "time_limit": "5s",
    "recovery_time": "1s",
    "rate": 50,
}


def test_generator_log_message_appears_in_run_log(weaklink: RunPlanFixture) -> None:
    outcome = weaklink({**PLAN, "workload": logging_workload})
    assert outcome.directory
    assert "and so it begins" in (outcome.directory / "weaklink.log").read_text()


@pytest.mark.slow
def test_plan_in_code_accepts_classes_and_functions(weaklink: RunPlanFixture) -> None:
    faults = [{"fault": combined_fault, "interval": "1s", "node": "n3"}]
    plan = {**PLAN, "nemesis": faults, "checkers": [EveryNodeResponded]}
    outcome = weaklink({**plan, "workload": {"name": register_workload, "share": 0.3}}, "seed=5")
    assert outcome.seed == 5 and outcome.plan == "ToySystem-register_workload"
    assert outcome.results["EveryNodeResponded"].verdict == "valid"
    fault_counts = outcome.results["faults-applied"].data["fault combined_fault"]
    assert (
        fault_counts["installed"] > 1 and fault_counts["killed"] > 1 and fault_counts["stopped"] > 1
    )
    assert outcome.reproduce.startswith(
        "pytest tests/integration/api/test_api.py::test_plan_in_code"
    )


def test_only_a_workloads_availability_replaces_a_builtin(weaklink: RunPlanFixture) -> None:
    plan = {
        **PLAN,
        "system": ToyWithoutStateDump,
        "workload": workload_with_custom_checker,
        "checkers": [convergence],
    }
    with pytest.raises(PlanError) as raised:
        weaklink(plan)
    assert [issue.path for issue in raised.value.issues] == ["checkers.0"]
    results = weaklink({**plan, "checkers": []}).results
    assert not results["availability"].data  # The built-in checker would report metrics.


def test_saved_plan_with_unmarked_component_says_what_to_mark(weaklink: RunPlanFixture) -> None:
    outcome = weaklink(PLAN)
    # Remove the mark that the run added, as if another process had imported the function.
    del register_workload.__weaklink__  # type: ignore[attr-defined]
    with pytest.raises(
        PlanError, match=r"plan.yaml:\d+: .*register_workload is not marked for use in plans"
    ):
        weaklink(outcome.directory / "plan.yaml")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"workload": lambda: 1}, "the plan: workload: <lambda> must be a class or function at"),
        ({"workload": {"name": register_workload, "keys": 1}}, "workload.keys: unknown key"),
        ({"checkers": [register_workload]}, "the plan: checkers.0: tests.integration.api"),
        ({"rat": 5}, "the plan: rat: unknown key: did you mean 'rate'?"),
        ({"nemesis": [{"fault": combined_fault, "nod": "n1"}]}, "did you mean 'node'"),
    ],
)
def test_invalid_plan_in_code_reports_one_issue(change: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError) as raised:
        weaklink.run({**PLAN, **change})
    assert message in str(raised.value) and len(raised.value.issues) == 1


def test_exception_in_custom_fault_propagates(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="no luck today"):
        weaklink.run(
            {**PLAN, "nemesis": {"fault": raising_fault, "interval": "1s"}}, results_dir=tmp_path
        )


class LaggingRegister:
    """A register whose reads lag one write behind if `is_stale` is set."""

    def __init__(self, is_stale: bool = False) -> None:
        self.values: list[int | None] = [None]
        self.is_stale = is_stale

    def write(self, value: int) -> None:
        self.values.append(value)

    def read(self) -> int | None:
        return self.values[-2 if self.is_stale and len(self.values) > 1 else -1]


@pytest.mark.parametrize(("is_stale", "verdict"), [(False, "valid"), (True, "invalid")])
def test_threads_record_a_history(is_stale: bool, verdict: str) -> None:
    history = weaklink.HistoryRecorder()
    store = LaggingRegister(is_stale)

    def client(first: int) -> None:
        for value in range(first, first + 20):
            with history.op("write", value):
                store.write(value)
            with history.op("read") as op:
                op.value = store.read()

    threads = [threading.Thread(target=client, args=(100 * i,)) for i in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert check(history.ops, CasRegisterModel).verdict == verdict
    assert {op.process for op in history.ops} == {0, 1, 2}


def test_asyncio_tasks_record_cancelled_operations_as_info() -> None:
    history = weaklink.HistoryRecorder()

    async def client(value: int) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                with history.op("write", value, key="x"):
                    await asyncio.sleep(10)
        with history.op("cas", (1, value), key="x") as op:
            await asyncio.sleep(0)
            op.fail("precondition-failed")

    async def clients() -> None:
        await asyncio.gather(client(1), client(2))

    asyncio.run(clients())
    completions = [(op.process, op.type, op.f) for op in history.ops if op.type != "invoke"]
    assert completions == [
        (0, "info", "write"),
        (1, "info", "write"),
        (2, "fail", "cas"),
        (3, "fail", "cas"),
    ]
    assert (
        check(history.ops, CasRegisterModel).message == "nothing to check: no operation succeeded"
    )


def test_read_without_recorded_value_raises_and_is_not_a_null_read() -> None:
    history = weaklink.HistoryRecorder()
    with history.op("write", 1):
        pass
    with pytest.raises(UserError, match="read: the result was not set"), history.op("read"):
        pass
    assert check(history.ops, CasRegisterModel).verdict == "valid"


@pytest.mark.parametrize("is_stale", [False, True])
def test_recorded_value_is_unaffected_by_later_mutation(is_stale: bool) -> None:
    history = weaklink.HistoryRecorder()
    replica = set[int]()
    for element in range(2):
        with history.op("add", element):
            if not is_stale:
                replica.add(element)
        with history.op("read") as op:
            op.value = replica
        replica.add(element)
    assert check(history.ops, "set").verdict == ("invalid" if is_stale else "valid")


def test_nested_operations_on_one_thread_are_paired() -> None:
    history = weaklink.HistoryRecorder()
    with history.op("read") as outer, history.op("read") as inner:
        outer.value = inner.value = None
    try:
        assert len(History(history.ops).calls) == 2
    except HistoryError as error:
        pytest.fail(str(error))
