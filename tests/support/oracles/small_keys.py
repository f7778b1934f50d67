"""Small random keys by the million, judged by trying every order: machine code throughout.

Models are random, too: state tables of which only that holds on which the kernels' rules rest. The
oracle knows nothing of these rules. It holds every (tasks that took effect, state) that there can
be, from return to return.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.linearizability.search.native.tables import Key, lay_out
from weaklink.checker.linearizability.search.state_table import States
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE

TASKS, STATES, CLASSES = 8, 4, 6  # at most
VALID = -1
_OBSERVER, _BLIND, _UPDATE, _FOREVER = OBSERVER, BLIND, UPDATE, FOREVER
KEYS = 20_000  # that a seed stands for


class Room(NamedTuple):
    """Room for a key: `tasks` (3, n) have rank of call, rank of return and class; then its model,
    what the oracle reaches, and the tasks that its layout has kept."""

    tasks: Any
    kinds: Any
    landing: Any
    table: Any
    reach: Any
    kept: Any


def room() -> Room:
    """Room for the largest key."""
    return Room(
        np.zeros((3, TASKS), np.int64),
        np.zeros(CLASSES, np.int32),
        np.zeros(CLASSES, np.int32),
        np.zeros(STATES * CLASSES, np.int32),
        np.zeros((1 << TASKS, STATES), np.bool_),
        np.zeros(TASKS, np.int32),
    )


def seeded(seed):  # type: ignore[no-untyped-def]
    """Have others drawn."""
    np.random.seed(seed)


def _model(kinds, landing, table):  # type: ignore[no-untyped-def]
    """Observers keep the state, blind classes always lead to the same one, and updates from some
    states to the same one, or to any."""
    states, classes = table.shape
    for c in range(classes):
        kinds[c], to = np.random.randint(0, 3), np.random.randint(0, states)
        is_free = kinds[c] == _UPDATE and np.random.randint(0, 4) == 0
        landing[c] = -1 if is_free or kinds[c] == _OBSERVER else to
        for s in range(states):
            table[s, c] = -1
            if kinds[c] == _BLIND:
                table[s, c] = to
            elif np.random.randint(0, states) == 0:
                table[s, c] = s if kinds[c] == _OBSERVER else to
                if is_free:
                    table[s, c] = np.random.randint(0, states)


def spans(call, ret, class_of, classes, lost):  # type: ignore[no-untyped-def]
    """Tasks by call, of which so many never return; how many events there are."""
    called = rank = count = 0
    opened, wide = np.empty(len(call), np.int64), np.random.randint(1, 5)
    while called < len(call) or count:
        if called < len(call) and (count == 0 or np.random.randint(0, wide + 1) >= count):
            call[called], ret[called], class_of[called] = (
                rank,
                _FOREVER,
                np.random.randint(0, classes),
            )
            if np.random.random() >= lost:
                opened[count] = called
                count += 1
            called += 1
        else:
            i = np.random.randint(0, count)
            count -= 1
            ret[opened[i]] = rank
            opened[i] = opened[count]
        rank += 1
    return rank


def violated(call, ret, class_of, events, table, reach):  # type: ignore[no-untyped-def]
    """The rank of the first return at which no order is left, or VALID."""
    tasks, states = len(call), table.shape[0]
    reach[: 1 << tasks] = False
    reach[0, 0] = True
    for rank in range(events):
        who = -1
        for i in range(tasks):
            if ret[i] == rank:
                who = i
        if who < 0:
            continue
        is_left = False
        for done in range(1 << tasks):  # a set comes after all that it is made from
            for s in range(states):
                if not reach[done, s]:
                    continue
                for i in range(tasks):
                    if call[i] < rank and not done >> i & 1 and table[s, class_of[i]] >= 0:
                        reach[done | 1 << i, table[s, class_of[i]]] = True
                if not done >> who & 1:
                    reach[done, s] = False
                is_left = is_left or reach[done, s]
        if not is_left:
            return rank
    return VALID


def draw(room, lost):  # type: ignore[no-untyped-def]
    """A key laid out, and the rank of the return that ends its first violating prefix, or VALID."""
    tasks = np.random.randint(2, TASKS + 1)
    states, classes = np.random.randint(2, STATES + 1), np.random.randint(2, CLASSES + 1)
    kinds, landing = room.kinds[:classes], room.landing[:classes]
    table = room.table[: states * classes].reshape(states, classes)
    call, ret, class_of = room.tasks[0, :tasks], room.tasks[1, :tasks], room.tasks[2, :tasks]
    room.tasks[:, tasks:] = -1  # what is shown is this key
    _model(kinds, landing, table)
    events = spans(call, ret, class_of, classes, lost)
    key, kept = lay_out(call, ret, class_of, events, States(kinds, landing, table))
    for i in range(tasks):
        room.kept[i] = kept[i]
    return key, violated(call, ret, class_of, events, table, room.reach)


def end(room, key, step):  # type: ignore[no-untyped-def]
    """The rank of the return at a step."""
    return room.tasks[1, room.kept[key.returns[step]]]


def shown(room: Room, key: Key) -> str:
    """The key, to be read."""
    return f"call, return, class:\n{room.tasks.T}\nkinds {key.kinds}, table:\n{key.next}"
