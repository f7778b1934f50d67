"""The judge of queues, stacks and priority queues: which prefix is the first with a violation."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from typing import Any

from weaklink.checker.encode.tasks import Task, columns, known_at
from weaklink.checker.exact import lifetimes
from weaklink.checker.exact.lifetimes import (
    NEVER,
    PHANTOM,
    TWICE,
    Box,
    Contradiction,
    Empty,
    Life,
    Pair,
    Violation,
)
from weaklink.checker.exact.prefixes import ALL, UNDECIDED, First, first_of
from weaklink.checker.fewest import fewest
from weaklink.checker.model import Model
from weaklink.checker.search.common import finished

# Takes without an answer: each may have taken one value, nobody knows which.

MOST_LOOKS = 2_000  # at ways to give wild takes, for one prefix

UNSURE = Contradiction("unsure", [])

Given = dict[int, int]  # by value, the call of the wild take that took it
Due = dict[int, int]  # by value, the rank before which its wild take must be called
Settling = Generator[None, None, Contradiction | None]


class Settle:
    """Gives `wild` takes, by call, to values. `look` says what is wrong with the lives of a prefix,
    given who has one (None: without all who may be); `still` whether these few lives contradict one
    another in this way; `may` who may be given one.

    A *wild* take called at c gives one value that nobody is known to have taken a life that is
    leaving from c on, not only in the drain. A life gains by that, whichever rules hold, the more
    the earlier c is, and no other loses. So there is an order exactly if wild takes can be given to
    values, one each, so that the lives that come out have one. (A wild take that is given to none
    did not happen. A value whose own take had not returned by the end of a prefix may be given one
    as well: then its own take did not happen.)

    Values that are *due*, each to be given a wild take that was called before some rank, can all
    have theirs exactly if in the order of these ranks each can have the first that is left. Lives
    that contradict one another go on doing so as long as none of them gains: so one of those must
    be due earlier than what it has now. Each of these is tried, first those that end this
    contradiction, as late as can be; where only one can gain, it has to end it. Where none can,
    there is no order, whatever the wild takes did. Before all that, values that may be given one
    are left out altogether: what contradicts one another without them does so whatever the wild
    takes did.
    """

    def __init__(
        self,
        look: Callable[[Given | None], Contradiction | None],
        still: Callable[[Contradiction, list[Life]], Contradiction | None],
        may: Callable[[int], bool],
        wild: Sequence[int],
    ) -> None:
        self._look = look
        self._still = still
        self._may = may
        self._wild = wild
        self._seen: dict[int, Life] = {}
        self._asked: dict[int, Empty] = {}

    def run(self) -> Settling:
        """What is wrong however wild takes are given, with all that it takes to see that; None
        where there is a way, UNSURE where there were too many to try. Yields after every look."""
        root = self._look(None)
        if root is not None:
            return root
        yield
        ways: list[Iterator[Due]] = []
        due: Due | None = {}
        looks = 0
        while due is not None:
            given = self._give(due)
            if given is not None:
                contradiction = self._look(given)
                looks += 1
                if contradiction is None:
                    return None
                root = root or contradiction
                self._note(contradiction)
                ways.append(self._ways(contradiction, due))
                yield
            due = None
            while ways and due is None:
                due = next(ways[-1], None)
                if due is None:
                    ways.pop()
            if due is not None and looks >= MOST_LOOKS:
                return UNSURE
        assert root is not None
        return self._whole(root)

    def _give(self, due: Due) -> Given | None:
        """A wild take for each value that is due, None where there are too few."""
        given = {}
        order = sorted(due.items(), key=lambda item: item[1])
        for (value, before), call in zip(order, self._wild, strict=False):
            if call >= before:
                return None
            given[value] = call
        return given if len(given) == len(due) else None

    def _ways(self, contradiction: Contradiction, due: Due) -> Iterator[Due]:
        """Who of a contradiction may be due by when, the likeliest first."""
        ends, gains = [], []
        for life in contradiction.lives:
            if not self._may(life.value):
                continue
            before = self._ending(contradiction, life)
            if before >= 0:
                ends.append((-before, life.value))
            if life.leaving > life.put:
                gains.append((-life.leaving, life.value))
        if len(gains) < 2:
            gains = []
        for before, value in dict.fromkeys((*sorted(ends), *sorted(gains))):
            yield {**due, value: -before}

    def _ending(self, contradiction: Contradiction, life: Life) -> int:
        """The last rank before which this life must be leaving so that the contradiction ends; -1
        where no wild take is called early enough."""
        low, high = 0, bisect_left(self._wild, life.leaving)
        while low < high:
            middle = (low + high) // 2
            gained = life._replace(leaving=max(self._wild[middle], life.put))
            lives = [gained if other == life else other for other in contradiction.lives]
            if self._still(contradiction, lives) is None:
                low = middle + 1
            else:
                high = middle
        return self._wild[low - 1] + 1 if low else -1

    def _note(self, contradiction: Contradiction) -> None:
        for life in contradiction.lives:
            self._seen.setdefault(life.value, life)
        if contradiction.empty is not None:
            self._asked[contradiction.empty.place] = contradiction.empty

    def _whole(self, root: Contradiction) -> Contradiction:
        if not any(self._may(life.value) for life in root.lives):
            return root
        own = {life.value for life in root.lives}
        lives = tuple(life for value, life in self._seen.items() if value not in own)
        answers = tuple(empty for empty in self._asked.values() if empty != root.empty)
        return root._replace(wild=tuple(self._wild), others=lives, answers=answers)


SMALL = 60  # lives of a contradiction, of which it is worth trying to do without some

# What contradicts what among lives and empty answers, given the values by number.
Rules = Callable[[Sequence[Any], Sequence[Life], Sequence[Empty]], Contradiction | None]


class Monitor:
    """An exact algorithm (see checker/exact/registry.py) for one model, given its rules."""

    def __init__(self, model: type[Model], rules: Rules) -> None:
        self._model = model
        self._rules = rules

    def is_fit(self, model: Model, tasks: Sequence[Task]) -> bool:
        """Whether no value is put in twice."""
        return type(model) is self._model and lifetimes.is_unique(model, tasks)

    def first_violation(self, model: Model, tasks: Sequence[Task]) -> First:
        """The rank of the return that ends the shortest prefix with a violation, or None, or
        UNDECIDED where there were too many ways in which takes without an answer may have taken
        something. Yields after every look at a prefix."""
        box = lifetimes.read(model, tasks)
        first = min(_phantom(box)[0], _taken_twice(box)[0])
        ends = sorted(rank for rank in columns(tasks).lists()[1] if rank < first)

        def violated(end: int) -> First:
            last = min(end, ends[-1])
            contradiction = yield from self._judge(box, last)
            if contradiction is None or contradiction is UNSURE:
                return UNDECIDED if contradiction is UNSURE and end == ALL else None
            return end if min(box.wild, default=NEVER) <= last else _seen(contradiction, last)

        end = (yield from first_of(violated, ends)) if ends else None
        return first if end in (None, UNDECIDED) and first != NEVER else end

    def violation(self, model: Model, tasks: Sequence[Task], end: int) -> Violation | None:
        """Why the prefix up to rank `end` has no order, or None."""
        box = lifetimes.read(model, tasks)
        rank, v = _phantom(box)
        if rank <= end:
            place = box.put[v][0]
            lives = (Pair(tasks[place], None),) if place >= 0 else ()
            return Violation(PHANTOM, tasks[box.take[v][0]], lives=lives)
        rank, v = _taken_twice(box)
        if rank <= end:
            twice = (tasks[box.take[v][0]], tasks[box.other[v]])
            put = known_at(tasks[box.put[v][0]], end)
            return Violation(TWICE, *twice, lives=(Pair(put, twice[0]),))
        contradiction = finished(self._judge(box, end))
        if contradiction is UNSURE:
            return None
        contradiction = self._smallest(box, contradiction)
        return contradiction and _violation(box, tasks, contradiction, end)

    def _look(self, box: Box, end: int, given: Given | None) -> Contradiction | None:
        """What is wrong with a prefix, given which values were taken by wild takes."""
        empties = [empty for empty in box.empties if empty.ret <= end]
        return self._rules(box.values, lifetimes.lives(box, end, given), empties)

    def _judge(self, box: Box, end: int) -> Settling:
        """What is wrong with the prefix up to rank `end`, however wild takes are given."""
        wild = [call for call in box.wild if call <= end]
        if not wild:
            return self._look(box, end, {})
        contradiction = yield from Settle(
            lambda given: self._smallest(box, self._look(box, end, given)),
            lambda contradiction, lives: self._rules(box.values, lives, _empties(contradiction)),
            lambda value: box.take[value][2] > end,
            wild,
        ).run()
        return contradiction

    def _smallest(self, box: Box, contradiction: Contradiction | None) -> Contradiction | None:
        """Drop the lives that a contradiction, if there is one, does not need. (All operations of
        one value may be dropped: what has no order without them has none with them.)"""
        if contradiction is None or len(contradiction.lives) > SMALL:
            return contradiction
        judge = partial(self._rules, box.values)
        empties = _empties(contradiction)
        lives = fewest(contradiction.lives, lambda some: judge(some, empties) is not None)
        return contradiction if lives == contradiction.lives else judge(lives, empties)


def _empties(contradiction: Contradiction) -> list[Empty]:
    return [] if contradiction.empty is None else [contradiction.empty]


def _seen(contradiction: Contradiction, end: int) -> int:
    """The last return of a contradiction's operations, up to rank `end`. Its lives gain nothing in
    the prefix that ends there, so that has no order either, unless there are wild takes."""
    returns = [rank for life in contradiction.lives for rank in (life.inside, life.out)]
    return max(
        rank for rank in (*returns, *(it.ret for it in _empties(contradiction))) if rank <= end
    )


def _phantom(box: Box) -> tuple[int, int]:
    """The first return of a take of what had not been put in, and the value's number."""
    takes = zip(box.put, box.take, strict=True)
    early = ((take[2], v) for v, (put, take) in enumerate(takes) if take[2] < put[1])
    return min(early, default=(NEVER, -1))


