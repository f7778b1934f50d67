"""Finds out which transaction read from which, and which reads are wrong by themselves.

A register's value names its writer, since no value is written twice. So does a list's last element.
The longest list that was read of a key also tells in which order its writers came: every other read
must be the beginning of it, and what it lacks was appended later (Kingsbury and Alvaro, Elle, VLDB
2020, section 4).

A transaction of unknown outcome counts if somebody read what it wrote; then it never returned, and
what it read is not known. Otherwise it is left out, which never hurts: without it no read changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import Unfit, grouped
from weaklink.checker.transactions.graph_kernels import Versions
from weaklink.checker.transactions.isolation_levels import ATOMIC, COMMITTED, UNCOMMITTED, VIEW
from weaklink.checker.transactions.micro_ops import Column, Parts, places
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.op import FAIL, OK, TYPES

NOBODY = -1  # who wrote the first value of each key

# What may be wrong with a read by itself, and the weakest level that this breaks.
BREAKS = {
    "phantom": UNCOMMITTED,
    "duplicate-elements": UNCOMMITTED,
    "future-read": UNCOMMITTED,
    "partial-append": UNCOMMITTED,
    "incompatible-order": COMMITTED,
    "G1a": COMMITTED,
    "G1b": COMMITTED,
    "internal": VIEW,
    "unrepeatable": ATOMIC,
}
STRAY = frozenset({"phantom", "G1a", "future-read"})  # elements that do not belong in a list


class Flaw(Struct, frozen=True):
    """A read that is wrong: `name` is one of BREAKS, `read` the place of the read among all parts.
    In a list the element that is wrong is the one `at` this place (-1: the last). `other` is the
    write or the read that it does not agree with (-1: none)."""

    name: str
    read: int
    at: int = -1
    other: int = -1


class Observed(Struct, frozen=True, dict=True):
    """Transactions by number: the `number` of each in the whole history, their processes, and when
    they were called and returned. Those that `happened` have rows: for each read of others, in the
    order of its transaction, reader, key and writer (or NOBODY); for each write, writer and key,
    once. `lines` has key and writer where lists tell in which order they came; whoever else wrote
    such a key came after them."""

    number: Column
    happened: Column
    process: Column
    call: Column
    ret: Column
    reads: tuple[Column, ...]
    writes: tuple[Column, ...]
    lines: tuple[Column, ...]
    keys: int
    flaws: Sequence[Flaw] = ()

    def only(self, txns: list[int]) -> Observed:
        """What is known of these transactions alone, renumbered as they stand here. What some other
        one wrote is not read, so that whatever holds still does."""
        new = np.full(len(self.happened) + 1, NOBODY - 1)
        new[txns], new[NOBODY] = np.arange(len(txns)), NOBODY

        def kept(*columns: Column) -> tuple[Column, ...]:
            is_kept = np.min(columns, axis=0) >= NOBODY
            return tuple(column[is_kept] for column in columns)

        order = np.argsort(new[self.reads[0]], kind="stable")
        reader, key, writer = (column[order] for column in self.reads)
        return Observed(
            self.number[txns], self.happened[txns], self.process[txns], self.call[txns],
            self.ret[txns], kept(new[reader], key, new[writer]),
            kept(new[self.writes[0]], self.writes[1]), kept(self.lines[0], new[self.lines[1]]),
            self.keys,
        )  # fmt: skip

    @cached_property
    def first_read(self) -> Column:
        """Where the reads of each transaction begin."""
        return np.searchsorted(self.reads[0], np.arange(len(self.happened) + 1))

    @cached_property
    def versions(self) -> Versions:
        """Who writes and reads each version."""
        order = np.lexsort(self.writes[::-1])
        txn, key = (column[order] for column in self.writes)
        reader, read, writer = self.reads
        row = np.searchsorted(txn * self.keys + key, writer * self.keys + read)
        version = np.where(writer == NOBODY, read, self.keys + row)
        order = np.argsort(version, kind="stable")
        first_write = np.searchsorted(txn, np.arange(len(self.happened) + 1))
        first_reader = np.searchsorted(version[order], np.arange(self.keys + len(txn) + 1))
        return Versions(first_write, key, first_reader, reader[order], version)


def observed(parts: Parts) -> Observed:
    """What came of transactions. Raises Unfit where it is not known whom one read, since two may
    have written the value."""
    with gc_paused():
        return _Reader(parts).observed()


def sifted(parts: Parts, allowed: Collection[str]) -> tuple[Parts, Counter[str]]:
    """Leave the allowed STRAY elements out of all lists, and count the reads that had each kind. An
    element stays if its list has it twice, which is another anomaly. Raises Unfit."""
    if not parts.over_lists or STRAY.isdisjoint(allowed):
        return parts, Counter()
    reader = _Reader(parts)
    reads, values, at = reader.elements(np.flatnonzero(parts.is_read), parts.size)
    writes = reader.writes(reads, values, at)
    is_future = (writes > reads) & (parts.txn[writes] == parts.txn[reads])
    reader.flag("future-read", is_future, reads, writes, at)
    first = np.searchsorted(reads, np.arange(len(parts.txn))).tolist()
    strays = (flaw for flaw in reader.flaws if flaw.name in allowed)
    alike = grouped(strays, lambda flaw: (flaw.read, values[first[flaw.read] + flaw.at]))
    flaws = [flaw for flaw, *again in alike.values() if not again]
    kept = np.delete(np.arange(len(reads)), [first[flaw.read] + flaw.at for flaw in flaws])
    size = np.bincount(reads[kept], minlength=len(parts.txn))
    value = np.where(parts.is_write, parts.value, np.cumsum(size) - size)
    counts = Counter(name for name, _ in grouped(flaws, lambda flaw: (flaw.name, flaw.read)))
    return replace(parts, value=value, size=size, elements=values[kept], kept=at[kept]), counts


class _Reader:
    """Looks up who wrote what was read. Reads and writes are places among all parts. A version is a
    number, made of a key and a value."""

    def __init__(self, parts: Parts) -> None:
        self.parts = parts
        self.happened = parts.outcome == TYPES.index(OK)
        self.flaws: list[Flaw] = []
        self.lines = (np.empty(0, np.int64),) * 2
        self.pair = parts.txn * len(parts.names) + parts.key
        order = np.argsort(self.pair, kind="stable")
        # the writes of a part's own transaction to its key that come right before and after it
        self.before = last_before(order, self.pair, parts.is_write)
        self.after = last_before(order[::-1], self.pair, parts.is_write)
        writes = np.flatnonzero(parts.is_write)
        versions = parts.key[writes] * parts.values + parts.value[writes]
        is_failed = parts.outcome[parts.txn[writes]] == TYPES.index(FAIL)
        self.failed = Table(versions[is_failed], writes[is_failed])
        self.done = done = Table(versions[~is_failed], writes[~is_failed])
        is_double = np.diff(done.keys) == 0
        if not parts.over_lists:  # where one may write a value twice
            is_double &= np.diff(parts.txn[done.values]) != 0
        self.vague = done.keys[1:][is_double]

    def observed(self) -> Observed:
        """Find out who read what from whom, and which reads are wrong by themselves."""
        parts = self.parts
        of_others = self._lists if parts.over_lists else self._registers
        rows = self._rows(*of_others(np.flatnonzero(parts.is_read)))
        final = np.flatnonzero(parts.is_write & (self.after < 0) & self.happened[parts.txn])
        return Observed(
            np.arange(len(parts)), self.happened, parts.process, parts.call, parts.ret, rows,
            (parts.txn[final], parts.key[final]), self.lines, len(parts.names),
            sorted(self.flaws, key=lambda flaw: flaw.read),
        )  # fmt: skip

    def _rows(self, reads: Column, values: Column) -> tuple[Column, Column, Column]:
        """Reader, key and writer of those reads whose values are of others, or the first ones."""
        txn = self.parts.txn
        writes = self.writes(reads, values, is_told=values != 0)
        is_own = (writes >= 0) & (txn[writes] == txn[reads])
        for i in np.flatnonzero(is_own).tolist():
            if values[i] not in self._earlier(reads[i]):
                self.flaws.append(Flaw("future-read", int(reads[i]), other=int(writes[i])))
        is_other = (writes >= 0) & ~is_own
        self.flag("G1b", is_other & (self.after[writes] >= 0), reads, writes)
        self.happened[txn[writes[is_other]]] = True
        is_row = is_other | (values == 0)
        reads, writer = reads[is_row], np.where(is_other, txn[writes], NOBODY)[is_row]
        _, first, group = np.unique(self.pair[reads], return_index=True, return_inverse=True)
        self.flag("unrepeatable", writer != writer[first[group]], reads, reads[first[group]])
        return txn[reads], self.parts.key[reads], writer

    def writes(self, reads: Column, values: Column, at: Any = -1, is_told: Any = True) -> Column:
        """The writes of values that were read, unless they failed; else -1. That is a flaw where it
        `is_told`. Raises Unfit where it may have been one of several writes."""
        parts = self.parts
        versions = parts.key[reads] * parts.values + values
        writes = self.done[versions]
        is_vague = np.isin(versions, self.vague) | ((values == 0) & (writes >= 0))
        if is_vague.any():
            raise self._unfit(int(reads[is_vague.argmax()]))
        is_odd, failed = (writes < 0) & is_told, self.failed[versions]
        self.flag(np.where(failed < 0, "phantom", "G1a"), is_odd, reads, failed, at)
        return writes

    def _unfit(self, read: int) -> Unfit:
        parts = self.parts
        value = formatting.value(parts.told(read))
        if parts.over_lists and None in (parts.told(read) or ()):
            why = f"{value}, but null cannot be an element"
        elif parts.over_lists:
            why = f"{value}, with an element that was appended twice: elements are unique"
        elif parts.value[read]:
            why = f"{value}, which several transactions wrote"
        else:
            why = "null: the first value, or one that was written"
        return Unfit(f"this one read {why}", int(parts.done[parts.txn[read]]))

    def flag(self, name: Any, where: Column, read: Column, other: Column, at: Any = -1) -> None:
        """Add the flaws of some rows."""
        columns = np.broadcast_arrays(name, read, at, other)
        self.flaws += map(Flaw, *(column[where].tolist() for column in columns))

    def _earlier(self, part: int) -> list[int]:
        """The values that a part's transaction had written to its key before, in order."""
        values = []
        while (part := self.before[part]) >= 0:
            values.append(int(self.parts.value[part]))
        return values[::-1]

    def _registers(self, reads: Column) -> tuple[Column, Column]:
        """The reads and their values, but for reads of the transaction's own last write."""
        own, value = self.before[reads], self.parts.value
        is_other = (own < 0) | (value[own] != value[reads])
        self.flag("internal", is_other & (own >= 0), reads, own)
        return reads[is_other], value[reads[is_other]]

    def _lists(self, reads: Column) -> tuple[Column, Column]:
        """The reads that show what others had appended, and the last such element of each."""
        parts, size = self.parts, self.parts.size.copy()
        for read in reads[(self.before[reads] >= 0) | (self.after[reads] >= 0)].tolist():
            size[read] = self._of_others(read)
        mixed, reads = reads[size[reads] < 0], reads[size[reads] >= 0]
        order = reads[np.lexsort((size[reads], parts.key[reads]))]
        elements, whole = parts.elements.data, dict[int, bool]()
        for some in np.split(order, np.flatnonzero(np.diff(parts.key[order])) + 1):
            rows = zip(some.tolist(), parts.value[some].tolist(), size[some].tolist(), strict=True)
            whole |= self._compare({read: elements[i : i + n] for read, i, n in rows})
        self._whole(whole, size)
        self.writes(*self.elements(mixed, parts.size))  # they may still show a phantom
        size, last = size[reads], np.zeros(len(reads), np.int64)
        last[size > 0] = parts.elements[(parts.value[reads] + size - 1)[size > 0]]
        return reads, last

    def _of_others(self, read: int) -> int:
        """How many elements of a list others had appended; -1 if some follow the reader's own."""
        parts, own = self.parts, self._earlier(read)
        seen = parts.elements[parts.value[read] :][: parts.size[read]].tolist()
        others = seen[: max(len(seen) - len(own), 0)]
        if others + own != seen:
            self.flaws.append(Flaw("internal", read, other=int(self.before[read])))
            others = [element for element in seen if element not in own]
            if others != seen[: len(others)]:
                return -1
        elif not set(own).isdisjoint(others):
            self.flaws.append(Flaw("duplicate-elements", read, _again(seen)))
            return -1
        if self.after[read] >= 0 and (later := int(parts.value[self.after[read]])) in others[:-1]:
            self.flaws.append(Flaw("future-read", read, others.index(later)))
        return len(others)

    def _compare(self, lists: Mapping[int, Sequence[int]]) -> dict[int, bool]:
        """Compare the lists of one key, which come shortest first. Returns the reads that tell more
        than their last element, and whether each tells the order of the key's writers."""
        top = next((read for read in reversed([*lists]) if _again(lists[read]) < 0), None)
        odd = [r for r, seen in lists.items() if top is None or seen != lists[top][: len(seen)]]
        is_line = True
        for read in odd:
            if (at := _again(lists[read])) >= 0 or top is None:
                self.flaws.append(Flaw("duplicate-elements", read, at))
            else:
                self.flaws.append(Flaw("incompatible-order", read, other=top))
                is_line = False
        return dict.fromkeys(odd, False) | ({} if top is None else {top: is_line})

    def _whole(self, is_line: Mapping[int, bool], size: Column) -> None:
        """Look at all elements of these reads, and keep the order of writers that they tell."""
        txn = self.parts.txn
        reads, values, at = self.elements(np.array(sorted(is_line), np.int64), size)
        # `_rows` tells of the last element, but takes null for an empty list
        writes = self.writes(reads, values, at, (at < size[reads] - 1) | (values == 0))
        reads, writes, at = reads[writes >= 0], writes[writes >= 0], at[writes >= 0]
        self.happened[txn[writes]] = True
        # What a transaction appended to a key is there in order, and none without those before it.
        # Where another's append follows, all of it is there.
        place = Table(reads * len(txn) + writes, at)
        previous, following = self.before[writes], self.after[writes]
        earlier, later = (place[reads * len(txn) + other] for other in (previous, following))
        is_partial = (previous >= 0) & ((earlier < 0) | (earlier > at))
        self.flag("partial-append", is_partial, reads, previous, at)
        is_followed = (np.diff(reads, append=-1) == 0) & (txn[np.roll(writes, -1)] != txn[writes])
        is_cut = is_followed & (following >= 0) & (later < 0) & (txn[writes] != txn[reads])
        self.flag("G1b", is_cut, reads, writes, at)
        rows = np.isin(reads, [read for read in is_line if is_line[read]])
        self.lines = self.parts.key[reads[rows]], txn[writes[rows]]

    def elements(self, reads: Column, size: Column) -> tuple[Column, Column, Column]:
        """A row for each element of these lists: the read, the element, and its place."""
        reads = np.repeat(reads, size[reads])
        at = places(reads)
        return reads, self.parts.elements[self.parts.value[reads] + at], at


class Table:
    """A map of whole numbers, in which a column of keys is looked up at once."""

    def __init__(self, keys: Column, values: Column) -> None:
        order = np.argsort(keys, kind="stable")
        self.keys, self.values = keys[order], values[order]

    def __getitem__(self, wanted: Column) -> Column:
        """The value of each key, the last one if there are several; -1 for none."""
        if not len(self.keys):
            return np.full(len(wanted), -1)
        at = np.searchsorted(self.keys, wanted, side="right") - 1
        return np.where(self.keys[at] == wanted, self.values[at], -1)


def last_before(order: Column, group: Column, is_marked: Column) -> Column:
    """For each row the last marked row of its group that comes before it in `order`, or -1. The
    rows of a group stand together there."""
    last = np.maximum.accumulate(np.where(is_marked[order], np.arange(len(order)), -1))[:-1]
    is_there = (last >= 0) & (group[order[last]] == group[order[1:]])
    column = np.full(len(group), -1)
    column[order[1:][is_there]] = order[last[is_there]]
    return column


def _again(elements: Sequence[int]) -> int:
    """The first place at which an element comes again, or -1."""
    if len(set(elements)) == len(elements):
        return -1
    return next(i for i, element in enumerate(elements) if element in elements[:i])
