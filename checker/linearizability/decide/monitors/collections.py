"""The monitor for queues, stacks and priority queues in which no value is inserted twice."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.linearizability.decide.monitors import element_intervals
from weaklink.checker.linearizability.decide.monitors.bad_prefix import (
    UNDECIDED,
    WHOLE_HISTORY,
    Contradiction,
    PrefixSearch,
    find_shortest_bad_prefix,
    has_unique_values,
    return_ranks,
)
from weaklink.checker.linearizability.decide.monitors.element_intervals import (
    DRAIN_RANK,
    NO_OP,
    CollectionOps,
    ElementOps,
    IntervalConflict,
    PresenceInterval,
)
from weaklink.checker.linearizability.decide.search.common import run_to_completion
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation, as_of_rank
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import CollectionModel

PHANTOM = "never inserted"  # ops: the take, and the put if it was called too late
TAKEN_TWICE = "taken twice"  # ops: the take that returned second, the first take, and the put

MAX_ASSIGNMENTS = 2_000  # assignments of indeterminate takes to try for one prefix
MAX_INTERVALS_TO_MINIMIZE = 60  # Larger conflicts are not minimized.

INCONCLUSIVE = IntervalConflict("inconclusive", [])

# Takes the presence intervals and the takes that found the collection empty.
ConflictFinder = Callable[
    [Sequence[PresenceInterval], Sequence[Operation]], IntervalConflict | None
]
# For each element, the rank before which its indeterminate take must be called.
TakeDeadlines = dict[ElementOps, int]


class PutTakePair(NamedTuple):
    """The put of one value, and its take (None if it was not taken)."""

    put: Operation
    take: Operation | None


class CollectionViolation(Contradiction, frozen=True, kw_only=True):
    """A conflict between the values in `pairs`. `ops` is sorted by call.

    Attributes:
        offending_op: For NOT_EMPTY, the take that found the collection empty although some value
            was present throughout. For OUT_OF_ORDER, the take of the first pair, which returned its
            value out of turn.
        pairs: The put and take of each value involved.
        indeterminate_takes: The takes that may have removed some of these values. If there are any,
            the other operations in `ops` show why that does not resolve the conflict.
    """

    offending_op: Operation | None
    pairs: tuple[PutTakePair, ...]
    indeterminate_takes: tuple[Operation, ...]


class CollectionMonitor:
    """A `LinearizabilityMonitor` for one collection model, with the rules in `find_conflict`.

    `find_conflict` applies that collection's ordering rules. It takes the intervals in which each
    value was present and the removals that found nothing, and returns a conflict or None.
    """

    def __init__(self, model: type[CollectionModel], find_conflict: ConflictFinder) -> None:
        self._model = model
        self._find_conflict = find_conflict

    def is_applicable(self, model: Model, ops: Sequence[Operation]) -> bool:
        """Return whether this queue or stack check can decide the history `ops`.

        The check requires that `model` has the class given to the constructor, and that no value is
        inserted twice.
        """
        return type(model) is self._model and has_unique_values(ops, self._model.put_op)

    def find_first_violation(self, model: Model, ops: Sequence[Operation]) -> PrefixSearch:
        """Find the first response at which a queue or stack stops being linearizable.

        This is a generator, which yields after each prefix of the history that it checks.

        Returns:
            The event number of that response, or None if the whole history is linearizable. The
                result is UNDECIDED if there are too many ways to match values to removals with an
                unknown outcome.
        """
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
        """Explain why a queue or stack's history is not linearizable up to event number `end`.

        Returns the contradicting operations, or None if no contradiction is found.
        """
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
    """Return the event number at which a value had been removed more often than inserted.

    Returns FOREVER if that never happens.
    """
    return element.take.ret if element.take.ret < element.put.call else element.second_take.ret


class _CollectionPrefix:
    """The prefix up to rank `end`, with a search for what its indeterminate takes removed.

    No value in the prefix may be taken more often than it was inserted.

    An indeterminate take may have removed any one value that is not known to be taken. If the take
    was called at rank c, that value's `take_call` moves from the final drain to c. This *relaxes*
    its interval under the rules of every collection, the more so the earlier c is, and tightens no
    other interval. The prefix is therefore linearizable if and only if the indeterminate takes can
    be assigned to values, one each, so that the intervals have no conflict. (An unassigned take did
    not happen. A value whose take is still pending at `end` may be assigned one too; then the
    pending take did not happen.)

    The check first omits all values that could be assigned a take, because a conflict among the
    others holds under every assignment. It then searches over *deadlines*: a value with a deadline
    needs an indeterminate take that was called before that rank. A set of deadlines can be met if
    and only if assigning the earliest remaining take, in deadline order, meets them all. A conflict
    persists until one of its intervals is relaxed, so one of its values needs an earlier deadline.
    The search tries each, starting with those that resolve the conflict, and with the latest
    deadline that does so. If only one interval can be relaxed, it must resolve the conflict. If
    none can, the prefix is not linearizable.
    """

    def __init__(self, find_conflict: ConflictFinder, grouped: CollectionOps, end: int) -> None:
        self._find_conflict = find_conflict
        self._elements = grouped.elements
        self._end = end
        self._empty_takes = [op for op in grouped.empty_takes if op.ret <= end]
        self.indeterminate_takes = [
            as_of_rank(op, end) for op in grouped.indeterminate_takes if op.call <= end
        ]
        # The conflict found under each assignment that was tried.
        self._conflicts: list[IntervalConflict] = []

    def check(self) -> Generator[None, None, IntervalConflict | None]:
        """Check whether this prefix of a queue or stack's history is linearizable.

        A removal with an unknown outcome may have taken any value. This generator tries different
        assignments of values to such removals, and yields after each attempt.

        Returns:
            None if some assignment is linearizable, a conflict if none is, or INCONCLUSIVE if there
                are too many assignments to try.
        """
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
                conflict = self._minimize(conflict)
                self._conflicts.append(conflict)
                stack.append(self._candidate_deadlines(conflict, deadlines))
                yield
        return self._conflicts[0]

    def _check_assignment(
        self, assignment: dict[ElementOps, int] | None
    ) -> IntervalConflict | None:
        """Return the conflict, if any, under one choice of what the indeterminate removals took.

        `assignment` maps each value to the call position of its removal. If it is None, values that
        were not definitely removed are ignored.
        """
        return self._find_conflict(
            element_intervals.presence_intervals(self._elements, self._end, assignment),
            self._empty_takes,
        )

    def _minimize(self, conflict: IntervalConflict) -> IntervalConflict:
        """Shrink a queue or stack conflict to the values that are needed to show it.

        This is sound because removing all operations on one value keeps a history linearizable.
        """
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
        """Match values to the removals with an unknown outcome that may have taken them.

        `deadlines` maps each value to the event number before which its removal must be called. The
        value with the earliest deadline gets the earliest removal, and so on.

        Returns:
            For each value, the event number at which its removal was called. None means that the
                deadlines cannot all be met.
        """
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
        """Return the intervals in `conflict` whose values are not known to have been removed."""
        return [
            interval for interval in conflict.intervals if interval.element.take.ret > self._end
        ]

    def _candidate_deadlines(
        self, conflict: IntervalConflict, deadlines: TakeDeadlines
    ) -> Iterator[TakeDeadlines]:
        """Yield the next sets of removal deadlines for the search to try after `conflict`.

        A deadline is the event number before which a removal with an unknown outcome must be called
        in order to take a value. Each result is a copy of `deadlines` with an earlier deadline for
        one value in `conflict`. Changes that resolve the conflict come first.
        """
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
        choices = resolving + relaxing if len(relaxing) > 1 else resolving
        for element, deadline in dict.fromkeys(choices):
            yield {**deadlines, element: deadline}

    def _resolving_deadline(self, conflict: IntervalConflict, interval: PresenceInterval) -> int:
        """Return the latest deadline for removing a value that makes `conflict` go away.

        `conflict` is a set of queue or stack operations that cannot be linearized. `interval` is
        the period in which one of its values was in the collection. A removal with an unknown
        outcome may have taken that value, which would shorten the period.

        Returns:
            The event number before which such a removal must be called, or -1 if none was called
                early enough.
        """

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
        """Return the event number at which the last operation in `conflict` returned.

        The history up to that event is already non-linearizable, provided that every removal has a
        known outcome.
        """
        ranks = [
            rank
            for interval in conflict.intervals
            for rank in (interval.put_ret, interval.take_ret)
            if rank < DRAIN_RANK
        ]
        return max(ranks + [empty.ret for empty in conflict.empty_takes])

    def to_violation(self, conflict: IntervalConflict) -> CollectionViolation:
        """Convert a conflict from `check` to a violation with all its supporting operations."""
        if not self._conflicts:
            conflict = self._minimize(conflict)
        indeterminate: Sequence[Operation] = []
        supporting = [conflict]
        if self._conflicts and self.indeterminate_takes and self._untaken_intervals(conflict):
            # The proof must rule out every assignment of values to the indeterminate removals.
            indeterminate = self.indeterminate_takes
            supporting = self._conflicts

        ops = list(indeterminate)
        for tried in supporting:
            ops += tried.empty_takes
            for interval in tried.intervals:
                ops += [op for op in self._put_and_take(interval) if op]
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
        """Return the operations that inserted and removed the value of `interval`."""
        put = interval.element.put
        take = interval.element.take
        end = self._end
        return PutTakePair(
            as_of_rank(put, end), as_of_rank(take, end) if take.call <= end else None
        )
