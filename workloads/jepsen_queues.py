"""Jepsen's workloads `total-queue` and `unordered-queue`.

On a system without queues, each queue is emulated as a list that logs its puts and takes.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from functools import cached_property
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.interface import Checker
from weaklink.checker.properties.queues import TotalQueueChecker, UnorderedQueueChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.service_check import (
    MAX_BACKLOG,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import Deferred
from weaklink.workloads.register import retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    complete_ok,
    propagate_failure,
)

PUT = "put"
TAKE = "take"
ACK = "got"


class LoggedQueue:
    """The state of a queue after a log of puts, takes and acknowledgments.

    Attributes:
        queued: The values that are still queued.
        unacked: The values that were taken but not acknowledged, by the ID of the take.

    >>> queue = LoggedQueue()
    >>> queue.replay([["put", 5], ["take", "a"], ["take", "b"], ["put", 6], ["put", 7]])
    >>> queue.queued, queue.unacked
    (deque([6, 7]), {'a': 5})
    >>> queue.replay([["put", 5], ["take", "a"], ["got", "a"]])
    >>> queue.queued, queue.unacked
    (deque([]), {})
    """

    def __init__(self) -> None:
        self.queued: deque[Any] = deque()
        self.unacked: dict[str, Any] = {}
        self._replayed: list[Sequence[Any]] = []

    def replay(self, log: Sequence[Sequence[Any]]) -> None:
        """Take the state at the end of `log`. If it extends the last one, apply only the rest."""
        if log[: len(self._replayed)] != self._replayed:
            self.queued.clear()
            self.unacked.clear()
            self._replayed.clear()
        for entry in log[len(self._replayed) :]:
            action, value = entry
            if action == PUT:
                self.queued.append(value)
            elif action == ACK:
                self.unacked.pop(value, None)
            elif self.queued:
                self.unacked[value] = self.queued.popleft()
            self._replayed.append(entry)


class LogBackedQueueClient(OpAdapter):
    """A client that emulates a queue on an append-only list.

    To dequeue, it appends a take entry with a unique ID, and replays the log to find the value that
    was then at the head of the queue. A second entry acknowledges the value. If a response is lost,
    the take stays unacknowledged, and the final drain returns its value.
    """

    _take_count = 0

    @cached_property
    def _queues(self) -> defaultdict[Any, LoggedQueue]:
        """Each queue as this client last read it, by key."""
        return defaultdict(LoggedQueue)

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run an `enqueue`, `dequeue` or `drain` operation."""
        if op.f == "dequeue":
            return (yield from self._dequeue(op))
        is_enqueue = op.f == "enqueue"
        micro_op = ["append", op.key, [PUT, op.value]] if is_enqueue else ["r", op.key, None]
        response: Op = yield SubOp("txn", [micro_op])
        if response.type != OK:
            return propagate_failure(op, response)
        if is_enqueue:
            return complete_ok(op, op.value, response)
        queue = self._queues[op.key]
        queue.replay(response.value[0][2] or [])
        return complete_ok(op, [*queue.unacked.values(), *queue.queued], response)

    def _dequeue(self, op: Op) -> RecipeCoroutine:
        """Dequeue one value. Complete with None if the queue was empty."""
        self._take_count += 1
        take_id = f"{self.client_id}-{self._take_count}"
        response: Op = yield SubOp(
            "txn", [["append", op.key, [TAKE, take_id]], ["r", op.key, None]]
        )
        if response.type != OK:
            return propagate_failure(op, response)
        queue = self._queues[op.key]
        queue.replay(response.value[1][2])
        value = queue.unacked.get(take_id)
        if take_id in queue.unacked:
            yield SubOp("txn", [["append", op.key, [ACK, take_id]]])
        return complete_ok(op, value, response)


class QueueOptions(WorkloadOptions):
    """Enqueue and dequeue unique values.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that enqueue.
    """

    keys: Count = 4
    put_ratio: Probability = 0.5


def _make_queue_factory(
    name: str, checker: Checker, *, drain_at_end: bool
) -> Callable[..., Workload]:
    """Return a factory for the queue workload `name`.

    With `drain_at_end`, the workload reads all remaining values at the end of the run.
    """

    def build_workload(options: QueueOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
        keys = numbered_keys(options.keys)
        put_ratio = options.put_ratio
        values = count(1)

        def next_op(ctx: gen.Context) -> Op:
            key = keys[int(rng.random() * len(keys))]
            if rng.random() < put_ratio:
                return invoke("enqueue", next(values), key=key)
            return invoke("dequeue", key=key)

        def check_service(key: int) -> ServiceSteps:
            enqueue = yield ServiceStep(lambda: invoke("enqueue", next(values), key=key))
            seen: list[Any] = [None]  # A value may come twice, but the queue must then move on.
            while len(seen) <= MAX_BACKLOG and enqueue.invoke.value not in seen:
                dequeue = yield ServiceStep(
                    invoke("dequeue", key=key), lambda value: value not in seen
                )
                seen.append(dequeue.result)
            if drain_at_end:  # Draining an empty queue would not show whether the drain works.
                yield ServiceStep(lambda: invoke("enqueue", next(values), key=key))

        has_empty_followers = False

        def record_empty_followers() -> None:
            nonlocal has_empty_followers
            has_empty_followers = True

        def make_drain() -> gen.Generator:
            drain = retry_final_reads([invoke("drain", key=key) for key in keys])
            if has_empty_followers:
                return gen.on_threads(range(len(nodes)), gen.each_thread(drain))
            return drain

        return Workload(
            name=name,
            required_operations=frozenset({"txn"}),
            generator=gen.to_generator(next_op),
            supports_pinned_clients=True,
            final_generator=Deferred(make_drain) if drain_at_end else None,
            checkers={name: checker},
            judges_checkpoints=not drain_at_end,
            wrap_client=LogBackedQueueClient,
            workload_operations=frozenset({"enqueue", "dequeue"}),
            native_operations=frozenset({"enqueue", "dequeue", "drain"}),
            keys=len(keys),
            service_sequence=ServiceSequence(
                check_service, lambda: keys, on_empty_followers=record_empty_followers
            ),
        )

    return build_workload


build_total_queue_workload = _make_queue_factory(
    "total-queue", TotalQueueChecker(), drain_at_end=True
)
build_unordered_queue_workload = _make_queue_factory(
    "unordered-queue", UnorderedQueueChecker(), drain_at_end=False
)
