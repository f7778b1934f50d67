"""Create the cluster that runs a kind of system."""

from __future__ import annotations

from collections.abc import Callable

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.drivers.live.nodes.cluster import LiveCluster
from weaklink.harness.drivers.live.platforms.placement import RunSetup, place_nodes
from weaklink.harness.drivers.live.programs.stdio_cluster import StdioCluster
from weaklink.harness.drivers.live.state_machines.cluster import StateMachineCluster
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem

# Each returns an optional package's cluster of programs, or None if the run needs none of its own.
CLUSTER_FACTORIES = ExtensionPoint[Callable[[RunSetup], LiveCluster | None]]("CLUSTER_FACTORIES")


def create_cluster(setup: RunSetup) -> LiveCluster:
    """Return the cluster for a run's kind of system, on its kind of hosts. Nothing is started."""
    match setup.config.system:
        case ExternalSystem():
            return _create_external_cluster(setup)
        case StdioSystem():
            return StdioCluster(setup, place_nodes(setup))
        case _:
            return StateMachineCluster(setup, place_nodes(setup))


def _create_external_cluster(setup: RunSetup) -> LiveCluster:
    from weaklink.harness.drivers.live.platforms.platform import create_platform
    from weaklink.harness.drivers.live.programs.cluster import ExternalCluster

    for create in CLUSTER_FACTORIES.values():
        if cluster := create(setup):
            return cluster
    return ExternalCluster(setup, create_platform(setup))
