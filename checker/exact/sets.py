"""Sets to which no element is added twice: which prefix is the first with a violation.

Where elements are removed, each is judged by itself (`kind_of`), which is exact as long as no read
of the whole set ties them together; where none is removed, reads of the whole set are judged, too
(`Levels`). Both at once need a search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.checker.encode.tasks import FOREVER, Task, known_at
from weaklink.checker.exact.prefixes import ALL, First, first_of, first_wrong, returns
from weaklink.checker.fewest import fewest
from weaklink.checker.model import Model, tag
from weaklink.checker.models.queue import Set, elements


class Violation(Struct, frozen=True):
    """Why there is no order: the kind, the operations, and whether reads of the `whole` set are
    judged: then the first of `tasks` is the one that is wrong (of LATE: it returned before the last
    was called, which comes before it)."""

    kind: str
    tasks: tuple[Task, ...]
    whole: bool


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are of a set as this file means it."""
    if type(model) is not Set:
        return False
    added: set[Any] = set()
    adds = 0
    is_read = is_removed = False
    for task in tasks:
        if task.f == "add":
            adds += 1
            added.add(tag(task.value))
        elif task.f == "remove":
            is_removed = True
        elif task.f == "read" and task.must:
            is_read = True
    return len(added) == adds and not (is_read and is_removed)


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


def _by_element(tasks: Sequence[Task]) -> dict[Any, list[Task]]:
    """The operations on each element; reads of the whole are none."""
    groups: dict[Any, list[Task]] = {}
    for task in tasks:
        if task.f in ("add", "remove") or (task.f == "contains" and task.must):
            groups.setdefault(tag(task.value), []).append(task)
    return groups


def violation(model: Model, tasks: Sequence[Task], end: int) -> Violation | None:
    """Why the prefix up to rank `end` has no order, or None."""
    if _is_whole(tasks):
        bad = Levels(tasks).wrong(end)
        if bad is None:
            return None
        known = {task.at: known_at(task, end) for task in bad.tasks}
        return Violation(bad.kind, tuple(known.values()), True)
    for ops in _by_element(tasks).values():
        kind = kind_of(ops, end)
        if kind is not None:
            core = _smallest([known_at(task, end) for task in ops if task.call <= end], kind)
            return Violation(kind, tuple(core), False)
    return None


def _smallest(ops: list[Task], kind: str) -> list[Task]:
    """Drop the answers that a contradiction of this kind does not need (what only observes may be
    dropped: what has no order without it has none with it)."""
    updates = [task for task in ops if task.f != "contains"]

    def beside(answers: list[Task]) -> list[Task]:
        return sorted(updates + answers, key=lambda task: task.call)

    asked = [task for task in ops if task.f == "contains" and task.must]
    return beside(fewest(asked, lambda some: kind_of(beside(some), ALL) == kind))


# Sets that only grow, and are read as a whole: elements added once, none removed.

PHANTOM = "never added"
DOUBLED = "twice in a read"
PARTED = "reads that part"
LATE = "out of order"


class Bad(Struct, frozen=True):
    """What is wrong: its kind, the rank of the return that shows it, and the operations; of LATE
    the first returned before the last was called, which comes before it by what was answered."""

    kind: str
    end: int
    tasks: tuple[Task, ...]


