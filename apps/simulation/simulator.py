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
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from weaklink.apps.codes import AppErrorCode, AppNoteCode
from weaklink.apps.simulation import nondeterminism, seccomp
from weaklink.apps.simulation.debug_session import DebugSession
from weaklink.apps.simulation.disk import SYNC_LIST_VARIABLE
from weaklink.apps.simulation.fork_server import GUEST_DIR, SIMULATOR_ENV_VAR
from weaklink.apps.simulation.fs_isolation import FileSystemView
from weaklink.apps.simulation.guest_acceptor import GuestAcceptor
from weaklink.apps.simulation.guest_requests import (
    LOCAL_LATENCY,
    ONLY_PYTHON_MESSAGE,
    GuestRequests,
)
from weaklink.apps.simulation.host import GuestMessage, GuestProcess, VirtualHost
from weaklink.apps.simulation.initial_data import populate_data_directory
from weaklink.apps.simulation.network import SocketNetwork
from weaklink.apps.simulation.options import DEFAULT_START_TIME
from weaklink.apps.simulation.raw_syncs import RawSyncWatcher
from weaklink.apps.simulation.scheduler import SeededScheduler
from weaklink.apps.simulation.workspace import SimulationWorkspace
from weaklink.harness.base.durations import MS, US, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.platforms.local.hosts import ReaperProcess
from weaklink.harness.drivers.live.processes.open_file_limit import ensure_open_file_limit
from weaklink.harness.drivers.live.processes.process_tree import MARK_VARIABLE

LIBC_SHIM = Path(__file__).with_name("native") / "libc_shim.c"
# Interpreter flags that prevent the guest code from being loaded.
ISOLATING_FLAGS = re.compile(r"python[\d.]*(?: -[bBOPsu]+)* (-[bBOPsu]*[IES]\w*)(?: |$)")
PARTIAL_SIMULATION_MESSAGE = "clocks, sleeps and connections of C code are not simulated"
MIN_OPEN_FILES = 1000  # Guests use descriptors 900 to 999 to talk to the simulator.


