"""Addresses, link faults and interception in the process simulator, which implements all three."""

from __future__ import annotations

import asyncio
import pickle
import socket
from collections.abc import Callable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.taps import RelayTap
from weaklink.apps.intercept.interception import RequestInterception
from weaklink.apps.intercept.request_faults import InterceptionReport
from weaklink.apps.intercept.steps import RequestRule, StepEvent
from weaklink.apps.intercept.traffic import TrafficFlow
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.apps.simulation.backend.hosts import call_simulator
from weaklink.harness.drivers.live.links.connections import SocketAddress
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import CLIENTS, DropLinks, ShapeLinks


class SimulatedNetwork(ExternalNetwork):
    """Routes each port of 127.0.0.1, from any simulated host, to the node that owns it."""

    shares_localhost = True
    _config: ApplicationConfig

    async def open(self, fabric: NetworkFabric) -> None:
        await super().open(fabric)
        for node, address in self.addresses.items():
            for port in address.ports.values():
                call_simulator("route port", port, node)
        if self._config.intercepts_requests:
            # Queries and health checks connect from the clients' host too, but must not be
            # intercepted. The clients therefore get other ports for the same listeners.
            aliases = {node: _create_alias(address) for node, address in self.addresses.items()}
            self.routes = {**self.routes, CLIENTS: aliases}

    async def has_connected(self, member: ClusterMember) -> bool:
        return bool(call_simulator("has connected", member.name))


class SimulatedTap(RelayTap):
    """The tap of the simulator, which sees every connection."""

    can_be_bypassed = False

    @property
    def interception(self) -> RequestInterception:
        return SimulatedInterception()

    def identify_peer(self, peer: SocketAddress) -> NodeId | None:
        owner: NodeId | None = call_simulator("port owner", peer[1])
        return owner

    def _create_stub_socket(self, node: NodeId) -> tuple[socket.socket, str]:
        # The controller's sockets that bind this port then listen on the node's machine.
        call_simulator("lend port", node, self._network.addresses[node].ports["client"])
        return super()._create_stub_socket(node)


def _create_alias(address: NodeAddress) -> NodeAddress:
    ports = {name: call_simulator("alias port", port) for name, port in address.ports.items()}
    return replace(address, ports=ports)


class SimulatedFabric(NetworkFabric):
    """A network fabric that delegates faults to the simulator."""

    kind = "simulated"

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        call_simulator("link fault", msgspec.msgpack.encode(action))

    async def heal_fault(self, tag: str) -> dict[str, int]:
        counts: dict[str, int] = call_simulator("heal", tag)
        return counts

    async def collect_traffic(self) -> dict[str, int]:
        return {"passed": call_simulator("segment count")}


class SimulatedInterception:
    """The `RequestInterception` of the simulator."""

    def open(
        self,
        services: Mapping[NodeId, str],
        on_report: Callable[[InterceptionReport], object],
        *,
        tracks_code: bool,
    ) -> None:
        from weaklink_guest import sockets

        loop = asyncio.get_running_loop()
        sockets.event_handlers["interception report"] = lambda data: loop.call_soon_threadsafe(
            on_report, pickle.loads(data)
        )
        call_simulator("intercept", dict(services), tracks_code)

    def terminate_tls(self, certificate: RunCertificate) -> None:
        call_simulator(
            "terminate tls", pickle.dumps(RunCertificate(certificate.pem, certificate.stubs))
        )

    def start_recording(self, rules: Sequence[RequestRule]) -> None:
        call_simulator("record steps", pickle.dumps(rules))

    def take_trace(self) -> list[StepEvent]:
        return msgspec.msgpack.decode(call_simulator("take trace"), type=list[StepEvent])

    def hold_writes(self) -> None:
        call_simulator("hold writes")

    def add_rule(self, rule: RequestRule) -> None:
        call_simulator("add rule", pickle.dumps(rule))

    def remove_rule(self, tag: str) -> dict[str, int]:
        counts: dict[str, int] = call_simulator("remove rule", tag)
        return counts

    def list_undecoded_flows(self) -> list[TrafficFlow]:
        return msgspec.msgpack.decode(call_simulator("list flows"), type=list[TrafficFlow])
