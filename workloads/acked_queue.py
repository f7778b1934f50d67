"""The `acked-queue` workload, whose consumers acknowledge, reject or abandon what they receive.

A client holds at most one message, and its next operation disposes of it. The semantics are in
`checker/properties/acked_queue.py`.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import count
from random import Random

from msgspec import UNSET, UnsetType

from weaklink.checker.properties.acked_queue import AckedQueueChecker, is_empty_receive
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, PositiveDuration, Probability
from weaklink.harness.clients.composite_ops import CrashClient, RecipeCoroutine, SubOp
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.history.values import value_key
from weaklink.harness.interfaces.service_check import (
    MAX_BACKLOG,
    SERVICE_TIMEOUT,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import mark_incomplete
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    NEMESIS_BIT,
    OpAdapter,
    complete_ok,
    propagate_failure,
)

DEFAULT_WATCH_TIME = 40 * SECOND  # Many queues redeliver after 30 s, unless they are configured.
POLL_INTERVAL = 250 * MS


class AckedQueueOptions(WorkloadOptions):
    """Enqueue unique values, and check that each is delivered until a consumer acknowledges it.

    Attributes:
        keys: The number of queues.
        put_ratio: How often a client that holds no message enqueues, instead of receiving.
        reject_ratio: The fraction of received messages that are rejected. With 0, the system
            needs no `reject`.
        abandon_ratio: The fraction of the other received messages whose client disconnects
            instead of acknowledging them.
        redelivery_time: The longest time that a healthy queue takes to deliver an abandoned
            message again. Without it, a missing message makes the run unknown instead of invalid.
        confirmed_acks: The server confirms each `ack`, and must not deliver that message again.
    """

    keys: Count = 1
    put_ratio: Probability = 0.45
    reject_ratio: Probability = 0.15
    abandon_ratio: Probability = 0.05
    redelivery_time: PositiveDuration | UnsetType = UNSET
    confirmed_acks: bool = False


class ConsumerClient(OpAdapter):
    """A client that crashes to `abandon` a message, so that the driver closes its connection."""

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Perform an `abandon`, or pass any other operation to the system's client."""
        if op.f == "abandon":
            yield CrashClient()
        response: Op = yield SubOp(op.f, op.value, key=op.key)
        if response.type != OK:
            return propagate_failure(op, response)
        return complete_ok(op, response.value if op.f == "receive" else op.value, response)


class QueueTraffic:
    """Generates the operations of producers and consumers, and follows their outcomes.

    The completion of an operation that is pending at the time limit may never be reported here.
    Until then, an enqueue counts as successful, and a client that receives as holding a message.

    Attributes:
        keys: The queues.
        unacknowledged: The values that the queues must still deliver.
        left_at: When each client that may have held a message vanished.
        second_opinions: The client threads that must also find a queue empty during a drain.
    """

    def __init__(self, options: AckedQueueOptions, rng: Random) -> None:
        self.keys = numbered_keys(options.keys)
        self.unacknowledged: set[Hashable] = set()
        self.left_at: list[Nanos] = []
        self.second_opinions = range(0)
        self._options = options
        self._rng = rng
        self._values = count(1)
        self._holders: dict[ProcessId, Op] = {}  # The last event of each client with a message.

    def next_op(self, ctx: gen.Context) -> Op:
        """Return the next operation of a free client."""
        options = self._options
        rng = self._rng
        free = _list_free_processes(ctx)
        process = free[ctx.pick_index(len(free))]
        held = self._holders.get(process)
        if held is None:
            key = rng.choice(self.keys)
            if rng.random() < options.put_ratio:
                return invoke("enqueue", next(self._values), process=process, key=key)
            return invoke("receive", process=process, key=key)
        if held.type == FAIL:
            f = "abandon"
        elif rng.random() < options.reject_ratio:
            f = "reject"
        else:
            f = "abandon" if rng.random() < options.abandon_ratio else "ack"
        return invoke(f, held.value, process=process, key=held.key)

    def next_abandon(self, ctx: gen.Context) -> Op | None:
        """Return an `abandon` for a free client that may hold a message, if there is one."""
        for process in _list_free_processes(ctx):
            if held := self._holders.pop(process, None):
                return invoke("abandon", held.value, process=process, key=held.key)
        return None

    def on_event(self, event: Op) -> None:
        """Track which clients hold a message, and which values no client has acknowledged."""
        if not event.is_client:
            return
        if event.f == "enqueue" and event.type in (INVOKE, OK):
            self.unacknowledged.add(event.value)
        elif event.f == "enqueue" or (event.f == "ack" and event.type in (OK, INFO)):
            self.unacknowledged.discard(value_key(event.value))

        if event.type == INFO and event.f in ("receive", "reject", "abandon"):
            self.left_at.append(event.time)
        if event.f == "receive":
            is_holding = event.type == INVOKE or (event.type == OK and event.value is not None)
        else:
            is_holding = event.f in ("ack", "reject") and event.type in (INVOKE, FAIL)
        if is_holding:
            self._holders[event.process] = event
        else:
            self._holders.pop(event.process, None)

    def check_service(self, key: int) -> ServiceSteps:
        """Enqueue a value, reject one message, and acknowledge messages up to that value."""
        enqueue = yield ServiceStep(lambda: invoke("enqueue", next(self._values), key=key))
        must_reject = self._options.reject_ratio > 0
        for _ in range(MAX_BACKLOG):
            delivery = yield ServiceStep(
                invoke("receive", key=key), lambda value: value is not None
            )
            is_own = delivery.result == enqueue.invoke.value
            f = "reject" if must_reject else "ack"
            must_reject = False
            yield ServiceStep(
                invoke(f, delivery.result, key=key),
                client=delivery.invoke.process,
                cleanup=invoke("abandon", delivery.result, key=key),
            )
            if is_own and f == "ack":
                return


