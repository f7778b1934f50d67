"""Revisions: the numbers of a database's changes, which clients keep with what they have read.

A cache or watch by revisions relies on one promise: a revision of a key stands for one value.
"""

from __future__ import annotations

from collections.abc import Hashable

from weaklink.checker.base.op_queries import answered, by_end, name_of
from weaklink.checker.base.violation import Rule, Violation, counted, edge, who
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History

READ = "read"
WRITES = ("write", "cas", "add")
TWICE = Rule(
    Code.REVISION_REUSED, "revision given twice", "one revision of a key had two different values"
)


class Revisions:
    """The checker `revisions`: invalid where two operations that came out ok say the same revision
    (`position`) of a key, and another value."""

    name = "revisions"

    def check(self, history: History, budget: Budget) -> Result:
        """`data` counts the revisions that were seen, and those given twice. Unknown where no
        operation says its revision."""
        first: dict[Hashable, Call] = {}
        broken: dict[Hashable, Violation] = {}
        for call in by_end(
            call for call in answered(history.calls, READ, *WRITES) if call.position
        ):
            name = name_of(call.invoke.key), call.position
            other = first.setdefault(name, call)
            if name_of(_value(call)) != name_of(_value(other)):
                broken.setdefault(name, _twice(other, call))
        no_revision = Code.MISSING_FIELD.finding("no operation says its revision", field="position")
        lacks = None if first else no_revision
        return counted(history, broken.values(), {"revisions": len(first)}, lacks)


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
    edges = [edge(first, second, "ww", f"revision {revision}")]
    return Violation(TWICE, words, second, (first,), edges)
