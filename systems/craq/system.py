"""CRAQ as a system: its nodes, its managers and their ensemble, its clients, what it promises."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos, duration, interval
from weaklink.harness.client.coroutine import Ask, Running, Script, Sleep
from weaklink.harness.contracts.state_machine import ClientCore, Core
from weaklink.harness.contracts.system import (
    Carries,
    Invariants,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.systems.craq.administration import ADMINISTRATION, MOVES, Administrable, Administrator
from weaklink.systems.craq.cluster_config import (
    NOWHERE,
    PLACES,
    TAIL,
    Layout,
    Times,
    checked,
    first_layout,
)
from weaklink.systems.craq.coordination import ElectedManager, Registered
from weaklink.systems.craq.invariants import ChainInvariants
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import Message, Moved, Record, Reply, Request
from weaklink.systems.craq.node import Node
from weaklink.systems.craq.operation import TXN
from weaklink.systems.craq.read_path import BOUNDED, EVENTUAL, MODES, STRONG, Tolerance
from weaklink.systems.zookeeper.server import Server
from weaklink.systems.zookeeper.state_machine import Machine
from weaklink.systems.zookeeper.system import TICKS, ZooKeeper

OPERATIONS = frozenset({"read", "write", "cas", "append", "increment", "txn"})
PATIENT = 4  # times the timeout of other operations: how long an administrator's may take
BREATH: Nanos = 20 * MS  # between two tries that found nobody ready


class Craq(StateMachineSystem):
    """`nodes` replicas in `chains` chains, shared out evenly in order; the last `spares` are in
    none until one is needed. The keys are shared out among the chains, too. A node that comes in,
    or comes back, takes its place where `join` says: at the tail, in the middle or at the head.

    The `managers` (m1, m2, ...) elect one of them through the ZooKeeper-like service, `ensemble`
    servers of it (z1, z2, ...), which keeps the layout; `session` is the timeout of their sessions,
    and of the replicas'. With `ensemble` 0 there is one manager, which keeps it on its own disk.

    Administration: add-node and remove-node, of a node's name; begin-move and move-range, of slots
    and the chain they are to be moved to (systems.craq.administration).

    `apportioned=False` is plain chain replication: reads at the tail only. `timeout` is a client's
    limit for one operation; the other times are those of systems.craq.layout.Times. With the
    defaults a lost node is out of the chain about 0.7 s after it was last heard.

    `append`, `increment` and `txn` start from the newest version of a key, and are refused where it
    is no list, or no number. A transaction of one chain is one entry of its log; one over
    several is decided by two-phase commit between their heads (systems.craq.across): it fails as
    `busy` where another has one of its keys in another chain, and has then done nothing.

    `read_mode` (section 2.3 of the paper) says what a replica may answer from its own store:

    - `strong`: only what is known to be the newest.
    - `eventual`: the newest version that it knows to be committed, with or without a lease, as long
      as it does not know that it is in the chain no more. A node never goes back to an older
      version, but a client that changes nodes may, and may not see what it has written itself.
    - `bounded`: the same, where it is known to be behind by no more than `bound` (a time), and by
      no more than `bound_versions` of the key, of what was committed when the read began; else as
      `strong`. By time a node answers for so long after its lease's end; by versions only under it.
    """

    name = "craq"
    roles: frozenset[str] = frozenset({"head", "middle", "tail", "manager"})
    supports = OPERATIONS | ADMINISTRATION
    capabilities = SystemCapabilities(
        states=frozenset({"joining"}),
        carried_operations={
            Request: Carries("f", OPERATIONS),
            **ZooKeeper.capabilities.carried_operations,
        },
    )
    message = Message | ZooKeeper.message
    record = Record | ZooKeeper.record

    def __init__(
        self,
        nodes: int = 3,
        *,
        chains: int = 1,
        spares: int = 0,
        join: str = TAIL,
        apportioned: bool = True,
        read_mode: str = STRONG,
        bound: str = "",
        bound_versions: int | None = None,
        timeout: str = "1s",
        lease: str = "600ms",
        ping: str = "100ms",
        detect: str = "500ms",
        drift: float = 0.1,
        margin: str = "50ms",
        managers: int = 2,
        ensemble: int = 3,
        session: str = "1500ms",
    ) -> None:
        if nodes < 1:
            raise ValueError("nodes: at least one is needed")
        if managers < 1:
            raise ValueError("managers: at least one is needed")
        if ensemble < 0:
            raise ValueError("ensemble: cannot be negative")
        if not ensemble and managers > 1:
            raise ValueError("managers: without an ensemble there can be only one")
        self.nodes = node_names(nodes)
        if join not in PLACES:
            raise ValueError(f"join: expected one of {', '.join(PLACES)}, got {join!r}")
        self.first = first_layout(self.nodes, chains, spares)
        hints = dict.fromkeys(MOVES, "`chains: 2` or more") if chains == 1 else {}
        self.supports = self.supports.difference(hints)
        self.capabilities = replace(self.capabilities, shards=chains, enabling_options=hints)
        self.join = join
        self.deciders = node_names(managers, "m")
        self.servers = node_names(ensemble, "z")
        self.managers = (*self.deciders, *self.servers)
        if ensemble:
            self.roles = self.roles | ZooKeeper.roles
        self.node_type: type[Any] = Registered if ensemble else Node
        self.manager_type: type[Any] = ElectedManager if ensemble else Manager
        self.session = interval(session)
        self.apportioned = apportioned
        self.tolerance = _tolerance(read_mode, bound, bound_versions)
        if self.tolerance and not apportioned:
            raise ValueError("read_mode: plain chain replication (apportioned: false) has one only")
        self.timeout = interval(timeout)
        self.times = checked(
            Times(interval(ping), interval(lease), interval(detect), drift, duration(margin))
        )

    def node(self, me: NodeId, rng: Random) -> Core:
        """A fresh replica, manager, or server of the ensemble."""
        if me in self.servers:
            return self._server(me, rng)
        if me in self.deciders:
            elected = (self.servers, self.session) if self.servers else ()
            manager: Any = self.manager_type(me, self.nodes, self.first, self.times, *elected)
            manager.join = self.join
            core: Core = manager
            return core
        common = (me, self.nodes, self.deciders, self.times, rng)
        registers = {"servers": self.servers, "session": self.session} if self.servers else {}
        reads = {"apportioned": self.apportioned, "tolerance": self.tolerance}
        replica: Core = self.node_type(*common, **reads, **registers)
        return replica

    def _server(self, me: NodeId, rng: Random) -> Core:
        return Server(me, self.servers, Machine(), rng, tick=self.session // TICKS)

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client that may also administer."""
        script = Client(me, home, self.nodes, self.timeout, apportioned=self.apportioned)
        patient = Script(Administrator(self.deciders).run, timeout=PATIENT * self.timeout)
        return Administrable(Script(script.run, timeout=self.timeout), patient)

    def invariants(self) -> Invariants:
        """A fresh watcher."""
        return ChainInvariants()


