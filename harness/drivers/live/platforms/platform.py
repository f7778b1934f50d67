"""The parts on which a cluster of programs runs: hosts, addresses, links, disks and clocks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from msgspec import Struct

from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.links.fabric import NetworkFabric
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.choice import LOCAL, NAMESPACES, SSH
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.local.addresses import LocalNetwork
from weaklink.harness.drivers.live.platforms.namespaces.addresses import NamespaceNetwork
from weaklink.harness.drivers.live.platforms.placement import (
    Placement,
    RunSetup,
    create_links,
    place_nodes,
)
from weaklink.harness.drivers.live.platforms.ssh.addresses import SshNetwork
from weaklink.harness.drivers.live.programs.startup import StartupSequence
from weaklink.harness.drivers.live.programs.working_directories import WorkingDirectories
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem

ROLE_INTERVAL_S = 0.25
_ADDRESSES = {LOCAL: LocalNetwork, NAMESPACES: NamespaceNetwork, SSH: SshNetwork}


class Platform(Struct, frozen=True, kw_only=True):
    """Where a run's programs execute. A back end is a function that returns one of these.

    Attributes:
        placement: The hosts, and the nodes on them.
        open_hosts: Opens the hosts. It calls its argument when the user's directories are to be
            protected.
        addresses: Gives the programs their ports and routes.
        create_links: Returns the fabric that injects link faults, once the hosts are open.
        disks: The nodes' disks, and their faults.
        clocks: The nodes' clocks, and their faults.
        directories: Protects the user's directories in which programs run.
        startup: Performs the first start.
        is_restored: Whether the nodes' files already have the effects of the jobs and the setup.
        has_unmarked_jobs: Whether the plan may take a job that runs once for a node.
        allows_restart: Whether a node with a restart policy is restarted, given its exit status
            and how often it has been restarted since a fault last started it.
        role_interval_s: The time between two queries for a node's role.
    """

    placement: Placement
    open_hosts: Callable[[Callable[[], None]], Awaitable[None]]
    addresses: ExternalNetwork
    create_links: Callable[[], Awaitable[NetworkFabric]]
    disks: ExternalDisks
    clocks: ExternalClocks
    directories: WorkingDirectories
    startup: type[StartupSequence] = StartupSequence
    is_restored: bool = False
    has_unmarked_jobs: bool = False
    allows_restart: Callable[[NodeId, int | None, int], bool] = lambda node, status, restarts: True
    role_interval_s: float = ROLE_INTERVAL_S


def create_platform(setup: RunSetup) -> Platform:
    """Return the platform of this machine, its network namespaces, or the plan's SSH hosts."""
    config = setup.config
    assert isinstance(config.system, ExternalSystem)
    is_ordered = config.system.capabilities.needs_ordered_writes
    placement = place_nodes(setup)
    hosts = placement.hosts
    return Platform(
        placement=placement,
        open_hosts=partial(protect_and_open, hosts),
        addresses=_ADDRESSES[hosts.kind](config, hosts, placement.nodes),
        create_links=partial(create_links, setup, placement),
        disks=ExternalDisks(config.nemesis, setup.options, needs_ordered_writes=is_ordered),
        clocks=ExternalClocks(config.nemesis),
        directories=WorkingDirectories(setup.directory),
    )


async def protect_and_open(hosts: HostGroup, protect_directories: Callable[[], None]) -> None:
    """Protect the user's directories before the hosts start any process, and open the hosts."""
    protect_directories()
    await hosts.open()
