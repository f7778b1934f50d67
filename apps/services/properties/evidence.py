"""Decide whether a property that holds was compared with anything."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.evaluations import Evaluation
from weaklink.apps.services.properties.functions import decode_report, to_query_property
from weaklink.apps.services.properties.operations import OperationLog, get_fields
from weaklink.apps.services.properties.result_shapes import show_value
from weaklink.apps.services.properties.syntax import (
    Emptiness,
    Property,
    PythonProperty,
    QueryProperty,
)
from weaklink.apps.services.properties.values import equality_key
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.clients.requests import RequestKind

_CAPTURE_REMEDY = (
    "Correct the path in the operation's `capture`. If such a response is a rejection, add "
    "`fail_if: {path: MEMBER, equals: VALUE}` to the operation."
)
_RECORD_REMEDY = "Call `self.record(FIELD=value)` in the operation on every path that succeeds."


def find_missing_evidence(
    prop: Property,
    last: Evaluation,
    log: OperationLog,
    compared: int,
    earlier: Sequence[Evaluation] = (),
) -> Finding | None:
    """Return why a property was not really tested, or None. `last` is its deciding evaluation."""
    if not isinstance(prop, PythonProperty):
        missing = _find_missing_query_evidence(prop, log, compared)
        return missing or _question_url(prop, [*earlier, last], log) or _question_reuse(prop, log)

    report = decode_report(last.answer)
    for comparison in report.comparisons:
        query = to_query_property(prop, comparison, log)
        if gap := _find_missing_query_evidence(query, log, compared, _RECORD_REMEDY):
            return gap
    if compared:
        return None
    reason = (
        f"no `assert` statement was executed after reading {report.observed[0]}"
        if report.observed
        else "the function read nothing from `run`"
    )
    return _nothing_compared(
        reason,
        "Read from the system through `run`, and compare the result even if it is empty, as in "
        '`run.assert_exactly_once("order.id", ids)` or `assert rows == []`.',
    )


def _nothing_compared(reason: str, remedy: str) -> Finding:
    message = f"nothing was compared: {reason}"
    return AppFindingCode.PROPERTY_NOTHING_COMPARED.finding(message, remedy=remedy)


def _question_url(
    prop: QueryProperty, evaluations: Sequence[Evaluation], log: OperationLog
) -> Finding | None:
    """Return a finding if neither a response nor the plan confirms the URL of a lookup."""
    query = prop.query
    if query.kind is not RequestKind.HTTP or query.not_found_on or query.not_found_if:
        return None
    answers = [lookup.answer for evaluation in evaluations for lookup in evaluation.lookups]
    if {answer.not_found for answer in answers if answer.error is None} != {True}:
        return None
    if any(call.is_ok for name in prop.operations_on_url for call in log.calls(name)):
        return None
    return _nothing_compared(
        "every lookup returned 404 or 410, as a misspelled URL would",
        "Check the URL. If it is right, add `not_found_on: 404` to the query.",
    )


def _question_reuse(prop: QueryProperty, log: OperationLog) -> Finding | None:
    """Return a finding if the system gave two operations the value by which a lookup finds them.

    One record then satisfies both lookups, as when a system reuses the ID of a lost record.
    """
    if not prop.for_each or prop.distinct or prop.expect is Emptiness.EMPTY:
        return None
    seen: set[Hashable] = set()
    for call in log.calls(prop.for_each):
        sent = call.invoke.value if isinstance(call.invoke.value, dict) else {}
        if not call.is_ok or sent.keys() >= set(prop.lookup_fields):
            continue
        values = {name: get_fields(call).get(name) for name in prop.lookup_fields}
        is_compared = bool(sent) and sent.keys() <= set(prop.required_fields)
        if equality_key(values) in seen and not is_compared:
            field = next(iter(sent), "FIELD")
            return AppFindingCode.PROPERTY_AMBIGUOUS_RESULT.finding(
                f"several {prop.for_each} operations received {show_value(values)}, so one record "
                "satisfies all their lookups",
                remedy="If each must have its own record, compare what it sent, as with "
                f'`value_path: {field}, expect: "{{{prop.for_each}.{field}}}"`. If they may share '
                "one, add `distinct: true` to the query.",
            )
        seen.add(equality_key(values))
    return None


def _find_missing_query_evidence(
    prop: QueryProperty, log: OperationLog, compared: int, remedy: str = _CAPTURE_REMEDY
) -> Finding | None:
    """Return the reason why a property could not really be tested, or None if it was.

    Some properties compare a query's results with values from client operations. Such a
    property is untested if successful operations in `log` lack a required field. It is also
    untested if `compared`, the number of values that were compared, is 0.
    """
    name = prop.counted_operation or prop.for_each
    succeeded = [call for call in log.calls(name) if call.is_ok]
    for field in prop.required_fields:
        lacking = [call for call in succeeded if get_fields(call).get(field) is None]
        if not lacking:
            continue
        error = lacking[0].last_op.error
        reason = f": {error[-1]}" if isinstance(error, (list, tuple)) else ""
        message = (
            f"{len(lacking):,} of {len(succeeded):,} successful {name} operations have no "
            f"`{field}`{reason}"
        )
        if len(lacking) == len(succeeded):
            return AppFindingCode.PROPERTY_SHAPE_MISMATCH.finding(message, remedy=remedy)
        return FindingCode.MISSING_FIELD.finding(message, remedy=remedy, field=field)
    if not name or compared:
        return None
    if succeeded:
        reason = f"no result contained a value that the {name} operations sent"
    else:
        reason = f"no {name} operation succeeded"
    culprit = "query" if succeeded else "operation"
    return _nothing_compared(reason, f"Run with `--smoke` to see the responses to the {culprit}.")
