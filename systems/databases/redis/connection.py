"""Connections to Redis, Valkey and their sentinels, which never retry a request."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from weaklink.harness.interfaces.node_address import NodeAddress

Command = Sequence[Any]


class RedisAdminError(Exception):
    """A cluster operation failed, or cannot proceed yet."""


async def open_connection(node: NodeAddress, password: str) -> Any:
    """Open a connection without retries, health checks or a timeout for commands.

    Callers set the time limits. For a `socket_timeout`, redis-py uses `asyncio.wait_for`, which
    can swallow a cancellation in Python 3.11.
    """
    from redis.asyncio.connection import Connection
    from redis.asyncio.retry import Retry
    from redis.backoff import NoBackoff

    connection: Any = Connection(
        host=node.address,
        port=node.ports["client"],
        password=password,
        retry=Retry(NoBackoff(), 0),
        health_check_interval=0,
        socket_timeout=None,
        decode_responses=True,
        encoding_errors="backslashreplace",  # A damaged value must reach the checker.
        protocol=2,
    )
    await connection.connect()
    return connection


@asynccontextmanager
async def connect(node: NodeAddress, password: str) -> AsyncIterator[Any]:
    """Open a connection for the duration of a block."""
    connection = await open_connection(node, password)
    try:
        yield connection
    finally:
        await connection.disconnect(nowait=True)


async def execute(connection: Any, *args: Any) -> Any:
    """Send the Redis command `args` on `connection`, and return the reply."""
    await connection.send_command(*args, check_health=False)
    return await connection.read_response()


async def execute_once(node: NodeAddress, password: str, *args: Any) -> Any:
    """Send the Redis command `args` to `node` on a new connection, and return the reply."""
    async with connect(node, password) as connection:
        return await execute(connection, *args)


async def execute_pipeline(connection: Any, commands: Sequence[Command]) -> list[Any]:
    """Send commands together, and return their replies. After an error, close the connection."""
    await connection.send_packed_command(connection.pack_commands(commands), check_health=False)
    return [await connection.read_response() for _ in commands]


async def execute_transaction(connection: Any, commands: Sequence[Command]) -> Any:
    """Return the reply of EXEC: None if a watched key changed, or a list that may have errors."""
    await execute(connection, "MULTI")  # If it fails, the commands must not be sent.
    # If one of them is not queued, EXEC discards them all.
    replies = await execute_pipeline(connection, [*commands, ("EXEC",)])
    return replies[-1]


def find_error(reply: Any) -> Exception | None:
    """Return the first error among the elements of a reply, such as that of EXEC."""
    if not isinstance(reply, list):
        return None
    return next((element for element in reply if isinstance(element, Exception)), None)


def pair_fields(fields: Sequence[Any]) -> dict[str, Any]:
    """Convert a reply of alternating names and values to a dictionary."""
    return dict(zip(fields[::2], fields[1::2], strict=True))


def parse_info(reply: str) -> dict[str, str]:
    """Convert the reply of INFO to a dictionary."""
    return dict(line.split(":", 1) for line in reply.splitlines() if ":" in line)
