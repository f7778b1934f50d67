"""Run an unmodified native server, such as PostgreSQL or Redis, inside the simulation.

An LD_PRELOAD shim (native/server_shim.c) redirects the server's clock, timers, randomness and TCP
connections to the simulator. Each time the server is scheduled, this module:

1. delivers its pending network input;
2. lets it run in real time until all its threads are blocked, which the shim signals through a
   futex, and quiescence.py confirms;
3. sends its output through the simulated network.

To vary interleavings, a server process is sometimes suspended during a request while the others
continue. The module contains no server-specific code.
"""

from __future__ import annotations

import os
import selectors
import signal
import socket
import subprocess
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.simulation.host import (
    PRIVATE_HOME_VAR,
    TURN_TIMEOUT_S,
    GuestMessage,
    GuestProcess,
    VirtualHost,
)
from weaklink.apps.simulation.network import STREAM
from weaklink.apps.simulation.quiescence import QuiescenceDetector
from weaklink.apps.simulation.server_page import IMMEDIATELY, ServerPage, Wakeup
from weaklink.harness.base.durations import MS, US, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import NAMESPACES_HINT
from weaklink.harness.drivers.live.clocks import clocks_and_timers, faketime
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.platforms.capability_probe import unshare_error
from weaklink.harness.drivers.live.processes.libc import pidfd_open, pidfd_send_signal
from weaklink.harness.drivers.live.processes.shared_int_array import map_slots

SERVER_SHIM = Path(__file__).with_name("native") / "server_shim.c"
# Each server gets one of these bounds on the steps between suspensions. 0 means no suspensions.
MAX_STEPS_CHOICES = (0, 20_000, 2_000, 2_000)
SUSPEND_DURATIONS = (1 * MS, 3 * MS, 10 * MS, 30 * MS, 100 * MS)
BUFFER_SIZE = 256 * 1024  # The server blocks when a client has this many unread bytes.
READ_SIZE = 1 << 16
# A server that wrote fewer bytes was not blocked on a full socket buffer. The kernel counts about
# 1 KB for each write, however small, so a buffer can be full after 200 short messages.
MIN_FULL_BUFFER_SIZE = 512
BACKLOG = 128  # Connections are accepted immediately, so this is rarely reached.
# The shim does not announce every sleep, and input may wake no thread. The real time to wait for
# an announcement is therefore limited. After one, the limit starts low and grows, because the
# thread may not have reached its sleep yet, and will not announce it again.
MIN_CHECK_DELAY = 20 * US
MAX_CHECK_DELAY = 4 * MS
CHECK_DELAY_FACTOR = 8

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

    def __init__(self, server_path: str, client_path: str, client_port: int) -> None:
        """Connect to `server_path` from a socket that is temporarily bound to `client_path`."""
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.bind(client_path)
        self.socket.connect(server_path)
        os.unlink(client_path)
        self.socket.setblocking(False)
        self.send_buffer = bytearray()
        self.eof_pending = False  # Shut down writing once `send_buffer` is empty.
        self.unacked_bytes = 0
        self.client_port = client_port
        self.is_reset = False  # The server has closed it without reading all its input.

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
            self.is_reset = True
            return bytes(data), True
        self.unacked_bytes += len(data)
        return bytes(data), False


