"""The graph of what must come before what, for one level of isolation, and why.

Nodes are the starts and ends of transactions (where a level tells them apart) and, where real time
counts, the moments between a return and the next call: two edges a transaction, instead of one for
each pair of them.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.checker.base.jit import Kernel, compiled
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions import graph_kernels, isolation_levels
from weaklink.checker.transactions.graph_kernels import ANTI, APART, NEVER, ORDER, Edges, Writers
from weaklink.checker.transactions.isolation_levels import PLAIN, STRONG, Level
from weaklink.checker.transactions.micro_ops import Column
from weaklink.checker.transactions.reads_from import NOBODY, Observed, Table, last_before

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
    those that hold, and with `to_end` the writers of a key are only in the order of their ends.
    Where an order `is_searched`, what is inferred is a premise for more."""

    halves: int = 1
    rules: tuple[int, ...] = ()
    to_end: bool = False
    is_searched: bool = True


AT_ONCE = (
    isolation_levels.VIEW,
    isolation_levels.ATOMIC,
)  # where only what a transaction saw itself is a premise
SHAPES = {
    **dict.fromkeys(
        (isolation_levels.UNCOMMITTED, isolation_levels.COMMITTED, *AT_ONCE),
        Shape(is_searched=False),
    ),
    isolation_levels.CAUSAL: Shape(1, (ORDER,), is_searched=False),
    isolation_levels.PARALLEL: Shape(1, (ORDER,)),
    isolation_levels.PREFIX: Shape(2, (ORDER, ANTI), to_end=True),
    isolation_levels.SNAPSHOT: Shape(2, (ORDER, ANTI, APART)),
    **dict.fromkeys(
        (isolation_levels.REPEATABLE, isolation_levels.SERIALIZABLE), Shape(1, (ORDER, ANTI))
    ),
}


