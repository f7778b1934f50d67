"""Simulated hosts, and the simulator's handles to the real processes that run on them.

Each process has a connection to the simulator, and runs only during its turns. The guest's side of
the connection is in guest/weaklink_guest/channel.py.
"""

from __future__ import annotations

import marshal
import os
import re
import select
import signal
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn, Protocol

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.simulation import fork_server, procfs_waits, seccomp
from weaklink.apps.simulation.disk import DurabilityTracker
from weaklink.apps.simulation.fork_server import GUEST_DIR, ForkedProcess
from weaklink.apps.simulation.fs_isolation import FileSystemView
from weaklink.apps.simulation.options import DEFAULT_START_TIME
from weaklink.apps.simulation.raw_syncs import RawSyncWatcher
from weaklink.apps.simulation.scheduler import SeededScheduler
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.hash_seed import FIXED_HASH_SEED_ENV
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.local.hosts import ReaperProcess
from weaklink.harness.drivers.live.processes.child_env import child_environment
from weaklink.harness.drivers.live.processes.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.live.processes.limit_mark import set_limit

PRIVATE_HOME_VAR = "WEAKLINK_HOME"
TURN_TIMEOUT_S = 60.0  # The limit on one turn, in real time.
# A turn is inspected at this interval. It is aborted if successive checks find it blocked.
STALL_CHECK_INTERVAL_S = 1.0
MAX_BLOCKED_CHECKS = 3
READ_SIZE = 1 << 16
EXIT_TIMEOUT_S = 5.0  # For a process that has announced its exit.

GuestMessage = tuple[Any, ...]


def guest_environment(named: Mapping[str, str]) -> dict[str, str]:
    """Build the environment of a simulated program, given the variables that its plan names.

    Launchers such as pyenv and uv need the real HOME to find Python. The guest library replaces it
    with a private directory before the program's own code runs, unless the plan names HOME.
    Output is unbuffered, as in a live run, so that a killed program's last lines are in its log.
    """
    home = {} if "HOME" in named else {"HOME": os.path.expanduser("~"), PRIVATE_HOME_VAR: "yes"}
    return child_environment(variables={**home, "PYTHONUNBUFFERED": "1", **named})


