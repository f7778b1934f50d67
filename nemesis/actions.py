"""The nemesis interface: fault actions, their results, and the view of the cluster.

A `Nemesis` translates an operation such as "start-partition" into actions, without side effects.
The driver executes them and returns an `ActionResult` for each, from which `Nemesis.complete_op`
builds the completion. The completion that starts a fault describes what was done. The one that ends
it carries evidence that the fault took effect.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from random import Random
from typing import Any, Protocol, get_args

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op

CLIENTS = "clients"  # Represents all clients as one end of a link.

CUT = "cut"
DELAY = "delay"
LOSS = "loss"
DUPLICATE = "duplicate"
REORDER = "reorder"
LINK_EFFECTS = frozenset({CUT, DELAY, LOSS, DUPLICATE, REORDER})  # The effects of network faults.
# The effect of a `ConnectionFault`, which a driver prepares for only if the nemesis declares it.
CONNECTIONS = "connections"
# Marks an HTTP response that such a fault gives to a client. Responses to nodes lack it, because a
# node could pass it on to a client after the operation has had an effect.
INJECTED_RESPONSE_HEADER = "weaklink-injected"

# Fault targets that select nodes by their reported role, or by count; see targets.py.
ROLE_TARGETS = ("leader", "head", "tail", "middle", "manager", "follower")
QUORUM_SAFE = "quorum-safe"
TRIGGER_NODE = "trigger-node"  # the node at which a fault's trigger fired
COUNT_TARGETS = ("one", QUORUM_SAFE, "minority", "majority", "minority-third", "primaries", "all")

# Admin operations, which take a node's name.
REMOVE_NODE = "remove-node"
ADD_NODE = "add-node"
PREPARE_JOIN = "prepare-join"  # Only for programs: it precedes the start of a new member.
TRANSFER = "transfer"
MAINTENANCE = "maintenance"  # Its key is the name of the task.
# For an external system, the adapter performs these, and not a client.
CLUSTER_OPERATIONS = frozenset({REMOVE_NODE, ADD_NODE, PREPARE_JOIN, TRANSFER, MAINTENANCE})

KILL_POINT = "kill point"  # A send or a file change, at which the simulator prefers to kill.
STAYS_DOWN = "stays_down"  # In the request for a kill: the node is never restarted.
WITHOUT_FILES = "without files"  # In the evidence of a power failure: the node had stored nothing.


DirectedLink = tuple[NodeId, NodeId]  # (source, target); either may be CLIENTS.


class StartNode(Struct, frozen=True, tag=True):
    """An action that starts a stopped node from its persisted state.

    Attributes:
        node: The node to start.
        wait_until_ready: Whether to wait, up to the start-up timeout, until the node is ready. The
            action returns early if another fault could keep the node from becoming ready.
    """

    node: NodeId
    wait_until_ready: bool = False


class KillNode(Struct, frozen=True, tag=True):
    """An action that kills a node with SIGKILL. The node loses any state that it has not persisted.

    Attributes:
        node: The node to kill.
    """

    node: NodeId


class TerminateNode(Struct, frozen=True, tag=True):
    """An action that stops a node gracefully with SIGTERM.

    A state machine has nothing to clean up, so it stops immediately.

    Attributes:
        node: The node to stop.
        grace_period: How long to wait before killing the node, in nanoseconds.
    """

    node: NodeId
    grace_period: Nanos = 10 * SECOND


class Reconfigure(Struct, frozen=True, tag=True):
    """An action that changes a node's version or settings, effective from its next start.

    Attributes:
        node: The node to reconfigure.
        options: Overrides for the options of the plan's `system`. Empty restores the plan's
            options.
    """

    node: NodeId
    options: Mapping[str, Any] = {}


class Backup(Struct, frozen=True, tag=True):
    """An action that backs up the system's data from `node`, with the system's own tool."""

    node: NodeId


class RestoreBackup(Struct, frozen=True, tag=True):
    """An action that replaces the persisted state of a stopped `node` with the last backup."""

    node: NodeId


class StartCommand(Struct, frozen=True, tag=True):
    """An action that starts a command, which runs concurrently with the clients.

    When the command exits, a "state" event with the value `command_ended_state(tag)` is reported.

    Attributes:
        tag: Identifies the command for `AwaitCommand`.
        command: The program and its arguments. A placeholder such as `{n1}` is that node's URL.
        timeout: The time limit, in nanoseconds.
    """

    tag: str
    command: tuple[str, ...]
    timeout: Nanos


class AwaitCommand(Struct, frozen=True, tag=True):
    """An action that waits for the command with this `tag`, and succeeds if it exits with 0."""

    tag: str


class PauseNode(Struct, frozen=True, tag=True):
    """An action that suspends a node with SIGSTOP. It keeps its state while time passes.

    Attributes:
        node: The node to pause.
    """

    node: NodeId


class ResumeNode(Struct, frozen=True, tag=True):
    """An action that resumes a paused `node` with SIGCONT."""

    node: NodeId


class StallThreads(Struct, frozen=True, tag=True):
    """An action that makes a node's threads stall at random, until `StopStalls`.

    It covers all processes of the node, including those that start later.

    Attributes:
        node: The affected node.
        one_in: A thread stalls after one in this many system calls that wake another thread.
        max_length: The longest stall, in nanoseconds.
    """

    node: NodeId
    one_in: int
    max_length: Nanos


class StopStalls(Struct, frozen=True, tag=True):
    """An action that ends `StallThreads` on `node`. A stall that has begun runs its course."""

    node: NodeId


class DropLinks(Struct, frozen=True, tag=True):
    """An action that drops every message on some links, until they are healed.

    Attributes:
        tag: Identifies the fault, so that `HealLinks` can remove it independently of others.
        links: The directed links, as `(source, target)`. "clients" represents all clients.
    """

    tag: str
    links: tuple[DirectedLink, ...]


class ShapeLinks(Struct, frozen=True, tag=True):
    """An action that delays, drops, duplicates or reorders messages, until it is healed.

    Attributes:
        tag: Identifies the fault, so that `HealLinks` can remove it independently of others.
        links: The directed links, as `(source, target)`. "clients" represents all clients.
        delay: The delay added to each message, in nanoseconds.
        jitter: The maximum deviation from `delay` in either direction, in nanoseconds.
        loss: The probability that a message is dropped.
        duplicate: The probability that a message is duplicated.
        reorder: The probability that a message is reordered.
        late: The maximum delay of a duplicate after the original, in nanoseconds.
    """

    tag: str
    links: tuple[DirectedLink, ...]
    delay: Nanos = 0
    jitter: Nanos = 0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    late: Nanos = 0


class ConnectionFault(Struct, frozen=True):
    """The base of actions that affect single TCP connections, until `HealLinks` ends them.

    The nemesis must have `CONNECTIONS` in its attribute `disturbs`.

    Attributes:
        tag: Identifies the fault, so that `HealLinks` can remove it independently of others.
        links: Pairs of the connecting and the listening node. "clients" represents all clients.
    """

    tag: str
    links: tuple[DirectedLink, ...]


class ResetConnections(ConnectionFault, frozen=True, tag=True):
    """An action that resets the established connections at both ends. New connections work."""


class HealLinks(Struct, frozen=True, tag=True):
    """An action that removes the `DropLinks`, `ShapeLinks` or `ConnectionFault` with this `tag`.

    Other faults on the same links remain active.
    """

    tag: str


class WipeNode(Struct, frozen=True, tag=True):
    """An action that deletes all persisted state of a stopped `node`."""

    node: NodeId


class RunAdminOp(Struct, frozen=True, tag=True):
    """An action that runs an operation on an administrative client and waits for it.

    The action counts as applied only if the operation completes ok. Its evidence has the
    completion's "type" and "value", and its "error" if there is one.

    Attributes:
        op: The invocation. Its `f`, such as "add-node", must be in `System.admin_operations`.
    """

    op: Op


class BumpClock(Struct, frozen=True, tag=True):
    """An action that makes a node's wall clock jump. Its timers are not affected.

    Attributes:
        node: The node whose clock jumps.
        delta: The offset in nanoseconds. A negative value sets the clock back.
    """

    node: NodeId
    delta: Nanos


class StrobeClock(Struct, frozen=True, tag=True):
    """An action that makes a node's clock jump back and forth.

    Attributes:
        node: The node whose clock jumps.
        delta: The size of each jump, in nanoseconds.
        period: The time between jumps, in nanoseconds.
    """

    node: NodeId
    delta: Nanos
    period: Nanos


class ResetClock(Struct, frozen=True, tag=True):
    """An action that removes the effects of clock faults from the clock of `node`."""

    node: NodeId


class PowerFailure(Struct, frozen=True, tag=True):
    """An action that kills a node and discards the data that it has not synced.

    Attributes:
        node: The node that loses power.
        torn: Whether to keep a part of the unsynced data, as a write that was interrupted does.
    """

    node: NodeId
    torn: bool = False


class SlowDisk(Struct, frozen=True, tag=True):
    """An action that slows down a node's disk syncs, until it is healed.

    Attributes:
        node: The affected node.
        delay: The time added to each sync, in nanoseconds.
    """

    node: NodeId
    delay: Nanos


class FillDisk(Struct, frozen=True, tag=True):
    """An action that fills a node's disk, until it is healed.

    The node's writes fail, and a node that cannot write exits.

    Attributes:
        node: The affected node.
    """

    node: NodeId


class FailDiskCalls(Struct, frozen=True, tag=True):
    """An action that makes a program's writes or syncs fail with EIO, until it is healed.

    Attributes:
        node: The affected node.
        call: "write" or "sync".
        files: A glob for a file's name, or for its path in the node's data directory.
        count: How many calls fail. None means all.
    """

    node: NodeId
    call: str = "sync"
    files: str = "*"
    count: int | None = None


class HealDisk(Struct, frozen=True, tag=True):
    """An action that ends a disk fault. It does not restart the node.

    Attributes:
        node: The affected node.
        fault: "slow" to end `SlowDisk`, "full" to end `FillDisk`, or "failing" to end
            `FailDiskCalls`.
    """

    node: NodeId
    fault: str


class CorruptRecord(Struct, frozen=True, tag=True):
    """An action that corrupts a durable record of a stopped node. `WipeNode` repairs it.

    Attributes:
        node: The affected node.
        position: The record's relative position among all records but the last, in [0, 1).
        last: Whether to corrupt the last record instead.
    """

    node: NodeId
    position: float = 0.0
    last: bool = False


class CorruptFile(Struct, frozen=True, tag=True):
    """An action that damages one file of a stopped program. `WipeNode` repairs it.

    Attributes:
        node: The affected node.
        seed: Selects the file and the bytes.
        files: A glob for the file's name, or for its path in the node's data directory.
        bits: The number of bits to flip.
        truncate: Whether to truncate the file instead.
    """

    node: NodeId
    seed: int = 0
    files: str = "*"
    bits: int = 1
    truncate: bool = False


class ExtensionAction(Struct, frozen=True):
    """The base of actions that only a subclass of `ExternalCluster` executes."""

    def skip_reason(self, view: ClusterView) -> str:
        """Return why the action cannot be applied now, or "" if it can."""
        return ""


ClockAction = BumpClock | StrobeClock | ResetClock
# These affect only the disk. `PowerFailure` also kills the node.
DiskAction = SlowDisk | FillDisk | HealDisk | CorruptRecord
# These need control of the kernel's scheduler, which only the driver `vm` has.
StallAction = StallThreads | StopStalls
# These do not apply to state machine systems.
ExternalSystemAction = (
    Reconfigure | Backup | RestoreBackup | StartCommand | AwaitCommand | ConnectionFault
    | CorruptFile | FailDiskCalls | ExtensionAction
)  # fmt: skip
Action = (
    StartNode | KillNode | TerminateNode | PowerFailure | PauseNode | ResumeNode | WipeNode
    | DropLinks | ShapeLinks | HealLinks | RunAdminOp | ClockAction | DiskAction
    | StallAction | ExternalSystemAction
)  # fmt: skip
# Consecutive actions of these types on different nodes are applied together.
SimultaneousAction = (
    KillNode | PowerFailure | PauseNode | ResumeNode | ClockAction | SlowDisk | FillDisk | HealDisk
    | FailDiskCalls | StallAction
)  # fmt: skip
STALL_ACTIONS: frozenset[type] = frozenset(get_args(StallAction))
# The actions that any driver of real processes supports.
PROCESS_ACTIONS: frozenset[type] = frozenset(get_args(Action)) - STALL_ACTIONS
EXTERNAL_SYSTEM_ACTIONS: frozenset[type] = frozenset(get_args(ExternalSystemAction))

# The kinds of active faults in `ClusterView.node_faults`.
CLOCK_SKEWED = "clock"
DISK_SLOW = "slow"
DISK_FULL = "full"
DISK_FAILING = "failing"
DISK_CORRUPTED = "damaged"
THREADS_STALLING = "stalling"


class ActionResult(Struct, frozen=True):
    """The result of one fault action.

    The evidence depends on the action:

    - `KillNode`: `{"signal": 9}`.
    - `TerminateNode`: `{"exit": 0}` or `{"signal": 15}`.
    - `Reconfigure`: `{"was": "3.4.23"}`, if the node reports its version.
    - `StartNode`: `{"is": "3.5.1"}` after `Reconfigure`; `{"refused": 1}` if the data is corrupt.
    - `Backup`: `{"bytes": n}`.
    - `RestoreBackup`: `{"restored": 1}`.
    - `AwaitCommand`: `{"exit": 0}`.
    - `PauseNode`: `{"state": "stopped"}`.
    - `StopStalls`: `{"stalls": n}`, unless no thread stalled.
    - `WipeNode`: `{"records": n}`, or `{"files": n}` for an external program.
    - `HealLinks`: the nonzero counts "dropped", "delayed", "lost", "duplicated" and "reordered",
      or "requests" and "connections" after a `ConnectionFault`. "bypassed" counts the links on
      which nodes were connected directly, so that TCP relays could not affect them.
    - `BumpClock` and `StrobeClock`: `{"moved_ms": n}`, as measured on the node's clock.
    - `ResetClock`: `{"off_ms": n}`, the offset before the reset.
    - `PowerFailure`: `{"signal": 9, "lost": records}`, and `{"torn": 1}` for a torn write.
    - `HealDisk`: the counts of "slowed" syncs, "refused" writes or "failed" calls;
      `{"ended": 1}` if the node exited.
    - `CorruptRecord`: `{"damaged": 1}`.
    - `CorruptFile`: the "file", its "size", the "offsets", and the bytes "before" and "after".

    Attributes:
        applied: False if the action was skipped.
        reason: Why it was skipped.
        evidence: What the driver observed.
        delay: How long the simulator postponed a kill, waiting for a `KILL_POINT`.
        is_starting: Whether a `StartNode` returned early, because the node may need another fault
            to heal first.
        stopped_at: When the node stopped running, on the history's clock, if the driver froze it
            together with others before it killed them.
    """

    applied: bool
    reason: str = ""
    evidence: dict[str, Any] = {}
    delay: Nanos = 0
    is_starting: bool = False
    stopped_at: Nanos | None = None


class Role(Struct, frozen=True):
    """The role that a node last reported.

    Attributes:
        name: The role, such as "leader" or "head".
        epoch: The term or epoch in which the node has this role.
        group: The replica group, if the system has several with separate roles.
    """

    name: str
    epoch: int
    group: int = 0


class ClusterView(Struct, frozen=True):
    """The current state of the cluster, as seen by the driver.

    Attributes:
        nodes: The replicas.
        managers: The auxiliary processes.
        up: The nodes and managers that are alive, including paused ones.
        paused: The nodes and managers that are paused.
        roles: The role that each node last reported.
        members: The voting members, as last reported by a node. Empty if none has reported them.
        node_faults: The active clock, disk and stall faults, as `(node, kind)`. The kind is
            "clock", "slow", "full", "failing", "damaged" or "stalling".
        isolated: The nodes that the plan's faults have partitioned from a majority.
        services: The nodes of each service, if there are several services.
        in_transition: The nodes that other faults are stopping or starting at this moment.
        corrupted: The nodes whose files the plan's faults have damaged at any time in the run.
        removed: The nodes that faults may have removed from the cluster, and have yet to add again.
        runs_programs: Whether the nodes belong to an external system.
    """

    nodes: tuple[NodeId, ...]
    managers: tuple[NodeId, ...]
    up: frozenset[NodeId]
    paused: frozenset[NodeId]
    roles: Mapping[NodeId, Role]
    members: tuple[NodeId, ...] = ()
    node_faults: frozenset[tuple[NodeId, str]] = frozenset()
    isolated: frozenset[NodeId] = frozenset()
    services: Mapping[str, tuple[NodeId, ...]] = {}
    in_transition: frozenset[NodeId] = frozenset()
    corrupted: frozenset[NodeId] = frozenset()
    removed: frozenset[NodeId] = frozenset()
    runs_programs: bool = False

    def for_service(self, service: str) -> ClusterView:
        """Return the cluster as seen by a fault that targets only one service's nodes.

        Args:
            service: The name of the service.

        Returns:
            A copy in which the service's nodes are the `nodes`, and all others are `managers`.
        """
        nodes = self.services[service]
        others = tuple(node for node in (*self.nodes, *self.managers) if node not in nodes)
        return replace(self, nodes=nodes, managers=others)

    def list_replicas(self, node: NodeId) -> tuple[NodeId, ...]:
        """Return all nodes of the service that a node belongs to, or none if it is unknown.

        Args:
            node: The name of a node or manager. Managers count as a separate service.
        """
        groups = (*self.services.values(), self.nodes, self.managers)
        return next((group for group in groups if node in group), ())

    def is_minority(self, nodes: Collection[NodeId], *, among_peers_of: NodeId) -> bool:
        """Return whether `nodes` include fewer than half of the replicas of one service.

        Args:
            nodes: Nodes of any services.
            among_peers_of: A node of the service. Managers count as a separate service.
        """
        peers = self.list_replicas(among_peers_of)
        return 2 * sum(peer in nodes for peer in peers) < max(len(peers), 1)

    def is_running(self, node: NodeId) -> bool:
        """Return whether a node is up and not paused.

        Args:
            node: The name of a node or manager.
        """
        return node in self.up and node not in self.paused

    def nodes_with_role(self, name: str) -> tuple[NodeId, ...]:
        """Find the nodes and managers that currently claim a role.

        Only nodes that are up count, and only the claims with the highest epoch in each group.

        Args:
            name: The role, such as "leader".

        Returns:
            The names in sorted order. For "leader" or "head", there is normally at most one per
                group.
        """
        claims = {
            node: role for node, role in self.roles.items() if role.name == name and node in self.up
        }
        latest_epochs: dict[int, int] = {}
        for role in claims.values():
            latest_epochs[role.group] = max(role.epoch, latest_epochs.get(role.group, 0))
        return tuple(
            sorted(node for node, role in claims.items() if role.epoch == latest_epochs[role.group])
        )


class TriggerFilter(Protocol):
    """Decides which occurrences of an event start a fault."""

    @property
    def event(self) -> str:
        """The event that nodes report, such as "sends ack"."""

    @property
    def name(self) -> str:
        """The trigger under which the driver reports a selected occurrence."""

    def matches(self, node: NodeId, peer: NodeId, view: ClusterView) -> bool:
        """Return whether the event is selected. `peer` is the other end of its message, or ""."""


class StagedPlan(Struct, frozen=True):
    """Actions that hit several nodes together, followed by actions that depend on their results.

    Attributes:
        first: The actions that are known in advance.
        then: Takes their results, and yields the other actions one at a time.
    """

    first: Sequence[Action]
    then: Callable[[Sequence[ActionResult]], Generator[Action, ActionResult, None]]


ActionPlan = Sequence[Action] | Generator[Action, ActionResult, None] | StagedPlan


class Nemesis(Protocol):
    """Translates the operations of one kind of fault into actions, without side effects.

    A network nemesis may also have the attribute `disturbs`: the subset of `LINK_EFFECTS` that it
    uses, and `CONNECTIONS`. The default is `LINK_EFFECTS`.

    Operations of different packages run concurrently. A nemesis that serves several packages may
    have the method `are_related(first, second)`, which says that two operations must not overlap.

    Attributes:
        required_actions: The `Action` types that the driver must support.
        required_operations: The operations that the system must support, for `RunAdminOp`.
    """

    required_actions: frozenset[type]
    required_operations: frozenset[str]

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Plan the actions that implement a nemesis operation.

        Args:
            op: The invocation, such as "start-partition".
            view: The current state of the cluster.
            rng: The only source of randomness.

        Returns:
            The actions, which may be none. If an action depends on the result of an earlier one,
                return a generator; the driver sends it each `ActionResult`.
        """
        ...

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Build the completion of a nemesis operation.

        Args:
            op: The invocation.
            actions: The actions that were executed.
            results: The result of each action.

        Returns:
            An op of type info, whose value is a `FaultReport` converted to a dict.
        """
        ...


def resolve_count(keyword: str, n: int) -> int:
    """Return how many of `n` nodes a count such as "majority" selects; at least one."""
    return {
        "one": 1,
        QUORUM_SAFE: 1,
        "minority": max(1, (n - 1) // 2),
        "majority": n // 2 + 1,
        "minority-third": max(1, (n - 1) // 3),
        "all": n,
    }[keyword]


def command_ended_state(tag: str) -> str:
    """Return the name of the state event that signals the exit of the fault command `tag`."""
    return f"{tag} ended"


def has_clock_faults(nemesis: Nemesis) -> bool:
    """Return whether a nemesis can shift node clocks. If so, clocks must not start at zero."""
    return not nemesis.required_actions.isdisjoint((BumpClock, StrobeClock))


def has_connection_faults(nemesis: Nemesis) -> bool:
    """Return whether a nemesis can affect single connections. If so, they need TCP relays."""
    return CONNECTIONS in getattr(nemesis, "disturbs", ())


class FaultReport(Struct, frozen=True, omit_defaults=True):
    """The value of a nemesis completion: a report of what the operation did.

    Attributes:
        fault: The kind of fault, such as "partition".
        state: "installed", "skipped" or "healed".
        package: Distinguishes nemesis packages of the same kind.
        targets: The affected nodes.
        description: A short description, such as "[n1] | [n2 n3]".
        reason: Why the fault was skipped.
        evidence: The combined evidence of the actions.
        blocked: For a partition or a shape that does not have two sides, maps each node to the
            senders whose messages to it are affected.
        max_link_delay: For a network fault that neither loses nor reorders messages between nodes,
            the longest delay that it adds to them, in nanoseconds.
        remaining: For a rolling fault, the nodes that it has yet to affect or to roll back.
        delay: How long the operation waited, in nanoseconds.
        delayed_by: The package that it last waited for, or else `KILL_POINT`.
        groups: For a network fault with `groups`, the nodes of each group.
        holds_for: The longest time for which the fault holds a message, a sync or a thread, in
            nanoseconds. Healing the fault does not release them.
        node_held_for: How long the fault's trigger held its node, in nanoseconds.
        hold_expired: Whether that node was released because the fault took too long.
        absent: The programs that the package may have removed, and that have not joined again.
        is_unconfirmed: Whether a skipped fault sent a request whose outcome is unknown.
        lacks_target: Whether a skipped fault found nothing to act on, and may be attempted again.
        spread: For a fault that hit several nodes together, an upper bound on the time between its
            effects on the first and the last of them, in nanoseconds.
    """

    fault: str
    state: str
    package: str = ""
    targets: tuple[NodeId, ...] = ()
    description: str = ""
    reason: str = ""
    evidence: dict[str, Any] = {}
    blocked: dict[NodeId, tuple[NodeId, ...]] = {}
    max_link_delay: Nanos | None = None
    remaining: tuple[NodeId, ...] = ()
    delay: Nanos = 0
    delayed_by: str = ""
    groups: tuple[tuple[NodeId, ...], ...] = ()
    holds_for: Nanos = 0
    node_held_for: Nanos = 0
    hold_expired: bool = False
    absent: tuple[NodeId, ...] = ()
    is_unconfirmed: bool = False
    lacks_target: bool = False
    spread: Nanos = 0
