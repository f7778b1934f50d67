"""One key laid out for a walk: what checker/search/common.py works out in Python, its twin, as
arrays."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.compiled import machine_code
from weaklink.checker.encode.tasks import FOREVER, Tasks, columns
from weaklink.checker.model import BLIND, OBSERVER
from weaklink.checker.search.common import MOST_PAIRS, Scan
from weaklink.checker.search.state_table import States

_OBSERVER, _BLIND, _FOREVER, _MOST_PAIRS = OBSERVER, BLIND, FOREVER, MOST_PAIRS
MUST, MAY, CROSSING = 0, 1, 2  # what is known of whether a task took effect


class Layout(NamedTuple):
    """The tasks that matter, by call. Of each: its place in the key's tasks `kept`, its class
    `class_of`, its bit `slot`, and `order`, its place among the returns (those of tasks that never
    return come after all others). Of each step: the task that returns, `returns`, and how many are
    called before it, `called`. `wide` is the most that were open together and did return."""

    kept: Any
    class_of: Any
    slot: Any
    order: Any
    must: Any
    returns: Any
    called: Any
    wide: int


class Steps:
    """A key as steps, with its states. With `drop` the tasks are left out that make no difference
    to whether there is an order (see checker/search/common.py)."""

    def __init__(self, states: States, tasks: Tasks, *, drop: bool = True) -> None:
        self.states = states
        self._tasks = tasks
        ret = tasks.ret
        last = tasks.events - 1
        if last < 0:
            last = int(ret.max(initial=-1, where=ret != FOREVER))
        if last > 16 * len(tasks) + 64:  # ranks of a small part of a long history: number them anew
            call, ret, last = _ranked(tasks.call, ret)
        else:
            call = tasks.call
        self.layout = _laid_out(states, call, ret, tasks.class_of, last, drop)

    @property
    def last(self) -> int:
        """How many steps there are."""
        return len(self.layout.returns)

    @property
    def bits(self) -> int:
        """How many bits a mask of tasks has."""
        return self.layout.wide + len(self.layout.kept) - self.last

    def ends(self, k: int) -> int:
        """The rank of the return at step k."""
        return int(self._tasks.ret[self.layout.kept[self.layout.returns[k]]])

    def end_ranks(self) -> Any:
        """The ranks of all returns, in order."""
        return self._tasks.ret[self.layout.kept[self.layout.returns]]

    def open(self, k: int) -> list[int]:
        """The places in the history of the tasks open at step k, those of unknown outcome first,
        then those that return first."""
        lay = self.layout
        called = np.arange(lay.called[k])
        order = lay.order[: len(called)]
        places = called[order >= k]
        places = places[np.lexsort((lay.order[places], lay.order[places] < self.last))]
        return [int(at) for at in self._tasks.at[lay.kept[places]]]


def steps_of(scan: Scan | Steps) -> Steps:
    """Lay a scan out for the kernels; its state table must be closed."""
    if isinstance(scan, Steps):
        return scan
    table = scan.table
    states = States(
        np.array(table.kinds, np.int8), np.array(table.landing, np.int32), table.array()
    )
    listed = columns(scan.tasks)
    tasks = Tasks(
        listed.call, listed.ret, np.array(scan.class_of, np.int32), listed.at, table.classes
    )
    return Steps(states, tasks, drop=False)


def _ranked(call: Any, ret: Any) -> tuple[Any, Any, int]:
    """Calls and returns by small ranks."""
    events = np.unique(np.concatenate([call, ret]))
    ends = np.searchsorted(events, ret)
    return np.searchsorted(events, call), np.where(ret == FOREVER, FOREVER, ends), len(events)


def _laid_out(states: States, call: Any, ret: Any, class_of: Any, last: int, drop: bool) -> Layout:
    """The layout of a key; `last` is the greatest rank of a return."""
    room = np.empty((7, len(call)), np.int32)
    who = np.empty(last + 1, np.int32)
    marks = np.empty((2, len(call)), np.int8)
    classes = np.empty((3, len(states.kinds)), np.int64)
    n, steps, wide = machine_code(_lay_out)(
        call, ret, class_of, *states[:3], drop, room, who, marks, classes
    )
    kept, own, slot, order = room[:4, :n]
    returns, called = room[4:6, :steps]
    return Layout(kept, own, slot, order, marks[1, :n], returns, called, wide)


def _drop(ret, class_of, kinds, landing, table, is_out, classes):  # type: ignore[no-untyped-def]
    """Leave out updates of unknown outcome that nothing could tell; the proof is that of
    checker.search.common._observable, whose loop this is."""
    count = kinds.shape[0]
    lost, tells, tellers = classes[0], classes[1], classes[2]
    while True:
        for c in range(count):
            lost[c] = tells[c] = 0
        for i in range(ret.shape[0]):
            if not is_out[i]:
                c = class_of[i]
                if ret[i] == _FOREVER:
                    lost[c] = 1
                tells[c] = 1 if kinds[c] != _BLIND else 0
        n = pairs = 0
        for c in range(count):
            pairs += lost[c]
            if tells[c]:
                tellers[n] = c
                n += 1
        if pairs * n > _MOST_PAIRS:
            return
        is_done = True
        for c in range(count):
            if not lost[c]:
                continue
            is_told = landing[c] < 0
            for t in range(n):
                is_told = is_told or table[landing[c], tellers[t]] >= 0
            lost[c] = 0 if is_told else 1
            is_done = is_done and is_told
        if is_done:
            return
        for i in range(ret.shape[0]):
            if ret[i] == _FOREVER and lost[class_of[i]]:
                is_out[i] = True


def lay_out(call, ret, class_of, kinds, landing, table, drop, room, who, marks, classes):  # type: ignore[no-untyped-def]
    """Fill the rows of `room` as Layout has them, and one of `marks`; the others are for the work.
    How many tasks are kept, how many steps there are, and how many bits are needed for those that
    return."""
    kept, own, slot, order = room[0], room[1], room[2], room[3]
    returns, called, free = room[4], room[5], room[6]
    is_out, must = marks[0], marks[1]
    total, is_lost = call.shape[0], False
    for i in range(total):
        is_out[i] = ret[i] == _FOREVER and kinds[class_of[i]] == _OBSERVER
        is_lost |= ret[i] == _FOREVER
    if drop and is_lost:
        _drop(ret, class_of, kinds, landing, table, is_out, classes)
    for rank in range(who.shape[0]):  # by rank: the task that returns there
        who[rank] = -1
    n = steps = 0
    for i in range(total):
        if is_out[i]:
            continue
        kept[n], own[n], must[n] = i, class_of[i], MUST if ret[i] != _FOREVER else MAY
        if ret[i] != _FOREVER:
            who[ret[i]] = n
            steps += 1
        n += 1
    spare = wide = at = k = lost = 0
    for rank in range(who.shape[0]):
        x = who[rank]
        if x < 0:
            continue
        while at < n and call[kept[at]] < rank:
            if ret[kept[at]] != _FOREVER:
                if spare > 0:
                    spare -= 1
                    slot[at] = free[spare]
                else:
                    slot[at] = wide
                    wide += 1
            at += 1
        returns[k], called[k], order[x] = x, at, k
        free[spare] = slot[x]
        spare += 1
        k += 1
    for i in range(n):
        if ret[kept[i]] == _FOREVER:
            slot[i], order[i] = wide + lost, steps + lost
            lost += 1
    return n, steps, wide


def _lay_out(call, ret, class_of, kinds, landing, table, drop, room, who, marks, classes):  # type: ignore[no-untyped-def]
    """Call `lay_out` from Python."""
    return lay_out(call, ret, class_of, kinds, landing, table, drop, room, who, marks, classes)
