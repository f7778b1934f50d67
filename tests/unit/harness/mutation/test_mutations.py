"""Lies that are told on a system's behalf: each check notices them, or is right to let them pass.

docs/reference/doubt.md says which; here each lie in its table is told.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from random import Random
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from tests.support.fakes.perfect_store import play
from tests.support.options import build_workload
from tests.support.paths import ROOT
from weaklink.checker.base.budget import Unlimited
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.state_machine import Complete, Effect, SetTimer
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.mutation import LIES
from weaklink.harness.mutation.allowed import LEGAL, why_legal
from weaklink.harness.mutation.client import Believer
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.workloads import REGISTRY
from weaklink.workloads.external import PROGRAM

PAGE = ROOT / "docs/reference/doubt.md"
ROW = re.compile(
    r"^\| (of programs: )?(`.*?) \| (\S+) \| (\S+) \| (\S+) \| (\S+) \|$", re.MULTILINE
)
ZNODES = "weaklink.workloads.zookeeper_recipes", "weaklink.workloads.znode_tree"  # what uses them
SPAN = SECOND
SEEDS = 10  # in one of which a lie has to be noticed


class Store:
    """All that workloads ask for but znodes, in memory, and always right."""

    def __init__(self, name: str) -> None:
        self.keys: dict[Any, Any] = {}
        self.holders: dict[Any, Any] = {}
        self.accounts = dict.fromkeys("01234567", 10)
        self.token = 0
        self.is_bank, self.position = name == "program bank", 0
        self.is_counter = name == "program counter"

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        self.position += 1
        done = getattr(self, op.f.replace("-", "_"))(op)
        return [Complete(replace(done, position=self.position))]

    def read(self, op: Op) -> Op:
        return ok(op, dict(self.accounts) if self.is_bank else self.keys.get(op.key))

    def write(self, op: Op) -> Op:
        self.keys[op.key] = op.value
        return ok(op, op.value)

    write_locked = write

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

    def elements(self, op: Op) -> Op:
        return ok(op, list(self.keys.get(op.key, ())))

    def dequeue(self, op: Op) -> Op:
        first, *self.keys[op.key] = self.keys.get(op.key) or [None]
        return ok(op, first)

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
        self.holders[op.key], self.token = op.process, self.token + 1
        return ok(op, self.token)

    def release(self, op: Op) -> Op:
        self.holders[op.key] = None
        return ok(op, op.value)

    def lock(self, op: Op) -> Op:
        locked = self.acquire(op)
        return ok(op, {"token": self.token}) if locked.type == "ok" else locked

    unlock = release

    def txn(self, op: Op) -> Op:
        told = []
        for f, key, value in op.value:
            if f == "append":
                self.keys[key] = [*(self.keys.get(key) or ()), value]
            elif f == "w":
                self.keys[key] = value
            told.append([f, key, self.keys.get(key) if f == "r" else value])
        return ok(op, told)


def in_memory(name: str, options: dict[str, Any], lie: Any, seed: int) -> Iterator[str]:
    """The names of the checks that a lie breaks, told by a store in memory."""
    of_program = name.startswith("program ")
    make = PROGRAM[name.removeprefix("program ")] if of_program else REGISTRY[name]
    load = build_workload(make, nodes=("n1",), rng=Random(seed), **options)
    if of_program:
        load = load.for_system(frozenset(dir(Store)))
    store, clients = Store(name), dict[Any, Believer]()

    def answer(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            inner: Any = load.wrap(store, f"c{op.process}", rng) if load.wrap else store  # type: ignore[arg-type]
            clients[op.process] = Believer(inner, lie)
        effects = list(clients[op.process].invoke(op, op.time))
        while not any(isinstance(effect, Complete) for effect in effects):  # it waits
            (alarm,) = (effect for effect in effects if isinstance(effect, SetTimer))
            effects = list(clients[op.process].timer(alarm.name, op.time + alarm.delay))
        return next(effect.op for effect in effects if isinstance(effect, Complete))

    calm = gen.stagger(2 * MS, load.generator, Random(seed))  # so that few are open at a time
    stages = [gen.time_limit(SPAN, gen.clients(calm)), gen.sleep(SPAN)]
    stages += [gen.clients(load.final)] if load.final else []
    ops = play(gen.phases(*stages), 5, takes=lambda rng: rng.randrange(1, MS), answer=answer)
    for check, checker in load.checkers.items():
        result = checker.check(History(ops), Unlimited())
        assert result.verdict != "unknown", result.cause
        if result.verdict == "invalid":
            yield check


def simulated(name: str, options: dict[str, Any], lie: Any, seed: int) -> Iterator[str]:
    """The same where a simulated system tells it: ZooKeeper, unless `system.name` is another."""
    of_system = {key[7:]: value for key, value in options.items() if key.startswith("system.")}
    of_workload = {key: value for key, value in options.items() if not key.startswith("system.")}
    document = {
        "system": {"name": "zookeeper", **of_system},
        "workload": {"name": name, **of_workload},
        "time_limit": "6s",
        "rate": 60,
        "seed": seed,
    }
    plan = load_plan(document)
    run = run_plan(plan, RunOptions(hook=lie))
    return (check for check, judged in run.results.items() if judged.verdict == "invalid")


def told(name: str, options: dict[str, Any], lie: str, seed: int) -> tuple[str, list[str]]:
    """A lie that was told, in words, and the checks that noticed it."""
    takes_system = "system.name" in options or (
        name in REGISTRY and REGISTRY[name].__module__.startswith(ZNODES)
    )
    limit = (6 if takes_system else 1) * SPAN
    plan = Plan("lies", Named("store"), Named(name, options), seed=seed, time_limit=limit)
    one = LIES[lie](plan)
    noticed = list((simulated if takes_system else in_memory)(name, options, one, seed))
    return one.effect, noticed


def rows() -> Iterator[tuple[str, dict[str, Any], str, str]]:
    """Of each workload in the page's table, with its options: a lie, and what is said of it."""
    for program, who, *cells in ROW.findall(PAGE.read_text()):
        words = re.findall(r"`(.*?)`", who)
        options = {k: v for word in words if ": " in word for k, v in yaml.safe_load(word).items()}
        for name in (word for word in words if ": " not in word):
            for lie, said in zip(("dropped", "old", "twice", "half"), cells, strict=True):
                yield f"program {name}" if program else name, options, lie, said


