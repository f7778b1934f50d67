"""Transactions over lists (`append`) or registers (`rw-register`), for systems that take `txn`
themselves: reads and writes of several keys at once, each value written once, so that a read tells
whose write it saw."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Annotated, Any

from weaklink.checker.transactions import STRICTEST, Transactions
from weaklink.harness import generator as gen
from weaklink.harness.base.options import Count, OneOrMany, Probability, Scalar
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN

MAX_TXN_LENGTH = 4


def _validate_levels(text: str) -> str:
    Transactions(text)
    return text


def _validate_anomalies(text: str) -> str:
    Transactions(allow=text)
    return text


IsolationLevels = Annotated[str, Scalar("an isolation level", {"type": "string"}, _validate_levels)]
AllowedAnomalies = OneOrMany[
    Annotated[str, Scalar("an anomaly such as G1a", {"type": "string"}, _validate_anomalies)]
]


class TransactionsOptions(WorkloadOptions):
    """Run transactions over several keys, and check their isolation level.

    Attributes:
        keys: The number of keys.
        read_ratio: The fraction of micro-operations that are reads.
        max_txn_length: The maximum number of micro-operations in a transaction.
        level: The isolation level to check. Separate several with commas.
        allow: Anomalies that the system is allowed to show.
    """

    keys: Count = 8
    read_ratio: Probability = 0.5
    max_txn_length: Count = MAX_TXN_LENGTH
    level: IsolationLevels = STRICTEST
    allow: AllowedAnomalies = ()


class Transacting:
    """Generates transactions whose micro-operations are reads or `change` (append or w)."""

    def __init__(
        self, keys: int, read_ratio: float, max_length: int, rng: Random, change: str = "append"
    ) -> None:
        self._change = change
        self.keys = numbered_keys(keys)
        self._reads = read_ratio
        self._most = max_length
        self._rng = rng
        self._values = count(1)

    def __call__(self, ctx: gen.Context) -> Op:
        """The next transaction."""
        parts = 1 + int(self._rng.random() * self._most)
        return invoke("txn", [self._part() for _ in range(parts)])

    def _part(self) -> list[Any]:
        rng = self._rng
        key = self.keys[int(rng.random() * len(self.keys))]
        is_read = rng.random() < self._reads
        return ["r", key, None] if is_read else [self._change, key, next(self._values)]

    def finals(self) -> gen.Generator:
        """Reads of every key, tried again until they are answered."""
        return gen.retry([invoke("txn", [["r", key, None]]) for key in self.keys], TRIES, TRY_AGAIN)


def append(options: TransactionsOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of transactions that read and append to lists."""
    return _workload("append", "append", rng, options)


def rw_register(options: TransactionsOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of transactions that read and write registers."""
    return _workload("rw-register", "w", rng, options)


def _workload(name: str, change: str, rng: Random, options: TransactionsOptions) -> Workload:
    judge = Transactions(options.level, allow=",".join(options.allow))
    client = Transacting(options.keys, options.read_ratio, options.max_txn_length, rng, change)
    return Workload(
        name=name,
        needs=frozenset({"txn"}),
        generator=gen.lift(client),
        movable=True,
        final=client.finals(),
        checkers={"transactions": judge},
        listable=True,
    )
