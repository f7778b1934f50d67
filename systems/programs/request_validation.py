"""Validate a request to a service, and choose the service that receives it."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import TypeVar
from urllib.parse import parse_qs, urlsplit

from msgspec.structs import replace

from weaklink.harness.base.json_path import find_path_error
from weaklink.harness.base.options import OptionError, collect_errors, raise_errors
from weaklink.harness.clients.http import check_http_requests
from weaklink.harness.clients.request_rendering import check_placeholders
from weaklink.harness.clients.requests import NextPage, RequestKind, ServiceRequest
from weaklink.harness.clients.response import check_paths
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.interfaces.system import check_node
from weaklink.systems.databases.sql.client import check_statements

RequestT = TypeVar("RequestT", bound=ServiceRequest)


def check_request(request: ServiceRequest, known_names: Collection[str]) -> Iterator[OptionError]:
    """Yield an error for each invalid placeholder or response path in a plan's request.

    `known_names` are the placeholders that the request may use. Each error's location is given
    relative to the request.
    """
    if request.kind is RequestKind.HTTP:
        yield from check_http_requests((), request, known_names)
    else:
        yield from check_paths((), request, known_names)
        yield from check_placeholders(("expect",), request.expect, known_names)

    if isinstance(request.next_page, NextPage):
        if error := find_path_error(request.next_page.path):
            yield OptionError(("next_page", "path"), error)
        if name := request.next_page.page_parameter:
            url = getattr(request, request.method) if request.kind is RequestKind.HTTP else ""
            first_page = parse_qs(urlsplit(url).query).get(name, [""])[0]
            if not first_page.isdecimal():
                message = f"the URL must select the first page; add `{name}=0` or `{name}=1` to it"
                yield OptionError(("next_page", "page_parameter"), message)

    yield from check_statements(("sql",), request.sql, known_names)
    yield from check_placeholders(("redis",), request.redis, known_names)
    yield from check_placeholders(("run",), request.run, known_names)


def check_and_route_request(
    system: MultiServiceSystem, request: RequestT, known_names: Collection[str]
) -> RequestT:
    """Validate a request that may use `known_names`, and return it with its `service` filled in.

    Raises:
        OptionErrors: With paths relative to the request.
    """
    errors = list(check_request(request, known_names))
    with collect_errors(errors):
        request = replace(request, service=system.route_request(request))
        if request.node:
            all_nodes = [node for nodes in system.services.values() for node in nodes]
            nodes = system.services.get(request.service, all_nodes)
            errors += check_node(("node",), request.node, nodes)
    raise_errors(errors)
    return request
