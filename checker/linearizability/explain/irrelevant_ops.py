"""Idle operations: those that may have happened or not, and make no difference either way."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from weaklink.checker.linearizability.encode.operations import Task, classes
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE, Model, tag

MOST_DISTINCT = 3_000  # distinct operations; the work grows with the square of their number


def without_idle(
    model: Model, tasks: Sequence[Task], starts: Sequence[Any], optional: Collection[int] = ()
) -> list[Task]:
    """The tasks without those of unknown outcome, or of `optional` (by `at`), that no order from
    one of `starts` can gain from. All stay if very many are distinct, or if the model does not say
    what kinds its operations are of.

    An operation is optional where its outcome is not known, or not looked at. It may be left out of
    an order, but leaving it out of a *history* can make a legal one illegal: it may be what
    explains a read. These can be dropped:

    Looking    what only observes. Proof: leave it out, and the others find the same states.
    Impossible what is legal in no state that the object can come to: neither in one that it begins
               in, nor in the landing of an operation that is blind or legal in another such state
               (the least set that is closed so). Proof: no order takes it. (A *landing* is the one
               state that an update leads to.)
    Unseen     a set U of updates such that whatever is neither blind nor in U, and is legal in the
               landing of some u of U, had returned before u was called. Proof: where an order takes
               operations of U, look at what comes next that is not in U. It cannot be one that
               returned before the last u of that run was called, since it would come before u in
               real time; and no other is legal there, but for blind ones. So it is blind, or
               nothing comes. Leave the run out: a blind operation is still legal, and leads to the
               same state. The largest such set is found by taking out, again and again, whose
               landing somebody outside can see.

    Dropping some may bare others, hence the loop.
    """
    if not model.defines(Model.kind) or len(classes(tasks)[0]) > MOST_DISTINCT:
        return list(tasks)
    out = {task.at for task in tasks if not task.must or task.at in optional}
    left = [t for t in tasks if t.at not in out or _kind(model, t) != OBSERVER]
    while True:
        useful = _seen(model, _possible(model, left, starts, out), out)
        if len(useful) == len(left):
            return left
        left = useful


def _kind(model: Model, task: Task) -> int:
    return model.kind(task.f, task.value, task.result)


def _landing(model: Model, task: Task) -> Any:
    """The state that an update leads to, or None where that is not known to be one."""
    kind = _kind(model, task)
    if kind == BLIND:
        return model.step(model.initial(), task.f, task.value, task.result)
    return model.lands(task.f, task.value, task.result) if kind == UPDATE else None


def _possible(
    model: Model, tasks: Sequence[Task], starts: Sequence[Any], optional: Collection[int]
) -> Sequence[Task]:
    """Leave out the optional tasks that are legal in no state that can be reached."""
    reached = {tag(state): state for state in starts}
    waiting = [task for task in tasks if _kind(model, task) != OBSERVER]
    todo = list(reached.values())
    while todo:
        state, others = todo.pop(), []
        for task in waiting:
            if not _is_legal_in(model, task, state):
                others.append(task)
            elif (after := _landing(model, task)) is None:
                return tasks  # it may lead anywhere
            elif tag(after) not in reached:
                reached[tag(after)] = after
                todo.append(after)
        waiting = others
    never = {task.at for task in waiting if task.at in optional}
    return [task for task in tasks if task.at not in never]


def _is_legal_in(model: Model, task: Task, state: Any) -> bool:
    return model.step(state, task.f, task.value, task.result) is not None


def _seen(model: Model, tasks: Sequence[Task], optional: Collection[int]) -> list[Task]:
    """Leave out the optional tasks whose state no task can see: go from the tasks that see back to
    what they can see."""
    hidden: dict[Any, tuple[Any, list[Task]]] = {}  # a state, and who leads there, the latest first
    seers = []
    for task in sorted(tasks, key=lambda task: -task.call):
        if task.at in optional and (state := _landing(model, task)) is not None:
            hidden.setdefault(tag(state), (state, []))[1].append(task)
        else:
            seers.append(task)
    for seer in seers:  # it grows
        for state, unseen in hidden.values() if _kind(model, seer) != BLIND else ():
            while unseen and unseen[-1].call < seer.ret and _is_legal_in(model, seer, state):
                seers.append(unseen.pop())
    seen = {task.at for task in seers}
    return [task for task in tasks if task.at in seen]
