"""Recognize a JSON response that reports an error.

The rules are in apps/docs/reference/operations.md. Keys are compared without case and punctuation.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from weaklink.harness.clients.request_rendering import format_text
from weaklink.harness.clients.requests import HttpRequest
from weaklink.harness.clients.response import ServiceResponse

_ERROR_ENVELOPE_KEY = re.compile(
    r"ok|success|errors?|data|results?|extensions|meta|type|title|path|timestamp|warnings?"
    r"|(error|status)?(status|code|message|msg|details?|description|reason)|(request|trace)id"
)


def find_error_condition(
    request: HttpRequest, response: ServiceResponse, *paths: str, is_read: bool
) -> str:
    """Guess whether a 2xx response reports an error, and return a `fail_if` for it, or "".

    There is nothing to ask if `request` classifies such responses, if one of `paths` or a capture
    selects the error, or if a read returns a record that merely has a field such as `error`.
    """
    body = response.body
    status = response.status
    conditions = (*request.ok_if, *request.fail_if, *request.unknown_if)
    is_classified = request.handles_status(status) or any(
        condition.applies_to(status) for condition in conditions
    )
    if is_classified or not isinstance(body, dict):
        return ""

    signs = _list_error_signs(body)
    selected = set(re.findall(r"(?<![\w.?])\w+", " ".join((*paths, *request.capture.values()))))
    if not signs or selected & body.keys() & {"error", "errors", "ok", "success", "status"}:
        return ""

    is_record = is_read and any(
        value and not _ERROR_ENVELOPE_KEY.fullmatch(_normalize(key)) for key, value in body.items()
    )
    has_ok_and_other_sign = "ok" in signs and len(signs) > 1
    if is_record and "jsonrpc" not in body and not has_ok_and_other_sign:
        return ""

    if (key := signs[0]) in ("error", "errors"):
        return f"{{path: {key}}}"
    return f"{{path: {key}, equals: {format_text(body[key])}}}"


def _list_error_signs(body: Mapping[str, Any]) -> list[str]:
    """Return the members with which GraphQL, JSON-RPC and similar APIs report an error."""
    return [
        key
        for key, value in body.items()
        if (key in ("error", "errors") and value and type(value) not in (int, float))
        or (key in ("ok", "success") and value is False)
        or (key == "status" and value == "error")
    ]


def _normalize(key: str) -> str:
    return re.sub(r"[\W_]", "", key.lower())
