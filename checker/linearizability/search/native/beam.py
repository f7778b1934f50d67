"""The compiled search of a key with few states: from both sides, with narrow frontiers first.

First there is a *dive* (checker/linearizability/search/native/depth_first.py), which holds one
configuration and finds an order where that is easy. A *climb* keeps a few, the best ones. Where it
comes to the end it has found an order; where it dies it has shown nothing, goes some way back, and
tries again from there with more of them. What it dies of may be a violation: so *windows* are
tried, too, which begin a little before the place with every configuration that there could be, and
join those that become too many. Where no configuration is left at the end of a window there is no
order of the whole history. Windows are also tried of easier models, in which configurations are
few. Climbs get wider, and windows longer and more exact, until one of them decides; in the end all
of the frontier is kept, from the beginning.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import combinations
from typing import Any

import numpy as np

from weaklink.checker.linearizability.search.common import Meter, Progress, Search
from weaklink.checker.linearizability.search.native import depth_first
from weaklink.checker.linearizability.search.native.frontier import (
    ALL,
    CUT,
    DEAD,
    DONE,
    FULL,
    JOIN,
    MOST_MARKED,
    Mark,
    Pace,
    Walk,
)
from weaklink.checker.linearizability.search.native.tables import MAY, MUST, Key, Steps, laid_out
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, as_model

BASE = 8  # rows of a climb that has met no difficulty
EVERY = 32  # steps between two marks to go back to
BACK = 16  # steps that a climb goes back, doubled for each one that died at this place
MOST_MARKS = 128
TRIES = 8  # after so many at one place all of the frontier is kept
BEYOND = 32  # steps that a longer window goes on after the place
SHORT = 16  # steps of the first window
LOOKS = 2_000  # configurations that are looked at in the first window

Easier = tuple[Walk, Any]  # a walk of an easier model, and the key's step for each of its own


def climb(model: Model, steps: Steps, meter: Meter, progress: Progress) -> Search:
    """Search for an order and for a contradiction at once. A window may find a violating prefix
    that is not the shortest."""
    lost = None
    if steps.key.bits <= depth_first.BITS:
        lost = depth_first.Dive(steps.key)
        while (end := lost.go()) == depth_first.STOPPED:
            yield 0
        progress.passed(steps, lost.step)
        if end in (depth_first.DONE, depth_first.DEAD):
            return None if end == depth_first.DONE else steps.ends(lost.step)
        progress.looked(steps, lost.step, lost.looked)
    step = yield from _Climb(model, steps, meter, progress).decide(lost)
    return None if step < 0 else steps.ends(step)


class _Climb:
    """The search over one key. `worst` is the furthest step that a climb has died at: all before it
    is proved linearizable; `tries` counts the climbs that died near it."""

    def __init__(self, model: Model, steps: Steps, meter: Meter, progress: Progress) -> None:
        self._model, self._steps = model, steps
        self._meter, self._progress, self._pace = meter, progress, Pace(meter)
        self._walk = Walk(steps.key)
        self._easier: dict[tuple[int, int], Easier | None] = {}
        self._marks = [self._walk.window(0)]
        self._worst, self._tries = -1, 0

    def decide(self, lost: depth_first.Dive | None) -> Generator[int, None, int]:
        """A step up to which there is no order, or -1. It begins where a dive was lost, if any."""
        walk, step = self._walk, -1
        if lost is not None:
            self._marks += lost.marks()
            step = yield from self._turn(lost.step, lost.looked)
        while step < 0 and walk.step < walk.last:
            end = yield from self._climb()
            if end == DONE:
                if walk.step > self._worst:
                    self._tries = max(0, self._tries - 1)
            elif end == DEAD and not walk.loss:
                step = walk.step - 1
            else:
                step = yield from self._turn(walk.step - (end == DEAD), walk.spent)
        return step

    def _turn(self, near: int, spent: int) -> Generator[int, None, int]:
        """After so much work did not come past this step: ask whether anything can, else go
        back. Returns what `decide` does."""
        self._worst = max(self._worst, near)
        self._tries += 1
        step = yield from self._windows(self._worst, self._tries - 1, spent)
        if step < 0:
            self._go_back()
        return step

    def _climb(self) -> Generator[int, None, int]:
        walk = self._walk
        is_easy = self._tries == 0
        until = min(walk.last, walk.step + (EVERY * MOST_MARKED if is_easy else EVERY))
        if walk.step <= self._worst < until:
            until = self._worst + 1  # beyond it fewer may do again
        most = BASE << (2 * self._tries) if self._tries < TRIES else ALL
        try:
            end = yield from walk.go(until, most, CUT, self._pace, every=EVERY if is_easy else 0)
            while end == FULL and self._tries >= TRIES:
                yield self._meter.limit + 1  # there is no more to try with what memory there is
        finally:
            walk.tell(self._progress, self._steps)
        is_over = walk.step == walk.last if end == DONE else end == DEAD and not walk.loss
        if not is_over:  # else nothing begins again
            for mark in walk.marks():
                self._remember(mark)
            if end == DONE:
                self._remember(walk.mark())
        return end

    def _go_back(self) -> None:
        """Begin again some way before the worst place."""
        back = BACK << self._tries if self._tries < TRIES else ALL
        while len(self._marks) > 1 and self._marks[-1].k > self._worst - back:
            self._marks.pop()
        self._walk.begin(self._marks[-1])

    def _remember(self, mark: Mark) -> None:
        if mark.k <= self._marks[-1].k:
            return  # where it began
        self._marks.append(mark)
        if len(self._marks) > MOST_MARKS:
            half = MOST_MARKS // 2
            self._marks[:half] = self._marks[:half:2]

    def _windows(self, near: int, tries: int, spent: int) -> Generator[int, None, int]:
        """A step at which a window that begins before step `near` dies, or -1; the more tries, the
        longer windows, and those of more models. `spent` is what the climb has looked at that died
        last: windows are not to take much longer."""
        size = SHORT << (2 * (tries - 1)) if tries else 0
        for apart in range(min(tries, 3)):  # first the key itself, then easier ones
            for which, make in enumerate(self._makers(apart)):
                if (apart, which) not in self._easier:
                    self._easier[apart, which] = make()
                    yield from self._pace.spend(len(self._steps.key.class_of) >> 3)
                if (easier := self._easier[apart, which]) is None:
                    continue
                walk, steps = easier
                begin, end = bisect_left(steps, near - size), bisect_left(steps, near + 1)
                until = min(walk.last, end + (BEYOND if tries > 2 else 0))
                looks = min(LOOKS << (2 * (tries - max(1, apart))), max(LOOKS << 4, spent >> 3))
                walk.begin(walk.window(begin))
                outcome = yield from walk.go(until, 4 * size, JOIN, self._pace, looks)
                if outcome == DEAD:
                    return int(steps[walk.step - 1])
        return -1

    def _makers(self, apart: int) -> Iterator[Callable[[], Easier | None]]:
        """What makes each model that holds so many states apart; for 0, the key's own."""
        key = self._steps.key
        if apart == 0:
            yield lambda: (self._walk, range(self._walk.last))
            return
        for blocks in partitions(len(key.next), apart):
            yield partial(project, key, blocks)
        if apart == 1:
            yield partial(_relaxed, self._model, self._steps)


