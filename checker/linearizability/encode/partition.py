"""Coded lines sorted into the tasks of each key, by two kernels.

`classify` gives each operation its class and its key. `arrange` gives each event its rank.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, overload

from weaklink.checker.linearizability.encode.arrays import (
    Ints,
    Speed,
    Table,
    as_array,
    as_list,
    clear,
    number_of,
)
from weaklink.checker.linearizability.encode.op_classes import WIDTH, Coded, Objects
from weaklink.checker.linearizability.encode.operations import FOREVER, Tasks
from weaklink.harness.history.interning import ABSENT, NULL, TYPECODES, Lines
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, TYPES

WORK = 3  # microseconds that Python takes for a line
INVOKED, ANSWERED, FAILED, UNSURE = (TYPES.index(it) for it in (INVOKE, OK, FAIL, INFO))

# How an operation's answer stands to its argument (see `echoes` and `repeats` of a Model).
IGNORED = 0  # the answer tells nothing
FREE = 1  # it may be anything
ECHOED = 2  # it is the argument, or null
FORETOLD = 3  # the argument is the answer, or null

NAME, REFUSED, ANSWER, TEXTS = range(4)


class Meaning(NamedTuple):
    """What lines mean to a model.

    `fs` has four numbers for each f of the lines. NAME is the place of the model's name for it (-1:
    it has none). REFUSED is that of its name if it is refused (-1: that tells nothing). ANSWER is
    one of the four ways above. TEXTS says how many texts it takes (0: anything).

    `tells` has two for each error: whether a refusal with it tells anything if it does not say what
    it saw, and if it does. `cas` is the place of that name.
    """

    fs: Ints
    tells: Ints
    cas: int
    is_owned: int
    is_split: int


class Classified(NamedTuple):
    """What `classify` finds. Keys and classes are numbered by their first lines.

    By line, `class_at` is the class of an invocation, or -1 if it certainly did nothing. By class,
    `key` is its key and `own` its number among that key's classes. By key, `kinds` and `sizes`
    count classes and tasks.
    """

    classes: Table
    keys: Table
    class_at: Ints
    key: Ints
    own: Ints
    kinds: Ints
    sizes: Ints


class Sorted(NamedTuple):
    """The columns of Tasks for all keys, one key after the other, and the `rows` of their classes.
    By key, `events` counts its events, and `starts` and `firsts` say where its tasks and its
    classes begin. These two end with where the last key's end."""

    events: Ints
    starts: Ints
    firsts: Ints
    call: Ints
    ret: Ints
    class_of: Ints
    at: Ints
    rows: Ints


class Keys(Sequence[Tasks]):
    """The tasks of each key, made where somebody asks for them. `classes` are those of all keys."""

    def __init__(self, columns: Sorted, names: Sequence[str], objects: Objects) -> None:
        self.columns, self.classes = columns, Coded(names, columns.rows, objects)
        self.starts = as_list(columns.starts)
        self._known: dict[int, Tasks] = {}

    def arrays(self) -> Sorted:
        """The columns as NumPy arrays."""
        if not isinstance(self.columns.call, list):
            return self.columns
        arrays = Sorted(*[as_array(column, "int64") for column in self.columns])
        return arrays._replace(class_of=as_array(self.columns.class_of, "int32"))

    def __len__(self) -> int:
        return len(self.starts) - 1

    @overload
    def __getitem__(self, place: int) -> Tasks: ...
    @overload
    def __getitem__(self, place: slice) -> list[Tasks]: ...
    def __getitem__(self, place: int | slice) -> Tasks | list[Tasks]:
        if isinstance(place, slice):
            return [self[key] for key in range(len(self))[place]]
        key = range(len(self))[place]
        if key not in self._known:
            events, _, firsts, call, ret, class_of, at, rows = self.columns
            own = rows[WIDTH * firsts[key] : WIDTH * firsts[key + 1]]
            classes = Coded(self.classes.names, own, self.classes.objects)
            part = slice(self.starts[key], self.starts[key + 1])
            columns = call[part], ret[part], class_of[part], at[part]
            self._known[key] = Tasks(*columns, classes, events=int(events[key]))
        return self._known[key]


class Found(NamedTuple):
    """What `sort` returns: the tasks, the code of each key, how many operations there are, how many
    were answered ok, and whether any of them may be unfit."""

    columns: Sorted
    keys: list[int]
    ops: int
    oks: int
    is_doubtful: bool


def sort(lines: Lines, meaning: Meaning, order: list[int]) -> Found:
    """Sort lines into tasks. Events happened in the order of the lines, but the lines in `order`
    change places so that they come in that order."""
    size, most = len(lines.type), bytes(lines.type).count(INVOKED)
    speed = Speed(classify, WORK * size)
    lines = Lines(*map(speed.of, lines, TYPECODES))
    meaning = meaning._replace(fs=speed.of(meaning.fs), tells=speed.of(meaning.tells))
    tables = speed.table(most, WIDTH), speed.table(most, 1)
    found = Classified(*tables, *[speed.empty(n, "int32") for n in (size, most, most, most, most)])
    ops, oks, tasks, classes, keys, is_doubtful = speed.run(classify, lines, meaning, found)
    events, starts, firsts, call, ret, at = map(
        speed.empty, (keys, keys + 1, keys + 1, tasks, tasks, tasks)
    )
    rows = speed.empty(WIDTH * classes) if keys > 1 else found.classes.rows[: WIDTH * classes]
    columns = Sorted(events, starts, firsts, call, ret, speed.empty(tasks, "int32"), at, rows)
    moved, task_at = speed.of([*sorted(order), size]), speed.empty(size, "int32")
    speed.run(arrange, lines, moved, speed.of(order), found, task_at, columns)
    return Found(columns, as_list(found.keys.rows[:keys]), ops, oks, bool(is_doubtful))


