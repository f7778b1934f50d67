"""Decide by brute force whether a few transactions out of a history satisfy a level.

The transactions are on lists or registers. A value or an element that none of them wrote is
ignored, since its writer is unknown. So are the anomalies of single reads. The search tries every
commit order, with the smallest set of visible transactions that the level requires (Cerone,
Bernardi and Gotsman, CONCUR 2015).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Any, NamedTuple

from tests.support.oracles.session_guarantees import GUARANTEES, PlainOp, satisfies_weak_level

HIDDEN = "..."  # An unknown result, or omitted elements.


class MicroOp(NamedTuple):
    f: str
    key: str
    value: Any

    @property
    def elements(self) -> list[Any]:
        if self.value is None:
            return []
        return self.value if isinstance(self.value, list) else [self.value]

    @property
    def version(self) -> Any:
        return self.elements[-1] if self.elements else None

    def has(self, value: Any) -> bool:
        return value in self.elements


class DrawnTxn(NamedTuple):
    """A transaction. `start` is its time, and a number that orders equal times."""

    client: str
    outcome: str
    start: tuple[float, int]
    end: float
    cells: Sequence[MicroOp]

    def list_written(self, key: str) -> list[Any]:
        return [cell.value for cell in self.cells if cell.f != "r" and cell.key == key]

    def finished_before(self, other: DrawnTxn) -> bool:
        return self.end < other.start[0]

    def ran_before(self, other: DrawnTxn) -> bool:
        return self.outcome == "ok" and self.client == other.client and self.start < other.start


def has_valid_order(txns: Mapping[str, DrawnTxn], level: str) -> bool:
    """Return whether transactions satisfy a level, which is named as in a finding."""
    if level in (*GUARANTEES, "PRAM"):
        return satisfies_weak_level(_to_plain_ops(list(txns.values())), level)
    if level == "linearizable for each key":
        keys = {cell.key for txn in txns.values() for cell in txn.cells}
        return all(has_valid_order(_select_key(txns, key), "strict serializable") for key in keys)
    return _OrderSearch(list(txns.values()), level).extend({})


def _to_plain_ops(txns: list[DrawnTxn]) -> list[PlainOp]:
    written = {(cell.key, cell.value) for txn in txns for cell in txn.cells if cell.f == "w"}
    ops = []
    for txn in sorted(txns, key=lambda txn: txn.start):
        ((f, key, value),) = txn.cells
        if value is None or (key, value) in written:
            ops.append(
                PlainOp(txn.client, "read" if f == "r" else "write", key, value, txn.outcome)
            )
    return ops


def _select_key(txns: Mapping[str, DrawnTxn], key: str) -> dict[str, DrawnTxn]:
    return {
        name: txn._replace(cells=[cell for cell in txn.cells if cell.key == key])
        for name, txn in txns.items()
    }


class _Read(NamedTuple):
    """A read, without the reader's own appends at its end. `source` wrote its last element."""

    position: int
    key: str
    elements: list[Any]
    source: int | None


