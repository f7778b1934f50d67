"""Assess what the Python function of a property reported about one evaluation.

The function does not decide its comparisons with operations. They are recorded as data, and
assessed by the rules in `counting`, both during the run and from a saved history.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.op_templates import COUNT_FIELD, RESULT_FIELD
from weaklink.apps.services.properties import counting
from weaklink.apps.services.properties.assessment import (
    HOLDS,
    Assessment,
    AssessmentStatus,
    undecided,
    wrong_result,
)
from weaklink.apps.services.properties.evaluations import Evaluation, QueryAnswer
from weaklink.apps.services.properties.failed_queries import assess_error
from weaklink.apps.services.properties.operations import OperationLog, get_fields, select_field
from weaklink.apps.services.properties.partial_lists import question_partial_list
from weaklink.apps.services.properties.query_types import ListOutline, QueryFailure
from weaklink.apps.services.properties.result_shapes import are_comparable, show_value
from weaklink.apps.services.properties.syntax import (
    ExpectEach,
    Occurrence,
    PythonProperty,
    QueryProperty,
)
from weaklink.apps.services.properties.values import equality_key, parse_like
from weaklink.apps.services.stubs.calls import StubCall
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.value_types import is_number
from weaklink.harness.clients.requests import ServiceRequest

# A failed assertion hides later comparisons, so it must be farther from holding than any of them.
_ASSERTION_DISTANCE = 1e12
_UNUSED_QUERY = ServiceRequest(get="/")
_SEVERITY = (AssessmentStatus.WRONG, AssessmentStatus.UNDECIDED, AssessmentStatus.FAILED)
_PAGE_REMEDY = (
    "Read all pages in the function. If it does, or if the list is complete, call "
    "`run.user.accept_response(response)` before the comparison."
)
_HINTS = {
    counting.DISTINCT_HINT: "if operations with the same value share one, pass `distinct=True`",
    counting.OTHERS_HINT: "if there may be other values, pass `ignore_others=True`",
    counting.REPEATS_HINT: "to allow repeats, use `assert_at_least_once`",
}


class ValueComparison(Struct, frozen=True, omit_defaults=True):
    """A call of `assert_exactly_once` or a similar method.

    Attributes:
        operation: The name of the operations.
        field: Their field. If empty, it is `result`, or else their only field.
        values: What the system has.
        count: Instead of `values`: the number of operations that the system has applied.
        occurs: How often each value must occur.
        distinct: Whether operations with the same value share one element.
        ignore_others: Whether there may be values that no successful operation sent.
        outline: The list in an HTTP response that the values came from, if it may be only a page.
    """

    operation: str
    field: str = ""
    values: list[Any] | None = None
    count: Any = None
    occurs: Occurrence = Occurrence.EXACTLY_ONCE
    distinct: bool = False
    ignore_others: bool = False
    outline: ListOutline | None = None


class FailedAssertion(Struct, frozen=True):
    """An AssertionError that ended an evaluation.

    Attributes:
        message: Its location, its message and the values of its operands.
        condition: The source of its condition, which identifies the failure.
        values: The elements that made the condition false.
        operations: The history indexes of the operations that the function was examining.
        distance: How far the condition was from holding.
    """

    message: str
    condition: str = ""
    values: list[Any] = []
    operations: list[int] = []
    distance: float = 0


class FunctionReport(Struct, frozen=True, omit_defaults=True):
    """What happened in one call of a property's function.

    Attributes:
        observed: A summary of what it read.
        comparisons: Its comparisons with operations.
        assertions: The number of `assert` statements that held.
        failure: The assertion that ended the call, if any.
        error: Any other exception that ended it.
        error_kind: Whether `error` stands for a request that was not served.
    """

    observed: list[str] = []
    comparisons: list[ValueComparison] = []
    assertions: int = 0
    failure: FailedAssertion | None = None
    error: str = ""
    error_kind: QueryFailure = QueryFailure.UNSERVED


class EvaluationContext(NamedTuple):
    """What the driver knows about a run.

    Attributes:
        asked: When the evaluation began.
        operations: The client operations so far.
        stub_calls: The calls that all stub services have received. It grows during the run.
    """

    asked: Nanos
    operations: OperationLog
    stub_calls: Sequence[StubCall]


def decode_report(answer: QueryAnswer | None) -> FunctionReport:
    """Return the report in an answer. A missing or malformed one has only an `error`."""
    if answer is None or answer.error is not None:
        return FunctionReport(error=answer.error or "failed" if answer else "not evaluated")
    try:
        return convert(answer.value, FunctionReport)
    except ValidationError as error:
        return FunctionReport(error=f"the recorded evaluation is malformed: {error}")


def assess_function(
    prop: PythonProperty, evaluation: Evaluation, log: OperationLog, baseline: QueryAnswer | None
) -> Assessment:
    """Assess one evaluation. A violation takes precedence over an exception that followed it."""
    if error := assess_error(prop, evaluation.answer):
        return error
    report = decode_report(evaluation.answer)
    initial = decode_report(baseline).comparisons
    assessments = []
    for comparison in report.comparisons:
        before = next((earlier for earlier in initial if _is_same_kind(earlier, comparison)), None)
        initial = [earlier for earlier in initial if earlier is not before]
        assessment = _assess_comparison(prop, comparison, evaluation, log, before)
        if comparison.outline:
            query = to_query_property(prop, comparison, log)
            outlines = comparison.outline, before.outline if before else None
            assessment = question_partial_list(query, assessment, *outlines, remedy=_PAGE_REMEDY)
        assessments.append(assessment)

    compared = [assessment.compared for assessment in assessments]
    if not compared and report.observed:
        compared = [report.assertions]
    if report.failure:
        assessments.append(_assess_failed_assertion(report.failure, report.assertions))
    raised = QueryAnswer(error=report.error or None, failure=report.error_kind)
    if error := assess_error(prop, raised):
        assessments.append(replace(error, distance=_ASSERTION_DISTANCE))
    problems = (
        assessment
        for status in _SEVERITY
        for assessment in assessments
        if assessment.status is status
    )
    return replace(
        next(problems, HOLDS),
        distance=sum(assessment.distance for assessment in assessments),
        compared=sum(compared) if all(compared) else 0,
    )


def _is_same_kind(left: ValueComparison, right: ValueComparison) -> bool:
    has_same_subject = (left.operation, left.field) == (right.operation, right.field)
    return has_same_subject and (left.values is None) == (right.values is None)


def _assess_failed_assertion(failure: FailedAssertion, passed: int) -> Assessment:
    """Assess a failed `assert`. Passing more assertions is progress, and so is a smaller error."""
    return wrong_result(
        AppFindingCode.PROPERTY_FUNCTION_FAILED,
        failure.message,
        distance=_ASSERTION_DISTANCE / (1 + passed + 1 / (1 + abs(failure.distance))),
        related_values=failure.values,
        related_ops=() if len(failure.values) > 1 else failure.operations,
        label="assertion failed",
        condition=failure.condition or failure.message,
    )


def to_query_property(
    prop: PythonProperty, comparison: ValueComparison, log: OperationLog
) -> QueryProperty:
    """Return the YAML property that makes the same comparison. Its query is meaningless."""
    name = comparison.operation
    fields = _list_fields(comparison.operation, log)
    field = comparison.field or (fields[0] if len(fields) == 1 else RESULT_FIELD)
    each = ExpectEach(contains_each=f"{{{name}.{field}}}")
    return QueryProperty(
        prop.name,
        prop.kind,
        _UNUSED_QUERY,
        expect=f"{{{name}.{COUNT_FIELD}}}" if comparison.values is None else each,
        occurs=comparison.occurs,
        distinct=comparison.distinct,
        ignore_others=comparison.ignore_others,
    )


def _list_fields(operation: str, log: OperationLog) -> list[str]:
    """Return the fields of the successful operations, without those that they received."""
    calls = [call for call in log.calls(operation) if call.is_ok] or log.calls(operation)
    return sorted({name for call in calls for name in get_fields(call) if "." not in name})


def _assess_comparison(
    prop: PythonProperty,
    comparison: ValueComparison,
    evaluation: Evaluation,
    log: OperationLog,
    baseline: ValueComparison | None,
) -> Assessment:
    counted = to_query_property(prop, comparison, log)
    name = comparison.operation
    states = log.classify(name, evaluation.asked, evaluation.returned)
    if comparison.values is None:
        count = parse_like(comparison.count, 0)
        initial = parse_like(baseline.count if baseline else None, 0)
        if not is_number(count):
            return _shape_error(
                f"`assert_count` expects a number, but got {show_value(count)}",
                "pass a number, such as `len(rows)`",
            )
        return counting.assess_count(
            counted, states, count, initial if is_number(initial) else None
        )

    field = counted.counted_field
    if states.succeeded and not select_field(states.succeeded, field):
        fields = _list_fields(name, log)
        advice = (
            f'name a field, as in "{name}.{fields[0]}"'
            if fields
            else "compare a field that the operation records or returns"
        )
        return _shape_error(
            f"the {name} operations have no field `{field}`: they have "
            f"{', '.join(fields) or 'none'}",
            advice,
        )

    sent = select_field([*states.acknowledged, *states.open], field)
    before = baseline.values if baseline else None
    initial_keys = set(map(equality_key, before or ()))
    added = [value for value in comparison.values if equality_key(value) not in initial_keys]
    if not are_comparable(added, sent):
        return _shape_error(
            f"the values, such as {show_value(added[0])}, cannot be compared with "
            f"{name}.{field}, such as {show_value(sent[0])}",
            f'pass one value for each record, such as `[row["{field}"] for row in rows]`',
        )

    assessment = counting.assess_elements(counted, states, comparison.values, before)
    offending = set(map(equality_key, assessment.related_values))
    related = []
    if offending:
        related = [
            call.invoke.index
            for call in log.calls(name)
            if equality_key(get_fields(call).get(field)) in offending
        ]
    hint = _HINTS.get(assessment.hint, "")
    return replace(assessment, related_field=(name, field), related_ops=related, hint=hint)


def _shape_error(message: str, advice: str) -> Assessment:
    remedy = f"In the property's function, {advice}."
    return undecided(AppFindingCode.PROPERTY_SHAPE_MISMATCH, message, remedy)
