"""Tests that the handshake admits the run's connections and rejects all others."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest
from echo_system import EchoNumber, EchoSystem

from weaklink.harness.drivers.live.links import connections
from weaklink.harness.drivers.live.links.connections import (
    LOOPBACK,
    MAX_UNAUTHENTICATED,
    AuthenticatingListener,
    FrameCodec,
    FramedConnection,
    connect_authenticated,
)
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop

# Listeners normally live as long as their process, so these tests close the loop with ports open.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


@pytest.fixture(autouse=True)
def collect_garbage() -> Iterator[None]:
    """Collect open sockets now, so that their warnings do not fail a later test."""
    yield
    gc.collect()


SECRET = b"of this run"
OTHER_SECRET = b"of another one"
FRAME = FrameCodec(EchoSystem.message).encode("n1", EchoNumber(666))
HTTP_REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: one that is curious\r\n\r\n"


class RecordingListener:
    """A listener that records messages, accepted connections and the number of rejections."""

    def __init__(self) -> None:
        self.received: list[tuple[str, Any]] = []
        self.accepted: list[FramedConnection] = []
        self.rejected = 0
        self.acceptor = AuthenticatingListener(SECRET, self._count_rejection)

    async def open(self) -> int:
        return await self.acceptor.listen(self._accept, (LOOPBACK, 0), "a test asked for it")

    def _accept(self) -> FramedConnection:
        self.accepted.append(make_connection(self.received))
        return self.accepted[-1]

    def _count_rejection(self) -> None:
        self.rejected += 1


def make_connection(received: list[tuple[str, Any]]) -> FramedConnection:
    return FramedConnection(
        FrameCodec(EchoSystem.message), lambda name, message, _: received.append((name, message))
    )


def run_with_listener(
    scenario: Callable[[RecordingListener, int], Awaitable[None]],
) -> RecordingListener:
    """Run a scenario with a new listener and its port, and return the listener."""

    async def main() -> RecordingListener:
        listener = RecordingListener()
        async with asyncio.timeout(30):
            await scenario(listener, await listener.open())
        return listener

    with temporary_event_loop() as loop:
        return loop.run_until_complete(main())


async def wait_until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(0.001)


async def send_and_read_to_eof(port: int, *chunks: bytes) -> bytes:
    """Send the chunks, and return everything received until the connection closes."""
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    for chunk in chunks:
        writer.write(chunk)
    response = b""
    with contextlib.suppress(ConnectionError):
        while chunk := await reader.read(1000):
            response += chunk
    writer.close()
    return response


def test_frames_flow_both_ways_after_mutual_authentication() -> None:
    responses: list[tuple[str, Any]] = []

    async def scenario(listener: RecordingListener, port: int) -> None:
        client = await connect_authenticated(
            SECRET, lambda: make_connection(responses), (LOOPBACK, port)
        )
        client.send("n1", EchoNumber(1))
        await wait_until(lambda: bool(listener.received))
        listener.accepted[0].send("c1", EchoNumber(2))
        await wait_until(lambda: bool(responses))

    listener = run_with_listener(scenario)
    assert (listener.received, responses) == ([("n1", EchoNumber(1))], [("c1", EchoNumber(2))])
    assert listener.rejected == 0


@pytest.mark.parametrize("sent", [FRAME * 10, HTTP_REQUEST, b"\xff" * 5000])
def test_unauthenticated_peer_is_rejected_without_response(sent: bytes) -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        assert await send_and_read_to_eof(port, sent, FRAME) == b""

    listener = run_with_listener(scenario)
    assert (listener.received, listener.accepted, listener.rejected) == ([], [], 1)


def test_secret_of_another_run_is_rejected() -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        with pytest.raises(ConnectionResetError):
            await connect_authenticated(OTHER_SECRET, lambda: make_connection([]), (LOOPBACK, port))

    listener = run_with_listener(scenario)
    assert (listener.accepted, listener.rejected) == ([], 1)


def test_replayed_handshake_is_rejected() -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        sent: list[bytes] = []

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            upstream_reader, upstream_writer = await asyncio.open_connection(LOOPBACK, port)
            for size in (48, 32):  # The sizes of the hello and the proof.
                sent.append(await reader.readexactly(size))
                upstream_writer.write(sent[-1])
                if size == 48:
                    writer.write(await upstream_reader.readexactly(48))

        relay_server = await asyncio.start_server(relay, LOOPBACK, 0)
        address = relay_server.sockets[0].getsockname()
        await connect_authenticated(SECRET, lambda: make_connection([]), address)
        await wait_until(lambda: len(listener.accepted) == 1)
        assert len(await send_and_read_to_eof(port, *sent, FRAME)) == 48
        assert SECRET not in b"".join(sent)
        relay_server.close()

    listener = run_with_listener(scenario)
    assert (len(listener.accepted), listener.received, listener.rejected) == (1, [], 1)


def test_client_sends_nothing_to_unauthenticated_listener() -> None:
    async def scenario(_: RecordingListener, __: int) -> None:
        received = []

        async def echo_hello(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            received.append(await reader.readexactly(48))
            writer.write(received[0])  # Without the secret, it can only echo.
            received.append(await reader.read())
            writer.close()

        impostor = await asyncio.start_server(echo_hello, LOOPBACK, 0)
        with pytest.raises(ConnectionResetError):
            await connect_authenticated(
                SECRET, lambda: make_connection([]), impostor.sockets[0].getsockname()
            )
        await wait_until(lambda: len(received) == 2)
        assert received[1] == b""
        impostor.close()

    run_with_listener(scenario)


def test_idle_connections_are_capped_and_do_not_block_clients() -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        count = 2 * MAX_UNAUTHENTICATED
        silent = [await asyncio.open_connection(LOOPBACK, port) for _ in range(count)]
        client = await connect_authenticated(SECRET, lambda: make_connection([]), (LOOPBACK, port))
        client.send("n1", EchoNumber(1))
        await wait_until(lambda: bool(listener.received))
        await wait_until(lambda: listener.rejected >= count - MAX_UNAUTHENTICATED)
        assert len(listener.acceptor.unauthenticated) <= MAX_UNAUTHENTICATED
        for _, writer in silent:
            writer.close()
        await wait_until(lambda: listener.rejected == count)

    assert run_with_listener(scenario).received == [("n1", EchoNumber(1))]


def test_idle_connection_is_closed_after_handshake_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connections, "HANDSHAKE_TIMEOUT_S", 0.01)

    async def scenario(listener: RecordingListener, port: int) -> None:
        assert await send_and_read_to_eof(port) == b""

    assert run_with_listener(scenario).rejected == 1


def test_port_scan_with_resets_is_counted_and_harmless() -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        for _ in range(50):
            with socket.create_connection((LOOPBACK, port)) as sock:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await wait_until(lambda: listener.rejected == 50)
        await connect_authenticated(SECRET, lambda: make_connection([]), (LOOPBACK, port))

    run_with_listener(scenario)


def test_aborted_valid_handshake_is_not_counted_as_rejected() -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        caller = connections._ClientHandshake(SECRET)
        transport, _ = await asyncio.get_running_loop().create_connection(
            lambda: caller, LOOPBACK, port
        )
        await caller.proof
        transport.abort()
        await send_and_read_to_eof(port, HTTP_REQUEST)  # Handled after the abort.

    assert run_with_listener(scenario).rejected == 1


@pytest.mark.parametrize("garbage", [b"\0\0\0\0", b"\xff" * 9, b"\0\0\0\3\1\xff\xc1", HTTP_REQUEST])
def test_malformed_frame_closes_only_its_connection(garbage: bytes) -> None:
    async def scenario(listener: RecordingListener, port: int) -> None:
        loop_errors: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: loop_errors.append(context)
        )
        disconnected = asyncio.Event()
        clients = [
            FramedConnection(FrameCodec(EchoSystem.message), print, disconnected.set),
            make_connection([]),
        ]
        for client in clients:
            await connect_authenticated(SECRET, lambda client=client: client, (LOOPBACK, port))
        clients[0]._transport.write(garbage)
        await disconnected.wait()
        clients[1].send("n1", EchoNumber(1))
        await wait_until(lambda: bool(listener.received))
        assert not loop_errors

    assert run_with_listener(scenario).received == [("n1", EchoNumber(1))]
