"""Check user-defined properties against the query results recorded in a history.

The properties are defined in `harness/contracts/properties.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from weaklink.checker.base.op_queries import filter_calls, sort_by_completion
from weaklink.checker.base.violation import ConsistencyRule, Violation, result_from_violations
from weaklink.harness.analysis.fault_intervals import (
    find_fault_and_epoch_intervals,
    format_fault_context,
)
from weaklink.harness.base.durations import format_duration
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.properties import (
    MAX_LISTED_VALUES,
    AcknowledgedOps,
    PropertyKind,
    PropertyViolation,
    QueryProperty,
    format_query_value,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import PROPERTY_F
from weaklink.harness.store.signature import normalize_message, normalize_summary

MAX_OPS_PER_ID = 3  # A value shared by more operations than this does not identify them.


class QueryPropertyChecker:
    """Checks one property that is defined by a query and an expected result."""

    def __init__(self, prop: QueryProperty) -> None:
        self.name = prop.name
        self._property = prop

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check the recorded results of the property's query, and report the first violation.

        The verdict is unknown if the query never returned a result.
        """
        evaluated = failed = 0
        last_error = ""
        for evaluation, acked in self._iter_evaluations(history):
            if evaluation.get("error"):
                failed, last_error = failed + 1, str(evaluation["error"])
                continue
            evaluated += 1
            if failure := self._property.find_violation(evaluation.get("answer"), acked):
                return self._explain_violation(
                    history, evaluation, failure, {"evaluated": evaluated, "failed_queries": failed}
                )
        data = {"evaluated": evaluated, "failed_queries": failed}
        if not evaluated:
            reason = f"every query failed: {last_error}" if failed else "the query never ran"
            code = (
                FindingCode.PROPERTY_QUERY_FAILED if failed else FindingCode.PROPERTY_NOT_EVALUATED
            )
            return CheckResult.unknown(code.finding(reason), data)
        return CheckResult(Verdict.VALID, None, data)

    def _iter_evaluations(
        self, history: History
    ) -> Iterator[tuple[Mapping[str, Any], AcknowledgedOps]]:
        """Yield each evaluation of the property's query, with the client operations so far.

        These are the operations that were acknowledged before the query was sent, and those that
        were invoked before it returned. The same `AcknowledgedOps` is updated in place.
        """
        calls = history.calls
        by_start = sorted(calls, key=lambda call: call.invoke.time)
        completed = sort_by_completion(call for call in calls if call.completion)
        acked, start_i, end_i = AcknowledgedOps(), 0, 0
        for op in history.ops:
            if op.f != PROPERTY_F or not isinstance(op.value, dict):
                continue
            if op.value.get("promise") != self._property.name:
                continue
            while start_i < len(by_start) and by_start[start_i].invoke.time <= op.time:
                invoke = by_start[start_i].invoke
                acked.record(invoke.f, invoke.index, invoke.value, is_acknowledged=False)
                start_i += 1
            while end_i < len(completed) and completed[end_i].end_time <= op.value.get(
                "asked", op.time
            ):
                _record_completion(acked, completed[end_i])
                end_i += 1
            yield op.value | {"at": op.time}, acked

    def _explain_violation(
        self,
        history: History,
        evaluation: Mapping[str, Any],
        failure: PropertyViolation,
        data: dict[str, Any],
    ) -> CheckResult:
        """Build the invalid result for a query result that violates the property.

        It includes a plot of the client operations that involve the offending values, if there are
        any.
        """
        time = int(evaluation["at"])
        is_eventual = self._property.kind is PropertyKind.EVENTUALLY
        when = (
            f"still after {format_duration(self._property.within)}"
            if is_eventual
            else f"at {format_duration(time)}"
        )
        cause = f"{failure.message}, {when}"
        headline = f'"{self.name}" is broken: {failure.message}'
        if failure.summary:
            headline = f'{failure.summary}, which breaks "{self.name}"'
        rule, related = (
            ConsistencyRule(failure.code, failure.label, headline),
            _find_related_calls(history.calls, failure.related_values),
        )
        fields = {
            "found": failure.found and normalize_message(failure.found),
            "missing": failure.missing_count or None,
            "time_ns": time,
        }
        if not related:
            fault_context = format_fault_context(
                find_fault_and_epoch_intervals(history), int(evaluation.get("asked", time)), time
            )
            return result_from_violations(
                history, [Violation(rule, cause + fault_context, fields=fields)], data
            )
        first, *others = related[: MAX_LISTED_VALUES + 1]
        similar = [call.invoke.index for call in filter_calls(others, first.invoke.f)]
        lost = first if first.is_ok else None
        violation = Violation(
            rule, cause, first, others, lost_write=lost, similar_ops=similar, fields=fields
        )
        return result_from_violations(history, [violation], data)


class FunctionPropertyChecker:
    """Checks a property that is defined by a Python function.

    Args:
        function: Takes the history, and returns a description of the violation or a false value.
            None if importing user code is not allowed, which makes the verdict unknown.
    """

    def __init__(self, name: str, function: Callable[[History], Any] | None) -> None:
        self.name, self._function = name, function

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Call the user's function on the history, and report any problem that it returns."""
        if self._function is None:
            message = "the property is a user-defined function, which is imported only during a run"
            return CheckResult.unknown(FindingCode.PROPERTY_NOT_EVALUATED.finding(message))
        problem = self._function(history)
        if not problem:
            return CheckResult(Verdict.VALID)
        rule = ConsistencyRule(
            FindingCode.PROPERTY_FUNCTION_FAILED, self.name, f'"{self.name}" is broken: {problem}'
        )
        fields = {"message": normalize_summary(str(problem))}
        return result_from_violations(history, [Violation(rule, str(problem), fields=fields)], {})


def _record_completion(acked: AcknowledgedOps, call: Call) -> None:
    """Mark a successful call as acknowledged in `acked`, or remove a failed call from it."""
    if call.is_failed:
        acked.discard(call.invoke.f, call.invoke.index)
    elif call.is_ok:
        acked.record(call.invoke.f, call.invoke.index, call.result, is_acknowledged=True)


def _find_related_calls(calls: Sequence[Call], values: Sequence[Any]) -> list[Call]:
    """Return the calls that contain one of `values`, ignoring values that many calls share."""
    wanted = {format_query_value(value) for value in values if value is not None}
    by_value: dict[str, list[Call]] = {}
    for call in calls:
        payload = call.result if call.is_ok else call.invoke.value
        if isinstance(payload, dict):
            for text in {format_query_value(value) for value in payload.values()} & wanted:
                by_value.setdefault(text, []).append(call)
    related = [
        call for group in by_value.values() if len(group) <= MAX_OPS_PER_ID for call in group
    ]
    unique = {call.invoke.index: call for call in related}
    return [unique[index] for index in sorted(unique)]
