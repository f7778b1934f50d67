"""Find the resources of an API, and derive operations and create-then-read properties for them.

A resource is a collection such as `/orders` with items such as `/orders/{id}`. Its records are
created by a POST to the collection, or by a PUT or POST to an item that the document describes as
creating it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.scaffold import intent
from weaklink.apps.scaffold.document import InvalidDocumentError, OpenApiDocument
from weaklink.apps.scaffold.endpoints import (
    PATH_PARAMETER,
    Endpoint,
    Request,
    build_request,
    find_path_value,
)
from weaklink.apps.scaffold.schemas import (
    BLANK,
    UNIQUE,
    FieldPath,
    flatten_schema,
    list_fields,
    make_unique_value,
    to_snake_case,
)

MAX_ENABLED_RESOURCES = 5  # A short run must have time for each operation to succeed.
_PAGING_PARAMETER = re.compile("page|limit|offset|skip|cursor|size|count|start|after")
_ITEM_SUFFIX = re.compile(r"/\{\}$")


class OperationDraft(Struct, frozen=True):
    """An entry of a plan's `operations`. It is commented out unless `is_enabled`."""

    name: str
    endpoint: Endpoint
    request: Request
    is_enabled: bool = False
    note: str = ""


class PropertyDraft(Struct, frozen=True):
    """An `eventually` property. `query` has the request and the expectation."""

    name: str
    query: Request
    is_enabled: bool
    note: str = ""


class _Resource(Struct, frozen=True):
    """A collection whose records can be created and read.

    Attributes:
        route: The collection's path; see `_to_route`.
        ancestry: The placeholders for the parameters in that path, followed by the one for the
            identifier of a created record if there is one.
        dependencies: The routes of the resources that must exist first.
        operations: The operation that creates a record, and then the one that reads it.
    """

    route: str
    noun: str
    ancestry: Sequence[str]
    dependencies: frozenset[str]
    operations: Sequence[OperationDraft]
    property: PropertyDraft


def draft_workload(
    document: OpenApiDocument, endpoints: Sequence[Endpoint]
) -> tuple[list[OperationDraft], list[PropertyDraft]]:
    """Return an operation for each endpoint, and a property for each resource.

    The operations and properties of the simplest, best specified resources are enabled. If there is
    no resource, the first harmless requests that have no blanks are enabled instead.

    Raises:
        InvalidDocumentError: If every endpoint is destructive.
    """
    finder = _ResourceFinder(document, endpoints)
    resources = finder.find_resources()
    complete = [
        resource
        for resource in resources
        if not any(has_blank(op.request) for op in resource.operations)
        and not intent.manages_credentials(resource.operations[0].endpoint)
    ]
    enabled = _select_routes(list(filter(_is_well_specified, complete))) or _select_routes(complete)

    operations = [
        replace(operation, is_enabled=resource.route in enabled)
        for resource in resources
        for operation in resource.operations
    ]
    operations += _draft_other_operations(finder, endpoints, resources, needs_fallback=not enabled)
    if not any(operation.is_enabled for operation in operations):  # A plan needs an operation.
        _enable_first_harmless(operations, document)

    properties = [
        replace(resource.property, is_enabled=resource.route in enabled) for resource in resources
    ]
    return operations, properties


def _draft_other_operations(
    finder: _ResourceFinder,
    endpoints: Sequence[Endpoint],
    resources: Sequence[_Resource],
    *,
    needs_fallback: bool,
) -> Iterator[OperationDraft]:
    """Yield an operation for each endpoint that belongs to no resource.

    With `needs_fallback`, the first few that need no existing record are enabled, POSTs first.
    """
    used = {
        (operation.endpoint.method, operation.endpoint.path)
        for resource in resources
        for operation in resource.operations
    }
    placeholder_prefixes = [f"{{{resource.operations[0].name}." for resource in resources]
    remaining = 0
    if needs_fallback:
        remaining = MAX_ENABLED_RESOURCES
        endpoints = sorted(endpoints, key=lambda endpoint: endpoint.method != "post")

    for endpoint in endpoints:
        if (endpoint.method, endpoint.path) in used:
            continue
        request = finder.build_request(endpoint)
        is_enabled = (
            remaining > 0
            and intent.is_routine(endpoint)
            and not (endpoint.path_parameters or has_blank(request))
            and not any(prefix in str(request) for prefix in placeholder_prefixes)
        )
        if is_enabled:
            remaining -= 1
        name = finder.claim_name(f"{endpoint.method}_{_describe_path(endpoint.path)}")
        yield OperationDraft(name, endpoint, request, is_enabled)


