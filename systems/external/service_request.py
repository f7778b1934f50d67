"""Send one request to one service, for a custom operation, a property or a one-shot job."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.literal_braces import protect_braces
from weaklink.harness.base.options import OptionError
from weaklink.harness.contracts.external_system import ExternalClient, NodeAddress, value_of
from weaklink.harness.contracts.requests import EXIT_STATUS, RequestKind, ServiceRequest
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.systems.external.bootstrap import run
from weaklink.systems.external.clients.http import ByHttp, check_http_requests, render_request
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.outcome import Refused, Unsure
from weaklink.systems.external.clients.redis import ByRedis
from weaklink.systems.external.clients.sql import BySql, SqlClientOptions, check_statements
from weaklink.systems.external.clients.template import (
    check_placeholders,
    filled,
    picked,
    words_of,
    written,
)

LIMIT = 5.0  # seconds for an answer to a question


class Target(Struct, frozen=True):
    """Where a call goes: the node's place, and its URL, which may have a password. A command is run
    in the node's folder, with its environment."""

    place: NodeAddress
    url: str = ""
    folder: str = ""
    environment: Mapping[str, str] = {}

    async def run(self, command: Sequence[Any]) -> str:
        """What a command says. Raises InfrastructureError where it fails."""
        return await run([str(word) for word in command], self.folder, self.environment)


def check_request(request: ServiceRequest, known: Collection[str]) -> Iterator[OptionError]:
    """Yield the errors in a request's placeholders, with paths relative to the request."""
    if request.kind is RequestKind.HTTP:
        yield from check_http_requests((), request, known)
    yield from check_statements(("sql",), request.sql, known)
    yield from check_placeholders(("redis",), request.redis, known)
    yield from check_placeholders(("run",), request.run, known)


def _sql_clients(f: str, request: ServiceRequest, target: Target) -> BySql:
    return BySql(SqlClientOptions(url=protect_braces(target.url), statements={f: request.sql}))


async def _open_client(f: str, request: ServiceRequest, target: Target) -> ExternalClient:
    """Open a client whose operation `f` sends the request."""
    if request.kind is RequestKind.SQL:
        return await _sql_clients(f, request, target).open(target.place)
    if request.kind is RequestKind.REDIS:
        password = urlsplit(target.url).password or ""
        return await ByRedis({f: request.redis}, password=password).open(target.place)
    return await ByHttp({f: request}).open(target.place)


async def send_query(query: ServiceRequest, target: Target, words: Mapping[str, Any]) -> Any:
    """Send a property's query, and return its result as JSON-compatible data.

    Returns:
        The rows of an SQL statement, the reply to a Redis command, the value at `value_path` in an
        HTTP response, or the output of a command. If `value_path` is `EXIT_STATUS`, a command's
        result is its error message, or None if it succeeded.

    Raises:
        Exception: Whatever the client library raises if the query cannot be executed.
    """
    if query.kind is RequestKind.RUN:
        try:
            output = await target.run(filled(query.run, words))
        except InfrastructureError as error:
            if query.value_path != EXIT_STATUS:
                raise
            return str(error)
        return None if query.value_path == EXIT_STATUS else value_of(output.encode())
    if query.kind is RequestKind.HTTP:
        async with Connection(target.place, limit=LIMIT) as http:
            response = await http.request(**render_request(query, words))
            if query.handles(response.status_code):
                return None
            response.raise_for_status()
            return picked(value_of(response.content.strip()), written(query.value_path, words))
    if query.kind is RequestKind.SQL:
        return await _sql_clients("get", query, target).rows(target.place, words)
    client = await _open_client("get", query, target)
    try:
        return (await client.invoke(invoke("get", dict(words)))).value
    finally:
        await client.close()


class ServiceClient:
    """A client that sends each operation's request to that operation's target.

    `words` are the placeholders of the services, which commands may use.
    """

    def __init__(
        self,
        requests: Mapping[str, ServiceRequest],
        targets: Mapping[str, Target],
        words: Mapping[str, Any],
    ) -> None:
        self._requests, self._targets, self._words = requests, targets, words
        self._clients: dict[str, ExternalClient] = {}

    async def invoke(self, op: Op) -> Op:
        """Send the request once."""
        request, target = self._requests[op.f], self._targets[op.f]
        if request.kind is RequestKind.RUN:
            return await _run(op, target, filled(request.run, {**self._words, **words_of(op)}))
        if op.f not in self._clients:
            self._clients[op.f] = await _open_client(op.f, request, target)
        return await self._clients[op.f].invoke(op)

    async def close(self) -> None:
        """Close all connections."""
        for client in self._clients.values():
            await client.close()


async def _run(op: Op, target: Target, command: list[Any]) -> Op:
    """A command that fails may have done a part of its work."""
    try:
        await target.run(command)
    except FileNotFoundError as error:
        raise Refused("unavailable", f"there is no {error.filename}") from error
    except InfrastructureError as error:
        raise Unsure("failed", str(error)) from error
    return ok(op, op.value)
