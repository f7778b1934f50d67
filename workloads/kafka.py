"""Jepsen's Kafka workload, emulated on lists: each log is a list, and an offset is an index."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.workloads.kafka import KafkaChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import RecipeCoroutine, SubOp
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke, ok
from weaklink.workloads.register import FINAL_READ_ATTEMPTS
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

    def __init__(self, keys: Sequence[int], poll_ratio: float, rng: Random) -> None:
        self._keys = keys
        self._poll_ratio = poll_ratio
        self._rng = rng
        self._values = count(1)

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
        # Some polls are part of a transaction that also sends.
        should_send = rng.random() >= self._poll_ratio or not should_poll
        micro_ops: list[Any] = [["poll"]] if should_poll else []
        if should_send:
            micro_ops += [["send", rng.choice(self._keys), next(self._values)]]
        return invoke("txn" if len(micro_ops) > 1 else micro_ops[0][0], micro_ops)


class KafkaOptions(WorkloadOptions):
    """Send messages to logs, and poll them from the consumers to which the logs are assigned.

    Attributes:
        keys: The number of logs.
        poll_ratio: The probability that an operation polls.
    """

    keys: Count = 4
    poll_ratio: Probability = 0.5


def build_kafka_workload(
    options: KafkaOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a Kafka-style workload, in which clients send messages to logs and poll them."""
    keys = numbered_keys(options.keys)
    source = KafkaOpGenerator(keys, options.poll_ratio, rng)
    poll = gen.until_ok(gen.repeat(invoke("poll", [["poll"]]), FINAL_READ_ATTEMPTS))
    return Workload(
        name="kafka",
        required_operations=frozenset({"txn"}),
        generator=gen.each_process([gen.once(source.assign), gen.to_generator(source)]),
        final_generator=gen.on_threads([0], gen.each_process([invoke("assign", keys), poll, poll])),
        checkers={"kafka": KafkaChecker()},
        wrap_client=ListBackedKafkaClient,
        workload_operations=frozenset({"send", "poll", "txn"}),
    )
