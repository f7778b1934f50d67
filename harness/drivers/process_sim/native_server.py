"""Real servers beside the simulated world: a PostgreSQL or Redis as it is, for a process of a host.

Its clock, timers, chance and connections are the world's (native/server_shim.c). In its turn it is
given what has arrived, and real time passes until all of it sleeps. What it said meanwhile goes its
simulated way. Now and then one of its processes is held in the middle of a request, while
others go on. Nothing here knows which server it is."""

from __future__ import annotations

import mmap
import os
import selectors
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import NAMESPACES_HINT
from weaklink.harness.drivers.live import clocks, faketime
from weaklink.harness.drivers.live.control_file import mapped
from weaklink.harness.drivers.live.hosts.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.live.hosts.probe import unshare_error
from weaklink.harness.drivers.live.native_build import built
from weaklink.harness.drivers.process_sim.disk import Disk
from weaklink.harness.drivers.process_sim.host import OWN_HOME, PATIENCE, Host, Item, Process
from weaklink.harness.drivers.process_sim.network import STREAM
from weaklink.harness.drivers.process_sim.quiescence import Rest

WAKE = signal.SIGRTMIN + 7  # who waits for a time, whose time has come
SOURCE = Path(__file__).with_name("native") / "server_shim.c"
HEAD, SLOT, SLOTS = struct.Struct("8q"), struct.Struct("4q"), 1000  # of the page in server_shim.c
IS_FREE, IS_KEPT, READS, STEPS = 16, 32, 40, 48  # where these are
BUSY = (0, 20_000, 2_000, 2_000)  # the most steps until a process is held; 0: this server never is
HELD = (1 * MS, 3 * MS, 10 * MS, 30 * MS, 100 * MS)  # for how long
MANY = 20  # files synced at a time, after which all are: a disk may always write what it has
ROOM = 256 * 1024  # bytes that a client has not read, after which the server waits
LUMP = 1 << 16  # bytes: who said less did not wait for room
BACKLOG = 128  # clients that wait to be accepted, which they are at once
NAP, LONGEST_NAP = 0.00002, 0.002  # seconds after a look that found it awake: longer each time

# Numbers of its own for processes, which clients get to see; and no root, which PostgreSQL refuses.
APART = (
    *("unshare", "--user", "--map-user=65534", "--map-group=65534"),
    *("--pid", "--ipc", "--fork", "--kill-child", "--"),
)

Frame = tuple[str, Nanos | None, list[Item]]


def check_namespaces(server: str) -> None:
    """Raise InfrastructureError if this machine forbids the namespaces that a server needs."""
    if error := unshare_error("--pid", "--ipc", "--fork"):
        raise InfrastructureError(
            f"{server} cannot be simulated on this machine ({error}): {NAMESPACES_HINT}, "
            "or use --driver live as an ordinary user",
            code=ErrorCode.NAMESPACES_UNAVAILABLE,
        )


class _Line:
    """A connection to the server: what it has not taken yet, and what its client has not read."""

    def __init__(self, path: str, name: str) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.bind(name)
        self.socket.connect(path)
        os.unlink(name)
        self.socket.setblocking(False)
        self.coming = bytearray()
        self.is_over = False  # nothing more is coming
        self.unread = 0

    def push(self) -> int:
        """Hand over what there is room for: how many bytes."""
        size = 0
        with suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
            while self.coming:
                sent = self.socket.send(self.coming)
                del self.coming[:sent]
                size += sent
        if self.is_over and not self.coming:
            self.is_over = False
            with suppress(OSError):
                self.socket.shutdown(socket.SHUT_WR)
        return size

    def pull(self) -> tuple[bytes, bool]:
        """What the server has said, and whether it has closed the connection."""
        said = bytearray()
        try:
            while self.unread + len(said) < ROOM:
                part = self.socket.recv(LUMP)
                if not part:
                    return bytes(said), True
                said += part
        except BlockingIOError:
            pass
        except ConnectionResetError:
            return bytes(said), True
        self.unread += len(said)
        return bytes(said), False


