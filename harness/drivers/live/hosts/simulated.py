"""Hosts of a simulated world (harness/drivers/process_sim), for a controller that is a process of
that world itself.

Whatever is asked of a host is asked of the world, by the line that every process there has. Files
are real."""

from __future__ import annotations

import asyncio
import os
import pickle
from asyncio.subprocess import PIPE
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.nemesis import CLIENTS, Cut, Shape
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.control_channel import Channel
from weaklink.harness.drivers.live.hosts.child_env import (
    private_home,
    set_run_variables,
    start_command,
)
from weaklink.harness.drivers.live.hosts.host import (
    GONE,
    CommandResult,
    Here,
    Host,
    HostCapabilities,
    Pipe,
    Task,
)
from weaklink.harness.drivers.live.hosts.process_tree import MARK
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.faults.injection import Roles
from weaklink.harness.history.node_state import NodeId

DOOMED = 0.5  # seconds that a node has left to send or to change its files, and to be killed then

T = TypeVar("T")


def ask(*question: Any) -> Any:
    """The world's answer. Raises InfrastructureError where it says why something cannot be done."""
    from weaklink_guest import channel as line

    answer = line.ask(*question)
    if isinstance(answer, tuple) and answer[:1] == ("error",):
        raise pickle.loads(answer[1])
    return answer


class SimulatedHost(Here):
    """One machine of the world."""

    offset = spared = 0

    def __init__(self, name: str, folder: Path) -> None:
        self.name, self._folder = name, folder
        self.address = self.controller = "127.0.0.1"

    def folder(self, node: NodeId) -> str:
        """A folder in the run's own."""
        return str(self._folder.absolute() / node)

    async def start(self, task: Task, pipe: Pipe | None = None) -> SimulatedRunning:
        """Start a program. Raises InfrastructureError."""
        assert pipe is None and task.argv, "only programs of others are simulated so"
        await self.call(host_files.make, task.folder)
        log_command(f"simulated {self.name}", task.argv)
        return SimulatedRunning(self.name, ask("start", self.name, msgspec.structs.asdict(task)))

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", limit: float = 10.0
    ) -> CommandResult:
        """Run a command as a child of the controller: Python takes part in the world, anything
        else has no network. Raises InfrastructureError."""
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
        try:
            async with asyncio.timeout(limit):
                said = await child.communicate(input)
        except TimeoutError:
            child.kill()
            what = f"`{' '.join(command)}` was not done in {limit:.0f} s"
            raise InfrastructureError(
                f"{self.name}: {what}",
                code=ErrorCode.COMMAND_TIMEOUT,
                host=self.name,
                program=command[0],
            ) from None
        return CommandResult(await child.wait(), *said)

    def undo(self, command: Sequence[str]) -> None:
        """Nothing that is done here outlives the world."""

    async def close(self) -> None:
        """The world ends all."""


class SimulatedHosts:
    """A machine for each node, and the clients' own."""

    kind = "simulated"
    capabilities = HostCapabilities(
        controls_clocks=True,
        controls_disks=True,
        exposes_file_metadata=False,
        role_poll_interval_s=1.0,  # Frequent queries would dominate the cost of a run.
        trigger_poll_interval_s=0.05,  # A scan takes no simulated time.
    )
    token = ""

    def __init__(self, names: Sequence[NodeId], folder: Path) -> None:
        # The simulator provides both variables.
        set_run_variables({**private_home(os.environ["TMPDIR"]), MARK: os.environ[MARK]})
        self.own: Host = SimulatedHost(CLIENTS, folder)
        self.of: Mapping[NodeId, Host] = {name: SimulatedHost(name, folder) for name in names}

    async def open(self) -> None:
        """The world is there."""

    def lead(self, ports: Mapping[int, NodeId]) -> None:
        """At 127.0.0.1 these ports are those of these nodes, wherever somebody connects."""
        for port, node in ports.items():
            ask("lead", port, node)

    def watch(self, node: NodeId, roles: Roles) -> bool:
        """Whether the world sees what this node logs and writes. It then tells `roles` of each
        moment that a fault waits for, while the node stands still."""
        from weaklink_guest import sockets

        loop = asyncio.get_running_loop()
        sockets.items["moment"] = lambda *said: loop.call_soon_threadsafe(roles.begins, *said)
        return bool(ask("watch", node))

    async def close(self) -> None:
        """The world ends all."""


class SimulatedRunning:
    """A process of the world, by its number there."""

    def __init__(self, host: str, number: int) -> None:
        from weaklink_guest import sockets

        self._host, self.pid = host, number
        self.ended = asyncio.Event()
        loop = asyncio.get_running_loop()
        gone = sockets.items.setdefault("gone", _Gone())
        assert isinstance(gone, _Gone)
        gone.waiting[number] = lambda: loop.call_soon_threadsafe(self.ended.set)

    @property
    def channel(self) -> Channel:
        """There is none."""
        raise AssertionError("programs have no control pipe")

    def signal(self, number: int) -> None:
        """Send a signal."""
        ask("signal", self.pid, int(number))

    async def make(self, state: str) -> str:
        """Have its host stand still, or go on; or end it. Often the end comes between two requests
        or two changes of its files, if it makes them soon."""
        if state == GONE and ask("doom", self.pid):
            with suppress(TimeoutError):
                async with asyncio.timeout(DOOMED):
                    await self.ended.wait()
        point: str = ask("make", self._host, self.pid, state)
        return point

    async def reap(self) -> int:
        """End it, and say how it ended."""
        code: int = ask("reap", self.pid)
        return code

    async def peak_mb(self) -> float:
        """Nobody measures it."""
        return 0.0


class _Gone:
    """Tells who waits for the ends of processes."""

    def __init__(self) -> None:
        self.waiting: dict[int, Callable[[], object]] = {}

    def __call__(self, number: int) -> None:
        if tell := self.waiting.pop(number, None):
            tell()


class SimulatedFabric(Fabric):
    """The links of the world."""

    kind = "simulated"

    async def disturb(self, action: Cut | Shape) -> None:
        """Put it in force."""
        ask("disturb", msgspec.msgpack.encode(action))

    async def mend(self, tag: str) -> dict[str, int]:
        """End it; its counts."""
        counts: dict[str, int] = ask("mend", tag)
        return counts

    async def traffic(self) -> dict[str, int]:
        """What went over it."""
        return {"passed": ask("passed")}
