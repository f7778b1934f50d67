"""Handle the requests that guests send to the simulator, other than those for the network."""

from __future__ import annotations

import os
import termios
from collections.abc import Callable
from typing import Any, NoReturn, Protocol

from weaklink.apps.codes import AppErrorCode, AppNoteCode
from weaklink.apps.simulation.disk import DurabilityTracker, FileId
from weaklink.apps.simulation.host import GuestProcess, SimulatorCore
from weaklink.apps.simulation.network import LOOPBACK_LATENCY
from weaklink.apps.simulation.scheduler import SeededScheduler
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import RunNote

ONLY_PYTHON_MESSAGE = (
    "only Python programs can be simulated: 3.9 or newer, without the options -I, -E and -S. Run "
    "other programs live (--driver live)"
)
SIGKILL = 9
LOCAL_LATENCY = LOOPBACK_LATENCY[0]  # Between two processes of one host.


class ProcessControl(SimulatorCore, Protocol):
    """The part of the simulator that new guests and their requests act on."""

    scheduler: SeededScheduler
    notes: dict[RunNote, None]

    def fork(self, parent: GuestProcess) -> GuestProcess:
        """Register and return a child process that `parent` is about to start."""
        ...

    def create_child(self, parent: GuestProcess) -> GuestProcess:
        """Register and return a child process of `parent`, without waiting for it to connect."""
        ...

    def jobs_of(self, process: GuestProcess) -> list[GuestProcess]:
        """Return the additional Python interpreters that a shell script has started.

        `process` stands for the script and one of its interpreters. Each further interpreter that
        runs at the same time is a separate simulated process, called a job.
        """
        ...

    def kill(self, process: GuestProcess) -> None:
        """Kill a process and its descendants."""
        ...

    def remove(self, process: GuestProcess) -> None:
        """Kill a single process if it still runs, and remove it from the simulation."""
        ...


