"""The monitor for sets in which no element is added twice.

If elements are removed, each element is checked separately (`check_element`). This is exact as long
as no read of the whole set links them. If no element is removed, reads of the whole set are checked
too (`GrowOnlySetLevels`). A history with both removes and whole-set reads needs a search,
but a violation that concerns a single element is found without one (`find_element_violation`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Any

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_first_bad_return,
    find_shortest_bad_prefix,
    has_unique_values,
    return_ranks,
)
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_of_rank
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import SetModel, element_keys
from weaklink.harness.history.values import value_key

PHANTOM = "never added"  # ops: the observer, and the add if it was called too late
DUPLICATE = "duplicate element"  # ops: the read
DIVERGENT_READS = "divergent reads"  # ops: both reads
# The first operation must follow the last, but returned before the last was called.
OUT_OF_ORDER = "out of order"
# ops: operations on one element, in a set with removes; value: the element
WRONG_MEMBERSHIP = "wrong membership"

PROJECTED_OPS_PER_SLICE = 2_000

OpsByElement = dict[Any, list[Operation]]
_CALL = attrgetter("call")
_RET = attrgetter("ret")


def is_applicable(model: Model, ops: Sequence[Operation]) -> bool:
    """Return whether this module's fast set algorithms can check `ops`.

    The model must be a set, and no element may be added twice. In addition, the history must not
    contain both removes and successful reads of the whole set.
    """
    if type(model) is not SetModel or not has_unique_values(ops, "add"):
        return False
    return _is_grow_only(ops) or not any(op.f == "read" and op.is_certain for op in ops)


def find_first_violation(model: Model, ops: Sequence[Operation]) -> PrefixSearch:
    """Find the first response at which a set's history stops being linearizable.

    The generator yields periodically, so that the caller can pause it. It returns the event number
    of that response, or None if the history is linearizable.
    """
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
    """Check the history of a grow-only set up to event number `end`.

    Returns None if that part of the history is linearizable. Otherwise, returns an event number, at
    most `end`, by which the history is already not linearizable. To speed up the caller's binary
    search, the last return among the conflicting operations is preferred to `end`.
    """
    violation = levels.check_prefix(end)
    if violation is None:
        return None
    guess = max(op.ret for op in violation.ops if op.ret <= end)
    return guess if guess == end or levels.check_prefix(guess) else end


def _is_grow_only(ops: Sequence[Operation]) -> bool:
    return not any(op.f == "remove" for op in ops)


def _group_by_element(ops: Iterable[Operation]) -> OpsByElement:
    """Group adds, removes and completed lookups by element, ignoring whole-set reads."""
    groups: OpsByElement = {}
    for op in ops:
        if op.f in ("add", "remove") or (op.f == "contains" and op.is_certain):
            groups.setdefault(value_key(op.value), []).append(op)
    return groups


def explain_violation(model: Model, ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Return the contradiction in a set's history up to event number `end`.

    Returns None if that part of the history is linearizable.
    """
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
            return Contradiction(kind, tuple(minimal), minimal[0].value)
    return None


def _minimize(ops: list[Operation], kind: str) -> list[Operation]:
    """Drop the `contains` operations that are not needed to show the set violation `kind`.

    This is sound because removing a read-only operation keeps a history linearizable.
    """
    updates = [op for op in ops if op.f != "contains"]

    def with_updates(subset: list[Operation]) -> list[Operation]:
        return sorted(updates + subset, key=_CALL)

    lookups = [op for op in ops if op.f == "contains" and op.is_certain]
    return with_updates(
        minimize_subset(
            lookups, lambda subset: check_element(with_updates(subset), WHOLE_HISTORY) == kind
        )
    )


# Grow-only sets with whole-set reads.


