"""Decide whether a response reports an error although its status is below 400.

Only the plan and the standards of GraphQL and JSON-RPC decide that. A member that is merely named
`error` does not. apps/docs/reference/scenarios.md has the rules.
"""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Any, NamedTuple

from weaklink.apps.intercept.protocols.http_semantics import find_graphql_operations
from weaklink.harness.clients.requests import HttpRequest, ResponseCondition
from weaklink.harness.clients.response import ServiceResponse


class ReplyConditions(NamedTuple):
    """What the plan declares about the responses to a request."""

    error_if: tuple[ResponseCondition, ...] = ()
    ok_if: tuple[ResponseCondition, ...] = ()


def collect_conditions(request: HttpRequest) -> ReplyConditions:
    """Return the conditions of an operation's request."""
    error_if = [*request.fail_if, *request.unknown_if, *request.not_found_if]
    if request.fail_on:
        error_if.append(ResponseCondition(status=request.fail_on))
    ok_if = list(request.ok_if)
    if ok_if and request.ok_on:
        ok_if.append(ResponseCondition(status=request.ok_on))
    return ReplyConditions(tuple(error_if), tuple(ok_if))


def find_error_member(target: str, content_type: bytes, body: bytes) -> str:
    """Return the member in which the protocol of a request reports errors, or "" if it has none."""
    query = target.partition("?")[2]
    if content_type.startswith(b"application/graphql") or find_graphql_operations(query, body):
        return "errors"
    try:
        calls = _list_messages(json.loads(body))
    except (ValueError, RecursionError):
        return ""
    if any("jsonrpc" in call and "method" in call for call in calls):
        return "error"
    return ""


def reports_error(response: ServiceResponse, declared: ReplyConditions, error_member: str) -> bool:
    """Return whether a client would not take a response for a success, despite its status.

    Args:
        response: The response.
        declared: The plan's conditions. They take precedence.
        error_member: The result of `find_error_member` for the request.
    """
    if response.status >= HTTPStatus.BAD_REQUEST:
        return False
    if response.matches_any(declared.error_if):
        return True
    if response.matches_any(declared.ok_if):
        return False
    needs_ok = any(condition.applies_to(response.status) for condition in declared.ok_if)
    if needs_ok and response.status < HTTPStatus.MULTIPLE_CHOICES:
        return True
    if not error_member:
        return False
    return any(message.get(error_member) for message in _list_messages(response.body))


def _list_messages(body: Any) -> list[dict[str, Any]]:
    """Return the objects of a batch, or the only object."""
    batch = body if isinstance(body, list) else [body]
    return [message for message in batch if isinstance(message, dict)]