class GuestRequests:
    """The handlers of process, thread, disk and debugger requests.

    Attributes:
        handlers: By request name. Each takes the requesting process and the request's arguments.
    """

    def __init__(self, simulator: ProcessControl) -> None:
        self._simulator = simulator
        # For each program, the C libraries that it has imported and their pure Python alternatives.
        self._native_libraries: dict[str, dict[str, str]] = {}
        self._terminal_modes: list[Any] = []  # As they were before a debugger used the terminal.
        self.handlers: dict[str, Callable[..., Any]] = {
            "choose": self._choose,
            "kill point reached": self._reach_kill_point,
            "fork": lambda process: simulator.fork(process).sim_pid,
            "kill": self._send_signal,
            "look": self._wake_neighbors,
            "note": self._add_note,
            "real socket": self.reject_real_socket,
            "quit": self._quit_debugger,
            "started": self._register_pid,
            "native library": self._register_native_library,
            "begin sync": self._begin_sync,
            "end sync": self._end_sync,
            "begin blind spot": lambda process, cause: _get_disk(process).begin_blind_spot(cause),
            "end blind spot": lambda process, cause: _get_disk(process).end_blind_spot(cause),
            "terminal": self._claim_terminal,
            "thread": self._thread_delay,
            "unsupported": self._reject_program,
        }

    def restore_terminal(self) -> None:
        """Restore the terminal's modes. A debugger that is killed at its prompt leaves echo off."""
        if self._terminal_modes:
            termios.tcsetattr(0, termios.TCSADRAIN, self._terminal_modes)

    def reject_real_socket(self, process: GuestProcess, program: str = "") -> NoReturn:
        """Raise the error for a simulated process that has opened a real socket.

        `program` names the child process that opened it, or is "" if the process's own C code did.
        """
        if program:
            message = f"{process.name} has started {program}, which opened a socket"
            raise InfrastructureError(
                f"{message}: {ONLY_PYTHON_MESSAGE}",
                code=AppErrorCode.SIMULATION_UNSUPPORTED,
                node=process.name,
                program=program,
            )

        location = process.sigsys_location()
        imported = self._native_libraries.get(process.name, {})
        suspects = [name for name in imported if f"/{name}/" in location] or list(imported)
        alternatives = " or ".join(filter(None, map(imported.get, suspects)))
        libraries = f" of {' or '.join(suspects)}" if suspects else ""
        place = f" in {location}" if location else ""
        raise InfrastructureError(
            f"{process.name} used a socket in C code{libraries}{place}, which cannot be simulated. "
            f"Use {alternatives or 'a library in pure Python'}, or run it live (--driver live)",
            code=AppErrorCode.SIMULATION_UNSUPPORTED,
            node=process.name,
        )

    def _reject_program(self, process: GuestProcess, reason: str, remedy: str) -> NoReturn:
        raise InfrastructureError(
            f"{process.name} cannot be simulated: {reason}. "
            f"{remedy}, or run it live (--driver live)",
            code=AppErrorCode.SIMULATION_UNSUPPORTED,
            node=process.name,
        )

    def _choose(self, process: GuestProcess, label: str, bound: int) -> int:
        """Return a timing variation that the scheduler chooses for a simulated process.

        `label` names the decision. The result is normally in `range(bound)`. It is always 0 while
        the scheduler injects deliberate delays to search for races.
        """
        return self._simulator.scheduler.choose_jitter(f"{label} {process.host.name}", bound)

    def _thread_delay(self, process: GuestProcess, thread: int, location: str) -> Nanos:
        """Return how long the scheduler delays a thread that is about to use a lock, or 0."""
        description = f"a thread of {process.name}{f' in {location}' if location else ''}"
        return self._simulator.scheduler.step_delay((process.sim_pid, thread), lambda: description)

    def _add_note(self, process: GuestProcess, text: str) -> None:
        """Add a warning from a simulated process to the notes of the run."""
        self._simulator.notes[
            RunNote(AppNoteCode.SIMULATED_PROCESS_WARNING, f"{process.name}: {text}")
        ] = None

    def _register_native_library(
        self, process: GuestProcess, library: str, alternative: str
    ) -> None:
        """Record that a process imported a library whose C code may open real sockets.

        If it does so later, the error message names `library` and suggests `alternative`.
        """
        self._native_libraries.setdefault(process.name, {})[library] = alternative

    def _register_pid(self, process: GuestProcess, child: int, pid: int) -> None:
        self._simulator.processes[child].track_pid(pid)

    def _send_signal(
        self, process: GuestProcess, sim_pid: int, signal: int, to_descendants: bool = False
    ) -> bool:
        """Send `signal` from `process` to the process with the simulated PID `sim_pid`.

        If `to_descendants` is true, the target's descendants receive the signal too.

        Returns:
            Whether the target exists on the sender's host.
        """
        simulator = self._simulator
        target = simulator.processes.get(sim_pid)
        if target is None or target.host is not process.host:
            return False

        if to_descendants:
            for other in simulator.processes_on(target.host):
                if other.parent_pid == sim_pid:
                    self._send_signal(process, other.sim_pid, signal, to_descendants=True)
        if signal == SIGKILL:
            simulator.call_at(simulator.now, simulator.remove, target)
        elif signal:
            simulator.call_at(
                simulator.now + LOCAL_LATENCY, simulator.deliver, target, [("signal", signal)]
            )
        return True

    def _reach_kill_point(self, process: GuestProcess, point: str) -> None:
        """Kill a node, because its `process` has reached the send or write chosen for a crash.

        `point` describes that moment for the report, such as "after sending".
        """
        simulator = self._simulator
        while process.parent_pid:
            process = simulator.processes[process.parent_pid]
        process.kill_point = point
        simulator.call_at(simulator.now, simulator.kill, process)

    def _begin_sync(
        self, process: GuestProcess, file_id: FileId, fd: int, span: tuple[int, int] | None
    ) -> int:
        """Remember what a sync covers, and return the number with which the process ends it."""
        path = process.locate_descriptor(fd)
        return _get_disk(process).begin_sync(file_id, path, range(*span) if span else None)

    def _end_sync(self, process: GuestProcess, number: int) -> None:
        _get_disk(process).end_sync(number)

    def _wake_neighbors(self, process: GuestProcess) -> None:
        """Wake the other processes on the same host, so that they check their shared pipes."""
        simulator = self._simulator
        for other in simulator.processes_on(process.host):
            if other is not process:
                simulator.call_at(
                    simulator.now + LOCAL_LATENCY, simulator.deliver, other, [("look",)]
                )

    def _claim_terminal(self, process: GuestProcess) -> str:
        """Return the path of Weaklink's terminal for use by a debugger, or "" if there is none."""
        if not os.isatty(0):
            return ""
        process.is_debugged = True
        self._terminal_modes = self._terminal_modes or termios.tcgetattr(0)
        return os.ttyname(0)

    def _quit_debugger(self, process: GuestProcess) -> NoReturn:
        raise KeyboardInterrupt


def _get_disk(process: GuestProcess) -> DurabilityTracker:
    """Return the disk of a process that reports its syncs, as it does only if it has one."""
    assert process.host.disk is not None
    return process.host.disk
