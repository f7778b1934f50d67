"""Workloads on programs that a plan describes: what the program has itself is asked for in one
operation each, under the name that people give it. A client that can do `txn` gets the same from
lists, as our own systems do."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.workloads.bank import Bank
from weaklink.checker.workloads.counter import Counter
from weaklink.checker.workloads.mutex import Mutex
from weaklink.checker.workloads.queues import TotalQueue
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.client.composite_ops import Do, Running, Sleep
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op, invoke, ok
from weaklink.harness.plan import option_parsers
from weaklink.workloads import counter_set_comments, queue_kafka, register, snapshot_isolation
from weaklink.workloads.register import TRIES, TRY_AGAIN, Listening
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


def queue(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Values are enqueued and dequeued; at the end one client dequeues until nothing is left.
    Options: `keys` (1 queue), `put_share` (0.5), and `duplicates` (true): whether a value may be
    handed out twice, as where a job is given to another when its worker is slow. Raises
    ValueError."""
    option_parsers.known(options, ("keys", "put_share", "duplicates"))
    duplicates = option_parsers.flag(options, "duplicates", True)
    options = {"keys": 1, **{name: it for name, it in options.items() if name != "duplicates"}}
    load = queue_kafka.QUEUES["total-queue"](nodes=nodes, rng=rng, **options)
    return replace(
        load,
        name="queue",
        final=gen.on_threads([0], Emptying(tuple(option_parsers.keys(options)))),
        checkers={"queue": TotalQueue(duplicates=duplicates)},
        own=frozenset({"enqueue", "dequeue"}),
    )


def counter(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """1 is added to a counter, which is read. Options: `keys` (1 counter), `read_share` (0.5).
    Raises ValueError."""
    load = counter_set_comments.LEDGERS["jepsen:counter"](
        nodes=nodes, rng=rng, **{"keys": 1, **options}
    )
    return replace(
        load,
        name="counter",
        generator=gen.map(lambda op: replace(op, value=1) if op.f == "add" else op, load.generator),
        checkers={"counter": Counter()},
        own=load.asks,
    )


def bank(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """As `bank` on our own systems, where the accounts may have something on them at first: the
    total is that of the first read. Raises ValueError."""
    load = snapshot_isolation.bank(nodes=nodes, rng=rng, **options)
    return replace(load, checkers={"bank": Bank(accounts=(), negative=True)}, own=load.asks)


def cas_register(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """As `cas-register` elsewhere. What there is no value of is written: hardly any program has a
    compare-and-set for that, and some would take a null for no condition at all."""
    load = register.cas_register(nodes=nodes, rng=rng, **options)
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


def lock(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Clients acquire a lock, hold it and release it. Options: `keys` (1 lock), `hold` (20ms),
    `lease` (none: after what time it runs out by itself; `session`: with its holder's connection).
    Raises ValueError."""
    option_parsers.known(options, ("keys", "hold", "lease"))
    keys = option_parsers.keys(options, 1)
    hold = option_parsers.time({"hold": "20ms", **options}, "hold")
    sessions = options.get("lease") == "session"
    lease = (
        option_parsers.positive_time(options, "lease")
        if "lease" in options and not sessions
        else None
    )
    turns = Turns(keys, ["work"], rng)
    return Workload(
        name="lock",
        needs=frozenset({"acquire", "release"}),
        generator=Listening(turns, gen.lift(turns)),
        final=gen.lift(turns.releases),
        checkers={"lock": Mutex(lease, sessions=sessions)},
        wrap=Clients(Holder, Rules(hold)),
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
