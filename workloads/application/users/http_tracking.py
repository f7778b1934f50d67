"""Record the requests of a user's HTTP client, and decide what their responses prove."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import urlsplit

import httpx

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import parse_body
from weaklink.harness.client.envelope import find_error_envelope
from weaklink.harness.client.requests import HttpRequest
from weaklink.harness.client.response import ServiceResponse
from weaklink.harness.contracts.external_system import format_client_error
from weaklink.harness.contracts.request_faults import INJECTED_RESPONSE_HEADER

_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
_NOT_SENT_ERRORS = (
    httpx.ConnectError,
    httpx.ConnectTimeout,
    httpx.PoolTimeout,
    httpx.UnsupportedProtocol,
)
_LOGIN_PATH = re.compile(r"(?<![a-z])(log|sign)[-_]?in(?![a-z])|/sessions?/new", re.IGNORECASE)
_MAX_BODY_CHARS = 200
_PLAIN_REQUEST = HttpRequest(get="/")  # It has no conditions that classify a response.


class RequestProblem(NamedTuple):
    """Why a request did not succeed.

    Attributes:
        code: The error code for the history.
        detail: The request and what happened to it.
        is_outage: Whether a fault can explain it, so that it says nothing about the data.
        needs_login: Whether the server no longer accepts the user's session.
    """

    code: str
    detail: str
    is_outage: bool = False
    needs_login: bool = False


class HttpExchange:
    """One request, and its response or error. While it is in progress, it has neither."""

    def __init__(self, request: httpx.Request) -> None:
        self.request = request
        self._thread = threading.current_thread()
        self.response: httpx.Response | None = None
        self.error: Exception | None = None
        self.is_accepted = False  # The user has declared that the response is expected.

    @property
    def is_write(self) -> bool:
        """Whether the method is one that may change something."""
        return self.request.method not in _SAFE_METHODS

    @property
    def is_injected(self) -> bool:
        """Whether an `http` fault responded in place of the server."""
        return self.response is not None and INJECTED_RESPONSE_HEADER in self.response.headers

    @property
    def is_rejected(self) -> bool:
        """Whether the server certainly did not act on the request."""
        if self.is_injected or isinstance(self.error, _NOT_SENT_ERRORS):
            return True
        status = self.response.status_code if self.response else 0
        return status in (307, 308) or (400 <= status < 500 and status != 408)

    @property
    def is_successful_read(self) -> bool:
        """Whether the request is a read, and was answered without an error."""
        return not self.is_write and self.response is not None and not self.response.is_error

    @property
    def identity(self) -> tuple[object, ...]:
        """What a retry has in common with the original request. Another thread does not retry."""
        try:
            return self._thread, self.request.method, self.request.url, self.request.content
        except httpx.RequestNotRead:  # A streamed body cannot be compared.
            return (self,)

    def describe(self) -> str:
        """Return the method and the path. The query is omitted, because it may have a token."""
        return f"{self.request.method} {self.request.url.path}"

    def find_problem(self) -> RequestProblem | None:
        """Return why the request did not succeed, or None if it did or its response is accepted."""
        request, response = self.describe(), self.response
        if response is None:
            error = self.error or TimeoutError()
            is_timeout = isinstance(error, httpx.TimeoutException | TimeoutError)
            code = "timeout" if is_timeout else "connection-lost"
            code = "unavailable" if isinstance(error, _NOT_SENT_ERRORS) else code
            return RequestProblem(code, f"{request}: {format_client_error(error)}", is_outage=True)
        status, body = response.status_code, _read_text(response)
        if self.is_injected:
            detail = f"{request}: a fault responded with status {status}"
            return RequestProblem("unavailable", detail, is_outage=True)
        if self.is_accepted:
            return None
        if response.is_error:
            return RequestProblem(
                f"status-{status}",
                f"{request}: {truncate_middle(' '.join(body.split()), _MAX_BODY_CHARS)}",
                is_outage=status >= 500 or status in (401, 403, 408, 429),
                needs_login=status in (401, 403),
            )
        if response.has_redirect_location:
            target = urlsplit(response.headers["location"]).path
            detail = f"{request} was redirected to {target}"
            if _LOGIN_PATH.search(target) and not _LOGIN_PATH.search(self.request.url.path):
                return RequestProblem("unavailable", f"{detail}, a login page", True, True)
            if self.is_write and status == httpx.codes.MOVED_PERMANENTLY:
                return RequestProblem(f"status-{status}", f"{detail}; request that path")
        elif body.startswith("{"):
            data, is_text = parse_body(body, response.headers.get("content-type", ""))
            parsed = ServiceResponse(data, is_text, status, response.headers)
            if error_text := find_error_envelope(_PLAIN_REQUEST, parsed):
                return RequestProblem("unconfirmed", f"{request}: {error_text}")
        return None


def _read_text(response: httpx.Response) -> str:
    try:
        return response.text
    except httpx.ResponseNotRead:  # The user streamed it.
        return ""


class RequestLog:
    """The HTTP requests of one operation, evaluation or call of `on_start`."""

    def __init__(self) -> None:
        self.exchanges: list[HttpExchange] = []

    @property
    def may_have_written(self) -> bool:
        """Whether the call may have changed something. A GET may have, if it has no answer.

        After a successful read, it may also have passed a URL from the response to another client,
        unless its own write is known to be rejected.
        """
        if any(it.is_write for it in self.exchanges):
            return not all(it.is_rejected or it.is_successful_read for it in self.exchanges)
        return not all(it.is_rejected for it in self.exchanges)

    @property
    def has_only_successes(self) -> bool:
        """Whether no request had a problem, not even one that was handled."""
        return not any(it.find_problem() for it in self.exchanges[:])

    def accept(self, response: httpx.Response) -> None:
        """Treat a response, and the redirects that led to it, as successes."""
        for exchange in self.exchanges:
            if any(exchange.response is other for other in (response, *response.history)):
                exchange.is_accepted = True

    def find_problem(self) -> RequestProblem | None:
        """Return the first problem that the user's code has not evidently handled, or None."""
        problems = [*self._find_unhandled_problems()]
        return next((it for it in problems if it.is_outage), problems[0] if problems else None)

    def _find_unhandled_problems(self) -> Iterator[RequestProblem]:
        results = [(exchange, exchange.find_problem()) for exchange in self.exchanges[:]]
        last_success = {
            exchange.identity: index
            for index, (exchange, problem) in enumerate(results)
            if problem is None
        }
        for index, (exchange, problem) in enumerate(results):
            if problem is None and exchange.is_write and exchange.is_rejected:
                if not (exchange.is_accepted or any(it.is_write for it, _ in results[index + 1 :])):
                    assert exchange.response is not None  # Its status is 307 or 308.
                    detail = f"{exchange.describe()}: the redirect was not followed"
                    yield RequestProblem(f"status-{exchange.response.status_code}", detail)
            retry = last_success.get(exchange.identity, -1)
            if problem is None or retry > index:
                continue
            # After a read such as "not found", the code has decided to send another request.
            if problem.is_outage or exchange.is_write or index == len(results) - 1:
                yield problem
