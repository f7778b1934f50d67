"""Inside the process of a node: feed its state machine, and execute the effects."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.live.capture.writer import RECEIVE, SEND, START, TIMER, CaptureWriter
from weaklink.harness.drivers.live.clocks import clocks_and_timers
from weaklink.harness.drivers.live.clocks.clocks_and_timers import NamedTimers, SkewedNodeClock
from weaklink.harness.drivers.live.disks.disk_control import DISK_CONTROL_FILE
from weaklink.harness.drivers.live.disks.wal import WalFaultInjector, WalWriter
from weaklink.harness.drivers.live.links.connections import (
    AuthenticatingListener,
    FrameCodec,
    FramedConnection,
    MessageCallback,
    ReconnectingStream,
    SocketAddress,
)
from weaklink.harness.drivers.live.processes import child_runtime, control_channel
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompactWal,
    Effect,
    Message,
    NodeStateMachine,
    Persist,
    PersistSnapshot,
    ReportState,
    Send,
    SetTimer,
    format_log_event,
)
from weaklink.harness.interfaces.system import StateMachineSystem, System
from weaklink.nemesis.runtime.triggers import RECEIVES, STATE_MACHINE_VERBS, TriggerSet

# How long a node waits to connect to its peers, which may be busy, before it starts.
INITIAL_CONNECT_TIMEOUT_S = 1.0

SystemBuilder = Callable[[SystemSpec], System]


class _DeferredSend(Struct, frozen=True, gc=False):
    """A message that waits for a WAL write. `step` is the capture time of the step that sent it."""

    send: Send
    step: Nanos


_Output = _DeferredSend | ReportState | control_channel.NodeStateResponse


class NodeRuntime:
    """Runs one incarnation of a node's state machine.

    A Persist effect is written asynchronously while the state machine keeps receiving inputs. Later
    sends and reports are deferred, in order, until the record is durable. Timers are set
    immediately, because they are not externally visible and their effects are deferred as well.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, build_system: SystemBuilder) -> None:
        self._loop = loop
        self._build_system = build_system
        self._clock = SkewedNodeClock()
        self._timers = NamedTimers(loop, self._clock, self._on_timer)
        # An int is a barrier: the WAL sequence number that later entries wait for.
        self._deferred: deque[_Output | int] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._state_machine: NodeStateMachine | None = None
        self._wal: Any = None
        self._transport: Any = None
        self._triggers: TriggerSet | None = None
        self.channel = control_channel.ControlChannel(
            control_channel.ToNode, self._on_control_message, child_runtime.exit_process
        )

    def _on_control_message(self, request: control_channel.ToNode) -> None:
        """Handle a controller's request to configure, start, or report the clock or the state."""
        if isinstance(request, control_channel.ConfigureNode | control_channel.ActivateNode):
            coroutine = (
                self._configure(request)
                if isinstance(request, control_channel.ConfigureNode)
                else self._activate(request)
            )
            task = self._loop.create_task(coroutine)
            self._tasks.add(task)
            task.add_done_callback(child_runtime.exit_if_task_failed)
        elif isinstance(request, control_channel.ClockRequest):
            self.channel.send(
                control_channel.ClockReading(self._clock.now(), self._clock.unskewed_time())
            )
        else:
            assert self._state_machine is not None
            self._emit_or_defer(
                control_channel.NodeStateResponse(self._state_machine.dump(), self._wal.sync_count)
            )

    async def _configure(self, request: control_channel.ConfigureNode) -> None:
        """Build the state machine, open the WAL, and start listening."""
        system = self._build_system(request.spec)
        node_id = self._node_id = request.node_id
        assert isinstance(system, StateMachineSystem)
        self._stream_name = f"{node_id}/{request.incarnation}"
        self._state_machine = system.node(node_id, random_stream(request.seed, self._stream_name))
        self._capture = CaptureWriter(Path(request.capture_path) if request.capture_path else None)
        triggers = TriggerSet(
            request.triggers,
            lambda _, *fields: self.channel.send(control_channel.TriggerReport(*fields)),
        )
        self._triggers = triggers if triggers.has_verb(*STATE_MACHINE_VERBS) else None
        wal_path = Path(request.wal_path)
        self._clock.attach_control_file(wal_path.with_name(clocks_and_timers.CLOCK_CONTROL_FILE))
        faults = WalFaultInjector(wal_path.with_name(DISK_CONTROL_FILE))
        self._wal = WalWriter(wal_path, system.record, self._loop, self._on_durable, faults)
        listener = AuthenticatingListener(
            request.secret, lambda: self.channel.send(control_channel.ConnectionRejected())
        )
        self._transport = NodeTransport(
            node_id, request.peers, FrameCodec(system.message), self._on_message, listener
        )
        try:
            ports = await self._transport.listen(request.address, request.ports)
        except InfrastructureError as error:
            self.channel.send(control_channel.ProcessFailed(error.info))
            return
        gc.freeze()  # These objects are permanent, so the collector can skip them.
        self.channel.send(control_channel.NodeListening(*ports))

    async def _activate(self, request: control_channel.ActivateNode) -> None:
        """Connect to the peers, and start the state machine with the records from the WAL."""
        assert self._state_machine is not None
        await self._transport.connect()
        self._clock.origin = request.origin
        self._clock.base_offset = request.base_offset
        self._warmup = request.warmup
        try:
            records = self._wal.load()
        except InfrastructureError as error:
            self._log(str(error))
            self._state_machine = None
            self.channel.send(
                control_channel.ProcessFailed(
                    error.info.with_context(f"node {self._node_id} cannot start")
                )
            )
            return
        self._log(f"starting with {len(records)} records from the write-ahead log")
        if self._wal.torn_bytes:
            self._log(f"dropped a torn record of {self._wal.torn_bytes} bytes")
        now = self._clock.now()
        step = self._capture.append(START, 0, self._node_id, "", now, (self._stream_name, records))
        self._apply_effects(self._state_machine.start(records, now), step)
        self.channel.send(control_channel.NodeReady())

    def _on_message(self, source: NodeId, message: Message, sent: Nanos) -> None:
        """Deliver a message to the node's state machine, and execute the resulting effects."""
        if self._state_machine is not None and self._clock.origin:
            if self._triggers:
                self._triggers.on_typed_event(
                    self._node_id, RECEIVES, type(message).__name__, source
                )
            now = self._clock.now()
            step = self._capture.append(RECEIVE, sent, self._node_id, source, now, message)
            self._apply_effects(self._state_machine.receive(source, message, now), step)

    def _on_timer(self, name: str, now: Nanos) -> None:
        """Tell the node's state machine that a timer has fired, and execute the effects."""
        assert self._state_machine is not None
        step = self._capture.append(TIMER, 0, self._node_id, "", now, name)
        self._apply_effects(self._state_machine.on_timer(name, now), step)

    def _apply_effects(self, effects: Iterable[Effect], step: Nanos) -> None:
        """Execute the state machine's effects: send messages, set timers, and write to the WAL.

        Messages and reports that follow a write are held back until that write is durable. `step`
        is the capture time of the step that returned the effects.
        """
        deferred = self._deferred
        for effect in effects:
            kind = type(effect)
            # A deferred Send triggers later.
            if self._triggers and not (deferred and kind is Send):
                self._triggers.on_effect(self._node_id, effect)
            if kind is Send:
                if deferred:
                    deferred.append(_DeferredSend(effect, step))  # type: ignore[arg-type]
                else:
                    self._send(effect, step)  # type: ignore[arg-type]
            elif kind is SetTimer:
                self._timers.set(effect.name, effect.delay)  # type: ignore[union-attr]
            elif kind is CancelTimer:
                self._timers.cancel(effect.name)  # type: ignore[union-attr]
            elif kind is Persist:
                deferred.append(self._wal.append(effect.record))  # type: ignore[union-attr]
            elif kind is PersistSnapshot:
                deferred.append(self._wal.replace(effect.record))  # type: ignore[union-attr]
            elif kind is CompactWal:
                sequence = self._wal.compact(effect.record)  # type: ignore[union-attr]
                if sequence:
                    deferred.append(sequence)
            else:
                assert isinstance(effect, ReportState), (
                    f"a node returned an effect that only clients may use: {effect!r}"
                )
                self._emit_or_defer(effect)

    def _send(self, effect: Send, step: Nanos) -> None:
        sent = self._capture.append(SEND, step, self._node_id, effect.to, 0, effect.message)
        self._transport.send(effect.to, effect.message, sent)

    def _emit_or_defer(self, effect: _Output) -> None:
        """Send a message or report now, or hold it back until earlier WAL writes are durable."""
        if self._deferred:
            self._deferred.append(effect)
        elif isinstance(effect, _DeferredSend):
            if self._triggers:
                self._triggers.on_effect(self._node_id, effect.send)
            self._send(effect.send, effect.step)
        elif isinstance(effect, control_channel.NodeStateResponse):
            self.channel.send(effect)
        else:
            self._log(format_log_event(effect.kind, effect.data))
            if effect.kind == "role":
                role = effect.data["role"], effect.data["epoch"], effect.data.get("group", 0)
                reason = str(effect.data.get("reason", ""))
                self.channel.send(control_channel.RoleReport(*role, reason))
            elif effect.kind == "state":
                self.channel.send(control_channel.TriggerReport(effect.data["state"]))
            elif effect.kind == "members":
                report = control_channel.MembershipReport(
                    effect.data["members"],
                    effect.data["epoch"],
                    effect.data.get("chains", []),
                    effect.data.get("layout", []),
                    effect.data.get("reasons", {}),
                )
                self.channel.send(report)

    def _on_durable(self, sequence: int) -> None:
        """Send the messages and reports that were waiting for WAL records up to `sequence`."""
        deferred = self._deferred
        ready: list[Any] = []
        while deferred:
            head = deferred[0]
            if isinstance(head, int):
                if head > sequence:
                    break
                deferred.popleft()
            else:
                ready.append(deferred.popleft())
        # `_emit_or_defer` emits only while the queue is empty, so swap it out temporarily.
        remaining = deferred
        self._deferred = deque()
        for effect in ready:
            self._emit_or_defer(effect)
        self._deferred = remaining

    def _log(self, text: str) -> None:
        """Write a line to the node's log (stderr), after the history's time and the node's name."""
        time = max(0, self._clock.true_time() - self._warmup)
        sys.stderr.write(f"{time / SECOND:14.6f} {self._node_id} {text}\n")
        sys.stderr.flush()


