"""What the checkers of workloads share: operations key by key, and one verdict on all keys."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import Unfit, by_key
from weaklink.checker.base.violation import DRAWN, Violation, of_keys, result_of
from weaklink.checker.models.base import freeze
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op

LISTED = 32  # errors of a kind that are listed; all are counted

_PLAIN = frozenset({int, str})
_SPLIT = " (--split key takes values [key value] apart)"
NO_READS = Code.NO_SUCCESSFUL_OPERATIONS.finding("no read was answered", operation="read")


class OfKey(Struct):
    """What came of the operations on one key: `data` as Jepsen reports it, what is `wrong` first,
    and what is missing for a verdict of valid (`lacks`)."""

    data: dict[str, Any]
    wrong: Violation | None = None
    lacks: Finding | None = None


class KeyByKey:
    """A checker that judges each key by itself, as Jepsen's independent checker does. A subclass
    has its `name`, the operations `fs` of its workload, and `judge`."""

    name: str
    fs: Collection[str]

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """What came of the calls on one key, which are in the order of their invocations."""
        raise NotImplementedError

    def check(self, history: History, budget: Budget) -> Result:
        """The verdict on all keys. Unknown where an operation is none of the workload's."""
        calls = history.calls
        if not history.in_order:
            calls = sorted(calls, key=lambda call: call.invoke.time)
        keys: dict[Any, OfKey] = {}
        try:
            if op := next((c.invoke for c in calls if c.invoke.f not in self.fs), None):
                known = ", ".join(sorted(self.fs))
                raise Unfit(f"this workload has no {op.f}, but {known}", op.index)
            for group in by_key(calls):
                if stopped := budget.expired():
                    message = f"{stopped}: {len(keys):,} keys judged"
                    return Result.unknown(replace(stopped, message=message))
                with gc_paused():
                    keys[element(group[0].invoke.key)] = self.judge(group, history)
        except Unfit as error:
            return Result.unknown(error.finding(history))
        return _result(history, keys)


def _result(history: History, keys: dict[Any, OfKey]) -> Result:
    if not keys:
        message = "there is no operation of a client"
        return Result.unknown(Code.NO_SUCCESSFUL_OPERATIONS.finding(message))
    wrong = {key: one.wrong for key, one in keys.items() if one.wrong}
    if list(keys) == [UNSET]:
        data = keys[UNSET].data
    else:
        results = {str(key): one.data for key, one in keys.items()}
        data = {"results": results, "failures": list(wrong)}
    if not wrong:
        for key, one in keys.items():
            if one.lacks:
                return Result.unknown(replace(one.lacks, message=_of(key, one.lacks.message)), data)
        return Result(Verdict.VALID, None, data)
    key, first = next(iter(wrong.items()))
    cause, headline = _of(key, first.words), first.rule.headline + of_keys(key, len(wrong))
    return result_of(history, [*wrong.values()][:DRAWN], data, cause=cause, headline=headline)


def _of(key: Any, words: str) -> str:
    return words if key is UNSET else f"key {formatting.value(key)}: {words}"


# Operations, and what they say.


def element(value: Any) -> Hashable:
    """An element of a set or queue as something to look up."""
    return value if type(value) in _PLAIN else freeze(value)  # type: ignore[no-any-return]


def elements(call: Call) -> Sequence[Hashable]:
    """The elements that a read returned; null is none. Raises Unfit for what is no list."""
    value = call.result
    asked = call.invoke.value
    if isinstance(asked, list) and asked[1:] == [None] and _is_keyed(value, asked[0]):
        raise Unfit(f"a {call.invoke.f} is asked with nothing{_SPLIT}", call.invoke.index)
    if value is None:
        return ()
    if not isinstance(value, (list, tuple, set, frozenset)):
        why = f"a {call.invoke.f} returns a list, not {formatting.value(value)}"
        raise Unfit(why, call.last.index)
    return list(value) if _PLAIN.issuperset(map(type, value)) else [element(v) for v in value]


def _is_keyed(value: Any, key: Any) -> bool:
    """Whether an answer is [key elements]."""
    is_pair = isinstance(value, list) and len(value) == 2 and value[0] == key
    return is_pair and not isinstance(value[1], (int, str))


def amount(op: Op) -> int:
    """The whole number that an operation is about, null being 0. Raises Unfit for other values."""
    if op.value is None:
        return 0
    if type(op.value) is not int:
        hint = _SPLIT if isinstance(op.value, list) else ""
        raise Unfit(f"expected a whole number, not {formatting.value(op.value)}{hint}", op.index)
    return op.value


# How Jepsen reports things.


def shown(op: Op) -> dict[str, Any]:
    """A line of the history, as plain data."""
    return msgspec.to_builtins(op)  # type: ignore[no-any-return]


def in_order(values: Iterable[Any]) -> list[Any]:
    """Values sorted, also where some cannot be compared."""
    values = list(values)
    try:
        return sorted(values)
    except TypeError:
        return sorted(values, key=repr)
