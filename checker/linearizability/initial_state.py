"""A first value: an object that does not start empty."""

from __future__ import annotations

import json
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.checker.linearizability.checker import Linearizable
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import MEMBERS, READS, UNKNOWN, Model, Wrapper, freeze, tag, unfit
from weaklink.harness.contracts.checker import Anomaly, Budget, Verdict
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op

# Models whose class takes the first value; and for the others, the operation that puts it in.
REGISTERS = ("register", "cas-register", "versioned-register", "multi-register", "kv", "multi-kv")
VALUES = {"counter": "increment", "kv-append": "put"}
ELEMENTS = {
    "append-list": "append",
    "set": "add",
    "fifo-queue": "enqueue",
    "stack": "push",
    "priority-queue": "insert",
}
TAKE_ONE = (*REGISTERS, *VALUES, *ELEMENTS)
MANY = ("multi-register", "multi-kv")  # these also take a map with a value for each key

_SETTLE = READS | {"dequeue", "pop", "extract-min", "write", "put", "cas", "delete"}


class Filled(Wrapper):
    """A model of VALUES or ELEMENTS that holds `value` at first. It is decided and explained as a
    user's own model is, since the exact algorithms and the headlines take an empty start for
    granted. Raises ValueError for what it cannot hold."""

    def __init__(self, model: Model, value: Any) -> None:
        name, value = model.name, freeze(value)
        if name in ELEMENTS and type(value) is not tuple:
            raise ValueError("expected a list, such as [1, 2]")
        puts = [(VALUES[name], value)] if name in VALUES else [(ELEMENTS[name], v) for v in value]
        if why := unfit(model, [(f, each, UNKNOWN) for f, each in puts]):
            raise ValueError(why[1])
        super().__init__(model, set(MEMBERS) - {"of"})
        self._first: Hashable = model.initial()
        for f, each in puts:
            self._first = model.step(self._first, f, each, UNKNOWN)

    def initial(self) -> Hashable:
        """The state with the first value in it."""
        return self._first


def typed(text: str, values: str = "json") -> Any:
    """A value that a user has typed, read as a history's `values` were: else it would differ from
    the same one there. What is no JSON is the text itself.

    >>> typed("1.0"), typed("1.0", "cells"), typed("1.0", "text"), typed("a")
    (1.0, 1, '1.0', 'a')
    """
    if values == "cells":
        from weaklink.harness.history.formats.tabular import value_of

        return value_of(text)
    number = str if values == "text" else None
    try:
        value = json.loads(text, parse_int=number, parse_float=number)
    except ValueError:
        return text
    return text if number and isinstance(value, bool) else value


def holding(name: str, value: Any) -> Any:
    """The model of TAKE_ONE with this first value. Raises ValueError for what it cannot hold."""
    return MODELS[name](value) if name in REGISTERS else Filled(MODELS[name](), value)


def hints(history: History, model: str, anomalies: Sequence[Anomaly], budget: Budget) -> list[str]:
    """How to give a first value, where one would explain the history up to its first anomaly."""
    name, _, given = model.partition(":")
    if name not in TAKE_ONE or not anomalies or not 0 <= anomalies[0].at < len(history.ops):
        return []
    op, end = history.ops[anomalies[0].at], history.partner[anomalies[0].at]
    if given:
        is_by_key = name in REGISTERS and name not in MANY and f'"{op.key}":' in given
        return ["for a first value of each key, use --model multi-kv"] if is_by_key else []
    if end < 0 or history.ops[end].type != OK:
        return []
    before = (history.ops[i] for i in reversed(range(anomalies[0].at)))
    if any(done.type == OK and done.key == op.key and done.f in _SETTLE for done in before):
        return []  # which spares a long history a second check
    prefix = History([history.ops[i] for i in range(end + 1)], timed=history.timed)
    first = _guess(prefix, name, op, history.ops[end].value)
    try:
        checker = Linearizable(holding(name, first), explain=False, foreign=True)
    except ValueError:
        return []
    if first is None or checker.check(prefix, budget).verdict != Verdict.VALID:
        return []
    if name in REGISTERS and name not in MANY:
        return [f"if the value was {formatting.value(first)} at first, give it with --initial"]
    return [f"if the {name} did not start empty, give its first value with --initial"]


def _guess(prefix: History, name: str, op: Op, seen: Any) -> Any:
    """The part of what `op` saw that no operation accounts for; None where there is none."""
    if name in MANY:
        keys = op.key is not UNSET and op.f != "txn"
        parts = [(op.f, op.key, seen)] if keys else seen if op.f == "txn" else ()
        reads = {str(key): it for f, key, it in reversed(parts or ()) if f in (*READS, "r")}
        return seen if op.f in READS and not keys else reads
    if op.f == "cas":
        return None if name == "versioned-register" else op.value[0]
    aliases = MODELS[name].aliases
    put = ELEMENTS.get(name, "append" if name == "kv-append" else "increment")
    calls = [
        call
        for call in prefix.calls
        if call.invoke.key == op.key and aliases.get(call.invoke.f, call.invoke.f) == put
    ]
    if name in ELEMENTS:
        values = {tag(freeze(call.invoke.value)) for call in calls}
        shown = (seen or []) if op.f in READS else [op.value if seen is True else seen]
        shown = shown if isinstance(shown, list) else []
        return [it for it in shown if it is not None and tag(freeze(it)) not in values] or None
    done = [c.invoke.value for c in calls if c.completion and c.completion.type == OK]
    if name == "kv-append":
        return seen.removesuffix("".join(done)) if isinstance(seen, str) else None
    if (calls or name == "counter") and type(seen) is int:
        return seen - sum(done) if seen >= sum(done) else None
    if name == "versioned-register":
        return seen[0] if op.f in READS and seen else None
    return seen if op.f in READS and name != "counter" else None
