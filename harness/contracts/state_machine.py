"""A core: a node's or client's protocol as a pure state machine, and the effects it asks for.

A core is given a message, a timer or an operation, and `now`; it returns effects, which a driver
(harness/drivers/sim or harness/drivers/live) carries out in order. It has no clock, socket, file or
global random.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op

Message = Any  # a msgspec Struct of the system's tagged union `System.message`; never mutated
WalRecord = Any  # a msgspec Struct of the union `StateMachineSystem.record`; never mutated


class Send(Struct, frozen=True, gc=False):
    """Send a message; it may be lost, delayed or (under a fault) doubled. No news of its fate."""

    to: NodeId
    message: Message


class Persist(Struct, frozen=True, gc=False):
    """Append a record to the write-ahead file. A barrier: no later effect happens before it is
    durable."""

    record: WalRecord


class PersistSnapshot(Struct, frozen=True, gc=False):
    """Replace everything persisted so far by one record. A barrier, like Persist."""

    record: WalRecord


class CompactWal(Struct, frozen=True, gc=False):
    """Replace everything persisted so far by one record with equal meaning. No barrier: a node that
    stops before the record is durable finds the old records, and those after."""

    record: WalRecord


class SetTimer(Struct, frozen=True, gc=False):
    """Call `timer(name)` after `delay` ns; a timer of the same name is replaced."""

    name: str
    delay: Nanos


class CancelTimer(Struct, frozen=True, gc=False):
    """Forget the timer of this name, if there is one."""

    name: str


class CompleteOp(Struct, frozen=True, gc=False):
    """Clients only: the operation is over. Make `op` with harness.history.op's ok, fail or info."""

    op: Op


class RecordObservation(Struct, frozen=True, gc=False):
    """Clients only: record this line, which completes nothing and retires nothing: a watch event or
    what became of a session. Make `op` with harness.history.op's `seen`."""

    op: Op


class ReportState(Struct, frozen=True, gc=False):
    """Tell the harness something; nothing reaches back into a core.

    `what="role"` feeds View.roles: data is {"role": "leader", "epoch": term}, and where there are
    several groups of which each has such roles, "group": its number. `what="members"`
    feeds View.members: data is {"members": ["n1", ...], "epoch": number of the configuration}.
    `what="state"`: data is {"state": "joining"}, what the node begins that a fault may be aimed at.
    Anything else only goes to the trace and the node's log.
    """

    kind: str
    data: dict[str, Any]


Effect = (
    Send
    | Persist
    | PersistSnapshot
    | CompactWal
    | SetTimer
    | CancelTimer
    | CompleteOp
    | RecordObservation
    | ReportState
)


class NodeStateMachine(Protocol):
    """A node. One instance is one incarnation: after a kill a new one is started from what was
    stored."""

    def start(self, records: Sequence[WalRecord], now: Nanos) -> Iterable[Effect]:
        """Begin, with the records persisted by earlier incarnations, oldest first."""
        return ()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a node or client."""
        ...

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a timer of this incarnation that has fired."""
        return ()

    def dump(self) -> NodeState | None:
        """What this node holds, for the end of a run; None for a node that holds no replica."""
        return None


class ClientStateMachine(Protocol):
    """A client. Every `invoke` ends in exactly one Complete, within the client's own time limit.

    One operation at a time, and after an info it is never used again; but where the run says so
    (`Setup.pipeline` above 1) so many processes share one client: it is invoked while others of
    their operations are open, tells them apart by `op.process`, and goes on after an info.
    """

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin an operation."""
        ...

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a node."""
        ...

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a timer that has fired."""
        ...


def find_diverged_nodes(node_states: Mapping[NodeId, NodeState]) -> list[NodeId]:
    """The nodes that should hold equal state and do not, in groups by the letters of their names
    and their group."""
    groups = group_replicas(node_states)
    return [
        name
        for group in groups
        if len({state.digest for state in group.values()}) > 1
        for name in group
    ]


def group_replicas(node_states: Mapping[NodeId, NodeState]) -> list[dict[NodeId, NodeState]]:
    """Dumps by the letters that their nodes' names begin with, and by their groups."""
    groups: dict[tuple[str, str], dict[NodeId, NodeState]] = {}
    for name, state in sorted(node_states.items()):
        groups.setdefault((name.rstrip("0123456789"), state.group), {})[name] = state
    return list(groups.values())


def make_node_state(log: list[Any], state: Any) -> NodeState:
    """A Dump whose digest is a SHA-256 over the state's canonical JSON."""
    from hashlib import sha256

    from msgspec import json, to_builtins

    builtins = to_builtins(state, str_keys=True, order="deterministic")  # sets are lists then
    return NodeState(
        log, state, sha256(json.encode(builtins, order="deterministic")).hexdigest()[:16]
    )
