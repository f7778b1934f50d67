"""RaftStore: keys and values on the replicated log, with linearizable reads through any node.

Operations: read, write, cas ((old, new)), append (one element), increment (an amount; ok with the
new number), each of `op.key`; txn (parts ["r", key, None], ["w", key, x], ["append", key, x]; ok
with the reads filled in); add-node, remove-node and transfer (see Administrator).
- All but a read is an entry of the log; whichever node is asked answers when it has applied it.
- A cas is compared where it stands in the log, so a refusal is `precondition-failed` with what was
  observed there. What does not fit the value's kind is `refused`, also there.
- A read waits for a read index (Raft thesis, 6.4), or for none where the leader has a lease
  (`read_mode: lease`, see raft.Lease), and is answered from the asked node's state.
`position` is the log index: of an entry, and of the state a read was answered from. `session` is
the client.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush
from random import Random
from typing import Annotated, Any, Generic, Literal, TypeVar

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import OptionCode, OptionError, Options, Period
from weaklink.harness.client.coroutine import TIMER, Ask, Reply, Running, Script, Sleep
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    ClientCore,
    Core,
    Effect,
    Message,
    SetTimer,
)
from weaklink.harness.contracts.system import (
    Carries,
    Invariants,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.systems.raft.invariant import ReplicaInvariants
from weaklink.systems.raft.message import (
    Administer,
    Administered,
    C,
    Entry,
    index_of,
    record_types,
    wire_types,
)
from weaklink.systems.raft.raft import Timing
from weaklink.systems.raft.replicated_service import Host, Retention
from weaklink.systems.raft.state_machine import (
    Add,
    Command,
    Done,
    Extend,
    Get,
    Put,
    Swap,
    Txn,
    Value,
    Values,
)

ADMINISTRATION = frozenset({"add-node", "remove-node", "transfer"})
TRIES = 4  # nodes a client can try within the time of one operation
PATIENT = 5  # an administrator's time limit, in those of other operations
RETRY_FOR = 2 * SECOND  # so long a request is passed on to each new leader

Q = TypeVar("Q")  # a state machine's queries
R = TypeVar("R")  # and the results of commands and queries


class Write(Struct, Generic[C], frozen=True, tag=True, array_like=True, gc=False):
    """Client to any node, and that to the leader: apply this once, however often it is sent."""

    client: str
    seq: int
    command: C


class Read(Struct, Generic[Q], frozen=True, tag=True, array_like=True, gc=False):
    """Client to any node: answer from a state that has every write acknowledged before now."""

    client: str
    seq: int
    query: Q


class Answer(Struct, Generic[R], frozen=True, tag=True, array_like=True, gc=False):
    """Node to client. `position`: of a write its entry's, of a read the state's that was read."""

    seq: int
    position: int
    result: R | None


def check_spares(spares: int, nodes: int) -> None:
    """Raise OptionError unless at least one node is a member from the start."""
    if spares >= nodes:
        message = f"expected fewer than the plan's {nodes} nodes, got {spares}"
        raise OptionError(("spares",), message, OptionCode.OUT_OF_RANGE)


class RaftOptions(Options):
    """A linearizable key-value store on Raft.

    Attributes:
        timeout: A client's time limit for one operation.
        election_timeout: The minimum time without a leader before a node starts an election. The
            actual time is random, up to twice this value.
        heartbeat: The time between a leader's heartbeats.
        snapshot_every: The number of entries after which a snapshot replaces the log. 0 disables
            snapshots.
        keep_log: Keep compacted entries in a node's state dump.
        spares: The number of nodes, counted from the last, that are not members until added.
        bug: The name of a seeded bug, which the runner injects. Requires a source checkout.
        read_mode: With `index`, the leader confirms its leadership for each read. With `lease`, it
            answers at once while its lease is valid.
        drift: The maximum relative difference between the rates of two clocks that leases tolerate.
    """

    timeout: Period = SECOND
    election_timeout: Period = 300 * MS
    heartbeat: Period = 60 * MS
    snapshot_every: Annotated[int, Meta(ge=0)] = 10_000
    keep_log: bool = False
    spares: Annotated[int, Meta(ge=0)] = 0
    read_mode: Literal["index", "lease"] = "index"
    drift: Annotated[float, Meta(ge=0, lt=1)] = 0.1
    bug: str | UnsetType = UNSET


class RaftStore(StateMachineSystem):
    """A linearizable key-value store on Raft."""

    name = "raft"
    roles = frozenset({"leader", "follower"})
    supports = frozenset({"read", "write", "cas", "append", "increment", "txn"}) | ADMINISTRATION
    message = wire_types(Command) | Write[Command] | Read[Get] | Answer[Value]
    record = record_types(Command)
    capabilities = SystemCapabilities(
        states=frozenset({"snapshot"}), carried_operations={Write: Carries.of("command", Command)}
    )

    def __init__(self, nodes: int = 3, options: RaftOptions = RaftOptions()) -> None:
        check_spares(options.spares, nodes)
        self.spare = options.spares
        self.nodes = node_names(nodes)
        self.timeout = options.timeout
        self.timing = Timing(options.election_timeout, options.heartbeat)
        if options.read_mode == "lease":
            lease = round(self.timing.steadfast / (1 + options.drift))
            self.timing = replace(self.timing, lease=lease)
        self.retention = Retention(options.snapshot_every, options.keep_log)
        self.node_type: type[Replica] = Replica
        self.machine_type: type[Values] = Values

    def node(self, me: NodeId, rng: Random) -> Core:
        """A new node."""
        machine = self.machine_type()
        return self.node_type(
            me, self.nodes, machine, rng, self.timing, self.retention, spare=self.spare
        )

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client that asks `home` first."""
        core = Script(
            StoreClient(me, home, self.nodes, self.timeout // TRIES).run,
            timeout=self.timeout,
            matches=_answers,
        )
        return Administrable(core, self.nodes, PATIENT * self.timeout, index_of)

    def invariants(self) -> Invariants:
        """The promises of Raft."""
        return ReplicaInvariants()


Waiting = tuple[NodeId, Any, Nanos]  # a client, the Read it sent, and when


class Replica(Host):
    """One incarnation of a node, with a machine that remembers what it did for whom (its
    `window`) and answers queries.

    Any node takes any request. A write goes to the leader and comes back through the log: the node
    that was asked answers once it has applied the entry itself, so its client reads its own writes
    there. A read is answered from the node's own state, after a read index of the leader, so that
    it is linearizable.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._writes: dict[tuple[str, int], tuple[NodeId, Write[Any], Nanos]] = {}
        self._proposed: set[tuple[str, int]] = set()  # by this leader in this term, not applied
        self._asking: dict[int, Waiting] = {}  # token of a read index: who waits for it
        self._behind: list[tuple[int, int, NodeId, Read[Any]]] = []  # heap: reads above `applied`
        self._handlers |= {Write: self._on_write, Read: self._on_read}

    # --- requests

    def _on_write(self, source: NodeId, write: Write[Any]) -> None:
        key = (write.client, write.seq)
        if source not in self.members:
            done = self.machine.window.find(*key)
            if done is not None:
                self._answer(source, write.seq, done)
                return
            self._writes[key] = (source, write, self.now)
        self._pass_on(source, write)

    def _pass_on(self, source: NodeId, write: Write[Any]) -> None:
        """Put a write into the log, or send it to who can. A node that is passed a write and does
        not lead drops it: the node that was asked will send it again."""
        key = (write.client, write.seq)
        window = self.machine.window
        if self.raft.is_leader:
            seen = key in self._proposed or window.find(*key) is not None
            if not seen and not window.is_old(*key):
                self._proposed.add(key)
                self.propose(write.client, write.seq, write.command)
        elif self.raft.leader is not None and source not in self.members:
            self.send(self.raft.leader, write)

    def _on_read(self, source: NodeId, read: Read[Any]) -> None:
        self._ask((source, read, self.now))

    def _ask(self, waiting: Waiting) -> None:
        self._asking[self.ask_index()] = waiting

    # --- what has come of it

    def on_applied(self, entry: Entry[Any], result: Any) -> None:
        """Answer the client that asked for this entry."""
        key = (entry.client, entry.seq)
        self._proposed.discard(key)
        waiting = self._writes.pop(key, None)
        if waiting is not None and result is not None:
            self._answer(waiting[0], entry.seq, result)

    def on_confirmed(self, token: int, position: int) -> None:
        """Answer a read, now or once the entry at its index is applied."""
        waiting = self._asking.pop(token, None)
        if waiting is None:
            return
        source, read, _ = waiting
        heappush(self._behind, (index_of(position), token, source, read))

    def on_settled(self) -> None:
        """Answer the reads whose index is applied."""
        while self._behind and self._behind[0][0] <= self.applied:
            _, _, source, read = heappop(self._behind)
            self._answer(source, read.seq, Done(self.position, self.machine.query(read.query)))

    def on_era(self) -> None:
        """Send a new leader all requests that wait for one. Sending a request twice is harmless."""
        self._proposed.clear()
        if self.raft.leader is None:
            return
        for key, (source, write, since) in list(self._writes.items()):
            if self.now - since > RETRY_FOR:
                del self._writes[key]
            else:
                self._pass_on(source, write)
        asking, self._asking = self._asking, {}
        for waiting in {(w[0], w[1].seq): w for w in asking.values()}.values():
            if self.now - waiting[2] <= RETRY_FOR:
                self._ask(waiting)

    def _answer(self, to: NodeId, seq: int, done: Done) -> None:
        self.send(to, Answer(seq, done.position, done.result))


class StoreClient:
    """Turns operations into numbered requests to `home`. Where nothing is heard for `wait` ns the
    same request goes to the next node, which is home from then on."""

    def __init__(self, me: str, home: NodeId, nodes: Sequence[NodeId], wait: Nanos) -> None:
        self._me, self._home, self._nodes, self._wait = me, home, nodes, wait
        self._seq = 0

    def run(self, op: Op, now: Nanos) -> Running:
        """Carry out one operation. One that names a node asks that first; a read stays there."""
        self._seq += 1
        request: Message
        if op.f == "read":
            request = Read(self._me, self._seq, Get(op.key))
        else:
            request = Write(self._me, self._seq, _command(op))
        node = op.node or self._home
        while True:
            reply = yield Ask(node, request, self._wait)
            if reply is not None:
                return _completed(op, self._me, reply)
            if not op.node:
                node = self._home = _after(self._nodes, node)
            elif op.f != "read":
                node = _after(self._nodes, node)


def _command(op: Op) -> Command:
    key, value = op.key, op.value
    if op.f == "write":
        return Put(key, value)
    if op.f == "append":
        return Extend(key, value)
    if op.f == "increment":
        return Add(key, value)
    if op.f == "txn":
        return Txn([(f, key, value) for f, key, value in value])
    old, new = value
    return Swap(key, old, new)


def _completed(op: Op, session: str, reply: Reply) -> Op:
    result: Value = reply.message.result
    fields: dict[str, Any] = {
        "node": reply.source,
        "position": index_of(reply.message.position),
        "session": session,
    }
    if not result.done:
        if op.f == "cas":
            return fail(op, "precondition-failed", observed=result.value, **fields)
        return fail(op, ["refused", "the value is of another kind"], **fields)
    is_told = op.f in ("read", "increment", "txn")
    return ok(op, result.value if is_told else op.value, **fields)


def _answers(request: Message, reply: Message) -> bool:
    """Whether `reply` is the Answer to `request`."""
    return bool(getattr(reply, "seq", None) == request.seq)


OWN_TIMER = "administer"
WAIT = 200 * MS  # for an answer, before another node is asked
PAUSE = 40 * MS  # between two looks whether it is so yet


class Administrable:
    """A client core that can administer, too. `place` turns a position into the one that
    completions carry."""

    def __init__(
        self,
        core: ClientCore,
        nodes: Sequence[NodeId],
        timeout: Nanos,
        place: Callable[[int], int] = int,
    ) -> None:
        self._core = core
        self._administrator = Script(Administrator(nodes, place).run, timeout=timeout)

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin this operation."""
        if op.f in ADMINISTRATION:
            return _renamed(self._administrator.invoke(op, now))
        return self._core.invoke(op, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a node."""
        if isinstance(message, Administered):
            return _renamed(self._administrator.receive(source, message, now))
        return self._core.receive(source, message, now)

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a timer that has fired."""
        if name == OWN_TIMER:
            return _renamed(self._administrator.timer(TIMER, now))
        return self._core.timer(name, now)


def _renamed(effects: Iterable[Effect]) -> list[Effect]:
    """The effects with a timer's name of their own, since another script may run in this client."""
    renamed: list[Effect] = []
    for effect in effects:
        if isinstance(effect, SetTimer):
            effect = SetTimer(OWN_TIMER, effect.delay)
        elif isinstance(effect, CancelTimer):
            effect = CancelTimer(OWN_TIMER)
        renamed.append(effect)
    return renamed


class Administrator:
    """Adds and removes nodes, and hands leadership over: the value is a node's name. It asks until
    it is so. The answer is the list of voters, or the new leader's name, and the position up to
    which the leader's log was applied then."""

    def __init__(self, nodes: Sequence[NodeId], place: Callable[[int], int]) -> None:
        self._nodes = nodes
        self._place = place
        self._id = 0

    def run(self, op: Op, now: Nanos) -> Running:
        """Carry out one such operation."""
        self._id += 1
        node = self._nodes[0]
        while True:
            reply = yield Ask(node, Administer(self._id, op.f, op.value), WAIT)
            if reply is None:
                node = _after(self._nodes, node)
                continue
            answer: Administered = reply.message
            if answer.refused:
                return fail(op, ["refused", answer.refused])
            if answer.done:
                value = answer.leader if op.f == "transfer" else list(answer.members)
                return ok(op, value, node=reply.source, position=self._place(answer.position))
            yield Sleep(PAUSE)
            node = answer.leader or _after(self._nodes, node)


def _after(nodes: Sequence[NodeId], node: NodeId) -> NodeId:
    """The next of these nodes; after the last the first."""
    return nodes[(nodes.index(node) + 1) % len(nodes)]
