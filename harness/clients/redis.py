"""Redis protocol clients, which perform each operation as a templated command or transaction."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Annotated, Any, Literal

from msgspec import Meta, Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.declarations import (
    NO_DECLARATIONS,
    ErrorResponse,
    OutcomeDeclarations,
)
from weaklink.harness.clients.keepalive import connect_with_keepalive
from weaklink.harness.clients.outcome import (
    DefiniteFailureError,
    IndeterminateError,
    raise_if_rejected,
)
from weaklink.harness.clients.redis_errors import find_rejection_tag
from weaklink.harness.clients.request_rendering import (
    READ_OPERATIONS,
    TAKE_OPERATIONS,
    ClientOperation,
    format_text,
    op_placeholders,
    render_value,
)
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.clients.served import ERROR_REPLY
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, ok
from weaklink.harness.interfaces.external_system import ExternalClient, format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress

RedisCommand = Annotated[list[Any], Meta(min_length=1)]
RedisTransaction = dict[Literal["r", "w", "append", "d"], RedisCommand]
RedisCommands = dict[ClientOperation, RedisCommand | RedisTransaction]

SCAN_COMMANDS = frozenset(("SCAN", "SSCAN", "HSCAN", "ZSCAN"))
# Commands that reply with nil, 0 or an empty list if they changed nothing.
CONDITIONAL_COMMANDS = frozenset((
    "SETNX", "MSETNX", "HSETNX", "RENAMENX", "LPUSHX", "RPUSHX", "SMOVE", "COPY", "XADD", "LPOP",
    "RPOP", "SPOP", "BLPOP", "BRPOP", "LMOVE", "BLMOVE", "RPOPLPUSH", "BRPOPLPUSH", "ZPOPMIN",
    "ZPOPMAX", "BZPOPMIN", "BZPOPMAX", "LMPOP", "ZMPOP", "GETDEL",
))  # fmt: skip


def check_command_forms(commands: RedisCommands) -> Iterator[OptionError]:
    """Yield an error for each entry of the option `client.redis` that has the wrong form."""
    for f, command in commands.items():
        if f == "txn" and not isinstance(command, dict):
            message = "expected a mapping with commands for `r`, and for `w` or `append`"
            yield OptionError(("redis", f), message)
        elif f != "txn" and isinstance(command, dict):
            yield OptionError(("redis", f), 'expected a command, such as [GET, "k{key}"]')
        elif f == "txn" and "d" not in command and "delete" in commands:
            message = "required, because a client with `delete` also deletes in transactions"
            yield OptionError(("redis", f, "d"), message, OptionCode.MISSING_KEY)


class RedisClientFactory:
    """Creates Redis clients from command templates.

    Attributes:
        commands: The command name and arguments of each operation. For `txn`, those of each kind
            of micro-operation.
        follow_redirects: Whether clients follow the MOVED replies of Redis Cluster.
        resolve_node: Looks up a node by name or address.
        password: The password for AUTH, or "" for none.
        declarations: What the replies to all commands mean.
    """

    def __init__(
        self,
        commands: Mapping[str, list[Any] | Mapping[Any, list[Any]]],
        follow_redirects: bool = False,
        resolve_node: Callable[[str], NodeAddress | None] = lambda name: None,
        password: str = "",
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self.declarations = declarations
        self.supports = frozenset(commands)
        self.read_operations = self.supports & READ_OPERATIONS
        self.commands = commands
        self.follow_redirects = follow_redirects
        self.resolve_node = resolve_node
        self.password = password

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that connects on its first operation."""
        return RedisTemplateClient(self, node)


