"""Assess a query that has no result, or whose result looks like an error."""

from __future__ import annotations

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import (
    Assessment,
    AssessmentStatus,
    ambiguous_result,
    undecided,
)
from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.query_types import QueryFailure
from weaklink.apps.services.properties.syntax import Property, PythonProperty

_SEE_LOGS = "Look for the cause in the service's log."


def assess_error(prop: Property, answer: QueryAnswer) -> Assessment | None:
    """Return the assessment of an answer that is or looks like an error, or None for a result."""
    if answer.suspected_error:
        return _question_error(prop, answer.suspected_error)
    if answer.error is None:
        return None
    code = AppFindingCode.PROPERTY_QUERY_FAILED
    remedy = _suggest_remedy(prop, answer)
    if answer.failure is QueryFailure.SERVED:
        return undecided(code, answer.error, remedy)
    return Assessment(AssessmentStatus.FAILED, code, answer.error, remedy, failure=answer.failure)


def _question_error(prop: Property, condition: str) -> Assessment:
    if isinstance(prop, PythonProperty):
        remedy = (
            "If it is a result, call `run.user.accept_response(response)` in the function. If the "
            "service could not answer, `raise weaklink.Indeterminate` for such a response."
        )
    else:
        remedy = (
            f"Add one of these to the query: `unknown_if: {condition}` if the service could not "
            f"answer, `not_found_if: {condition}` if it found nothing, or `ok_on: 200` if this is "
            "a result."
        )
    return ambiguous_result(f"a response may report an error: it matches {condition}", remedy)


def _suggest_remedy(prop: Property, answer: QueryAnswer) -> str:
    if answer.failure is QueryFailure.TIMEOUT:
        return f"{_SEE_LOGS} If the query is slow, let it read less, or lower the plan's `rate`."
    if answer.failure is QueryFailure.DECLARED:
        return f"{_SEE_LOGS} Even if this response is expected, the last query must succeed."
    if isinstance(prop, PythonProperty):
        if answer.failure is QueryFailure.SERVED:
            return (
                "If this state is a violation, test for it before that line, as in `assert KEY in "
                "body`. If it is allowed, handle it, as in `if KEY not in body: return`."
            )
        return f"{_SEE_LOGS} If this error is expected at times, `raise weaklink.Rejected` for it."
    if answer.status:
        return (
            f"{_SEE_LOGS} If this status is expected at times, add `fail_on: {answer.status}` to "
            f"the query, and if it means that nothing was found, `not_found_on: {answer.status}`."
        )
    return f"{_SEE_LOGS} To see the query and its response, run with `--smoke`."
