"""Cuts: where a core begins, and in which states the object can be there.

If a history has an order, then so has what comes after any moment, from one of the states that the
object can be in then. What had returned by that moment is dropped. What was open then may have
happened before it, so it is optional.

A text that grows can be in any number of states. Such a history is cut at an *anchor*, an operation
that says itself what was there before it (`Model.needs`). Every order places the anchor somewhere,
in that state, and goes on from there. Whatever overlaps the anchor is optional.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task, classes
from weaklink.checker.linearizability.explain.counterexample import OTHER, Core, observing, sought
from weaklink.checker.linearizability.explain.irrelevant_ops import without_idle
from weaklink.checker.linearizability.search.common import Scan
from weaklink.checker.linearizability.search.depth_first import states_passed
from weaklink.checker.linearizability.search.state_table import Table
from weaklink.checker.models.base import BLIND, UNKNOWN, Model, tag
from weaklink.checker.models.register import CasRegister, Register

SLICES = 200  # of work to go through a history in every order
MOST_PASSED = 64  # states that it passes at one moment
MOST_STATES = 12  # of an object that is said to be in any of its states
MOST_ANCHORS = 100


class Cuts:
    """The places at which the tasks of one key can be cut. A cut is a Core that has all tasks from
    there on."""

    def __init__(self, model: Model, tasks: Sequence[Task]) -> None:
        self.model, self.tasks = model, tasks
        self.is_register = type(model) in (Register, CasRegister)
        self.by_return = sorted(tasks, key=_later_first)

    def at(self, moment: int) -> Core:
        """The cut at a rank; -1 is the beginning. It has no `starts` if they are not known.

        To a register all values that no task looks for are alike, so one stands for them all. Any
        other object can be in any of its states, if they are few. Else it is in one of those that
        its history, tried in every order, passes at that moment.
        """
        tasks = self._since(moment)
        if moment < 0:
            return Core(tasks, [self.model.initial()])
        if self.is_register:
            return Core(tasks, _looked_for(tasks), moment)
        if self._states or self.model.defines(Model.needs):
            return Core(tasks, self._states, moment)
        return Core(tasks, self._passed_at(moment), moment)

    def anchors(self, last: Task) -> Iterator[Core]:
        """The cuts at anchors before `last`, the latest first, and then the beginning. There are
        none if the model does not say what its operations need."""
        model = self.model
        if not (model.defines(Model.needs) and model.defines(Model.kind)):
            return
        for task in self.by_return[self.count(last.call) :][:MOST_ANCHORS]:
            head = task.f, task.value, task.result
            start = model.initial() if model.kind(*head) == BLIND else model.needs(*head)
            if start is not None:
                yield Core(self._since(task.call), [start], task.call, task)
        yield self.at(-1)

    def count(self, moment: int) -> int:
        """How many tasks had not returned by a moment."""
        return bisect_right(self.by_return, -moment, key=_later_first)

    def keeping(self, cut: Core, kept: Collection[Task]) -> Core:
        """The core of a cut that has the `kept` tasks. All other updates are optional."""
        ats = {task.at for task in kept}
        tasks = [task for task in cut.tasks if task.at in ats or not self.observes(task)]
        return replace(cut, tasks=tasks, optional=frozenset(t.at for t in tasks) - ats)

    def filled(self, core: Core) -> Core:
        """A core with every update since its cut, all as they were answered. Only what may have
        come before the cut is optional."""
        tasks = self.keeping(replace(core, tasks=self._since(core.moment)), core.tasks).tasks
        early = frozenset(task.at for task in tasks if not core.precedes(task))
        return self._with(replace(core, optional=early), tasks)

    def without_idle(self, core: Core, optional: Collection[int]) -> Core:
        """A core without those of the `optional` tasks (by `at`) that make no difference."""
        return self._with(core, without_idle(self.model, core.tasks, core.starts, optional))

    def _with(self, core: Core, tasks: list[Task]) -> Core:
        starts = _looked_for(tasks) if self.is_register and core.is_cut else core.starts
        optional = core.optional & {task.at for task in tasks}
        return replace(core, tasks=tasks, starts=starts, optional=optional)

    def _since(self, moment: int) -> list[Task]:
        return sorted(self.by_return[: self.count(moment)], key=lambda task: task.call)

    @cached_property
    def observes(self) -> Callable[[Task], bool]:
        """Tells of each of the tasks whether it never changes the state."""
        known = observing(self.model, self.tasks)
        if self.model.defines(Model.kind) or any(map(known, self.tasks)) or not self._passed:
            return known
        scan, changing = self._scan, self._scan.table.changing()  # in the states that were passed
        ats = {t.at for t, c in zip(scan.tasks, scan.class_of, strict=True) if c in changing}
        return lambda task: task.at not in ats

    @cached_property
    def _states(self) -> list[Any]:
        table = Table(self.model, classes(self.tasks)[0])
        return table.states if table.close(MOST_STATES, 100_000) else []

    @cached_property
    def _scan(self) -> Scan:
        return Scan(self.model, self.tasks, drop=False)

    @cached_property
    def _passed(self) -> list[set[int]] | None:
        """Before each return, the states that any order passes; None if that takes too long."""
        return states_passed(self._scan, SLICES)

    def _passed_at(self, moment: int) -> list[Any]:
        """The states at a moment; none where they are too many, or not known."""
        scan = self._scan
        step = bisect_left(range(len(scan.returns)), moment, key=scan.ends)
        states = sorted(self._passed[step]) if self._passed else []
        return [scan.table.states[s] for s in states] if len(states) <= MOST_PASSED else []


def _later_first(task: Task) -> int:
    return -task.ret


def _looked_for(tasks: Iterable[Task]) -> list[Any]:
    """The states of a register that the tasks can tell apart."""
    values = (value for task in tasks for value in sought(task) if value is not UNKNOWN)
    return [*{tag(value): (value,) for value in values}.values(), (OTHER,)]
