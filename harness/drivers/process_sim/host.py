"""Real processes whose surroundings are simulated: each has a line to the world, and runs only
while it is its turn (guest/weaklink_guest/channel.py has the other end)."""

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
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.hash_seed import FIXED_HASH_SEED_ENV
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.hosts.child_env import child_environment
from weaklink.harness.drivers.live.hosts.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.process_sim import fork_server, seccomp
from weaklink.harness.drivers.process_sim.disk import DurabilityTracker
from weaklink.harness.drivers.process_sim.fork_server import GUEST_DIR, ForkedProcess
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.drivers.process_sim.scheduler import SeededScheduler

PRIVATE_HOME_VAR = "WEAKLINK_HOME"
TURN_TIMEOUT_S = 60.0  # real seconds for a turn
READ_SIZE = 1 << 16  # bytes that are read at a time
EXIT_TIMEOUT_S = 5.0  # for a process that said that it ends

GuestMessage = tuple[Any, ...]


def guest_environment(named: Mapping[str, str]) -> dict[str, str]:
    """Build the environment of a simulated program, given the variables that its plan names.

    Launchers such as pyenv and uv need the real HOME to find Python. The guest library replaces it
    with a private directory before the program's own code runs, unless the plan names HOME.
    """
    home = {} if "HOME" in named else {"HOME": os.path.expanduser("~"), PRIVATE_HOME_VAR: "yes"}
    return child_environment(variables={**home, **named})