def _relaxed(model: Model, steps: Steps) -> Easier | None:
    """The key by a model that allows more (Model.relaxed), if there is one."""
    relaxed = model.relaxed(steps.tasks.classes)
    easier = relaxed and laid_out(as_model(relaxed[0]), steps.tasks.with_classes(relaxed[1]))
    if not easier:
        return None
    return (Walk(easier.key), np.searchsorted(steps.end_ranks(), easier.end_ranks()))


# Easier models made from any table of states: states that are held for one.

MOST_STATES = 16  # that are held apart from all others, one by one
MOST_PAIRED = 8  # the same, two by two


def partitions(states: int, apart: int) -> Iterator[Any]:
    """The block of each state, for all ways to hold so many states apart from all others and from
    one another. State 0, the first, is of block 0."""
    if states > (MOST_STATES if apart == 1 else MOST_PAIRED) or apart >= states - 1:
        return
    for some in combinations(range(states), apart):
        blocks = np.zeros(states, np.int32)
        blocks[list(some)] = 1 + np.arange(apart)
        first = blocks[0]
        yield np.where(blocks == first, 0, np.where(blocks == 0, first, blocks))


def project(key: Key, blocks: Any) -> Easier | None:
    """The key between blocks, without the tasks that it does not matter for. None where a class
    leads from one block to two.

    Take a partition of the states into blocks in which every class of operations leads from one
    block to one block only, if it is legal in some state of it. An order that is legal in the table
    is legal between blocks: the block of the state after an operation is the one that the operation
    leads to from the block before. So what has no order between blocks has none at all. With few
    blocks there are few configurations: of a register with one value v against all others, all
    compare-and-sets to v are one class, and those between other values only observe that v is not
    there.
    """
    count = int(blocks.max()) + 1
    after = np.where(key.next >= 0, blocks[key.next], -1)
    leads = np.full((count, after.shape[1]), -1, np.int32)
    for block in range(count):
        rows = after[blocks == block]
        leads[block] = rows.max(axis=0)
        if np.any((rows >= 0) & (rows != leads[block])):
            return None
    table, places = np.unique(leads, axis=1, return_inverse=True)
    stays = table == np.arange(count)[:, None]
    observes = np.all(stays | (table < 0), axis=0)
    blind = np.all((table >= 0) & (table == table[0]), axis=0)
    kinds = np.where(observes, OBSERVER, np.where(blind, BLIND, UPDATE)).astype(np.int32)
    class_of = places.reshape(-1)[key.class_of].astype(np.int32)
    is_kept = ~np.all(stays, axis=0)[class_of] & ~(observes[class_of] & (key.must == MAY))
    tasks = np.flatnonzero(is_kept)
    by_order = np.argsort(key.order[tasks], kind="stable")
    order = np.empty(len(tasks), np.int32)
    order[by_order] = np.arange(len(tasks))
    must = np.where(key.must[tasks] == MAY, MAY, MUST).astype(np.int32)
    returns = by_order[must[by_order] == MUST].astype(np.int32)
    steps = key.order[tasks[returns]]
    before = np.concatenate([[0], np.cumsum(is_kept)])
    projected = Key(
        class_of[tasks],
        key.slot[tasks],
        order,
        must,
        returns,
        before[key.called[steps]].astype(np.int32),
        kinds,
        np.where(blind, table[0], -1).astype(np.int32),
        np.ascontiguousarray(table, np.int32),
        int(key.slot[tasks].max(initial=0)) + 1,
    )
    return Walk(projected), steps
