"""The graph of what must come before what, for one level of isolation, and why.

Nodes are the starts and ends of transactions (where a level tells them apart) and, where real time
counts, the moments between a return and the next call: two edges a transaction, instead of one for
each pair of them.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heappush, heapreplace
from itertools import pairwise
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.checker.compiled import Kernel, compiled
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.transactions import precedence
from weaklink.checker.transactions.level import PLAIN, STRONG
from weaklink.checker.transactions.observed import Observed, find, table
from weaklink.checker.transactions.parts import Column
from weaklink.checker.transactions.precedence import ANTI, CLOSED, FULL, NEVER, Writers

# The kinds of edges beside those that a rule forces: their numbers come after ORDER, ANTI, APART.
INSIDE, READ, KNOWN, SESSION, TIME, GUESS, REFUTED = range(3, 10)

WORK = 20  # microseconds that a loop takes for a row in plain Python
COVERS = 4  # rounds after which chains stay, where they are looked for
CHAINS = 100  # beyond so many, chains are looked for that are longer than sessions
MOST = 1 << 27  # numbers in the clocks, of which there are two, of 4 bytes each


class TooWide(Exception):
    """The clocks would not fit into memory."""


class Shape(Struct, frozen=True):
    """What a level makes of transactions: `halves` is 2 where start and end are apart, `rules` are
    those that hold, and with `to_end` the writers of a key are only in the order of their ends."""

    halves: int
    rules: tuple[int, ...]
    to_end: bool = False


class Events:
    """The graph, which grows as more is known. Edges are numbered in the order in which they were
    added; one that follows from others follows from edges before it."""

    def __init__(self, observed: Observed, order: str, shape: Shape, *, grows: bool = True) -> None:
        self.observed = observed
        self.shape = shape
        self.grows = grows  # whether what is inferred is a premise for more
        self.at_once = ""  # where only what a transaction saw itself is one: "view" or "atomic"
        self.is_closed = False  # whether the last edge closes a cycle
        self.halves = shape.halves
        self.txns = len(observed.happened)
        self._rows = self.txns + len(observed.reads[0]) + len(observed.writes[0])
        self.source, self.target, self.kind, self.cause = (np.empty(0, np.int32) for _ in range(4))
        self.count = 0
        self.moments = 0
        self.order = order
        if self.halves == 2:
            ids = np.flatnonzero(observed.happened)
            self._add(2 * ids, 2 * ids + 1, INSIDE)
        sessions = _Sessions(observed)
        if order != PLAIN:
            before, after = sessions.next
            self._follow(before, after, SESSION)
        if order == STRONG:
            self._time()
        reader, _, writer = observed.reads
        by_others = np.flatnonzero(writer >= 0)
        self._follow(writer[by_others], reader[by_others], READ, by_others)
        self.nodes = self.halves * self.txns + self.moments
        self.given = self.count  # edges that are no order of writers
        self.versions = observed.versions
        self.reads = observed.first_read, observed.reads[1], writer
        self._sessions = sessions
        self.chains = 0
        self.is_covered = False  # whether chains are other than sessions
        self.later: Any = None  # events whose clocks have changed since rules were applied
        self.sooner: Any = None

    def loop(self, kernel: Kernel) -> Kernel:
        """One of the loops of `precedence`, for one run over these events."""
        return compiled(kernel, WORK * self._rows)

    def _add(self, source: Any, target: Any, kind: int, cause: Any = -1) -> None:
        count = self.count + len(source)
        if count > len(self.source):
            self.grow(count)
        new = slice(self.count, count)
        self.source[new], self.target[new] = source, target
        self.kind[new], self.cause[new] = kind, cause
        self.count = count

    def _follow(self, a: Any, b: Any, kind: int, cause: Any = -1) -> None:
        """Transactions a ended before transactions b started."""
        self._add(self.halves * a + self.halves - 1, self.halves * b, kind, cause)

    def grow(self, least: int = 0) -> None:
        """Make room for twice as many edges."""
        size = max(2 * len(self.source), least, 64)
        for name in ("source", "target", "kind", "cause"):
            column = np.empty(size, np.int32)
            column[: self.count] = getattr(self, name)[: self.count]
            setattr(self, name, column)

    def _time(self) -> None:
        """What returned before another was called, by way of moments: one for each call that has
        returns between it and the call before."""
        seen = self.observed
        done = np.flatnonzero(seen.happened & (seen.ret != FOREVER))
        done = done[np.argsort(seen.ret[done], kind="stable")]
        ids = np.flatnonzero(seen.happened)
        over = np.searchsorted(seen.ret[done], seen.call[ids])  # returns before each call
        moments = np.flatnonzero(np.bincount(over, minlength=1)[1:]) + 1
        base, half = self.halves * self.txns, self.halves - 1
        self.moments = len(moments)
        next_moment = np.searchsorted(moments, np.arange(len(done)), side="right")
        is_followed = next_moment < len(moments)
        self._add(self.halves * done[is_followed] + half, base + next_moment[is_followed], TIME)
        line = base + np.arange(len(moments))
        self._add(line[:-1], line[1:], TIME)
        late = over > 0
        self._add(base + np.searchsorted(moments, over[late]), self.halves * ids[late], TIME)

    def forget_reads(self) -> None:
        """Leave out who read whom."""
        self.count -= int((self.observed.reads[2] >= 0).sum())

    def see_at_once(self, how: str) -> None:
        """Add the order of writers that follows from what each reader saw itself: `how` is "view"
        (by the reads before) or "atomic" (by all reads, and by sessions and real time)."""
        self.at_once = how
        is_atomic = how == "atomic"
        chain, place, _ = self._sessions.chains(self.order == STRONG, by_reads=False)
        writers = _writers(self.observed, chain, place)
        times = chain, place, self.observed.call, self.observed.ret
        while True:
            edges = self.source, self.target, self.kind, self.cause
            self.count, ended = self.loop(precedence.at_once)(
                int(is_atomic), int(is_atomic and self.order != PLAIN),
                int(is_atomic and self.order == STRONG), times, self.versions, self.reads, writers,
                edges, self.count,
            )  # fmt: skip
            if ended != FULL:
                break
            self.count = self.given
            self.grow()
        self.is_closed = ended == CLOSED

    def order_known(self) -> None:
        """Add what lists tell: which writer came next, and which one overwrote what was read."""
        key, writer = self.observed.lines
        txn, written = self.observed.writes
        keys, end = self.observed.keys, self.halves - 1
        is_next = (key[1:] == key[:-1]) & (writer[1:] != writer[:-1])
        last = np.full(keys, -1)
        last[key] = writer
        is_late = (last[written] >= 0) & ~np.isin(txn * keys + written, writer * keys + key)
        a = np.append(writer[:-1][is_next], last[written[is_late]])
        b = np.append(writer[1:][is_next], txn[is_late])
        cause = np.append(key[1:][is_next], written[is_late])
        self._add(self.halves * a + end, self.halves * b + end * self.shape.to_end, KNOWN, cause)
        if ANTI in self.shape.rules and len(key):
            reader, read, origin = self.observed.reads
            place = np.full(keys, -1)  # of the line of each key, before its first writer
            place[key[::-1]] = np.arange(len(key))[::-1] - 1
            seen = find(table(writer * keys + key, np.arange(len(key))), origin * keys + read)
            follows = np.where(origin < 0, place[read], seen) + 1
            is_there = (follows > 0) | ((origin < 0) & (last[read] >= 0))
            is_there &= follows < len(key)
            follows = np.where(is_there, follows, 0)
            is_there &= (key[follows] == read) & (writer[follows] != reader)
            rows = np.flatnonzero(is_there)
            target = self.halves * writer[follows[rows]] + end
            self._add(self.halves * reader[rows], target, ANTI, rows)

    def before(self, a: int, b: int, kind: int, cause: int = -1) -> None:
        """Writer a of some key comes before writer b."""
        half = self.halves - 1
        end = self.halves * b + (half if self.shape.to_end else 0)
        self._add([self.halves * a + half], [end], kind, cause)

    def sorted(self) -> tuple[Any, Any, Any, int]:
        """The edges by source, all events in an order that keeps them, and how many have one."""
        first, after = self.loop(precedence.linked)(
            self.nodes, self.source, self.target, self.count
        )
        return first, after, *self.loop(precedence.in_order)(self.nodes, first, after)

    def backwards(self) -> tuple[Any, Any]:
        """The edges by target."""
        pair: tuple[Any, Any] = self.loop(precedence.linked)(
            self.nodes, self.target, self.source, self.count
        )
        return pair

    # Clocks: for each event and chain, what is known to come before and after.

    def infer(self, *, anew: bool = True) -> bool:
        """Add all edges that are forced, round by round; false where they make a cycle. Not `anew`:
        one edge was added since this was done last, and only what follows from it is looked at."""
        if not anew:
            a, b = self.source[self.count - 1], self.target[self.count - 1]
            self.last[b] = np.maximum(self.last[a], self.last[b])
            self.next[a] = np.minimum(self.next[a], self.next[b])
            self.later[b] = self.sooner[a] = 1
        rounds = 0
        while self.look(anew=anew and (rounds == 0 or (self.is_covered and rounds < COVERS))):
            later, sooner = self.later, self.sooner
            self.later, self.sooner = np.zeros_like(later), np.zeros_like(sooner)
            before = self.count
            for rule in self.shape.rules:
                if not self.force(rule, self.last, sooner if rule == ANTI else later):
                    return False
            if self.count == before:
                return True
            rounds += 1
        return False

    def look(self, *, anew: bool) -> bool:
        """Bring the clocks up to date, or begin them anew; false where there is a cycle."""
        first, after, order, count = self.sorted()
        self.is_closed = False
        if count < self.nodes:
            return False
        if anew:
            self.lay_chains(order)
        self.loop(precedence.spread)(
            order, first, after, self.last, self.next, self.later, self.sooner
        )
        return True

    def force(self, rule: int, seen: Any, marked: Any) -> bool:
        """Apply one rule to the premises at marked events; false where the last edge closes a
        cycle."""
        while True:
            edges = self.source, self.target, self.kind, self.cause
            self.count, how = self.loop(precedence.infer)(
                rule, self.halves, int(self.shape.to_end), self.observed.reads, self.writers,
                (self.chain, self.place), seen, self.last, self.next, marked,
                self.later, self.sooner, edges, self.count,
            )  # fmt: skip
            if how != FULL:
                self.is_closed = how == CLOSED
                return not self.is_closed
            self.grow()

    def lay_chains(self, order: Any) -> None:
        """Put all events into chains, and begin their clocks: sessions, or where these do not count
        or are too many, whatever follows one from the other so far."""
        chain, place, count = self._sessions.chains(self.order == STRONG)
        if self.order == PLAIN or count > CHAINS:
            is_there = np.append(np.repeat(self.observed.happened, self.halves), self.moments * [0])
            there = order[is_there[order] > 0]
            covered = self.loop(precedence.cover)(there, self.txns, self.halves, *self.backwards())
            self.is_covered = self.order == PLAIN or covered[2] < count
            chain, place, count = covered if self.is_covered else (chain, place, count)
        self.writers = _writers(self.observed, chain, place)
        self.chain = np.append(np.repeat(chain, self.halves), np.full(self.moments, count))
        self.chain = self.chain.astype(np.int32)
        places = np.repeat(self.halves * place, self.halves)
        places += np.tile(np.arange(self.halves, dtype=np.int32), self.txns)
        self.place = np.append(places, np.arange(self.moments)).astype(np.int32)
        self.chains = max(count, 1) + (self.moments > 0)
        if self.nodes * self.chains > MOST:
            raise TooWide(
                f"{self.txns} transactions, of which {count} could have come in any order"
            )
        ids = np.arange(self.nodes)
        self.last = np.full((self.nodes, self.chains), -1, np.int32)
        self.next = np.full((self.nodes, self.chains), NEVER, np.int32)
        self.last[ids, self.chain] = self.next[ids, self.chain] = self.place
        self.later, self.sooner = np.ones((2, self.nodes), np.uint8)


class _Sessions:
    """The transactions of each process, in order."""

    def __init__(self, observed: Observed) -> None:
        self._seen = observed
        ids = np.flatnonzero(observed.happened)
        ids = ids[np.lexsort((observed.call[ids], observed.process[ids]))]
        returned = observed.ret[ids] != FOREVER
        done, lost = ids[returned], ids[~returned]
        process = observed.process
        is_next = process[done[1:]] == process[done[:-1]]
        # whoever never returned comes after those before it in its session, and before none
        behind = np.cumsum(returned)[~returned] - 1
        has_one = behind >= 0
        has_one[has_one] = process[done[behind[has_one]]] == process[lost[has_one]]
        ends = np.flatnonzero(~is_next) + 1
        self._bounds = [0, *ends.tolist(), len(done)] if len(done) else [0]
        self._done, self._lost = done, lost
        self.next = (
            np.append(done[:-1][is_next], done[behind[has_one]]),
            np.append(done[1:][is_next], lost[has_one]),
        )

    def chains(self, by_time: bool, *, by_reads: bool = True) -> tuple[Column, Column, int]:
        """The chain of each transaction, the place in it, and how many there are. With `by_time` a
        session may go on the chain of one that was over before it began: that had returned, or with
        `by_reads`, whose reader had. With read atomic one may see the reader and not what it read.
        """
        chain = np.zeros(len(self._seen.happened), np.int32)
        place = np.zeros_like(chain)
        reader, _, writer = self._seen.reads
        over = self._seen.ret.copy()
        if by_reads:
            np.minimum.at(over, writer[writer >= 0], over[reader[writer >= 0]])
        count = 0
        free: list[tuple[int, int, int]] = []  # when the chain's last returned, chain, its length
        for run in sorted(self._runs(), key=lambda run: int(self._seen.call[run[0]])):
            begin, end = int(self._seen.call[run[0]]), int(over[run[-1]])
            if by_time and free and free[0][0] < begin:
                _, number, length = free[0]
                heapreplace(free, (end, number, length + len(run)))
            else:
                number, length = count, 0
                count += 1
                heappush(free, (end, number, len(run)))
            chain[run] = number
            place[run] = length + np.arange(len(run))
        return chain, place, max(count, 1)

    def _runs(self) -> Iterator[Any]:
        for begin, end in pairwise(self._bounds):
            yield self._done[begin:end]
        yield from self._lost.reshape(-1, 1)


def _writers(observed: Observed, chain: Column, place: Column) -> Writers:
    txn, key = observed.writes
    order = np.lexsort((place[txn], chain[txn], key))
    txn, key = txn[order], key[order]
    own = chain[txn]
    is_new = np.ones(len(txn), np.bool_)
    is_new[1:] = (key[1:] != key[:-1]) | (own[1:] != own[:-1])
    begin = np.flatnonzero(is_new)
    first_group = np.searchsorted(key[begin], np.arange(observed.keys + 1))
    ends = np.append(begin, len(txn))
    return Writers(
        txn,
        key,
        place[txn],
        first_group.astype(np.int32),
        own[begin],
        ends.astype(np.int32),
    )
