"""The API for running programs and functions on simulated hosts from a test.

`weaklink.simulation` creates a `Simulation`.
"""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.simulation.host import GuestProcess, guest_environment
from weaklink.apps.simulation.network import EPHEMERAL_PORTS, STREAM
from weaklink.apps.simulation.options import DEFAULT_START_TIME, parse_timestamp
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration, parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.log import LOGGER, log_command
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.results.repro_command import format_current_command
from weaklink.nemesis.actions import (
    Action,
    ActionResult,
    DropLinks,
    HealLinks,
    KillNode,
    PauseNode,
    ResumeNode,
    ShapeLinks,
    StartNode,
)
from weaklink.nemesis.runtime.manual import DEGRADED_READY_TIMEOUT_S, FaultInjector

POLL_INTERVAL = 10 * MS  # How often `Simulation.run` evaluates an `until` condition.
READY_TIMEOUT_S = 60.0  # For killed programs to listen again.
OUTPUT_TAIL_LINES = 10  # Per program, in a failure summary.


def simulation(
    seed: int = 1, *, start_time: str | datetime | None = None, schedule_depth: int = 0
) -> Simulation:
    """Create a deterministic simulation for Python programs.

    Use the result to start programs, partition the network and advance the simulated time. It is a
    context manager: on exit it stops every program, and an exception is annotated with the state of
    each.

    Args:
        seed: The random seed. The same seed reproduces the same run.
        start_time: The initial wall-clock time, such as "2030-01-31 23:59:50". None selects a fixed
            default.
        schedule_depth: A value from 1 to 3 occasionally delays threads and messages to expose
            races. 0 disables this.

    Returns:
        A simulation in which no program is running yet.

    Raises:
        ValueError: If `start_time` is not a valid date.
    """
    return Simulation(
        seed,
        format_current_command(),
        parse_timestamp(start_time) if start_time else DEFAULT_START_TIME,
        schedule_depth,
    )


class SimulatedProgram:
    """A program that was started by `Simulation.start`.

    Attributes:
        name: The name of the function, script or executable.
        host: The name of the host that the program runs on.
    """

    def __init__(
        self, simulator: ProcessSimulator, launch: Callable[[], GuestProcess], log_path: Path
    ) -> None:
        self._simulator = simulator
        self._launch = launch
        self._log_path = log_path
        self._process = launch()
        self.name = self._process.name
        self.host = self._process.host.name
        self._saved_output: str | None = None  # Set when the simulation is closed.

    @property
    def exit_code(self) -> int | None:
        """The exit code, or None while the program runs. -N means that signal N killed it."""
        return self._process.exit_code

    @property
    def output(self) -> str:
        """Everything that the program and its children have written to stdout and stderr."""
        return (
            self._log_path.read_text(errors="replace")
            if self._saved_output is None
            else self._saved_output
        )

    def kill(self) -> None:
        """Kill the program and its descendants, as SIGKILL would."""
        self._simulator.kill(self._process)

    def restart(self) -> None:
        """Kill the program if it is running, and start it again. Its output is appended."""
        self.kill()
        self._process = self._launch()

    def save_output(self) -> None:
        """Copy the program's log into memory, so that `output` outlives the simulation."""
        self._saved_output = self.output


