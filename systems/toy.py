"""A deliberately unsafe primary-backup register, for trying out the harness.

    a node with a smaller name is alive   -> backup: forwards all requests to that node
    none responds for FAILURE_TIMEOUT     -> primary: writes, replicates, then replies

There is no configuration manager and no epoch, so a partition causes split brain: each side elects
its own primary. Without faults the system is linearizable. The single primary acknowledges a write
once all live backups have it, and serves reads from its own state.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Options, Period
from weaklink.harness.clients.coroutine import ClientCoroutine, CoroutineClient, SendAndWait
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    Effect,
    NodeStateMachine,
    Persist,
    PersistSnapshot,
    ReportState,
    Send,
    SetTimer,
    make_node_state,
)
from weaklink.harness.interfaces.system import (
    CarriedOperations,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)

HEARTBEAT_INTERVAL: Nanos = 100 * MS
FAILURE_TIMEOUT: Nanos = 500 * MS  # A peer that is silent for this long is considered dead.


class ToyRequest(Struct, frozen=True, gc=False, tag=True):
    """A client's operation. Retries have the same `client` and `id`."""

    client: str
    id: int
    f: str
    key: Any = None
    value: Any = None


class ToyReply(Struct, frozen=True, gc=False, tag=True):
    """The result of a request. `error` is "" on success, and `version` is the key's version."""

    id: int
    error: str = ""
    value: Any = None
    version: int = 0


class ToyWrite(Struct, frozen=True, gc=False, tag=True):
    """An update of one key, which the primary persists and sends to the backups.

    `seq` is the primary's sequence number, and also the key's new version.
    """

    seq: int
    key: Any
    value: Any
    client: str
    id: int


class ToyWriteAck(Struct, frozen=True, gc=False, tag=True):
    """A backup's acknowledgment that it has persisted the write `seq`."""

    seq: int


class ToyStateTransfer(Struct, frozen=True, gc=False, tag=True):
    """The primary's full state (the last write of each key), for a backup that is out of sync."""

    seq: int
    writes: tuple[ToyWrite, ...]


class ToyStateAck(Struct, frozen=True, gc=False, tag=True):
    """A backup's acknowledgment that it has installed the state transfer `seq`."""

    seq: int


class ToyHeartbeat(Struct, frozen=True, gc=False, tag=True):
    """A periodic liveness message between nodes."""


ToyMessage = (
    ToyRequest | ToyReply | ToyWrite | ToyWriteAck | ToyStateTransfer | ToyStateAck | ToyHeartbeat
)
ToyRecord = ToyWrite | ToyStateTransfer


class ToyOptions(Options):
    """A primary-backup register that suffers split brain under a partition.

    Attributes:
        bug: `refuse-all` makes the nodes reject every operation.
        timeout: A client's time limit for one operation.
    """

    bug: Literal["refuse-all"] | None = None
    timeout: Period = SECOND


class ToySystem(StateMachineSystem):
    """A store with one register per key, whose primary-backup replication allows split brain."""

    name = "toy"
    roles = frozenset({"leader", "follower"})
    supports = frozenset({"read", "write", "cas"})
    message = ToyMessage
    record = ToyRecord
    capabilities = SystemCapabilities(
        carried_operations={ToyRequest: CarriedOperations("f", supports)}
    )

    def __init__(self, nodes: int = 1, options: ToyOptions = ToyOptions()) -> None:
        if nodes < 1:
            raise ValueError("nodes: must be at least 1")
        self.nodes = node_names(nodes)
        self.timeout = options.timeout
        self.node_class = SEEDED_BUGS[options.bug] if options.bug else ToyNode

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create the state machine of one node."""
        return self.node_class(node_id, self.nodes)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client that starts at `home`, and tries the next node after a timeout."""
        return CoroutineClient(
            _ToyClient(client_id, home, self.nodes, self.timeout).run, timeout=self.timeout
        )


