"""Send one request to a service in its protocol, and classify the result."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import unquote, urlsplit

import httpx
from msgspec.structs import replace

from weaklink.harness.base.json_path import parse_body
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.http import render_request
from weaklink.harness.clients.http_session import HttpSession
from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.clients.outcome import (
    DefiniteFailureError,
    IndeterminateError,
    complete_from_exception,
)
from weaklink.harness.clients.redis import RedisClientFactory, RedisTemplateClient, had_no_effect
from weaklink.harness.clients.request_codes import NO_ROWS
from weaklink.harness.clients.request_outcome import (
    HttpDeclarations,
    RequestOutcome,
    apply_declarations,
    classify_http_response,
    classify_transport_error,
)
from weaklink.harness.clients.request_rendering import render_value
from weaklink.harness.clients.requests import RequestKind, ResponseCondition, ServiceRequest
from weaklink.harness.clients.response import NOT_FOUND_CODE, ServiceResponse
from weaklink.harness.clients.served import ERROR_REPLY
from weaklink.harness.clients.services import CommandResult, RequestTarget
from weaklink.harness.history.op import FAIL, INFO, OK, invoke
from weaklink.systems.databases.sql.client import SqlRequestExecutor, SqlStatement
from weaklink.systems.databases.sql.session import SqlClient

# The error codes with which Redis refuses commands because of its own state.
_REDIS_STATE_ERRORS = frozenset(
    ("READONLY", "LOADING", "OOM", "MISCONF", "NOAUTH", "NOPERM", "NOREPLICAS", "MASTERDOWN",
     "CLUSTERDOWN", "BUSY", "TRYAGAIN", "MOVED", "ASK")
)  # fmt: skip
# A part of a word could be a part of a secret, which would escape redaction.
_WHOLE_WORDS = re.compile(r"(?<!\S)[A-Za-z]+(?: [A-Za-z]+)*(?!\S)")
_REDIS_LOOKUPS = ("GET", "GETEX", "HGET", "HGETALL", "ZSCORE", "JSON.GET")

# The outcome of a request, and its response if the server sent a regular one.
ClassifiedResponse = tuple[RequestOutcome, ServiceResponse | None]


def make_redis_client(target: RequestTarget) -> RedisTemplateClient:
    """Return a Redis client that connects to `target` on its first command."""
    password = unquote(urlsplit(target.url).password or "")
    return RedisTemplateClient(RedisClientFactory({}, password=password), target.node)


def is_served_redis_error(code: str, message: str) -> bool:
    """Return whether an error is about the command, and not about the state of the server."""
    return code != "unavailable" and message.partition(" ")[0] not in _REDIS_STATE_ERRORS


async def run_on_target(target: RequestTarget, command: Sequence[Any]) -> CommandResult:
    """Run a command in the directory and environment of `target`."""
    arguments = [str(arg) for arg in command]
    trace_request(shlex.join(arguments))
    result = await target.capture_command(arguments)
    trace_response(f"exit status {result.exit_status}", result.stdout, result.stderr)
    return result


def parse_output(result: CommandResult) -> ServiceResponse:
    """Convert a command's standard output and exit status to a ServiceResponse."""
    return ServiceResponse(*parse_body(result.stdout), status=result.exit_status)


