"""Tasks: the operations of one key as a search sees them, one by one or in columns."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, overload

from msgspec import Struct

from weaklink.checker.model import Head, tag
from weaklink.harness.op import INFO, Op

FOREVER = 1 << 62  # the return of what may yet take effect
LOST = Op(-1, 0, -1, INFO, "")  # stands for the completion of what never came back

# what a task is to a register (see Numbers in checker/encode/values.py)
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


_FULL = {"call": "int64", "ret": "int64", "class_of": "int32", "at": "int64"}


class Tasks(Sequence[Task]):
    """The tasks of one key, by call, in columns; a Task is only made when one is asked for.

    Columns are `call` and `ret` (ranks; FOREVER where the outcome is unknown), `class_of`, the
    class of each task, and `at`, all of shape (n,), int64 but for `class_of`, int32. `classes` are
    the distinct (f, argument, result). Each column is given as a list or an array, and had as
    either: the properties are arrays, `lists` are lists; few tasks never need NumPy. `events` is
    one more than the greatest rank, or 0 where that is not known.
    """

    __slots__ = ("_arrays", "_lists", "_size", "_tasks", "classes", "events", "numbers")

    def __init__(
        self,
        call: Any,
        ret: Any,
        class_of: Any,
        at: Any,
        classes: Sequence[Head],
        *,
        events: int = 0,
    ) -> None:
        columns = {"call": call, "ret": ret, "class_of": class_of, "at": at}
        self._size = len(call)
        self._lists: dict[str, list[int]] = {}
        self._arrays: dict[str, Any] = {}
        store = self._lists if isinstance(call, list) else self._arrays
        store.update(columns)
        self._tasks: list[Task] | None = None
        self.classes = classes
        self.events = events
        self.numbers: Any = None  # see checker/encode/values.py

    @property
    def call(self) -> Any:
        """The rank of each call."""
        return self._array("call")

    @property
    def ret(self) -> Any:
        """The rank of each return, FOREVER where the outcome is unknown."""
        return self._array("ret")

    @property
    def class_of(self) -> Any:
        """The class of each task: its place in `classes`."""
        return self._array("class_of")

    @property
    def at(self) -> Any:
        """The place of each invocation in the history's ops."""
        return self._array("at")

    def lists(self) -> tuple[list[int], list[int], list[int], list[int]]:
        """call, ret, class_of and at as lists."""
        call, ret, class_of, at = map(self._list, _FULL)
        return call, ret, class_of, at

    def is_listed(self) -> bool:
        """Whether the columns are lists so far, as those of few tasks are."""
        return bool(self._lists)

    def fs(self) -> set[str]:
        """The names of all that was done."""
        ask = getattr(self.classes, "fs", None)  # of classes that are columns, too
        return ask() if ask else {f for f, _, _ in self.classes}

    def until(self, end: int) -> Tasks:
        """The prefix up to and with the event of rank `end`, with the classes that it has."""
        if self.is_listed():
            rows = [row for row in zip(*self.lists(), strict=True) if row[0] <= end]
            number: dict[int, int] = {}
            class_of = [number.setdefault(c, len(number)) for _, _, c, _ in rows]
            rets = [ret if ret <= end else FOREVER for _, ret, _, _ in rows]
            classes = [self.classes[c] for c in number]
            return Tasks(
                [row[0] for row in rows], rets, class_of, [row[3] for row in rows], classes
            )
        import numpy as np

        n = int(np.searchsorted(self.call, end, "right"))
        late = np.where(self.ret[:n] <= end, self.ret[:n], FOREVER)
        used, places = np.unique(self.class_of[:n], return_inverse=True)
        classes = [self.classes[c] for c in used.tolist()]
        return Tasks(self.call[:n], late, places.astype(np.int32), self.at[:n], classes)

    def with_classes(self, heads: Sequence[Head | None]) -> Tasks:
        """The tasks with other classes: of each of `classes` the one that takes its place, None
        where its tasks are left out."""
        import numpy as np

        classes, number = _numbered([head for head in heads if head])
        again = iter(number)
        place = np.array([next(again) if head else -1 for head in heads], np.int32)[self.class_of]
        stay = place >= 0
        return Tasks(self.call[stay], self.ret[stay], place[stay], self.at[stay], classes)

    def ending(self, end: int) -> Task:
        """The task that returns at this rank."""
        if self._lists:
            return self[self._lists["ret"].index(end)]
        return self[int((self._arrays["ret"] == end).argmax())]

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, place: int) -> Task: ...
    @overload
    def __getitem__(self, place: slice) -> list[Task]: ...
    def __getitem__(self, place: int | slice) -> Task | list[Task]:
        if self._tasks is not None or isinstance(place, slice):
            return self._all()[place]
        held = self._lists or self._arrays
        f, value, result = self.classes[held["class_of"][place]]
        call, ret, at = (int(held[name][place]) for name in ("call", "ret", "at"))
        return Task(f, value, result, call, ret, at)

    def __iter__(self) -> Iterator[Task]:
        return iter(self._all())

    def __eq__(self, other: object) -> bool:
        return self._all() == (other._all() if isinstance(other, Tasks) else other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"Tasks({self._all()!r})"

    def _all(self) -> list[Task]:
        if self._tasks is None:
            classes = self.classes
            self._tasks = [
                Task(*classes[c], call, ret, at)
                for call, ret, c, at in zip(*self.lists(), strict=True)
            ]
        return self._tasks

    def _array(self, name: str) -> Any:
        array = self._arrays.get(name)
        if array is None:
            import numpy as np

            array = self._arrays[name] = np.array(self._lists[name], _FULL[name])
        return array

    def _list(self, name: str) -> list[int]:
        values = self._lists.get(name)
        if values is None:
            return self._arrays[name].tolist()  # type: ignore[no-any-return]
        return values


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
        return tasks.classes, tasks.lists()[2]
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
