"""What the `counter`, `bank` and `set` workloads send, and which checks a plan gets."""

from __future__ import annotations

from itertools import chain
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads import REGISTRY
from weaklink.workloads.counter import DISTINCT_AMOUNTS

NODES = ("n1", "n2", "n3")


def resolve(system: Any, workload: Any, **fields: Any) -> Workload:
    plan = load_plan({"system": system, "driver": "live", "workload": workload, **fields})
    return ResolvedPlan(plan).workload


def run(
    generator: Any, count: int, respond: Any = lambda op, rng: ok(op), seed: int = 0
) -> History:
    limited = gen.clients(gen.limit(count, generator))
    ops = run_generator(
        limited, 5, latency=lambda rng: rng.randrange(1, 5 * MS), respond=respond, seed=seed
    )
    return History(ops)


def test_amounts_are_distinct_and_leave_room_in_32_bits() -> None:
    amounts = list(chain(*DISTINCT_AMOUNTS))
    assert amounts == sorted(set(amounts), reverse=True)
    assert sum(amounts) + 100_000_000 < 2**31


@pytest.mark.parametrize(
    ("add", "options", "is_distinct"),
    [
        ({"post": "/hits", "json": "{value}"}, {}, True),
        ({"post": "/hits"}, {}, False),
        ({"post": "/hits/{value}"}, {"distinct_amounts": False}, False),
        (None, {}, False),
        (None, {"distinct_amounts": True}, True),
    ],
)
def test_amounts_differ_only_if_the_client_sends_them(
    add: Any, options: dict[str, Any], is_distinct: bool
) -> None:
    client: dict[str, Any] = {"command": ["true"], "operations": ["add", "read"]}
    if add:
        client = {"http": {"add": add, "read": {"get": "/hits"}}}
    system = {"command": ["true", "{client}"], "client": client}
    workload = resolve(system, {"name": "counter", **options})
    calls = run(workload.generator, 30).calls
    amounts = [call.invoke.value for call in calls if call.invoke.f == "add"]
    assert len(set(amounts)) == len(amounts) if is_distinct else set(amounts) == {1}


@pytest.mark.parametrize(
    ("system", "workload", "checks"),
    [
        ("etcd", "set", ["lost-writes", "fresh-reads"]),
        ("etcd", {"name": "set", "stale_reads": True}, ["lost-writes"]),
        ({"name": "etcd", "read_mode": "serializable"}, "set", ["lost-writes"]),
        ("galera", "set", ["lost-writes"]),
        ("galera", {"name": "set", "stale_reads": False}, ["lost-writes", "fresh-reads"]),
        ("postgres", "bank", ["bank", "transfers"]),
        ("patroni", "bank", ["bank"]),
        ("postgres", "counter", ["counter", "increments"]),
        ("patroni", "counter", ["counter"]),
    ],
)
def test_promise_is_strict_unless_declared(system: Any, workload: Any, checks: list[str]) -> None:
    assert list(resolve(system, workload).checkers) == checks


@pytest.mark.parametrize(
    "initial",
    [
        dict.fromkeys(range(8), 100),
        {0: 800} | dict.fromkeys(range(1, 8), 0),
        dict.fromkeys(range(7), 0) | {7: 800},
        dict.fromkeys(range(1, 9), 100),
    ],
)
@pytest.mark.slow
def test_accounts_do_not_run_dry(initial: dict[int, int], seeds: Seeds) -> None:
    for seed in seeds(1):
        balances = dict(initial)

        def respond(op: Op, rng: Random, balances: dict[int, int] = balances) -> Op:
            if op.f == "read":
                return ok(op, dict(balances))
            source, target, amount = op.value.values()
            if balances.get(source, 0) < amount or target not in balances:
                return fail(op, "refused")
            is_answered = rng.random() < 0.9
            if is_answered or rng.random() < 0.5:
                balances[source] -= amount
                balances[target] += amount
            return ok(op, op.value) if is_answered else info(op, "timeout")

        workload = build_workload(REGISTRY["bank"], nodes=NODES, rng=Random(seed))
        history = run(workload.generator, 2000, respond, seed)
        late = [call for call in history.calls[1600:] if call.invoke.f == "transfer"]
        assert sum(call.is_failed for call in late) < len(late) / 10
        assert sum(call.invoke.value["from"] % 2 for call in late) < len(late) / 10
        assert workload.checkers["transfers"].check(history, UnlimitedBudget()).verdict == "valid"


def test_reads_of_a_set_get_rarer_as_it_grows() -> None:
    workload = build_workload(REGISTRY["set"], nodes=NODES, rng=Random(0))
    is_read = [call.invoke.f == "elements" for call in run(workload.generator, 10_000).calls]
    assert 200 < sum(is_read[:1000]) < 300
    assert 30 < sum(is_read[-1000:]) < 100


@pytest.mark.parametrize("name", ["counter", "bank"])
def test_checkpoint_reads_through_one_client_of_each_node(name: str) -> None:
    workload = build_workload(REGISTRY[name], nodes=NODES, rng=Random(0))
    assert workload.checkpoint_reads
    for _ in range(2):
        calls = run(workload.checkpoint_reads(), 100).calls
        assert sorted(call.invoke.process for call in calls) == [0, 1, 2]
        assert all(call.invoke.f == "read" for call in calls)
