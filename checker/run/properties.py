"""Check user-defined properties against the query results recorded in a history.

Their semantics are in `harness/properties/`.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from weaklink.checker.base.op_queries import filter_calls
from weaklink.checker.base.violation import ConsistencyRule, Violation, result_from_violations
from weaklink.checker.run.operation_assertions import find_unclassified_dependency
from weaklink.harness.analysis.fault_intervals import (
    find_fault_and_epoch_intervals,
    find_fault_intervals,
    format_fault_context,
)
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.client.requests import RequestKind
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.history.history import Call, History
from weaklink.harness.properties.assessment import Assessment, AssessmentStatus
from weaklink.harness.properties.evaluations import Evaluation, EvaluationPhase, decode_evaluation
from weaklink.harness.properties.evidence import find_missing_evidence
from weaklink.harness.properties.expectations import assess_evaluation
from weaklink.harness.properties.operations import OperationLog, get_fields
from weaklink.harness.properties.result_shapes import mentions_absence, show_value
from weaklink.harness.properties.syntax import (
    Emptiness,
    Property,
    PropertyKind,
    QueryProperty,
)
from weaklink.harness.properties.timing import AlwaysMonitor, EventuallyMonitor, PropertyMonitor
from weaklink.harness.properties.values import MAX_LISTED_VALUES, equality_key
from weaklink.harness.properties.watch_periods import may_be_late, progress_timeout
from weaklink.harness.store.signature import normalize_message, normalize_summary

MAX_OPS_PER_ID = 3  # A value shared by more operations than this does not identify them.
MAX_OFFENDING_VALUES = 100  # In the data of a result.
FAULT_AFTERMATH = 10 * SECOND  # A fault explains a query that fails this soon after it.
# An `always` property is unknown if this many queries, and this fraction, fail without a fault.
MIN_UNEXPLAINED_FAILURES = 3
MIN_UNEXPLAINED_FRACTION = 1 / 3


class PropertyChecker:
    """Checks one property: a query with an expected result, or a Python function.

    Args:
        prop: The property.
        is_live: Whether the run was live. It then watched only briefly, and the result says so.
    """

    def __init__(self, prop: Property, *, is_live: bool = False) -> None:
        self._is_live = is_live
        self.name = prop.name
        self._property = prop

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Decide the property from the recorded evaluations of its query."""
        prop, log = self._property, OperationLog()
        for op in history.ops:
            log.add(op)
        monitor = (
            AlwaysMonitor(prop) if prop.kind is PropertyKind.ALWAYS else EventuallyMonitor(prop)
        )
        baseline = None
        evaluations = [*filter(None, (decode_evaluation(prop, op) for op in history.ops))]
        for evaluation in evaluations:
            if evaluation.phase is EvaluationPhase.BASELINE:
                baseline = evaluation.answer
            else:
                monitor.add(evaluation, assess_evaluation(prop, evaluation, log, baseline))

        conclusion = monitor.conclude()
        assessment, last = conclusion.assessment, conclusion.evaluation
        data: dict[str, Any] = {"evaluated": monitor.evaluated, "failed_queries": monitor.failed}
        if last and assessment.status is AssessmentStatus.WRONG:
            if question := find_unclassified_dependency(history, assessment.code):
                return CheckResult.unknown(question, data)
            return self._explain_violation(history, last, assessment, data)
        gap = find_missing_evidence(prop, last, log, monitor.compared) if last else None
        is_shape_gap = (
            isinstance(prop, QueryProperty)
            and gap
            and gap.code == FindingCode.PROPERTY_SHAPE_MISMATCH
        )
        if gap and (not assessment.code or is_shape_gap):
            return CheckResult.unknown(gap, data)
        if assessment.code:
            return CheckResult.unknown(assessment.code.finding(assessment.message), data)
        has_failures = prop.kind is PropertyKind.ALWAYS and last and monitor.failed
        if has_failures and (gap := _find_unreliable_query(history, evaluations)):
            return CheckResult.unknown(gap, data)
        if isinstance(prop, QueryProperty) and _is_never_found(prop, evaluations):
            url_exists = any(
                call.is_ok and call.invoke.f in prop.operations_on_url for call in history.calls
            )
            if not (url_exists or prop.query.not_found_on or prop.query.not_found_if):
                finding = FindingCode.PROPERTY_NOTHING_COMPARED.finding(
                    "nothing was compared: every lookup returned 404 or 410, as a misspelled URL "
                    "would; check the URL, and if it is right, set `not_found_on: 404`"
                )
                return CheckResult.unknown(finding, data)
            data["all_not_found"] = True
            data["warning"] = "no lookup found anything, as with a misspelled URL; check the URL"
        elif (
            isinstance(prop, QueryProperty)
            and last
            and (warning := _warn_about_records(prop, last))
        ):
            data["warning"] = warning
        return CheckResult(Verdict.VALID, None, data | self._summarize_evidence(monitor, last))

    def _summarize_evidence(
        self, monitor: PropertyMonitor, last: Evaluation | None
    ) -> dict[str, Any]:
        """Return statistics on how thoroughly a property that holds was tested.

        The "evidence" entry is text for the user, such as "12 values compared; evaluated 30 times".
        `last` is the last evaluation of the property's query.
        """
        prop, data, parts = self._property, dict[str, Any](), []
        if monitor.compared:
            data["compared"] = monitor.compared
            parts.append(f"{pluralize(monitor.compared, 'value')} compared")
        if isinstance(monitor, EventuallyMonitor) and monitor.delay:
            data["delay_ns"] = monitor.delay
            parts.append(f"took up to {format_duration(monitor.delay)} after the workload")
        if prop.kind is PropertyKind.ALWAYS or not prop.settle:
            parts.append(f"evaluated {pluralize(monitor.evaluated, 'time')}")
        if last and 0 < prop.settle <= last.asked:
            data["settle_ns"] = prop.settle
            when = " after the workload" if prop.kind is PropertyKind.ALWAYS else ""
            advice = " (`settle` extends this)" if self._is_live else ""
            parts.append(f"held for {format_duration(prop.settle)}{when}{advice}")
        if monitor.failed:
            parts.append(f"{pluralize(monitor.failed, 'evaluation')} failed")
        return data | {"evidence": "; ".join(parts)}

    def _explain_violation(
        self, history: History, evaluation: Evaluation, failure: Assessment, data: dict[str, Any]
    ) -> CheckResult:
        """Build the invalid result for a query result that violates the property.

        It includes a plot of the client operations that involve the offending values, if there are
        any.
        """
        assert failure.code is not None
        time = evaluation.returned
        is_eventual = self._property.kind is PropertyKind.EVENTUALLY
        waited = format_duration(progress_timeout(self._property, failure))
        when = f"still after {waited}" if is_eventual else f"at {format_duration(time)}"
        if is_eventual and self._is_live and may_be_late(self._property, failure):
            data = data | {"warning": _suggest_longer_wait(self._property)}
        cause = f"{failure.message}, {when}"
        hint = f"; {failure.hint}" if failure.hint else ""
        headline = f'"{self.name}" is broken: {failure.message}'
        if failure.summary:
            headline = f'{failure.summary}, which breaks "{self.name}"'
        rule, related = (
            ConsistencyRule(failure.code, failure.label, headline),
            _find_related_calls(history.calls, failure),
        )
        if failure.related_values:
            data = data | {"offending_values": [*failure.related_values[:MAX_OFFENDING_VALUES]]}
            if failure.related_field:
                data["offending_field"] = [*failure.related_field]
        fields = {
            "message": normalize_summary(failure.condition) if failure.condition else None,
            "found": failure.found and normalize_message(failure.found),
            "missing": failure.missing_count or None,
            "time_ns": time,
        }
        if not related:
            fault_context = format_fault_context(
                find_fault_and_epoch_intervals(history), evaluation.asked, time
            )
            return result_from_violations(
                history, [Violation(rule, cause + fault_context + hint, fields=fields)], data
            )
        if failure.hint:  # The summary of a run shows the headline instead of the cause.
            data = data | {"warning": "; ".join(filter(None, (failure.hint, data.get("warning"))))}
        first, *others = related[: MAX_LISTED_VALUES + 1]
        similar = [call.invoke.index for call in filter_calls(others, first.invoke.f)]
        lost = first if first.is_ok else None
        violation = Violation(
            rule, cause + hint, first, others, lost_write=lost, similar_ops=similar, fields=fields
        )
        return result_from_violations(history, [violation], data)


