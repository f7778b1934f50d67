"""The bundled ZooKeeper: a replicated tree of znodes (Hunt et al., USENIX ATC 2010).

Writes go through the leader and are linearizable. A server answers reads from its own state, which
may be stale for as long as the server is partitioned and the session is alive. A read is never
older than anything that its session has seen at any server. A session's operations take effect in
FIFO order, even if several are outstanding.

In a completion, `position` is a zxid (`term << 32 | index`): that of the write, the server's last
applied zxid for a read, or the zxid that later reads will reflect for a sync. `session` is the zxid
that opened the session, and `seq` is the request number.

The register with `op.key` k is stored in the znode `/k<k>`:

- read: getData. A missing znode reads as None.
- write: an unconditional setData. After NoNode the client creates the znode, and after NodeExists
  it retries setData.
- cas (old, new): getData, a comparison, and setData at the version read, or create. A plain read
  may be stale, so a mismatch proves nothing and fails with `busy`. With `read_mode: sync`, the
  value was current at some point during the operation, so a mismatch fails with
  `precondition-failed` and the observed value. BadVersion and NodeExists also reveal nothing about
  the value.
- With `read_mode: sync`, each register read is a sync and a getData, and is linearizable.

The native operations take their arguments in `op.value`. Their errors are no-node, node-exists,
bad-version, not-empty, no-children-for-ephemerals, too-large, no-memory and refused.

    f            value                                                       ok value
    create       [path, data] or [path, data, flags]                         [path, Stat]
    setData      [path, data, version]                                       Stat
    delete       [path, version]                                             None
    exists       path or [path, watch]                                       Stat or None
    getData      path or [path, watch]                                       [data, Stat]
    getChildren  path or [path, watch]                                       [sorted names, Stat]
    sync         path or None                                                None
    multi        [["check", path, version], ["create", path, data], ...]     [None, [path, Stat]]
    close        None                                                        None

The flags are "e" (ephemeral) and "s" (sequential). Version -1 matches any version. A Stat is a dict
with the fields of `ZnodeStat`. After close, the next operation opens a new session. The admin
operations add-node, remove-node and transfer take a node name (see systems.raft.kv_store).

A watch event is recorded in the history with process "watch", f "watch" and the value `[kind,
path]`, where the kind is created, deleted, changed or child. A session event has f "session" and
the value opened, moved, closed or expired.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.options import OptionError, Period
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.client_protocol import ProtocolAdapter
from weaklink.harness.interfaces.liveness import LivenessRule
from weaklink.harness.interfaces.state_machine import ClientStateMachine, NodeStateMachine
from weaklink.harness.interfaces.system import (
    CarriedOperations,
    InvariantChecker,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.systems.raft.invariants.meanings import RAFT_RULES
from weaklink.systems.raft.kv_store import (
    ADMIN_TIMEOUT_FACTOR,
    DELAYS_PER_OP,
    RAFT_ADMIN_OPERATIONS,
    RaftAdminRouter,
    check_spares,
)
from weaklink.systems.raft.liveness import RaftLiveness
from weaklink.systems.raft.message import raft_message_union, raft_record_union
from weaklink.systems.raft.replicated_service import LogRetention
from weaklink.systems.raft.timing import RaftTimeouts
from weaklink.systems.raft.tolerated_faults import declare_raft_faults
from weaklink.systems.zookeeper.client import ZkSessionClient
from weaklink.systems.zookeeper.data_tree import DEFAULT_MAX_TREE_BYTES
from weaklink.systems.zookeeper.invariants.meanings import ZOOKEEPER_RULES
from weaklink.systems.zookeeper.invariants.server import ZooKeeperInvariants
from weaklink.systems.zookeeper.limits import FUZZED_ZOOKEEPER_LIMITS, ZooKeeperLimits
from weaklink.systems.zookeeper.message import (
    AdapterMessage,
    ConnectRequest,
    ConnectResponse,
    ForwardedConnect,
    ForwardedWrite,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionRequest,
    StreamItem,
    Sync,
    TouchSessions,
    ZkCommand,
    ZkQuery,
    ZkWrite,
)
from weaklink.systems.zookeeper.server import ZooKeeperServer
from weaklink.systems.zookeeper.state_machine import ZooKeeperStateMachine

OPERATIONS = frozenset(
    {
        *("read", "write", "cas"),
        *("create", "delete", "exists", "getData", "setData", "getChildren", "sync"),
        *("multi", "close"),
        *RAFT_ADMIN_OPERATIONS,
    }
)
# The number of times per session timeout that a server reports its live sessions.
TICKS_PER_SESSION_TIMEOUT = 6


class ZooKeeperOptions(ZooKeeperLimits):
    """A ZooKeeper-like coordination service on the bundled Raft log.

    Attributes:
        read_mode: With `sync`, a client syncs before it reads a register, which is linearizable.
        timeout: A client's time limit for one operation.
        election_timeout: The minimum time without a leader before a node starts an election. The
            actual time is random, up to twice this value.
        heartbeat: The time between a leader's heartbeats.
        snapshot_every: The number of entries after which a snapshot replaces the log. 0 disables
            snapshots.
        keep_log: Keep compacted entries in a node's state dump.
        spares: The number of nodes, counted from the last, that are not members until added.
        bug: The name of a seeded bug to enable. `weaklink list --bugs` describes them.
        session_timeout: The time after which the session of a silent client expires.
        tree_limit: The maximum size of a server's tree, in bytes.
    """

    read_mode: Literal["plain", "sync"] = "plain"
    timeout: Period = SECOND
    session_timeout: Period = 6 * SECOND
    election_timeout: Period = 300 * MS
    heartbeat: Period = 60 * MS
    snapshot_every: Annotated[int, Meta(ge=0)] = 10_000
    keep_log: bool = False
    spares: Annotated[int, Meta(ge=0)] = 0
    tree_limit: Annotated[int, Meta(ge=0)] = DEFAULT_MAX_TREE_BYTES
    bug: str | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if the timeouts conflict."""
        return RaftTimeouts(self.election_timeout, self.heartbeat).find_errors()


