"""Short keys decided one after the other, in one call: to call the kernels for each from Python
takes longer than what they do."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.compiled import machine_code, pays
from weaklink.checker.decide.decide import FEW, NAME, KeyVerdict
from weaklink.checker.encode.kinds import OF_NOBODY, Coded, Keys
from weaklink.checker.encode.tasks import Tasks
from weaklink.checker.kernels import number, texts
from weaklink.checker.kernels.dive import (
    BITS,
    CHOICES,
    DEAD,
    DONE,
    FAR,
    FEW_STATES,
    LOST,
    PATIENCE,
    PLACES,
    SLICE,
    STEP,
    State,
    begin,
    go_on,
)
from weaklink.checker.kernels.number import WRITTEN, fill_numbers
from weaklink.checker.kernels.sort import CLASSES, EVENTS, SIZE
from weaklink.checker.kernels.states import fill_register
from weaklink.checker.kernels.steps import lay_out
from weaklink.checker.kernels.texts import FULL, Room, fill_texts, find_texts
from weaklink.checker.kernels.walk import Key
from weaklink.checker.models.kv import KvAppend
from weaklink.checker.models.register import CasRegister, Register
from weaklink.harness.contracts.checker import Budget

MOST_CLASSES = 400  # of a key that is decided so: its table has a row for each value
HOW, END, AT = range(3)  # rows of `outcomes`


class Operations(NamedTuple):
    """What the classes of keys mean: to a register, whose names are those of number.NAMES and whose
    `initial` value has that code; or, if `is_text`, to a store of strings, whose names are those of
    texts.NAMES, with so many texts as Objects have them."""

    is_text: bool
    names: Any
    initial: int
    chars: Any
    size: int


class Work(NamedTuple):
    """What the work needs: the states of a key, as States has them, what it takes to find them, its
    layout, as checker/kernels/steps.py has it, and a dive."""

    kinds: Any
    landing: Any
    table: Any
    texts: Any
    numbers: Any
    codes: Any
    room: Any
    marks: Any
    who: Any
    dive: Any


def _most(bounds, start, end):  # type: ignore[no-untyped-def]
    """How many of something the key has that has most of them."""
    most = np.int64(1)
    for k in range(start, end):
        most = max(most, bounds[k + 1] - bounds[k])
    return most


def _work(size, events, width):  # type: ignore[no-untyped-def]
    """Room for keys of so many tasks, events and classes."""
    rows = min(MOST_CLASSES**2 // width, 4 * width + 16)
    spots = choices = 1
    while spots < 4 * max(rows, width):
        spots *= 2
    while choices <= min(size, CHOICES - 1):
        choices *= 2
    texts = Room(
        np.empty((rows, 3), np.int64),
        np.empty(spots, np.int32),
        np.empty((4, width), np.int32),
        np.empty((2, width), np.uint64),
    )
    dive = State(
        np.empty(PLACES, np.int64),
        np.empty(5, np.uint64),
        np.empty((choices, 6), np.uint64),
        np.empty(BITS, np.int32),
        np.empty(BITS, np.int32),
        np.empty(width, np.uint64),
        np.empty(FEW_STATES, np.uint64),
        np.empty((width, FEW_STATES), np.uint64),
        np.empty(size, np.int32),
        np.empty((choices, 3), np.uint64),
    )
    return Work(
        np.empty(width, np.int8),
        np.empty(width, np.int32),
        np.empty((rows, width), np.int32),
        texts,
        np.empty((3, width), np.int64),
        np.empty(3 * width + 2, np.int64),
        np.empty((7, size), np.int32),
        np.empty((2, size), np.int8),
        np.empty(events, np.int32),
        dive,
    )


def _states(classes, means, bounds, work):  # type: ignore[no-untyped-def]
    """Fill in the states of a key; how many there are, or FULL."""
    n = classes.shape[1]
    kinds, landing, table, numbers = work.kinds[:n], work.landing[:n], work.table, work.numbers
    if means.is_text:
        chars, names = means.chars, means.names
        return fill_texts(classes, names, chars, bounds, work.texts, kinds, landing, table)
    counts, spots = work.dive.at, work.texts.spots  # which no dive needs yet
    if not fill_numbers(classes, means.names, means.initial, numbers, work.codes, spots, counts):
        return np.int64(FULL)
    states = counts[WRITTEN]
    if states > len(table):
        return np.int64(FULL)
    fill_register(numbers[0, :n], numbers[1], numbers[2], states, kinds, landing, table)
    return states


def decide_keys(tasks, start, end, means, outcomes):  # type: ignore[no-untyped-def]
    """Dive for a slice over each key from `start` to `end` of `tasks`, a Sorted. Fill in
    `outcomes`, (3, keys), int64: how that ended and, where there is no order, the rank of the
    return that ends a violating prefix, and the place of its task in the history."""
    keys = tasks.bounds
    width = min(MOST_CLASSES, _most(keys[CLASSES], start, end))
    work = _work(_most(keys[SIZE], start, end), _most(keys[EVENTS], start, end), width)
    bounds = np.empty(means.size + 1, np.int64)
    if means.is_text:
        find_texts(means.chars, bounds)
    room, marks, now = work.room, work.marks, work.dive
    for k in range(start, end):
        outcomes[HOW, k - start] = LOST
        a, b = keys[CLASSES, k], keys[CLASSES, k + 1]
        states = FULL if b - a > width else _states(tasks.classes[:, a:b], means, bounds, work)
        if states == FULL:
            continue
        kinds, landing, table = work.kinds[: b - a], work.landing[: b - a], work.table[:states]
        a, b = keys[SIZE, k], keys[SIZE, k + 1]
        ret, who = tasks.ret[a:b], work.who[: keys[EVENTS, k + 1] - keys[EVENTS, k]]
        n, steps, wide = lay_out(
            tasks.call[a:b], ret, tasks.class_of[a:b], kinds, landing, table, True, room, who,
            marks, work.numbers,
        )  # fmt: skip
        if wide + n - steps > BITS:
            continue
        returns = room[4, :steps]
        key = Key(room[1], room[2], room[3], marks[1], returns, room[5], kinds, landing, table)
        begin(now)
        outcomes[HOW, k - start] = how = go_on(SLICE, PATIENCE, key, now)
        if how == DEAD:
            task = room[0, returns[max(now.at[STEP], now.at[FAR])]]
            outcomes[END, k - start], outcomes[AT, k - start] = ret[task], tasks.at[a + task]


# Short keys decided in one call: to call the kernels for each takes longer than what they do.

STEPS = 20_000  # tasks of keys that are decided between two looks at the budget
_VALID = KeyVerdict(True, NAME)
_NOTHING = np.frombuffer(b" ", np.uint8)


def decide_together(
    model: Any, keys: Sequence[Tasks], report: Callable[[int, KeyVerdict], None], budget: Budget
) -> None:
    """Decide those keys that are soon decided so, until the budget is spent, and tell of them by
    their places."""
    if not isinstance(keys, Keys) or keys.starts[-1] < FEW:
        return
    means = _operations(model, keys.classes)
    if means is None or not pays(decide_keys, 100 * len(keys)):
        return
    for start, end in _parts(keys.starts):
        if budget.expired():
            return
        outcomes = np.empty((3, end - start), np.int64)
        machine_code(decide_keys)(keys.columns, start, end, means, outcomes)
        for place, (how, rank, at) in enumerate(zip(*outcomes.tolist(), strict=True), start):
            if how == DONE:
                report(place, _VALID)
            elif how == DEAD:
                report(place, KeyVerdict(False, NAME, rank, at))


def _operations(model: Any, classes: Coded) -> Operations | None:
    """What the classes mean to the kernel; None where it does not know the model."""
    if classes.whose != OF_NOBODY:
        return None
    if type(model) is KvAppend and classes.objects.texts is not None:
        names, objects = classes.places(*texts.NAMES), classes.objects
        return Operations(True, names, 0, objects.texts, len(objects))
    if type(model) in (Register, CasRegister):
        initial = classes.code(model.initial()[0])
        if initial is not None:
            return Operations(False, classes.places(*number.NAMES, "", ""), initial, _NOTHING, 0)
    return None


def _parts(starts: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Keys that follow one another, from a place to another, which have about SLICE tasks."""
    first = 0
    for place in range(1, len(starts)):
        if starts[place] - starts[first] >= STEPS or place == len(starts) - 1:
            yield first, place
            first = place