def _enable_first_harmless(operations: list[OperationDraft], document: OpenApiDocument) -> None:
    for index, operation in enumerate(operations):
        if not intent.is_destructive(operation.endpoint):
            operations[index] = replace(operation, is_enabled=True)
            return
    message = "every operation may delete data or stop the server; omit --openapi"
    raise document.error_at(("paths",), f"{message} to get a template")


def has_blank(request: Request) -> bool:
    """Return whether a request has a value that the user must supply."""
    return BLANK in json.dumps(request)


def _select_routes(resources: Sequence[_Resource]) -> set[str]:
    """Return the routes of the simplest resources whose dependencies are also selected."""
    routes: set[str] = set()
    for resource in sorted(resources, key=_estimate_complexity):
        if resource.dependencies <= routes and len(routes) < MAX_ENABLED_RESOURCES:
            routes.add(resource.route)
    return routes


def _is_well_specified(resource: _Resource) -> bool:
    """Return whether the document says what a request must contain to create a record.

    A PUT without a body usually links existing records. If no field is marked as required, or a
    required object has no described fields, the server often needs more than the document says.
    """
    create = resource.operations[0]
    body = create.endpoint.body
    return body is not None and bool(body.schema["required"]) and "{}" not in str(create.request)


def _estimate_complexity(resource: _Resource) -> tuple[int, bool, int]:
    """Order resources so that those whose example values are most likely to work come first."""
    create = resource.operations[0]
    body = create.request.get("json", create.request.get("form"))
    is_recognizable = UNIQUE in json.dumps(create.request)
    return len(resource.dependencies), not is_recognizable, len(list(_list_values(body)))


