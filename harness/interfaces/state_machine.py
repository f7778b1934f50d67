"""Nodes and clients as pure state machines, and the effects that they return.

A state machine receives a message, a timer or an operation, together with the current time. It
returns effects, which the simulator or the live driver executes in order. It uses no clock, socket,
file or global randomness.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op

Message = Any  # An immutable msgspec Struct from the tagged union `System.message`.
WalRecord = Any  # An immutable msgspec Struct from the union `StateMachineSystem.record`.

ASKED_TAIL = "asked-tail"  # A kind of `ReportState`.


class Send(Struct, frozen=True, gc=False):
    """An effect that sends a message.

    The message may be lost, delayed or, under a fault, duplicated. The sender is not notified.

    Attributes:
        to: The destination node or client.
        message: A member of the union `System.message`. It must not be modified afterwards.
    """

    to: NodeId
    message: Message


class Persist(Struct, frozen=True, gc=False):
    """An effect that appends a record to the node's write-ahead log.

    It is a barrier: no later effect happens before the record is durable.

    Attributes:
        record: A member of the union `StateMachineSystem.record`. It must not be modified
            afterwards.
    """

    record: WalRecord


class PersistSnapshot(Struct, frozen=True, gc=False):
    """An effect that replaces the whole write-ahead log with `record`.

    Like `Persist`, it is a barrier.
    """

    record: WalRecord


class CompactWal(Struct, frozen=True, gc=False):
    """An effect that replaces the whole write-ahead log with one equivalent `record`.

    It is not a barrier. A node that crashes before the record is durable recovers the old records
    and any that were appended since.
    """

    record: WalRecord


class SetTimer(Struct, frozen=True, gc=False):
    """An effect that schedules a call to `on_timer`.

    Attributes:
        name: The name passed to `on_timer`. A pending timer with the same name is replaced.
        delay: The time until the timer fires, in nanoseconds.
    """

    name: str
    delay: Nanos


class CancelTimer(Struct, frozen=True, gc=False):
    """An effect that cancels a timer, if it is pending.

    Attributes:
        name: The name of the timer.
    """

    name: str


class CompleteOp(Struct, frozen=True, gc=False):
    """A client effect that completes an operation. Create `op` with `ok`, `fail` or `info`."""

    op: Op


class RecordObservation(Struct, frozen=True, gc=False):
    """A client effect that records an event, such as a watch event or a session change.

    It completes no operation. Create `op` with `harness.history.op.observation`.
    """

    op: Op


class ReportState(Struct, frozen=True, gc=False):
    """An effect that reports a node's state to the harness. It does not affect the node.

    Four kinds have a meaning. Any other kind appears only in the trace and the node's log.

    - "role" updates `ClusterView.roles`. The data is `{"role": "leader", "epoch": term}`, plus a
      "group" number if the system has several replica groups. A new leader may add a "reason" for
      the run's summary, such as "after a leadership transfer".
    - "members" updates `ClusterView.members`. The data is `{"members": ["n1", ...], "epoch":
      configuration_number}`. With chain replication, "chains" lists the members of each chain that
      have all its data, now or after a reconfiguration that has begun, and "layout" lists all the
      current nodes of each chain, head first. "reasons" may explain a change to the reader of the
      summary, as in `{"n2": "which had lost its disk"}`.
      With the capability `demotes_wiped_members`, a node adds
      `"intact": its_name` if it is a member with its current disk.
    - "state" announces a state that can trigger a fault. The data is `{"state": "joining"}`.
    - ASKED_TAIL comes from a client, and has no data. It says that the read which is now complete
      had to wait for a chain's tail.

    Attributes:
        kind: The kind of report.
        data: The content of the report.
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
    """The protocol logic of a node, without I/O.

    An instance represents one incarnation. After a crash, a new instance is started from the
    persisted records.
    """

    def start(self, records: Sequence[WalRecord], now: Nanos) -> Iterable[Effect]:
        """Initialize the node, and recover its persisted state.

        Args:
            records: The records that earlier incarnations persisted, oldest first.
            now: The node's clock, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        return ()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message.

        Args:
            source: The node or client that sent it.
            message: The message. It must not be modified.
            now: The node's clock, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        ...

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a timer that this incarnation set.

        Args:
            name: The name given in `SetTimer`.
            now: The node's clock, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        return ()

    def dump(self) -> NodeState | None:
        """Return the node's state at the end of a run, or None if it holds no replica.

        Create the result with `make_node_state`.
        """
        return None

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the node's current state for the run's page. This method is optional.

        It may be called after any step, so it must be quick, and must not change the node.

        Args:
            keys: The few workload keys that the run's anomalies concern.

        Returns:
            A few named values of about 20 characters each, such as the term and the commit index.
                The node's own value for the key K is named "key K".
        """
        return {}


