"""Toys to try the harness on: a register on one node, and a primary that splits its brain.

    hears of a node with a smaller name          -> backup: sends every request on to it
    hears of none for SILENCE                    -> primary: writes, asks its backups, answers

There is no configuration manager and no epoch, and that is the point: two nodes that cannot hear
one another both find that they are the smallest that is left, and each serves alone. Without faults
there is one primary, which answers a write once every backup it hears has it, and answers reads
from what it has; that is linearizable.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Options, Period
from weaklink.harness.client.coroutine import Ask, Running, Script
from weaklink.harness.contracts.state_machine import (
    ClientCore,
    Core,
    Effect,
    Note,
    Persist,
    Send,
    SetTimer,
    Snapshot,
    dump_of,
)
from weaklink.harness.contracts.system import (
    Carries,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import Op, fail, ok

BEAT: Nanos = 100 * MS
SILENCE: Nanos = 500 * MS  # not heard for so long: taken for dead


class Request(Struct, frozen=True, gc=False, tag=True):
    """A client's operation. `client` and `id` name it for good: the same id is the same request."""

    client: str
    id: int
    f: str
    key: Any = None
    value: Any = None


class Reply(Struct, frozen=True, gc=False, tag=True):
    """An answer: `error` is "" where the operation took effect; `version` is the key's."""

    id: int
    error: str = ""
    value: Any = None
    version: int = 0


class Write(Struct, frozen=True, gc=False, tag=True):
    """The primary's update of one key: to the backups, and to the write-ahead file.

    `seq` numbers the primary's writes; it is the key's version too.
    """

    seq: int
    key: Any
    value: Any
    client: str
    id: int


class Written(Struct, frozen=True, gc=False, tag=True):
    """A backup has Write `seq` on disk."""

    seq: int


class State(Struct, frozen=True, gc=False, tag=True):
    """All a primary has (the last write of every key), for a backup that it had lost sight of."""

    seq: int
    writes: tuple[Write, ...]


class Adopted(Struct, frozen=True, gc=False, tag=True):
    """A backup has thrown away what it had and taken State `seq` instead."""

    seq: int


class Beat(Struct, frozen=True, gc=False, tag=True):
    """From node to node: the sender lives."""


Message = Request | Reply | Write | Written | State | Adopted | Beat
Record = Write | State


class ToyOptions(Options):
    """A primary-backup register that suffers split brain under a partition.

    Attributes:
        bug: `refuse-all` makes the nodes reject every operation.
        timeout: A client's time limit for one operation.
    """

    bug: Literal["refuse-all"] | None = None
    timeout: Period = SECOND


