"""Trials: asking the algorithms that decide whether some tasks have an order, with bounded work."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.checker.linearizability.dispatch.portfolio import now
from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.linearizability.explain.counterexample import Core
from weaklink.checker.linearizability.explain.string_abstraction import live
from weaklink.checker.linearizability.search.common import SLICE
from weaklink.checker.models.base import BLIND, UPDATE, Model, Wrapper
from weaklink.harness.contracts.checker import Budget

SLICES = 15  # of work for one trial
MOST_UNDECIDED = 12  # trials; where so many take too long, more would, too
START = "start from one of the states"
NOWHERE = ("nowhere yet",)


class Trials:
    """Trials that may look at `work` tasks and configurations in all."""

    def __init__(self, budget: Budget, work: int) -> None:
        self._budget = budget
        self.work = work
        self._undecided = 0

    @property
    def are_over(self) -> bool:
        """Whether the work or the time is spent."""
        return self.work < 0 or self._undecided >= MOST_UNDECIDED or bool(self._budget.expired())

    def has_no_order(self, model: Model, core: Core) -> bool | None:
        """Whether a core has no order from any of its states; None if that takes too long."""
        verdict, spent = now(*as_history(live(model, core.tasks), core), SLICES)
        self.work -= spent * SLICE
        self._undecided += verdict is None
        return None if verdict is None else not verdict.valid


def as_history(model: Model, core: Core) -> tuple[Model, list[Task]]:
    """A model and tasks that have an order if the core has one."""
    if not core.is_cut:
        return model, core.forgotten
    first = [Task(START, i, None, -1, FOREVER, -1 - i) for i in range(len(core.starts))]
    return Anywhere(model, core.starts), first + core.forgotten


class Anywhere(Wrapper):
    """The model of an object that begins in any one of `starts`. It is nowhere until an operation
    START says in which, or a blind operation makes that indifferent."""

    def __init__(self, model: Model, starts: Sequence[Any]) -> None:
        super().__init__(model)
        self._starts = starts

    def initial(self) -> Any:
        """Nowhere yet."""
        return NOWHERE

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The model's step; START chooses the state that the history begins in."""
        if f == START:
            return self._starts[value] if state is NOWHERE else None
        if state is not NOWHERE:
            return self.model.step(state, f, value, result)
        if self.kind(f, value, result) == BLIND:
            return self.model.step(self._starts[0], f, value, result)
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """START changes the state."""
        return UPDATE if f == START else self.model.kind(f, value, result)

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """START leads to the state that it chooses."""
        return self._starts[value] if f == START else self.model.lands(f, value, result)
