"""Read the operations of an OpenAPI document into a form that is independent of its version."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from msgspec import Struct

from weaklink.apps.scaffold.document import (
    InvalidDocumentError,
    OpenApiDocument,
    as_list,
    as_mapping,
)
from weaklink.apps.scaffold.schemas import (
    BLANK,
    ExampleGenerator,
    FieldPath,
    Schema,
    escape_literal,
    find_documented_values,
    flatten_schema,
    list_fields,
)

METHODS = ("get", "post", "put", "patch", "delete")
PATH_PARAMETER = re.compile(r"\{([^{}]*)\}")
_FORM = "application/x-www-form-urlencoded"
_MEDIA_TYPES = (("json", r"json|\*/\*"), ("form", _FORM), ("text", "^text/|octet-stream"))

Request = dict[str, Any]  # The keys of a request in a plan.


class EndpointParameter(Struct, frozen=True):
    """A parameter in the path, the query string or a header."""

    name: str
    location: str
    is_required: bool
    schema: Schema


class EndpointBody(Struct, frozen=True):
    """The body of a request.

    Attributes:
        key: The key that sends it in a plan: "json", "form" or "text". None if no key can.
    """

    key: str | None
    media_type: str
    schema: Schema
    example: Any = None


class Endpoint(Struct, frozen=True):
    """One method of one path.

    Attributes:
        base_path: The path of the server's URL, which precedes `path`.
        operation_id: The document's name for the operation, or "".
        statuses: The keys of its documented responses, such as "201".
        response: The schema of the first successful response.
        response_fields: The fields of that response; see `list_fields`.
        has_location: Whether that response has a Location header.
        security: The alternative sets of security schemes, by name.
    """

    method: str
    path: str
    base_path: str
    summary: str
    operation_id: str
    statuses: frozenset[str]
    parameters: Sequence[EndpointParameter]
    body: EndpointBody | None
    response: Schema
    response_fields: Mapping[FieldPath, Schema]
    has_location: bool
    security: Sequence[tuple[str, ...]]
    is_deprecated: bool

    @property
    def path_parameters(self) -> list[str]:
        """The names of the parameters in the path, from left to right."""
        return PATH_PARAMETER.findall(self.path)


def read_endpoints(document: OpenApiDocument) -> tuple[list[Endpoint], list[InvalidDocumentError]]:
    """Return the endpoints that can be read, and an error for each of the others."""
    endpoints = []
    errors = []
    for path, raw_item in document.data["paths"].items():
        if path.startswith("x-"):  # An extension, not a path.
            continue
        for method in METHODS:
            try:
                item = document.resolve(raw_item)
                if not isinstance(raw_item, Mapping | None):
                    raise document.error_at(("paths", path), "expected a mapping of methods")
                if method in item:
                    endpoint = _read_endpoint(document, path, method, item)
                    build_request(document, endpoint, {}, {})  # Finds its dangling references.
                    endpoints.append(endpoint)
            except InvalidDocumentError as error:
                errors.append(error)
    return endpoints, errors


def _read_endpoint(
    document: OpenApiDocument, path: str, method: str, item: Mapping[str, Any]
) -> Endpoint:
    operation = document.resolve(item[method])
    if not operation:
        raise document.error_at(("paths", path, method), "expected an operation, as a mapping")
    declared = map(
        document.resolve, [*as_list(item.get("parameters")), *as_list(operation.get("parameters"))]
    )
    parameters = {
        (str(parameter.get("name")), str(parameter.get("in"))): parameter for parameter in declared
    }

    responses = sorted(as_mapping(operation.get("responses")).items())
    successes = [document.resolve(raw) for status, raw in responses if status.startswith("2")]
    schemas = filter(None, map(_find_response_schema, successes))
    response = flatten_schema(document, next(schemas, None))

    servers = operation.get("servers") or item.get("servers") or document.data.get("servers")
    security = as_list(operation.get("security", document.data.get("security")))
    return Endpoint(
        method=method,
        path="/" + path.partition("#")[0].removeprefix("/"),
        base_path=_find_base_path(as_list(servers), document.data.get("basePath")),
        summary=str(operation.get("summary") or ""),
        operation_id=str(operation.get("operationId") or ""),
        statuses=frozenset(status for status, _ in responses),
        parameters=[
            _read_parameter(document, name, location, parameter)
            for (name, location), parameter in parameters.items()
            if location in ("path", "query", "header")
        ],
        body=_read_body(document, operation, list(parameters.values()))
        if method != "get"
        else None,
        response=response,
        response_fields=list_fields(document, response),
        has_location=any(
            name.lower() == "location"
            for success in successes
            for name in as_mapping(success.get("headers"))
        ),
        security=[tuple(as_mapping(requirement)) for requirement in security],
        is_deprecated=operation.get("deprecated") is True,
    )


def _find_response_schema(response: Mapping[str, Any]) -> Any:
    if schema := response.get("schema"):  # Swagger 2.0.
        return schema
    _, _, media = _select_media(as_mapping(response.get("content")))
    return media.get("schema")


def _find_base_path(servers: Sequence[Any], swagger_base_path: Any) -> str:
    """Return the path of the first server's URL. Its host is never used.

    >>> _find_base_path([{"url": "https://{host}/{v}/", "variables": {"v": {"default": 2}}}], None)
    '/2'
    """
    server = as_mapping(servers[0]) if servers else {"url": swagger_base_path}
    variables = as_mapping(server.get("variables"))
    url = PATH_PARAMETER.sub(
        lambda match: str(as_mapping(variables.get(match[1])).get("default", "")),
        str(server.get("url") or ""),
    )
    path = re.sub(r"^(\w*:?//[^/]*|[\w-]*[.:][^/]*)", "", url).strip("/")
    return f"/{quote(path, safe='/%:@')}" if path else ""


def _read_parameter(
    document: OpenApiDocument, name: str, location: str, parameter: Mapping[str, Any]
) -> EndpointParameter:
    schema = flatten_schema(document, parameter.get("schema", parameter))  # Inline in Swagger 2.0.
    if (example := _find_example(document, parameter)) is not None:
        schema = {**schema, "example": example}
    return EndpointParameter(name, location, parameter.get("required") is True, schema)


def _read_body(
    document: OpenApiDocument, operation: Mapping[str, Any], parameters: Sequence[Mapping[str, Any]]
) -> EndpointBody | None:
    content = as_mapping(document.resolve(operation.get("requestBody")).get("content"))
    # Swagger 2.0 describes a body as parameters.
    consumes = list(map(str, as_list(operation.get("consumes", document.data.get("consumes")))))
    body = next((parameter for parameter in parameters if parameter.get("in") == "body"), None)
    fields = {
        str(field.get("name")): field for field in parameters if field.get("in") == "formData"
    }
    if body:
        content = dict.fromkeys(consumes or ["application/json"], body)
    elif fields:
        required = [name for name, field in fields.items() if field.get("required")]
        media = {"schema": {"properties": fields, "required": required}}
        content = {next((name for name in sorted(consumes) if "form" in name), _FORM): media}
    if not content:
        return None

    key, media_type, selected = _select_media(content)
    schema = flatten_schema(document, selected.get("schema"))
    return EndpointBody(key, media_type, schema, _find_example(document, selected))


def _select_media(content: Mapping[str, Any]) -> tuple[str | None, str, Mapping[str, Any]]:
    """Return a plan's key for the most suitable media type, its name, and its description."""
    for key, pattern in _MEDIA_TYPES:
        for media_type in sorted(content, key=lambda name: name != "application/json"):
            if re.search(pattern, media_type):
                return key, media_type, as_mapping(content[media_type])
    return None, next(iter(content), ""), {}


