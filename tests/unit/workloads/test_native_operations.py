"""Tests of the queue, counter, bank and lock workloads for stores that implement them natively."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.interfaces.state_machine import CompleteOp, Effect, SetTimer
from weaklink.harness.report.text.warnings import warn_duplicate_deliveries
from weaklink.workloads import REGISTRY


class FakeServiceStore:
    """An in-memory queue, counter, bank and lock.

    With `bug_probability`, an update is acknowledged but not applied correctly. Independently, 2%
    of operations time out, and half of those take effect.
    """

    def __init__(self, bug_probability: float, rng: Random) -> None:
        self.bug_probability = bug_probability
        self.rng = rng
        self.jobs: list[int] = []
        self.count = self.token = 0
        self.accounts = dict.fromkeys("01234567", 10)
        self.holder: int | None = None

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        is_buggy = self.rng.random() < self.bug_probability
        is_lost = self.rng.random() < 0.02
        is_applied = not is_lost or self.rng.random() < 0.5
        completion = getattr(self, op.f)(op, is_buggy) if is_applied else op
        if is_lost and self.holder == op.process:  # Its session ends.
            self.holder = None
        return [CompleteOp(info(op, "timeout") if is_lost else completion)]

    def enqueue(self, op: Op, is_buggy: bool) -> Op:
        self.jobs += [] if is_buggy else [op.value]
        return ok(op)

    def dequeue(self, op: Op, is_buggy: bool) -> Op:
        if not self.jobs:
            return self.rng.choice((ok(op, None), fail(op, "empty")))
        return ok(op, self.jobs.pop(self.rng.randrange(len(self.jobs))))

    def add(self, op: Op, is_buggy: bool) -> Op:
        self.count += 0 if is_buggy else op.value
        return ok(op)

    def transfer(self, op: Op, is_buggy: bool) -> Op:
        source_account = str(op.value["from"])
        target_account = str(op.value["to"])
        amount = op.value["amount"]
        if self.accounts[source_account] < amount:
            return fail(op, "refused")
        self.accounts[source_account] -= amount
        self.accounts[target_account] += 0 if is_buggy else amount
        return ok(op)

    def read(self, op: Op, is_buggy: bool) -> Op:
        return ok(op, dict(self.accounts) if self.is_bank else self.count)

    is_bank = False

    def acquire(self, op: Op, is_buggy: bool) -> Op:
        if self.holder not in (None, op.process) and not is_buggy:
            return fail(op, "busy")
        self.holder = op.process
        self.token += 1
        return ok(op, self.token)

    def release(self, op: Op, is_buggy: bool) -> Op:
        self.holder = None if op.value == self.token else self.holder
        return ok(op)


def run_and_check(name: str, seed: int, bug_probability: float = 0, **options: Any) -> CheckResult:
    workload = build_workload(REGISTRY[name], nodes=("n1",), rng=Random(seed), **options)
    workload = workload.for_system(frozenset(dir(FakeServiceStore)))
    store = FakeServiceStore(bug_probability, Random(seed))
    clients = {}
    store.is_bank = name == "bank"

    def respond(op: Op, rng: Random) -> Op:
        if op.process not in clients:
            clients[op.process] = (
                workload.wrap_client(store, f"c{op.process}", rng)
                if workload.wrap_client
                else store
            )
        effects = list(clients[op.process].invoke(op, 0))
        while not any(isinstance(effect, CompleteOp) for effect in effects):  # Waiting for a timer.
            (timer,) = (effect for effect in effects if isinstance(effect, SetTimer))
            effects = list(clients[op.process].on_timer(timer.name, timer.delay))
        return next(effect.op for effect in effects if isinstance(effect, CompleteOp))

    generator = gen.phases(
        gen.time_limit(SECOND, gen.clients(workload.generator)), workload.final_generator
    )
    ops = run_generator(
        generator, 5, latency=lambda rng: rng.randrange(1, 20 * MS), respond=respond, seed=seed
    )
    checker = next(iter(workload.checkers.values()))
    return checker.check(History(ops), UnlimitedBudget())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["queue", "counter", "bank", "lock"])
def test_correct_store_is_valid_despite_lost_responses(name: str, seeds: Seeds) -> None:
    for seed in seeds(10):
        result = run_and_check(name, seed)
        assert result.verdict == "valid", result.message


@pytest.mark.parametrize(
    ("name", "expected_message"),
    [
        ("queue", "was never dequeued"),
        ("counter", "though at least"),
        ("bank", "read a total of"),
        ("lock", "and not released"),
    ],
)
def test_seeded_bug_is_detected(name: str, expected_message: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        result = run_and_check(name, seed, bug_probability=0.3)
        assert result.verdict == "invalid" and expected_message in str(result.message)


def test_duplicate_delivery_is_noted_or_forbidden() -> None:
    put = invoke("enqueue", 1, process=0, key=0)
    take = invoke("dequeue", process=0, key=0)
    ops = [put, ok(put), take, ok(take, 1), take, ok(take, 1), take, ok(take, None)]

    def check_queue(**options: Any) -> CheckResult:
        workload = build_workload(REGISTRY["queue"], nodes=("n1",), rng=Random(0), **options)
        return workload.checkers["queue"].check(History(ops), UnlimitedBudget())

    allowed = check_queue(duplicates=True)
    forbidden = check_queue()
    assert allowed.verdict == "valid"
    assert warn_duplicate_deliveries({"queue": allowed})[0].code == NoteCode.DUPLICATE_DELIVERIES
    assert forbidden.verdict == "invalid" and "had already dequeued" in str(forbidden.message)
    assert warn_duplicate_deliveries({"queue": forbidden}) == []
