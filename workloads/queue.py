"""Jepsen's queue workloads. Each queue is a list of the system, used as a log of puts and takes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.workloads.queues import TotalQueue, UnorderedQueue
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN
from weaklink.workloads.zookeeper_recipes.critical_section import Translator, done, ended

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


class QueueOptions(WorkloadOptions):
    """Enqueue and dequeue unique values.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that enqueue.
    """

    keys: Count = 4
    put_ratio: Probability = 0.5


def _queue(name: str, checker: Checker, *, drained: bool) -> Callable[..., Workload]:
    """Makes the workload `name`; `drained`: all that is left is read at the end."""

    def workload(options: QueueOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
        keys, puts = numbered_keys(options.keys), options.put_ratio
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


QUEUES: Mapping[str, Callable[..., Workload]] = {
    "total-queue": _queue("total-queue", TotalQueue(), drained=True),
    "unordered-queue": _queue("unordered-queue", UnorderedQueue(), drained=False),
}
