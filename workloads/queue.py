"""The `queue` workload.

A dequeue with an unknown outcome may have removed any one value, so it excuses one that the queue
has lost. The workload therefore sends few dequeues to a node that does not answer, and keeps more
values in the queue than such dequeues can explain. After each episode, it empties the queue.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from weaklink.checker.properties.queues import REFILL_F, QueueChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.generator.script import EventTap, Script, ScriptRunner, record_event
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, INVOKE, Op, invoke
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.checkpoint import RenewableKeys, sample_keys
from weaklink.workloads.jepsen_queues import QueueOptions, build_unordered_queue_workload
from weaklink.workloads.queue_drain import QueueLedger, drain_queues, empty_at_checkpoint

MIN_BACKLOG = 100  # In all queues together.
FILLING_PUT_RATIO = 0.7
EMPTYING_PUT_RATIO = 0.4
REFILL_SIZE = 20  # A checkpoint leaves this backlog, because the next fault may follow at once.
MAX_PENDING_DEQUEUES = 3  # For each node. A fault leaves their outcomes unknown.


class QueueOpGenerator:
    """A generator of enqueues and dequeues, which maintains a backlog unless `put_ratio` is set."""

    wants_events = True

    def __init__(
        self, ledger: QueueLedger, options: DrainedQueueOptions, node_count: int, rng: Random
    ) -> None:
        self._ledger = ledger
        self._put_ratio = options.put_ratio
        self._renews_keys = options.renew_keys
        self._node_count = node_count
        self._rng = rng
        self._values = count(1)
        self._dequeuers = 0  # The bit mask of the threads whose latest request is a dequeue.
        self._silent_nodes: set[int] = set()  # Those whose latest request had an unknown outcome.
        self._last_checked: dict[Any, Any] = {}  # What the service check last got from each queue.

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit an operation on a random queue."""
        keys = self._ledger.keys.active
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
        target = max(1, MIN_BACKLOG // len(self._ledger.keys.active)) + 2 * excuses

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
        self._ledger.record_check(enqueue, dequeue)

    def make_checkpoint(self) -> gen.Generator:
        """Return a generator that empties the queues after an episode, and refills them."""
        runner = ScriptRunner()
        return EventTap(runner.run(self._run_checkpoint(runner)), self._ledger.record)

    def _run_checkpoint(self, runner: ScriptRunner) -> Script[None]:
        ledger = self._ledger
        keys = sample_keys(ledger.keys, self._rng)  # Values may return to a queue that was emptied.
        if not (yield from empty_at_checkpoint(ledger, keys, self._node_count, runner)):
            return

        for key in list(ledger.keys.active):
            if self._renews_keys and ledger.unknown_dequeues[key]:
                ledger.keys.renew(key)
        if self._put_ratio is UNSET:
            share = max(1, REFILL_SIZE // len(ledger.keys.active))
            yield record_event(REFILL_F, None)
            yield self._enqueue_many(lambda key: ledger.count_spare_excuses(key) + share)

    def make_final_drain(self) -> gen.Generator:
        """Return the generator that ends a run.

        First, each queue gets more new values than it had unknown dequeues. The service check takes
        values from the backlog, so it cannot tell if a recovered queue discards all new ones.
        """
        ledger = self._ledger
        runner = ScriptRunner()

        def run() -> Script[None]:
            yield self._enqueue_many(lambda key: ledger.unknown_dequeues[key] + 1)
            yield from drain_queues(ledger, ledger.keys.list_all(), self._node_count, runner)

        return EventTap(runner.run(run()), ledger.record)

    def _enqueue_many(self, choose_count: Callable[[Any], int]) -> gen.Generator:
        keys = self._ledger.keys.active
        return gen.sequence([self.make_enqueue(k) for k in keys for _ in range(choose_count(k))])


class DrainedQueueOptions(WorkloadOptions):
    """Enqueue and dequeue unique values, and check that each is delivered exactly once.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that enqueue. By default it varies, so that the queue
            holds more values than dequeues with an unknown outcome can have removed.
        duplicates: Allow a value to be dequeued twice, as at-least-once queues do. The default is
            false, except on `rabbitmq`.
        renew_keys: After an episode, continue with a new queue if a dequeue had an unknown
            outcome. It is true unless you set `keys`, or the system may have only certain queues.
    """

    keys: Count = 1
    put_ratio: Probability | UnsetType = UNSET
    duplicates: bool | UnsetType = UNSET
    renew_keys: bool = False


def build_queue_workload(
    options: DrainedQueueOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
    short_wait: Nanos | None = None,
) -> Workload:
    """Build the `queue` workload. Unlike `total-queue`, it drains the queues with `dequeue`."""
    ledger = QueueLedger(RenewableKeys(options.keys), recovery_time, short_wait)
    source = QueueOpGenerator(ledger, options, len(nodes), rng)
    return replace(
        build_unordered_queue_workload(QueueOptions(keys=options.keys), nodes=nodes, rng=rng),
        name="queue",
        generator=source,
        final_generator=source.make_final_drain(),
        checkpoint_reads=source.make_checkpoint,
        replaces_keys=options.renew_keys,
        checkers={"queue": QueueChecker(duplicates=options.duplicates is True)},
        native_operations=frozenset({"enqueue", "dequeue"}),
        service_sequence=ServiceSequence(
            source.check_service,
            lambda: ledger.keys.active,
            on_completion=ledger.record,
            on_empty_followers=ledger.record_empty_followers,
        ),
    )
