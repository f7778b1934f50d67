"""Select the class of cluster that runs a system."""

from __future__ import annotations

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.contracts.driver import DriverConfig
from weaklink.harness.contracts.external_system import ExternalSystem, SupportsOwnHosts
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.drivers.live.cluster import LiveCluster
from weaklink.harness.drivers.live.state_machine_cluster import StateMachineCluster
from weaklink.harness.drivers.live.stdio_cluster import StdioCluster

# The back ends for further kinds of hosts, by `HostGroup.kind`. Each is a subclass of
# `ExternalCluster` that creates its own hosts, network and disks.
BACKENDS = ExtensionPoint[type[LiveCluster]]("BACKENDS")


def select_cluster_class(config: DriverConfig) -> type[LiveCluster]:
    """Return the class that runs the configuration's kind of system on its kind of hosts."""
    if isinstance(config.hosts, str) and config.hosts in BACKENDS:
        return BACKENDS[config.hosts]
    match config.system:
        case SupportsOwnHosts():
            return BACKENDS[config.system.hosts_kind]
        case ExternalSystem():
            from weaklink.harness.drivers.live.external_cluster import ExternalCluster

            return ExternalCluster
        case StdioSystem():
            return StdioCluster
        case _:
            return StateMachineCluster
