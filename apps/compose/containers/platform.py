"""The platform of a system whose nodes are containers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from weaklink.apps.cluster.certificates import RunCertificates
from weaklink.apps.cluster.checkpoint_storage import CheckpointStorage
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.platform import ApplicationPlatform, configure_platform
from weaklink.apps.compose.container_spec import (
    COMMAND_CONTAINER,
    RestartLimits,
    SupportsContainers,
)
from weaklink.apps.compose.containers.checkpoints import check_memory_mounts
from weaklink.apps.compose.containers.disks import ContainerDisks
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.fabric import ContainerFabric
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.monitor import ContainerMonitor
from weaklink.apps.compose.containers.network import ContainerNetwork
from weaklink.apps.compose.containers.startup import ContainerStartup
from weaklink.apps.compose.containers.trust import trust_run_authority
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
from weaklink.harness.drivers.live.platforms.placement import Placement, RunSetup, create_links
from weaklink.harness.drivers.live.platforms.platform import Platform
from weaklink.harness.drivers.live.programs.working_directories import WorkingDirectories
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import ActionResult, ClockAction, FillDisk


class ContainerClocks(ExternalClocks):
    """The clocks of containers, which are the engine's."""

    async def set_clock(self, action: ClockAction, member: ClusterMember) -> ActionResult:
        """Do nothing, and say why."""
        return ActionResult(False, "the clock of a container cannot be changed")


class ContainerStorage(CheckpointStorage):
    """Has the engine copy the containers and their volumes. The hosts restore them."""

    pauses_in_parallel = True  # Each request to the engine takes a while.

    def __init__(self, hosts: ContainerHosts) -> None:
        self._hosts = hosts

    async def prepare(self) -> None:
        check_memory_mounts(self._hosts.model)
        await run_in_thread(self._hosts.project.prepare_checkpoint)

    async def save(self, directory: Path) -> None:
        await run_in_thread(self._hosts.project.save_checkpoint, directory.name)


def create_container_platform(
    setup: RunSetup, startup: type[ContainerStartup] = ContainerStartup
) -> ApplicationPlatform:
    """Return the platform whose hosts are the containers of a project. Nothing is created yet."""
    config = setup.config
    assert isinstance(config, ApplicationConfig) and isinstance(config.system, SupportsContainers)
    reaper = RunReaper()
    fills_disks = FillDisk in config.nemesis.required_actions
    hosts = ContainerHosts(
        config.system.container_project, setup.directory, reaper, fills_disks=fills_disks
    )
    hosts.on_loss = partial(_abort, setup.failed)
    placement = Placement(setup, hosts, reaper)
    network = ContainerNetwork(config, hosts, placement.nodes)
    certificates = RunCertificates()
    monitor = ContainerMonitor(config, network)
    core = Platform(
        placement=placement,
        open_hosts=partial(_open_hosts, config, hosts, monitor, certificates),
        addresses=network,
        # The fabric is only for link faults, because the network has its own relays.
        create_links=partial(create_links, setup, placement, ContainerFabric),
        disks=ContainerDisks(setup, hosts, certificates),
        clocks=ContainerClocks(config.nemesis),
        directories=WorkingDirectories(setup.directory),
        startup=startup,
        has_unmarked_jobs=True,
        allows_restart=partial(_allows_restart, hosts),
    )
    return ApplicationPlatform(
        core=configure_platform(core, config),
        tap=network,
        certificates=certificates,
        install_authority=partial(_install_authority, hosts),
        checkpoints=ContainerStorage(hosts),
        monitor=monitor,
    )


async def _open_hosts(
    config: ApplicationConfig,
    hosts: ContainerHosts,
    monitor: ContainerMonitor,
    certificates: RunCertificates,
    protect_directories: Callable[[], None],
) -> None:
    """Open the hosts first: under a command's overlay, the engine's files would seem to differ."""
    await hosts.open(config.checkpoint_store, config.restored_checkpoint)
    protect_directories()
    await monitor.open()
    if not (config.checkpoint_store and config.restored_checkpoint):
        await trust_run_authority(hosts, certificates, hosts.model.containers)
    elif COMMAND_CONTAINER in hosts.model.containers:
        await trust_run_authority(hosts, certificates, [COMMAND_CONTAINER])


def _install_authority(hosts: ContainerHosts, authority: RunAuthority) -> str:
    hosts.authority = authority
    return ""


def _allows_restart(
    hosts: ContainerHosts, node: NodeId, exit_status: int | None, restarts: int
) -> bool:
    return hosts.model.restart_limits.get(node, RestartLimits()).allow(exit_status, restarts)


def _abort(failed: asyncio.Future[None], error: InfrastructureError) -> None:
    if not failed.done():
        failed.set_exception(error)
        failed.exception()  # Prevents asyncio's "never retrieved" warning.
