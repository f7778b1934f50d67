"""Track what the queues of a workload should hold, and empty them to find out."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import is_empty_answer
from weaklink.harness.generator.base import thread_mask
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.history.values import value_key
from weaklink.harness.interfaces.service_check import MIN_RECOVERY_TIME
from weaklink.workloads.checkpoint import MIN_PAUSE, RenewableKeys, mark_incomplete
from weaklink.workloads.register import FINAL_READ_RETRY_DELAY, retry_final_reads

CONSUMERS_PER_NODE = 3


class QueueLedger:
    """What the clients know about the contents of the queues. No verdict depends on its figures.

    Attributes:
        awaited: For each queue, the undelivered values whose enqueue succeeded or is pending.
        unknown_dequeues: For each queue, the number of dequeues with an unknown outcome.
        deliveries: How often each value was delivered.
        last_consumer: The process that got the latest value.
        patience: For how long the drain asks an empty queue for values that it must still have.
        has_loss: Whether that patience has run out. The run has then failed, and waits no more.
        has_empty_followers: Whether only some of the nodes deliver values.
        rested_at: When the plan's `recovery_time` has passed since the last service check. The
            patience does not begin earlier.
    """

    def __init__(self, keys: RenewableKeys, recovery_time: Nanos, short_wait: Nanos | None) -> None:
        """Start with empty queues. A `short_wait` replaces all waits for a missing value."""
        min_patience = short_wait or MIN_RECOVERY_TIME
        self.keys = keys
        self.awaited = defaultdict[Any, set[Hashable]](set)
        self.unknown_dequeues: Counter[Any] = Counter()
        self.deliveries: Counter[Hashable] = Counter()
        self.last_consumer: ProcessId = 0
        self.patience = min_patience
        self.has_loss = False
        self.has_empty_followers = False
        self.rested_at: Nanos = 0
        self._recovery_time = 0 if short_wait else recovery_time
        self._min_patience = min_patience
        self._written_off: Counter[Any] = Counter()

    def record(self, event: Op) -> None:
        """Process an event of the history."""
        if not event.is_client:
            return
        value = value_key(event.value)
        awaited = self.awaited[event.key]
        if event.f == "enqueue":
            if event.type == INVOKE:
                awaited.add(value)
            elif event.type != OK:
                awaited.discard(value)
        elif event.type == INFO:
            self.unknown_dequeues[event.key] += 1
        elif event.type == OK and value is not None:
            self.deliveries[value] += 1
            self.last_consumer = event.process
            awaited.discard(value)

    def record_check(self, enqueue: Call, dequeue: Call) -> None:
        """Allow for a queue that took as long to offer a value as it did in the service check."""
        delay = dequeue.invoke.time - enqueue.end_time
        self.patience = max(self.patience, self._min_patience + 2 * delay)
        self.rested_at = dequeue.end_time + self._recovery_time

    def record_empty_followers(self) -> None:
        """Note that one node's answer does not show that a queue is empty."""
        self.has_empty_followers = True

    def count_spare_excuses(self, key: Any) -> int:
        """Return how many more missing values the unknown dequeues of a queue could explain."""
        return self.unknown_dequeues[key] + self._written_off[key] - len(self.awaited[key])

    def expects_more(self, key: Any) -> bool:
        """Return whether more values are missing than unknown outcomes can explain."""
        return self.count_spare_excuses(key) < 0

    def write_off(self, key: Any) -> None:
        """Let no later drain wait for the values that a queue is missing now."""
        self._written_off[key] += max(0, -self.count_spare_excuses(key))


def drain_queues(
    ledger: QueueLedger, keys: Sequence[Any], node_count: int, runner: ScriptRunner
) -> Script[None]:
    """Let several clients take each queue's backlog, and then one that was served the rest."""
    consumers = range(CONSUMERS_PER_NODE * node_count)
    for key in keys:
        yield gen.on_threads(consumers, gen.each_thread(TakeBacklog(ledger, key)))
    thread = runner.context.thread_bit(ledger.last_consumer) - 1
    yield OnServedClient(
        DrainQueuesGenerator(ledger, tuple(keys)), thread, ledger.has_empty_followers
    )


