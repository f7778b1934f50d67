"""Decide which runs need the cluster of an application.

Every live run of external programs imports this module, so it imports the clusters lazily.
"""

from __future__ import annotations

from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.drivers.live.cluster_selection import ClusterSelector
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_protocols import SupportsOwnHosts
from weaklink.nemesis.actions import ConnectionFault, ResetConnections


class ApplicationClusterSelector(ClusterSelector):
    """Selects `ApplicationCluster`, or its subclass for the simulator or for containers."""

    def select_cluster_class(self, config: DriverConfig) -> type[ExternalCluster] | None:
        if config.hosts == "simulated":
            from weaklink.apps.simulation.backend.cluster import SimulatedProcessCluster

            return SimulatedProcessCluster
        if isinstance(config.system, SupportsOwnHosts) and config.system.hosts_kind == "containers":
            from weaklink.apps.compose.containers.cluster import ContainerCluster

            return ContainerCluster
        if _needs_application_cluster(config):
            from weaklink.apps.cluster.application import ApplicationCluster

            return ApplicationCluster
        return None


def _needs_application_cluster(config: DriverConfig) -> bool:
    if isinstance(config, ApplicationConfig):
        return True
    if isinstance(config.system, MultiServiceSystem) and config.system.auxiliaries:
        return True
    if config.has_unplanned_faults:  # A test may ask for any fault.
        return True
    actions = config.nemesis.required_actions - {ResetConnections}
    return any(issubclass(action, ConnectionFault) for action in actions)
