"""State tables, which represent the states and operations of one history as small integers.

Operations with the same `f`, argument and result form one *class*. `next(state, class)` calls the
model once and caches the result, so the searches only handle integers.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, OpClass
from weaklink.harness.history.values import value_key

ILLEGAL = -1
MAX_TABLE_ENTRIES = 50_000  # limit for a fully expanded table, which compiled searches need
# Limits for inferring kinds.
_MAX_INFERENCE_STATES = 500
_MAX_INFERENCE_ENTRIES = 20_000


class StateArrays(NamedTuple):
    """A fully expanded `StateTable`, as int32 arrays.

    Attributes:
        kinds: By class: OBSERVER, BLIND or UPDATE.
        target_states: By class, the resulting state if that is always the same, and otherwise
            ILLEGAL.
        next: The state after each `[state, class]`, or ILLEGAL.
    """

    kinds: Any
    target_states: Any
    next: Any


class TransitionCache:
    """A memoized transition function of a model. States are numbered in order of discovery.

    `classes` lists the distinct `(f, argument, result)` tuples, which are later identified by
    index.
    """

    def __init__(self, model: Model, classes: Sequence[OpClass]) -> None:
        self._model = model
        self.classes = list(classes)  # `classes` may build its items on every access.
        self.states: list[Any] = []
        self._state_ids: dict[Hashable, int] = {}
        self._rows: list[dict[int, int]] = []

    def intern_state(self, state: Any) -> int:
        """Return the ID of `state`, assigning a new one if needed."""
        state_id = self._state_ids.setdefault(value_key(state), len(self.states))
        if state_id == len(self.states):
            hash(state)  # Reject a mutable state, which a later step could change.
            self.states.append(state)
            self._rows.append({})
        return state_id

    def next(self, state: int, op_class: int) -> int:
        """Return the ID of the state after the operation `classes[op_class]`, or ILLEGAL."""
        next_id = self._rows[state].get(op_class)
        if next_id is None:
            next_state = self._model.step(self.states[state], *self.classes[op_class])
            next_id = self._rows[state][op_class] = (
                ILLEGAL if next_state is None else self.intern_state(next_state)
            )
        return next_id


class StateTable(TransitionCache):
    """The transitions from a model's initial state, which is state 0.

    Attributes:
        kinds: By class: OBSERVER, BLIND or UPDATE.
        target_states: By class, the resulting state if that is always the same (as for a blind
            write or a compare-and-set), and otherwise ILLEGAL.
    """

    def __init__(self, model: Model, classes: Sequence[OpClass]) -> None:
        """Create a table of `model`'s state transitions. State 0 is the initial state.

        `classes` lists the distinct operations, as `(f, argument, result)` tuples. Each operation
        is classified as read-only, an overwrite or another update. The model's `kind` method does
        that if it is defined. Otherwise the classification is inferred by exploring the model's
        states.
        """
        super().__init__(model, classes)
        self.intern_state(model.initial())
        if model.overrides(Model.kind):
            self.kinds = [model.kind(*op_class) for op_class in self.classes]
        else:  # UPDATE is always a safe fallback.
            is_complete = self.expand_all(_MAX_INFERENCE_STATES, _MAX_INFERENCE_ENTRIES)
            self.kinds = [
                self._infer_kind(class_id) if is_complete else UPDATE
                for class_id in range(len(classes))
            ]
        self.target_states = [self._target_state(class_id) for class_id in range(len(classes))]

    def mutating_classes(self) -> set[int]:
        """Return the indices of the distinct operations that have been seen to change the state."""
        rows = enumerate(self._rows)
        return {
            class_id
            for state, row in rows
            for class_id in row
            if row[class_id] not in (ILLEGAL, state)
        }

    def __getitem__(self, entry: tuple[int, int]) -> int:
        """Return the next state ID for `(state ID, operation index)`, or ILLEGAL."""
        return self.next(*entry)

    def to_arrays(self) -> StateArrays:
        """Convert the table to arrays. `expand_all` must have succeeded."""
        import numpy as np

        rows = [[row[class_id] for class_id in range(len(self.classes))] for row in self._rows]
        return StateArrays(
            *(np.array(column, np.int32) for column in (self.kinds, self.target_states, rows))
        )

    def _target_state(self, op_class: int) -> int:
        """Return the ID of the state that an operation always leads to, or ILLEGAL if it varies."""
        if self.kinds[op_class] == BLIND:
            return self.next(0, op_class)
        state = self._model.resulting_state(*self.classes[op_class])
        return ILLEGAL if state is None else self.intern_state(state)

    def expand_all(self, max_states: int, max_entries: int) -> bool:
        """Compute all reachable states and transitions; return False if a limit prevents that."""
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
        if all(next_state in (ILLEGAL, state) for state, next_state in enumerate(next_states)):
            return OBSERVER
        return BLIND if next_states[0] != ILLEGAL and len(set(next_states)) == 1 else UPDATE
