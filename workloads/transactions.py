"""Transactions over lists (`append`) or registers (`rw-register`), for systems that take `txn`
themselves: reads and writes of several keys at once, each value written once, so that a read tells
whose write it saw."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any

from weaklink.checker.transactions import STRICTEST, Transactions
from weaklink.harness import generator as gen
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.plan import option_parsers
from weaklink.workloads.register import TRIES, TRY_AGAIN

MOST_PARTS = 4


class Transacting:
    """Makes the clients' transactions: one part to `most`, each a read or a `change` (append, w) of
    some key."""

    def __init__(self, options: Mapping[str, Any], rng: Random, change: str = "append") -> None:
        self._change = change
        self.keys = option_parsers.keys(options, 8)
        self._reads = option_parsers.share(options, "read_share", 0.5)
        self._most = option_parsers.count(options, "most_parts", MOST_PARTS)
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


def append(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Transactions of one to `most_parts` (4) reads and appends, given to the system as they are.
    Options: `keys` (8), `read_share` (0.5 of the parts), `level` ("strict serializable": what they
    are judged for), `allow` (anomalies that the system does not promise to avoid). Raises
    ValueError."""
    return _workload("append", "append", rng, options)


def rw_register(*, nodes: Sequence[NodeId], rng: Random, **options: Any) -> Workload:
    """Transactions of reads and writes of registers, with the options of `append`. Raises
    ValueError."""
    return _workload("rw-register", "w", rng, options)


def _workload(name: str, change: str, rng: Random, options: Mapping[str, Any]) -> Workload:
    option_parsers.known(options, ("keys", "read_share", "most_parts", "level", "allow"))
    judge = Transactions(options.get("level", STRICTEST), allow=options.get("allow", ()))
    client = Transacting(options, rng, change)
    return Workload(
        name=name,
        needs=frozenset({"txn"}),
        generator=gen.lift(client),
        movable=True,
        final=client.finals(),
        checkers={"transactions": judge},
        listable=True,
    )