class RedisTemplateClient:
    """A client that sends templated Redis commands to one node, one at a time."""

    def __init__(self, factory: RedisClientFactory, node: NodeAddress) -> None:
        self._factory = factory
        self._node = node
        self._connections: dict[NodeId, _RespConnection] = {}

    @property
    def is_connected(self) -> bool:
        """Whether the next command can use an open connection to the client's node."""
        connection = self._connections.get(self._node.name)
        return connection is not None and not connection.is_stale

    async def invoke(self, op: Op) -> Op:
        """Send the operation's command, and return its `ok` completion."""
        template = self._factory.commands[op.f]
        if isinstance(template, Mapping):
            return await self._run_transaction(op, template)
        command = render_value(template, op_placeholders(op))
        node, reply = await self._execute_for(op, command)
        if str(command[0]).upper() in SCAN_COMMANDS:
            reply = await self.finish_scan(command, reply)
        raise_if_rejected(op, reply)
        if op.f in READ_OPERATIONS | TAKE_OPERATIONS:
            return ok(op, reply, node=node.name)
        if had_no_effect(command, reply):
            raise DefiniteFailureError("refused")
        return ok(op, op.value, node=node.name)

    async def _run_transaction(self, op: Op, templates: Mapping[str, list[Any]]) -> Op:
        commands = [["MULTI"]]
        for f, key, value in op.value:
            if f not in templates:
                raise DefiniteFailureError("failed", f"`client.redis.txn` has no command for `{f}`")
            commands.append(render_value(templates[f], {"key": key, "value": value}))
        node, replies = await self._execute_for(op, ["EXEC"], commands)
        if replies is None:
            raise DefiniteFailureError("refused", "the transaction was aborted")
        results = [
            [f, key, reply if f == "r" else value]
            for (f, key, value), reply in zip(op.value, replies, strict=True)
        ]
        return ok(op, results, node=node.name)

    async def finish_scan(self, command: Sequence[Any], first_reply: Any) -> list[Any]:
        """Repeat a scan until its cursor is 0, and return its distinct elements."""
        name = str(command[0]).upper()
        cursor_index = 1 if name == "SCAN" else 2
        options = command[cursor_index + 1 :]
        cursor, found = first_reply
        while str(cursor) != "0":
            _, (cursor, more) = await self.execute([*command[:cursor_index], cursor, *options])
            found += more

        has_values = {"NOVALUES", "NOSCORES"}.isdisjoint(str(word).upper() for word in options)
        width = 2 if name in ("HSCAN", "ZSCAN") and has_values else 1
        # A scan may return an element more than once.
        entries = {found[i]: found[i : i + width] for i in range(0, len(found), width)}
        return [part for entry in entries.values() for part in entry]

    async def _execute_for(
        self, op: Op, command: Sequence[Any], preceding: Sequence[Sequence[Any]] = ()
    ) -> tuple[NodeAddress, Any]:
        """Execute a command, and apply the plan's declarations to its reply or its error."""

        def apply_declarations(response: ServiceResponse) -> None:
            self._factory.declarations.raise_if_mismatch(op, response)
            self._factory.declarations.raise_if_declared(response)

        try:
            node, reply = await self.execute(command, preceding)
        except (DefiniteFailureError, IndeterminateError) as error:
            tag, message = error.args
            if tag in ("refused", ERROR_REPLY):
                apply_declarations(ErrorResponse(message, code=message.partition(" ")[0]))
            raise
        apply_declarations(ServiceResponse(reply, is_text=True))
        return node, reply

    async def execute(
        self, command: Sequence[Any], preceding: Sequence[Sequence[Any]] = ()
    ) -> tuple[NodeAddress, Any]:
        """Send a command, and follow at most one MOVED redirect.

        `preceding` are MULTI and the commands that it queues. They use the same connection.

        Returns:
            The node that replied, and its reply.

        Raises:
            DefiniteFailureError: If the command was not sent, or Redis rejected it.
            IndeterminateError: After any other error reply.
        """
        requests = []
        for words in (*preceding, command):
            trace_request(*words)
            requests.append([format_text(word).encode() for word in words])
        node = self._node
        try:
            reply = await self._send(node, requests)
        except DefiniteFailureError as error:
            # A redirect has the form "MOVED slot host:port".
            error_prefix, *rest = str(error.args[1]).split() or [""]
            if not self._factory.follow_redirects or error_prefix != "MOVED" or not rest:
                raise
            target = self._factory.resolve_node(rest[-1])
            if target is None:
                raise DefiniteFailureError(
                    "not-leader", f"redirected to unknown node {rest[-1]}"
                ) from None
            node = target
            reply = await self._send(node, requests)

        if requests[-1][0].upper() == b"HGETALL" and isinstance(reply, list):
            reply = dict(zip(reply[::2], reply[1::2], strict=True))
        return node, reply

    async def _send(self, node: NodeAddress, requests: Sequence[list[bytes]]) -> Any:
        """Send Redis commands to `node`, connecting if necessary, and return the last reply.

        Raises:
            DefiniteFailureError: If the connection cannot be opened, or Redis rejects a command.
            IndeterminateError: After any other error reply.
        """
        connection = self._connections.pop(node.name, None)
        if connection and connection.is_stale:
            connection.close()
            connection = None
        if connection is None:
            try:
                streams = await connect_with_keepalive(node.address, node.ports["client"])
            except OSError as error:
                raise DefiniteFailureError("unavailable", format_client_error(error)) from error
            connection = _RespConnection(*streams)
            if self._factory.password:
                await connection.execute([b"AUTH", self._factory.password.encode()])

        try:
            for args in requests[:-1]:
                reply = await connection.execute(args)
                if isinstance(reply, _ErrorReply):
                    # Closing the connection discards the transaction.
                    raise DefiniteFailureError("refused", reply.message)
            reply = await connection.execute(requests[-1])
        except BaseException:  # Otherwise the next command would receive this reply.
            connection.close()
            raise
        self._connections[node.name] = connection

        if not isinstance(reply, _ErrorReply):
            trace_response(reply)
            return reply
        trace_response(reply.message)
        if find_rejection_tag(reply.message):
            raise DefiniteFailureError("refused", reply.message)
        raise IndeterminateError(ERROR_REPLY, reply.message)

    async def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
        self._connections.clear()


