"""The echo system, with external programs (echo_node.py) as nodes."""

from __future__ import annotations

import asyncio
import json
import socket
import sys
from pathlib import Path
from typing import Any

from echo_system import EchoSystem

from weaklink import plugin
from weaklink.harness.base.durations import parse_duration
from weaklink.harness.history.op import Op, observation, ok
from weaklink.harness.interfaces.external_settings import (
    ClientSettings,
    ExternalCapabilities,
    SimulationSupport,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.system import node_names

NODE_SCRIPT = Path(__file__).with_name("echo_node.py")


async def send_request(address: NodeAddress, f: str, value: Any = None) -> Any:
    """Send one request to a node, and wait for the reply without a timeout."""
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.sendto(json.dumps(["ask", f, value]).encode(), ("127.0.0.1", address.ports["client"]))
        return json.loads(await asyncio.get_running_loop().sock_recv(sock, 1 << 16))[0]


class EchoProgramClient:
    """A client that behaves like the client of the in-process echo system."""

    send_request = staticmethod(send_request)

    def __init__(self, address: NodeAddress, on_observation: ObservationCallback) -> None:
        self._address = address
        self._on_observation = on_observation
        self._request_count = 0

    async def invoke(self, op: Op) -> Op:
        self._request_count += 1
        name = self._address.name
        session = f"{name}/{self._request_count}"
        value = await self.send_request(self._address, op.f, op.value)
        if op.f == "see":
            self._on_observation(observation("watch", ["before", op.value]))
            asyncio.get_running_loop().call_soon(
                self._on_observation, observation("watch", ["after", op.value])
            )
        return ok(op, value, node=name, session=session)

    async def close(self) -> None:
        """Do nothing: each request uses its own socket."""


@plugin
class EchoProgram(ExternalSystem):
    name = "echo"
    supports = EchoSystem.supports
    capabilities = ExternalCapabilities(simulation=SimulationSupport.PYTHON)
    client_class = EchoProgramClient

    def __init__(self, nodes: int, timeout: str = "300ms", managers: int = 0) -> None:
        super().__init__(nodes)
        self.managers = node_names(managers, "m")
        self.client_settings = ClientSettings(
            read_operations=frozenset(), timeout=parse_duration(timeout)
        )

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        ports = (
            f"{name}=127.0.0.1:{address.ports['client']}" for name, address in addresses.items()
        )
        return LaunchSpec(
            (sys.executable, str(NODE_SCRIPT), node.name, f"{directory}/data", *ports)
        )

    async def open_client(
        self,
        client_id: str,
        node: str,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        return self.client_class(addresses[node], on_observation)

    async def dump(self, node: NodeAddress) -> Any:
        return await self.client_class.send_request(node, "dump")
