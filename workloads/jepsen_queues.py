"""Jepsen's workloads `total-queue` and `unordered-queue`.

On a system without queues, each queue is emulated as a list that logs its puts and takes.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence
from functools import cached_property
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.checker.properties.queues import TotalQueueChecker, UnorderedQueueChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.generator.script import EventTap, Script, ScriptRunner
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.service_check import (
    MAX_BACKLOG,
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import Deferred, RenewableKeys
from weaklink.workloads.queue_drain import QueueLedger, empty_at_checkpoint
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


class _QueueRequests:
    """Makes the requests of a workload that enqueues and dequeues at random."""

    def __init__(self, options: QueueOptions, rng: Random) -> None:
        self.keys = numbered_keys(options.keys)
        self._put_ratio = options.put_ratio
        self._rng = rng
        self._values = count(1)

    def draw(self, ctx: gen.Context) -> Op:
        """Return an enqueue or a dequeue, on a random queue."""
        key = self.keys[int(self._rng.random() * len(self.keys))]
        if self._rng.random() < self._put_ratio:
            return self.make_enqueue(key)
        return invoke("dequeue", key=key)

    def make_enqueue(self, key: int) -> Op:
        """Return an enqueue of a new value."""
        return invoke("enqueue", next(self._values), key=key)

    def check_service(self, key: int, ledger: QueueLedger | None = None) -> ServiceSteps:
        """Enqueue a value, and dequeue until it comes. Leave another for a `ledger`'s drain."""
        enqueue = yield ServiceStep(lambda: self.make_enqueue(key))
        if ledger:
            ledger.record(enqueue.invoke)  # The check passes on only its completions.
        seen: list[Any] = [None]  # A value may come twice, but the queue must then move on.
        while len(seen) <= MAX_BACKLOG and enqueue.invoke.value not in seen:
            dequeue = yield ServiceStep(invoke("dequeue", key=key), lambda value: value not in seen)
            seen.append(dequeue.result)
        if ledger:  # Draining an empty queue would not show whether the drain works.
            ledger.record_check(enqueue, dequeue)
            last = yield ServiceStep(lambda: self.make_enqueue(key))
            ledger.record(last.invoke)


def _build_workload(name: str, checker: Checker, requests: _QueueRequests) -> Workload:
    return Workload(
        name=name,
        required_operations=frozenset({"txn"}),
        generator=gen.to_generator(requests.draw),
        supports_pinned_clients=True,
        final_generator=None,
        checkers={name: checker},
        judges_checkpoints=True,
        wrap_client=LogBackedQueueClient,
        workload_operations=frozenset({"enqueue", "dequeue"}),
        native_operations=frozenset({"enqueue", "dequeue", "drain"}),
        keys=len(requests.keys),
        service_sequence=ServiceSequence(requests.check_service, lambda: requests.keys),
    )


def build_unordered_queue_workload(
    options: QueueOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the `unordered-queue` workload, which does not look for lost values."""
    return _build_workload("unordered-queue", UnorderedQueueChecker(), _QueueRequests(options, rng))


def build_total_queue_workload(
    options: QueueOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
    short_wait: Nanos | None = None,
) -> Workload:
    """Build the `total-queue` workload, which reads all remaining values at the end.

    A checkpoint uses dequeues, because one `drain` of unknown outcome would excuse every loss.
    """
    requests = _QueueRequests(options, rng)
    ledger = QueueLedger(RenewableKeys(options.keys), recovery_time, short_wait)

    def make_checkpoint() -> gen.Generator:
        runner = ScriptRunner()

        def run() -> Script[None]:
            yield from empty_at_checkpoint(ledger, requests.keys, len(nodes), runner)

        return EventTap(runner.run(run()), ledger.record)

    def make_drain() -> gen.Generator:
        drain = retry_final_reads([invoke("drain", key=key) for key in requests.keys])
        if ledger.has_empty_followers:
            drain = gen.on_threads(range(len(nodes)), gen.each_thread(drain))
        if ledger.has_loss:
            return drain
        return gen.concat(gen.until(ledger.rested_at), drain)  # The last values may show late.

    workload = _build_workload("total-queue", TotalQueueChecker(), requests)
    return replace(
        workload,
        generator=EventTap(workload.generator, ledger.record),
        final_generator=Deferred(make_drain),
        checkpoint_reads=make_checkpoint,
        service_sequence=ServiceSequence(
            lambda key: requests.check_service(key, ledger),
            lambda: requests.keys,
            on_completion=ledger.record,
            on_empty_followers=ledger.record_empty_followers,
        ),
    )
