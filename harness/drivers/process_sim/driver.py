"""The driver of programs in a simulated world. The run's controller is a process there, too
(controller.py); this is what it asks of the world outside."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import msgspec

from weaklink.harness.base.durations import SECOND, US, Nanos, show
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, WeaklinkError
from weaklink.harness.base.log import COMMAND_LOGGER, redact
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Ending, Setup, SetupHook, Status, Steps
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.nemesis import ACTIONS, CLIENTS, Cut, Shape
from weaklink.harness.contracts.system import System, everyone
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.hosts.host import Task
from weaklink.harness.drivers.live.hosts.probe import check_can_drop_root
from weaklink.harness.drivers.process_sim.controller_protocol import THEIRS, step, told
from weaklink.harness.drivers.process_sim.disk import Disk
from weaklink.harness.drivers.process_sim.fs_isolation import Apart
from weaklink.harness.drivers.process_sim.guest_acceptor import CONTROLLER
from weaklink.harness.drivers.process_sim.host import Process, guest_environment
from weaklink.harness.drivers.process_sim.native_server import Beside, check_namespaces
from weaklink.harness.drivers.process_sim.options import ProcessSimOptions
from weaklink.harness.drivers.process_sim.simulator import World
from weaklink.harness.faults.triggers import CREATES, LOGS, WRITES, Awaited
from weaklink.harness.history import assertions
from weaklink.harness.history.formatting import few
from weaklink.harness.plan.schema import Plan
from weaklink.harness.store.node_logs import LOG
from weaklink.harness.store.run_directory import CHOICES

# When a node is killed: at once, just after it has sent something, or just before it changes or
# syncs a file; a database just before it answers. These are the items that tell it so.
SENDS, CHANGES = "doom sends", "doom"
DOOMS = ("", SENDS, CHANGES, CHANGES)
POINTS = 8  # of that kind, at one of which it is
STANDS = 10 * US  # a node stands still so long at a moment that a fault waits for
COMPILED = (
    "Python had to compile installed packages first, so a replay of this run may differ. "
    "`python -m compileall .venv` compiles them all"
)
ELSEWHERE = "elsewhere"  # in a run's folder: what was written to the machine's own folders
NAMED = 5  # of the files that were written outside {data}
OURS = {"data", "data.old", "backup", "node.log", "clock", "disk"}  # in the folder of a node
MAIN = "weaklink.harness.drivers.process_sim.controller"
# What it would import while it runs: imported first, its template has them.
ROOMS = "weaklink.workloads", "weaklink.nemesis", "weaklink.systems.external.services"


class ProcessSimDriver:
    """Runs one test of a plan whose nodes are programs, in simulated time.

    The controller process builds the test again from `plan`, and applies the setup's hook to it.
    Without a plan it receives the setup itself, which must then be picklable.
    """

    kind = DriverKind.PROCESS_SIM
    supported_actions = ACTIONS

    def __init__(self, plan: Plan | None = None) -> None:
        self._plan = plan

    def drive(self, setup: Setup, steps: Steps, on_status: Callable[[Status], None]) -> Ending:
        """See harness.contracts.driver.Driver."""
        with closing(_world(setup)) as world:
            folder = setup.folder or Path(world.folder, "run")
            folder.mkdir(parents=True, exist_ok=True)
            with closing(Apart(Path(world.folder), folder)) as apart:
                told = self._plan or setup, folder, setup.hook
                run = _Run(world, steps, on_status, told, setup.moments)
                ending = run.drive(_libraries(setup.system))
                world.end()
                with suppress(OSError):  # a full disk costs no verdict
                    (folder / CHOICES).write_bytes(msgspec.json.encode(world.schedule.made))
                written = [*run.written(), *apart.collect(folder / ELSEWHERE)]
        notes = [*ending.notes, *world.notes, *world.schedule.notes()]
        if apart.lacks:
            notes.append(RunNote(NoteCode.NO_FILESYSTEM_ISOLATION, apart.lacks))
        if run.to_debug:
            node, at = run.to_debug
            message = f"{node} was not stopped: at {show(at)} it was down, or the run was over"
            notes.append(RunNote(NoteCode.BREAKPOINT_NOT_REACHED, message))
        if apart.has_compiled:
            notes.append(RunNote(NoteCode.PACKAGES_COMPILED, COMPILED))
        if written:
            what = "written outside {data}, where no fault reaches it, and gone in the next run"
            notes.append(RunNote(NoteCode.WRITTEN_OUTSIDE_DATA, f"{what}: {few(written, NAMED)}"))
        figures = {"turns": world.turns, "trace_hash": world.fingerprint()}
        return msgspec.structs.replace(ending, figures={**ending.figures, **figures}, notes=notes)


def _libraries(system: System) -> list[str]:
    """The modules by which clients speak to a system, as far as they are installed."""
    assert isinstance(system, ExternalSystem)
    libraries = {system.service_of(name).client_settings.library for name in everyone(system)}
    return sorted(filter(find_spec, {library.module for library in libraries if library}))


def _log_for_controller(message: str) -> None:
    COMMAND_LOGGER.debug("%s", redact(message))


def _has_data(path: Path) -> bool:
    """Whether it is a file, and more than a lock."""
    return path.is_file() and path.stat().st_size > 0


def _world(setup: Setup) -> World:
    """A world as the plan's options say."""
    options, nodes = setup.driver_options(ProcessSimOptions), everyone(setup.system)
    world = World(
        setup.seed,
        [*nodes, CLIENTS],
        latency=options.latency,
        jitter=options.jitter,
        fsync=options.fsync,
        date=options.start_time,
        depth=options.schedule_depth,
        choices=options.schedule_choices,
    )
    rng = stream(setup.seed, "clocks")
    for node in nodes:
        world.hosts[node].speed += round(options.clock_drift * SECOND) * rng.choice((-1, 0, 1))
    return world


