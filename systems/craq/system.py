"""The CRAQ system: its options, its client, and the construction of its nodes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Options, Period
from weaklink.harness.clients.coroutine import ClientCoroutine, CoroutineClient, SendAndWait, Sleep
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.liveness import LivenessRule
from weaklink.harness.interfaces.state_machine import (
    ASKED_TAIL,
    ClientStateMachine,
    NodeStateMachine,
    ReportState,
)
from weaklink.harness.interfaces.system import (
    MAX_NODES,
    CarriedOperations,
    InvariantChecker,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.systems.craq.administration import (
    CRAQ_ADMIN_OPERATIONS,
    MIGRATION_OPERATIONS,
    CraqAdminClient,
    CraqAdminRouter,
)
from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    NUM_SLOTS,
    ClusterLayout,
    CraqLimits,
    CraqTimeouts,
    initial_layout,
)
from weaklink.systems.craq.invariants.chains import ChainInvariants
from weaklink.systems.craq.invariants.meanings import CRAQ_RULES
from weaklink.systems.craq.liveness import CraqLiveness
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import CraqMessage, CraqRecord, Redirect, Reply, Request
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.read_path import BOUNDED, STRONG, StalenessBound
from weaklink.systems.craq.tolerated_faults import declare_craq_faults
from weaklink.systems.craq.update_evaluation import TXN
from weaklink.systems.craq.zookeeper_coordination import ElectedManager, RegisteredCraqNode
from weaklink.systems.zookeeper.server import ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine
from weaklink.systems.zookeeper.system import (
    TICKS_PER_SESSION_TIMEOUT,
    BundledZooKeeper,
    ZooKeeperOptions,
)

OPERATIONS = frozenset({"read", "write", "delete", "cas", "append", "increment", "txn"})
# The timeout of an admin operation, as a multiple of the normal timeout.
ADMIN_TIMEOUT_FACTOR = 4
RETRY_BACKOFF: Nanos = 20 * MS  # After a node rejects a request.
DEFAULT_LIMITS = CraqLimits()


class CraqOptions(Options):
    """Chain replication with apportioned queries (CRAQ).

    Attributes:
        chains: The number of chains. Nodes and keys are divided evenly among them.
        spares: The number of nodes, counted from the last, that join a chain only when needed.
        join: The position at which a node joins or rejoins a chain.
        apportioned: Let every replica serve reads. If false, only the tail does.
        read_mode: The consistency of reads (section 2.4 of the paper).
        bound: With bounded reads, the maximum staleness in time.
        bound_versions: With bounded reads, the maximum staleness in versions.
        timeout: A client's time limit for one operation.
        lease: How long a node's lease is valid after it sent a heartbeat.
        heartbeat: The time between a node's heartbeats to the manager.
        failure_timeout: The time without a heartbeat after which a node is considered failed.
            It fails earlier if its session at the coordination service expires.
        drift: The maximum relative difference between the rates of two clocks that leases tolerate.
        lease_margin: Additional time that the manager waits for a lease to expire.
        managers: The number of managers (m1, m2, ...), which elect one of them. At least 1.
        ensemble: The number of coordination servers (z1, z2, ...), which store the layout. With 0,
            a single manager stores it on its own disk.
        session_timeout: The timeout of sessions at the coordination service.
        update_entries: The maximum number of log entries in a message to the successor.
        catch_up_entries: The maximum number of log entries in a message to a spare or a new head.
        join_lag: The number of entries by which a spare may be behind when it joins a chain.
        migration_chunk: The maximum number of keys and client records in a message of a shard move.
        bug: The name of a seeded bug to enable. `weaklink list --bugs` describes them.
    """

    chains: Annotated[int, Meta(ge=1, le=NUM_SLOTS)] = 1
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
    managers: Annotated[int, Meta(ge=0, le=MAX_NODES)] = 2
    ensemble: Annotated[int, Meta(ge=0, le=MAX_NODES)] = 3
    session_timeout: Period = 1500 * MS
    update_entries: Annotated[int, Meta(ge=1)] = DEFAULT_LIMITS.update_entries
    catch_up_entries: Annotated[int, Meta(ge=1)] = DEFAULT_LIMITS.catch_up_entries
    join_lag: Annotated[int, Meta(ge=0)] = DEFAULT_LIMITS.join_lag
    migration_chunk: Annotated[int, Meta(ge=1)] = DEFAULT_LIMITS.migration_chunk
    bug: str | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if there is no manager, and for each conflict between options."""
        if not self.managers:
            message = (
                "a chain needs at least 1 manager. To see the split brain that a partition causes "
                "without one, run the plan `toy-split-brain`"
            )
            yield OptionError(("managers",), message, OptionCode.OUT_OF_RANGE)
        for key, message in self._find_conflicts():
            yield OptionError((key,), message, OptionCode.CONFLICT)

    def _find_conflicts(self) -> Iterator[tuple[str, str]]:
        """Yield `(option name, error message)` for each option that conflicts with another."""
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
        if self.ensemble and self.session_timeout < 2 * self.heartbeat:
            yield "heartbeat", "must be at most half of `session_timeout`, which limits every lease"


