"""Why an operation cannot come next, in words."""

from __future__ import annotations

from typing import Any

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.model import UNKNOWN, Model, same, unseen


def why(model: Model, state: Any, task: Task) -> str:
    """Why a task is not legal in a state: "returned 4, but the value is 7"."""
    f, value, result = task.f, task.value, task.result
    reason = model.why(state, f, value, result)
    if reason is not None:
        return str(reason)
    name = model.noun
    fact = f"the {name} {'are' if name.endswith('s') else 'is'} {model.show(state)}"
    argument, answer = _unwrapped(model, value, result)
    if f == "refused":
        if answer is UNKNOWN:
            return f"was refused, but {fact}, what it compared with"
        return f"was refused, having seen {wording.value(answer)}, but {fact}"
    if f == "cas" and isinstance(argument, tuple) and len(argument) == 2:
        return f"it compares with {wording.value(argument[0])}, but {fact}"
    after = None if result is UNKNOWN else unseen(model, state, f, value)
    if after is None:
        return f"not possible: {fact}"
    if type(after) in (int, float) and not same(after, state):
        fact += f" and would be {model.show(after)}"
    return f"returned {wording.value(answer)}, but {fact}"


def _unwrapped(model: Model, value: Any, result: Any) -> tuple[Any, Any]:
    """Argument and answer without the key, or the process, that some models get with them."""
    if model.keyed:
        return value[1], result if result is UNKNOWN else result[1]
    return (value[1] if model.owned else value), result
