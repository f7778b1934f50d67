"""Accept the connections of new guest processes, and send them their settings."""

from __future__ import annotations

import time

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.process_sim import seccomp
from weaklink.harness.drivers.process_sim.guest_requests import (
    ONLY_PYTHON,
    ProcessControl,
)
from weaklink.harness.drivers.process_sim.host import PATIENCE, Process
from weaklink.harness.drivers.process_sim.workspace import Workspace

CONTROLLER = "the controller"  # The name of the only process that is not under test.


class GuestAcceptor:
    """Brings new processes into the simulation.

    Attributes:
        pending: Processes that have been started, but not yet scheduled for their first turn.
    """

    def __init__(
        self, simulator: ProcessControl, workspace: Workspace, seed: int | str, fsync: Nanos
    ) -> None:
        self._simulator = simulator
        self._workspace = workspace
        self._seed = seed
        self._fsync = fsync
        self.pending: list[Process] = []

    def accept_all(self) -> None:
        """Wait until all new processes have connected, and schedule their first turns."""
        simulator = self._simulator
        deadline = time.monotonic() + PATIENCE
        while waiting := [process for process in self.pending if not process.is_in]:
            if accepted := self._workspace.accept():
                number, connection = accepted
                simulator.processes[number].come_in(connection)
                continue
            timed_out = time.monotonic() > deadline
            for process in waiting:
                if process.has_ended or timed_out:
                    self.pending.remove(process)
                    simulator.remove(process)
                    # Only a parent can handle a child that exits without having run Python.
                    if timed_out or not (process.parent or process.has_been_in):
                        raise _not_python_error(process, timed_out=timed_out)
        for process in self.pending:
            simulator.at(simulator.now, self._send_settings, process)
        self.pending.clear()

    def _send_settings(self, process: Process) -> None:
        simulator, host = self._simulator, process.host
        settings = {
            "host": host.name,
            "folder": host.folder,
            "is_kept": host.disk is not None,
            "watched": host.watched,
            "address": host.address,
            "names": {name: other.address for name, other in simulator.hosts.items()},
            "wall": host.wall,
            "fsync": self._fsync,
            "seed": f"{self._seed}/{process.number}",
            "parent": process.parent,
            "is_scheduled": process.name != CONTROLLER,
            "is_held": simulator.schedule.holds,
        }
        simulator.give(process, [settings])  # type: ignore[list-item]


def _not_python_error(process: Process, *, timed_out: bool) -> InfrastructureError:
    if timed_out:
        event = f"has not begun any Python in {PATIENCE:g} s"
    elif process.code == seccomp.ENDED:
        event = "opened a socket before any Python began"
    else:
        event = f"ended with code {process.code} before any Python began"
    return InfrastructureError(
        f"{process.name} {event}: {ONLY_PYTHON}",
        code=ErrorCode.SIMULATION_UNSUPPORTED,
        node=process.name,
        log_tail=process.tail(),
    )
