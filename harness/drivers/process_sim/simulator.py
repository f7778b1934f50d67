"""The simulator of real processes: one clock, one event queue and a network.

One process runs at a time, until it blocks, and simulated time does not advance meanwhile. The
same seed therefore gives the same run. All times are nanoseconds since the simulation started.
"""

from __future__ import annotations

import compileall
import hashlib
import heapq
import marshal
import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import MS, US, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.drivers.live.hosts.local import ReaperProcess
from weaklink.harness.drivers.live.hosts.process_tree import MARK
from weaklink.harness.drivers.live.native_build import built
from weaklink.harness.drivers.live.open_files import allow_files
from weaklink.harness.drivers.process_sim import seccomp
from weaklink.harness.drivers.process_sim.fork_server import INSIDE, VARIABLE
from weaklink.harness.drivers.process_sim.guest_acceptor import GuestAcceptor
from weaklink.harness.drivers.process_sim.guest_requests import (
    LOCAL_LATENCY,
    ONLY_PYTHON,
    GuestRequests,
)
from weaklink.harness.drivers.process_sim.host import Host, Item, Process
from weaklink.harness.drivers.process_sim.network import Network
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.drivers.process_sim.scheduler import Schedule
from weaklink.harness.drivers.process_sim.workspace import Workspace

LIBC_SHIM = Path(__file__).with_name("native") / "libc_shim.c"
# Interpreter flags that prevent the guest code from being loaded.
ISOLATING_FLAGS = re.compile(r"python[\d.]*(?: -[bBOPsu]+)* (-[bBOPsu]*[IES]\w*)(?: |$)")
PARTLY = "clocks, sleeps and connections of C code are not simulated"
MIN_OPEN_FILES = 1000  # Guests use descriptors 900 to 999 to talk to the simulator.


