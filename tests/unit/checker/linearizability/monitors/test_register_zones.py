"""The kernels for registers with unique values against trying every order, key by small key."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
import pytest

from tests.conftest import LATER
from tests.support.oracles.small_keys import KEYS, TASKS, VALID, seeded, spans, violated
from tests.support.seeds import Seeds
from weaklink.checker.base.jit import machine_code
from weaklink.checker.linearizability.encode.operations import CAS, FOREVER, READ, REFUSED, WRITE
from weaklink.checker.linearizability.encode.register_values import Columns
from weaklink.checker.linearizability.monitors.failed_cas import (
    GAVE_UP,
    LOOKS,
    PLACED,
    Events,
    sweep,
)
from weaklink.checker.linearizability.monitors.register_zones import FINE, Blocks, judge, sizes

pytestmark = LATER  # their own kernels take long to compile

VALUES = TASKS + 2  # the initial one, one for each write, and one that nobody wrote


class Shares(NamedTuple):
    """How many tasks are compare-and-sets, how many of these are refused, how many of those do not
    say what they saw, how many answers are made up, and how many writes are never answered."""

    cas: float
    refused: float
    silent: float
    wrong: float
    lost: float


def drawn(call, ret, kind, old, new, events, shares):  # type: ignore[no-untyped-def]
    """What tasks do and are told, in an order that their times allow."""
    count, state, fresh = len(call), 0, 0
    is_done = np.zeros(count, np.bool_)
    for rank in range(events):
        for turn in range(3):
            i = np.random.randint(0, count)
            for j in range(count):
                if turn == 2 and ret[j] == rank:
                    i = j
            if is_done[i] or not call[i] < rank <= ret[i]:
                continue
            is_done[i] = True
            kind[i], old[i], new[i] = READ, state, -1
            if np.random.random() >= shares.cas:
                if np.random.random() < 0.5:
                    fresh += 1
                    kind[i], old[i], new[i] = WRITE, -1, fresh
            elif np.random.random() >= shares.refused:
                fresh += 1
                kind[i], new[i] = CAS, fresh
            else:
                compared = np.random.randint(0, fresh + 1)
                if compared != state and np.random.random() < shares.silent:
                    kind[i], old[i] = REFUSED, compared
            state = max(state, new[i]) if new[i] >= 0 else state
    for i in range(count):
        if old[i] >= 0 and np.random.random() < shares.wrong:
            other = np.random.randint(0, fresh + 2)
            old[i] = other if other != new[i] else old[i]
        if new[i] >= 0 and np.random.random() < shares.lost:
            ret[i] = FOREVER


def table_of(kind, old, new, table):  # type: ignore[no-untyped-def]
    """Each task as a class of its own."""
    for i in range(len(kind)):
        for s in range(VALUES):
            is_there = s == old[i]
            table[s, i] = s if is_there != (kind[i] == REFUSED) else -1
            if kind[i] == WRITE or (kind[i] == CAS and is_there):
                table[s, i] = new[i]


def judged(columns, end, room, search):  # type: ignore[no-untyped-def]
    """A rank up to which there is no order, FOREVER where the prefix has one, or -1."""
    kind, seen, _, _ = judge(columns, end, room)
    if kind != FINE:
        return seen
    outcome = sweep(columns, end, room, search, LOOKS)
    return FOREVER if outcome == PLACED else -1 if outcome == GAVE_UP else end


def go_through(cases, shares, tasks, columns, table, reach, room, search, tally):  # type: ignore[no-untyped-def]
    """Judge a prefix of each of so many keys, until one is judged wrongly: whether none was."""
    for _ in range(cases):
        n = np.random.randint(2, TASKS + 1)
        call, ret = tasks[0, :n], tasks[1, :n]
        kind, old, new = columns[0, :n], columns[1, :n], columns[2, :n]
        events = spans(call, ret, tasks[2, :n], 1, 0.0)
        drawn(call, ret, kind, old, new, events, shares)
        table_of(kind, old, new, table)
        bad = violated(call, ret, np.arange(n), events, table[:, :n], reach)
        end = np.random.randint(events // 2, events + 1)
        found = judged(Columns(call, ret, kind, old, new), end, room, search)
        tally[0 if found == FOREVER else 1 if found >= 0 else 2] += 1
        is_bad = bad != VALID and bad <= end
        if found >= 0 and not (bad <= found <= end if is_bad else found == FOREVER):
            tasks[2], columns[:, n:] = end, -1
            return False
    return True


@pytest.mark.parametrize(
    "shares",
    [
        Shares(0.0, 0.0, 0.0, 0.2, 0.2),
        Shares(0.6, 0.2, 0.0, 0.1, 0.1),
        Shares(0.6, 0.6, 1.0, 0.05, 0.0),
        Shares(0.8, 0.5, 1.0, 0.05, 0.3),
    ],
)
def test_unique_values_are_judged_rightly_in_every_small_key(shares: Shares, seeds: Seeds) -> None:
    tasks, columns = np.zeros((3, TASKS), np.int64), np.zeros((3, TASKS), np.int64)
    table, reach = np.zeros((VALUES, TASKS), np.int32), np.zeros((1 << TASKS, VALUES), np.bool_)
    tally = np.zeros(3, np.int64)
    for seed in seeds(1):
        machine_code(seeded)(seed)
        room = Blocks(*[np.zeros(n, np.int64) for n in sizes(VALUES, 2 * TASKS + 2)])
        search = Events(*[np.zeros(n, np.int64) for n in 2 * [len(room.zone)] + 4 * [VALUES]])
        is_right = machine_code(go_through)(
            KEYS, shares, tasks, columns, table, reach, room, search, tally
        )
        assert is_right, f"call, return, end:\n{tasks}\nkind, old, new:\n{columns}"
    cases = seeds.cases * KEYS
    assert min(tally[:2]) > cases // 50 and tally[2] < cases // 1000