class Beside(Process):
    """A real server, with all its processes."""

    is_in = True

    def __init__(self, number: int, host: Host, parent: int, name: str) -> None:
        super().__init__(number, host, parent, name)
        self._think: Generator[Frame, Any, None] | None = None
        self._frame: Frame | None = None
        self._lines: dict[int, _Line] = {}  # by the number of the connection's end here
        self._talking = selectors.PollSelector()  # the same
        self._ports: dict[int, str] = {}  # where it listens, and the names of the sockets
        self._rest = Rest()
        self._out: list[Item] = []
        self._doom = 0  # before which of its next answers it is killed; 0: none
        self.popen: subprocess.Popen[bytes] | None = None
        self._page: mmap.mmap | None = None
        self._busy = 0  # one of BUSY
        self._calm: Nanos | None = 0  # until when nobody is held; None: steps are being counted

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        folder: str,
        log: str,
        floor: str,
    ) -> None:
        """Have everything ready for its first turn, in which it starts; its own library takes the
        place of the `floor`. Raises InfrastructureError."""
        try:
            library = built(SOURCE, shared=True)
        except InfrastructureError as error:
            raise error.with_context(
                f"{self.name} cannot stand beside the simulation", node=self.name
            ) from None
        self._folder = f"{environment['TMPDIR']}/{self.number}"
        os.makedirs(f"{self._folder}/from")
        with open(f"{self._folder}/page", "w+b") as file:
            file.truncate(HEAD.size + SLOTS * SLOT.size)
            self._page = mmap.mmap(file.fileno(), 0)
        clock = Path(self.host.folder) / clocks.FILE
        has_clock = self.host.folder and clock.exists()
        self._shown = mapped(clock, faketime.WORDS) if has_clock else None
        self._command, self._cwd, self._log = command, folder, log
        self._environment = {
            **environment,
            **({"HOME": environment["TMPDIR"]} if OWN_HOME in environment else {}),
            "LD_PRELOAD": str(library),
            "WEAKLINK_BESIDE": self._folder,
            "WEAKLINK_PARENT": str(os.getpid()),
        }

    def say(self, now: Nanos, items: Sequence[Any]) -> None:
        """Give it its turn, or an answer."""
        if self._think is None:
            self._think = self._turn(now, items)
            self._frame = next(self._think)
        else:
            self._frame = self._think.send(items[0])

    def hear(self) -> Frame:
        """What came of it. Raises EOFError where it has ended, and InfrastructureError where it
        does not come to rest."""
        frame, self._frame = self._frame, None
        if frame is None:
            raise EOFError
        if frame[0] != "ask":
            self._think = None
        return frame

    def bury(self) -> None:
        """Kill it, and wait until all that it held is free."""
        if self.popen is not None and self.popen.poll() is None:
            for _, pid in sorted(self._rest.pids.items()):  # or some would see that others are gone
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            self.popen.kill()  # `unshare`, which would write to the log that its child was killed
        super().bury()
        for line in self._lines.values():
            line.socket.close()
        self._lines.clear()
        self._rest.close()

    # A turn

    def _turn(self, now: Nanos, items: Sequence[Any]) -> Generator[Frame, Any, None]:
        assert self._page is not None
        struct.pack_into("2q", self._page, 0, now, self.host.wall + self._ahead(now))
        struct.pack_into("q", self._page, IS_KEPT, self.host.disk is not None)
        self._plan_hold(now)
        self._ring(now)
        for item in items:
            if isinstance(item, dict):
                self._begin(item["seed"])
            elif item[0] == "knock":
                while found := (yield "ask", None, [("accept", item[1])]):
                    self._meet(item[1], *found)
                    self._work()
            else:
                self._take(*item)
            self._work()
        if self.popen is None or self.popen.poll() is not None:
            yield "end", None, self._out
            return
        steps, held = struct.unpack_from("2q", self._page, STEPS)
        if self._calm is None and not steps:  # so a long statement is not held again and again
            self._calm = now + 2 * held
        for name in os.listdir(self._folder):
            port = name.partition(":")[2]
            if port and int(port) not in self._ports:
                self._ports[int(port)] = name
                self._out.append(("bind", STREAM, int(port), True, False))
                self._out.append(("listen", int(port), BACKLOG))
        out, self._out = self._out, []
        yield "wait", min((when for when, *_ in self._waiting()), default=None), out

    def _begin(self, seed: str) -> None:
        rng = Random(seed)
        environment = {**self._environment, "WEAKLINK_CHANCE": str(rng.getrandbits(63))}
        self._busy = rng.choice(BUSY)
        with open(self._log or os.devnull, "ab") as out:
            try:
                self.popen = subprocess.Popen(
                    [*APART, *self._command],
                    stdin=subprocess.DEVNULL,
                    stdout=out,
                    stderr=out,
                    cwd=self._cwd or None,
                    env=environment,
                    start_new_session=True,
                )
            except OSError as error:
                raise InfrastructureError(
                    f"{self.name}: {error.strerror}: {error.filename}",
                    code=ErrorCode.SPAWN_FAILED,
                    node=self.name,
                    errno=error.errno,
                ) from None

    def _take(self, what: str, *rest: Any) -> None:
        """Something that has arrived."""
        if what == "signal" and self._handle >= 0:
            pidfd_send_signal(self._handle, rest[0])
        elif what == "doom sends":
            self._doom = rest[0]
        line = self._lines.get(rest[0]) if rest else None
        if line is None:
            return
        if what == "data":
            line.coming += rest[1]
        elif what == "over":
            line.is_over = True
        elif what == "taken":
            line.unread -= rest[1]
        elif what == "fail":
            self._hang_up(rest[0])

    def _meet(self, port: int, end: int, peer: tuple[str, int]) -> None:
        """Hand a client to the server."""
        name = f"{self._folder}/from/{peer[0]}:{peer[1]}"
        try:
            self._lines[end] = _Line(f"{self._folder}/{self._ports[port]}", name)
        except ConnectionRefusedError:  # it listens no more
            self._out.append(("close", end, True))
        else:
            self._talking.register(self._lines[end].socket, selectors.EVENT_READ, end)

    def _answer(self, end: int, said: bytes) -> None:
        """Send what it has said, unless it is killed now: the work is done, and nobody is told."""
        if self._doom == 1:
            self._out.append(("doomed", "before answering"))
        else:
            self._doom = max(0, self._doom - 1)
            self._out.append(("data", end, said))

    def _hang_up(self, end: int) -> None:
        self._talking.unregister(self._lines[end].socket)
        self._lines.pop(end).socket.close()
        self._out.append(("close", end, False))

    def _work(self) -> None:
        """Let it work until it is at rest, and nothing more goes in or out."""
        goes_on = True
        while goes_on:
            goes_on = False
            waiting = [it for it in sorted(self._lines.items()) if it[1].coming or it[1].is_over]
            for end, line in waiting:
                if taken := line.push():
                    self._out.append(("took", end, taken))
                self._settle()
            if not waiting:
                self._settle()
            for end in sorted(key.data for key, _ in self._talking.select(0)):
                line = self._lines[end]
                said, is_over = line.pull()
                if said:
                    self._answer(end, said)
                if is_over:
                    self._hang_up(end)
                elif len(said) >= LUMP:  # it may have waited for room
                    self._settle()
                    goes_on = True

    # Its time

    def _waiting(self) -> Iterator[tuple[Nanos, int, int, int]]:
        """What its processes wait for: until when, which one, by which signal it is woken, and
        where it says so. Those who ask for their turn wait for no time at all."""
        assert self._page is not None
        end = HEAD.size + HEAD.unpack_from(self._page)[3] * SLOT.size
        for at in range(HEAD.size, end, SLOT.size):
            pid, wait, alarm, asks = SLOT.unpack_from(self._page, at)
            if pid not in self._rest.pids:  # it has ended
                SLOT.pack_into(self._page, at, 0, 0, 0, 0)
                continue
            if asks:
                yield -1, pid, WAKE, at + 24
            if wait:
                yield wait, pid, WAKE, at + 8
            if alarm:
                yield alarm, pid, signal.SIGALRM, at + 16

    def _plan_hold(self, now: Nanos) -> None:
        """Say after how many steps the next process is held, and for how long."""
        assert self._page is not None
        if self._calm is None or now < self._calm:
            return
        if steps := self.schedule.choose(f"steps {self.name}", self._busy):
            held = HELD[self.schedule.choose(f"pause {self.name}", len(HELD)) % len(HELD)]
            struct.pack_into("2q", self._page, STEPS, steps, held)
            self._calm = None

    def _wake(self, pid: int, number: int, at: int) -> None:
        assert self._page is not None
        struct.pack_into("q", self._page, at, 0)
        os.kill(self._rest.pids[pid], number)

    def _ring(self, now: Nanos) -> None:
        """Wake those whose time has come, one after the other: they share locks."""
        while due := sorted(it for it in self._waiting() if it[0] <= now):
            self._wake(*due[0][1:])
            self._work()

    def _settle(self) -> None:
        """Let all go on who can, one at a time, until none asks for it. Who is next is a choice."""
        assert self._page is not None
        self._sleep()
        while asking := sorted(it for it in self._waiting() if it[0] < 0):
            place = self.schedule.vary(f"next {self.name}", len(asking)) if asking[1:] else 0
            self._wake(*asking[place % len(asking)][1:])
            self._sleep()
        struct.pack_into("q", self._page, IS_FREE, 1)
        if self.host.disk is not None:
            self._sync(self.host.disk)

    def _sleep(self) -> None:
        """Wait until it is at rest, or has ended. Raises InfrastructureError."""
        assert self.popen is not None
        end, naps = time.monotonic() + PATIENCE, 0
        while self.popen.poll() is None and not self._rest.has_come(self.popen.pid):
            naps += 1
            time.sleep(min(naps * NAP, LONGEST_NAP))
            if time.monotonic() > end:
                raise InfrastructureError(
                    f"{self.name} has not come to rest in {PATIENCE:g} s",
                    code=ErrorCode.SIMULATION_STALLED,
                    node=self.name,
                )
        if self.popen.returncode is not None:  # so nobody is left to be woken
            self._rest.pids.clear()
        if self._handle < 0 and 1 in self._rest.pids:
            self._handle = pidfd_open(self._rest.pids[1])

    def _sync(self, disk: Disk) -> None:
        """Have the disk keep what was synced."""
        if os.path.exists(listed := f"{self._folder}/synced"):
            paths = dict.fromkeys(Path(listed).read_text().splitlines())
            os.unlink(listed)
            for path in paths if len(paths) < MANY else ("",):
                disk.sync(path)

    def _ahead(self, now: Nanos) -> Nanos:
        """How far a fault has moved its clock, by the file that programs read themselves
        (live/program_clocks.py), where it is told how often that was read."""
        assert self._page is not None
        if (shown := self._shown) is None:
            return 0
        offset, delta, period = shown[:3]
        ahead = offset + (delta if period > 0 and now // period % 2 else 0)
        (shown[faketime.READS],) = struct.unpack_from("q", self._page, READS)
        shown[faketime.OFF] = ahead
        return ahead