class _Run:
    """What the controller may ask for."""

    def __init__(
        self,
        world: World,
        steps: Steps,
        on_status: Callable[[Status], None],
        told: tuple[Plan | Setup, Path, SetupHook | None],
        moments: Sequence[str],
    ) -> None:
        self._world, self._steps, self._on_status = world, steps, on_status
        self._told = told
        self.to_debug = told[0].debug if isinstance(told[0], Plan) else None  # until it was done
        self._started: dict[int, Process] = {}
        self._given: dict[Path, set[str]] = {}  # the files that programs are given, by folder
        self._ending: Ending | WeaklinkError | None = None
        self._awaited = Awaited(moments, self._come)
        self._read: dict[str, int | None] = {}  # of each node that is watched: bytes of its log
        self._stands: dict[str, Nanos] = {}  # until when nodes stand still at a moment
        for host in world.hosts.values():
            host.watched = (self._awaited.has(LOGS), self._awaited.has(CREATES, WRITES))
        world.ended = self._ended
        world.calls = {
            "plan": lambda: pickle.dumps(self._told),
            "step": self._step,
            "status": self._status,
            "over": self._over,
            "start": self._start,
            "signal": self._signal,
            "make": self._make,
            "doom": self._doom,
            "keep": self._keep,
            "lose": self._lose,
            "reap": self._reap,
            "disturb": self._disturb,
            "mend": world.network.mend,
            "passed": lambda: world.network.passed,
            "lead": self._lead,
            "watch": self._watch,
            "changed": self._changed,
            "log": _log_for_controller,
        }

    def drive(self, libraries: Sequence[str]) -> Ending:
        """Run the controller to its end, whose clients use these. Raises InfrastructureError."""
        theirs = os.environ.get("PYTHONPATH", "")
        ours = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path)), THEIRS: theirs}
        log = str(self._told[1] / "controller.log")
        needs = MAIN, *ROOMS, *libraries
        command = [sys.executable, "-P", "-c", f"import {', '.join(needs)}; {MAIN}.main()"]
        self._controller = self._world.start(CLIENTS, command, ours, log=log, name=CONTROLLER)
        self._world.run()
        if isinstance(self._ending, WeaklinkError):
            raise self._ending
        if self._ending is None:
            what = f"the controller ended with code {self._controller.code}"
            raise InfrastructureError(
                f"{what}; its log: {log}",
                code=ErrorCode.CONTROLLER_CRASHED,
                exit_status=self._controller.code,
                log_path=log,
            )
        return self._ending

    def written(self) -> Iterator[str]:
        """What programs have left in their nodes' folders beside {data}, and in their homes."""
        for folder, given in self._given.items():
            ours = given | {path.name for path in folder.glob(assertions.FILES)}
            yield from (f"{folder.name}/{it}" for it in sorted({*os.listdir(folder)} - ours))
            home = Path(self._world.folder, folder.name)
            left = sorted(it.relative_to(home) for it in home.rglob("*") if _has_data(it))
            yield from (f"~/{file} of {folder.name}" for file in left)

    def _ended(self, process: Process) -> None:
        if process.name == CONTROLLER and not process.parent:
            self._world.is_over = True
        elif process.number in self._started:
            self._world.at(
                self._world.now, self._world.give, self._controller, [("gone", process.number)]
            )

    # The run

    def _step(self, data: bytes) -> bytes:
        it, steps = step(data), self._steps
        if it.name == "start":
            origin, plan = self._world.now - it.now, self._told[0]
            self._world.schedule.begin(origin, getattr(plan, "time_limit", 0))
            if self.to_debug:
                self._world.at(origin + self.to_debug[1], self._debug)
        if it.op is not None:
            act = steps.completed if it.name == "completed" else steps.observed
            return told(act(it.op, it.now))
        return told((steps.start if it.name == "start" else steps.woken)(it.now))

    def _debug(self) -> None:
        assert self.to_debug
        there = (p for p in self._started.values() if p.host.name == self.to_debug[0])
        if process := next((p for p in there if p.number in self._world.processes), None):
            self.to_debug = None
            self._world.debug(process)

    def _status(self, status: bytes) -> None:
        self._on_status(pickle.loads(status))

    def _over(self, ending: bytes, hook_effect: str) -> None:
        self._ending = pickle.loads(ending)
        if hook := self._told[2]:
            hook.effect = hook_effect
        self._world.is_over = True

    # Nodes

    def _start(self, host: str, fields: Mapping[str, Any]) -> Any:
        """Start the Task that has these fields; the number of its process."""
        task = Task(**fields)
        if task.name in self._world.hosts:
            self._world.hosts[task.name].folder = task.folder
        given = guest_environment(task.environment)
        kind = Beside if task.is_beside else Process
        if not task.is_beside:
            self._given.setdefault(Path(task.folder), {*OURS, *os.listdir(task.folder)})
        try:
            if task.is_beside:
                check_namespaces(task.name)
            elif task.as_nobody:
                check_can_drop_root(task.name)
            process = self._world.start(
                host, task.argv, given, folder=task.cwd, log=task.log, name=task.name, kind=kind
            )
        except InfrastructureError as error:
            return "error", pickle.dumps(error)
        self._started[process.number] = process
        return process.number

    def _signal(self, number: int, signal: int) -> None:
        process = self._started[number]
        self._world.at(self._world.now, self._world.give, process, [("signal", signal)])

    def _make(self, host: str, number: int, state: str) -> str:
        if state == "gone":
            self._world.kill(self._started[number])
        elif state == "stopped":
            self._world.pause(self._world.hosts[host])
        else:
            self._world.at(self._world.now, self._world.resume, self._world.hosts[host])
        return self._started[number].doomed

    def _doom(self, number: int) -> bool:
        """Whether a node is to be killed at a point of its work, and not at once."""
        process = self._started[number]
        is_up = process.number in self._world.processes and not process.host.is_paused
        if not is_up or self._world.now < self._stands.get(process.host.name, 0):
            return False
        choose = self._world.schedule.choose
        kind = DOOMS[choose(f"doom {process.name}", len(DOOMS)) % len(DOOMS)]
        if not kind:
            return False
        has_files = self._world.floor and any(Path(process.host.folder).glob("data/*"))
        kind = kind if has_files and not isinstance(process, Beside) else SENDS
        item = kind, 1 + choose(f"point {process.name}", POINTS)
        for one in self._world.of(process.host):
            self._world.at(self._world.now, self._world.give, one, [item])
        return True

    def _keep(self, node: str, folder: str) -> Any:
        """Keep what a node syncs, which is about to start."""
        host, data = self._world.hosts[node], Path(folder) / "data"
        if not self._world.floor:  # what C code syncs would be taken for lost
            message = f"disks cannot be broken here: {self._world.lacks}"
            error = InfrastructureError(message, code=ErrorCode.DISK_FAULTS_UNAVAILABLE)
            return "error", pickle.dumps(error)
        if host.disk is None or not data.exists():
            if host.disk:
                host.disk.close()
            host.disk = Disk(data)
        return None

    def _lose(self, node: str, torn: bool, share: float) -> dict[str, int]:
        disk = self._world.hosts[node].disk
        assert disk is not None
        return disk.lose(torn, share)

    def _reap(self, number: int) -> int:
        process = self._started[number]
        self._world.hosts[process.host.name].is_paused = False
        self._world.kill(process)
        return process.code or 0

    # Moments

    def _watch(self, node: str) -> bool:
        """Whether a node says itself what it logs and writes, which counts from now on."""
        started = [process for process in self._started.values() if process.host.name == node]
        if not self._world.floor or any(isinstance(process, Beside) for process in started):
            return False
        self._read[node] = None
        self._changed(node, "", False)
        return True

    def _changed(self, node: str, path: str, is_new: bool) -> Nanos:
        """A node has changed a file in its data folder, or its log for "". Returns for how long it
        stands still, so that a fault can strike there."""
        if node not in self._read:
            return 0
        before = self._stands.pop(node, 0)
        if path:
            self._awaited.file(node, path, is_new=is_new)
        else:
            log = f"{self._world.hosts[node].folder}/{LOG}"
            self._read[node], more = host_files.grown(log, self._read[node])
            self._awaited.log(node, more)
        has_come = node in self._stands
        self._stands.setdefault(node, before)
        return STANDS * has_come

    def _come(self, node: str, moment: str, words: str) -> None:
        world = self._world
        self._stands[node] = world.now + STANDS
        world.at(world.now, world.give, self._controller, [("moment", node, moment, words)])

    # Links

    def _disturb(self, action: bytes) -> None:
        self._world.network.disturb(msgspec.msgpack.decode(action, type=Cut | Shape))

    def _lead(self, port: int, host: str) -> None:
        self._world.network.ports[port] = self._world.hosts[host]
