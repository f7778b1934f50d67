"""One request to one service, whatever that speaks: what clients do in a plan's own words, and what
is asked of a system to see whether a promise holds.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct, field

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.external_system import ExternalClient, NodeAddress, value_of
from weaklink.harness.contracts.properties import EXIT
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.systems.external.bootstrap import run
from weaklink.systems.external.clients.http import ByHttp, Http
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.outcome import Refused, Unsure
from weaklink.systems.external.clients.redis import ByRedis
from weaklink.systems.external.clients.sql import BySql
from weaklink.systems.external.clients.template import filled, picked, words_of, written
from weaklink.systems.external.placeholders import Command

HTTP, SQL, REDIS, RUN = "http", "sql", "redis", "run"  # what a service may be asked in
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


class Call(Http, frozen=True, forbid_unknown_fields=True):
    """A request by HTTP, or one of these: a statement of `sql`, or several; the words of a command
    of `redis`; or a command that is `run` beside weaklink. `at` is the service that is asked, where
    several could be, or whose folder and environment a command has."""

    at: str = ""
    sql: str | list[str] = ""
    redis: list[Any] = field(default_factory=list)
    run: Command = field(default_factory=list)

    @property
    def kind(self) -> str:
        """What it speaks. Raises ValueError."""
        given = [kind for kind in (SQL, REDIS, RUN) if getattr(self, kind)]
        if any((self.get, self.put, self.post, self.patch, self.delete)) or not given:
            given.append(HTTP)
            self.request()
        if len(given) > 1:
            raise ValueError(f"expected one request, got {' and '.join(given)}")
        return given[0]

    def check(self, known: Mapping[str, Any]) -> None:
        """Raises ValueError for a call that cannot be made with these words."""
        if self.kind == RUN:
            filled(self.run, known)
            return
        try:
            self._way("ask", "postgresql://" if self.kind == SQL else "", known)
        except ValueError as error:
            raise ValueError(str(error).partition(".ask: ")[2] or str(error)) from None

    def _way(self, f: str, url: str, known: Mapping[str, Any]) -> ByHttp | ByRedis | BySql:
        if self.kind == SQL:
            return BySql({"url": url, f: self.sql}, known=known)
        if self.kind == REDIS:
            return ByRedis({f: self.redis}, password=urlsplit(url).password or "", known=known)
        return ByHttp({f: self._http()}, known=known)

    def _http(self) -> Http:
        return Http(**{name: getattr(self, name) for name in Http.__struct_fields__})

    async def open(self, f: str, target: Target, known: Mapping[str, Any]) -> ExternalClient:
        """A client who makes this call."""
        return await self._way(f, target.url, known).open(target.place)

    async def answer(self, target: Target, words: Mapping[str, Any]) -> Any:
        """What it is answered as a question, in terms of JSON: rows of SQL, the reply of Redis,
        what stands at the way `value` in the answer to a request, or what a command prints; with
        the value `exit` why it failed, if it did. Raises whatever a library does where it could not
        be asked."""
        if self.kind == RUN:
            try:
                said = await target.run(filled(self.run, words))
            except InfrastructureError as error:
                if self.value != EXIT:
                    raise
                return str(error)
            return None if self.value == EXIT else value_of(said.encode())
        if self.kind == HTTP:
            async with Connection(target.place, limit=LIMIT) as http:
                got = await http.request(**self._http().sent(words))
                if self.is_expected(got.status_code):
                    return None
                got.raise_for_status()
                return picked(value_of(got.content.strip()), written(self.value, words))
        way = self._way("get", target.url, words)
        if isinstance(way, BySql):
            return await way.rows(target.place, words)
        client = await way.open(target.place)
        try:
            return (await client.invoke(invoke("get", dict(words)))).value
        finally:
            await client.close()


class CallClient:
    """One client, who makes each of these calls where its target is. `words` are those of services,
    which commands may name."""

    def __init__(
        self, calls: Mapping[str, Call], targets: Mapping[str, Target], words: Mapping[str, Any]
    ) -> None:
        self._calls, self._targets, self._words = calls, targets, words
        self._clients: dict[str, ExternalClient] = {}

    async def invoke(self, op: Op) -> Op:
        """Ask once."""
        call, words = self._calls[op.f], words_of(op)
        if call.kind == RUN:
            command = filled(call.run, {**self._words, **words})
            return await _run(op, self._targets[op.f], command)
        if op.f not in self._clients:
            self._clients[op.f] = await call.open(op.f, self._targets[op.f], words)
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
