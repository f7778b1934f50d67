"""The database `tiny`, all that Weaklink must know of it: `system: "tiny:Tiny"` in a plan."""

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
    """One connection. Whoever uses it at a time has it alone."""

    def __init__(self, place, reader, writer):
        self.place, self.reader, self.writer = place, reader, writer

    @classmethod
    async def connect(cls, place):
        streams = await asyncio.open_connection(place.address, place.ports["client"])
        return cls(place, *streams)

    async def invoke(self, op):
        if self.writer.is_closing():  # lost in an earlier operation: a new one, or nothing is sent
            try:
                fresh = await self.connect(self.place)
            except OSError as error:
                return fail(op, ["unavailable", str(error)])
            self.reader, self.writer = fresh.reader, fresh.writer
        request = f"get {op.key}" if op.f == "read" else f"set {op.key} {op.value}"
        try:
            self.writer.write(f"{request}\n".encode())
            answer = await self.reader.readline()
        except BaseException as error:  # a cancelled one too: its answer must not be the next one's
            self.writer.close()
            if not isinstance(error, OSError):
                raise
            answer = b""
        if not answer:  # sent, and no answer: a write may have been done
            self.writer.close()
            return (fail if op.f == "read" else info)(op, "connection-lost", node=self.place.name)
        value = int(answer) if answer.strip() else None
        return ok(op, value if op.f == "read" else op.value, node=self.place.name)

    async def close(self):
        self.writer.close()
