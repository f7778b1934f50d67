"""The platform of an application inside the process simulator."""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from functools import partial
from typing import Any

from msgspec.structs import asdict

from weaklink.apps.cluster.certificates import export_authority
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.platform import ApplicationPlatform, configure_platform
from weaklink.apps.intercept.certificates import TRUST_DIRECTORY
from weaklink.apps.simulation.backend.disks import (
    FileSizeScanner,
    SimulatedProgramDisks,
    SimulatedWorkingDirectories,
)
from weaklink.apps.simulation.backend.hosts import SimulatedHosts
from weaklink.apps.simulation.backend.network import SimulatedFabric, SimulatedNetwork, SimulatedTap
from weaklink.apps.simulation.controller_protocol import NativeServerSpec
from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.trigger_poller import poll_triggers
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.drivers.live.platforms.placement import Placement, RunSetup
from weaklink.harness.drivers.live.platforms.platform import Platform, protect_and_open
from weaklink.harness.interfaces.external_settings import SimulationSupport
from weaklink.harness.interfaces.external_system import ExternalSystem, LaunchSpec
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.runtime.actions import RoleTracker
from weaklink.nemesis.runtime.triggers import TriggerSet

TRIGGER_POLL_INTERVAL_S = 0.05  # A scan takes no simulated time.
ROLE_INTERVAL_S = 1.0  # Frequent queries would dominate the cost of a run.
SESSION_ROLE_INTERVAL_S = 30.0  # The runs of a sweep wait for minutes, and aim at no role.


class SimulatedClocks(ExternalClocks):
    """The clocks of programs that get their time from the simulator."""

    async def prepare_launch(self, member: ClusterMember) -> tuple[Sequence[str], dict[str, str]]:
        """Return no prefix and no variables, because clock faults need no additional library."""
        return (), {}

    async def _explain_refusal(self, member: ClusterMember) -> str:
        return ""


def create_simulated_platform(setup: RunSetup) -> ApplicationPlatform:
    """Return the platform whose hosts, network, disks and clocks are those of the simulator."""
    config = setup.config
    assert isinstance(config, ApplicationConfig)
    hosts = SimulatedHosts(all_node_ids(config.system), setup.directory)
    placement = Placement(setup, hosts, reaper=None)
    network = SimulatedNetwork(config, hosts, placement.nodes)
    core = Platform(
        placement=placement,
        open_hosts=partial(protect_and_open, hosts),
        addresses=network,
        create_links=_create_links,
        disks=SimulatedProgramDisks(config.nemesis, setup.options),
        clocks=SimulatedClocks(config.nemesis),
        directories=SimulatedWorkingDirectories(setup.directory),
        role_interval_s=ROLE_INTERVAL_S,
    )
    trust_directory = setup.directory.absolute() / TRUST_DIRECTORY
    return ApplicationPlatform(
        core=configure_platform(core, config, SESSION_ROLE_INTERVAL_S),
        tap=SimulatedTap(network),
        install_authority=partial(export_authority, config.system, trust_directory),
        adapt_process=_mark_native_server,
        watch_triggers=partial(_watch_triggers, hosts),
    )


async def _create_links() -> SimulatedFabric:
    return SimulatedFabric()


def _mark_native_server(
    process: ProcessSpec, service: ExternalSystem, spec: LaunchSpec
) -> ProcessSpec:
    """Tell the simulator if a program is a native server."""
    if service.capabilities.simulation is SimulationSupport.NATIVE_SERVER:
        return NativeServerSpec(**asdict(process), init_argv=spec.init_argv)
    return process


def _watch_triggers(
    hosts: SimulatedHosts, member: ClusterMember, triggers: TriggerSet, roles: RoleTracker
) -> Coroutine[Any, Any, None] | None:
    """Have the simulator stop a node at each trigger, or poll the node if it cannot."""
    if hosts.watch_triggers(member.name, roles):
        return None
    return poll_triggers(triggers, member, FileSizeScanner().stat_files, TRIGGER_POLL_INTERVAL_S)
