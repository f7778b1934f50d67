"""Send the HTTP query of a property, and read all pages of its result."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import httpx
from msgspec.structs import replace

from weaklink.apps.services.properties.query_types import QueryFailure
from weaklink.apps.services.workload.response_lists import find_list
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.clients.envelope import find_error_condition
from weaklink.harness.clients.http import render_request
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.paging import find_next_url
from weaklink.harness.clients.request_outcome import is_served_status
from weaklink.harness.clients.requests import NextPage, ServiceRequest
from weaklink.harness.clients.response import DeclaredOutcome, ServiceResponse, classify_response
from weaklink.harness.interfaces.node_address import NodeAddress

REQUEST_TIMEOUT_S = 5.0
NOT_FOUND_STATUSES = (404, 410)


class QueryError(InfrastructureError):
    """A query has no result.

    Attributes:
        failure: The kind of failure.
        status: The HTTP status that caused it, or 0.
    """

    def __init__(self, message: str, failure: QueryFailure, status: int = 0) -> None:
        super().__init__(message, code=ErrorCode.INVALID_RESPONSE)
        self.failure = failure
        self.status = status

    @classmethod
    def from_status(cls, message: str, status: int) -> QueryError:
        """Return the error for an unsuccessful HTTP status that the plan does not declare."""
        failure = QueryFailure.SERVED if is_served_status(status) else QueryFailure.UNSERVED
        return cls(message, failure, status)


class FetchedPages(NamedTuple):
    """The pages of a query's result.

    Attributes:
        response: The pages, merged into one response.
        is_complete: Whether the plan or the responses show that there are no further pages.
        suspected_error: If the last page looks like an error, a condition that matches it.
    """

    response: ServiceResponse
    is_complete: bool = True
    suspected_error: str = ""


async def fetch_pages(
    query: ServiceRequest,
    node: NodeAddress,
    placeholders: Mapping[str, Any],
    path: str,
    session: HttpSession,
) -> FetchedPages | None:
    """Send a query, and return its pages, or None for "not found".

    `path` is the query's `value_path`, with its placeholders filled in.

    Raises:
        Exception: If a page cannot be read.
    """
    request = render_request(query, placeholders)
    merged: ServiceResponse | None = None
    visited: set[str] = set()
    options = query.next_page if isinstance(query.next_page, NextPage) else None
    counter = _PageCounter(options, path) if options and not options.path else None

    async with NodeHttpConnection(node, timeout_s=REQUEST_TIMEOUT_S) as http:
        while request["url"] not in visited:
            visited.add(request["url"])
            raw, page = await session.send(http, query, request)
            if target := _find_slash_redirect(raw):
                raw, page = await session.send(http, query, {**request, "url": target})

            # RFC 9110, section 15.3.3: such a response describes the request, and not its result.
            has_result = raw.is_success and raw.status_code != httpx.codes.ACCEPTED
            outcome = classify_response(query, page, is_success=has_result)
            is_absent = outcome is None and page.status in NOT_FOUND_STATUSES
            if merged is None and (is_absent or outcome is DeclaredOutcome.NOT_FOUND):
                return None
            if merged and is_absent and counter:
                return FetchedPages(merged)
            if outcome is not DeclaredOutcome.OK:
                raise _status_error(raw, page)
            if condition := find_error_condition(query, page, path, is_read=True):
                return FetchedPages(page, suspected_error=condition)

            if counter and merged and counter.is_past_end(page):
                # A server that ignores the parameter repeats the first page.
                is_complete = len(visited) > 2 or not find_list(page, path)
                return FetchedPages(merged, is_complete)

            if counter:
                next_url = counter.advance(raw.url, page)
            else:
                next_url = find_next_url(options, raw, page)
            merged = _append_page(merged, page)
            if next_url is None:
                is_complete = len(visited) > 1 or _is_only_page(query, page)
                return FetchedPages(merged, is_complete)
            request["url"] = next_url.raw_path.decode()  # The advertised host may be unreachable.
    message = f"the pages do not end: {request['url']} was already read"
    raise QueryError(message, QueryFailure.SERVED)


def _is_only_page(query: ServiceRequest, page: ServiceResponse) -> bool:
    """Return whether `next_page` confirms that there is one page. Its path may be misspelled."""
    if not isinstance(query.next_page, NextPage):
        return query.next_page is not None
    try:
        page.select(query.next_page.path)
    except PathNotFoundError:
        return False
    return True


class _PageCounter:
    """Requests the pages of a list by number or by offset, and detects the last one."""

    def __init__(self, options: NextPage, path: str) -> None:
        self.parameter = options.page_parameter or options.offset_parameter
        self._counts_pages = bool(options.page_parameter)
        self._path = path
        self._pages: list[list[Any]] = []

    def _list_elements(self, page: ServiceResponse) -> list[Any]:
        return find_list(page, self._path) or []

    def advance(self, url: httpx.URL, page: ServiceResponse) -> httpx.URL | None:
        """Record the page at `url`, and return the next one's URL, or None if it is the last."""
        elements = self._list_elements(page)
        self._pages.append(elements)
        if not elements or len(elements) < len(self._pages[0]):
            return None
        step = 1 if self._counts_pages else len(elements)
        return url.copy_set_param(self.parameter, int(url.params.get(self.parameter, 0)) + step)

    def is_past_end(self, page: ServiceResponse) -> bool:
        """Return whether a page is empty or repeats the previous one, as some servers do."""
        elements = self._list_elements(page)
        previous = self._pages[-1]
        return not elements or elements[: len(previous)] == previous


def _append_page(merged: ServiceResponse | None, page: ServiceResponse) -> ServiceResponse:
    """Add a page to the pages that were read before it."""
    if merged is None:
        return page
    if page.is_text and page.body:
        return replace(merged, body=f"{merged.body}\n{page.body}")
    return replace(merged, body=_merge(merged.body, page.body))


def _find_slash_redirect(response: httpx.Response) -> str:
    """Return the target of a redirect that only adds or removes a trailing slash, or else "".

    No other redirect is followed, because a login page would be taken for the query's result.
    """
    if not response.has_redirect_location:
        return ""
    target = response.url.join(response.headers["location"])
    if target.path.rstrip("/") != response.url.path.rstrip("/") or target.path == response.url.path:
        return ""
    return target.copy_with(query=target.query or response.url.query or None).raw_path.decode()


def _merge(first: Any, second: Any) -> Any:
    """Concatenate the lists in two pages. Other values are those of the first page.

    >>> _merge({"items": [1], "total": 2}, {"items": [2], "total": 2})
    {'items': [1, 2], 'total': 2}
    """
    if isinstance(first, list) and isinstance(second, list):
        return first + second
    if isinstance(first, dict) and isinstance(second, dict):
        return {key: _merge(first.get(key), second.get(key)) for key in first | second}
    return second if first is None else first


def _status_error(raw: httpx.Response, page: ServiceResponse) -> QueryError:
    """Build the error for an HTTP query that returned an unsuccessful status or a redirect."""
    message = f"{raw.request.method} {raw.url.path} returned {page.status}"
    if raw.has_redirect_location:
        message += (
            f", a redirect to {raw.headers['location']}; query the final path, or log in with "
            "`workload.login`"
        )
        return QueryError(message, QueryFailure.SERVED)
    if raw.status_code == httpx.codes.ACCEPTED:
        message += ", which has no result yet; if it has one, add `ok_on: 202` to the query"
        return QueryError(message, QueryFailure.UNSERVED, page.status)
    return QueryError.from_status(f"{message}: {page.excerpt()}", page.status)
