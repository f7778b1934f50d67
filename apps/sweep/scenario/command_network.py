"""The network of a command, in which the ports of localhost lead only to the run's services."""

from __future__ import annotations

import fcntl
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from msgspec.structs import replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.compose.container_spec import SupportsContainers
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.gate_exchange import GateUpstream
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddresses

_SIOCSIFFLAGS = 0x8914
_IFF_UP = 1
_NamedPort = tuple[NodeId, str]


class CommandNetwork:
    """A network namespace with the listeners of `gate`. The creator must call `close`.

    Attributes:
        thread: Stays in the namespace, because only root could return to the machine's network.
        limitation: What the command cannot reach without namespaces, for its failure message.
    """

    def __init__(self, cluster: ApplicationCluster, gate: RequestGate) -> None:
        self._cluster = cluster
        self._gate = gate
        self.thread = ThreadPoolExecutor(1, "command")
        self.limitation = ""

    async def open(self) -> NodeAddresses:
        """Return the addresses for the command. Without namespaces, it shares the controller's.

        Raises:
            InfrastructureError: If the command could then reach another copy of the application.
        """
        direct = self._cluster.network.direct_addresses
        gate = self._gate
        if not self.thread.submit(_enter_private_network).result():
            # The gate cannot take these ports, because parallel runs would reach each other.
            published = self._find_published_ports()
            for port in published:
                _require_unused(port)
            if fixed := ", ".join(f"localhost:{port}" for port in published):
                self.limitation = (
                    f"This machine has no network namespaces, so the command cannot use {fixed}; "
                    "it must read its addresses from $BASE_URL or $WEAKLINK_<SERVICE>_URL"
                )
            return {**direct, **await gate.listen_for_programs()}

        known = self._find_known_ports()
        chosen = dict[_NamedPort, int]()
        for port, target in known.items():
            chosen.setdefault(target, await self._listen(port, gate.find_upstream(*target)))
        for service in self._cluster.system.node_settings.host_services:
            host, _, number = service.rpartition(":")
            with suppress(OSError):  # A node has this port.
                await self._listen(int(number), GateUpstream(host, int(number), is_gated=False))

        addresses = {}
        for node, address in direct.items():
            ports = {}
            for name in address.ports:
                if (node, name) in chosen:
                    ports[name] = chosen[node, name]
                else:
                    ports[name] = await self._listen(0, gate.find_upstream(node, name))
            addresses[node] = replace(address, address=LOOPBACK, ports=ports)
        return addresses

    def close(self) -> None:
        self.thread.shutdown()

    async def _listen(self, port: int, upstream: GateUpstream) -> int:
        return await self._gate.listen(self.thread.submit(_bind, port).result(), upstream)

    def _find_published_ports(self) -> dict[int, _NamedPort]:
        system = self._cluster.system
        if not isinstance(system, SupportsContainers):
            return {}
        return dict(system.container_project.published_ports)

    def _find_known_ports(self) -> dict[int, _NamedPort]:
        """Return the ports that a test or a response may name, starting with the likeliest."""
        system = self._cluster.system
        network = self._cluster.network
        known = self._find_published_ports()
        tables = [
            {node: address.ports for node, address in addresses.items()}
            for addresses in (network.addresses, *network.routes.values())
        ]
        if isinstance(system, SupportsContainers):
            tables = [dict(system.container_project.ports)]
        for table in tables:
            for node, ports in table.items():
                for name, port in ports.items():
                    known.setdefault(port, (node, name))
        return known


def _enter_private_network() -> bool:
    if not unshare.has_admin_capability():
        return False
    try:
        unshare.leave_host_network()
    except OSError:
        return False
    with socket.socket() as sock:
        fcntl.ioctl(sock, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", _IFF_UP))
    return True


def _bind(port: int) -> socket.socket:
    if socket.has_dualstack_ipv6():  # Some clients resolve localhost only to ::1.
        return socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
    return socket.create_server(("", port))


def _require_unused(port: int) -> None:
    try:
        socket.create_connection(("localhost", port), timeout=1).close()
    except OSError:
        return
    raise InfrastructureError(
        f"another program listens on port {port}, which the Compose file publishes, and this "
        "machine allows no network namespace that would keep the command away from it",
        code=ErrorCode.PORT_IN_USE,
        port=port,
        hint="Stop that program, for example with `docker compose stop`",
    )
