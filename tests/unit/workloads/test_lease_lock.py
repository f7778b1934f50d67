"""The lease-lock recipe: what it asks of the system, and what it makes of the answers."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.options import build_workload
from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.state_machine import Complete, Effect, SetTimer
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.workloads import REGISTRY
from weaklink.workloads.lease_lock import LeaseLock, Rules


class Asked:
    """The system's client, of which only what it was asked is of interest."""

    def __init__(self) -> None:
        self.ops: list[Op] = []

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        self.ops.append(op)
        return ()

    def receive(self, source: str, message: Any, now: int) -> Iterable[Effect]:
        return (Complete(message),)

    def timer(self, name: str, now: int) -> Iterable[Effect]:
        return ()


class Client:
    """A client of the recipe, and the system that it asks."""

    def __init__(self, *, fenced: bool = False) -> None:
        self.inner = Asked()
        self.core = LeaseLock(self.inner, "c1", Random(1), Rules(fenced, 100 * MS))

    def does(self, op: Op, answer: Any) -> Op:
        """What comes of an operation, where the one that it asks for is answered so."""
        effects = list(self.core.invoke(op, 0))
        if any(isinstance(e, SetTimer) and e.delay == 100 * MS for e in effects):
            effects = list(self.core.timer("recipe", 100 * MS))
        if not any(isinstance(e, Complete) for e in effects):
            effects = list(self.core.receive("n1", answer(self.inner.ops[-1]), 200 * MS))
        (done,) = [e.op for e in effects if isinstance(e, Complete)]
        return replace(done, index=-1)

    def acquire(self) -> Op:
        return self.does(
            invoke("acquire", key=1, process=0), lambda op: ok(op, {"token": 7}, position=8)
        )


def test_acquire_is_ok_with_the_token_of_the_lock() -> None:
    done = Client().acquire()
    assert done.type == "ok" and done.value["token"] == 7 and done.position == 8


@pytest.mark.parametrize(("fenced", "f"), [(False, "write"), (True, "write-locked")])
def test_write_takes_its_time_and_carries_the_token(fenced: bool, f: str) -> None:
    client = Client(fenced=fenced)
    client.acquire()
    done = client.does(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    asked = client.inner.ops[-1]
    assert (asked.f, asked.value, asked.key) == (f, [7, 5], "under-1")
    assert done.type == "ok" and done.value == [7, 5]


def test_write_without_the_lock_is_not_sent() -> None:
    client = Client()
    done = client.does(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    assert done.type == "fail" and not client.inner.ops


def test_write_of_unknown_outcome_is_unknown() -> None:
    client = Client()
    client.acquire()
    done = client.does(invoke("write", 5, key=1, process=0), lambda op: info(op, "timeout"))
    assert done.type == "info" and done.error == "timeout"


def test_release_of_a_lock_that_was_lost_fails_and_nothing_is_held() -> None:
    client = Client()
    client.acquire()
    gone = ["unavailable", "the lock was gone"]
    done = client.does(invoke("release", key=1, process=0), lambda op: fail(op, gone))
    assert done.type == "fail" and done.error == gone
    after = client.does(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    assert after.type == "fail"


@pytest.mark.parametrize("options", [{"hold_time": "soon"}, {"keys": 0}, {"fenced": 1}, {"key": 1}])
def test_wrong_option_is_said(options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        build_workload(REGISTRY["lease-lock"], nodes=("n1",), rng=Random(1), **options)


def test_set_adds_each_element_once_and_reads_every_node_at_the_end() -> None:
    from tests.support.fakes.perfect_store import invocations, play
    from weaklink.harness import generator as gen
    from weaklink.harness.base.durations import SECOND

    load = build_workload(REGISTRY["set"], nodes=("n1", "n2"), rng=Random(1), keys=2)
    ops = gen.clients(gen.time_limit(SECOND, load.generator))
    asked = invocations(play(ops, 3, takes=lambda rng: 10 * MS))
    added = [op.value for op in asked if op.f == "add"]
    assert len(added) == len(set(added)) > 100 and {op.f for op in asked} == {"add", "elements"}
