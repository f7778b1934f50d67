"""Sets to which no element is added twice: which prefix is the first with a violation.

Where elements are removed, each is judged by itself (`kind_of`), which is exact as long as no read
of the whole set ties them together; where none is removed, reads of the whole set are judged, too
(`Levels`). Both at once need a search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Any

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, known_at
from weaklink.checker.linearizability.monitors.bad_prefix import (
    ALL,
    Contradiction,
    First,
    first_of,
    first_wrong,
    is_unique,
    returns,
)
from weaklink.checker.models.base import Model, tag
from weaklink.checker.models.collections import Set, elements

PHANTOM = "never added"  # who saw the element, and its add if that was called too late
DOUBLED = "twice in a read"  # the read
PARTED = "reads that part"  # both reads
LATE = "out of order"  # the first task returned before the last was called, which comes before it
LOST = "absent or there"  # operations on one element of a set from which some are removed

ByElement = dict[Any, list[Task]]
_CALL, _RET = attrgetter("call"), attrgetter("ret")


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are of a set as this file means it."""
    if type(model) is not Set or not is_unique(tasks, "add"):
        return False
    return _is_whole(tasks) or not any(task.f == "read" and task.must for task in tasks)


def first_violation(model: Model, tasks: Sequence[Task]) -> First:
    """The rank of the return that ends the shortest prefix with a violation, or None. Yields after
    every look at a prefix, or at an element."""
    if _is_whole(tasks):
        return (yield from first_of(partial(_violated, Levels(tasks)), returns(tasks)))
    ends = []
    for ops in _by_element(tasks).values():
        if (end := (yield from first_wrong(partial(kind_of, ops), ops))) is not None:
            ends.append(end)
            yield
    return min(ends, default=None)


def _violated(levels: Levels, end: int) -> int | None:
    """Judge a prefix of a set that only grows, for `first_of`. What is wrong is mostly complete at
    the last return of its operations."""
    bad = levels.wrong(end)
    if bad is None:
        return None
    guess = max(task.ret for task in bad.tasks if task.ret <= end)
    return guess if guess == end or levels.wrong(guess) else end


def _is_whole(tasks: Sequence[Task]) -> bool:
    return not any(task.f == "remove" for task in tasks)


def _by_element(tasks: Iterable[Task]) -> ByElement:
    """The operations on each element; reads of the whole are none."""
    groups: ByElement = {}
    for task in tasks:
        if task.f in ("add", "remove") or (task.f == "contains" and task.must):
            groups.setdefault(tag(task.value), []).append(task)
    return groups


