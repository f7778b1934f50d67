"""Execute a `docker compose run` or `exec` as a script, in the private copy of the project.

Compose never sees the command. Its container shares the clients' network, where nftables sends the
connections for the system's programs to the gate.
"""

from __future__ import annotations

import asyncio
import signal
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.compose.container_spec import COMMAND_CONTAINER
from weaklink.apps.compose.containers import nft_rules
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.processes import ContainerProcess
from weaklink.apps.compose.containers.project import EngineProject
from weaklink.apps.plan_sections import COMMAND
from weaklink.apps.services.workload.command_options import CommandOptions
from weaklink.apps.sweep.scenario.command import LOG_FILE, CommandExecution, CommandOutput
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.reply_errors import ReplyConditions
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links import loopback_nat
from weaklink.harness.drivers.live.links.connections import LOOPBACK, SocketAddress
from weaklink.harness.drivers.live.platforms.addresses import run_nft
from weaklink.harness.drivers.live.platforms.host import RUNNING, STOPPED
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS


class ContainerCommandScenario:
    """The `ScenarioClient` of a project that has a COMMAND_CONTAINER."""

    scripts = (COMMAND,)

    def __init__(self, options: CommandOptions, cluster: ApplicationCluster) -> None:
        assert isinstance(cluster.hosts, ContainerHosts)
        self._hosts = cluster.hosts
        self._clients = cluster.hosts.containers[CLIENTS]
        self._entry = cluster.system.nodes[0]
        self._options = options
        self._gate = RequestGate(cluster, options.repeated)
        self._execution: CommandExecution | None = None

    async def open(self) -> None:
        """Put the gate between the container and the programs, or raise InfrastructureError."""
        redirects = {}
        try:
            for address, target in self._list_targets().items():
                with self._clients.holder.converting_errors():
                    sock = self._clients.holder.sockets.bind((LOOPBACK, 0))
                sock.listen()  # A tunneled socket needs this call, which uvloop would bypass.
                upstream = self._gate.find_upstream(*target)
                redirects[address] = await self._gate.listen(sock, upstream)
            script = nft_rules.format_gate(redirects)
            await run_nft(self._clients, loopback_nat.UPDATE_COMMAND, script)
        except BaseException:
            await self.close()
            raise

    def _list_targets(self) -> dict[SocketAddress, tuple[NodeId, str]]:
        """Return the node and the named port behind each address that the gate takes over."""
        model = self._hosts.model
        targets = {(LOOPBACK, port): target for port, target in model.command_ports.items()}
        for node in self._gate.list_gated_nodes():
            for name, port in model.ports[node].items():
                targets[self._hosts.by_node[node].address, port] = (node, name)
        return targets

    async def start(self, script: str, variation: int) -> CommandExecution:
        if self._execution:
            await self._execution.close()
        log_path = self._clients.node_directory(LOG_FILE)
        output = CommandOutput(Path(log_path))
        execution = CommandExecution(
            self._gate, output, self._explain_isolation, self._describe_withheld
        )
        execution.declared = ReplyConditions(tuple(self._options.fail_if))
        model = self._hosts.model
        if port := model.ports[self._entry].get("client"):
            execution.expected_address = f"{model.identities[self._entry].aliases[0]}:{port}"

        self._execution = execution
        self._gate.queue = execution
        process = _CommandContainer(self._hosts.project, output)
        try:
            await process.start(log_path)
        except InfrastructureError as error:
            execution.failure = str(error)
        else:
            execution.watch(process)
        return execution

    def _explain_isolation(self) -> str:
        service = self._hosts.model.containers[COMMAND_CONTAINER].service
        return f"It ran in a new container of {service}, in a private copy of the project"

    def _describe_withheld(self, output: str) -> str:
        names = self._hosts.model.ignored_variables
        if not names:
            return ""
        return (
            f"The Compose file did not get {', '.join(names)} of your shell. To pass one, add "
            f'--set "system.variables.{names[0]}=${names[0]}"'
        )

    async def close(self) -> None:
        if self._execution:
            await self._execution.close()
        await self._gate.close()


class _CommandContainer(ContainerProcess):
    """A container that a `CommandExecution` can treat like a process group."""

    def __init__(self, project: EngineProject, output: CommandOutput) -> None:
        super().__init__(project, COMMAND_CONTAINER)
        self._output = output
        self._last_change: asyncio.Task[None] | None = None

    def _open_log(self, log_path: str) -> AbstractContextManager[CommandOutput]:
        return nullcontext(self._output)

    def signal(self, signum: int) -> None:
        """Pause all processes for SIGSTOP, and resume them for SIGCONT."""
        previous = self._last_change

        async def change_state() -> None:
            if previous:
                await previous
            with suppress(InfrastructureError):  # The container has exited.
                await self.set_state(STOPPED if signum == signal.SIGSTOP else RUNNING)

        self._last_change = asyncio.create_task(change_state())

    async def reap(self) -> int:
        if self._last_change:
            await self._last_change
        return await super().reap()
