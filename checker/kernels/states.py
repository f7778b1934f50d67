"""State tables as arrays: of registers at once, of any other model by asking it
(checker/search/state_table)."""

from __future__ import annotations

from typing import Any

import numpy as np

from weaklink.checker.compiled import machine_code
from weaklink.checker.encode.tasks import CAS, NEVER, NOTHING, REFUSED, WRITE, Tasks
from weaklink.checker.encode.values import Numbers, numbers_of
from weaklink.checker.kernels.texts import texts
from weaklink.checker.model import BLIND, OBSERVER, UPDATE
from weaklink.checker.models.kv import KvAppend
from weaklink.checker.models.register import CasRegister, Register
from weaklink.checker.search.state_table import ILLEGAL, States, Table


def states_of(model: Any, tasks: Tasks, most: int, most_asked: int | None = None) -> States | None:
    """The states that tasks of these classes can reach; None where the table would have more than
    `most` entries, or more than `most_asked` if the model must be asked for each."""
    classes = tasks.classes
    if type(model) in (Register, CasRegister):
        return _register(numbers_of(model, tasks), most)
    if type(model) is KvAppend:
        return texts(classes, most)
    asked = most if most_asked is None else min(most, most_asked)
    if len(classes) > asked:
        return None
    table = Table(model, classes)
    if not table.close(asked, asked):
        return None
    return States(np.array(table.kinds, np.int8), np.array(table.landing, np.int32), table.array())


def _register(numbers: Numbers, most: int) -> States | None:
    """A register's states are the values that it may be given (and so there may be some that no
    order leads to)."""
    count = len(numbers.kind)
    if numbers.written * count > most:
        return None
    states = States(
        np.empty(count, np.int8),
        np.empty(count, np.int32),
        np.empty((numbers.written, count), np.int32),
    )
    kind, old, new = (
        np.asarray(column, np.int64) for column in (numbers.kind, numbers.old, numbers.new)
    )
    machine_code(_fill)(kind, old, new, *states)
    return states


def fill_register(kind, old, new, states, kinds, landing, table):  # type: ignore[no-untyped-def]
    """Fill in kinds, landings and the table of so many states; a value that is never written is no
    state."""
    for c in range(len(kind)):
        is_write, is_cas = kind[c] == WRITE, kind[c] == CAS and old[c] != new[c]
        kinds[c] = BLIND if is_write else UPDATE if is_cas else OBSERVER
        landing[c] = new[c]
        for s in range(states):
            if is_write:
                table[s, c] = new[c]
            elif is_cas:
                table[s, c] = new[c] if s == old[c] else ILLEGAL
            elif kind[c] == NOTHING:
                table[s, c] = s
            elif kind[c] == REFUSED:
                table[s, c] = s if s != old[c] else ILLEGAL
            else:
                table[s, c] = s if s == old[c] and kind[c] != NEVER else ILLEGAL


def _fill(kind, old, new, kinds, landing, table):  # type: ignore[no-untyped-def]
    """Call `fill_register` from Python."""
    fill_register(kind, old, new, table.shape[0], kinds, landing, table)
