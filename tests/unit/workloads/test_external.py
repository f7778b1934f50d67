"""Queues, counters, banks and locks that a store has itself: valid, and found out when it errs."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest

from tests.support.fakes.perfect_store import play
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import Unlimited
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.state_machine import Complete, Effect, SetTimer
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.report.warnings import taken_twice
from weaklink.workloads.external import PROGRAM


class Store:
    """All four, in memory. Of the changes a share is answered and not done (`errs`); now and then
    one has no answer, be it done or not."""

    def __init__(self, errs: float, rng: Random) -> None:
        self.errs, self.rng = errs, rng
        self.jobs: list[int] = []
        self.count = self.token = 0
        self.accounts = dict.fromkeys("01234567", 10)
        self.holder: int | None = None

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        errs, is_lost = self.rng.random() < self.errs, self.rng.random() < 0.02
        is_done = not is_lost or self.rng.random() < 0.5
        done = getattr(self, op.f)(op, errs) if is_done else op
        if is_lost and self.holder == op.process:  # its session ends
            self.holder = None
        return [Complete(info(op, "timeout") if is_lost else done)]

    def enqueue(self, op: Op, errs: bool) -> Op:
        self.jobs += [] if errs else [op.value]
        return ok(op)

    def dequeue(self, op: Op, errs: bool) -> Op:
        if not self.jobs:
            return self.rng.choice((ok(op, None), fail(op, "empty")))
        return ok(op, self.jobs.pop(self.rng.randrange(len(self.jobs))))

    def add(self, op: Op, errs: bool) -> Op:
        self.count += 0 if errs else op.value
        return ok(op)

    def transfer(self, op: Op, errs: bool) -> Op:
        source, target, amount = str(op.value["from"]), str(op.value["to"]), op.value["amount"]
        if self.accounts[source] < amount:
            return fail(op, "refused")
        self.accounts[source] -= amount
        self.accounts[target] += 0 if errs else amount
        return ok(op)

    def read(self, op: Op, errs: bool) -> Op:
        return ok(op, dict(self.accounts) if self.is_bank else self.count)

    is_bank = False

    def acquire(self, op: Op, errs: bool) -> Op:
        if self.holder not in (None, op.process) and not errs:
            return fail(op, "busy")
        self.holder, self.token = op.process, self.token + 1
        return ok(op, self.token)

    def release(self, op: Op, errs: bool) -> Op:
        self.holder = None if op.value == self.token else self.holder
        return ok(op)


def judged(name: str, seed: int, errs: float = 0, **options: Any) -> Result:
    load = build_workload(PROGRAM[name], nodes=("n1",), rng=Random(seed), **options)
    load = load.for_system(frozenset(dir(Store)))
    store, clients = Store(errs, Random(seed)), {}
    store.is_bank = name == "bank"

    def answer(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            clients[op.process] = load.wrap(store, f"c{op.process}", rng) if load.wrap else store
        effects = list(clients[op.process].invoke(op, 0))
        while not any(isinstance(effect, Complete) for effect in effects):  # it waits
            (alarm,) = (effect for effect in effects if isinstance(effect, SetTimer))
            effects = list(clients[op.process].timer(alarm.name, alarm.delay))
        return next(effect.op for effect in effects if isinstance(effect, Complete))

    source = gen.phases(gen.time_limit(SECOND, gen.clients(load.generator)), load.final)
    ops = play(source, 5, takes=lambda rng: rng.randrange(1, 20 * MS), answer=answer, seed=seed)
    checker = next(iter(load.checkers.values()))
    return checker.check(History(ops), Unlimited())


@pytest.mark.parametrize("name", ["queue", "counter", "bank", "lock"])
def test_store_that_is_right_is_valid_though_some_answers_are_lost(name: str, seeds: Seeds) -> None:
    for seed in seeds(10):
        result = judged(name, seed)
        assert result.verdict == "valid", result.cause


@pytest.mark.parametrize(
    ("name", "wrong"),
    [
        ("queue", "never came out"),
        ("counter", "though at least"),
        ("bank", "read a total of"),
        ("lock", "and not released"),
    ],
)
def test_planted_mistake_is_found(name: str, wrong: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        result = judged(name, seed, errs=0.3)
        assert result.verdict == "invalid" and wrong in str(result.cause)


def test_job_that_is_handed_out_twice_is_noted_or_forbidden() -> None:
    put, take = invoke("enqueue", 1, process=0, key=0), invoke("dequeue", process=0, key=0)
    ops = [put, ok(put), take, ok(take, 1), take, ok(take, 1), take, ok(take, None)]

    def judged(**options: Any) -> Result:
        load = build_workload(PROGRAM["queue"], nodes=("n1",), rng=Random(0), **options)
        return load.checkers["queue"].check(History(ops), Unlimited())

    allowed, forbidden = judged(), judged(duplicates=False)
    assert allowed.verdict == "valid"
    assert taken_twice({"queue": allowed})[0].code == NoteCode.DUPLICATE_DELIVERIES
    assert forbidden.verdict == "invalid" and "had taken already" in str(forbidden.cause)
    assert taken_twice({"queue": forbidden}) == []
