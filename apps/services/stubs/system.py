"""A stub service, which stands in for an HTTP API or a mail server.

See apps/docs/reference/stubs.md.

This module decides how the stub responds, without I/O. The driver serves the requests
(apps/services/stubs/server.py).
"""

from __future__ import annotations

import json
import math
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, quote, unquote

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.apps.services.properties.query_types import QueryResult
from weaklink.apps.services.stubs.calls import (
    PortTls,
    StubCall,
    StubMail,
    StubRequest,
    StubResponse,
    encode_stub_call,
)
from weaklink.apps.services.stubs.options import (
    PATH_PARAMETER,
    SMTP_STUB_PORTS,
    StubRoute,
    StubService,
)
from weaklink.apps.services.stubs.query import StubQuery
from weaklink.apps.services.stubs.secret_headers import is_secret_stub_header
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.json_path import PathNotFoundError, select_path
from weaklink.harness.base.literal_braces import protect_doubled_braces, restore_braces
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath, raise_errors
from weaklink.harness.clients.request_rendering import format_text, render_text
from weaklink.harness.clients.requests import RequestKind
from weaklink.harness.clients.services import AuxiliarySystem, MultiServiceSystem
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.interfaces.external_settings import ExternalCapabilities, SimulationSupport
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.system import node_names

# Far from the `{unique}` values of operations, so that one kind of ID cannot pass for the other.
FIRST_UNIQUE = 1_000_001
MAX_DECOMPRESSED_BYTES = 16 << 20
REDACTED = "[redacted]"
REQUEST_PARTS = ("json", "form", "query", "headers")
_PLACEHOLDER = re.compile(r"\{([^\W\d]\w*(?:\.[\w-]+)*)\}")
_HEADER_CHARACTERS = "".join(map(chr, range(0x20, 0x7F)))
_JSON_TYPE = "application/json"
_TEXT_TYPE = "text/plain; charset=utf-8"


class _Reply(NamedTuple):
    """A response, and its body as the history records it."""

    response: StubResponse
    content: Any


class _StubState(NamedTuple):
    calls: list[StubCall]
    next_unique: int
    replies: dict[tuple[str, str], _Reply]


