"""A simulated world for a test of one's own: programs and functions on hosts, and links that are
cut. `weaklink.simulation` makes one."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from weaklink.harness.base.durations import MS, Nanos, format_duration, parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.nemesis import DropLinks
from weaklink.harness.drivers.process_sim.host import GuestProcess, VirtualHost, guest_environment
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.drivers.process_sim.simulator import ProcessSimulator

POLL_INTERVAL = 10 * MS  # between two looks at whether something is true
OUTPUT_TAIL_LINES = 10  # of what a program said


class SimulatedProgram:
    """A program that was started: its `name` and `host`, its `output` so far, and the `exit_code` that
    it ended with; None while it runs."""

    def __init__(self, simulator: ProcessSimulator, process: GuestProcess, log_path: Path) -> None:
        self._simulator, self._process, self._log_path = simulator, process, log_path
        self.name, self.host = process.name, process.host.name
        self._saved_output: str | None = None  # once the world has ended

    @property
    def exit_code(self) -> int | None:
        """How it ended; below 0 by a signal."""
        return self._process.exit_code

    @property
    def output(self) -> str:
        """What it and its children wrote to standard output and error."""
        return (
            self._log_path.read_text(errors="replace")
            if self._saved_output is None
            else self._saved_output
        )

    def kill(self) -> None:
        """kill -9, also of its children."""
        self._simulator.kill(self._process)

    def save_output(self) -> None:
        """Its log is about to go."""
        self._saved_output = self.output


class Simulation:
    """A world that stands still until it is told to `run`. `with` it, or `close` it."""

    def __init__(
        self,
        seed: int,
        repro_command: str,
        start_time: Nanos = DEFAULT_START_TIME,
        schedule_depth: int = 0,
    ) -> None:
        self.seed, self._repro_command = seed, repro_command  # the command
        self.is_closed = False
        self._simulator = ProcessSimulator(seed, [], start_time=start_time, depth=schedule_depth)
        self._simulator.scheduler.start_rounds(0)
        self._simulator.on_process_exit = self._on_process_exit
        self._programs: list[SimulatedProgram] = []
        self._partition_tags: list[str] = []
        self._paused_hosts: list[VirtualHost] = []
        self._run_count = 0
        self._awaited_program: SimulatedProgram | None = None
        self._timed_out = False

    @property
    def now(self) -> float:
        """Simulated seconds since the world began."""
        return self._simulator.now / 1e9

    def start(
        self,
        target: Sequence[str] | Callable[..., object],
        *args: Any,
        host: str,
        env: Mapping[str, str] | None = None,
        cwd: str | Path = "",
    ) -> SimulatedProgram:
        """Start a command that runs Python, or call a function with `args` in a process of its own.
        It begins with the next `run`, on a host that others reach by this name. `env` are variables
        to set: it does not inherit the test's. Raises InfrastructureError if it cannot start."""
        __tracebackhide__ = True
        environment = guest_environment({"PYTHONUNBUFFERED": "1", **(env or {})})
        if callable(target):
            name = getattr(target, "__name__", "")
            environment["PYTHONPATH"] = os.pathsep.join(filter(None, sys.path))
            target = _build_call_command(target, args)
        else:
            name = Path(next((arg for arg in target if arg.endswith(".py")), target[0])).name
        self._simulator.add_host(host)
        log_command(f"simulated {host}", target)
        log_path = Path(self._simulator.directory, f"{len(self._programs) + 1}.log")
        process = self._simulator.start(
            host, target, environment, cwd=str(cwd), log_path=str(log_path), name=name
        )
        self._programs.append(SimulatedProgram(self._simulator, process, log_path))
        return self._programs[-1]

    def run(
        self,
        for_: str | float | None = None,
        *,
        until: SimulatedProgram | Callable[[], object] | None = None,
    ) -> None:
        """Let time pass: `for_` so long ("2s", or seconds), or `until` a program has ended or a
        function says something true. Raises InfrastructureError where it has not within that time,
        or within ten minutes."""
        __tracebackhide__ = True
        self._run_count += 1
        self._timed_out = False
        if for_ is None and until is None:
            raise UserError("run: say `for_` how long, or `until` what")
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
            message = "`until` has not come true"
            if isinstance(until, SimulatedProgram):
                message = f"{until.name} has not ended"
            raise InfrastructureError(
                f"{message} within {format_duration(timeout)}",
                code=ErrorCode.SIMULATION_WAIT_TIMEOUT,
            )

    def pause(self, *hosts: str) -> None:
        """Have nothing run on these hosts until `heal`, as if their machines stood still."""
        for host in map(self._simulator.add_host, hosts):
            self._paused_hosts.append(host)
            self._simulator.call_at(self._simulator.now, self._simulator.pause, host)

    def partition(self, *hosts: str) -> None:
        """Cut the links between these hosts, or all those of a single one, until `heal`."""
        names = [self._simulator.add_host(host).name for host in hosts]
        others = names if len(names) > 1 else list(self._simulator.hosts)
        links = {(a, b) for a in names for b in others if a != b}
        both_ways = links | {(b, a) for a, b in links}
        self._partition_tags.append(f"cut {self._simulator.now} {len(self._partition_tags)}")
        self._simulator.network.add(DropLinks(self._partition_tags[-1], tuple(sorted(both_ways))))

    def heal(self) -> None:
        """Mend all links, and let all hosts go on."""
        while self._partition_tags:
            self._simulator.network.heal(self._partition_tags.pop())
        while self._paused_hosts:
            self._simulator.call_at(
                self._simulator.now, self._simulator.resume, self._paused_hosts.pop()
            )

    def failure_summary(self) -> str:
        """What a failing test should say: the seed, and how each program ended."""
        header = f"after {format_duration(self._simulator.now)} of a simulated world with seed {self.seed}"
        lines = [f"{header}; again: {self._repro_command}"]
        for program in self._programs:
            status = "runs" if program.exit_code is None else f"ended with code {program.exit_code}"
            lines.append(f"  {program.name} on {program.host} {status}:")
            lines += [f"    {line}" for line in program.output.splitlines()[-OUTPUT_TAIL_LINES:]]
        return "\n".join([*lines, *map(str, self._simulator.notes)])

    def close(self) -> None:
        """End every program."""
        if self.is_closed:
            return
        self.is_closed = True
        self._simulator.kill_all()
        for program in self._programs:
            program.save_output()
        self._simulator.close()

    def __enter__(self) -> Simulation:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if exc is not None:
            exc.add_note(self.failure_summary())
        self.close()

    def _on_process_exit(self, process: GuestProcess) -> None:
        if self._awaited_program is not None and self._awaited_program.exit_code is not None:
            self._simulator.should_stop = True

    def _poll_condition(self, run_id: int, condition: Callable[[], object]) -> None:
        if run_id == self._run_count and not self._simulator.should_stop:
            self._simulator.should_stop = bool(condition())
            self._simulator.call_at(
                self._simulator.now + POLL_INTERVAL, self._poll_condition, run_id, condition
            )

    def _on_timeout(self, run_id: int) -> None:
        if run_id == self._run_count:
            self._simulator.should_stop = self._timed_out = True


def _build_call_command(function: Callable[..., object], args: Sequence[Any]) -> list[str]:
    """The command that calls a function."""
    __tracebackhide__ = True
    file, name = sys.modules[function.__module__].__file__, getattr(function, "__qualname__", "")
    if not file or not name.isidentifier():
        message = (
            f"{name or function}: a function that is started has to stand at the top of its file"
        )
        raise UserError(f"{message}, where other processes find it")
    call_args = [file, function.__module__, name, pickle.dumps(args).hex()]
    return [sys.executable, "-m", "weaklink_guest.call_main", *call_args]
