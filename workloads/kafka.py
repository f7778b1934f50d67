"""Jepsen's Kafka workload: clients send messages to logs, and poll the logs assigned to them.

A client receives `send`, `poll` and `assign`, as docs/workloads.md defines them. On a
system that has list transactions instead, each log is a list, and an offset is an index.
"""

from __future__ import annotations

from collections.abc import Generator, Hashable, Iterator, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.properties.kafka import TXN_OPS, KafkaChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.clients.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.generator.base import fill_in_op
from weaklink.harness.generator.script import EventTap, Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, INVOKE, OK, Op, invoke, ok
from weaklink.harness.history.values import value_key
from weaklink.harness.interfaces.service_check import (
    MAX_BACKLOG,
    MIN_RECOVERY_TIME,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
)
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.checkpoint import mark_incomplete
from weaklink.workloads.register import (
    FINAL_READ_ANSWER_TIMEOUT,
    FINAL_READ_RETRY_DELAY,
    FeedbackGenerator,
)
from weaklink.workloads.zookeeper_recipes.critical_section import (
    OpAdapter,
    complete_ok,
    propagate_failure,
)

ASSIGN_PROBABILITY = 0.03  # The fraction of operations that reassign a client's logs.


class ListBackedKafkaClient(OpAdapter):
    """A client that sends to logs, and polls those that are assigned to it."""

    def __init__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random, settings: Any = None
    ) -> None:
        super().__init__(inner, client_id, rng, settings)
        self._next_offsets: dict[Any, int] = {}  # The next offset to poll, by log.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Assign logs to this client, or poll and send in one transaction.

        Polls precede sends, so that a poll never returns the transaction's uncommitted messages.
        """
        if op.f == "assign":
            self._next_offsets = {key: self._next_offsets.get(key, 0) for key in op.value}
            return ok(op, op.value)

        sends = [micro_op for micro_op in op.value if micro_op[0] == "send"]
        polled_keys = list(self._next_offsets) if len(sends) < len(op.value) else []
        micro_ops = [["r", key, None] for key in polled_keys]
        for _, key, value in sends:
            micro_ops += [["append", key, value], ["r", key, None]]
        response: Op = yield SubOp("txn", micro_ops)
        if response.type != OK:
            return propagate_failure(op, response)

        reads = [log or [] for f, _, log in response.value if f == "r"]
        polled = {}
        for key, log in zip(polled_keys, reads, strict=False):
            polled[key] = [
                [offset, log[offset]] for offset in range(self._next_offsets[key], len(log))
            ]
            self._next_offsets[key] = max(self._next_offsets[key], len(log))
        sent = [
            ["send", key, [len(log) - 1, value]]
            for (_, key, value), log in zip(sends, reads[len(polled_keys) :], strict=True)
        ]
        polls = [["poll", polled]] if polled_keys else []
        return complete_ok(op, [*polls, *sent], response)


class KafkaOpGenerator:
    """Generates the `assign`, `poll`, `send` and `txn` operations of the Kafka workload."""

    def __init__(self, keys: Sequence[int], options: KafkaOptions, rng: Random) -> None:
        self._keys = keys
        self._poll_ratio = options.poll_ratio
        self._has_transactions = options.transactions
        self._rng = rng
        self.values = count(1)

    def assign(self, ctx: gen.Context) -> Op:
        """Return an operation that subscribes a consumer to a random subset of the logs."""
        keys = self._rng.sample(self._keys, self._rng.randint(1, len(self._keys)))
        return invoke("assign", sorted(keys))

    def __call__(self, ctx: gen.Context) -> Op:
        """Return a poll, a send, a transaction with both, or occasionally a new assignment."""
        rng = self._rng
        if rng.random() < ASSIGN_PROBABILITY:
            return self.assign(ctx)
        should_poll = rng.random() < self._poll_ratio
        should_send = not should_poll
        if self._has_transactions and rng.random() >= self._poll_ratio:
            should_send = True
        micro_ops: list[Any] = [["poll"]] if should_poll else []
        if should_send:
            micro_ops += [["send", rng.choice(self._keys), next(self.values)]]
        return invoke("txn" if len(micro_ops) > 1 else micro_ops[0][0], micro_ops)


class ExpectedMessages:
    """Tracks the messages that the final read should wait for.

    Attributes:
        values: The messages that were acknowledged or polled, or whose send is still pending.
    """

    def __init__(self) -> None:
        self._sending: dict[Any, set[Hashable]] = {}  # By process.
        self._stored: set[Hashable] = set()

    @property
    def values(self) -> set[Hashable]:
        return self._stored.union(*self._sending.values())

    def on_event(self, event: Op) -> None:
        """Record the messages that an operation sends or has polled."""
        if event.f not in TXN_OPS:
            return
        if event.type == INVOKE:
            sends = (micro_op for micro_op in event.value if micro_op[0] == "send")
            self._sending[event.process] = {value_key(value) for _, _, value in sends}
            return
        sent = self._sending.pop(event.process, set())
        if event.type == OK:
            self._stored |= sent | _find_polled_values(event.value)

    def write_off(self, values: set[Hashable]) -> None:
        """Let no later read wait for some messages."""
        self._stored -= values


class FinalLogReader(Struct, frozen=True):
    """A generator for one thread, which reads all logs from their beginning to their end.

    It rewinds by assigning no logs, and then all. A message may only be late, so the polls continue
    while one is missing, until nothing new has arrived for `patience`.
    """

    keys: list[int]
    expected: ExpectedMessages
    patience: Nanos = FINAL_READ_ANSWER_TIMEOUT
    completed_assigns: int = 0
    polled: frozenset[Hashable] = frozenset()  # Since the last rewind.
    most_polled: int = 0
    due: Nanos = 0
    deadline: Nanos | None = None
    process: Any = None  # The process with the pending operation.
    is_complete: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next `assign` or `poll`, or end."""
        if self.process is not None:
            return gen.PENDING, self
        deadline = self.deadline or ctx.time + self.patience
        if self.is_complete or ctx.time >= deadline:
            return None
        if ctx.time < self.due:
            return gen.Pending(self.due), self
        steps = (invoke("assign", []), invoke("assign", self.keys), invoke("poll", [["poll"]]))
        op = fill_in_op(steps[self.completed_assigns], ctx)
        if op is None:
            return gen.PENDING, self
        return op, replace(self, process=op.process, deadline=deadline)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Advance after the completion of the pending operation."""
        if event.process != self.process or event.type == INVOKE:
            return self
        ready = replace(self, process=None)
        waiting = replace(ready, due=ctx.time + FINAL_READ_RETRY_DELAY)
        if event.type == INFO:  # A new client takes over.
            return replace(waiting, completed_assigns=0, polled=frozenset())
        if event.type != OK:
            return waiting
        if event.f == "assign":
            return replace(ready, completed_assigns=self.completed_assigns + 1)

        values = _find_polled_values(event.value)
        if not values:
            return replace(waiting, is_complete=self.expected.values <= self.polled)
        polled = self.polled | values
        if len(polled) > self.most_polled:
            return replace(ready, polled=polled, most_polled=len(polled), deadline=None)
        return replace(waiting, polled=polled)


class LogCheckpoints:
    """Reads all logs after each episode, for as long as that works.

    Args:
        reader: Reads the logs once.
    """

    def __init__(self, reader: FinalLogReader) -> None:
        self._reader = reader
        self._can_poll = True  # The node of the first client may refuse it, which takes long.

    def make(self) -> gen.Generator:
        """Return the generator of one checkpoint."""
        return ScriptRunner().run(self._run()) if self._can_poll else gen.NOTHING

    def _run(self) -> Script[None]:
        expected = self._reader.expected
        polls: list[set[Hashable]] = []

        def record(event: Op) -> None:
            expected.on_event(event)
            if event.f == "poll" and event.type == OK:
                polls.append(_find_polled_values(event.value))

        yield EventTap(gen.on_threads([0], self._reader), record)
        self._can_poll = bool(polls)
        if polls and not polls[-1] and (missing := expected.values.difference(*polls)):
            expected.write_off(missing)
            yield mark_incomplete()


def _find_polled_values(micro_ops: Any) -> set[Hashable]:
    """Return the messages that an operation polled. The checker reports a malformed result."""
    try:
        polls = [micro_op[1] for micro_op in micro_ops if micro_op[0] == "poll"]
        return {value_key(value) for logs in polls for log in logs.values() for _, value in log}
    except (AttributeError, LookupError, TypeError, ValueError):
        return set()


def send_and_poll(
    key: Any, values: Iterator[int], send_f: str = "send"
) -> Generator[ServiceStep, Call, Call]:
    """Send one of the unique `values` to a log, poll until it arrives, and return that poll."""
    send = yield ServiceStep(lambda: invoke(send_f, [["send", key, next(values)]]))
    client = send.invoke.process
    yield ServiceStep(invoke("assign", [key]), client=client)
    for _ in range(MAX_BACKLOG):
        poll = yield ServiceStep(
            invoke("poll", [["poll"]]),
            lambda result: bool(_find_polled_values(result)),
            client=client,
        )
        if value_key(send.invoke.value[0][2]) in _find_polled_values(poll.result):
            break
    return poll


class KafkaOptions(WorkloadOptions):
    """Send messages to logs, and poll them from the consumers to which the logs are assigned.

    Attributes:
        keys: The number of logs.
        poll_ratio: The probability that an operation polls.
        transactions: Whether some operations poll and send in one transaction.
    """

    keys: Count = 4
    poll_ratio: Probability = 0.5
    transactions: bool = False


def build_kafka_workload(
    options: KafkaOptions,
    *,
    nodes: Sequence[NodeId],
    rng: Random,
    recovery_time: Nanos = MIN_RECOVERY_TIME,
    short_wait: Nanos | None = None,
) -> Workload:
    """Build a Kafka-style workload, in which clients send messages to logs and poll them."""
    keys = numbered_keys(options.keys)
    source = KafkaOpGenerator(keys, options, rng)
    expected = ExpectedMessages()
    operations = frozenset(TXN_OPS if options.transactions else ("send", "poll"))
    per_client = gen.each_process([gen.once(source.assign), gen.to_generator(source)])

    def check_service(key: int) -> ServiceSteps:
        for f in sorted(operations - {"poll"}):
            poll = yield from send_and_poll(key, source.values, f)
            expected.on_event(poll.last_op)

    patience = short_wait or recovery_time + FINAL_READ_ANSWER_TIMEOUT
    return Workload(
        name="kafka",
        required_operations=frozenset({"txn"}),
        generator=FeedbackGenerator(expected, per_client),
        final_generator=gen.on_threads([0], FinalLogReader(keys, expected)),
        checkpoint_reads=LogCheckpoints(FinalLogReader(keys, expected, patience)).make,
        judges_checkpoints=True,
        checkers={"kafka": KafkaChecker(has_final_read=True)},
        wrap_client=ListBackedKafkaClient,
        workload_operations=operations,
        native_operations=operations | {"assign"},
        service_sequence=ServiceSequence(check_service, lambda: keys),
    )
