"""Sets to which no element is added twice: which prefix is the first with a violation.

Where elements are removed, each is judged by itself (`check_element`), which is exact as long as no read
of the whole set ties them together; where none is removed, reads of the whole set are judged, too
(`GrowOnlySetLevels`). Both at once need a search.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Any

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_of_rank
from weaklink.checker.linearizability.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_first_bad_return,
    find_shortest_bad_prefix,
    has_unique_values,
    return_ranks,
)
from weaklink.checker.models.base import Model, strict_key
from weaklink.checker.models.collections import SetModel, element_keys

PHANTOM = "never added"  # who saw the element, and its add if that was called too late
DUPLICATE = "twice in a read"  # the read
DIVERGENT_READS = "reads that part"  # both reads
# the first task returned before the last was called, which comes before it
OUT_OF_ORDER = "out of order"
# operations on one element of a set from which some are removed
WRONG_MEMBERSHIP = "absent or there"

OpsByElement = dict[Any, list[Operation]]
_CALL, _RET = attrgetter("call"), attrgetter("ret")


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Whether these tasks are of a set as this file means it."""
    if type(model) is not SetModel or not has_unique_values(ops, "add"):
        return False
    return _is_grow_only(ops) or not any(op.f == "read" and op.is_certain for op in ops)


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """The rank of the return that ends the shortest prefix with a violation, or None. Yields after
    every look at a prefix, or at an element."""
    if _is_grow_only(ops):
        return (
            yield from find_shortest_bad_prefix(
                partial(_check_prefix, GrowOnlySetLevels(ops)), return_ranks(ops)
            )
        )
    ends = []
    for element_ops in _group_by_element(ops).values():
        if (
            end := (
                yield from find_first_bad_return(partial(check_element, element_ops), element_ops)
            )
        ) is not None:
            ends.append(end)
            yield
    return min(ends, default=None)


def _check_prefix(levels: GrowOnlySetLevels, end: int) -> int | None:
    """Judge a prefix of a set that only grows, for `find_shortest_bad_prefix`. What is wrong is mostly complete at
    the last return of its operations."""
    violation = levels.check_prefix(end)
    if violation is None:
        return None
    guess = max(op.ret for op in violation.ops if op.ret <= end)
    return guess if guess == end or levels.check_prefix(guess) else end


def _is_grow_only(ops: Sequence[Operation]) -> bool:
    return not any(op.f == "remove" for op in ops)


