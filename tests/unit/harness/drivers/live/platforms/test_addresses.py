"""Tests of the ports that external programs get on remote hosts."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.interfaces.external_settings import NodeSettings
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.nemesis.actions import CLIENTS


@pytest.mark.parametrize(
    ("shares_host", "base_port", "offered", "expected"),
    [
        (False, 0, (), [80, 81, 80, 81]),
        (False, 9000, (), [9000, 9001, 9002, 9003]),
        (True, 0, (), [20004, 20005, 20006, 20007]),
        (True, 0, (5, 3, 8, 2), [5, 3, 8, 2]),
        (True, 9000, (5, 3, 8, 2), [9000, 9001, 9002, 9003]),
    ],
)
def test_nodes_keep_default_ports_only_on_separate_hosts_without_a_base_port(
    shares_host: bool, base_port: int, offered: tuple[int, ...], expected: list[int]
) -> None:
    config = Mock(system=Mock(ExternalSystem), ports=offered)
    config.system.service_of.return_value.node_settings.ports = {"client": 80, "peer": 81}
    config.system.node_settings = NodeSettings()
    config.driver_options.return_value = LiveOptions(base_port=base_port)
    first = Mock(address="10.77.0.1")
    second = Mock(address="10.77.0.2")
    hosts = Mock(by_node={"n1": first, "n2": first if shares_host else second})
    network = ExternalNetwork(config, hosts, {"n1": Mock(), "n2": Mock()})

    asyncio.run(network.open(NetworkFabric()))

    routes = network.routes[CLIENTS].values()
    assert [port for route in routes for port in route.ports.values()] == expected
