"""The lectures' mini-transaction: a counter, by getData, setData with the version read, and again.

An increment reads the znode `/counter-<key>` and writes one more, on the condition that the znode
still has the version that was read. Where it has not, another was faster, and all is done anew. So
nothing is lost and nothing counted twice, and each increment knows the value that it made. Where a
setData has no answer the increment may have happened; it is not tried again, and the completion
(info) says which value it would have made.

A read is a sync and then a getData in the same session, so that it sees each increment that had
been answered before.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper_recipes.counter import Count as CountChecker
from weaklink.checker.zookeeper_recipes.herd import Retries
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Period, Probability
from weaklink.harness.client.composite_ops import Do, Recipe, Running, Sleep
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, ok
from weaklink.workloads.register import TRIES, TRY_AGAIN
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    FASTER,
    Clients,
    Step,
    create_once,
    done,
    ended,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

NEEDS = frozenset({"create", "getData", "setData", "sync"})


class Rules(Struct, frozen=True):
    """`patience` is how long an operation is tried again, `think` how long an increment waits
    between its read and its write, `limit` the time for a whole operation; all in ns."""

    patience: Nanos
    think: Nanos
    limit: Nanos


class Counter(Recipe):
    """A client of counters."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Rules) -> None:
        super().__init__(inner, rules.limit)
        self.rules = rules
        self.total = 0  # requests of all its increments

    def run(self, op: Op, now: Nanos) -> Running:
        """Carry out one operation."""
        if op.f == "increment":
            end = yield from self.increment(op, now + self.rules.patience)
            self.total += self.requests
            return end
        if op.f == "read":
            return (yield from self.read(op, now + self.rules.patience))
        if op.f == "prepare":
            return (yield from create_once(op, counter_path(op.key), 0))
        yield Sleep(0)
        return ok(op, self.total)

    def increment(self, op: Op, until: Nanos) -> Running:
        """Ok with the value made, at the zxid of its setData; fails as busy when its patience is at
        an end."""
        path = counter_path(op.key)
        while True:
            answer = yield from self.look(path)
            if answer.type != OK and answer.code != "no-node":
                if self.now >= until:
                    return fail(op, answer.error)
                yield Sleep(AGAIN)
                continue
            if self.rules.think:
                yield Sleep(self.rules.think)
            value = 1 + (answer.value[0] if answer.type == OK else 0)
            wrote = yield from self.put(path, value, answer)
            if wrote.type == OK:
                return done(op, value, wrote)
            if wrote.type == INFO:
                return info(op, wrote.error, value=value, node=wrote.node, session=wrote.session)
            if wrote.code not in FASTER:
                return ended(op, wrote)
            if self.now >= until:
                return fail(op, ["busy", "others were faster each time"])

    def look(self, path: str) -> Step:
        """Read the counter, with its version."""
        answer: Op = yield Do("getData", path)
        return answer

    def put(self, path: str, value: int, answer: Op) -> Step:
        """Write, on the condition that it is still as it was read."""
        if answer.type == OK:
            wrote: Op = yield Do("setData", [path, value, answer.value[1]["version"]])
        else:
            wrote = yield Do("create", [path, value])
        return wrote

    def read(self, op: Op, until: Nanos) -> Running:
        """Ok with the value: no older than what had been answered before it was called."""
        path = counter_path(op.key)
        while True:
            synced: Op = yield Do("sync", path)
            answer: Op = yield Do("getData", path)
            is_there = answer.type == OK
            known = is_there or answer.code == "no-node"
            if synced.type == OK and known and answer.session == synced.session:
                return done(op, answer.value[0] if is_there else 0, answer)
            if self.now >= until:
                return fail(op, ["unavailable", "no sync and read in one session"])
            yield Sleep(AGAIN)


def counter_path(key: Any) -> str:
    """The znode of a counter."""
    return f"/counter-{key}"


class CounterRecipeOptions(RecipeOptions):
    """Increment counters with a read and a conditional write.

    Attributes:
        keys: The number of counters.
        read_ratio: The fraction of operations that are reads.
        retry_timeout: How long an operation is retried.
    """

    keys: Count = 2
    read_ratio: Probability = 0.2
    retry_timeout: Duration = 5 * SECOND


def counter(options: CounterRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of increments and reads."""
    keys, reads, timeout = numbered_keys(options.keys), options.read_ratio, options.retry_timeout

    def some(ctx: gen.Context) -> Op:
        f = "read" if rng.random() < reads else "increment"
        return invoke(f, key=keys[int(rng.random() * len(keys))])

    return Workload(
        name="counter",
        needs=NEEDS,
        generator=gen.lift(some),
        final=gen.retry([invoke("read", key=key) for key in keys], TRIES, TRY_AGAIN),
        checkers={"counter": CountChecker()},
        system_options=options.system_options(),
        wrap=Clients(Counter, Rules(timeout, 0, timeout + 60 * SECOND)),
        asks=frozenset({"increment", "read"}),
    )


class CounterHerdOptions(RecipeOptions):
    """Make all clients increment one counter at the same time, and count the retries.

    Attributes:
        think_time: The time between a client's read and its write. The count is exact only if all
            other clients read within this time.
    """

    session: Period = 60 * SECOND
    think_time: Duration = 200 * MS


def counter_herd(options: CounterHerdOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload in which every client increments once."""
    far = 100_000 * SECOND
    rules = Rules(far, options.think_time, far)
    turn = [invoke(f, key=1) for f in ("increment", "requests")]
    return Workload(
        name="counter-herd",
        needs=NEEDS,
        generator=gen.then(invoke("prepare", key=1), gen.each_thread(turn)),
        final=gen.retry([invoke("read", key=1)], TRIES, TRY_AGAIN),
        checkers={"counter": CountChecker(), "retries": Retries()},
        system_options=options.system_options(),
        wrap=Clients(Counter, rules),
        asks=frozenset({"increment", "requests"}),
    )
