"""Send one request to one service, for a custom operation, a property or a one-shot job."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.json_path import parse_body, select_path
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.options import OptionError
from weaklink.harness.contracts.external_system import (
    ExternalClient,
    NodeAddress,
)
from weaklink.harness.contracts.requests import (
    EXIT_STATUS,
    QueryResult,
    RequestKind,
    ServiceRequest,
)
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.systems.external.bootstrap import run_local_command
from weaklink.systems.external.clients.http import (
    HttpClientFactory,
    check_http_requests,
    render_request,
)
from weaklink.systems.external.clients.http_transport import NodeHttpConnection
from weaklink.systems.external.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.systems.external.clients.redis import RedisClientFactory
from weaklink.systems.external.clients.request_rendering import (
    check_placeholders,
    op_placeholders,
    render_text,
    render_value,
)
from weaklink.systems.external.clients.sql import (
    SqlClientFactory,
    SqlClientOptions,
    check_statements,
)

QUERY_TIMEOUT_S = 5.0  # The time limit of a property's HTTP query.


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

    async def run_command(self, command: Sequence[Any]) -> str:
        """Run a command with the node's directory and environment, and return its output.

        Raises:
            InfrastructureError: If the command exits with a nonzero status.
        """
        return await run_local_command(
            [str(arg) for arg in command], self.directory, self.environment
        )


def check_request(request: ServiceRequest, known_names: Collection[str]) -> Iterator[OptionError]:
    """Yield the errors in a request's placeholders, with paths relative to the request."""
    if request.kind is RequestKind.HTTP:
        yield from check_http_requests((), request, known_names)
    yield from check_statements(("sql",), request.sql, known_names)
    yield from check_placeholders(("redis",), request.redis, known_names)
    yield from check_placeholders(("run",), request.run, known_names)


def _make_sql_factory(f: str, request: ServiceRequest, target: RequestTarget) -> SqlClientFactory:
    """Create a factory of SQL clients that run the statement in `request` as operation `f`."""
    return SqlClientFactory(
        SqlClientOptions(url=protect_braces(target.url), statements={f: request.sql})
    )


async def _open_client(f: str, request: ServiceRequest, target: RequestTarget) -> ExternalClient:
    """Open an SQL, Redis or HTTP client that sends `request` for each operation named `f`."""
    if request.kind is RequestKind.SQL:
        return await _make_sql_factory(f, request, target).open(target.node)
    if request.kind is RequestKind.REDIS:
        password = urlsplit(target.url).password or ""
        return await RedisClientFactory({f: request.redis}, password=password).open(target.node)
    return await HttpClientFactory({f: request}).open(target.node)


async def send_query(
    query: ServiceRequest, target: RequestTarget, placeholders: Mapping[str, Any]
) -> QueryResult:
    """Send a query that checks one of the plan's properties, and return its result.

    Returns:
        The rows of an SQL statement, the reply to a Redis command, the body of an HTTP response, or
            the output of a command; or the part of these at `value_path`. If `value_path` is
            `EXIT_STATUS`, a command's result is its error message, or None if it succeeded.

    Raises:
        PathNotFoundError: If `value_path` does not fit the response.
        Exception: Whatever the client library raises if the query cannot be executed.
    """
    path = render_text(query.value_path, placeholders)
    if query.kind is RequestKind.RUN:
        try:
            output = await target.run_command(render_value(query.run, placeholders))
        except InfrastructureError as error:
            if path != EXIT_STATUS:
                raise
            return QueryResult(str(error), is_text=True)
        return QueryResult(None) if path == EXIT_STATUS else _select(*parse_body(output), path)
    if query.kind is RequestKind.HTTP:
        async with NodeHttpConnection(target.node, timeout_s=QUERY_TIMEOUT_S) as http:
            response = await http.request(**render_request(query, placeholders))
        if response.status_code in (404, 410) or query.handles_status(response.status_code):
            return QueryResult(None, not_found=True)
        response.raise_for_status()
        return _select(*parse_body(response.text, response.headers.get("content-type", "")), path)
    if query.kind is RequestKind.SQL:
        factory = _make_sql_factory("get", query, target)
        names, rows = await factory.fetch_rows(target.node, placeholders)
        if not (path and rows):
            return QueryResult(rows)
        return _select([dict(zip(names, row, strict=True)) for row in rows], False, path)
    client = await _open_client("get", query, target)
    try:
        return _select((await client.invoke(invoke("get", dict(placeholders)))).value, True, path)
    finally:
        await client.close()


def _select(document: Any, is_text: bool, path: str) -> QueryResult:
    return QueryResult(None if document is None else select_path(document, path), is_text)


class ServiceClient:
    """A client that sends each operation's request to that operation's target.

    Args:
        requests: The request of each operation.
        targets: The destination of each operation.
        placeholders: The placeholders of the services, which commands may use.
    """

    def __init__(
        self,
        requests: Mapping[str, ServiceRequest],
        targets: Mapping[str, RequestTarget],
        placeholders: Mapping[str, Any],
    ) -> None:
        self._requests, self._targets, self._placeholders = requests, targets, placeholders
        self._clients: dict[str, ExternalClient] = {}

    async def invoke(self, op: Op) -> Op:
        """Send the request that the plan defines for `op`, once, and return the completion."""
        request, target = self._requests[op.f], self._targets[op.f]
        if request.kind is RequestKind.RUN:
            return await _run_command_op(
                op, target, render_value(request.run, {**self._placeholders, **op_placeholders(op)})
            )
        if op.f not in self._clients:
            self._clients[op.f] = await _open_client(op.f, request, target)
        return await self._clients[op.f].invoke(op)

    async def close(self) -> None:
        """Close all connections."""
        for client in self._clients.values():
            await client.close()


async def _run_command_op(op: Op, target: RequestTarget, command: list[Any]) -> Op:
    """Run a command as an operation.

    A nonzero exit status is indeterminate, because the command may have done part of its work.
    """
    try:
        await target.run_command(command)
    except FileNotFoundError as error:
        raise DefiniteFailureError("unavailable", f"cannot find {error.filename}") from error
    except InfrastructureError as error:
        raise IndeterminateError("failed", str(error)) from error
    return ok(op, op.value)
