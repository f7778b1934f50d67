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
from weaklink.harness.drivers.live.control_file import map_slots
from weaklink.harness.drivers.live.hosts.capability_probe import unshare_error
from weaklink.harness.drivers.live.hosts.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.live.native_build import ensure_built
from weaklink.harness.drivers.process_sim.disk import DurabilityTracker
from weaklink.harness.drivers.process_sim.host import (
    PRIVATE_HOME_VAR,
    TURN_TIMEOUT_S,
    GuestMessage,
    GuestProcess,
    VirtualHost,
)
from weaklink.harness.drivers.process_sim.network import STREAM
from weaklink.harness.drivers.process_sim.quiescence import QuiescenceDetector

WAKE_SIGNAL = signal.SIGRTMIN + 7  # who waits for a time, whose time has come
SERVER_SHIM = Path(__file__).with_name("native") / "server_shim.c"
# of the page in server_shim.c
PAGE_HEADER, PAGE_SLOT, SLOT_COUNT = (struct.Struct("8q"), struct.Struct("4q"), 1000)
# where these are
IS_FREE_OFFSET, TRACK_SYNCS_OFFSET, CLOCK_READS_OFFSET, STEPS_OFFSET = (16, 32, 40, 48)
# the most steps until a process is held; 0: this server never is
MAX_STEPS_CHOICES = (0, 20_000, 2_000, 2_000)
SUSPEND_DURATIONS = (1 * MS, 3 * MS, 10 * MS, 30 * MS, 100 * MS)  # for how long
# files synced at a time, after which all are: a disk may always write what it has
SYNC_ALL_THRESHOLD = 20
BUFFER_SIZE = 256 * 1024  # bytes that a client has not read, after which the server waits
READ_SIZE = 1 << 16  # bytes: who said less did not wait for room
BACKLOG = 128  # clients that wait to be accepted, which they are at once
# seconds after a look that found it awake: longer each time
POLL_STEP_S, MAX_POLL_INTERVAL_S = (0.00002, 0.002)

# Numbers of its own for processes, which clients get to see; and no root, which PostgreSQL refuses.
UNSHARE_COMMAND = (
    *("unshare", "--user", "--map-user=65534", "--map-group=65534"),
    *("--pid", "--ipc", "--fork", "--kill-child", "--"),
)

GuestFrame = tuple[str, Nanos | None, list[GuestMessage]]


def check_namespaces(server: str) -> None:
    """Raise InfrastructureError if this machine forbids the namespaces that a server needs."""
    if error := unshare_error("--pid", "--ipc", "--fork"):
        raise InfrastructureError(
            f"{server} cannot be simulated on this machine ({error}): {NAMESPACES_HINT}, "
            "or use --driver live as an ordinary user",
            code=ErrorCode.NAMESPACES_UNAVAILABLE,
        )


class _ServerConnection:
    """A connection to the server: what it has not taken yet, and what its client has not read."""

    def __init__(self, server_path: str, client_path: str) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.bind(client_path)
        self.socket.connect(server_path)
        os.unlink(client_path)
        self.socket.setblocking(False)
        self.send_buffer = bytearray()
        self.eof_pending = False  # nothing more is coming
        self.unacked_bytes = 0

    def flush(self) -> int:
        """Hand over what there is room for: how many bytes."""
        size = 0
        with suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
            while self.send_buffer:
                sent = self.socket.send(self.send_buffer)
                del self.send_buffer[:sent]
                size += sent
        if self.eof_pending and not self.send_buffer:
            self.eof_pending = False
            with suppress(OSError):
                self.socket.shutdown(socket.SHUT_WR)
        return size

    def read_available(self) -> tuple[bytes, bool]:
        """What the server has said, and whether it has closed the connection."""
        data = bytearray()
        try:
            while self.unacked_bytes + len(data) < BUFFER_SIZE:
                chunk = self.socket.recv(READ_SIZE)
                if not chunk:
                    return bytes(data), True
                data += chunk
        except BlockingIOError:
            pass
        except ConnectionResetError:
            return bytes(data), True
        self.unacked_bytes += len(data)
        return bytes(data), False


