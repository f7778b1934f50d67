"""The live driver's cluster inside the process simulator."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import asdict, replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.launcher import ApplicationLauncher
from weaklink.apps.simulation.backend.disks import (
    FileSizeScanner,
    SimulatedProgramDisks,
    SimulatedWorkingDirectories,
)
from weaklink.apps.simulation.backend.hosts import SimulatedHosts
from weaklink.apps.simulation.backend.network import SimulatedFabric, SimulatedNetwork
from weaklink.apps.simulation.controller_protocol import NativeServerSpec
from weaklink.harness.base.durations import MS
from weaklink.harness.drivers.live.clocks.faketime import ExternalClocks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.trigger_poller import poll_triggers
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_settings import SimulationSupport
from weaklink.harness.interfaces.external_system import LaunchSpec
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.nemesis.actions import ActionResult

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


class SimulatedLauncher(ApplicationLauncher):
    """A launcher that tells the simulator which programs are native servers."""

    def _describe_process(
        self, member: ClusterMember, spec: LaunchSpec, prefix: Sequence[str], directory: str
    ) -> ProcessSpec:
        process = super()._describe_process(member, spec, prefix, directory)
        service = self._system.service_of(member.name)
        if service.capabilities.simulation is SimulationSupport.NATIVE_SERVER:
            return NativeServerSpec(**asdict(process), init_argv=spec.init_argv)
        return process


class SimulatedProcessCluster(ApplicationCluster):
    """An `ApplicationCluster` whose hosts, network and disks are those of the simulator."""

    hosts: SimulatedHosts
    is_sandboxed = True
    _clocks_class = SimulatedClocks
    _launcher_class = SimulatedLauncher
    _disks_class = SimulatedProgramDisks
    _working_directories_class = SimulatedWorkingDirectories

    def _create_hosts(self, directory: Path) -> SimulatedHosts:
        return SimulatedHosts(all_node_ids(self._config.system), directory)

    def _create_network(self) -> SimulatedNetwork:
        return SimulatedNetwork(self._config, self.hosts, self._nodes)

    async def _create_fabric(self) -> SimulatedFabric:
        return SimulatedFabric()

    def _choose_role_interval_s(self) -> float:
        return SESSION_ROLE_INTERVAL_S if self._config.session else ROLE_INTERVAL_S

    def _watch_node(self, member: ClusterMember) -> None:
        """Have the simulator stop a node at each trigger, or poll the node if it cannot."""
        if not self.hosts.watch_triggers(member.name, self.roles):
            scanner = FileSizeScanner()
            self._supervisor.run_in_background(
                poll_triggers(self.triggers, member, scanner.stat_files, TRIGGER_POLL_INTERVAL_S)
            )

    async def kill(self, node: NodeId) -> ActionResult:
        """Kill a node. The result says how long the kill waited for a send or a file change."""
        due = time.monotonic_ns()
        result = await super().kill(node)
        return replace(result, delay=(time.monotonic_ns() - due) // MS * MS)
