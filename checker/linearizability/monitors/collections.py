"""The judge of queues, stacks and priority queues: which prefix is the first with a violation."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_of_rank
from weaklink.checker.linearizability.monitors import element_intervals
from weaklink.checker.linearizability.monitors.bad_prefix import (
    UNDECIDED,
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_shortest_bad_prefix,
    has_unique_values,
    return_ranks,
)
from weaklink.checker.linearizability.monitors.element_intervals import (
    DRAIN_RANK,
    NO_OP,
    CollectionOps,
    ElementOps,
    IntervalConflict,
    PresenceInterval,
)
from weaklink.checker.linearizability.search.common import run_to_completion
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import CollectionModel

PHANTOM = "never put in"  # the take, and the put if that was called too late
TAKEN_TWICE = "taken twice"  # the take that returned second, the first one, and the put

MAX_ASSIGNMENTS = 2_000  # at ways to give wild takes, for one prefix
MAX_INTERVALS_TO_MINIMIZE = 60  # lives of a clash, of which it is worth trying to do without some

INCONCLUSIVE = IntervalConflict("unsure", [])

# of lives and empty answers
ConflictFinder = Callable[
    [Sequence[PresenceInterval], Sequence[Operation]], IntervalConflict | None
]
# by value, the rank before which its wild take must be called
TakeDeadlines = dict[ElementOps, int]


class PutTakePair(NamedTuple):
    """The operations of one value: its put, and its take, None where there was none."""

    put: Operation
    take: Operation | None


class CollectionViolation(Contradiction, frozen=True, kw_only=True):
    """A clash of `pairs`, as a contradiction of tasks, which are by call.

    Of EMPTY, `offending_op` found nothing, though at each moment one of the values was inside. Of ORDER,
    `offending_op` is the take of the first value, which came out of its turn. `indeterminate_takes` takes may have taken
    some of the values. If there are any, the remaining tasks show why that does not help.
    """

    offending_op: Operation | None
    pairs: tuple[PutTakePair, ...]
    indeterminate_takes: tuple[Operation, ...]


class CollectionMonitor:
    """An exact algorithm (see checker/linearizability/monitors/registry.py) for one model, given
    its rules."""

    def __init__(self, model: type[CollectionModel], find_conflict: ConflictFinder) -> None:
        self._model = model
        self._find_conflict = find_conflict

    def is_applicable(self, model: Model, ops: Sequence[Operation]) -> bool:
        """Whether no value is put in twice."""
        return type(model) is self._model and has_unique_values(ops, self._model.put_op)

    def find_first_violation(self, model: Model, ops: Sequence[Operation]) -> PrefixSearch:
        """The rank of the return that ends the shortest prefix with a violation, or None, or
        UNDECIDED where there were too many ways in which takes without an answer may have taken
        something. Yields after every look at a prefix."""
        grouped = element_intervals.group_by_element(model, ops)
        excess_rank = min(map(_excess_take_rank, grouped.elements), default=FOREVER)
        ends = [rank for rank in return_ranks(ops) if rank < excess_rank]

        def check_prefix(end: int) -> PrefixSearch:
            prefix = _CollectionPrefix(self._find_conflict, grouped, min(end, ends[-1]))
            conflict = yield from prefix.check()
            if conflict is None or conflict is INCONCLUSIVE:
                return UNDECIDED if conflict is INCONCLUSIVE and end == WHOLE_HISTORY else None
            return end if prefix.indeterminate_takes else prefix.last_return(conflict)

        end = (yield from find_shortest_bad_prefix(check_prefix, ends)) if ends else None
        return excess_rank if end in (None, UNDECIDED) and excess_rank != FOREVER else end

    def explain_violation(
        self, model: Model, ops: Sequence[Operation], end: int
    ) -> Contradiction | None:
        """Why the prefix up to rank `end` has no order, or None."""
        grouped = element_intervals.group_by_element(model, ops)
        element = min(grouped.elements, key=_excess_take_rank, default=None)
        if element is None or _excess_take_rank(element) > end:
            prefix = _CollectionPrefix(self._find_conflict, grouped, end)
            conflict = run_to_completion(prefix.check())
            return (
                None
                if conflict is None or conflict is INCONCLUSIVE
                else prefix.to_violation(conflict)
            )
        if element.put.call < element.take.ret:
            return Contradiction(
                TAKEN_TWICE, (element.second_take, element.take, as_of_rank(element.put, end))
            )
        return Contradiction(
            PHANTOM, (element.take,) if element.put is NO_OP else (element.take, element.put)
        )


def _excess_take_rank(element: ElementOps) -> int:
    """The rank by which a value has been taken more often than it was put in, or FOREVER."""
    return element.take.ret if element.take.ret < element.put.call else element.second_take.ret


class _CollectionPrefix:
    """The tasks up to rank `end`, where no value is miscounted, and what their wild takes did.

    A *wild* take has no answer, so it may have taken any one value that nobody is known to have
    taken. If it was called at c, that value's life is leaving from c on, not only in the drain. The
    life gains by that, whichever rules hold, and the more the earlier c is. No other life loses. So
    there is an order exactly if wild takes can be given to values, one each, so that the lives have
    one. (A wild take that is given to none did not happen. A value whose own take had not returned
    by the end may be given one as well: then its own take did not happen.)

    First, all values that may be given one are left out: a clash without them is one whatever the
    wild takes did. Then there is a search for the values that are *due*: each needs a wild take
    that was called before some rank. All can have theirs exactly if, in the order of these ranks,
    each can have the first that is left. A clash stays as long as none of its lives gains, so one
    of them must be due earlier than it is now. Each is tried: first those that end the clash, as
    late as can be. If only one can gain, it has to end the clash. If none can, there is no order.
    """

    def __init__(self, find_conflict: ConflictFinder, grouped: CollectionOps, end: int) -> None:
        self._find_conflict, self._elements, self._end = find_conflict, grouped.elements, end
        self._empty_takes = [op for op in grouped.empty_takes if op.ret <= end]
        self.indeterminate_takes = [
            as_of_rank(op, end) for op in grouped.indeterminate_takes if op.call <= end
        ]
        # what was wrong with each way to give the wild takes
        self._conflicts: list[IntervalConflict] = []

    def check(self) -> Generator[None, None, IntervalConflict | None]:
        """A clash, if there is one however wild takes are given; UNSURE where there were too many
        ways to try. Yields after every look."""
        if not self.indeterminate_takes:
            return self._check_assignment({})
        if conflict := self._check_assignment(None):
            return conflict
        yield
        stack: list[Iterator[TakeDeadlines]] = [iter([{}])]
        while stack:
            if (deadlines := next(stack[-1], None)) is None:
                stack.pop()
            elif len(self._conflicts) >= MAX_ASSIGNMENTS:
                return INCONCLUSIVE
            elif (assignment := self._assign_takes(deadlines)) is not None:
                if (conflict := self._check_assignment(assignment)) is None:
                    return None
                self._conflicts.append(conflict := self._minimize(conflict))
                stack.append(self._candidate_deadlines(conflict, deadlines))
                yield
        return self._conflicts[0]

    def _check_assignment(
        self, assignment: dict[ElementOps, int] | None
    ) -> IntervalConflict | None:
        return self._find_conflict(
            element_intervals.presence_intervals(self._elements, self._end, assignment),
            self._empty_takes,
        )

    def _minimize(self, conflict: IntervalConflict) -> IntervalConflict:
        """Drop the lives that a clash does not need. (All operations of one value may be dropped:
        what has no order without them has none with them.)"""
        if len(conflict.intervals) > MAX_INTERVALS_TO_MINIMIZE:
            return conflict
        intervals = minimize_subset(
            conflict.intervals,
            lambda subset: self._find_conflict(subset, conflict.empty_takes) is not None,
        )
        return (
            intervals != conflict.intervals and self._find_conflict(intervals, conflict.empty_takes)
        ) or conflict

    def _assign_takes(self, deadlines: TakeDeadlines) -> dict[ElementOps, int] | None:
        """The call of a wild take for each value that is due, None where there are too few."""
        order = sorted(deadlines, key=deadlines.__getitem__)
        assignment = {
            element: take.call
            for element, take in zip(order, self.indeterminate_takes, strict=False)
        }
        return (
            assignment
            if all(assignment.get(element, FOREVER) < deadlines[element] for element in deadlines)
            else None
        )

    def _untaken_intervals(self, conflict: IntervalConflict) -> list[PresenceInterval]:
        """The lives that may be given a wild take."""
        return [
            interval for interval in conflict.intervals if interval.element.take.ret > self._end
        ]

    def _candidate_deadlines(
        self, conflict: IntervalConflict, deadlines: TakeDeadlines
    ) -> Iterator[TakeDeadlines]:
        """Who of a clash may be due by when, the likeliest first."""
        intervals = self._untaken_intervals(conflict)
        resolving = [
            (interval.element, rank)
            for interval in intervals
            if (rank := self._resolving_deadline(conflict, interval)) >= 0
        ]
        relaxing = [
            (interval.element, interval.take_call)
            for interval in intervals
            if interval.take_call > interval.put_call
        ]
        for candidates in (resolving, relaxing):
            candidates.sort(key=lambda candidate: (-candidate[1], candidate[0].index))
        for element, deadline in dict.fromkeys(
            resolving + relaxing if len(relaxing) > 1 else resolving
        ):
            yield {**deadlines, element: deadline}

    def _resolving_deadline(self, conflict: IntervalConflict, interval: PresenceInterval) -> int:
        """The last rank before which this life must be leaving so that the clash ends; -1 where no
        wild take is called early enough."""

        def is_too_late(take: Operation) -> bool:
            relaxed = replace(interval, take_call=max(take.call, interval.put_call))
            intervals = [relaxed if other is interval else other for other in conflict.intervals]
            return self._find_conflict(intervals, conflict.empty_takes) is not None

        relaxing_count = bisect_left(
            self.indeterminate_takes, interval.take_call, key=lambda take: take.call
        )
        resolving_count = bisect_left(
            self.indeterminate_takes, True, hi=relaxing_count, key=is_too_late
        )
        return self.indeterminate_takes[resolving_count - 1].call + 1 if resolving_count else -1

    def last_return(self, conflict: IntervalConflict) -> int:
        """The last return of a clash's operations. Its lives gain nothing in the prefix that ends
        there, so that has no order either, unless there are wild takes."""
        ranks = [
            rank
            for interval in conflict.intervals
            for rank in (interval.put_ret, interval.take_ret)
            if rank < DRAIN_RANK
        ]
        return max(ranks + [empty.ret for empty in conflict.empty_takes])

    def to_violation(self, conflict: IntervalConflict) -> CollectionViolation:
        """The clash that `judge` found, with all that it takes to see it."""
        conflict = conflict if self._conflicts else self._minimize(conflict)
        indeterminate = (
            self.indeterminate_takes
            if self._conflicts and self._untaken_intervals(conflict)
            else []
        )
        ops = [*indeterminate]
        for tried in self._conflicts if indeterminate else [conflict]:
            ops += [
                *tried.empty_takes,
                *(op for interval in tried.intervals for op in self._put_and_take(interval) if op),
            ]
        by_call = sorted({op.op_id: op for op in ops}.values(), key=lambda op: op.call)
        pairs = tuple(map(self._put_and_take, conflict.intervals))
        offending_op = conflict.empty_takes[0] if conflict.empty_takes else pairs[0].take
        return CollectionViolation(
            conflict.kind,
            tuple(by_call),
            offending_op=offending_op,
            pairs=pairs,
            indeterminate_takes=tuple(indeterminate),
        )

    def _put_and_take(self, interval: PresenceInterval) -> PutTakePair:
        """The put and the take of a value, as they were known at the end."""
        put, take, end = interval.element.put, interval.element.take, self._end
        return PutTakePair(
            as_of_rank(put, end), as_of_rank(take, end) if take.call <= end else None
        )
