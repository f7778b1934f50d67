"""The first start of an external system: its nodes, jobs and setup tasks, in dependency order."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import NodeSupervisor
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.programs.cluster_admin import ClusterAdministrator
from weaklink.harness.drivers.live.programs.launcher import ExternalLauncher
from weaklink.harness.drivers.live.programs.probes import ReadinessProbe
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import SupportsSetupTasks
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.nemesis.actions import CLIENTS

SETUP_RETRY_DELAY_S = 0.3
# More than one, because a task may need the result of another task of its stage.
MAX_REJECTIONS = 4


class StartupSequence:
    """Brings up an external system, one stage after another.

    Attributes:
        handles_exits: Whether it restarts the nodes that exit meanwhile, so that no judge has to.
    """

    handles_exits = False

    def __init__(
        self,
        system: ExternalSystem,
        network: ExternalNetwork,
        supervisor: NodeSupervisor,
        launcher: ExternalLauncher,
        probe: ReadinessProbe,
        administrator: ClusterAdministrator,
        *,
        skips_setup: bool = False,
    ) -> None:
        self._system = system
        self._network = network
        self._supervisor = supervisor
        self._launcher = launcher
        self._probe = probe
        self._administrator = administrator
        self._skips_setup = skips_setup

    async def run(self, nodes: Mapping[NodeId, ClusterMember], hosts: HostGroup) -> None:
        """Start the nodes, one-off jobs and setup tasks in dependency order, and wait for them.

        Jobs run on the controller's host. With `skips_setup`, only the nodes start.

        Raises:
            InfrastructureError: If a node, job or task fails or times out.
        """
        system = self._system
        setup_tasks = system.setup_tasks if isinstance(system, SupportsSetupTasks) else ()
        for stage in system.startup_stages():
            members = [nodes[name] for name in stage if name in nodes]
            if self._skips_setup:
                await self._start_nodes(members)
                continue

            steps = [name for name in stage if name not in nodes]
            processes = asyncio.gather(
                self._start_nodes(members),
                *(
                    self._run_job(ClusterMember(name, hosts.controller_host))
                    for name in steps
                    if name not in setup_tasks
                ),
            )
            await asyncio.gather(
                processes,
                *(self._run_setup_task(name, processes) for name in steps if name in setup_tasks),
            )

    async def _start_nodes(self, members: Collection[ClusterMember]) -> None:
        """Start these nodes concurrently, and wait until all of them are ready."""
        await asyncio.gather(
            *(self._supervisor.spawn(member, self._launcher) for member in members)
        )
        if not self._skips_setup:
            await self._administrator.form_cluster([member.name for member in members])
        try:
            async with asyncio.TaskGroup() as tasks:
                for member in members:
                    tasks.create_task(self._probe.wait_until_ready(member))
        except ExceptionGroup as group:  # Before Python 3.11.4, `except*` wraps what it raises.
            expected = (
                error for error in group.exceptions if isinstance(error, InfrastructureError)
            )
            raise next(expected, group) from None

    async def _run_job(self, job: ClusterMember) -> None:
        """Run a one-off command, such as a migration, to completion."""
        timeout_s = self._system.service_of(job.name).node_settings.startup_timeout_s
        await job.wait_for_job(await self._launcher.launch_job(job), job.name, timeout_s)

    async def _run_setup_task(self, name: str, processes: asyncio.Future[Any]) -> None:
        """Run the system's setup task `name`, and retry until it succeeds.

        `processes` completes when the nodes and jobs that start together with the task are ready.
        Before that, a rejection of the task is ignored, because the task may need something that
        does not exist yet.

        Raises:
            InfrastructureError: If the task times out, or is rejected MAX_REJECTIONS times after
                `processes` has completed.
        """
        system = self._system
        assert isinstance(system, SupportsSetupTasks)
        timeout_s = system.node_settings.startup_timeout_s
        deadline = time.monotonic() + timeout_s
        rejections = 0
        while True:
            is_stage_ready = processes.done()
            try:
                await system.run_setup_task(name, self._network.routes[CLIENTS])
                return
            except InfrastructureError as error:
                if is_stage_ready and error.code == ErrorCode.SETUP_REJECTED:
                    rejections += 1
                if rejections == MAX_REJECTIONS:
                    raise error.with_context(f"{name} was rejected") from None
                if time.monotonic() > deadline:
                    message = f"{name} did not succeed within {timeout_s:g} s"
                    raise error.with_context(message) from None
            await asyncio.sleep(SETUP_RETRY_DELAY_S)