class BundledZooKeeper(StateMachineSystem):
    """A ZooKeeper-like coordination service on the bundled Raft log."""

    name = "zookeeper"
    rule_meanings = RAFT_RULES | ZOOKEEPER_RULES
    roles = frozenset({"leader", "follower"})
    supports = OPERATIONS
    message = (
        raft_message_union(ZkCommand)
        | ConnectRequest
        | ConnectResponse
        | SessionRejected
        | SessionRequest
        | StreamItem
        | SessionPing
        | SessionPong
        | ForwardedWrite
        | ForwardedConnect
        | TouchSessions
        | AdapterMessage
    )
    record = raft_record_union(ZkCommand)
    capabilities = SystemCapabilities(
        states=frozenset({"snapshot"}),
        demotes_wiped_members=True,
        safe_settings=FUZZED_ZOOKEEPER_LIMITS,
        carried_operations={
            SessionRequest: CarriedOperations.from_union("body", ZkWrite | ZkQuery | Sync),
            ForwardedWrite: CarriedOperations.from_union("op", ZkWrite),
        },
    )

    def __init__(self, nodes: int = 3, options: ZooKeeperOptions = ZooKeeperOptions()) -> None:
        check_spares(options.spares, nodes)
        self.nodes = node_names(nodes)
        self.limits: ZooKeeperLimits = options
        self.spares = options.spares
        self.read_mode = options.read_mode
        self.capabilities = declare_raft_faults(
            self.capabilities, nodes - self.spares, has_leases=False
        )
        if self.read_mode != "sync":
            self.capabilities = replace(self.capabilities, linearizable_read_mode="sync")
        else:
            self.capabilities = replace(self.capabilities, forwards_reads=True)
        self.timeout = options.timeout
        self.session_timeout = options.session_timeout
        self.timeouts = RaftTimeouts(options.election_timeout, options.heartbeat)
        self.retention = LogRetention(options.snapshot_every, options.keep_log)
        self.tree_limit = options.tree_limit
        self.node_type: type[ZooKeeperServer] = ZooKeeperServer
        self.machine_type: type[ZooKeeperStateMachine] = ZooKeeperStateMachine
        self.client_type: type[ZkSessionClient] = ZkSessionClient

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create the state machine of one server, with an empty tree."""
        return self.node_type(
            node_id,
            self.nodes,
            self.machine_type(self.tree_limit, self.limits),
            rng,
            self.timeouts,
            self.retention,
            spares=self.spares,
            limits=self.limits,
            tick=self.session_timeout // TICKS_PER_SESSION_TIMEOUT,
        )

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client that opens its session at `home`, and supports admin operations."""
        sync_before_read = self.read_mode == "sync"
        client = self.client_type(
            home, self.nodes, self.timeout, self.session_timeout, sync_before_read=sync_before_read
        )
        return RaftAdminRouter(client, self.nodes, ADMIN_TIMEOUT_FACTOR * self.timeout)

    def create_protocol_adapter(self, secret: bytes, epoch_ms: int) -> ProtocolAdapter:
        """Create the adapter for ZooKeeper's client protocol; see `SupportsClientProtocol`."""
        from weaklink.systems.zookeeper.wire.connection import ZooKeeperAdapter

        return ZooKeeperAdapter(self.session_timeout // TICKS_PER_SESSION_TIMEOUT, secret, epoch_ms)

    def invariants(self) -> InvariantChecker:
        """Return a checker for the rules of Raft, and of sessions and watches."""
        return ZooKeeperInvariants()

    def liveness(self) -> LivenessRule:
        """Return Raft's liveness rule, with time for clients to move their sessions."""
        return RaftLiveness(
            self.nodes,
            self.timeouts,
            spares=self.spares,
            client_time=2 * self.timeout,
            delay_limits=[min(self.timeout, self.session_timeout) // DELAYS_PER_OP],
        )
