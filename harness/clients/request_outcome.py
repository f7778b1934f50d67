"""Classify the response to a request that was sent to a service.

This module implements the table under "Outcomes of operations"
in apps/docs/reference/operations.md. Only the protocol and the plan decide an outcome, so no error
status alone shows that a write had no effect. A guess from a name gives `SUSPECTED_ERROR`, which
makes the run unknown.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection

import httpx
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.clients.envelope import find_error_condition
from weaklink.harness.clients.http_session import find_redirect_path
from weaklink.harness.clients.outcome import DeclaredFailureError, IndeterminateError
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.requests import HttpRequest, ResponseCondition
from weaklink.harness.clients.response import (
    INCOMPLETE_STATUSES,
    NOT_FOUND_CODE,
    DeclaredOutcome,
    ServiceResponse,
    classify_response,
)
from weaklink.harness.history.op import FAIL, INFO, OK
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.nemesis.actions import INJECTED_RESPONSE_HEADER

SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
_UNSERVED_CLIENT_ERRORS = (401, 403, 407, 408, 421, 429)
_NOT_SENT_ERRORS = (
    httpx.ConnectError,
    httpx.ConnectTimeout,
    httpx.PoolTimeout,
    httpx.UnsupportedProtocol,
)
_LOGIN_LIKE_PATH = re.compile(r"(?<![a-z])(log|sign)[-_]?in(?![a-z])|/sessions?/new", re.IGNORECASE)


class HttpDeclarations(Struct, frozen=True):
    """What a workload declares about the responses to all its HTTP requests.

    Unlike a request's own keys, these say only whether a request took effect. An error's status
    still decides whether a healthy server may give it.

    Attributes:
        unknown_if: Conditions under which the outcome is unknown.
        fail_if: Conditions under which the request had no effect.
        ok_on: Further statuses that confirm a request. A redirect confirms only a write.
    """

    unknown_if: tuple[ResponseCondition, ...] = ()
    fail_if: tuple[ResponseCondition, ...] = ()
    ok_on: tuple[int, ...] = ()


UNDECLARED = HttpDeclarations()
# For requests that only prepare others, such as a login. No history has their outcomes, and the
# later requests show whether they worked.
PREPARATION = HttpDeclarations(
    unknown_if=(ResponseCondition(status=(408,)),),
    fail_if=(ResponseCondition(status=("4xx",)),),
    ok_on=(*INCOMPLETE_STATUSES, 303),
)


class RequestOutcome(Struct, frozen=True):
    """How a request ended, or the operation that consists of such requests.

    Attributes:
        type: OK, FAIL or INFO.
        code: The error code for the history. With OK, an error that did not stop the operation.
        detail: The request and what happened to it.
        is_served: Whether the system gave an answer that a healthy system can give.
        is_declared: Whether the plan or the workload's code declares this outcome.
        needs_login: Whether the server does not seem to accept the client's session.
        is_read: Whether the request has a safe HTTP method, such as GET.
        status: The HTTP status, or 0.
        condition: A value of `fail_if` that matches the response, in YAML. Empty without one.
        is_rejection: With INFO, whether a 4xx status is the only reason. A healthy system gives
            such answers, but only the plan can say that they mean "no effect".
        is_unconfirmed: With INFO, whether the status, such as 202, may also stand for a success.
    """

    type: str = OK
    code: str = ""
    detail: str = ""
    is_served: bool = True
    is_declared: bool = False
    needs_login: bool = False
    is_read: bool = False
    status: int = 0
    condition: str = ""
    is_rejection: bool = False
    is_unconfirmed: bool = False

    @property
    def is_outage(self) -> bool:
        """Whether the response says nothing about the data."""
        return self.needs_login or not self.is_served


def apply_declarations(
    template: HttpRequest, response: ServiceResponse, default: RequestOutcome
) -> RequestOutcome:
    """Return the outcome that keys such as `fail_if` give a response, or else `default`.

    A declared 5xx response is still not served, so that a service which answers nothing else after
    a fault has not recovered.
    """
    declared = RequestOutcome(is_declared=True, is_served=response.status < 500)
    try:
        outcome = classify_response(template, response, is_success=default.type == OK)
    except DeclaredFailureError:
        return replace(declared, type=FAIL, code="refused")
    except IndeterminateError as error:
        code, detail = error.args
        if response.matches_any(template.unknown_if):
            return RequestOutcome(INFO, code, detail, is_served=False, is_declared=True)
        return RequestOutcome(INFO, code, detail, condition=_suggest_condition(template, response))

    if outcome is DeclaredOutcome.NOT_FOUND and (template.capture or not template.get):
        return replace(declared, type=FAIL, code=NOT_FOUND_CODE)
    if outcome is DeclaredOutcome.NOT_FOUND or response.matches_any(template.ok_if):
        return RequestOutcome(is_declared=True)
    return RequestOutcome() if outcome and default.type != OK else default


def _suggest_condition(template: HttpRequest, response: ServiceResponse) -> str:
    """Return a condition that matches a response which does not satisfy `ok_if`."""
    path = template.ok_if[0].path
    try:
        value = json.dumps(response.select(path))
    except PathNotFoundError:
        value = "null"
    return f"{{path: {json.dumps(path)}, equals: {value}}}" if path else f"{{equals: {value}}}"


def classify_transport_error(request: httpx.Request, error: Exception) -> RequestOutcome:
    """Return the outcome of an HTTP request that got no complete response."""
    if isinstance(error, httpx.TimeoutException | TimeoutError):
        code = "timeout"
    else:
        code = "unavailable" if isinstance(error, _NOT_SENT_ERRORS) else "connection-lost"
    return RequestOutcome(
        FAIL if isinstance(error, _NOT_SENT_ERRORS) else INFO,
        code,
        f"{describe_request(request)}: {format_client_error(error)}",
        is_served=False,
        is_read=request.method in SAFE_METHODS,
    )


def classify_http_response(
    raw: httpx.Response,
    parsed: ServiceResponse,
    template: HttpRequest,
    login_paths: Collection[str],
    declarations: HttpDeclarations,
) -> RequestOutcome:
    """Return the outcome of an HTTP request that got a response.

    Args:
        raw: The response, with its request.
        parsed: The same response, as conditions see it.
        template: What the plan declares about the responses to this request.
        login_paths: The paths to which the client sent its login.
        declarations: What it declares about the responses to all requests.
    """
    status = raw.status_code
    is_read = raw.request.method in SAFE_METHODS
    if INJECTED_RESPONSE_HEADER in raw.headers:  # Declarations describe only the server.
        detail = f"a fault responded with status {status}"
        outcome = RequestOutcome(FAIL, "unavailable", detail, is_served=False)
    else:
        outcome = apply_declarations(template, parsed, _classify_default(raw, parsed, declarations))
        if redirect := _classify_login_redirect(raw, login_paths):
            outcome = replace(outcome, needs_login=True) if outcome.is_declared else redirect
        elif outcome.type == OK and not outcome.is_declared:
            if condition := find_error_condition(
                template, parsed, template.value_path, is_read=is_read
            ):
                detail = f"status {status} with {parsed.excerpt()}"
                outcome = RequestOutcome(INFO, SUSPECTED_ERROR, detail, condition=condition)

    detail = f"{describe_request(raw.request)}: {outcome.detail}" if outcome.detail else ""
    return replace(outcome, detail=detail, is_read=is_read, status=status)


def is_served_status(status: int) -> bool:
    """Return whether a healthy system can give this HTTP status as its answer to a request."""
    return status < 500 and status not in _UNSERVED_CLIENT_ERRORS


def _classify_default(
    raw: httpx.Response, parsed: ServiceResponse, declarations: HttpDeclarations
) -> RequestOutcome:
    """Return the outcome of a response that matches none of its request's own keys."""
    outcome = _classify_status(raw, parsed)
    if parsed.matches_any(declarations.unknown_if):
        if raw.is_error:
            return outcome
        return RequestOutcome(INFO, "unconfirmed", parsed.excerpt(), is_declared=True)
    if parsed.matches_any(declarations.fail_if):
        if raw.is_error:
            return replace(outcome, type=FAIL, is_rejection=False)
        return RequestOutcome(FAIL, "refused", parsed.excerpt())
    is_redirected_read = raw.is_redirect and raw.request.method in SAFE_METHODS
    if raw.status_code in declarations.ok_on and not is_redirected_read:
        return RequestOutcome()
    return outcome