class Levels:
    """The tasks of a set by level. `early` is the first thing that is wrong with reads by
    themselves; reads from there on are left out.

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
        self.adds = {tag(t.value): t for t in tasks if t.f == "add"}
        self.asked = [t for t in tasks if t.f == "contains" and t.ret != FOREVER]
        self.early: Bad | None = None
        self.reads: list[tuple[int, frozenset[Any], Task]] = []  # by size
        reads = [t for t in tasks if t.f == "read" and t.ret != FOREVER]
        for task in sorted(reads, key=lambda t: t.ret):
            self.early = self._place(task)
            if self.early is not None:
                break
        self.level: dict[Any, int] = {}
        size = -1
        self.levels: list[list[Task]] = []
        before: frozenset[Any] = frozenset()
        for now, seen, task in self.reads:
            if now > size:
                self.levels.append([])
                for element in seen - before:
                    self.level[element] = len(self.levels) - 1
                before, size = seen, now
            self.levels[-1].append(task)

    def _place(self, task: Task) -> Bad | None:
        """Put a read among the others by size, if it fits to those beside it."""
        listed = elements(task.result)
        seen = frozenset(listed)
        if len(listed) > len(seen):
            return Bad(DOUBLED, task.ret, (task,))
        for element in seen:
            add = self.adds.get(element)
            if add is None or add.call > task.ret:
                return Bad(PHANTOM, task.ret, (task,) if add is None else (task, add))
        place = bisect_left(self.reads, len(seen), key=lambda read: read[0])
        for i in (place - 1, place):
            if 0 <= i < len(self.reads):
                _, other, by = self.reads[i]
                if not (other <= seen or seen <= other):
                    return Bad(PARTED, task.ret, (task, by))
        self.reads.insert(place, (len(seen), seen, task))
        return None

    def wrong(self, end: int) -> Bad | None:
        """What is wrong with the prefix up to rank `end`, or None."""
        if self.early is not None and self.early.end <= end:
            return self.early
        return _Climb(self, end).climb()


class _Climb:
    """The way up the levels of a prefix."""

    def __init__(self, levels: Levels, end: int) -> None:
        self._levels = levels
        self._end = end
        self._late: Task | None = None  # of all that lies below, the one called last
        self._there: dict[Any, list[Task]] = {}
        self._absent: dict[Any, list[Task]] = {}
        for task in levels.asked:
            if task.ret <= end:
                group = self._there if task.result else self._absent
                group.setdefault(tag(task.value), []).append(task)

    def climb(self) -> Bad | None:
        """The first thing that comes too late."""
        for element, tasks in self._there.items():
            add = self._levels.adds.get(element)
            first = min(tasks, key=lambda t: t.ret)
            if add is None or add.call > first.ret:
                known = () if add is None else (add,)
                return Bad(PHANTOM, first.ret, (first, *known))
        seen = [[t for t in level if t.ret <= self._end] for level in self._levels.levels]
        used = [level for level, tasks in enumerate(seen) if tasks]
        above: list[list[Any]] = [[] for _ in range(len(used) + 1)]
        for element, add in self._levels.adds.items():
            level = self._levels.level.get(element, len(seen))
            place = bisect_left(used, level)
            if add.call > self._end:
                continue
            if add.ret <= self._end or place < len(used) or element in self._there:
                above[place].append(element)
        for place, group in enumerate(above):
            bad = self._group(group)
            if bad is None and place < len(used):
                bad = self._reads(seen[used[place]])
            if bad is not None:
                return bad
        return None

    def _group(self, group: Sequence[Any]) -> Bad | None:
        """The adds on one level: each comes after all below, and nothing of it before another."""
        below, late = self._late, self._late
        for element in group:
            add = self._levels.adds[element]
            before = max(
                [*([below] if below else []), *self._absent.get(element, ())],
                key=lambda t: t.call,
                default=None,
            )
            bad = self._check(add, before)
            last = add if before is None or add.call > before.call else before
            for task in self._there.get(element, ()):
                bad = bad or self._check(task, last)
            if bad is not None:
                return bad
            late = last if late is None or last.call > late.call else late
        self._late = late
        return None

    def _reads(self, reads: Sequence[Task]) -> Bad | None:
        for task in reads:
            bad = self._check(task, self._late)
            if bad is not None:
                return bad
        last = max(reads, key=lambda t: t.call)
        self._late = last if self._late is None or last.call > self._late.call else self._late
        return None

    def _check(self, task: Task, before: Task | None) -> Bad | None:
        ret = task.ret if task.ret <= self._end else FOREVER
        if before is None or ret > before.call:
            return None
        return Bad(LATE, self._end, (task, *self._between(before, task), before))

    def _between(self, low: Task, high: Task) -> list[Task]:
        """What shows that `low` comes before `high`: an add, a read, or both, by what they saw."""
        tasks = []
        if low.f == "contains":
            tasks.append(self._levels.adds[tag(low.value)])
        if high.f == "contains":
            tasks.append(self._levels.adds[tag(high.value)])
        ends = [tag(t.value) for t in (low, high) if t.f in ("add", "contains")]
        if len(ends) == 2 and ends[0] != ends[1]:
            level = self._levels.level[ends[0]]
            reads = [t for place in self._levels.levels[level:] for t in place]
            tasks += [
                t for t in reads if t.ret <= self._end and tag(high.value) not in elements(t.result)
            ][:1]
        if low.f == high.f == "read":
            missing = set(elements(high.result)) - set(elements(low.result))
            tasks.append(self._levels.adds[next(iter(missing))])
        return tasks


# One element of a set: added once, removed, and asked for.

LOST = "absent or there"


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
    add: Task | None = None
    there: list[tuple[int, int]] = []  # call and return, of each
    absent: list[tuple[int, int]] = []
    removes: list[tuple[int, int]] = []
    for task in ops:
        if task.call > end:
            break
        if task.f == "add":
            add = task
        elif task.f == "remove":
            removes.append((task.call, _ret(task, end)))
        elif task.ret <= end:
            (there if task.result else absent).append((task.call, task.ret))
    if add is None or (add.ret > end and not there):
        return PHANTOM if there else None
    latest = min([_ret(add, end), *(ret for _, ret in there)])
    if latest < add.call:
        return PHANTOM
    asked = max((call for call, _ in there), default=-1)
    outside = [*absent, *(remove for remove in removes if remove[1] <= end)]
    soonest = min((ret for call, ret in outside if call > latest), default=FOREVER)
    if soonest == FOREVER:
        return None
    for call, ret in removes:
        q = max(call, asked)
        if q > latest:
            if q < ret and soonest > q:
                return None
        elif max(q, add.call) < ret:
            return None
    return LOST


def _ret(task: Task, end: int) -> int:
    return task.ret if task.ret <= end else FOREVER
