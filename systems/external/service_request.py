"""Send one request to one service, for a custom operation, a property or a one-shot job."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import parse_qs, urlsplit

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import (
    PathNotFoundError,
    find_path_error,
    parse_body,
    select_path,
)
from weaklink.harness.base.options import OptionError
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.requests import (
    EXIT_STATUS,
    QueryResult,
    RequestKind,
    ServiceRequest,
)
from weaklink.harness.history.op import OK, Op
from weaklink.systems.external.bootstrap import CommandResult, capture_command
from weaklink.systems.external.clients.envelope import find_error_envelope
from weaklink.systems.external.clients.http import (
    NO_CONTENT,
    HttpClientFactory,
    HttpTemplateClient,
    check_http_requests,
)
from weaklink.systems.external.clients.http_query import fetch_pages
from weaklink.systems.external.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.systems.external.clients.redis import (
    RedisClientFactory,
    RedisTemplateClient,
    had_no_effect,
)
from weaklink.systems.external.clients.request_rendering import (
    check_placeholders,
    render_text,
    render_value,
)
from weaklink.systems.external.clients.response import (
    NOT_FOUND_CODE,
    DeclaredOutcome,
    ServiceResponse,
    check_paths,
    classify_response,
    complete_with_captures,
)
from weaklink.systems.external.clients.sql import (
    IdleSqlSessions,
    SqlRequestExecutor,
    check_statements,
)
from weaklink.systems.external.sql import SqlClient


class RequestTarget(Struct, frozen=True):
    """The destination of a request.

    Attributes:
        node: The node's address.
        url: The node's URL, which may include a password.
        directory: The node's working directory, in which commands run.
        environment: The node's environment variables, which commands receive.
    """

    node: NodeAddress
    url: str = ""
    directory: str = ""
    environment: Mapping[str, str] = {}

    async def run_command(self, command: Sequence[Any]) -> CommandResult:
        """Run a command with the node's directory and environment."""
        arguments = [str(arg) for arg in command]
        return await capture_command(arguments, self.directory, self.environment)

    def make_redis_client(self) -> RedisTemplateClient:
        """Return a Redis client that connects on its first command."""
        password = urlsplit(self.url).password or ""
        return RedisTemplateClient(RedisClientFactory({}, password=password), self.node)


def check_request(request: ServiceRequest, known_names: Collection[str]) -> Iterator[OptionError]:
    """Yield an error for each invalid placeholder or response path in a plan's request.

    `known_names` are the placeholders that the request may use. Each error's location is given
    relative to the request.
    """
    if request.kind is RequestKind.HTTP:
        yield from check_http_requests((), request, known_names)
    else:
        yield from check_paths((), request, known_names)
    if request.next_page and (error := find_path_error(request.next_page.path)):
        yield OptionError(("next_page", "path"), error)
    if request.next_page and (name := request.next_page.page_parameter):
        url = urlsplit(getattr(request, request.method) if request.kind is RequestKind.HTTP else "")
        if not parse_qs(url.query).get(name, [""])[0].isdecimal():
            message = f"the URL must select the first page; add `{name}=0` or `{name}=1` to it"
            yield OptionError(("next_page", "page_parameter"), message)
    yield from check_statements(("sql",), request.sql, known_names)
    yield from check_placeholders(("redis",), request.redis, known_names)
    yield from check_placeholders(("run",), request.run, known_names)


async def send_query(
    query: ServiceRequest,
    target: RequestTarget,
    placeholders: Mapping[str, Any],
    idle_sessions: IdleSqlSessions,
) -> QueryResult:
    """Send a query that checks one of the plan's properties, and return its result.

    An SQL query may leave its connection in `idle_sessions`, which the caller must close.

    Returns:
        The rows of an SQL statement, the reply to a Redis command, the body of an HTTP response, or
            the output of a command; or the part of these at `value_path`. If `value_path` is
            `EXIT_STATUS`, a command's result is its error message, or None if it succeeded.

    Raises:
        PathNotFoundError: If `value_path` does not fit the response.
        Exception: Whatever the client library raises if the query cannot be executed.
    """
    path = render_text(query.value_path, placeholders)
    try:
        if query.kind is RequestKind.HTTP:
            return await _send_http_query(query, target, placeholders, path)
        return await _send_other_query(query, target, placeholders, path, idle_sessions)
    except (DefiniteFailureError, IndeterminateError) as error:
        message = (
            error.args[-1] if error.args[1:] else "the response matches `fail_on` or `fail_if`"
        )
        raise InfrastructureError(message, code=ErrorCode.INVALID_RESPONSE) from error


