"""Containers as hosts. A node's host is its holder, and its process is its container."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.compose.container_spec import ContainerProject
from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.helper import HelperContainer
from weaklink.apps.compose.containers.helper_server import HelperServer
from weaklink.apps.compose.containers.processes import ContainerProcess, HolderProcess
from weaklink.apps.compose.containers.project import EngineProject, acquire_project, release_project
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.platforms.host import (
    CommandResult,
    ControlPipe,
    Host,
    LocalCallMixin,
    ProcessHandle,
    ProcessSpec,
)
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS


class ContainerHost(LocalCallMixin):
    """The network namespace of a holder. The node's directory and log are on this machine."""

    clock_offset = 0
    protected_port = 0

    def __init__(self, node: NodeId, directory: Path) -> None:
        self.name = f"container {node}"
        self.address = self.controller_address = ""
        self._node = node
        self._directory = directory
        self._processes: list[HolderProcess] = []
        self._cleanup_commands: list[Sequence[str]] = []

    def bind(self, project: EngineProject) -> None:
        """Use the node's holder in an open project."""
        self._project = project
        self.holder: HelperContainer = project.holders[self._node]
        self.address = self.holder.address
        self.controller_address = project.holders[CLIENTS].address

    def node_directory(self, node: NodeId) -> str:
        """Return the absolute path of a node's directory within the run's directory."""
        return str(self._directory.absolute() / node)

    async def start(self, spec: ProcessSpec, pipe: ControlPipe | None = None) -> ProcessHandle:
        """Start the container named in `spec`, or else one of Weaklink's modules in the holder."""
        os.makedirs(spec.directory, exist_ok=True)
        if not spec.module:
            container = ContainerProcess(self._project, spec.name)
            await container.start(spec.log_path)
            return container
        assert pipe is not None
        argv = (*self._project.helpers.image.python, "-m", spec.module, spec.name)
        log_command(self.name, argv)
        process = HolderProcess(pipe)
        await process.start(self.holder, argv, spec)
        self._processes.append(process)
        return process

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", timeout_s: float = 30.0
    ) -> CommandResult:
        """Run a program in the holder; see `Host.run`."""
        log_command(self.name, command)
        try:
            call = self.holder.call_async(helper_main.run_command, command, input, timeout_s)
            async with asyncio.timeout(timeout_s):
                return CommandResult(*await call)
        except InfrastructureError as error:
            if error.info.fields.get("errno") != errno.ENOENT:
                raise
            raise InfrastructureError(
                f"program {command[0]!r} was not found",
                code=ErrorCode.DEPENDENCY_MISSING,
                program=command[0],
            ) from None
        except TimeoutError:
            raise InfrastructureError(
                f"{self.name}: `{' '.join(command)}` did not finish within {timeout_s:.0f} s",
                code=ErrorCode.COMMAND_TIMEOUT,
                host=self.name,
                program=command[0],
            ) from None

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Register a command that prepares the holder for the next run."""
        self._cleanup_commands.append(command)

    async def close(self) -> None:
        """Kill the commands in the holder, and run the cleanup commands."""
        for process in self._processes:
            await process.reap()
        while self._cleanup_commands:
            with contextlib.suppress(InfrastructureError):
                await self.run(self._cleanup_commands.pop())
        await run_in_thread(self.holder.call, HelperServer.reset_connections)


class ContainerHosts:
    """A host group on the container engine.

    `fills_disks` says whether the volumes must be small enough to be filled.

    Attributes:
        containers: The host of each node, and of CLIENTS, on which the jobs run too.
        authority: The certificate authority that the containers trust. Set it before `open`.
        on_loss: Receives an error if the connection to a holder ends during the run.
    """

    kind = "containers"
    shares_kernel = True

    def __init__(
        self, model: ContainerProject, directory: Path, reaper: RunReaper, *, fills_disks: bool
    ) -> None:
        self.model = model
        self._directory = directory
        self.fills_disks = fills_disks
        self.token = reaper.token
        self.controller_host: Host = LocalHost(directory, reaper)
        self.containers = {
            node: ContainerHost(node, directory) for node in (*model.identities, CLIENTS)
        }
        self.by_node: Mapping[NodeId, Host] = {
            node: self.containers[node] for node in model.identities
        }
        self._project: EngineProject | None = None
        self._is_open = False
        self.authority: RunAuthority | None = None
        self.on_loss: Callable[[InfrastructureError], None] = lambda _: None

    @property
    def project(self) -> EngineProject:
        """The project on the engine, once `open` has been called."""
        assert self._project is not None
        return self._project

    async def open(self, checkpoint_store: Path | None = None, restored: str = "") -> None:
        """Create the containers without starting them.

        Args:
            checkpoint_store: The store that the run saves to or starts from, if any.
            restored: The checkpoint whose files the containers get, or "".

        Raises:
            InfrastructureError: If they cannot be created.
        """
        self._project = project = await run_in_thread(acquire_project, self.model)
        await run_in_thread(project.open)
        if checkpoint_store:
            await run_in_thread(project.open_checkpoints, checkpoint_store, restored)
        create = partial(project.create_containers, limits_volumes=self.fills_disks)
        await run_in_thread(create, self._directory.parent, self.authority)
        loop = asyncio.get_running_loop()
        for host in self.containers.values():
            host.bind(project)
            host.holder.connection.on_loss = partial(self._report_loss, loop, host)
        self._is_open = True

    def _report_loss(self, loop: asyncio.AbstractEventLoop, host: ContainerHost) -> None:
        message = f"{host.name}: {host.holder.connection.loss}"
        error = InfrastructureError(message, code=AppErrorCode.ENGINE_UNAVAILABLE)
        if self._project:
            with contextlib.suppress(RuntimeError):  # The run has just ended.
                loop.call_soon_threadsafe(self.on_loss, error)

    async def close(self, *, keep_project: bool = True) -> None:
        """Remove the containers. Keep the project for the next run, if it is in a known state."""
        await self.controller_host.close()
        project = self._project
        self._project = None
        if project is None:
            return
        if self._is_open and keep_project:
            with contextlib.suppress(InfrastructureError):
                await asyncio.gather(*(host.close() for host in self.containers.values()))
                await run_in_thread(project.remove_containers)
                release_project(project)
                return
        await run_in_thread(project.close)
