"""Connections of the run get through, whatever others do to its ports; others get nowhere."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

from weaklink.harness.drivers.live.child_runtime import fresh_loop
from weaklink.harness.drivers.live.network import connections
from weaklink.harness.drivers.live.network.connections import (
    LOOPBACK,
    MOST_STRANGERS,
    Codec,
    Connection,
    Door,
    call,
)
from weaklink.harness.testing.echo import Echo, Number

# A process listens until it ends; here a loop is closed with its ports open.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


@pytest.fixture(autouse=True)
def nothing_left() -> Iterator[None]:
    """What is open still is collected here, or else its warning is a later test's."""
    yield
    gc.collect()


SECRET, OTHER = b"of this run", b"of another one"
FRAME = Codec(Echo.message).encode("n1", Number(666))
HTTP = b"GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: one that is curious\r\n\r\n"


class Listener:
    """What a process hears that listens; how many it let in, and how many it refused."""

    def __init__(self) -> None:
        self.heard: list[tuple[str, Any]] = []
        self.let_in: list[Connection] = []
        self.refused = 0
        self.door = Door(SECRET, self._refuse)

    async def open(self) -> int:
        return await self.door.listen(self._make, (LOOPBACK, 0), "a test asked for it")

    def _make(self) -> Connection:
        self.let_in.append(connection(self.heard))
        return self.let_in[-1]

    def _refuse(self) -> None:
        self.refused += 1


def connection(heard: list[tuple[str, Any]]) -> Connection:
    return Connection(Codec(Echo.message), lambda name, message: heard.append((name, message)))


def told(story: Callable[[Listener, int], Awaitable[None]]) -> Listener:
    """Plays a story with a listener and its port."""

    async def play() -> Listener:
        listener = Listener()
        async with asyncio.timeout(30):
            await story(listener, await listener.open())
        return listener

    with fresh_loop() as loop:
        return loop.run_until_complete(play())


async def until(is_so: Callable[[], bool]) -> None:
    while not is_so():  # noqa: ASYNC110 nobody tells
        await asyncio.sleep(0.001)


async def closed(port: int, *said: bytes) -> bytes:
    """What somebody is answered who says this, up to the end of the connection."""
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    for part in said:
        writer.write(part)
    answer = b""
    with contextlib.suppress(ConnectionError):
        while part := await reader.read(1000):
            answer += part
    writer.close()
    return answer


def test_frames_go_both_ways_once_both_ends_have_shown_the_secret() -> None:
    answers: list[tuple[str, Any]] = []

    async def story(listener: Listener, port: int) -> None:
        ours = await call(SECRET, lambda: connection(answers), (LOOPBACK, port))
        ours.send("n1", Number(1))
        await until(lambda: bool(listener.heard))
        listener.let_in[0].send("c1", Number(2))
        await until(lambda: bool(answers))

    listener = told(story)
    assert (listener.heard, answers) == ([("n1", Number(1))], [("c1", Number(2))])
    assert listener.refused == 0


@pytest.mark.parametrize("said", [FRAME * 10, HTTP, b"\xff" * 5000])
def test_whoever_does_not_show_the_secret_gets_no_frame_through_and_no_answer(said: bytes) -> None:
    async def story(listener: Listener, port: int) -> None:
        assert await closed(port, said, FRAME) == b""

    listener = told(story)
    assert (listener.heard, listener.let_in, listener.refused) == ([], [], 1)


def test_caller_with_the_secret_of_another_run_is_refused() -> None:
    async def story(listener: Listener, port: int) -> None:
        with pytest.raises(ConnectionResetError):
            await call(OTHER, lambda: connection([]), (LOOPBACK, port))

    listener = told(story)
    assert (listener.let_in, listener.refused) == ([], 1)