def _taken_twice(box: Box) -> tuple[int, int]:
    """The first return of a second take of a value, and the value's number."""
    rank = min(box.again, default=NEVER)
    return rank, box.again.index(rank) if rank < NEVER else -1


def _violation(
    box: Box, tasks: Sequence[Task], contradiction: Contradiction, end: int
) -> Violation:
    """A contradiction of lives as one of tasks."""
    pairs = [_pair(box, tasks, one.value, end) for one in contradiction.lives]
    others = [_pair(box, tasks, one.value, end) for one in contradiction.others]
    first = pairs[0].take if contradiction.empty is None else tasks[contradiction.empty.place]
    return Violation(
        contradiction.kind,
        first,
        lives=tuple(pairs),
        wild=tuple(known_at(tasks[box.wild[call]], end) for call in contradiction.wild),
        others=(
            *(task for pair in others for task in pair if task is not None),
            *(tasks[empty.place] for empty in contradiction.answers),
        ),
    )


def _pair(box: Box, tasks: Sequence[Task], value: int, end: int) -> Pair:
    """The put and the take of a value, as they were known at rank `end`."""
    place, call, _ = box.take[value]
    take = None if call > end else known_at(tasks[place], end)
    return Pair(known_at(tasks[box.put[value][0]], end), take)
