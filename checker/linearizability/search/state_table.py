"""A state table: the states and operations of one history as small integers.

Operations with the same f, argument and result are one *class*. `next(state, class)` asks the model
once and remembers, so that the searches only ever see integers.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, OpClass, strict_key

ILLEGAL = -1
MAX_TABLE_ENTRIES = 50_000  # of a table that is made whole, for the compiled searches
_MAX_INFERENCE_STATES, _MAX_INFERENCE_ENTRIES = 500, 20_000  # that are tried to find the kinds


class StateArrays(NamedTuple):
    """A model's states under some classes of operations: of each class its kind and `target_states`, as
    a Table has them, and `next[state, class]`. All are int32 arrays."""

    kinds: Any
    target_states: Any
    next: Any


class TransitionCache:
    """The `states` of one object, numbered as they are met, and its `classes` of operations."""

    def __init__(self, model: Model, classes: Sequence[OpClass]) -> None:
        self._model = model
        self.classes = list(classes)  # made once, where they are only made when somebody looks
        self.states: list[Any] = []
        self._state_ids: dict[Hashable, int] = {}
        self._rows: list[dict[int, int]] = []

    def intern_state(self, state: Any) -> int:
        """The number of a state, which may be a new one."""
        state_id = self._state_ids.setdefault(strict_key(state), len(self.states))
        if state_id == len(self.states):
            self.states.append(state)
            self._rows.append({})
        return state_id

    def next(self, state: int, op_class: int) -> int:
        """The state after an operation of class c, or ILLEGAL."""
        next_id = self._rows[state].get(op_class)
        if next_id is None:
            next_state = self._model.step(self.states[state], *self.classes[op_class])
            next_id = self._rows[state][op_class] = (
                ILLEGAL if next_state is None else self.intern_state(next_state)
            )
        return next_id


class StateTable(TransitionCache):
    """Transitions from the initial state, which is state 0, with the `kinds` of the classes.

    `landing[c]` is the state after a class where that is always the same one (every blind class, a
    compare-and-set), else ILLEGAL.
    """

    def __init__(self, model: Model, classes: Sequence[OpClass]) -> None:
        super().__init__(model, classes)
        self.intern_state(model.initial())
        if model.overrides(Model.kind):
            self.kinds = [model.kind(*op_class) for op_class in self.classes]
        else:  # UPDATE is always right
            is_complete = self.expand_all(_MAX_INFERENCE_STATES, _MAX_INFERENCE_ENTRIES)
            self.kinds = [
                self._infer_kind(c) if is_complete else UPDATE for c in range(len(classes))
            ]
        self.target_states = [self._target_state(c) for c in range(len(classes))]

    def mutating_classes(self) -> set[int]:
        """The classes that have led from any state to another one so far."""
        rows = enumerate(self._rows)
        return {c for state, row in rows for c in row if row[c] not in (ILLEGAL, state)}

    def __getitem__(self, entry: tuple[int, int]) -> int:
        return self.next(*entry)

    def to_arrays(self) -> StateArrays:
        """The table, which must be closed, as arrays."""
        import numpy as np

        rows = [[row[c] for c in range(len(self.classes))] for row in self._rows]
        return StateArrays(
            *(np.array(column, np.int32) for column in (self.kinds, self.target_states, rows))
        )

    def _target_state(self, op_class: int) -> int:
        if self.kinds[op_class] == BLIND:
            return self.next(0, op_class)
        state = self._model.resulting_state(*self.classes[op_class])
        return ILLEGAL if state is None else self.intern_state(state)

    def expand_all(self, max_states: int, max_entries: int) -> bool:
        """Number every state that the classes can reach; false where there are too many."""
        state = 0
        while state < len(self.states):
            if len(self.states) > max_states or len(self.states) * len(self.classes) > max_entries:
                return False
            for c in range(len(self.classes)):
                self.next(state, c)
            state += 1
        return True

    def _infer_kind(self, op_class: int) -> int:
        next_states = [row[op_class] for row in self._rows]
        if all(n in (ILLEGAL, state) for state, n in enumerate(next_states)):
            return OBSERVER
        return BLIND if next_states[0] != ILLEGAL and len(set(next_states)) == 1 else UPDATE
