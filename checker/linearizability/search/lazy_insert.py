"""The search for queues, stacks and lists: it orders the answers, and places a put only when an
answer needs its value.

The other searches guess the order of concurrent puts, and learn that it was wrong only when the
values come out. By then they have multiplied that guess with all later ones. Here a put *waits*,
with the stretch of time in which it can have happened. Only takes and reads are put in order, each
at the earliest moment t that its call, its put's call and the one before it allow.

A take chooses a waiting put p of its value. Another waiting put is *in the way* if it has to leave
first, wherever it is placed:

- in a queue or a list, if it returned before p was called. So p is placed as early as it can be;
- in a priority queue, if it is more urgent and returned before t. All are placed as late as they
  can be;
- in a stack, if it was called after p's end and ended before t. p is placed at its end (or at t, if
  that is sooner). Nothing that stays can be pushed between then and t, so a put that ended in that
  stretch now ends where p does;
- of an answer that found nothing more, if it ended before t.

What is in the way has to be removed by takes whose answers nobody saw. These do nothing else: in
any order, such a take can be put off until its element is in the way, or else be left out.

Of two puts of one value, one is not tried if swapping the two turns every order that begins with it
into one that begins with the other (see `_choices`). The same goes for two equal answers.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from heapq import heappop, heappush
from itertools import accumulate, count
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.linearizability.search.common import SLICE, Progress, Scan, Search
from weaklink.checker.models.base import UNKNOWN, Model, tag
from weaklink.checker.models.collections import AppendList, FifoQueue, PriorityQueue, Stack, order

PUTS = {FifoQueue: "enqueue", Stack: "push", PriorityQueue: "insert", AppendList: "append"}
TOP = 6  # places that agree in so many of their newest puts are likely to fail alike


class Put(Struct, frozen=True, order=True, cache_hash=True, gc=False):
    """A put that waits: it happened between `call` and `end`."""

    end: int
    call: int
    value: Hashable
    priority: Any


class Place(Struct, frozen=True, cache_hash=True, gc=False):
    """How far an order has come. `step` and `done` are of a scan of the answers; `waiting` is
    sorted; `used` counts the takes without an answer that were needed; `listed` is a list's
    elements so far."""

    step: int
    done: int
    waiting: tuple[Put, ...]
    used: int
    listed: tuple[Hashable, ...]


_Taken = tuple[int, tuple[Put, ...], int]  # the time, what still waits, and `used`


class Answers(Scan):
    """A scan of the takes and reads whose answers are known, and what can be done at each step."""

    def __init__(self, model: Model, tasks: Sequence[Task]) -> None:
        self._kind = type(model)
        put = PUTS[self._kind]
        super().__init__(model, [t for t in tasks if t.f != put and t.result is not UNKNOWN])
        self._puts = [
            Put(t.ret, t.call, tag(t.value), order(t.value) if put == "insert" else None)
            for t in tasks
            if t.f == put
        ]
        calls = [put.call for put in self._puts]
        self._called = [bisect_left(calls, self.ends(k)) for k in range(len(self.returns))]
        self._called.append(len(calls))
        self._lost_puts = [0, *accumulate(put.end == FOREVER for put in self._puts)]
        self._unseen = [t.call for t in tasks if t.f not in (put, "read") and t.result is UNKNOWN]
        self._wanted = [_wanted(task) for task in self.tasks]

    def first(self) -> Place:
        """Where every order begins."""
        return Place(0, 0, tuple(sorted(self._puts[: self._called[0]])), 0, ())

    def moves(self, place: Place, now: int) -> Iterator[tuple[Place, int]]:
        """The places one move further, each with its time."""
        k, done, listed = place.step, place.done, place.listed
        soonest: dict[int, int] = {}
        for i in sorted(self.opened(k), key=lambda i: self.tasks[i].ret):
            wanted, t = self._wanted[i], max(now, self.tasks[i].call)
            if done & self.bits[i] or t >= soonest.get(self.class_of[i], FOREVER):
                continue
            soonest[self.class_of[i]] = t
            if wanted == listed:
                for at, waiting, used in self._taken(place, None, t):
                    yield self._after(k, done | self.bits[i], waiting, used, listed), at
            elif self._kind is not AppendList:
                for at, waiting, used in self._choices(place, wanted[0], t):
                    yield self._after(k, done | self.bits[i], waiting, used, listed), at
            elif i == self.returns[k] and wanted[: len(listed)] == listed:
                for at, waiting, used in self._choices(place, wanted[len(listed)], now):
                    yield Place(k, done, waiting, used, wanted[: len(listed) + 1]), at

    def cost(self, place: Place, t: int) -> tuple[int, ...]:
        """Less for a place that leaves more open: it has needed fewer operations without an answer,
        it is earlier, and a stack's puts have more room."""
        answered = _ended(place.waiting, FOREVER)
        lost = self._lost_puts[self._called[place.step]] - (len(place.waiting) - answered)
        room = sum(q.end - q.call for q in place.waiting[:answered]) if self._kind is Stack else 0
        return place.used + lost, t, -place.step, -room

    def _choices(self, place: Place, value: Hashable, t: int) -> Iterator[_Taken]:
        """The ways to take a value, at t or later.

        Of two puts the one that ends first is taken first, unless it was called later and so costs
        time, or has more in its way. A stack gives the newer of two that have ended, unless the
        other lies within it.
        """
        if self._kind is Stack:
            puts = [put for put in place.waiting if put.value == value]
            latest = -1
            lost = [put for put in puts if put.end == FOREVER]
            for put in [*reversed(puts[: len(puts) - len(lost)]), *lost[:1]]:
                if put.end > t or put.call > latest:
                    yield from self._taken(place, put, max(t, put.call))
                    latest = put.call if put.end < t else latest
            return
        earliest, least = FOREVER, (FOREVER, 0)
        for put in place.waiting:
            if put.call < earliest and put.value == value:
                earliest = put.call
                for at, waiting, used in self._taken(place, put, max(t, put.call)):
                    if (at, used) < least:
                        least = at, used
                        yield at, waiting, used
                if least == (t, place.used):
                    return

    def _taken(self, place: Place, put: Put | None, t: int) -> Iterator[_Taken]:
        """What comes of taking a put (None: of finding nothing more), if that can be done."""
        while t < self.ends(place.step):
            left = self._left(place.waiting, put, t)
            used = place.used + len(place.waiting) - len(left) - (put is not None)
            if used > len(self._unseen):
                return
            if used == place.used or self._unseen[used - 1] <= t:
                yield t, left, used
                return
            t = self._unseen[used - 1]

    def _left(self, waiting: tuple[Put, ...], put: Put | None, t: int) -> tuple[Put, ...]:
        """What still waits once a put is taken at t, and what was in its way is removed."""
        if put is None:
            return waiting[_ended(waiting, t) :]
        at = bisect_left(waiting, put)
        others = waiting[:at] + waiting[at + 1 :]
        if self._kind is PriorityQueue:
            return tuple([q for q in others if q.end > t or q.priority >= put.priority])
        if self._kind is not Stack:
            return others[_ended(others, put.call) :]
        low, high = _ended(others, min(put.end, t)), _ended(others, t)
        below = [replace(q, end=put.end) for q in others[low:high] if q.call < put.end]
        return others[:low] + tuple(sorted(below)) + others[high:]

    def _after(
        self, k: int, done: int, waiting: tuple[Put, ...], used: int, listed: tuple[Hashable, ...]
    ) -> Place:
        """The place, moved on to the first step whose answer is not done."""
        begun, last = k, len(self.returns)
        while k < last and done & (bit := self.bits[self.returns[k]]):
            done &= ~bit
            k += 1
        if new := self._puts[self._called[begun] : self._called[k]]:
            waiting = tuple(sorted((*waiting, *new)))
        return Place(k, done, waiting, used, listed)


