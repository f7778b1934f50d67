"""Send requests to services, for a custom operation, a login, a property or a one-shot job."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar
from urllib.parse import parse_qs, unquote, urlsplit

from msgspec.structs import replace

from weaklink.harness.base.captured_secrets import register_captured_secret
from weaklink.harness.base.json_path import (
    find_path_error,
    parse_body,
)
from weaklink.harness.base.options import (
    OptionError,
    collect_errors,
    raise_errors,
)
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.client.envelope import find_error_envelope
from weaklink.harness.client.http import (
    HttpClientFactory,
    HttpTemplateClient,
    check_http_requests,
)
from weaklink.harness.client.http_session import HttpSession
from weaklink.harness.client.op_templates import (
    LOGIN,
    LOGIN_PREFIX,
    OperationTemplate,
    check_reference,
    find_login_references,
)
from weaklink.harness.client.outcome import (
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
)
from weaklink.harness.client.redis import (
    RedisClientFactory,
    RedisTemplateClient,
    had_no_effect,
)
from weaklink.harness.client.request_list import send_in_order
from weaklink.harness.client.request_rendering import (
    check_placeholders,
    render_value,
)
from weaklink.harness.client.requests import (
    RequestKind,
    ServiceRequest,
)
from weaklink.harness.client.response import (
    NOT_FOUND_CODE,
    DeclaredOutcome,
    ServiceResponse,
    check_paths,
    classify_response,
    complete_with_captures,
)
from weaklink.harness.client.services import CommandResult, MultiServiceSystem, RequestTarget
from weaklink.harness.client.sql import (
    SqlRequestExecutor,
    check_statements,
)
from weaklink.harness.client.sql_session import SqlClient
from weaklink.harness.contracts.external_system import (
    NodeAddresses,
)
from weaklink.harness.contracts.system import check_node
from weaklink.harness.history.op import FAIL, OK, Op, invoke

RequestT = TypeVar("RequestT", bound=ServiceRequest)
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


def check_request_in_system(
    system: MultiServiceSystem,
    request: ServiceRequest,
    placeholders: Collection[str],
    login: OperationTemplate | None,
) -> list[OptionError]:
    """Apply `check_request` with `placeholders`, and those of the services and of the login."""
    known_names = [*placeholders, *system.placeholder_names]
    errors: list[OptionError] = []
    if login:
        for path, name in find_login_references(request):
            errors += check_reference(path, f"{LOGIN}.{name}", {LOGIN: login})
            known_names.append(LOGIN_PREFIX + name)
    errors += check_request(request, known_names)
    return errors


def resolve_request(
    system: MultiServiceSystem,
    request: RequestT,
    placeholders: Collection[str] = (),
    login: OperationTemplate | None = None,
) -> RequestT:
    """Validate a request, and return it with its `service` filled in.

    Args:
        system: The services that could receive it.
        request: The request as the plan has it.
        placeholders: The placeholders that it may use, besides those of the services.
        login: The login step, whose fields it may use too.

    Raises:
        OptionErrors: With paths relative to the request.
    """
    errors = check_request_in_system(system, request, placeholders, login)
    with collect_errors(errors):
        request = replace(request, service=system.route_request(request))
        if request.node:
            all_nodes = [node for nodes in system.services.values() for node in nodes]
            nodes = system.services.get(request.service, all_nodes)
            errors += check_node(("node",), request.node, nodes)
    raise_errors(errors)
    return request


def make_redis_client(target: RequestTarget) -> RedisTemplateClient:
    """Return a Redis client that connects to `target` on its first command."""
    password = unquote(urlsplit(target.url).password or "")
    return RedisTemplateClient(RedisClientFactory({}, password=password), target.node)


async def run_on_target(target: RequestTarget, command: Sequence[Any]) -> CommandResult:
    """Run a command in the directory and environment of `target`, or in its container."""
    arguments = [str(arg) for arg in command]
    trace_request(shlex.join(arguments))
    result = await target.capture_command([*target.node.exec_prefix, *arguments])
    trace_response(f"exit status {result.exit_status}", result.stdout, result.stderr)
    return result


def parse_output(result: CommandResult) -> ServiceResponse:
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
                self._redis[key] = make_redis_client(target)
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


def make_sender(
    system: MultiServiceSystem, addresses: NodeAddresses, node_index: int = 0
) -> RequestSender:
    """Return a sender of routed requests. `node_index` selects among the replicas of a program."""
    resolve = partial(system.resolve_target, addresses=addresses, node_index=node_index)
    return RequestSender(resolve, system.url_placeholders(addresses))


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


async def capture_values(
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
        result = await run_on_target(target, render_value(request.run, placeholders))
    except FileNotFoundError as error:
        raise DefiniteFailureError("unavailable", f"cannot find {error.filename}") from error
    response = parse_output(result)
    if not _confirm_success(request, response, is_success=not result.exit_status):
        raise IndeterminateError("failed", str(result.to_error()))
    return response
