"""The tasks of a register with their values as small numbers, where no value is written twice."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from functools import cached_property
from itertools import count
from typing import Any

from msgspec import Struct

from weaklink.checker.compiled import machine_code, pays
from weaklink.checker.encode.tasks import (
    CAS,
    NEVER,
    NOTHING,
    READ,
    REFUSED,
    WRITE,
    Task,
    Tasks,
    columns,
)
from weaklink.checker.model import UNKNOWN, Head, Model, same, tag
from weaklink.checker.models.register import CasRegister, Register

INITIAL = 0  # the number of the initial value
WORK = 5  # microseconds that Python takes to number a class


class Numbers(Struct, frozen=True):
    """Of each class of tasks: its kind, the number of the value that it read or compared with
    (`old`, else -1), and of the one that it wrote (`new`, else -1). NEVER is a refusal that saw
    what it compared with, REFUSED one that does not say what it saw, NOTHING tells nothing.
    `count` is how many numbers there are; the first ones, up to `written`, are of the initial value
    and of those that are written; `once` says that no two classes write the same. Lists or
    arrays."""

    kind: Any
    old: Any
    new: Any
    count: int
    written: int
    once: bool


class Values:
    """Tasks with their kinds and values; the lists have a place for each task."""

    def __init__(self, model: Model, tasks: Tasks, numbers: Numbers) -> None:
        self.model = model
        self.tasks = tasks
        self.count = numbers.count
        self._numbers = numbers
        self.refused = REFUSED in numbers.kind  # whether there may be one among the tasks

    @cached_property
    def calls(self) -> list[int]:
        """The rank of each call."""
        return self.tasks.lists()[0]

    @cached_property
    def rets(self) -> list[int]:
        """The rank of each return, FOREVER where the outcome is unknown."""
        return self.tasks.lists()[1]

    @cached_property
    def kind(self) -> list[int]:
        """What each task is."""
        return self._each(self._numbers.kind)

    @cached_property
    def old(self) -> list[int]:
        """The value that each task read or compared with, or -1."""
        return self._each(self._numbers.old)

    @cached_property
    def new(self) -> list[int]:
        """The value that each task wrote, or -1."""
        return self._each(self._numbers.new)

    def _each(self, of_class: Any) -> list[int]:
        if not isinstance(of_class, list):
            of_class = of_class.tolist()
        return [of_class[c] for c in self.tasks.lists()[2]]

    @cached_property
    def arrays(self) -> tuple[Any, Any, Any]:
        """kind, old and new as int64 arrays."""
        import numpy as np

        numbers, class_of = self._numbers, self.tasks.class_of.astype(np.intp)
        kind, old, new = (
            np.asarray(column, np.int64)[class_of]
            for column in (numbers.kind, numbers.old, numbers.new)
        )
        return kind, old, new

    def are_unique(self) -> bool:
        """Whether no value is written twice."""
        numbers = self._numbers
        if not numbers.once:
            return False
        if self.tasks.is_listed():
            return sum([new >= 0 for new in self.new]) < numbers.written
        return int((self.arrays[2] >= 0).sum()) < numbers.written


def prepare(model: Model, tasks: Sequence[Task]) -> Values | None:
    """The tasks of a register with unique values, or None where they are not that."""
    if type(model) not in (Register, CasRegister):
        return None
    in_columns = columns(tasks)
    values = Values(model, in_columns, numbers_of(model, in_columns))
    return values if values.are_unique() else None


def numbers_of(model: Model, tasks: Tasks) -> Numbers:
    """The numbers of a register's classes, which are worked out once."""
    initial, classes = model.initial()[0], tasks.classes
    if tasks.numbers is None or tasks.numbers[0] != tag(initial):
        coded = None
        if not isinstance(classes, (list, tuple)):
            coded = _coded_numbers(initial, classes)
        tasks.numbers = tag(initial), coded or _numbers(initial, classes)
    numbers: Numbers = tasks.numbers[1]
    return numbers


def _coded_numbers(initial: Any, classes: Any) -> Numbers | None:
    """The numbers of classes that are columns of whole numbers; None where they are not, or where
    some values are lists of two, which stand otherwise where they are part of another."""
    import numpy as np

    from weaklink.checker.encode.kinds import Coded
    from weaklink.checker.kernels.number import COUNT, NAMES, TWICE, WRITTEN, number

    code = classes.code(initial) if isinstance(classes, Coded) else None
    if code is None or not pays(number, WORK * len(classes)):
        return None
    size = len(classes)
    rows, counts = np.empty((3, size), np.int64), np.empty(3, np.int64)
    codes, spots = np.empty(3 * size + 2, np.int64), np.empty(4 << size.bit_length(), np.int32)
    names = classes.places(*NAMES)
    if not machine_code(number)(classes.columns, names, code, rows, codes, spots, counts):
        return None
    kind, old, new = rows
    return Numbers(kind, old, new, int(counts[COUNT]), int(counts[WRITTEN]), not counts[TWICE])


def _numbers(initial: Any, classes: Sequence[Head]) -> Numbers:
    number: defaultdict[Any, int] = defaultdict(count().__next__)
    assert number[tag(initial)] == INITIAL
    news = [
        number[tag(value[1] if f == "cas" else value)] if f in ("write", "cas") else -1
        for f, value, _ in classes
    ]
    written = len(number)
    kinds, olds = [], []
    for f, value, result in classes:
        kind, old = WRITE, -1
        if f == "cas":
            kind, old = CAS, number[tag(value[0])]
        elif f != "write":
            kind, seen = _seen(f, value, result)
            if kind != NOTHING:
                old = number[tag(seen)]
        kinds.append(kind)
        olds.append(old)
    values = [new for new in news if new >= 0]
    once = len({INITIAL, *values}) == 1 + len(values)
    return Numbers(kinds, olds, news, len(number), written, once)


def _seen(f: str, value: Any, result: Any) -> tuple[int, Any]:
    """The kind of a read or a refusal, and the value that it tells of."""
    if result is UNKNOWN:
        return (REFUSED, value[0]) if f == "refused" else (NOTHING, None)
    if f == "refused" and same(value[0], result):
        return NEVER, result
    return READ, result
