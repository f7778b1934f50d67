"""Lives: since when each value of a queue or stack must have been inside, and until when.

A value is put in once. Its *life* is four ranks: `put`, from where on it may have been put in (the
call); `inside`, from where on it must have been (the return); `leaving`, from where on it may have
been taken (the call); `out`, from where on it must be gone (the return). As it is put in before it
is taken, `inside` is at most `out`, and `leaving` at least `put`. Strictly between `inside` and
`leaving` it is *surely inside*; where `inside` is not before `leaving`, never.

Every value has a life that ends, in the order that is looked for and here:

- A value that is never taken is taken at the very end, after all events: from rank END on, with the
  others that are left. (What is left by an order of the history can be taken out after it; and an
  order of the drained history, cut at the moment END, is one of the history.)
- A take without an answer that nevertheless is known to be of this value (it returned later than
  the prefix that is looked at) is taken from its call on: either then or in the drain.
- A put without an answer is part of the history exactly if an answered take returned its value:
  dropping all operations of one value never makes an order illegal.
- An empty answer without a return may not have happened and changed nothing: it is dropped.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.models.base import UNKNOWN, tag

END = FOREVER - 2  # after all events
NOBODY = Task("", None, None, FOREVER, FOREVER, -1)  # stands for an operation that there is not

ORDER = "out of order"
EMPTY = "not empty"


class Item(Struct, eq=False, gc=False):
    """The operations of one value, which is the `number`-th to appear: its `put`, the `take` of it
    that returned first, and the one that returned second (`again`). `soonest` is the first call of
    all its takes."""

    number: int
    put: Task = NOBODY
    take: Task = NOBODY
    again: Task = NOBODY
    soonest: int = FOREVER


class Life(Struct, frozen=True, gc=False):
    """One value's life in ranks, as above."""

    item: Item
    put: int
    inside: int
    leaving: int
    out: int


class Clash(NamedTuple):
    """Lives that have no order: by themselves (ORDER), or beside the take that found nothing which
    is in `empties` (EMPTY)."""

    kind: str
    lives: list[Life]
    empties: tuple[Task, ...] = ()


class Sorted(NamedTuple):
    """The tasks of one object, by call: those of each value, the takes that found nothing, and the
    `wild` takes, of which nobody knows the value."""

    items: list[Item]
    empties: list[Task]
    wild: list[Task]


def read(model: Any, tasks: Sequence[Task]) -> Sorted:
    """Sort tasks of which no value is put in twice."""
    items: dict[Hashable, Item] = {}
    empties, wild = [], []
    for task in tasks:
        if task.f == model.put:
            items.setdefault(tag(task.value), Item(len(items))).put = task
        elif task.result is UNKNOWN:
            wild.append(task)
        elif task.result is None:
            empties.append(task)
        else:
            item = items.setdefault(tag(task.result), Item(len(items)))
            item.soonest = min(item.soonest, task.call)
            if task.ret < item.take.ret:
                item.take, item.again = task, item.take
            elif task.ret < item.again.ret:
                item.again = task
    return Sorted(list(items.values()), empties, wild)


def lives(items: Sequence[Item], end: int, given: dict[Item, int] | None) -> list[Life]:
    """The lives in the prefix up to rank `end`, in which nothing was taken that had not been put
    in, and nothing twice. `given` has the calls of wild takes by the values they took; None leaves
    out all values that are not certainly taken."""
    alive = []
    for item in items:
        put, inside, leaving, out = item.put.call, item.put.ret, item.take.call, item.take.ret
        if out > end:
            if inside > end or given is None:
                continue
            leaving, out = given.get(item, item.soonest), END + 1
            if leaving > end:
                leaving = END
        alive.append(Life(item, put, min(inside, out), max(leaving, put), out))
    return alive


class Cover:
    """The stretches of time in which some value is surely inside."""

    def __init__(self) -> None:
        self._lows: list[int] = []
        self._highs: list[int] = []

    def add(self, low: int, high: int) -> None:
        """Note that a value is surely inside between two ranks, if there is time between them."""
        if low < high:
            first, last = bisect_right(self._highs, low), bisect_left(self._lows, high)
            if first < last:
                low, high = min(low, self._lows[first]), max(high, self._highs[last - 1])
            self._lows[first:last], self._highs[first:last] = [low], [high]

    def around(self, rank: int) -> tuple[int, int]:
        """The stretch that a rank is in; from itself to itself if it is in none."""
        i = bisect_left(self._lows, rank) - 1
        return (self._lows[i], self._highs[i]) if i >= 0 and rank < self._highs[i] else (rank, rank)

    def first_inside(self, empties: Sequence[Task]) -> Task | None:
        """The first of these empty answers during which something was inside all the time."""
        return next((it for it in empties if self.around(it.call)[1] > it.ret), None)


def not_empty(known: Sequence[Life], empties: Sequence[Task]) -> Clash | None:
    """An empty answer that has no moment at which no value is surely inside, or None."""
    cover = Cover()
    for life in known if empties else ():
        cover.add(life.inside, life.leaving)
    empty = cover.first_inside(empties)
    return Clash(EMPTY, chain(known, empty.call, empty.ret), (empty,)) if empty else None


def chain(known: Sequence[Life], low: int, high: int) -> list[Life]:
    """As few lives as can be of which at every moment from rank `low` to `high`, both included, one
    is surely inside. There must be such lives. Each is surely inside before the one before it is
    leaving."""
    near = [i for i, life in enumerate(known) if life.inside < high and low < life.leaving]
    near.sort(key=lambda i: -known[i].inside)
    links: list[Life] = []
    while low <= high:
        over = []
        while near and known[near[-1]].inside < low:
            over.append(near.pop())
        links.append(known[max(sorted(over), key=lambda i: known[i].leaving)])
        assert links[-1].leaving > low
        low = links[-1].leaving
    return links