class ToyNode(NodeStateMachine):
    """The state machine of one node: its registers, and its view of which node is the primary."""

    def __init__(self, node_id: NodeId, members: Sequence[NodeId]) -> None:
        self.node_id = node_id
        self.peers = tuple(member for member in members if member != node_id)
        self.seq = 0
        self.last_write_by_key: dict[Any, ToyWrite] = {}
        # For detecting duplicate requests.
        self.last_write_by_client: dict[str, ToyWrite] = {}
        self.last_rejection: dict[str, ToyReply] = {}  # By client: its last failed cas.
        self.log: list[ToyWrite] = []
        self.last_contact: dict[NodeId, Nanos] = {}
        self.primary = node_id
        # On the primary: the writes that each live backup has not acknowledged, by seq, and the
        # backups that have all earlier writes.
        self.unacked: dict[NodeId, dict[int, ToyWrite]] = {}
        self.in_sync: set[NodeId] = set()

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Replay the stored records, and assume that all peers are alive."""
        for record in records:
            if isinstance(record, ToyStateTransfer):
                self._install_state(record)
            else:
                self._apply(record)
        self.last_contact = dict.fromkeys(self.peers, now)
        return [*self._update_primary(now, is_startup=True), *self._send_heartbeats()]

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Send heartbeats, update the choice of primary, and resend unacknowledged writes."""
        effects = [*self._send_heartbeats(), *self._update_primary(now)]
        for backup, writes in self.unacked.items():
            if backup in self.in_sync:
                effects += [Send(backup, write) for write in writes.values()]
        return effects

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a client request, or a heartbeat or replication message from another node."""
        if isinstance(message, ToyRequest):
            return self._handle_request(message)
        self.last_contact[source] = now
        effects = self._update_primary(now)
        if isinstance(message, ToyHeartbeat):
            return effects + self._send_state_if_behind(source)
        if isinstance(message, ToyWrite | ToyStateTransfer) and source != self.primary:
            return effects  # From a former primary, sent before the partition healed.
        if isinstance(message, ToyWrite):
            return effects + self._handle_write(source, message)
        if isinstance(message, ToyWriteAck):
            return effects + self._handle_write_ack(source, message.seq)
        if isinstance(message, ToyStateTransfer):
            self._install_state(message)
            return [*effects, PersistSnapshot(message), Send(source, ToyStateAck(message.seq))]
        if isinstance(message, ToyStateAck):
            return effects + self._handle_state_ack(source, message.seq)
        return effects

    def dump(self) -> NodeState:
        """Return the log of writes, and each key's last version and value."""
        log = [{"index": write.seq, "key": write.key, "value": write.value} for write in self.log]
        state = sorted(
            ([write.key, write.seq, write.value] for write in self.last_write_by_key.values()),
            key=repr,
        )
        return make_node_state(log, state)

    # -- choice of primary --

    def _update_primary(self, now: Nanos, *, is_startup: bool = False) -> list[Effect]:
        """Choose the live node with the smallest name as the primary; it may be this node.

        This node reports its role if the primary changed, or if `is_startup` is true. Writes that
        waited only for backups that are now dead get their replies.
        """
        alive = [peer for peer in self.peers if now - self.last_contact[peer] < FAILURE_TIMEOUT]
        previous = self.primary
        self.primary = min([self.node_id, *alive])
        effects: list[Effect] = []
        if self.primary != previous or is_startup:
            role = "leader" if self.primary == self.node_id else "follower"
            effects.append(ReportState("role", {"role": role, "epoch": 0}))
            self.unacked.clear()
            self.in_sync.clear()
        for backup in [peer for peer in self.unacked if peer not in alive]:
            self.in_sync.discard(backup)
            effects += self._reply_to_acked(self.unacked.pop(backup).values())
        if self.primary == self.node_id:
            for backup in alive:
                self.unacked.setdefault(backup, {})
        return effects

    def _send_heartbeats(self) -> list[Effect]:
        """Send a heartbeat to every peer, and set the timer for the next one."""
        return [
            SetTimer("beat", HEARTBEAT_INTERVAL),
            *(Send(peer, ToyHeartbeat()) for peer in self.peers),
        ]

    # -- a client's request --

    def _handle_request(self, request: ToyRequest) -> list[Effect]:
        """Execute a client's read, write or cas on the primary, or else forward it there."""
        if self.primary != self.node_id:
            return [Send(self.primary, request)]
        if request.f == "read":
            return [Send(request.client, self._read(request))]
        if resent := self._resend_reply(request):
            return resent
        if self._is_duplicate(request):
            return []
        value = request.value
        if request.f == "cas":
            expected, value = request.value
            current = self._read(request)
            if current.value != expected:
                rejection = ToyReply(
                    request.id, "precondition-failed", current.value, current.version
                )
                self.last_rejection[request.client] = rejection
                return [Send(request.client, rejection)]
        write = ToyWrite(self.seq + 1, request.key, value, request.client, request.id)
        return self._start_write(write)

    def _read(self, request: ToyRequest) -> ToyReply:
        """Return a reply with this node's current value and version of the request's key."""
        write = self.last_write_by_key.get(request.key)
        if write is None:
            return ToyReply(request.id)
        return ToyReply(request.id, "", write.value, write.seq)

    def _resend_reply(self, request: ToyRequest) -> list[Effect]:
        """Return the reply to resend if the request has already completed, or else nothing."""
        rejection = self.last_rejection.get(request.client)
        if rejection and rejection.id == request.id:
            return [Send(request.client, rejection)]
        write = self.last_write_by_client.get(request.client)
        return self._reply_if_acked(write) if write and write.id == request.id else []

    def _is_duplicate(self, request: ToyRequest) -> bool:
        """Return whether the client has already sent this request or a later one."""
        write = self.last_write_by_client.get(request.client)
        rejection = self.last_rejection.get(request.client)
        return max(write.id if write else 0, rejection.id if rejection else 0) >= request.id

    def _start_write(self, write: ToyWrite) -> list[Effect]:
        """Apply and persist a write on the primary, and send it to the in-sync backups.

        The client gets its reply once all live backups have acknowledged the write.
        """
        self._apply(write)
        effects: list[Effect] = [Persist(write)]
        for backup, writes in self.unacked.items():
            writes[write.seq] = write
            if backup in self.in_sync:
                effects.append(Send(backup, write))
        return effects + self._reply_if_acked(write)

    def _reply_if_acked(self, write: ToyWrite) -> list[Effect]:
        """Reply to a write's client if all live backups have acknowledged the write."""
        if any(write.seq in writes for writes in self.unacked.values()):
            return []
        return [Send(write.client, ToyReply(write.id, "", write.value, write.seq))]

    def _reply_to_acked(self, writes: Iterable[ToyWrite]) -> list[Effect]:
        return [reply for write in writes for reply in self._reply_if_acked(write)]

    # -- primary and backup --

    def _handle_write(self, source: NodeId, write: ToyWrite) -> list[Effect]:
        """As a backup, acknowledge the primary's write, and store it unless it is outdated."""
        current = self.last_write_by_key.get(write.key)
        if current and current.seq >= write.seq:
            return [Send(source, ToyWriteAck(write.seq))]
        self._apply(write)
        return [Persist(write), Send(source, ToyWriteAck(write.seq))]

    def _handle_write_ack(self, backup: NodeId, seq: int) -> list[Effect]:
        write = self.unacked.get(backup, {}).pop(seq, None)
        return self._reply_if_acked(write) if write else []

    def _send_state_if_behind(self, backup: NodeId) -> list[Effect]:
        """Send the full state to a backup that is not in sync, if this node is the primary."""
        if self.primary != self.node_id or backup in self.in_sync:
            return []
        return [Send(backup, ToyStateTransfer(self.seq, tuple(self.last_write_by_key.values())))]

    def _handle_state_ack(self, backup: NodeId, seq: int) -> list[Effect]:
        """Mark a backup as in sync up to `seq`, and send it the later writes."""
        if backup not in self.unacked or backup in self.in_sync:
            return []
        self.in_sync.add(backup)
        writes = self.unacked[backup]
        acked = [writes.pop(write_seq) for write_seq in list(writes) if write_seq <= seq]
        return [*self._reply_to_acked(acked), *(Send(backup, write) for write in writes.values())]

    def _apply(self, write: ToyWrite) -> None:
        """Apply a write to the in-memory registers and log, without persisting it."""
        self.seq = max(self.seq, write.seq)
        self.last_write_by_key[write.key] = self.last_write_by_client[write.client] = write
        self.log.append(write)

    def _install_state(self, state: ToyStateTransfer) -> None:
        """Replace the local state with the primary's, losing writes made during split brain."""
        self.seq = 0
        self.last_write_by_key = {}
        self.last_write_by_client = {}
        self.last_rejection = {}
        self.log = []
        for write in sorted(state.writes, key=lambda write: write.seq):
            self._apply(write)


