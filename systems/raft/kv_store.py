"""A key-value store on Raft, with linearizable reads at any node.

The operations on `op.key` are read, write, delete, cas (with the value `(old, new)`), append and
increment (which returns the new number). A txn has the micro-operations `["r", key, None]`,
`["w", key, x]`, `["append", key, x]` and `["d", key, None]`. For add-node, remove-node and
transfer, see `RaftAdminClient`.

- Every operation except a read is a log entry. The node that received it replies after applying it.
- A cas is evaluated when it is applied. A mismatch fails with `precondition-failed` and the
  observed value. An operation on a value of the wrong type fails with `refused`.
- A read waits for a read index (Raft dissertation, 6.4), which a leader with a lease (`read_mode:
  lease`) grants without a round trip. The node that received the read serves it.

A completion's `position` is the log index of the entry, or of the state that was read. Its
`session` is the client ID.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import OptionCode, OptionError, Period
from weaklink.harness.clients.coroutine import (
    COROUTINE_TIMER,
    ClientCoroutine,
    CoroutineClient,
    ReceivedReply,
    SendAndWait,
    Sleep,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.harness.interfaces.liveness import LivenessRule
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    ClientStateMachine,
    Effect,
    Message,
    NodeStateMachine,
    SetTimer,
)
from weaklink.harness.interfaces.system import (
    CarriedOperations,
    InvariantChecker,
    StateMachineSystem,
    SystemCapabilities,
    node_names,
)
from weaklink.systems.raft.invariants.kv_store import KvInvariants
from weaklink.systems.raft.invariants.meanings import RAFT_RULES
from weaklink.systems.raft.kv_message import KvRead, KvReply, KvWrite
from weaklink.systems.raft.kv_state_machine import (
    MAX_CACHED_RESULTS,
    Add,
    AppliedRequest,
    Extend,
    KvCommand,
    KvGet,
    KvResult,
    KvStateMachine,
    Put,
    Swap,
    Txn,
)
from weaklink.systems.raft.limits import FUZZED_RAFT_LIMITS, Capacity, RaftLimits
from weaklink.systems.raft.liveness import RaftLiveness
from weaklink.systems.raft.message import (
    RaftAdminReply,
    RaftAdminRequest,
    RaftEntry,
    position_to_index,
    raft_message_union,
    raft_record_union,
)
from weaklink.systems.raft.replicated_service import LogRetention, ReplicatedService
from weaklink.systems.raft.timing import RaftTimeouts
from weaklink.systems.raft.tolerated_faults import declare_raft_faults

RAFT_ADMIN_OPERATIONS = frozenset({"add-node", "remove-node", "transfer"})
ATTEMPTS_PER_OP = 4  # The number of nodes that a client can try within one timeout.
DELAYS_PER_OP = 8 * ATTEMPTS_PER_OP  # An attempt takes up to six messages and two syncs.
MAX_PROPOSED_WINDOWS = 8  # A write waits for at most about this many round trips of earlier ones.
ADMIN_TIMEOUT_FACTOR = 5  # The timeout of an admin operation, as a multiple of the normal one.
FORWARD_RETRY_WINDOW = 2 * SECOND  # Older requests are not resent to a new leader.


def check_spares(spares: int, nodes: int) -> None:
    """Raise OptionError unless the number of `spares` is less than the number of `nodes`.

    A spare is not a member at first, and a cluster needs at least one initial member.
    """
    if spares >= nodes:
        message = f"expected fewer than the plan's {nodes} nodes, got {spares}"
        raise OptionError(("spares",), message, OptionCode.OUT_OF_RANGE)


class RaftOptions(RaftLimits):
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
        bug: The name of a seeded bug to enable. `weaklink list --bugs` describes them.
        read_mode: With `index`, the leader confirms its leadership for each read. With `lease`, it
            answers immediately while its lease is valid.
        drift: The maximum relative difference between the rates of two clocks that leases tolerate.
        cached_results: The number of results that are kept for each client, to answer retries.
    """

    timeout: Period = SECOND
    election_timeout: Period = 300 * MS
    heartbeat: Period = 60 * MS
    snapshot_every: Annotated[int, Meta(ge=0)] = 10_000
    keep_log: bool = False
    spares: Annotated[int, Meta(ge=0)] = 0
    read_mode: Literal["index", "lease"] = "index"
    drift: Annotated[float, Meta(ge=0, lt=1)] = 0.1
    cached_results: Capacity = MAX_CACHED_RESULTS
    bug: str | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if the timeouts conflict."""
        return RaftTimeouts(self.election_timeout, self.heartbeat).find_errors()


class RaftStore(StateMachineSystem):
    """A linearizable key-value store on Raft."""

    name = "raft"
    rule_meanings = RAFT_RULES
    roles = frozenset({"leader", "follower"})
    supports = (
        frozenset({"read", "write", "delete", "cas", "append", "increment", "txn"})
        | RAFT_ADMIN_OPERATIONS
    )
    message = raft_message_union(KvCommand) | KvWrite[KvCommand] | KvRead[KvGet] | KvReply[KvResult]
    record = raft_record_union(KvCommand)
    capabilities = SystemCapabilities(
        states=frozenset({"snapshot"}),
        forwards_reads=True,
        demotes_wiped_members=True,
        safe_settings={**FUZZED_RAFT_LIMITS, "cached_results": (1, 2)},
        carried_operations={KvWrite: CarriedOperations.from_union("command", KvCommand)},
    )

    def __init__(self, nodes: int = 3, options: RaftOptions = RaftOptions()) -> None:
        check_spares(options.spares, nodes)
        self.limits = options
        self.spares = options.spares
        self.nodes = node_names(nodes)
        self.timeout = options.timeout
        self.timeouts = RaftTimeouts(options.election_timeout, options.heartbeat)
        if options.read_mode == "lease":
            lease = round(self.timeouts.leader_stickiness / (1 + options.drift))
            self.timeouts = replace(self.timeouts, lease=lease)
        self.retention = LogRetention(options.snapshot_every, options.keep_log)
        self.capabilities = declare_raft_faults(
            self.capabilities, nodes - self.spares, has_leases=options.read_mode == "lease"
        )
        self.node_type: type[KvReplica] = KvReplica
        self.machine_type: type[KvStateMachine] = KvStateMachine

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create the state machine of one replica, with an empty key-value store."""
        machine = self.machine_type(self.limits.cached_results)
        return self.node_type(
            node_id,
            self.nodes,
            machine,
            rng,
            self.timeouts,
            self.retention,
            spares=self.spares,
            limits=self.limits,
        )

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client that contacts `home` first, and also supports admin operations."""
        kv_client = CoroutineClient(
            RaftKvClient(client_id, home, self.nodes, self.timeout // ATTEMPTS_PER_OP).run,
            timeout=self.timeout,
            matches=_is_reply_to,
        )
        return RaftAdminRouter(
            kv_client, self.nodes, ADMIN_TIMEOUT_FACTOR * self.timeout, position_to_index
        )

    def invariants(self) -> InvariantChecker:
        """Return a checker for the rules of Raft, and of the replies to clients."""
        return KvInvariants()

    def liveness(self) -> LivenessRule:
        """Return Raft's liveness rule, with time for clients to try other nodes."""
        return RaftLiveness(
            self.nodes,
            self.timeouts,
            spares=self.spares,
            client_time=self.timeout,
            delay_limits=[self.timeout // DELAYS_PER_OP],
        )


PendingKvRead = tuple[NodeId, Any, Nanos]  # (client, its KvRead, time received)


class KvReplica(ReplicatedService):
    """One incarnation of a node of the key-value store.

    Any node accepts any request. A write is forwarded to the leader, and the receiving node replies
    once it has applied the entry itself, so its client reads its own writes there. A read is served
    from local state after it reaches the leader's read index, which makes it linearizable.
    """

    keeps_results = False  # Each read of a growing list would keep another copy of it.

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._pending_writes: dict[tuple[str, int], tuple[NodeId, KvWrite[Any], Nanos]] = {}
        # Proposed by this leader, but not yet applied.
        self._proposed: set[tuple[str, int]] = set()
        # By read index token.
        self._reads_awaiting_index: dict[int, PendingKvRead] = {}
        # A heap of reads whose read index is not yet applied.
        self._reads_awaiting_apply: list[tuple[int, int, NodeId, KvRead[Any]]] = []
        self._handlers |= {KvWrite: self._on_write, KvRead: self._on_read}

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the node's Raft state, and its applied value for each of `keys`."""
        values = {f"key {key}": self.machine.values.get(key) for key in keys}
        return {**super().describe_state(keys), **values}

    # --- requests

    def _on_write(self, source: NodeId, write: KvWrite[Any]) -> None:
        """Handle a write from a client, or one that another node forwarded.

        A client's repeated write gets the cached reply. Other writes are proposed or forwarded to
        the leader.
        """
        request_id = (write.client, write.seq)
        if source not in self.all_nodes:
            applied = self.machine.dedup.find(*request_id)
            if applied is not None:
                self._send_reply(source, write.seq, applied)
                return
            self._pending_writes[request_id] = (source, write, self.now)
        self._propose_or_forward(source, write)

    def _propose_or_forward(self, source: NodeId, write: KvWrite[Any]) -> None:
        """Propose a write if this node is the leader, or else forward it to the leader.

        A write is forwarded only once. The node that received it from the client resends it when
        the leader changes.
        """
        request_id = (write.client, write.seq)
        dedup = self.machine.dedup
        if self.raft.is_active_leader:
            is_duplicate = request_id in self._proposed or dedup.find(*request_id) is not None
            if not is_duplicate and not dedup.is_evicted(*request_id) and self._has_room():
                self._proposed.add(request_id)
                self.propose(write.client, write.seq, write.command)
        elif self.raft.leader is not None and source not in self.all_nodes:
            self.send(self.raft.leader, write)

    def _has_room(self) -> bool:
        """Return whether the leader may propose another write. If not, the client will retry it.

        Without a limit, writes that their clients have abandoned could delay all new ones until
        those time out too. etcd's `MaxUncommittedEntriesSize` has the same purpose.
        """
        limits = self.raft.limits
        window = limits.append_batch * limits.append_window
        return len(self._proposed) < MAX_PROPOSED_WINDOWS * window

    def _on_read(self, source: NodeId, read: KvRead[Any]) -> None:
        self._start_read((source, read, self.now))

    def _start_read(self, pending: PendingKvRead) -> None:
        """Start a linearizable read by asking the Raft leader for a read index.

        The read index is the log position that this node must apply before it answers. The read
        `pending` waits until the leader's response arrives.
        """
        self._reads_awaiting_index[self.request_read_index()] = pending

    # --- callbacks from ReplicatedService

    def on_applied(self, entry: RaftEntry[Any], result: Any) -> None:
        """Reply to the client whose write has just been applied from the Raft log.

        Only a node that has the write pending sends the reply. `result` is the result of applying
        `entry`. If `result` is None, no reply is sent.
        """
        request_id = (entry.client, entry.seq)
        self._proposed.discard(request_id)
        pending = self._pending_writes.pop(request_id, None)
        if pending is not None and result is not None:
            self._send_reply(pending[0], entry.seq, result)

    def on_read_index(self, token: int, position: int) -> None:
        """Handle the Raft leader's read index for the pending read `token`.

        The read index is the log position that this node must apply before it answers the read.
        `position` is that index and its term, packed into one integer. The read is queued until
        then.
        """
        pending = self._reads_awaiting_index.pop(token, None)
        if pending is None:
            return
        source, read, _ = pending
        heappush(self._reads_awaiting_apply, (position_to_index(position), token, source, read))

    def on_caught_up(self) -> None:
        """Answer the waiting reads for which this node has now applied enough of the log.

        Each linearizable read waits for its read index, a log position that the Raft leader
        confirmed.
        """
        while self._reads_awaiting_apply and self._reads_awaiting_apply[0][0] <= self.last_applied:
            _, _, source, read = heappop(self._reads_awaiting_apply)
            self._send_reply(
                source,
                read.seq,
                AppliedRequest(self.applied_position, self.machine.query(read.query)),
            )

    def on_leader_change(self) -> None:
        """Resend recent pending requests to the new leader. Duplicates are harmless."""
        self._proposed.clear()
        if self.raft.leader is None:
            return
        for request_id, (source, write, received_at) in list(self._pending_writes.items()):
            if self.now - received_at > FORWARD_RETRY_WINDOW:
                del self._pending_writes[request_id]
            else:
                self._propose_or_forward(source, write)
        reads = self._reads_awaiting_index
        self._reads_awaiting_index = {}
        distinct_reads = {
            (source, read.seq): (source, read, received_at)
            for source, read, received_at in reads.values()
        }
        for source, read, received_at in distinct_reads.values():
            if self.now - received_at <= FORWARD_RETRY_WINDOW:
                self._start_read((source, read, received_at))

    def _send_reply(self, to: NodeId, seq: int, applied: AppliedRequest) -> None:
        self.send(to, KvReply(seq, applied.position, applied.result))


class RaftKvClient:
    """A coroutine client that sends numbered requests to its home node.

    After `attempt_timeout` nanoseconds without a reply, it retries the request at the next node,
    which becomes its new home.
    """

    def __init__(
        self, client_id: str, home: NodeId, nodes: Sequence[NodeId], attempt_timeout: Nanos
    ) -> None:
        self._client_id = client_id
        self._home = home
        self._nodes = nodes
        self._attempt_timeout = attempt_timeout
        self._seq = 0

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Execute one operation, retrying at the next node after each timeout.

        The first attempt goes to `op.node`, if set. A read with `op.node` is retried only at that
        node.
        """
        self._seq += 1
        request: Message
        if op.f == "read":
            request = KvRead(self._client_id, self._seq, KvGet(op.key))
        else:
            request = KvWrite(self._client_id, self._seq, _op_to_command(op))
        node = op.node or self._home
        while True:
            reply = yield SendAndWait(node, request, self._attempt_timeout)
            if reply is not None:
                return _make_completion(op, self._client_id, reply)
            if not op.node:
                node = self._home = _next_node(self._nodes, node)
            elif op.f != "read":
                node = _next_node(self._nodes, node)


def _op_to_command(op: Op) -> KvCommand:
    key = op.key
    value = op.value
    if op.f == "write":
        return Put(key, value)
    if op.f == "delete":
        return Put(key, None)
    if op.f == "append":
        return Extend(key, value)
    if op.f == "increment":
        return Add(key, value)
    if op.f == "txn":
        return Txn([(f, key, value) for f, key, value in value])
    old, new = value
    return Swap(key, old, new)


def _make_completion(op: Op, session: str, reply: ReceivedReply) -> Op:
    """Return `op` completed as ok or fail according to `reply`. `session` is the client ID."""
    result: KvResult = reply.message.result
    fields: dict[str, Any] = {
        "node": reply.source,
        "position": position_to_index(reply.message.position),
        "session": session,
    }
    if not result.succeeded:
        if op.f == "cas":
            return fail(op, "precondition-failed", observed=result.value, **fields)
        return fail(op, ["refused", "the key's value has the wrong type"], **fields)
    returns_result = op.f in ("read", "increment", "txn")
    return ok(op, result.value if returns_result else op.value, **fields)


def _is_reply_to(request: Message, reply: Message) -> bool:
    return bool(getattr(reply, "seq", None) == request.seq)


ADMIN_TIMER = "administer"
ADMIN_REPLY_TIMEOUT = 200 * MS  # After this, the client tries the next node.
ADMIN_POLL_INTERVAL = 40 * MS


class RaftAdminRouter:
    """A client that routes each operation to either the data client or the admin client.

    `convert_position` converts a Raft position to the `position` of a completion.
    """

    def __init__(
        self,
        client: ClientStateMachine,
        nodes: Sequence[NodeId],
        timeout: Nanos,
        convert_position: Callable[[int], int] = int,
    ) -> None:
        self._client = client
        self._admin_client = CoroutineClient(
            RaftAdminClient(nodes, convert_position).run, timeout=timeout
        )

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start `op`: on the admin client for an admin operation, or else on the data client."""
        if op.f in RAFT_ADMIN_OPERATIONS:
            return _use_admin_timer(self._admin_client.invoke(op, now))
        return self._client.invoke(op, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Pass an admin reply to the admin client, and any other message to the data client."""
        if isinstance(message, RaftAdminReply):
            return _use_admin_timer(self._admin_client.receive(source, message, now))
        return self._client.receive(source, message, now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Pass a timer event to the client (data or admin) that set the timer."""
        if name == ADMIN_TIMER:
            return _use_admin_timer(self._admin_client.on_timer(COROUTINE_TIMER, now))
        return self._client.on_timer(name, now)


def _use_admin_timer(effects: Iterable[Effect]) -> list[Effect]:
    """Return the admin client's `effects` with their timer renamed to ADMIN_TIMER.

    Otherwise the timer would clash with that of the client for data operations.
    """
    renamed: list[Effect] = []
    for effect in effects:
        if isinstance(effect, SetTimer):
            effect = SetTimer(ADMIN_TIMER, effect.delay)
        elif isinstance(effect, CancelTimer):
            effect = CancelTimer(ADMIN_TIMER)
        renamed.append(effect)
    return renamed


class RaftAdminClient:
    """A coroutine client that adds or removes a node, or transfers leadership to it.

    An operation's value is the node's name. The result is the list of voters or, for a transfer,
    the new leader. The completion's `position` is the last one that the leader had applied.

    `convert_position` converts a packed Raft term and index to the `position` that a completion
    records.
    """

    def __init__(self, nodes: Sequence[NodeId], convert_position: Callable[[int], int]) -> None:
        self._nodes = nodes
        self._convert_position = convert_position
        self._request_id = 0

    def run(self, op: Op, now: Nanos) -> ClientCoroutine:
        """Repeat an admin request until the leader reports that it is done or rejected."""
        self._request_id += 1
        node = self._nodes[0]
        ticket = 0
        while True:
            reply = yield SendAndWait(
                node,
                RaftAdminRequest(self._request_id, op.f, op.value, ticket),
                ADMIN_REPLY_TIMEOUT,
            )
            if reply is None:
                node = _next_node(self._nodes, node)
                continue
            response: RaftAdminReply = reply.message
            if response.error:
                return fail(op, ["refused", response.error])
            if response.done:
                value = response.leader if op.f == "transfer" else list(response.voters)
                return ok(
                    op, value, node=reply.source, position=self._convert_position(response.position)
                )
            if response.ticket > ticket:
                ticket = response.ticket
            else:
                yield Sleep(ADMIN_POLL_INTERVAL)
            node = response.leader or _next_node(self._nodes, node)


def _next_node(nodes: Sequence[NodeId], node: NodeId) -> NodeId:
    return nodes[(nodes.index(node) + 1) % len(nodes)]
