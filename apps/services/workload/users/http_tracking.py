"""Record the requests of a user's HTTP client, and the assertions that follow them."""

from __future__ import annotations

import threading
from collections.abc import Collection
from typing import Any

import httpx
from msgspec.structs import replace

from weaklink.apps.services.properties.query_types import ListOutline
from weaklink.apps.services.workload.response_lists import outline_list
from weaklink.apps.services.workload.users.assertions import HOOKS
from weaklink.harness.base.json_path import list_members, parse_body
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.request_outcome import (
    PREPARATION,
    SAFE_METHODS,
    HttpDeclarations,
    RequestOutcome,
    classify_http_response,
    classify_transport_error,
    describe_request,
)
from weaklink.harness.clients.requests import HttpRequest, ResponseCondition
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.history.op import FAIL, OK

# For `on_start` and properties. A login form often redirects with 302.
OUTSIDE_OPERATIONS = replace(PREPARATION, ok_on=(*PREPARATION.ok_on, 302))
# The client follows the redirects of a read, and the next response decides.
_READ = HttpRequest(get="/", ok_on=(301, 302, 303, 304, 307, 308))
_WRITE = HttpRequest(post="/")
_METHOD_PRESERVING_REDIRECTS = (307, 308)


class WatchedResponse(httpx.Response):
    """A response that notes whether the user's code reads its status outside an assertion."""

    _reader: int
    is_status_read = False

    @classmethod
    def watch(cls, response: httpx.Response) -> None:
        """Start recording whether the current thread reads the status of `response`."""
        response.__class__ = cls
        vars(response)["_reader"] = threading.get_ident()

    def __getattribute__(self, name: str) -> Any:
        if name == "status_code" and threading.get_ident() == self._reader:
            self.is_status_read |= not HOOKS.is_asserting
        return super().__getattribute__(name)


class HttpExchange:
    """One request, and its response or error. While it is in progress, it has neither.

    Attributes:
        is_accepted: Whether the user has declared that the response is a success.
        is_asserted: Whether an `assert` held after the response, and before the next request.
        is_resent: Whether `retry_for` sent the request again, unknown to the user's code.
    """

    def __init__(
        self, request: httpx.Request, login_paths: Collection[str], declarations: HttpDeclarations
    ) -> None:
        self._declarations = declarations
        self.request = request
        self._login_paths = login_paths
        self._thread = threading.current_thread()
        self.response: httpx.Response | None = None
        self.error: Exception | None = None
        self.is_accepted = self.is_asserted = self.is_resent = False

    @property
    def is_write(self) -> bool:
        """Whether the method is one that may change something."""
        return self.request.method not in SAFE_METHODS

    @property
    def is_noticed(self) -> bool:
        """Whether the user's code caught this request's exception, or read its error status."""
        if isinstance(self.response, WatchedResponse):
            return self.response.is_status_read
        return self.response is None

    @property
    def identity(self) -> tuple[object, ...]:
        """What a retry has in common with the original request. Another thread does not retry."""
        try:
            return self._thread, self.request.method, self.request.url, self.request.content
        except httpx.RequestNotRead:  # A streamed body cannot be compared.
            return (self,)

    def describe(self) -> str:
        """Return the method and the path."""
        return describe_request(self.request)

    def parse_response(self) -> ServiceResponse:
        """Return the response as conditions see it. A body that the user streamed is empty."""
        if self.response is None:
            return ServiceResponse(None)
        try:
            text = self.response.text
        except httpx.ResponseNotRead:
            text = ""
        body, is_text = parse_body(text, self.response.headers.get("content-type", ""))
        return ServiceResponse(body, is_text, self.response.status_code, self.response.headers)

    def classify(self) -> RequestOutcome:
        """Return the outcome of this request alone."""
        if self.response is None:
            return classify_transport_error(self.request, self.error or TimeoutError())
        parsed = self.parse_response()
        template = _WRITE if self.is_write else _READ
        if self.is_accepted:
            template = replace(template, ok_if=(ResponseCondition(status=(parsed.status,)),))
        return classify_http_response(
            self.response, parsed, template, self._login_paths, self._declarations
        )

    def find_problem(self) -> RequestOutcome | None:
        """Return the outcome of this request, unless it succeeded or only leads to another URL."""
        outcome = self.classify()
        return None if outcome.type == OK or _is_forwarded(outcome) else outcome


def _is_forwarded(outcome: RequestOutcome) -> bool:
    return outcome.status in _METHOD_PRESERVING_REDIRECTS and not outcome.needs_login


class RequestLog:
    """The HTTP requests of one operation, evaluation or call of `on_start`."""

    def __init__(self) -> None:
        self.exchanges: list[HttpExchange] = []

    def accept(self, response: httpx.Response) -> None:
        """Treat a response, and the redirects that led to it, as successes."""
        for exchange in self.exchanges:
            if any(exchange.response is other for other in (response, *response.history)):
                exchange.is_accepted = True

    def list_outcomes(self) -> list[RequestOutcome]:
        """Return the outcome of each request, given what the user's code did next.

        A request succeeded if a repetition of it did. A rejected read is a result if the code
        asserted something about it. If the code only continued, the error is kept for the checker.
        """
        results = [(exchange, exchange.classify()) for exchange in self.exchanges[:]]
        last_success = {
            exchange.identity: index
            for index, (exchange, outcome) in enumerate(results)
            if outcome.type == OK
        }
        outcomes = []
        for index, (exchange, outcome) in enumerate(results):
            later = [other for other, _ in results[index + 1 :]]
            is_retried = outcome.type != OK and last_success.get(exchange.identity, -1) > index
            is_rejected_read = outcome.is_read and outcome.type == FAIL and outcome.is_served
            if is_retried and outcome.code != SUSPECTED_ERROR:
                if not (outcome.is_served or outcome.needs_login):
                    outcomes.append(replace(outcome, type=OK))
            elif is_rejected_read and exchange.is_asserted:
                outcomes.append(RequestOutcome(is_read=True))
            elif is_rejected_read and later:
                outcomes.append(replace(outcome, type=OK))
            elif not (_is_forwarded(outcome) and later and later[0].is_write):
                outcomes.append(outcome)
        return outcomes

    def outline_single_page(self, size: int) -> ListOutline | None:
        """Return the outline of the list that `size` values came from, if it may be only a page.

        The list is in the last response, unless the code has accepted that, or read other pages.
        """
        if not self.exchanges:
            return None
        *earlier, last = self.exchanges[:]
        if last.response is None or last.is_accepted:
            return None
        if any(exchange.request.url.path == last.request.url.path for exchange in earlier):
            return None
        response = last.parse_response()
        if "next" in last.response.links:
            return ListOutline(size, {"headers.link": "rel=next"})
        members = list_members(response.body).items()
        paths = (path for path, value in members if isinstance(value, list) and len(value) == size)
        return next((outline_list(response, path) for path in paths), None)

    def find_login_paths(self) -> set[str]:
        """Return the paths of the writes whose responses set a cookie."""
        return {
            exchange.request.url.path.rstrip("/")
            for exchange in self.exchanges
            if exchange.is_write and exchange.response and "set-cookie" in exchange.response.headers
        }
