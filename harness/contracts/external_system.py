"""A foreign database: a program that somebody else wrote, under the same plans as our systems.

A `Database` says how one node of it is started, when it is ready, who leads, and what a client of
it is. It is one file in systems/external/; docs/how-to/adapter.md has one. Its clients are cores as
those of any System: an operation goes as a message to the node that it is meant for, where the live
driver keeps a gateway that asks the database's own library, and comes back as a message. So
recipes, time limits and pipelines are those of our own systems.

Databases run live. Programs in Python can be simulated, too, and some servers can stand beside
their simulated world (`stands_beside`).
"""

from __future__ import annotations

import secrets
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache
from random import Random
from typing import Any, Protocol

from msgspec import UNSET, DecodeError, Struct, json

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import WeaklinkError, raised_at
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.contracts.properties import Promise
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    ClientCore,
    Complete,
    Core,
    Effect,
    Message,
    Observe,
    Send,
    SetTimer,
)
from weaklink.harness.contracts.system import System, everyone, plain
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info

LIMIT = "limit"  # the only timer of a caller
# How Go's runtime reports a bug. A plain "panic" is also how programs give up on a full disk.
GO_BUGS = (r"^panic: runtime error", r"^fatal error: (concurrent map|sync: )")


class Needed(Struct, frozen=True):
    """What a host must have: a program's name, or the path of a file; and the package of Debian, or
    else of PyPI, that brings it."""

    what: str
    package: str = ""
    pypi: str = ""


class Library(Struct, frozen=True):
    """The Python module that clients are made with, and the package on PyPI that brings it."""

    module: str
    package: str


class Place(Struct, frozen=True):
    """The address of a node's host, and the node's ports by the names in `Database.ports`."""

    name: NodeId
    address: str
    ports: Mapping[str, int]

    def at(self, port: str) -> str:
        """Address and port as programs want them.

        >>> Place("n1", "10.0.0.1", {"client": 2379}).at("client")
        '10.0.0.1:2379'
        """
        return f"{self.address}:{self.ports[port]}"


class Launch(Struct, frozen=True):
    """How a node is started: the files to be there before (path below its folder: text), the
    command, and what it finds in its environment. All that it keeps is below `data` in its
    folder, which a wipe takes away."""

    argv: tuple[str, ...]
    files: Mapping[str, str] = {}
    environment: Mapping[str, str] = {}


@cache
def secret() -> str:
    """The password of all databases that this process starts; the same for a node that is started
    with other options as for those before it."""
    return secrets.token_hex(16)


def error_text(error: BaseException) -> str:
    """What an error of some library says, or its name where it says nothing.

    >>> error_text(OSError("gone")), error_text(TimeoutError())
    ('gone', 'TimeoutError')
    """
    if isinstance(error, EOFError) and hasattr(
        error, "partial"
    ):  # asyncio's, which is hard to read
        return "the connection was closed before the whole answer was there"
    return str(error) or type(error).__name__


def outcome_of(op: Op, error: BaseException, reads: Collection[str]) -> Op:
    """What an operation came to whose client raised this: nobody knows, unless it only `reads`. An
    answer that no client understands is told with the words of who did not.

    >>> from weaklink.harness.history.op import invoke
    >>> outcome_of(invoke("read"), EOFError("closed"), {"read"}).error
    ['connection-lost', 'closed']
    """
    if isinstance(error, (OSError, EOFError)):
        what = ["connection-lost", error_text(error)]
    elif isinstance(error, WeaklinkError):
        what = ["odd-answer", str(error)]
    else:
        what = ["odd-answer", f"{type(error).__name__}: {error}{raised_at(error)}"]
    return (fail if op.f in reads else info)(op, what)


def value_of(data: bytes) -> Any:
    """What bytes that a database keeps stand for: JSON, or a text that somebody else wrote.

    >>> value_of(b"a"), value_of(b""), value_of(b"[1]")
    ('a', None, [1])
    """
    if not data:
        return None
    try:
        return json.decode(data)
    except (DecodeError, UnicodeDecodeError):
        return data.decode(errors="replace")


def in_order(elements: Iterable[Any]) -> list[Any]:
    """The elements of a set, sorted; of several kinds, kind by kind.

    >>> in_order([10, "a", 9])
    [9, 10, 'a']
    """
    return sorted(elements, key=lambda element: (type(element).__name__, element))


Places = Mapping[NodeId, Place]
Seen = Callable[[Op], None]


