"""A single in-memory ZooKeeper server, and a small simulator for testing recipe clients.

Example:

    simulation = FakeZkSimulation()
    simulation.add_client("c0", wrap=lambda client: Lock(client, ...))  # wrap is optional
    simulation.invoke("c0", invoke("create", ["/a", 1], process=0))
    simulation.run(until=5 * SECOND)
    simulation.history  # Invocations, completions and watch events.
    simulation.server.request_counts, simulation.server.event_counts

Links are FIFO, have a one-way delay of `latency` ns, and are reliable unless `should_drop` is
given. A session expires after `session_timeout` without contact, or when the test calls `expire`.
With `session_timeout=None`, clients do not ping, and only `expire` ends a session.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable
from itertools import count
from typing import Any

from msgspec import Struct, json

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import IS_DEFINITE_FAILURE
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, observation, ok
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    Send,
    SetTimer,
)

SERVER_ID = "n1"
EPOCH_PREFIX = 1 << 32
READ_OPERATIONS = ("exists", "getData", "getChildren", "sync")
PING_TIMER = "fake-ping"


class FakeZkRequest(Struct, frozen=True):
    """A request. `generation` counts the client's sessions, to identify late requests."""

    client: str
    generation: int
    f: str
    value: Any
    seq: int


class FakeZkPing(Struct, frozen=True):
    client: str
    generation: int


class FakeZkResponse(Struct, frozen=True):
    generation: int
    seq: int
    value: Any
    error: Any
    position: int
    session: str | None


class FakeZkWatchEvent(Struct, frozen=True):
    kind: str
    path: str
    session: str
    position: int


class FakeZkSessionExpired(Struct, frozen=True):
    generation: int
    session: str


class FakeZkError(Exception):
    """A rejected operation. The argument is the error code."""


class FakeZnode(Struct):
    data: Any
    czxid: int
    mzxid: int
    pzxid: int
    ctime_ms: int
    mtime_ms: int
    owner: str | None = None
    version: int = 0
    cversion: int = 0
    children: dict[str, None] = {}

    def stat(self) -> dict[str, Any]:
        return {
            "czxid": self.czxid,
            "mzxid": self.mzxid,
            "pzxid": self.pzxid,
            "version": self.version,
            "cversion": self.cversion,
            "aversion": 0,
            "ephemeralOwner": self.owner,
            "dataLength": _data_length(self.data),
            "numChildren": len(self.children),
            "ctime": self.ctime_ms,
            "mtime": self.mtime_ms,
        }


def _data_length(data: Any) -> int:
    if data is None:
        return 0
    return len(data.encode() if isinstance(data, str) else json.encode(data))


def parent_path(path: str) -> str:
    return path.rpartition("/")[0] or "/"


class FakeZkSession(Struct):
    name: str
    client: str
    generation: int
    last_contact: Nanos
    ephemerals: dict[str, None] = {}
    is_alive: bool = True


