"""The lectures' queue: producers make sequential znodes, consumers take the lowest by delete.

The items of `key` are the znodes `/queue-<key>/item-0000000001` and so on. A put creates one; its
number is its place. A take asks for all items, reads the lowest and deletes it: whose delete is
answered ok has taken it, whose delete finds no such znode has lost it to another and asks anew. A
take that finds nothing watches for a new item a while, then asks once more after a sync, and fails
as empty. Where a put or a delete has no answer it is not tried again, and the completion (info)
says which item it was about.

What this promises: an item is taken by one only, also where there are several consumers, and items
are *deleted* in the order of their numbers, since whoever deletes one had looked at a state in
which it was the lowest, and lower ones never come. It says nothing of when the consumers are done
with their items; and an item goes with its consumer, if that dies or has no answer.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper_recipes.queue import Queue
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Probability
from weaklink.harness.client.composite_ops import Await, Do, Recipe, Running, Sleep
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.generator.base import bits_of
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, info, invoke
from weaklink.workloads.register import Listening
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    ANY,
    Clients,
    Step,
    done,
    ended,
    is_end,
)
from weaklink.workloads.zookeeper_recipes.lock import name_of
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

Taking = Generator[Any, Any, Op | None]  # the end of a take; None: not this item

NEEDS = frozenset({"create", "delete", "getChildren", "getData", "sync"})
NUMBER = 10  # digits of a sequential znode's number
MOST_TRIES = 50  # of the takes at the end, of one queue, that came out neither ok nor empty
EMPTY = "no-node"  # the code of a take that found no item


class Rules(Struct, frozen=True):
    """`wait` is how long a take waits for an item where there is none, `patience` how long an
    operation is tried again, `limit` the time for a whole one, in ns."""

    wait: Nanos
    patience: Nanos
    limit: Nanos


class Line(Recipe):
    """A client that puts and takes items."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Rules) -> None:
        super().__init__(inner, rules.limit)
        self.rng = rng
        self.rules = rules

    def run(self, op: Op, now: Nanos) -> Running:
        """Carry out one operation."""
        self.clear()
        until = now + self.rules.patience
        return (yield from self.put(op, until) if op.f == "put" else self.take(op, until))

    # --- producers

    def put(self, op: Op, until: Nanos) -> Running:
        """Ok with [number, value], at the item's czxid."""
        created = yield from self.make(op)
        while created.type != OK and self.now < until:
            if created.code == "no-node":
                yield Do("create", [queue_path(op.key), None])
            elif created.type == INFO:
                return info(op, created.error, node=created.node, session=created.session)
            else:
                yield Sleep(AGAIN)
            created = yield from self.make(op)
        if created.type != OK:
            return ended(op, created)
        return done(op, [number_of(created.value[0]), op.value], created)

    def make(self, op: Op) -> Step:
        """Create a new item."""
        created: Op = yield Do("create", [f"{queue_path(op.key)}/item-", op.value, "s"])
        return created

    # --- consumers

    def take(self, op: Op, until: Nanos) -> Running:
        """Ok with [number, value], at the zxid of the delete; fails with no-node where, after a
        sync, there was nothing to take."""
        wait_until = self.now + self.rules.wait
        while self.now < until:
            children = yield from self.look(op, self.now >= wait_until)
            if children.type != OK and children.code != "no-node":
                yield Sleep(AGAIN)
                continue
            items = sorted(children.value[0], key=number_of) if children.type == OK else []
            if items:
                taken = yield from self.first(op, items)
                if taken is not None:
                    return taken
            elif self.now < wait_until:
                yield Await(_stirs, wait_until - self.now)
            else:
                return fail(op, [EMPTY, "the queue was empty"], position=children.position)
        return fail(op, ["busy", "others were faster, or it could not be asked"])

    def look(self, op: Op, sync: bool) -> Step:
        """List the items: with a watch, or after a sync in the same session."""
        path = queue_path(op.key)
        if not sync:
            children: Op = yield Do("getChildren", [path, True])
            return children
        synced: Op = yield Do("sync", path)
        children = yield Do("getChildren", path)
        if synced.type != OK or synced.session != children.session:
            return fail(op, ["unavailable", "no sync and look in one session"])
        return children

    def first(self, op: Op, items: Sequence[str]) -> Taking:
        """Take the lowest: the completion, or None where another was faster."""
        return (yield from self.one(op, f"{queue_path(op.key)}/{items[0]}"))

    def one(self, op: Op, path: str) -> Taking:
        """Take this item: the completion, or None where it was gone."""
        answer: Op = yield Do("getData", path)
        if answer.type != OK:
            gone_before = answer.code == "no-node"
            return None if gone_before else fail(op, ["unavailable", "it could not be read"])
        item = [number_of(path), answer.value[0]]
        gone: Op = yield Do("delete", [path, ANY])
        if gone.type == INFO:
            return info(op, gone.error, value=item, node=gone.node, session=gone.session)
        if gone.type == OK:
            return done(op, item, gone)
        return None if gone.code == "no-node" else ended(op, gone)


def _stirs(line: Op) -> bool:
    """Whether something may have been put, or the watch has ended with its session."""
    return is_end(line) or line.f == WATCH


def queue_path(key: Any) -> str:
    """The parent of a queue's items."""
    return f"/queue-{key}"


def number_of(path: str) -> int:
    """The number in an item's path."""
    return int(name_of(path)[-NUMBER:])


class Drain:
    """The end of a run: one thread takes from each queue until it is empty."""

    def __init__(self, keys: Sequence[int]) -> None:
        self._left = dict.fromkeys(keys, MOST_TRIES)

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The thread's next take."""
        process = next(ctx.processes[bit] for bit in bits_of(ctx.free))
        key = next(iter(self._left), None)
        return None if key is None else invoke("take", process=process, key=key)

    def heard(self, event: Op) -> None:
        """Note whether the queue is empty."""
        if event.f != "take" or event.type in ("invoke", OK) or event.key not in self._left:
            return
        self._left[event.key] -= 1
        if event.code == EMPTY or not self._left[event.key]:
            del self._left[event.key]


class QueueRecipeOptions(RecipeOptions):
    """Put items into queues of sequential znodes, and take them in order.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that put an item.
        wait: How long a take waits for an item if the queue is empty.
        retry_timeout: How long an operation is retried.
    """

    keys: Count = 2
    put_ratio: Probability = 0.5
    wait: Duration = 500 * MS
    retry_timeout: Duration = 5 * SECOND


def queue(options: QueueRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of producers and consumers."""
    keys, share = numbered_keys(options.keys), options.put_ratio
    rules = Rules(options.wait, options.retry_timeout, options.retry_timeout + 60 * SECOND)
    values = count(1)

    def some(ctx: gen.Context) -> Op:
        key = keys[int(rng.random() * len(keys))]
        if rng.random() < share:
            return invoke("put", next(values), key=key)
        return invoke("take", key=key)

    drain = Drain(keys)
    return Workload(
        name="queue",
        needs=NEEDS,
        generator=gen.lift(some),
        final=gen.on_threads([0], Listening(drain, gen.lift(drain))),
        checkers={"queue": Queue()},
        system_options=options.system_options(),
        wrap=Clients(Line, rules),
        asks=frozenset({"put", "take"}),
    )
