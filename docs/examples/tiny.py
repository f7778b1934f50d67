"""An adapter for the `tiny` database. A plan selects it with `system: "tiny:Tiny"`."""

import asyncio
import sys
from pathlib import Path

from weaklink import ExternalSystem, LaunchSpec, fail, info, ok

SERVER = Path(__file__).with_name("tiny_server.py")


class Tiny(ExternalSystem):
    name = "tiny"
    supports = frozenset({"read", "write"})

    def launch(self, node, addresses, directory):
        command = (sys.executable, str(SERVER), node.address, str(node.ports["client"]))
        return LaunchSpec((*command, f"{directory}/data"))

    async def open_client(self, client_id, node, addresses, on_observation, *, pinned):
        return await TinyClient.connect(addresses[node])


class TinyClient:
    """A connection to one node. Weaklink invokes one operation on it at a time."""

    def __init__(self, node, reader, writer):
        self.node = node
        self.reader = reader
        self.writer = writer

    @classmethod
    async def connect(cls, node):
        streams = await asyncio.open_connection(node.address, node.ports["client"])
        return cls(node, *streams)

    async def invoke(self, op):
        if self.writer.is_closing():  # An earlier operation lost the connection.
            try:
                reconnected = await self.connect(self.node)
            except OSError as error:  # Nothing was sent, so the operation definitely failed.
                return fail(op, ["unavailable", str(error)])
            self.reader = reconnected.reader
            self.writer = reconnected.writer
        request = f"get {op.key}" if op.f == "read" else f"set {op.key} {op.value}"
        try:
            self.writer.write(f"{request}\n".encode())
            response = await self.reader.readline()
        except BaseException as error:
            # Close on cancellation too, or the next operation would read this response.
            self.writer.close()
            if not isinstance(error, OSError):
                raise
            response = b""
        if not response:  # The request was sent, so a write may have taken effect.
            self.writer.close()
            return (fail if op.f == "read" else info)(op, "connection-lost", node=self.node.name)
        value = int(response) if response.strip() else None
        return ok(op, value if op.f == "read" else op.value, node=self.node.name)

    async def close(self):
        self.writer.close()
