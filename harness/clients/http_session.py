"""The state that one client keeps between its HTTP requests."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextvars import ContextVar
from http.cookiejar import CookieJar, DefaultCookiePolicy
from typing import Any
from urllib.parse import unquote, urljoin, urlsplit

import httpx

from weaklink.harness.base.captured_secrets import register_http_secrets
from weaklink.harness.base.json_path import parse_body
from weaklink.harness.base.request_trace import trace_http_request, trace_http_response
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.requests import HttpRequest
from weaklink.harness.clients.response import ServiceResponse

UNAUTHORIZED = 401
FORBIDDEN = 403
# Is called with each request as the plan has it, just before the current task sends it.
TEMPLATE_OBSERVER = ContextVar[Callable[[HttpRequest], None]]("template_observer")


class AnyOriginPolicy(DefaultCookiePolicy):
    """Ignores `Domain` and `Secure`, which describe a deployment and not the nodes of a run."""

    def _accept(self, *_: Any, **__: Any) -> bool:
        return True

    set_ok_domain = return_ok_domain = domain_return_ok = return_ok_secure = _accept


def _on_localhost(request: httpx.Request) -> httpx.Request:
    """Return a stand-in for the jar, so that all nodes share cookies whatever their addresses."""
    return httpx.Request("GET", request.url.copy_with(host="localhost"))


def find_redirect_path(response: httpx.Response) -> str:
    """Return the path to which a response redirects, or "" if it is not a redirect."""
    if not response.has_redirect_location:
        return ""
    return urlsplit(urljoin(response.url.path, response.headers["location"])).path or "/"


class HttpSession:
    """A cookie jar, and the values that a login captured.

    Attributes:
        placeholders: The values that the login generated or captured, by placeholder name.
        is_rejected: Whether a response has shown that the server no longer accepts the session.
        has_login: Whether a login opened the session.
        is_used: Whether an operation has used the session since its login.
        login_paths: The paths to which the login was posted.
    """

    def __init__(self) -> None:
        self.placeholders: Mapping[str, Any] = {}
        self.is_rejected = self.has_login = self.is_used = False
        self.login_paths = set[str]()
        self._login_pages = set[str]()
        self._jar = CookieJar(AnyOriginPolicy())
        self._cookie_values: Mapping[str, str] = {}

    def complete_login(
        self, placeholders: Mapping[str, Any], requests: Collection[HttpRequest]
    ) -> None:
        """Record the values and the paths of a login that consisted of `requests`."""
        self.placeholders = placeholders
        self.has_login = True
        self.is_rejected = self.is_used = False
        self.login_paths = {
            urlsplit(request.post).path.rstrip("/") for request in requests if request.post
        }
        self._login_pages = {
            urlsplit(request.get).path.rstrip("/") for request in requests if request.get
        }

    async def send(
        self, http: NodeHttpConnection, template: HttpRequest, arguments: Mapping[str, Any]
    ) -> tuple[httpx.Response, ServiceResponse]:
        """Send a request with the session's cookies, and return the raw and the parsed response.

        Args:
            http: The connection.
            template: The request as the plan has it.
            arguments: The result of `render_request` for that template.

        Raises:
            httpx.TransportError: If the request fails.
        """
        request = http.build_request(**arguments)
        if self._cookie_values:
            self._add_cookies(request)
        trace_http_request(request)
        if observer := TEMPLATE_OBSERVER.get(None):
            observer(template)

        response = await http.send(request)
        register_http_secrets(response)
        trace_http_response(response)

        if "set-cookie" in response.headers:
            cookies = [
                (name, value)
                for name, value in response.headers.raw
                if name.lower() == b"set-cookie"
            ]
            received = httpx.Response(200, headers=cookies, request=_on_localhost(request))
            httpx.Cookies(self._jar).extract_cookies(received)
            self._cookie_values = {
                cookie.name: unquote((cookie.value or "").strip('"')) for cookie in self._jar
            }

        body, is_text = parse_body(response.text, response.headers.get("content-type", ""))
        status = response.status_code
        headers = response.headers
        parsed = ServiceResponse(body, is_text, status, headers, cookies=self._cookie_values)
        if self._shows_rejection(template, parsed, find_redirect_path(response)):
            self.is_rejected = True
        return response, parsed

    def _add_cookies(self, request: httpx.Request) -> None:
        """Add the jar's cookies, except those that the request's own Cookie header overrides."""
        explicit = request.headers.get("cookie")
        if explicit == "":
            return
        local = _on_localhost(request)
        httpx.Cookies(self._jar).set_cookie_header(local)

        pairs = [pair.strip() for pair in explicit.split(";")] if explicit else []
        names = {pair.partition("=")[0] for pair in pairs}
        stored = filter(None, local.headers.get("cookie", "").split("; "))
        if others := [pair for pair in stored if pair.partition("=")[0] not in names]:
            request.headers["Cookie"] = "; ".join([explicit, *others] if explicit else others)

    def _shows_rejection(
        self, template: HttpRequest, response: ServiceResponse, redirect: str
    ) -> bool:
        """Return whether a response means that the server does not accept the session's login."""
        is_refused = response.status in template.fail_on or response.matches_any(template.fail_if)
        if response.status == FORBIDDEN:
            return not (is_refused or template.handles_status(FORBIDDEN))
        if not redirect:
            return response.status == UNAUTHORIZED
        # The login may only fetch a CSRF token from a page to which successful writes redirect.
        pages = self._login_pages if is_refused or template.get else ()
        return redirect.rstrip("/") in {*self.login_paths, *pages}