def _group_by_element(ops: Iterable[Operation]) -> OpsByElement:
    """The operations on each element; reads of the whole are none."""
    groups: OpsByElement = {}
    for op in ops:
        if op.f in ("add", "remove") or (op.f == "contains" and op.is_certain):
            groups.setdefault(strict_key(op.value), []).append(op)
    return groups


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None."""
    if _is_grow_only(ops):
        violation = GrowOnlySetLevels(ops).check_prefix(end)
        if violation is None:
            return None
        return Contradiction(
            violation.kind, tuple({op.op_id: as_of_rank(op, end) for op in violation.ops}.values())
        )
    for element_ops in _group_by_element(ops).values():
        if kind := check_element(element_ops, end):
            minimal = _minimize([as_of_rank(op, end) for op in element_ops if op.call <= end], kind)
            return Contradiction(kind, tuple(minimal))
    return None


def _minimize(ops: list[Operation], kind: str) -> list[Operation]:
    """Drop the answers that a contradiction of this kind does not need (what only observes may be
    dropped: what has no order without it has none with it)."""
    updates = [op for op in ops if op.f != "contains"]

    def with_updates(subset: list[Operation]) -> list[Operation]:
        return sorted(updates + subset, key=_CALL)

    lookups = [op for op in ops if op.f == "contains" and op.is_certain]
    return with_updates(
        minimize_subset(
            lookups, lambda subset: check_element(with_updates(subset), WHOLE_HISTORY) == kind
        )
    )


# Sets that only grow, and are read as a whole: elements added once, none removed.


class GrowOnlySetLevels:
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

    def __init__(self, ops: Sequence[Operation]) -> None:
        self._adds = {strict_key(op.value): op for op in ops if op.f == "add"}
        self._lookups = [op for op in ops if op.f == "contains" and op.is_certain]
        self._reads: list[tuple[frozenset[Any], Operation]] = []  # by size, which names a level
        reads = sorted((op for op in ops if op.f == "read" and op.is_certain), key=_RET)
        # The first thing that is wrong with reads by themselves. Later reads are left out.
        self._read_violation = next(filter(None, map(self._insert_read, reads)), None)
        self._element_level = {
            element: len(larger)
            for smaller, larger in pairwise([frozenset(), *(seen for seen, _ in self._reads)])
            if len(smaller) < len(larger)
            for element in larger - smaller
        }

    def _insert_read(self, read: Operation) -> Contradiction | None:
        """Put a read among the others by size, if it fits to those beside it."""
        listed = element_keys(read.result)
        seen = frozenset(listed)
        if len(listed) > len(seen):
            return Contradiction(DUPLICATE, (read,))
        if phantom := self._find_phantom(read, seen):
            return phantom
        index = bisect_left(self._reads, len(seen), key=lambda read: len(read[0]))
        for other, other_read in self._reads[max(index - 1, 0) : index + 1]:
            if not (other <= seen or seen <= other):
                return Contradiction(DIVERGENT_READS, (read, other_read))
        self._reads.insert(index, (seen, read))
        return None

    def _find_phantom(self, observer: Operation, seen: Iterable[Any]) -> Contradiction | None:
        for element in seen:
            add = self._adds.get(element)
            if add is None or add.call > observer.ret:
                return Contradiction(PHANTOM, (observer,) if add is None else (observer, add))
        return None

    def check_prefix(self, end: int) -> Contradiction | None:
        """What is wrong with the prefix up to rank `end`, or None."""
        if self._read_violation and self._read_violation.ops[0].ret <= end:
            return self._read_violation
        present = _group_by_element(op for op in self._lookups if op.ret <= end and op.result)
        absent = _group_by_element(op for op in self._lookups if op.ret <= end and not op.result)
        for element, ops in present.items():
            if phantom := self._find_phantom(min(ops, key=_RET), [element]):
                return phantom
        for later, earlier in self._iter_precedence(present, absent, end):
            if later.ret < earlier.call:
                return Contradiction(
                    OUT_OF_ORDER, (later, *self._order_witnesses(earlier, later, end), earlier)
                )
        return None

    def _iter_precedence(
        self, present: OpsByElement, absent: OpsByElement, end: int
    ) -> Iterator[tuple[Operation, Operation]]:
        """Go up the levels: each task, and of all that come before it the one called last. The adds
        of one level come after all that is below it, and in any order."""
        reads: dict[int, list[Operation]] = {}
        for seen, read in self._reads:
            if read.ret <= end:
                reads.setdefault(len(seen), []).append(read)
        levels = [*reads, FOREVER]
        added: dict[int, list[Any]] = {level: [] for level in levels}
        for element, add in self._adds.items():
            level = levels[bisect_left(levels, self._element_level.get(element, FOREVER))]
            if add.ret <= end or level != FOREVER or element in present:
                added[level].append(element)
        last_called = Operation("start", None, None, -1, -1, -1)
        for level in levels:
            below = last_called
            for element in added[level]:
                add = self._adds[element]
                before = max([below, *absent.get(element, ())], key=_CALL)
                yield add, before
                last = max(add, before, key=_CALL)
                for op in present.get(element, ()):
                    yield op, last
                last_called = max(last_called, last, key=_CALL)
            for read in reads.get(level, ()):
                yield read, last_called
            last_called = max([last_called, *reads.get(level, ())], key=_CALL)

    def _order_witnesses(self, earlier: Operation, later: Operation, end: int) -> list[Operation]:
        """What shows that `earlier` comes before `later`: an add, a read, or both, by what they saw."""
        if earlier.f == later.f == "read":
            missing = set(element_keys(later.result)) - set(element_keys(earlier.result))
            return [self._adds[next(iter(missing))]]
        ops = [self._adds[strict_key(op.value)] for op in (earlier, later) if op.f == "contains"]
        first, second = strict_key(earlier.value), strict_key(later.value)
        if "read" in (earlier.f, later.f) or first == second:
            return ops
        reads = (read for seen, read in self._reads if first in seen and second not in seen)
        return [*ops, next(read for read in reads if read.ret <= end)]


# One element of a set: added once, removed, and asked for.


def check_element(ops: Sequence[Operation], end: int) -> str | None:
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
    invoked = [as_of_rank(op, end) for op in ops if op.call <= end]
    add = next((op for op in invoked if op.f == "add"), None)
    present = [op for op in invoked if op.f == "contains" and op.result and op.is_certain]
    if add is None or not (add.is_certain or present):
        return PHANTOM if present else None
    latest = min([add.ret, *map(_RET, present)])
    if latest < add.call:
        return PHANTOM
    removes = [op for op in invoked if op.f == "remove"]
    outside = removes + [op for op in invoked if op.f == "contains" and not op.result]
    absent_by = min((op.ret for op in outside if op.call > latest), default=FOREVER)
    if absent_by == FOREVER:
        return None
    last_present_call = max(map(_CALL, present), default=-1)
    for remove in removes:
        q = max(remove.call, last_present_call)
        is_later = latest < q < min(remove.ret, absent_by)  # case 1
        is_simultaneous = q <= latest and max(q, add.call) < remove.ret  # case 2
        if is_later or is_simultaneous:
            return None
    return WRONG_MEMBERSHIP
