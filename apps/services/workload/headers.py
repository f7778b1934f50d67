"""Add a workload's `headers` to its HTTP requests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.apps.services.op_templates import (
    GENERATED_PLACEHOLDER,
    LOGIN_PREFIX,
    OperationTemplate,
    rename_login_references,
)
from weaklink.apps.services.properties.query_types import ChainedQuery
from weaklink.apps.services.workload.service_request import check_request_in_system
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.systems.programs.request_validation import RequestT


def parse_default_headers(
    system: MultiServiceSystem, options: Mapping[str, Any], login: OperationTemplate | None
) -> Mapping[str, str]:
    """Return the templates of the `headers` in the `options` of a workload with custom operations.

    Raises:
        OptionErrors: If a header has a placeholder that not every request can fill in.
    """
    written = options.get("headers") or {}
    headers: Mapping[str, str] = rename_login_references(written) if login else written
    raise_errors(_reject_generated_values(headers))
    request = ServiceRequest(get="/", headers=headers)
    raise_errors(check_request_in_system(system, request, (), login))
    return headers


def _reject_generated_values(headers: Mapping[str, str]) -> Iterator[OptionError]:
    for name, template in headers.items():
        if generated := GENERATED_PLACEHOLDER.search(template):
            message = (
                f"{generated[0]} has no value in some requests; use a field of "
                "`workload.login`, or move this header to the requests that need it"
            )
            yield OptionError(("headers", name), message, OptionCode.CONFLICT)


def omit_login_headers(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Return the `headers` that need no field of the login."""
    return {name: text for name, text in headers.items() if "{" + LOGIN_PREFIX not in text}


def add_default_headers(request: RequestT, headers: Mapping[str, str]) -> RequestT:
    """Add to an HTTP request, or to those in a query's list, the `headers` that it does not set."""
    if not headers:
        return request
    changes: dict[str, Any] = {}
    if isinstance(request, ChainedQuery):
        changes["preceding"] = tuple(
            add_default_headers(earlier, headers) for earlier in request.preceding
        )
    if request.kind is RequestKind.HTTP:
        overridden = {name.lower() for name in request.headers}
        defaults = {
            name: value for name, value in headers.items() if name.lower() not in overridden
        }
        changes["headers"] = {**defaults, **request.headers}
    return replace(request, **changes)
