"""ZooKeeper: a tree of znodes on the replicated log, read at any replica (USENIX ATC 2010).

All writes go through the leader and are linearizable. A read is answered by the server it is sent
to, from its own state: it may be old, also for as long as that server is cut off and the session
lives, but never older than what its session has seen, whichever server that was from. A session's
operations take effect in the order they were invoked, however many are open. `position` is the
zxid, term << 32 | index: of a write its own, of a read the server's last one, of a sync the one
that the session's later reads wait for; `session` is named after the zxid that opened it, `seq`
numbers its requests.

Registers, for `op.key` k at the znode /k<k>:
- read: getData; a znode that is not there is None.
- write: setData at any version; NoNode: create; NodeExists (somebody was faster): setData again.
- cas (old, new): getData, compare, setData at the version read (create where there was none). An
  old read says nothing about the value at any point of the operation, so where it differs the plain
  mode fails with `busy`. With read_mode="sync" it was the value at one point within the operation:
  `precondition-failed`, with what was observed. BadVersion and NodeExists say nothing of the value
  either.
- read_mode="sync": every register's read is a sync, then a getData, and linearizable.

ZooKeeper's own, by `op.value`; errors are no-node, node-exists, bad-version, not-empty,
no-children-for-ephemerals, too-large, no-memory, refused:

| f | value | ok value |
|---|---|---|
| create | [path, data] or [path, data, flags]: "e" ephemeral, "s" sequential | [path, Stat] |
| setData | [path, data, version], -1 for any | Stat |
| delete | [path, version], -1 for any | None |
| exists | path, or [path, watch] | Stat, or None |
| getData | path, or [path, watch] | [data, Stat] |
| getChildren | path, or [path, watch] | [sorted names, Stat] |
| sync | path, or None | None |
| multi | [["check", path, version], ["create", path, data, flags], ...] | [None, [path, Stat]] |
| close | None: the session; the next operation opens another | None |

Administration: add-node, remove-node, transfer, of a node's name (systems.raft.store).

A Stat is the dict of systems.zookeeper.command.Stat. A watch's event is a line of the history by
process "watch", f "watch" and value [created, deleted, changed or child, path]; what becomes of a
session is one with f "session" and value opened, moved, closed or expired.
"""

from __future__ import annotations

from random import Random
from typing import Annotated, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.options import Options, Period
from weaklink.harness.contracts.state_machine import ClientStateMachine, NodeStateMachine
from weaklink.harness.contracts.system import (
    CarriedOperations,
    InvariantChecker,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.invariants import RaftInvariants
from weaklink.systems.raft.kv_store import (
    ADMIN_TIMEOUT_FACTOR,
    RAFT_ADMIN_OPERATIONS,
    RaftAdminRouter,
    check_spares,
)
from weaklink.systems.raft.message import raft_message_union, raft_record_union
from weaklink.systems.raft.raft import RaftTimeouts
from weaklink.systems.raft.replicated_service import LogRetention
from weaklink.systems.zookeeper.client import ZkSessionClient
from weaklink.systems.zookeeper.data_tree import DEFAULT_MAX_TREE_BYTES
from weaklink.systems.zookeeper.message import (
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
# of a session's timeout, one such part is how often servers tell whom they have heard
TICKS_PER_SESSION_TIMEOUT = 6


class ZooKeeperOptions(Options):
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
        bug: The name of a seeded bug, which the runner injects. Requires a source checkout.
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


class BundledZooKeeper(StateMachineSystem):
    """A ZooKeeper-like coordination service on the bundled Raft log."""

    name = "zookeeper"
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
    )
    record = raft_record_union(ZkCommand)
    capabilities = SystemCapabilities(
        states=frozenset({"snapshot"}),
        carried_operations={
            SessionRequest: CarriedOperations.from_union("body", ZkWrite | ZkQuery | Sync),
            ForwardedWrite: CarriedOperations.from_union("op", ZkWrite),
        },
    )

    def __init__(self, nodes: int = 3, options: ZooKeeperOptions = ZooKeeperOptions()) -> None:
        check_spares(options.spares, nodes)
        self.nodes = node_names(nodes)
        self.spares = options.spares
        self.read_mode = options.read_mode
        self.timeout = options.timeout
        self.session_timeout = options.session_timeout
        self.timeouts = RaftTimeouts(options.election_timeout, options.heartbeat)
        self.retention = LogRetention(options.snapshot_every, options.keep_log)
        self.tree_limit = options.tree_limit
        self.node_type: type[ZooKeeperServer] = ZooKeeperServer
        self.machine_type: type[ZooKeeperStateMachine] = ZooKeeperStateMachine
        self.client_type: type[ZkSessionClient] = ZkSessionClient

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """A new server."""
        return self.node_type(
            node_id,
            self.nodes,
            self.machine_type(self.tree_limit),
            rng,
            self.timeouts,
            self.retention,
            spares=self.spares,
            tick=self.session_timeout // TICKS_PER_SESSION_TIMEOUT,
        )

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """A client whose session begins at `home`."""
        sync_before_read = self.read_mode == "sync"
        client = self.client_type(
            home, self.nodes, self.timeout, self.session_timeout, sync_before_read=sync_before_read
        )
        return RaftAdminRouter(client, self.nodes, ADMIN_TIMEOUT_FACTOR * self.timeout)

    def invariants(self) -> InvariantChecker:
        """The promises of the log; also, servers at one zxid hold one tree."""
        return RaftInvariants()
