"""Tasks: the operations of one key as a search sees them, one by one or in columns."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import compress
from typing import Any, overload

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import Ints, as_list
from weaklink.checker.linearizability.encode.op_classes import Coded
from weaklink.checker.models.base import Head, tag

FOREVER = 1 << 62  # the return of what may yet take effect

# what a task is to a register (see Numbers in checker/linearizability/encode/register_values.py)
READ, WRITE, CAS, NEVER, REFUSED, NOTHING = range(6)


class Task(Struct, frozen=True, gc=False):
    """One operation as a search sees it.

    `call` and `ret` are ranks among the events of its key, which may leave some out: a before b in
    real time exactly if a.ret < b.call. `ret` is FOREVER, and `must` false, where the outcome is
    unknown. `at` is the place of its invocation in the history's ops.
    """

    f: str
    value: Any
    result: Any
    call: int
    ret: int
    at: int

    @property
    def must(self) -> bool:
        """Whether the task certainly took effect."""
        return self.ret != FOREVER

    @property
    def written(self) -> Any:
        """The value that a write or a compare-and-set leads to."""
        return self.value[1] if self.f == "cas" else self.value


def forget(task: Task) -> Task:
    """The task as if it might not have happened; if it did, then with the same result."""
    return Task(task.f, task.value, task.result, task.call, FOREVER, task.at)


def known_at(task: Task, end: int) -> Task:
    """The task as it was known at rank `end`."""
    return task if task.ret <= end else forget(task)


class Tasks(Sequence[Task]):
    """The tasks of one key, by call, in columns. A Task is only made when one is asked for.

    `columns` are `call` and `ret` (ranks; FOREVER where the outcome is unknown), `class_of` and
    `at`, as lists or arrays. `classes` are the distinct (f, argument, result). No rank reaches
    `events`, and no two events have the same rank; it is 0 where that is not known.
    """

    def __init__(
        self,
        call: Ints,
        ret: Ints,
        class_of: Ints,
        at: Ints,
        classes: Sequence[Head],
        *,
        events: int = 0,
    ) -> None:
        self.columns = call, ret, class_of, at
        self.classes = classes
        self.events = events
        self.numbers: Any = None  # see checker/linearizability/encode/register_values.py
        self._tasks: list[Task] | None = None

    def ranked(self) -> tuple[Ints, Ints, Sequence[int]]:
        """`call` and `ret` in ranks that are all different and leave few out, and for each of these
        the rank that the tasks have."""
        call, ret, _, _ = self.columns
        if self.events:
            return call, ret, range(self.events)
        both = as_list(call) + as_list(ret)
        order = sorted(range(len(both)), key=both.__getitem__)
        ranks = [both[event] for event in order if both[event] != FOREVER]
        for rank in range(len(ranks)):
            both[order[rank]] = rank
        return both[: len(self)], both[len(self) :], ranks

    def lists(self) -> tuple[list[int], list[int], list[int], list[int]]:
        """call, ret, class_of and at as lists."""
        call, ret, class_of, at = map(as_list, self.columns)
        return call, ret, class_of, at

    def fs(self) -> set[str]:
        """The names of all that was done."""
        classes = self.classes
        return classes.fs() if isinstance(classes, Coded) else {f for f, _, _ in classes}

    def until(self, end: int) -> Tasks:
        """The prefix up to and with the event of rank `end`, with the classes that it has."""
        size = bisect_right(self.columns[0], end)
        call, ret, class_of, at = (as_list(column[:size]) for column in self.columns)
        number: dict[int, int] = {}
        class_of = [number.setdefault(c, len(number)) for c in class_of]
        ret = [rank if rank <= end else FOREVER for rank in ret]
        classes = [self.classes[c] for c in number]
        return Tasks(call, ret, class_of, at, classes, events=max(0, min(self.events, end + 1)))

    def with_classes(self, heads: Sequence[Head | None]) -> Tasks:
        """The tasks with other classes: of each of `classes` the one that takes its place, None
        where its tasks are left out."""
        classes, number = _numbered([head for head in heads if head])
        again = iter(number)
        place = [next(again) if head else -1 for head in heads]
        call, ret, class_of, at = self.columns
        columns = [call, ret, [place[c] for c in as_list(class_of)], at]
        if -1 in place:
            stays = [c >= 0 for c in columns[2]]
            columns = [list(compress(as_list(column), stays)) for column in columns]
        call, ret, class_of, at = columns
        return Tasks(call, ret, class_of, at, classes, events=self.events)

    def ending(self, end: int) -> Task:
        """The task that returns at this rank."""
        called = reversed(range(bisect_right(self.columns[0], end)))
        return self[next(i for i in called if self.columns[1][i] == end)]

    def __len__(self) -> int:
        return len(self.columns[0])

    @overload
    def __getitem__(self, place: int) -> Task: ...
    @overload
    def __getitem__(self, place: slice) -> list[Task]: ...
    def __getitem__(self, place: int | slice) -> Task | list[Task]:
        if self._tasks is not None or isinstance(place, slice):
            return self._all()[place]
        call, ret, c, at = (int(column[place]) for column in self.columns)
        return Task(*self.classes[c], call, ret, at)

    def __iter__(self) -> Iterator[Task]:
        return iter(self._all())

    def __eq__(self, other: object) -> bool:
        return self._all() == (other._all() if isinstance(other, Tasks) else other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"Tasks({self._all()!r})"

    def _all(self) -> list[Task]:
        if self._tasks is None:
            classes = list(self.classes)
            self._tasks = [
                Task(*classes[c], call, ret, at)
                for call, ret, c, at in zip(*self.lists(), strict=True)
            ]
        return self._tasks


class Encoded(Struct, frozen=True):
    """The tasks of each key, by call; `keys` are as the history has them, None where it has none.
    `ops` counts the clients' operations, `ok` those of them that were answered ok."""

    keys: tuple[Any, ...]
    tasks: Sequence[Tasks]
    ops: int
    ok: int