class RejectingToyNode(ToyNode):
    """A node with the seeded bug `refuse-all`, which rejects every operation."""

    def _handle_request(self, request: ToyRequest) -> list[Effect]:
        return [Send(request.client, ToyReply(request.id, "refused"))]


SEEDED_BUGS = {"refuse-all": RejectingToyNode}


class _ToyClient:
    def __init__(
        self, client_id: NodeId, home_node: NodeId, nodes: tuple[NodeId, ...], timeout: Nanos
    ) -> None:
        """Create a client that first contacts `home_node`, one of the cluster's `nodes`.

        `timeout` is the time limit of a whole operation. After a quarter of it without a reply, the
        client tries the next node.
        """
        self.client_id = client_id
        self.nodes = nodes
        self.attempt_timeout = timeout // 4
        self.node_index = nodes.index(home_node)
        self.request_id = 0

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Send `op` to each node in turn until one replies, and return the completion.

        If `op.node` is set, only that node is contacted. The completion then names that node, even
        if the node forwarded the request and the primary replied.
        """
        self.request_id += 1
        key = None if op.key is UNSET else op.key
        request = ToyRequest(self.client_id, self.request_id, op.f, key, op.value)
        while True:
            node = op.node or self.nodes[self.node_index]
            reply = yield SendAndWait(node, request, self.attempt_timeout)
            if reply is not None:
                return _make_completion(op, op.node or reply.source, reply.message)
            self.node_index = (self.node_index + 1) % len(self.nodes)


def _make_completion(op: Op, node: NodeId, reply: ToyReply) -> Op:
    """Return `op` completed as ok or fail, according to the `reply` from `node`."""
    fields: dict[str, Any] = {"node": node}
    if reply.error == "refused":
        return fail(op, reply.error, **fields)
    fields["position"] = reply.version
    if reply.error:
        return fail(op, reply.error, observed=reply.value, **fields)
    return ok(op, reply.value if op.f == "read" else op.value, **fields)