def by_answers(scan: Answers, progress: Progress) -> Search:
    """Search for an order. A place is visited again only at an earlier time."""
    levels: list[list[Any]] = [[(-1, scan.first())]]  # heaps of (rank ..., time, place)
    seen: dict[Place, int] = {}
    alike: Counter[Hashable] = Counter()
    deepest = spent = held = 0
    for heap, following in _sweeps(levels):
        *_, now, place = heappop(heap)
        if place.step == len(scan.returns):
            return None
        deepest = max(deepest, place.step)
        progress.passed(scan, place.step)
        progress.looked(scan, place.step, len(heap))
        size = 1 + (len(place.waiting) + len(place.listed)) // 32
        for after, t in scan.moves(place, now):
            spent += size
            if t < seen.get(after, FOREVER):
                seen[after] = t
                top = after.step, after.done, after.used, after.waiting[-TOP:]
                alike[top] += 1
                held += size
                heappush(following, (alike[top], *scan.cost(after, t), held, t, after))
        spent += 1
        if spent >= SLICE:
            spent = 0
            yield held
    return scan.ends(deepest)


def _sweeps(levels: list[list[Any]]) -> Iterator[tuple[list[Any], list[Any]]]:
    """The level to take a place from, and the one that its moves lead to, until all are empty.

    A level has the places that so many moves led to. A sweep takes one from each level in turn. It
    covers the last level; every second sweep covers the last two, every fourth the last four, and
    so on. Plain backtracking would try all that follows an early mistake before it undoes that.
    """
    for sweep in count(1):
        while levels and not levels[-1]:
            levels.pop()
        if not levels:
            return
        at = max(0, len(levels) - (sweep & -sweep))
        while at < len(levels):
            if levels[at]:
                if at + 1 == len(levels):
                    levels.append([])
                yield levels[at], levels[at + 1]
            at += 1


def _ended(waiting: Sequence[Put], t: int) -> int:
    """How many of the waiting puts ended before t."""
    return bisect_left(waiting, t, key=attrgetter("end"))


def _wanted(task: Task) -> tuple[Hashable, ...]:
    """The elements that an answer names."""
    if task.result is None:
        return ()
    if task.f != "read":
        return (tag(task.result),)
    return tuple(map(tag, task.result)) if type(task.result) is tuple else (UNKNOWN,)