def classify(lines: Lines, meaning: Meaning, found: Classified) -> tuple[int, ...]:
    """Fill in `found`. Returns how many operations, ok answers, tasks, classes and keys there are,
    and whether any operation may be unfit."""
    types, word_of, error_of, process_of, key_of, a_of, b_of, seen_a, seen_b, partner = lines
    fs, tells, cas, is_owned, is_split = meaning
    _, _, class_at, key_number, own, kinds, sizes = found
    (known, rows, spots), (known_keys, names, key_spots) = found.classes, found.keys
    clear(spots)
    clear(key_spots)
    ops = oks = tasks = classes = keys = k = is_doubtful = 0
    for i in range(len(types)):
        if types[i] != INVOKED:
            continue
        ops += 1
        class_at[i] = -1
        j, word = partner[i], 4 * word_of[i]
        end = types[j] if j >= 0 else UNSURE
        f, a, b, key = fs[word + NAME], a_of[i], b_of[i], key_of[i]
        c = d = ABSENT
        if f < 0 or (f == cas and b == ABSENT):
            is_doubtful = 1
            continue
        if end == ANSWERED:
            oks += 1
            c, d = a_of[j], b_of[j]
            if fs[word + ANSWER] == IGNORED:
                c, d = NULL, ABSENT
        elif end == FAILED:
            f, c, d = fs[word + REFUSED], seen_a[j], seen_b[j]
            if f < 0 or not tells[2 * error_of[j] + (c != ABSENT)]:
                continue
        if j >= 0 and key_of[j] != key and key_of[j] != ABSENT:
            is_doubtful = 1
        row = f, a, b, c, d, process_of[i] if is_owned else ABSENT, key
        x = class_at[i] = number_of(row, classes, known, rows, spots)
        if x == classes:
            classes += 1
            if end != FAILED and _is_odd(fs[word + ANSWER], fs[word + TEXTS], a, b, c, d):
                is_doubtful = 1
            if keys == 0 or (is_split and key != names[k]):
                k = number_of((key if is_split else ABSENT,), keys, known_keys, names, key_spots)
            if k == keys:
                keys += 1
                kinds[k] = sizes[k] = 0
            key_number[x], own[x] = k, kinds[k]
            kinds[k] += 1
        sizes[key_number[x]] += 1
        tasks += 1
    return ops, oks, tasks, classes, keys, is_doubtful


def _is_odd(answer: int, texts: int, a: int, b: int, c: int, d: int) -> bool:
    """Whether an argument (a, b) or a result (c, d) seems not to have the shape that it should."""
    if texts > 0 and (a >= ABSENT or (b >= ABSENT if texts == 2 else b != ABSENT)):
        return True
    if c == ABSENT or answer < ECHOED:
        return False
    if answer == FORETOLD and b == NULL:
        return True  # a read that was called with [key, null]
    is_null = (a == NULL and b == ABSENT) if answer == FORETOLD else (c == NULL and d == ABSENT)
    return not is_null and (a != c or b != d)


def arrange(
    lines: Lines, moved: Ints, order: Ints, found: Classified, task_at: Ints, out: Sorted
) -> None:
    """Fill in `out`. Line `order[m]` takes the place of line `moved[m]`; these ascend, and end with
    one that is no line. `task_at` is room for the task of each invocation, by line."""
    types, partner, table = lines.type, lines.partner, found.classes.rows
    _, _, class_at, key, own, kinds, sizes = found
    events, starts, firsts, call, ret, class_of, at, rows = out
    starts[0] = firsts[0] = 0
    for k in range(len(events)):
        starts[k + 1], firsts[k + 1] = starts[k] + sizes[k], firsts[k] + kinds[k]
        events[k] = sizes[k] = 0  # both count again, as events come
    m = 0
    for line in range(len(types)):
        if line == moved[m]:
            line = order[m]
            m += 1
        i = line if types[line] == INVOKED else partner[line]
        x = -1 if types[line] == UNSURE else class_at[i]
        if x < 0:
            continue
        k = key[x]
        if i == line:
            t = task_at[i] = starts[k] + sizes[k]
            sizes[k] += 1
            call[t], ret[t], class_of[t], at[t] = events[k], FOREVER, own[x], i
        else:
            ret[task_at[i]] = events[k]
        events[k] += 1
    if len(events) > 1:  # else `rows` are those of the table
        for x in range(firsts[len(events)]):
            to = WIDTH * (firsts[key[x]] + own[x])
            for member in range(WIDTH):
                rows[to + member] = table[WIDTH * x + member]
