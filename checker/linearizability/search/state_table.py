"""A state table: the states and operations of one history as small integers.

Operations with the same f, argument and result are one *class*. `next(state, class)` asks the model
once and remembers, so that the searches only ever see integers.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Head, Model, tag

ILLEGAL = -1
MOST_ENTRIES = 50_000  # of a table that is made whole, for the compiled searches
_MOST_STATES, _MOST_STEPS = 500, 20_000  # that are tried to find the kinds


class States(NamedTuple):
    """A model's states under some classes of operations: of each class its kind and `landing`, as
    a Table has them, and `next[state, class]`. All are int32 arrays."""

    kinds: Any
    landing: Any
    next: Any


class Transitions:
    """The `states` of one object, numbered as they are met, and its `classes` of operations."""

    def __init__(self, model: Model, classes: Sequence[Head]) -> None:
        self._model = model
        self.classes = list(classes)  # made once, where they are only made when somebody looks
        self.states: list[Any] = []
        self._numbers: dict[Hashable, int] = {}
        self._rows: list[dict[int, int]] = []

    def number(self, state: Any) -> int:
        """The number of a state, which may be a new one."""
        number = self._numbers.setdefault(tag(state), len(self.states))
        if number == len(self.states):
            self.states.append(state)
            self._rows.append({})
        return number

    def next(self, state: int, c: int) -> int:
        """The state after an operation of class c, or ILLEGAL."""
        reached = self._rows[state].get(c)
        if reached is None:
            after = self._model.step(self.states[state], *self.classes[c])
            reached = self._rows[state][c] = ILLEGAL if after is None else self.number(after)
        return reached


class Table(Transitions):
    """Transitions from the initial state, which is state 0, with the `kinds` of the classes.

    `landing[c]` is the state after a class where that is always the same one (every blind class, a
    compare-and-set), else ILLEGAL.
    """

    def __init__(self, model: Model, classes: Sequence[Head]) -> None:
        super().__init__(model, classes)
        self.number(model.initial())
        if model.defines(Model.kind):
            self.kinds = [model.kind(*head) for head in self.classes]
        else:  # UPDATE is always right
            is_closed = self.close(_MOST_STATES, _MOST_STEPS)
            self.kinds = [self._kind(c) if is_closed else UPDATE for c in range(len(classes))]
        self.landing = [self._landing(c) for c in range(len(classes))]

    def changing(self) -> set[int]:
        """The classes that have led from any state to another one so far."""
        rows = enumerate(self._rows)
        return {c for state, row in rows for c in row if row[c] not in (ILLEGAL, state)}

    def __getitem__(self, entry: tuple[int, int]) -> int:
        return self.next(*entry)

    def arrays(self) -> States:
        """The table, which must be closed, as arrays."""
        import numpy as np

        rows = [[row[c] for c in range(len(self.classes))] for row in self._rows]
        return States(*(np.array(it, np.int32) for it in (self.kinds, self.landing, rows)))

    def _landing(self, c: int) -> int:
        if self.kinds[c] == BLIND:
            return self.next(0, c)
        state = self._model.lands(*self.classes[c])
        return ILLEGAL if state is None else self.number(state)

    def close(self, most_states: int, most_steps: int) -> bool:
        """Number every state that the classes can reach; false where there are too many."""
        at = 0
        while at < len(self.states):
            if len(self.states) > most_states or len(self.states) * len(self.classes) > most_steps:
                return False
            for c in range(len(self.classes)):
                self.next(at, c)
            at += 1
        return True

    def _kind(self, c: int) -> int:
        after = [row[c] for row in self._rows]
        if all(n in (ILLEGAL, state) for state, n in enumerate(after)):
            return OBSERVER
        return BLIND if after[0] != ILLEGAL and len(set(after)) == 1 else UPDATE