def violation(model: Model, tasks: Sequence[Task], end: int) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None."""
    if _is_whole(tasks):
        bad = Levels(tasks).wrong(end)
        if bad is None:
            return None
        return Contradiction(bad.kind, tuple({t.at: known_at(t, end) for t in bad.tasks}.values()))
    for ops in _by_element(tasks).values():
        if kind := kind_of(ops, end):
            core = _smallest([known_at(task, end) for task in ops if task.call <= end], kind)
            return Contradiction(kind, tuple(core))
    return None


def _smallest(ops: list[Task], kind: str) -> list[Task]:
    """Drop the answers that a contradiction of this kind does not need (what only observes may be
    dropped: what has no order without it has none with it)."""
    updates = [task for task in ops if task.f != "contains"]

    def beside(answers: list[Task]) -> list[Task]:
        return sorted(updates + answers, key=_CALL)

    asked = [task for task in ops if task.f == "contains" and task.must]
    return beside(fewest(asked, lambda some: kind_of(beside(some), ALL) == kind))


# Sets that only grow, and are read as a whole: elements added once, none removed.


class Levels:
    """The tasks of a set by level.

    All that an answer says is that one operation comes before another: a read comes after the adds
    of what is in it and before the adds of what is not, an answer "there" after the add of its
    element, an answer "absent" before it. So there is an order exactly if this and real time have
    no cycle; any order without one is legal. (An add without an answer is part of it exactly if its
    element was seen; else leave it out, which makes no answer wrong.)

    1 *Parted*. Of two reads one has all that is in the other: else each is before the other. So
      reads are on *levels*, by what they saw, and an element on the least level of a read that has
      it; above all levels if there is none.
    2 *Doubled*. No element is twice in a read, and each was added by somebody: *phantom*.
    3 *Late*. A cycle of what answers say and real time has just one step in real time, if it is a
      shortest: of two, b before c and d before a in real time (with a up to b and c up to d by
      answers), either b is before a, or d before c, in real time, which closes it sooner. So go up
      the levels, with the latest call so far: nothing may have returned before the call of what
      comes before it.
    """

    def __init__(self, tasks: Sequence[Task]) -> None:
        self._adds = {tag(t.value): t for t in tasks if t.f == "add"}
        self._asked = [t for t in tasks if t.f == "contains" and t.must]
        self._reads: list[tuple[frozenset[Any], Task]] = []  # by size, which names a level
        reads = sorted((t for t in tasks if t.f == "read" and t.must), key=_RET)
        # The first thing that is wrong with reads by themselves. Later reads are left out.
        self._early = next(filter(None, map(self._place, reads)), None)
        self._level = {
            element: len(more)
            for less, more in pairwise([frozenset(), *(seen for seen, _ in self._reads)])
            if len(less) < len(more)
            for element in more - less
        }

    def _place(self, read: Task) -> Contradiction | None:
        """Put a read among the others by size, if it fits to those beside it."""
        listed = elements(read.result)
        seen = frozenset(listed)
        if len(listed) > len(seen):
            return Contradiction(DOUBLED, (read,))
        if phantom := self._phantom(read, seen):
            return phantom
        place = bisect_left(self._reads, len(seen), key=lambda read: len(read[0]))
        for other, by in self._reads[max(place - 1, 0) : place + 1]:
            if not (other <= seen or seen <= other):
                return Contradiction(PARTED, (read, by))
        self._reads.insert(place, (seen, read))
        return None

    def _phantom(self, seer: Task, seen: Iterable[Any]) -> Contradiction | None:
        for element in seen:
            add = self._adds.get(element)
            if add is None or add.call > seer.ret:
                return Contradiction(PHANTOM, (seer,) if add is None else (seer, add))
        return None

    def wrong(self, end: int) -> Contradiction | None:
        """What is wrong with the prefix up to rank `end`, or None."""
        if self._early and self._early.tasks[0].ret <= end:
            return self._early
        there = _by_element(task for task in self._asked if task.ret <= end and task.result)
        absent = _by_element(task for task in self._asked if task.ret <= end and not task.result)
        for element, tasks in there.items():
            if phantom := self._phantom(min(tasks, key=_RET), [element]):
                return phantom
        for high, low in self._climb(there, absent, end):
            if high.ret < low.call:
                return Contradiction(LATE, (high, *self._between(low, high, end), low))
        return None

    def _climb(self, there: ByElement, absent: ByElement, end: int) -> Iterator[tuple[Task, Task]]:
        """Go up the levels: each task, and of all that come before it the one called last. The adds
        of one level come after all that is below it, and in any order."""
        reads: dict[int, list[Task]] = {}
        for seen, read in self._reads:
            if read.ret <= end:
                reads.setdefault(len(seen), []).append(read)
        levels = [*reads, FOREVER]
        added: dict[int, list[Any]] = {level: [] for level in levels}
        for element, add in self._adds.items():
            level = levels[bisect_left(levels, self._level.get(element, FOREVER))]
            if add.ret <= end or level != FOREVER or element in there:
                added[level].append(element)
        late = Task("start", None, None, -1, -1, -1)
        for level in levels:
            below = late
            for element in added[level]:
                add = self._adds[element]
                before = max([below, *absent.get(element, ())], key=_CALL)
                yield add, before
                last = max(add, before, key=_CALL)
                for task in there.get(element, ()):
                    yield task, last
                late = max(late, last, key=_CALL)
            for read in reads.get(level, ()):
                yield read, late
            late = max([late, *reads.get(level, ())], key=_CALL)

    def _between(self, low: Task, high: Task, end: int) -> list[Task]:
        """What shows that `low` comes before `high`: an add, a read, or both, by what they saw."""
        if low.f == high.f == "read":
            missing = set(elements(high.result)) - set(elements(low.result))
            return [self._adds[next(iter(missing))]]
        tasks = [self._adds[tag(t.value)] for t in (low, high) if t.f == "contains"]
        first, second = tag(low.value), tag(high.value)
        if "read" in (low.f, high.f) or first == second:
            return tasks
        reads = (read for seen, read in self._reads if first in seen and second not in seen)
        return [*tasks, next(read for read in reads if read.ret <= end)]


# One element of a set: added once, removed, and asked for.


def kind_of(ops: Sequence[Task], end: int) -> str | None:
    """What is wrong with the operations on one element up to rank `end`, or None.

    Where no read of the whole set has to be placed, every operation is of one element, and a
    history is linearizable exactly if that of each element is (Herlihy and Wing 1990:
    linearizability is local). An element is absent until a moment p in the time of its add, then
    there until a moment q in the time of one of its removes, or for ever, then absent again.

    An answer "there" must have a moment between p and q in its time: call before q, return after p.
    An answer "absent", and every other remove that was answered, must have one outside: not both
    called after p and returned before q. So p may be as late as the add's return and the returns of
    all "there" allow: that leaves least between p and q, and what it rules out for q (a remove that
    had returned by then) only makes p and q one moment, for which case 2 is. Let P be this latest
    p, T the latest call of a "there". Then there is an order exactly if one of these holds:

    1 Some remove can have q = max(its call, T), where that is after P: it had not returned by then,
      and nothing that has to be outside was called after P and returned before q.
    2 Some remove can be at the same moment as the add, between max(its call, T, the add's call) and
      min(its return, P): nothing is between p and q.
    3 For ever: nothing that has to be outside was called after P.

    An add without an answer took effect exactly if somebody was told "there"; where nobody was,
    leave it out: removes of what is absent, and "absent", are always legal. A remove without an
    answer may be the one at q, and else is left out.
    """
    known = [known_at(task, end) for task in ops if task.call <= end]
    add = next((task for task in known if task.f == "add"), None)
    there = [task for task in known if task.f == "contains" and task.result and task.must]
    if add is None or not (add.must or there):
        return PHANTOM if there else None
    latest = min([add.ret, *map(_RET, there)])
    if latest < add.call:
        return PHANTOM
    removes = [task for task in known if task.f == "remove"]
    outside = removes + [task for task in known if task.f == "contains" and not task.result]
    soonest = min((task.ret for task in outside if task.call > latest), default=FOREVER)
    if soonest == FOREVER:
        return None
    asked = max(map(_CALL, there), default=-1)
    for remove in removes:
        q = max(remove.call, asked)
        is_later = latest < q < min(remove.ret, soonest)  # case 1
        is_at_once = q <= latest and max(q, add.call) < remove.ret  # case 2
        if is_later or is_at_once:
            return None
    return LOST