class VirtualHost:
    """A simulated machine: its address, its ports, and what is wrong with it. A node's has the
    node's `node_dir`, and a `disk` where power is to be cut. Its clock counts `clock_rate` ns while the
    world's counts a second. `watch_flags` is whether faults wait for its log, and for its files."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.is_up, self.is_paused = True, False
        self.start_time: Nanos = DEFAULT_START_TIME
        self.clock_rate = SECOND
        self.node_dir = ""
        self.disk: DurabilityTracker | None = None
        self.watch_flags = (False, False)
        self.ports: dict[tuple[str, Any], BoundPort] = {}  # those in use, by their kind and number
        self.time_wait: dict[Any, tuple[Nanos, bool]] = {}  # until when ports are kept, and whether
        # for those alone who do not reuse them

    def to_local_time(self, now: Nanos) -> Nanos:
        """A time of the world, by this host's clock."""
        return now * self.clock_rate // SECOND

    def to_global_time(self, local_time: Nanos) -> Nanos:
        """The first time of the world at which its clock shows so much."""
        return -(-local_time * SECOND // self.clock_rate)


class BoundPort:
    """A port in use, or a path: the processes that hold it, each as often as it does, and what is
    `accept_queue` to be accepted there. `backlog`: for how many, or None where nobody listens."""

    def __init__(self, holder: int, reuse_addr: bool, reuse_port: bool) -> None:
        self.holders, self.reuse_addr, self.reuse_port = [holder], reuse_addr, reuse_port
        self.backlog: int | None = None
        self.accept_queue: deque[Any] = deque()


class SimulatorCore(Protocol):
    """What the network needs of the world: its time, its hosts, and its processes' turns."""

    now: Nanos
    hosts: dict[str, VirtualHost]
    processes: dict[int, GuestProcess]

    def call_at(self, when: Nanos, callback: Callable[..., None], *args: Any) -> None:
        """Have this happen at a moment."""
        ...

    def deliver(self, process: GuestProcess, events: Sequence[GuestMessage]) -> None:
        """Give a process its turn with these."""
        ...

    def processes_on(self, host: VirtualHost) -> Sequence[GuestProcess]:
        """The processes of a host."""
        ...


class GuestProcess:
    """A process of a host, by its `sim_pid` in the world. `timer_generation` counts what it said: a moment that
    it waits `wake_at` counts only until then. `deferred_events` are items for one that is paused. One that
    `is_debugged` may take as long as it likes."""

    scheduler: SeededScheduler  # the world's

    def __init__(self, sim_pid: int, host: VirtualHost, parent_pid: int, name: str) -> None:
        self.sim_pid, self.host, self.parent_pid, self.name = sim_pid, host, parent_pid, name
        self.popen: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.timer_generation = 0
        self.has_connected = False
        self.wake_at: Nanos | None = None
        self.is_debugged = False
        self.deferred_events: list[GuestMessage] = []
        self.exit_code: int | None = None  # how it ended
        self.kill_point = ""  # at which point of its work it was killed, if at one
        self._log_path = os.devnull
        self._connection: socket.socket | None = None
        # pidfds, which are its own for ever, as numbers are not: of what was
        self._launcher_pidfd = -1
        self._guest_pidfd = -1  # started for it, and of who came in

    @property
    def is_connected(self) -> bool:
        """Whether it has come in."""
        return self._connection is not None

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        cwd: str,
        log_path: str,
        shim_path: str,
    ) -> None:
        """Start it, on the library that is its `shim_path` if there is one. Raises OSError."""
        path = os.pathsep.join(filter(None, (str(GUEST_DIR), environment.get("PYTHONPATH"))))
        overrides = {
            "LD_PRELOAD": ":".join(filter(None, (shim_path, environment.get("LD_PRELOAD")))),
            "PYTHONPATH": path,
            **FIXED_HASH_SEED_ENV,
            "MALLOC_ARENA_MAX": "1",  # else threads draw lots for memory, and addresses differ
            "OPENBLAS_NUM_THREADS": "1",  # numpy's threads would not take turns
        }
        self._log_path, environment = log_path or os.devnull, {**environment, **overrides}
        with open(self._log_path, "ab") as output:
            start_time = self.host.start_time
            forked = (
                fork_server.fork_program(command, environment, cwd, self._log_path, start_time)
                if shim_path
                else None
            )
            self.popen = forked or seccomp.popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=cwd or None,
                env=environment,
                start_new_session=True,
            )
        self.track_pid(self.popen.pid)

    def track_pid(self, pid: int) -> None:
        """This is the real number of what was started for it. Python may be begun by that, as by a
        shell, and several times."""
        with suppress(ProcessLookupError):  # it has ended
            self._launcher_pidfd = pidfd_open(pid)

    @property
    def has_exited(self) -> bool:
        """Whether what was started for it has ended."""
        return self._launcher_pidfd < 0 or _wait_for_exit(self._launcher_pidfd, 0)

    def log_tail(self) -> str:
        """The last lines of its log."""
        return host_files.read_tail(self._log_path, 3)

    def sigsys_location(self) -> str:
        """Where in the program it was ended by SIGSYS, as its log says."""
        stack = Path(self._log_path).read_text(errors="replace").rpartition("Stack (most recent")[2]
        match = re.search(r'File "(.+)", line (\d+) in (.+)', stack)
        return f"{match[3]} ({match[1]}:{match[2]})" if match else ""

    def attach(self, connection: socket.socket) -> None:
        """It has connected."""
        self._connection, self.has_connected, self._recv_buffer = connection, True, bytearray()
        # By the kernel: a timeout of Python's would take a second system call each time.
        connection.setsockopt(
            socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", int(TURN_TIMEOUT_S), 0)
        )
        peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4)
        self._guest_pidfd = pidfd_open(int.from_bytes(peer, sys.byteorder))

    def send(self, now: Nanos, events: Sequence[Any]) -> None:
        """Give it its turn, or an answer."""
        frame = marshal.dumps((now, list(events)), 4)
        assert self._connection is not None
        with suppress(BrokenPipeError):  # it has ended, which `hear` finds out
            self._connection.sendall(len(frame).to_bytes(4, "little") + frame)

    def receive(self) -> tuple[str, Nanos | None, list[GuestMessage]]:
        """What it says next. Raises EOFError where it has ended, and InfrastructureError where it
        thinks for too long."""
        assert self._connection is not None
        buffer = self._recv_buffer
        try:
            while len(buffer) < 4 or len(buffer) < (
                size := 4 + int.from_bytes(buffer[:4], "little")
            ):
                if not (chunk := self._connection.recv(READ_SIZE)):
                    raise EOFError
                buffer += chunk
        except BlockingIOError:
            if self.is_debugged:
                return self.receive()
            message = (
                f"{self.name} has thought for {TURN_TIMEOUT_S:g} s without waiting for anything"
            )
            pidfd_send_signal(self._guest_pidfd, signal.SIGSYS)  # it says where it is, and ends
            _wait_for_exit(self._guest_pidfd, EXIT_TIMEOUT_S)
            raise InfrastructureError(
                f"{message}, in {self.sigsys_location() or 'C code'}",
                code=ErrorCode.SIMULATION_STALLED,
                node=self.name,
            ) from None
        except ConnectionResetError:
            raise EOFError from None
        frame: tuple[str, Nanos | None, list[GuestMessage]] = marshal.loads(buffer[4:size])
        del buffer[:size]
        return frame

    def detach(self) -> None:
        """Let go of who came in. It has ended, or another program takes its place."""
        os.close(self._guest_pidfd)
        if self._connection is not None:  # a database has none
            self._connection.close()
        self._guest_pidfd, self._connection = -1, None

    def stop_interpreter(self, *, is_exiting: bool = False) -> None:
        """Who came in is killed, unless it `is_exiting` by itself."""
        if self._guest_pidfd >= 0:
            if not is_exiting or not _wait_for_exit(self._guest_pidfd, EXIT_TIMEOUT_S):
                with suppress(ProcessLookupError):
                    pidfd_send_signal(self._guest_pidfd, signal.SIGKILL)
                _wait_for_exit(self._guest_pidfd, None)
            self.detach()  # not before: it would take that for the end of the world

    def kill_and_reap(self) -> None:
        """Kill it, and wait until all that it held is free."""
        if self._launcher_pidfd >= 0:  # first: a shell must not see its Python end, and go on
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


def _wait_for_exit(pidfd: int, timeout_s: float | None) -> bool:
    """Whether a process ends within so many seconds. Disks hold too many files for `select`."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(None if timeout_s is None else timeout_s * 1000))
