"""The clients of a run: their cores, their timers, and one connection to each node.

To a node of a foreign database that is a `ExternalClientGateway`, where messages become calls of its library.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.contracts.driver import ClientFactory, DriverConfig, InvokeCommand
from weaklink.harness.contracts.external_system import (
    ExternalClient,
    ExternalSystem,
    GatewayCancel,
    GatewayObservation,
    GatewayRequest,
    GatewayResponse,
    GatewayStarted,
    NodeAddresses,
    complete_from_exception,
    format_client_error,
)
from weaklink.harness.contracts.state_machine import (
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
from weaklink.harness.drivers.live.adapter_calls import check_return_type
from weaklink.harness.drivers.live.clocks import MonotonicClock, NamedTimers
from weaklink.harness.drivers.live.network.connections import (
    FrameCodec,
    ReconnectingStream,
    SocketAddress,
)
from weaklink.harness.drivers.live.stdio_cluster import StdioCluster, StdioConnection
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, Op, fail

RECONNECT_TIMEOUT_S = 0.3  # seconds
CLOSE_TIMEOUT_S = 2.0  # seconds for a client of the library to let go


class LiveClient:
    """One process, or several that share it: core and timers."""

    __slots__ = ("name", "state_machine", "timers")

    def __init__(
        self, name: NodeId, state_machine: ClientStateMachine, timers: NamedTimers
    ) -> None:
        self.name = name
        self.state_machine = state_machine
        self.timers = timers


class LiveClientPool:
    """All client processes. `completed` takes every completed operation, `observed` the lines that
    complete nothing."""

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
        self._client_id_by_group: dict[int, NodeId] = {}  # names, by the first thread of a group
        self._connections: dict[
            NodeId, ReconnectingStream | ExternalClientGateway | StdioConnection
        ] = {}
        self._admin_client: LiveClient | None = None
        self._admin_client_count = 0
        self._admin_completion: asyncio.Future[Op] = self._loop.create_future()

    async def connect_external(self, system: ExternalSystem, addresses: NodeAddresses) -> None:
        """A foreign database: its nodes are asked through gateways. Returns once the clients have
        begun that take long for it. Raises InfrastructureError."""
        gateways = {
            node: ExternalClientGateway(system, node, addresses, partial(self._on_message, node))
            for node in addresses
        }
        self._connections.update(gateways)
        if system.client_settings.slow_start:
            nodes = self._config.system.nodes
            count = self._config.concurrency // self._config.pipeline
            await asyncio.gather(
                *(gateways[nodes[i % len(nodes)]].open_spare_session() for i in range(count))
            )

    def connect_stdio(self, cluster: StdioCluster) -> None:
        """Programs that speak by lines are asked through the cluster."""
        for node in self._config.system.nodes:
            self._connections[node] = cluster.connect(node, self._on_message)

    async def wait_closed(self) -> None:
        """After `close`: what gateways had opened is gone."""
        gateways = [
            connection
            for connection in self._connections.values()
            if isinstance(connection, ExternalClientGateway)
        ]
        await asyncio.gather(*(gateway.wait_closed() for gateway in gateways))

    async def connect_state_machines(
        self, addresses: Mapping[NodeId, SocketAddress], secret: bytes
    ) -> None:
        """Connect to every node, or to the proxy that stands before it; `secret` is the run's."""
        connections = {
            node: ReconnectingStream(secret, address, self._codec, partial(self._on_message, node))
            for node, address in addresses.items()
        }
        self._connections.update(connections)
        await asyncio.gather(
            *(connection.wait_first_attempt() for connection in connections.values())
        )

    async def wait_for_reconnect(self, node: NodeId) -> None:
        """Wait a moment until a node that has started again is connected, as a proxy would be; it
        may be cut off."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECONNECT_TIMEOUT_S):
                await self._connections[node].wait_connected()

    def invoke(self, command: InvokeCommand) -> None:
        """Give an operation to the client of its process, which is made when first needed, or to
        that of its group of threads."""
        op, pipeline = command.op, self._config.pipeline
        group = command.thread - command.thread % pipeline
        client_id = self._client_id_by_group.get(group, f"c{op.process}")
        client = self._clients.get(client_id) or self._create_workload_client(
            client_id, group // pipeline
        )
        if pipeline > 1:
            self._client_id_by_group[group] = client_id
        self._apply_effects(client, client.state_machine.invoke(op, self._clock.now()))

    async def invoke_admin_op(self, op: Op, home_node: NodeId) -> Op:
        """Let an administrator's client do this, who turns to `home_node` first if it is new; the
        completion. It is no client of the test: nothing of it is recorded."""
        client = self._admin_client
        if client is None:
            self._admin_client_count += 1
            client_id = f"admin{self._admin_client_count}"
            client = self._admin_client = self._create_client(
                client_id, home_node, self._config.system.client
            )
        self._admin_completion = self._loop.create_future()
        self._apply_effects(client, client.state_machine.invoke(op, self._clock.now()))
        return await self._admin_completion

    def close(self) -> None:
        """Stop all timers and close all connections."""
        for client in self._clients.values():
            client.timers.close()
        for connection in self._connections.values():
            connection.close()

    def _create_workload_client(self, client_id: NodeId, index: int) -> LiveClient:
        nodes = self._config.system.nodes
        return self._create_client(client_id, nodes[index % len(nodes)], self._config.create_client)

    def _create_client(
        self, client_id: NodeId, home_node: NodeId, factory: ClientFactory
    ) -> LiveClient:
        state_machine = factory(client_id, home_node, random_stream(self._config.seed, client_id))
        timers = NamedTimers(self._loop, self._clock, partial(self._on_timer, client_id))
        client = self._clients[client_id] = LiveClient(client_id, state_machine, timers)
        return client

    def _on_message(self, node: NodeId, client_id: NodeId, message: Message) -> None:
        client = self._clients.get(client_id)
        if client is not None:  # else it has retired
            self._apply_effects(
                client, client.state_machine.receive(node, message, self._clock.now())
            )

    def _on_timer(self, client_id: NodeId, timer: str, now: Nanos) -> None:
        client = self._clients[client_id]
        self._apply_effects(client, client.state_machine.on_timer(timer, now))

    def _apply_effects(self, client: LiveClient, effects: Iterable[Effect]) -> None:
        outputs: list[CompleteOp | RecordObservation] = []  # in the core's order
        for effect in effects:
            if isinstance(effect, Send):
                connection = self._connections.get(effect.to)
                if connection is not None:
                    connection.send(client.name, effect.message)
            elif isinstance(effect, SetTimer):
                client.timers.set(effect.name, effect.delay)
            elif isinstance(effect, CancelTimer):
                client.timers.cancel(effect.name)
            elif isinstance(effect, CompleteOp | RecordObservation):
                outputs.append(effect)
            else:
                assert isinstance(effect, ReportState), f"a client cannot do {effect!r}"
        is_admin = client is self._admin_client
        for effect in outputs:
            if is_admin:
                self._on_admin_output(client, effect)
            elif isinstance(effect, RecordObservation):
                self._on_observation(effect.op)
            else:
                if effect.op.type == INFO and self._config.pipeline == 1:
                    self._retire_client(client)
                self._on_completion(effect.op)

    def _on_admin_output(self, client: LiveClient, effect: CompleteOp | RecordObservation) -> None:
        if isinstance(effect, RecordObservation):
            return
        if effect.op.type == INFO:
            self._admin_client = None
            self._retire_client(client)
        if not self._admin_completion.done():
            self._admin_completion.set_result(effect.op)

    def _retire_client(self, client: LiveClient) -> None:
        """Nobody knows what came of its operation: this client is never used again."""
        client.timers.close()
        del self._clients[client.name]
        for connection in self._connections.values():
            if isinstance(connection, ExternalClientGateway):
                connection.release_client(client.name)


class _GatewaySession:
    """A client of the library, or its being opened; and its operations that are open."""

    def __init__(self, open_task: asyncio.Task[ExternalClient]) -> None:
        self.open_task = open_task
        self.op_tasks: set[asyncio.Task[None]] = set()
        self.lock = asyncio.Lock()  # of clients that are slow to start, which several may share


class ExternalClientGateway:
    """All clients' way to one node of a foreign database; `received(name, message)` takes answers.

    To `LiveClientPool` it is a connection like that to a node of ours: what is sent comes back as an
    answer, later, or never. Each client has a client of the library, opened when it first asks;
    operations that name the node have another, so that what one session has seen does not hold back
    the other. Operations of one client are begun in the order in which they were sent.

    Clients that are slow to start are few: operations that name the node take turns at those that
    are there, and who retires leaves theirs to the next.
    """

    def __init__(
        self,
        system: ExternalSystem,
        node: NodeId,
        addresses: NodeAddresses,
        on_message: Callable[[NodeId, Message], None],
    ) -> None:
        self._system, self._node, self._addresses = system, node, addresses
        self._on_message = on_message
        self._sessions: dict[tuple[NodeId, bool], _GatewaySession] = {}
        self._spare_sessions: list[_GatewaySession] = []  # of clients that are slow to start
        self._op_tasks: dict[tuple[NodeId, int], asyncio.Task[None]] = {}  # by name and token
        self._close_tasks: set[asyncio.Task[None]] = set()

    def send(self, client_id: NodeId, message: Message) -> None:
        """Begin an operation, or stop one that nobody waits for."""
        if isinstance(message, GatewayCancel):
            if task := self._op_tasks.pop((client_id, message.request_id), None):
                task.cancel()
            return
        assert isinstance(message, GatewayRequest)
        if message.pinned and self._system.client_settings.slow_start:
            session = self._get_least_busy_session()
        else:
            session = self._get_session(client_id, pinned=message.pinned)
        task = asyncio.create_task(self._handle_request(client_id, session, message))
        self._op_tasks[client_id, message.request_id] = task
        session.op_tasks.add(task)
        task.add_done_callback(
            lambda done: self._on_op_task_done(session, (client_id, message.request_id), done)
        )

    async def wait_connected(self) -> None:
        """Nothing to wait for: clients connect when they ask."""

    async def open_spare_session(self) -> None:
        """Open a client for whoever asks first. Raises InfrastructureError."""
        session = _GatewaySession(asyncio.create_task(self._open_client("", pinned=False)))
        self._spare_sessions.append(session)
        try:
            await session.open_task
        except OSError as error:
            raise InfrastructureError(
                f"no client can be started: {format_client_error(error)}",
                code=ErrorCode.CLIENT_START_FAILED,
                output=format_client_error(error),
            ) from error

    def release_client(self, client_id: NodeId) -> None:
        """Close a client that has retired; one that is slow to start goes on with another name."""
        for pinned in (False, True):
            session = self._sessions.pop((client_id, pinned), None)
            if session is not None and self._system.client_settings.slow_start:
                self._spare_sessions.append(session)
            elif session is not None:
                self._start_closing(session)

    def close(self) -> None:
        """Begin to close all clients."""
        for session in (*self._sessions.values(), *self._spare_sessions):
            self._start_closing(session)
        self._sessions.clear()
        self._spare_sessions.clear()

    def _start_closing(self, session: _GatewaySession) -> None:
        task = asyncio.create_task(_close_session(session))
        self._close_tasks.add(task)
        task.add_done_callback(self._close_tasks.discard)

    async def wait_closed(self) -> None:
        """Wait until all clients are closed, or their time is up."""
        await asyncio.gather(*self._close_tasks, return_exceptions=True)

    def _get_session(self, client_id: NodeId, *, pinned: bool) -> _GatewaySession:
        """The client of the library; another one, where opening the last came to nothing."""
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
        """Any client that is there, or is being opened."""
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
        def on_observation(op: Op) -> None:
            self._on_message(client_id, GatewayObservation(op))

        return await self._system.open_client(
            client_id, self._node, self._addresses, on_observation, pinned=pinned
        )

    async def _handle_request(
        self, client_id: NodeId, session: _GatewaySession, request: GatewayRequest
    ) -> None:
        try:
            client = await asyncio.shield(session.open_task)
        except Exception as error:  # whatever a library raises: nothing was sent
            completion = fail(request.op, ["unavailable", format_client_error(error)])
        else:
            if self._system.client_settings.slow_start:
                async with session.lock:
                    self._on_message(client_id, GatewayStarted(request.request_id))
                    completion = await self._invoke(client, request.op)
            else:
                completion = await self._invoke(client, request.op)
        self._on_message(client_id, GatewayResponse(request.request_id, completion))

    async def _invoke(self, client: ExternalClient, op: Op) -> Op:
        try:
            completion = await client.invoke(op)
        except Exception as error:  # an answer that the client did not expect
            return complete_from_exception(op, error, self._system.client_settings.read_operations)
        return check_return_type(completion, client, "invoke", Op)

    def _on_op_task_done(
        self, session: _GatewaySession, key: tuple[NodeId, int], task: asyncio.Task[None]
    ) -> None:
        """A bug of ours ends the run: an operation must have an outcome."""
        session.op_tasks.discard(task)
        self._op_tasks.pop(key, None)
        if not task.cancelled() and task.exception() is not None:
            context = {"message": f"a client of {self._node} broke", "exception": task.exception()}
            asyncio.get_running_loop().call_exception_handler(context)


def _has_failed(open_task: asyncio.Task[ExternalClient]) -> bool:
    return open_task.done() and (open_task.cancelled() or open_task.exception() is not None)


async def _close_session(session: _GatewaySession) -> None:
    """Stop what is open, then let go; what cannot let go in time is left."""
    for task in list(session.op_tasks):
        task.cancel()
    session.open_task.cancel()
    if session.op_tasks:  # a library may go on though it was cancelled, and connect once more
        await asyncio.wait(session.op_tasks, timeout=CLOSE_TIMEOUT_S / 4)
    with contextlib.suppress(Exception, asyncio.CancelledError):
        async with asyncio.timeout(CLOSE_TIMEOUT_S):
            client = await session.open_task
            await client.close()