class Simulation(FaultInjector):
    """A deterministic simulation of Python programs on a network of hosts.

    Simulated time advances only during `run`, and while killed programs restart. Use the simulation
    as a context manager, or call `close`. The context manager adds `failure_summary` to any
    exception as a note. The methods that inject faults are those of `Cluster`, with hosts as nodes.

    Args:
        seed: The seed of all randomness and scheduling choices.
        repro_command: The command that reproduces the test, for `failure_summary`.
        start_time: The initial wall-clock time, in nanoseconds since the Unix epoch.
        schedule_depth: How aggressively threads and messages are delayed to expose races, from 0
            (no delays) to 3.

    Attributes:
        seed: The seed of the simulation.
        faults: All faults that have been injected, in order.
        is_closed: Whether `close` has been called.
    """

    def __init__(
        self,
        seed: int,
        repro_command: str,
        start_time: Nanos = DEFAULT_START_TIME,
        schedule_depth: int = 0,
    ) -> None:
        super().__init__()
        self.seed = seed
        self._repro_command = repro_command
        self.is_closed = False
        self._simulator = ProcessSimulator(seed, [], start_time=start_time, depth=schedule_depth)
        self._simulator.scheduler.start_rounds(0)
        self._simulator.on_process_exit = self._on_process_exit
        self._programs: list[SimulatedProgram] = []
        self._paused_hosts: set[str] = set()
        # By killed host: its programs, and the ports on which they listened.
        self._killed: dict[str, tuple[list[SimulatedProgram], set[int]]] = {}
        self._nondeterminism: list[RunNote] = []  # Set when the simulation is closed.
        self._run_count = 0
        self._awaited_program: SimulatedProgram | None = None
        self._timed_out = False

    @property
    def now(self) -> float:
        """The simulated time since the start of the simulation, in seconds."""
        return self._simulator.now / 1e9

    @property
    def notes(self) -> list[RunNote]:
        """Remarks about the simulation so far, such as why its seed may not reproduce it."""
        found = self._nondeterminism if self.is_closed else self._simulator.find_nondeterminism()
        return [*self._simulator.notes, *found]

    def start(
        self,
        target: Sequence[str] | Callable[..., object],
        *args: Any,
        host: str,
        env: Mapping[str, str] | None = None,
        cwd: str | Path = "",
    ) -> SimulatedProgram:
        """Start a Python program, or call a function in a new process.

        The program does not execute until the next call of `run`.

        Args:
            target: A command that runs Python, or a module-level function.
            *args: The arguments of the function. They must be picklable.
            host: The host to run on, which is created if necessary. Other programs reach it by this
                name.
            env: Environment variables to set. The test's environment is not inherited.
            cwd: The working directory. The default is the current directory.

        Returns:
            The new program.

        Raises:
            UserError: If `target` is a function that is not defined at module level.
            InfrastructureError: If the program cannot be started or simulated.
        """
        __tracebackhide__ = True
        environment = guest_environment(env or {})
        if callable(target):
            name = getattr(target, "__name__", "")
            environment["PYTHONPATH"] = os.pathsep.join(filter(None, sys.path))
            target = _build_call_command(target, args)
        else:
            name = Path(next((arg for arg in target if arg.endswith(".py")), target[0])).name
        self._simulator.add_host(host)
        log_command(f"simulated {host}", target)
        log_path = Path(self._simulator.directory, f"{len(self._programs) + 1}.log")
        launch = partial(
            self._simulator.start,
            host,
            target,
            environment,
            cwd=str(cwd),
            log_path=str(log_path),
            name=name,
        )
        self._programs.append(SimulatedProgram(self._simulator, launch, log_path))
        return self._programs[-1]

    def run(
        self,
        for_: str | float | None = None,
        *,
        until: SimulatedProgram | Callable[[], object] | None = None,
    ) -> None:
        """Advance simulated time for a duration, or until a condition holds.

        Args:
            for_: A duration such as "2s", or a number of seconds. Together with `until` it is a
                timeout, which defaults to 10 minutes.
            until: A program whose exit to wait for, or a function that returns a true value when it
                is time to stop. The function is called every 10 ms of simulated time.

        Raises:
            UserError: If neither argument is given.
            InfrastructureError: If `until` is not satisfied before the timeout, or a program does
                something that cannot be simulated.
        """
        __tracebackhide__ = True
        self._run_count += 1
        self._timed_out = False
        if for_ is None and until is None:
            raise UserError("run() requires a duration (`for_`), a condition (`until`), or both")

        timeout = parse_duration("10m" if for_ is None else for_)
        self._awaited_program = until if isinstance(until, SimulatedProgram) else None
        self._simulator.should_stop = (
            self._awaited_program is not None and self._awaited_program.exit_code is not None
        )
        self._simulator.call_at(self._simulator.now + timeout, self._on_timeout, self._run_count)
        if callable(until):
            self._poll_condition(self._run_count, until)
        self._simulator.run()

        if self._timed_out and until is not None:
            message = "the `until` condition did not become true"
            if isinstance(until, SimulatedProgram):
                message = f"{until.name} did not exit"
            raise InfrastructureError(
                f"{message} within {format_duration(timeout)}",
                code=AppErrorCode.SIMULATION_WAIT_TIMEOUT,
            )

    def failure_summary(self) -> str:
        """Describe the state of the simulation for the report of a failed test.

        Returns:
            Several lines with the seed, the command that reproduces the test, the faults, and the
                status and latest output of each program.
        """
        header = (
            f"after {format_duration(self._simulator.now)} of simulated time with seed {self.seed}"
        )
        lines = [f"{header}; reproduce: {self._repro_command}", *self._format_faults()]
        for program in self._programs:
            code = program.exit_code
            status = "is running" if code is None else f"exited with code {code}"
            lines.append(f"  {program.name} on {program.host} {status}:")
            lines += [f"    {line}" for line in program.output.splitlines()[-OUTPUT_TAIL_LINES:]]
        return "\n".join([*lines, *map(str, self.notes)])

    def close(self) -> None:
        """Kill all programs and remove the temporary files. Further calls do nothing.

        A warning is logged for each reason why the seed may not reproduce the simulation.
        """
        if self.is_closed:
            return
        self.is_closed = True
        self._simulator.kill_all()
        for program in self._programs:
            program.save_output()
        self._nondeterminism = self._simulator.find_nondeterminism()
        self._simulator.close()
        for note in self._nondeterminism:
            LOGGER.warning("Note: %s [%s]", note, note.code)

    def __enter__(self) -> Simulation:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the simulation, and add `failure_summary` to any exception as a note."""
        if exc is not None:
            exc.add_note(self.failure_summary())
        self.close()

    def _nodes_by_name(self) -> Mapping[str, Sequence[str]]:
        return {host: (host,) for host in self._simulator.hosts}

    def _apply(self, actions: Sequence[Action]) -> Sequence[ActionResult]:
        __tracebackhide__ = True
        restarted = {
            action.node: self._killed[action.node]
            for action in actions
            if isinstance(action, StartNode)
        }
        results = [self._apply_action(action) for action in actions]
        for host, (programs, ports) in restarted.items():
            self._await_ports(host, programs, ports)
        return results

    def _apply_action(self, action: Action) -> ActionResult:
        """Apply one action to a host or to the network."""
        simulator = self._simulator
        match action:
            case DropLinks() | ShapeLinks():
                simulator.network.add(action)
            case HealLinks(tag):
                return ActionResult(True, "", simulator.network.heal(tag))
            case KillNode(host) | PauseNode(host) if not self._running_programs(host):
                return ActionResult(False, f"no program is running on {host}")
            case KillNode(host):
                self._killed[host] = self._running_programs(host), self._listening_ports(host)
                for program in self._running_programs(host):
                    program.kill()
                self._apply_action(ResumeNode(host))
            case StartNode(host):
                for program in self._killed.pop(host)[0]:
                    program.restart()
            case PauseNode(host) if host in self._paused_hosts:
                return ActionResult(False, f"{host} is paused")
            case PauseNode(host):
                self._paused_hosts.add(host)
                simulator.call_at(simulator.now, simulator.pause, simulator.hosts[host])
            case ResumeNode(host) if host in self._paused_hosts:
                self._paused_hosts.remove(host)
                simulator.call_at(simulator.now, simulator.resume, simulator.hosts[host])
        return ActionResult(True)

    def _running_programs(self, host: str) -> list[SimulatedProgram]:
        return [
            program
            for program in self._programs
            if program.host == host and program.exit_code is None
        ]

    def _listening_ports(self, host: str) -> set[int]:
        """Return the TCP ports on which a host listens, except those that may change on restart."""
        return {
            port
            for (kind, port), bound in self._simulator.hosts[host].ports.items()
            if kind == STREAM and bound.backlog is not None
            if port > 0 and port not in EPHEMERAL_PORTS
        }

    def _await_ports(
        self, host: str, programs: Sequence[SimulatedProgram], ports: set[int]
    ) -> None:
        """Advance time until the restarted `programs` of a host listen on `ports` again."""
        __tracebackhide__ = True

        def is_ready() -> bool:
            return ports <= self._listening_ports(host)

        has_other_faults = any(fault.ended is None for fault in self.faults)
        deadline = self.now + (DEGRADED_READY_TIMEOUT_S if has_other_faults else READY_TIMEOUT_S)
        while (
            not is_ready()
            and self.now < deadline
            and any(program.exit_code is None for program in programs)
        ):
            self.run(POLL_INTERVAL / SECOND)
        if not (is_ready() or has_other_faults):
            missing = min(ports - self._listening_ports(host))
            raise InfrastructureError(
                f"{host} did not listen on port {missing} again after its restart",
                code=ErrorCode.NODE_START_FAILED,
                node=host,
            )

    def _on_process_exit(self, process: GuestProcess) -> None:
        """Stop the current `run` call if the program that it waits for has exited."""
        if self._awaited_program is not None and self._awaited_program.exit_code is not None:
            self._simulator.should_stop = True

    def _poll_condition(self, run_id: int, condition: Callable[[], object]) -> None:
        """Stop the simulator if `condition()` is true, and schedule the next check.

        Polling ends when the `run` call with the number `run_id` is no longer the latest.
        """
        if run_id == self._run_count and not self._simulator.should_stop:
            self._simulator.should_stop = bool(condition())
            self._simulator.call_at(
                self._simulator.now + POLL_INTERVAL, self._poll_condition, run_id, condition
            )

    def _on_timeout(self, run_id: int) -> None:
        """Stop the simulator because a call of `run` has reached its time limit."""
        if run_id == self._run_count:
            self._simulator.should_stop = self._timed_out = True


def _build_call_command(function: Callable[..., object], args: Sequence[Any]) -> list[str]:
    """Build the command that calls `function(*args)` in a new interpreter."""
    __tracebackhide__ = True
    file = sys.modules[function.__module__].__file__
    name = getattr(function, "__qualname__", "")
    if not file or not name.isidentifier():
        raise UserError(
            f"cannot start {name or function}: define the function at module level, "
            "so that another process can import it"
        )
    call_args = [file, function.__module__, name, pickle.dumps(args).hex()]
    return [sys.executable, "-m", "weaklink_guest.function_runner", *call_args]
