"""Turn a nemesis op into actions, and their results into the op's completion.

All drivers share this module, so they agree on which actions are applicable (`skip_reason`), how an
action is dispatched (`apply_action`), and which node has which role. It performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from string import digits
from typing import Any, Protocol, TypeVar

from msgspec import UNSET, to_builtins
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import MembershipChange, NodeId
from weaklink.harness.history.op import COMEBACK_F, EXIT_F, MEMBERS_F, NO_TERM, OK, Op, observation
from weaklink.nemesis.actions import (
    CLIENTS,
    CLOCK_SKEWED,
    DISK_CORRUPTED,
    DISK_FAILING,
    DISK_FULL,
    DISK_SLOW,
    THREADS_STALLING,
    Action,
    ActionResult,
    AwaitCommand,
    Backup,
    BumpClock,
    ClockAction,
    ClusterView,
    ConnectionFault,
    CorruptFile,
    CorruptRecord,
    DiskAction,
    DropLinks,
    ExtensionAction,
    ExternalSystemAction,
    FailDiskCalls,
    FillDisk,
    HealDisk,
    HealLinks,
    KillNode,
    PauseNode,
    PowerFailure,
    Reconfigure,
    ResetClock,
    RestoreBackup,
    ResumeNode,
    Role,
    RunAdminOp,
    ShapeLinks,
    SlowDisk,
    StallAction,
    StallThreads,
    StartCommand,
    StartNode,
    StopStalls,
    StrobeClock,
    TerminateNode,
    TriggerFilter,
    WipeNode,
)
from weaklink.nemesis.runtime.triggers import (
    MEMBER_ADDED,
    MEMBER_REMOVED,
    SENDS,
    TriggerSet,
    describe_event,
    get_trigger_name,
    trigger_verb,
)

T_co = TypeVar("T_co", covariant=True)

FAULT_KIND_BY_ACTION: dict[type, str] = {
    BumpClock: CLOCK_SKEWED,
    StrobeClock: CLOCK_SKEWED,
    SlowDisk: DISK_SLOW,
    FillDisk: DISK_FULL,
    FailDiskCalls: DISK_FAILING,
    CorruptRecord: DISK_CORRUPTED,
    StallThreads: THREADS_STALLING,
}
FAULT_STATES = {  # The affected part of a node, and its state while the fault is active.
    CLOCK_SKEWED: ("clock", "off"),
    DISK_SLOW: ("disk", "slow"),
    DISK_FULL: ("disk", "full"),
    DISK_FAILING: ("disk", "failing"),
    DISK_CORRUPTED: ("disk", "damaged"),
    THREADS_STALLING: ("scheduler", "stalling threads"),
}
_NodeHeal = ResetClock | HealDisk | StopStalls


class RoleTracker:
    """Tracks the role that each node last reported, and records changes in the history.

    For each node, the report with the highest epoch wins. Killing a node clears its role.

    Args:
        trigger_filters: Each adds an observation with its own name for the events that it selects.
        get_view: Returns the state of the cluster. Required if there are filters.

    Attributes:
        on_observation: Called with an op for the history when a node reports a new role, epoch or
            membership, and when it exits.
    """

    def __init__(
        self,
        trigger_filters: Sequence[TriggerFilter] = (),
        get_view: Callable[[], ClusterView] | None = None,
    ) -> None:
        self._trigger_filters = trigger_filters
        self._get_view = get_view
        self._roles: dict[NodeId, Role] = {}
        self._reported: dict[NodeId, Op] = {}
        self._exited: set[NodeId] = set()
        # The latest epoch and its groups of members, by the prefix of the reporting nodes' names.
        self._memberships: dict[str, tuple[int, list[list[NodeId]]]] = {}
        self.on_observation: Callable[[Op], object] = id

    def on_role_report(self, node: NodeId, data: Mapping[str, Any]) -> None:
        """Record the role, epoch, and optional group and reason that a node reported in `data`."""
        role = Role(str(data["role"]), int(data["epoch"]), int(data.get("group", 0)))
        self.set_role(node, role, reason=str(data.get("reason", "")))

    def record_membership(self, node: NodeId, data: Mapping[str, Any]) -> None:
        """Record what a "members" report changes, if it is the first report of its epoch."""
        service = node.rstrip(digits)
        epoch = int(data["epoch"])
        last_epoch, last_groups = self._memberships.get(service, (-1, []))
        if epoch <= last_epoch:
            return
        chains = [list(chain) for chain in data.get("layout", ())]
        groups = chains or [sorted(data["members"])]
        self._memberships[service] = (epoch, groups)
        if not last_groups:
            return
        for number, after in enumerate(groups):
            before = last_groups[number] if number < len(last_groups) else []
            if before == after:
                continue
            change = MembershipChange(before, after, reasons=dict(data.get("reasons", {})))
            if chains:
                change = replace(change, chain=f"chain {number}" if len(chains) > 1 else "chain")
            self.on_observation(observation(MEMBERS_F, to_builtins(change), node=node))

    def set_role(
        self,
        node: NodeId,
        role: Role,
        *,
        is_confirmed: bool = True,
        is_term: bool = True,
        reason: str = "",
    ) -> None:
        """Record a node's role, so that faults can target it immediately.

        Args:
            node: The node.
            role: Its role and epoch.
            is_confirmed: Whether to record the role in the history as well.
            is_term: Whether a leader's epoch is an election term. If not, the op is marked NO_TERM.
            reason: Why the node took the role, if it says so.
        """
        old = self._roles.get(node)
        if old is None or role.epoch >= old.epoch:
            self._roles[node] = role
        if is_confirmed and (op := _make_role_op(node, role, is_term)) != self._reported.get(node):
            self._reported[node] = op
            self._publish(replace(op, observed=reason) if reason else op)

    def report_trigger(
        self, node: NodeId, trigger: str, description: str = "", peer: NodeId = ""
    ) -> None:
        """Tell the generator that `node` did something that a fault may be waiting for.

        `trigger` names the event, such as "sends installsnapshot". `description` adds details.
        `peer` is the node or client at the other end of a message.
        """
        self._publish(observation("state", trigger, node=node, observed=description or UNSET), peer)

    def _publish(self, event: Op, peer: NodeId = "") -> None:
        # Filter first, because an observation may start a fault that changes the roles.
        for op in (event, *self._apply_filters(event, peer)):
            self.on_observation(op)

    def _apply_filters(self, event: Op, peer: NodeId) -> list[Op]:
        """Return an observation for each trigger filter that selects `event`."""
        name = get_trigger_name(event)
        filters = [trigger for trigger in self._trigger_filters if trigger.event == name]
        if not filters:
            return []
        assert self._get_view is not None
        view = self._get_view()
        description = describe_event(event)
        if peer:
            if peer not in (*view.nodes, *view.managers):
                peer = CLIENTS
            description += f" to {peer}" if trigger_verb(name) == SENDS else f" from {peer}"
        node = str(event.node)
        return [
            observation("state", trigger.name, node=node, observed=description)
            for trigger in filters
            if trigger.matches(node, peer, view)
        ]

    def start_reporting(self, on_observation: Callable[[Op], object]) -> None:
        """Start reporting the nodes' roles, such as leader, to a callback.

        `on_observation` is called at once with a history event for each role that is already known.
        It is then called for each later role change.
        """
        self.on_observation = on_observation
        for op in self._reported.values():
            self._publish(op)

    def clear(self, node: NodeId) -> None:
        """Forget the role of a node that was killed."""
        self._roles.pop(node, None)

    def record_exit(self, node: NodeId) -> None:
        """Record that a node has ended although no fault stopped it, and forget its role."""
        self.clear(node)
        self._exited.add(node)
        self.on_observation(observation(EXIT_F, None, node=node))

    def record_start(self, node: NodeId) -> None:
        """Record that a node is being started, if it had exited. Faults record their restarts."""
        if node in self._exited:
            self._exited.remove(node)
            self.on_observation(observation(COMEBACK_F, None, node=node))

    def snapshot(self) -> dict[NodeId, Role]:
        """Return a copy of the current role of each node."""
        return dict(self._roles)


def _make_role_op(node: NodeId, role: Role, is_term: bool) -> Op:
    if role.name == "leader" and role.epoch and not is_term:
        return observation("role", [role.name, role.epoch, role.group, NO_TERM], node=node)
    if role.group:
        return observation("role", [role.name, role.epoch, role.group], node=node)
    return observation("role", [role.name, role.epoch], node=node)


class NodeFaults:
    """The active clock, disk and stall faults, as a set of `(node, fault kind)` pairs."""

    def __init__(self) -> None:
        self.active: frozenset[tuple[NodeId, str]] = frozenset()

    def record(self, action: Action) -> None:
        """Update the active faults after `action` was applied."""
        if type(action) in FAULT_KIND_BY_ACTION:
            self.active |= {(action.node, FAULT_KIND_BY_ACTION[type(action)])}  # type: ignore[union-attr]
        elif isinstance(action, CorruptFile):  # Unlike those faults, it can be repeated.
            self.active |= {(action.node, DISK_CORRUPTED)}
        elif isinstance(action, _NodeHeal):
            self.active -= {(action.node, _get_healed_kind(action))}
        elif isinstance(action, WipeNode):
            self.active -= {(action.node, DISK_CORRUPTED)}


def _get_healed_kind(action: _NodeHeal) -> str:
    if isinstance(action, HealDisk):
        return action.fault
    return CLOCK_SKEWED if isinstance(action, ResetClock) else THREADS_STALLING


class MembershipTracker:
    """Tracks the voting members of the cluster, as the nodes report them.

    The configuration with the highest epoch wins, even if the node that reported it is killed.
    Reports that name servers outside `nodes` are ignored. Each change is passed to `triggers`.

    Attributes:
        intact_reports: How often each node has reported that it is a member with its data.
        chains: All the chains that were reported for the highest epoch.
    """

    def __init__(self, nodes: Collection[NodeId], triggers: TriggerSet | None = None) -> None:
        self.current: tuple[NodeId, ...] = ()
        self.intact_reports: Counter[NodeId] = Counter()
        self.chains: set[tuple[NodeId, ...]] = set()
        self._nodes = frozenset(nodes)
        self._epoch = -1
        self._triggers = triggers

    def on_membership_report(self, data: Mapping[str, Any]) -> None:
        """Adopt the "members" list that a node has reported, unless its "epoch" is outdated."""
        if data.get("intact") in self._nodes:
            self.intact_reports[data["intact"]] += 1
        epoch = int(data["epoch"])
        if epoch < self._epoch or not self._nodes.issuperset(data["members"]):
            return

        if epoch > self._epoch:
            self.chains.clear()
        self.chains.update(tuple(chain) for chain in data.get("chains", ()))
        self._epoch = epoch

        before = set(self.current) or self._nodes
        self.current = tuple(str(node) for node in data["members"])
        if self._triggers:
            for node in sorted(before ^ set(self.current)):
                change = MEMBER_REMOVED if node in before else MEMBER_ADDED
                self._triggers.on_membership_change(node, change)


def skip_reason(
    action: Action, view: ClusterView, active_tags: Collection[str], supports: Collection[str] = ()
) -> str:
    """Return why `action` cannot be applied now, or "" if it can.

    `active_tags` are the tags of the active link faults. `supports` names the operations that the
    system supports.
    """
    if isinstance(action, RunAdminOp):
        return "" if action.op.f in supports else f"the system does not support {action.op.f}"
    if isinstance(action, HealLinks):
        if action.tag in active_tags:
            return ""
        return f"no link fault with the tag {action.tag!r} is active"
    if isinstance(action, StartCommand | AwaitCommand):
        return ""
    if isinstance(action, ExtensionAction):
        return action.skip_reason(view)

    all_nodes = {*view.nodes, *view.managers}
    if isinstance(action, DropLinks | ShapeLinks | ConnectionFault):
        return _link_fault_skip_reason(action, all_nodes, active_tags)
    node = action.node
    if node not in all_nodes:
        return f"there is no node {node}"
    if type(action) in FAULT_KIND_BY_ACTION or isinstance(action, _NodeHeal):
        if reason := _node_fault_skip_reason(action, view):
            return reason
    return _node_state_skip_reason(action, node, view)


def _node_state_skip_reason(action: Action, node: NodeId, view: ClusterView) -> str:
    """Return why `action` does not apply to a node that is up, down or paused, or "" if it does."""
    up = node in view.up
    paused = node in view.paused
    if isinstance(action, HealDisk | SlowDisk | FillDisk | FailDiskCalls):
        return ""
    if isinstance(action, ResetClock | StallAction | Reconfigure):
        return ""
    if isinstance(action, StartNode | WipeNode | RestoreBackup | CorruptRecord | CorruptFile):
        return f"{node} is up" if up else ""
    if not up:
        return f"{node} is down"
    if isinstance(action, BumpClock | StrobeClock | PauseNode | TerminateNode | Backup):
        return f"{node} is paused" if paused else ""
    if isinstance(action, ResumeNode):
        return "" if paused else f"{node} is not paused"
    assert isinstance(action, KillNode | PowerFailure), f"unknown action {action!r}"
    return ""


def _node_fault_skip_reason(action: Any, view: ClusterView) -> str:
    """Return why a clock, disk or stall action cannot be applied now, or "" if it can.

    A fault cannot start on a node that already has a fault of the same kind. A fault cannot be
    healed on a node that does not have it. Overlapping faults in a plan therefore do not heal each
    other.
    """
    node = action.node
    is_healing = isinstance(action, _NodeHeal)
    kind = _get_healed_kind(action) if is_healing else FAULT_KIND_BY_ACTION[type(action)]
    has_fault = (node, kind) in view.node_faults
    if has_fault == is_healing:
        return ""
    part, state = FAULT_STATES[kind]
    return f"{node}'s {part} is {'not' if is_healing else 'already'} {state}"


def _link_fault_skip_reason(
    action: DropLinks | ShapeLinks | ConnectionFault,
    all_nodes: set[NodeId],
    active_tags: Collection[str],
) -> str:
    """Return why a network fault cannot be applied now, or "" if it can."""
    if action.tag in active_tags:
        return f"a link fault with the tag {action.tag!r} is already active"
    if not action.links:
        return "the fault affects no network links"
    unknown = {end for link in action.links for end in link} - all_nodes - {CLIENTS}
    return f"there is no node {min(unknown)}" if unknown else ""


class FaultTarget(Protocol[T_co]):
    """The interface through which actions are applied to a driver's cluster.

    Each method returns an ActionResult, or an awaitable of one.
    """

    def start(self, node: NodeId, /, *, wait_until_ready: bool) -> T_co:
        """Start a node that is down, and optionally wait until it serves requests."""
        ...

    def kill(self, node: NodeId, /) -> T_co:
        """Kill a node immediately, as SIGKILL does."""
        ...

    def terminate(self, node: NodeId, grace: Nanos, /) -> T_co:
        """Ask a node to shut down, and kill it if it still runs after `grace`."""
        ...

    def crash(self, node: NodeId, /, *, torn: bool) -> T_co:
        """Simulate a power failure: kill a node and lose its unsynced writes (some, if `torn`)."""
        ...

    def pause(self, node: NodeId, /) -> T_co:
        """Suspend a node, which keeps its state."""
        ...

    def resume(self, node: NodeId, /) -> T_co:
        """Resume a paused node."""
        ...

    def wipe(self, node: NodeId, /) -> T_co:
        """Erase the stored data of a node that is down."""
        ...

    def apply_link_fault(self, action: DropLinks | ShapeLinks, /) -> T_co:
        """Start dropping or degrading the traffic on the network links that `action` names."""
        ...

    def heal_link_fault(self, tag: str, /) -> T_co:
        """Remove the network fault that was applied with this tag."""
        ...

    def set_clock(self, action: ClockAction, /) -> T_co:
        """Shift, strobe or reset a node's clock."""
        ...

    def apply_disk_fault(self, action: DiskAction, /) -> T_co:
        """Slow down, fill, corrupt or heal a node's disk."""
        ...

    def run_admin_action(self, action: ExternalSystemAction, /) -> T_co:
        """Run an action that only external systems support, such as a backup or a command."""
        ...


