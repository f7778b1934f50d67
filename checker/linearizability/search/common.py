"""What the searches share: slices of work, a meter of memory, and what comes out."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, Protocol, TypeVar

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import Task, classes
from weaklink.checker.linearizability.search.state_table import ILLEGAL, Table
from weaklink.checker.models.base import BLIND, OBSERVER, Model

T = TypeVar("T")

SLICE = 512  # configurations looked at between two times that a search can be stopped

BYTES_A_CONFIGURATION = 300  # measured: a tuple of ints, its place in a dict and in a heap


# A search stops after every slice, and yields how many configurations it holds. It returns what an
# exact algorithm does: the rank of a return up to which there is no order, or None if there is one.
Search = Generator[int, None, int | None]

MOST_HARD = 10  # operations that are named as those that made a key hard


class Steps(Protocol):
    """What Progress asks of the scan that a search goes through."""

    def ends(self, k: int) -> int:
        """The rank of the return at step k."""
        ...

    def open(self, k: int) -> list[int]:
        """The places in the history (Task.at) of the tasks open at step k, those of unknown outcome
        first, then those that return first."""
        ...


class Progress:
    """How far the search of one key has come, for the case that it is not decided.

    `proved` is the rank of the last event up to which the key's history is proved linearizable, -1
    where nothing is: any configuration that comes past a return proves it, also one of a narrow
    beam or of a depth-first search. Only searches of the key's own model may say so.
    """

    def __init__(self) -> None:
        self.proved = -1
        self._most = 0
        self._where: tuple[Steps, int] | None = None

    def passed(self, scan: Steps, k: int) -> None:
        """A configuration has come past every return before step k."""
        if k > 0:
            self.proved = max(self.proved, scan.ends(k - 1))

    def looked(self, scan: Steps, k: int, count: int) -> None:
        """A search of any kind has looked at so many configurations at step k."""
        if count > self._most:
            self._most = count
            self._where = scan, k

    @property
    def hard(self) -> list[int]:
        """The places of operations open where most configurations were looked at, those of unknown
        outcome first, at most MOST_HARD."""
        if self._where is None:
            return []
        scan, k = self._where
        return scan.open(k)[:MOST_HARD]


def finished(work: Generator[Any, None, T]) -> T:
    """What a search returns, or any other work that stops now and then, without stopping it."""
    while True:
        try:
            next(work)
        except StopIteration as stop:
            result: T = stop.value
            return result


class Meter:
    """Counts the configurations that searches remember."""

    def __init__(self, limit: int) -> None:
        self.limit = max(1, limit // BYTES_A_CONFIGURATION)
        self.held = 0

    @property
    def full(self) -> bool:
        """Whether the limit has been passed."""
        return self.held > self.limit


# The order in which both searches go through a key: from one return to the next.

MOST_PAIRS = 1_000_000  # of classes that `drop_idle` compares


class Group(Struct, frozen=True, gc=False):
    """The open tasks of one class. `bits` are in the order of their returns, those that never
    return last, by call: the first that is not linearized yet is the only candidate (rule R2)."""

    c: int
    bits: tuple[int, ...]


class View(Struct, frozen=True):
    """What is open at one step. `observers` are (bit, class); `fresh` those of them called since
    the step before. `blind_mask` has the bits of the blind writes that will return."""

    bit: int
    c: int
    observers: tuple[tuple[int, int], ...]
    fresh: tuple[tuple[int, int], ...]
    blind: tuple[Group, ...]
    updates: tuple[Group, ...]
    blind_mask: int


class Scan:
    """One key's tasks as steps, with its state table. `drop` leaves out the tasks that make no
    difference to whether there is an order.

    At step k the task `returns[k]` must be linearized, and the tasks that have been called before
    that and have not returned are open. Each open task has a bit of a mask: a returned task's bit
    is used again, so masks are as wide as the most tasks that were ever open together (and may be
    wider than 64 bits).
    """

    def __init__(self, model: Model, tasks: Sequence[Task], *, drop: bool = True) -> None:
        heads, class_of = classes(tasks)
        self.table = Table(model, heads)
        table, count = self.table, len(heads)
        sure, lost = [0] * count, [0] * count
        for task, c in zip(tasks, class_of, strict=True):
            if task.must:
                sure[c] = 1
            elif table.kinds[c] != OBSERVER:
                lost[c] = 1
        if drop and any(lost):
            drop_idle(table.kinds, table.landing, table, sure, lost, [0] * count)
        places = [i for i, task in enumerate(tasks) if task.must or lost[class_of[i]]]
        self.tasks = [tasks[i] for i in places]
        self.class_of = [class_of[i] for i in places]
        self.returns = sorted(
            (i for i, task in enumerate(self.tasks) if task.must), key=lambda i: self.tasks[i].ret
        )
        self.bits, self._open, self._lost = self._slots()
        self._views: dict[int, View] = {}

    def ends(self, k: int) -> int:
        """The rank of the return at step k."""
        return self.tasks[self.returns[k]].ret

    def open(self, k: int) -> list[int]:
        """The places in the history of the tasks open at step k, those of unknown outcome first,
        then those that return first."""
        return [self.tasks[i].at for i in self.opened(k)]

    def opened(self, k: int) -> list[int]:
        """The tasks open at step k, as places in `tasks`, in the order of `open`."""
        return [*self.lost[: self._lost[k]], *self._open[k]]

    def _slots(self) -> tuple[list[int], list[list[int]], list[int]]:
        """Each task's bit; at each step the open tasks that will return, by return; and the number
        of those tasks called by then that never will."""
        tasks = self.tasks
        bits = [0] * len(tasks)
        free: list[int] = []
        opened: list[list[int]] = []
        lost: list[int] = []
        now: list[int] = []
        at = gone = 0
        for i in self.returns:
            while at < len(tasks) and tasks[at].call < tasks[i].ret:
                if tasks[at].must:
                    bits[at] = free.pop() if free else 1 << len(now)
                    now.append(at)
                else:
                    gone += 1
                at += 1
            opened.append(sorted(now, key=lambda j: tasks[j].ret))
            lost.append(gone)
            now.remove(i)
            free.append(bits[i])
        self.wide = len(free)
        self.lost = [i for i, task in enumerate(tasks) if not task.must]
        for number, i in enumerate(self.lost):
            bits[i] = 1 << (self.wide + number)
        return bits, opened, lost

    def view(self, k: int) -> View:
        """What is open at step k; remembered, since a depth-first search comes back."""
        cached = self._views.get(k)
        if cached is None:
            cached = self._views[k] = self._view(k)
        return cached

    def _view(self, k: int) -> View:
        kinds, class_of, bits = self.table.kinds, self.class_of, self.bits
        since = self.tasks[self.returns[k - 1]].ret if k else -1
        observers: list[tuple[int, int]] = []
        fresh: list[tuple[int, int]] = []
        groups: tuple[dict[int, list[int]], dict[int, list[int]]] = ({}, {})
        blind_mask = 0
        for i in self._open[k]:
            c, bit = class_of[i], bits[i]
            kind = kinds[c]
            if kind == OBSERVER:
                observers.append((bit, c))
                if self.tasks[i].call > since:
                    fresh.append((bit, c))
                continue
            if kind == BLIND:
                blind_mask |= bit
            groups[kind == BLIND].setdefault(c, []).append(bit)
        for i in self.lost[: self._lost[k]]:
            c = class_of[i]
            groups[kinds[c] == BLIND].setdefault(c, []).append(bits[i])
        updates, blind = (
            tuple(Group(c, tuple(members)) for c, members in group.items()) for group in groups
        )
        x = self.returns[k]
        return View(
            bits[x], class_of[x], tuple(observers), tuple(fresh), blind, updates, blind_mask
        )


def drop_idle(kinds: Any, landing: Any, table: Any, sure: Any, lost: Any, tellers: Any) -> None:
    """Find the tasks of unknown outcome that do not matter: observers, and updates that nothing
    could tell. By class, `sure` says whether some task returns, and `lost` whether some task never
    does; that is cleared where these can be left out. `tellers` is room for a list of classes.
    This works on a Table and lists, and as a part of a kernel on arrays.

    An update that may be left out can be dropped if in every state after it only blind operations
    are legal. Proof: where it was taken, a blind operation (or nothing) comes next; leave it out,
    and that one is still legal and leads to the same state. The other way round is plain. A refused
    compare-and-set that does not say what it saw is legal in most states, so it keeps such updates
    in: they may be what made the value differ. Dropping one may bare another, hence the loop.
    """
    is_changed = True
    while is_changed:
        is_changed = False
        count = unknown = 0
        for c in range(len(kinds)):
            lost[c] = lost[c] != 0 and kinds[c] != OBSERVER
            unknown += lost[c]
            if kinds[c] != BLIND and (sure[c] or lost[c]):
                tellers[count] = c
                count += 1
        if unknown * count > MOST_PAIRS:
            return
        for c in range(len(kinds)):
            if lost[c] and landing[c] != ILLEGAL:
                t = 0
                while t < count and table[landing[c], tellers[t]] == ILLEGAL:
                    t += 1
                if t == count:
                    lost[c], is_changed = 0, True