class StubSystem(AuxiliarySystem):
    """The adapter of a stub service. It has one node, which is not a process.

    Attributes:
        routes: The response of each route, by names such as "POST /charges".
        calls: All calls so far, in order. Their `time` is not set.
    """

    supports: frozenset[str] = frozenset()
    capabilities = ExternalCapabilities(simulation=SimulationSupport.PYTHON)

    def __init__(self, name: str, service: StubService) -> None:
        """Validate the routes of the service `name`. Raise OptionErrors relative to them."""
        self.name = name
        self.nodes = node_names(1, name)
        self.is_smtp = service.stub == "smtp"
        self.request_kinds = [] if self.is_smtp else [RequestKind.HTTP]
        self.placeholder_names = service.placeholder_names
        self.tls = service.tls
        self.hosts = service.host_names
        self.port_tls: Mapping[str, PortTls] = {"client": self.tls}
        uses_https = bool(self.tls) and not self.is_smtp
        self.node_settings = replace(self.node_settings, uses_https=uses_https)
        routes = {} if isinstance(service.stub, str) else service.stub
        self.routes = {route: options or StubRoute() for route, options in routes.items()}
        raise_errors(_check_routes(self.routes))
        self.calls: list[StubCall] = []
        by_precedence = sorted(self.routes, key=_route_precedence)
        self._patterns = {route: _compile_route(route) for route in by_precedence}
        self._next_unique = FIRST_UNIQUE
        self._replies: dict[tuple[str, str], _Reply] = {}  # By route and idempotency key.

    def assign_ports(self, ports: Mapping[str, int]) -> None:
        """Listen on fixed ports. With host names, offer TLS as the real server would."""
        self.node_settings = replace(self.node_settings, ports=ports)
        if self.hosts:
            self.port_tls = {name: self._choose_tls(name, port) for name, port in ports.items()}

    def _choose_tls(self, name: str, port: int) -> PortTls:
        """Return how a port offers TLS: always (True), on request, or as the caller chooses."""
        if not self.is_smtp:
            return "optional"
        if name == "client" or port not in SMTP_STUB_PORTS.values():
            return self.tls or "starttls"
        uses_implicit_tls = port == SMTP_STUB_PORTS[True]
        return True if uses_implicit_tls else "starttls"

    def url(self, node: NodeAddress) -> str:
        """Return the base URL of the stub."""
        scheme = "smtp" if self.is_smtp else "http"
        if self.tls is True:
            scheme += "s"
        return f"{scheme}://{node.endpoint('client')}"

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return an empty command, because the driver itself serves the stub."""
        return LaunchSpec(())

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Raise AssertionError, because a stub supports no built-in workload."""
        raise AssertionError(f"the stub {self.name} has no client")

    async def flush(self, node: NodeAddress) -> None:
        """Do nothing, because a stub has no files."""

    def export_state(self) -> _StubState:
        """Return the calls, the counter of `{unique}`, and the replies to idempotency keys."""
        return _StubState(list(self.calls), self._next_unique, dict(self._replies))

    def import_state(self, state: _StubState) -> None:
        """Continue from the result of `export_state`."""
        self.calls[:] = state.calls
        self._next_unique = state.next_unique
        self._replies = dict(state.replies)

    def respond(self, request: StubRequest) -> tuple[StubCall, StubResponse]:
        """Handle a request, add it to `calls`, and return the call and its response."""
        call = self._match_route(_parse_request(self.name, request), request.target)
        route = self.routes.get(call.route or "")
        key_location = route.idempotency_key if route else None
        key = _find_idempotency_key(call, key_location) if key_location else None
        call = replace(call, headers=_redact_headers(call.headers, key_location))

        if call.route is None or route is None:
            message = f"the stub {self.name} has no route for {call.method} {call.path}"
            content = {"error": message, "routes": list(self.routes)}
            reply = _encode_reply(404, {}, content, is_json=True)
            is_first = False
        elif key is not None and (call.route, key) in self._replies:
            reply = self._replies[call.route, key]
            is_first = False
        else:
            reply = _render_reply(route, call, self._next_unique)
            is_first = True
            self._next_unique += 1
            if key is not None:
                self._replies[call.route, key] = reply

        status = reply.response.status
        call = replace(
            call,
            status=status,
            response=reply.content,
            idempotency_key=key,
            is_applied=is_first and status < 400,
        )
        self.calls.append(call)
        return call, reply.response

    def accept_mail(self, mail: StubMail) -> StubCall:
        """Add a mail to `calls`, and return the call."""
        from weaklink.apps.services.stubs.mail import parse_mail  # Slow to import.

        call = parse_mail(self.name, mail)
        self.calls.append(replace(call, headers=_redact_headers(call.headers, None)))
        return self.calls[-1]

    def run_stub_query(self, query: StubQuery, placeholders: Mapping[str, Any]) -> QueryResult:
        """Return the calls that a property selects, or the part of them at its `value_path`.

        Raises:
            PathNotFoundError: If `value_path` does not fit the calls.
        """
        calls = [
            encode_stub_call(call).value
            for call in self.calls
            if query.selector in (self.name, call.route) and (call.is_applied or query.received)
        ]
        try:
            return QueryResult(select_path(calls, render_text(query.value_path, placeholders)))
        except PathNotFoundError:
            if calls:
                raise
            return QueryResult([])

    def _match_route(self, call: StubCall, target: str) -> StubCall:
        """Return `call` with the route that its URL `target` matches, if there is one."""
        # A path parameter may contain an encoded slash, which must not separate segments.
        segments = (unquote(segment) for segment in _split_target(target)[0].split("/"))
        line = f"{call.method} {'/'.join(map(_escape_slashes, segments))}"
        for route, pattern in self._patterns.items():
            if match := pattern.fullmatch(line):
                params = {name: unquote(text) for name, text in match.groupdict().items()}
                return replace(call, route=route, params=params)
        return call


def find_stubs(system: MultiServiceSystem) -> dict[str, StubSystem]:
    """Return the stub services of a system, by name."""
    return {
        name: adapter
        for name, adapter in system.auxiliaries.items()
        if isinstance(adapter, StubSystem)
    }


def _escape_slashes(segment: str) -> str:
    return segment.replace("%", "%25").replace("/", "%2F")


def _route_precedence(route: str) -> list[bool]:
    """Return a sort key that puts `GET /orders/new` before `GET /orders/{id}`."""
    return ["{" in segment for segment in route.split("/")]


