"""Run an unmodified native server, such as PostgreSQL or Redis, inside the simulation.

An LD_PRELOAD shim (native/server_shim.c) redirects the server's clock, timers, randomness and TCP
connections to the simulator. Each time the server is scheduled, this module:

1. delivers its pending network input;
2. lets it run in real time until all its threads are blocked;
3. sends its output through the simulated network.

To vary interleavings, a server process is sometimes suspended during a request while the others
continue. The module contains no server-specific code.
"""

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
from weaklink.harness.drivers.live import clocks_and_timers, faketime
from weaklink.harness.drivers.live.hosts.capability_probe import unshare_error
from weaklink.harness.drivers.live.hosts.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.live.native_build import ensure_built
from weaklink.harness.drivers.live.shared_int_array import map_slots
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

WAKE_SIGNAL = signal.SIGRTMIN + 7  # Wakes a process after a timeout, or for its turn.
SERVER_SHIM = Path(__file__).with_name("native") / "server_shim.c"
# The layout of `struct page` in server_shim.c.
PAGE_HEADER, PAGE_SLOT, SLOT_COUNT = (struct.Struct("8q"), struct.Struct("4q"), 1000)
# Byte offsets of fields in the page header.
IS_FREE_OFFSET, TRACK_SYNCS_OFFSET, CLOCK_READS_OFFSET, STEPS_OFFSET = (16, 32, 40, 48)
# Each server gets one of these bounds on the steps between suspensions. 0 means no suspensions.
MAX_STEPS_CHOICES = (0, 20_000, 2_000, 2_000)
SUSPEND_DURATIONS = (1 * MS, 3 * MS, 10 * MS, 30 * MS, 100 * MS)
# If this many files are synced together, sync all files. A real disk may also write back at any
# time.
SYNC_ALL_THRESHOLD = 20
BUFFER_SIZE = 256 * 1024  # The server blocks when a client has this many unread bytes.
READ_SIZE = 1 << 16  # A server that wrote fewer bytes was not blocked on a full buffer.
BACKLOG = 128  # Connections are accepted immediately, so this is rarely reached.
# The interval between quiescence checks grows by this step, up to the maximum.
POLL_STEP_S, MAX_POLL_INTERVAL_S = (0.00002, 0.002)