async def _send_http_query(
    query: ServiceRequest, target: RequestTarget, placeholders: Mapping[str, Any], path: str
) -> QueryResult:
    """Send an HTTP query to `target`, and return the selected part of the response.

    `placeholders` has the values to substitute into the query. `path` selects a header or a part of
    the body.
    """
    response = await fetch_pages(query, target.node, placeholders, path)
    if response is None:
        return QueryResult(None, not_found=True)
    if (header := response.select_header(path)) is not None:
        return QueryResult(header, is_text=True)
    if response.status == NO_CONTENT:
        return QueryResult(None, is_text=True)
    try:
        value = select_path(response.body, path)
    except PathNotFoundError:
        if response.status in query.not_found_on:
            return QueryResult(None, not_found=True)
        raise
    return QueryResult(value, response.is_text)


async def _send_other_query(
    query: ServiceRequest,
    target: RequestTarget,
    placeholders: Mapping[str, Any],
    path: str,
    idle_sessions: IdleSqlSessions,
) -> QueryResult:
    """Execute a non-HTTP query on `target`: SQL, a Redis command or a local command.

    `placeholders` has the values to substitute into the query. `path` selects the part of the
    response to return, and "" selects the whole response.
    """
    if query.kind is RequestKind.RUN:
        result = await target.run_command(render_value(query.run, placeholders))
        response = _parse_output(result)
        outcome = classify_response(query, response, is_success=not result.exit_status)
        if path == EXIT_STATUS:
            is_ok = outcome is DeclaredOutcome.OK
            return QueryResult(None if is_ok else str(result.to_error()), is_text=True)
        if outcome is None:
            raise result.to_error()
        whole = response.body
    elif query.kind is RequestKind.SQL:
        executor = SqlRequestExecutor(query, target.url, target.node, placeholders)
        whole, response = await executor.fetch_rows(idle_sessions)
        outcome = classify_response(query, response, is_success=True)
    else:
        whole, body = await _send_redis_query(render_value(query.redis, placeholders), target)
        response = ServiceResponse(body, is_text=True)
        outcome = classify_response(query, response, is_success=True)
    if outcome is DeclaredOutcome.NOT_FOUND:
        return QueryResult(None, not_found=True)
    if not path:
        return QueryResult(whole, response.is_text)
    try:
        value = select_path(response.body, path)
    except PathNotFoundError:
        if whole not in (None, []):
            raise
        value = whole
    # A path such as `[0].status` must not turn "no rows" into a row with a null.
    return QueryResult(whole if value is None and whole == [] else value, response.is_text)


async def _send_redis_query(command: list[Any], target: RequestTarget) -> tuple[Any, Any]:
    """Send a Redis command, and repeat a scan until its cursor is 0.

    Returns:
        The result, and the reply to which paths apply. These differ only for a scan, whose result
            is its distinct elements, and whose reply is `["0", elements]`.
    """
    client, name = target.make_redis_client(), str(command[0]).upper()
    try:
        _, reply = await client.execute(command)
        if name not in ("SCAN", "SSCAN", "HSCAN", "ZSCAN"):
            return reply, reply
        (cursor, found), position = reply, 1 if name == "SCAN" else 2
        while cursor != "0":
            command = [*command[:position], cursor, *command[position + 1 :]]
            _, (cursor, more) = await client.execute(command)
            found += more
    finally:
        await client.close()
    options = {str(arg).upper() for arg in command[position + 1 :]}
    width = 2 if name in ("HSCAN", "ZSCAN") and not options & {"NOVALUES", "NOSCORES"} else 1
    # A scan may return an element more than once.
    entries = {found[i]: found[i : i + width] for i in range(0, len(found), width)}
    elements = [part for entry in entries.values() for part in entry]
    return elements, [cursor, elements]


def _parse_output(result: CommandResult) -> ServiceResponse:
    """Convert a command's standard output and exit status to a ServiceResponse."""
    return ServiceResponse(*parse_body(result.stdout), status=result.exit_status)


