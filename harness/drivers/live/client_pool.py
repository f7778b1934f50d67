"""The clients of a live run: their state machines, timers and one connection to each node.

For an external system, the connection is an `ExternalClientGateway`, which turns messages into
calls to the system's client library.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import FatalClientError, InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.clients.outcome import complete_from_exception
from weaklink.harness.drivers.live.capture.writer import (
    COMPLETE,
    DISCARD,
    INVOKE,
    RECEIVE,
    SEND,
    TIMER,
    CaptureWriter,
)
from weaklink.harness.drivers.live.client_timeouts import TimeoutExtensions
from weaklink.harness.drivers.live.clocks.clocks_and_timers import MonotonicClock, NamedTimers
from weaklink.harness.drivers.live.links.connections import (
    FrameCodec,
    ReconnectingStream,
    SocketAddress,
)
from weaklink.harness.drivers.live.programs.adapter_calls import check_return_type
from weaklink.harness.drivers.live.programs.stdio_cluster import StdioCluster, StdioConnection
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import CLIENT_DIED, INFO, Op, fail
from weaklink.harness.interfaces.driver import ClientFactory, DriverConfig, InvokeCommand
from weaklink.harness.interfaces.external_system import (
    ClientProvider,
    ExternalClient,
    format_client_error,
)
from weaklink.harness.interfaces.gateway_client import (
    TIMEOUT_TIMER,
    GatewayCancel,
    GatewayObservation,
    GatewayRequest,
    GatewayResponse,
    GatewayStarted,
)
from weaklink.harness.interfaces.node_address import NodeAddresses
from weaklink.harness.interfaces.state_machine import (
    ASKED_TAIL,
    CancelTimer,
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    ReportState,
    Send,
    SetTimer,
)

RECONNECT_TIMEOUT_S = 0.3
CLOSE_TIMEOUT_S = 2.0  # For a library client to close.


class LiveClient:
    """A client's state machine and timers. With pipelining, several processes share one.

    Attributes:
        invoked_at: When its latest operation began.
        extra_time: What that operation gets in addition to its timeout.
    """

    __slots__ = ("extra_time", "invoked_at", "name", "state_machine", "timers")

    def __init__(
        self, name: NodeId, state_machine: ClientStateMachine, timers: NamedTimers
    ) -> None:
        self.name = name
        self.state_machine = state_machine
        self.timers = timers
        self.invoked_at: Nanos = 0
        self.extra_time: Nanos = 0


class LiveClientPool:
    """Runs all clients of a live run.

    Args:
        on_completion: Called with each completed operation.
        on_observation: Called with each history entry that is not a completion.
    """

    def __init__(
        self,
        config: DriverConfig,
        clock: MonotonicClock,
        on_completion: Callable[[Op], None],
        on_observation: Callable[[Op], None],
    ) -> None:
        self._config = config
        self._clock = clock
        self._on_completion = on_completion
        self._on_observation = on_observation
        self._loop = asyncio.get_running_loop()
        self._codec = FrameCodec(config.system.message)
        self._clients: dict[NodeId, LiveClient] = {}
        self._client_id_by_group: dict[int, NodeId] = {}  # Keyed by the group's first thread.
        self._connections: dict[
            NodeId, ReconnectingStream | ExternalClientGateway | StdioConnection
        ] = {}
        self._receivers: dict[NodeId, Callable[[Message], None]] = {}
        self._idle_admins: list[LiveClient] = []
        # For every admin client so far, the completion of its latest operation.
        self._admin_completions: dict[NodeId, asyncio.Future[Op]] = {}
        self.tail_queries: list[Nanos] = []  # The time of each ASKED_TAIL report.
        self.timeouts = TimeoutExtensions(0)
        self._is_external = False
        self._capture: CaptureWriter | None = None
        # The history index of each process's pending invocation, if there is a capture.
        self._pending_indices: dict[object, int] = {}

    async def connect_external(self, provider: ClientProvider, addresses: NodeAddresses) -> None:
        """Connect the clients to an external system, with one `ExternalClientGateway` per node.

        If the system's client library is slow to start, also open its clients in advance and wait
        for them.

        Raises:
            InfrastructureError: If such a client cannot be started.
        """
        gateways = {
            node: ExternalClientGateway(provider, node, addresses, partial(self._on_message, node))
            for node in addresses
        }
        self._connections.update(gateways)
        self.timeouts = TimeoutExtensions(provider.client_settings.timeout)
        self._is_external = True
        if provider.client_settings.slow_start:
            nodes = self._config.system.nodes
            count = self._config.concurrency // self._config.pipeline
            await asyncio.gather(
                *(gateways[nodes[i % len(nodes)]].open_spare_session() for i in range(count))
            )

    def connect_stdio(self, cluster: StdioCluster) -> None:
        """Connect the clients to nodes that exchange messages over stdin and stdout."""
        for node in self._config.system.nodes:
            self._connections[node] = cluster.connect(node, self._on_message)

    async def wait_closed(self) -> None:
        """Wait until all connections to an external system have closed. Call `close` first."""
        gateways = [
            connection
            for connection in self._connections.values()
            if isinstance(connection, ExternalClientGateway)
        ]
        await asyncio.gather(*(gateway.wait_closed() for gateway in gateways))

    async def connect_state_machines(
        self,
        addresses: Mapping[NodeId, SocketAddress],
        secret: bytes,
        capture: CaptureWriter | None,
    ) -> None:
        """Connect to each node or its proxy, authenticating with the run's `secret`.

        The pool writes the clients' steps and messages to `capture`, and closes it.
        """
        self._capture = capture
        connections = {
            node: ReconnectingStream(secret, address, self._codec, partial(self._on_message, node))
            for node, address in addresses.items()
        }
        self._connections.update(connections)
        await asyncio.gather(
            *(connection.wait_first_attempt() for connection in connections.values())
        )

    async def wait_for_reconnect(self, node: NodeId) -> None:
        """Wait until the clients have reconnected to a restarted node, or a short timeout passes.

        A timeout is not an error, because the node may still be partitioned.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECONNECT_TIMEOUT_S):
                await self._connections[node].wait_connected()

    def invoke(self, command: InvokeCommand) -> None:
        """Pass an operation to the client of its process, creating the client on first use.

        With pipelining, a group of threads shares one client.
        """
        op = command.op
        pipeline = self._config.pipeline
        group = command.thread - command.thread % pipeline
        client_id = self._client_id_by_group.get(group, f"c{op.process}")
        client = self._clients.get(client_id) or self._create_workload_client(
            client_id, group // pipeline
        )
        if pipeline > 1:
            self._client_id_by_group[group] = client_id
        step = 0
        if self._capture:
            self._pending_indices[op.process] = op.index
            step = self._capture.append(INVOKE, 0, client_id, "", 0, op.index)
        client.invoked_at = self._clock.now()
        if self._is_external:
            client.extra_time = self.timeouts.find_extra_time(op)
        self._apply_effects(client, client.state_machine.invoke(op, client.invoked_at), step)

    async def invoke_admin_op(self, op: Op, home_node: NodeId) -> Op:
        """Run an administrative operation on a dedicated client, and return its completion.

        The operation is not recorded in the history. If that client has to be created, it contacts
        `home_node` first.
        """
        if self._idle_admins:
            client = self._idle_admins.pop()
        else:
            client_id = f"admin{len(self._admin_completions) + 1}"
            client = self._create_client(client_id, home_node, self._config.system.client)
        self._admin_completions[client.name] = self._loop.create_future()
        self._apply_effects(client, client.state_machine.invoke(op, self._clock.now()), step=0)
        return await self._admin_completions[client.name]

    def add_receiver(self, client_id: NodeId, on_message: Callable[[Message], None]) -> None:
        """Pass the messages for a client that runs outside this pool to `on_message`."""
        self._receivers[client_id] = on_message

    def remove_receiver(self, client_id: NodeId) -> None:
        """Discard further messages for a client of `add_receiver`."""
        del self._receivers[client_id]

    def send(self, client_id: NodeId, node: NodeId, message: Message) -> None:
        """Send a message from a client of `add_receiver`. It is lost if the node is down."""
        self._connections[node].send(client_id, message)

    def close(self) -> None:
        """Stop all timers and close all connections."""
        for client in self._clients.values():
            client.timers.close()
        for connection in self._connections.values():
            connection.close()
        if self._capture:
            self._capture.close()

    def _create_workload_client(self, client_id: NodeId, index: int) -> LiveClient:
        """Create a client for the workload. `index` selects its home node, round-robin."""
        nodes = self._config.system.nodes
        return self._create_client(client_id, nodes[index % len(nodes)], self._config.create_client)

    def _create_client(
        self, client_id: NodeId, home_node: NodeId, factory: ClientFactory
    ) -> LiveClient:
        state_machine = factory(client_id, home_node, random_stream(self._config.seed, client_id))
        timers = NamedTimers(self._loop, self._clock, partial(self._on_timer, client_id))
        client = self._clients[client_id] = LiveClient(client_id, state_machine, timers)
        return client

    def _on_message(
        self, node: NodeId, client_id: NodeId, message: Message, sent: Nanos = 0
    ) -> None:
        """Deliver a message from `node` to a client, unless that client has been discarded."""
        client = self._clients.get(client_id)
        step = 0
        if self._capture:
            kind = DISCARD if client is None else RECEIVE
            step = self._capture.append(kind, sent, client_id, node, 0, message)
        if client is not None:
            self._apply_effects(
                client, client.state_machine.receive(node, message, self._clock.now()), step
            )
        elif client_id in self._receivers:  # Otherwise the client has been retired.
            self._receivers[client_id](message)

    def _on_timer(self, client_id: NodeId, timer: str, now: Nanos) -> None:
        """Tell a client's state machine that its timer has fired, and execute the effects."""
        client = self._clients[client_id]
        step = 0
        if self._capture:
            step = self._capture.append(TIMER, 0, client_id, "", 0, timer)
        self._apply_effects(client, client.state_machine.on_timer(timer, now), step)

    def _apply_effects(self, client: LiveClient, effects: Iterable[Effect], step: Nanos) -> None:
        """Execute the effects that a client's state machine returned.

        Messages are sent and timers are updated first. Completions and observations are reported
        afterwards. `step` is the capture time of the step that returned the effects, or 0.
        """
        outputs: list[CompleteOp | RecordObservation] = []  # In the order of the effects.
        for effect in effects:
            if isinstance(effect, Send):
                connection = self._connections.get(effect.to)
                if self._capture and isinstance(connection, ReconnectingStream):
                    sent = self._capture.append(
                        SEND, step, client.name, effect.to, 0, effect.message
                    )
                    connection.send(client.name, effect.message, sent)
                elif connection is not None:
                    connection.send(client.name, effect.message)
            elif isinstance(effect, SetTimer):
                extra_time = client.extra_time if effect.name == TIMEOUT_TIMER else 0
                client.timers.set(effect.name, effect.delay + extra_time)
            elif isinstance(effect, CancelTimer):
                client.timers.cancel(effect.name)
            elif isinstance(effect, (CompleteOp, RecordObservation)):
                outputs.append(effect)
            else:
                assert isinstance(effect, ReportState), (
                    f"a client returned an effect that only nodes may use: {effect!r}"
                )
                if effect.kind == ASKED_TAIL:
                    self.tail_queries.append(self._clock.now())
        if outputs:
            self._report_outputs(client, outputs, step)

    def _report_outputs(
        self, client: LiveClient, outputs: Iterable[CompleteOp | RecordObservation], step: Nanos
    ) -> None:
        is_admin = client.name in self._admin_completions
        for effect in outputs:
            if is_admin:
                self._on_admin_output(client, effect)
            elif isinstance(effect, RecordObservation):
                self._on_observation(effect.op)
            else:
                if self._capture:
                    index = self._pending_indices.pop(effect.op.process, None)
                    self._capture.append(COMPLETE, step, client.name, "", 0, index)
                self.timeouts.record(effect.op, self._clock.now() - client.invoked_at)
                if effect.op.type == INFO and self._config.pipeline == 1:
                    self._retire_client(client, has_crashed=effect.op.error == CLIENT_DIED)
                self._on_completion(effect.op)

    def _on_admin_output(self, client: LiveClient, effect: CompleteOp | RecordObservation) -> None:
        """Pass an administrative operation's completion to `invoke_admin_op`. Ignore observations.

        After an indeterminate completion, the administrative client is discarded.
        """
        if isinstance(effect, RecordObservation):
            return
        if effect.op.type == INFO:
            self._retire_client(client)
        else:
            self._idle_admins.append(client)
        if not (completion := self._admin_completions[client.name]).done():
            completion.set_result(effect.op)

    def _retire_client(self, client: LiveClient, *, has_crashed: bool = False) -> None:
        """Discard a client permanently, because its last operation is indeterminate."""
        client.timers.close()
        del self._clients[client.name]
        for connection in self._connections.values():
            if isinstance(connection, ExternalClientGateway):
                connection.release_client(client.name, has_crashed=has_crashed)