def _list_free_processes(ctx: gen.Context) -> list[ProcessId]:
    return [ctx.processes[bit] for bit in bit_indices(ctx.free & ~NEMESIS_BIT)]


class QueueDrain:
    """Receives and acknowledges the remaining messages, one request at a time.

    The drain ends when the queues are empty. If values are missing, they must have stayed empty for
    the redelivery time. The final drain also waits if the server may have forgotten a confirmed
    `ack`. A checkpoint does not wait for values that vanished clients may have held.
    """

    def __init__(
        self, traffic: QueueTraffic, options: AckedQueueOptions, *, is_final: bool
    ) -> None:
        self._traffic = traffic
        self._is_final = is_final
        self._watch_time = options.redelivery_time or DEFAULT_WATCH_TIME
        self._always_watches = options.confirmed_acks and options.redelivery_time is not UNSET
        self._runner = ScriptRunner()
        self._thread = 0
        self._acknowledged: set[Hashable] = set()

    def build(self) -> gen.Generator:
        """Return the generator of the drain."""
        return self._runner.run(self._drain())

    def _must_watch(self) -> bool:
        missing_count = len(self._traffic.unacknowledged)
        if self._is_final:
            return missing_count > 0 or self._always_watches
        since = self._runner.now - self._watch_time
        return missing_count > sum(time > since for time in self._traffic.left_at)

    def _drain(self) -> Script[None]:
        runner = self._runner
        yield self._traffic.next_abandon
        # After an outage, one message may come back just before the end of a whole watch.
        patience = SERVICE_TIMEOUT + 2 * self._watch_time
        deadline = runner.now + patience
        empty_since: Nanos | None = None
        while runner.now < deadline:
            started = runner.now
            acknowledged_count = len(self._acknowledged)
            is_empty = True
            for key in self._traffic.keys:
                is_empty &= yield from self._consume(key)
            if len(self._acknowledged) > acknowledged_count:
                deadline = runner.now + patience
                empty_since = None
                continue
            if not is_empty:
                empty_since = None
            elif not self._must_watch():
                return
            elif empty_since is None:
                empty_since = runner.now
            elif started >= empty_since + self._watch_time:
                if not self._is_final:
                    self._traffic.unacknowledged.clear()  # No later drain needs to wait for them.
                    yield mark_incomplete()
                return
            yield gen.sleep(POLL_INTERVAL if is_empty else POLL_INTERVAL // 10)

    def _consume(self, key: int) -> Script[bool]:
        """Receive and acknowledge one message. Return whether the queue was empty."""
        call = yield from self._receive(key)
        if is_empty_receive(call.last_op):
            return True
        if call.is_ok:
            value = call.result
            call = yield from self._send(invoke("ack", value, key=key))
            if call.is_ok:
                self._acknowledged.add(value_key(value))
            elif call.is_failed:
                yield from self._send(invoke("abandon", value, key=key))
        if not call.is_ok:  # The client's node may be down, or refuse these requests.
            self._thread = (self._thread + 1) % (len(self._runner.context.processes) - 1)
        return False

    def _receive(self, key: int) -> Script[Call]:
        """Ask for a message, and ask the next node too if a follower may have withheld it."""
        call = yield from self._send(invoke("receive", key=key))
        asked = self._thread
        client_count = len(self._runner.context.processes) - 1
        for thread in self._traffic.second_opinions[:client_count]:
            if thread != asked and is_empty_receive(call.last_op):
                self._thread = thread
                call = yield from self._send(invoke("receive", key=key))
        return call

    def _send(self, request: Op) -> Script[Call]:
        call = yield from self._runner.call(self._thread, request)
        self._traffic.on_event(call.last_op)
        return call


def build_acked_queue_workload(
    options: AckedQueueOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the `acked-queue` workload."""
    traffic = QueueTraffic(options, rng)
    operations = {"enqueue", "receive", "ack"}
    if options.reject_ratio:
        operations.add("reject")
    checker = AckedQueueChecker(
        options.redelivery_time or None, confirmed_acks=options.confirmed_acks
    )

    def make_checkpoint() -> gen.Generator:
        return QueueDrain(traffic, options, is_final=False).build()

    def ask_each_node() -> None:
        traffic.second_opinions = range(len(nodes))

    return Workload(
        name="acked-queue",
        required_operations=frozenset(operations),
        generator=FeedbackGenerator(traffic, gen.to_generator(traffic.next_op)),
        final_generator=QueueDrain(traffic, options, is_final=True).build(),
        # Without a redelivery time, no wait can show a loss.
        checkpoint_reads=make_checkpoint if options.redelivery_time else None,
        judges_checkpoints=True,
        checkers={"acked-queue": checker},
        wrap_client=ConsumerClient,
        workload_operations=frozenset({"enqueue", "receive", "ack"}),
        keys=options.keys,
        service_sequence=ServiceSequence(
            traffic.check_service,
            lambda: traffic.keys,
            wind_down=gen.concat(traffic.next_abandon, gen.synchronize(None)),
            on_completion=traffic.on_event,
            on_empty_followers=ask_each_node,
        ),
    )