class Events:
    """The graph, which grows as more is known. Edges are numbered in the order in which they were
    added; one that follows from others follows from edges before it."""

    def __init__(self, observed: Observed, asked: Level) -> None:
        self.observed, self.level, self.shape = observed, asked, SHAPES[asked.isolation]
        self.halves, self.txns = self.shape.halves, len(observed.happened)
        reader, key, writer = observed.reads
        self.reads = observed.first_read, key, writer
        self.edges = Edges(*np.empty((4, 0), np.int32))
        self.count = self.moments = 0
        self.is_closed = False  # whether the last edge closes a cycle
        self.is_covered = False  # whether chains are other than sessions
        if self.halves == 2:
            ids = np.flatnonzero(observed.happened)
            self._add(2 * ids, 2 * ids + 1, INSIDE)
        if asked.order != PLAIN:
            # whoever never returned comes after those before it in its session, and before none
            last = last_before(_by_session(observed), observed.process, observed.ret != FOREVER)
            self._follow(last[last >= 0], np.flatnonzero(last >= 0), SESSION)
        if asked.order == STRONG:
            self._time()
        if asked.isolation != isolation_levels.UNCOMMITTED:
            rows = np.flatnonzero(writer != NOBODY)
            self._follow(writer[rows], reader[rows], READ, rows)
        self.nodes = self.halves * self.txns + self.moments
        self.given = self.count  # edges that are no order of writers

    def loop(self, kernel: Kernel) -> Kernel:
        """One of the loops of `precedence`, for one run over these events."""
        rows = self.txns + len(self.observed.reads[0]) + len(self.observed.writes[0])
        return compiled(kernel, WORK * rows)

    def end(self, txn: Any) -> Any:
        """The end of a transaction, or those of several. The start is `halves * txn`."""
        return self.halves * txn + self.halves - 1

    def _add(self, source: Any, target: Any, kind: int, cause: Any = -1) -> None:
        count = self.count + np.size(source)
        if count > len(self.edges.source):
            self._grow(count)
        for column, new in zip(self.edges, (source, target, kind, cause), strict=True):
            column[self.count : count] = new
        self.count = count

    def _follow(self, a: Any, b: Any, kind: int, cause: Any = -1) -> None:
        """Transactions a ended before transactions b started."""
        self._add(self.end(a), self.halves * b, kind, cause)

    def before(self, a: Any, b: Any, kind: int, cause: Any = -1) -> None:
        """Writer a of some key comes before writer b; or several such."""
        self._add(self.end(a), self.end(b) if self.shape.to_end else self.halves * b, kind, cause)

    def _grow(self, least: int = 0) -> None:
        """Make room for twice as many edges."""
        edges = np.empty((4, max(2 * len(self.edges.source), least, 64)), np.int32)
        edges[:, : self.count] = [column[: self.count] for column in self.edges]
        self.edges = Edges(*edges)

    def _time(self) -> None:
        """What returned before another was called, by way of moments: one for each call that has
        returns between it and the call before."""
        seen = self.observed
        done = np.flatnonzero(seen.happened & (seen.ret != FOREVER))
        done = done[np.argsort(seen.ret[done], kind="stable")]
        ids = np.flatnonzero(seen.happened)
        over = np.searchsorted(seen.ret[done], seen.call[ids])  # returns before each call
        moments = np.flatnonzero(np.bincount(over, minlength=1)[1:]) + 1
        base = self.halves * self.txns
        self.moments = len(moments)
        next_moment = np.searchsorted(moments, np.arange(len(done)), side="right")
        is_followed = next_moment < len(moments)
        self._add(self.end(done[is_followed]), base + next_moment[is_followed], TIME)
        line = base + np.arange(len(moments))
        self._add(line[:-1], line[1:], TIME)
        late = over > 0
        self._add(base + np.searchsorted(moments, over[late]), self.halves * ids[late], TIME)

    def see_at_once(self) -> None:
        """Add the order of writers that follows from what each reader saw itself: by its reads
        before, or with read atomic by all its reads, and by sessions and real time."""
        seen, order = self.observed, self.level.order
        is_atomic = self.level.isolation == isolation_levels.ATOMIC
        chain, place, _ = _chains(seen, order == STRONG, by_reads=False)
        writers = _writers(seen, chain, place)
        times = chain, place, seen.call, seen.ret[writers.txn]
        while not self._extend(
            graph_kernels.at_once, is_atomic, is_atomic and order != PLAIN, order == STRONG, times,
            seen.versions, self.reads, writers,
        ):  # fmt: skip
            self.count = self.given

    def _extend(self, kernel: Kernel, *arguments: Any) -> bool:
        """Run a loop that adds edges. False where it ran out of room: then there is more."""
        self.count, ended = self.loop(kernel)(*arguments, self.edges, self.count)
        self.is_closed = ended == graph_kernels.CLOSED
        if ended == graph_kernels.FULL:
            self._grow()
        return bool(ended != graph_kernels.FULL)

    def order_known(self) -> None:
        """Add what lists tell: which writer came next, and which one overwrote what was read."""
        key, writer = self.observed.lines
        keys = self.observed.keys
        previous = np.where(np.diff(key, prepend=-1) == 0, np.roll(writer, 1), NOBODY)
        is_next = (previous != writer) & (previous != NOBODY)
        self.before(previous[is_next], writer[is_next], KNOWN, key[is_next])
        last = np.full(keys, NOBODY)
        last[key] = writer
        txn, written = self.observed.writes
        is_late = (last[written] != NOBODY) & ~np.isin(txn * keys + written, writer * keys + key)
        self.before(last[written[is_late]], txn[is_late], KNOWN, written[is_late])
        if ANTI in self.shape.rules:
            reader, read, origin = self.observed.reads
            is_new = previous != writer
            next_ = Table((previous * keys + key)[is_new], writer[is_new])[origin * keys + read]
            rows = np.flatnonzero((next_ >= 0) & (next_ != reader))
            self._add(self.halves * reader[rows], self.end(next_[rows]), ANTI, rows)

    def linked(self, by: Column, values: Column) -> Any:
        """Values of the edges, by their source or target: see precedence.linked."""
        return self.loop(graph_kernels.linked)(self.nodes, by, values, self.count)

    def sorted(self) -> tuple[Any, Any, Any, int]:
        """The edges by source, all events in an order that keeps them, and how many have one."""
        first, after = self.linked(self.edges.source, self.edges.target)
        return first, after, *self.loop(graph_kernels.in_order)(self.nodes, first, after)

    def backwards(self) -> Any:
        """The edges by target."""
        return self.linked(self.edges.target, self.edges.source)

    # Clocks: for each event and chain, what is known to come before (`last`) and after (`next`).
    # `later` and `sooner` mark the events whose clocks have changed since rules were applied.

    later: Column
    sooner: Column
    last: Column
    next: Column

    def infer(self, *, anew: bool = True) -> bool:
        """Add all edges that are forced, round by round; false where they make a cycle. Not `anew`:
        one edge was added since this was done last, and only what follows from it is looked at."""
        if not anew:
            a, b = self.edges.source[self.count - 1], self.edges.target[self.count - 1]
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
            self._lay_chains(order)
        self.loop(graph_kernels.spread)(
            order, first, after, self.last, self.next, self.later, self.sooner
        )
        return True

    def force(self, rule: int, seen: Any, marked: Any) -> bool:
        """Apply one rule to the premises at marked events; false where the last edge closes a
        cycle."""
        txn, key = self.writers.txn, self.writers.key
        rows = (txn, key, txn) if rule == APART else self.observed.reads
        while not self._extend(
            graph_kernels.infer, rule, self.halves, self.shape.to_end, rows, self.writers,
            (self.chain, self.place), seen, self.last, self.next, marked, self.later, self.sooner,
        ):  # fmt: skip
            pass
        return not self.is_closed

    def _lay_chains(self, order: Any) -> None:
        """Put all events into chains, and begin their clocks: sessions, or where these do not count
        or are too many, whatever follows one from the other so far."""
        chain, place, count = _chains(self.observed, self.level.order == STRONG)
        if self.level.order == PLAIN or count > CHAINS:
            is_there = np.append(np.repeat(self.observed.happened, self.halves), self.moments * [0])
            there = order[is_there[order] > 0]
            covered = self.loop(graph_kernels.cover)(
                there, self.txns, self.halves, *self.backwards()
            )
            self.is_covered = self.level.order == PLAIN or covered[2] < count
            chain, place, count = covered if self.is_covered else (chain, place, count)
        self.writers = _writers(self.observed, chain, place)
        self.chain = np.append(np.repeat(chain, self.halves), np.full(self.moments, count))
        places = self.halves * place[:, None] + np.arange(self.halves)
        self.place = np.append(places, np.arange(self.moments))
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