def _compile_route(route: str) -> re.Pattern[str]:
    """Return the pattern of a route. A path parameter matches any text within one segment.

    >>> _compile_route("GET /users/{id}.json").fullmatch("GET /users/7.json")["id"]
    '7'
    """
    parts = PATH_PARAMETER.split(route)  # Literal text and parameter names alternate.
    parts[::2] = (
        re.escape("/".join(_escape_slashes(unquote(segment)) for segment in literal.split("/")))
        for literal in parts[::2]
    )
    parts[1::2] = (f"(?P<{name}>[^/]+)" for name in parts[1::2])
    return re.compile("".join(parts))


def _check_routes(routes: Mapping[str, StubRoute]) -> Iterator[OptionError]:
    """Yield an error for each malformed or unreachable route, and each unknown placeholder."""
    by_shape: dict[str, str] = {}
    for name, route in routes.items():
        parameters = PATH_PARAMETER.findall(name)
        shape = PATH_PARAMETER.sub("\0", name)
        if re.search(r"[{}*]|/:\w", shape):
            yield OptionError((name,), "write a path parameter as {name}, as in /charges/{id}")
        if "unique" in parameters or len(set(parameters)) < len(parameters):
            message = "each path parameter needs a distinct name, other than `unique`"
            yield OptionError((name,), message, OptionCode.CONFLICT)
        if (first := by_shape.setdefault(shape, name)) != name:
            message = f"matches the same requests as {first!r}"
            yield OptionError((name,), message, OptionCode.CONFLICT)
        for key in ("json", "text", "headers"):
            yield from _check_placeholders((name, key), getattr(route, key), parameters)
        part, dot, _ = (route.idempotency_key or "").partition(".")
        if dot and part not in REQUEST_PARTS:
            message = f"unknown part of a request {part!r}: {suggest_spelling(part, REQUEST_PARTS)}"
            yield OptionError((name, "idempotency_key"), message, OptionCode.UNKNOWN_NAME)


def _check_placeholders(
    path: OptionPath, template: Any, parameters: Sequence[str]
) -> Iterator[OptionError]:
    """Yield an error for each placeholder in `template` that no request can fill."""
    if isinstance(template, Mapping):
        for key, value in template.items():
            yield from _check_placeholders((*path, key), value, parameters)
    elif isinstance(template, list):
        for index, value in enumerate(template):
            yield from _check_placeholders((*path, index), value, parameters)
    elif isinstance(template, str):
        for name in _PLACEHOLDER.findall(protect_doubled_braces(template)):
            if name not in ("unique", *parameters) and name.partition(".")[0] not in REQUEST_PARTS:
                known = ["unique", *parameters, *(f"{part}.NAME" for part in REQUEST_PARTS)]
                message = (
                    f"unknown placeholder {{{name}}}; a response can use "
                    f"{', '.join(f'{{{known_name}}}' for known_name in known)}"
                )
                yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _split_target(target: str) -> tuple[str, str]:
    """Return the path and the query of a request's target, which may be a whole URL."""
    path, _, query = target.partition("?")
    return re.sub(r"^https?://[^/]*", "", path), query


def _parse_request(service: str, request: StubRequest) -> StubCall:
    """Return the call for a request, without its route and response."""
    path, query = _split_target(request.target)
    headers: dict[str, str] = {}
    for name, value in request.headers:
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    content_type = headers.get("content-type", "")
    content = _decompress(request.body, headers.get("content-encoding", ""))
    text = content.decode(errors="replace")
    body = _parse_json(content)
    form = None
    if content_type.lower().startswith("multipart/form-data"):
        form = _group_fields(_parse_multipart(content_type, content))
    elif content_type.lower().startswith("application/x-www-form-urlencoded") and body is None:
        form = _group_fields(parse_qsl(text, keep_blank_values=True))
    return StubCall(
        service=service,
        method=request.method,
        path=unquote(path),
        query=_group_fields(parse_qsl(query, keep_blank_values=True)),
        headers=headers,
        json=body,
        form=form,
        text=text,
        caller=request.caller,
    )


def _decompress(body: bytes, encoding: str) -> bytes:
    """Decode a gzip or deflate body. Return it unchanged if it is invalid or too large."""
    if encoding.lower() not in ("gzip", "deflate"):
        return body
    decompressor = zlib.decompressobj(zlib.MAX_WBITS | 32)  # Accept both headers.
    try:
        content = decompressor.decompress(body, MAX_DECOMPRESSED_BYTES)
    except zlib.error:
        return body
    return content if decompressor.eof else body


