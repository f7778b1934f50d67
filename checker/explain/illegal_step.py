"""Why an operation cannot come next, and what the object is then, in words.

A model of one's own may say both itself: `show(state)` is a state in words, and
`why(state, f, value, result)` why an operation is not legal there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from typing import Any

from weaklink.checker.encode.tasks import Task
from weaklink.checker.explain import wording
from weaklink.checker.model import UNKNOWN, same, unseen

LISTS = ("append-list", "fifo-queue", "stack", "priority-queue")
_NOUNS = {  # what a model's state is called, where it is not a value
    "append-list": "list",
    "set": "set",
    "counter": "counter",
    "fifo-queue": "queue",
    "stack": "stack",
    "priority-queue": "queue",
    "mutex": "lock",
    "owner-mutex": "lock",
    "reentrant-mutex": "lock",
    "fenced-lock": "lock",
    "leased-lock": "lock",
    "semaphore": "number of permits taken",
    "unique-ids": "ids",
    "multi-register": "keys",
    "multi-kv": "keys",
}


def noun(model: Any) -> str:
    """What a state of the model is called: "value", "lock", "queue"."""
    return _NOUNS.get(getattr(model, "name", ""), "value")


def shown(model: Any, state: Any) -> str:
    """A state in words.

    >>> shown(None, (4,)), shown(None, frozenset({2, 1})), shown(None, (1, 2))
    ('4', '{1, 2}', '[1, 2]')
    """
    own = getattr(model, "show", None)
    if own is not None:
        return str(own(state))
    name = getattr(model, "name", "")
    if name in _SHOWN:
        return _SHOWN[name](state)
    if name in LISTS and isinstance(state, tuple):
        return wording.value(state)
    return "{" + _items(state) + "}" if isinstance(state, Set) else wording.state(state)


def why(model: Any, state: Any, task: Task) -> str:
    """Why a task is not legal in a state: "returned 4, but the value is 7"."""
    f, value, result = task.f, task.value, task.result
    own = getattr(model, "why", None)
    reason = own(state, f, value, result) if own is not None else None
    if reason is not None:
        return str(reason)
    name = noun(model)
    fact = f"the {name} {'are' if name.endswith('s') else 'is'} {shown(model, state)}"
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
        fact += f" and would be {shown(model, after)}"
    return f"returned {wording.value(answer)}, but {fact}"


def _unwrapped(model: Any, value: Any, result: Any) -> tuple[Any, Any]:
    """Argument and answer without the key, or the process, that some models get with them."""
    if getattr(model, "keyed", False):
        return value[1], result if result is UNKNOWN else result[1]
    return (value[1] if getattr(model, "owned", False) else value), result


def _items(items: Iterable[Any]) -> str:
    ordered = sorted(items, key=repr)
    text = ", ".join(map(wording.value, ordered[:12]))
    return text + (f", ... {len(ordered)} in all" if len(ordered) > 12 else "")


def _owner(owner: tuple[Any, ...]) -> str:
    return f"held by {wording.value(owner[0])}"


def _owned(state: Any) -> str:
    return "free" if state == (None,) else _owner(state)


def _reentrant(state: Any) -> str:
    owner, times = state
    return f"{_owner(owner)}, {times} times" if times > 1 else _owned(owner)


def _fenced(state: Any) -> str:
    owner, token, is_told = state
    return f"{_owned(owner)}, after {'' if is_told else 'at least '}token {token}"


def _keys(state: Any) -> str:
    parts = [f"{wording.value(key)} = {wording.state(one)}" for key, one in state.held.items()]
    return "{" + ", ".join(sorted(parts)) + "}" if parts else "as at first"


def _ids(state: Any) -> str:
    return f"given out: {_items(state)}" if state else "all free"


_SHOWN: dict[str, Callable[[Any], str]] = {
    "mutex": str,
    "owner-mutex": _owned,
    "reentrant-mutex": _reentrant,
    "fenced-lock": _fenced,
    "leased-lock": _fenced,
    "semaphore": str,
    "versioned-register": lambda state: f"{wording.value(state[0])} at version {state[1]}",
    "multi-register": _keys,
    "multi-kv": _keys,
    "unique-ids": _ids,
}