def _classify_status(raw: httpx.Response, parsed: ServiceResponse) -> RequestOutcome:
    """Return the outcome that the specification of HTTP gives a status."""
    status = raw.status_code
    if raw.is_success and status not in INCOMPLETE_STATUSES:
        return RequestOutcome()

    is_read = raw.request.method in SAFE_METHODS  # It changes nothing: RFC 9110, section 9.2.1.
    is_rejected = raw.is_client_error and status != httpx.codes.REQUEST_TIMEOUT
    # The page that a 303 names may report a success or an error: RFC 9110, section 15.4.4.
    is_answered_elsewhere = status == httpx.codes.SEE_OTHER and not is_read
    if target := find_redirect_path(raw):
        detail = f"redirected to {target}"
    elif status in INCOMPLETE_STATUSES:
        detail = INCOMPLETE_STATUSES[status]
    else:
        detail = " ".join(parsed.excerpt().split()) or "no body"
    return RequestOutcome(
        FAIL if is_rejected and is_read else INFO,
        f"status-{status}",
        detail,
        is_served=is_served_status(status),
        needs_login=status in (httpx.codes.UNAUTHORIZED, httpx.codes.FORBIDDEN),
        condition=f"{{status: {status}}}",
        is_rejection=is_rejected and not is_read,
        is_unconfirmed=raw.is_success or is_answered_elsewhere,
    )


def _classify_login_redirect(
    raw: httpx.Response, login_paths: Collection[str]
) -> RequestOutcome | None:
    """Return the outcome of a redirect to the login, or None for any other response.

    It is indeterminate, because a request that succeeds may lead there too, such as a change of
    password.
    """
    target = find_redirect_path(raw)
    source = raw.url.path
    if not target or target.rstrip("/") == source.rstrip("/"):
        return None
    location = json.dumps(raw.headers["location"].partition("?")[0])
    condition = f"{{path: headers.location, contains: {location}}}"
    outcome = RequestOutcome(INFO, needs_login=True, condition=condition)
    if target.rstrip("/") in login_paths:
        detail = f"redirected to the login at {target}"
        return replace(outcome, code=f"status-{raw.status_code}", detail=detail, is_served=False)
    if _LOGIN_LIKE_PATH.search(target) and not _LOGIN_LIKE_PATH.search(source):
        detail = f"redirected to {target}, which may be a login page"
        return replace(outcome, code=SUSPECTED_ERROR, detail=detail)
    return None


def describe_request(request: httpx.Request) -> str:
    """Return the method and the path. The query is omitted, because it may have a token."""
    return f"{request.method} {request.url.path}"
