"""What the checkers of workloads share: operations key by key, and one verdict on all keys."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, group_by_key
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    Violation,
    keys_suffix,
    result_from_violations,
)
from weaklink.checker.models.base import freeze
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op

MAX_LISTED_ERRORS = 32  # errors of a kind that are listed; all are counted

_PRIMITIVE_TYPES = frozenset({int, str})
_SPLIT_HINT = " (--partition-by key takes values [key value] apart)"
NO_READS = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no read was answered", operation="read")


class KeyResult(Struct):
    """What came of the operations on one key: `data` as Jepsen reports it, what is `violation` first,
    and what is missing for a verdict of valid (`unknown_reason`)."""

    data: dict[str, Any]
    violation: Violation | None = None
    unknown_reason: Finding | None = None


class IndependentChecker:
    """A checker that judges each key by itself, as Jepsen's independent checker does. A subclass
    has its `name`, the operations `operations` of its workload, and `check_key`."""

    name: str
    operations: Collection[str]

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """What came of the calls on one key, which are in the order of their invocations."""
        raise NotImplementedError

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """The verdict on all keys. Unknown where an operation is none of the workload's."""
        calls = history.calls
        if not history.is_time_ordered:
            calls = sorted(calls, key=lambda call: call.invoke.time)
        key_results: dict[Any, KeyResult] = {}
        try:
            if op := next((c.invoke for c in calls if c.invoke.f not in self.operations), None):
                supported = ", ".join(sorted(self.operations))
                raise MalformedHistoryError(
                    f"this workload has no {op.f}, but {supported}", op.index
                )
            for group in group_by_key(calls):
                if limit := budget.exceeded_limit():
                    message = f"{limit}: {len(key_results):,} keys judged"
                    return CheckResult.unknown(replace(limit, message=message))
                with gc_paused():
                    key_results[freeze_element(group[0].invoke.key)] = self.check_key(
                        group, history
                    )
        except MalformedHistoryError as error:
            return CheckResult.unknown(error.finding(history))
        return _merge_key_results(history, key_results)


def _merge_key_results(history: History, key_results: dict[Any, KeyResult]) -> CheckResult:
    if not key_results:
        message = "there is no operation of a client"
        return CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message))
    violations = {key: result.violation for key, result in key_results.items() if result.violation}
    if list(key_results) == [UNSET]:
        data = key_results[UNSET].data
    else:
        results = {str(key): result.data for key, result in key_results.items()}
        data = {"results": results, "failures": list(violations)}
    if not violations:
        for key, result in key_results.items():
            if result.unknown_reason:
                return CheckResult.unknown(
                    replace(
                        result.unknown_reason,
                        message=_prefix_with_key(key, result.unknown_reason.message),
                    ),
                    data,
                )
        return CheckResult(Verdict.VALID, None, data)
    key, first = next(iter(violations.items()))
    cause, headline = (
        _prefix_with_key(key, first.message),
        first.rule.headline + keys_suffix(key, len(violations)),
    )
    return result_from_violations(
        history,
        [*violations.values()][:MAX_PLOTTED_VIOLATIONS],
        data,
        cause=cause,
        headline=headline,
    )


def _prefix_with_key(key: Any, message: str) -> str:
    return message if key is UNSET else f"key {formatting.format_value(key)}: {message}"


# Operations, and what they say.


def freeze_element(value: Any) -> Hashable:
    """An element of a set or queue as something to look up."""
    return value if type(value) in _PRIMITIVE_TYPES else freeze(value)  # type: ignore[no-any-return]


def read_elements(call: Call) -> Sequence[Hashable]:
    """The elements that a read returned; null is none. Raises Unfit for what is no list."""
    value = call.result
    argument = call.invoke.value
    if (
        isinstance(argument, list)
        and argument[1:] == [None]
        and _is_keyed_result(value, argument[0])
    ):
        raise MalformedHistoryError(
            f"a {call.invoke.f} is asked with nothing{_SPLIT_HINT}", call.invoke.index
        )
    if value is None:
        return ()
    if not isinstance(value, (list, tuple, set, frozenset)):
        message = f"a {call.invoke.f} returns a list, not {formatting.format_value(value)}"
        raise MalformedHistoryError(message, call.last_op.index)
    return (
        list(value)
        if _PRIMITIVE_TYPES.issuperset(map(type, value))
        else [freeze_element(v) for v in value]
    )


def _is_keyed_result(value: Any, key: Any) -> bool:
    """Whether an answer is [key elements]."""
    is_pair = isinstance(value, list) and len(value) == 2 and value[0] == key
    return is_pair and not isinstance(value[1], (int, str))


def parse_amount(op: Op) -> int:
    """The whole number that an operation is about, null being 0. Raises Unfit for other values."""
    if op.value is None:
        return 0
    if type(op.value) is not int:
        hint = _SPLIT_HINT if isinstance(op.value, list) else ""
        raise MalformedHistoryError(
            f"expected a whole number, not {formatting.format_value(op.value)}{hint}", op.index
        )
    return op.value


# How Jepsen reports things.


def serialize_op(op: Op) -> dict[str, Any]:
    """A line of the history, as plain data."""
    return msgspec.to_builtins(op)  # type: ignore[no-any-return]


def sort_values(values: Iterable[Any]) -> list[Any]:
    """Values sorted, also where some cannot be compared."""
    values = list(values)
    try:
        return sorted(values)
    except TypeError:
        return sorted(values, key=repr)
