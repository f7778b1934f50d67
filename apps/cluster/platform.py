"""What an application needs from its hosts, besides the harness's `Platform`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from weaklink.apps.checkpoints.workspace import CheckpointWorkspace, WorkspaceDirectories
from weaklink.apps.cluster.certificates import RunCertificates, export_authority
from weaklink.apps.cluster.checkpoint_storage import CheckpointStorage, WorkspaceStorage
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.taps import LocalTap, NamespaceTap, NetworkTap, RelayTap
from weaklink.apps.intercept.certificates import TRUST_DIRECTORY, RunAuthority
from weaklink.apps.intercept.relay_interception import InterceptingFabric
from weaklink.apps.intercept.traffic import TrafficFlow
from weaklink.apps.services.stubs.calls import SupportsStubCalls
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.choice import LOCAL, NAMESPACES
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.local.addresses import LocalNetwork
from weaklink.harness.drivers.live.platforms.namespaces.addresses import NamespaceNetwork
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.drivers.live.platforms.platform import Platform, create_platform
from weaklink.harness.interfaces.external_system import ExternalSystem, LaunchSpec
from weaklink.nemesis.runtime.actions import RoleTracker
from weaklink.nemesis.runtime.triggers import TriggerSet

# The runs of a sweep mostly wait, and aim at no role.
SESSION_ROLE_INTERVAL_S = 3.0

# Starts to watch a node for triggers, and returns the task that has to poll it, if any.
TriggerWatcher = Callable[
    [ClusterMember, TriggerSet, RoleTracker], Coroutine[Any, Any, None] | None
]


class PlatformMonitor:
    """Reports what only a platform sees, such as blocked calls. This one sees nothing."""

    async def explain_failed_start(
        self, error: InfrastructureError, stub_gaps: Sequence[Gap]
    ) -> InfrastructureError:
        """Return the error of a cluster's first start, with hints about its cause."""
        return error

    async def finish_start(self) -> None:
        """Note that the cluster has started."""

    async def list_blocked_flows(self) -> list[TrafficFlow]:
        """Return the traffic that was blocked since then."""
        return []

    def collect_metrics(self) -> dict[str, Any]:
        """Return additional metrics of the run."""
        return {}

    async def collect_notes(self) -> list[RunNote]:
        """Return additional notes about the run."""
        return []


class ApplicationPlatform(Struct, frozen=True, kw_only=True):
    """The parts on which an `ApplicationCluster` runs.

    Attributes:
        core: The hosts, addresses, links, disks and clocks.
        tap: Gives stubs and interception access to the network.
        certificates: The run's authority and certificate.
        install_authority: Makes all nodes and jobs trust an authority. It returns the directory
            that their variables must name, or "" if it has set those itself.
        checkpoints: Copies the nodes' files.
        monitor: Reports what only the platform sees.
        job_parent: Where the directories of jobs are, if not in the run's directory.
        adapt_process: Amends the description of a service's process before it starts.
        watch_triggers: Replaces the polling of nodes' logs and files, unless it is None.
    """

    core: Platform
    tap: NetworkTap
    certificates: RunCertificates = field(default_factory=RunCertificates)
    install_authority: Callable[[RunAuthority], str]
    checkpoints: CheckpointStorage = field(default_factory=CheckpointStorage)
    monitor: PlatformMonitor = field(default_factory=PlatformMonitor)
    job_parent: Path | None = None
    adapt_process: Callable[[ProcessSpec, ExternalSystem, LaunchSpec], ProcessSpec] | None = None
    watch_triggers: TriggerWatcher | None = None


def configure_platform(
    platform: Platform,
    config: ApplicationConfig,
    session_role_interval_s: float = SESSION_ROLE_INTERVAL_S,
) -> Platform:
    """Return a platform with the settings that follow from an application's configuration."""
    return replace(
        platform,
        is_restored=bool(config.checkpoint_store and config.restored_checkpoint),
        role_interval_s=session_role_interval_s if config.session else platform.role_interval_s,
    )


def create_process_platform(setup: RunSetup) -> ApplicationPlatform:
    """Return the platform of processes on this machine, in its namespaces, or on SSH hosts."""
    config = setup.config
    assert isinstance(config, ApplicationConfig)
    core = configure_platform(create_platform(setup), config)
    core = replace(core, create_links=partial(_create_intercepting_links, config, core))
    trust_directory = setup.directory.absolute() / TRUST_DIRECTORY
    checkpoints = CheckpointStorage()
    job_parent = None

    is_local = core.placement.hosts.kind in (LOCAL, NAMESPACES) and sys.platform == "linux"
    if config.checkpoint_store and is_local:
        workspace = CheckpointWorkspace(config.checkpoint_store)
        core = replace(core, directories=WorkspaceDirectories(setup.directory, workspace))
        trust_directory = workspace.scratch / TRUST_DIRECTORY
        checkpoints = WorkspaceStorage(workspace, core)
        job_parent = workspace.nodes
    return ApplicationPlatform(
        core=core,
        tap=_create_tap(config, core),
        install_authority=partial(export_authority, config.system, trust_directory),
        checkpoints=checkpoints,
        job_parent=job_parent,
    )


def _create_tap(config: ApplicationConfig, core: Platform) -> NetworkTap:
    network = core.addresses
    if isinstance(network, NamespaceNetwork):
        system = config.system
        assert isinstance(system, ExternalSystem)
        network.nodes_that_see_callers = {  # A stub records them.
            node
            for node in core.placement.nodes
            if isinstance(system.service_of(node), SupportsStubCalls)
        }
        return NamespaceTap(network)
    # On SSH hosts, validation rejects stubs and interception.
    return LocalTap(network) if isinstance(network, LocalNetwork) else RelayTap(network)


async def _create_intercepting_links(config: ApplicationConfig, core: Platform) -> NetworkFabric:
    """Use relays that can intercept, if the run needs that or would use relays anyway."""
    hosts = core.placement.hosts
    if not (config.intercepts_requests and hosts.kind in (LOCAL, NAMESPACES)):
        fabric = await core.create_links()
        if not isinstance(fabric, TcpRelayFabric):
            return fabric
    return InterceptingFabric(str(config.seed), hosts.controller_host.address)