@runtime_checkable
class SupportsDumpWithoutLog(Protocol):
    """A node that can report its state quickly, for the comparisons of replicas during a run."""

    def dump_without_log(self) -> NodeState | None:
        """Return what `dump` returns, except that the log may be empty."""
        ...


class ClientStateMachine(Protocol):
    """The protocol logic of a client, without I/O.

    Every `invoke` must lead to exactly one `CompleteOp`, within the client's own timeout. Normally
    a client has one pending operation, and is discarded after an info completion.

    If `DriverConfig.pipeline` is greater than 1, that many processes share the client. It then has
    several pending operations, distinguishes them by `op.process`, and is still used after an info
    completion.
    """

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start an operation.

        Args:
            op: The invocation.
            now: The current time, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        ...

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message.

        Args:
            source: The node that sent it.
            message: The message. It must not be modified.
            now: The current time, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        ...

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a timer.

        Args:
            name: The name given in `SetTimer`.
            now: The current time, in nanoseconds.

        Returns:
            The effects to execute, in order.
        """
        ...


def format_log_event(event: str, data: Mapping[str, Any]) -> str:
    """Format a `ReportState` or another event for a node's log.

    >>> format_log_event("role", {"role": "leader", "epoch": 2})
    'role role=leader epoch=2'
    """
    return event + "".join(f" {key}={value}" for key, value in data.items())


def dump_for_comparison(node: NodeStateMachine) -> NodeState | None:
    """Return a node's `dump`, or its quicker `dump_without_log` if it has one."""
    return node.dump_without_log() if isinstance(node, SupportsDumpWithoutLog) else node.dump()


def find_diverged_nodes(node_states: Mapping[NodeId, NodeState]) -> list[NodeId]:
    """Return all nodes of each replica group with different states, or a missing member."""
    groups = group_replicas(node_states)
    return [
        name
        for group in groups
        if len({state.digest for state in group.values()}) > 1
        or any(state.is_missing for state in group.values())
        for name in group
    ]


def group_replicas(node_states: Mapping[NodeId, NodeState]) -> list[dict[NodeId, NodeState]]:
    """Split the nodes into groups of replicas that should have equal states.

    Two nodes are in the same group if their names differ only in trailing digits, such as n1 and
    n2, and their states have the same `group` field.
    """
    groups: dict[tuple[str, str], dict[NodeId, NodeState]] = {}
    for name, state in sorted(node_states.items()):
        groups.setdefault(replica_group(name, state), {})[name] = state
    return list(groups.values())


def replica_group(node: NodeId, state: NodeState) -> tuple[str, str]:
    """Return a key that is equal for the nodes that `group_replicas` puts in one group."""
    return node.rstrip("0123456789"), state.group


def make_node_state(log: list[Any], state: Any) -> NodeState:
    """Create the result of `NodeStateMachine.dump`.

    Args:
        log: The committed log entries, oldest first. They must be JSON-compatible.
        state: The replicated state, in any form that msgspec can encode.

    Returns:
        The log and the state, with a digest derived from the SHA-256 of the state's canonical JSON.
    """
    from hashlib import sha256

    from msgspec import json, to_builtins

    builtins = to_builtins(state, str_keys=True, order="deterministic")  # Converts sets to lists.
    return NodeState(
        log, state, sha256(json.encode(builtins, order="deterministic")).hexdigest()[:16]
    )
