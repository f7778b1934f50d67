"""Workloads for user-defined programs and services.

If the plan's client defines an operation such as `enqueue` or `add`, it is sent directly. A client
that defines `txn` can instead emulate it on lists, as the bundled systems do.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.workloads.bank import BankChecker
from weaklink.checker.workloads.counter import CounterBoundsChecker
from weaklink.checker.workloads.mutex import MutexChecker
from weaklink.checker.workloads.queues import TotalQueueChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, PositiveDuration
from weaklink.harness.client.composite_ops import RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.generator.base import thread_mask
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, OK, Op, invoke, ok
from weaklink.workloads import register, snapshot_isolation
from weaklink.workloads.counter_set_comments import LedgerOptions, build_jepsen_counter_workload
from weaklink.workloads.queue import QueueOptions, build_total_queue_workload
from weaklink.workloads.register import FeedbackGenerator, RegisterOptions, retry_final_reads
from weaklink.workloads.snapshot_isolation import BankOptions
from weaklink.workloads.zookeeper_recipes.critical_section import (
    RETRY_DELAY,
    LockOpGenerator,
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

RELEASE_RETRY_TIMEOUT = 5 * SECOND  # How long to retry a release that was never delivered.


class DrainQueuesGenerator(Struct, frozen=True):
    """A generator that dequeues from each queue in turn until it is empty.

    Attributes:
        keys: The queues that remain. The first is being drained.
        pending: The generator that retries the current dequeue.
        repeats_left: How many more duplicate values to accept before giving up on this queue.
        seen_values: The values dequeued from this queue so far, as strings.
    """

    keys: tuple[Any, ...]
    pending: gen.Generator | None = None
    repeats_left: int = 100
    seen_values: frozenset[str] = frozenset()

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next dequeue, retrying it until it gets a response."""
        if not self.keys:
            return None
        dequeue = self.pending or retry_final_reads([invoke("dequeue", key=self.keys[0])])
        step = dequeue.op(ctx)
        if step is None:  # All attempts failed, so skip this queue.
            return DrainQueuesGenerator(self.keys[1:]).op(ctx)
        return step[0], replace(self, pending=step[1])

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Move on to the next queue once the current one is empty."""
        if self.pending is None or not event.is_client:
            return self
        if event.type == OK and event.value is not None:
            value = str(event.value)
            repeats_left = self.repeats_left
            if value in self.seen_values:
                repeats_left -= 1
            if repeats_left:
                return DrainQueuesGenerator(
                    self.keys, None, repeats_left, self.seen_values | {value}
                )
        if event.type == OK or (event.type == FAIL and event.code == "empty"):
            return DrainQueuesGenerator(self.keys[1:])
        return replace(self, pending=self.pending.update(ctx, event))


class OnServedClient(Struct, frozen=True):
    """Runs a generator on one client thread, and moves to the next whenever a request fails.

    The first client's node may be a follower that refuses these requests.
    """

    inner: gen.Generator
    thread: int = 0

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the wrapped generator's next op on the current thread."""
        step = self.inner.op(ctx.restrict(thread_mask([self.thread])))
        return None if step is None else (step[0], replace(self, inner=step[1]))

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Pass on a history event, and change the thread if it is a failed request."""
        thread = self.thread
        if event.is_client and event.type in (FAIL, INFO) and event.code != "empty":
            thread = (thread + 1) % (len(ctx.processes) - 1)
        return OnServedClient(self.inner.update(ctx, event), thread)


class ProgramQueueOptions(QueueOptions):
    """Enqueue and dequeue unique values, and check that none is lost.

    Attributes:
        duplicates: Allow a value to be dequeued twice, as at-least-once queues do.
    """

    keys: Count = 1
    duplicates: bool = True


def build_queue_workload(
    options: ProgramQueueOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload that enqueues and dequeues values, and finally drains the queues."""
    base = build_total_queue_workload(options, nodes=nodes, rng=rng)
    return replace(
        base,
        name="queue",
        final_generator=OnServedClient(DrainQueuesGenerator(tuple(numbered_keys(options.keys)))),
        checkers={"queue": TotalQueueChecker(duplicates=options.duplicates)},
        native_operations=frozenset({"enqueue", "dequeue"}),
    )