class Toy(StateMachineSystem):
    """One register per key. With several nodes, a primary and backups that can split brain."""

    name = "toy"
    roles = frozenset({"leader", "follower"})
    supports = frozenset({"read", "write", "cas"})
    message = Message
    record = Record
    capabilities = SystemCapabilities(carried_operations={Request: Carries("f", supports)})

    def __init__(self, nodes: int = 1, options: ToyOptions = ToyOptions()) -> None:
        if nodes < 1:
            raise ValueError("nodes: at least one is needed")
        self.nodes = node_names(nodes)
        self.timeout = options.timeout
        self.core = BUGS[options.bug] if options.bug else Node

    def node(self, me: NodeId, rng: Random) -> Core:
        """A new node."""
        return self.core(me, self.nodes)

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client that stays with a node until that does not answer."""
        return Script(_Client(me, home, self.nodes, self.timeout).run, timeout=self.timeout)


class Node:
    """The core of one node: a register a key, and a belief about who is primary."""

    def __init__(self, me: NodeId, members: Sequence[NodeId]) -> None:
        self.me = me
        self.others = tuple(m for m in members if m != me)
        self.seq = 0
        self.last: dict[Any, Write] = {}  # key -> its last write
        self.done: dict[str, Write] = {}  # client -> its last write: a request is done once
        self.refused: dict[str, Reply] = {}  # client -> its last refused compare-and-set
        self.log: list[Write] = []
        self.heard: dict[NodeId, Nanos] = {}
        self.primary = me
        # Primary only: what each backup that it hears has yet to confirm, by seq; and which of them
        # have all that came before.
        self.unconfirmed: dict[NodeId, dict[int, Write]] = {}
        self.in_step: set[NodeId] = set()

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Read back the stored writes, and take the other nodes to be alive."""
        for record in stored:
            if isinstance(record, State):
                self._adopt(record)
            else:
                self._apply(record)
        self.heard = dict.fromkeys(self.others, now)
        return [*self._believe(now, first=True), *self._beat()]

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Every BEAT: tell the others that this node lives, see who else does, and send again what
        is not confirmed."""
        effects = [*self._beat(), *self._believe(now)]
        for backup, writes in self.unconfirmed.items():
            if backup in self.in_step:
                effects += [Send(backup, write) for write in writes.values()]
        return effects

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a message by its type."""
        if isinstance(message, Request):
            return self._request(message)
        self.heard[source] = now
        effects = self._believe(now)
        if isinstance(message, Beat):
            return effects + self._welcome(source)
        if isinstance(message, Write | State) and source != self.primary:
            return effects  # from a primary of before, on its way when the partition healed
        if isinstance(message, Write):
            return effects + self._replicate(source, message)
        if isinstance(message, Written):
            return effects + self._confirmed(source, message.seq)
        if isinstance(message, State):
            self._adopt(message)
            return [*effects, Snapshot(message), Send(source, Adopted(message.seq))]
        if isinstance(message, Adopted):
            return effects + self._in_step(source, message.seq)
        return effects

    def dump(self) -> Dump:
        """The writes in order, and each key's last value."""
        log = [[w.seq, w.key, w.value] for w in self.log]
        state = sorted(([w.key, w.seq, w.value] for w in self.last.values()), key=repr)
        return dump_of(log, state)

    # -- belief --

    def _believe(self, now: Nanos, *, first: bool = False) -> list[Effect]:
        """Take for primary the smallest name heard of lately, including this node's."""
        alive = [m for m in self.others if now - self.heard[m] < SILENCE]
        before, self.primary = self.primary, min([self.me, *alive])
        effects: list[Effect] = []
        if self.primary != before or first:
            name = "leader" if self.primary == self.me else "follower"
            effects.append(Note("role", {"role": name, "epoch": 0}))
            self.unconfirmed.clear()
            self.in_step.clear()
        for backup in [b for b in self.unconfirmed if b not in alive]:
            self.in_step.discard(backup)
            effects += self._answers(self.unconfirmed.pop(backup).values())
        if self.primary == self.me:
            for backup in alive:
                self.unconfirmed.setdefault(backup, {})
        return effects

    def _beat(self) -> list[Effect]:
        return [SetTimer("beat", BEAT), *(Send(other, Beat()) for other in self.others)]

    # -- a client's request --

    def _request(self, request: Request) -> list[Effect]:
        if self.primary != self.me:
            return [Send(self.primary, request)]
        if request.f == "read":
            return [Send(request.client, self._read(request))]
        if known := self._known(request):
            return known
        if self._repeated(request):
            return []
        value = request.value
        if request.f == "cas":
            old, value = request.value
            seen = self._read(request)
            if seen.value != old:
                refusal = Reply(request.id, "precondition-failed", seen.value, seen.version)
                self.refused[request.client] = refusal
                return [Send(request.client, refusal)]
        write = Write(self.seq + 1, request.key, value, request.client, request.id)
        return self._write(write)

    def _read(self, request: Request) -> Reply:
        write = self.last.get(request.key)
        if write is None:
            return Reply(request.id)
        return Reply(request.id, "", write.value, write.seq)

    def _known(self, request: Request) -> list[Effect]:
        """The answer to a request that had one already."""
        refusal = self.refused.get(request.client)
        if refusal and refusal.id == request.id:
            return [Send(request.client, refusal)]
        done = self.done.get(request.client)
        return self._answer(done) if done and done.id == request.id else []

    def _repeated(self, request: Request) -> bool:
        """Whether this is an old request come late, or one still waiting for a backup."""
        done, refusal = self.done.get(request.client), self.refused.get(request.client)
        return max(done.id if done else 0, refusal.id if refusal else 0) >= request.id

    def _write(self, write: Write) -> list[Effect]:
        self._apply(write)
        effects: list[Effect] = [Persist(write)]
        for backup, writes in self.unconfirmed.items():
            writes[write.seq] = write
            if backup in self.in_step:
                effects.append(Send(backup, write))
        return effects + self._answer(write)

    def _answer(self, write: Write) -> list[Effect]:
        """The reply to a write's client, once no backup is without it."""
        if any(write.seq in writes for writes in self.unconfirmed.values()):
            return []
        return [Send(write.client, Reply(write.id, "", write.value, write.seq))]

    def _answers(self, writes: Iterable[Write]) -> list[Effect]:
        return [reply for write in writes for reply in self._answer(write)]

    # -- primary and backup --

    def _replicate(self, source: NodeId, write: Write) -> list[Effect]:
        known = self.last.get(write.key)
        if known and known.seq >= write.seq:
            return [Send(source, Written(write.seq))]
        self._apply(write)
        return [Persist(write), Send(source, Written(write.seq))]

    def _confirmed(self, backup: NodeId, seq: int) -> list[Effect]:
        write = self.unconfirmed.get(backup, {}).pop(seq, None)
        return self._answer(write) if write else []

    def _welcome(self, backup: NodeId) -> list[Effect]:
        """A backup that is not in step gets all there is."""
        if self.primary != self.me or backup in self.in_step:
            return []
        return [Send(backup, State(self.seq, tuple(self.last.values())))]

    def _in_step(self, backup: NodeId, seq: int) -> list[Effect]:
        """The backup has all up to `seq`: send what came since."""
        if backup not in self.unconfirmed or backup in self.in_step:
            return []
        self.in_step.add(backup)
        writes = self.unconfirmed[backup]
        has = [writes.pop(it) for it in list(writes) if it <= seq]
        return [*self._answers(has), *(Send(backup, write) for write in writes.values())]

    def _apply(self, write: Write) -> None:
        self.seq = max(self.seq, write.seq)
        self.last[write.key] = self.done[write.client] = write
        self.log.append(write)

    def _adopt(self, state: State) -> None:
        """Forget everything and take the primary's: what this node served alone is lost."""
        self.seq = 0
        self.last, self.done, self.refused, self.log = {}, {}, {}, []
        for write in sorted(state.writes, key=lambda w: w.seq):
            self._apply(write)