def _find_example(document: OpenApiDocument, owner: Mapping[str, Any]) -> Any:
    """Return the first example of a parameter or a media type, or None."""
    named = next(iter(as_mapping(owner.get("examples")).values()), None)
    return owner.get("example", document.resolve(named).get("value"))


def build_request(
    document: OpenApiDocument,
    endpoint: Endpoint,
    path_values: Mapping[str, str],
    references: Mapping[str, str],
    own_id: str = "",
) -> Request:
    """Build a request for a plan, with example values for everything that is required.

    Args:
        document: The document that has the endpoint.
        endpoint: The endpoint to call.
        path_values: Templates for parameters in the path. Each other parameter has the value that
            the document gives, or is BLANK.
        references: The placeholders for fields that refer to another record, such as `user_id`.
        own_id: The field that identifies the new record itself, in snake case.

    Raises:
        InvalidDocumentError: If a schema has a reference that cannot be resolved.
    """
    generator = ExampleGenerator(document, references, own_id)
    values = {"query": dict[str, str](), "header": dict[str, str]()}
    for parameter in endpoint.parameters:
        is_set_elsewhere = parameter.name.lower() in ("authorization", "content-type")
        if parameter.location in values and parameter.is_required and not is_set_elsewhere:
            value = generator.generate(parameter.name, parameter.schema, depth=1)
            values[parameter.location][parameter.name] = _format_parameter(value)

    url = PATH_PARAMETER.sub(
        lambda match: path_values.get(match[1]) or find_path_value(endpoint, match[1]),
        endpoint.path,
    )
    query = "&".join(
        f"{quote(name)}={quote(value, safe='{}')}" for name, value in values["query"].items()
    )
    if query:
        separator = "&" if "?" in url else "?"
        url += separator + query
    request: Request = {endpoint.method: endpoint.base_path + url}
    headers = values["header"]

    if body := endpoint.body:
        if body.key == "text":
            request["text"] = "text{unique}"
        elif body.key:
            value = generator.generate("", body.schema, body.example)
            request[body.key] = value if body.key == "json" else _to_form(value)
        else:
            request["text"] = BLANK
        if not re.match(rf"application/json|{_FORM}|.*\*", body.media_type):
            headers["Content-Type"] = escape_literal(body.media_type)
    return request | ({"headers": headers} if headers else {})


def find_path_value(endpoint: Endpoint, name: str) -> str:
    """Return the default or first allowed value of a parameter in the path, or else BLANK.

    An example is not used, because it names a record that a new system does not have.
    """
    schema = next(
        (parameter.schema for parameter in endpoint.parameters if parameter.name == name), {}
    )
    values = find_documented_values({**schema, "example": None, "examples": None})
    return quote(_format_parameter(next(values, BLANK))) or BLANK


def _to_form(value: Any) -> dict[str, str]:
    return {name: _format_parameter(item) for name, item in as_mapping(value).items()}


def _format_parameter(value: Any) -> str:
    """Format a value for a URL, a header or a form. Objects are not supported."""
    if isinstance(value, list):
        return ",".join(map(_format_parameter, value))
    if isinstance(value, Mapping):
        return BLANK
    return str(value).lower() if isinstance(value, bool) else str(value)
