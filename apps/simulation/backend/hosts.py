"""Hosts of the process simulator (apps/simulation).

The controller is itself a simulated process. It forwards each host operation to the simulator, over
the channel that every simulated process has. Files are accessed directly.
"""

from __future__ import annotations

import asyncio
import os
import pickle
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from weaklink.apps.simulation.controller_protocol import NativeServerSpec
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import (
    KILLED,
    CommandResult,
    ControlPipe,
    Host,
    LocalCallMixin,
    ProcessSpec,
)
from weaklink.harness.drivers.live.processes.child_env import (
    private_home_variables,
    set_run_variables,
    start_command,
)
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.runtime.actions import RoleTracker

# How long a node may run to reach a kill point (a send or a file change) before it is killed.
KILL_POINT_TIMEOUT_S = 0.5

T = TypeVar("T")


def call_simulator(*request: Any) -> Any:
    """Send a request to the simulator, and return its response or raise its error."""
    from weaklink_guest import channel

    response = channel.request(*request)
    if isinstance(response, tuple) and response[:1] == ("error",):
        raise pickle.loads(response[1])
    return response


class SimulatedHost(LocalCallMixin):
    """A simulated machine."""

    clock_offset = protected_port = 0

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self._directory = directory
        self.address = self.controller_address = "127.0.0.1"

    def node_directory(self, node: NodeId) -> str:
        return str(self._directory.absolute() / node)

    async def start(
        self, spec: ProcessSpec, pipe: ControlPipe | None = None
    ) -> SimulatedProcessHandle:
        """Ask the simulator to start a program on this host. `pipe` must be None."""
        assert pipe is None and spec.argv, "only external programs can run on a simulated host"
        await self.call(host_files.make_directory, spec.directory)
        log_command(f"simulated {self.name}", spec.argv)
        is_native_server = isinstance(spec, NativeServerSpec)
        pid = call_simulator("start", self.name, msgspec.structs.asdict(spec), is_native_server)
        return SimulatedProcessHandle(self.name, pid)

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", timeout_s: float = 10.0
    ) -> CommandResult:
        """Run a command as a child of the controller; see `Host.run`.

        A Python program joins the simulation. Any other program has no network access.
        """
        log_command(f"simulated {self.name}", command)
        try:
            child = await start_command(command, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        except OSError as error:
            raise InfrastructureError(
                f"{self.name}: {command[0]}: {error.strerror}",
                code=ErrorCode.SPAWN_FAILED,
                host=self.name,
                errno=error.errno,
            ) from None
        assert isinstance(child, Process), "a simulation runs on asyncio's own event loop"
        try:
            async with asyncio.timeout(timeout_s):
                output = await child.communicate(input)
        except TimeoutError:
            child.kill()
            problem = f"`{' '.join(command)}` did not finish within {timeout_s:.0f} s"
            raise InfrastructureError(
                f"{self.name}: {problem}",
                code=ErrorCode.COMMAND_TIMEOUT,
                host=self.name,
                program=command[0],
            ) from None
        return CommandResult(await child.wait(), *output)

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Do nothing, because no effect on this host outlives the simulation."""

    async def close(self) -> None:
        """Do nothing, because the simulator kills all processes."""


class SimulatedHosts:
    """A host group with one simulated machine per node, and one for the clients."""

    kind = "simulated"
    shares_kernel = False
    token = ""

    def __init__(self, names: Sequence[NodeId], directory: Path) -> None:
        # The simulator provides both variables.
        set_run_variables(
            {
                **private_home_variables(os.environ["TMPDIR"]),
                MARK_VARIABLE: os.environ[MARK_VARIABLE],
            }
        )
        self.controller_host: Host = SimulatedHost(CLIENTS, directory)
        self.by_node: Mapping[NodeId, Host] = {
            name: SimulatedHost(name, directory) for name in names
        }

    async def open(self) -> None:
        """Do nothing, because the simulator is already running."""

    def watch_triggers(self, node: NodeId, roles: RoleTracker) -> bool:
        """Ask the simulator to watch a node's log and file writes for fault triggers.

        Each trigger is reported to `roles` while the node is suspended.

        Returns:
            Whether the simulator can observe this node.
        """
        from weaklink_guest import sockets

        loop = asyncio.get_running_loop()
        sockets.event_handlers["moment"] = lambda *event: loop.call_soon_threadsafe(
            roles.report_trigger, *event
        )
        return bool(call_simulator("watch", node))

    async def close(self) -> None:
        """Do nothing, because the simulator kills all processes."""


class SimulatedProcessHandle:
    """A simulated process, identified by its simulated pid."""

    def __init__(self, host: str, pid: int) -> None:
        from weaklink_guest import sockets

        self._host = host
        self.pid = pid
        self.exited = asyncio.Event()
        loop = asyncio.get_running_loop()
        notifier = sockets.event_handlers.setdefault("gone", _ExitNotifier())
        assert isinstance(notifier, _ExitNotifier)
        notifier.callbacks[pid] = lambda: loop.call_soon_threadsafe(self.exited.set)

    @property
    def channel(self) -> ControlChannel:
        """Not available: simulated programs have no control pipe."""
        raise AssertionError("programs have no control pipe")

    def signal(self, signum: int) -> None:
        """Ask the simulator to send a signal to the process."""
        call_simulator("signal", self.pid, int(signum))

    async def set_state(self, state: str) -> str:
        """Pause (STOPPED) or resume (RUNNING) the process's host, or kill (KILLED) the process.

        A kill is often delayed briefly, so that it lands between two requests or two file changes.

        Returns:
            A description of what the process was doing when it was killed, or "".
        """
        if state == KILLED and call_simulator("arm kill point", self.pid):
            with suppress(TimeoutError):
                async with asyncio.timeout(KILL_POINT_TIMEOUT_S):
                    await self.exited.wait()
        kill_point: str = call_simulator("set process state", self._host, self.pid, state)
        return kill_point

    def may_be_child(self, handle: int) -> bool:
        return handle != self.pid

    async def kill_sender(self, handle: int) -> bool:
        return bool(call_simulator("kill process", handle))

    async def reap(self) -> int:
        """Have the simulator kill what remains of the process, and return its exit code."""
        exit_code: int = call_simulator("reap", self.pid)
        return exit_code

    async def peak_memory_mb(self) -> float:
        """Return 0, because the simulator does not measure memory."""
        return 0.0


class _ExitNotifier:
    """Calls the callback registered for a pid when that process exits."""

    def __init__(self) -> None:
        self.callbacks: dict[int, Callable[[], object]] = {}

    def __call__(self, pid: int) -> None:
        """Run and remove the callback for the process `pid`, which has just exited."""
        if callback := self.callbacks.pop(pid, None):
            callback()