class Client(Protocol):
    """A client of the database, at one node of it. It asks once: no retries, no second server,
    unless the database's own promise is one of sessions that move."""

    async def invoke(self, op: Op) -> Op:
        """The completion: harness.history.op's ok, fail (certainly not done) or info (nobody
        knows). Where it is cancelled, its time was over. What it raises is an outcome, too
        (`outcome_of`)."""
        ...

    async def close(self) -> None:
        """Close connections and end threads."""
        ...


class Asked(Struct, frozen=True, tag=True):
    """To a gateway: do this, and say so under this token. `pinned`: at this node and no other."""

    token: int
    op: Op
    pinned: bool


class Dropped(Struct, frozen=True, tag=True):
    """To a gateway: nobody waits for this any more."""

    token: int


class Begun(Struct, frozen=True, tag=True):
    """From a gateway: the client is there, and only now the operation's time begins."""

    token: int


class Answered(Struct, frozen=True, tag=True):
    """From a gateway: an operation's completion."""

    token: int
    op: Op


class Told(Struct, frozen=True, tag=True):
    """From a gateway: a line of the history that completes no operation."""

    op: Op


class Database(System, ABC):
    """A database, as a system: a subclass says what is its own, and plans name that class, whose
    keyword arguments are options. It must have a `name`, what it `supports`, `launch` and
    `open_client`. Its `nodes` and `managers` are processes of their own. Its `roles` are what
    `role` may answer.
    """

    # What it needs
    needs: tuple[Needed, ...] = ()  # on each host
    library: Library | None = None  # beside the controller

    # Its processes. `launch` has their commands.
    ports: Mapping[str, int] = {"client": 7000}  # with their usual numbers; clients use "client"
    first: NodeId = ""  # the other nodes are started once this one is ready
    deeds: Collection[str] = ()  # names in `stages` that start no process: see `do`
    greeting: str = ""  # a node is not ready before its log says this
    wait: float = 30.0  # seconds that a node may take to be ready
    stop_signal: str = "SIGTERM"  # asks a node to end
    restarts: bool | None = None  # a node that ends is started again; None: plans have no say
    refuses_root: bool = False  # root is shown to it as `nobody`
    may_be_python: bool = False  # only then can its nodes be simulated
    replaced: frozenset[NodeId] = frozenset()  # members that were exchanged, and start as new ones

    # Its network
    relayed: bool = False  # nodes know their peers from `launch` alone, so relays can stand between
    by_name: bool = False  # each node may know its peers by other addresses
    at_localhost: bool = False  # on this machine, its nodes are to see one another at 127.0.0.1
    reach: Sequence[str] = ()  # services of this machine that nodes use: "127.0.0.1:5432"

    # Its clients
    reads: frozenset[str] = frozenset({"read", "elements"})  # operations that change nothing
    keyless: frozenset[str] = frozenset()  # operations whose request does not name their key
    timeout: Nanos = 2 * SECOND  # of an operation
    limits: Mapping[str, Nanos] = {}  # of operations that have another timeout
    # Slow clients, such as programs, are opened before the run. Their start is no operation's time,
    # and one whose operation had no answer goes on with those of the next process.
    slow_clients: bool = False

    # What it promises
    reads_anywhere: bool = False  # a read promises the same at every node, also where it is pinned
    dumps: bool = False  # nodes tell what they hold, so convergence is judged
    has_terms: bool = False  # the epoch of a `role` is an election's term, with one winner at most
    never_logs: tuple[str, ...] = ()  # patterns of lines that only a bug logs, under any fault
    unpromised: Mapping[str, str] = {}  # kinds of faults that `weaklink explore` leaves out: why

    # What faults can do to it
    clockless: str = ""  # why no library can move its clock
    backs_up: bool = False  # it has `backup` and `restore`
    tools: tuple[Needed, ...] = ()  # what these two need on each host

    message: Any = Asked | Dropped | Begun | Answered | Told

    def part(self, node: NodeId) -> Database:
        """The database that a node is of: this one, unless it is made of several."""
        return self

    def stages(self) -> Sequence[Collection[NodeId]]:
        """Who is started together, once all before them are ready. A name that is no node's is of
        something that is to run to its end instead."""
        others = [name for name in everyone(self) if name != self.first]
        return [[self.first], others] if self.first else [others]

    def stands_beside(self) -> bool:
        """Whether a real one can stand beside a simulated world: a server that listens, and that
        connects to nobody."""
        return False

    def url(self, place: Place) -> str:
        """What the usual libraries take to reach a node."""
        return place.at("client")

    async def do(self, deed: str, places: Places) -> None:
        """Do what one of its `deeds` says. Raises InfrastructureError where it fails: then it is
        tried again."""

    def urls(self, places: Places) -> Mapping[str, str]:
        """What commands beside the clients may call nodes by, and what they stand for."""
        return {name: self.url(place) for name, place in places.items() if place.ports}

    @abstractmethod
    def launch(self, me: Place, places: Places, folder: str) -> Launch:
        """How to start this node, the first time or again. `folder` is its own, on its host."""

    @abstractmethod
    async def open_client(
        self, me: str, node: NodeId, places: Places, seen: Seen, *, pinned: bool
    ) -> Client:
        """A client named `me` at this node: only there if `pinned`, since its operations named the
        node. `seen` takes lines that complete nothing (harness.history.op.seen), from within the
        loop. What it raises is an operation that was not sent."""

    async def ready(self, me: Place) -> bool:
        """Whether this node serves, in a cluster that has just been started; asked once it takes
        connections. May raise OSError or an error of the library, which mean no."""
        return True

    def backup(self, me: Place, places: Places, folder: str, file: str) -> Sequence[str]:
        """The command that saves what the cluster holds to this file, on the host of a node that
        runs."""
        return ()

    def restore(self, me: Place, places: Places, folder: str, file: str) -> Sequence[str]:
        """The command that makes a node's `data`, where nothing is, of such a file."""
        return ()

    async def role(self, me: Place) -> Role | None:
        """What this node says it is; None where it does not say. Asked now and then."""
        return None

    def unable(self, promise: Promise) -> Iterable[str]:
        """Why this promise's question could not be asked, if so: nothing where it can."""
        return (f"{self.name!r} cannot be asked: it takes `services`",)

    async def ask(
        self, question: Mapping[str, Any], places: Places, words: Mapping[str, Any]
    ) -> Any:
        """The answer to a question of a promise, in terms of JSON. Raises whatever a library does
        where it could not be asked."""
        raise NotImplementedError

    async def version(self, me: Place) -> str:
        """The version of the program that this node runs, by its own word; "" where it does not
        say. Asked before and after an upgrade."""
        return ""

    async def dump(self, me: Place) -> Any:
        """What this node holds, in terms of JSON: equal on two nodes that have applied the same
        writes; None where the node holds no replica."""
        return None

    def node(self, me: NodeId, rng: Random) -> Core:
        """Not used: nodes are programs of their own."""
        raise AssertionError(f"{self.name} is a program, not a core")

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client that asks its home, or the node that an operation names."""
        return Caller(home, self)


def foreign(system: System) -> Database | None:
    """The database that a system is, whatever a workload has put around its clients; None for a
    system of ours."""
    inner = plain(system)
    return inner if isinstance(inner, Database) else None


class _Open(Struct, frozen=True):
    op: Op
    node: NodeId
    until: Nanos


class Caller:
    """A ClientCore that hands operations to gateways. Several may be open at a time.

    An operation whose time is over ends as `timeout`: fail where it only reads, else info.
    """

    def __init__(self, home: NodeId, database: Database) -> None:
        self._home, self._database = home, database
        self._open: dict[int, _Open] = {}  # by token
        self._tokens = 0

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Ask the node that it names, or the client's own."""
        self._tokens += 1
        pinned = op.node is not UNSET
        node = op.node if isinstance(op.node, str) else self._home
        limit = self._limit(op)
        if self._database.slow_clients:  # until it has begun
            limit += round(self._database.wait * SECOND)
        self._open[self._tokens] = _Open(op, node, now + limit)
        return (Send(node, Asked(self._tokens, op, pinned)), self._alarm(now))

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """An answer, unless its time was over; or something else that the client has seen."""
        if isinstance(message, Told):
            return (Observe(message.op),)
        if isinstance(message, Begun):
            if open_ := self._open.get(message.token):
                limit = self._limit(open_.op)
                self._open[message.token] = _Open(open_.op, open_.node, now + limit)
            return (self._alarm(now),)
        if not isinstance(message, Answered) or self._open.pop(message.token, None) is None:
            return ()
        return (self._alarm(now), Complete(message.op))

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Time out the operations whose time is over."""
        late = {token: open_ for token, open_ in self._open.items() if open_.until <= now}
        effects: list[Effect] = []
        for token, open_ in late.items():
            del self._open[token]
            ends = fail if open_.op.f in self._database.reads else info
            effects += [Send(open_.node, Dropped(token)), Complete(ends(open_.op, "timeout"))]
        return [self._alarm(now), *effects]

    def _limit(self, op: Op) -> Nanos:
        return self._database.limits.get(op.f, self._database.timeout)

    def _alarm(self, now: Nanos) -> Effect:
        """Wake up for the operation whose time is over first."""
        if not self._open:
            return CancelTimer(LIMIT)
        return SetTimer(LIMIT, max(0, min(open_.until for open_ in self._open.values()) - now))
