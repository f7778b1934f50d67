"""A first value: an object that does not start empty."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from weaklink.checker.explain import wording
from weaklink.checker.model import READS, UNKNOWN, freeze, unfit
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history import History
from weaklink.harness.op import OK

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

_SETTLE = READS | {"dequeue", "pop", "extract-min", "write", "put", "cas", "delete"}


class Filled:
    """A model of VALUES or ELEMENTS that holds `value` at first. It is decided and explained as a
    user's own model is, since the exact algorithms and the headlines take an empty start for
    granted. Raises ValueError for what it cannot hold."""

    def __init__(self, model: Any, value: Any) -> None:
        name, value = model.name, freeze(value)
        if name in ELEMENTS and type(value) is not tuple:
            raise ValueError("expected a list, such as [1, 2]")
        puts = [(VALUES[name], value)] if name in VALUES else [(ELEMENTS[name], v) for v in value]
        if why := unfit(model, [(f, each, UNKNOWN) for f, each in puts]):
            raise ValueError(why[1])
        self._first: Hashable = model.initial()
        for f, each in puts:
            self._first = model.step(self._first, f, each, UNKNOWN)
        for member in dir(model):
            if not member.startswith("_") and member != "initial":
                setattr(self, member, getattr(model, member))

    def initial(self) -> Hashable:
        """The state with the first value in it."""
        return self._first


def hints(history: History, model: str, anomalies: Sequence[Anomaly]) -> list[str]:
    """How to give a first value, where that may be all that is wrong: the first operation that
    looked at a key is blamed, it saw something, and nothing had been written over it."""
    if model not in TAKE_ONE or not anomalies:
        return []
    ops, at = history.ops, anomalies[0].at
    if not 0 <= at < len(ops) or history.partner[at] < 0 or ops[history.partner[at]].type != OK:
        return []
    op, seen = ops[at], ops[history.partner[at]].value
    before = (ops[i] for i in reversed(range(at)))
    if any(done.type == OK and done.key == op.key and done.f in _SETTLE for done in before):
        return []
    if seen in (None, [], "") or (model == "counter" and seen == 0):
        return []
    if model in ("register", "cas-register", "kv") and op.f in (*READS, "cas"):
        first = wording.value(seen[0] if op.f == "cas" else seen)
        return [f"if the value was {first} at first, give it with --initial"]
    return [f"if the {model} had a first value, give it with --initial"]
