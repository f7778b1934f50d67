"""A program of one's own runs plans, with parts of its own, and records histories."""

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
    CasRegister,
    Cut,
    History,
    Kill,
    Linearizable,
    Pause,
    Result,
    SlowDisk,
    View,
    Workload,
    check,
    invoke,
)
from weaklink.harness.base.errors import HistoryError, PlanError, UserError
from weaklink.harness.generator import log
from weaklink.systems.toy import Toy

Run = Any  # the fixture


def register(nodes: Sequence[str], rng: Random, share: float = 0.5) -> Workload:
    def next_op(ctx: object) -> Any:
        is_read = rng.random() < share
        return invoke("read", key="x") if is_read else invoke("write", rng.randrange(9), key="x")

    return Workload(
        name="register",
        needs=frozenset({"read", "write"}),
        generator=next_op,
        final=[invoke("read", key="x", node=node) for node in nodes],
        checkers={"linearizable": Linearizable(CasRegister())},
    )


def speaking(nodes: Sequence[str], rng: Random) -> Workload:
    load = register(nodes, rng)
    return replace(load, generator=[log("and so it begins"), load.generator])


class Answered:
    """The checker that wants an answer of every node."""

    name = "answered"

    def check(self, history: History, budget: object) -> Result:
        silent = {"n1", "n2", "n3"} - {op.node for op in history.ops if op.type == "ok"}
        return Result("invalid", f"silent: {silent}") if silent else Result("valid")


class Silent(Toy):
    """Its nodes do not say what they hold."""

    def node(self, me: str, rng: Random) -> Any:
        node: Any = super().node(me, rng)
        node.dump = lambda: None
        return node


class convergence(Answered):
    """A checker that is called as one of ours."""


def judged_by_its_own(nodes: Sequence[str], rng: Random) -> Workload:
    return replace(register(nodes, rng), checkers={"availability": Answered()})


def all_at_once(view: View, rng: Random, node: str = "n1") -> list[Any]:
    other = rng.choice([name for name in view.nodes if name != node])
    return [Kill(node), Pause(other), Cut("mine", ((other, node),)), SlowDisk(other, 1_000_000)]


def breaks(view: View, rng: Random) -> list[Any]:
    raise RuntimeError("no luck today")


PLAN = {"system": Toy, "workload": register, "time_limit": "5s", "recovery_time": "1s", "rate": 50}


def test_what_a_generator_logs_is_in_the_run_s_log(weaklink: Run) -> None:
    outcome = weaklink({**PLAN, "workload": speaking})
    assert outcome.folder
    assert "and so it begins" in (outcome.folder / "weaklink.log").read_text()


def test_plan_in_code_has_classes_where_a_file_has_names(weaklink: Run) -> None:
    faults = [{"fault": all_at_once, "interval": "1s", "node": "n3"}]
    plan = {**PLAN, "nemesis": faults, "checkers": [Answered]}
    outcome = weaklink({**plan, "workload": {"name": register, "share": 0.3}}, "seed=5")
    assert outcome.seed == 5 and outcome.plan == "Toy-register"
    assert outcome.results["Answered"].verdict == "valid"
    happened = outcome.results["faults-applied"].data["fault all_at_once"]
    assert happened["installed"] > 1 and happened["killed"] > 1 and happened["stopped"] > 1
    assert outcome.command.startswith("pytest tests/integration/api/test_api.py::test_plan_in_code")


def test_a_checker_may_be_called_as_one_of_ours(weaklink: Run) -> None:
    plan = {**PLAN, "system": Silent, "workload": judged_by_its_own, "checkers": [convergence]}
    results = weaklink(plan).results
    assert results["convergence"].verdict == "valid"
    assert not results["availability"].data  # ours has figures


def test_run_kept_of_parts_that_are_not_marked_says_what_to_mark(weaklink: Run) -> None:
    outcome = weaklink(PLAN)
    del register.__weaklink__  # type: ignore[attr-defined]  # as another program finds it
    with pytest.raises(PlanError, match=r"plan.yaml:\d+: .*register is not made for plans: put"):
        weaklink(outcome.folder / "plan.yaml")


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"workload": lambda: 1}, "the plan: workload: <lambda> has to be a class or function at"),
        ({"workload": {"name": register, "keys": 1}}, "workload.keys: unknown key"),
        (
            {"workload": Answered},
            "workload: tests.integration.api.test_api:Answered: TypeError",
        ),
        ({"checkers": [register]}, "the plan: checkers.0: tests.integration.api"),
        ({"rat": 5}, "the plan: rat: unknown key: did you mean 'rate'?"),
        ({"nemesis": [{"fault": all_at_once, "nod": "n1"}]}, "did you mean 'node'"),
    ],
)
def test_mistake_in_a_plan_in_code_is_told_in_a_line(change: dict[str, Any], said: str) -> None:
    with pytest.raises(PlanError) as wrong:
        weaklink.run({**PLAN, **change})
    assert said in str(wrong.value) and len(wrong.value.issues) == 1


def test_fault_of_ones_own_that_breaks_is_not_swallowed(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="no luck today"):
        weaklink.run({**PLAN, "nemesis": {"fault": breaks, "interval": "1s"}}, results=tmp_path)


class Store:
    """A register whose replica may be late."""

    def __init__(self, is_late: bool = False) -> None:
        self.values: list[int | None] = [None]
        self.is_late = is_late

    def write(self, value: int) -> None:
        self.values.append(value)

    def read(self) -> int | None:
        return self.values[-2 if self.is_late and len(self.values) > 1 else -1]


@pytest.mark.parametrize(("is_late", "verdict"), [(False, "valid"), (True, "invalid")])
def test_threads_record_a_history(is_late: bool, verdict: str) -> None:
    history, store = weaklink.Recording(), Store(is_late)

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
    assert check(history.ops, CasRegister).verdict == verdict
    assert {op.process for op in history.ops} == {0, 1, 2}


def test_tasks_record_a_history_also_of_what_was_cut_short() -> None:
    history = weaklink.Recording()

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
    told = [(op.process, op.type, op.f) for op in history.ops if op.type != "invoke"]
    assert told == [
        (0, "info", "write"),
        (1, "info", "write"),
        (2, "fail", "cas"),
        (3, "fail", "cas"),
    ]
    assert check(history.ops, CasRegister).verdict == "valid"


def test_read_of_which_nobody_says_what_was_read_is_no_read_of_nothing() -> None:
    history = weaklink.Recording()
    with history.op("write", 1):
        pass
    with pytest.raises(UserError, match="read: say what was read"), history.op("read"):
        pass
    assert check(history.ops, CasRegister).verdict == "valid"


@pytest.mark.parametrize("is_late", [False, True])
def test_what_becomes_of_a_value_later_is_no_part_of_what_was_read(is_late: bool) -> None:
    history, replica = weaklink.Recording(), set[int]()
    for element in range(2):
        with history.op("add", element):
            if not is_late:
                replica.add(element)
        with history.op("read") as op:
            op.value = replica
        replica.add(element)
    assert check(history.ops, "set").verdict == ("invalid" if is_late else "valid")


def test_recorded_history_is_paired() -> None:
    history = weaklink.Recording()
    with history.op("read") as outer, history.op("read") as inner:  # one thread, two at a time
        outer.value = inner.value = None
    try:
        assert len(History(history.ops).calls) == 2
    except HistoryError as error:
        pytest.fail(str(error))
