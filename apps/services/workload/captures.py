"""Extract the fields that a request captures from its response."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.clients.request_rendering import render_text
from weaklink.harness.clients.requests import HttpRequest
from weaklink.harness.clients.response import ServiceResponse, register_if_credential


class CaptureProblem(Struct, frozen=True):
    """A path in `capture` that selects nothing or null, and the message that says so."""

    path: str
    message: str


def capture_fields(
    request: HttpRequest, response: ServiceResponse, placeholders: Mapping[str, Any]
) -> tuple[dict[str, Any], CaptureProblem | None]:
    """Return the fields that a request captures from its response, and the first that it lacks."""
    fields = dict[str, Any]()
    problem = None
    for name, template in request.capture.items():
        path = render_text(template, placeholders)
        try:
            value = response.select(path)
        except PathNotFoundError:
            value = None
        register_if_credential(name, path, value)
        if value is not None:
            fields[name] = value
        elif problem is None:
            body = response.excerpt() or "an empty response"
            problem = CaptureProblem(
                path, f"cannot capture {name}: {path!r} selects nothing from {body}"
            )
    return fields, problem
