"""What all versions of HTTP share (RFC 9110): the meaning of a request, and injected responses."""

from __future__ import annotations

import functools
import re
from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import parse_qsl

import msgspec

from weaklink.apps.intercept.protocols.decoder import ErrorScope, Request
from weaklink.apps.intercept.protocols.labels import MAX_LABEL_LENGTH, mask_identifiers
from weaklink.apps.intercept.request_faults import REPEATABLE_REQUEST_HEADER
from weaklink.apps.intercept.steps import StepKind
from weaklink.nemesis.actions import INJECTED_RESPONSE_HEADER

Headers = Mapping[bytes, bytes]  # The names are in lower case.

STATUS_ERRORS = {"503": ErrorScope.PERIOD, "429": ErrorScope.PERIOD}
IDEMPOTENCY_HEADERS = frozenset(
    (
        b"idempotency-key",
        b"x-idempotency-key",
        b"idempotence-key",
        REPEATABLE_REQUEST_HEADER.encode(),
    )
)
_READ_METHODS = frozenset(("GET", "HEAD", "OPTIONS"))
_IDEMPOTENT_METHODS = _READ_METHODS | {"PUT", "DELETE"}
_ORIGIN = re.compile(r"^\w+://[^/]*")
_GRAPHQL_TOKEN = re.compile(r'#.*|"""(?s:.*?)(?:"""|\Z)|"(?>(?:[^"\\]++|\\.)*)"?|(@?\w+|[{}():])')
_GRAPHQL_OPERATION = re.compile(  # The type, the name and the first field, without its alias.
    r"(?:^|(?<=\} ))(?:(query|mutation|subscription) (?:(\w+) )?)?\{ (?:\w+ : )?(\w+)"
)


class _GraphqlCall(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    query: str | None = None
    operation_name: str | None = None
    variables: object = None
    extensions: object = None


_GRAPHQL_BODY = msgspec.json.Decoder(_GraphqlCall | list[_GraphqlCall])


def describe_request(method: str, target: str, headers: Headers, json_body: bytes = b"") -> Request:
    """Label a request by its method and path, and by its AWS or GraphQL operation if it has one."""
    path, _, query = target.partition("?")
    if not path.startswith("/"):
        path = _ORIGIN.sub("", path) or "/"

    label = f"{method} {mask_identifiers(path)}"
    is_read = method in _READ_METHODS
    if aws_target := headers.get(b"x-amz-target"):
        label += " " + mask_identifiers(aws_target.decode("latin-1").rpartition(".")[2].strip())
    elif (query or json_body) and (operations := find_graphql_operations(query, json_body)):
        label += " " + ", ".join(dict.fromkeys(operations))[:MAX_LABEL_LENGTH]
        is_read = is_read or all(operation.startswith("query ") for operation in operations)

    is_repeatable = method in _IDEMPOTENT_METHODS or not IDEMPOTENCY_HEADERS.isdisjoint(headers)
    kind = StepKind.READ if is_read else StepKind.WRITE
    return Request(label, kind, STATUS_ERRORS, method, path, is_repeatable)


def make_injected_headers(status: int, *, is_for_client: bool) -> dict[str, str]:
    """Return the headers of an injected response, other than those about its body."""
    headers = {"retry-after": "1"} if status == HTTPStatus.TOO_MANY_REQUESTS else {}
    if is_for_client:
        headers[INJECTED_RESPONSE_HEADER] = "true"
    return headers


def find_graphql_operations(query: str, json_body: bytes) -> list[str]:
    """Return the labels of the GraphQL operations in a request's query string or body."""
    try:
        if b'"query"' in json_body or b'"operationName"' in json_body:
            parsed = _GRAPHQL_BODY.decode(json_body)
        elif "query=" in query or "operationName=" in query:
            parsed = msgspec.convert(dict(parse_qsl(query)), _GraphqlCall)
        else:
            return []
    except (msgspec.DecodeError, ValueError, RecursionError):
        return []

    calls = parsed if isinstance(parsed, list) else [parsed]
    labels = [_label_graphql(call.query, call.operation_name) for call in calls]
    return labels if all(labels) else []


@functools.lru_cache(maxsize=256)
def _label_graphql(document: str | None, selected_name: str | None) -> str:
    """Return the type and name of the operation that a call executes, or "" if there is none."""
    if not document:  # Only the server knows the type of a persisted operation.
        return f"operation {mask_identifiers(selected_name)}" if selected_name else ""
    for kind, name, field in _GRAPHQL_OPERATION.findall(_outline_graphql(document)):
        if not selected_name or name == selected_name:
            return f"{kind or 'query'} {mask_identifiers(name or field)}"
    return ""


def _outline_graphql(document: str) -> str:
    """Return a document's definitions and top-level fields, without arguments or directives."""
    outline = []
    open_braces = 0
    open_parentheses = 0
    for token in filter(None, _GRAPHQL_TOKEN.findall(document)):
        if token == "{":
            open_braces += 1
        elif token == "(":
            open_parentheses += 1

        if open_braces <= 1 and not open_parentheses and not token.startswith("@"):
            outline.append(token)

        if token == "}":
            open_braces -= 1
        elif token == ")":
            open_parentheses -= 1
    return " ".join(outline)
