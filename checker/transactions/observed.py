"""Finds out which transaction read from which, and which reads are wrong by themselves.

A register's value names its writer, since no value is written twice; a list's last element does,
and the list also tells in which order the writers before it came.

A transaction of unknown outcome counts if somebody read what it wrote; then it never returned, and
what it read is not known. Otherwise it is left out, which never hurts: without it no read changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.checker.calls import Unfit
from weaklink.checker.transactions.level import ATOMIC, COMMITTED, UNCOMMITTED, VIEW
from weaklink.checker.transactions.parts import Column, Parts
from weaklink.checker.transactions.precedence import Versions
from weaklink.harness import wording
from weaklink.harness.gc_paused import gc_paused
from weaklink.harness.op import FAIL, OK, TYPES

NOBODY = -1  # who wrote the first value of each key
TOGETHER = 1 << 14  # lists that are compared at once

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


class Flaw(Struct, frozen=True):
    """A read that is wrong: `name` is one of BREAKS, `read` the place of the read among all parts.
    In a list the element that is wrong is the one `at` this place (-1: the last). `other` is the
    write or the read that it does not agree with (-1: none)."""

    name: str
    read: int
    at: int = -1
    other: int = -1


class Observed(Struct, frozen=True):
    """Transactions by number: their processes, and when they were called and returned. Those that
    `happened` have rows: for each read of others, in the order of its transaction, reader, key and
    writer (or NOBODY); for each write, writer and key, once. `lines` has key and writer where lists
    tell in which order they came; whoever else wrote such a key came after them."""

    happened: Column
    process: Column
    call: Column
    ret: Column
    reads: tuple[Column, Column, Column]
    writes: tuple[Column, Column]
    lines: tuple[Column, Column]
    keys: int
    flaws: tuple[Flaw, ...]
    versions: Versions
    first_read: Column  # where the reads of each transaction begin

    def only(self, txns: Sequence[int]) -> Observed:
        """What is known of these transactions alone, renumbered as they stand here. What some other
        one wrote is not read, so that whatever holds still does."""
        number = np.full(len(self.happened) + 1, -2)
        number[list(txns)] = np.arange(len(txns))
        number[NOBODY] = NOBODY
        reader, key, writer = self.reads
        order = np.argsort(number[reader], kind="stable")
        reads = number[reader][order], key[order], number[writer][order]
        writes = number[self.writes[0]], self.writes[1]
        lines = self.lines[0], number[self.lines[1]]
        times = self.happened, self.process, self.call, self.ret
        return _observed(
            [column[list(txns)] for column in times],
            [column[(reads[0] >= 0) & (reads[2] >= NOBODY)] for column in reads],
            [column[writes[0] >= 0] for column in writes],
            [column[lines[1] >= 0] for column in lines],
            self.keys,
            (),
        )


def observed(parts: Parts, without: Sequence[int] = ()) -> Observed:
    """What came of transactions, `without` the reads at these places. Raises Unfit where it is not
    known whom one read, since two may have written the value."""
    with gc_paused():
        return _Reader(parts).observed(without)


class _Reader:
    """Looks up who wrote what was read. A version of a key is a number here, made of the key and
    the value; `version` has those of writes, by the place of the write among all parts."""

    def __init__(self, parts: Parts) -> None:
        self.parts = parts
        self.before, self.after = _own_writes(parts)
        self.happened = parts.outcome == TYPES.index(OK)
        self.flaws: list[Flaw] = []

    def observed(self, without: Sequence[int]) -> Observed:
        """Find out who read what from whom, and which reads are wrong by themselves."""
        parts, after = self.parts, self.after
        is_read = ~parts.is_write & self.happened[parts.txn]
        is_read[list(without)] = False
        reads = np.flatnonzero(is_read)
        writes = np.flatnonzero(parts.is_write)
        self.version = np.full(len(parts.txn), -1)
        self.version[writes] = self._versions(writes, parts.value[writes])
        is_lost = (parts.outcome == TYPES.index(FAIL))[parts.txn[writes]]
        self.lost = table(self.version[writes[is_lost]], writes[is_lost])
        self.done = table(self.version[writes[~is_lost]], writes[~is_lost])
        versions, places = self.done
        is_double = versions[1:] == versions[:-1]
        if not parts.over_lists:  # where one may write a value twice
            is_double &= parts.txn[places[1:]] != parts.txn[places[:-1]]
        self.vague = versions[1:][is_double]
        lines = (np.empty(0), np.empty(0))
        if parts.over_lists:
            shown = lists(parts, reads, self.before, after)
            self.flaws += shown.flaws
            lines = self._whole(shown)
            for read in np.setdiff1d(reads, shown.reads).tolist():  # it may still show a phantom
                at = np.arange(parts.size[read] + 1).clip(max=parts.size[read] - 1)
                same, values = np.full(len(at), read), parts.elements[parts.value[read] + at]
                self._writes(same, self._versions(same, values), at)
            rows = self._last(*self._ends(shown.reads, shown.size))
        else:
            rows = self._last(reads, parts.value[reads])
        final = np.flatnonzero(parts.is_write & (after < 0) & self.happened[parts.txn])
        return _observed(
            (self.happened, parts.process, parts.call, parts.ret),
            rows,
            (parts.txn[final], parts.key[final]),
            lines,
            len(parts.names),
            sorted(self.flaws, key=lambda flaw: flaw.read),
        )

    def _versions(self, places: Column, values: Column) -> Column:
        versions: Column = self.parts.key[places] * self.parts.values + values
        return versions

    def _whole(self, shown: Lists) -> tuple[Column, Column]:
        """Look at all elements of lists; key and writer of those that tell their order."""
        txn, key = self.parts.txn, self.parts.key
        sizes = shown.size[np.searchsorted(shown.reads, shown.whole)]
        reads = np.repeat(shown.whole, sizes)
        at = np.arange(len(reads)) - np.repeat(np.cumsum(sizes) - sizes, sizes)
        values = self.parts.elements[self.parts.value[reads] + at]
        writes = self._writes(reads, self._versions(reads, values), at)
        is_there = writes >= 0
        self.happened[txn[writes[is_there]]] = True
        # what a transaction appended to a key is there in order, and none without those before it
        previous = np.where(is_there, self.before[writes], -1)
        places = table(reads * len(txn) + writes, at)
        earlier = find(places, reads * len(txn) + previous)
        is_partial = (previous >= 0) & ((earlier < 0) | (earlier > at))
        for i in np.flatnonzero(is_partial).tolist():
            self._flaw("partial-append", reads[i], previous[i], at[i])
        is_line = is_there & np.isin(reads, shown.lines)
        return key[reads[is_line]], txn[writes[is_line]]

    def _ends(self, reads: Column, size: Column) -> tuple[Column, Column]:
        """These reads of lists, and their last elements. Where anomalies are allowed, a list that
        ends with what nobody else committed comes twice: also with the last element that was."""
        parts = self.parts

        def ends(size: Column) -> tuple[Column, Column]:
            last = parts.elements[parts.value[reads] + size - 1] if len(parts.elements) else 0
            last = np.where(size > 0, last, 0)
            writes = find(self.done, self._versions(reads, last))
            return last, (size > 0) & ((writes < 0) | (parts.txn[writes] == parts.txn[reads]))

        last, is_odd = ends(size)
        is_odd &= parts.is_lenient
        every, reads, size = reads, reads[is_odd], size[is_odd]
        while (left := ends(size))[1].any():
            size = size - left[1]
        places = np.flatnonzero(is_odd)
        return np.insert(every, places, reads), np.insert(last, places, left[0])

    def _last(self, reads: Column, values: Column) -> tuple[Column, Column, Column]:
        """Reader, key and writer of the reads that are of others."""
        txn, key = self.parts.txn, self.parts.key
        versions = self._versions(reads, values)
        own = self.before[reads]
        if not self.parts.over_lists:
            is_other = (own < 0) | (self.version[own] != versions)
            reads, versions, own = reads[is_other], versions[is_other], own[is_other]
            for i in reads[own >= 0].tolist():
                self._flaw("internal", i, self.before[i])
        writes = self._writes(reads, versions)
        is_mine = (writes >= 0) & (txn[writes] == txn[reads])
        for i in np.flatnonzero(is_mine).tolist():
            if not self._has_written(versions[i], own[i]):
                self._flaw("future-read", reads[i], writes[i])
        is_other = (writes >= 0) & ~is_mine
        for i in np.flatnonzero(is_other & (self.after[writes] >= 0)).tolist():
            self._flaw("G1b", reads[i], writes[i])
        is_row = is_other | (versions % self.parts.values == 0)
        reads, writer = reads[is_row], np.where(is_other, txn[writes], NOBODY)[is_row]
        self.happened[writer[writer >= 0]] = True
        pairs = txn[reads] * len(self.parts.names) + key[reads]
        _, first, group = np.unique(pairs, return_index=True, return_inverse=True)
        first = first[group]
        for i in np.flatnonzero(writer != writer[first]).tolist():
            self._flaw("unrepeatable", reads[i], reads[first[i]])
        return txn[reads], key[reads], writer

    def _writes(self, reads: Column, versions: Column, at: Column | None = None) -> Column:
        """The places of the writes of versions that were read, of which none failed; -1 for none.
        Raises Unfit where it may have been one of several."""
        writes = find(self.done, versions)
        is_first = versions % self.parts.values == 0
        is_vague = np.isin(versions, self.vague) | (is_first & (writes >= 0))
        if is_vague.any():
            raise self._unfit(int(reads[is_vague.argmax()]))
        is_odd = (writes < 0) & ~is_first
        if at is not None:  # the last element is read once more by itself
            is_odd &= np.append(at[1:] > 0, False)[: len(at)]
        odd = np.flatnonzero(is_odd)
        for i, lost in zip(odd.tolist(), find(self.lost, versions[odd]).tolist(), strict=True):
            name = "phantom" if lost < 0 else "G1a"
            self._flaw(name, reads[i], lost, -1 if at is None else at[i])
        return writes

    def _unfit(self, read: int) -> Unfit:
        parts = self.parts
        value = wording.value(parts.told(read))
        if parts.over_lists:
            why = f"{value}, with an element that was appended twice: elements are unique"
        elif parts.value[read]:
            why = f"{value}, which several transactions wrote"
        else:
            why = "null: the first value, or one that was written"
        return Unfit(f"this one read {why}", int(parts.done[parts.txn[read]]))

    def _has_written(self, version: int, own: int) -> bool:
        """Whether a transaction had written this version by its write at place `own`, or before."""
        while own >= 0 and self.version[own] != version:
            own = self.before[own]
        return own >= 0

    def _flaw(self, name: str, read: int, other: int, at: int = -1) -> None:
        self.flaws.append(Flaw(name, int(read), int(at), int(other)))


Table = tuple[Column, Column]  # keys in order, and what stands at each


def table(keys: Column, values: Column) -> Table:
    order = np.argsort(keys, kind="stable")
    return keys[order], values[order]


def find(table: Table, wanted: Column) -> Column:
    """What stands at each wanted key, the last one if there are several; -1 for none."""
    keys, values = table
    if not len(keys):
        return np.full(len(wanted), -1)
    at = np.searchsorted(keys, wanted, side="right") - 1
    return np.where(keys[at] == wanted, values[at], -1)


def _own_writes(parts: Parts) -> tuple[Column, Column]:
    """For each part the place of the write of its transaction to its key that comes right before
    it, and of the one right after it; -1 where there is none."""
    group = parts.txn * len(parts.names) + parts.key
    order = np.argsort(group, kind="stable")
    group, is_write = group[order], parts.is_write[order]
    places, size = np.arange(len(order)), len(order)
    last = np.maximum.accumulate(np.where(is_write, places, -1))
    next_ = np.minimum.accumulate(np.where(is_write, places, size)[::-1])[::-1]
    neighbours = []
    for at in (np.append(-1, last)[:size], np.append(next_, size)[1:]):
        is_own = (at >= 0) & (at < size)
        is_own[is_own] = group[at[is_own]] == group[is_own]
        column = np.full(size, -1)
        column[order[is_own]] = order[at[is_own]]
        neighbours.append(column)
    return neighbours[0], neighbours[1]


def _observed(
    times: Sequence[Column], reads: Any, writes: Any, lines: Any, keys: int, flaws: Sequence[Flaw]
) -> Observed:
    reads, writes, lines = (
        tuple(column.astype(np.int32) for column in rows) for rows in (reads, writes, lines)
    )
    happened, process, call, ret = times
    return Observed(
        happened,
        process,
        call,
        ret,
        reads,
        writes,
        lines,
        keys,
        tuple(flaws),
        _versions(reads, writes, len(happened), keys),
        np.searchsorted(reads[0], np.arange(len(happened) + 1)).astype(np.int32),
    )


def _versions(reads: Any, writes: Any, txns: int, keys: int) -> Versions:
    txn, key = writes
    order = np.lexsort((key, txn))
    txn, key = txn[order], key[order]
    reader, read_key, writer = reads
    rows = txn.astype(np.int64) * keys + key
    version = keys + np.searchsorted(rows, writer.astype(np.int64) * keys + read_key)
    version = np.where(writer < 0, read_key, version)
    by_version = np.argsort(version, kind="stable")
    first_reader = np.searchsorted(version[by_version], np.arange(keys + len(txn) + 1))
    return Versions(
        np.searchsorted(txn, np.arange(txns + 1)).astype(np.int32),
        key,
        first_reader.astype(np.int32),
        reader[by_version],
    )


# What reads of lists show of one another: the longest list that was read of a key tells in which
# order its elements were appended; every other read must be the beginning of it, and what it does
# not have was appended later (Kingsbury and Alvaro, Elle, VLDB 2020, section 4).


class Lists(Struct, frozen=True):
    """The `reads` that saw what others had done, by their places among all parts, and how many
    elements each saw (`size`). `whole` are the reads that tell more than their last element: the
    longest of each key, and all that are not the beginning of it; the former are `lines` where
    there are none of the latter. `flaws` are the reads that are wrong whoever wrote what."""

    reads: Column
    size: Column
    whole: Column
    lines: Column
    flaws: list[Flaw]


def lists(parts: Parts, reads: Column, before: Column, after: Column) -> Lists:
    """What these reads show. `before` and `after` have for each part the place of the write of its
    transaction to its key that comes next to it, or -1."""
    flaws: list[Flaw] = []
    size, first = parts.size[reads], parts.value[reads]
    is_good = np.ones(len(reads), np.bool_)
    for j in np.flatnonzero(before[reads] >= 0).tolist():
        own: list[int] = []
        write = int(before[reads[j]])
        while write >= 0:
            own.append(int(parts.value[write]))
            write = int(before[write])
        end = int(first[j] + size[j])
        if size[j] >= len(own) and parts.elements[end - len(own) : end].tolist() == own[::-1]:
            size[j] -= len(own)
        else:  # it still shows what others had done, unless they came after its own elements
            flaws.append(Flaw("internal", int(reads[j]), other=int(before[reads[j]])))
            is_own = np.isin(parts.elements[first[j] : end], own)
            size[j] -= is_own.sum()
            is_good[j] = not is_own[: size[j]].any()
    reads, size, first = reads[is_good], size[is_good], first[is_good]
    for j in np.flatnonzero((after[reads] >= 0) & (size > 1)).tolist():
        element = parts.value[after[reads[j]]]
        is_it = parts.elements[first[j] : first[j] + size[j] - 1] == element
        if is_it.any():
            flaws.append(Flaw("future-read", int(reads[j]), int(is_it.argmax())))
    order = np.lexsort((size, parts.key[reads]))
    ends = np.flatnonzero(np.diff(parts.key[reads[order]], append=-1)) + 1
    longest = order[ends - 1]
    group = np.repeat(np.arange(len(ends)), np.diff(ends, prepend=0))  # of each in that order
    line = np.empty(len(reads), np.int64)
    line[order] = longest[group]
    odd = _odd(parts, first, size, line)
    is_odd = np.zeros(len(ends), np.bool_)
    is_odd[group[np.isin(order, odd)]] = True
    whole, lines = longest[~is_odd].tolist(), longest[~is_odd].tolist()
    for number in np.flatnonzero(is_odd).tolist():
        members = order[ends[number - 1] if number else 0 : ends[number]].tolist()
        seen = {j: parts.elements[first[j] : first[j] + size[j]].tolist() for j in members}
        again = {j: at for j in members if (at := _again(seen[j])) >= 0}
        single = [j for j in members if j not in again] or members
        top = single[-1]
        others = [j for j in single if j not in again and seen[j] != seen[top][: len(seen[j])]]
        flaws += (Flaw("duplicate-elements", int(reads[j]), at) for j, at in again.items())
        flaws += (Flaw("incompatible-order", int(reads[j]), other=int(reads[top])) for j in others)
        whole += {top, *again, *others}
        if not others and top not in again:
            lines.append(top)
    return Lists(reads, size, np.sort(reads[whole]), reads[lines], flaws)


def _odd(parts: Parts, first: Column, size: Column, line: Column) -> Column:
    """Which lists are not the beginning of the one that is their `line`, or have an element twice,
    if they are that themselves."""
    odd = []
    for begin in range(0, len(first), TOGETHER):
        some = np.arange(begin, min(begin + TOGETHER, len(first)))
        owner = np.repeat(some, size[some])
        at = np.arange(len(owner)) - np.repeat(np.cumsum(size[some]) - size[some], size[some])
        element = parts.elements[first[owner] + at]
        odd.append(owner[element != parts.elements[first[line[owner]] + at]])
        is_line = line[owner] == owner
        rows = np.sort(owner[is_line] * parts.values + element[is_line])
        odd.append(rows[1:][rows[1:] == rows[:-1]] // parts.values)
    return np.unique(np.concatenate(odd)) if odd else np.empty(0, np.int64)


def _again(elements: Sequence[int]) -> int:
    """The first place at which an element comes again, or -1."""
    if len(set(elements)) == len(elements):
        return -1
    return next(i for i, element in enumerate(elements) if element in elements[:i])