class ProgramCounterOptions(LedgerOptions):
    """Increment and read counters."""

    keys: Count = 1


def build_counter_workload(
    options: ProgramCounterOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a counter workload that always adds 1."""
    base = build_jepsen_counter_workload(options, nodes=nodes, rng=rng)
    return replace(
        base,
        name="counter",
        generator=gen.map(lambda op: replace(op, value=1) if op.f == "add" else op, base.generator),
        checkers={"counter": CounterBoundsChecker()},
        native_operations=base.workload_operations,
    )


def build_bank_workload(options: BankOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a bank workload whose accounts may have initial balances.

    The first read determines the expected total.
    """
    base = snapshot_isolation.build_bank_workload(options, nodes=nodes, rng=rng)
    return replace(
        base,
        checkers={"bank": BankChecker(accounts=(), negative=True)},
        native_operations=base.workload_operations,
    )


def build_cas_register_workload(
    options: RegisterOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a `cas-register` workload in which no compare-and-set expects a missing value.

    Such an operation becomes a plain write, because few programs support it, and some treat null as
    no condition.
    """
    base = register.build_cas_register_workload(options, nodes=nodes, rng=rng)
    return replace(base, generator=gen.map(_replace_null_cas_with_write, base.generator))


def _replace_null_cas_with_write(op: Op) -> Op:
    """Turn a compare-and-set that expects None into a plain write; keep other operations."""
    if op.f != "cas" or op.value[0] is not None:
        return op
    return replace(op, f="write", value=op.value[1])


class ProgramLockSettings(Struct, frozen=True):
    """How long a client holds the lock, in nanoseconds."""

    hold_time: Nanos


class ProgramLockClient(OpAdapter):
    """A client that holds one lock at a time, and releases it with the token from its acquire."""

    _token: Any = None

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run an `acquire`, `work` or `release` operation."""
        if op.f == "work":
            yield RecipeSleep(self.settings.hold_time)
            return ok(op)
        if op.f == "acquire":
            acquired: Op = yield SubOp("acquire", key=op.key)
            if acquired.type == FAIL:
                # Back off, so that the current holder gets a chance to release the lock.
                yield RecipeSleep(2 * RETRY_DELAY)
            self._token = acquired.value
            return (
                complete_ok(op, acquired.value, acquired)
                if acquired.type == OK
                else propagate_failure(op, acquired)
            )
        while True:
            released: Op = yield SubOp("release", self._token, key=op.key)
            if released.type == OK:
                return complete_ok(op, self._token, released)
            if released.code != "unavailable" or self.now > now + RELEASE_RETRY_TIMEOUT:
                return propagate_failure(op, released)
            yield RecipeSleep(RETRY_DELAY)


class ProgramLockOptions(WorkloadOptions):
    """Acquire, hold and release locks, and check mutual exclusion.

    Attributes:
        keys: The number of locks.
        hold_time: How long a client holds a lock.
        lease: The time after which a lock expires, or `session` if it is released when its
            holder's connection closes. By default a lock never expires.
    """

    keys: Count = 1
    hold_time: Duration = 20 * MS
    lease: Literal["session"] | PositiveDuration | UnsetType = UNSET


def build_lock_workload(
    options: ProgramLockOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of clients that take turns holding a lock."""
    keys = numbered_keys(options.keys)
    lease = options.lease if isinstance(options.lease, int) else None
    source = LockOpGenerator(keys, ["work"], rng)
    return Workload(
        name="lock",
        required_operations=frozenset({"acquire", "release"}),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        final_generator=gen.to_generator(source.next_final_release),
        checkers={"lock": MutexChecker(lease, session_bound=options.lease == "session")},
        wrap_client=RecipeClientWrapper(ProgramLockClient, ProgramLockSettings(options.hold_time)),
        workload_operations=frozenset({"acquire", "release"}),
        service_sequence=source.make_service_sequence(0 if options.lease == "session" else lease),
        keys=len(keys),
    )
