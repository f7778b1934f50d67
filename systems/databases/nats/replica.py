"""Read the messages that one NATS server stores, through an unreplicated consumer."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import Any
from uuid import uuid4

from msgspec import json

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.nats.api import STREAM_NAME, fetch_local_streams, to_node
from weaklink.systems.databases.spellings import Spelling

MAX_CONSUMER_ATTEMPTS = 50
# A consumer that is placed on a broken replica never answers, so the first attempt is brief.
CONSUMER_TIMEOUT_S = 0.5
PULL_BATCH_SIZE = 10_000
# These are multiples of `timeout`. Reading a replica takes longer the more messages it has, but
# ends early if the messages stop.
READ_TIMEOUT_FACTOR = 20
READ_START_TIMEOUT_FACTOR = 4


class ConsumerPool:
    """The unused consumers of all clients, by their spelling and the server that has them."""

    def __init__(self) -> None:
        self._consumers: dict[tuple[str, NodeId], list[tuple[str, float]]] = {}

    def add(self, scan: str, node: NodeId, name: str, expires_at: float) -> None:
        self._consumers.setdefault((scan, node), []).append((name, expires_at))

    def take(self, scan: str, node: NodeId, now: float) -> str | None:
        """Remove and return a consumer on `node` that has not expired, if there is one."""
        while self._consumers.get((scan, node)):
            name, expires_at = self._consumers[scan, node].pop()
            if now < expires_at:
                return name
        return None


class ReplicaReader:
    """Reads the copy of the stream on the server `node`."""

    def __init__(self, node: NodeAddress, consumers: ConsumerPool, timeout_s: float) -> None:
        self._node = node
        self._consumers = consumers
        self._timeout_s = timeout_s

    async def read_subjects(self, connection: Any, scan: Spelling[Mapping[str, Any]]) -> list[str]:
        """Return the subject of each message that a consumer with the spelling `scan` delivers."""
        async with asyncio.timeout(READ_START_TIMEOUT_FACTOR * self._timeout_s):
            if STREAM_NAME not in await fetch_local_streams(self._node):
                return []
            consumer = await self._obtain_local_consumer(connection, scan)
        return await pull_subjects(self._node, consumer, self._timeout_s)

    async def _obtain_local_consumer(
        self, connection: Any, scan: Spelling[Mapping[str, Any]]
    ) -> str:
        """Return the name of an unused consumer on this server, or raise OSError.

        An unreplicated consumer reads the files of the replica on which NATS places it, and that
        choice is random. Each creation is a replicated write, so clients share the consumers that
        land elsewhere, and slow down if the servers do not keep up.
        """
        clock = asyncio.get_running_loop().time
        timeout_s = CONSUMER_TIMEOUT_S
        config = {
            "ack_policy": "none",
            "headers_only": True,
            "num_replicas": 1,
            "mem_storage": True,
            "inactive_threshold": 2 * self._timeout_s,
            **scan.payload,
        }
        for _ in range(MAX_CONSUMER_ATTEMPTS):
            if name := self._consumers.take(scan.name, self._node.name, clock()):
                return name
            stream = connection.jetstream(timeout=timeout_s)
            try:
                consumer = await stream.add_consumer(STREAM_NAME, **config)
            except TimeoutError:
                timeout_s = min(2 * timeout_s, self._timeout_s)
                continue
            holder = find_responder(consumer.cluster, self._node.name)
            self._consumers.add(scan.name, holder, consumer.name, clock() + self._timeout_s)
        raise OSError(f"no consumer was placed on {self._node.name}")


def find_responder(group: Any, contacted: NodeId) -> NodeId:
    """Return the leader of a stream's or a consumer's group, or "" if it has none."""
    if group is None or not group.name:  # The server is not part of a cluster.
        return contacted
    return to_node(group.leader or "")


async def pull_subjects(node: NodeAddress, consumer: str, timeout_s: float) -> list[str]:
    """Pull messages until the server says that none is left, and return their subjects.

    This uses the wire protocol, because nats-py needs seconds for the messages of a long run.

    Raises:
        OSError: If a message is skipped, the connection ends, or nothing arrives for `timeout_s`.
    """
    inbox = f"_INBOX.{uuid4().hex}"
    body = json.encode({"batch": PULL_BATCH_SIZE, "no_wait": True}).decode()
    api = f"$JS.API.CONSUMER.MSG.NEXT.{STREAM_NAME}.{consumer}"
    request = f"PUB {api} {inbox} {len(body)}\r\n{body}\r\n".encode()
    async with asyncio.timeout(timeout_s):
        reader, writer = await asyncio.open_connection(node.address, node.ports["client"])

    subjects: list[str] = []
    with closing(writer), suppress(asyncio.IncompleteReadError):
        writer.write(b'CONNECT {"verbose":false,"headers":true,"no_responders":true}\r\n')
        writer.write(f"SUB {inbox} 1\r\n".encode() + request)
        while True:
            async with asyncio.timeout(timeout_s):
                subject, reply, content = await _receive_message(reader, writer)
            if content.startswith((b"NATS/1.0 404", b"NATS/1.0 408")):  # No full batch was left.
                return subjects
            # The reply subject ends with the delivery's number, a time and the remaining count.
            if not reply or int(reply.split(".")[-3]) != len(subjects) + 1:
                break
            subjects.append(subject)
            if len(subjects) % PULL_BATCH_SIZE == 0 and not writer.is_closing():
                writer.write(request)
    raise OSError(f"the delivery was interrupted after {len(subjects)} messages")


async def _receive_message(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> tuple[str, str, bytes]:
    """Return the subject, the reply subject or "", and the headers of the next message."""
    while True:
        line = await reader.readuntil(b"\r\n")
        match line.decode(errors="replace").split():
            case ["HMSG", subject, _, *reply, _, size]:
                return subject, "".join(reply), await reader.readexactly(int(size) + 2)
            case ["PING"] if not writer.is_closing():
                writer.write(b"PONG\r\n")
            case ["INFO", *_]:
                pass
            case _:
                raise OSError(f"the delivery was interrupted by {line!r}")