def _parse_json(body: bytes) -> Any:
    """Return a body as JSON data, or None. urllib and curl label JSON as a form by default.

    A value that a history cannot hold must not hide the others: NaN becomes a string, and half of a
    surrogate pair becomes "?".
    """
    try:
        data = json.loads(
            body, parse_int=_parse_integer, parse_float=_parse_float, parse_constant=str
        )
        return msgspec.json.decode(json.dumps(data, ensure_ascii=False).encode(errors="replace"))
    except (*JSON_DECODE_ERRORS, ValueError):
        return None


def _parse_float(digits: str) -> float | str:
    number = float(digits)
    return number if math.isfinite(number) else digits


def _parse_integer(digits: str) -> int | str:
    """Return a JSON integer, as a string if it exceeds the 64 bits that a history can hold."""
    return int(digits) if -(2**63) <= int(digits) < 2**64 else digits


def _parse_multipart(content_type: str, body: bytes) -> Iterator[tuple[str, str]]:
    """Yield the name and text of each field of a multipart form."""
    from email import message_from_bytes  # Slow to import.

    message = message_from_bytes(f"Content-Type: {content_type}\r\n\r\n".encode() + body)
    for part in message.walk():
        name = part.get_param("name", header="content-disposition")
        data = part.get_payload(decode=True)
        if isinstance(name, str) and isinstance(data, bytes):
            yield name, data.decode(errors="replace")


def _group_fields(fields: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Map each field's name to its value, or to a list if the name occurs several times."""
    grouped: dict[str, list[str]] = {}
    for name, value in fields:
        grouped.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in grouped.items()}


def _redact_headers(headers: Mapping[str, str], key_location: str | None) -> dict[str, str]:
    """Replace the values of headers whose names suggest a credential."""
    key_header = (key_location or "").lower().removeprefix("headers.")
    redacted = dict(headers)
    for name in headers:
        is_idempotency_key = name == key_header or "idempoten" in name
        if is_secret_stub_header(name) and not is_idempotency_key:
            redacted[name] = REDACTED
    return redacted


def _select_field(call: StubCall, name: str) -> Any:
    """Return a part of a request, such as `json.order.id`, or None if the request lacks it."""
    part, _, path = name.partition(".")
    document = getattr(call, part)
    if part in ("form", "query") and path:  # metadata.order is sent as metadata[order].
        first, *rest = path.split(".")
        fields = document or {}
        return fields.get(path, fields.get(first + "".join(f"[{key}]" for key in rest)))
    try:
        return select_path(document, path.lower() if part == "headers" else path)
    except PathNotFoundError:
        return None


def _find_idempotency_key(call: StubCall, location: str) -> str | None:
    """Return the key that a request has at `location`, or None if it is missing or empty."""
    key = _select_field(call, location if "." in location else f"headers.{location}")
    return None if key in (None, "") else format_text(key)


def _render_reply(route: StubRoute, call: StubCall, unique: int) -> _Reply:
    """Fill in the placeholders of a route's response."""
    values = {**call.params, "unique": unique}

    def look_up(name: str) -> Any:
        return values[name] if name in values else _select_field(call, name)

    def substitute(match: re.Match[str]) -> str:
        value = look_up(match[1])
        return "" if value is None else format_text(value)

    def render_string(template: str) -> str:
        return restore_braces(_PLACEHOLDER.sub(substitute, protect_doubled_braces(template)))

    def render(template: Any) -> Any:
        if isinstance(template, Mapping):
            return {str(key): render(value) for key, value in template.items()}
        if isinstance(template, list):
            return [render(value) for value in template]
        if not isinstance(template, str):
            return template
        match = _PLACEHOLDER.fullmatch(template)
        return look_up(match[1]) if match else render_string(template)

    headers = {
        name: quote(render_string(value), safe=_HEADER_CHARACTERS).strip()
        for name, value in route.headers.items()
    }
    if route.json is not UNSET:
        return _encode_reply(route.status, headers, render(route.json), is_json=True)
    text = render_string(route.text) if isinstance(route.text, str) else None
    return _encode_reply(route.status, headers, text, is_json=False)


def _encode_reply(status: int, headers: dict[str, str], content: Any, *, is_json: bool) -> _Reply:
    """Encode a body of JSON data, text or None, and add its content type to the headers."""
    body = msgspec.json.encode(content) if is_json else (content or "").encode()
    if body and "content-type" not in map(str.lower, headers):
        headers = {**headers, "Content-Type": _JSON_TYPE if is_json else _TEXT_TYPE}
    return _Reply(StubResponse(status, tuple(headers.items()), body), content)
