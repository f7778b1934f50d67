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
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    ObservationCallback,
    SimulationSupport,
)
from weaklink.harness.contracts.system import node_names
from weaklink.harness.history.op import Op, ok, seen
from weaklink.harness.testing.echo import Echo

NODE = Path(__file__).with_name("echo_node.py")


async def asked(place: NodeAddress, f: str, value: Any = None) -> Any:
    """A node's reply to one packet, for which there is no time limit."""
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.setblocking(False)
        line.sendto(json.dumps(["ask", f, value]).encode(), ("127.0.0.1", place.ports["client"]))
        return json.loads(await asyncio.get_running_loop().sock_recv(line, 1 << 16))[0]


class EchoClient:
    """As that of the echo system."""

    def __init__(self, place: NodeAddress, sees: ObservationCallback) -> None:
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
class EchoProgram(ExternalSystem):
    name, supports = "echo", Echo.supports
    capabilities = ExternalCapabilities(simulation=SimulationSupport.PYTHON)

    def __init__(self, nodes: int, timeout: str = "300ms", managers: int = 0) -> None:
        super().__init__(nodes)
        self.managers = node_names(managers, "m")
        self.client_settings = ClientSettings(
            read_operations=frozenset(), timeout=duration(timeout)
        )

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        ports = (f"{name}={place.ports['client']}" for name, place in addresses.items())
        return LaunchSpec((sys.executable, str(NODE), node.name, f"{directory}/data", *ports))

    async def open_client(
        self,
        client_id: str,
        node: str,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        return EchoClient(addresses[node], on_observation)

    async def dump(self, node: NodeAddress) -> Any:
        return await asked(node, "dump")
