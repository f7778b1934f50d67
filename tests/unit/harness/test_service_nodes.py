"""The nodes of services have arbitrary names, and may have no client port."""

from __future__ import annotations

from contextlib import closing

from weaklink.harness.drivers.live.platforms.port_reservation import PortReservation
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.zookeeper.server import _server_id


def test_sharing_ports_does_not_require_a_client_port() -> None:
    with closing(PortReservation(NodeAddress("worker1", "127.0.0.1", {"peer": 0}))) as reserved:
        reserved.enable_sharing()


def test_zookeeper_server_id_is_the_number_of_the_node() -> None:
    assert [_server_id(name) for name in ("n2", "m3", "db1", "db12", "db")] == [2, 3, 1, 12, 1]
