"""Check candidate counterexamples with the regular algorithms, under a work limit."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import decide_bounded
from weaklink.checker.linearizability.decide.search.common import CONFIGS_PER_SLICE
from weaklink.checker.linearizability.encode.operations import FOREVER, Operation
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.subset.string_abstraction import abstract_model
from weaklink.checker.models.base import BLIND, UPDATE, Model, ModelWrapper

SLICES_PER_CHECK = 15
MAX_UNDECIDED_CHECKS = 12  # Once this many checks run out of work, further ones probably would too.
CHOOSE_START_OP = "start from one of the states"
UNCHOSEN_STATE = ("nowhere yet",)


class BoundedChecker:
    """Checks candidate counterexamples under a shared work limit.

    Work is measured in operations and configurations visited.
    """

    def __init__(self, budget: CheckBudget, max_work: int) -> None:
        self._budget = budget
        self.remaining_work = max_work
        self._undecided_count = 0

    @property
    def is_exhausted(self) -> bool:
        """Whether checking should stop: work or time ran out, or too many checks were undecided."""
        return (
            self.remaining_work < 0
            or self._undecided_count >= MAX_UNDECIDED_CHECKS
            or bool(self._budget.exceeded_limit())
        )

    def is_nonlinearizable(self, model: Model, candidate: Counterexample) -> bool | None:
        """Return whether `candidate` is non-linearizable, or None if that is undecided."""
        verdict, slices_used = decide_bounded(
            *to_checkable_history(abstract_model(model, candidate.ops), candidate), SLICES_PER_CHECK
        )
        self.remaining_work -= slices_used * CONFIGS_PER_SLICE
        if verdict is None:
            self._undecided_count += 1
        return None if verdict is None else not verdict.valid


def to_checkable_history(model: Model, candidate: Counterexample) -> tuple[Model, list[Operation]]:
    """Convert a possible counterexample to input for the linearizability checker.

    The result is `(model, operations)`. If those operations are not linearizable, neither is
    `candidate`.

    Optional operations become pending operations, which may or may not take effect. A candidate
    that starts in the middle of the history has several possible start states. Artificial
    operations are then added, which let the checker choose one of those states.
    """
    if not candidate.starts_mid_history:
        return model, candidate.relaxed_ops
    start_ops = [
        Operation(CHOOSE_START_OP, i, None, -1, FOREVER, -1 - i)
        for i in range(len(candidate.start_states))
    ]
    return AnyStartStateModel(model, candidate.start_states), start_ops + candidate.relaxed_ops


class AnyStartStateModel(ModelWrapper):
    """Wraps a model so that the object may start in any of `start_states`.

    The state is UNCHOSEN_STATE until a CHOOSE_START_OP operation selects a start state by its
    index, or a blind operation makes the choice irrelevant.
    """

    def __init__(self, model: Model, start_states: Sequence[Any]) -> None:
        super().__init__(model)
        self._start_states = start_states

    def initial(self) -> Any:
        """Return the placeholder state that means that no start state has been chosen yet."""
        return UNCHOSEN_STATE

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the object's state after an operation, or None if the operation is illegal.

        The object may start in one of several states. Until one is chosen, only two kinds of
        operation are legal: the artificial CHOOSE_START_OP, whose `value` is the index of a start
        state, and an operation that overwrites the state. After that, the wrapped model decides.

        Args:
            state: The state before the operation, or UNCHOSEN_STATE if none has been chosen.
            f: The name of the operation.
            value: Its argument.
            result: What it returned.
        """
        if f == CHOOSE_START_OP:
            return self._start_states[value] if state is UNCHOSEN_STATE else None
        if state is not UNCHOSEN_STATE:
            return self.model.step(state, f, value, result)
        if self.kind(f, value, result) == BLIND:
            return self.model.step(self._start_states[0], f, value, result)
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an operation as read-only, an overwrite or another update.

        The wrapped model classifies real operations. The artificial operation that chooses the
        start state is an UPDATE.
        """
        return UPDATE if f == CHOOSE_START_OP else self.model.kind(f, value, result)

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the state that an operation always leads to, or None if there is no single one."""
        return (
            self._start_states[value]
            if f == CHOOSE_START_OP
            else self.model.resulting_state(f, value, result)
        )
