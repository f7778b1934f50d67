"""Connections to a NATS server, its JSON requests, and its monitoring endpoints.

The requests are described in https://docs.nats.io/reference/reference-protocols/nats_api_reference.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import cache
from hashlib import shake_128
from typing import Any

from msgspec import json

from weaklink.harness.clients.http_transport import NodeHttpConnection
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress

STREAM_NAME = "weaklink"  # The stream of the workload.
OTHER_STREAM_NAME = "other"  # The stream that the task `fill-stream` creates.
SYSTEM_ACCOUNT = "SYS"  # Also the name of its user.
ADMIN_CONNECTION = "admin"  # The name of the connections that belong to no client.
ADMIN_TIMEOUT_S = 3.0

# Error codes, from https://docs.nats.io/reference/jetstream/errors
NO_MESSAGE_FOUND = 10037
STREAM_NOT_FOUND = 10059
WRONG_LAST_SEQUENCE = (10071, 10164)


class NatsApiError(OSError):
    """A server answered with an error.

    Attributes:
        code: JetStream's number for the error, or None if the reply has none.
    """

    def __init__(self, description: str, code: int | None = None) -> None:
        super().__init__(description)
        self.code = code


@contextmanager
def ignore_error(code: int) -> Iterator[None]:
    """Suppress a NatsApiError with this code."""
    try:
        yield
    except NatsApiError as error:
        if error.code != code:
            raise


def decode_reply(data: bytes) -> dict[str, Any]:
    """Decode a JSON reply, and raise NatsApiError if it reports an error."""
    reply: dict[str, Any] = json.decode(data)
    if error := reply.get("error"):
        raise NatsApiError(error["description"], error.get("err_code"))
    return reply


async def request(
    connection: Any, subject: str, body: Any = None, timeout_s: float = ADMIN_TIMEOUT_S
) -> dict[str, Any]:
    """Send a request with an optional JSON body, and return the result of `decode_reply`."""
    data = b"" if body is None else json.encode(body)
    return decode_reply((await connection.request(subject, data, timeout=timeout_s)).data)


async def request_once(
    node: NodeAddress, subject: str, body: Any = None, password: str | None = None
) -> dict[str, Any]:
    """Send a request over a new connection. A password selects the system account."""
    async with open_admin_connection(node, password) as connection:
        return await request(connection, subject, body)


def make_payload(seed: str, size: int) -> bytes:
    """Return bytes that do not compress, neither alone nor next to those of another seed.

    Servers compress their Raft logs, so other payloads would not make them write snapshots.
    """
    return shake_128(seed.encode()).digest(size)


def to_node(server_name: str) -> NodeId:
    """Return the node of a server, whose name gets a suffix when it rejoins.

    >>> to_node("n1"), to_node("n2+5f3a")
    ('n1', 'n2')
    """
    return server_name.partition("+")[0]


async def fetch_endpoint(node: NodeAddress, path: str) -> Any:
    """Return the JSON of a monitoring endpoint, such as "connz"."""
    async with NodeHttpConnection(node) as http:
        response = await http.request("GET", f"http://{node.endpoint('monitor')}/{path}")
    return response.json()


async def fetch_report(node: NodeAddress) -> Any:
    """Return a server's own view of JetStream, or raise OSError if that is not running."""
    report = await fetch_endpoint(node, "jsz?streams=true")
    if report.get("disabled"):
        raise OSError("JetStream is not running")
    return report


async def fetch_local_streams(node: NodeAddress) -> dict[str, Any]:
    """Return a server's descriptions of its own copies of streams, by name."""
    report = await fetch_report(node)
    return {
        stream["name"]: stream
        for account in report.get("account_details", ())
        for stream in account.get("stream_detail", ())
    }


@asynccontextmanager
async def open_admin_connection(
    node: NodeAddress, password: str | None = None
) -> AsyncIterator[Any]:
    """Connect to `node` for administrative requests. A password selects the system account."""
    connection = await connect(node, password, ADMIN_CONNECTION)
    try:
        yield connection
    finally:
        await connection.close()


async def connect(node: NodeAddress, password: str | None = None, name: str | None = None) -> Any:
    """Connect to `node`, without automatic reconnection. A password selects the system account."""
    is_connecting = True

    async def handle_error(error: Exception) -> None:
        """Raise a failure to connect, which nats-py would otherwise retry for two minutes.

        Later errors are ignored, because operations raise the errors that affect them.
        """
        if is_connecting:
            raise error

    connection = _define_connection_class()()
    await connection.connect(
        f"nats://{node.endpoint('client')}",
        name=name,
        user=SYSTEM_ACCOUNT if password else None,
        password=password,
        allow_reconnect=False,
        connect_timeout=1,
        error_cb=handle_error,
    )
    is_connecting = False
    return connection


@cache
def _define_connection_class() -> Any:
    from nats.aio.client import Client

    class DiscardingConnection(Client):
        """Discards unsent data when it closes.

        nats-py sends it first, even if it closes because the connection was lost. That raises an
        error in a background task, and abandons the tasks of the subscriptions.
        """

        async def _close(self, status: int, do_cbs: bool = True) -> None:
            self._pending = []
            self._pending_data_size = 0
            for subscription in self._subs.values():  # The rest of the close may be canceled.
                if subscription._wait_for_msgs_task:
                    subscription._wait_for_msgs_task.cancel()
            await super()._close(status, do_cbs)

    return DiscardingConnection