class World:
    """Runs real processes on simulated hosts. The creator must call `close`.

    Args:
        names: The hosts. Clients run on the host CLIENTS.
        date: The initial value of the wall clocks.
        depth: Passed to `Schedule`, as is `choices`.

    Attributes:
        floor: The path of the libc shim, or "" if it could not be built. `lacks` then says why.
        ended: Called with each process that has ended.
        calls: Handlers of additional requests, by name.
        notes: An ordered set of remarks for the user.
    """

    def __init__(
        self,
        seed: int | str,
        names: Sequence[str],
        *,
        latency: Nanos = 200 * US,
        jitter: Nanos = MS,
        fsync: Nanos = MS,
        date: Nanos = DEFAULT_START_TIME,
        depth: int = 0,
        choices: Mapping[str, int] | None = None,
    ) -> None:
        allow_files(MIN_OPEN_FILES)
        self.seed = seed
        self.now: Nanos = 0
        self._date = date
        self.hosts: dict[str, Host] = {}
        self.processes: dict[int, Process] = {}
        for name in names:
            self.add_host(name)
        self.ended: Callable[[Process], None] = lambda process: None
        self.calls: dict[str, Callable[..., Any]] = {}
        self.schedule = Schedule(seed, lambda: self.now, depth, choices)
        self.network = Network(self, self.schedule, latency, jitter)
        self.notes: dict[RunNote, None] = {}
        self.floor = self.lacks = ""
        try:
            self.floor = str(built(LIBC_SHIM, shared=True))
        except InfrastructureError as error:
            self.lacks = str(error)
            self.notes[RunNote(NoteCode.PARTIAL_SIMULATION, f"{PARTLY}: {error}")] = None
        compileall.compile_dir(INSIDE, quiet=2)  # Otherwise the first process differs from others.
        self.turns = 0
        self.is_over = False
        self._process_count = self._event_count = 0
        self._queue: list[tuple[Nanos, int, Callable[..., None], tuple[Any, ...]]] = []
        self._trace = hashlib.sha256()
        self._requests = GuestRequests(self)
        self._handlers = {**self._requests.handlers, **self.network.calls}
        self._workspace = Workspace()
        self._reaper = ReaperProcess()  # for children that are not simulated
        self.folder = self._workspace.path
        self._acceptor = GuestAcceptor(self, self._workspace, seed, fsync)

    def at(self, when: Nanos, do: Callable[..., None], *args: Any) -> None:
        """Schedule the call `do(*args)`."""
        self._event_count += 1
        heapq.heappush(self._queue, (when, self._event_count, do, args))

    def run(self) -> None:
        """Process events until `is_over` is set. Raise InfrastructureError if no event is left."""
        while not self.is_over:
            if not self._queue:
                raise InfrastructureError(
                    "everybody in the simulated world waits for somebody else",
                    code=ErrorCode.SIMULATION_DEADLOCK,
                )
            when, _, callback, args = heapq.heappop(self._queue)
            self.now = max(self.now, when)
            callback(*args)

    def fingerprint(self) -> str:
        """Return a hash of all input that processes have received, and of its timing."""
        return self._trace.hexdigest()[:16]

    def end(self) -> None:
        """Kill every process."""
        for process in list(self.processes.values()):
            process.bury()
        self.processes.clear()

    def close(self) -> None:
        """Kill every process, and remove `folder`."""
        self.end()
        self._reaper.close()
        self._requests.restore_terminal()
        for host in self.hosts.values():
            if host.disk:
                host.disk.close()
        self._workspace.close()

    # Hosts

    def add_host(self, name: str) -> Host:
        """Return the host with this name, creating it if necessary."""
        if name not in self.hosts:
            host = self.hosts[name] = Host(name, f"10.0.0.{len(self.hosts) + 1}")
            host.wall = self._date
            for process in self.processes.values():  # They know only the older hosts.
                self.at(self.now, self.give, process, [("host", name, host.address)])
        return self.hosts[name]

    def pause(self, host: Host) -> None:
        """Suspend all processes of a host."""
        host.is_paused = True

    def resume(self, host: Host) -> None:
        """Resume a host, and deliver the input that arrived while it was paused."""
        host.is_paused = False
        for process in self.of(host):
            items, process.waiting = process.waiting, []
            self.give(process, items or [("look",)])

    def of(self, host: Host) -> list[Process]:
        """Return the processes of a host."""
        return [process for process in self.processes.values() if process.host is host]

    # Process lifecycle

    def start(
        self,
        host: str,
        command: Sequence[str],
        environment: Mapping[str, str],
        *,
        folder: str = "",
        log: str = "",
        name: str = "",
        kind: type[Process] = Process,
    ) -> Process:
        """Start a program on a host.

        Raises:
            InfrastructureError: If the program cannot be started or simulated. The default `kind`
                requires a Python program.
        """
        if kind is Process and (flags := ISOLATING_FLAGS.search(" ".join(command))):
            raise InfrastructureError(
                f"{name or host} is started with {flags[1]}: {ONLY_PYTHON}",
                code=ErrorCode.SIMULATION_UNSUPPORTED,
                node=name or host,
            )
        process = self._create(self.hosts[host], 0, name or host, kind)
        temporary = f"{self.folder}/{host}"
        os.makedirs(temporary, exist_ok=True)
        address = f"{self._workspace.socket_path}:{process.number}"
        environment = {
            "TMPDIR": temporary,
            **environment,
            VARIABLE: address,
            MARK: self._reaper.mark,
        }
        try:
            process.launch(command, environment, folder, log, self.floor)
        except OSError as error:
            del self.processes[process.number]
            raise InfrastructureError(
                f"{process.name}: {error.strerror}: {error.filename}",
                code=ErrorCode.SPAWN_FAILED,
                node=process.name,
                errno=error.errno,
            ) from None
        self._acceptor.pending.append(process)
        self._acceptor.accept_all()
        return process

    def fork(self, parent: Process) -> Process:
        """Register a child that `parent` is about to start."""
        child = self._create(parent.host, parent.number, parent.name)
        self._acceptor.pending.append(child)
        return child

    def kill(self, process: Process) -> None:
        """Kill a process and its descendants, as SIGKILL would."""
        for other in list(self.processes.values()):
            if other.parent == process.number:
                self.kill(other)
        self.remove(process)

    def remove(self, process: Process) -> None:
        """Reap a single process, close its connections, and notify its parent."""
        if self.processes.pop(process.number, None) is None:
            return
        process.bury()
        self.network.forget(process)
        if parent := self.processes.get(process.parent):
            self.at(self.now + LOCAL_LATENCY, self.give, parent, [("child", process.number)])
        self.ended(process)
        if process.code == seccomp.ENDED and process.has_been_in:
            self._requests.reject_real_socket(process)

    def _create(self, host: Host, parent: int, name: str, kind: type[Process] = Process) -> Process:
        self._process_count += 1
        process = kind(self._process_count, host, parent, name)
        process.schedule = self.schedule
        self.processes[process.number] = process
        return process

    # Turns

    def give(self, process: Process, items: Sequence[Item]) -> None:
        """Deliver input to a process, and let it run until it blocks."""
        if process.number not in self.processes:
            return
        if process.host.is_paused:
            process.waiting += items
            return
        self.turns += 1
        if not (items and isinstance(items[0], dict)):  # Settings contain temporary paths.
            self._trace.update(marshal.dumps((self.now, process.number, [*items]), 2))
        process.say(process.host.shown(self.now), items)
        self._serve(process)
        if self._acceptor.pending:
            self._acceptor.accept_all()

    def debug(self, process: Process) -> None:
        """Open a debugger in a process, on this terminal. That does not count as a turn."""
        process.say(process.host.shown(self.now), [("debug",)])
        self._serve(process)

    def _serve(self, process: Process) -> None:
        """Handle the requests of a process until it blocks, calls exec, or exits."""
        while True:
            try:
                kind, until, requests = process.hear()
            except EOFError:
                self._on_disconnect(process)
                return
            response: Any = None
            for name, *args in requests:
                if name in self._handlers:
                    response = self._handlers[name](process, *args)
                else:
                    response = self.calls[name](*args)
            if kind == "ask":
                process.say(process.host.shown(self.now), [response])
            elif kind == "exec":
                process.forget()
                self._acceptor.pending.append(process)
                return
            elif kind == "wait":
                process.is_debugged = False
                if until != process.until:  # An unchanged timer keeps its position in the queue.
                    process.turns += 1
                    process.until = until
                    if until is not None:
                        when = max(process.host.true(until), self.now)
                        self.at(when, self._wake, process, process.turns)
                return

    def _wake(self, process: Process, turn: int) -> None:
        if process.turns == turn:
            process.until = None
            self.give(process, [])

    def _on_disconnect(self, process: Process) -> None:
        """Handle the exit of an interpreter. A shell that started it may start another."""
        process.leave(ends=True)
        if process.has_ended:
            self.remove(process)
        else:
            self.network.forget(process)
            self._acceptor.pending.append(process)
