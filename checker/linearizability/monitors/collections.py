"""The judge of queues, stacks and priority queues: which prefix is the first with a violation."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, known_at
from weaklink.checker.linearizability.monitors import element_intervals
from weaklink.checker.linearizability.monitors.bad_prefix import (
    ALL,
    UNDECIDED,
    Contradiction,
    First,
    first_of,
    is_unique,
    returns,
)
from weaklink.checker.linearizability.monitors.element_intervals import (
    END,
    NOBODY,
    Clash,
    Item,
    Life,
    Sorted,
)
from weaklink.checker.linearizability.search.common import finished
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import Box

PHANTOM = "never put in"  # the take, and the put if that was called too late
TWICE = "taken twice"  # the take that returned second, the first one, and the put

MOST_LOOKS = 2_000  # at ways to give wild takes, for one prefix
SMALL = 60  # lives of a clash, of which it is worth trying to do without some

UNSURE = Clash("unsure", [])

Rules = Callable[[Sequence[Life], Sequence[Task]], Clash | None]  # of lives and empty answers
Due = dict[Item, int]  # by value, the rank before which its wild take must be called


class Pair(NamedTuple):
    """The operations of one value: its put, and its take, None where there was none."""

    put: Task
    take: Task | None


class Disorder(Contradiction, frozen=True, kw_only=True):
    """A clash of `lives`, as a contradiction of tasks, which are by call.

    Of EMPTY, `first` found nothing, though at each moment one of the values was inside. Of ORDER,
    `first` is the take of the first value, which came out of its turn. `wild` takes may have taken
    some of the values. If there are any, the remaining tasks show why that does not help.
    """

    first: Task | None
    lives: tuple[Pair, ...]
    wild: tuple[Task, ...]


class Monitor:
    """An exact algorithm (see checker/linearizability/monitors/registry.py) for one model, given
    its rules."""

    def __init__(self, model: type[Box], rules: Rules) -> None:
        self._model = model
        self._rules = rules

    def is_fit(self, model: Model, tasks: Sequence[Task]) -> bool:
        """Whether no value is put in twice."""
        return type(model) is self._model and is_unique(tasks, self._model.put)

    def first_violation(self, model: Model, tasks: Sequence[Task]) -> First:
        """The rank of the return that ends the shortest prefix with a violation, or None, or
        UNDECIDED where there were too many ways in which takes without an answer may have taken
        something. Yields after every look at a prefix."""
        ops = element_intervals.read(model, tasks)
        first = min(map(_miscounted, ops.items), default=FOREVER)
        ends = [rank for rank in returns(tasks) if rank < first]

        def violated(end: int) -> First:
            prefix = _Prefix(self._rules, ops, min(end, ends[-1]))
            clash = yield from prefix.judge()
            if clash is None or clash is UNSURE:
                return UNDECIDED if clash is UNSURE and end == ALL else None
            return end if prefix.wild else prefix.last_return(clash)

        end = (yield from first_of(violated, ends)) if ends else None
        return first if end in (None, UNDECIDED) and first != FOREVER else end

    def violation(self, model: Model, tasks: Sequence[Task], end: int) -> Contradiction | None:
        """Why the prefix up to rank `end` has no order, or None."""
        ops = element_intervals.read(model, tasks)
        item = min(ops.items, key=_miscounted, default=None)
        if item is None or _miscounted(item) > end:
            prefix = _Prefix(self._rules, ops, end)
            clash = finished(prefix.judge())
            return None if clash is None or clash is UNSURE else prefix.disorder(clash)
        if item.put.call < item.take.ret:
            return Contradiction(TWICE, (item.again, item.take, known_at(item.put, end)))
        return Contradiction(PHANTOM, (item.take,) if item.put is NOBODY else (item.take, item.put))


def _miscounted(item: Item) -> int:
    """The rank by which a value has been taken more often than it was put in, or FOREVER."""
    return item.take.ret if item.take.ret < item.put.call else item.again.ret


class _Prefix:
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

    def __init__(self, rules: Rules, ops: Sorted, end: int) -> None:
        self._rules, self._items, self._end = rules, ops.items, end
        self._empties = [task for task in ops.empties if task.ret <= end]
        self.wild = [known_at(task, end) for task in ops.wild if task.call <= end]
        self._tried: list[Clash] = []  # what was wrong with each way to give the wild takes

    def judge(self) -> Generator[None, None, Clash | None]:
        """A clash, if there is one however wild takes are given; UNSURE where there were too many
        ways to try. Yields after every look."""
        if not self.wild:
            return self._look({})
        if clash := self._look(None):
            return clash
        yield
        ways: list[Iterator[Due]] = [iter([{}])]
        while ways:
            if (due := next(ways[-1], None)) is None:
                ways.pop()
            elif len(self._tried) >= MOST_LOOKS:
                return UNSURE
            elif (given := self._give(due)) is not None:
                if (clash := self._look(given)) is None:
                    return None
                self._tried.append(clash := self._smallest(clash))
                ways.append(self._ways(clash, due))
                yield
        return self._tried[0]

    def _look(self, given: dict[Item, int] | None) -> Clash | None:
        return self._rules(element_intervals.lives(self._items, self._end, given), self._empties)

    def _smallest(self, clash: Clash) -> Clash:
        """Drop the lives that a clash does not need. (All operations of one value may be dropped:
        what has no order without them has none with them.)"""
        if len(clash.lives) > SMALL:
            return clash
        lives = fewest(clash.lives, lambda some: self._rules(some, clash.empties) is not None)
        return (lives != clash.lives and self._rules(lives, clash.empties)) or clash

    def _give(self, due: Due) -> dict[Item, int] | None:
        """The call of a wild take for each value that is due, None where there are too few."""
        order = sorted(due, key=due.__getitem__)
        given = {item: take.call for item, take in zip(order, self.wild, strict=False)}
        return given if all(given.get(item, FOREVER) < due[item] for item in due) else None

    def _untaken(self, clash: Clash) -> list[Life]:
        """The lives that may be given a wild take."""
        return [life for life in clash.lives if life.item.take.ret > self._end]

    def _ways(self, clash: Clash, due: Due) -> Iterator[Due]:
        """Who of a clash may be due by when, the likeliest first."""
        lives = self._untaken(clash)
        ends = [(life.item, rank) for life in lives if (rank := self._ending(clash, life)) >= 0]
        gains = [(life.item, life.leaving) for life in lives if life.leaving > life.put]
        for ways in (ends, gains):
            ways.sort(key=lambda way: (-way[1], way[0].number))
        for item, before in dict.fromkeys(ends + gains if len(gains) > 1 else ends):
            yield {**due, item: before}

    def _ending(self, clash: Clash, life: Life) -> int:
        """The last rank before which this life must be leaving so that the clash ends; -1 where no
        wild take is called early enough."""

        def is_late(take: Task) -> bool:
            gained = replace(life, leaving=max(take.call, life.put))
            lives = [gained if other is life else other for other in clash.lives]
            return self._rules(lives, clash.empties) is not None

        gaining = bisect_left(self.wild, life.leaving, key=lambda take: take.call)
        early = bisect_left(self.wild, True, hi=gaining, key=is_late)
        return self.wild[early - 1].call + 1 if early else -1

    def last_return(self, clash: Clash) -> int:
        """The last return of a clash's operations. Its lives gain nothing in the prefix that ends
        there, so that has no order either, unless there are wild takes."""
        ranks = [rank for life in clash.lives for rank in (life.inside, life.out) if rank < END]
        return max(ranks + [empty.ret for empty in clash.empties])

    def disorder(self, clash: Clash) -> Disorder:
        """The clash that `judge` found, with all that it takes to see it."""
        clash = clash if self._tried else self._smallest(clash)
        wild = self.wild if self._tried and self._untaken(clash) else []
        tasks = [*wild]
        for one in self._tried if wild else [clash]:
            tasks += [*one.empties, *(t for life in one.lives for t in self._pair(life) if t)]
        by_call = sorted({task.at: task for task in tasks}.values(), key=lambda task: task.call)
        lives = tuple(map(self._pair, clash.lives))
        first = clash.empties[0] if clash.empties else lives[0].take
        return Disorder(clash.kind, tuple(by_call), first=first, lives=lives, wild=tuple(wild))

    def _pair(self, life: Life) -> Pair:
        """The put and the take of a value, as they were known at the end."""
        put, take, end = life.item.put, life.item.take, self._end
        return Pair(known_at(put, end), known_at(take, end) if take.call <= end else None)
