"""Jepsen's workloads on a log: its queues, and Kafka. A log is a list of the system; an entry's
offset is its place there."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.workloads.kafka import Kafka
from weaklink.checker.workloads.queues import TotalQueue, UnorderedQueue
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke, ok
from weaklink.harness.plan import option_parsers
from weaklink.workloads.register import TRIES, TRY_AGAIN
from weaklink.workloads.zookeeper_recipes.critical_section import Translator, done, ended

REASSIGNED = 0.03  # the share of operations of `kafka` that assign other logs

# Queues: a log of what was put in, of who took something, and of who has got it.

PUT, TAKE, GOT = "put", "take", "got"


class Queue(Translator):
    """A client of queues. To take something it adds an entry with a name of its own to the log, and
    reads there what was first in the queue then. Another entry says that it has got it: what is
    taken without one, since the answer was lost, is among what is left at the end."""

    _takes = 0

    def run(self, op: Op, now: Nanos) -> Running:
        """Put a value in, take one out, or read all that is left."""
        if op.f == "dequeue":
            return (yield from self._dequeue(op))
        is_put = op.f == "enqueue"
        part = ["append", op.key, [PUT, op.value]] if is_put else ["r", op.key, None]
        answer: Op = yield Do("txn", [part])
        if answer.type != OK:
            return ended(op, answer)
        if is_put:
            return done(op, op.value, answer)
        inside, taken = replayed(answer.value[0][2] or ())
        return done(op, [*taken.values(), *inside], answer)

    def _dequeue(self, op: Op) -> Running:
        """Ok with the value, or with null where the queue was empty."""
        self._takes += 1
        take = f"{self.me}-{self._takes}"
        answer: Op = yield Do("txn", [["append", op.key, [TAKE, take]], ["r", op.key, None]])
        if answer.type != OK:
            return ended(op, answer)
        _, taken = replayed(answer.value[1][2])
        if take in taken:
            yield Do("txn", [["append", op.key, [GOT, take]]])
        return done(op, taken.get(take), answer)


def replayed(log: Iterable[Sequence[Any]]) -> tuple[deque[Any], dict[str, Any]]:
    """What is in the queue that has this log; and what was taken and has not arrived, by take.

    >>> replayed([["put", 5], ["take", "a"], ["take", "b"], ["put", 6], ["put", 7], ["take", "c"]])
    (deque([7]), {'a': 5, 'c': 6})
    >>> replayed([["put", 5], ["take", "a"], ["got", "a"]])
    (deque([]), {})
    """
    inside: deque[Any] = deque()
    taken: dict[str, Any] = {}
    for what, value in log:
        if what == PUT:
            inside.append(value)
        elif what == GOT:
            taken.pop(value, None)
        elif inside:
            taken[value] = inside.popleft()
    return inside, taken


def _queue(name: str, checker: Checker, *, drained: bool) -> Callable[..., Workload]:
    """Makes the workload `name`; `drained`: all that is left is read at the end."""

    def workload(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
        option_parsers.known(options, ("keys", "put_share"))
        keys = option_parsers.keys(options, 4)
        puts = option_parsers.share(options, "put_share", 0.5)
        values = count(1)

        def next_op(ctx: gen.Context) -> Op:
            key = keys[int(rng.random() * len(keys))]
            if rng.random() < puts:
                return invoke("enqueue", next(values), key=key)
            return invoke("dequeue", key=key)

        drains = [invoke("drain", key=key) for key in keys]
        return Workload(
            name=name,
            needs=frozenset({"txn"}),
            generator=gen.lift(next_op),
            movable=True,
            final=gen.retry(drains, TRIES, TRY_AGAIN) if drained else None,
            checkers={name: checker},
            wrap=Queue,
            asks=frozenset({"enqueue", "dequeue"}),
            own=frozenset({"enqueue", "dequeue", "drain"}),
            keys=len(keys),
        )

    return workload


# Options of each: `keys` (4 queues), `put_share` (0.5).
QUEUES: Mapping[str, Callable[..., Workload]] = {
    "total-queue": _queue("total-queue", TotalQueue(), drained=True),
    "unordered-queue": _queue("unordered-queue", UnorderedQueue(), drained=False),
}


# Kafka: who polls goes on where it had stopped.


class Consumer(Translator):
    """A client that sends to logs, and polls those that are assigned to it."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Any = None) -> None:
        super().__init__(inner, me, rng, rules)
        self._next: dict[Any, int] = {}  # by log: the offset from which it polls

    def run(self, op: Op, now: Nanos) -> Running:
        """Take over some logs, or send and poll in one transaction. It polls before it sends, so
        that it does not get what is not committed yet."""
        if op.f == "assign":
            self._next = {key: self._next.get(key, 0) for key in op.value}
            return ok(op, op.value)
        sends = [part for part in op.value if part[0] == "send"]
        logs = list(self._next) if len(sends) < len(op.value) else []
        parts = [["r", key, None] for key in logs]
        for _, key, value in sends:
            parts += [["append", key, value], ["r", key, None]]
        answer: Op = yield Do("txn", parts)
        if answer.type != OK:
            return ended(op, answer)
        reads = [log or [] for f, _, log in answer.value if f == "r"]
        polled = {}
        for key, log in zip(logs, reads, strict=False):
            polled[key] = [[offset, log[offset]] for offset in range(self._next[key], len(log))]
            self._next[key] = max(self._next[key], len(log))
        sent = [
            ["send", key, [len(log) - 1, value]]
            for (_, key, value), log in zip(sends, reads[len(logs) :], strict=True)
        ]
        return done(op, [*([["poll", polled]] if logs else []), *sent], answer)


class Traffic:
    """Makes the operations of `kafka`."""

    def __init__(self, keys: Sequence[int], polls: float, rng: Random) -> None:
        self._keys, self._polls, self._rng = keys, polls, rng
        self._values = count(1)

    def assign(self, ctx: gen.Context) -> Op:
        """Give a process some of the logs."""
        some = self._rng.sample(self._keys, self._rng.randint(1, len(self._keys)))
        return invoke("assign", sorted(some))

    def __call__(self, ctx: gen.Context) -> Op:
        """Poll, send, or both; now and then other logs are assigned."""
        rng = self._rng
        if rng.random() < REASSIGNED:
            return self.assign(ctx)
        polls, sends = rng.random() < self._polls, rng.random() >= self._polls
        value: list[Any] = [["poll"]] if polls or not sends else []
        if sends:
            value += [["send", rng.choice(self._keys), next(self._values)]]
        return invoke("txn" if len(value) > 1 else value[0][0], value)


def kafka(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Messages are sent to logs and polled by those to whom the logs are assigned. Options: `keys`
    (4 logs), `poll_share` (0.5). Raises ValueError."""
    option_parsers.known(options, ("keys", "poll_share"))
    keys = option_parsers.keys(options, 4)
    traffic = Traffic(keys, option_parsers.share(options, "poll_share", 0.5), rng)
    poll = gen.until_ok(gen.repeat(invoke("poll", [["poll"]]), TRIES))
    return Workload(
        name="kafka",
        needs=frozenset({"txn"}),
        generator=gen.each_process([gen.once(traffic.assign), gen.lift(traffic)]),
        final=gen.on_threads([0], gen.each_process([invoke("assign", keys), poll, poll])),
        checkers={"kafka": Kafka()},
        wrap=Consumer,
        asks=frozenset({"send", "poll", "txn"}),
    )
