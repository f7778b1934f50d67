"""A server of the ZooKeeper-like service: sessions attached to it, reads from its own state.

Writes go to the leader and come back through the log; reads are answered here, in the order of
their session, from what this server has applied, which may be old. That is the service's bargain
(ZooKeeper paper, USENIX ATC 2010, section 4.4).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect, Record
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import Entry, index_of
from weaklink.systems.raft.replicated_service import Host
from weaklink.systems.zookeeper.message import (
    CHILD,
    DATA,
    EXIST,
    FIRES,
    WRITES,
    Answer,
    Attach,
    Command,
    Event,
    Expire,
    Forward,
    Found,
    Heard,
    Hello,
    Item,
    Joins,
    Notice,
    OpenSession,
    Over,
    Ping,
    Pong,
    Request,
    Sync,
    Turned,
    Txn,
    Watch,
    Welcome,
    watch_of,
)
from weaklink.systems.zookeeper.state_machine import SESSION_EXPIRED, Answered, Machine
from weaklink.systems.zookeeper.znodes import Change, Znode

EARLY = 1000  # requests kept that came before their turn
AGAIN = 100  # items said again at once
GAPS = 1000  # writes of a session kept that came before the one they follow
TICK = "sessions"


class Waiting:
    """A request that is not answered. Of a write `done` is set when it is applied here, of a sync
    `index` when it is confirmed."""

    __slots__ = ("done", "index", "is_write", "request", "sent")

    def __init__(self, request: Request) -> None:
        self.request = request
        self.is_write = isinstance(request.body, WRITES)
        self.sent = False
        self.done: Answered | None = None
        self.index: int | None = None


class Attached:
    """A session at the server it is attached to: its requests in order, and what it is told. It
    handles nothing itself: the server takes requests from `queue` and calls `say`.

    `next` is the number of the request whose turn it is; those that come early are kept. `top` is
    the highest zxid in an answer, here or before.
    """

    def __init__(
        self, client: NodeId, welcome: Welcome, timeout: Nanos, hello: Hello, now: Nanos
    ) -> None:
        self.client = client
        self.welcome = welcome
        self.session = welcome.session
        self.attach = welcome.attach
        self.timeout = timeout
        self.heard = now
        self.over = False
        self.queue: deque[Waiting] = deque()
        self.next = hello.next
        self.top = hello.seen
        self._early: dict[int, Request] = {}
        self._out: deque[Item] = deque()
        self._last_number = 0

    # --- requests

    def take(self, request: Request) -> list[Waiting]:
        """Queue a request whose turn it is, and those after it that have arrived already; returns
        them. A request that is early is kept."""
        if request.seq > self.next:
            if len(self._early) < EARLY:
                self._early[request.seq] = request
            return []
        taken: list[Waiting] = []
        following: Request | None = request
        while following is not None:
            taken.append(Waiting(following))
            self.next += 1
            following = self._early.pop(self.next, None)
        self.queue.extend(taken)
        return taken

    def to_forward(self, *, again: bool = False) -> Iterable[Forward]:
        """The writes that may go to the leader now, in order. Writes behind a sync wait, so that no
        read behind that sync sees them. With `again`, writes sent before are included."""
        for waiting in self.queue:
            if isinstance(waiting.request.body, Sync):
                return
            if waiting.is_write and waiting.done is None and (again or not waiting.sent):
                waiting.sent = True
                r = waiting.request
                yield Forward(self.session, self.attach, r.seq, r.prev, r.body)  # type: ignore[arg-type]

    def find(self, seq: int) -> Waiting | None:
        """The queued request with this number; None if it is not queued."""
        if not self.queue:
            return None
        place = seq - self.queue[0].request.seq
        return self.queue[place] if 0 <= place < len(self.queue) else None

    # --- the stream to the client

    def say(self, what: Notice) -> Item:
        """Append an item to the client's stream, and return it."""
        self._last_number += 1
        if what.zxid > self.top:
            self.top = what.zxid
        item = Item(self.session, self.attach, self._last_number, what)
        self._out.append(item)
        return item

    def has(self, got: int) -> None:
        """Note that the client has the stream up to `got`."""
        out = self._out
        while out and out[0].number <= got:
            out.popleft()

    def unheard(self) -> list[Item]:
        """The first items that the client may have missed."""
        out = self._out
        return list(out) if len(out) <= AGAIN else [out[i] for i in range(AGAIN)]


