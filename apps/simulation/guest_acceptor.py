"""Accept the connections of new guest processes, and send them their settings."""

from __future__ import annotations

import socket
import time

from weaklink.apps.codes import AppErrorCode, AppNoteCode
from weaklink.apps.simulation import procfs_waits, seccomp
from weaklink.apps.simulation.guest_requests import ONLY_PYTHON_MESSAGE, ProcessControl
from weaklink.apps.simulation.host import TURN_TIMEOUT_S, GuestProcess, peer_pid
from weaklink.apps.simulation.nondeterminism import NATIVE_LOG_SUFFIX
from weaklink.apps.simulation.workspace import SimulationWorkspace
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import RunNote

CONTROLLER_NAME = "the controller"  # The name of the only process that is not under test.
SCRIPT_TIMEOUT_S = 10.0  # See `_wait_for_script`.
SCRIPT_POLL_INTERVAL_S = 0.005


class GuestAcceptor:
    """Brings new processes into the simulation.

    A process may be a script that starts several interpreters. One at a time is attached to the
    process itself. Any that run next to it are *jobs*, which get separate simulated PIDs.

    Attributes:
        pending: Processes that may be about to start an interpreter, or to exit.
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
        # The connections that are not attached yet, by the simulated PID that they announced.
        self._arrivals: dict[int, list[socket.socket]] = {}

    def accept_all(self) -> None:
        """Wait until every newly launched process has connected to the simulator or exited.

        The processes that connected are scheduled to run.

        Raises:
            InfrastructureError: If a process times out or exits without starting Python.
        """
        deadline = time.monotonic() + TURN_TIMEOUT_S
        while self.pending:
            process = self.pending[0]
            if process.sim_pid not in self._simulator.processes or self._try_to_admit(process):
                del self.pending[0]
            elif time.monotonic() > deadline:
                del self.pending[0]
                self._simulator.remove(process)
                raise _not_python_error(process, timed_out=True)
            else:
                self._accept(wait=True)
        if self._arrivals:
            self._admit_late_arrivals()

    def _accept(self, *, wait: bool) -> bool:
        """Accept one connection from a new process, and return whether there was one."""
        if accepted := self._workspace.accept(wait=wait):
            sim_pid, connection = accepted
            self._arrivals.setdefault(sim_pid, []).append(connection)
        return accepted is not None

    def _try_to_admit(self, process: GuestProcess) -> bool:
        """Try to bring a newly launched process into the simulation.

        Each Python interpreter that `process` has started is attached to the simulator. If
        `process` has exited, it is removed from the simulator.

        Returns:
            True if the process has been handled. False if it has not started an interpreter yet, so
                the caller must keep waiting.
        """
        simulator = self._simulator
        arrivals = self._arrivals.get(process.sim_pid, [])
        if process.is_connected and not process.has_connected:  # A native server.
            simulator.call_at(simulator.now, self._send_settings, process)
            return True
        if not (
            arrivals or process.has_exited or process.is_connected or simulator.jobs_of(process)
        ):
            return False

        pids = list(map(peer_pid, arrivals))
        if pids != [process.launcher_pid] or procfs_waits.has_children(process.launcher_pid):
            self._wait_for_script(process)
        # In the order of their start, except that the launcher, which has called exec, is last.
        connections = sorted(
            self._arrivals.pop(process.sim_pid, []),
            key=lambda arrival: (peer_pid(arrival) == process.launcher_pid, peer_pid(arrival)),
        )

        has_exited = process.has_exited
        is_vacant = not (has_exited or process.is_connected)
        foreground = connections.pop() if connections and is_vacant else None
        for connection in connections:
            job = simulator.create_child(process)
            job.script = process
            job.track_pid(peer_pid(connection))
            self._attach(job, connection)
        if foreground:
            self._attach(process, foreground)

        jobs = simulator.jobs_of(process)
        if has_exited:
            simulator.remove(process)
            # Only a parent can handle a child that exits without having run Python.
            if not (process.parent_pid or process.has_connected or jobs):
                raise _not_python_error(process, timed_out=False)
        return bool(has_exited or process.is_connected or jobs)

    def _wait_for_script(self, process: GuestProcess) -> None:
        """Wait until a launch script is idle, then accept its interpreters' connections.

        `process` may be a shell script that starts several Python interpreters. The script runs in
        real time, outside the simulation. Waiting keeps the number of accepted interpreters
        deterministic. After a timeout, the wait ends with a warning.
        """
        deadline = time.monotonic() + SCRIPT_TIMEOUT_S
        while process.session_id and not procfs_waits.is_session_idle(process.session_id):
            if time.monotonic() > deadline:
                self._note_busy_script(process.name)
                break
            time.sleep(SCRIPT_POLL_INTERVAL_S)
        while self._accept(wait=False):
            pass

    def _admit_late_arrivals(self) -> None:
        """Add Python interpreters that connected unexpectedly to the simulation.

        They come from a launch script that kept running in real time, so the run gets a warning. If
        the script has since been killed, their connections are closed.
        """
        for sim_pid in sorted(self._arrivals):
            if process := self._simulator.processes.get(sim_pid):
                self._note_busy_script(process.name)
                self._try_to_admit(process)
            for connection in self._arrivals.pop(sim_pid, []):  # Its script has been killed.
                connection.close()

    def _note_busy_script(self, name: str) -> None:
        text = f"{name}: a script or child process keeps running in real time, and is not simulated"
        self._simulator.notes[RunNote(AppNoteCode.SIMULATED_PROCESS_WARNING, text)] = None

    def _attach(self, process: GuestProcess, connection: socket.socket) -> None:
        process.attach(connection)
        process.host.collect_syncs()
        self._simulator.call_at(self._simulator.now, self._send_settings, process)

    def _send_settings(self, process: GuestProcess) -> None:
        """Send a newly connected process its settings, such as its host name, clock and seed."""
        simulator = self._simulator
        host = process.host
        native_log = process.view.to_guest_path(
            f"{self._workspace.path}/{host.name}{NATIVE_LOG_SUFFIX}"
        )
        generation = f"/{process.generation}" if process.generation else ""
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
            "seed": f"{self._seed}/{process.sim_pid}{generation}",
            "pid": process.sim_pid,
            "generation": process.generation,
            "shares_pipes": bool(process.parent_pid or simulator.jobs_of(process)),
            "parent": process.parent_pid,
            "is_scheduled": process.name != CONTROLLER_NAME,
            "tracks_steps": host.tracks_steps,
            "is_held": simulator.scheduler.delays_actors,
        }

        process.needs_settings = False
        early_events = process.deferred_events
        process.deferred_events = []
        simulator.deliver(process, [settings])  # type: ignore[list-item]
        if early_events:
            simulator.deliver(process, early_events)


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
        code=AppErrorCode.SIMULATION_UNSUPPORTED,
        node=process.name,
        log_tail=process.log_tail(),
    )
