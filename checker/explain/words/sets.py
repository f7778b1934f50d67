"""Sets: which operations contradict one another, and how."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact.sets import DOUBLED, LATE, LOST, PARTED, PHANTOM, Violation
from weaklink.checker.explain.core import Explanation, explanation_of, real_time_edges
from weaklink.checker.explain.words.operations import failed, lookalike, say
from weaklink.checker.model import freeze, tag
from weaklink.checker.models.queue import elements
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.history import History
from weaklink.harness.op import FAIL


def tell(history: History, violation: Violation, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    if not violation.whole and violation.kind == LOST:
        sentence = _tell_lost(history, violation, last)
    elif violation.kind == LATE:
        sentence = _tell_late(history, violation, last)
    else:
        sentence = _tell_answer(history, violation)
    story = explanation_of((*violation.tasks, last), (), sentence, violation.kind)
    first, *others = violation.tasks
    has_source = violation.kind == PHANTOM and first.f == "read" and not others
    source = _failed(history, first)[0] if has_source else None
    return replace(story, edges=tuple(_edges(violation, story.core)), failed=source)


def _failed(history: History, seen: Task) -> tuple[int | None, str]:
    """Of a read with one element that nobody can have added: as `failed` has it."""
    strange = _unadded(history, seen.at, seen.result)
    return failed(history, seen.at, strange[0]) if len(strange) == 1 else (None, "")


def _tell_answer(history: History, violation: Violation) -> str:
    """A read or an answer that is wrong in itself, or beside one other."""
    if not violation.whole:  # an element that was there before it was added
        there = min((t for t in violation.tasks if t.result is True), key=lambda t: t.ret)
        adds = [t for t in violation.tasks if t.f == "add"]
        return _tell_phantom(history, there, adds[0] if adds else None)
    first = violation.tasks[0]
    phrase = say(history, first)
    if violation.kind == DOUBLED:
        seen = elements(first.result)
        twice = next(e for i, e in enumerate(seen) if e in seen[:i])
        return f"{phrase.whole}, with {wording.value(twice)} twice"
    if violation.kind == PARTED:
        other = say(history, violation.tasks[1])
        return f"{phrase.whole}, and {other.whole}: neither has all that is in the other"
    return _tell_phantom(history, first, violation.tasks[1] if len(violation.tasks) > 1 else None)


def _tell_phantom(history: History, seen: Task, add: Task | None) -> str:
    phrase = say(history, seen)
    if add is None and seen.f == "read":
        strange = _unadded(history, seen.at, seen.result)
        named = wording.few([wording.value(element) for element in strange])
        how = _failed(history, seen)[1] or "which nobody had added"
        like = lookalike(history, seen.at, strange[0])
        return f"{phrase.whole}, with {named}, {how}{like}"
    if add is None:
        return f"{phrase.whole}, which nobody had added{lookalike(history, seen.at, seen.value)}"
    late = say(history, add)
    return f"{phrase.whole}, before {late} was called"


def _unadded(history: History, at: int, among: Iterable[Any]) -> list[Any]:
    """Which of these elements no add of the same key can have added."""
    ops, partner, key = history.ops, history.partner, history.ops[at].key
    added = {
        tag(freeze(ops[i].value))
        for i in history.invoked
        if ops[i].f == "add" and ops[i].key == key
        if partner[i] < 0 or ops[partner[i]].type != FAIL
    }
    return [value for value in among if tag(value) not in added]


def _tell_late(history: History, violation: Violation, last: Task) -> str:
    """Say that an operation has to come before one that had returned before it was called."""
    high, low = violation.tasks[0], violation.tasks[-1]
    early, late = say(history, high), say(history, low)
    had = "had been acknowledged" if high.f == "add" else f"had {early.came}"
    if low.at == last.at:
        gap = wording.gap(late.returned, early.returned)
        return f"{late.whole}, {gap} {early} {had}"
    return (
        f"{say(history, last).whole} cannot be placed: {early} {had} before {late} was called, "
        "which has to come first"
    )


def _tell_lost(history: History, violation: Violation, last: Task) -> str:
    removes = [task for task in violation.tasks if task.f == "remove"]
    phrase = say(history, last)
    what = wording.value(violation.tasks[0].value)
    if last.f == "contains" and last.result is False and not removes:
        return f"{phrase.whole}, though {what} had been added and nobody had asked to remove it"
    several = f"{len(violation.tasks)} operations on {what}"
    return f"{phrase.whole}, which no order of the {several} that bear on it allows"


def _edges(violation: Violation, tasks: tuple[Task, ...]) -> list[Edge]:
    """Real time, without what follows from the rest, and what answers say of the adds."""
    edges = real_time_edges(violation.tasks)
    for add in tasks:
        if add.f != "add":
            continue
        what = wording.value(add.value)
        for task in tasks:
            is_there = _is_there(task, add)
            if is_there:
                edges.append(Edge(add.at, task.at, "seen", what))
            elif is_there is False and violation.whole:
                edges.append(Edge(task.at, add.at, "unseen", f"did not find {what}"))
    return edges


def _is_there(task: Task, add: Task) -> bool | None:
    """Whether an answer says that what was added is there; None where it does not say."""
    if not task.must:
        return None
    if task.f == "read":
        return tag(add.value) in elements(task.result)
    is_asked = task.f == "contains" and tag(task.value) == tag(add.value)
    return bool(task.result) if is_asked else None