class _ResourceFinder:
    """Finds resources, parents first, and builds requests that refer to their records."""

    def __init__(self, document: OpenApiDocument, endpoints: Sequence[Endpoint]) -> None:
        self._document = document
        self._endpoints = {
            (endpoint.method, _to_route(endpoint.path)): endpoint
            for endpoint in endpoints
            if not endpoint.is_deprecated
        }
        self._resources: dict[str, _Resource] = {}
        self._names: set[str] = set()

    def find_resources(self) -> list[_Resource]:
        """Return the resources. Each follows those that it depends on."""
        routes = dict.fromkeys(_ITEM_SUFFIX.sub("", route) for _, route in self._endpoints)
        # A resource with blanks is postponed, because a later one may provide the missing record.
        for allows_blanks in (False, False, False, True):
            for route in sorted(routes, key=lambda route: route.count("{}")):
                names = set(self._names)
                resource = None if route in self._resources else self._draft_resource(route)
                if resource and (allows_blanks or not has_blank(resource.operations[0].request)):
                    self._resources[route] = resource
                else:
                    self._names = names  # Release the names that the draft has claimed.
        return list(self._resources.values())

    def claim_name(self, name: str) -> str:
        """Return `name`, with a number appended if another operation already has it."""
        chosen = name
        number = 1
        while chosen in self._names:
            number += 1
            chosen = f"{name}_{number}"
        self._names.add(chosen)
        return chosen

    def build_request(
        self, endpoint: Endpoint, ancestry: Sequence[str] | None = None, own_id: str = ""
    ) -> Request:
        """Build a request. `ancestry` fills its path, by default with a created record."""
        if ancestry is None:
            parent = self._find_parent(_to_route(endpoint.path))
            ancestry = parent.ancestry if parent else ()
        references = {
            name: resource.ancestry[-1]
            for resource in self._resources.values()
            for name in (resource.noun, f"{resource.noun}_id")
            if len(resource.ancestry) > resource.route.count("{}")
        }
        path_values = dict(zip(endpoint.path_parameters, ancestry, strict=False))
        return build_request(self._document, endpoint, path_values, references, own_id)

    def _find_parent(self, route: str) -> _Resource | None:
        """Return the innermost resource that has an item in `route`."""
        parents = (
            resource
            for resource in self._resources.values()
            if f"{route}/".startswith(f"{resource.route}/{{}}/")
        )
        return max(parents, key=lambda parent: len(parent.route), default=None)

    def _draft_resource(self, route: str) -> _Resource | None:
        """Return the resource at a collection's route, if it can be both created and read."""
        item = f"{route}/{{}}"
        read = self._endpoints.get(("get", item))
        listing = self._endpoints.get(("get", route))
        keys = [("post", route + suffix) for suffix in ("", "/create", "/add", "/new")]
        # In `/fields/{table}`, which returns a list, the parameter names a parent.
        if read and not intent.returns_list(read):
            keys += [("put", item), ("post", item)]
        creates = []
        for method, target in keys:
            endpoint = self._endpoints.get((method, target))
            if endpoint and intent.can_create(endpoint, is_item=target == item):
                creates.append(endpoint)
        first = creates[0] if creates else None
        if first and first.response["type"] in ("", "array") and not first.has_location:
            # The response is undescribed or is that of a batch, so let the client choose the ID.
            creates.sort(key=lambda create: _to_route(create.path) != item)

        for create in creates:
            names = set(self._names)
            try:
                if resource := self._draft_with_create(route, create, read, listing):
                    return resource
            except InvalidDocumentError:  # The elements of the list cannot be read.
                pass
            self._names = names
        return None

    def _draft_with_create(
        self, route: str, create: Endpoint, read: Endpoint | None, listing: Endpoint | None
    ) -> _Resource | None:
        """Draft a resource whose records `create` adds, or return None if they cannot be found.

        A record is looked up with `read` if its identifier is known, and otherwise in `listing`.
        """
        segment = route.replace("/{}", "").rpartition("/")[2]
        noun = _to_singular(to_snake_case(segment)) or "root"
        name = self.claim_name(f"create_{noun}")
        parent = self._find_parent(route)

        # The new record remembers its parents, so that one operation provides a whole path.
        inherited = parent.ancestry if parent else ()
        aliases = [f"parent{depth}" for depth in range(1, len(inherited) + 1)]
        pairs = list(zip(aliases, inherited, strict=True))
        path_values = [template.replace("{", f"{{{alias}=") for alias, template in pairs]
        ancestry = [
            PATH_PARAMETER.sub(f"{{{name}.{alias}}}", template) for alias, template in pairs
        ]
        for parameter in create.path_parameters[len(inherited) : route.count("{}")]:
            value = find_path_value(create, parameter)
            path_values.append(value)
            ancestry.append(value)

        request = self.build_request(create, path_values, f"{noun}_id")
        sent = _find_unique_fields(request)
        note = ""
        echoed = {}
        if read and _to_route(create.path) == _to_route(read.path):
            # The client chooses the identifier, as in `PUT /orders/{id}`.
            identifier = self._choose_identifier(create, noun)
            if identifier is None:
                return None
            path_values.append(identifier.replace("{", "{serial="))
            request = self.build_request(create, path_values, f"{noun}_id")
            ancestry.append(PATH_PARAMETER.sub(f"{{{name}.serial}}", identifier))
            _replace_identifier(request, create.path_parameters[-1], identifier)
            sent = _find_unique_fields(request)
            echoed = _expect_identifier(read, noun, ancestry[-1])
        elif read and (source := _find_identifier(self._document, create, read, sent)):
            field, capture_path, note = source
            if capture_path:
                request["capture"] = {field: capture_path}
            ancestry.append(f"{{{name}.{field}}}")
        else:
            read = None

        operations = [OperationDraft(name, create, request, note=note)]
        if read:
            query = self.build_request(read, ancestry)
            operations.append(OperationDraft(self.claim_name(f"read_{noun}"), read, query))
            check = _draft_lookup(name, read, query, sent, echoed)
        elif listing and (expectation := self._expect_in_list(name, listing, sent)) and not parent:
            query = self.build_request(listing)
            operations.append(OperationDraft(self.claim_name(f"list_{noun}"), listing, query))
            label = name.removeprefix("create_").replace("_", " ")
            check = PropertyDraft(f"every created {label} is listed", query | expectation, True)
        else:
            return None
        return _Resource(route, noun, ancestry, self._find_dependencies(request), operations, check)

    def _find_dependencies(self, request: Request) -> frozenset[str]:
        """Return the routes of the resources that a request refers to, directly or indirectly."""
        text = json.dumps(request)
        routes: set[str] = set()
        for resource in self._resources.values():
            if f"{resource.operations[0].name}." in text:
                routes |= {resource.route, *resource.dependencies}
        return frozenset(routes)

    def _choose_identifier(self, create: Endpoint, noun: str) -> str | None:
        """Return a template for the last parameter of a path, which the client chooses."""
        name = create.path_parameters[-1]
        schema = next(
            (parameter.schema for parameter in create.parameters if parameter.name == name), None
        )
        return make_unique_value(noun, schema or flatten_schema(self._document, None))

    def _expect_in_list(
        self, create_name: str, listing: Endpoint, sent: Mapping[FieldPath, str]
    ) -> Request | None:
        """Return the expectation that a list has each record, unless the list may have pages."""
        if any(
            _PAGING_PARAMETER.search(parameter.name.lower()) for parameter in listing.parameters
        ):
            return None
        for path, schema in {(): listing.response, **listing.response_fields}.items():
            elements = list_fields(self._document, schema.get("items"))
            if match := _match_sent_field(sent, elements):
                element_path, sent_name = match
                return {
                    "value_path": f"{_format_path(path)}[*].{_format_path(element_path)}",
                    "expect": {"contains_each": f"{{{create_name}.{sent_name}}}"},
                    "occurs": "at_least_once",
                    "ignore_others": True,
                }
        return None


