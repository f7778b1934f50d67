"""Show, without Weaklink, that NATS drops an encrypted stream after a crash at a new block.

This script kills a server, and adds the empty file that a crash just after the creation of a block
leaves. It needs nats-py. See docs/bugs-found.md.

    python bench/findings/nats_encrypted_block.py [PATH_OF_NATS_SERVER]
"""

import asyncio
import socket
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import nats
from nats.js.errors import NotFoundError


async def ignore_error(error: Exception) -> None:
    pass


@asynccontextmanager
async def run_server(program: str, directory: Path, settings: str) -> AsyncIterator[Any]:
    """Start a server, yield a JetStream client, and then kill the server."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    config = f'listen: "127.0.0.1:{port}"\njetstream {{ store_dir: "{directory}"\n{settings} }}'
    (directory / "nats.conf").write_text(config)
    server = await asyncio.create_subprocess_exec(
        program, "-c", directory / "nats.conf", stderr=subprocess.DEVNULL
    )
    try:
        connection = await nats.connect(f"nats://127.0.0.1:{port}", error_cb=ignore_error)
        yield connection.jetstream()
        await connection.close()
    finally:
        server.kill()
        await server.wait()


async def crash_at_new_block(program: str, directory: Path, settings: str) -> str:
    async with run_server(program, directory, settings) as jetstream:
        await jetstream.add_stream(name="orders", subjects=["orders"])
        for _ in range(100):
            await jetstream.publish("orders", b"order")
    (directory / "jetstream/$G/streams/orders/msgs/2.blk").touch()
    async with run_server(program, directory, settings) as jetstream:
        try:
            return f"{(await jetstream.stream_info('orders')).state.messages} messages"
        except NotFoundError:
            remaining = len(list((directory / "jetstream").glob("*/streams/orders/msgs/*.blk")))
            return f"stream not found, {remaining} blocks on disk"


if __name__ == "__main__":
    program = sys.argv[1] if len(sys.argv) > 1 else "nats-server"
    for name, settings in (("plain", ""), ("encrypted", 'key: "secret"')):
        with tempfile.TemporaryDirectory() as directory:
            print(f"{name}:", asyncio.run(crash_at_new_block(program, Path(directory), settings)))
