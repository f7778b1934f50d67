"""The protocol of a port follows from the server's replies."""

from __future__ import annotations

import asyncio

import pytest

from weaklink.apps.compose.containers.handshakes import identify_protocol

MONGODB_PAGE = b"HTTP/1.0 200 OK\r\n\r\nIt looks like you are trying to access MongoDB over HTTP"


@pytest.mark.parametrize(
    ("replies", "protocol"),
    [
        ({b"GET": b"HTTP/1.1 400 Bad Request\r\n\r\n"}, "http"),
        ({b"": b"\x4a\0\0\0\x0a8.4.0\0"}, "mysql"),
        ({b"\0\0\0\x08": b"N"}, "postgres"),
        ({b"*1": b"-NOAUTH Authentication required.\r\n"}, "redis"),
        ({b"GET": MONGODB_PAGE, b":\0": b"\x10maxWireVersion\0"}, "mongodb"),
        ({b"": b"SSH-2.0-OpenSSH\r\n"}, ""),
    ],
)
def test_protocol_is_identified(replies: dict[bytes, bytes], protocol: str) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.read(4096)
        writer.write(
            b"".join(reply for start, reply in replies.items() if request.startswith(start))
        )
        writer.close()

    async def identify() -> str:
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            return await identify_protocol(server.sockets[0].getsockname())

    assert asyncio.run(identify()) == protocol
