"""The short keys of a store of strings, decided in one call of a kernel. To call the kernels for
each key from Python takes ten times as long as what they do."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from weaklink.checker.base.jit import machine_code, pays
from weaklink.checker.linearizability.dispatch.portfolio import COMPILED, KeyVerdict
from weaklink.checker.linearizability.encode.op_classes import WIDTH
from weaklink.checker.linearizability.encode.operations import Tasks
from weaklink.checker.linearizability.encode.partition import Keys
from weaklink.checker.linearizability.search.native.depth_first import (
    BITS,
    DEAD,
    DONE,
    FAR,
    PATIENCE,
    SLICE,
    beginning,
    dive,
)
from weaklink.checker.linearizability.search.native.string_states import (
    NAMES,
    bounds_of,
    text_states,
)
from weaklink.checker.linearizability.search.native.tables import lay_out
from weaklink.checker.linearizability.search.state_table import MOST_ENTRIES
from weaklink.checker.models.base import Model
from weaklink.checker.models.kv import KvAppend
from weaklink.harness.contracts.checker import Budget

A_KEY = 100  # microseconds that it takes to decide a short key by itself
TASKS = 20_000  # of the keys that are decided between two looks at the budget
UNDECIDED, VALID = -2, -1
_VALID = KeyVerdict(True, COMPILED)


def decide_together(
    model: Model, keys: Sequence[Tasks], report: Callable[[int, KeyVerdict], None], budget: Budget
) -> None:
    """Decide the keys that a short dive decides, and report them by their places."""
    if type(model) is not KvAppend or not isinstance(keys, Keys):
        return
    if not pays(_dive_keys, A_KEY * len(keys)) or (chars := keys.classes.objects.texts) is None:
        return
    columns, texts = keys.arrays(), (keys.classes.places(*NAMES), chars, bounds_of(chars))
    start = 0
    while start < len(keys) and not budget.expired():
        end = min(len(keys), bisect_left(keys.starts, keys.starts[start] + TASKS))
        found = machine_code(_dive_keys)(columns, start, end, *texts)
        for place, (rank, at) in enumerate(found.tolist(), start):
            if rank != UNDECIDED:
                report(place, _VALID if rank == VALID else KeyVerdict(False, COMPILED, rank, at))
        start = end


def _dive_keys(tasks: Any, start: int, end: int, names: Any, chars: Any, bounds: Any) -> Any:
    """Dive for a slice over each key from `start` to `end` of a Sorted. Returns a row for each:
    VALID or UNDECIDED first, or the `end` and `at` of a KeyVerdict."""
    found = np.zeros((end - start, 2), np.int64)
    rows = tasks.rows.reshape((-1, WIDTH))
    for k in range(start, end):
        found[k - start, 0] = UNDECIDED
        classes = rows[tasks.firsts[k] : tasks.firsts[k + 1]].T
        states = text_states(classes, names, chars, bounds, MOST_ENTRIES)
        if len(states.next) == 0:
            continue
        a, b, events = tasks.starts[k], tasks.starts[k + 1], tasks.events[k]
        key, kept = lay_out(tasks.call[a:b], tasks.ret[a:b], tasks.class_of[a:b], events, states)
        if key.bits > BITS:
            continue
        now = beginning(key)
        how = dive(SLICE, PATIENCE, key, now)
        if how == DONE:
            found[k - start, 0] = VALID
        elif how == DEAD:
            task = a + kept[key.returns[now.at[FAR]]]
            found[k - start, 0], found[k - start, 1] = tasks.ret[task], tasks.at[task]
    return found
