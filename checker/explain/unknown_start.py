"""A history that begins somewhere in the middle: from one of several states, nobody knows which."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Any

from weaklink.checker.encode.tasks import FOREVER, Task, classes
from weaklink.checker.explain.core import observing
from weaklink.checker.model import BLIND, UNKNOWN, UPDATE, Model, Wrapper, tag
from weaklink.checker.models.register import CasRegister, Register
from weaklink.checker.search.common import Scan
from weaklink.checker.search.depth_first import states_passed
from weaklink.checker.search.state_table import Table

START = "start from one of the states"
NOWHERE = ("nowhere yet",)
SLICES = 200  # of work to go through a history in every order
MOST_PASSED = 64  # of them at one moment
MOST_STATES = 12  # to begin from; an object that can be in more is not cut

_ALIKE = (Register, CasRegister)  # to which one value is like any other


class Other:
    """A value that no operation mentions."""

    def __repr__(self) -> str:
        return "another value"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Other)

    def __hash__(self) -> int:
        return hash(Other)


class Starts:
    """In which states an object can be when some of its tasks begin, whatever happened before.

    A register does not care which value it holds, only whether it is one that a task looks for:
    all other values are alike, so one of them stands for all. Of another model these are all states
    that its tasks can lead to from the initial one, where they are not too many; else those that
    its history, tried in every order, can have come to at that moment. (Not of a model that says
    what operations need: see checker/explain/minimize.py.)
    """

    def __init__(self, model: Model, tasks: Sequence[Task]) -> None:
        self.model, self.tasks = model, tasks
        self._states: list[Any] | None = None

    def among(self, tasks: Sequence[Task], moment: int) -> list[Any]:
        """The states in which the object can be at a moment, when these of the tasks begin; empty
        where they are not known."""
        if type(self.model) in _ALIKE:
            return _looked_for(tasks)
        if self._states is None:
            table = Table(self.model, classes(self.tasks)[0])
            self._states = table.states if table.close(MOST_STATES, 100_000) else []
        if self._states or self.model.defines(Model.needs):
            return self._states
        return self._passed.at(moment)

    @cached_property
    def _passed(self) -> _Passed:
        return _Passed(self.model, self.tasks)

    @cached_property
    def observes(self) -> Callable[[Task], bool]:
        """Tells of each of the tasks whether it never changes the state."""
        known = observing(self.model, self.tasks)
        is_known = self.model.defines(Model.kind) or any(map(known, self.tasks))
        return known if is_known else self._passed.observes


def _looked_for(tasks: Iterable[Task]) -> list[Any]:
    by_tag: dict[Any, Any] = {}
    for task in tasks:
        values: tuple[Any, ...] = (task.result,) if task.f == "read" else ()
        if task.f in ("cas", "refused"):
            values = (task.value[0], task.result) if task.f == "refused" else (task.value[0],)
        by_tag.update((tag(value), (value,)) for value in values if value is not UNKNOWN)
    return [*by_tag.values(), (Other(),)]


class _Passed:
    """What an object goes through in any order of a history that has none."""

    def __init__(self, model: Model, tasks: Sequence[Task]) -> None:
        scan = Scan(model, tasks, drop=False)
        self._found = states_passed(scan, SLICES)
        self._states = scan.table.states
        self._returns = [scan.tasks[i].ret for i in scan.returns]
        changing = scan.table.changing() if self._found else set(scan.class_of)
        self._changing = {
            task.at for task, c in zip(scan.tasks, scan.class_of, strict=True) if c in changing
        }

    def at(self, moment: int) -> list[Any]:
        """The states at a moment; none where they are too many, or not known."""
        if self._found is None:
            return []
        states = self._found[bisect_left(self._returns, moment)]
        return [self._states[s] for s in sorted(states)] if len(states) <= MOST_PASSED else []

    def observes(self, task: Task) -> bool:
        """Whether a task never changed a state that the object came to."""
        return task.at not in self._changing


class From(Wrapper):
    """The model of an object that begins in a given state."""

    def __init__(self, model: Model, state: Any) -> None:
        super().__init__(model)
        self._state = state

    def initial(self) -> Any:
        """The given state."""
        return self._state


class Anywhere(Wrapper):
    """The model of an object that begins in any one of `starts`: nowhere yet, until an operation
    START says in which, or a blind one makes that indifferent. An order from one of the states
    exists exactly if one exists here with the tasks `start_tasks`, which may be left out.
    """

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

    def start_tasks(self) -> list[Task]:
        """A START task for each possible state; each may have happened or not."""
        return [Task(START, i, None, -1, FOREVER, -1 - i) for i in range(len(self._starts))]
