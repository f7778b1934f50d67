"""Send the HTTP query of a property, and read all pages of its result."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import httpx
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.client.envelope import find_error_envelope, find_list_pages
from weaklink.harness.client.http import render_request
from weaklink.harness.client.http_session import HttpSession
from weaklink.harness.client.http_transport import NodeHttpConnection
from weaklink.harness.client.request_rendering import format_text
from weaklink.harness.client.requests import NextPage, ServiceRequest
from weaklink.harness.client.response import (
    DeclaredOutcome,
    ServiceResponse,
    classify_response,
)
from weaklink.harness.contracts.external_system import NodeAddress

REQUEST_TIMEOUT_S = 5.0
NOT_FOUND_STATUSES = (404, 410)
# Where common frameworks put the URL of the next page.
_NEXT_URL_PATHS = ("next", "links.next", "_links.next.href", "next_page_url", "next_page")


async def fetch_pages(
    query: ServiceRequest,
    node: NodeAddress,
    placeholders: Mapping[str, Any],
    path: str,
    session: HttpSession,
) -> ServiceResponse | None:
    """Send a query, and return its pages merged into one response, or None for "not found".

    `path` is the query's `value_path`, with its placeholders filled in.

    Raises:
        Exception: If a page cannot be read or reports an error, or if the list is incomplete.
    """
    request = render_request(query, placeholders)
    merged: ServiceResponse | None = None
    visited: set[str] = set()
    options = query.next_page
    counter = _PageCounter(options, path) if options and not options.path else None
    async with NodeHttpConnection(node, timeout_s=REQUEST_TIMEOUT_S) as http:
        while request["url"] not in visited:
            visited.add(request["url"])
            raw, page = await session.send(http, query, request)
            if target := _find_slash_redirect(raw):
                raw, page = await session.send(http, query, {**request, "url": target})
            outcome = classify_response(query, page, is_success=raw.is_success)
            is_absent = outcome is None and page.status in NOT_FOUND_STATUSES
            if merged is None and (is_absent or outcome is DeclaredOutcome.NOT_FOUND):
                return None
            if merged and is_absent and counter:
                return counter.finish(merged)
            if outcome is not DeclaredOutcome.OK:
                raise _status_error(raw, page)
            if error := find_error_envelope(query, page, path):
                raise _query_error(
                    f"{error}; if that means an absent value, set `not_found_if`, and if it is a "
                    "result, set `ok_if`"
                )
            if counter:
                if merged and counter.is_past_end(page):
                    return counter.finish(merged)
                next_url = counter.advance(raw.url, page)
            else:
                next_url = _find_next_url(query, raw, page)
            if next_url is None and merged is None:
                _check_complete(page, path)
            merged = _append_page(merged, page)
            if next_url is None:
                return merged
            request["url"] = next_url.raw_path.decode()  # The advertised host may be unreachable.
    raise _query_error(f"the pages do not end: {request['url']} was already read")


class _PageCounter:
    """Requests the pages of a list by number or by offset, and detects the last one."""

    def __init__(self, options: NextPage, path: str) -> None:
        self.parameter = options.page_parameter or options.offset_parameter
        self._counts_pages, self._path = bool(options.page_parameter), path
        self._pages: list[list[Any]] = []

    def _list_elements(self, page: ServiceResponse) -> list[Any]:
        return next((found.elements for found in find_list_pages(page, self._path)), [])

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
        elements, previous = self._list_elements(page), self._pages[-1]
        return not elements or elements[: len(previous)] == previous

    def finish(self, merged: ServiceResponse) -> ServiceResponse:
        """Return `merged`, unless it is a single page that says that there are more."""
        if len(self._pages) == 1:
            _check_complete(merged, self._path)
        return merged


def _check_complete(response: ServiceResponse, path: str) -> None:
    """Raise InfrastructureError if a list that `path` reads has further pages."""
    for page in find_list_pages(response, path):
        if sign := page.find_continuation():
            raise _query_error(
                f"the response is only one page ({sign}); set `next_page` to "
                "`{page_parameter: NAME}`, `{offset_parameter: NAME}` or "
                "`{path: CURSOR, parameter: NAME}`, or request a larger page"
            )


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


def _find_next_url(
    query: ServiceRequest, raw: httpx.Response, page: ServiceResponse
) -> httpx.URL | None:
    """Return the URL of the page after `page`, or None if it is the last."""
    if query.next_page:
        try:
            value = page.select(query.next_page.path)
        except PathNotFoundError:
            return None
        if not value:
            return None
        if query.next_page.parameter:
            return raw.url.copy_set_param(query.next_page.parameter, format_text(value))
        return raw.url.join(format_text(value))
    if link := raw.links.get("next"):
        return raw.url.join(link["url"])
    for path in _NEXT_URL_PATHS if isinstance(page.body, dict) else ():
        value = page.body
        for key in path.split("."):
            value = value.get(key) if isinstance(value, dict) else None
        if isinstance(value, str) and "?" in value:
            with suppress(httpx.InvalidURL):
                if (url := raw.url.join(value)).path.rstrip("/") == raw.url.path.rstrip("/"):
                    return url
    return None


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


def _status_error(raw: httpx.Response, page: ServiceResponse) -> InfrastructureError:
    """Build the error for an HTTP query that returned an unsuccessful status or a redirect."""
    message = f"{raw.request.method} {raw.url.path} returned {page.status}"
    if raw.has_redirect_location:
        return _query_error(
            f"{message}, a redirect to {raw.headers['location']}; query the final path, or log "
            "in with `workload.login`"
        )
    return _query_error(f"{message}: {page.excerpt()}")


def _query_error(message: str) -> InfrastructureError:
    return InfrastructureError(message, code=ErrorCode.INVALID_RESPONSE)
