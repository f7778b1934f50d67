"""Phrases that the sentences of all models share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.violation import who
from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import Explanation
from weaklink.checker.models.base import READS, Model, freeze, same
from weaklink.harness.base.durations import show
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History


class Case(Struct, frozen=True):
    """What a headline is made from: the tasks of a key, their story, and the one that is wrong."""

    history: History
    model: Model
    tasks: Sequence[Task]
    story: Explanation
    wrong: Task
    earlier: str = ""  # how long before a stale read the newer value was there, if that matters

    @property
    def name(self) -> str:
        """The name of a bundled model; "" for a user's own, whose operations may mean anything."""
        is_ours = type(self.model).__module__.startswith("weaklink.checker.models.")
        return self.model.name if is_ours else ""

    def node(self, task: Task | None = None) -> str:
        """The node that answered a task, by default the wrong one; "" if it is not known."""
        return call_at(self.history, (task or self.wrong).at).served_by


def say(history: History, task: Task) -> formatting.Phrase:
    """A task in words."""
    return say_at(history, task.at)


def say_at(history: History, at: int) -> formatting.Phrase:
    """The operation invoked at this place of a history, in words."""
    return formatting.say(call_at(history, at), history.timed)


def call_at(history: History, at: int) -> Call:
    """The operation invoked at this place of a history."""
    end = history.partner[at]
    return Call(history.ops[at], history.ops[end] if end >= 0 else None)


def after(history: History, late: Task, early: Task) -> str:
    """Say that one operation came after another had been answered, as a stale read does: "read by
    process 3 returned 4 at 9 ms, 2 ms after write 7 by process 1 had been acknowledged"."""
    second, first = say(history, late), say(history, early)
    if call_at(history, late.at).is_unsure:
        return f"{second} was called after {had(first)}"
    gap = "after"
    if second.returned is not None and first.returned is not None:
        time = second.returned - first.returned
        gap = f"{show(time)} after" if time else "at the same moment as"
    return f"{second.whole}, {gap} {had(first)}"


def had(phrase: formatting.Phrase) -> str:
    """Say what had come of an operation: "write 7 by process 1 had been acknowledged"."""
    came = str(phrase.came)
    if came.startswith("was "):
        came = "been " + came[4:].partition(",")[0]
    return f"{'a ' * phrase.what.startswith(tuple(READS))}{phrase} had {came}"


def both(history: History, one: Task, other: Task, why: str) -> str:
    """Say why two answers do not go together."""
    return f"{say(history, one).whole}, and {say(history, other).whole}: {why}"


def too_soon(history: History, seer: Task, source: Task) -> str:
    """Say that an operation saw what another did before that was called."""
    return f"{say(history, seer).whole}, before {say(history, source)} was called"


def shown_by(history: History, last: Task, named: Iterable[Task | None]) -> str:
    """Name the operation that completes a violation, unless it is among those `named`."""
    is_named = any(task is not None and task.at == last.at for task in named)
    return "" if is_named else f", as {say(history, last).whole} shows"


def an(noun: str) -> str:
    """A noun with its article."""
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def nobody(history: History, at: int, value: Any, done: str) -> str:
    """Say of a value that nobody had `done` it: "written", "added"."""
    return f"which nobody had {done}{lookalike(history, at, value)}"


def others(history: History, at: int) -> Iterator[tuple[int, Call]]:
    """The other operations on the same key as the one at this place, each with its own place."""
    ops = history.ops
    places = (i for i in history.invoked if i != at and ops[i].key == ops[at].key)
    return ((i, call_at(history, i)) for i in places)


def lookalike(history: History, at: int, wanted: Any) -> str:
    """What may have been taken for a value that nobody asked for: to JSON and EDN 1, 1.0 and "1"
    are three values. Nothing where there is none. `at` is the place of an operation on the key."""
    for value in (freeze(call.invoke.value) for _, call in others(history, at)):
        is_part = type(value) is tuple and any(same(part, wanted) for part in value)
        is_like = is_part or _normalized(value) == _normalized(wanted)
        if value is not None and not same(value, wanted) and is_like:
            return f" ({formatting.value(value)} was, which is another value)"
    return ""


def failed(history: History, at: int, wanted: Any) -> tuple[int | None, str]:
    """An operation (by `at`) on the same key as the one at this place that asked for a value and
    certainly failed, and what to say of it; None where there is none."""
    for i, call in others(history, at):
        if i > history.partner[at] >= 0:  # which nobody can have seen
            break
        if call.is_failed and asks_for(call, wanted):
            why = "" if call.last.error is UNSET else f" ({call.last.error})"
            return i, f"which only the failed {call.invoke.f} by {who(call)}{why} asked for"
    return None, ""


def asks_for(call: Call, value: Any) -> bool:
    """Whether an operation was to write or add this value."""
    f, given = call.invoke.f, call.invoke.value
    return f in ("write", "cas", "add") and same(freeze(given[1] if f == "cas" else given), value)


def _normalized(value: Any) -> str:
    """A value as it looks at a glance: a fraction that is whole as the whole number."""
    is_whole = type(value) is float and value.is_integer()
    return str(int(value) if is_whole else value)