def serve_node(build_system: SystemBuilder, control_fd: int) -> None:
    """Run one node until killed, or until the control pipe closes."""
    # Otherwise the WAL thread would wait up to 5 ms for the GIL after each sync.
    sys.setswitchinterval(0.0005)
    child_runtime.run_child_process(
        lambda: (NodeRuntime(asyncio.get_running_loop(), build_system).channel, None), control_fd
    )


class NodeTransport:
    """A node's connections to its peers and clients.

    `peers` holds each peer's real address, or the proxy's address for the link to it.
    """

    def __init__(
        self,
        node_id: NodeId,
        peers: Mapping[NodeId, SocketAddress],
        codec: FrameCodec,
        on_message: MessageCallback,
        listener: AuthenticatingListener,
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._codec = codec
        self._on_message = on_message
        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._peer_streams: dict[NodeId, ReconnectingStream] = {}
        self._client_connection: FramedConnection | None = None

    async def listen(self, address: str, ports: tuple[int, int]) -> tuple[int, int]:
        """Listen for peers and clients and return the ports, or raise InfrastructureError.

        `ports` and the result are `(peer port, client port)`. A requested port of 0 selects a free
        one.
        """
        purpose = f"node {self._node_id} needs this port"
        peer_port = await self._listener.listen(
            self._create_connection, (address, ports[0]), purpose
        )
        client_port = await self._listener.listen(
            self._create_client_connection, (address, ports[1]), purpose
        )
        return peer_port, client_port

    async def connect(self) -> None:
        """Connect to all peers. Unreachable ones are retried in the background."""
        for peer, address in self._peers.items():
            self._peer_streams[peer] = ReconnectingStream(
                self._listener.secret, address, self._codec, self._on_message
            )
        with contextlib.suppress(TimeoutError):  # Across a partition, an attempt gets no response.
            async with asyncio.timeout(INITIAL_CONNECT_TIMEOUT_S):
                await asyncio.gather(
                    *(connection.wait_first_attempt() for connection in self._peer_streams.values())
                )

    def send(self, target: NodeId, message: Message, sent: Nanos) -> None:
        """Send a message to a peer, to this node itself, or to a client."""
        connection = self._peer_streams.get(target)
        if connection is not None:
            connection.send(self._node_id, message, sent)
        elif target == self._node_id:
            self._loop.call_soon(self._on_message, target, message, sent)
        elif self._client_connection is not None:
            self._client_connection.send(target, message, sent)

    def _create_connection(self) -> FramedConnection:
        return FramedConnection(self._codec, self._on_message)

    def _create_client_connection(self) -> FramedConnection:
        self._client_connection = self._create_connection()
        return self._client_connection
