"""The echo system, whose nodes are programs (echo_node.py)."""

from __future__ import annotations

import asyncio
import json
import socket
import sys
from pathlib import Path
from typing import Any

from weaklink import for_plans
from weaklink.harness.base.durations import duration
from weaklink.harness.contracts.external_system import Client, Database, Launch, Place, Places, Seen
from weaklink.harness.contracts.system import node_names
from weaklink.harness.history.op import Op, ok, seen
from weaklink.harness.testing.echo import Echo

NODE = Path(__file__).with_name("echo_node.py")


async def asked(place: Place, f: str, value: Any = None) -> Any:
    """A node's reply to one packet, for which there is no time limit."""
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.setblocking(False)
        line.sendto(json.dumps(["ask", f, value]).encode(), ("127.0.0.1", place.ports["client"]))
        return json.loads(await asyncio.get_running_loop().sock_recv(line, 1 << 16))[0]


class EchoClient:
    """As that of the echo system."""

    def __init__(self, place: Place, sees: Seen) -> None:
        self._place, self._sees, self._count = place, sees, 0

    async def invoke(self, op: Op) -> Op:
        self._count += 1
        name = self._place.name
        session, value = f"{name}/{self._count}", await asked(self._place, op.f, op.value)
        if op.f == "see":
            self._sees(seen("watch", ["before", op.value]))
            asyncio.get_running_loop().call_soon(self._sees, seen("watch", ["after", op.value]))
        return ok(op, value, node=name, session=session)

    async def close(self) -> None:
        """Nothing stays open."""


@for_plans
class EchoProgram(Database):
    name, supports, reads = "echo", Echo.supports, frozenset()
    may_be_python = dumps = True

    def __init__(self, nodes: int, timeout: str = "300ms", managers: int = 0) -> None:
        super().__init__(nodes)
        self.managers, self.timeout = node_names(managers, "m"), duration(timeout)

    def launch(self, me: Place, places: Places, folder: str) -> Launch:
        ports = (f"{name}={place.ports['client']}" for name, place in places.items())
        return Launch((sys.executable, str(NODE), me.name, f"{folder}/data", *ports))

    async def open_client(
        self, me: str, node: str, places: Places, seen: Seen, *, pinned: bool
    ) -> Client:
        return EchoClient(places[node], seen)

    async def dump(self, me: Place) -> Any:
        return await asked(me, "dump")