class GrowOnlySetLevels:
    """The operations on a grow-only set, arranged in levels by the size of each read.

    Every response only imposes precedence constraints. A read follows the adds of the elements that
    it contains, and precedes all other adds. A positive lookup follows the add of its element, and
    a negative lookup precedes it. The history is therefore linearizable if and only if these
    constraints and real time form no cycle. (An indeterminate add is included only if its element
    was observed. Otherwise, omitting it invalidates no response.)

    1. Of any two reads, one is a subset of the other, or each would precede the other
       (DIVERGENT_READS). Reads therefore form *levels*. An element belongs to the lowest level that
       contains it, or is above all levels if no read does.
    2. No read contains an element twice (DUPLICATE), or one that was never added (PHANTOM).
    3. A shortest cycle has exactly one real-time edge. Suppose it had two, b -> c and d -> a, with
       responses ordering a <= b and c <= d. Then real time also has b -> a or d -> c, which closes
       a shorter cycle. So it suffices to ascend the levels, tracking the latest call: no operation
       may return before one of its predecessors is called (OUT_OF_ORDER).
    """

    def __init__(self, ops: Sequence[Operation]) -> None:
        """Prepare a linearizability check of `ops`, the operations on a grow-only set.

        The reads of the whole set are sorted by size, and compared with each other. The first
        impossible read is saved, and `check_prefix` reports it later.
        """
        self._adds = {value_key(op.value): op for op in ops if op.f == "add"}
        self._lookups = [op for op in ops if op.f == "contains" and op.is_certain]
        # sorted by size, which is the level
        self._reads: list[tuple[frozenset[Any], Operation]] = []
        reads = sorted((op for op in ops if op.f == "read" and op.is_certain), key=_RET)
        # The first violation among the reads alone. Reads that return later are not inserted.
        self._read_violation = next(filter(None, map(self._insert_read, reads)), None)
        self._element_level = {
            element: len(larger)
            for smaller, larger in pairwise([frozenset(), *(seen for seen, _ in self._reads)])
            if len(smaller) < len(larger)
            for element in larger - smaller
        }

    def _insert_read(self, read: Operation) -> Contradiction | None:
        """Record a read of the whole set, and return None if its result is possible.

        Return a contradiction instead in any of these cases: the result has a duplicate element;
        the result has an element that had not been added; or this read and another read each saw an
        element that the other missed.
        """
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
        """Return a contradiction if a read or lookup saw an element before it was added."""
        for element in seen:
            add = self._adds.get(element)
            if add is None or add.call > observer.ret:
                return Contradiction(PHANTOM, (observer,) if add is None else (observer, add))
        return None

    def check_prefix(self, end: int) -> Contradiction | None:
        """Check the set's history up to event number `end` for linearizability.

        Returns the contradiction that was found, or None if that part of the history is
        linearizable.
        """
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
        """Yield `(later, earlier)` pairs of set operations that must take effect in order.

        For example, an add must take effect before a read that saw its element. If several
        operations must precede `later`, then `earlier` is the one that was called last.

        `present` maps each element to the lookups that found it, and `absent` to the lookups that
        did not. Responses after event number `end` are ignored.
        """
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
        """Return the set operations that prove that `earlier` took effect before `later`.

        For example, if both are reads, the proof is the add of an element that only `later` saw.
        The proof uses only reads that returned by event number `end`.
        """
        if earlier.f == later.f == "read":
            missing = set(element_keys(later.result)) - set(element_keys(earlier.result))
            return [self._adds[next(iter(missing))]]
        ops = [self._adds[value_key(op.value)] for op in (earlier, later) if op.f == "contains"]
        first = value_key(earlier.value)
        second = value_key(later.value)
        if "read" in (earlier.f, later.f) or first == second:
            return ops
        reads = (read for seen, read in self._reads if first in seen and second not in seen)
        return [*ops, next(read for read in reads if read.ret <= end)]


# Sets with removes, checked one element at a time.


def find_element_violation(ops: Sequence[Operation]) -> PrefixSearch:
    """Find the first response that is impossible for a single element, in any history of a set.

    A linearization of the set is also one of each projection, so the prefix that ends with this
    response is not linearizable. The converse is false: a result of None proves nothing.
    """
    first = FOREVER
    work = 0
    for projection in _iter_projections(ops):
        if _is_violated(projection, first - 1):
            ends = return_ranks(projection)
            first = ends[bisect_left(ends, True, key=partial(_is_violated, projection))]
        if (work := work + len(projection)) > PROJECTED_OPS_PER_SLICE:
            work = 0
            yield
    return None if first == FOREVER else first


def _is_violated(element_ops: Sequence[Operation], end: int) -> bool:
    return check_element(element_ops, end) is not None


def explain_element_violation(ops: Sequence[Operation], end: int) -> Contradiction | None:
    """Return a contradiction in one element's projection up to rank `end`, or None."""
    for projection in _iter_projections(ops):
        if kind := check_element(projection, end):
            invoked = [as_of_rank(op, end) for op in projection if op.call <= end or op.f == "add"]
            return Contradiction(kind, tuple(_minimize(invoked, kind)), projection[0].value)
    return None


def _iter_projections(ops: Sequence[Operation]) -> Iterator[list[Operation]]:
    """Yield the operations on each element that is added at most once, with reads as lookups."""
    groups = _group_by_element(ops)
    reads = [
        (op, dict(zip(element_keys(op.result), op.result or (), strict=True)))
        for op in ops
        if op.f == "read" and op.is_certain
    ]
    elements = {key: group[0].value for key, group in groups.items()}
    for _, seen in reads:
        elements.update(seen)
    for key, element in elements.items():
        group = groups.get(key, [])
        if has_unique_values(group, "add"):
            yield group + [
                Operation("contains", element, key in seen, op.call, op.ret, op.op_id)
                for op, seen in reads
            ]


def check_element(ops: Sequence[Operation], end: int) -> str | None:
    """Return the kind of violation among one element's operations up to rank `end`, or None.

    Without whole-set reads, every operation concerns one element, and a history is linearizable if
    and only if each element's history is (locality; Herlihy and Wing 1990). An element is absent
    until a point p during its add. It is then present until a point q during one of its removes, or
    forever.

    A positive lookup must overlap the span from p to q: it is called before q and returns after p.
    A negative lookup, and every other completed remove, must reach *outside* that span: it cannot
    both be called after p and return before q. So p can be as late as the returns of the add and of
    all positive lookups allow. That minimizes the span. It only excludes removes that had returned
    by then, and for those p and q can coincide (case 2). Let P be this latest p, and T the latest
    call of a positive lookup. The history is linearizable if and only if one of these holds:

    1. Some remove can take effect at q = max(its call, T), with q > P. It has not returned by q,
       and no operation that must reach outside is called after P and returns before q.
    2. Some remove can take effect together with the add, between max(its call, T, the add's call)
       and min(its return, P). The span is then empty.
    3. The element stays forever: no operation that must reach outside is called after P.

    An indeterminate add is included if and only if a lookup saw the element. Otherwise it is
    omitted, which makes all removes and negative lookups legal. An indeterminate remove is either
    the one at q, or omitted.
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