class NativeServer(GuestProcess):
    """A native server with all its processes, presented to the simulator as one guest."""

    is_connected = True
    _page: ServerPage  # Set by `launch`.

    def __init__(self, sim_pid: int, host: VirtualHost, parent_pid: int, name: str) -> None:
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
        # How long to wait for the shim before checking for quiescence. None if nothing has been
        # done to the server since it was last quiescent.
        self._check_delay: Nanos | None = None
        self._known_sleeps = self._known_binds = 0  # The last values read from the page.
        self._wakeups: list[Wakeup] = []  # The earliest ones, as of the last quiescence.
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
        self._page = ServerPage(self._shim_dir)
        clock = Path(self.host.node_dir) / clocks_and_timers.CLOCK_CONTROL_FILE
        has_clock = self.host.node_dir and clock.exists()
        self._clock_control = map_slots(clock, faketime.SLOT_COUNT) if has_clock else None
        self._command = command
        self._cwd = cwd
        self._log_path = log_path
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
        frame = self._next_frame
        self._next_frame = None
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
        header = self._page.header
        header.wall_offset = self.host.start_time + self._clock_offset(now)
        header.now = now
        self._plan_suspension(now)
        self._fire_timers(now)

        for event in events:
            if isinstance(event, dict):  # The settings, which a process receives at its start.
                self._spawn(event["seed"])
            elif event[0] == "knock":  # Connections are waiting to be accepted.
                port = event[1]
                while accepted := (yield "ask", None, [("accept", port)]):
                    self._connect_client(port, *accepted)
                    self._exchange_data()
            else:
                self._handle_event(*event)
            self._exchange_data()
        if self.popen is None or self.popen.returncode is not None:
            yield "end", None, self._outbox
            return

        # Leave a gap, so that a long statement is not suspended repeatedly.
        if self._next_suspend_at is None and not header.steps:
            self._next_suspend_at = now + 2 * header.suspend_ns
        if header.binds != self._known_binds:
            self._known_binds = header.binds
            self._announce_listeners()
        if header.has_options:
            header.has_options = 0
            self._announce_options()

        messages = self._outbox
        self._outbox = []
        yield "wait", self._wakeups[0].at if self._wakeups else None, messages

    def _announce_listeners(self) -> None:
        """Bind a simulated port for each new listening socket of the server."""
        for name in os.listdir(self._shim_dir):
            port = name.partition(":")[2]
            if port and int(port) not in self._socket_names:
                self._socket_names[int(port)] = name
                self._outbox.append(("bind", STREAM, int(port), True, False))
                self._outbox.append(("listen", int(port), BACKLOG))

    def _announce_options(self) -> None:
        """Pass on the socket options that the server has set, such as those of keepalive."""
        ids_by_port = {
            connection.client_port: endpoint_id
            for endpoint_id, connection in self._connections.items()
        }
        path = Path(self._shim_dir, "options")
        for line in path.read_text().splitlines():
            port, level, name, value = map(int, line.split())
            if port in ids_by_port:
                self._outbox.append(("socket option", ids_by_port[port], level, name, value))
        path.unlink()

    def _spawn(self, seed: str) -> None:
        """Start the server's real process in new namespaces, with its randomness from `seed`."""
        rng = Random(seed)
        environment = {**self._environment, "WEAKLINK_RANDOM": str(rng.getrandbits(63))}
        self._max_steps = rng.choice(MAX_STEPS_CHOICES)
        self._mark_running()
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
            self._mark_running()
        elif kind == "doom sends":
            self._responses_until_kill = args[0]

        # The other events start with the ID of a connection's endpoint.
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
                f"{self._shim_dir}/{self._socket_names[port]}", name, peer[1]
            )
        except ConnectionRefusedError:  # The server has stopped listening.
            self._outbox.append(("close", endpoint_id, True))
        else:
            self._mark_running()
            self._selector.register(
                self._connections[endpoint_id].socket, selectors.EVENT_READ, endpoint_id
            )

    def _send_response(self, endpoint_id: int, data: bytes) -> None:
        """Queue the server's response `data` for the client connection `endpoint_id`."""
        if self._responses_until_kill == 1:
            self._outbox.append(("kill point reached", "before answering"))
        else:
            self._responses_until_kill = max(0, self._responses_until_kill - 1)
            self._outbox.append(("data", endpoint_id, data))

    def _close_connection(self, endpoint_id: int) -> None:
        """Close a client's real connection to the server, and its simulated counterpart."""
        connection = self._connections.pop(endpoint_id)
        self._selector.unregister(connection.socket)
        connection.socket.close()
        self._mark_running(is_likely=False)
        self._outbox.append(("close", endpoint_id, connection.is_reset))

    def _exchange_data(self) -> None:
        """Relay data between the server and its clients until the server is idle."""
        has_more = True
        while has_more:
            has_more = False
            writable = sorted(
                [
                    (endpoint_id, connection)
                    for endpoint_id, connection in self._connections.items()
                    if connection.send_buffer or connection.eof_pending
                ]
            )
            for endpoint_id, connection in writable:
                if sent := connection.flush():
                    self._outbox.append(("took", endpoint_id, sent))
                self._mark_running(is_likely=bool(sent))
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
                    has_more = True
                elif len(data) >= MIN_FULL_BUFFER_SIZE:
                    self._mark_running(is_likely=False)
                    self._run_until_idle()
                    has_more = True

    # Timers and scheduling

    def _mark_running(self, *, is_likely: bool = True) -> None:
        """Record that the simulator has done something that may have woken a thread of the server.

        If that `is_likely`, the next check for quiescence waits for the shim's announcement.
        """
        self._check_delay = MAX_CHECK_DELAY if is_likely else self._check_delay or 0

    def _plan_suspension(self, now: Nanos) -> None:
        """Randomly schedule a brief suspension of a server process, to vary interleavings.

        This writes a random step count and a duration to shared memory. The library that is
        preloaded into the server counts the steps down, and then suspends the process for that
        duration.
        """
        if self._next_suspend_at is None or now < self._next_suspend_at:
            return
        if steps := self.scheduler.choose(f"steps {self.name}", self._max_steps):
            suspend_ns = SUSPEND_DURATIONS[
                self.scheduler.choose(f"pause {self.name}", len(SUSPEND_DURATIONS))
                % len(SUSPEND_DURATIONS)
            ]
            self._page.header.steps = steps
            self._page.header.suspend_ns = suspend_ns
            self._next_suspend_at = None

    def _wake(self, wakeup: Wakeup) -> None:
        """Send the signal that a server process has requested."""
        self._page.clear(wakeup)
        os.kill(self._quiescence.pids[wakeup.pid], wakeup.signum)
        self._mark_running()

    def _fire_timers(self, now: Nanos) -> None:
        """Wake the processes whose timers are due, one at a time because they share locks."""
        while self._wakeups and self._wakeups[0].at <= now:
            self._wake(self._wakeups[0])
            self._exchange_data()

    def _run_until_idle(self) -> None:
        """Run the server's ready processes one at a time, until all of them are blocked."""
        if self._check_delay is None:
            return
        self._wait_for_quiescence()
        while runnable := [wakeup for wakeup in self._wakeups if wakeup.at == IMMEDIATELY]:
            index = 0
            if len(runnable) > 1:
                index = self.scheduler.choose_jitter(f"next {self.name}", len(runnable))
            self._wake(runnable[index % len(runnable)])
            self._wait_for_quiescence()
        self._page.header.is_free = 1
        self.host.collect_syncs()

    def _wait_for_quiescence(self) -> None:
        """Wait until all the server's threads are blocked, or it has exited.

        Raises:
            InfrastructureError: If that takes longer than `TURN_TIMEOUT_S`.
        """
        assert self.popen is not None and self._check_delay is not None
        deadline = time.monotonic() + TURN_TIMEOUT_S
        delay = self._check_delay
        while True:
            if delay:
                self._page.wait_for_sleep(self._known_sleeps, delay)
            sleeps = self._page.header.sleeps
            if self.popen.returncode is not None or self._quiescence.is_quiescent(self.popen.pid):
                break
            if time.monotonic() > deadline:
                raise InfrastructureError(
                    f"{self.name} did not become idle within {TURN_TIMEOUT_S:g} s of real time",
                    code=AppErrorCode.SIMULATION_STALLED,
                    node=self.name,
                )
            if sleeps != self._known_sleeps or not delay:
                delay = MIN_CHECK_DELAY
                self._known_sleeps = sleeps
            else:
                delay = min(CHECK_DELAY_FACTOR * delay, MAX_CHECK_DELAY)

        self._check_delay = None
        self._known_sleeps = self._page.header.sleeps
        if self.popen.poll() is not None:  # No process is left to wake.
            self._quiescence.pids.clear()
        self._wakeups = self._page.read_next_wakeups(self._quiescence.pids)
        if self._guest_pidfd < 0 and 1 in self._quiescence.pids:
            self._guest_pidfd = pidfd_open(self._quiescence.pids[1])

    def _clock_offset(self, now: Nanos) -> Nanos:
        """Return the offset that clock faults have applied to the server's wall clock.

        This also writes the offset and the number of clock reads to the control file, as evidence
        of the fault (see live/clocks/faketime.py).
        """
        if (control := self._clock_control) is None:
            return 0
        offset, delta, period = control[:3]
        is_strobed = period > 0 and (now // period) % 2 == 1  # During every second period.
        total_offset = offset + delta if is_strobed else offset
        control[faketime.READ_COUNT_SLOT] = self._page.header.clock_reads
        control[faketime.LAST_OFFSET_SLOT] = total_offset
        return total_offset
