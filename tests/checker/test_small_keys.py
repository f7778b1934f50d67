"""The kernels of the general search against trying every order, by the hundred thousand: of a
hundred thousand small keys one may show that a rule leaves out what it must not."""

from __future__ import annotations

import numpy as np
import pytest
from small_keys import CLASSES, KEYS, STATES, VALID, draw, end, room, seeded, shown

from tests.conftest import LATER
from tests.seeds import Seeds
from weaklink.checker.compiled import machine_code
from weaklink.checker.kernels import dive as diving, walk as walking
from weaklink.checker.kernels.dive import FAR, STEP, STOPPED, begin, dive
from weaklink.checker.kernels.rows import room as rows
from weaklink.checker.kernels.run import ALL, _open
from weaklink.checker.kernels.walk import CUT, DEAD, DONE, JOIN, Open, walk

pytestmark = LATER  # their own kernels take long to compile

LOSS, FRONT, PHASE, TURN, AT_MARK = (
    walking.LOSS, walking.FRONT, walking.PHASE, walking.TURN, walking.AT_MARK,
)  # fmt: skip
FOUND, DIED = diving.DONE, diving.DEAD


def dives(cases, lost, room, now, tally):  # type: ignore[no-untyped-def]
    """Dive over so many keys, until one is judged wrongly: whether none was, and the last one."""
    while True:
        key, bad = draw(room, lost)
        begin(now)
        ended = STOPPED
        while ended == STOPPED:
            ended = dive(1 << 20, 1 << 20, key, now)
        tally[ended] += 1
        if ended == FOUND:
            is_right = bad == VALID
        else:
            is_right = ended == DIED and bad == end(room, key, max(now.at[STEP], now.at[FAR]))
        cases -= 1
        if cases == 0 or not is_right:
            return is_right, key


@pytest.mark.parametrize("lost", [0.0, 0.2])
def test_a_dive_is_right_about_every_small_key(lost: float, seeds: Seeds) -> None:
    made, tally = room(), np.zeros(4, np.int64)
    key, _ = machine_code(draw)(made, lost)
    widest = key._replace(class_of=np.zeros(64), kinds=np.zeros(64))
    for seed in seeds(3):
        machine_code(seeded)(seed)
        is_right, key = machine_code(dives)(KEYS, lost, made, diving.beginning(widest), tally)
        assert is_right, shown(made, key)
    assert min(tally[FOUND], tally[DIED]) > seeds.cases * KEYS // 8


def walks(cases, lost, most, way, room, at, view, sets, heap, marks, tally):  # type: ignore[no-untyped-def]
    """The same with walks whose frontiers have so many rows at the most."""
    while True:
        key, bad = draw(room, lost)
        states, classes = key.next.shape
        its = Open(
            view.masks[: 2 * states + 2], view.slots, view.groups[: 2 * classes],
            view.names[:, : 2 * classes], view.tasks, view.counts,
        )  # fmt: skip
        turn = at[TURN]
        at[:] = 0
        at[TURN], at[FRONT], at[PHASE] = turn, 1, AT_MARK
        sets[0].words[0] = 0
        steps = len(key.returns)
        ended = walk(ALL, steps, 0, most, way, at, key, its, *sets, heap, *marks)
        is_exact = at[LOSS] == 0
        tally[ended, int(is_exact)] += 1
        is_right = ended in (DONE, DEAD)
        if ended == DONE and (is_exact or way == CUT):
            is_right = bad == VALID
        elif ended == DEAD and is_exact:
            is_right = bad == end(room, key, at[STEP] - 1)
        elif ended == DEAD and way == JOIN:
            is_right = bad != VALID
        cases -= 1
        if cases == 0 or not is_right:
            return is_right, key


@pytest.mark.parametrize("lost", [0.0, 0.2])
@pytest.mark.parametrize(("most", "way"), [(ALL, CUT), (1, CUT), (2, CUT), (1, JOIN), (2, JOIN)])
def test_a_walk_is_right_about_every_small_key(
    most: int, way: int, lost: float, seeds: Seeds
) -> None:
    made, tally = room(), np.zeros((2, 2), np.int64)
    for seed in seeds(1):
        machine_code(seeded)(seed)
        at, view = np.zeros(walking.PLACES, np.int64), _open(64, 1, (STATES, CLASSES))
        sets, heap = [rows(1 << 12, 1) for _ in range(3)], np.zeros(1 << 12, np.int64)
        marks = np.zeros((1, 3), np.int64), np.zeros((1, 1, 5), np.uint64)
        is_right, key = machine_code(walks)(
            KEYS, lost, most, way, made, at, view, tuple(sets), heap, marks, tally
        )
        assert is_right, shown(made, key)
    assert tally.sum(1).min() > seeds.cases * KEYS // 8
    assert most == ALL or tally[:, 0].sum() > seeds.cases * KEYS // 100