# A PID namespace makes the PIDs that clients see deterministic. The user is not root, because
# PostgreSQL refuses to run as root.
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
    """A real Unix socket connection to the server, on behalf of one simulated client."""

    def __init__(self, server_path: str, client_path: str) -> None:
        """Connect to `server_path` from a socket that is temporarily bound to `client_path`."""
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.bind(client_path)
        self.socket.connect(server_path)
        os.unlink(client_path)
        self.socket.setblocking(False)
        self.send_buffer = bytearray()
        self.eof_pending = False  # Shut down writing once `send_buffer` is empty.
        self.unacked_bytes = 0

    def flush(self) -> int:
        """Send buffered client data to the server without blocking, and return the bytes sent."""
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
        """Return the server's pending output, and whether it has closed the connection."""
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
    """A native server with all its processes, presented to the simulator as one guest."""

    is_connected = True

    def __init__(self, sim_pid: int, host: VirtualHost, parent_pid: int, name: str) -> None:
        """Create the simulator's handle for a real server, without starting the server.

        `sim_pid` and `parent_pid` are process IDs within the simulation. `host` is the simulated
        machine that the server runs on.
        """
        super().__init__(sim_pid, host, parent_pid, name)
        self._current_turn: Generator[GuestFrame, Any, None] | None = None
        self._next_frame: GuestFrame | None = None
        # By the ID of the server's endpoint.
        self._connections: dict[int, _ServerConnection] = {}
        self._selector = selectors.PollSelector()  # Watches `_connections`.
        self._socket_names: dict[int, str] = {}  # By listening port: the name of its Unix socket.
        self._quiescence = QuiescenceDetector()
        self._outbox: list[GuestMessage] = []
        # It is killed just before this response, counting from 1. 0 means never.
        self._responses_until_kill = 0
        self.popen: subprocess.Popen[bytes] | None = None
        self._page: mmap.mmap | None = None
        self._max_steps = 0  # One of MAX_STEPS_CHOICES.
        # The earliest time to plan another suspension. None while the shim counts down to one.
        self._next_suspend_at: Nanos | None = 0

    def launch(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        cwd: str,
        log_path: str,
        shim_path: str,
    ) -> None:
        """Prepare to run a native server, which starts when the simulator first schedules it.

        `shim_path` is ignored, because the server shim replaces the libc shim.

        Raises:
            InfrastructureError: If the server shim cannot be built.
        """
        try:
            library = ensure_built(SERVER_SHIM, shared=True)
        except InfrastructureError as error:
            raise error.with_context(
                f"cannot attach {self.name} to the simulation", node=self.name
            ) from None
        self._shim_dir = self.view.to_real_path(f"{environment['TMPDIR']}/{self.sim_pid}")
        os.makedirs(f"{self._shim_dir}/from")
        with open(f"{self._shim_dir}/page", "w+b") as file:
            file.truncate(PAGE_HEADER.size + SLOT_COUNT * PAGE_SLOT.size)
            self._page = mmap.mmap(file.fileno(), 0)
        clock = Path(self.host.node_dir) / clocks_and_timers.CLOCK_CONTROL_FILE
        has_clock = self.host.node_dir and clock.exists()
        self._clock_control = map_slots(clock, faketime.SLOT_COUNT) if has_clock else None
        self._command, self._cwd, self._log_path = command, cwd, log_path
        self._environment = {
            **environment,
            **({"HOME": environment["TMPDIR"]} if PRIVATE_HOME_VAR in environment else {}),
            "LD_PRELOAD": str(library),
            "WEAKLINK_SERVER_SHIM": self.view.to_guest_path(self._shim_dir),
            "WEAKLINK_PARENT": str(os.getpid()),
        }

    def send(self, now: Nanos, events: Sequence[Any]) -> None:
        """Deliver `events` to the server at time `now`, and run it until it blocks.

        If the server is waiting for the simulator to answer a request, `events[0]` is that answer.
        Call `receive` afterwards to get the server's output.
        """
        if self._current_turn is None:
            self._current_turn = self._run_turn(now, events)
            self._next_frame = next(self._current_turn)
        else:
            self._next_frame = self._current_turn.send(events[0])

    def receive(self) -> GuestFrame:
        """Return what the server did in response to the last `send` call.

        The result is `(kind, until, messages)`, as in `GuestProcess.receive`. `kind` says what the
        server does next, such as "wait" until the time `until`. `messages` is the server's output
        for the simulator.

        Raises:
            EOFError: If there is no result, because the server has exited.
        """
        frame, self._next_frame = self._next_frame, None
        if frame is None:
            raise EOFError
        if frame[0] != "ask":
            self._current_turn = None
        return frame

    def kill_and_reap(self) -> None:
        """Kill all of the server's processes, and close its client connections."""
        if self.popen is not None and self.popen.poll() is None:
            # Stop all processes first, so that none observes another's death.
            for _, pid in sorted(self._quiescence.pids.items()):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            self.popen.kill()  # Kill `unshare` first, or it would log that its child was killed.
        super().kill_and_reap()
        for connection in self._connections.values():
            connection.socket.close()
        self._connections.clear()
        self._quiescence.close()

    # A turn

    def _run_turn(self, now: Nanos, events: Sequence[Any]) -> Generator[GuestFrame, Any, None]:
        """Deliver `events` to the server at time `now`, and run it until it is idle.

        This generator yields `(kind, until, messages)` tuples to the simulator. The kind "ask" is a
        request, whose response the simulator sends back into the generator. The last tuple has the
        kind "wait" if the server is idle until the time `until`, or "end" if the server has exited.
        """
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
        # Leave a gap, so that a long statement is not suspended repeatedly.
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
        """Start the server's real process in new namespaces, with its randomness from `seed`."""
        rng = Random(seed)
        environment = {**self._environment, "WEAKLINK_RANDOM": str(rng.getrandbits(63))}
        self._max_steps = rng.choice(MAX_STEPS_CHOICES)
        with (
            open(self._log_path or os.devnull, "ab") as output,
            self.reaper.watch_until_exec(self.view.make_preexec_fn(self._cwd)) as preexec_fn,
        ):
            try:
                self.popen = subprocess.Popen(
                    [*UNSHARE_COMMAND, *self._command],
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    cwd=self.view.to_real_path(self._cwd) or None,
                    preexec_fn=preexec_fn,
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
        """Apply a simulator event, such as a signal or incoming data, to the server."""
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
        """Open a real socket connection to the server on behalf of a simulated client.

        `port` is the server's listening port, and `peer` is the client's simulated address.
        `endpoint_id` identifies the connection within the simulator.
        """
        name = f"{self._shim_dir}/from/{peer[0]}:{peer[1]}"
        try:
            self._connections[endpoint_id] = _ServerConnection(
                f"{self._shim_dir}/{self._socket_names[port]}", name
            )
        except ConnectionRefusedError:  # The server has stopped listening.
            self._outbox.append(("close", endpoint_id, True))
        else:
            self._selector.register(
                self._connections[endpoint_id].socket, selectors.EVENT_READ, endpoint_id
            )

    def _send_response(self, endpoint_id: int, data: bytes) -> None:
        """Queue the server's response `data` for the client connection `endpoint_id`.

        A fault may have scheduled a crash just before this response. In that case, drop the
        response and ask the simulator to kill the server.
        """
        if self._responses_until_kill == 1:
            self._outbox.append(("doomed", "before answering"))
        else:
            self._responses_until_kill = max(0, self._responses_until_kill - 1)
            self._outbox.append(("data", endpoint_id, data))

    def _close_connection(self, endpoint_id: int) -> None:
        """Close a client's real connection to the server, and its simulated counterpart."""
        self._selector.unregister(self._connections[endpoint_id].socket)
        self._connections.pop(endpoint_id).socket.close()
        self._outbox.append(("close", endpoint_id, False))

    def _exchange_data(self) -> None:
        """Relay data between the server and its clients until the server is idle."""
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
                elif len(data) >= READ_SIZE:  # The server may have blocked on a full buffer.
                    self._run_until_idle()
                    has_more = True

    # Timers and scheduling

    def _pending_wakeups(self) -> Iterator[tuple[Nanos, int, int, int]]:
        """Yield `(time, pid, signal, offset)` for each wakeup that the server requested.

        The simulator must send `signal` to the process `pid` at `time`. A time of -1 means that the
        process can run immediately. `pid` is in the server's PID namespace. `offset` locates the
        request in the memory that is shared with the server.
        """
        assert self._page is not None
        end_offset = PAGE_HEADER.size + PAGE_HEADER.unpack_from(self._page)[3] * PAGE_SLOT.size
        for offset in range(PAGE_HEADER.size, end_offset, PAGE_SLOT.size):
            pid, wake_at, alarm_at, wants_turn = PAGE_SLOT.unpack_from(self._page, offset)
            if pid not in self._quiescence.pids:  # The process has exited.
                PAGE_SLOT.pack_into(self._page, offset, 0, 0, 0, 0)
                continue
            if wants_turn:
                yield -1, pid, WAKE_SIGNAL, offset + 24
            if wake_at:
                yield wake_at, pid, WAKE_SIGNAL, offset + 8
            if alarm_at:
                yield alarm_at, pid, signal.SIGALRM, offset + 16

    def _plan_suspension(self, now: Nanos) -> None:
        """Randomly schedule a brief suspension of a server process, to vary interleavings.

        This writes a random step count and a duration to shared memory. The library that is
        preloaded into the server counts the steps down, and then suspends the process for that
        duration.
        """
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
        """Signal a server process, and clear its wakeup request at `offset` in shared memory."""
        assert self._page is not None
        struct.pack_into("q", self._page, offset, 0)
        os.kill(self._quiescence.pids[pid], signum)

    def _fire_timers(self, now: Nanos) -> None:
        """Wake the processes whose timers are due, one at a time because they share locks."""
        while due := sorted(wakeup for wakeup in self._pending_wakeups() if wakeup[0] <= now):
            self._wake(*due[0][1:])
            self._exchange_data()

    def _run_until_idle(self) -> None:
        """Run the server's ready processes one at a time, until all of them are blocked."""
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
        """Wait until all the server's threads are blocked, or it has exited.

        Raises:
            InfrastructureError: If that takes longer than `TURN_TIMEOUT_S`.
        """
        assert self.popen is not None
        deadline, polls = time.monotonic() + TURN_TIMEOUT_S, 0
        while self.popen.poll() is None and not self._quiescence.is_quiescent(self.popen.pid):
            polls += 1
            time.sleep(min(polls * POLL_STEP_S, MAX_POLL_INTERVAL_S))
            if time.monotonic() > deadline:
                raise InfrastructureError(
                    f"{self.name} did not become idle within {TURN_TIMEOUT_S:g} s of real time",
                    code=ErrorCode.SIMULATION_STALLED,
                    node=self.name,
                )
        if self.popen.returncode is not None:  # No process is left to wake.
            self._quiescence.pids.clear()
        if self._guest_pidfd < 0 and 1 in self._quiescence.pids:
            self._guest_pidfd = pidfd_open(self._quiescence.pids[1])

    def _record_syncs(self, disk: DurabilityTracker) -> None:
        """Tell `disk` which files the server has synced since the last call."""
        if os.path.exists(list_path := f"{self._shim_dir}/synced"):
            paths = dict.fromkeys(Path(list_path).read_text().splitlines())
            os.unlink(list_path)
            for path in paths if len(paths) < SYNC_ALL_THRESHOLD else ("",):
                disk.sync(self.view.to_real_path(path))

    def _clock_offset(self, now: Nanos) -> Nanos:
        """Return the offset that clock faults have applied to the server's wall clock.

        This also writes the offset and the number of clock reads to the control file, as evidence
        of the fault (see live/faketime.py).
        """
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
