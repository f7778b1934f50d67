"""Jepsen's `sequential` and `causal`: what one client wrote is seen in the order of its writes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.workloads.isolation_anomalies import Causal, Sequential
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload, WorkloadOptions
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail, info, invoke
from weaklink.workloads.zookeeper_recipes.critical_section import Clients, Translator, done, ended

RECENT = 3  # keys that are read while others write there


class Writer(Translator):
    """A client of `sequential`: it writes the parts of a key (`rules`: how many) one after the
    other, and reads them the other way round."""

    def run(self, op: Op, now: Nanos) -> Running:
        """Write or read all parts. Where one cannot be written the others are left out."""
        parts = [f"{op.value}-{place}" for place in range(self.rules)]
        is_write = op.f == "write"
        answers: list[Op] = []
        for part in parts if is_write else reversed(parts):
            answer: Op = yield Do(op.f, part if is_write else None, key=part)
            if answer.type != OK:
                return info(op, answer.error) if is_write else ended(op, answer)
            answers.append(answer)
        if is_write:
            return done(op, op.value, answer)
        if len({answer.session for answer in answers}) > 1:  # ZooKeeper has an order for each
            return fail(op, ["unavailable", "the session ended while it read"])
        return done(op, [op.value, [answer.value for answer in answers]], answer)


class SequentialOptions(WorkloadOptions):
    """Write the parts of a key in order and read them in reverse, to check sequential consistency.

    Attributes:
        parts: The number of parts of each key.
        read_ratio: The fraction of operations that are reads.
    """

    parts: Count = 3
    read_ratio: Probability = 0.6


def sequential(options: SequentialOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload. Its first reads visit every node, since clients may all avoid one."""
    parts, reads = options.parts, options.read_ratio
    last, unread = 0, iter(nodes)

    def next_op(ctx: gen.Context) -> Op:
        nonlocal last
        if last and rng.random() < reads:
            return invoke("read", max(1, last - rng.randrange(RECENT)), node=next(unread, UNSET))
        last += 1
        return invoke("write", last)

    return Workload(
        name="sequential",
        needs=frozenset({"read", "write"}),
        generator=gen.lift(next_op),
        final=None,
        checkers={"sequential": Sequential()},
        wrap=Clients(Writer, parts),
        asks=frozenset({"read", "write"}),
    )


class Linked(Translator):
    """A client of `causal`, which says with each answer what it was told of the key before."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Any = None) -> None:
        super().__init__(inner, me, rng, rules)
        self._last: dict[Any, Any] = {}  # by key: the position of the last answer

    def run(self, op: Op, now: Nanos) -> Running:
        """Read or write a register."""
        answer: Op = yield Do("write" if op.f == "write" else "read", op.value, key=op.key)
        if answer.type != OK:
            return ended(op, answer)
        link = self._last.get(op.key, "init")
        self._last[op.key] = answer.position
        return replace(done(op, answer.value, answer), observed=link)


class CausalOptions(WorkloadOptions):
    """Alternate reads and writes of a key from one client, to check causal consistency."""


def causal(options: CausalOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload. Its first keys visit every node, since clients may all avoid one."""
    steps = ("read-init", None), ("write", 1), ("read", None), ("write", 2), ("read", None)

    def turn(key: int) -> list[Op]:
        node = nodes[key - 1] if key <= len(nodes) else UNSET
        return [invoke(f, value, node=node) for f, value in steps]

    return Workload(
        name="causal",
        needs=frozenset({"read", "write"}),
        generator=gen.concurrent(1, count(1), turn),
        final=None,
        checkers={"causal": Causal()},
        wrap=Linked,
        asks=frozenset({"read", "write"}),
    )
