"""The addresses of external programs in this machine's own network."""

from __future__ import annotations

import socket
import sys
from collections.abc import Mapping, Sequence

from weaklink.harness.drivers.live.clocks.faketime import add_reuseport_preload
from weaklink.harness.drivers.live.links import peer_identity
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.port_reservation import (
    PortReservation,
    find_free_ports,
    lock_port,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.node_address import NodeAddress


class LocalNetwork(ExternalNetwork):
    """Gives the nodes free ports and reserves them, because other runs use the same network."""

    def __init__(
        self, config: DriverConfig, hosts: HostGroup, nodes: Mapping[NodeId, ClusterMember]
    ) -> None:
        super().__init__(config, hosts, nodes)
        self._reservations: dict[NodeId, PortReservation] = {}
        self._port_locks: list[socket.socket] = []

    def open_ports(self, node: NodeId) -> None:
        """Let a node's reserved ports be bound."""
        if node in self._reservations:
            self._reservations[node].set_bindable(True)

    def hand_over_ports(self, node: NodeId, environment: dict[str, str]) -> dict[str, str]:
        self.open_ports(node)
        if not self._reservations:
            return environment
        return add_reuseport_preload(environment) | peer_identity.build_mark_environment(
            node, self.addresses
        )

    def hold_ports(self, node: NodeId) -> None:
        if node in self._reservations:
            self._reservations[node].set_bindable(False)

    def share_ports(self) -> None:
        for reservation in self._reservations.values():
            reservation.enable_sharing()

    def release_ports(self) -> None:
        for reservation in self._reservations.values():
            reservation.close()
        self._reservations.clear()
        while self._port_locks:
            self._port_locks.pop().close()

    def _assign_addresses(self) -> dict[NodeId, NodeAddress]:
        addresses = super()._assign_addresses()
        if sys.platform == "linux":
            for ports in self._system.node_settings.fixed_ports.values():
                self._port_locks.extend(map(lock_port, ports.values()))
        self._reservations = {
            node: PortReservation(address) for node, address in addresses.items() if address.ports
        }
        if sys.platform != "linux":  # Elsewhere, a program cannot bind a reserved port.
            self.release_ports()
        return addresses

    def _allows_default_ports(self) -> bool:
        return False

    def _choose_ports(self, count: int) -> Sequence[int]:
        return find_free_ports(self.hosts.controller_host.address, count)
