"""Create the cluster of an application, for the runs that need one.

Every live run of external programs imports this module, so it imports the rest lazily.
"""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.apps.cluster.config import ApplicationConfig, extend_config
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.drivers.live.nodes.cluster import LiveCluster
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_protocols import SupportsOwnHosts
from weaklink.nemesis.actions import ConnectionFault, ResetConnections


def create_application_cluster(setup: RunSetup) -> LiveCluster | None:
    """Return an `ApplicationCluster` on the run's platform, or None if the run needs none."""
    config = setup.config
    if not (config.is_sandboxed or _has_containers(config) or _uses_application_parts(config)):
        return None
    from weaklink.apps.cluster.application import ApplicationCluster

    setup = replace(setup, config=extend_config(config))
    if config.is_sandboxed:
        from weaklink.apps.simulation.backend.platform import create_simulated_platform

        return ApplicationCluster(setup, create_simulated_platform(setup))
    if _has_containers(config):
        from weaklink.apps.compose.containers.platform import create_container_platform

        return ApplicationCluster(setup, create_container_platform(setup))
    from weaklink.apps.cluster.platform import create_process_platform

    return ApplicationCluster(setup, create_process_platform(setup))


def _has_containers(config: DriverConfig) -> bool:
    return isinstance(config.system, SupportsOwnHosts) and config.system.hosts_kind == "containers"


def _uses_application_parts(config: DriverConfig) -> bool:
    if isinstance(config, ApplicationConfig):
        return True
    if isinstance(config.system, MultiServiceSystem) and config.system.auxiliaries:
        return True
    if config.has_unplanned_faults:  # A test may ask for any fault.
        return True
    actions = config.nemesis.required_actions - {ResetConnections}
    return any(issubclass(action, ConnectionFault) for action in actions)