def empty_at_checkpoint(
    ledger: QueueLedger, keys: Sequence[Any], node_count: int, runner: ScriptRunner
) -> Script[bool]:
    """Drain the queues after an episode, and return whether no value was missing."""
    yield from drain_queues(ledger, keys, node_count, runner)
    if not any(map(ledger.expects_more, keys)):
        return True
    for key in keys:
        ledger.write_off(key)
    yield mark_incomplete()
    return False


class TakeBacklog(Struct, frozen=True):
    """A generator that dequeues until a request fails, or brings no new value."""

    ledger: QueueLedger
    key: Any

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit another dequeue, unless the backlog is gone."""
        if not self.ledger.awaited[self.key]:
            return None
        return gen.fill_in_op(invoke("dequeue", key=self.key), ctx) or gen.PENDING, self

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """End with a completion that is not the first delivery of a value."""
        if not event.is_client or event.type == INVOKE:
            return self
        is_new = event.type == OK and self.ledger.deliveries[value_key(event.value)] == 1
        return self if is_new else gen.NOTHING


class DrainQueuesGenerator(Struct, frozen=True):
    """A generator that dequeues from each queue in turn until it is empty.

    A queue may withhold values for a while, so it is asked again if the ledger expects more.

    Attributes:
        keys: The queues that remain. The first is being drained.
        pending: The generator that retries the current dequeue.
        repeats_left: How many more duplicate values to accept before giving up on this queue.
        seen_values: The values dequeued from this queue so far, as strings.
        empty_since: When the queue was first found empty after its latest value.
    """

    ledger: QueueLedger
    keys: tuple[Any, ...]
    pending: gen.Generator | None = None
    repeats_left: int = 100
    seen_values: frozenset[str] = frozenset()
    empty_since: Nanos | None = None

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next dequeue, retrying it until it gets a response."""
        if not self.keys:
            return None
        step = (self.pending or self._dequeue()).op(ctx)
        if step is None:  # All attempts failed.
            return self._skip_queue().op(ctx)
        return step[0], replace(self, pending=step[1])

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Move on to the next queue once the current one is empty."""
        if self.pending is None or not event.is_client:
            return self
        if event.type == OK and event.value is not None:
            value = str(event.value)
            repeats_left = self.repeats_left
            if value in self.seen_values:
                repeats_left -= 1
            if not repeats_left:
                return self._skip_queue()
            seen_values = self.seen_values | {value}
            return DrainQueuesGenerator(self.ledger, self.keys, None, repeats_left, seen_values)
        if event.type == OK or (event.type == FAIL and event.code == "empty"):
            return self._handle_empty_queue(ctx.time)
        return replace(self, pending=self.pending.update(ctx, event))

    def _handle_empty_queue(self, now: Nanos) -> gen.Generator:
        empty_since = now if self.empty_since is None else self.empty_since
        ledger = self.ledger
        if not ledger.expects_more(self.keys[0]):
            return self._skip_queue()
        if ledger.has_loss or now > max(empty_since, ledger.rested_at) + ledger.patience:
            ledger.has_loss = True
            return self._skip_queue()
        pause = min(max(MIN_PAUSE, now - empty_since), FINAL_READ_RETRY_DELAY)
        again = gen.concat(gen.sleep(pause), self._dequeue())
        return replace(self, pending=again, empty_since=empty_since)

    def _dequeue(self) -> gen.Generator:
        return retry_final_reads([invoke("dequeue", key=self.keys[0])])

    def _skip_queue(self) -> DrainQueuesGenerator:
        return DrainQueuesGenerator(self.ledger, self.keys[1:])


class OnServedClient(Struct, frozen=True):
    """Runs a generator on one client thread, and moves to the next whenever a request fails.

    The first client's node may be a follower that refuses these requests. With `doubts_empty`, it
    may do so by calling the queue empty.
    """

    inner: gen.Generator
    thread: int = 0
    doubts_empty: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the wrapped generator's next op on the current thread."""
        step = self.inner.op(ctx.restrict(thread_mask([self.thread])))
        return None if step is None else (step[0], replace(self, inner=step[1]))

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Pass on a history event, and change the thread if it is a failed request."""
        thread = self.thread
        has_failed = self.doubts_empty if is_empty_answer(event) else event.type in (FAIL, INFO)
        if event.is_client and has_failed:
            thread = (thread + 1) % (len(ctx.processes) - 1)
        return OnServedClient(self.inner.update(ctx, event), thread, self.doubts_empty)
