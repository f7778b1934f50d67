"""Send requests to services, for a custom operation, a login, a property or a one-shot job."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.captured_secrets import register_captured_secret
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import (
    PathNotFoundError,
    find_path_error,
    parse_body,
    select_path,
)
from weaklink.harness.base.options import OptionError
from weaklink.harness.base.request_trace import trace_request, trace_response, trace_step
from weaklink.harness.client.envelope import find_error_envelope
from weaklink.harness.client.http import (
    NO_CONTENT,
    HttpClientFactory,
    HttpTemplateClient,
    check_http_requests,
)
from weaklink.harness.client.http_query import fetch_pages
from weaklink.harness.client.http_session import HttpSession
from weaklink.harness.client.outcome import (
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
    describe_failure,
)
from weaklink.harness.client.redis import (
    RedisClientFactory,
    RedisTemplateClient,
    had_no_effect,
)
from weaklink.harness.client.request_list import send_in_order
from weaklink.harness.client.request_rendering import (
    check_placeholders,
    render_text,
    render_value,
)
from weaklink.harness.client.response import (
    NOT_FOUND_CODE,
    DeclaredOutcome,
    ServiceResponse,
    check_paths,
    classify_response,
    complete_with_captures,
)
from weaklink.harness.client.sql import (
    IdleSqlSessions,
    SqlRequestExecutor,
    check_statements,
)
from weaklink.harness.client.sql_session import SqlClient
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.op_templates import LOGIN_PREFIX
from weaklink.harness.contracts.requests import (
    EXIT_STATUS,
    ChainedQuery,
    QueryResult,
    RequestKind,
    ServiceRequest,
)
from weaklink.harness.history.op import FAIL, OK, Op, invoke
from weaklink.systems.services.commands import CommandResult, capture_command
from weaklink.systems.services.login import SessionKeeper

_LOGIN_PAGE = re.compile(r"(log|sign)[-_]?in", re.IGNORECASE)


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
        trace_request(shlex.join(arguments))
        result = await capture_command(
            [*self.node.exec_prefix, *arguments], self.directory, self.environment
        )
        trace_response(f"exit status {result.exit_status}", result.stdout, result.stderr)
        return result

    def make_redis_client(self) -> RedisTemplateClient:
        """Return a Redis client that connects on its first command."""
        password = unquote(urlsplit(self.url).password or "")
        return RedisTemplateClient(RedisClientFactory({}, password=password), self.node)


TargetResolver = Callable[[ServiceRequest], RequestTarget]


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
    resolve_target: TargetResolver,
    placeholders: Mapping[str, Any],
    idle_sessions: IdleSqlSessions,
    sessions: SessionKeeper,
) -> QueryResult:
    """Send a query that checks one of the plan's properties, and return its result.

    An SQL query may leave its connection in `idle_sessions`, which the caller must close. If the
    server no longer accepts the session from `sessions`, the query is repeated after a new login.

    Returns:
        The rows of an SQL statement, the reply to a Redis command, the body of an HTTP response, or
            the output of a command; or the part of these at `value_path`. If `value_path` is
            `EXIT_STATUS`, a command's result is its error message, or None if it succeeded.

    Raises:
        PathNotFoundError: If `value_path` does not fit the response.
        Exception: Whatever the client library raises if the query cannot be executed.
    """
    preceding = query.preceding if isinstance(query, ChainedQuery) else ()
    target = resolve_target(query)

    async def send(session: HttpSession) -> QueryResult:
        values = {**session.placeholders, **placeholders}
        if preceding:
            try:
                sender = RequestSender(resolve_target, values)
                values |= await _capture_values(sender, preceding, {}, session)
            except (DefiniteFailureError, IndeterminateError) as error:
                if error.args[0] == NOT_FOUND_CODE:
                    return QueryResult(None, not_found=True)
                raise
        path = render_text(query.value_path, values)
        if query.kind is RequestKind.HTTP:
            return await _send_http_query(query, target, values, path, session)
        return await _send_other_query(query, target, values, path, idle_sessions)

    try:
        session = await sessions.get_session([*preceding, query])
        try:
            return await send(session)
        except (InfrastructureError, DefiniteFailureError, IndeterminateError):
            if not (sessions.has_login and session.is_rejected):
                raise
        return await send(await sessions.get_session([*preceding, query]))
    except (DefiniteFailureError, IndeterminateError) as error:
        has_message = error.args[1:] and not str(error.args[0]).startswith("status-")
        message = error.args[-1] if has_message else describe_failure(error)
        raise InfrastructureError(message, code=ErrorCode.INVALID_RESPONSE) from error


async def _send_http_query(
    query: ServiceRequest,
    target: RequestTarget,
    placeholders: Mapping[str, Any],
    path: str,
    session: HttpSession,
) -> QueryResult:
    """Send an HTTP query to `target`, and return the selected part of the response.

    `placeholders` has the values to substitute into the query. `path` selects a header or a part of
    the body.
    """
    response = await fetch_pages(query, target.node, placeholders, path, session)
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


class RequestSender:
    """Sends lists of requests to services, and keeps its connections open until it is closed.

    Args:
        resolve_target: Returns the destination of a request.
        placeholders: The placeholders that all requests share, such as the URLs of services.
    """

    def __init__(self, resolve_target: TargetResolver, placeholders: Mapping[str, Any]) -> None:
        self._resolve_target, self._placeholders = resolve_target, placeholders
        # The connections, by operation name and position of the request.
        self._targets: dict[tuple[str, int], RequestTarget] = {}
        self._http: dict[tuple[str, int], HttpTemplateClient] = {}
        self._sql: dict[tuple[str, int], SqlClient] = {}
        self._redis: dict[tuple[str, int], RedisTemplateClient] = {}

    async def perform(
        self,
        op: Op,
        requests: Sequence[ServiceRequest],
        session: HttpSession,
        *,
        captures_secrets: bool = False,
    ) -> Op:
        """Send the requests of `op` in order, once each, and return its `ok` completion.

        The value of the completion is a mapping of the generated and the captured fields. With
        `captures_secrets`, each captured value is redacted, even if a later request fails.

        Raises:
            DefiniteFailureError: If the operation had no effect.
            Exception: Any other exception means that the outcome is unknown.
        """

        async def send(index: int) -> Op:
            nonlocal op
            op = await self._send(op, index, requests[index], session)
            for name in requests[index].capture if captures_secrets else ():
                register_captured_secret(op.value.get(name))
            if op.error and index < len(requests) - 1:  # A later request may need the value.
                raise IndeterminateError(*op.error)
            return op

        return await send_in_order(requests, send)

    async def _send(self, op: Op, index: int, request: ServiceRequest, session: HttpSession) -> Op:
        """Send one request of `op`, and return `op` as `ok`, with the fields that it captured."""
        key = op.f, index
        if key not in self._targets:
            self._targets[key] = self._resolve_target(request)
        target = self._targets[key]
        placeholders = {**self._placeholders, **session.placeholders, **op.value}
        if request.kind is RequestKind.RUN:
            response = await _run_command(request, target, placeholders)
        elif request.kind is RequestKind.HTTP:
            if key not in self._http:
                self._http[key] = HttpTemplateClient(HttpClientFactory({}), target.node)
            reply = await self._http[key].send(request, placeholders, session)
            if reply.not_found and (request.capture or not request.get):
                raise DefiniteFailureError(NOT_FOUND_CODE)
            response = reply.parsed
            error = find_error_envelope(request, response, *request.capture.values())
            if error and not reply.not_found:
                remedy = "classify it with `fail_if` or `ok_if`"
                raise IndeterminateError("unconfirmed", f"{error}; {remedy}")
        elif request.kind is RequestKind.SQL:
            if key not in self._sql:
                executor = SqlRequestExecutor(request, target.url, target.node, {})
                self._sql[key] = SqlClient(target.node.name, executor, executor.connect)
            response = _unwrap_completion(await self._sql[key].invoke(invoke(op.f, placeholders)))
            _confirm_success(request, response, is_success=True)
        else:
            if key not in self._redis:
                self._redis[key] = target.make_redis_client()
            command = render_value(request.redis, placeholders)
            _, body = await self._redis[key].execute(command)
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


def _unwrap_completion(completion: Op) -> ServiceResponse:
    """Return the response in an SQL client's completion, or raise its failure."""
    if completion.type == OK:
        response: ServiceResponse = completion.value
        return response
    args = completion.error if isinstance(completion.error, list) else [completion.error]
    error: DefiniteFailureError | IndeterminateError
    if completion.type != FAIL:
        error = IndeterminateError(*args)
    else:  # Only `fail_if` gives this error without a message.
        error = (DeclaredFailureError if args == ["refused"] else DefiniteFailureError)(*args)
    error.node = completion.node or ""
    raise error


