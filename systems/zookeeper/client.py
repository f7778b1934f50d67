"""A client of the ZooKeeper-like service: operations turned into requests of its session.

Operations that name a node have a session of their own there, so that asking an old server does not
hold back (or is held back by) what the client has seen elsewhere.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterable
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import (
    Complete,
    Effect,
    Message,
    Observe,
    Send,
    SetTimer,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok, seen
from weaklink.systems.zookeeper.message import (
    ANY_VERSION,
    FIRES,
    WRITES,
    Answer,
    Check,
    Close,
    Create,
    Delete,
    Event,
    Exists,
    Found,
    GetChildren,
    GetData,
    Hello,
    Item,
    Multi,
    Notice,
    Ping,
    Pong,
    Query,
    Refused,
    Request,
    SetData,
    Stat,
    Sync,
    Turned,
    Watch,
    Welcome,
    Write,
    error_of,
    watch_of,
)
from weaklink.systems.zookeeper.znodes import bytes_of

IDLE, JOINING, ATTACHED = "idle", "joining", "attached"
Body = Write | Query | Sync
READS = frozenset({"read", "exists", "getData", "getChildren", "sync"})
QUERIES: dict[str, type[Query]] = {
    "exists": Exists,
    "getData": GetData,
    "getChildren": GetChildren,
}
PARTS: dict[str, Any] = {  # of a multi; all but a check are writes of their own, too
    "check": Check,
    "create": Create,
    "setData": SetData,
    "delete": Delete,
}
LIMIT = "limit"  # a timer
MESSAGE = 8_000_000  # bytes of one request's data at most: what is more is not sent at all
TRIES = 4  # of an operation's time, one such part is the wait for an answer

Asking = tuple[Body, bool]  # a request, and whether it sets a watch
Running = Generator[Asking, Answer, Op]


class Times(Struct, frozen=True):
    """In ns: `session` is the session's timeout, `wait` the time for an answer before it is asked
    for again, and after that for one before the session moves."""

    session: Nanos
    wait: Nanos

    @property
    def tick(self) -> Nanos:
        """How often a link checks its timeouts (ns)."""
        return min(self.wait, self.session // 6)


class Asked:
    """A request; `token` is None where nobody waits for it any more, `seq` 0 until it is sent."""

    __slots__ = ("body", "is_write", "prev", "seq", "token", "watch")

    def __init__(self, token: int | None, body: Body, watch: bool) -> None:
        self.token = token
        self.body = body
        self.watch = watch
        self.is_write = isinstance(body, WRITES)
        self.seq = self.prev = 0


class Link:
    """One session after another, at `server` first: opened, kept alive, moved, lost. A `pinned` one
    stays there.

    What a client asks is numbered and asked again until it is answered; what it is told comes in
    order, so that an event is there before any answer that was given later. `timer` is the name of
    the timer that `tick` is to be called at.
    """

    def __init__(self, owner: ZooKeeperClient, timer: str, server: NodeId, *, pinned: bool) -> None:
        self.owner = owner
        self.server = server
        self.session = ""
        self.attach = 0
        self.state = IDLE
        self._timer, self._nodes, self._times = timer, owner.nodes, owner.times
        self._pinned = pinned
        self._ticking = False
        self._turns = 0  # servers in a row that were behind
        self._heard: Nanos = 0  # from the server
        self._sent: Nanos = 0  # anything to it
        self._progress: Nanos = 0  # last answer, or since when one is waited for
        self._retried = False
        self._pings = 0  # in a row that were not answered
        self._begin()

    def _begin(self) -> None:
        """No session: what is counted in one begins anew."""
        self.session, self.state = "", IDLE
        self.seen = self.floor = 0
        self._seq = self._last_write = 0
        self._unsent: deque[Asked] = deque()
        self._open: dict[int, Asked] = {}
        self._watches: dict[Watch, None] = {}
        self._received = 0
        self._early: dict[int, Item] = {}

    # --- what the client asks

    def ask(self, token: int, body: Body, watch: bool, now: Nanos) -> None:
        """Send a request when there is a session, and open one where there is none."""
        asked = Asked(token, body, watch)
        if self.state == ATTACHED:
            if not self._open:
                self._progress, self._retried = now, False
            self._number(asked)
            self._send(asked, now)
            return
        self._unsent.append(asked)
        if self.state == IDLE:
            self._join(now)

    def drop(self, token: int) -> int:
        """Nobody waits for a request any more. One that was sent stays, since those after it are
        numbered behind it; returns its number, 0 for one that was not sent."""
        for asked in self._unsent:
            if asked.token == token:
                self._unsent.remove(asked)
                return 0
        for asked in self._open.values():
            if asked.token == token:
                asked.token = None
                return asked.seq
        return 0

    def abandon(self, code: str, *, move: bool) -> None:
        """Leave the session to itself; the next one begins at another server if it may."""
        if move and not self._pinned:
            self.server = self._after(self.server)
        self._end("closed", code)

    # --- requests

    def _number(self, asked: Asked) -> None:
        self._seq += 1
        asked.seq = self._seq
        if asked.is_write:
            asked.prev, self._last_write = self._last_write, self._seq
        self._open[asked.seq] = asked

    def _send(self, asked: Asked, now: Nanos) -> None:
        self._sent = now
        self._to_server(
            Request(
                self.session,
                self.attach,
                asked.seq,
                asked.prev,
                self._received,
                asked.body,
                asked.watch,
            )
        )

    def _to_server(self, message: Message) -> None:
        self.owner.effects.append(Send(self.server, message))

    # --- joining a server

    def _join(self, now: Nanos) -> None:
        """Ask a server for the session, by a new try."""
        self._give_up_reads()
        self.state = JOINING
        self.attach = self.owner.next_try()
        self._hello(now)
        if not self._ticking:
            self._ticking = True
            self.owner.effects.append(SetTimer(self._timer, self._times.tick))

    def _hello(self, now: Nanos) -> None:
        self._sent = now
        self._to_server(
            Hello(
                self.session,
                self.attach,
                self._times.session // MS,
                self.seen,
                max(self.seen, self.floor),
                next(iter(self._open), self._seq + 1),
                tuple(self._watches),
            )
        )

    def _give_up_reads(self) -> None:
        """The session leaves its server: a read with a write behind it cannot be asked again
        elsewhere, as that write may be in the log already, and the read would see it."""
        last = max((asked.seq for asked in self._open.values() if asked.is_write), default=0)
        for asked in self._open.values():
            if asked.seq < last and not asked.is_write:
                token, asked.token, asked.watch = asked.token, None, False
                if token is not None:
                    self.owner.lost(self, token, asked.seq, "connection-lost")

    def _move(self, now: Nanos) -> None:
        self.server = self._after(self.server)
        self._join(now)

    def _after(self, node: NodeId) -> NodeId:
        return self._nodes[(self._nodes.index(node) + 1) % len(self._nodes)]

    def _on_welcome(self, welcome: Welcome, now: Nanos) -> None:
        if self.state != JOINING:
            return
        what = "moved" if self.session else "opened"
        self.session, self.state = welcome.session, ATTACHED
        self.floor = max(self.floor, welcome.zxid)
        self._received, self._early = 0, {}
        self._heard = self._progress = now
        self._retried, self._turns, self._pings = False, 0, 0
        self._observe(what, welcome.zxid)
        while self._unsent:
            self._number(self._unsent.popleft())
        for asked in self._open.values():
            self._send(asked, now)

    def _on_turned(self, turned: Turned, now: Nanos) -> None:
        if turned.why == "expired":
            self._end("expired", "session-expired")
        elif turned.why == "moved" and self.state == ATTACHED:
            self._join(now)
        elif turned.why == "behind" and self.state == JOINING and not self._pinned:
            self._turns += 1
            if self._turns < len(self._nodes):
                self._move(now)

    # --- the stream

    def receive(self, message: Any, now: Nanos) -> None:
        """Handle a message from the server that the session is attached to."""
        self._heard = now
        kind = type(message)
        if kind is Item:
            self._on_item(message, now)
        elif kind is Welcome:
            self._on_welcome(message, now)
        elif kind is Turned:
            self._on_turned(message, now)
        elif kind is Pong:
            self._pings = 0

    def _on_item(self, item: Item, now: Nanos) -> None:
        if self.state != ATTACHED or item.number <= self._received:
            return
        self._early[item.number] = item
        attach = self.attach
        while self.attach == attach and self.state == ATTACHED:
            following = self._early.pop(self._received + 1, None)
            if following is None:
                return
            self._received += 1
            self._on_notice(following.what, now)

    def _on_notice(self, what: Notice, now: Nanos) -> None:
        if isinstance(what, Answer):
            self._on_answer(what, now)
        elif isinstance(what, Event):
            self._on_event(what)
        else:
            self.seen = max(self.seen, what.zxid)
            self._end("expired", "session-expired", what.zxid)

    def _on_answer(self, answer: Answer, now: Nanos) -> None:
        self.seen = max(self.seen, answer.zxid)
        self._progress, self._retried = now, False
        asked = self._open.pop(answer.seq, None)
        if asked is None:
            return
        result = answer.result
        if asked.watch and isinstance(result, Found):
            self._watches[watch_of(asked.body, result)] = None
        if asked.token is not None:
            self.owner.answered(self, asked.token, answer)
        if isinstance(asked.body, Close) and isinstance(result, Found):
            self._end("closed", "session-expired", answer.zxid)
        elif isinstance(result, Refused) and result.error == "OutOfOrder":
            self.abandon("connection-lost", move=False)

    def _on_event(self, event: Event) -> None:
        self.seen = max(self.seen, event.zxid)
        for kind in FIRES[event.kind]:
            self._watches.pop((kind, event.path), None)
        line = seen(
            "watch",
            [event.kind, event.path],
            session=self.session,
            node=self.server,
            position=event.zxid,
        )
        self.owner.effects.append(Observe(line))

    def _observe(self, what: str, zxid: int) -> None:
        line = seen("session", what, session=self.session, node=self.server, position=zxid)
        self.owner.effects.append(Observe(line))

    def _end(self, how: str, code: str, zxid: int = 0) -> None:
        """The session is over, for its client at least: what is open will not be answered."""
        if self.session:
            self._observe(how, max(zxid, self.seen, self.floor))
        for asked in (*self._open.values(), *self._unsent):
            if asked.token is not None:
                self.owner.lost(self, asked.token, asked.seq, code)
        self._begin()

    # --- time

    def tick(self, now: Nanos) -> None:
        """Look at the time: ask again, show that the client lives, or try another server."""
        if self.state == IDLE:
            self._ticking = False
            return
        self.owner.effects.append(SetTimer(self._timer, self._times.tick))
        if self.state == JOINING:
            if now - self._sent >= self._times.wait:
                self._turns = 0
                self._hello(now) if self._pinned else self._move(now)
        elif not self._pinned and now - self._heard >= self._times.session * 2 // 3:
            self._move(now)
        elif self._open and now - self._progress >= self._times.wait:
            self._press(now)
        elif self._pings > 1 and not self._pinned:
            self._move(now)
        elif now - self._sent >= (self._times.wait if self._pings else self._times.session // 3):
            self._ping(now)

    def _press(self, now: Nanos) -> None:
        """The first request has had no answer for a while: ask again, then elsewhere."""
        if self._retried and not self._pinned:
            self._move(now)
            return
        self._retried, self._progress = True, now
        self._ping(now)
        self._send(next(iter(self._open.values())), now)

    def _ping(self, now: Nanos) -> None:
        self._sent = now
        self._pings += 1
        self._to_server(Ping(self.session, self.attach, self._received))


class Open:
    """An operation that is not over."""

    __slots__ = ("link", "op", "running")

    def __init__(self, op: Op, link: Link, running: Running) -> None:
        self.op = op
        self.link = link
        self.running = running


class ZooKeeperClient:
    """A ClientCore. `syncs`: a register's read is a sync and then a getData. `tries` is where its
    numbering of tries to connect begins: above all of any earlier client of this name."""

    link_type: type[Link] = Link

    def __init__(
        self,
        home: NodeId,
        nodes: tuple[NodeId, ...],
        timeout: Nanos,
        session_timeout: Nanos,
        *,
        syncs: bool,
        tries: int = 0,
    ) -> None:
        self.effects: list[Effect] = []
        self.nodes = nodes
        self.times = Times(session_timeout, timeout // TRIES)
        self._home = home
        self._timeout = timeout
        self._syncs = syncs
        self._tries = tries
        self._links: dict[str, Link] = {}  # by timer
        self._open: dict[int, Open] = {}  # by token
        self._tokens = 0
        self._limits: deque[tuple[Nanos, int]] = deque()  # deadlines, of tokens
        self._alarm = False
        self._now: Nanos = 0

    # --- ClientCore

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin an operation; others may be open."""
        self._now = now
        self._tokens += 1
        token = self._tokens
        self._open[token] = Open(op, self._link(op), self._run(op))
        self._limits.append((now + self._timeout, token))
        if not self._alarm:
            self._alarm = True
            self.effects.append(SetTimer(LIMIT, self._timeout))
        self._go_on(token, None, now)
        return self._take()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a server to one of the sessions."""
        if isinstance(message, (Item, Welcome, Turned, Pong)):
            for link in self._links.values():
                if link.attach == message.attach and link.server == source:
                    self._now = now
                    link.receive(message, now)
        return self._take()

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """An operation's time is over, or a session looks at the time."""
        self._now = now
        link = self._links.get(name)
        if link is not None:
            link.tick(now)
        elif name == LIMIT:
            self._expire(now)
        return self._take()

    def _take(self) -> list[Effect]:
        effects, self.effects = self.effects, []
        return effects

    def _link(self, op: Op) -> Link:
        """The session that carries an operation."""
        node = None if op.node is UNSET else op.node
        timer = "session" if node is None else f"session at {node}"
        link = self._links.get(timer)
        if link is None:
            at, pinned = node or self._home, node is not None
            link = self._links[timer] = self.link_type(self, timer, at, pinned=pinned)
        return link

    def next_try(self) -> int:
        """The number of another try to connect; they grow over all sessions of the client."""
        self._tries += 1
        return self._tries

    # --- requests and answers

    def _go_on(self, token: int, answer: Answer | None, now: Nanos) -> None:
        """Run an operation up to its next request, or to its end."""
        open_ = self._open[token]
        try:
            body, watch = open_.running.send(answer)  # type: ignore[arg-type]
        except StopIteration as returned:
            self._complete(token, self._witness(returned.value, open_.link, answer))
            return
        open_.link.ask(token, body, watch, now)

    def answered(self, link: Link, token: int, answer: Answer) -> None:
        """Complete the operation that waits for this answer."""
        self._go_on(token, answer, self._now)

    def lost(self, link: Link, token: int, seq: int, code: str) -> None:
        """Complete the operation whose request was lost with its session."""
        op = self._open[token].op
        if op.f in READS:
            done = fail(op, code)
        elif seq:
            done = info(op, code, session=link.session, seq=seq, node=link.server)
        else:
            done = fail(op, "unavailable")
        self._complete(token, done)

    def _witness(self, op: Op, link: Link, answer: Answer | None) -> Op:
        if answer is None:
            return op
        return replace(
            op, node=link.server, session=link.session, seq=answer.seq, position=answer.zxid
        )

    def _complete(self, token: int, op: Op) -> None:
        del self._open[token]
        self.effects.append(Complete(op))

    def _expire(self, now: Nanos) -> None:
        """Complete the operations whose time is over. A write that was sent takes its session with
        it: what came of it is not known, and all after it depends on it."""
        limits = self._limits
        while limits and limits[0][0] <= now:
            _, token = limits.popleft()
            open_ = self._open.get(token)
            if open_ is None:
                continue
            link = open_.link
            session, seq = link.session, link.drop(token)
            if open_.op.f in READS:
                self._complete(token, fail(open_.op, "timeout"))
            elif not seq:
                self._complete(token, fail(open_.op, ["unavailable", "no server had a session"]))
            else:
                done = info(open_.op, "timeout", session=session, seq=seq, node=link.server)
                self._complete(token, done)
                link.abandon("connection-lost", move=True)
        while limits and limits[0][1] not in self._open:
            limits.popleft()
        self._alarm = bool(limits)
        if limits:
            self.effects.append(SetTimer(LIMIT, limits[0][0] - now))

    # --- operations

    def _run(self, op: Op) -> Running:
        if op.f == "read":
            return self._read(op)
        if op.f == "write":
            return self._write(op)
        if op.f == "cas":
            return self._cas(op)
        if op.f in QUERIES:
            return self._query(op)
        return self._other(op)

    def _read(self, op: Op) -> Running:
        answer = yield from self._get(op)
        return ok(op, answer.value[0] if isinstance(answer, Found) else None)

    def _get(self, op: Op) -> Generator[Asking, Answer, Found | Refused]:
        """getData of the register, after a sync where the system's reads are such."""
        if self._syncs:
            yield Sync(), False
        answer = yield GetData(path_of(op.key)), False
        return answer.result

    def _write(self, op: Op) -> Running:
        """setData; a znode that is not there is created; who comes second there sets it."""
        path = path_of(op.key)
        while True:
            result = (yield SetData(path, op.value, ANY_VERSION), False).result
            if result == Refused("NoNode"):
                result = (yield Create(path, op.value), False).result
            if isinstance(result, Found):
                return ok(op, op.value)
            if result != Refused("NodeExists"):
                return self._refused(op, result)

    def _cas(self, op: Op) -> Running:
        old, new = op.value
        path = path_of(op.key)
        answer = yield from self._get(op)
        value, stat = answer.value if isinstance(answer, Found) else (None, None)
        if value != old:
            if self._syncs:
                return fail(op, "precondition-failed", observed=value)
            return fail(op, ["busy", "the value read, perhaps an old one, differs"])
        if stat is None:
            make: SetData | Create = Create(path, new)
        else:
            make = SetData(path, new, _plain(stat)["version"])
        result = (yield make, False).result
        return self._refused(op, result) if isinstance(result, Refused) else ok(op, op.value)

    def _query(self, op: Op) -> Running:
        path, watch = op.value if isinstance(op.value, (list, tuple)) else (op.value, False)
        result = (yield QUERIES[op.f](path), bool(watch)).result
        if isinstance(result, Refused):
            return fail(op, error_of(result))
        return ok(op, _plain(result.value))

    def _other(self, op: Op) -> Running:
        write = None if op.f == "sync" else write_of(op.f, op.value)
        if write is not None and bytes_of(write) > MESSAGE:
            return fail(op, ["too-large", "for one message; it was not sent"])
        result = (yield write or Sync(), False).result
        if isinstance(result, Refused):
            return self._refused(op, result)
        value = result.value
        return ok(op, [_plain(part) for part in value] if op.f == "multi" else _plain(value))

    def _refused(self, op: Op, result: Refused) -> Op:
        """A write that the tree refused, or the log at the write's place in it."""
        code = error_of(result)
        if code in ("session-expired", "session-moved"):
            return fail(op, ["refused", code])
        return info(op, "connection-lost") if code == "out-of-order" else fail(op, code)


def _plain(value: Any) -> Any:
    """A result with a dict for a Stat, which that is already where it came over a wire."""
    if isinstance(value, (list, tuple)):
        return [value[0], _plain(value[1])]
    return asdict(value) if isinstance(value, Stat) else value


def path_of(key: Any) -> str:
    """The znode of a register.

    >>> path_of(3), path_of("x")
    ('/k3', '/kx')
    """
    return f"/k{key}"


def write_of(f: str, value: Any) -> Write:
    """The write that an operation asks for; raises ValueError for what is none.

    >>> write_of("create", ["/a", 1, "e"])
    Create(path='/a', data=1, flags='e')
    """
    if f == "close":
        return Close()
    if f == "multi":
        return Multi(tuple(_part(*part) for part in value))
    write: Write = _part(f, *value)
    return write


def _part(f: str, *value: Any) -> Any:
    if f not in PARTS:
        raise ValueError(f"{f!r} is no write of the service")
    return PARTS[f](*value)