def apply_action(action: Action, cluster: FaultTarget[T_co]) -> T_co:
    """Apply `action` by calling the matching method of `cluster`.

    The caller must have checked `skip_reason`. RunAdminOp is not accepted, because a client
    executes it, and neither is a `StallAction`, which the guest's kernel executes.
    """
    match action:
        case StartNode(node, serves):
            return cluster.start(node, wait_until_ready=serves)
        case KillNode(node):
            return cluster.kill(node)
        case TerminateNode(node, grace):
            return cluster.terminate(node, grace)
        case PowerFailure(node, torn):
            return cluster.crash(node, torn=torn)
        case PauseNode(node):
            return cluster.pause(node)
        case ResumeNode(node):
            return cluster.resume(node)
        case WipeNode(node):
            return cluster.wipe(node)
        case DropLinks() | ShapeLinks():
            return cluster.apply_link_fault(action)
        case HealLinks(tag):
            return cluster.heal_link_fault(tag)
    if isinstance(action, ClockAction):
        return cluster.set_clock(action)
    if isinstance(action, DiskAction):
        return cluster.apply_disk_fault(action)
    assert isinstance(action, ExternalSystemAction), f"{action!r} is not a cluster action"
    return cluster.run_admin_action(action)


def admin_op_result(op: Op) -> ActionResult:
    """Convert the completion of an administrative operation to an ActionResult."""
    evidence = {"type": op.type, "value": op.value}
    if op.type == OK:
        return ActionResult(True, "", evidence)
    error = op.error if isinstance(op.error, list | tuple) else [op.error]
    reason = f"{op.f} {op.value}: {', '.join(map(str, error))}"
    return ActionResult(False, reason, {**evidence, "error": op.error})


def choose_admin_node(view: ClusterView) -> NodeId:
    """Return the node that an administrative client contacts first.

    Prefer a running leader, then any running member, and finally the first node.
    """
    running = [node for node in view.members or view.nodes if view.is_running(node)]
    for leader in view.nodes_with_role("leader"):
        if leader in running:
            return leader
    return running[0] if running else view.nodes[0]