def columns(tasks: Sequence[Task]) -> Tasks:
    """The tasks in columns, as they are where they are that already. They must be by call."""
    if isinstance(tasks, Tasks):
        return tasks
    heads, class_of = classes(tasks)
    calls, rets = [task.call for task in tasks], [task.ret for task in tasks]
    return Tasks(calls, rets, class_of, [task.at for task in tasks], heads)


def classes(tasks: Iterable[Task]) -> tuple[Sequence[Head], list[int]]:
    """The distinct (f, argument, result) of tasks, and each task's place among them."""
    if isinstance(tasks, Tasks):
        return tasks.classes, as_list(tasks.columns[2])
    return _numbered([(task.f, task.value, task.result) for task in tasks])


def _numbered(heads: Iterable[Head]) -> tuple[list[Head], list[int]]:
    """The distinct heads, and the place of each among them."""
    number: dict[Any, int] = {}
    distinct: list[Head] = []
    places = []
    for head in heads:
        name = (head[0], tag(head[1]), tag(head[2]))
        c = number.get(name, -1)
        if c < 0:
            c = number[name] = len(distinct)
            distinct.append(head)
        places.append(c)
    return distinct, places


def until(tasks: Sequence[Task], end: int) -> Sequence[Task]:
    """The prefix of a history up to and with the event of rank `end`: what returned later may have
    happened or not."""
    if isinstance(tasks, Tasks):
        return tasks.until(end)
    return [known_at(task, end) for task in tasks if task.call <= end]


# What came first at one time of a clock that is too coarse to tell.

Event = tuple[int, int, Any, Any, bool]  # line, time, key, process, whether it is a call


def in_turn(events: Iterable[Event]) -> set[int]:
    """The lines that stand as they are between the calls and the returns of their time.

    At equal times calls come before returns: nobody knows which was first. But a process that calls
    at the time at which its last operation returned did return first. Of each key one such process
    is taken at a time, with all its lines: what others do still overlaps each of its operations. To
    take two would say that one of them was done before the other began. `events` are those of
    clients, in the order of the file, without answers that leave an operation open.
    """
    events = list(events)
    returned: dict[Any, int] = {}
    turns: dict[Any, Any] = {}
    for _, time, key, process, is_call in events:
        if not is_call:
            returned[key, process] = time
        elif returned.get((key, process)) == time:
            turns.setdefault((key, time), process)
    return {line for line, time, key, process, _ in events if turns.get((key, time)) == process}
