"""The kernels of the general search against trying every order, by the hundred thousand: of a
hundred thousand small keys one may show that a rule leaves out what it must not."""

from __future__ import annotations

import numpy as np
import pytest

from tests.conftest import LATER
from tests.support.oracles.small_keys import (
    CLASSES,
    KEYS,
    STATES,
    VALID,
    draw,
    end,
    room,
    seeded,
    shown,
)
from tests.support.seeds import Seeds
from weaklink.checker.base.jit import machine_code
from weaklink.checker.linearizability.search.native import depth_first, frontier
from weaklink.checker.linearizability.search.native.depth_first import (
    FAR,
    STEP,
    STOPPED,
    beginning,
    dive,
)
from weaklink.checker.linearizability.search.native.frontier import (
    ALL,
    CUT,
    DEAD,
    DONE,
    FRONT,
    JOIN,
    LOSS,
    TURN,
    walk,
)

pytestmark = LATER  # their own kernels take long to compile

FOUND, DIED = depth_first.DONE, depth_first.DEAD


def dives(cases, lost, room, tally):  # type: ignore[no-untyped-def]
    """Dive over so many keys, until one is judged wrongly: whether none was, and the last one."""
    while True:
        key, bad = draw(room, lost)
        now = beginning(key)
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
    for seed in seeds(3):
        machine_code(seeded)(seed)
        is_right, key = machine_code(dives)(KEYS, lost, made, tally)
        assert is_right, shown(made, key)
    assert min(tally[FOUND], tally[DIED]) > seeds.cases * KEYS // 8


def walks(cases, lost, most, way, room, its, tally):  # type: ignore[no-untyped-def]
    """The same with walks whose frontiers have so many rows at the most."""
    while True:
        key, bad = draw(room, lost)
        at = its.at
        at[:TURN] = 0
        at[FRONT] = 1
        its.masks[:] = 0
        its.groups[:] = -1
        its.front[0] = 0
        ended = walk(ALL, len(key.returns), 0, most, way, key, its)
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
        its = frontier.room(STATES, CLASSES, 64, 1 << 12)
        is_right, key = machine_code(walks)(KEYS, lost, most, way, made, its, tally)
        assert is_right, shown(made, key)
    assert tally.sum(1).min() > seeds.cases * KEYS // 8
    assert most == ALL or tally[:, 0].sum() > seeds.cases * KEYS // 100
