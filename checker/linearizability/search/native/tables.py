"""A key with few states as arrays: its table of states, and its tasks from return to return.

This is what the compiled searches go through. Those in Python go through a `Scan`
(checker/linearizability/search/common.py), which needs no NumPy and asks the model only what they
come to.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.base.jit import compiled, machine_code
from weaklink.checker.linearizability.encode.arrays import as_array
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FOREVER,
    NEVER,
    NOTHING,
    REFUSED,
    WRITE,
    Tasks,
)
from weaklink.checker.linearizability.encode.register_values import numbers_of
from weaklink.checker.linearizability.search.common import drop_idle
from weaklink.checker.linearizability.search.native.string_states import texts
from weaklink.checker.linearizability.search.state_table import ILLEGAL, MOST_ENTRIES, States, Table
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model
from weaklink.checker.models.kv import KvAppend
from weaklink.checker.models.register import CasRegister, Register

MUST, MAY, CROSSING = 0, 1, 2  # what is known of whether a task took effect


class Key(NamedTuple):
    """The tasks that matter, by call, and their model's States. All arrays are int32.

    For each task: `class_of` its class, `slot` its bit of a mask of so many `bits`, and `order` its
    place among the returns (tasks that never return come after all others). `must` is MUST, or MAY
    if its outcome is unknown. It is CROSSING for an update that was open where a window begins:
    that may have taken effect before, so it may return as if it had.

    For each step: `returns` the task that returns, `called` how many tasks are called before it.
    """

    class_of: Any
    slot: Any
    order: Any
    must: Any
    returns: Any
    called: Any
    kinds: Any
    landing: Any
    next: Any
    bits: int


class Steps:
    """A `key`, and which tasks of the history its `last` steps are of."""

    def __init__(self, states: States, tasks: Tasks) -> None:
        call, ret, ranks = tasks.ranked()
        columns = as_array(call), as_array(ret), as_array(tasks.columns[2], "int32")
        self.key, self._kept = machine_code(lay_out)(*columns, len(ranks), states)
        self.tasks, self.last = tasks, len(self.key.returns)

    def ends(self, k: int) -> int:
        """The rank of the return at step k."""
        return int(self.tasks.columns[1][self._kept[self.key.returns[k]]])

    def end_ranks(self) -> Any:
        """The ranks of all returns, in order."""
        return as_array(self.tasks.columns[1])[self._kept[self.key.returns]]

    def open(self, k: int) -> list[int]:
        """The places in the history of the tasks open at step k, those of unknown outcome first,
        then those that return first."""
        tasks = open_at(self.key, k, self.key.called[k])
        tasks = tasks[np.argsort(self.key.must[tasks] != MAY, kind="stable")]
        return [self.tasks[i].at for i in self._kept[tasks]]


def laid_out(model: Model, tasks: Tasks, most_asked: int = MOST_ENTRIES) -> Steps | None:
    """The steps of a key; None if it has too many states for a table (see `states_of`)."""
    states = states_of(model, tasks, most_asked)
    return None if states is None else Steps(states, tasks)


def states_of(model: Model, tasks: Tasks, most_asked: int = MOST_ENTRIES) -> States | None:
    """The states that the tasks can reach. None if their table would have more than MOST_ENTRIES,
    or more than `most_asked` if the model must be asked for each."""
    classes = tasks.classes
    if type(model) is KvAppend:
        return texts(classes, MOST_ENTRIES)
    if type(model) in (Register, CasRegister):
        numbers = numbers_of(model, tasks)
        entries = numbers.written * len(classes)
        if entries > MOST_ENTRIES:
            return None
        columns = map(as_array, (numbers.kind, numbers.old, numbers.new))
        states: States = compiled(_register_states, entries)(*columns, numbers.written)
        return states
    most = min(most_asked, MOST_ENTRIES)
    if len(classes) > most or not (table := Table(model, classes)).close(most, most):
        return None
    return table.arrays()


def open_at(key: Key, k: int, called: int) -> Any:
    """Those of the first `called` tasks that have not returned before step k, by return."""
    tasks = np.flatnonzero(key.order[:called] >= k)
    return tasks[np.argsort(key.order[tasks])]


def _register_states(kind: Any, old: Any, new: Any, values: int) -> States:
    """A register's States, from its Numbers. They are the values that it may be given, though no
    order may lead to some of them."""
    kinds, landing = np.empty(len(kind), np.int32), np.empty(len(kind), np.int32)
    table = np.empty((values, len(kind)), np.int32)
    for c in range(len(kind)):
        is_cas = kind[c] == CAS and old[c] != new[c]
        kinds[c] = BLIND if kind[c] == WRITE else UPDATE if is_cas else OBSERVER
        landing[c] = new[c]
        for state in range(values):
            if kind[c] == WRITE or kind[c] == NOTHING:
                is_legal = True
            elif kind[c] == REFUSED:
                is_legal = state != old[c]
            else:
                is_legal = state == old[c] and kind[c] != NEVER
            table[state, c] = ILLEGAL if not is_legal else state if new[c] < 0 else new[c]
    return States(kinds, landing, table)


def lay_out(call: Any, ret: Any, class_of: Any, events: int, states: States) -> tuple[Key, Any]:
    """The Key of some tasks, and the places of those that it has. No return has a rank of `events`
    or more."""
    kinds, size = states.kinds, len(call)
    sure, lost = np.zeros(len(kinds), np.int32), np.zeros(len(kinds), np.int32)
    for i in range(size):
        sure[class_of[i]] |= ret[i] != FOREVER
        lost[class_of[i]] |= ret[i] == FOREVER
    drop_idle(kinds, states.landing, states.next, sure, lost, np.empty(len(kinds), np.int32))
    kept, own, must = np.empty(size, np.int32), np.empty(size, np.int32), np.empty(size, np.int32)
    who = np.zeros(events, np.int32)  # the task that returns at each rank, counted from 1
    n = 0
    for i in range(size):
        if ret[i] != FOREVER or lost[class_of[i]]:
            kept[n], own[n], must[n] = i, class_of[i], MAY if ret[i] == FOREVER else MUST
            n += 1
            if ret[i] != FOREVER:
                who[ret[i]] = n
    slot, order, free = np.empty(n, np.int32), np.empty(n, np.int32), np.empty(n, np.int32)
    returns, called = np.empty(n + 1, np.int32), np.empty(n, np.int32)
    k = task = opened = bits = 0
    for rank in range(events):
        returns[k] = who[rank] - 1
        k += who[rank] > 0
    for step in range(k):
        x = returns[step]
        rank = ret[kept[x]]
        while task < n and call[kept[task]] < rank:
            slot[task] = free[opened] if opened < bits else bits  # free are those from `opened` on
            opened += must[task] == MUST
            bits = max(bits, opened)
            task += 1
        opened -= 1
        called[step], order[x], free[opened] = task, step, slot[x]
    returns, called = returns[:k], called[:k]
    for task in range(n):
        if must[task] == MAY:
            slot[task], order[task] = bits, k
            bits += 1
            k += 1
    table = states.next
    key = Key(own[:n], slot, order, must[:n], returns, called, kinds, states.landing, table, bits)
    return key, kept