class ServiceClient:
    """A client that sends each custom operation's request to that operation's target.

    Args:
        requests: The request of each operation.
        targets: The destination of each operation.
        placeholders: The placeholders of the services.
    """

    def __init__(
        self,
        requests: Mapping[str, ServiceRequest],
        targets: Mapping[str, RequestTarget],
        placeholders: Mapping[str, Any],
    ) -> None:
        """Create a client that sends the requests that a plan defines for its operations.

        `requests` and `targets` map each operation name to its request and to the node that
        receives the request. `placeholders` has the values of placeholders that all requests share,
        such as service URLs.
        """
        self._requests, self._targets, self._placeholders = requests, targets, placeholders
        # The connections, by operation name.
        self._http: dict[str, HttpTemplateClient] = {}
        self._sql: dict[str, SqlClient] = {}
        self._redis: dict[str, RedisTemplateClient] = {}

    async def invoke(self, op: Op) -> Op:
        """Send the request that the plan defines for `op`, once, and return the completion.

        Its value is always a mapping: the generated fields, and for `ok` also the captured ones.
        """
        request, target = self._requests[op.f], self._targets[op.f]
        placeholders = {**self._placeholders, **op.value}
        if request.kind is RequestKind.RUN:
            response = await _run_command(request, target, placeholders)
        elif request.kind is RequestKind.HTTP:
            if op.f not in self._http:
                self._http[op.f] = HttpTemplateClient(HttpClientFactory({}), target.node)
            reply = await self._http[op.f].send(request, placeholders)
            if reply.not_found and (request.capture or not request.get):
                raise DefiniteFailureError(NOT_FOUND_CODE)
            response = reply.parsed
            error = find_error_envelope(request, response, *request.capture.values())
            if error and not reply.not_found:
                remedy = "classify it with `fail_if` or `ok_if`"
                raise IndeterminateError("unconfirmed", f"{error}; {remedy}")
        elif request.kind is RequestKind.SQL:
            if op.f not in self._sql:
                executor = SqlRequestExecutor(request, target.url, target.node, self._placeholders)
                self._sql[op.f] = SqlClient(target.node.name, executor, executor.connect)
            completion = await self._sql[op.f].invoke(op)
            if completion.type != OK:
                return completion
            response = completion.value
            _confirm_success(request, response, is_success=True)
        else:
            if op.f not in self._redis:
                self._redis[op.f] = target.make_redis_client()
            command = render_value(request.redis, placeholders)
            _, body = await self._redis[op.f].execute(command)
            response = ServiceResponse(body, is_text=True)
            if not _confirm_success(request, response, is_success=not had_no_effect(command, body)):
                raise DefiniteFailureError("refused")
        completion = complete_with_captures(op, request, response, placeholders)
        if completion.error and response.status in request.not_found_on:
            raise DefiniteFailureError(NOT_FOUND_CODE)
        if request.kind is RequestKind.RUN:
            return completion
        return replace(completion, node=target.node.name)

    async def close(self) -> None:
        """Close all connections."""
        for clients in (self._http, self._sql, self._redis):
            for client in clients.values():
                await client.close()


def _confirm_success(
    request: ServiceRequest, response: ServiceResponse, *, is_success: bool
) -> bool:
    """Return whether `response` counts as a success under the plan's rules.

    `request` may declare conditions, such as `fail_if`, that override the protocol's own result.
    `is_success` is that result, such as whether a command exited with 0.

    Raises:
        DefiniteFailureError: If the conditions classify the response as a rejection or "not found".
    """
    outcome = classify_response(request, response, is_success=is_success)
    if outcome is DeclaredOutcome.NOT_FOUND:
        raise DefiniteFailureError(NOT_FOUND_CODE)
    return outcome is DeclaredOutcome.OK


async def _run_command(
    request: ServiceRequest, target: RequestTarget, placeholders: Mapping[str, Any]
) -> ServiceResponse:
    """Run the command of `request` on `target`, and return its output as a response.

    `placeholders` has the values to substitute into the command.

    Raises:
        DefiniteFailureError: If the program is missing, or the plan declares the result a failure.
        IndeterminateError: If the command fails otherwise, such as with a nonzero exit status. The
            command may have done part of its work.
    """
    try:
        result = await target.run_command(render_value(request.run, placeholders))
    except FileNotFoundError as error:
        raise DefiniteFailureError("unavailable", f"cannot find {error.filename}") from error
    response = _parse_output(result)
    if not _confirm_success(request, response, is_success=not result.exit_status):
        raise IndeterminateError("failed", str(result.to_error()))
    return response
