"""Each workload's checks detect or permit each mutation."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.fakes.generator_runner import run_generator
from tests.support.mutations import MUTATIONS
from tests.support.mutations.mutating_client import MutatingClient
from tests.support.mutations.response_mutations import _fracture_read
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, invoke, ok
from weaklink.harness.interfaces.state_machine import CompleteOp, Effect, SetTimer
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.workloads import IMPORT_PATHS, MAELSTROM_PREFIX, REGISTRY

# Workloads in these modules need znodes, which InMemoryStore does not implement.
ZNODE_WORKLOAD_MODULES = ("weaklink.workloads.zookeeper_recipes", "weaklink.workloads.znode_tree")
PHASE_DURATION = SECOND
MAX_SEEDS = 10  # A mutation must be detected with at least one of this many seeds.
# Where the search starts for mutations that few seeds expose.
FIRST_DETECTING_SEEDS = {("zookeeper-election", "dropped"): 9, ("zookeeper-config", "dropped"): 9}


class InMemoryStore:
    """A correct in-memory store that supports all workload operations except those on znodes."""

    def __init__(self, name: str) -> None:
        self.keys: dict[Any, Any] = {}
        self.holders: dict[Any, Any] = {}
        self.accounts = dict.fromkeys("01234567", 10)
        self.token = 0
        self.is_bank = name == "bank+native"
        self.position = 0
        self.is_counter = name == "counter+native"

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        self.position += 1
        completion = getattr(self, op.f.replace("-", "_"))(op)
        return [CompleteOp(replace(completion, position=self.position))]

    def read(self, op: Op) -> Op:
        return ok(op, dict(self.accounts) if self.is_bank else self.keys.get(op.key))

    def write(self, op: Op) -> Op:
        self.keys[op.key] = op.value
        return ok(op, op.value)

    write_locked = write

    def delete(self, op: Op) -> Op:
        self.keys.pop(op.key, None)
        return ok(op, None)

    def cas(self, op: Op) -> Op:
        if self.keys.get(op.key) != op.value[0]:
            return fail(op, "precondition-failed", observed=self.keys.get(op.key))
        self.keys[op.key] = op.value[1]
        return ok(op, op.value)

    def append(self, op: Op) -> Op:
        self.keys[op.key] = [*self.keys.get(op.key, ()), op.value]
        return ok(op, op.value)

    enqueue = append

    def add(self, op: Op) -> Op:
        return self.increment(op) if self.is_counter else self.append(op)

    def remove(self, op: Op) -> Op:
        self.keys[op.key] = [element for element in self.keys[op.key] if element != op.value]
        return ok(op, op.value)

    def elements(self, op: Op) -> Op:
        return ok(op, list(self.keys.get(op.key, ())))

    def dequeue(self, op: Op) -> Op:
        first, *self.keys[op.key] = self.keys.get(op.key) or [None]
        return ok(op, first)

    def receive(self, op: Op) -> Op:
        """Deliver the oldest value, even if another client holds it."""
        return ok(op, next(iter(self.keys.get(op.key, ())), None))

    def ack(self, op: Op) -> Op:
        if op.value in self.keys[op.key]:
            self.keys[op.key].remove(op.value)
        return ok(op, op.value)

    def reject(self, op: Op) -> Op:
        return ok(op, op.value)

    def increment(self, op: Op) -> Op:
        self.keys[op.key] = self.keys.get(op.key, 0) + op.value
        return ok(op, self.keys[op.key])

    def transfer(self, op: Op) -> Op:
        self.accounts[str(op.value["from"])] -= op.value["amount"]
        self.accounts[str(op.value["to"])] += op.value["amount"]
        return ok(op, op.value)

    def acquire(self, op: Op) -> Op:
        if self.holders.get(op.key) not in (None, op.process):
            return fail(op, "busy")
        self.holders[op.key] = op.process
        self.token = self.token + 1
        return ok(op, self.token)

    def release(self, op: Op) -> Op:
        self.holders[op.key] = None
        return ok(op, op.value)

    def lock(self, op: Op) -> Op:
        locked = self.acquire(op)
        return ok(op, {"token": self.token}) if locked.type == "ok" else locked

    unlock = release

    def txn(self, op: Op) -> Op:
        micro_ops = []
        for f, key, value in op.value:
            if f == "append":
                self.keys[key] = [*(self.keys.get(key) or ()), value]
            elif f in ("w", "d"):
                self.keys[key] = value
            micro_ops.append([f, key, self.keys.get(key) if f == "r" else value])
        return ok(op, micro_ops)


def failed_checks_in_memory(
    name: str, options: dict[str, Any], mutation: Any, seed: int
) -> Iterator[str]:
    """Run a workload with a mutation on InMemoryStore, and yield the failed checks' names."""
    workload_name, _, variant = name.partition("+")
    workload = build_workload(REGISTRY[workload_name], nodes=("n1",), rng=Random(seed), **options)
    workload = workload.for_system(
        workload.native_operations if variant == "native" else workload.required_operations
    )
    store = InMemoryStore(name)
    clients = dict[Any, MutatingClient]()

    def respond(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            inner: Any = (
                workload.wrap_client(store, f"c{op.process}", rng)
                if workload.wrap_client
                else store
            )  # type: ignore[arg-type]
            clients[op.process] = MutatingClient(inner, mutation)
        effects = list(clients[op.process].invoke(op, op.time))
        while not any(isinstance(effect, CompleteOp) for effect in effects):  # Waiting for a timer.
            (timer,) = (effect for effect in effects if isinstance(effect, SetTimer))
            effects = list(clients[op.process].on_timer(timer.name, op.time + timer.delay))
        return next(effect.op for effect in effects if isinstance(effect, CompleteOp))

    # Staggering keeps the number of concurrent operations low.
    staggered = gen.stagger(2 * MS, workload.generator, Random(seed))
    phases = [gen.time_limit(PHASE_DURATION, gen.clients(staggered)), gen.sleep(PHASE_DURATION)]
    phases += [gen.clients(workload.final_generator)] if workload.final_generator else []
    ops = run_generator(
        gen.phases(*phases), 5, latency=lambda rng: rng.randrange(1, MS), respond=respond
    )
    for check, checker in workload.checkers.items():
        result = checker.check(History(ops), UnlimitedBudget())
        assert result.verdict != "unknown", result.message
        if result.verdict == "invalid":
            yield check


def failed_checks_in_simulation(
    name: str, options: dict[str, Any], mutation: Any, seed: int
) -> Iterator[str]:
    """Run a workload with a mutation in the simulator, and return the failed checks' names.

    The system is ZooKeeper unless `options` contains `system.name`.
    """
    system_options = {key[7:]: value for key, value in options.items() if key.startswith("system.")}
    workload_options = {
        key: value for key, value in options.items() if not key.startswith("system.")
    }
    document = {
        "system": {"name": "zookeeper", **system_options},
        "workload": {"name": name, **workload_options},
        "time_limit": "6s",
        "rate": 60,
        "seed": seed,
    }
    plan = load_plan(document)
    run = run_plan(plan, RunOptions(hook=mutation, findings_only=True))
    return (check for check, result in run.results.items() if result.verdict == "invalid")


def run_mutation(
    name: str, options: dict[str, Any], mutation_name: str, seed: int
) -> tuple[str, list[str]]:
    """Return a description of the injected anomaly ("" if none) and the checks that failed."""
    needs_system = "system.name" in options or (
        name in REGISTRY and REGISTRY[name].__module__.startswith(ZNODE_WORKLOAD_MODULES)
    )
    limit = (6 if needs_system else 1) * PHASE_DURATION
    plan = Plan(
        "lies", ComponentSpec("store"), ComponentSpec(name, options), seed=seed, time_limit=limit
    )
    mutation = MUTATIONS[mutation_name](plan)
    detected_by = list(
        (failed_checks_in_simulation if needs_system else failed_checks_in_memory)(
            name, options, mutation, seed
        )
    )
    return mutation.effect, detected_by


# The workload, its options, and the outcome of each of MUTATIONS. A "permitted" anomaly does not
# violate what the workload checks. With "-", there is no operation that the mutation could affect.
OUTCOMES = [
    ("register", {"read_ratio": 0.5}, "detected detected detected -"),
    ("cas-register", {"read_ratio": 0.5}, "detected detected detected -"),
    ("kv", {"read_ratio": 0.5}, "detected detected detected -"),
    ("load", {"read_ratio": 0.5}, "detected detected detected -"),
    ("kv", {"read_mode": "eventual", "system.name": "craq"}, "detected detected detected -"),
    ("append", {}, "detected detected detected detected"),
    ("rw-register", {}, "detected detected detected detected"),
    ("cas-register", {"delete_ratio": 0.3}, "detected detected detected -"),
    ("append", {"delete_ratio": 0.3}, "detected detected detected detected"),
    ("rw-register", {"delete_ratio": 0.3}, "detected detected detected detected"),
    ("set", {"delete_ratio": 0.3}, "detected detected detected -"),
    ("zookeeper-list-append", {}, "detected detected detected detected"),
    ("append", {"level": "serializable"}, "detected permitted detected detected"),
    ("append", {"level": "read-committed"}, "permitted permitted detected permitted"),
    ("bank", {}, "detected detected detected detected"),
    ("bank", {"stale_reads": True}, "permitted permitted permitted detected"),
    ("jepsen:counter", {}, "detected detected detected -"),
    ("set-full", {}, "detected detected detected -"),
    ("causal", {}, "detected detected detected -"),
    ("zookeeper-counter", {}, "detected detected detected -"),
    ("set", {}, "detected detected detected -"),
    ("set", {"stale_reads": True}, "detected permitted detected -"),
    ("set", {"duplicates": True}, "detected detected permitted -"),
    ("comments", {}, "detected permitted permitted -"),
    ("causal-reverse", {}, "detected permitted permitted -"),
    ("sequential", {}, "permitted permitted permitted -"),
    ("long-fork", {}, "permitted permitted - -"),
    ("adya", {}, "detected - - -"),
    ("kafka", {}, "detected - detected -"),
    ("zookeeper-queue", {}, "detected - detected -"),
    ("total-queue", {}, "detected - permitted -"),
    ("unordered-queue", {}, "permitted - detected -"),
    ("zookeeper-lock", {}, "detected - permitted -"),
    ("lease-lock", {}, "detected - permitted -"),
    ("zookeeper-election", {}, "detected - permitted -"),
    ("zookeeper-config", {}, "detected detected - -"),
    ("tree", {}, "detected detected permitted -"),
    ("zookeeper-barrier", {}, "- - - -"),
    ("zookeeper-herd", {}, "- - - -"),
    ("zookeeper-counter-herd", {}, "- - - -"),
    ("cas-register", {"cas_missing_keys": False}, "detected detected detected -"),
    ("counter", {}, "detected detected detected -"),
    ("queue", {}, "detected - detected -"),
    ("counter+native", {}, "detected detected detected -"),
    ("bank+native", {}, "detected detected detected detected"),
    ("queue+native", {}, "detected - detected -"),
    ("queue+native", {"duplicates": True}, "detected - permitted -"),
    ("acked-queue", {"redelivery_time": "1s"}, "detected - permitted -"),
    ("acked-queue", {"redelivery_time": "1s", "confirmed_acks": True}, "detected - detected -"),
    ("lock", {}, "detected - - -"),
]
CASES = [
    (name, options, mutation, expected)
    for name, options, outcomes in OUTCOMES
    for mutation, expected in zip(MUTATIONS, outcomes.split(), strict=True)
]


@pytest.mark.parametrize(
    ("name", "options", "mutation"), [case[:3] for case in CASES if case[3] == "detected"]
)
@pytest.mark.slow
def test_mutation_is_detected(name: str, options: dict[str, Any], mutation: str) -> None:
    first_seed = FIRST_DETECTING_SEEDS.get((name, mutation), 0)
    undetected = []
    for seed in range(first_seed, first_seed + MAX_SEEDS):
        description, detected_by = run_mutation(name, options, mutation, seed)
        if detected_by:
            return
        undetected.append(f"seed {seed}: {description or 'nothing could be mutated'}")
    pytest.fail("no checker reported these mutations:\n" + "\n".join(undetected))


@pytest.mark.parametrize(
    ("name", "options", "mutation", "expected"), [case for case in CASES if case[3] != "detected"]
)
@pytest.mark.slow
def test_permitted_or_inapplicable_mutation_fails_no_check(
    name: str, options: dict[str, Any], mutation: str, expected: str, seeds: Seeds
) -> None:
    for seed in seeds(1):
        description, detected_by = run_mutation(name, options, mutation, seed)
        assert not detected_by, description
        assert expected == "permitted" or not description
    assert bool(description) is (expected == "permitted")


def test_fractured_read_hides_only_the_last_element_of_a_list() -> None:
    op = invoke("txn")
    writes = {"x": ("append", 1, None), "y": ("append", 2, None)}
    x = ["r", "x", [1, 3]]
    assert _fracture_read(op, [x, ["r", "y", [2]]], writes) == [x, ["r", "y", []]]
    assert _fracture_read(op, [x, ["r", "y", [2, 4]]], writes) is None


def test_every_workload_is_listed() -> None:
    listed = {name.partition("+")[0] for name, *_ in CASES}
    # No simulated system supports the others.
    expected = {name for name in IMPORT_PATHS if not name.startswith(MAELSTROM_PREFIX)}
    # `same-state` judges dumps and no responses; test_same_state.py seeds its defects.
    assert listed == expected - {"etcd-robustness", "same-state"}
