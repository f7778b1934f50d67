"""The base class and helpers for workload checkers that check each key independently."""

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
    extend_headline,
    keys_suffix,
    put_distinct_first,
    result_from_violations,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.history.values import (
    SELF_KEYED_TYPES,
    format_key_name,
    thaw,
    to_json_data,
    value_key,
    values_equal,
)

MAX_LISTED_ERRORS = 32  # Per type of error. All errors are still counted.

_SPLIT_HINT = " (use --partition-by key if the values are [key value] pairs)"
NO_READS = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no read succeeded", operation="read")


class KeyResult(Struct):
    """The result of checking the operations on one key.

    Attributes:
        data: Details, in Jepsen's format.
        violation: The first violation, if any.
        unknown_reason: Why the verdict is unknown if there is no violation.
        other_violations: The first violation of each other kind.
    """

    data: dict[str, Any]
    violation: Violation | None = None
    unknown_reason: Finding | None = None
    other_violations: Sequence[Violation] = ()

    @classmethod
    def from_violations(cls, data: dict[str, Any], violations: Sequence[Violation]) -> KeyResult:
        """Create the result for violations of different kinds, of which there is at least one."""
        return cls(data, violations[0], other_violations=violations[1:])


class IndependentChecker:
    """Checks each key separately, like Jepsen's independent checker.

    A subclass sets `name` and `operations`, the values of `f` in its workload, and implements
    `check_key`.
    """

    name: str
    operations: Collection[str]

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check the calls on one key, which are in invocation order."""
        raise NotImplementedError

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Run `check_key` on the calls of each key, and merge the results.

        The verdict is unknown if an operation is not part of the workload.
        """
        calls = history.calls
        if not history.is_time_ordered:
            calls = sorted(calls, key=lambda call: call.invoke.time)
        key_results: dict[Any, KeyResult] = {}
        try:
            if op := next(
                (call.invoke for call in calls if call.invoke.f not in self.operations), None
            ):
                supported = ", ".join(sorted(self.operations))
                raise MalformedHistoryError(
                    f"this workload has no operation {op.f}; its operations are {supported}",
                    op.index,
                )
            for group in group_by_key(calls):
                if limit := budget.exceeded_limit():
                    message = f"{limit}: {len(key_results):,} keys checked"
                    return CheckResult.unknown(replace(limit, message=message))
                key = group[0].invoke.key
                with gc_paused():
                    result = self.check_key(group, history)
                key_results[key if key is UNSET else value_key(key)] = result
        except MalformedHistoryError as error:
            return CheckResult.unknown(error.finding(history))
        return _merge_key_results(history, key_results)


def _merge_key_results(history: History, key_results: dict[Any, KeyResult]) -> CheckResult:
    """Combine the results for individual keys into one result with the worst verdict."""
    if not key_results:
        message = "the history has no client operations"
        return CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message))
    violations = {key: result.violation for key, result in key_results.items() if result.violation}
    if list(key_results) == [UNSET]:
        data = key_results[UNSET].data
    else:
        results = {str(key): result.data for key, result in key_results.items()}
        data = {"results": results, "failures": list(violations)}
    data = to_json_data(data)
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
    cause = _prefix_with_key(key, first.full_message)
    headline = extend_headline(first.rule.headline, keys_suffix(key, len(violations)))
    others = [other for result in key_results.values() for other in result.other_violations]
    shown = _select_shown(list(violations.values()), others)
    return result_from_violations(history, shown, data, cause=cause, headline=headline)


def _select_shown(firsts: Sequence[Violation], others: Sequence[Violation]) -> list[Violation]:
    """Return the first violations of the first few keys, and one of each further kind."""
    shown = list(firsts[:MAX_PLOTTED_VIOLATIONS])
    kinds = {violation.finding.kind for violation in shown}
    for violation in (*firsts[MAX_PLOTTED_VIOLATIONS:], *others):
        if violation.finding.kind not in kinds:
            kinds.add(violation.finding.kind)
            shown.append(violation)
    return put_distinct_first(shown, lambda violation: violation.finding)


def _prefix_with_key(key: Any, message: str) -> str:
    return message if key is UNSET else f"key {formatting.format_value(key)}: {message}"


# Parsing the values of operations.


def require_distinct_names(keys: Iterable[tuple[Any, Call]]) -> None:
    """Raise MalformedHistoryError if different keys, each with its call, have the same name.

    Accounts and logs are matched by `format_key_name`, because JSON objects have only string keys.
    """
    by_name: dict[str, Hashable] = {}
    for key, call in {value_key(key): call for key, call in keys}.items():
        if (other := by_name.setdefault(format_key_name(key), key)) != key:
            both = " and ".join(map(formatting.format_value, (other, key)))
            message = f"this workload cannot distinguish the keys {both}: rename one of them"
            raise MalformedHistoryError(message, call.last_op.index)


def read_elements(call: Call) -> Sequence[Hashable]:
    """Return the `value_key` of each element that a read returned. Null means no elements.

    Raises:
        MalformedHistoryError: If the result is not a list, or is a `[key, elements]` pair.
    """
    value = call.result
    argument = call.invoke.value
    if (
        isinstance(argument, list)
        and argument[1:] == [None]
        and _is_keyed_result(value, argument[0])
    ):
        raise MalformedHistoryError(
            f"a {call.invoke.f} must be invoked without a value{_SPLIT_HINT}", call.invoke.index
        )
    if value is None:
        return ()
    if not isinstance(value, (list, tuple, set, frozenset)):
        message = f"a {call.invoke.f} must return a list, not {formatting.format_value(value)}"
        raise MalformedHistoryError(message, call.last_op.index)
    if SELF_KEYED_TYPES.issuperset(map(type, value)):
        return list(value)
    return [value_key(element) for element in value]


def _is_keyed_result(value: Any, key: Any) -> bool:
    """Return whether a result has the form `[key, elements]`."""
    is_pair = isinstance(value, list) and len(value) == 2 and values_equal(value[0], key)
    return is_pair and not isinstance(value[1], (int, str))


def parse_amount(op: Op) -> int:
    """Return an operation's value as an integer. As a result, null means 0.

    Raises:
        MalformedHistoryError: If the value has any other type.
    """
    if op.value is None and op.type != INVOKE:
        return 0
    if type(op.value) is not int:
        hint = _SPLIT_HINT if isinstance(op.value, list) else ""
        raise MalformedHistoryError(
            f"expected an integer, not {formatting.format_value(op.value)}{hint}", op.index
        )
    return op.value


# Formatting results as Jepsen does.


def serialize_op(op: Op) -> dict[str, Any]:
    """Convert an op to JSON-compatible data."""
    printable = replace(op, key=to_json_data(op.key), value=to_json_data(op.value))
    return msgspec.to_builtins(printable, enc_hook=str)  # type: ignore[no-any-return]


def sort_values(values: Iterable[Any]) -> list[Any]:
    """Sort values, by their `repr` if they are not comparable."""
    values = list(values)
    try:
        return sorted(values, key=thaw)
    except TypeError:
        return sorted(values, key=repr)