class RefusingNode(Node):
    """The variant `refuse-all`: no operation is ever done."""

    def _request(self, request: Request) -> list[Effect]:
        return [Send(request.client, Reply(request.id, "refused"))]


BUGS = {"refuse-all": RefusingNode}


class _Client:
    def __init__(self, me: NodeId, home: NodeId, nodes: tuple[NodeId, ...], timeout: Nanos) -> None:
        self.me, self.nodes, self.wait = me, nodes, timeout // 4
        self.turn = nodes.index(home)
        self.id = 0

    def run(self, op: Op, now: Nanos) -> Running:
        """Ask one node after another until one answers; a pinned operation asks its own only.

        A backup sends the request on and the primary answers the client: of a pinned operation
        `node` is still the one that was asked.
        """
        self.id += 1
        key = None if op.key is UNSET else op.key
        request = Request(self.me, self.id, op.f, key, op.value)
        while True:
            node = op.node or self.nodes[self.turn]
            reply = yield Ask(node, request, self.wait)
            if reply is not None:
                return _completion(op, op.node or reply.source, reply.message)
            self.turn = (self.turn + 1) % len(self.nodes)


def _completion(op: Op, node: NodeId, answer: Reply) -> Op:
    fields: dict[str, Any] = {"node": node}
    if answer.error == "refused":
        return fail(op, answer.error, **fields)
    fields["position"] = answer.version
    if answer.error:
        return fail(op, answer.error, observed=answer.value, **fields)
    return ok(op, answer.value if op.f == "read" else op.value, **fields)
