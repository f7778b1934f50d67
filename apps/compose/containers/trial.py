"""Start a project without knowing which services are jobs, or which ports they will open."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import extend_config
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.handshakes import fetch_status
from weaklink.apps.compose.containers.network import ContainerNetwork
from weaklink.apps.compose.containers.platform import create_container_platform
from weaklink.apps.compose.containers.processes import ContainerProcess
from weaklink.apps.compose.containers.startup import ContainerStartup, get_exit_status
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.node_exits import ExitResult, ExitVerdict, NodeExit

POLL_INTERVAL_S = 0.25
IDLE_TIME_S = 4.0  # A container has finished starting once it has been idle for this long.
EXPECTED_PORT_TIME_S = 20.0  # The same, if there is a sign that it will open a port.
MAX_IDLE_LOAD = 0.05  # As a fraction of one CPU.
GATEWAY_ERRORS = (502, 503, 504)


class TrialStartup(ContainerStartup):
    """Waits until each container has exited with status 0, opened its ports, or become idle."""

    async def run(self, nodes: Mapping[NodeId, ClusterMember], hosts: HostGroup) -> None:
        """Start everything, and then wait for what needed a service that started later."""
        self._is_final = False
        await super().run(nodes, hosts)
        self._is_final = True
        await asyncio.gather(
            *(
                self._wait_for_upstream(*upstream)
                for upstream in self._project.published_ports.values()
            )
        )
        await asyncio.gather(*map(self._wait_again, nodes.values()))
        self._raise_errors()

    async def _wait_for_upstream(self, node: NodeId, port: str) -> None:
        """Wait while a proxy reports that the service behind it is not up."""
        direct = self._network.direct_addresses[node]
        deadline = time.monotonic() + EXPECTED_PORT_TIME_S
        while await fetch_status((direct.address, direct.ports[port])) in GATEWAY_ERRORS:
            if time.monotonic() > deadline:
                return
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _wait_again(self, member: ClusterMember) -> None:
        restarts = self._system.service_of(member.name).node_settings.restart_on_exit
        try:
            try:
                await self._wait_until_ready(member)
            except InfrastructureError as error:
                if not restarts or error.code != ErrorCode.NODE_START_FAILED:
                    raise
                await self._start_node(member)
        except InfrastructureError as error:
            self._errors[member.name] = error

    async def _wait_until_ready(self, member: ClusterMember) -> None:
        if member.name not in self._project.containers:  # A stub.
            return await super()._wait_until_ready(member)
        process = member.process
        if isinstance(process, ContainerProcess):
            timeout_s = self._system.service_of(member.name).node_settings.startup_timeout_s
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._watch(member.name, process)
            if not process.exited.is_set():
                if problem := process.find_health_problem():
                    event = f"was not ready within {timeout_s:g} s ({problem})"
                    raise await self._probe.make_startup_error(
                        member, ErrorCode.NODE_START_TIMEOUT, event
                    )
                return None

        if status := await get_exit_status(member):
            event = f"exited with code {status}"
            raise await self._probe.make_startup_error(member, ErrorCode.NODE_START_FAILED, event)
        return None

    async def _watch(self, node: NodeId, process: ContainerProcess) -> None:
        """Wait until a node listens on its ports, becomes idle, or exits."""
        declared = set(self._project.ports[node].values())
        since = time.monotonic()
        cpu_time_s = await run_in_thread(process.read_cpu_time_s)
        while not process.exited.is_set():
            await asyncio.sleep(POLL_INTERVAL_S)
            if process.find_health_problem():
                continue
            ports = await self._network.list_open_ports(node)
            if ports and ports >= declared and (declared or not self._is_final):
                return

            expects_port = declared and not (ports or self._is_final)
            elapsed_s = time.monotonic() - since
            if elapsed_s > (EXPECTED_PORT_TIME_S if expects_port else IDLE_TIME_S):
                before_s = cpu_time_s
                cpu_time_s = await run_in_thread(process.read_cpu_time_s)
                if cpu_time_s - before_s < MAX_IDLE_LOAD * elapsed_s:
                    return
                since = time.monotonic()


def _ignore_exit(exit: NodeExit, earlier: Sequence[ExitVerdict]) -> ExitVerdict:
    """Allow any exit, which a handshake may have caused. A trial has no verdict."""
    return ExitVerdict(exit=exit, rule="trial", result=ExitResult.ALLOWED)


class ProjectTrial:
    """A cluster that is only inspected. Once it is open, the nodes that are down were jobs.

    Create it inside the event loop.
    """

    def __init__(self, config: DriverConfig, directory: Path) -> None:
        setup = RunSetup(extend_config(config, judge_exit=_ignore_exit), directory)
        platform = create_container_platform(setup, TrialStartup)
        assert isinstance(platform.core.addresses, ContainerNetwork)
        self.cluster = ApplicationCluster(setup, platform)
        self.system = self.cluster.system
        self.network = platform.core.addresses
        self._nodes = platform.core.placement.nodes

    def is_running(self, node: NodeId) -> bool:
        return self._nodes[node].is_active()

    async def wait_for_listener(self, node: NodeId, port: int | None) -> None:
        """Wait until a node that looks idle opens `port`, or any port if that is None.

        Raises:
            InfrastructureError: If the node exits, or has no open port after its startup timeout.
        """
        member = self._nodes[node]
        timeout_s = self.system.service_of(node).node_settings.startup_timeout_s
        deadline = time.monotonic() + timeout_s
        while member.is_active():
            ports = await self.network.list_open_ports(node)
            is_late = time.monotonic() > deadline
            if port in ports or (ports and (port is None or is_late)):
                return
            if is_late:
                event = f"is the entry, but did not listen at 0.0.0.0 within {timeout_s:g} s"
                raise await member.make_error(ErrorCode.NODE_START_TIMEOUT, event)
            await asyncio.sleep(POLL_INTERVAL_S)
        raise await member.make_error(ErrorCode.NODE_START_FAILED, "is the entry, but has exited")

    async def read_environment(self, node: NodeId) -> dict[str, str]:
        """Return the variables of a node's container, including those that its image sets."""
        project = self.network.hosts.project
        details = await run_in_thread(project.api.inspect_container, project.containers[node])
        assignments = (entry.partition("=") for entry in details["Config"].get("Env") or ())
        return {name: value for name, _, value in assignments}