class ServiceConnection:
    """Sends one request template to its target, and stays connected until it is closed."""

    def __init__(self, request: ServiceRequest, target: RequestTarget) -> None:
        self.request = request
        self.target = target
        self._http: NodeHttpConnection | None = None
        self._sql: SqlClient | None = None
        self._redis: RedisTemplateClient | None = None

    async def send(
        self, placeholders: Mapping[str, Any], session: HttpSession, declarations: HttpDeclarations
    ) -> ClassifiedResponse:
        """Send the request once. Every error becomes an outcome."""
        try:
            match self.request.kind:
                case RequestKind.HTTP:
                    return await self._send_http(placeholders, session, declarations)
                case RequestKind.SQL:
                    return await self._send_sql(placeholders)
                case RequestKind.REDIS:
                    return await self._send_redis(placeholders)
            return await self._run_command(placeholders)
        except Exception as error:  # A client library can raise anything.
            code, detail = complete_from_exception(invoke(""), error, ()).error
            return RequestOutcome(INFO, code, detail, is_served=False), None

    async def _send_http(
        self, placeholders: Mapping[str, Any], session: HttpSession, declarations: HttpDeclarations
    ) -> ClassifiedResponse:
        self._http = self._http or NodeHttpConnection(self.target.node)
        arguments = render_request(self.request, placeholders)
        try:
            raw, response = await session.send(self._http, self.request, arguments)
        except httpx.TransportError as error:
            return classify_transport_error(self._http.build_request(**arguments), error), None
        outcome = classify_http_response(
            raw, response, self.request, session.login_paths, declarations
        )
        session.is_rejected |= outcome.needs_login
        return outcome, response

    async def _send_sql(self, placeholders: Mapping[str, Any]) -> ClassifiedResponse:
        request = self.request
        node = self.target.node
        if self._sql is None:
            executor = SqlRequestExecutor(request, self.target.url, node, {})
            self._sql = SqlClient(
                node.name, executor, executor.connect, replaces_stale_session=True
            )
        completion = await self._sql.invoke(invoke("", placeholders))
        if completion.type == OK:
            response: ServiceResponse = completion.value
            statement = request.sql if isinstance(request.sql, str) else request.sql[-1]
            is_select = SqlStatement.parse(statement).verb == "select"
            outcome = RequestOutcome()
            if is_select and not (response.body or request.on_no_rows):
                outcome = RequestOutcome(OK, NO_ROWS, "the query returned no row")
            return apply_declarations(request, response, outcome), response

        code = completion.code
        message = completion.error[1] if isinstance(completion.error, list) else ""
        if code in ("refused", NOT_FOUND_CODE, "on-no-rows", NO_ROWS):
            return RequestOutcome(FAIL, code, message, is_declared=code != NO_ROWS), None
        is_served = code in ("constraint-violated", "busy")
        outcome = RequestOutcome(completion.type, code, message, is_served)
        return _apply_to_error(request, outcome), None

    async def _send_redis(self, placeholders: Mapping[str, Any]) -> ClassifiedResponse:
        self._redis = self._redis or make_redis_client(self.target)
        command = render_value(self.request.redis, placeholders)
        try:
            _, body = await self._redis.execute(command)
        except (DefiniteFailureError, IndeterminateError) as error:
            code, message = error.args
            is_served = is_served_redis_error(code, message)
            op_type = INFO if isinstance(error, IndeterminateError) else FAIL
            outcome = RequestOutcome(
                op_type, ERROR_REPLY if is_served else code, message, is_served
            )
            return _apply_to_error(self.request, outcome), None

        outcome = RequestOutcome()
        response = ServiceResponse(body, is_text=True)
        condition = f"{{equals: {json.dumps(body)}}}"
        if had_no_effect(command, body):
            outcome = RequestOutcome(FAIL, "refused", condition=condition)
        elif body in (None, {}) and str(command[0]).upper() in _REDIS_LOOKUPS:
            outcome = RequestOutcome(
                OK, NO_ROWS, f"{command[0]} found nothing", condition=condition
            )
        return apply_declarations(self.request, response, outcome), response

    async def _run_command(self, placeholders: Mapping[str, Any]) -> ClassifiedResponse:
        try:
            result = await run_on_target(self.target, render_value(self.request.run, placeholders))
        except FileNotFoundError as error:
            detail = f"cannot find {error.filename}"
            return RequestOutcome(FAIL, "unavailable", detail, is_served=False), None
        outcome = RequestOutcome()
        response = parse_output(result)
        if result.exit_status:  # The command may have done part of its work.
            detail = str(result.to_error())
            condition = f"{{status: {result.exit_status}}}"
            outcome = RequestOutcome(INFO, "failed", detail, is_served=False, condition=condition)
        return apply_declarations(self.request, response, outcome), response

    async def close(self) -> None:
        """Close the connection."""
        if self._http:
            self._http.close()
        if client := self._sql or self._redis:
            await client.close()


def _apply_to_error(request: ServiceRequest, outcome: RequestOutcome) -> RequestOutcome:
    """Classify an SQL or Redis error by the conditions that search its message with `contains`."""

    def matches(conditions: Sequence[ResponseCondition]) -> bool:
        message = ServiceResponse(outcome.detail, is_text=True)
        return message.matches_any([condition for condition in conditions if condition.contains])

    if matches(request.unknown_if):
        return replace(outcome, type=INFO, is_served=False, is_declared=True)
    if matches(request.fail_if):
        return replace(outcome, type=FAIL, is_declared=True)
    constant_part = max(_WHOLE_WORDS.findall(outcome.detail), key=len, default="")
    return replace(
        outcome, condition=f"{{contains: {json.dumps(constant_part or outcome.detail)}}}"
    )
