"""Jepsen's workloads that add things, and read all that was added: a counter, a set, comments.

What is added goes into lists of the system, so that it needs nothing but transactions over lists.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.workloads.counter import Counter
from weaklink.checker.workloads.isolation_anomalies import CausalReverse, Comments
from weaklink.checker.workloads.sets import EveryRead
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import Count, Probability
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.checker import Checker
from weaklink.harness.contracts.workload import (
    Workload,
    WorkloadOptions,
    numbered_keys,
    reads_of_every_key,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN
from weaklink.workloads.zookeeper_recipes.critical_section import Clients, Translator, done, ended

MOST = 5  # that a counter is raised by at once


class LedgerOptions(WorkloadOptions):
    """Add entries under independent keys, and read all entries of a key.

    Attributes:
        keys: The number of keys.
        read_ratio: The fraction of operations that are reads.
    """

    keys: Count = 4
    read_ratio: Probability = 0.5


class Rules(Struct, frozen=True):
    """The operation that `adds`, the number of `lists` that a key's entries are spread over, and
    what a read makes of all entries."""

    adds: str
    lists: int
    answer: Callable[[list[int]], Any]


class Ledger(Translator):
    """A client that makes entries, and reads all entries of a key at once."""

    def run(self, op: Op, now: Nanos) -> Running:
        """One entry, or a read, as one transaction."""
        lists = [f"{place}-{op.key}" for place in range(self.rules.lists)]
        if op.f == self.rules.adds:
            parts = [["append", lists[op.value % len(lists)], op.value]]
        else:
            parts = [["r", name, None] for name in lists]
        answer: Op = yield Do("txn", parts)
        if answer.type != OK:
            return ended(op, answer)
        if op.f == self.rules.adds:
            return done(op, op.value, answer)
        entries = [entry for _, _, some in answer.value for entry in some or ()]
        return done(op, self.rules.answer(entries), answer)


def _ledger(name: str, checker: Checker, rules: Rules) -> Callable[..., Workload]:
    """Makes the workload `name`, whose keys have nothing to do with one another."""

    def workload(options: LedgerOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
        keys, reads = numbered_keys(options.keys), options.read_ratio
        numbers = count(1)

        def next_op(ctx: gen.Context) -> Op:
            key = keys[int(rng.random() * len(keys))]
            if rng.random() < reads:
                return invoke("read", key=key)
            value = rng.randint(1, MOST) if rules.answer is sum else next(numbers)
            return invoke(rules.adds, value, key=key)

        finals = [invoke("read", key=key, node=at) for key, at in reads_of_every_key(keys, nodes)]
        return Workload(
            name=name,
            needs=frozenset({"txn"}),
            generator=gen.lift(next_op),
            movable=True,
            final=gen.retry(finals, TRIES, TRY_AGAIN),
            checkers={checker.name: checker},
            listable=True,
            wrap=Clients(Ledger, rules),
            asks=frozenset({rules.adds, "read"}),
            keys=len(keys),
        )

    return workload


# The final reads go through every node.
LEDGERS: Mapping[str, Callable[..., Workload]] = {
    "jepsen:counter": _ledger("jepsen:counter", Counter(), Rules("add", 1, sum)),
    "set-full": _ledger("set-full", EveryRead(linearizable=True), Rules("add", 1, list)),
    "comments": _ledger("comments", Comments(), Rules("write", 10, list)),
    "causal-reverse": _ledger("causal-reverse", CausalReverse(), Rules("write", 2, list)),
}