@pytest.mark.parametrize(("name", "options", "lie", "said"), list(rows()))
def test_lie_is_noticed_allowed_or_impossible_as_the_page_says(
    name: str, options: dict[str, Any], lie: str, said: str
) -> None:
    make = PROGRAM[name[8:]] if name.startswith("program") else REGISTRY[name]
    own = {key: value for key, value in options.items() if not key.startswith("system.")}
    checks = build_workload(make, nodes=("n1", "n2", "n3"), rng=Random(0), **own).checkers
    assert bool(why_legal(checks, options, lie)) is (said == "allowed")
    was_told = False
    for seed in range(SEEDS):
        words, noticed = told(name, options, lie, seed)
        was_told |= bool(words)
        if noticed:
            assert said == "noticed", f"seed {seed}: {words}: {noticed}"
            return
        if said != "noticed" and seed and was_told is (said == "allowed"):
            return
    assert said != "noticed" and was_told is (said == "allowed"), f"told: {was_told}"


def test_page_has_every_workload_and_every_reason() -> None:
    named = {name for name, *_ in rows()}
    named.add("etcd-robustness")  # which no simulated store can run, as the page says
    assert named >= {*REGISTRY, *(f"program {name}" for name in PROGRAM)}
    _, _, whys = PAGE.read_text().partition("## Why some lies are allowed")
    reasons = re.findall(r"^\| `([\w-]+)` \| (\w+) \| (.*?) \|$", whys, re.MULTILINE)
    assert reasons == [(it.check, it.lie, it.why) for it in LEGAL]