class _GatewaySession:
    """A library client, which may still be opening, and its pending operations."""

    def __init__(self, open_task: asyncio.Task[ExternalClient]) -> None:
        self.open_task = open_task
        self.op_tasks: set[asyncio.Task[None]] = set()
        self.lock = asyncio.Lock()  # Serializes the operations of a shared slow-start client.


class ExternalClientGateway:
    """Connects all clients to one node of an external system through its client library.

    `LiveClientPool` treats it like a connection to a state machine: a request is answered later
    through `on_message(client_id, message)`, or never. Each client gets a library client (a
    session) on its first request. Operations that are pinned to the node use a second session, so
    that what one session has seen does not constrain the other. A client's operations start in the
    order in which they were sent.

    Library clients that are slow to start are reused: pinned operations take turns on the existing
    sessions, and a retired client leaves its session to the next client.
    """

    def __init__(
        self,
        provider: ClientProvider,
        node: NodeId,
        addresses: NodeAddresses,
        on_message: Callable[[NodeId, Message], None],
    ) -> None:
        """Prepare to run operations on `node` through the clients of `provider`.

        `addresses` says how clients reach each node. Responses are passed to `on_message(client_id,
        message)`.
        """
        self._provider = provider
        self._node = node
        self._addresses = addresses
        self._on_message = on_message
        self._loop = asyncio.get_running_loop()
        self._sessions: dict[tuple[NodeId, bool], _GatewaySession] = {}
        self._spare_sessions: list[_GatewaySession] = []  # Only for slow-start clients.
        # By client and request ID.
        self._op_tasks: dict[tuple[NodeId, int], asyncio.Task[None]] = {}
        self._close_tasks: set[asyncio.Task[None]] = set()

    def send(self, client_id: NodeId, message: Message) -> None:
        """Start the operation of a GatewayRequest, or cancel the one that a GatewayCancel names."""
        if isinstance(message, GatewayCancel):
            if task := self._op_tasks.pop((client_id, message.request_id), None):
                task.cancel()
            return
        assert isinstance(message, GatewayRequest)
        if message.pinned and self._provider.client_settings.slow_start:
            session = self._get_least_busy_session()
        else:
            session = self._get_session(client_id, pinned=message.pinned)
        # This bypasses the loop's task factory, which only looks for the adapter's own tasks.
        task = asyncio.Task(self._handle_request(client_id, session, message), loop=self._loop)
        key = client_id, message.request_id
        self._op_tasks[key] = task
        session.op_tasks.add(task)
        task.add_done_callback(partial(self._on_op_task_done, session, key))

    async def wait_connected(self) -> None:
        """Return immediately, because each client connects to the node on its first request."""

    async def open_spare_session(self) -> None:
        """Open a client library connection in advance, for the next client that needs one.

        Raises:
            InfrastructureError: If the connection cannot be opened.
        """
        session = _GatewaySession(asyncio.create_task(self._open_client("", pinned=False)))
        self._spare_sessions.append(session)
        try:
            await session.open_task
        except OSError as error:
            raise InfrastructureError(
                f"cannot start a client: {format_client_error(error)}",
                code=ErrorCode.CLIENT_START_FAILED,
                output=format_client_error(error),
            ) from error

    def release_client(self, client_id: NodeId, *, has_crashed: bool = False) -> None:
        """Release the database connections of a client that will not be used again.

        The connections are normally closed. If the system's client library is slow to start, they
        are kept for later clients instead, unless the workload crashed the client on purpose.
        """
        is_reusable = self._provider.client_settings.slow_start and not has_crashed
        for pinned in (False, True):
            session = self._sessions.pop((client_id, pinned), None)
            if session is not None and is_reusable:
                self._spare_sessions.append(session)
            elif session is not None:
                self._start_closing(session)

    def close(self) -> None:
        """Start closing all client library connections to the node, without waiting."""
        for session in (*self._sessions.values(), *self._spare_sessions):
            self._start_closing(session)
        self._sessions.clear()
        self._spare_sessions.clear()

    def _start_closing(self, session: _GatewaySession) -> None:
        """Close one client library connection in a background task that `wait_closed` awaits."""
        task = asyncio.create_task(_close_session(session))
        self._close_tasks.add(task)
        task.add_done_callback(self._close_tasks.discard)

    async def wait_closed(self) -> None:
        """Wait until all client library connections to the node have closed or timed out.

        A library may block again after its timeout has canceled it. That task ends with the loop.
        """
        if self._close_tasks:
            await asyncio.wait(self._close_tasks, timeout=2 * CLOSE_TIMEOUT_S)

    def _get_session(self, client_id: NodeId, *, pinned: bool) -> _GatewaySession:
        """Return a client's library connection, opening one if it has none or the last open failed.

        Operations that are `pinned` to this node use a separate connection from the client's other
        operations.
        """
        session = self._sessions.get((client_id, pinned))
        if session is None and self._spare_sessions:
            session = self._spare_sessions.pop()
        if session is None or _has_failed(session.open_task):
            session = _GatewaySession(
                asyncio.create_task(self._open_client(client_id, pinned=pinned))
            )
        self._sessions[client_id, pinned] = session
        return session

    def _get_least_busy_session(self) -> _GatewaySession:
        """Return the library connection with the fewest pending operations, or open one."""
        sessions = [
            session
            for session in (*self._spare_sessions, *self._sessions.values())
            if not _has_failed(session.open_task)
        ]
        if not sessions:
            sessions = [_GatewaySession(asyncio.create_task(self._open_client("", pinned=True)))]
            self._spare_sessions = sessions
        return min(sessions, key=lambda session: len(session.op_tasks))

    async def _open_client(self, client_id: NodeId, *, pinned: bool) -> ExternalClient:
        """Connect to the node with the system's client library, on behalf of `client_id`.

        With `pinned`, the new client sends operations only to this node.
        """

        def on_observation(op: Op) -> None:
            self._on_message(client_id, GatewayObservation(op))

        return await self._provider.open_client(
            client_id, self._node, self._addresses, on_observation, pinned=pinned
        )

    async def _handle_request(
        self, client_id: NodeId, session: _GatewaySession, request: GatewayRequest
    ) -> None:
        """Run a request's operation with the client library, and report its completion."""
        try:
            client = await asyncio.shield(session.open_task)
        except Exception as error:  # Nothing was sent, so the operation definitely failed.
            completion = fail(request.op, ["unavailable", format_client_error(error)])
        else:
            if self._provider.client_settings.slow_start:
                async with session.lock:
                    self._on_message(client_id, GatewayStarted(request.request_id))
                    completion = await self._invoke(client, request.op)
            else:
                completion = await self._invoke(client, request.op)
        self._on_message(client_id, GatewayResponse(request.request_id, completion))

    async def _invoke(self, client: ExternalClient, op: Op) -> Op:
        """Run an operation, and return its completion. An exception becomes a `fail` or `info`."""
        try:
            completion = await client.invoke(op)
        except FatalClientError:
            raise
        except Exception as error:  # For example, an unexpected response.
            return complete_from_exception(
                op, error, self._provider.client_settings.read_operations
            )
        return check_return_type(completion, client, "invoke", Op)

    def _on_op_task_done(
        self, session: _GatewaySession, key: tuple[NodeId, int], task: asyncio.Task[None]
    ) -> None:
        """Stop tracking a finished operation, which `key` identifies as `(client, request ID)`.

        If its task raised an exception, the operation has no completion, so the run is aborted.
        """
        session.op_tasks.discard(task)
        self._op_tasks.pop(key, None)
        if not task.cancelled() and task.exception() is not None:
            context = {
                "message": f"a client of {self._node} crashed",
                "exception": task.exception(),
            }
            asyncio.get_running_loop().call_exception_handler(context)


def _has_failed(open_task: asyncio.Task[ExternalClient]) -> bool:
    return open_task.done() and (open_task.cancelled() or open_task.exception() is not None)


async def _close_session(session: _GatewaySession) -> None:
    """Cancel the pending operations of a library client and close it, with a timeout."""
    for task in list(session.op_tasks):
        task.cancel()
    session.open_task.cancel()
    if session.op_tasks:  # A library may ignore the cancellation and reconnect.
        await asyncio.wait(session.op_tasks, timeout=CLOSE_TIMEOUT_S / 4)
    with contextlib.suppress(Exception, asyncio.CancelledError):  # Closing changes no outcome.
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            client = await session.open_task
            await client.close()
