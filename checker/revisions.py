"""Revisions: the numbers of a database's changes, which clients keep with what they have read.

A cache or watch by revisions relies on one promise: a revision of a key stands for one value.
"""

from __future__ import annotations

from collections.abc import Hashable

from weaklink.checker.calls import by_end, name_of
from weaklink.checker.model import freeze, tag
from weaklink.checker.violation import Violation, edge, judged, who, zxid
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.history import Call, History

READ = "read"
WRITES = ("write", "cas", "add")
TWICE = "revision given twice"
HEADLINES = {TWICE: "one revision of a key had two different values"}


class Revisions:
    """The checker `revisions`: invalid where two operations that came out ok say the same revision
    (`position`) of a key, and another value."""

    name = "revisions"

    def check(self, history: History, budget: Budget) -> Result:
        """`data` counts the revisions that were seen, and those given twice. Unknown where no
        operation says its revision."""
        first: dict[Hashable, Call] = {}
        broken: dict[Hashable, Violation] = {}
        for call in by_end(filter(_says, history.calls)):
            name = name_of(call.invoke.key), call.position
            other = first.setdefault(name, call)
            if tag(freeze(_value(call))) != tag(freeze(_value(other))):
                broken.setdefault(name, _twice(other, call))
        lacks = None if first else "no operation says its revision"
        return judged(history, broken.values(), HEADLINES, {"revisions": len(first)}, lacks)


def _says(call: Call) -> bool:
    """Whether a call says of a key which value it has at which revision."""
    return call.is_ok and call.invoke.f in (READ, *WRITES) and bool(call.position)


def _value(call: Call) -> object:
    """The value that a key had after a call."""
    value = call.result if call.invoke.f == READ else call.invoke.value
    return value[1] if call.invoke.f == "cas" else value


def _twice(first: Call, second: Call) -> Violation:
    revision, key = zxid(second.position), second.invoke.key
    words = (
        f"revision {revision} of key {key} was {_value(first)} to {who(first)}, "
        f"and is {_value(second)} to {who(second)}"
    )
    return Violation(
        TWICE, second, (first,), (edge(first, second, "ww", f"revision {revision}"),), words
    )