def _by_session(observed: Observed) -> Column:
    """The transactions that happened, by process and in order."""
    ids = np.flatnonzero(observed.happened)
    return ids[np.lexsort((observed.call[ids], observed.process[ids]))]


def _chains(seen: Observed, by_time: bool, *, by_reads: bool = True) -> tuple[Column, Column, int]:
    """The chain of each transaction, the place in it, and how many there are. With `by_time` a
    session may go on the chain of one that was over before it began: that had returned, or with
    `by_reads`, whose reader had. With read atomic one may see the reader and not what it read."""
    ids = _by_session(seen)
    done, lost = ids[seen.ret[ids] != FOREVER], ids[seen.ret[ids] == FOREVER]
    runs = [*np.split(done, np.flatnonzero(np.diff(seen.process[done])) + 1), *lost[:, None]]
    reader, _, writer = seen.reads
    over = seen.ret.copy()
    if by_reads:
        np.minimum.at(over, writer[writer >= 0], over[reader[writer >= 0]])
    chain, place = np.zeros((2, len(seen.happened)), np.int32)
    free: list[tuple[int, int, int]] = []  # when the chain's last returned, chain, its length
    for run in sorted(filter(len, runs), key=lambda run: int(seen.call[run[0]])):
        is_free = by_time and free and free[0][0] < seen.call[run[0]]
        _, number, length = heappop(free) if is_free else (0, len(free), 0)
        heappush(free, (int(over[run[-1]]), number, length + len(run)))
        chain[run], place[run] = number, length + np.arange(len(run))
    return chain, place, max(len(free), 1)


def _writers(observed: Observed, chain: Column, place: Column) -> Writers:
    txn, key = observed.writes
    order = np.lexsort((place[txn], chain[txn], key))
    txn, key = txn[order], key[order]
    begin = np.flatnonzero(np.diff(key, prepend=-1) | np.diff(chain[txn], prepend=-1))
    first_group = np.searchsorted(key[begin], np.arange(observed.keys + 1))
    return Writers(txn, key, place[txn], first_group, chain[txn[begin]], np.append(begin, len(txn)))
