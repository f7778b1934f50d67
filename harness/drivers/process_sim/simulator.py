"""A simulated world for real processes: one clock, one queue of events, and a network.

One process runs at a time, for as long as it has something to do, and time stands still meanwhile.
So a seed gives the same run. All times are ns since the world began."""

from __future__ import annotations

import compileall
import fcntl
import hashlib
import heapq
import marshal
import os
import re
import shutil
import socket
import tempfile
import termios
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import MS, US, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.native_build import built
from weaklink.harness.drivers.process_sim import seccomp
from weaklink.harness.drivers.process_sim.fork_server import INSIDE, VARIABLE
from weaklink.harness.drivers.process_sim.host import EPOCH, PATIENCE, Host, Item, Process
from weaklink.harness.drivers.process_sim.network import AT_HOME, Network
from weaklink.harness.drivers.process_sim.scheduler import Schedule

FLOOR = Path(__file__).with_name("native") / "libc_shim.c"
PREFIX = "weaklink-world-"  # of its folder
CONTROLLER = "the controller"  # the name of the one process that is not under test
HIDING = re.compile(r"python[\d.]*(?: -[bBOPsu]+)* (-[bBOPsu]*[IES]\w*)(?: |$)")
PARTLY = "clocks, sleeps and connections of C code are not simulated"
ONLY_PYTHON = (
    "only Python programs can be simulated: 3.9 or newer, without the options -I, -E and -S. "
    "Run others live (--driver live)"
)


