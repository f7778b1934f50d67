"""A minimal system whose operations expose a driver's behavior to the conformance checks.

It is imported as the top-level module `echo_system`, because a run over SSH uploads the whole
package that contains its system.

Each operation is one request to one node: `op.node`, or else the client's home node.

| f | Value | Effect | Reply |
|---|---|---|---|
| echo | any | | the value |
| put | any | persists the value | None, after the sync |
| hasty | any | persists the value | None, before the sync |
| clock | | | the node's clock reading |
| shrink | any | replaces all values with a snapshot of this one | None, after the sync |
| compact | | compacts the log, keeping all values | None |
| list | | | the recovered values, and those put since |
| tell | (peer, numbers) | sends each number to the peer | None |
| heard | | | the numbers received from peers, in order |
| relay | peer | pings the peer | the round-trip time in ns, if the peer replies |
| alarm | ns | sets a timer, named after its delay | None |
| silence | ns | cancels that timer | None |
| alarms | | | (delay, elapsed ns) of each timer that has fired |
| role | (name, epoch) | reports this role | None |
| members | (names, epoch) | reports this membership | None |
| count | | | the number of requests since the node started |
| forget | | resets the node's memory and disk | None |
| see | any | the client observes ["before", value] and ["after", value] | as for count |
| break | | violates the system's invariant | None |
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos, parse_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op, info, observation, ok
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompactWal,
    CompleteOp,
    Effect,
    NodeStateMachine,
    Persist,
    PersistSnapshot,
    RecordObservation,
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
    plugin,
)


class EchoRequest(Struct, frozen=True, tag=True):
    """A client's request. `id` is a per-client sequence number."""

    id: int
    f: str
    value: Any = None


class EchoReply(Struct, frozen=True, tag=True):
    """A node's reply to the request with the same `id`."""

    id: int
    value: Any = None


class EchoNumber(Struct, frozen=True, tag=True):
    """A one-way message between nodes."""

    number: int | str  # A string makes the message large.


class EchoPing(Struct, frozen=True, tag=True):
    """A message that asks a peer for an EchoPong, on behalf of a client's request."""

    client: NodeId
    id: int
    sent_at: Nanos


class EchoPong(Struct, frozen=True, tag=True):
    """The reply to an EchoPing."""

    ping: EchoPing


class EchoRecord(Struct, frozen=True, tag=True):
    """A record with one value."""

    value: Any


class EchoSnapshot(Struct, frozen=True, tag=True):
    """A record that replaces all earlier records."""

    values: list[Any]


class EchoNode(NodeStateMachine):
    """A node of the echo system."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Reset all in-memory state."""
        self.values: list[Any] = []
        self.received: list[int] = []
        self.alarms: list[tuple[Nanos, Nanos]] = []
        self.set_at: dict[str, Nanos] = {}
        self.request_count = 0
        self.broken = False

    def start(self, records: Sequence[EchoRecord | EchoSnapshot], now: Nanos) -> Iterable[Effect]:
        """Restore the node's values from the records on its disk."""
        self.values = []
        for record in records:
            self.values += record.values if isinstance(record, EchoSnapshot) else [record.value]
        return ()

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a client's request or a peer's message, and return the resulting effects."""
        if isinstance(message, EchoNumber):
            self.received.append(message.number)
            return ()
        if isinstance(message, EchoPing):
            return (Send(source, EchoPong(message)),)
        if isinstance(message, EchoPong):
            ping = message.ping
            return (Send(ping.client, EchoReply(ping.id, now - ping.sent_at)),)
        self.request_count += 1
        return self._handle_request(source, message, now)

    def _handle_request(self, source: NodeId, request: EchoRequest, now: Nanos) -> list[Effect]:
        """Execute a client's request, and return its effects, including the reply."""
        value = request.value
        match request.f:
            case "echo":
                return [Send(source, EchoReply(request.id, value))]
            case "clock":
                return [Send(source, EchoReply(request.id, now))]
            case "hasty":  # Replies before the value is durable.
                self.values.append(value)
                return [Send(source, EchoReply(request.id)), Persist(EchoRecord(value))]
            case "relay":  # Replies once the peer has answered.
                return [Send(value, EchoPing(source, request.id, now))]

        effects = self._execute_command(request.f, value, now)
        if effects is None:
            return [Send(source, EchoReply(request.id, self._query(request.f)))]
        return [*effects, Send(source, EchoReply(request.id))]

    def _execute_command(self, f: str, value: Any, now: Nanos) -> list[Effect] | None:
        """Execute a request that has no result. Return its effects, or None if `f` is a query."""
        match f:
            case "put":
                self.values.append(value)
                return [Persist(EchoRecord(value))]
            case "shrink":
                self.values = [value]
                return [PersistSnapshot(EchoRecord(value))]
            case "compact":
                return [CompactWal(EchoSnapshot(list(self.values)))]
            case "tell":
                peer, numbers = value
                return [Send(peer, EchoNumber(number)) for number in numbers]
            case "alarm":
                self.set_at[str(value)] = now
                return [SetTimer(str(value), value)]
            case "silence":
                return [CancelTimer(str(value))]
            case "role":
                role, epoch = value
                return [ReportState("role", {"role": role, "epoch": epoch})]
            case "members":
                members, epoch = value
                return [ReportState("members", {"members": members, "epoch": epoch})]
            case "forget":
                timers = [CancelTimer(name) for name in self.set_at]
                self.reset()
                return [*timers, PersistSnapshot(EchoSnapshot([]))]
            case "break":
                self.broken = True
                return []
        return None

    def _query(self, f: str) -> Any:
        """Answer a read-only request: "list", "heard", "alarms", or else the request count."""
        lists = {"list": self.values, "heard": self.received, "alarms": self.alarms}
        return list(lists[f]) if f in lists else self.request_count

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Record that an alarm timer has fired, with its requested and actual delay."""
        self.alarms.append((int(name), now - self.set_at[name]))
        return ()

    def dump(self) -> NodeState:
        """Return the node's stored values, as both its state and its log."""
        return make_node_state(list(self.values), list(self.values))