class ProcessSimulator:
    """Runs real processes on simulated hosts. The creator must call `close`.

    Args:
        seed: The seed of all randomness.
        host_names: The initial hosts. Clients run on the host CLIENTS.
        latency: The minimum delay of a message between hosts.
        jitter: The maximum random delay that is added to the latency.
        fsync: The typical duration of a sync.
        start_time: The initial value of the wall clocks.
        depth: The bug depth for `SeededScheduler`.
        choices: The scheduling choices to replay, or None for random ones.
        run_dir: The directory of the nodes' files. None selects a temporary one.
        isolates_writes: Whether writes to other directories go to an overlay.

    Attributes:
        view: The file system as programs see it.
        shim_path: The path of the libc shim, or "" if it could not be built.
        shim_error: Why the shim could not be built.
        on_process_exit: Called with each process that has exited.
        debugger: Opens the debugger in the processes of a host.
        extra_handlers: Handlers of additional requests, by name.
        notes: An ordered set of remarks for the user.
    """

    def __init__(
        self,
        seed: int | str,
        host_names: Sequence[str],
        *,
        latency: Nanos = 200 * US,
        jitter: Nanos = MS,
        fsync: Nanos = MS,
        start_time: Nanos = DEFAULT_START_TIME,
        depth: int = 0,
        choices: Mapping[str, int] | None = None,
        run_dir: Path | None = None,
        isolates_writes: bool = False,
    ) -> None:
        if sys.platform != "linux":
            raise InfrastructureError(
                "simulating programs needs Linux",
                code=AppErrorCode.SIMULATION_UNSUPPORTED,
                hint="Use the live driver",
            )
        ensure_open_file_limit(MIN_OPEN_FILES)
        self.seed = seed
        self.now: Nanos = 0
        self._start_time = start_time
        self.hosts: dict[str, VirtualHost] = {}
        self.processes: dict[int, GuestProcess] = {}
        for name in host_names:
            self.add_host(name)
        self.on_process_exit: Callable[[GuestProcess], None] = lambda process: None
        self.extra_handlers: dict[str, Callable[..., Any]] = {}
        self.scheduler = SeededScheduler(seed, lambda: self.now, depth, choices)
        self.network = SocketNetwork(self, self.scheduler, latency, jitter)
        self.notes: dict[RunNote, None] = {}
        self.shim_path = self.shim_error = ""
        try:
            self.shim_path = str(ensure_built(LIBC_SHIM, shared=True))
        except InfrastructureError as error:
            self.shim_error = str(error)
            self.notes[
                RunNote(AppNoteCode.PARTIAL_SIMULATION, f"{PARTIAL_SIMULATION_MESSAGE}: {error}")
            ] = None
        # Otherwise the first guest would compile these modules, and have a different memory layout.
        compileall.compile_dir(GUEST_DIR, quiet=2)
        self.turns = 0
        self.should_stop = False
        self._process_count = self._event_count = 0
        self._queue: list[tuple[Nanos, int, Callable[..., None], tuple[Any, ...]]] = []
        self._trace = hashlib.sha256()
        self._requests = GuestRequests(self)
        self.debugger = DebugSession(self, self._interrupt_for_debugger)
        self._handlers = self._requests.handlers | self.network.handlers | self.debugger.handlers
        self._workspace = SimulationWorkspace()
        self._reaper = ReaperProcess()  # For children that are not simulated.
        self._raw_syncs = RawSyncWatcher()
        self.directory = self._workspace.path
        self._acceptor = GuestAcceptor(self, self._workspace, seed, fsync)
        self.view = FileSystemView(Path(self.directory), run_dir, isolates_writes=isolates_writes)

    def call_at(self, when: Nanos, callback: Callable[..., None], *args: Any) -> None:
        """Schedule `callback(*args)` at the simulated time `when`."""
        self._event_count += 1
        heapq.heappush(self._queue, (when, self._event_count, callback, args))

    def run(self) -> None:
        """Process events until `should_stop` is set. Raise InfrastructureError on deadlock."""
        while not self.should_stop:
            if not self._queue:
                raise InfrastructureError(
                    "the simulation is deadlocked: all processes are blocked with nothing pending",
                    code=AppErrorCode.SIMULATION_DEADLOCK,
                )
            when, _, callback, args = heapq.heappop(self._queue)
            self.now = max(self.now, when)
            callback(*args)

    def trace_hash(self) -> str:
        """Return a hash of all input that processes have received, and of its timing."""
        return self._trace.hexdigest()[:16]

    def find_nondeterminism(self) -> list[RunNote]:
        """Return a note for each input of the programs so far that the seed does not determine."""
        return nondeterminism.find_sources(Path(self.directory), self.view)

    def kill_all(self) -> None:
        """Kill every process."""
        for process in list(self.processes.values()):
            process.kill_and_reap()
        self.processes.clear()

    def close(self) -> None:
        """Kill every process, and remove the workspace directory."""
        self.kill_all()
        self._reaper.close()
        self._raw_syncs.close()
        self._requests.restore_terminal()
        for host in self.hosts.values():
            if host.disk:
                host.disk.close()
        self.view.close()
        self._workspace.close()

    # Hosts

    def add_host(self, name: str) -> VirtualHost:
        """Return the host with this name, creating it if necessary."""
        if name not in self.hosts:
            host = self.hosts[name] = VirtualHost(name, f"10.0.0.{len(self.hosts) + 1}")
            host.start_time = self._start_time
            for process in self.processes.values():  # They know only the older hosts.
                self.call_at(self.now, self.deliver, process, [("host", name, host.address)])
        return self.hosts[name]

    def home_directory(self, host: str) -> Path:
        """Return the real path of a host's home directory, which is also its TMPDIR."""
        return Path(self.directory, "home", host)

    def pause(self, host: VirtualHost) -> None:
        """Suspend all processes of a host."""
        host.is_paused = True

    def resume(self, host: VirtualHost) -> None:
        """Resume a host, and deliver the input that arrived while it was paused."""
        host.is_paused = False
        for process in self.processes_on(host):
            events = process.deferred_events
            process.deferred_events = []
            self.deliver(process, events or [("look",)])

    def processes_on(self, host: VirtualHost) -> list[GuestProcess]:
        """Return the processes of a host."""
        return [process for process in self.processes.values() if process.host is host]

    # Process lifecycle

    def start(
        self,
        host: str,
        command: Sequence[str],
        environment: Mapping[str, str],
        *,
        cwd: str = "",
        log_path: str = "",
        name: str = "",
        process_class: type[GuestProcess] = GuestProcess,
    ) -> GuestProcess:
        """Start a program on a host.

        `log_path` is a real path. All other paths are those that the program sees.

        Raises:
            InfrastructureError: If the program cannot be started or simulated. The default
                `process_class` requires a Python program.
        """
        if process_class is GuestProcess and (flags := ISOLATING_FLAGS.search(" ".join(command))):
            raise InfrastructureError(
                f"{name or host} is started with {flags[1]}: {ONLY_PYTHON_MESSAGE}",
                code=AppErrorCode.SIMULATION_UNSUPPORTED,
                node=name or host,
            )

        process = self._create_process(self.hosts[host], 0, name or host, process_class)
        temp_dir = str(self.home_directory(host))
        os.makedirs(temp_dir, exist_ok=True)
        address = f"{self._workspace.socket_path}:{process.sim_pid}"
        environment = {
            "TMPDIR": self.view.to_guest_path(temp_dir),
            **environment,
            SIMULATOR_ENV_VAR: address,
            MARK_VARIABLE: self._reaper.mark,
        }
        if disk := process.host.disk:
            environment[SYNC_LIST_VARIABLE] = self.view.to_guest_path(str(disk.sync_list))

        try:
            process.launch(command, environment, cwd, log_path, self.shim_path)
        except OSError as error:
            del self.processes[process.sim_pid]
            raise InfrastructureError(
                f"{process.name}: {error.strerror}: {error.filename}",
                code=ErrorCode.SPAWN_FAILED,
                node=process.name,
                errno=error.errno,
            ) from None
        self._acceptor.pending.append(process)
        self._acceptor.accept_all()
        return process

    def initialize_data(
        self, node: str, command: Sequence[str], environment: Mapping[str, str]
    ) -> None:
        """Give a node the durable files that `command` creates, if its data directory is empty.

        Raises:
            InfrastructureError: If the server shim cannot be built, or the files cannot be written.
        """
        host = self.hosts[node]
        data_dir = Path(host.node_dir, "data")
        if any(data_dir.iterdir()):
            return
        try:
            populate_data_directory(
                data_dir,
                command,
                environment,
                start_time=host.start_time,
                workspace=self.directory,
                reaper_mark=self._reaper.mark,
            )
        except OSError as error:
            raise InfrastructureError(
                f"{node}: cannot create its initial data: {error}",
                code=ErrorCode.SPAWN_FAILED,
                node=node,
                errno=error.errno,
            ) from None
        if host.disk:
            host.disk.sync()

    def fork(self, parent: GuestProcess) -> GuestProcess:
        """Create the simulator's record of a child that `parent` is about to start.

        The simulator will wait for the child to connect. Returns the new record.
        """
        child = self.create_child(parent)
        self._acceptor.pending.append(child)
        return child

    def create_child(self, parent: GuestProcess) -> GuestProcess:
        """Create the simulator's record of a new child process of `parent`, and return it.

        Unlike `fork`, this does not make the simulator wait for the child to connect.
        """
        return self._create_process(parent.host, parent.sim_pid, parent.name)

    def jobs_of(self, process: GuestProcess) -> list[GuestProcess]:
        """Return the additional Python processes that the shell script `process` has started.

        A script may run several Python interpreters at once, as in a pipeline. One of them is
        represented by `process` itself. The others are its jobs, and are returned here.
        """
        return [other for other in self.processes.values() if other.script is process]

    def kill(self, process: GuestProcess) -> None:
        """Kill a process and its descendants, as SIGKILL would."""
        for other in list(self.processes.values()):
            if other.parent_pid == process.sim_pid and other.script is None:
                self.kill(other)
        self.remove(process)
        for job in self.jobs_of(process):  # Last, so that the script cannot react to their exit.
            self.kill(job)

    def remove(self, process: GuestProcess) -> None:
        """Kill one process if it still runs, close its sockets, and notify its parent."""
        if self.processes.pop(process.sim_pid, None) is None:
            return
        disk = process.host.disk
        has_ring = disk is not None and process.uses_io_uring()
        process.kill_and_reap()
        if disk and has_ring:
            disk.end_blind_spot("io_uring")
        process.host.collect_syncs()
        self.network.close_process_sockets(process)
        if process.script:
            self._wake_pipe_readers(process.host)
            self.call_at(self.now, self._resume_script, process.script)
        elif parent := self.processes.get(process.parent_pid):
            self.call_at(
                self.now + LOCAL_LATENCY, self.deliver, parent, [("child", process.sim_pid)]
            )
        self.on_process_exit(process)

        code = process.exit_code
        if code == 128 - seccomp.SIGSYS_EXIT_CODE and not process.is_launcher_the_guest:
            code = seccomp.SIGSYS_EXIT_CODE  # A shell reports the signal that killed its command.
        if code == seccomp.SIGSYS_EXIT_CODE and process.has_connected:
            self._requests.reject_real_socket(process)

    def _resume_script(self, script: GuestProcess) -> None:
        """Wait until a shell script either launches another Python interpreter or exits.

        This is called after one of the interpreters that the script ran in parallel has exited.
        """
        self._acceptor.pending.append(script)
        self._acceptor.accept_all()

    def _wake_pipe_readers(self, host: VirtualHost) -> None:
        """Wake all processes on `host`, so that they check their pipes for EOF.

        A shell script may connect simulated processes with a pipe. When the writer exits, the
        reader has to be woken to notice.
        """
        for other in self.processes_on(host):
            self.call_at(self.now + LOCAL_LATENCY, self.deliver, other, [("look",)])

    def _create_process(
        self,
        host: VirtualHost,
        parent_pid: int,
        name: str,
        process_class: type[GuestProcess] = GuestProcess,
    ) -> GuestProcess:
        """Create and register the handle of a process with a new simulated PID. Start nothing."""
        self._process_count += 1
        process = process_class(self._process_count, host, parent_pid, name)
        process.scheduler = self.scheduler
        process.view = self.view
        process.reaper = self._reaper
        process.raw_syncs = self._raw_syncs
        self.processes[process.sim_pid] = process
        return process

    # Turns

    def deliver(self, process: GuestProcess, events: Sequence[GuestMessage]) -> None:
        """Deliver input to a process, and let it run until it blocks."""
        if process.sim_pid not in self.processes or not process.is_connected:
            return
        if process.host.is_paused or process.needs_settings:
            process.deferred_events += events
            return

        self.turns += 1
        if not (events and isinstance(events[0], dict)):  # Settings contain temporary paths.
            traced = self.network.mask_ciphertext(events)
            self._trace.update(marshal.dumps((self.now, process.sim_pid, traced), 2))
        process.send(process.host.to_local_time(self.now), events)
        self._serve_requests(process)
        process.host.collect_syncs()
        if self._acceptor.pending:
            self._acceptor.accept_all()

    def _interrupt_for_debugger(self, process: GuestProcess, action: str) -> None:
        """Make a blocked process "open" its debugger or "describe" itself, and wait until it has.

        The request is not counted as input to the process, so the run's `trace_hash` is unaffected.
        """
        process.send(process.host.to_local_time(self.now), [("debug", action)])
        self._serve_requests(process)

    def _serve_requests(self, process: GuestProcess) -> None:
        """Handle the requests of a process until it blocks, calls exec, or exits."""
        while True:
            try:
                kind, until, requests = process.receive()
            except EOFError:
                self._on_disconnect(process)
                return
            response: Any = None
            for name, *args in requests:
                if name in self._handlers:
                    response = self._handlers[name](process, *args)
                else:
                    response = self.extra_handlers[name](*args)
            if kind == "ask":
                process.send(process.host.to_local_time(self.now), [response])
            elif kind == "exec":
                process.detach()
                self._acceptor.pending.append(process)
                return
            elif kind == "wait":
                process.is_debugged = False
                if until != process.wake_at:  # An unchanged timer keeps its position in the queue.
                    process.timer_generation += 1
                    process.wake_at = until
                    if until is not None:
                        when = max(process.host.to_global_time(until), self.now)
                        self.call_at(when, self._wake, process, process.timer_generation)
                return

    def _wake(self, process: GuestProcess, generation: int) -> None:
        """Resume a process whose timer is due, unless a later `generation` replaced the timer."""
        if process.timer_generation == generation:
            process.wake_at = None
            self.deliver(process, [])

    def _on_disconnect(self, process: GuestProcess) -> None:
        """Clean up after the Python interpreter of a simulated process has disconnected.

        If the interpreter was the whole process, the process is removed. If a shell script launched
        the interpreter, only the sockets are closed, because the script may launch another
        interpreter.
        """
        process.stop_interpreter(is_exiting=True)
        if self.jobs_of(process):
            self._wake_pipe_readers(process.host)
        if process.has_exited and process.is_launcher_the_guest:
            self.remove(process)
        else:
            self.network.close_process_sockets(process)
            self._acceptor.pending.append(process)
