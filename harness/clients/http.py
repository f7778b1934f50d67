"""HTTP clients, which perform each operation as one or more templated requests.

No error status alone shows that a request had no effect, because applications and gateways
choose them freely. etcd, for example, answers 429 to a put that it has applied.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from itertools import count
from typing import Any, TypeVar
from urllib.parse import urlsplit

import httpx
from msgspec import UNSET

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.json_errors import describe_lone_surrogate
from weaklink.harness.base.json_path import PathNotFoundError, select_path
from weaklink.harness.base.options import OptionError, OptionPath
from weaklink.harness.clients.declarations import NO_DECLARATIONS, OutcomeDeclarations
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.paging import find_next_url
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    check_placeholders,
    format_text,
    pair_with_paths,
    render_text,
    render_url,
    render_value,
)
from weaklink.harness.clients.requests import BODY_KEYS, ClientRequest, HttpRequest
from weaklink.harness.clients.response import INCOMPLETE_STATUSES, DeclaredOutcome, check_paths
from weaklink.harness.clients.served import TOO_MANY_REDIRECTS
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.clients.template_client import Reply, TemplateClient
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_system import ExternalClient, format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import INJECTED_RESPONSE_HEADER

RequestT = TypeVar("RequestT", bound=HttpRequest)

REDIRECT_STATUSES = (301, 302, 307, 308)
NO_CONTENT = 204
MAX_REDIRECTS = 3


def render_request(request: HttpRequest, placeholders: Mapping[str, Any]) -> dict[str, Any]:
    """Fill in a request's placeholders, and return arguments for `NodeHttpConnection.request`."""
    body: dict[str, Any] = {}
    if request.json is not UNSET:
        body["json"] = render_value(request.json, placeholders)
    elif isinstance(request.form, Mapping):
        body["data"] = {
            name: [format_text(item) for item in (value if isinstance(value, list) else [value])]
            for name, value in render_value(dict(request.form), placeholders).items()
        }
    elif isinstance(request.text, str):
        body["content"] = render_text(request.text, placeholders).encode()

    headers = {name: render_text(text, placeholders) for name, text in request.headers.items()}
    url = render_url(getattr(request, request.method), placeholders)
    return {"method": request.method.upper(), "url": url, "headers": headers, **body}


