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
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.requests import ServiceRequest
from weaklink.systems.external.clients.http import parse_response, render_request
from weaklink.systems.external.clients.http_transport import NodeHttpConnection
from weaklink.systems.external.clients.request_rendering import format_text
from weaklink.systems.external.clients.response import (
    DeclaredOutcome,
    ServiceResponse,
    classify_response,
)

REQUEST_TIMEOUT_S = 5.0
NOT_FOUND_STATUSES = (404, 410)
# Where common frameworks put the URL of the next page.
_NEXT_URL_PATHS = ("next", "links.next", "_links.next.href", "next_page_url", "next_page")
# Keys that show that there is another page, but not how to request it.
_MORE_PAGES_KEYS = (
    "has_more", "hasMore", "has_next", "hasNext", "next_cursor", "nextCursor", "next_page",
    "nextPage", "next_page_token", "nextPageToken", "next_offset",
)  # fmt: skip


async def fetch_pages(
    query: ServiceRequest, node: NodeAddress, placeholders: Mapping[str, Any]
) -> ServiceResponse | None:
    """Send a query, and return its pages merged into one response, or None for "not found".

    Raises:
        Exception: If a page cannot be read.
    """
    request = render_request(query, placeholders)
    merged: ServiceResponse | None = None
    visited: set[str] = set()
    async with NodeHttpConnection(node, timeout_s=REQUEST_TIMEOUT_S) as http:
        while request["url"] not in visited:
            visited.add(request["url"])
            raw = await http.request(**request)
            if target := _find_slash_redirect(raw):
                raw = await http.request(**{**request, "url": target})
            page = parse_response(raw)
            outcome = classify_response(query, page, is_success=raw.is_success)
            is_absent = outcome is None and page.status in NOT_FOUND_STATUSES
            if merged is None and (is_absent or outcome is DeclaredOutcome.NOT_FOUND):
                return None
            if outcome is not DeclaredOutcome.OK:
                raise _status_error(raw, page)
            if merged is None:
                merged = page
            elif page.is_text and page.body:
                merged = replace(merged, body=f"{merged.body}\n{page.body}")
            else:
                merged = replace(merged, body=_merge(merged.body, page.body))
            next_url = _find_next_url(query, raw, page)
            if next_url is None:
                return merged if len(visited) == 1 else _drop_page_markers(merged)
            request["url"] = next_url.raw_path.decode()  # The advertised host may be unreachable.
    raise _query_error(f"the pages do not end: {request['url']} was already read")


def check_complete(query: ServiceRequest, response: ServiceResponse) -> None:
    """Raise InfrastructureError if a response says that it has further pages that were not read."""
    body = response.body
    if query.next_page or not isinstance(body, dict):
        return
    for part in (body, body.get("meta"), body.get("pagination")):
        for key in _MORE_PAGES_KEYS if isinstance(part, dict) else ():
            if part and part.get(key):
                raise _query_error(
                    f"the response is only the first page ({key} is {format_text(part[key])}); set "
                    "`next_page: {path: ..., parameter: ...}`, or request a larger page"
                )


def _drop_page_markers(response: ServiceResponse) -> ServiceResponse:
    """Remove the first page's references to further pages from a merged response."""

    def drop(data: Any) -> Any:
        if not isinstance(data, dict):
            return data
        return {key: drop(value) for key, value in data.items() if key not in _MORE_PAGES_KEYS}

    return replace(response, body=drop(response.body))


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
            f"{message}, a redirect to {raw.headers['location']}; query the final path, or send "
            "credentials in `headers`"
        )
    return _query_error(f"{message}: {page.excerpt()}")


def _query_error(message: str) -> InfrastructureError:
    return InfrastructureError(message, code=ErrorCode.INVALID_RESPONSE)
