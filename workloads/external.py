"""Workloads on programs that a plan describes: what the program has itself is asked for in one
operation each, under the name that people give it. A client that can do `txn` gets the same from
lists, as our own systems do."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.workloads.bank import Bank
from weaklink.checker.workloads.counter import Counter
from weaklink.checker.workloads.mutex import Mutex
from weaklink.checker.workloads.queues import TotalQueue
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, PositiveDuration
from weaklink.harness.client.composite_ops import Do, Running, Sleep
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op, invoke, ok
from weaklink.workloads import register, snapshot_isolation
from weaklink.workloads.counter_set_comments import LEDGERS, LedgerOptions
from weaklink.workloads.queue import QUEUES, QueueOptions
from weaklink.workloads.register import TRIES, TRY_AGAIN, Listening, RegisterOptions
from weaklink.workloads.snapshot_isolation import BankOptions
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    Clients,
    Translator,
    Turns,
    done,
    ended,
)

PATIENCE = 5 * SECOND  # for a release that never reached the store


class Emptying(Struct, frozen=True):
    """Dequeues from one queue after the other until nothing is left there. `next` is the dequeue
    that is under way; a queue that gives the same values again and again is left after `repeats`
    of them."""

    keys: tuple[Any, ...]
    next: gen.Generator | None = None
    repeats: int = 100
    seen: frozenset[str] = frozenset()

    hears = True

    def op(self, ctx: gen.Context) -> gen.Step:
        """The next dequeue, tried again until it is answered."""
        if not self.keys:
            return None
        ask = self.next or gen.retry([invoke("dequeue", key=self.keys[0])], TRIES, TRY_AGAIN)
        step = ask.op(ctx)
        if step is None:  # nobody answers
            return Emptying(self.keys[1:]).op(ctx)
        return step[0], replace(self, next=step[1])

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Go on with the next queue once this one is empty."""
        assert self.next is not None
        if event.type == OK and event.value is not None:
            value = str(event.value)
            repeats = self.repeats - (value in self.seen)
            if repeats:
                return Emptying(self.keys, None, repeats, self.seen | {value})
        if event.type == OK or (event.type == FAIL and event.code == "empty"):
            return Emptying(self.keys[1:])
        return replace(self, next=self.next.update(ctx, event))


class ProgramQueueOptions(QueueOptions):
    """Enqueue and dequeue unique values, and check that none is lost.

    Attributes:
        duplicates: Allow a value to be dequeued twice, as at-least-once queues do.
    """

    keys: Count = 1
    duplicates: bool = True


def queue(options: ProgramQueueOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload. At the end, one client drains the queues."""
    load = QUEUES["total-queue"](options, nodes=nodes, rng=rng)
    return replace(
        load,
        name="queue",
        final=gen.on_threads([0], Emptying(tuple(numbered_keys(options.keys)))),
        checkers={"queue": TotalQueue(duplicates=options.duplicates)},
        own=frozenset({"enqueue", "dequeue"}),
    )


class ProgramCounterOptions(LedgerOptions):
    """Increment and read counters."""

    keys: Count = 1


def counter(options: ProgramCounterOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a counter workload that always adds 1."""
    load = LEDGERS["jepsen:counter"](options, nodes=nodes, rng=rng)
    return replace(
        load,
        name="counter",
        generator=gen.map(lambda op: replace(op, value=1) if op.f == "add" else op, load.generator),
        checkers={"counter": Counter()},
        own=load.asks,
    )


def bank(options: BankOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """As `bank` on our own systems, where the accounts may have something on them at first: the
    total is that of the first read."""
    load = snapshot_isolation.bank(options, nodes=nodes, rng=rng)
    return replace(load, checkers={"bank": Bank(accounts=(), negative=True)}, own=load.asks)


def cas_register(options: RegisterOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """As `cas-register` elsewhere. What there is no value of is written: hardly any program has a
    compare-and-set for that, and some would take a null for no condition at all."""
    load = register.cas_register(options, nodes=nodes, rng=rng)
    return replace(load, generator=gen.map(_from_some_value, load.generator))


def _from_some_value(op: Op) -> Op:
    if op.f != "cas" or op.value[0] is not None:
        return op
    return replace(op, f="write", value=op.value[1])


class Rules(Struct, frozen=True):
    """How long (ns) a holder works before it releases the lock."""

    hold: Nanos


class Holder(Translator):
    """A client that holds one lock at a time, and gives back the token that it got with it."""

    _token: Any = None

    def run(self, op: Op, now: Nanos) -> Running:
        """Acquire, work or release."""
        if op.f == "work":
            yield Sleep(self.rules.hold)
            return ok(op)
        if op.f == "acquire":
            locked: Op = yield Do("acquire", key=op.key)
            if locked.type == FAIL:
                yield Sleep(2 * AGAIN)  # somebody has it, and is to have a turn to release it
            self._token = locked.value
            return done(op, locked.value, locked) if locked.type == OK else ended(op, locked)
        while True:
            gone: Op = yield Do("release", self._token, key=op.key)
            if gone.type == OK:
                return done(op, self._token, gone)
            if gone.code != "unavailable" or self.now > now + PATIENCE:
                return ended(op, gone)
            yield Sleep(AGAIN)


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


def lock(options: ProgramLockOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that take turns holding a lock."""
    keys = numbered_keys(options.keys)
    lease = options.lease if isinstance(options.lease, int) else None
    turns = Turns(keys, ["work"], rng)
    return Workload(
        name="lock",
        needs=frozenset({"acquire", "release"}),
        generator=Listening(turns, gen.lift(turns)),
        final=gen.lift(turns.releases),
        checkers={"lock": Mutex(lease, sessions=options.lease == "session")},
        wrap=Clients(Holder, Rules(options.hold_time)),
        asks=frozenset({"acquire", "release"}),
        keys=len(keys),
    )


PROGRAM: Mapping[str, Callable[..., Workload]] = {
    "cas-register": cas_register,
    "queue": queue,
    "counter": counter,
    "bank": bank,
    "lock": lock,
}