class _OrderSearch:
    """A search for a commit order. Transactions are identified by their positions."""

    def __init__(self, txns: Sequence[DrawnTxn], level: str) -> None:
        self.txns = txns
        self.isolation = level.removeprefix("strong ").removeprefix("session ")
        self.has_sessions = level.startswith(("strong", "strict"))
        self.has_real_time = self.has_sessions and "session" not in level
        self.writer = {
            (cell.key, cell.value): t
            for t, txn in enumerate(txns)
            for cell in txn.cells
            if cell.f != "r" and txn.outcome != "fail"
        }
        self.is_list = any(cell.f == "append" for txn in txns for cell in txn.cells)
        self.reads = [self.list_reads(t) for t in range(len(txns))]
        self.committed = {t for t, txn in enumerate(txns) if txn.outcome == "ok"}
        for reads in self.reads:
            self.committed.update(t for read in reads for t in self.list_writers(read))
        self.predecessors = {t: self.list_predecessors(t) for t in self.committed}
        self.required = set().union(*map(self.list_required_orders, self.committed))

    def list_reads(self, t: int) -> list[_Read]:
        txn = self.txns[t]
        reads = []
        for position, cell in enumerate(txn.cells):
            if cell.f != "r" or txn.outcome != "ok":
                continue
            own = txn._replace(cells=txn.cells[:position]).list_written(cell.key)
            elements = list(cell.elements)
            while elements and elements[-1] in own:
                elements.pop()
            if elements or self.is_list or cell.value is None:
                source = self.writer.get((cell.key, elements[-1])) if elements else None
                reads.append(_Read(position, cell.key, elements, None if source == t else source))
        return reads

    def list_writers(self, read: _Read) -> list[int]:
        versions = [(read.key, element) for element in read.elements]
        return [self.writer[version] for version in versions if version in self.writer]

    def list_predecessors(self, t: int) -> set[int]:
        return {
            u
            for u in self.committed
            if (self.has_sessions and self.txns[u].ran_before(self.txns[t]))
            or (self.has_real_time and self.txns[u].finished_before(self.txns[t]))
        }

    def list_required_orders(self, t: int) -> set[tuple[int, int]]:
        """Return the pairs of transactions that `t` and its reads order at this level."""
        pairs = {(u, t) for u in self.predecessors[t]}
        for read in self.reads[t]:
            writers = self.list_writers(read)
            pairs.update(combinations(writers, 2))
            if self.is_list:
                missing = [u for u in self.committed if self.is_missing(u, read)]
                pairs.update((seen, u) for seen in writers for u in missing)
            if read.source is not None and self.counts_as_dependency(t, read):
                pairs.add((read.source, t))
        return {(first, second) for first, second in pairs if first != second}

    def is_missing(self, t: int, read: _Read) -> bool:
        return not set(self.txns[t].list_written(read.key)) <= set(read.elements)

    def counts_as_dependency(self, t: int, read: _Read) -> bool:
        if self.isolation != "read uncommitted" or t in self.predecessors[read.source]:
            return True
        later = self.txns[t]._replace(cells=self.txns[t].cells[read.position :])
        return bool(later.list_written(read.key)) and self.txns[read.source].outcome == "ok"

    def extend(self, visible: dict[int, set[int]]) -> bool:
        """Return whether an order can be completed. It maps each transaction to those it saw."""
        remaining = self.committed - set(visible)
        candidates = {}
        for t in remaining:
            if not any((u, t) in self.required for u in remaining):
                seen = self.list_visible(t, visible)
                if not self.explains_reads(t, seen, list(visible)):
                    return False  # Later, it would see at least as much.
                candidates[t] = seen
        # A transaction that only reads loses nothing by coming next.
        readers = [t for t in candidates if t not in self.writer.values()]
        choices = readers[:1] or candidates
        return not remaining or any(self.extend({**visible, t: candidates[t]}) for t in choices)

    def list_visible(self, t: int, visible: dict[int, set[int]]) -> set[int]:
        order = list(visible)
        seen = {read.source for read in self.reads[t]} - {None} | self.predecessors[t]
        if self.isolation.endswith("snapshot isolation"):
            keys = [cell.key for cell in self.txns[t].cells if cell.f != "r"]
            seen |= {u for u in order if any(map(self.txns[u].list_written, keys))}
        if self.isolation in ("causal", "parallel snapshot isolation"):
            return seen.union(*(visible[u] for u in seen))
        if self.isolation in ("prefix", "snapshot isolation"):
            return set(order[: max(map(order.index, seen), default=-1) + 1])
        return set(order) if self.isolation.endswith("serializable") else seen

    def explains_reads(self, t: int, seen: set[int], order: list[int]) -> bool:
        if self.isolation.endswith("committed"):
            return True
        for index, read in enumerate(self.reads[t]):
            if self.isolation == "monotonic atomic view":
                seen = {earlier.source for earlier in self.reads[t][:index]}
            writers = [u for u in order if u in seen and self.txns[u].list_written(read.key)]
            if self.is_list or not read.elements:
                if any(u != read.source and self.is_missing(u, read) for u in writers):
                    return False
            elif read.source is not None:
                if not set(order[order.index(read.source) + 1 :]).isdisjoint(writers):
                    return False
        return True