def test_what_was_recorded_of_a_greeting_opens_nothing() -> None:
    async def story(listener: Listener, port: int) -> None:
        said: list[bytes] = []

        async def pass_on(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            there, back = await asyncio.open_connection(LOOPBACK, port)
            for size in (48, 32):  # hello, proof
                said.append(await reader.readexactly(size))
                back.write(said[-1])
                if size == 48:
                    writer.write(await there.readexactly(48))

        between = await asyncio.start_server(pass_on, LOOPBACK, 0)
        place = between.sockets[0].getsockname()
        await call(SECRET, lambda: connection([]), place)
        await until(lambda: len(listener.let_in) == 1)
        assert len(await closed(port, *said, FRAME)) == 48
        assert SECRET not in b"".join(said)
        between.close()

    listener = told(story)
    assert (len(listener.let_in), listener.heard, listener.refused) == (1, [], 1)


def test_listener_that_does_not_know_the_secret_is_told_nothing() -> None:
    async def story(_: Listener, __: int) -> None:
        heard = []

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            heard.append(await reader.readexactly(48))
            writer.write(heard[0])  # all that it knows
            heard.append(await reader.read())
            writer.close()

        squatter = await asyncio.start_server(answer, LOOPBACK, 0)
        with pytest.raises(ConnectionResetError):
            await call(SECRET, lambda: connection([]), squatter.sockets[0].getsockname())
        await until(lambda: len(heard) == 2)
        assert heard[1] == b""
        squatter.close()

    told(story)


def test_many_silent_connections_hold_nobody_up_and_few_of_them_stay_open() -> None:
    async def story(listener: Listener, port: int) -> None:
        count = 2 * MOST_STRANGERS
        silent = [await asyncio.open_connection(LOOPBACK, port) for _ in range(count)]
        ours = await call(SECRET, lambda: connection([]), (LOOPBACK, port))
        ours.send("n1", Number(1))
        await until(lambda: bool(listener.heard))
        await until(lambda: listener.refused >= count - MOST_STRANGERS)
        assert len(listener.door.strangers) <= MOST_STRANGERS
        for _, writer in silent:
            writer.close()
        await until(lambda: listener.refused == count)

    assert told(story).heard == [("n1", Number(1))]


def test_connection_that_says_nothing_is_closed_after_a_while(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(connections, "GREETING_LIMIT", 0.01)

    async def story(listener: Listener, port: int) -> None:
        assert await closed(port) == b""

    assert told(story).refused == 1


def test_port_scan_with_resets_is_counted_and_harms_nobody() -> None:
    async def story(listener: Listener, port: int) -> None:
        for _ in range(50):
            with socket.create_connection((LOOPBACK, port)) as one:
                one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        await until(lambda: listener.refused == 50)
        await call(SECRET, lambda: connection([]), (LOOPBACK, port))

    told(story)


def test_caller_of_this_run_that_is_killed_midway_is_not_counted_as_another() -> None:
    async def story(listener: Listener, port: int) -> None:
        caller = connections._Caller(SECRET)
        transport, _ = await asyncio.get_running_loop().create_connection(
            lambda: caller, LOOPBACK, port
        )
        await caller.proof
        transport.abort()
        await closed(port, HTTP)  # comes after it

    assert told(story).refused == 1


@pytest.mark.parametrize("garbage", [b"\0\0\0\0", b"\xff" * 9, b"\0\0\0\3\1\xff\xc1", HTTP])
def test_garbage_of_one_that_was_let_in_closes_its_connection_only(garbage: bytes) -> None:
    async def story(listener: Listener, port: int) -> None:
        broken: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: broken.append(context))
        over = asyncio.Event()
        ours = [Connection(Codec(Echo.message), print, over.set), connection([])]
        for one in ours:
            await call(SECRET, lambda one=one: one, (LOOPBACK, port))
        ours[0]._transport.write(garbage)
        await over.wait()
        ours[1].send("n1", Number(1))
        await until(lambda: bool(listener.heard))
        assert not broken

    assert told(story).heard == [("n1", Number(1))]
