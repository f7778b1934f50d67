"""Keys that only grow: lists with unique elements, and counters that count by one.

Every state comes once, and a read says which: the elements of the longest list that was read are
the order of their appends, and the answer of an increment is its place. So there is one chain of
states, and no search. `place` 0 is the initial state, and each change leads from place p - 1 to p.

1 Told     what was read fits together: of two lists one is the beginning of the other, no element
           or number comes twice, each element was appended by somebody.
2 Filled   the places up to the highest that was seen need a change each. For a list these are the
           appends of the elements. For a counter they are the increments with that answer, and for
           the rest increments without an answer: these are all alike, so the one that was called
           first takes the lowest free place. (Proof: what is below a place must not be called after
           something above it returned; the bound only rises with the place, so if any assignment
           is legal, the sorted one is.)
3 Last     appends that were acknowledged and are in no list that was read come after all that was
           read, in the order of their returns; those without an answer, and increments that no
           place needs, may not have happened.
4 Ordered  nothing above a place returned before something below it was called.

This is exact: 1 to 3 are forced, and where 4 holds the places are an order that real time allows.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.linearizability.monitors.bad_prefix import (
    ALL,
    Contradiction,
    First,
    first_wrong,
    is_unique,
)
from weaklink.checker.models.base import UNKNOWN, Model, tag
from weaklink.checker.models.collections import AppendList
from weaklink.checker.models.counter import Counter

PHANTOM = "phantom"  # the task saw a value that nobody can have made
PARTED = "lists that part"  # two reads
DOUBLED = "done twice"  # two tasks that made one value, or a read that has it twice and its append
# The first task comes after the second in the chain, but returned before that was called. If both
# are reads, a third is the change between them.
LATE = "out of order"


class Chain(Struct):
    """For each place, the task that led to it and those that saw it. The start is at `first`."""

    writers: dict[int, Task]
    readers: dict[int, list[Task]]
    first: int = 0

    def top(self) -> int:
        """The highest place."""
        return max([self.first, *self.writers, *self.readers])

    def highest(self) -> Task:
        """An operation at the highest place."""
        top = self.top()
        return self.writers.get(top) or self.readers[top][0]

    def bounds(self) -> dict[int, int]:
        """For each place above the first, the rank by which it had been reached at the latest."""
        bounds, bound = {}, FOREVER
        for place in range(self.top(), self.first, -1):
            written = self.writers[place].ret if place in self.writers else FOREVER
            seen = [task.ret for task in self.readers.get(place, ())]
            bound = bounds[place] = min(bound, written, *seen)
        return bounds


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are of a key that only grows, as this file means it."""
    if type(model) is AppendList:
        answers = {type(t.result) for t in tasks if t.f == "read" and t.must}
        are_lists = answers <= {tuple, type(None)}  # (a map is a tuple of another type)
        return are_lists and is_unique(tasks, "append")
    if type(model) is not Counter:
        return False
    one = all(type(t.value) is int and t.value == 1 for t in tasks if t.f == "increment")
    return one and all(_is_number(t) for t in tasks)


def _is_number(task: Task) -> bool:
    if task.result is UNKNOWN:
        return True
    return type(task.result) is int or (task.f == "read" and task.result is None)


def first_violation(model: Model, tasks: Sequence[Task], slack: int = 0) -> First:
    """The rank of the return that ends the shortest prefix with a violation, or None. Yields after
    every look at a prefix. With `slack` a read may be so many changes behind."""
    return first_wrong(lambda end: violation(model, tasks, end, slack), tasks)


def violation(
    model: Model, tasks: Sequence[Task], end: int, slack: int = 0
) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None. What returned later may not have
    happened, and if it did, then with the same answer."""
    laid = chain(model, tasks, end)
    return ordered(laid, slack) if isinstance(laid, Chain) else laid


def chain(model: Model, tasks: Sequence[Task], end: int = ALL) -> Chain | Contradiction:
    """The places of a key that only grows, or why there are none."""
    known = [task for task in tasks if task.call <= end]
    return _list(known, end) if type(model) is AppendList else _number(known, end)


def _list(known: Sequence[Task], end: int) -> Chain | Contradiction:
    unseen = {tag(t.value): t for t in known if t.f == "append"}
    reads = [t for t in known if t.f == "read" and t.ret <= end]
    reads.sort(key=lambda read: -len(read.result or ()))
    longest = tuple(map(tag, reads[0].result or ())) if reads else ()
    readers: dict[int, list[Task]] = {}
    for read in reads:
        seen = tuple(map(tag, read.result or ()))
        if longest[: len(seen)] != seen:
            return Contradiction(PARTED, (reads[0], read))
        readers.setdefault(len(seen), []).append(read)
    appends: list[Task] = []
    for i, element in enumerate(longest):
        if element in unseen:
            appends.append(unseen.pop(element))
        elif (earlier := longest.index(element)) < i:
            return Contradiction(DOUBLED, (reads[0], appends[earlier]), appends[earlier].value)
        else:
            return Contradiction(PHANTOM, (reads[0],), reads[0].result[i])
    appends += sorted((t for t in unseen.values() if t.ret <= end), key=lambda t: t.ret)
    return Chain(dict(enumerate(appends, 1)), readers)


def _number(known: Sequence[Task], end: int) -> Chain | Contradiction:
    laid = Chain({}, {})
    for task in known:
        if task.ret > end or task.result is UNKNOWN:
            continue
        place = task.result or 0
        if place < (task.f == "increment"):
            return Contradiction(PHANTOM, (task,), place)
        if task.f == "read":
            laid.readers.setdefault(place, []).append(task)
        elif (first := laid.writers.setdefault(place, task)) is not task:
            return Contradiction(DOUBLED, (first, task), place)
    unsure = [task for task in known if task.f == "increment" and task.ret > end]
    return laid if _fill(laid, unsure) else Contradiction(PHANTOM, (laid.highest(),), laid.top())


def _fill(chain: Chain, unsure: Sequence[Task]) -> bool:
    """Give each free place one of the increments that had not returned; false if they are too few.
    One that will be answered later can have no other place than that answer."""
    if chain.top() > len(chain.writers) + len(unsure):
        return False
    answered = {task.result: task for task in reversed(unsure)}
    spare = (task for task in unsure if task.result is UNKNOWN)
    for place, bound in reversed(chain.bounds().items()):
        if place not in chain.writers:
            task = answered.get(place)
            task = task if task and task.call <= bound else next(spare, None)
            if task is None:
                return False
            chain.writers[place] = task
    return True


def ordered(chain: Chain, slack: int = 0) -> Contradiction | None:
    """Part 4: go up, with the latest call so far. With `slack` a read's call bounds only what comes
    so many places later, since it may have seen less than there was."""
    low: Task | None = None  # of all that lies below, the one that was called last
    change: Task | None = None  # the one that came after it, if it is a read
    for place in range(chain.first, chain.top() + 1):
        writer = [chain.writers[place]] if place in chain.writers else []
        readers = chain.readers.get(place, [])
        passed = [task for task in readers if task.f != "read"]
        passed += [task for task in chain.readers.get(place - slack, ()) if task.f == "read"]
        for above, below in ((writer, writer), (readers, passed)):
            for task in above:
                if low and task.ret < low.call:
                    between = (change,) if change and task.f == low.f == "read" else ()
                    return Contradiction(LATE, (task, low, *between))
            for task in below:
                if low is None or task.call > low.call:
                    low, change = task, chain.writers.get(place - slack + 1)
    return None