class World:
    """`names` are the hosts; clients live on that of CLIENTS. `floor` is the library below Python,
    or "" where there is none, and `lacks` says why. Wall clocks begin at `date`. `depth` and
    `choices` are those of its `schedule`. Whoever makes one
    must `close` it."""

    def __init__(
        self,
        seed: int | str,
        names: Sequence[str],
        *,
        latency: Nanos = 200 * US,
        jitter: Nanos = MS,
        fsync: Nanos = MS,
        date: Nanos = EPOCH,
        depth: int = 0,
        choices: Mapping[str, int] | None = None,
    ) -> None:
        self.seed = seed
        self.now: Nanos = 0
        self._fsync, self._date = fsync, date
        self.hosts: dict[str, Host] = {}
        self.processes: dict[int, Process] = {}
        for name in names:
            self.add_host(name)
        self.ended: Callable[[Process], None] = lambda process: None  # is told of each
        # What processes may ask for beside the usual.
        self.calls: dict[str, Callable[..., Any]] = {}
        self.schedule = Schedule(seed, lambda: self.now, depth, choices)
        self.network = Network(self, self.schedule, latency, jitter)
        self.notes: dict[str, None] = {}  # what a reader of the run should know
        self.floor = self.lacks = ""
        try:
            self.floor = str(built(FLOOR, shared=True))
        except InfrastructureError as error:
            self.lacks = str(error)
            self.notes[f"{PARTLY}: {error}"] = None
        compileall.compile_dir(INSIDE, quiet=2)  # else the first process differs from all others
        self.turns = 0
        self.is_over = False
        self._numbers = self._events = 0
        self._queue: list[tuple[Nanos, int, Callable[..., None], tuple[Any, ...]]] = []
        self._suspects: dict[str, dict[str, str]] = {}  # by program, see modules.SUSPECT
        self._coming: list[Process] = []
        self._modes: list[Any] = []  # of the terminal, before somebody debugged in it
        self._trace = hashlib.sha256()
        _sweep()
        self.folder = tempfile.mkdtemp(prefix=PREFIX, dir=_temporary())
        self._lock = os.open(self.folder, os.O_RDONLY)
        fcntl.flock(self._lock, fcntl.LOCK_EX)
        self._door = socket.socket(socket.AF_UNIX)
        self._door.bind(f"{self.folder}/door")
        self._door.listen(64)
        self._does: dict[str, Callable[..., Any]] = {
            "choose": self._choose,
            "thread": self._thread,
            "doomed": self._doomed,
            "fork": self._fork,
            "kill": self._signal,
            "look": self._look,
            "note": self._note,
            "outside": self._outside,
            "started": self._started,
            "suspect": self._suspect,
            "quit": self._quit,
            "terminal": self._terminal,
            "sync": self._sync,
            **self.network.calls,
        }

    # Time

    def at(self, when: Nanos, do: Callable[..., None], *args: Any) -> None:
        """Have this happen at a moment."""
        self._events += 1
        heapq.heappush(self._queue, (when, self._events, do, args))

    def run(self) -> None:
        """Until somebody says that it `is_over`. Raises InfrastructureError where nothing is left
        to happen."""
        while not self.is_over:
            if not self._queue:
                raise InfrastructureError(
                    "everybody in the simulated world waits for somebody else"
                )
            when, _, do, args = heapq.heappop(self._queue)
            self.now = max(self.now, when)
            do(*args)

    def fingerprint(self) -> str:
        """Of all that processes were told, and when."""
        return self._trace.hexdigest()[:16]

    def end(self) -> None:
        """End every process."""
        for process in list(self.processes.values()):
            process.bury()
        self.processes.clear()

    def close(self) -> None:
        """End every process, and take its `folder` away."""
        self.end()
        if self._modes:  # who is ended while somebody types leaves it without an echo
            termios.tcsetattr(0, termios.TCSADRAIN, self._modes)
        for host in self.hosts.values():
            if host.disk:
                host.disk.close()
        self._door.close()
        _remove(self.folder)
        os.close(self._lock)

    # Processes

    def add_host(self, name: str) -> Host:
        """The host of this name, which is made if there is none."""
        if name not in self.hosts:
            host = self.hosts[name] = Host(name, f"10.0.0.{len(self.hosts) + 1}")
            host.wall = self._date
            for process in self.processes.values():  # who has begun knows only the others
                self.at(self.now, self.give, process, [("host", name, host.address)])
        return self.hosts[name]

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
        """Start a program on a host. Raises InfrastructureError where it is not of that kind: a
        Process runs Python."""
        if kind is Process and (hiding := HIDING.search(" ".join(command))):
            raise InfrastructureError(f"{name or host} is started with {hiding[1]}: {ONLY_PYTHON}")
        process = self._new(self.hosts[host], 0, name or host, kind)
        temporary = f"{self.folder}/{host}"
        os.makedirs(temporary, exist_ok=True)
        door = f"{self.folder}/door:{process.number}"
        environment = {"TMPDIR": temporary, **environment, VARIABLE: door}
        try:
            process.launch(command, environment, folder, log, self.floor)
        except OSError as error:
            del self.processes[process.number]
            raise InfrastructureError(
                f"{process.name}: {error.strerror}: {error.filename}"
            ) from None
        self._coming.append(process)
        self._let_in()
        return process

    def kill(self, process: Process) -> None:
        """kill -9 of a process and its children. Its host closes their connections."""
        for other in list(self.processes.values()):
            if other.parent == process.number:
                self.kill(other)
        self._gone(process)

    def pause(self, host: Host) -> None:
        """Nothing on this host runs any more."""
        host.is_paused = True

    def resume(self, host: Host) -> None:
        """It goes on with all that has come meanwhile."""
        host.is_paused = False
        for process in self.of(host):
            items, process.waiting = process.waiting, []
            self.give(process, items or [("look",)])

    def of(self, host: Host) -> list[Process]:
        """The processes of a host."""
        return [process for process in self.processes.values() if process.host is host]

    def give(self, process: Process, items: Sequence[Item]) -> None:
        """Give a process its turn with these, until it waits again."""
        if process.number not in self.processes:
            return
        if process.host.is_paused:
            process.waiting += items
            return
        self.turns += 1
        if not (items and isinstance(items[0], dict)):  # its settings name folders
            self._trace.update(marshal.dumps((self.now, process.number, [*items]), 2))
        process.say(process.host.shown(self.now), items)
        self._hear(process)
        if self._coming:
            self._let_in()

    def debug(self, process: Process) -> None:
        """Have somebody look at a process, on this terminal. It is no turn, and changes nothing."""
        process.say(process.host.shown(self.now), [("debug",)])
        self._hear(process)

    def _hear(self, process: Process) -> None:
        while True:
            try:
                kind, until, items = process.hear()
            except EOFError:
                self._left(process)
                return
            answer: Any = None
            for what, *details in items:
                if what in self._does:
                    answer = self._does[what](process, *details)
                else:
                    answer = self.calls[what](*details)
            if kind == "ask":
                process.say(process.host.shown(self.now), [answer])
            elif kind == "exec":
                process.forget()
                self._coming.append(process)
                return
            elif kind == "wait":
                process.is_debugged = False
                if until != process.until:  # else it keeps its place among all that happens then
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

    def _new(self, host: Host, parent: int, name: str, kind: type[Process] = Process) -> Process:
        self._numbers += 1
        process = self.processes[self._numbers] = kind(self._numbers, host, parent, name)
        process.schedule = self.schedule
        return process

    def _let_in(self) -> None:
        """All processes that were started connect, and wait for their first turn."""
        patience = time.monotonic() + PATIENCE
        while any(not process.is_in for process in self._coming):
            self._door.settimeout(0.05)
            try:
                line, _ = self._door.accept()
            except TimeoutError:
                self._give_up(time.monotonic() > patience)
                continue
            number = int.from_bytes(line.recv(4), "little")
            self.processes[number].come_in(line)
        for process in self._coming:
            self.at(self.now, self._begin, process)
        self._coming.clear()

    def _give_up(self, is_late: bool) -> None:
        """Of processes that have ended without coming in, parents are told. Raises
        InfrastructureError for one that was started from here, and for any that `is_late`."""
        for process in [process for process in self._coming if not process.is_in]:
            if not process.has_ended and not is_late:
                continue
            self._coming.remove(process)
            self._gone(process)
            if is_late or (not process.parent and not process.has_been_in):
                what = f"{process.name} ended with code {process.code} before any Python began"
                if is_late:
                    what = f"{process.name} has not begun any Python in {PATIENCE:g} s"
                elif process.code == seccomp.ENDED:
                    what = f"{process.name} opened a socket before any Python began"
                raise InfrastructureError(
                    f"{what}: {ONLY_PYTHON}; last lines of its log: {process.tail()}"
                )

    def _left(self, process: Process) -> None:
        """Who had come in has ended. A shell that started it may start another."""
        process.leave(ends=True)
        if process.has_ended:
            self._gone(process)
        else:
            self.network.forget(process)
            self._coming.append(process)

    def _begin(self, process: Process) -> None:
        host = process.host
        names = {name: other.address for name, other in self.hosts.items()}
        settings = {
            "host": host.name,
            "folder": host.folder,
            "is_kept": host.disk is not None,
            "watched": host.watched,
            "address": host.address,
            "names": names,
            "wall": host.wall,
            "fsync": self._fsync,
            "seed": f"{self.seed}/{process.number}",
            "parent": process.parent,
            "is_scheduled": process.name != CONTROLLER,
            "is_held": self.schedule.holds,
        }
        self.give(process, [settings])  # type: ignore[list-item]

    def _gone(self, process: Process) -> None:
        """A process is gone: its host closes what it held."""
        if self.processes.pop(process.number, None) is None:
            return
        process.bury()
        self.network.forget(process)
        if parent := self.processes.get(process.parent):
            self.at(self.now + AT_HOME[0], self.give, parent, [("child", process.number)])
        self.ended(process)
        if process.code == seccomp.ENDED and process.has_been_in:
            self._outside(process)

    def _outside(self, process: Process, program: str = "") -> None:
        """Raises InfrastructureError: a program, or else some library in this process, has tried to
        open a socket of the real machine."""
        if program:
            what = f"{process.name} has started {program}, which opened a socket"
            raise InfrastructureError(f"{what}: {ONLY_PYTHON}")
        where, known = process.place(), self._suspects.get(process.name, {})
        named = [name for name in known if f"/{name}/" in where] or [*known]
        instead = " or ".join(filter(None, map(known.get, named))) or "a library in pure Python"
        whose = f" of {' or '.join(named)}" if named else ""
        raise InfrastructureError(
            f"{process.name} used a socket in C code{whose}{f' in {where}' if where else ''}, "
            f"which cannot be simulated. Use {instead}, or run it live (--driver live)"
        )

    # What processes ask for

    def _fork(self, process: Process) -> int:
        child = self._new(process.host, process.number, process.name)
        self._coming.append(child)
        return child.number

    def _choose(self, process: Process, what: str, below: int) -> int:
        return self.schedule.vary(f"{what} {process.host.name}", below)

    def _thread(self, process: Process, thread: int, place: str) -> Nanos:
        """For how long a thread is held before it goes on."""
        who = f"a thread of {process.name}{f' in {place}' if place else ''}"
        return self.schedule.step((process.number, thread), lambda: who)

    def _note(self, process: Process, sentence: str) -> None:
        self.notes[f"{process.name}: {sentence}"] = None

    def _suspect(self, process: Process, library: str, instead: str) -> None:
        self._suspects.setdefault(process.name, {})[library] = instead

    def _started(self, process: Process, child: int, pid: int) -> None:
        self.processes[child].follow(pid)

    def _signal(self, process: Process, number: int, signal: int, to_all: bool = False) -> bool:
        """A process of this host gets a signal, and those that it has started if it is `to_all`."""
        target = self.processes.get(number)
        if target is None or target.host is not process.host:
            return False
        for other in self.of(target.host) if to_all else ():
            if other.parent == number:
                self._signal(process, other.number, signal, True)
        if signal == 9:
            self.at(self.now, self._gone, target)
        elif signal:
            self.at(self.now + AT_HOME[0], self.give, target, [("signal", signal)])
        return True

    def _doomed(self, process: Process, point: str) -> None:
        """It has come to the point at which it is to be killed, with all that it is a part of."""
        while process.parent:
            process = self.processes[process.parent]
        process.doomed = point
        self.at(self.now, self.kill, process)

    def _sync(self, process: Process, path: str) -> None:
        if process.host.disk:
            process.host.disk.sync(path)

    def _look(self, process: Process) -> None:
        for other in self.of(process.host):
            if other is not process:
                self.at(self.now + AT_HOME[0], self.give, other, [("look",)])

    def _terminal(self, process: Process) -> str:
        """The terminal that this program was started in, if any, where a process is debugged."""
        if not os.isatty(0):
            return ""
        process.is_debugged = True
        self._modes = self._modes or termios.tcgetattr(0)
        return os.ttyname(0)

    def _quit(self, process: Process) -> None:
        """Who debugs it has seen enough."""
        raise KeyboardInterrupt


def _temporary() -> str:
    """Where worlds have their folders. The path of a socket has to be short."""
    return tempfile.gettempdir() if len(tempfile.gettempdir()) <= 30 else "/tmp"


def _sweep() -> None:
    """Take away the folders of this user's worlds that were killed. One that lives has locked its
    own since before it had a door."""
    for folder in Path(_temporary()).glob(f"{PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, lock)
            if os.fstat(lock).st_uid == os.geteuid() and (folder / "door").is_socket():
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _remove(str(folder))


def _remove(folder: str) -> None:
    """Also what an overlay has left, which is closed even to its owner."""
    for above, inner, _ in os.walk(folder):
        for one in (Path(above, name) for name in inner):
            if not (one.is_symlink() or os.access(one, os.R_OK | os.W_OK | os.X_OK)):
                with suppress(OSError):
                    one.chmod(0o700)
    shutil.rmtree(folder, ignore_errors=True)