class Craq(StateMachineSystem):
    """Chains of replicas, with managers that reconfigure them when a node fails.

    With the default options, a failed node is evicted about 0.7 s after its last heartbeat. The
    admin operations are add-node and remove-node, which take a node name, and begin-move and
    move-range, which take a slot range and a chain (see systems.craq.administration).

    `append`, `increment` and `txn` apply to the newest version of a key, and fail if its value has
    the wrong type. A single-chain transaction is one log entry. A multi-chain transaction uses
    two-phase commit between the heads (see systems.craq.two_phase_commit). It fails with `busy`,
    and has no effect, if another transaction has locked one of its keys in a participant chain.

    `read_mode` (section 2.4 of the CRAQ paper) determines what a replica may return locally:

    - `strong`: only a version that is known to be the latest.
    - `eventual`: the newest version that it knows to be committed, even without a lease, until it
      learns that it was evicted. Reads at one node are monotonic, but a client that switches nodes
      may see older versions. Unlike in the paper, an uncommitted version is never returned, so a
      client may miss its own write at any node but the tail, which acknowledged it.
    - `bounded`: like `eventual` if the version is known to be within `bound` (a time) and
      `bound_versions` of what was committed when the read began, and like `strong` otherwise. A
      time bound allows reads for that long after the lease expires. A version bound requires a
      valid lease.

    Raises:
        OptionError: If there are too few replicas for the chains and spares in `options`.
    """

    name = "craq"
    rule_meanings = BundledZooKeeper.rule_meanings | CRAQ_RULES
    roles: frozenset[str] = frozenset({"head", "middle", "tail", "manager"})
    supports = OPERATIONS | CRAQ_ADMIN_OPERATIONS
    capabilities = SystemCapabilities(
        states=frozenset({"joining"}),
        carried_operations={
            Request: CarriedOperations("f", OPERATIONS),
            **BundledZooKeeper.capabilities.carried_operations,
        },
        safe_settings={
            "update_entries": (1, 2, 5),
            "catch_up_entries": (16, 50),
            "join_lag": (0, 2, 1000),
            "migration_chunk": (1, 2, 5),
        },
    )
    message = CraqMessage | BundledZooKeeper.message
    record = CraqRecord | BundledZooKeeper.record

    def __init__(self, nodes: int = 3, options: CraqOptions = CraqOptions()) -> None:
        chains = options.chains
        spares = options.spares
        ensemble = options.ensemble
        if nodes - spares < chains:
            message = f"{nodes} nodes are too few for {chains} chains and {spares} spares"
            raise OptionError(("spares" if spares else "chains",), message, OptionCode.CONFLICT)

        self.nodes = node_names(nodes)
        self.initial_layout = initial_layout(self.nodes, chains, spares)
        hints = dict.fromkeys(MIGRATION_OPERATIONS, "`chains: 2` or more") if chains == 1 else {}
        self.supports = self.supports.difference(hints)
        self.capabilities = replace(
            self.capabilities,
            shards=chains,
            enabling_options=hints,
            chains=tuple(config.nodes for config in self.initial_layout.chains),
            reads_only_at_tail=not options.apportioned,
        )

        self.join_position = options.join
        self.manager_nodes = node_names(options.managers, "m")
        self.zookeeper_servers = node_names(ensemble, "z")
        self.managers = (*self.manager_nodes, *self.zookeeper_servers)
        if ensemble:
            self.roles = self.roles | BundledZooKeeper.roles
        self.node_type: type[Any] = RegisteredCraqNode if ensemble else CraqNode
        self.manager_type: type[Any] = ElectedManager if ensemble else ChainManager
        self.session_timeout = options.session_timeout

        self.apportioned = options.apportioned
        is_strong = options.read_mode == STRONG
        if not is_strong:
            self.capabilities = replace(
                self.capabilities, linearizable_read_mode=STRONG, permits_session_anomalies=True
            )
        self.staleness_bound = (
            None if is_strong else StalenessBound(options.bound, options.bound_versions)
        )
        self.capabilities = declare_craq_faults(
            self.capabilities, self.staleness_bound, options.lease_margin
        )

        self.timeout = options.timeout
        self.timeouts = CraqTimeouts(
            options.heartbeat,
            options.lease,
            options.failure_timeout,
            options.drift,
            options.lease_margin,
        )
        self.limits = CraqLimits(
            options.update_entries,
            options.catch_up_entries,
            options.join_lag,
            options.migration_chunk,
        )

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create the state machine of a replica, a manager or a ZooKeeper server."""
        if node_id in self.zookeeper_servers:
            return self._make_zookeeper_server(node_id, rng)
        if node_id in self.manager_nodes:
            election_args = (
                (self.zookeeper_servers, self.session_timeout) if self.zookeeper_servers else ()
            )
            manager: Any = self.manager_type(
                node_id, self.nodes, self.initial_layout, self.timeouts, *election_args
            )
            manager.join_position = self.join_position
            manager_node: NodeStateMachine = manager
            return manager_node
        args = (node_id, self.nodes, self.manager_nodes, self.timeouts, rng)
        zookeeper_options = (
            {"servers": self.zookeeper_servers, "session_timeout": self.session_timeout}
            if self.zookeeper_servers
            else {}
        )
        read_options = {"apportioned": self.apportioned, "staleness_bound": self.staleness_bound}
        replica: NodeStateMachine = self.node_type(
            *args, limits=self.limits, **read_options, **zookeeper_options
        )
        return replica

    def _make_zookeeper_server(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        return ZooKeeperServer(
            node_id,
            self.zookeeper_servers,
            ZooKeeperStateMachine(),
            rng,
            tick=self.session_timeout // TICKS_PER_SESSION_TIMEOUT,
        )

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client for data and admin operations, which prefers to read from `home`."""
        client = CraqClient(client_id, home, self.nodes, self.timeout, apportioned=self.apportioned)
        admin_client = CoroutineClient(
            CraqAdminClient(self.manager_nodes).run, timeout=ADMIN_TIMEOUT_FACTOR * self.timeout
        )
        return CraqAdminRouter(CoroutineClient(client.run, timeout=self.timeout), admin_client)

    def invariants(self) -> InvariantChecker:
        """Return a checker for the chains' layouts and logs, and for each step of their nodes."""
        return ChainInvariants()

    def liveness(self) -> LivenessRule:
        """Return the rule for when the chains must make progress."""
        ensemble = None
        if self.zookeeper_servers:
            # This allows for two session timeouts: the old manager's session must expire, and so
            # may one that its successor abandoned.
            options = ZooKeeperOptions(
                timeout=self.session_timeout, session_timeout=self.session_timeout
            )
            service = BundledZooKeeper(len(self.zookeeper_servers), options)
            service.nodes = self.zookeeper_servers
            ensemble = service.liveness()
        return CraqLiveness(
            self.manager_nodes,
            self.initial_layout,
            self.timeouts,
            self.limits,
            self.timeout,
            ensemble,
        )


