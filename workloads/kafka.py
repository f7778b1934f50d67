"""Jepsen's Kafka workload. Each log is a list of the system, and an offset is an index into it."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.workloads.kafka import Kafka
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke, ok
from weaklink.workloads.register import TRIES
from weaklink.workloads.zookeeper_recipes.critical_section import Translator, done, ended

REASSIGNED = 0.03  # the share of operations of `kafka` that assign other logs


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


class KafkaOptions(WorkloadOptions):
    """Send messages to logs, and poll them from the consumers to which the logs are assigned.

    Attributes:
        keys: The number of logs.
        poll_ratio: The probability that an operation polls.
    """

    keys: Count = 4
    poll_ratio: Probability = 0.5


def kafka(options: KafkaOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of producers and consumers."""
    keys = numbered_keys(options.keys)
    traffic = Traffic(keys, options.poll_ratio, rng)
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