def _is_never_found(prop: QueryProperty, evaluations: Sequence[Evaluation]) -> bool:
    """Return whether the property has HTTP lookups, and all that were answered found nothing."""
    answers = [lookup.answer for evaluation in evaluations for lookup in evaluation.lookups]
    not_found = {answer.not_found for answer in answers if answer.error is None}
    return prop.query.kind is RequestKind.HTTP and not_found == {True}


def _warn_about_records(prop: QueryProperty, last: Evaluation) -> str:
    """Return a warning if results that satisfied `not_empty` may mean "not found", or else ""."""
    if prop.expect is not Emptiness.NOT_EMPTY or prop.query.ok_if:
        return ""
    results = [lookup.answer.value for lookup in last.lookups]
    suspects = [*filter(mentions_absence, results)]
    if all(isinstance(it, dict) and (it.get("error") or it.get("errors")) for it in results):
        suspects = results
    if not suspects:
        return ""
    return (
        f"{len(suspects):,} of {len(results):,} lookups counted as records but report an error, "
        f'such as {show_value(suspects[0])}; if that means "not found", set `not_found_if`'
    )


def _find_unreliable_query(history: History, evaluations: Sequence[Evaluation]) -> Finding | None:
    """Return a finding if a property's query often failed although no fault explains it.

    Most evaluations are not recorded, so this compares the counters of consecutive recorded ones.
    """
    faults = [(f.start, f.end + FAULT_AFTERMATH) for f in find_fault_intervals(history)]
    previous = Evaluation(EvaluationPhase.POLL, 0, 0)
    failed, succeeded, has_started, error = 0, 0, False, ""
    for current in evaluations:
        if previous.phase is EvaluationPhase.FINAL:
            break  # The rest are retries.
        since, until = previous.returned, current.returned
        successes = current.evaluated - previous.evaluated
        if not any(start <= since and until <= end for start, end in faults):
            succeeded += successes
        if any(start <= until and since <= end for start, end in faults):
            has_started = False
        elif has_started:
            failed += current.failed - previous.failed
            error = current.answer.error or error
        else:
            has_started = successes > 0
        previous = current
    if failed < max(MIN_UNEXPLAINED_FAILURES, MIN_UNEXPLAINED_FRACTION * (failed + succeeded)):
        return None
    return FindingCode.PROPERTY_QUERY_FAILED.finding(
        f"{failed:,} of {failed + succeeded:,} queries failed while no fault was active or recent"
        f"{f' ({error})' if error else ''}, which may hide a violation; make the query reliable"
    )


def _suggest_longer_wait(prop: Property) -> str:
    longer = f"{max(2, 4 * prop.within // (60 * SECOND))}m"
    setting = f"within: {longer}" if isinstance(prop, QueryProperty) else f'within="{longer}"'
    return (
        f"the run waited {format_duration(prop.within)} for progress; if the work may only be "
        f"late, set `{setting}` in `eventually`"
    )


def _find_related_calls(calls: Sequence[Call], failure: Assessment) -> list[Call]:
    """Return the calls that a failure names, or else the few that have an offending value."""
    if indexes := set(failure.related_ops):
        return [call for call in calls if call.invoke.index in indexes]
    wanted = {equality_key(value) for value in failure.related_values if value is not None}
    by_value: dict[Hashable, list[Call]] = {}
    for call in calls:
        for key in wanted.intersection(map(equality_key, get_fields(call).values())):
            by_value.setdefault(key, []).append(call)
    related = [
        call for group in by_value.values() if len(group) <= MAX_OPS_PER_ID for call in group
    ]
    unique = {call.invoke.index: call for call in related}
    return [unique[index] for index in sorted(unique)]
