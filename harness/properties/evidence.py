"""Decide whether a property that holds was compared with anything."""

from __future__ import annotations

from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.properties.evaluations import Evaluation
from weaklink.harness.properties.functions import decode_report, to_query_property
from weaklink.harness.properties.operations import OperationLog, get_fields
from weaklink.harness.properties.syntax import Property, PythonProperty, QueryProperty

_CAPTURE_REMEDY = "correct the operation's `capture`, or classify these responses as failures"


def find_missing_evidence(
    prop: Property, last: Evaluation, log: OperationLog, compared: int
) -> Finding | None:
    """Return why a property was not really tested, or None. `last` is its deciding evaluation."""
    if not isinstance(prop, PythonProperty):
        return _find_missing_query_evidence(prop, log, compared)
    report = decode_report(last.answer)
    for comparison in report.comparisons:
        query = to_query_property(prop, comparison, log)
        if gap := _find_missing_query_evidence(query, log, compared, "record or return the field"):
            return gap
    if compared:
        return None
    reason = (
        f"no `assert` statement was executed after reading {report.observed[0]}"
        if report.observed
        else "the function read nothing from `run`"
    )
    return FindingCode.PROPERTY_NOTHING_COMPARED.finding(f"nothing was compared: {reason}")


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
            f"`{field}`{reason}; {remedy}"
        )
        if len(lacking) == len(succeeded):
            return FindingCode.PROPERTY_SHAPE_MISMATCH.finding(message)
        return FindingCode.MISSING_FIELD.finding(message, field=field)
    if not name or compared:
        return None
    reason = (
        f"no result contained a value that the {name} operations sent; check the query"
        if succeeded
        else f"no {name} operation succeeded; check its request, and the errors in the history"
    )
    return FindingCode.PROPERTY_NOTHING_COMPARED.finding(f"nothing was compared: {reason}")
