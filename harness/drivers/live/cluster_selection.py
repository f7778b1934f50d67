"""Select the class of cluster that runs a system."""

from __future__ import annotations

from typing import Protocol

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.drivers.live.nodes.cluster import LiveCluster
from weaklink.harness.drivers.live.programs.stdio_cluster import StdioCluster
from weaklink.harness.drivers.live.state_machines.cluster import StateMachineCluster
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem


class ClusterSelector(Protocol):
    """Lets an optional package run external programs in its own subclass of `ExternalCluster`."""

    def select_cluster_class(self, config: DriverConfig) -> type[LiveCluster] | None:
        """Return the subclass that a run needs, or None if it needs none of this package."""
        ...


CLUSTER_SELECTORS = ExtensionPoint[type[ClusterSelector]]("CLUSTER_SELECTORS")


def _select_external_cluster(config: DriverConfig) -> type[LiveCluster]:
    from weaklink.harness.drivers.live.programs.cluster import ExternalCluster

    for selector in CLUSTER_SELECTORS.values():
        if cluster_class := selector().select_cluster_class(config):
            return cluster_class
    return ExternalCluster


def select_cluster_class(config: DriverConfig) -> type[LiveCluster]:
    """Return the class that runs the configuration's kind of system on its kind of hosts."""
    match config.system:
        case ExternalSystem():
            return _select_external_cluster(config)
        case StdioSystem():
            return StdioCluster
        case _:
            return StateMachineCluster
