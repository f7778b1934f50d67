"""CRAQ as a system: its nodes, its managers and their ensemble, its clients, what it promises."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import (
    Duration,
    OptionCode,
    OptionError,
    Options,
    Period,
)
from weaklink.harness.client.coroutine import Ask, Running, Script, Sleep
from weaklink.harness.contracts.state_machine import ClientCore, Core
from weaklink.harness.contracts.system import (
    MOST,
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
    SLOTS,
    Layout,
    Times,
    first_layout,
)
from weaklink.systems.craq.coordination import ElectedManager, Registered
from weaklink.systems.craq.invariants import ChainInvariants
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import Message, Moved, Record, Reply, Request
from weaklink.systems.craq.node import Node
from weaklink.systems.craq.operation import TXN
from weaklink.systems.craq.read_path import BOUNDED, STRONG, Tolerance
from weaklink.systems.zookeeper.server import Server
from weaklink.systems.zookeeper.state_machine import Machine
from weaklink.systems.zookeeper.system import TICKS, ZooKeeper

OPERATIONS = frozenset({"read", "write", "cas", "append", "increment", "txn"})
PATIENT = 4  # times the timeout of other operations: how long an administrator's may take
BREATH: Nanos = 20 * MS  # between two tries that found nobody ready


class CraqOptions(Options):
    """Chain replication with apportioned queries (CRAQ).

    Attributes:
        chains: The number of chains. Nodes and keys are divided evenly among them.
        spares: The number of nodes, counted from the last, that join a chain only when needed.
        join: The position at which a node joins or rejoins a chain.
        apportioned: Let every replica serve reads. If false, only the tail does.
        read_mode: The consistency of reads (section 2.3 of the paper).
        bound: With bounded reads, the maximum staleness in time.
        bound_versions: With bounded reads, the maximum staleness in versions.
        timeout: A client's time limit for one operation.
        lease: How long a node's lease is valid after it sent a heartbeat.
        heartbeat: The time between a node's heartbeats to the manager.
        failure_timeout: The time without a heartbeat after which a node is considered failed.
        drift: The maximum relative difference between the rates of two clocks that leases tolerate.
        lease_margin: Additional time that the manager waits for a lease to expire.
        managers: The number of managers (m1, m2, ...), which elect one of them.
        ensemble: The number of coordination servers (z1, z2, ...), which store the layout. With 0,
            a single manager stores it on its own disk.
        session_timeout: The timeout of sessions at the coordination service.
        bug: The name of a seeded bug, which the runner injects. Requires a source checkout.
    """

    chains: Annotated[int, Meta(ge=1, le=SLOTS)] = 1
    spares: Annotated[int, Meta(ge=0)] = 0
    join: Literal["tail", "middle", "head"] = "tail"
    apportioned: bool = True
    read_mode: Literal["strong", "eventual", "bounded"] = "strong"
    bound: Duration | None = None
    bound_versions: Annotated[int, Meta(ge=0)] | None = None
    timeout: Period = SECOND
    lease: Period = 600 * MS
    heartbeat: Period = 100 * MS
    failure_timeout: Period = 500 * MS
    drift: Annotated[float, Meta(ge=0, lt=1)] = 0.1
    lease_margin: Duration = 50 * MS
    managers: Annotated[int, Meta(ge=1, le=MOST)] = 2
    ensemble: Annotated[int, Meta(ge=0, le=MOST)] = 3
    session_timeout: Period = 1500 * MS
    bug: str | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        return (OptionError((key,), why, OptionCode.CONFLICT) for key, why in self._conflicts())

    def _conflicts(self) -> Iterator[tuple[str, str]]:
        if not self.ensemble and self.managers > 1:
            yield "managers", "must be 1 if `ensemble` is 0"
        bounds = [name for name in ("bound", "bound_versions") if getattr(self, name) is not None]
        if self.read_mode != BOUNDED:
            yield from ((name, "requires `read_mode: bounded`") for name in bounds)
        elif not bounds:
            yield "read_mode", "`bounded` requires `bound` or `bound_versions`"
        if self.read_mode != STRONG and not self.apportioned:
            yield "read_mode", "must be `strong` if `apportioned` is false"
        for name in ("failure_timeout", "lease"):
            if getattr(self, name) < 2 * self.heartbeat:
                yield name, "must be at least twice `heartbeat`"


class Craq(StateMachineSystem):
    """Chains of replicas, with managers that reconfigure them when a node fails.

    With the default options, a failed node is out of its chain about 0.7 s after its last
    heartbeat. The administrative operations are add-node and remove-node, which take a node's
    name, and begin-move and move-range, which take slots and a chain (systems.craq.administration).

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

    def __init__(self, nodes: int = 3, options: CraqOptions = CraqOptions()) -> None:
        chains, spares, ensemble = options.chains, options.spares, options.ensemble
        if nodes - spares < chains:
            message = f"{nodes} nodes are too few for {chains} chains and {spares} spares"
            raise OptionError(("spares" if spares else "chains",), message, OptionCode.CONFLICT)
        self.nodes = node_names(nodes)
        self.first = first_layout(self.nodes, chains, spares)
        hints = dict.fromkeys(MOVES, "`chains: 2` or more") if chains == 1 else {}
        self.supports = self.supports.difference(hints)
        self.capabilities = replace(self.capabilities, shards=chains, enabling_options=hints)
        self.join = options.join
        self.deciders = node_names(options.managers, "m")
        self.servers = node_names(ensemble, "z")
        self.managers = (*self.deciders, *self.servers)
        if ensemble:
            self.roles = self.roles | ZooKeeper.roles
        self.node_type: type[Any] = Registered if ensemble else Node
        self.manager_type: type[Any] = ElectedManager if ensemble else Manager
        self.session = options.session_timeout
        self.apportioned = options.apportioned
        is_strong = options.read_mode == STRONG
        self.tolerance = None if is_strong else Tolerance(options.bound, options.bound_versions)
        self.timeout = options.timeout
        self.times = Times(
            options.heartbeat,
            options.lease,
            options.failure_timeout,
            options.drift,
            options.lease_margin,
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
