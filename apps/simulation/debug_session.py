"""Let the debugger list the processes of a host and switch between them.

Each process runs its own pdb (guest/weaklink_guest/debugging.py), and only one has the terminal at
a time. The process that stopped first stays in its request while the user visits the others, so
no program runs and no simulated time passes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from weaklink.apps.simulation.host import GuestProcess, SimulatorCore, VirtualHost


class DebugSession:
    """The handlers of the requests behind the debugger's `processes` command.

    Attributes:
        handlers: By request name. Each takes the requesting process and the request's arguments.
    """

    def __init__(
        self, simulator: SimulatorCore, interrupt: Callable[[GuestProcess, str], None]
    ) -> None:
        self._simulator = simulator
        self._interrupt = interrupt
        self._descriptions: dict[int, str] = {}  # By simulated PID.
        self._origin: GuestProcess | None = None  # The process that the user first switched from.
        self._next: GuestProcess | None = None
        self.handlers: dict[str, Callable[..., Any]] = {
            "description": self._store_description,
            "list processes": self._list_processes,
            "switch process": self._switch_process,
        }

    def open(self, host: VirtualHost) -> bool:
        """Open the debugger in the oldest Python process of `host`. Return whether there is one."""
        processes = self._find_interpreters(host)
        if processes:
            self._interrupt(processes[0], "open")
        return bool(processes)

    def _find_interpreters(self, host: VirtualHost) -> Sequence[GuestProcess]:
        """Return the processes that run Python, which excludes scripts and native servers."""
        return [
            process
            for process in self._simulator.processes_on(host)
            if process.is_connected and process.has_connected and not process.needs_settings
        ]

    def _store_description(self, process: GuestProcess, description: str) -> None:
        self._descriptions[process.sim_pid] = description

    def _list_processes(self, process: GuestProcess) -> list[tuple[int, int, str]]:
        """Return the PID, parent's PID and description of each process on the caller's host."""
        for other in self._find_interpreters(process.host):
            if other not in (process, self._origin):  # These two sent theirs with their requests.
                self._interrupt(other, "describe")
        return [
            (other.sim_pid, other.parent_pid, self._descriptions.get(other.sim_pid, "exiting"))
            for other in self._find_interpreters(process.host)
        ]

    def _switch_process(self, process: GuestProcess, sim_pid: int) -> bool:
        """Move the prompt to a listed process, and return whether the caller must close its own.

        For the process that stopped first, this returns when the user continues or switches back.
        """
        self._next = self._simulator.processes[sim_pid]
        if self._origin:
            return True
        self._origin = process
        while self._next and self._next is not process:
            target = self._next
            self._next = None
            self._interrupt(target, "open")
        self._origin = None
        return self._next is None