class Leading:
    """What a leader does for sessions: it puts their writes into the log in order, and ends those
    of which nobody hears any more. It begins when it has applied an entry of its own term: by then
    its machine knows what every earlier leader put into the log for good.

    A write is proposed only after the session's write before it (`prev`), so that they stand in the
    log as their client issued them; one that comes early is kept until then.
    """

    def __init__(
        self, machine: Machine, propose: Callable[[str, int, Command], object], now: Nanos
    ) -> None:
        self._machine = machine
        self._propose = propose
        self._since = now
        self._heard: dict[str, Nanos] = {}
        self._expiring: set[str] = set()
        self._last: dict[str, tuple[int, int]] = {}  # attach and number of the last proposed write
        self._early: dict[str, dict[int, Forward]] = {}  # by the number they follow
        self._joins: set[tuple[str, str, int]] = set()

    # --- writes

    def write(self, forward: Forward, now: Nanos) -> None:
        """A write has come from the server of its session, whose client lives."""
        name = forward.session
        session = self._machine.sessions.get(name)
        if session is None or forward.attach < session.attach:
            return  # its server will hear of that from the log
        self.hear((name,), now)
        attach, last = self._last.get(name, (0, 0))
        if attach != forward.attach:
            last = session.last
        if forward.seq <= last:
            return
        if forward.prev != last:
            early = self._early.setdefault(name, {})
            if len(early) < GAPS:
                early[forward.prev] = forward
            return
        following: Forward | None = forward
        while following is not None:
            txn = Txn(following.attach, following.prev, following.op)
            self._propose(name, following.seq, txn)
            self._last[name] = (following.attach, following.seq)
            following = self._early.get(name, {}).pop(following.seq, None)

    # --- sessions

    def join(self, server: str, joins: Joins, now: Nanos) -> None:
        """A session opens at a server, or moves to it."""
        key = (joins.client, joins.session, joins.attach)
        if key in self._joins:
            return
        self._joins.add(key)
        if joins.session:
            self.hear((joins.session,), now)
            self._propose(joins.session, 0, Attach(joins.attach, server))
        else:
            self._propose(joins.client, joins.attach, OpenSession(joins.timeout_ms, server))

    def hear(self, sessions: Iterable[str], now: Nanos) -> None:
        """Note that the clients of these sessions live."""
        for name in sessions:
            self._heard[name] = max(now, self._heard.get(name, 0))

    def forgive(self, now: Nanos) -> None:
        """Give every session its full timeout again: this leader has stood still, and heard nobody
        meanwhile."""
        self._since = now
        self._heard.clear()

    def forget(self, name: str) -> None:
        """Drop a session that is over."""
        self._heard.pop(name, None)
        self._expiring.discard(name)
        self._last.pop(name, None)
        self._early.pop(name, None)

    def expire(self, now: Nanos) -> None:
        """End the sessions that were silent for their timeout; each has that from the beginning of
        this leader's time, who does not know when they were heard before."""
        for name, session in self._machine.sessions.items():
            silence = now - self._heard.get(name, self._since)
            if silence > session.timeout_ms * MS and name not in self._expiring:
                self._expiring.add(name)
                self._propose(name, 0, Expire())


