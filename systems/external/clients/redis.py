"""Clients over Redis' protocol: an operation is a command."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.contracts.external_system import ExternalClient, NodeAddress, error_text
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ok
from weaklink.systems.external.clients.outcome import Refused, granted
from weaklink.systems.external.clients.template import READS, TAKES, filled, words_of


class ByRedis:
    """Words of a command by operation, as one types them. `follow` says whether clients go on to
    the node that another one names (MOVED, in a cluster), whose place `find` gives."""

    def __init__(
        self,
        commands: Mapping[str, list[Any]],
        follow: bool = False,
        find: Callable[[str], NodeAddress | None] = lambda name: None,
        password: str = "",
    ) -> None:
        self.supports = frozenset(commands)
        self.reads = self.supports & READS
        self.commands, self.follow, self.find = commands, follow, find
        self.password = password

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client that connects when it first asks."""
        return RedisClient(self, place)


class RedisClient:
    """A client at one node, which asks one thing at a time."""

    def __init__(self, way: ByRedis, place: NodeAddress) -> None:
        self._way, self._place = way, place
        self._connections: dict[NodeId, _Connection] = {}

    async def invoke(self, op: Op) -> Op:
        """Ask once."""
        words = [_written(word) for word in filled(self._way.commands[op.f], words_of(op))]
        place = self._place
        try:
            answer = await self._ask(place, words)
        except Refused as error:
            kind, *rest = str(error.args[1]).split() or [""]
            if not self._way.follow or kind != "MOVED" or not rest:
                raise
            found = self._way.find(rest[-1])
            if found is None:
                raise Refused("not-leader", f"it names {rest[-1]}, which is no node") from None
            place = found
            answer = await self._ask(place, words)
        if words[0].upper() == b"HGETALL" and isinstance(answer, list):
            answer = dict(zip(answer[::2], answer[1::2], strict=True))
        granted(op, answer)
        return ok(op, answer if op.f in READS | TAKES else op.value, node=place.name)

    async def _ask(self, place: NodeAddress, words: list[bytes]) -> Any:
        connection = self._connections.pop(place.name, None)
        if connection is None:
            try:
                streams = await asyncio.open_connection(place.address, place.ports["client"])
            except OSError as error:
                raise Refused("unavailable", error_text(error)) from error
            connection = _Connection(*streams)
            if self._way.password:
                await connection.ask([b"AUTH", self._way.password.encode()])
        try:
            answer = await connection.ask(words)
        except BaseException:  # or the next one would get this answer
            connection.close()
            raise
        self._connections[place.name] = connection
        if isinstance(answer, Refused):
            raise answer
        return answer

    async def close(self) -> None:
        """Close the connections."""
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()


class _Connection:
    """Redis' protocol, RESP2."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def ask(self, words: list[bytes]) -> Any:
        """The answer to a command; Refused, not raised, where it is an error."""
        parts = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
        self._writer.write(b"*%d\r\n%b" % (len(words), parts))
        return await self._read()

    async def _read(self) -> Any:
        line = await self._reader.readuntil(b"\r\n")
        kind, rest = line[:1], line[1:-2]
        if kind == b"-":
            return Refused("refused", rest.decode(errors="replace"))
        if kind == b"$":
            size = int(rest)
            if size < 0:
                return None
            return (await self._reader.readexactly(size + 2))[:-2].decode(errors="replace")
        if kind == b"*":
            parts = [await self._read() for _ in range(int(rest))]
            if wrong := next((part for part in parts if isinstance(part, Refused)), None):
                raise InfrastructureError(
                    f"a part of the answer is an error: {wrong.args[1]}",
                    code=ErrorCode.INVALID_RESPONSE,
                )
            return parts if int(rest) >= 0 else None
        if kind == b":":
            return int(rest)
        if kind == b"+":
            return rest.decode(errors="replace")
        raise InfrastructureError(
            f"{shortened(repr(line), 100)} is no answer of Redis' protocol",
            code=ErrorCode.INVALID_RESPONSE,
        )

    def close(self) -> None:
        self._writer.close()


def _written(word: Any) -> bytes:
    return (word if isinstance(word, str) else json.dumps(word)).encode()