def _tolerance(mode: str, bound: str, versions: int | None) -> Tolerance | None:
    """What the options of reading mean; None for strong reads. Raises ValueError."""
    if mode not in MODES:
        raise ValueError(f"read_mode: expected one of {', '.join(MODES)}, got {mode!r}")
    has_bound = bool(bound) or versions is not None
    if mode != BOUNDED and has_bound:
        raise ValueError("bound: only with `read_mode: bounded`")
    if mode == BOUNDED and not has_bound:
        raise ValueError("read_mode: bounded needs a `bound`, or `bound_versions`")
    if versions is not None and (type(versions) is not int or versions < 0):
        raise ValueError(f"bound_versions: expected a number from 0, got {versions!r}")
    if mode == EVENTUAL:
        return Tolerance()
    return Tolerance(duration(bound) if bound else None, versions) if mode == BOUNDED else None


class Client:
    """Learns the layout as it goes, and asks the right node.

    Reads go to the home node (plain chain replication: to the tail), updates to the head; who
    does not answer is passed over. The same request keeps its id however often it is sent, so it is
    done once.

    Of a key that another chain answers for, reads go to a node of that one. A transaction goes to
    the chain of its first key; one that does no more than read a key is a read of it.

    An operation with `op.node` set asks that node and no other, if it is of the key's chain or to
    join it; else one of that chain's, always the same. Where that node sends it on (an
    update to the head; with plain chain replication a read to the tail) the answer comes from
    there, and the completion's `node` still is the one that was asked.
    """

    def __init__(
        self,
        me: NodeId,
        home: NodeId,
        nodes: tuple[NodeId, ...],
        timeout: Nanos,
        *,
        apportioned: bool,
    ) -> None:
        self.me = me
        self.nodes = nodes
        self.home = nodes.index(home)
        self.turn = self.home  # whose turn it is to be asked
        self.wait = timeout // 4
        self.apportioned = apportioned
        self.layout = Layout()
        self.id = 0

    def run(self, op: Op, now: Nanos) -> Running:
        """One operation; see harness.client.coroutine."""
        self.id += 1
        f, key, value = _asked(op)
        routed = value[0][1] if f == TXN and value else key
        first = True
        while True:
            config = self.layout.chain_of(routed)
            named = self._pinned(op.node, routed) if op.node else ""
            asked = named or self._whom(f, config.chain, first)
            request = Request(self.me, self.id, config.epoch, f, key, value)
            reply = yield Ask(asked, request, self.wait)
            message = None if reply is None else reply.message
            if reply is not None and type(message) is Reply:
                return _completion(op, message, asked if op.node else reply.source)
            if isinstance(message, Moved) and self._learn(message.layout):
                first = True
                continue
            first = False
            self._pass_over(asked)
            if message is not None:
                yield Sleep(BREATH)

    def _whom(self, f: str, chain: Sequence[NodeId], first: bool) -> NodeId:
        """The node that should know best, at the first try; then one after another."""
        if first and chain:
            if f != "read":
                return chain[0]
            if not self.apportioned:
                return chain[-1]
            if self.nodes[self.turn] not in chain:
                return chain[self.turn % len(chain)]
        return self.nodes[self.turn]

    def _pinned(self, node: NodeId, key: Any) -> NodeId:
        """The node that was named, or who stands in for it in another chain."""
        number = self.layout.number_of(key)
        if number == NOWHERE or self.layout.place_of(node, self.nodes) == number:
            return node
        chain = self.layout.chains[number].chain
        return chain[self.nodes.index(node) % len(chain)]

    def _pass_over(self, asked: NodeId) -> None:
        if asked == self.nodes[self.turn]:
            self.turn = (self.turn + 1) % len(self.nodes)

    def _learn(self, layout: Layout) -> bool:
        """Whether this layout is newer than ours; if so home is asked first again."""
        if layout.version <= self.layout.version:
            return False
        self.layout = layout
        if any(self.nodes[self.home] in config.chain for config in layout.chains):
            self.turn = self.home
        return True


def _asked(op: Op) -> tuple[str, Any, Any]:
    """What a request is to say of an operation: f, key and value."""
    if op.f == TXN and len(op.value) == 1 and op.value[0][0] == "r":
        return "read", op.value[0][1], None
    return op.f, None if op.key is UNSET else op.key, op.value


def _completion(op: Op, answer: Reply, node: NodeId) -> Op:
    fields: dict[str, Any] = {"node": node}
    f, key, _ = _asked(op)
    if op.f == TXN:
        value = [["r", key, answer.value]] if f == "read" else answer.value
        return fail(op, answer.error, **fields) if answer.error else ok(op, value, **fields)
    fields["position"] = answer.version
    if not answer.error:
        return ok(op, answer.value if op.f in ("read", "increment") else op.value, **fields)
    if answer.error == "precondition-failed":
        fields["observed"] = answer.value
    return fail(op, answer.error, **fields)
