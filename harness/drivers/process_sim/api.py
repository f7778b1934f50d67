"""A simulated world for a test of one's own: programs and functions on hosts, and links that are
cut. `weaklink.world` makes one."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from weaklink.harness.base.durations import MS, Nanos, duration, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.log import log_command
from weaklink.harness.contracts.nemesis import Cut
from weaklink.harness.drivers.process_sim.host import Host, Process, guest_environment
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.drivers.process_sim.simulator import World

LOOKS = 10 * MS  # between two looks at whether something is true
LAST_LINES = 10  # of what a program said


class Program:
    """A program that was started: its `name` and `host`, its `output` so far, and the `code` that
    it ended with; None while it runs."""

    def __init__(self, world: World, process: Process, log: Path) -> None:
        self._world, self._process, self._log = world, process, log
        self.name, self.host = process.name, process.host.name
        self._said: str | None = None  # once the world has ended

    @property
    def code(self) -> int | None:
        """How it ended; below 0 by a signal."""
        return self._process.code

    @property
    def output(self) -> str:
        """What it and its children wrote to standard output and error."""
        return self._log.read_text(errors="replace") if self._said is None else self._said

    def kill(self) -> None:
        """kill -9, also of its children."""
        self._world.kill(self._process)

    def keep(self) -> None:
        """Its log is about to go."""
        self._said = self.output


class Scene:
    """A world that stands still until it is told to `run`. `with` it, or `close` it."""

    def __init__(
        self, seed: int, again: str, date: Nanos = DEFAULT_START_TIME, depth: int = 0
    ) -> None:
        self.seed, self._again = seed, again  # the command
        self.is_closed = False
        self._world = World(seed, [], date=date, depth=depth)
        self._world.schedule.begin(0)
        self._world.ended = self._ended
        self._programs: list[Program] = []
        self._cuts: list[str] = []
        self._paused: list[Host] = []
        self._runs = 0
        self._awaited: Program | None = None
        self._is_late = False

    @property
    def now(self) -> float:
        """Simulated seconds since the world began."""
        return self._world.now / 1e9

    def start(
        self,
        what: Sequence[str] | Callable[..., object],
        *args: Any,
        host: str,
        env: Mapping[str, str] | None = None,
        cwd: str | Path = "",
    ) -> Program:
        """Start a command that runs Python, or call a function with `args` in a process of its own.
        It begins with the next `run`, on a host that others reach by this name. `env` are variables
        to set: it does not inherit the test's. Raises InfrastructureError if it cannot start."""
        __tracebackhide__ = True
        given = guest_environment({"PYTHONUNBUFFERED": "1", **(env or {})})
        if callable(what):
            name = getattr(what, "__name__", "")
            given["PYTHONPATH"] = os.pathsep.join(filter(None, sys.path))
            what = _call(what, args)
        else:
            name = Path(next((word for word in what if word.endswith(".py")), what[0])).name
        self._world.add_host(host)
        log_command(f"simulated {host}", what)
        log = Path(self._world.folder, f"{len(self._programs) + 1}.log")
        process = self._world.start(host, what, given, folder=str(cwd), log=str(log), name=name)
        self._programs.append(Program(self._world, process, log))
        return self._programs[-1]

    def run(
        self,
        for_: str | float | None = None,
        *,
        until: Program | Callable[[], object] | None = None,
    ) -> None:
        """Let time pass: `for_` so long ("2s", or seconds), or `until` a program has ended or a
        function says something true. Raises InfrastructureError where it has not within that time,
        or within ten minutes."""
        __tracebackhide__ = True
        self._runs += 1
        self._is_late = False
        if for_ is None and until is None:
            raise UserError("run: say `for_` how long, or `until` what")
        limit = duration("10m" if for_ is None else for_)
        self._awaited = until if isinstance(until, Program) else None
        self._world.is_over = self._awaited is not None and self._awaited.code is not None
        self._world.at(self._world.now + limit, self._late, self._runs)
        if callable(until):
            self._look(self._runs, until)
        self._world.run()
        if self._is_late and until is not None:
            what = "`until` has not come true"
            if isinstance(until, Program):
                what = f"{until.name} has not ended"
            raise InfrastructureError(
                f"{what} within {show(limit)}", code=ErrorCode.SIMULATION_WAIT_TIMEOUT
            )

    def pause(self, *hosts: str) -> None:
        """Have nothing run on these hosts until `heal`, as if their machines stood still."""
        for host in map(self._world.add_host, hosts):
            self._paused.append(host)
            self._world.at(self._world.now, self._world.pause, host)

    def cut(self, *hosts: str) -> None:
        """Cut the links between these hosts, or all those of a single one, until `heal`."""
        ends = [self._world.add_host(host).name for host in hosts]
        others = ends if len(ends) > 1 else list(self._world.hosts)
        links = {(a, b) for a in ends for b in others if a != b}
        both = links | {(b, a) for a, b in links}
        self._cuts.append(f"cut {self._world.now} {len(self._cuts)}")
        self._world.network.disturb(Cut(self._cuts[-1], tuple(sorted(both))))

    def heal(self) -> None:
        """Mend all links, and let all hosts go on."""
        while self._cuts:
            self._world.network.mend(self._cuts.pop())
        while self._paused:
            self._world.at(self._world.now, self._world.resume, self._paused.pop())

    def story(self) -> str:
        """What a failing test should say: the seed, and how each program ended."""
        after = f"after {show(self._world.now)} of a simulated world with seed {self.seed}"
        lines = [f"{after}; again: {self._again}"]
        for program in self._programs:
            ended = "runs" if program.code is None else f"ended with code {program.code}"
            lines.append(f"  {program.name} on {program.host} {ended}:")
            lines += [f"    {line}" for line in program.output.splitlines()[-LAST_LINES:]]
        return "\n".join([*lines, *map(str, self._world.notes)])

    def close(self) -> None:
        """End every program."""
        if self.is_closed:
            return
        self.is_closed = True
        self._world.end()
        for program in self._programs:
            program.keep()
        self._world.close()

    def __enter__(self) -> Scene:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        if error is not None:
            error.add_note(self.story())
        self.close()

    def _ended(self, process: Process) -> None:
        if self._awaited is not None and self._awaited.code is not None:
            self._world.is_over = True

    def _look(self, run: int, until: Callable[[], object]) -> None:
        if run == self._runs and not self._world.is_over:
            self._world.is_over = bool(until())
            self._world.at(self._world.now + LOOKS, self._look, run, until)

    def _late(self, run: int) -> None:
        if run == self._runs:
            self._world.is_over = self._is_late = True


def _call(function: Callable[..., object], args: Sequence[Any]) -> list[str]:
    """The command that calls a function."""
    __tracebackhide__ = True
    file, name = sys.modules[function.__module__].__file__, getattr(function, "__qualname__", "")
    if not file or not name.isidentifier():
        what = f"{name or function}: a function that is started has to stand at the top of its file"
        raise UserError(f"{what}, where other processes find it")
    called = [file, function.__module__, name, pickle.dumps(args).hex()]
    return [sys.executable, "-m", "weaklink_guest.call_main", *called]
