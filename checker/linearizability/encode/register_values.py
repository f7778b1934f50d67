"""The tasks of a register with their values as small numbers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from weaklink.checker.linearizability.encode.arrays import Ints, Speed, Table, clear, number_of
from weaklink.checker.linearizability.encode.op_classes import WIDTH, A, B, C, Coded, D, F, coded_of
from weaklink.checker.linearizability.encode.operations import (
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
from weaklink.checker.models.base import Model, tag
from weaklink.checker.models.register import is_pair
from weaklink.harness.history.interning import ABSENT

INITIAL = 0  # the number of the initial value
NAMES = ("write", "cas", "refused")
WORK = 2  # microseconds that Python takes for a class


class Numbers(Struct, frozen=True):
    """By class: its `kind`, the value that it read or compared with (`old`, else -1), and the one
    that it wrote (`new`, else -1). NEVER is a refusal that saw what it compared with, REFUSED one
    that does not say what it saw, and NOTHING tells nothing.

    There are `count` numbers. The first `written` are the initial value and those that are written.
    """

    kind: Ints
    old: Ints
    new: Ints
    count: int
    written: int


class Columns(NamedTuple):
    """By task: `call` and `ret`, and `kind`, `old` and `new` as in Numbers."""

    call: Ints
    ret: Ints
    kind: Ints
    old: Ints
    new: Ints


class Values(Struct, frozen=True):
    """The tasks of a register in which no value is written twice.

    `call`, `ret`, `kind`, `old` and `new` are those of Columns. Their ranks are all different and
    leave few out: `ranks` has for each the rank that `tasks` have. There are `count` values.
    `refused` says whether any task is REFUSED.
    """

    model: Model
    tasks: Tasks
    call: Ints
    ret: Ints
    kind: Ints
    old: Ints
    new: Ints
    ranks: Sequence[int]
    count: int
    refused: bool


def prepare(model: Model, tasks: Sequence[Task]) -> Values | None:
    """The tasks of a register, or None if a value is written twice."""
    tasks = columns(tasks)
    numbers = numbers_of(model, tasks)
    speed = Speed(spread, len(tasks.classes))
    of_class = [speed.of(it) for it in (numbers.kind, numbers.old, numbers.new)]
    kind, old, new = (speed.empty(len(tasks)) for _ in range(3))
    class_of, is_written = speed.of(tasks.columns[2], "int32"), speed.empty(numbers.written)
    refusals = speed.run(spread, class_of, *of_class, kind, old, new, is_written)
    if refusals < 0:
        return None
    call, ret, ranks = tasks.ranked()
    return Values(model, tasks, call, ret, kind, old, new, ranks, numbers.count, refusals > 0)


def numbers_of(model: Model, tasks: Tasks) -> Numbers:
    """The numbers of a register's classes, which are worked out once."""
    initial, classes = model.initial()[0], tasks.classes
    if tasks.numbers is None or tasks.numbers[0] != tag(initial):
        is_coded = isinstance(classes, Coded) and not is_pair(initial)
        numbers = _numbers(initial, classes) if is_coded else None  # type: ignore[arg-type]
        tasks.numbers = tag(initial), numbers or _numbers(initial, coded_of(classes))
    return tasks.numbers[1]  # type: ignore[no-any-return]


def _numbers(initial: object, classes: Coded) -> Numbers | None:
    size = len(classes)
    speed = Speed(number, WORK * size)
    kind, old, new = (speed.empty(size) for _ in range(3))
    rows, table = speed.of(classes.rows), speed.table(2 * size + 1, 1)
    names, first = classes.places(*NAMES), classes.code(initial)
    count, written = speed.run(number, rows, names, first, table, kind, old, new)
    return Numbers(kind, old, new, count, written) if written else None


def number(
    rows: Ints, names: tuple[int, ...], initial: int, table: Table, kind: Ints, old: Ints, new: Ints
) -> tuple[int, int]:
    """Fill in `kind`, `old` and `new` of Numbers from the rows of Coded, and return `count` and
    `written`. `names` are the places of NAMES, and `initial` is a code.

    Both are 0 if a value that is read or written is a list of two. That has two codes there, but
    one code where a compare-and-set names it.
    """
    write, cas, refused = names[0], names[1], names[2]
    known, codes, spots = table
    clear(spots)
    count = 1 + number_of((initial,), 0, known, codes, spots)
    for x in range(len(rows) // WIDTH):
        at = WIDTH * x
        f, new[x] = rows[at + F], -1
        if f == write and rows[at + B] != ABSENT:
            return 0, 0
        if f == write or f == cas:
            new[x] = number_of((rows[at + (A if f == write else B)],), count, known, codes, spots)
            count += new[x] == count
    written = count
    for x in range(len(rows) // WIDTH):
        at = WIDTH * x
        f, seen, old[x] = rows[at + F], rows[at + C], -1
        if f == write:
            kind[x], seen = WRITE, ABSENT
        elif f == cas:
            kind[x], seen = CAS, rows[at + A]
        elif seen == ABSENT:
            kind[x], seen = (REFUSED, rows[at + A]) if f == refused else (NOTHING, ABSENT)
        elif rows[at + D] != ABSENT:
            return 0, 0
        else:
            kind[x] = NEVER if f == refused and seen == rows[at + A] else READ
        if seen != ABSENT:
            old[x] = number_of((seen,), count, known, codes, spots)
            count += old[x] == count
    return count, written


def spread(
    class_of: Ints,
    kinds: Ints,
    olds: Ints,
    news: Ints,
    kind: Ints,
    old: Ints,
    new: Ints,
    seen: Ints,
) -> int:
    """Give each task the numbers of its class. Returns how many are REFUSED, or -1 if a value is
    written twice. `seen` is room for each value that is written."""
    for value in range(len(seen)):
        seen[value] = value == INITIAL
    refusals = 0
    for i in range(len(class_of)):
        c = class_of[i]
        kind[i], old[i], new[i] = kinds[c], olds[c], news[c]
        refusals += kinds[c] == REFUSED
        if news[c] >= 0:
            if seen[news[c]]:
                return -1
            seen[news[c]] = True
    return refusals
