"""Tests of the lease-lock recipe's requests and its handling of responses."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.options import build_workload
from weaklink.harness.base.durations import MS
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.interfaces.state_machine import CompleteOp, Effect, SetTimer
from weaklink.workloads import REGISTRY
from weaklink.workloads.lease_lock import LeaseLockClient, LeaseLockSettings


class RecordingClient:
    """A fake system client that records its operations."""

    def __init__(self) -> None:
        self.ops: list[Op] = []

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        self.ops.append(op)
        return ()

    def receive(self, source: str, message: Any, now: int) -> Iterable[Effect]:
        return (CompleteOp(message),)

    def on_timer(self, name: str, now: int) -> Iterable[Effect]:
        return ()


class LeaseLockHarness:
    """A lease-lock client on top of a RecordingClient."""

    def __init__(self, *, fenced: bool = False) -> None:
        self.inner = RecordingClient()
        self.recipe = LeaseLockClient(
            self.inner, "c1", Random(1), LeaseLockSettings(fenced, 100 * MS)
        )

    def execute(self, op: Op, respond: Any) -> Op:
        """Run an operation and return its completion. `respond` completes the inner operation."""
        effects = list(self.recipe.invoke(op, 0))
        if any(isinstance(e, SetTimer) and e.delay == 100 * MS for e in effects):
            effects = list(self.recipe.on_timer("recipe", 100 * MS))
        if not any(isinstance(e, CompleteOp) for e in effects):
            effects = list(self.recipe.receive("n1", respond(self.inner.ops[-1]), 200 * MS))
        (completion,) = [e.op for e in effects if isinstance(e, CompleteOp)]
        return replace(completion, index=-1)

    def acquire(self) -> Op:
        return self.execute(
            invoke("acquire", key=1, process=0), lambda op: ok(op, {"token": 7}, position=8)
        )


def test_acquire_is_ok_with_the_token_of_the_lock() -> None:
    completion = LeaseLockHarness().acquire()
    assert completion.type == "ok" and completion.value["token"] == 7 and completion.position == 8


@pytest.mark.parametrize(("fenced", "f"), [(False, "write"), (True, "write-locked")])
def test_write_waits_hold_time_and_carries_the_token(fenced: bool, f: str) -> None:
    client = LeaseLockHarness(fenced=fenced)
    client.acquire()
    completion = client.execute(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    request = client.inner.ops[-1]
    assert (request.f, request.value, request.key) == (f, [7, 5], "under-1")
    assert completion.type == "ok" and completion.value == [7, 5]


def test_write_without_the_lock_is_not_sent() -> None:
    client = LeaseLockHarness()
    completion = client.execute(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    assert completion.type == "fail" and not client.inner.ops


def test_timed_out_write_is_indeterminate() -> None:
    client = LeaseLockHarness()
    client.acquire()
    completion = client.execute(
        invoke("write", 5, key=1, process=0), lambda op: info(op, "timeout")
    )
    assert completion.type == "info" and completion.error == "timeout"


def test_release_of_a_lock_that_was_lost_fails_and_nothing_is_held() -> None:
    client = LeaseLockHarness()
    client.acquire()
    gone = ["unavailable", "the lock was gone"]
    completion = client.execute(invoke("release", key=1, process=0), lambda op: fail(op, gone))
    assert completion.type == "fail" and completion.error == gone
    after = client.execute(invoke("write", 5, key=1, process=0), lambda op: ok(op, op.value))
    assert after.type == "fail"


@pytest.mark.parametrize("options", [{"hold_time": "soon"}, {"keys": 0}, {"fenced": 1}, {"key": 1}])
def test_invalid_option_is_named_in_error(options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(options))):
        build_workload(REGISTRY["lease-lock"], nodes=("n1",), rng=Random(1), **options)


def test_set_adds_each_element_once_and_reads_every_node_at_the_end() -> None:
    from tests.support.fakes.generator_runner import get_invocations, run_generator
    from weaklink.harness import generator as gen
    from weaklink.harness.base.durations import SECOND

    workload = build_workload(REGISTRY["set"], nodes=("n1", "n2"), rng=Random(1), keys=2)
    generator = gen.clients(gen.time_limit(SECOND, workload.generator))
    invoked = get_invocations(run_generator(generator, 3, latency=lambda rng: 10 * MS))
    added = [op.value for op in invoked if op.f == "add"]
    assert len(added) == len(set(added)) > 100 and {op.f for op in invoked} == {"add", "elements"}