def _expect_identifier(read: Endpoint, noun: str, identifier: str) -> Request:
    """Return the expectation that a record has the identifier from its path in a field."""
    parameter = to_snake_case(read.path_parameters[-1])
    kind = "integer" if PATH_PARAMETER.fullmatch(identifier) else "string"
    for name in (parameter, parameter.removeprefix(f"{noun}_")):
        for path, schema in read.response_fields.items():
            if to_snake_case(path[-1]) == name and schema["type"] == kind:
                return {"value_path": _format_path(path), "expect": identifier}
    return {}


def _draft_lookup(
    create_name: str, read: Endpoint, query: Request, sent: Mapping[FieldPath, str], echoed: Request
) -> PropertyDraft:
    """Return the property that each created record can be read, with a value that was sent.

    `echoed` is the expectation to use if the response repeats no field of the body. It may be {}.
    """
    name = f"every created {create_name.removeprefix('create_').replace('_', ' ')} can be read"
    if match := _match_sent_field(sent, read.response_fields):
        path, sent_name = match
        expectation = {"value_path": _format_path(path), "expect": f"{{{create_name}.{sent_name}}}"}
        return PropertyDraft(name, query | expectation, True)
    if echoed:
        return PropertyDraft(name, query | echoed, True)
    note = (
        "This checks only that a record exists. If IDs can be reused after a crash, compare a "
        "field that was sent, with `value_path` and `expect`."
    )
    return PropertyDraft(name, query | {"expect": "not_empty"}, True, note)


def _unwrap_record(
    document: OpenApiDocument, create: Endpoint
) -> tuple[Mapping[str, Any], Mapping[FieldPath, Any], str]:
    """Return the schema of the record that `create` returns, its fields, and the path to it."""
    response = create.response
    fields = create.response_fields
    prefix = ""
    if len(fields) == 1:  # A wrapper, as in {"data": [...]}.
        [(key, member)] = fields.items()
        if "items" in member:
            response = member
            prefix = _format_path(key)
    if response["type"] == "array":  # A batch, of which the request creates one record.
        response = flatten_schema(document, response.get("items"))
        prefix = f"{prefix}[0]"
        fields = list_fields(document, response)
    return response, fields, prefix