class CraqClient:
    """A coroutine client that learns the layout from redirects and routes requests with it.

    Updates go to the head. Reads go to the home node or, in plain chain replication, to the tail.
    If a node does not reply, the client tries the next one. Retries keep the request ID, so each
    request is executed at most once.

    If another chain owns the key, a read goes to a node of that chain. A transaction goes to the
    chain of its first key. A transaction that consists of one read is sent as a plain read.

    An operation with `op.node` is pinned to that node if the node is in the key's chain or assigned
    to join it, and otherwise to a fixed member of that chain. The completion's `node` is the pinned
    node, even if that node forwarded the request and another one replied.

    `timeout` limits a whole operation. Each attempt gets a quarter of it.
    """

    def __init__(
        self,
        client_id: NodeId,
        home: NodeId,
        nodes: tuple[NodeId, ...],
        timeout: Nanos,
        *,
        apportioned: bool,
    ) -> None:
        self.client_id = client_id
        self.nodes = nodes
        self.home_index = nodes.index(home)
        self.node_index = self.home_index  # The next node to try.
        self.attempt_timeout = timeout // 4
        self.apportioned = apportioned
        self.layout = ClusterLayout()
        self.request_id = 0

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Execute one operation, retrying until a node replies (see harness.clients.coroutine)."""
        self.request_id += 1
        f, key, value = _op_to_request_fields(op)
        routing_key = key
        if f == TXN and value:  # A transaction goes to the chain that owns its first key.
            routing_key = value[0][1]
        is_first_attempt = True
        silent_node = None
        while True:
            config = self.layout.chain_for_key(routing_key)
            pinned = self._resolve_pinned_node(op.node, routing_key) if op.node else ""
            if op.node and pinned == silent_node:
                pinned = op.node  # Its substitute may have been evicted, so ask for the layout.
            target = pinned or self._choose_node(f, config.nodes, is_first_attempt)
            request = Request(self.client_id, self.request_id, config.epoch, f, key, value)
            reply = yield SendAndWait(target, request, self.attempt_timeout)
            message = None if reply is None else reply.message
            silent_node = target if reply is None else None
            if reply is not None and type(message) is Reply:
                if message.asked_tail and op.f == "read":
                    yield ReportState(ASKED_TAIL, {})
                return _make_completion(op, message, target if op.node else reply.source)
            if isinstance(message, Redirect) and self._adopt_layout(message.layout):
                is_first_attempt = True
                continue
            is_first_attempt = False
            self._skip_node(target)
            if message is not None:
                yield Sleep(RETRY_BACKOFF)

    def _choose_node(self, f: str, chain: Sequence[NodeId], is_first_attempt: bool) -> NodeId:
        """Return the node to which the client should send the operation named `f`.

        `chain` lists the replicas of the key, from head to tail. The first attempt of an update
        goes to the head. The first attempt of a read goes to a replica that serves reads. Retries
        go through all nodes in turn.
        """
        if is_first_attempt and chain:
            if f != "read":
                return chain[0]
            if not self.apportioned:
                return chain[-1]
            if self.nodes[self.node_index] not in chain:
                return chain[self.node_index % len(chain)]
        return self.nodes[self.node_index]

    def _resolve_pinned_node(self, node: NodeId, key: Any) -> NodeId:
        """Return the node to contact for an operation on `key` that is pinned to `node`.

        That is `node` itself if it is in the key's chain or about to join it. Otherwise it is a
        member of that chain, always the same one for a given `node`.
        """
        chain_id = self.layout.chain_id_for_key(key)
        if chain_id == NO_CHAIN or self.layout.assigned_chain_id(node, self.nodes) == chain_id:
            return node
        chain = self.layout.chains[chain_id].nodes
        return chain[self.nodes.index(node) % len(chain)]

    def _skip_node(self, target: NodeId) -> None:
        if target == self.nodes[self.node_index]:
            self.node_index = (self.node_index + 1) % len(self.nodes)

    def _adopt_layout(self, layout: ClusterLayout) -> bool:
        """Switch to a newer cluster layout, and return whether `layout` was newer.

        The client then also goes back to its preferred (home) replica, if that replica belongs to a
        chain.
        """
        if layout.version <= self.layout.version:
            return False
        self.layout = layout
        if any(self.nodes[self.home_index] in config.nodes for config in layout.chains):
            self.node_index = self.home_index
        return True


def _op_to_request_fields(op: Op) -> tuple[str, Any, Any]:
    """Return the `(f, key, value)` of the request that a client sends for `op`."""
    # A transaction whose only micro-operation is `["r", key, None]` is sent as a plain read.
    if op.f == TXN and len(op.value) == 1 and op.value[0][0] == "r":
        return "read", op.value[0][1], None
    return op.f, None if op.key is UNSET else op.key, op.value


def _make_completion(op: Op, reply: Reply, node: NodeId) -> Op:
    """Return `op` completed as ok or fail, according to the `reply` from `node`."""
    fields: dict[str, Any] = {"node": node}
    f, key, _ = _op_to_request_fields(op)
    if op.f == TXN:
        value = [["r", key, reply.value]] if f == "read" else reply.value
        return fail(op, reply.error, **fields) if reply.error else ok(op, value, **fields)
    fields["position"] = reply.version
    if not reply.error:
        return ok(op, reply.value if op.f in ("read", "increment") else op.value, **fields)
    if reply.error == "precondition-failed":
        fields["observed"] = reply.value
    return fail(op, reply.error, **fields)