class VirtualHost:
    """A simulated machine.

    Attributes:
        clock_rate: The nanoseconds that its clock advances per simulated second.
        node_dir: The real directory of the node that it runs, or "" if it runs none.
        disk: Tracks synced data if the plan has power failures, and is None otherwise.
        watch_flags: Whether triggers watch its log, and whether they watch its files.
        tracks_steps: Whether its processes report the code that sends data or changes files.
        ports: The bound ports, by kind and number.
        time_wait: By port: when its TIME_WAIT state ends, and whether the listener had set
            SO_REUSEADDR.
    """

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address
        self.is_up = True
        self.is_paused = False
        self.start_time: Nanos = DEFAULT_START_TIME
        self.clock_rate = SECOND
        self.node_dir = ""
        self.disk: DurabilityTracker | None = None
        self.watch_flags = (False, False)
        self.tracks_steps = False
        self.ports: dict[tuple[str, Any], BoundPort] = {}
        self.time_wait: dict[Any, tuple[Nanos, bool]] = {}

    def collect_syncs(self) -> None:
        """Apply the syncs that the shims have listed, because they could not ask the simulator."""
        if self.disk:
            self.disk.apply_listed_syncs()

    def to_local_time(self, now: Nanos) -> Nanos:
        """Convert a simulator time to this host's drifting clock."""
        return now * self.clock_rate // SECOND

    def to_global_time(self, local_time: Nanos) -> Nanos:
        """Return the earliest simulator time at which this host's clock reaches `local_time`."""
        return -(-local_time * SECOND // self.clock_rate)


class BoundPort:
    """A bound port or Unix socket path.

    Attributes:
        holders: The simulated PIDs of the processes that hold it, once per socket.
        backlog: The listen backlog, or None if no socket is listening.
        accept_queue: The endpoints that wait to be accepted.
    """

    def __init__(self, holder: int, reuse_addr: bool, reuse_port: bool) -> None:
        self.holders = [holder]
        self.reuse_addr = reuse_addr
        self.reuse_port = reuse_port
        self.backlog: int | None = None
        self.accept_queue: deque[Any] = deque()


class SimulatorCore(Protocol):
    """The part of the simulator that the network uses."""

    now: Nanos
    hosts: dict[str, VirtualHost]
    processes: dict[int, GuestProcess]

    def call_at(self, when: Nanos, callback: Callable[..., None], *args: Any) -> None:
        """Schedule `callback(*args)` at the simulated time `when`."""
        ...

    def deliver(self, process: GuestProcess, events: Sequence[GuestMessage]) -> None:
        """Deliver events to a process, and let it run until it blocks."""
        ...

    def processes_on(self, host: VirtualHost) -> Sequence[GuestProcess]:
        """Return the processes of a host."""
        ...


class GuestProcess:
    """The simulator's handle to a process on a simulated host.

    Attributes:
        sim_pid: The PID that the program sees.
        parent_pid: The simulated PID of the parent, or 0 if the simulator started the process.
        wake_at: The host's time at which the process has asked to be woken, or None.
        timer_generation: Incremented when `wake_at` changes, which cancels the earlier wakeup.
        is_debugged: Whether it is in a debugger, which disables the turn timeout.
        deferred_events: The input that arrived while the host was paused.
        generation: How many interpreters have connected as this process before the current one.
        needs_settings: Whether its interpreter has connected, but has not had its first turn.
        script: The process whose script started this interpreter next to another one, or None.
        session_id: The real Unix session of the launched process, or 0 if it is unknown.
        kill_point: A description of the kill point at which it was killed, or "".
    """

    # Set by the simulator.
    scheduler: SeededScheduler
    view: FileSystemView
    reaper: ReaperProcess
    raw_syncs: RawSyncWatcher

    def __init__(self, sim_pid: int, host: VirtualHost, parent_pid: int, name: str) -> None:
        self.sim_pid = sim_pid
        self.host = host
        self.parent_pid = parent_pid
        self.name = name
        self.popen: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.timer_generation = 0
        self.has_connected = False
        self.wake_at: Nanos | None = None
        self.is_debugged = False
        self.deferred_events: list[GuestMessage] = []
        self.exit_code: int | None = None
        self.kill_point = ""
        self.generation = 0
        self.needs_settings = False
        self.script: GuestProcess | None = None
        self.launcher_pid = self.session_id = self._guest_pid = 0
        self._first_request_at: float | None = None  # The real time, in the current turn.
        self._log_path = os.devnull
        self._connection: socket.socket | None = None
        # Unlike PIDs, pidfds are never reused. The launcher is the process that was started, and
        # the guest is the interpreter that connected. They differ if a shell starts Python.
        self._launcher_pidfd = -1
        self._guest_pidfd = -1

    @property
    def is_connected(self) -> bool:
        """Whether this process's Python interpreter has an open connection to the simulator."""
        return self._connection is not None

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        cwd: str,
        log_path: str,
        shim_path: str,
    ) -> None:
        """Start the process, preloading the libc shim unless `shim_path` is empty.

        Raises:
            OSError: If the command cannot be executed.
        """
        path = os.pathsep.join(filter(None, (str(GUEST_DIR), environment.get("PYTHONPATH"))))
        overrides = {
            "LD_PRELOAD": ":".join(filter(None, (shim_path, environment.get("LD_PRELOAD")))),
            "PYTHONPATH": path,
            **FIXED_HASH_SEED_ENV,
            "MALLOC_ARENA_MAX": "1",  # Otherwise threads race for arenas, and addresses vary.
            "OPENBLAS_NUM_THREADS": "1",  # NumPy's threads would bypass the scheduler.
            "EVENTLET_NO_GREENDNS": "yes",  # Its resolver would ask the real name server.
        }
        self._log_path = log_path or os.devnull
        environment = {**environment, **overrides}
        disk = self.host.disk
        with (
            open(self._log_path, "ab") as output,
            self.reaper.watch_until_exec(self.view.make_preexec_fn(cwd)) as preexec_fn,
        ):
            start_time = self.host.start_time
            forked = (
                fork_server.fork_program(
                    command, environment, cwd, self._log_path, start_time, self.view, bool(disk)
                )
                if shim_path
                else None
            )
            if forked:  # It is waiting to be scheduled.
                with suppress(ProcessLookupError):
                    set_limit(forked.pid, self.reaper.mark)
                self.popen = forked
                sync_listener = forked.copy_sync_listener()
            else:
                self.popen, sync_listener = seccomp.popen(
                    command,
                    reports_syncs=bool(disk),
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    cwd=self.view.to_real_path(cwd) or None,
                    preexec_fn=preexec_fn,
                    env=environment,
                    start_new_session=True,
                )
        self.track_pid(self.popen.pid)
        if disk and sync_listener is not None:
            self.raw_syncs.watch(sync_listener, self.popen.pid, self.host.name, disk)

    def track_pid(self, pid: int) -> None:
        """Record the operating system PID of the launched process, so that it can be killed.

        The process may be a shell that starts Python, possibly several times.
        """
        self.launcher_pid = pid
        with suppress(ProcessLookupError):  # It has already exited.
            self._launcher_pidfd = pidfd_open(pid)
            self.session_id = os.getsid(pid)

    @property
    def has_exited(self) -> bool:
        """Whether the launched process has exited."""
        return self._launcher_pidfd < 0 or _wait_for_exit(self._launcher_pidfd, 0)

    @property
    def is_launcher_the_guest(self) -> bool:
        """Whether the launched process is itself the Python interpreter that last connected.

        This is false if the launched process is a wrapper, such as a shell script, that starts
        Python as a child.
        """
        return self._guest_pid == self.launcher_pid

    def locate_descriptor(self, fd: int) -> str:
        """Return a path to a file that the interpreter has open, even if that has no name."""
        return f"/proc/{self._guest_pid}/fd/{fd}"

    def uses_io_uring(self) -> bool:
        """Return whether the interpreter has mapped a ring, whose requests no shim can see."""
        if self._guest_pidfd < 0 or not self._guest_pid:
            return False
        try:
            return b"anon_inode:[io_uring]" in Path(f"/proc/{self._guest_pid}/maps").read_bytes()
        except OSError:
            return False

    def log_tail(self) -> str:
        """Return the last three lines of the process's log."""
        return host_files.read_tail(self._log_path, 3)

    def sigsys_location(self) -> str:
        """Return where the process was when SIGSYS killed it, as "function (file:line)".

        The location comes from the last stack dump in its log, and is "" if there is none.
        """
        stack = Path(self._log_path).read_text(errors="replace").rpartition("Stack (most recent")[2]
        match = re.search(r'File "(.+)", line (\d+) in (.+)', stack)
        if not match:
            return ""
        file, line, function = match.groups()
        return f"{function} ({file}:{line})"

    def attach(self, connection: socket.socket) -> None:
        """Take over the socket of a Python interpreter that has connected as this process."""
        if self.has_connected:
            self.generation += 1
        self._connection = connection
        self.has_connected = True
        self._recv_buffer = bytearray()
        self.needs_settings = True
        self._first_request_at = None
        # A Python-level timeout would cost an extra system call per read.
        timeout = struct.pack("ll", int(STALL_CHECK_INTERVAL_S), 0)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeout)
        self._guest_pid = peer_pid(connection)
        self._guest_pidfd = pidfd_open(self._guest_pid)

    def send(self, now: Nanos, events: Sequence[Any]) -> None:
        """Resume the process at time `now`, with new input or the response to its request."""
        frame = marshal.dumps((now, list(events)), 4)
        assert self._connection is not None
        with suppress(BrokenPipeError):  # It has exited, which `receive` detects.
            self._connection.sendall(len(frame).to_bytes(4, "little") + frame)

    def receive(self) -> tuple[str, Nanos | None, list[GuestMessage]]:
        """Wait until the process returns control to the simulator, and return its report.

        Returns:
            `(kind, until, messages)`. `kind` says why the process stopped: "wait" (idle until the
                time `until`), "ask" (needs a response), "exec" or "end". `messages` are the
                process's requests to the simulator.

        Raises:
            EOFError: If the process has exited.
            InfrastructureError: If the process runs for more than `TURN_TIMEOUT_S` without
                blocking, or waits for a lock that no running process can release.
        """
        buffer = self._recv_buffer
        # A frame starts with its length in four bytes.
        while len(buffer) < 4 or len(buffer) < (size := 4 + int.from_bytes(buffer[:4], "little")):
            if not (chunk := self._read_chunk()):
                raise EOFError
            buffer += chunk
        frame: tuple[str, Nanos | None, list[GuestMessage]] = marshal.loads(buffer[4:size])
        del buffer[:size]

        # A process that keeps making requests without ever blocking has stalled too.
        if frame[0] != "ask" or self.is_debugged:
            self._first_request_at = None
        elif self._first_request_at is None:
            self._first_request_at = time.monotonic()
        elif time.monotonic() - self._first_request_at > TURN_TIMEOUT_S:
            self._abort_turn(None)
        return frame

    def _read_chunk(self) -> bytes:
        """Read the next bytes that the process sends to the simulator, or b"" at EOF.

        If the process deadlocks or sends nothing for TURN_TIMEOUT_S seconds, kill the process and
        raise InfrastructureError.
        """
        assert self._connection is not None
        waited_s = 0.0
        blocked_checks = 0
        while True:
            try:
                return self._connection.recv(READ_SIZE)
            except ConnectionResetError:
                return b""
            except BlockingIOError:
                if self.is_debugged:
                    continue
            waited_s += STALL_CHECK_INTERVAL_S
            blocked = procfs_waits.find_blocked_thread(self._guest_pid)
            # A child that is not simulated may still release the lock.
            is_stuck = blocked is not None and procfs_waits.is_session_idle(self.session_id)
            blocked_checks = blocked_checks + 1 if is_stuck else 0
            if blocked_checks >= MAX_BLOCKED_CHECKS or waited_s >= TURN_TIMEOUT_S:
                self._abort_turn(blocked)

    def _abort_turn(self, blocked: procfs_waits.BlockedThread | None) -> NoReturn:
        """Kill a process that has stalled the simulation, and raise InfrastructureError.

        Simulated processes run one at a time, so a process that never returns control stops all
        others. The error says where in its code the process was. `blocked` is the thread that is
        stuck in a real wait, or None if the process kept running.
        """
        with suppress(ProcessLookupError):  # The receiving thread dumps its stack and exits.
            os.kill(blocked.thread_id if blocked else self._guest_pid, signal.SIGSYS)
        _wait_for_exit(self._guest_pidfd, EXIT_TIMEOUT_S)
        location = self.sigsys_location() or "C code"
        message = f"ran for {TURN_TIMEOUT_S:g} s of real time without blocking, in {location}"
        if blocked:
            message = (
                f"waits for {blocked.waits_for}, in {location}. This wait cannot be simulated, and "
                "no other thread or process can run until it ends. Run it live (--driver live)"
            )
        raise InfrastructureError(
            f"{self.name} {message}", code=AppErrorCode.SIMULATION_STALLED, node=self.name
        )

    def detach(self) -> None:
        """Close the simulator's connection to this process's Python interpreter.

        Call this after the interpreter has exited, or when it calls exec.
        """
        os.close(self._guest_pidfd)
        if self._connection is not None:  # A native server has none.
            self._connection.close()
        self._guest_pidfd = -1
        self._connection = None

    def stop_interpreter(self, *, is_exiting: bool = False) -> None:
        """Kill this process's Python interpreter, and close the connection to it.

        Set `is_exiting` if the interpreter is already shutting down. The interpreter then gets
        EXIT_TIMEOUT_S seconds to exit.
        """
        if self._guest_pidfd >= 0:
            if not is_exiting or not _wait_for_exit(self._guest_pidfd, EXIT_TIMEOUT_S):
                with suppress(ProcessLookupError):
                    pidfd_send_signal(self._guest_pidfd, signal.SIGKILL)
                _wait_for_exit(self._guest_pidfd, None)
            self.detach()  # Only now: on EOF, the guest assumes that the simulator has exited.

    def kill_and_reap(self) -> None:
        """Kill the process, and wait until its resources are released."""
        if self._launcher_pidfd >= 0:  # First, so that a shell cannot continue after Python dies.
            with suppress(ProcessLookupError):
                pidfd_send_signal(self._launcher_pidfd, signal.SIGKILL)
            os.close(self._launcher_pidfd)
            self._launcher_pidfd = -1
        if self.popen is not None and self.popen.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.popen.pid, signal.SIGKILL)
        self.stop_interpreter()
        if self.popen is not None:
            self.exit_code = self.popen.wait()


def peer_pid(connection: socket.socket) -> int:
    """Return the operating system PID of the process that opened a Unix socket connection."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4)
    return int.from_bytes(credentials, sys.byteorder)


def _wait_for_exit(pidfd: int, timeout_s: float | None) -> bool:
    """Return whether a process exits within `timeout_s`. None waits indefinitely.

    This uses `poll`, because `DurabilityTracker` keeps too many files open for `select`.
    """
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(None if timeout_s is None else timeout_s * 1000))
