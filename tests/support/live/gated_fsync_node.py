"""Run a node in this process with a gated fsync, to observe when it sends replies.

Usage: gated_fsync_node.py DIRECTORY order|group

Prints the IDs of the replies received so far as a JSON list at each step, and finally the number of
fsync calls.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
import threading
import time
from functools import partial
from pathlib import Path
from typing import Any

import uvloop
from echo_system import EchoReply, EchoRequest, EchoSystem

from weaklink.harness.build.components import build_system
from weaklink.harness.drivers.live.links.connections import (
    LOOPBACK,
    FrameCodec,
    FramedConnection,
    connect_authenticated,
)
from weaklink.harness.drivers.live.processes import control_channel
from weaklink.harness.drivers.live.state_machines.node_runtime import NodeRuntime
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.state_machine import Message

SECRET = b"of this run"
MARKER_ID = -1  # Of a reply that answers no request.


class GatedFsync:
    """A replacement for os.fsync that blocks each call until the test allows it."""

    def __init__(self) -> None:
        self._real_fsync = os.fsync
        self._permits = threading.Semaphore(0)
        self._calls = threading.Semaphore(0)
        self.sync_count = 0
        os.fsync = self._sync

    def _sync(self, fd: int) -> None:
        self._calls.release()
        self._permits.acquire()
        self._real_fsync(fd)
        self.sync_count += 1

    async def wait_for_call(self) -> None:
        await asyncio.to_thread(self._calls.acquire)

    def allow_one_sync(self) -> None:
        self._permits.release()


class ObservedNode(NodeRuntime):
    """A node that signals each request and each finished sync, once it has handled them."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(loop, partial(build_system, is_trusted=True))
        self.handled_requests = asyncio.Semaphore(0)
        self.handled_syncs = asyncio.Semaphore(0)

    def _on_message(self, source: str, message: Message, sent: int) -> None:
        super()._on_message(source, message, sent)
        self.handled_requests.release()

    def _on_durable(self, sequence: int) -> None:
        super()._on_durable(sequence)
        self.handled_syncs.release()

    def send_marker(self) -> None:
        """Send a reply that bypasses the barrier, and so follows exactly those already sent."""
        self._transport.send("c0", EchoReply(MARKER_ID), 0)


class NodeTestClient:
    """The controller and a client of one node that runs in this process."""

    def __init__(self) -> None:
        self._reply_ids: list[int] = []
        self._unread_ids: asyncio.Queue[int] = asyncio.Queue()
        self.control_messages: asyncio.Queue[Any] = asyncio.Queue()
        self.channel = control_channel.ControlChannel(
            control_channel.FromNode, self.control_messages.put_nowait, lambda: None
        )

    async def open(self, directory: Path) -> None:
        loop = asyncio.get_running_loop()
        self.node = ObservedNode(loop)
        controller_socket, node_socket = socket.socketpair()
        await loop.create_unix_connection(lambda: self.channel, sock=controller_socket)
        await loop.create_unix_connection(lambda: self.node.channel, sock=node_socket)
        spec = SystemSpec("echo_system:system", 1)
        self.channel.send(
            control_channel.ConfigureNode(
                "n1", spec, "1", 1, str(directory / "wal"), {}, LOOPBACK, (0, 0), SECRET
            )
        )
        listening = await self.control_messages.get()
        self.channel.send(control_channel.ActivateNode(time.monotonic_ns()))
        assert await self.control_messages.get() == control_channel.NodeReady()
        codec = FrameCodec(EchoSystem.message)
        connection = FramedConnection(
            codec, lambda _, reply, _sent: self._unread_ids.put_nowait(reply.id)
        )
        self.connection = await connect_authenticated(
            SECRET, lambda: connection, (LOOPBACK, listening.client_port)
        )

    async def deliver_request(self, request_id: int, f: str) -> None:
        self.connection.send("c0", EchoRequest(request_id, f, request_id))
        await self.node.handled_requests.acquire()

    async def collect_reply_ids(self) -> list[int]:
        """Return the IDs of all replies that the node has sent so far."""
        self.node.send_marker()
        while (reply_id := await self._unread_ids.get()) != MARKER_ID:
            self._reply_ids.append(reply_id)
        return self._reply_ids


def print_json(value: Any) -> None:
    sys.stdout.write(json.dumps(value) + "\n")


async def run_ordering_scenario(client: NodeTestClient, disk: GatedFsync) -> None:
    """Send alternating reads and writes, then allow one fsync at a time."""
    for request_id, f in enumerate(("echo", "put", "echo", "put", "echo")):
        await client.deliver_request(request_id, f)
    for _ in range(2):
        await disk.wait_for_call()
        print_json(await client.collect_reply_ids())
        disk.allow_one_sync()
        await client.node.handled_syncs.acquire()
    print_json(await client.collect_reply_ids())


async def run_group_commit_scenario(client: NodeTestClient, disk: GatedFsync) -> None:
    """Send many writes while the first fsync is blocked."""
    for request_id in range(20):
        await client.deliver_request(request_id, "put")
    for _ in range(2):
        disk.allow_one_sync()
        await client.node.handled_syncs.acquire()
    print_json(await client.collect_reply_ids())


async def main(directory: Path, scenario: str) -> None:
    client = NodeTestClient()
    await client.open(directory)
    disk = GatedFsync()
    await {"order": run_ordering_scenario, "group": run_group_commit_scenario}[scenario](
        client, disk
    )
    print_json(disk.sync_count)
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    uvloop.run(main(Path(sys.argv[1]), sys.argv[2]))
