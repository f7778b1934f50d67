"""The `queue` workload.

A dequeue with an unknown outcome may have removed any one value, so it excuses one that the queue
has lost. The workload therefore sends few dequeues to a node that does not answer, and keeps more
values in the queue than such dequeues can explain.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from weaklink.checker.properties.queues import QueueChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, INVOKE, Op, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.jepsen_queues import QueueOptions, build_total_queue_workload
from weaklink.workloads.queue_drain import QueueLedger, drain_queues

MIN_BACKLOG = 100  # In all queues together.
FILLING_PUT_RATIO = 0.7
EMPTYING_PUT_RATIO = 0.4
MAX_PENDING_DEQUEUES = 3  # For each node. A fault leaves their outcomes unknown.


class QueueOpGenerator:
    """A generator of enqueues and dequeues, which maintains a backlog unless `put_ratio` is set."""

    wants_events = True

    def __init__(
        self, ledger: QueueLedger, put_ratio: float | UnsetType, node_count: int, rng: Random
    ) -> None:
        self._ledger = ledger
        self._put_ratio = put_ratio
        self._node_count = node_count
        self._rng = rng
        self._values = count(1)
        self._dequeuers = 0  # The bit mask of the threads whose latest request is a dequeue.
        self._silent_nodes: set[int] = set()  # Those whose latest request had an unknown outcome.
        self._last_checked: dict[Any, Any] = {}  # What the service check last got from each queue.

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit an operation on a random queue."""
        keys = self._ledger.keys
        if not ctx.free:
            return gen.PENDING, self
        key = keys[int(self._rng.random() * len(keys))]
        dequeue = gen.fill_in_op(invoke("dequeue", key=key), ctx)
        assert dequeue is not None
        if self._rng.random() >= self._choose_put_ratio(dequeue, ctx):
            return dequeue, self
        return replace(dequeue, f="enqueue", value=next(self._values)), self

    def _choose_put_ratio(self, dequeue: Op, ctx: gen.Context) -> float:
        """Return the probability with which an enqueue takes the place of `dequeue`."""
        if self._put_ratio is not UNSET:
            return self._put_ratio
        pending = bit_indices(self._dequeuers & ctx.all & ~ctx.free)
        excuses = self._ledger.unknown_dequeues[dequeue.key] + len(pending)
        backlog = len(self._ledger.awaited[dequeue.key]) - excuses
        target = max(1, MIN_BACKLOG // len(self._ledger.keys)) + 2 * excuses

        node = self._find_node(ctx.thread_bit(dequeue.process))
        pending_here = sum(self._find_node(bit) == node for bit in pending)
        is_risky = node in self._silent_nodes or pending_here >= MAX_PENDING_DEQUEUES
        # A system that is merely slow must not get a backlog that takes too long to drain.
        if is_risky and backlog < 3 * target:
            return 1.0
        return FILLING_PUT_RATIO if backlog < target else EMPTYING_PUT_RATIO

    def _find_node(self, thread_bit: int) -> int:
        return (thread_bit - 1) % self._node_count

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Record a client's request or its outcome."""
        if not event.is_client:
            return self
        self._ledger.record(event)
        bit = ctx.thread_bit(event.process)
        self._dequeuers &= ~(1 << bit)
        if event.type == INVOKE:
            if event.f == "dequeue":
                self._dequeuers |= 1 << bit
        elif event.type == INFO:
            self._silent_nodes.add(self._find_node(bit))
        else:
            self._silent_nodes.discard(self._find_node(bit))
        return self

    def make_enqueue(self, key: Any) -> Op:
        """Return an enqueue of a new value."""
        return invoke("enqueue", next(self._values), key=key)

    def check_service(self, key: Any) -> ServiceSteps:
        """Enqueue a value and dequeue one, which leaves the backlog as long as it was."""
        enqueue = yield ServiceStep(lambda: self.make_enqueue(key))
        self._ledger.record(enqueue.invoke)  # The check passes on only its completions.
        # A value may come twice, but the queue must then move on.
        stale = (None, self._last_checked.get(key))
        dequeue = yield ServiceStep(invoke("dequeue", key=key), lambda value: value not in stale)
        self._last_checked[key] = dequeue.result
        self._ledger.record_delay(dequeue.invoke.time - enqueue.end_time)


class DrainedQueueOptions(WorkloadOptions):
    """Enqueue and dequeue unique values, and check that each is delivered exactly once.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that enqueue. By default it varies, so that the queue
            holds more values than dequeues with an unknown outcome can have removed.
        duplicates: Allow a value to be dequeued twice, as at-least-once queues do. The default is
            false, except on `rabbitmq`.
    """

    keys: Count = 1
    put_ratio: Probability | UnsetType = UNSET
    duplicates: bool | UnsetType = UNSET


def build_queue_workload(
    options: DrainedQueueOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the `queue` workload. Unlike `total-queue`, it drains the queues with `dequeue`."""
    ledger = QueueLedger(numbered_keys(options.keys))
    source = QueueOpGenerator(ledger, options.put_ratio, len(nodes), rng)
    return replace(
        build_total_queue_workload(QueueOptions(keys=options.keys), nodes=nodes, rng=rng),
        name="queue",
        generator=source,
        final_generator=drain_queues(ledger, source.make_enqueue, len(nodes)),
        checkers={"queue": QueueChecker(duplicates=options.duplicates is True)},
        native_operations=frozenset({"enqueue", "dequeue"}),
        service_sequence=ServiceSequence(
            source.check_service, lambda: ledger.keys, on_completion=ledger.record
        ),
    )