class EchoClient:
    """A client that sends one request per operation, and reports info on a timeout.

    Several processes can share it. For "see", it records one observation before the completion and
    one after.
    """

    def __init__(self, home: NodeId, timeout: Nanos) -> None:
        self.home = home
        self.timeout = timeout
        self.pending: dict[str, tuple[int, Op]] = {}  # (request ID, op), by timer name.
        self.last_id = 0

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Send `op` to its node as a request, and start its timeout."""
        self.last_id += 1
        timer_name = f"limit {op.process}"
        self.pending[timer_name] = (self.last_id, op)
        to = op.node if isinstance(op.node, str) else self.home
        return (
            SetTimer(timer_name, self.timeout),
            Send(to, EchoRequest(self.last_id, op.f, op.value)),
        )

    def receive(self, source: NodeId, message: EchoReply, now: Nanos) -> Iterable[Effect]:
        """Complete the operation that a reply belongs to as ok. Ignore a late reply."""
        timer_name = next(
            (name for name, (id, _) in self.pending.items() if id == message.id), None
        )
        if timer_name is None:
            return ()
        _, op = self.pending.pop(timer_name)
        completion = ok(op, message.value, node=source, session=f"{self.home}/{message.id}")
        effects: list[Effect] = [CancelTimer(timer_name), CompleteOp(completion)]
        if op.f == "see":
            effects.insert(0, RecordObservation(observation("watch", ["before", op.value])))
            effects.append(RecordObservation(observation("watch", ["after", op.value])))
        return effects

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Complete the operation whose timeout has expired as info."""
        if name not in self.pending:
            return ()
        _, op = self.pending.pop(name)
        return (CompleteOp(info(op, "timeout")),)


class EchoInvariants:
    """An invariant that is violated once a node has received a "break" request."""

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Raise InvariantViolationError if any node has received a "break" request."""
        for name, machine in state_machines.items():
            if isinstance(machine, EchoNode) and machine.broken:
                raise InvariantViolationError(
                    f"{name} is broken", code="echo-node-broken", node=name
                )


class EchoSystem(StateMachineSystem):
    """The echo system; `timeout` is the clients' time limit."""

    name = "echo"
    roles = frozenset({"leader", "follower"})
    supports = frozenset(
        "echo put hasty clock shrink list tell heard relay alarm silence alarms role members count "
        "see forget break".split()
    )
    message: Any = EchoRequest | EchoReply | EchoNumber | EchoPing | EchoPong
    record: Any = EchoRecord | EchoSnapshot
    capabilities = SystemCapabilities(
        carried_operations={EchoRequest: CarriedOperations("f", supports)}
    )

    def __init__(self, nodes: int, timeout: str = "300ms", managers: int = 0) -> None:
        self.nodes = node_names(nodes)
        self.managers = node_names(managers, "m")
        self.timeout = parse_duration(timeout)

    def node(self, node_id: NodeId, rng: Random) -> EchoNode:
        """Create the state machine of a node."""
        return EchoNode()

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> EchoClient:
        """Create a client that sends to the node `home` unless an operation names another."""
        return EchoClient(home, self.timeout)

    def invariants(self) -> EchoInvariants:
        return EchoInvariants()


system: Callable[..., EchoSystem] = plugin(EchoSystem)