class FakeZkServer:
    """The tree, sessions and watches. `outbox` holds unsent (client, message) pairs."""

    def __init__(self) -> None:
        self.znodes = {"/": FakeZnode(None, 0, 0, 0, 0, 0)}
        self.sessions: dict[tuple[str, int], FakeZkSession] = {}
        self.outbox: list[tuple[str, Message]] = []
        self.request_counts: Counter[str] = Counter()  # By operation, excluding pings.
        self.event_counts: Counter[str] = Counter()  # by type
        self._index = 0
        self._data_watches: dict[str, dict[tuple[str, int], None]] = {}
        self._child_watches: dict[str, dict[tuple[str, int], None]] = {}

    # --- sessions

    def receive(self, message: Message, now: Nanos) -> None:
        key = (message.client, message.generation)
        if key not in self.sessions:
            position = self._next_zxid()
            self.sessions[key] = FakeZkSession(f"0x{position:x}", *key, now, {})
        session = self.sessions[key]
        session.last_contact = now
        if isinstance(message, FakeZkPing):
            if not session.is_alive:
                self.outbox.append(
                    (session.client, FakeZkSessionExpired(session.generation, session.name))
                )
            return
        self.request_counts[message.f] += 1
        value = None
        error = None
        try:
            if not session.is_alive:
                raise FakeZkError("session-expired")
            value = self._execute(session, message.f, message.value, now)
        except FakeZkError as rejection:
            error = rejection.args[0]
        self.outbox.append(
            (
                session.client,
                FakeZkResponse(
                    session.generation, message.seq, value, error, self.position, session.name
                ),
            )
        )
        if message.f == "close":
            self.close_session(session)

    def close_session(self, session: FakeZkSession) -> None:
        """Close a session, and delete its ephemeral znodes at a single zxid."""
        if not session.is_alive:
            return
        session.is_alive = False
        position = self._next_zxid()
        for path in list(session.ephemerals):
            self._remove(path, position)
        key = (session.client, session.generation)
        for table in (self._data_watches, self._child_watches):
            for watchers in table.values():
                watchers.pop(key, None)

    def find_idle_sessions(self, since: Nanos) -> list[FakeZkSession]:
        return [s for s in self.sessions.values() if s.is_alive and s.last_contact < since]

    @property
    def position(self) -> int:
        return EPOCH_PREFIX | self._index

    def _next_zxid(self) -> int:
        self._index += 1
        return self.position

    # --- operations

    def _execute(self, session: FakeZkSession, f: str, value: Any, now: Nanos) -> Any:
        if f in ("sync", "close"):
            return None
        if f in READ_OPERATIONS:
            return self._read(session, f, value)
        position = self._next_zxid()
        if f != "multi":
            return self._write(session, [f, *value], position, now)
        encoded = json.encode(value)  # For atomicity, try the operations on a copy first.
        scratch = self._copy()
        scratch_session = FakeZkSession(session.name, "", 0, now, {})
        for i, sub_op in enumerate(json.decode(encoded)):
            try:
                scratch._write(scratch_session, sub_op, position, now)
            except FakeZkError as rejection:
                raise FakeZkError([rejection.args[0], f"operation {i}"]) from None
        return [self._write(session, sub_op, position, now) for sub_op in value]

    def _copy(self) -> FakeZkServer:
        scratch = FakeZkServer()
        scratch.znodes = json.decode(json.encode(self.znodes), type=dict[str, FakeZnode])
        scratch._index = self._index
        return scratch

    def _read(self, session: FakeZkSession, f: str, value: Any) -> Any:
        path, watch = value if isinstance(value, list) else (value, False)
        znode = self.znodes.get(path)
        if watch and (znode is not None or f == "exists"):
            table = self._child_watches if f == "getChildren" else self._data_watches
            table.setdefault(path, {})[session.client, session.generation] = None
        if f == "exists":
            return znode.stat() if znode else None
        if znode is None:
            raise FakeZkError("no-node")
        return [sorted(znode.children) if f == "getChildren" else znode.data, znode.stat()]

    def _write(self, session: FakeZkSession, sub_op: list[Any], position: int, now: Nanos) -> Any:
        f, path, *args = sub_op
        if f == "create":
            return self._create(session, path, args, position, now)
        znode = self.znodes.get(path)
        version = args[-1]
        if znode is None:
            raise FakeZkError("no-node")
        if version not in (-1, znode.version):
            raise FakeZkError("bad-version")
        if f == "delete":
            if znode.children:
                raise FakeZkError("not-empty")
            owner = self._find_session(znode.owner)
            if owner:
                owner.ephemerals.pop(path, None)
            self._remove(path, position)
        elif f == "setData":
            znode.data = args[0]
            znode.version = znode.version + 1
            znode.mzxid = position
            znode.mtime_ms = now // MS
            self._fire_watches(self._data_watches, path, "changed")
            return znode.stat()
        return None

    def _create(
        self, session: FakeZkSession, path: str, args: list[Any], position: int, now: Nanos
    ) -> Any:
        flags = args[1] if len(args) > 1 else ""
        parent = self.znodes.get(parent_path(path))
        if parent is None:
            raise FakeZkError("no-node")
        if parent.owner is not None:
            raise FakeZkError("no-children-for-ephemerals")
        creations = (parent.cversion + len(parent.children)) // 2
        created_path = f"{path}{creations:010d}" if "s" in flags else path
        if created_path in self.znodes:
            raise FakeZkError("node-exists")
        owner = session.name if "e" in flags else None
        znode = FakeZnode(args[0], position, position, position, now // MS, now // MS, owner)
        znode.children = {}
        self.znodes[created_path] = znode
        parent.children[created_path.rpartition("/")[2]] = None
        parent.cversion = parent.cversion + 1
        parent.pzxid = position
        if owner:
            session.ephemerals[created_path] = None
        self._fire_watches(self._data_watches, created_path, "created")
        self._fire_watches(self._child_watches, parent_path(created_path), "child")
        return [created_path, znode.stat()]

    def _find_session(self, name: str | None) -> FakeZkSession | None:
        return next((s for s in self.sessions.values() if s.name == name), None)

    def _remove(self, path: str, position: int) -> None:
        if self.znodes.pop(path, None) is None:
            return
        parent = self.znodes[parent_path(path)]
        del parent.children[path.rpartition("/")[2]]
        parent.cversion = parent.cversion + 1
        parent.pzxid = position
        self._fire_watches(self._data_watches, path, "deleted")
        self._fire_watches(self._child_watches, path, "deleted")
        self._fire_watches(self._child_watches, parent_path(path), "child")

    def _fire_watches(
        self, table: dict[str, dict[tuple[str, int], None]], path: str, kind: str
    ) -> None:
        for key in table.pop(path, {}):
            session = self.sessions[key]
            self.event_counts[kind] += 1
            self.outbox.append(
                (session.client, FakeZkWatchEvent(kind, path, session.name, self.position))
            )


class FakeZkClient:
    """A client state machine for the fake server. It supports pipelined operations."""

    def __init__(self, client_id: str, timeout: Nanos | None, ping_interval: Nanos | None) -> None:
        self._client_id = client_id
        self._timeout = timeout
        self._ping_interval = ping_interval
        self._generation = 0
        self._seq = 0
        self._session: str | None = None
        self._pending: dict[int, Op] = {}

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        self._seq += 1
        self._pending[self._seq] = op
        effects: list[Effect] = [
            Send(
                SERVER_ID,
                FakeZkRequest(self._client_id, self._generation, op.f, op.value, self._seq),
            )
        ]
        if self._timeout:
            effects.append(SetTimer(f"fake-{self._seq}", self._timeout))
        if self._ping_interval:
            effects.append(SetTimer(PING_TIMER, self._ping_interval))
        return effects

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        if isinstance(message, FakeZkWatchEvent):
            return [
                RecordObservation(
                    observation(
                        "watch",
                        [message.kind, message.path],
                        session=message.session,
                        node=source,
                        position=message.position,
                    )
                )
            ]
        if message.generation != self._generation:
            return self._on_response(message) if isinstance(message, FakeZkResponse) else []
        effects: list[Effect] = []
        if isinstance(message, FakeZkResponse):
            effects += self._on_response(message)
            if message.error != "session-expired" and self._session is None:
                self._session = message.session
                effects.insert(0, self._make_session_event("opened", source))
            if message.error != "session-expired":
                return effects
        effects.append(self._make_session_event("expired", source))
        self._generation = self._generation + 1
        self._session = None
        return effects

    def _make_session_event(self, state: str, source: NodeId) -> Effect:
        return RecordObservation(observation("session", state, session=self._session, node=source))

    def _on_response(self, response: FakeZkResponse) -> list[Effect]:
        op = self._pending.pop(response.seq, None)
        if op is None:
            return []
        fields = {
            "node": SERVER_ID,
            "session": response.session,
            "seq": response.seq,
            "position": response.position,
        }
        if response.error is None:
            completion = ok(op, response.value, **fields)
        else:
            code = response.error if isinstance(response.error, str) else response.error[0]
            is_definite = IS_DEFINITE_FAILURE.get(code, True) or op.f in READ_OPERATIONS
            completion = (fail if is_definite else info)(op, response.error, **fields)
        effects: list[Effect] = [CompleteOp(completion)]
        if self._timeout:
            effects.insert(0, CancelTimer(f"fake-{response.seq}"))
        if op.f == "close":
            self._generation = self._generation + 1
            self._session = None
        return effects

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == PING_TIMER:
            assert self._ping_interval is not None
            return [
                Send(SERVER_ID, FakeZkPing(self._client_id, self._generation)),
                SetTimer(PING_TIMER, self._ping_interval),
            ]
        op = self._pending.pop(int(name.removeprefix("fake-")), None)
        if op is None:
            return []
        if op.f in READ_OPERATIONS:
            return [CompleteOp(fail(op, "timeout"))]
        effects = [CompleteOp(info(op, "timeout")), self._make_session_event("closed", SERVER_ID)]
        for other in self._pending.values():  # A timed-out write ends the session.
            complete = fail if other.f in READ_OPERATIONS else info
            effects.append(CompleteOp(complete(other, "connection-lost")))
        self._pending.clear()
        self._generation = self._generation + 1
        self._session = None
        return effects


class FakeZkSimulation:
    """A discrete-event simulation of the server, its clients and their links."""

    def __init__(
        self,
        *,
        latency: Nanos = MS,
        timeout: Nanos | None = None,
        session_timeout: Nanos | None = None,
        should_drop: Callable[[str, Message], bool] = lambda to, message: False,
    ) -> None:
        self.server = FakeZkServer()
        self.history: list[Op] = []
        self.now: Nanos = 0
        self.clients: dict[str, ClientStateMachine] = {}
        self.on_complete: Callable[[str, Op], None] = lambda client, op: None
        self._latency = latency
        self._timeout = timeout
        self._session_timeout = session_timeout
        # Called with the recipient and the message.
        self._should_drop = should_drop
        self._queue: list[tuple[Nanos, int, Callable[[], None]]] = []
        self._sequence = count()
        self._timers: dict[tuple[str, str], int] = {}
        if session_timeout:
            self.schedule(session_timeout, self._expire_idle_sessions)

    def add_client(
        self,
        name: str,
        wrap: Callable[[ClientStateMachine], ClientStateMachine] = lambda client: client,
    ) -> ClientStateMachine:
        """Add a client, optionally wrapped in a recipe."""
        ping_interval = self._session_timeout // 3 if self._session_timeout else None
        client = self.clients[name] = wrap(FakeZkClient(name, self._timeout, ping_interval))
        return client

    def schedule(self, time: Nanos, callback: Callable[[], None]) -> None:
        heapq.heappush(self._queue, (time, next(self._sequence), callback))

    def invoke(self, name: str, op: Op, at: Nanos | None = None) -> None:
        """Schedule an invocation at time `at` (default: now)."""
        self.schedule(self.now if at is None else at, lambda: self._invoke(name, op))

    def expire(self, name: str) -> None:
        """Expire a client's current session."""
        for session in self.server.sessions.values():
            if session.client == name and session.is_alive:
                self.server.close_session(session)
                self.server.outbox.append(
                    (name, FakeZkSessionExpired(session.generation, session.name))
                )
        self._flush_outbox()

    def run(self, until: Nanos = 3600 * SECOND) -> None:
        """Process events up to time `until`, or until none remain."""
        while self._queue and self._queue[0][0] <= until:
            self.step()

    def step(self) -> None:
        """Process the next event."""
        self.now, _, callback = heapq.heappop(self._queue)
        callback()

    def remove_client(self, name: str) -> None:
        """Remove a client without closing its session, as if it had crashed."""
        del self.clients[name]

    def _expire_idle_sessions(self) -> None:
        assert self._session_timeout is not None
        for session in self.server.find_idle_sessions(self.now - self._session_timeout):
            self.expire(session.client)
        if self._queue:
            self.schedule(self.now + self._session_timeout // 10, self._expire_idle_sessions)

    def _invoke(self, name: str, op: Op) -> None:
        self._record(op)
        self._apply_effects(name, self.clients[name].invoke(self.history[-1], self.now))

    def _apply_effects(self, name: str, effects: Iterable[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self._send(effect.message)
            elif isinstance(effect, CompleteOp):
                self._record(effect.op)
                self.on_complete(name, self.history[-1])
            elif isinstance(effect, RecordObservation):
                self._record(effect.op)
            elif isinstance(effect, SetTimer):
                self._set_timer(name, effect)
            elif isinstance(effect, CancelTimer):
                self._timers.pop((name, effect.name), None)

    def _send(self, message: Message) -> None:
        if not self._should_drop(SERVER_ID, message):
            self.schedule(self.now + self._latency, lambda: self._deliver_to_server(message))

    def _deliver_to_server(self, message: Message) -> None:
        self.server.receive(message, self.now)
        self._flush_outbox()

    def _flush_outbox(self) -> None:
        outbox = self.server.outbox
        self.server.outbox = []
        for name, message in outbox:
            if not self._should_drop(name, message):
                self.schedule(
                    self.now + self._latency,
                    lambda n=name, m=message: self._deliver_to_client(n, m),
                )

    def _deliver_to_client(self, name: str, message: Message) -> None:
        if name in self.clients:
            self._apply_effects(name, self.clients[name].receive(SERVER_ID, message, self.now))

    def _set_timer(self, name: str, effect: SetTimer) -> None:
        timer_id = self._timers[name, effect.name] = next(self._sequence)
        self.schedule(
            self.now + effect.delay, lambda: self._fire_timer(name, effect.name, timer_id)
        )

    def _fire_timer(self, name: str, timer: str, timer_id: int) -> None:
        if self._timers.get((name, timer)) == timer_id and name in self.clients:
            del self._timers[name, timer]
            self._apply_effects(name, self.clients[name].on_timer(timer, self.now))

    def _record(self, op: Op) -> None:
        from msgspec.structs import replace

        self.history.append(replace(op, index=len(self.history), time=self.now))