def check_http_requests(
    path: OptionPath, requests: RequestT | list[RequestT], known_names: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each undefined placeholder or invalid path in HTTP request templates.

    A placeholder is defined if it is in `known_names`, or an earlier request captures it from its
    response.
    """
    for request_path, request in pair_with_paths(path, requests):
        for key in (request.method, *BODY_KEYS, "headers", "expect"):
            yield from check_placeholders((*request_path, key), getattr(request, key), known_names)
        yield from check_paths(request_path, request, known_names)
        known_names = [*known_names, *request.capture]


class HttpClientFactory:
    """Creates HTTP clients from request templates.

    Attributes:
        requests: The requests of each operation, in order.
        headers: Headers for all requests.
        follow_redirects: Whether clients follow the Location header. A string is also the path to
            the leader's name or address in a JSON error response.
        resolve_node: Looks up a node by name or address.
        declarations: What the responses to all requests mean.
        ok_on: Further statuses that confirm any request other than a GET.
    """

    def __init__(
        self,
        requests: Mapping[str, ClientRequest | list[ClientRequest]],
        headers: Mapping[str, str] | None = None,
        follow_redirects: bool | str = False,
        resolve_node: Callable[[str], NodeAddress | None] = lambda name: None,
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
        ok_on: Collection[int] = (),
    ) -> None:
        self.declarations = declarations
        self.ok_on = ok_on
        self.supports = frozenset(requests)
        self.read_operations = self.supports & READ_OPERATIONS
        self.requests = {
            f: spec if isinstance(spec, list) else [spec] for f, spec in requests.items()
        }
        self.headers = headers or {}
        self.follow_redirects = follow_redirects
        self.resolve_node = resolve_node
        self.request_ids = count(1)

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that has a separate connection to `node`."""
        return HttpTemplateClient(self, node)


class HttpReply(Reply, frozen=True):
    """A reply over HTTP, with the response as it was received."""

    raw: httpx.Response


class HttpTemplateClient(TemplateClient[ClientRequest, HttpReply]):
    """A client that sends templated HTTP requests to one node."""

    def __init__(self, factory: HttpClientFactory, node: NodeAddress) -> None:
        super().__init__(factory.requests, factory.declarations, factory.request_ids)
        self._factory = factory
        self._node = node
        self._http = NodeHttpConnection(node, headers=factory.headers)
        self._session = HttpSession()

    async def _read_result(
        self, op: Op, request: ClientRequest, placeholders: Mapping[str, Any], reply: HttpReply
    ) -> Any:
        """Return the operation's value, with all its pages."""
        if op.f in ("dequeue", "receive") and reply.raw.status_code == NO_CONTENT:
            return None
        takes_message = op.f in ("dequeue", "receive", "drain")
        if takes_message and reply.raw.is_redirect and not request.value_path:
            raise IndeterminateError("unconfirmed", "the response is a redirect, not a value")
        value = await super()._read_result(op, request, placeholders, reply)
        if op.f == "elements" and isinstance(value, list):
            return await self._add_later_pages(value, request, placeholders, reply)
        return value

    def _select(
        self, request: ClientRequest, path: str, placeholders: Mapping[str, Any], reply: HttpReply
    ) -> Any:
        return _extract_value(request, path, placeholders, reply)

    async def _add_later_pages(
        self,
        elements: list[Any],
        request: ClientRequest,
        placeholders: Mapping[str, Any],
        page: HttpReply,
    ) -> list[Any]:
        """Return the `elements` of the first page, and the new ones of each page after it.

        Raises:
            IndeterminateError: If a page is missing, or the pages do not end.
        """
        visited = {page.raw.url.raw_path}
        seen: set[str] = set()
        added = elements
        while url := find_next_url(request.next_page, page.raw, page.parsed):
            path = url.raw_path.decode()  # The advertised host may be unreachable.
            if url.raw_path in visited:
                raise IndeterminateError("malformed-response", "the pages do not end")
            visited.add(url.raw_path)
            page = await self._send(request, placeholders, url=f"{page.node.http_url}{path}")
            more = _extract_value(request, request.value_path, placeholders, page)
            if page.not_found or not isinstance(more, list | None):
                raise IndeterminateError("malformed-response", f"page {len(visited)} has no list")
            seen.update(map(format_text, added))
            added = [element for element in more or () if format_text(element) not in seen]
            elements += added
        return elements

    async def _send(
        self,
        template: HttpRequest,
        placeholders: Mapping[str, Any],
        decides: Op | None = None,
        url: str = "",
    ) -> HttpReply:
        """Send one request, following redirects if they are enabled.

        `decides` is the operation, if this is its last request. `url` replaces the template's.

        Raises:
            DefiniteFailureError: If the request was rejected or not sent.
            IndeterminateError: If the status leaves the outcome unknown, or a redirect leads to no
                answer.
            OSError: If the connection was lost.
        """
        node = self._node
        request = render_request(template, placeholders)
        path = request["url"]
        if template.node:
            node = self._factory.resolve_node(template.node) or node
            request["url"] = f"{node.http_url}{path}"
        if url:
            request["url"] = url
            path = httpx.URL(url).raw_path.decode()

        leader = ""
        for _ in range(MAX_REDIRECTS + 1):
            try:
                response, parsed = await self._session.send(self._http, template, request)
            except (httpx.ConnectError, httpx.ConnectTimeout) as error:
                raise _make_undelivered_error(format_client_error(error), leader) from error
            except httpx.HTTPError as error:
                raise ConnectionError(format_client_error(error)) from error

            status = response.status_code
            if INJECTED_RESPONSE_HEADER in response.headers:  # `ok_on` and the like do not apply.
                raise _make_undelivered_error(f"a fault responded with status {status}", leader)
            is_success = self._is_success(template, response)
            is_redirected = not is_success and bool(self._redirect_target(response))
            outcome = self._classify(
                template, parsed, decides, is_success=is_success, is_redirected=is_redirected
            )
            if outcome:
                return HttpReply(node, parsed, outcome is DeclaredOutcome.NOT_FOUND, response)

            leader = self._redirect_target(response)
            if not leader:
                raise _make_status_error(response)
            leader_node = self._factory.resolve_node(leader)
            if leader_node is None:
                raise IndeterminateError("not-leader", f"redirected to unknown node {leader}")
            node = leader_node
            target = urlsplit(leader)
            if target.scheme and target.path.strip("/"):
                path = target._replace(scheme="", netloc="").geturl()
            request["url"] = f"{node.http_url}{path}"

        raise IndeterminateError(f"status-{status}", TOO_MANY_REDIRECTS)

    def _is_success(self, template: HttpRequest, response: httpx.Response) -> bool:
        status = response.status_code
        if status in self._factory.ok_on and not template.get:
            return True
        return response.is_success and status not in INCOMPLETE_STATUSES

    def _redirect_target(self, response: httpx.Response) -> str:
        """Return the URL or node that a response redirects to, or "" if there is none to follow."""
        follow = self._factory.follow_redirects
        if follow and response.status_code in REDIRECT_STATUSES and "location" in response.headers:
            return str(response.url.join(response.headers["location"]))
        if isinstance(follow, str):
            with suppress(PathNotFoundError):
                return str(select_path(decode_stored_value(response.content.strip()), follow) or "")
        return ""

    async def close(self) -> None:
        self._http.close()


def _make_undelivered_error(detail: str, redirect_target: str) -> Exception:
    """Classify a request that did not reach its node.

    After a redirect, another node has received it. That node may have forwarded it first, as a
    Vault standby does.
    """
    if redirect_target:
        return IndeterminateError("connection-lost", f"redirected to {redirect_target}: {detail}")
    return DefiniteFailureError("unavailable", detail)


def _make_status_error(response: httpx.Response) -> IndeterminateError:
    """Describe an unsuccessful response that matches none of the plan's conditions."""
    status = response.status_code
    error_code = f"status-{status}"
    if response.is_redirect:
        return IndeterminateError(
            error_code,
            f"redirected to {response.headers.get('location', 'no location')}; request that "
            "path, or classify the redirect with `ok_on`, `fail_on`, `ok_if` or `fail_if`",
        )
    if meaning := INCOMPLETE_STATUSES.get(status):
        return IndeterminateError(error_code, f"{meaning}; if it is final, add `ok_on: {status}`")
    return IndeterminateError(error_code, truncate_middle(response.text, 200))


def _extract_value(
    request: HttpRequest, path: str, placeholders: Mapping[str, Any], response: HttpReply
) -> Any:
    """Return the value at `path` in a response's JSON body, or at `headers.NAME`.

    Returns None if the response means "not found".

    Raises:
        InfrastructureError: If any other response lacks `path`.
    """
    path = render_text(path, placeholders)
    if (header := response.parsed.select_header(path)) is not None:
        return header
    if response.not_found:
        return None

    raw = response.raw
    try:
        return select_path(decode_stored_value(raw.content.strip()), path)
    except PathNotFoundError:
        # Test the header, because a truncated response can also have an empty body.
        is_empty = request.get and (
            raw.status_code == NO_CONTENT or raw.headers.get("content-length") == "0"
        )
        if raw.status_code in request.not_found_on:
            return None
        if is_empty and path == render_text(request.value_path, placeholders):
            return None

        body = truncate_middle(raw.text, 200)
        description = f"{raw.request.method} {raw.request.url.path}: {body!r}"
        message = f"{path!r} is missing from the response to {description}"
        if surrogate := describe_lone_surrogate(raw.content):
            message = f"cannot decode the response to {description}: {surrogate}"
        raise InfrastructureError(message, code=ErrorCode.INVALID_RESPONSE) from None
