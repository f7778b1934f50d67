"""Validate and evaluate `expect` on the request of an operation.

The response is compared like the result of a property's query. The rules are under "Checking a
response" in apps/docs/reference/operations.md.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.apps.services.operation_outcome import AssertionOutcome, may_be_truncated
from weaklink.apps.services.operation_report import ASSERTION_FAILED, INCOMPARABLE
from weaklink.apps.services.properties.assessment import (
    Assessment,
    AssessmentStatus,
    ambiguous_result,
)
from weaklink.apps.services.properties.evaluations import QueryAnswer
from weaklink.apps.services.properties.expectations import assess_response
from weaklink.apps.services.properties.syntax import (
    Emptiness,
    Expectation,
    ExpectEqual,
    ExpectRange,
    PropertyQuery,
)
from weaklink.apps.services.properties.values import is_empty, parse_like
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.base.options import OptionCode, OptionError, OptionErrors, convert_options
from weaklink.harness.clients.request_codes import NO_ROWS
from weaklink.harness.clients.request_outcome import RequestOutcome
from weaklink.harness.clients.request_rendering import (
    PLACEHOLDER_PATTERN,
    render_text,
    render_url,
    render_value,
)
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.response import NOT_FOUND_CODE, ServiceResponse
from weaklink.harness.history.op import FAIL, INFO, OK

_STATUS = re.compile(r"[2-5](\d\d|xx)", re.IGNORECASE)
_BOUNDS = ("min", "max")
_ABSENT = QueryAnswer(not_found=True)
_NO_RESULT = ambiguous_result(
    "the request succeeded, but returned no result to compare",
    "Move `expect` to a further request that reads the value.",
)
_ANY_TEXT = ambiguous_result(
    "the response is text, which is not empty even if it reports an error",
    'Write the text instead, as in `expect: "TEXT"`.',
)


def validate_expectation(request: ServiceRequest) -> None:
    """Raise OptionErrors, with paths relative to `request`, if its `expect` is invalid."""
    expect: Any = request.expect
    if expect is UNSET:
        return
    if _may_mean_status(request, expect):
        message = (
            "`expect` compares the body, not the status. A successful status needs no key; "
            "classify others with `ok_if: {status: N}` or `fail_if: {status: N}`. To compare the "
            "body, select a member with `value_path`, or write `expect: {equals: VALUE}`"
        )
        raise OptionError(("expect",), message, OptionCode.CONFLICT)
    if isinstance(expect, Mapping):
        if "contains_each" in expect:
            raise OptionError(("expect", "contains_each"), "applies only to a property")
        if unknown := [key for key in expect if key not in (*_BOUNDS, "equals")]:
            message = "unknown key: one of equals, max, min; select a member with `value_path`"
            raise OptionError(("expect", unknown[0]), message, OptionCode.UNKNOWN_KEY)
        # A placeholder stands for the widest bound, which conflicts with no other.
        widest = {"min": -1e18, "max": 1e18}
        expect = {
            key: widest.get(key, value) if PLACEHOLDER_PATTERN.fullmatch(str(value)) else value
            for key, value in expect.items()
        }
    elif isinstance(expect, str) and PLACEHOLDER_PATTERN.search(expect):
        return

    keys = (*request.ALTERNATIVE_KEYS, "value_path", "not_found_if")
    query = {key: value for key in keys if (value := getattr(request, key))}
    convert_options(PropertyQuery, {**query, "expect": expect})


def _may_mean_status(request: ServiceRequest, expect: Any) -> bool:
    if isinstance(expect, Mapping) and expect.keys() & {"status", "status_code", "code"}:
        return True
    if request.value_path or (isinstance(expect, Mapping) and "equals" in expect):
        return False
    if request.kind is RequestKind.RUN:
        return str(expect) == "0"
    values = list(expect.values()) if isinstance(expect, Mapping) else expect
    values = values if values and isinstance(values, list) else [expect]
    return request.kind is RequestKind.HTTP and all(
        _STATUS.fullmatch(str(value)) for value in values
    )


def check_response(
    request: ServiceRequest,
    outcome: RequestOutcome,
    response: ServiceResponse | None,
    placeholders: Mapping[str, Any],
) -> RequestOutcome:
    """Return the outcome of a request after its `expect` has been evaluated.

    Args:
        request: The request, whose `expect` is valid or unset.
        outcome: The outcome according to the protocol and the request's conditions. It is returned
            unchanged unless the request succeeded or found nothing.
        response: The response, if the server sent a regular one.
        placeholders: The values with which the request was sent.
    """
    if request.expect is UNSET or outcome.is_outage:
        return outcome
    answer = _find_answer(request, outcome, response, render_text(request.value_path, placeholders))
    if answer is None:
        return outcome
    assessment = _assess(request, answer, response, placeholders)
    if assessment.status is AssessmentStatus.HOLDS:
        if outcome.type == OK or (outcome.is_read and not request.capture):
            outcome = RequestOutcome(is_read=outcome.is_read, status=outcome.status)
        return replace(AssertionOutcome.from_outcome(outcome), is_checked=True)

    is_false = assessment.status is AssessmentStatus.WRONG
    message = truncate_middle(assessment.message, 300)
    status = f" (status {outcome.status})" if outcome.status else ""
    return AssertionOutcome(
        # A success with an unexpected result does not show what the request did.
        FAIL if outcome.type == FAIL else INFO,
        ASSERTION_FAILED if is_false else INCOMPARABLE,
        f"{_describe_request(request, placeholders)}{status}: {message}",
        is_served=not (
            request.kind is RequestKind.HTTP and response and may_be_truncated(response)
        ),
        is_read=outcome.is_read,
        status=outcome.status,
        remedy=assessment.remedy,
    )


def _find_answer(
    request: ServiceRequest, outcome: RequestOutcome, response: ServiceResponse | None, path: str
) -> QueryAnswer | None:
    """Return the result to compare, or None if the request was rejected or is indeterminate."""
    if outcome.code == NOT_FOUND_CODE:
        return _ABSENT
    is_rejected = outcome.type == FAIL or outcome.is_rejection
    if outcome.type != OK and (outcome.is_declared or not is_rejected):
        return None
    if response is None:
        # In a transaction, a statement without a row may be a guard for the later ones.
        is_one_statement = isinstance(request.sql, str) or len(request.sql) == 1
        return _ABSENT if outcome.code == NO_ROWS and is_one_statement else None
    if is_rejected and request.kind is RequestKind.HTTP:
        return _ABSENT if response.status in (404, 410) else None
    answer = _select_answer(request, response, path)
    has_no_value = answer.path_missing or response.status >= 300
    is_absent = has_no_value and response.status in request.not_found_on
    return _ABSENT if is_absent or response.matches_any(request.not_found_if) else answer


def _select_answer(request: ServiceRequest, response: ServiceResponse, path: str) -> QueryAnswer:
    """Apply `value_path`. In SQL, it may name a column of the first row, as a capture does."""
    whole = response.rows if request.sql else response.body
    if not path:
        return QueryAnswer(whole, response.is_text)
    if response.rows and path in response.body[0]:
        return QueryAnswer(response.body[0][path])
    response = replace(response, first_row=response.body[0] if response.rows else {})
    try:
        is_text = response.is_text or response.select_header(path) is not None
        return QueryAnswer(response.select(path), is_text)
    except PathNotFoundError:
        if is_empty(whole) and (request.sql or request.redis):
            return QueryAnswer(whole, response.is_text)
        return QueryAnswer(response.body, response.is_text, path_missing=True)


def _assess(
    request: ServiceRequest,
    answer: QueryAnswer,
    response: ServiceResponse | None,
    placeholders: Mapping[str, Any],
) -> Assessment:
    try:
        expect = _bind_placeholders(request.expect, placeholders)
    except OptionErrors as error:
        return ambiguous_result(f"the range is invalid: {error}", "Use numbers as its bounds.")
    if request.sql and response and response.rows is None:
        return _NO_RESULT
    is_whole_body = request.kind is RequestKind.HTTP and not (
        request.value_path or answer.not_found
    )
    if is_whole_body and expect is Emptiness.NOT_EMPTY and isinstance(answer.value, str):
        return _ANY_TEXT
    assessment = assess_response(request, answer, expect)
    if answer.path_missing and assessment.if_shape_known:
        path = request.value_path
        with_default = f"not_null({request.value_path}, '')"
        remedy = (
            "If the path is right, add "
            f"`fail_if: {{path: {json.dumps(path)}, equals: null}}` to allow such a response, or "
            f"write `value_path: {json.dumps(with_default)}` to make it a violation. "
            f"Otherwise correct it. {assessment.remedy}"
        )
        return replace(assessment, remedy=remedy)
    if assessment.status is not AssessmentStatus.WRONG:
        return assessment
    if is_whole_body and answer.value is None and not request.get:
        return _NO_RESULT
    if isinstance(expect, Emptiness):
        assessment = replace(assessment, message=f"{assessment.message}, but expected `{expect}`")
    return _question_declared_absence(request, answer, response) or assessment


def _question_declared_absence(
    request: ServiceRequest, answer: QueryAnswer, response: ServiceResponse | None
) -> Assessment | None:
    """Ask whether a key that describes an absent value is also meant to allow it."""
    if request.on_no_rows and response and response.rows == []:
        key = "on_no_rows"
        replacement = "`on_no_rows: fail`"
    elif answer.not_found and response and response.status in request.not_found_on:
        key = "not_found_on"
        replacement = f"`fail_on: {response.status}`"
    elif answer.not_found and request.not_found_if:
        key = "not_found_if"
        replacement = "`fail_if`"
    else:
        return None
    return ambiguous_result(
        f"found nothing, as `{key}` declares, but `expect` requires a value",
        f"If the value must exist, remove `{key}`. Otherwise replace it with {replacement}, or "
        "with `unknown_if` if an earlier request of the operation writes.",
    )


def _bind_placeholders(expect: Any, placeholders: Mapping[str, Any]) -> Expectation:
    """Fill in a written expectation. The value of a placeholder is never read as a keyword."""
    if expect in tuple(Emptiness):
        return Emptiness(expect)
    value = render_value(expect, placeholders)
    if not isinstance(expect, Mapping):
        return ExpectEqual(equals=value)
    if "equals" in expect:
        return ExpectEqual(equals=value["equals"])
    return convert_options(ExpectRange, parse_like(value, dict.fromkeys(_BOUNDS, 0)))


def _describe_request(request: ServiceRequest, placeholders: Mapping[str, Any]) -> str:
    if request.kind is RequestKind.HTTP:
        url = render_url(getattr(request, request.method), placeholders)
        return f"{request.method.upper()} {url.partition('?')[0]}"  # The query may have a token.
    words = request.sql or request.redis or request.run
    return truncate_middle(words if isinstance(words, str) else " ".join(map(str, words)), 80)
