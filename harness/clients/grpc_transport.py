"""A gRPC connection on grpcio, which sends each call at most once, and knows if it sent none.

grpcio reports UNAVAILABLE both for a server that is down and for a connection that broke during a
call. A call is therefore started only on a channel that is already connected.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.options import OptionError
from weaklink.harness.interfaces.node_address import NodeAddress

# The controller forks to check a history, and those children make no calls. gRPC's handlers would
# stop its threads for each fork, restart them in the child, and log to the terminal.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # It would log each node that shuts down.

import grpc

_CHANNEL_OPTIONS = (
    ("grpc.enable_retries", 0),  # This includes transparent retries.
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.address_http_proxy_enabled_addresses", ""),  # Another proxy from the environment.
    ("grpc.use_local_subchannel_pool", 1),  # Clients share no connection, and no backoff.
    ("grpc.max_receive_message_length", -1),  # A dump or a set may exceed the default of 4 MB.
)
_METADATA_NAME = re.compile(r"[0-9a-z_.-]+")
_METADATA_VALUE = re.compile(r"[ -~]*")

GrpcMetadata = tuple[tuple[str, str], ...]


class NotConnectedError(ConnectionError):
    """No connection could be established, so the call was not sent."""


class CallResult(Struct, frozen=True):
    """How a call ended.

    Attributes:
        status: The name of its status, such as OK.
        details: The text of an error.
        messages: The serialized responses.
        metadata: The server's headers and trailers, except for binary ones.
    """

    status: str
    details: str
    messages: Sequence[bytes]
    metadata: Mapping[str, str]


class NodeGrpcConnection:
    """A connection without TLS to a node's `client` port, which carries one call at a time."""

    def __init__(self, node: NodeAddress) -> None:
        self._node = node
        self._channel: Any = None

    async def call(
        self, path: str, request: bytes, metadata: GrpcMetadata, *, returns_stream: bool
    ) -> CallResult:
        """Send one serialized message to a method, and read all responses.

        Raises:
            NotConnectedError: If nothing was sent for lack of a connection.
            ConnectionError: If the connection was lost. The outcome is unknown.
        """
        try:
            channel = await self._connect()
            result = await _call(channel, path, request, metadata, returns_stream=returns_stream)
            is_connected = channel.get_state() is grpc.ChannelConnectivity.READY
            if result.status == "UNAVAILABLE" and not is_connected:
                raise ConnectionError(result.details)
        except BaseException:
            # After a partition, TCP may not resend for many seconds, but a new connection works.
            await self.aclose()
            raise
        return result

    async def _connect(self) -> Any:
        """Return a connected channel. A broken one is replaced, because it would back off."""
        if self._channel and self._channel.get_state() is grpc.ChannelConnectivity.READY:
            return self._channel
        await self.aclose()
        endpoint = self._node.endpoint("client")
        authority = ("grpc.default_authority", self._node.to_advertised().endpoint("client"))
        channel = grpc.aio.insecure_channel(f"dns:///{endpoint}", [*_CHANNEL_OPTIONS, authority])
        self._channel = channel
        state = channel.get_state(try_to_connect=True)
        while state is not grpc.ChannelConnectivity.READY:
            if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
                raise NotConnectedError(f"cannot connect to a gRPC server at {endpoint}")
            await channel.wait_for_state_change(state)
            state = channel.get_state(try_to_connect=True)
        return channel

    async def aclose(self) -> None:
        """Close the connection. The next call opens another."""
        channel = self._channel
        self._channel = None
        if channel:
            await channel.close()


def to_metadata(headers: Mapping[str, str]) -> GrpcMetadata:
    """Return headers in the form that gRPC sends, or raise OptionError if it cannot send one."""
    metadata = {name.lower(): value for name, value in headers.items()}
    for name, value in metadata.items():
        if not _METADATA_NAME.fullmatch(name) or name.endswith("-bin"):
            raise OptionError(("headers", name), "not a valid name for gRPC's text metadata")
        if not _METADATA_VALUE.fullmatch(value):
            raise OptionError(("headers", name), "gRPC sends only printable ASCII")
    return tuple(metadata.items())


async def _call(
    channel: Any,
    path: str,
    request: bytes,
    metadata: GrpcMetadata,
    *,
    returns_stream: bool,
) -> CallResult:
    """Make a call. A method that takes a stream accepts a single message in the same way."""
    method = channel.unary_stream(path) if returns_stream else channel.unary_unary(path)
    call = method(request, metadata=metadata)
    try:
        messages = [message async for message in call] if returns_stream else [await call]
    except grpc.aio.AioRpcError as error:
        received = [*(error.initial_metadata() or ()), *(error.trailing_metadata() or ())]
        return CallResult(error.code().name, error.details() or "", (), _select_text(received))
    received = [*await call.initial_metadata(), *await call.trailing_metadata()]
    return CallResult("OK", "", messages, _select_text(received))


def _select_text(metadata: Sequence[tuple[str, str | bytes]]) -> dict[str, str]:
    return {name: value for name, value in metadata if isinstance(value, str)}
