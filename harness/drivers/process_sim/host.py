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
from weaklink.harness.base.hash_seed import FIXED
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.hosts.child_env import child_environment
from weaklink.harness.drivers.live.hosts.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.process_sim import fork_server, seccomp
from weaklink.harness.drivers.process_sim.disk import Disk
from weaklink.harness.drivers.process_sim.fork_server import INSIDE, Fork
from weaklink.harness.drivers.process_sim.options import DEFAULT_START_TIME
from weaklink.harness.drivers.process_sim.scheduler import Schedule

OWN_HOME = "WEAKLINK_HOME"
PATIENCE = 60.0  # real seconds for a turn
PIECE = 1 << 16  # bytes that are read at a time
ENDING = 5.0  # for a process that said that it ends

Item = tuple[Any, ...]


def guest_environment(named: Mapping[str, str]) -> dict[str, str]:
    """Build the environment of a simulated program, given the variables that its plan names.

    Launchers such as pyenv and uv need the real HOME to find Python. The guest library replaces it
    with a private directory before the program's own code runs, unless the plan names HOME.
    """
    home = {} if "HOME" in named else {"HOME": os.path.expanduser("~"), OWN_HOME: "yes"}
    return child_environment(named={**home, **named})


class Host:
    """A simulated machine: its address, its ports, and what is wrong with it. A node's has the
    node's `folder`, and a `disk` where power is to be cut. Its clock counts `speed` ns while the
    world's counts a second. `watched` is whether faults wait for its log, and for its files."""

    def __init__(self, name: str, address: str) -> None:
        self.name, self.address = name, address
        self.is_up, self.is_paused = True, False
        self.wall: Nanos = DEFAULT_START_TIME
        self.speed = SECOND
        self.folder = ""
        self.disk: Disk | None = None
        self.watched = (False, False)
        self.ports: dict[tuple[str, Any], Port] = {}  # those in use, by their kind and number
        self.lingering: dict[Any, tuple[Nanos, bool]] = {}  # until when ports are kept, and whether
        # for those alone who do not reuse them

    def shown(self, now: Nanos) -> Nanos:
        """A time of the world, by this host's clock."""
        return now * self.speed // SECOND

    def true(self, shown: Nanos) -> Nanos:
        """The first time of the world at which its clock shows so much."""
        return -(-shown * SECOND // self.speed)


class Port:
    """A port in use, or a path: the processes that hold it, each as often as it does, and what is
    `waiting` to be accepted there. `room`: for how many, or None where nobody listens."""

    def __init__(self, holder: int, reuses: bool, shares: bool) -> None:
        self.holders, self.reuses, self.shares = [holder], reuses, shares
        self.room: int | None = None
        self.waiting: deque[Any] = deque()


class Surroundings(Protocol):
    """What the network needs of the world: its time, its hosts, and its processes' turns."""

    now: Nanos
    hosts: dict[str, Host]
    processes: dict[int, Process]

    def at(self, when: Nanos, do: Callable[..., None], *args: Any) -> None:
        """Have this happen at a moment."""
        ...

    def give(self, process: Process, items: Sequence[Item]) -> None:
        """Give a process its turn with these."""
        ...

    def of(self, host: Host) -> Sequence[Process]:
        """The processes of a host."""
        ...


class Process:
    """A process of a host, by its `number` in the world. `turns` counts what it said: a moment that
    it waits `until` counts only until then. `waiting` are items for one that is paused. One that
    `is_debugged` may take as long as it likes."""

    schedule: Schedule  # the world's

    def __init__(self, number: int, host: Host, parent: int, name: str) -> None:
        self.number, self.host, self.parent, self.name = number, host, parent, name
        self.popen: subprocess.Popen[bytes] | Fork | None = None
        self.turns = 0
        self.has_been_in = False
        self.until: Nanos | None = None
        self.is_debugged = False
        self.waiting: list[Item] = []
        self.code: int | None = None  # how it ended
        self.doomed = ""  # at which point of its work it was killed, if at one
        self._log = os.devnull
        self._line: socket.socket | None = None
        self._started = -1  # pidfds, which are its own for ever, as numbers are not: of what was
        self._handle = -1  # started for it, and of who came in

    @property
    def is_in(self) -> bool:
        """Whether it has come in."""
        return self._line is not None

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        folder: str,
        log: str,
        floor: str,
    ) -> None:
        """Start it, on the library that is its `floor` if there is one. Raises OSError."""
        path = os.pathsep.join(filter(None, (str(INSIDE), environment.get("PYTHONPATH"))))
        ours = {
            "LD_PRELOAD": ":".join(filter(None, (floor, environment.get("LD_PRELOAD")))),
            "PYTHONPATH": path,
            **FIXED,
            "MALLOC_ARENA_MAX": "1",  # else threads draw lots for memory, and addresses differ
            "OPENBLAS_NUM_THREADS": "1",  # numpy's threads would not take turns
        }
        self._log, environment = log or os.devnull, {**environment, **ours}
        with open(self._log, "ab") as out:
            wall = self.host.wall
            forked = (
                fork_server.fork(command, environment, folder, self._log, wall) if floor else None
            )
            self.popen = forked or seccomp.popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                cwd=folder or None,
                env=environment,
                start_new_session=True,
            )
        self.follow(self.popen.pid)

    def follow(self, pid: int) -> None:
        """This is the real number of what was started for it. Python may be begun by that, as by a
        shell, and several times."""
        with suppress(ProcessLookupError):  # it has ended
            self._started = pidfd_open(pid)

    @property
    def has_ended(self) -> bool:
        """Whether what was started for it has ended."""
        return self._started < 0 or _ends(self._started, 0)

    def tail(self) -> str:
        """The last lines of its log."""
        return host_files.tail(self._log, 3)

    def place(self) -> str:
        """Where in the program it was ended by SIGSYS, as its log says."""
        stack = Path(self._log).read_text(errors="replace").rpartition("Stack (most recent")[2]
        found = re.search(r'File "(.+)", line (\d+) in (.+)', stack)
        return f"{found[3]} ({found[1]}:{found[2]})" if found else ""

    def come_in(self, line: socket.socket) -> None:
        """It has connected."""
        self._line, self.has_been_in, self._heard = line, True, bytearray()
        # By the kernel: a timeout of Python's would take a second system call each time.
        line.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", int(PATIENCE), 0))
        peer = line.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4)
        self._handle = pidfd_open(int.from_bytes(peer, sys.byteorder))

    def say(self, now: Nanos, items: Sequence[Any]) -> None:
        """Give it its turn, or an answer."""
        frame = marshal.dumps((now, list(items)), 4)
        assert self._line is not None
        with suppress(BrokenPipeError):  # it has ended, which `hear` finds out
            self._line.sendall(len(frame).to_bytes(4, "little") + frame)

    def hear(self) -> tuple[str, Nanos | None, list[Item]]:
        """What it says next. Raises EOFError where it has ended, and InfrastructureError where it
        thinks for too long."""
        assert self._line is not None
        heard = self._heard
        try:
            while len(heard) < 4 or len(heard) < (size := 4 + int.from_bytes(heard[:4], "little")):
                if not (part := self._line.recv(PIECE)):
                    raise EOFError
                heard += part
        except BlockingIOError:
            if self.is_debugged:
                return self.hear()
            what = f"{self.name} has thought for {PATIENCE:g} s without waiting for anything"
            pidfd_send_signal(self._handle, signal.SIGSYS)  # it says where it is, and ends
            _ends(self._handle, ENDING)
            raise InfrastructureError(
                f"{what}, in {self.place() or 'C code'}",
                code=ErrorCode.SIMULATION_STALLED,
                node=self.name,
            ) from None
        except ConnectionResetError:
            raise EOFError from None
        said: tuple[str, Nanos | None, list[Item]] = marshal.loads(heard[4:size])
        del heard[:size]
        return said

    def forget(self) -> None:
        """Let go of who came in. It has ended, or another program takes its place."""
        os.close(self._handle)
        if self._line is not None:  # a database has none
            self._line.close()
        self._handle, self._line = -1, None

    def leave(self, *, ends: bool = False) -> None:
        """Who came in is killed, unless it `ends` by itself."""
        if self._handle >= 0:
            if not ends or not _ends(self._handle, ENDING):
                with suppress(ProcessLookupError):
                    pidfd_send_signal(self._handle, signal.SIGKILL)
                _ends(self._handle, None)
            self.forget()  # not before: it would take that for the end of the world

    def bury(self) -> None:
        """Kill it, and wait until all that it held is free."""
        if self._started >= 0:  # first: a shell must not see its Python end, and go on
            with suppress(ProcessLookupError):
                pidfd_send_signal(self._started, signal.SIGKILL)
            os.close(self._started)
            self._started = -1
        if self.popen is not None and self.popen.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.popen.pid, signal.SIGKILL)
        self.leave()
        if self.popen is not None:
            self.code = self.popen.wait()


def _ends(pidfd: int, within: float | None) -> bool:
    """Whether a process ends within so many seconds. Disks hold too many files for `select`."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(None if within is None else within * 1000))