class Server(Host):
    """One incarnation of a server. `tick` (ns) is how often it tells the leader which sessions it
    has heard, and a leader looks for those that nobody has heard."""

    machine: Machine
    leading_type: type[Leading] = Leading
    attached_type: type[Attached] = Attached

    def __init__(self, *args: Any, tick: Nanos, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.tick = tick
        self.watches = Watches()
        self.here: dict[str, Attached] = {}
        self.leading: Leading | None = None
        self._held: list[tuple[NodeId, Forward | Joins]] = []  # until this leader knows enough
        self._joining: dict[tuple[str, int], tuple[NodeId, Hello]] = {}  # by entry and attach
        self._asking: dict[int, tuple[str, int]] = {}  # token of a read index: session and request
        self._behind: list[tuple[int, str]] = []  # confirmed syncs above what is applied
        self._ticked: Nanos = 0
        self._handlers |= {
            Hello: self._on_hello,
            Request: self._on_request,
            Ping: self._on_ping,
            Forward: self._on_forward,
            Joins: self._on_forward,
            Heard: self._on_heard,
        }

    def start(self, stored: Sequence[Record], now: Nanos) -> Iterable[Effect]:
        """Begin with no session attached: their clients will come again."""
        self._ticked = now
        self.set_timer(TICK, self.tick)
        return super().start(stored, now)

    # --- clients: sessions

    def _on_hello(self, source: NodeId, hello: Hello) -> None:
        """Attach a client's session here, if it may come."""
        if not self._hears_leader(hello.timeout_ms * MS):
            return
        here = self._already(source, hello)
        if here is not None:
            if here.attach == hello.attach:
                self.send(source, here.welcome)
            return
        if hello.session:
            why = self._refusal(hello)
            if why is not None:
                self.send(source, Turned(hello.attach, why))
                return
        who = hello.session or source
        for key in [k for k in self._joining if k[0] == who and k[1] < hello.attach]:
            del self._joining[key]
        self._joining[who, hello.attach] = (source, hello)
        self._join(source, hello)

    def _already(self, source: NodeId, hello: Hello) -> Attached | None:
        """The session that this client has here by this or a later try."""
        if not hello.session:
            sessions = (a for a in self.here.values() if a.client == source)
            return next((a for a in sessions if a.attach == hello.attach), None)
        here = self.here.get(hello.session)
        return here if here is not None and here.attach >= hello.attach else None

    def _refusal(self, hello: Hello) -> str | None:
        """Why a session may not be attached here."""
        if self.position < max(hello.seen, hello.floor):
            return "behind"
        return None if hello.session in self.machine.sessions else "expired"

    def _join(self, source: NodeId, hello: Hello) -> None:
        joins = Joins(source, hello.session, hello.attach, hello.timeout_ms)
        self._to_leader(joins)

    def attach(self, source: NodeId, hello: Hello, session: str) -> None:
        """The session is here now: what it has missed comes before all else."""
        welcome = Welcome(hello.attach, session, self.position)
        timeout = hello.timeout_ms * MS
        here = self.attached_type(source, welcome, timeout, hello, self.now)
        self.here[session] = here
        self.send(source, welcome)
        self.watches.forget(session)
        for watch in distinct_watches(hello.watches, self.machine.znodes.nodes):
            self.look(here, watch, hello.seen)

    def look(self, here: Attached, watch: Watch, seen: int) -> None:
        """Fire a watch that was missed since zxid `seen`, or set it again."""
        kind = missed(watch, self.machine.znodes.nodes.get(watch[1]), seen)
        if kind is None:
            self.watches.add(here.session, watch)
        else:
            self.say(here, Event(kind, watch[1], self.position))

    def _leave(self, session: str) -> None:
        """Drop a session that is over, or attached elsewhere."""
        self.here.pop(session, None)
        self.watches.forget(session)

    def _hears_leader(self, timeout: Nanos) -> bool:
        """Whether this server may be of use: it would serve its old state for ever if it is cut
        off, and its clients' sessions run out meanwhile."""
        return self.now - self.raft.heard(self.now) <= timeout

    # --- clients: requests

    def _on_request(self, source: NodeId, request: Request) -> None:
        here = self._heard_of(source, request)
        if here is None:
            return
        if request.seq < here.next:
            self._again(here)
            return
        taken = here.take(request)
        if taken:
            self._ask(here, taken)
            self._forward(here)
            self._answer(here)

    def _on_ping(self, source: NodeId, ping: Ping) -> None:
        here = self._heard_of(source, ping)
        if here is not None:
            if self._hears_leader(self.tick):  # else the client should look for a better server
                self.send(source, Pong(ping.session, ping.attach))
            for item in here.unheard():
                self.send(source, item)

    def _heard_of(self, source: NodeId, message: Request | Ping) -> Attached | None:
        """The session to which a message belongs, if it is attached here by the message's
        attach."""
        here = self.here.get(message.session)
        if here is None or here.attach != message.attach:
            if here is None or here.attach < message.attach:
                self.send(source, Turned(message.attach, "moved"))
            return None
        if not self._hears_leader(here.timeout):
            return None
        here.heard = self.now
        here.has(message.got)
        return here

    def _again(self, here: Attached) -> None:
        """The client asks again: something was lost, on its way there or beyond."""
        for item in here.unheard():
            self.send(here.client, item)
        self._ask(here, here.queue)
        self._forward(here, again=True)

    def _forward(self, here: Attached, *, again: bool = False) -> None:
        for forward in here.to_forward(again=again):
            self._to_leader(forward)

    def _ask(self, here: Attached, syncs: Iterable[Waiting]) -> None:
        """Ask for the read index of each sync among these, again if need be."""
        for waiting in syncs:
            if isinstance(waiting.request.body, Sync) and waiting.index is None:
                self._asking[self.ask_index()] = (here.session, waiting.request.seq)

    def _answer(self, here: Attached) -> None:
        """Answer what can be answered, in the order it was asked."""
        queue, synced = here.queue, False
        while queue:
            answer = self.answer_to(here, queue[0])
            if answer is None:
                break
            synced = synced or queue[0].index is not None
            queue.popleft()
            self.say(here, answer)
        if synced:
            self._forward(here)

    def answer_to(self, here: Attached, waiting: Waiting) -> Answer | None:
        """The answer to a session's first request; None where it must wait."""
        request = waiting.request
        if waiting.is_write:
            done = waiting.done or self._done_before(here, request.seq)
            return None if done is None else Answer(request.seq, done.zxid, done.result)
        if isinstance(request.body, Sync):
            if waiting.index is None or index_of(waiting.index) > self.applied:
                return None
            return Answer(request.seq, max(waiting.index, here.top), Found())
        result = self.machine.query(request.body)  # type: ignore[arg-type]
        if request.watch and isinstance(result, Found):
            self.watches.add(here.session, watch_of(request.body, result))
        return Answer(request.seq, self.position, result)

    def _done_before(self, here: Attached, seq: int) -> Answered | None:
        """A write that was applied before its session came here."""
        session = self.machine.sessions.get(here.session)
        return None if session is None or seq > session.last else session.find(seq)

    def say(self, here: Attached, what: Notice) -> None:
        """Send an item to a session's client, after all earlier items."""
        self.send(here.client, here.say(what))

    # --- the leader

    def _to_leader(self, message: Forward | Joins) -> None:
        if self.raft.is_leader:
            self._on_forward(self.me, message)
        elif self.raft.leader is not None:
            self.send(self.raft.leader, message)

    def _on_forward(self, source: NodeId, message: Forward | Joins) -> None:
        """A write or a join for the log, from the server that the client asked."""
        if not self.raft.is_leader:
            return
        if self.leading is None:
            self._held.append((source, message))
        elif isinstance(message, Forward):
            self.leading.write(message, self.now)
        else:
            self.leading.join(source, message, self.now)

    def _on_heard(self, source: NodeId, heard: Heard) -> None:
        if self.leading is not None:
            self.leading.hear(heard.sessions, self.now)

    # --- what the log says

    def on_applied(self, entry: Entry[Command], result: Answered) -> None:
        """Watches first, then the answer, then who comes and goes."""
        machine, command = self.machine, entry.command
        if machine.ended is not None:
            self.watches.forget(machine.ended)
        if machine.changes:
            self.fire(machine.changes)
        if isinstance(command, Txn):
            self._on_done(entry, command, result)
        elif isinstance(command, OpenSession):
            self._on_opened(entry, command, result)
        elif isinstance(command, Attach):
            self._on_moved(entry, command, result)
        if machine.ended is not None:
            self._on_ended(machine.ended, isinstance(command, Expire))

    def fire(self, changes: Iterable[tuple[str, str]]) -> None:
        """Send the events of changes at this position."""
        for session, (kind, path) in self.watches.fired(changes):
            self.say(self.here[session], Event(kind, path, self.position))

    def _on_done(self, entry: Entry[Command], txn: Txn, result: Answered) -> None:
        here = self.here.get(entry.client)
        if here is None or here.attach != txn.attach:
            return
        waiting = here.find(entry.seq)
        if waiting is not None and waiting.done is None:
            waiting.done = result
            self._answer(here)

    def _on_opened(self, entry: Entry[Command], command: OpenSession, result: Answered) -> None:
        assert isinstance(result.result, Found)
        session = result.result.value
        if self.leading is not None:
            self.leading.hear((session,), self.now)
        waiting = self._joining.pop((entry.client, entry.seq), None)
        if waiting is not None and command.server == self.me:
            self.attach(*waiting, session)

    def _on_moved(self, entry: Entry[Command], command: Attach, result: Answered) -> None:
        session = entry.client
        waiting = self._joining.pop((session, command.attach), None)
        if result.result == SESSION_EXPIRED and waiting is not None:
            self.send(waiting[0], Turned(command.attach, "expired"))
        if not isinstance(result.result, Found):
            return
        here = self.here.get(session)
        if here is not None and here.attach < command.attach:
            self._leave(session)
        if waiting is not None and command.server == self.me:
            self.attach(*waiting, session)

    def _on_ended(self, session: str, expired: bool) -> None:
        if self.leading is not None:
            self.leading.forget(session)
        here = self.here.get(session)
        if here is not None:
            here.over = True  # it stays for a while, so that its client can ask again
            if expired:
                self.say(here, Over(self.position))

    # --- hooks of the host

    def on_era(self) -> None:
        """Another term or leader: what was on its way to the old one is sent again."""
        self.leading = None
        self._held = []
        self._asking.clear()
        if self.raft.leader is None:
            return
        for source, hello in self._joining.values():
            self._join(source, hello)
        for here in self.here.values():
            self._ask(here, here.queue)
            self._forward(here, again=True)

    def on_confirmed(self, token: int, position: int) -> None:
        """Take the read index for a sync."""
        session, seq = self._asking.pop(token, ("", 0))
        here = self.here.get(session)
        waiting = None if here is None else here.find(seq)
        if here is None or waiting is None or not isinstance(waiting.request.body, Sync):
            return
        if waiting.index is None:
            waiting.index = position
        if index_of(waiting.index) <= self.applied:
            self._answer(here)
        else:
            self._behind.append((index_of(waiting.index), session))

    def on_settled(self) -> None:
        """A leader begins when it knows all that was before it; syncs that waited are answered."""
        raft = self.raft
        if raft.is_leader and self.leading is None and raft.log.term(self.applied) == raft.term:
            self.leading = self.leading_type(self.machine, self.propose, self.now)
            held, self._held = self._held, []
            for source, message in held:
                self._on_forward(source, message)
        if self._behind:
            ready = [s for index, s in self._behind if index <= self.applied]
            if ready:
                self._behind = [b for b in self._behind if b[0] > self.applied]
                for session in dict.fromkeys(ready):
                    if here := self.here.get(session):
                        self._answer(here)

    def on_restored(self) -> None:
        """A snapshot has replaced the state, and nobody knows what its sessions have missed: their
        clients come again, and say what they have seen."""
        for here in list(self.here.values()):
            self._leave(here.session)
            self.send(here.client, Turned(here.attach, "moved"))

    def on_timer(self, name: str) -> None:
        """Tell the leader who lives, or as leader see who does not."""
        if name != TICK:
            return
        stood_still = self.now - self._ticked > 2 * self.tick
        since, self._ticked = self._ticked, self.now
        self.set_timer(TICK, self.tick)
        for here in list(self.here.values()):
            if self.now - here.heard > 2 * here.timeout:
                self._leave(here.session)
        heard = tuple(h.session for h in self.here.values() if h.heard >= since and not h.over)
        if self.leading is not None:
            if stood_still:
                self.leading.forgive(self.now)
            self.leading.hear(heard, self.now)
            self.leading.expire(self.now)
        elif heard and self.raft.leader is not None and not self.raft.is_leader:
            self.send(self.raft.leader, Heard(heard))


class Watches:
    """The watches set at one server, by kind and path, with the sessions that set them, in
    order."""

    def __init__(self) -> None:
        self._set: dict[Watch, dict[str, None]] = {}
        self._of: dict[str, dict[Watch, None]] = {}  # by session

    def add(self, session: str, watch: Watch) -> None:
        """Set a watch; one that is set already stays one."""
        self._set.setdefault(watch, {})[session] = None
        self._of.setdefault(session, {})[watch] = None

    def of(self, session: str) -> tuple[Watch, ...]:
        """The watches of a session."""
        return tuple(self._of.get(session, ()))

    def remove(self, session: str, watch: Watch) -> None:
        """Remove a watch that has fired."""
        del self._of[session][watch]
        left = self._set[watch]
        del left[session]
        if not left:
            del self._set[watch]

    def forget(self, session: str) -> None:
        """Remove all watches of a session that is gone."""
        for watch in self.of(session):
            self.remove(session, watch)
        self._of.pop(session, None)

    def fired(self, changes: Iterable[Change]) -> Iterator[tuple[str, Change]]:
        """Remove the watches that these changes fire; yields each session once for each change."""
        if not self._set:
            return
        for change in changes:
            kind, path = change
            sessions: dict[str, None] = {}
            for name in FIRES[kind]:
                sessions |= self._set.pop((name, path), {})
            for session in sessions:
                for name in FIRES[kind]:
                    self._of[session].pop((name, path), None)
                yield session, change


def distinct_watches(watches: Iterable[Watch], znodes: Mapping[str, Znode]) -> list[Watch]:
    """A session's watches, without those on the children of a deleted znode whose data is watched,
    too: one deletion is one event."""
    watches = dict.fromkeys(watches)
    return [
        (kind, path)
        for kind, path in watches
        if not (kind == CHILD and (DATA, path) in watches and path not in znodes)
    ]


def missed(watch: Watch, znode: Znode | None, seen: int) -> str | None:
    """What has become of a watch's znode since the state at zxid `seen`, as the event to send: a
    server to which a session comes knows the tree as it is, and not each change on the way there.
    None where the watch still stands."""
    kind, _ = watch
    if kind == EXIST:
        return None if znode is None else "created"
    if znode is None:
        return "deleted"
    if kind == CHILD:
        return "child" if znode.pzxid > seen else None
    return "changed" if znode.mzxid > seen else None
