"""Send a one-shot request during start-up, and decide whether a retry could succeed."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.request_outcome import PREPARATION
from weaklink.harness.clients.requests import RequestKind, ServiceRequest
from weaklink.harness.clients.response import NOT_FOUND_CODE
from weaklink.harness.clients.services import RequestTarget
from weaklink.harness.history.op import OK
from weaklink.systems.databases.sql.session import PERMANENT_ERRORS, make_setup_error
from weaklink.systems.programs.service_connection import ServiceConnection

_TRANSIENT_HTTP_ERRORS = frozenset(f"status-{status}" for status in (408, 412, 423, 424, 425, 429))
_PERMANENT_REDIS_ERRORS = ("ERR", "WRONG", "NOAUTH", "NOPERM", "NOSCRIPT", "NOGROUP", "BUSYGROUP")


async def send_setup_request(
    request: ServiceRequest, target: RequestTarget, placeholders: Mapping[str, Any]
) -> None:
    """Send a request once. Raise InfrastructureError unless it succeeds."""
    if request.kind is RequestKind.SQL:
        request = replace(request, on_no_rows=request.on_no_rows or "ok")
    connection = ServiceConnection(request, target)
    try:
        outcome, _ = await connection.send(placeholders, HttpSession(), PREPARATION)
    finally:
        await connection.close()
    if outcome.type != OK and outcome.code != NOT_FOUND_CODE:
        parts = [outcome.code, outcome.detail] if outcome.detail else [outcome.code]
        is_permanent = _is_permanent(request.kind, *parts)
        raise make_setup_error(": ".join(parts), is_permanent=is_permanent)


def _is_permanent(kind: RequestKind, code: str, detail: str = "") -> bool:
    """Return whether a request that failed with this error tag and message would fail again.

    >>> _is_permanent(RequestKind.HTTP, "status-422"), _is_permanent(RequestKind.HTTP, "status-429")
    (True, False)
    """
    if kind is RequestKind.HTTP:
        return code.startswith("status-4") and code not in _TRANSIENT_HTTP_ERRORS
    if kind is RequestKind.REDIS:
        return detail.startswith(_PERMANENT_REDIS_ERRORS)
    return kind is RequestKind.SQL and code in PERMANENT_ERRORS
