"""Trials: asking the algorithms that decide whether some tasks have an order, with bounded work."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.checker.linearizability.dispatch.portfolio import decide_bounded
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.linearizability.explain.counterexample import Counterexample
from weaklink.checker.linearizability.explain.string_abstraction import abstract_model
from weaklink.checker.linearizability.search.common import CONFIGS_PER_SLICE
from weaklink.checker.models.base import BLIND, UPDATE, Model, ModelWrapper
from weaklink.harness.contracts.checker import CheckBudget

SLICES_PER_CHECK = 15  # of work for one trial
MAX_UNDECIDED_CHECKS = 12  # trials; where so many take too long, more would, too
CHOOSE_START_OP = "start from one of the states"
UNCHOSEN_STATE = ("nowhere yet",)


class BoundedChecker:
    """Trials that may look at `remaining_work` tasks and configurations in all."""

    def __init__(self, budget: CheckBudget, max_work: int) -> None:
        self._budget = budget
        self.remaining_work = max_work
        self._undecided_count = 0

    @property
    def is_exhausted(self) -> bool:
        """Whether the work or the time is spent."""
        return (
            self.remaining_work < 0
            or self._undecided_count >= MAX_UNDECIDED_CHECKS
            or bool(self._budget.exceeded_limit())
        )

    def is_nonlinearizable(self, model: Model, candidate: Counterexample) -> bool | None:
        """Whether a core has no order from any of its states; None if that takes too long."""
        verdict, slices_used = decide_bounded(
            *to_checkable_history(abstract_model(model, candidate.ops), candidate), SLICES_PER_CHECK
        )
        self.remaining_work -= slices_used * CONFIGS_PER_SLICE
        self._undecided_count += verdict is None
        return None if verdict is None else not verdict.valid


def to_checkable_history(model: Model, candidate: Counterexample) -> tuple[Model, list[Operation]]:
    """A model and tasks that have an order if the core has one."""
    if not candidate.starts_mid_history:
        return model, candidate.relaxed_ops
    start_ops = [
        Operation(CHOOSE_START_OP, i, None, -1, FOREVER, -1 - i)
        for i in range(len(candidate.start_states))
    ]
    return AnyStartStateModel(model, candidate.start_states), start_ops + candidate.relaxed_ops


class AnyStartStateModel(ModelWrapper):
    """The model of an object that begins in any one of `starts`. It is nowhere until an operation
    START says in which, or a blind operation makes that indifferent."""

    def __init__(self, model: Model, start_states: Sequence[Any]) -> None:
        super().__init__(model)
        self._start_states = start_states

    def initial(self) -> Any:
        """Nowhere yet."""
        return UNCHOSEN_STATE

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The model's step; START chooses the state that the history begins in."""
        if f == CHOOSE_START_OP:
            return self._start_states[value] if state is UNCHOSEN_STATE else None
        if state is not UNCHOSEN_STATE:
            return self.model.step(state, f, value, result)
        if self.kind(f, value, result) == BLIND:
            return self.model.step(self._start_states[0], f, value, result)
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """START changes the state."""
        return UPDATE if f == CHOOSE_START_OP else self.model.kind(f, value, result)

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """START leads to the state that it chooses."""
        return (
            self._start_states[value]
            if f == CHOOSE_START_OP
            else self.model.resulting_state(f, value, result)
        )