class _ErrorReply(Struct, frozen=True):
    message: str


class _RespConnection:
    """A connection that uses RESP2, the Redis serialization protocol."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @property
    def is_stale(self) -> bool:
        """Whether the server has closed the connection."""
        return self._reader.at_eof() or self._writer.is_closing()

    async def execute(self, args: list[bytes]) -> Any:
        """Send a command, and return its reply, which may be an `_ErrorReply`."""
        payload = b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in args)
        self._writer.write(b"*%d\r\n%b" % (len(args), payload))
        return await self._read_reply()

    async def _read_reply(self) -> Any:
        """Read one Redis reply, as a string, integer, list, None or `_ErrorReply`."""
        line = await self._reader.readuntil(b"\r\n")
        type_byte = line[:1]
        payload = line[1:-2]
        if type_byte == b"-":
            return _ErrorReply(payload.decode(errors="replace"))
        if type_byte == b"$":
            size = int(payload)
            if size < 0:
                return None
            return (await self._reader.readexactly(size + 2))[:-2].decode(errors="backslashreplace")
        if type_byte == b"*":
            items = [await self._read_reply() for _ in range(int(payload))]
            for item in items:
                if isinstance(item, _ErrorReply):
                    raise InfrastructureError(
                        f"an element of the reply is an error: {item.message}",
                        code=ErrorCode.INVALID_RESPONSE,
                    )
            return items if int(payload) >= 0 else None
        if type_byte == b":":
            return int(payload)
        if type_byte == b"+":
            return payload.decode(errors="replace")
        raise InfrastructureError(
            f"{truncate_middle(repr(line), 100)} is not a valid Redis protocol reply",
            code=ErrorCode.INVALID_RESPONSE,
        )

    def close(self) -> None:
        self._writer.close()


def had_no_effect(command: Sequence[Any], reply: Any) -> bool:
    """Return whether a reply means that a conditional command changed nothing.

    >>> had_no_effect(["SET", "k", 1, "NX"], None), had_no_effect(["GET", "k"], None)
    (True, False)
    """
    name, *args = (str(arg).upper() for arg in command)
    if name == "SET":
        flags = args[2:]  # After the key and the value.
        if "GET" in flags:  # The reply is the old value.
            key_existed = reply is not None
            return "NX" in flags if key_existed else "XX" in flags
        return reply is None
    if name == "ZADD":
        return "NX" in args[1:3] and reply in (0, None)
    return name in CONDITIONAL_COMMANDS and reply in (0, None, [])