async def _capture_values(
    sender: RequestSender,
    requests: Sequence[ServiceRequest],
    values: Mapping[str, Any],
    session: HttpSession,
    *,
    are_secret: bool = False,
) -> dict[str, Any]:
    """Send requests that prepare others, close `sender`, and return `values` with the captures."""
    try:
        completion = await sender.perform(
            invoke("prepare", values), requests, session, captures_secrets=are_secret
        )
    finally:
        await sender.close()
    if completion.error:
        raise IndeterminateError(*completion.error)
    return dict(completion.value)


async def log_in(
    sender: RequestSender, requests: Sequence[ServiceRequest], values: Mapping[str, Any]
) -> HttpSession:
    """Send the requests of the login step, close `sender`, and return the new session.

    `values` are the generated values of the requests. Every captured value is a secret.

    Raises:
        Exception: If a request or a capture fails.
    """
    session = HttpSession()
    trace_step("login")
    fields = await _capture_values(sender, requests, values, session, are_secret=True)
    trace_step("logged in")
    # Another GET may only fetch a CSRF token from a page to which successful writes redirect.
    paths = [it.post or it.get for it in requests if it.post or _LOGIN_PAGE.search(it.get)]
    session.complete_login({LOGIN_PREFIX + name: it for name, it in fields.items()}, paths)
    return session


class ServiceClient:
    """A client that performs custom operations in one session.

    Args:
        requests: The requests of each operation.
        sender: Sends the requests.
        sessions: Provides the session.
        login_wait_s: How long an operation waits for the login before it fails, in seconds.
    """

    def __init__(
        self,
        requests: Mapping[str, Sequence[ServiceRequest]],
        sender: RequestSender,
        sessions: SessionKeeper,
        login_wait_s: float | None = None,
    ) -> None:
        self._requests, self._sender = requests, sender
        self._sessions, self._login_wait_s = sessions, login_wait_s

    async def invoke(self, op: Op) -> Op:
        """Log in if necessary, and then perform `op` as `RequestSender.perform` does."""
        requests = self._requests[op.f]
        session = await self._sessions.get_session(requests, self._login_wait_s)
        return await self._sender.perform(op, requests, session)

    async def close(self) -> None:
        """Close all connections."""
        self._sessions.close()
        await self._sender.close()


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
