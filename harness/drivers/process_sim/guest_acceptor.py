"""Accept the connections of new guest processes, and send them their settings."""

from __future__ import annotations

import time

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.process_sim import seccomp
from weaklink.harness.drivers.process_sim.guest_requests import (
    ONLY_PYTHON_MESSAGE,
    ProcessControl,
)
from weaklink.harness.drivers.process_sim.host import TURN_TIMEOUT_S, GuestProcess
from weaklink.harness.drivers.process_sim.nondeterminism import NATIVE_LOG_SUFFIX
from weaklink.harness.drivers.process_sim.workspace import SimulationWorkspace

CONTROLLER_NAME = "the controller"  # The name of the only process that is not under test.


class GuestAcceptor:
    """Brings new processes into the simulation.

    Attributes:
        pending: Processes that have been started, but not yet scheduled for their first turn.
    """

    def __init__(
        self,
        simulator: ProcessControl,
        workspace: SimulationWorkspace,
        seed: int | str,
        fsync: Nanos,
    ) -> None:
        self._simulator = simulator
        self._workspace = workspace
        self._seed = seed
        self._fsync = fsync
        self.pending: list[GuestProcess] = []

    def accept_all(self) -> None:
        """Wait until all newly started processes have connected, and schedule each to run."""
        simulator = self._simulator
        deadline = time.monotonic() + TURN_TIMEOUT_S
        while waiting := [process for process in self.pending if not process.is_connected]:
            if accepted := self._workspace.accept():
                sim_pid, connection = accepted
                simulator.processes[sim_pid].attach(connection)
                continue
            timed_out = time.monotonic() > deadline
            for process in waiting:
                if process.has_exited or timed_out:
                    self.pending.remove(process)
                    simulator.remove(process)
                    # Only a parent can handle a child that exits without having run Python.
                    if timed_out or not (process.parent_pid or process.has_connected):
                        raise _not_python_error(process, timed_out=timed_out)
        for process in self.pending:
            simulator.call_at(simulator.now, self._send_settings, process)
        self.pending.clear()

    def _send_settings(self, process: GuestProcess) -> None:
        """Send a newly connected process its settings, such as its host name, clock and seed."""
        simulator, host = self._simulator, process.host
        native_log = process.view.to_guest_path(
            f"{self._workspace.path}/{host.name}{NATIVE_LOG_SUFFIX}"
        )
        settings = {
            "host": host.name,
            "folder": process.view.to_guest_path(host.node_dir),
            "native_log": "" if process.name == CONTROLLER_NAME else native_log,
            "is_kept": host.disk is not None,
            "watched": host.watch_flags,
            "address": host.address,
            "names": {name: other.address for name, other in simulator.hosts.items()},
            "wall": host.start_time,
            "fsync": self._fsync,
            "seed": f"{self._seed}/{process.sim_pid}",
            "parent": process.parent_pid,
            "is_scheduled": process.name != CONTROLLER_NAME,
            "is_held": simulator.scheduler.delays_actors,
        }
        simulator.deliver(process, [settings])  # type: ignore[list-item]


def _not_python_error(process: GuestProcess, *, timed_out: bool) -> InfrastructureError:
    """Build the error for a process that exited or timed out before it started Python."""
    if timed_out:
        event = f"did not start a Python interpreter within {TURN_TIMEOUT_S:g} s"
    elif process.exit_code == seccomp.SIGSYS_EXIT_CODE:
        event = "opened a socket before starting a Python interpreter"
    else:
        event = f"exited with code {process.exit_code} before starting a Python interpreter"
    return InfrastructureError(
        f"{process.name} {event}: {ONLY_PYTHON_MESSAGE}",
        code=ErrorCode.SIMULATION_UNSUPPORTED,
        node=process.name,
        log_tail=process.log_tail(),
    )
