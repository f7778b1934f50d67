"""A scenario in which a person uses the application, in place of a command.

The run has neither the terminal nor, usually, the machine's network. It therefore talks to the
command line's process over a private Unix socket:

1. The run sends a line with the `BrowserPort`s that it needs, in JSON.
2. The terminal binds them on the machine's loopback, and passes the listening sockets back.
3. The run sends a line about each write that it has recorded.
4. The terminal ends the stream when the person has finished.

The gate serves those sockets directly, so Host, Origin and cookies arrive as the browser sent them.
"""

from __future__ import annotations

import asyncio
import os
import socket
from contextlib import suppress

import msgspec

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.compose.container_spec import SupportsContainers
from weaklink.apps.plan_sections import COMMAND
from weaklink.apps.services.workload.command_options import CommandOptions
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.gate_queue import HeldExchange, RequestGroup, RequestQueue
from weaklink.apps.sweep.scenario.reply_errors import ReplyConditions
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError

HANDSHAKE_TIMEOUT_S = 30.0


class BrowserPort(msgspec.Struct, frozen=True):
    """A port of a program that the browser must reach.

    Attributes:
        node: The program's node.
        name: The port's name, such as "client".
        number: The number that the application's own links probably have.
        uses_tls: Whether it serves HTTPS.
    """

    node: str
    name: str
    number: int
    uses_tls: bool


class InteractiveScenario:
    """The `ScenarioClient` of a person's browser."""

    scripts = (COMMAND,)

    def __init__(self, options: CommandOptions, cluster: ApplicationCluster) -> None:
        self._options = options
        self._cluster = cluster
        self._gate = RequestGate(cluster, options.repeated)
        self._execution: InteractiveExecution | None = None

    async def start(self, script: str, variation: int) -> InteractiveExecution:
        """Have the terminal show the URL. Raises InfrastructureError if no terminal is waiting."""
        ports = self._list_ports()
        path = str(self._options.command[-1])
        terminal, listeners = await asyncio.to_thread(_request_listeners, path, ports)
        self._execution = InteractiveExecution(self._gate, terminal)
        self._execution.declared = ReplyConditions(tuple(self._options.fail_if))
        self._gate.queue = self._execution
        for port, listener in zip(ports, listeners, strict=True):
            upstream = self._gate.find_upstream(port.node, port.name)
            number = await self._gate.listen(listener, upstream)
            self._gate.redirect(port.node, port.name, f"localhost:{number}", alias=port.number)
        return self._execution

    def _list_ports(self) -> list[BrowserPort]:
        """Return the front end's port, and then the others that a page may call."""
        system = self._cluster.system
        addresses = self._cluster.network.addresses
        programs = self._gate.list_gated_nodes()
        front_end = (system.nodes[0], "client")
        if isinstance(system, SupportsContainers):
            project = system.container_project
            numbers = {target: number for number, target in dict(project.published_ports).items()}
            numbers.setdefault(front_end, dict(project.ports)[system.nodes[0]]["client"])
        else:
            numbers = {
                (node, name): number
                for node in programs
                for name, number in addresses[node].ports.items()
            }
        ports = [
            BrowserPort(node, name, number, self._gate.find_upstream(node, name).uses_tls)
            for (node, name), number in numbers.items()
            if node in programs
        ]
        return sorted(ports, key=lambda port: (port.node, port.name) != front_end)

    async def close(self) -> None:
        if self._execution:
            await self._execution.close()


def _request_listeners(
    path: str, ports: list[BrowserPort]
) -> tuple[socket.socket, list[socket.socket]]:
    """Return a connection to the terminal, and a listening socket for each port."""
    if os.path.exists(f"/proc/self/root{path}"):  # A socket does not work through a run's overlay.
        path = f"/proc/self/root{path}"
    terminal = socket.socket(socket.AF_UNIX)
    terminal.settimeout(HANDSHAKE_TIMEOUT_S)
    descriptors: list[int] = []
    with suppress(OSError):
        terminal.connect(path)
        terminal.sendall(msgspec.json.encode(ports) + b"\n")
        _, descriptors, _, _ = socket.recv_fds(terminal, 1, len(ports))

    if not descriptors:
        terminal.close()
        raise InfrastructureError(
            "this scenario is performed by hand, and no terminal is waiting for it",
            code=ErrorCode.SPAWN_FAILED,
            host="local",
            hint="Run `weaklink sweep` with --interactive, and repeat the steps in your browser",
        )
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return terminal, [socket.socket(fileno=descriptor) for descriptor in descriptors]


class InteractiveExecution(RequestQueue):
    """A `ScriptExecution` that lasts until the terminal ends its stream."""

    def __init__(self, gate: RequestGate, terminal: socket.socket) -> None:
        super().__init__()
        self.failure = ""
        self._gate = gate
        self._terminal = terminal
        self._group: RequestGroup | None = None
        self._has_sent = False
        asyncio.get_running_loop().add_reader(terminal, self._finish)

    def _finish(self) -> None:
        if not self.has_ended:
            asyncio.get_running_loop().remove_reader(self._terminal)
            self._terminal.close()
            self.has_ended = True
            self.notify()

    async def next_request(self) -> RequestGroup | None:
        if self._group:
            self._group.release()
            if not self._group.is_safe:
                with suppress(OSError):  # The person has just finished.
                    self._terminal.sendall(f"recorded {self._group.label}\n".encode())
        self._group = await self.gather_group()
        if self._group:
            self._has_sent = True
        elif not self._has_sent:
            self.failure = (
                "no request arrived before Enter was pressed or the standard input ended. Open "
                "the URL and use the application first"
            )
        return self._group

    def add(self, exchange: HeldExchange) -> None:
        if not self.has_ended:  # A page that stays open may poll forever.
            super().add(exchange)

    async def close(self) -> None:
        self._finish()
        await self._gate.close()
        self.waiting.clear()