class NativeServer(GuestProcess):
    """A real server, with all its processes."""

    is_connected = True

    def __init__(self, sim_pid: int, host: VirtualHost, parent_pid: int, name: str) -> None:
        super().__init__(sim_pid, host, parent_pid, name)
        self._current_turn: Generator[GuestFrame, Any, None] | None = None
        self._next_frame: GuestFrame | None = None
        # by the number of the connection's end here
        self._connections: dict[int, _ServerConnection] = {}
        self._selector = selectors.PollSelector()  # the same
        self._socket_names: dict[int, str] = {}  # where it listens, and the names of the sockets
        self._quiescence = QuiescenceDetector()
        self._outbox: list[GuestMessage] = []
        self._responses_until_kill = 0  # before which of its next answers it is killed; 0: none
        self.popen: subprocess.Popen[bytes] | None = None
        self._page: mmap.mmap | None = None
        self._max_steps = 0  # one of BUSY
        # until when nobody is held; None: steps are being counted
        self._next_suspend_at: Nanos | None = 0

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        cwd: str,
        log_path: str,
        shim_path: str,
    ) -> None:
        """Have everything ready for its first turn, in which it starts; its own library takes the
        place of the `shim_path`. Raises InfrastructureError."""
        try:
            library = ensure_built(SERVER_SHIM, shared=True)
        except InfrastructureError as error:
            raise error.with_context(
                f"{self.name} cannot stand beside the simulation", node=self.name
            ) from None
        self._shim_dir = f"{environment['TMPDIR']}/{self.sim_pid}"
        os.makedirs(f"{self._shim_dir}/from")
        with open(f"{self._shim_dir}/page", "w+b") as file:
            file.truncate(PAGE_HEADER.size + SLOT_COUNT * PAGE_SLOT.size)
            self._page = mmap.mmap(file.fileno(), 0)
        clock = Path(self.host.node_dir) / clocks.CLOCK_CONTROL_FILE
        has_clock = self.host.node_dir and clock.exists()
        self._clock_control = map_slots(clock, faketime.SLOT_COUNT) if has_clock else None
        self._command, self._cwd, self._log_path = command, cwd, log_path
        self._environment = {
            **environment,
            **({"HOME": environment["TMPDIR"]} if PRIVATE_HOME_VAR in environment else {}),
            "LD_PRELOAD": str(library),
            "WEAKLINK_BESIDE": self._shim_dir,
            "WEAKLINK_PARENT": str(os.getpid()),
        }

    def send(self, now: Nanos, events: Sequence[Any]) -> None:
        """Give it its turn, or an answer."""
        if self._current_turn is None:
            self._current_turn = self._run_turn(now, events)
            self._next_frame = next(self._current_turn)
        else:
            self._next_frame = self._current_turn.send(events[0])

    def receive(self) -> GuestFrame:
        """What came of it. Raises EOFError where it has ended, and InfrastructureError where it
        does not come to rest."""
        frame, self._next_frame = self._next_frame, None
        if frame is None:
            raise EOFError
        if frame[0] != "ask":
            self._current_turn = None
        return frame

    def kill_and_reap(self) -> None:
        """Kill it, and wait until all that it held is free."""
        if self.popen is not None and self.popen.poll() is None:
            # or some would see that others are gone
            for _, pid in sorted(self._quiescence.pids.items()):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            self.popen.kill()  # `unshare`, which would write to the log that its child was killed
        super().kill_and_reap()
        for connection in self._connections.values():
            connection.socket.close()
        self._connections.clear()
        self._quiescence.close()

    # A turn

    def _run_turn(self, now: Nanos, events: Sequence[Any]) -> Generator[GuestFrame, Any, None]:
        assert self._page is not None
        struct.pack_into("2q", self._page, 0, now, self.host.start_time + self._clock_offset(now))
        struct.pack_into("q", self._page, TRACK_SYNCS_OFFSET, self.host.disk is not None)
        self._plan_suspension(now)
        self._fire_timers(now)
        for event in events:
            if isinstance(event, dict):
                self._spawn(event["seed"])
            elif event[0] == "knock":
                while accepted := (yield "ask", None, [("accept", event[1])]):
                    self._connect_client(event[1], *accepted)
                    self._exchange_data()
            else:
                self._handle_event(*event)
            self._exchange_data()
        if self.popen is None or self.popen.poll() is not None:
            yield "end", None, self._outbox
            return
        steps, suspend_ns = struct.unpack_from("2q", self._page, STEPS_OFFSET)
        # so a long statement is not held again and again
        if self._next_suspend_at is None and not steps:
            self._next_suspend_at = now + 2 * suspend_ns
        for name in os.listdir(self._shim_dir):
            port = name.partition(":")[2]
            if port and int(port) not in self._socket_names:
                self._socket_names[int(port)] = name
                self._outbox.append(("bind", STREAM, int(port), True, False))
                self._outbox.append(("listen", int(port), BACKLOG))
        messages, self._outbox = self._outbox, []
        yield "wait", min((when for when, *_ in self._pending_wakeups()), default=None), messages

    def _spawn(self, seed: str) -> None:
        rng = Random(seed)
        environment = {**self._environment, "WEAKLINK_CHANCE": str(rng.getrandbits(63))}
        self._max_steps = rng.choice(MAX_STEPS_CHOICES)
        with open(self._log_path or os.devnull, "ab") as output:
            try:
                self.popen = subprocess.Popen(
                    [*UNSHARE_COMMAND, *self._command],
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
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

    def _handle_event(self, kind: str, *args: Any) -> None:
        """Something that has arrived."""
        if kind == "signal" and self._guest_pidfd >= 0:
            pidfd_send_signal(self._guest_pidfd, args[0])
        elif kind == "doom sends":
            self._responses_until_kill = args[0]
        connection = self._connections.get(args[0]) if args else None
        if connection is None:
            return
        if kind == "data":
            connection.send_buffer += args[1]
        elif kind == "over":
            connection.eof_pending = True
        elif kind == "taken":
            connection.unacked_bytes -= args[1]
        elif kind == "fail":
            self._close_connection(args[0])

    def _connect_client(self, port: int, endpoint_id: int, peer: tuple[str, int]) -> None:
        """Hand a client to the server."""
        name = f"{self._shim_dir}/from/{peer[0]}:{peer[1]}"
        try:
            self._connections[endpoint_id] = _ServerConnection(
                f"{self._shim_dir}/{self._socket_names[port]}", name
            )
        except ConnectionRefusedError:  # it listens no more
            self._outbox.append(("close", endpoint_id, True))
        else:
            self._selector.register(
                self._connections[endpoint_id].socket, selectors.EVENT_READ, endpoint_id
            )

    def _send_response(self, endpoint_id: int, data: bytes) -> None:
        """Send what it has said, unless it is killed now: the work is done, and nobody is told."""
        if self._responses_until_kill == 1:
            self._outbox.append(("doomed", "before answering"))
        else:
            self._responses_until_kill = max(0, self._responses_until_kill - 1)
            self._outbox.append(("data", endpoint_id, data))

    def _close_connection(self, endpoint_id: int) -> None:
        self._selector.unregister(self._connections[endpoint_id].socket)
        self._connections.pop(endpoint_id).socket.close()
        self._outbox.append(("close", endpoint_id, False))

    def _exchange_data(self) -> None:
        """Let it work until it is at rest, and nothing more goes in or out."""
        has_more = True
        while has_more:
            has_more = False
            writable = [
                item
                for item in sorted(self._connections.items())
                if item[1].send_buffer or item[1].eof_pending
            ]
            for endpoint_id, connection in writable:
                if sent := connection.flush():
                    self._outbox.append(("took", endpoint_id, sent))
                self._run_until_idle()
            if not writable:
                self._run_until_idle()
            for endpoint_id in sorted(key.data for key, _ in self._selector.select(0)):
                connection = self._connections[endpoint_id]
                data, is_closed = connection.read_available()
                if data:
                    self._send_response(endpoint_id, data)
                if is_closed:
                    self._close_connection(endpoint_id)
                elif len(data) >= READ_SIZE:  # it may have waited for room
                    self._run_until_idle()
                    has_more = True

    # Its time

    def _pending_wakeups(self) -> Iterator[tuple[Nanos, int, int, int]]:
        """What its processes wait for: until when, which one, by which signal it is woken, and
        where it says so. Those who ask for their turn wait for no time at all."""
        assert self._page is not None
        end_offset = PAGE_HEADER.size + PAGE_HEADER.unpack_from(self._page)[3] * PAGE_SLOT.size
        for offset in range(PAGE_HEADER.size, end_offset, PAGE_SLOT.size):
            pid, wake_at, alarm_at, wants_turn = PAGE_SLOT.unpack_from(self._page, offset)
            if pid not in self._quiescence.pids:  # it has ended
                PAGE_SLOT.pack_into(self._page, offset, 0, 0, 0, 0)
                continue
            if wants_turn:
                yield -1, pid, WAKE_SIGNAL, offset + 24
            if wake_at:
                yield wake_at, pid, WAKE_SIGNAL, offset + 8
            if alarm_at:
                yield alarm_at, pid, signal.SIGALRM, offset + 16

    def _plan_suspension(self, now: Nanos) -> None:
        """Say after how many steps the next process is held, and for how long."""
        assert self._page is not None
        if self._next_suspend_at is None or now < self._next_suspend_at:
            return
        if steps := self.scheduler.choose(f"steps {self.name}", self._max_steps):
            suspend_ns = SUSPEND_DURATIONS[
                self.scheduler.choose(f"pause {self.name}", len(SUSPEND_DURATIONS))
                % len(SUSPEND_DURATIONS)
            ]
            struct.pack_into("2q", self._page, STEPS_OFFSET, steps, suspend_ns)
            self._next_suspend_at = None

    def _wake(self, pid: int, signum: int, offset: int) -> None:
        assert self._page is not None
        struct.pack_into("q", self._page, offset, 0)
        os.kill(self._quiescence.pids[pid], signum)

    def _fire_timers(self, now: Nanos) -> None:
        """Wake those whose time has come, one after the other: they share locks."""
        while due := sorted(wakeup for wakeup in self._pending_wakeups() if wakeup[0] <= now):
            self._wake(*due[0][1:])
            self._exchange_data()

    def _run_until_idle(self) -> None:
        """Let all go on who can, one at a time, until none asks for it. Who is next is a choice."""
        assert self._page is not None
        self._wait_for_quiescence()
        while runnable := sorted(wakeup for wakeup in self._pending_wakeups() if wakeup[0] < 0):
            index = (
                self.scheduler.choose_jitter(f"next {self.name}", len(runnable))
                if runnable[1:]
                else 0
            )
            self._wake(*runnable[index % len(runnable)][1:])
            self._wait_for_quiescence()
        struct.pack_into("q", self._page, IS_FREE_OFFSET, 1)
        if self.host.disk is not None:
            self._record_syncs(self.host.disk)

    def _wait_for_quiescence(self) -> None:
        """Wait until it is at rest, or has ended. Raises InfrastructureError."""
        assert self.popen is not None
        deadline, polls = time.monotonic() + TURN_TIMEOUT_S, 0
        while self.popen.poll() is None and not self._quiescence.is_quiescent(self.popen.pid):
            polls += 1
            time.sleep(min(polls * POLL_STEP_S, MAX_POLL_INTERVAL_S))
            if time.monotonic() > deadline:
                raise InfrastructureError(
                    f"{self.name} has not come to rest in {TURN_TIMEOUT_S:g} s",
                    code=ErrorCode.SIMULATION_STALLED,
                    node=self.name,
                )
        if self.popen.returncode is not None:  # so nobody is left to be woken
            self._quiescence.pids.clear()
        if self._guest_pidfd < 0 and 1 in self._quiescence.pids:
            self._guest_pidfd = pidfd_open(self._quiescence.pids[1])

    def _record_syncs(self, disk: DurabilityTracker) -> None:
        """Have the disk keep what was synced."""
        if os.path.exists(list_path := f"{self._shim_dir}/synced"):
            paths = dict.fromkeys(Path(list_path).read_text().splitlines())
            os.unlink(list_path)
            for path in paths if len(paths) < SYNC_ALL_THRESHOLD else ("",):
                disk.sync(path)

    def _clock_offset(self, now: Nanos) -> Nanos:
        """How far a fault has moved its clock, by the file that programs read themselves
        (live/program_clocks.py), where it is told how often that was read."""
        assert self._page is not None
        if (control := self._clock_control) is None:
            return 0
        offset, delta, period = control[:3]
        total_offset = offset + (delta if period > 0 and now // period % 2 else 0)
        (control[faketime.READ_COUNT_SLOT],) = struct.unpack_from(
            "q", self._page, CLOCK_READS_OFFSET
        )
        control[faketime.LAST_OFFSET_SLOT] = total_offset
        return total_offset
