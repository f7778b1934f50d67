"""Jepsen's `bank`, `long-fork` and `adya`: transactions must see many keys at one moment."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Annotated

from msgspec import Meta

from weaklink.checker.workloads.bank import Bank
from weaklink.checker.workloads.isolation_anomalies import LongFork, WriteSkew
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import MAX_COUNT, Count, Probability
from weaklink.harness.client.composite_ops import Do, Running
from weaklink.harness.contracts.workload import Workload, WorkloadOptions
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, fail, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN
from weaklink.workloads.zookeeper_recipes.critical_section import Clients, Translator, done, ended

ROWS = ([1, None], [None, 2])  # that exclude one another: each is for another table
RECENT = 3  # groups of keys that are read while others write there


class Teller(Translator):
    """A client of a bank whose accounts (`rules`) are lists of what came in and went out."""

    def run(self, op: Op, now: Nanos) -> Running:
        """A transfer, or a read of all accounts, as one transaction."""
        if op.f == "transfer":
            amount = op.value["amount"]
            parts = [
                ["append", op.value["from"], -amount],
                ["append", op.value["to"], amount],
            ]
        else:
            parts = [["r", account, None] for account in self.rules]
        answer: Op = yield Do("txn", parts)
        if answer.type != OK:
            return ended(op, answer)
        if op.f == "transfer":
            return done(op, op.value, answer)
        return done(op, {account: sum(moved or ()) for _, account, moved in answer.value}, answer)


class BankOptions(WorkloadOptions):
    """Transfer money between accounts, and check that every read sees the same total.

    Attributes:
        accounts: The number of accounts.
        read_ratio: The fraction of operations that read all accounts.
        max_transfer: The largest amount of one transfer.
    """

    accounts: Annotated[int, Meta(ge=2, le=MAX_COUNT)] = 8
    read_ratio: Probability = 0.5
    max_transfer: Count = 5


def bank(options: BankOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload. Accounts start empty, and may be overdrawn."""
    accounts = list(range(options.accounts))
    reads, most = options.read_ratio, options.max_transfer

    def next_op(ctx: gen.Context) -> Op:
        if rng.random() < reads:
            return invoke("read")
        source, target = rng.sample(accounts, 2)
        return invoke("transfer", {"from": source, "to": target, "amount": rng.randint(1, most)})

    return Workload(
        name="bank",
        needs=frozenset({"txn"}),
        generator=gen.lift(next_op),
        movable=True,
        final=gen.retry([invoke("read", node=node) for node in nodes], TRIES, TRY_AGAIN),
        checkers={"bank": Bank(0, accounts, negative=True)},
        wrap=Clients(Teller, accounts),
        asks=frozenset({"transfer", "read"}),
    )


class LongForkOptions(WorkloadOptions):
    """Write each key once and read keys in groups, to find readers that disagree on the order.

    Attributes:
        group: The number of keys that are read together.
        read_ratio: The fraction of operations that are reads.
    """

    group: Count = 2
    read_ratio: Probability = 0.6


class Groups:
    """Makes the operations of `long-fork`: writes of ever new keys, and reads of whole groups."""

    def __init__(self, options: LongForkOptions, rng: Random) -> None:
        self._size = options.group
        self._reads = options.read_ratio
        self._rng = rng
        self._next = 0

    def __call__(self, ctx: gen.Context) -> Op:
        """Write the next key, or read one of the groups that were written last."""
        if self._next and self._rng.random() < self._reads:
            last = (self._next - 1) // self._size
            group = max(0, last - self._rng.randrange(RECENT))
            keys = range(group * self._size, (group + 1) * self._size)
            return invoke("txn", [["r", key, None] for key in self._rng.sample(keys, len(keys))])
        self._next += 1
        return invoke("txn", [["w", self._next - 1, 1]])


def long_fork(options: LongForkOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of single writes and group reads."""
    return Workload(
        name="long-fork",
        needs=frozenset({"txn"}),
        generator=gen.lift(Groups(options, rng)),
        final=None,
        checkers={"long-fork": LongFork()},
    )


class Inserter(Translator):
    """A client of `adya`. It adds its row and looks whether there was any, all at once: a row is in
    a table only if it came before all others of its key."""

    def run(self, op: Op, now: Nanos) -> Running:
        """One insert. The other table comes first: where a system begins with a transaction's first
        key, the two inserts of a key meet half way."""
        key, rows = op.value
        own, other = (f"a-{key}", f"b-{key}") if rows[1] is None else (f"b-{key}", f"a-{key}")
        parts = [["r", other, None], ["r", own, None], ["append", own, op.process]]
        answer: Op = yield Do("txn", parts)
        if answer.type != OK:
            return ended(op, answer)
        if any(entries for f, _, entries in answer.value if f == "r"):
            return fail(op, ["present", "the key has a row"], node=answer.node)
        return done(op, op.value, answer)


class AdyaOptions(WorkloadOptions):
    """Insert two mutually exclusive rows for each key, to find write skew."""


def adya(options: AdyaOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of conditional inserts."""
    return Workload(
        name="adya",
        needs=frozenset({"txn"}),
        generator=gen.lift(invoke("insert", [k, row]) for k in count(1) for row in ROWS),
        final=None,
        checkers={"adya": WriteSkew()},
        wrap=Inserter,
        asks=frozenset({"insert"}),
    )
