"""Operations in words."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec import UNSET

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.model import freeze, same
from weaklink.harness.history import Call, History
from weaklink.harness.op import FAIL


def say(history: History, task: Task) -> wording.Phrase:
    """A task in words."""
    return say_at(history, task.at)


def say_at(history: History, at: int) -> wording.Phrase:
    """The operation invoked at this place of a history, in words."""
    j = history.partner[at]
    call = Call(history.ops[at], history.ops[j] if j >= 0 else None)
    return wording.say(call, history.timed)


def lookalike(history: History, at: int, wanted: Any) -> str:
    """What may have been taken for a value that nobody asked for: to JSON and EDN 1, 1.0 and "1"
    are three values. Nothing where there is none. `at` is the place of an operation on the key."""
    for value in _arguments(history, at):
        is_part = type(value) is tuple and any(same(part, wanted) for part in value)
        is_like = is_part or _normalized(value) == _normalized(wanted)
        if value is not None and not same(value, wanted) and is_like:
            return f" ({wording.value(value)} was, which is another value)"
    return ""


def failed(history: History, at: int, wanted: Any) -> tuple[int | None, str]:
    """An operation (by `at`) on the same key as the one at this place that asked for a value and
    certainly failed, and what to say of it; None where there is none."""
    ops, partner = history.ops, history.partner
    for i in history.invoked:
        asked, ended = ops[i], partner[i]
        if i > partner[at] >= 0:  # which nobody can have seen
            break
        if i == at or ended < 0 or ops[ended].type != FAIL or asked.key != ops[at].key:
            continue
        new = asked.value[1] if asked.f == "cas" else asked.value
        if asked.f in ("write", "cas", "add") and same(freeze(new), wanted):
            why = "" if ops[ended].error is UNSET else f" ({ops[ended].error})"
            return i, f"which only the failed {asked.f} by process {asked.process}{why} asked for"
    return None, ""


def _arguments(history: History, at: int) -> Iterator[Any]:
    """The values that other operations on the same key were called with."""
    key = history.ops[at].key
    for i in history.invoked:
        if history.ops[i].key == key and i != at:
            yield freeze(history.ops[i].value)


def _normalized(value: Any) -> str:
    """A value as it looks at a glance: a fraction that is whole as the whole number."""
    is_whole = type(value) is float and value.is_integer()
    return str(int(value) if is_whole else value)
