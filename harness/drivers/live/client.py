"""The clients of a run: their cores, their timers, and one connection to each node.

To a node of a foreign database that is a `Gateway`, where messages become calls of its library.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import ClientFactory, Invoke, Setup
from weaklink.harness.contracts.external_system import (
    Answered,
    Asked,
    Begun,
    Dropped,
    ExternalClient,
    ExternalSystem,
    NodeAddresses,
    Told,
    error_text,
    outcome_of,
)
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    ClientCore,
    Complete,
    Effect,
    Message,
    Note,
    Observe,
    Send,
    SetTimer,
)
from weaklink.harness.drivers.live.adapter_calls import check_return_type
from weaklink.harness.drivers.live.clocks import Clock, Timers
from weaklink.harness.drivers.live.network.connections import Codec, Dial, Place
from weaklink.harness.drivers.live.stdio_cluster import Line, StdioCluster
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, Op, fail

REACH_LIMIT = 0.3  # seconds
CLOSING = 2.0  # seconds for a client of the library to let go


class Client:
    """One process, or several that share it: core and timers."""

    __slots__ = ("core", "name", "timers")

    def __init__(self, name: NodeId, core: ClientCore, timers: Timers) -> None:
        self.name = name
        self.core = core
        self.timers = timers


class Clients:
    """All client processes. `completed` takes every completed operation, `observed` the lines that
    complete nothing."""

    def __init__(
        self,
        setup: Setup,
        clock: Clock,
        completed: Callable[[Op], None],
        observed: Callable[[Op], None],
    ) -> None:
        self._setup = setup
        self._clock = clock
        self._completed = completed
        self._observed = observed
        self._loop = asyncio.get_running_loop()
        self._codec = Codec(setup.system.message)
        self._clients: dict[NodeId, Client] = {}
        self._shared: dict[int, NodeId] = {}  # names, by the first thread of a group
        self._connections: dict[NodeId, Dial | Gateway | Line] = {}
        self._administrator: Client | None = None
        self._administrators = 0
        self._administered: asyncio.Future[Op] = self._loop.create_future()

    async def enter(self, database: ExternalSystem, places: NodeAddresses) -> None:
        """A foreign database: its nodes are asked through gateways. Returns once the clients have
        begun that take long for it. Raises InfrastructureError."""
        gateways = {
            node: Gateway(database, node, places, partial(self._received, node)) for node in places
        }
        self._connections.update(gateways)
        if database.client_settings.slow_start:
            nodes = self._setup.system.nodes
            count = self._setup.concurrency // self._setup.pipeline
            await asyncio.gather(*(gateways[nodes[i % len(nodes)]].begin() for i in range(count)))

    def join(self, cluster: StdioCluster) -> None:
        """Programs that speak by lines are asked through the cluster."""
        for node in self._setup.system.nodes:
            self._connections[node] = cluster.connect(node, self._received)

    async def closed(self) -> None:
        """After `close`: what gateways had opened is gone."""
        gateways = [
            connection
            for connection in self._connections.values()
            if isinstance(connection, Gateway)
        ]
        await asyncio.gather(*(gateway.closed() for gateway in gateways))

    async def connect(self, places: Mapping[NodeId, Place], secret: bytes) -> None:
        """Connect to every node, or to the proxy that stands before it; `secret` is the run's."""
        dials = {
            node: Dial(secret, place, self._codec, partial(self._received, node))
            for node, place in places.items()
        }
        self._connections.update(dials)
        await asyncio.gather(*(dial.tried() for dial in dials.values()))

    async def reach(self, node: NodeId) -> None:
        """Wait a moment until a node that has started again is connected, as a proxy would be; it
        may be cut off."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REACH_LIMIT):
                await self._connections[node].up()

    def invoke(self, command: Invoke) -> None:
        """Give an operation to the client of its process, which is made when first needed, or to
        that of its group of threads."""
        op, pipeline = command.op, self._setup.pipeline
        group = command.thread - command.thread % pipeline
        name = self._shared.get(group, f"c{op.process}")
        client = self._clients.get(name) or self._hire(name, group // pipeline)
        if pipeline > 1:
            self._shared[group] = name
        self._carry_out(client, client.core.invoke(op, self._clock.now()))

    async def administer(self, op: Op, home: NodeId) -> Op:
        """Let an administrator's client do this, who turns to `home` first if it is new; the
        completion. It is no client of the test: nothing of it is recorded."""
        client = self._administrator
        if client is None:
            self._administrators += 1
            name = f"admin{self._administrators}"
            client = self._administrator = self._make(name, home, self._setup.system.client)
        self._administered = self._loop.create_future()
        self._carry_out(client, client.core.invoke(op, self._clock.now()))
        return await self._administered

    def close(self) -> None:
        """Stop all timers and close all connections."""
        for client in self._clients.values():
            client.timers.close()
        for connection in self._connections.values():
            connection.close()

    def _hire(self, name: NodeId, place: int) -> Client:
        nodes = self._setup.system.nodes
        return self._make(name, nodes[place % len(nodes)], self._setup.create_client)

    def _make(self, name: NodeId, home: NodeId, create: ClientFactory) -> Client:
        core = create(name, home, stream(self._setup.seed, name))
        timers = Timers(self._loop, self._clock, partial(self._fired, name))
        client = self._clients[name] = Client(name, core, timers)
        return client

    def _received(self, node: NodeId, name: NodeId, message: Message) -> None:
        client = self._clients.get(name)
        if client is not None:  # else it has retired
            self._carry_out(client, client.core.receive(node, message, self._clock.now()))

    def _fired(self, name: NodeId, timer: str, now: Nanos) -> None:
        client = self._clients[name]
        self._carry_out(client, client.core.timer(timer, now))

    def _carry_out(self, client: Client, effects: Iterable[Effect]) -> None:
        answers: list[Complete | Observe] = []  # in the core's order
        for effect in effects:
            if isinstance(effect, Send):
                connection = self._connections.get(effect.to)
                if connection is not None:
                    connection.send(client.name, effect.message)
            elif isinstance(effect, SetTimer):
                client.timers.set(effect.name, effect.delay)
            elif isinstance(effect, CancelTimer):
                client.timers.cancel(effect.name)
            elif isinstance(effect, Complete | Observe):
                answers.append(effect)
            else:
                assert isinstance(effect, Note), f"a client cannot do {effect!r}"
        is_administrator = client is self._administrator
        for effect in answers:
            if is_administrator:
                self._heard_by_administrator(client, effect)
            elif isinstance(effect, Observe):
                self._observed(effect.op)
            else:
                if effect.op.type == INFO and self._setup.pipeline == 1:
                    self._dismiss(client)
                self._completed(effect.op)

    def _heard_by_administrator(self, client: Client, effect: Complete | Observe) -> None:
        if isinstance(effect, Observe):
            return
        if effect.op.type == INFO:
            self._administrator = None
            self._dismiss(client)
        if not self._administered.done():
            self._administered.set_result(effect.op)

    def _dismiss(self, client: Client) -> None:
        """Nobody knows what came of its operation: this client is never used again."""
        client.timers.close()
        del self._clients[client.name]
        for connection in self._connections.values():
            if isinstance(connection, Gateway):
                connection.forget(client.name)


class _Session:
    """A client of the library, or its being opened; and its operations that are open."""

    def __init__(self, opening: asyncio.Task[ExternalClient]) -> None:
        self.opening = opening
        self.running: set[asyncio.Task[None]] = set()
        self.turn = asyncio.Lock()  # of clients that are slow to start, which several may share


class Gateway:
    """All clients' way to one node of a foreign database; `received(name, message)` takes answers.

    To `Clients` it is a connection like that to a node of ours: what is sent comes back as an
    answer, later, or never. Each client has a client of the library, opened when it first asks;
    operations that name the node have another, so that what one session has seen does not hold back
    the other. Operations of one client are begun in the order in which they were sent.

    Clients that are slow to start are few: operations that name the node take turns at those that
    are there, and who retires leaves theirs to the next.
    """

    def __init__(
        self,
        database: ExternalSystem,
        node: NodeId,
        places: NodeAddresses,
        received: Callable[[NodeId, Message], None],
    ) -> None:
        self._database, self._node, self._places = database, node, places
        self._received = received
        self._sessions: dict[tuple[NodeId, bool], _Session] = {}
        self._spare: list[_Session] = []  # of clients that are slow to start
        self._running: dict[tuple[NodeId, int], asyncio.Task[None]] = {}  # by name and token
        self._closing: set[asyncio.Task[None]] = set()

    def send(self, name: NodeId, message: Message) -> None:
        """Begin an operation, or stop one that nobody waits for."""
        if isinstance(message, Dropped):
            if task := self._running.pop((name, message.token), None):
                task.cancel()
            return
        assert isinstance(message, Asked)
        if message.pinned and self._database.client_settings.slow_start:
            session = self._least_busy()
        else:
            session = self._session(name, pinned=message.pinned)
        task = asyncio.create_task(self._carry_out(name, session, message))
        self._running[name, message.token] = task
        session.running.add(task)
        task.add_done_callback(lambda done: self._ended(session, (name, message.token), done))

    async def up(self) -> None:
        """Nothing to wait for: clients connect when they ask."""

    async def begin(self) -> None:
        """Open a client for whoever asks first. Raises InfrastructureError."""
        session = _Session(asyncio.create_task(self._open("", pinned=False)))
        self._spare.append(session)
        try:
            await session.opening
        except OSError as error:
            raise InfrastructureError(
                f"no client can be started: {error_text(error)}",
                code=ErrorCode.CLIENT_START_FAILED,
                output=error_text(error),
            ) from error

    def forget(self, name: NodeId) -> None:
        """Close a client that has retired; one that is slow to start goes on with another name."""
        for pinned in (False, True):
            session = self._sessions.pop((name, pinned), None)
            if session is not None and self._database.client_settings.slow_start:
                self._spare.append(session)
            elif session is not None:
                self._close(session)

    def close(self) -> None:
        """Begin to close all clients."""
        for session in (*self._sessions.values(), *self._spare):
            self._close(session)
        self._sessions.clear()
        self._spare.clear()

    def _close(self, session: _Session) -> None:
        task = asyncio.create_task(_close(session))
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    async def closed(self) -> None:
        """Wait until all clients are closed, or their time is up."""
        await asyncio.gather(*self._closing, return_exceptions=True)

    def _session(self, name: NodeId, *, pinned: bool) -> _Session:
        """The client of the library; another one, where opening the last came to nothing."""
        session = self._sessions.get((name, pinned))
        if session is None and self._spare:
            session = self._spare.pop()
        if session is None or _failed(session.opening):
            session = _Session(asyncio.create_task(self._open(name, pinned=pinned)))
        self._sessions[name, pinned] = session
        return session

    def _least_busy(self) -> _Session:
        """Any client that is there, or is being opened."""
        there = [it for it in (*self._spare, *self._sessions.values()) if not _failed(it.opening)]
        if not there:
            there = [_Session(asyncio.create_task(self._open("", pinned=True)))]
            self._spare = there
        return min(there, key=lambda session: len(session.running))

    async def _open(self, name: NodeId, *, pinned: bool) -> ExternalClient:
        def seen(op: Op) -> None:
            self._received(name, Told(op))

        return await self._database.open_client(name, self._node, self._places, seen, pinned=pinned)

    async def _carry_out(self, name: NodeId, session: _Session, asked: Asked) -> None:
        try:
            client = await asyncio.shield(session.opening)
        except Exception as error:  # whatever a library raises: nothing was sent
            done = fail(asked.op, ["unavailable", error_text(error)])
        else:
            if self._database.client_settings.slow_start:
                async with session.turn:
                    self._received(name, Begun(asked.token))
                    done = await self._invoke(client, asked.op)
            else:
                done = await self._invoke(client, asked.op)
        self._received(name, Answered(asked.token, done))

    async def _invoke(self, client: ExternalClient, op: Op) -> Op:
        try:
            completion = await client.invoke(op)
        except Exception as error:  # an answer that the client did not expect
            return outcome_of(op, error, self._database.client_settings.read_operations)
        return check_return_type(completion, client, "invoke", Op)

    def _ended(self, session: _Session, key: tuple[NodeId, int], task: asyncio.Task[None]) -> None:
        """A bug of ours ends the run: an operation must have an outcome."""
        session.running.discard(task)
        self._running.pop(key, None)
        if not task.cancelled() and task.exception() is not None:
            what = {"message": f"a client of {self._node} broke", "exception": task.exception()}
            asyncio.get_running_loop().call_exception_handler(what)


def _failed(opening: asyncio.Task[ExternalClient]) -> bool:
    return opening.done() and (opening.cancelled() or opening.exception() is not None)


async def _close(session: _Session) -> None:
    """Stop what is open, then let go; what cannot let go in time is left."""
    for task in list(session.running):
        task.cancel()
    session.opening.cancel()
    if session.running:  # a library may go on though it was cancelled, and connect once more
        await asyncio.wait(session.running, timeout=CLOSING / 4)
    with contextlib.suppress(Exception, asyncio.CancelledError):
        async with asyncio.timeout(CLOSING):
            client = await session.opening
            await client.close()