def _find_identifier(
    document: OpenApiDocument, create: Endpoint, read: Endpoint, sent: Mapping[FieldPath, str]
) -> tuple[str, str, str] | None:
    """Find the value that identifies a created record in the last path parameter of `read`.

    Returns:
        The name of the operation's field; the path that captures it, or "" if the request sends
        it; and a comment for the plan. None if the document names no suitable value.
    """
    parameter = read.path_parameters[-1]
    wanted = to_snake_case(parameter)
    response, fields, prefix = _unwrap_record(document, create)

    received = [
        path for path, schema in fields.items() if schema["type"] not in ("object", "array")
    ]
    # Look for the parameter's exact name, then for `id` in `order_id`, then in `id_or_slug`.
    for is_match in (
        lambda name: name == wanted,
        lambda name: wanted.endswith(name) or name.endswith(f"_{wanted}"),
        lambda name: name in wanted.split("_")[-3:] and "_or_" in wanted,
    ):
        if path := next((field for field in received if is_match(to_snake_case(field[-1]))), None):
            return "created_id", _format_path(path, prefix), ""
        if path := next((field for field in sent if is_match(to_snake_case(field[-1]))), None):
            return sent[path], "", ""

    if response["type"] in ("string", "integer"):
        return "created_id", prefix or "@", ""
    if create.has_location:
        return "created_id", "split(headers.location, '/')[-1]", ""
    # In `/teams/{team}`, a parameter that is text stands for a name rather than a numeric ID.
    is_text = any(
        declared.name == parameter and declared.schema["type"] == "string"
        for declared in read.parameters
    )
    candidates = [
        path for name in ("id", "uuid", "slug", "name") for path in received if path[-1] == name
    ]
    candidates.sort(key=lambda field: is_text and fields[field]["type"] == "integer")
    if candidates:
        return "created_id", _format_path(candidates[0], prefix), ""
    if is_text and (path := next((field for field in sent if field[-1] in ("slug", "name")), None)):
        return sent[path], "", ""
    if not received and create.body:
        note = "The document does not say where the response has the ID. Check `capture`."
        return "created_id", _format_path(("id",), prefix), note
    return None


def _replace_identifier(request: Request, parameter: str, identifier: str) -> None:
    """Make a body that repeats the identifier from the path agree with the path."""
    if isinstance(body := request.get("json"), dict):
        name = to_snake_case(parameter)
        body |= {key: identifier for key in body if name.endswith(to_snake_case(key))}


def _list_values(value: Any, path: FieldPath = ()) -> Iterator[tuple[FieldPath, Any]]:
    if isinstance(value, Mapping):
        for key, item in value.items():
            yield from _list_values(item, (*path, key))
    else:
        yield path, value


def _find_unique_fields(request: Request) -> dict[FieldPath, str]:
    """Return the name by which a plan refers to each unique text in a request's body, by path."""
    values = dict(_list_values(request.get("json", request.get("form"))))
    keys = [path[-1] for path in values if path]
    return {
        path: path[-1]
        for path, value in values.items()
        if path and isinstance(value, str) and UNIQUE in value and value != UNIQUE
        if re.fullmatch(r"[A-Za-z_]\w*", path[-1]) and keys.count(path[-1]) == 1
    }


def _match_sent_field(
    sent: Mapping[FieldPath, str], received: Mapping[FieldPath, Any]
) -> tuple[FieldPath, str] | None:
    """Return the path of a response's field that repeats a sent one, and the sent field's name."""
    matches = (
        (path, name)
        for name in sent.values()
        for path, schema in received.items()
        if path[-1] == name and not schema.get("writeOnly")
    )
    return next(matches, None)


def _to_route(path: str) -> str:
    """Return a path without the names of its parameters, such as "/orders/{}"."""
    return PATH_PARAMETER.sub("{}", path).rstrip("/")


def _describe_path(path: str) -> str:
    """Return a name for a path.

    >>> _describe_path("/api/v1/orders/{orderId}/lineItems"), _describe_path("/")
    ('orders_line_items', 'root')
    """
    words = to_snake_case(PATH_PARAMETER.sub("", path))
    return re.sub(r"^(api_)?(v\d+_)?", "", words) or "root"


def _to_singular(noun: str) -> str:
    """Return the singular of a regular English plural.

    >>> [_to_singular(noun) for noun in ("orders", "entries", "boxes", "status", "address")]
    ['order', 'entry', 'box', 'status', 'address']
    >>> [_to_singular(noun) for noun in ("time_series", "movies", "statuses")]
    ['time_series', 'movie', 'status']
    """
    if noun.endswith(("series", "species", "news", "alias")):
        return noun
    if noun.endswith(("movies", "cookies")):
        return noun[:-1]
    if noun.endswith(("statuses", "aliases")):
        return noun[:-2]
    return re.sub(r"(?<=x)es$|(?<=ss|ch|sh)es$|(?<=[^su])s$", "", re.sub("ies$", "y", noun))


def _format_path(path: FieldPath, prefix: str = "") -> str:
    return ".".join(filter(None, (prefix, *map(_quote_key, path))))


def _quote_key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z_]\w*", key) else json.dumps(key)
