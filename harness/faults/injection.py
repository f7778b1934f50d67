"""Injection: a nemesis op becomes actions, their outcomes, and the op's completion. Pure.

Both drivers use it. So there is one rule for which actions make sense (`skip_reason`), one for what a
cluster does for each (`apply_action`), and one for who has which role.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from random import Random
from typing import Any, Protocol, TypeVar

from msgspec import UNSET

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    CLOCK_SKEWED,
    DISK_CORRUPTED,
    DISK_FULL,
    DISK_SLOW,
    Action,
    ActionResult,
    AwaitCommand,
    Backup,
    BumpClock,
    ClockAction,
    ClusterView,
    CorruptRecord,
    DiskAction,
    DropLinks,
    ExternalSystemAction,
    FillDisk,
    HealDisk,
    HealLinks,
    KillNode,
    Nemesis,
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
    StartCommand,
    StartNode,
    StrobeClock,
    TerminateNode,
    WipeNode,
)
from weaklink.harness.faults.triggers import MEMBER_ADDED, MEMBER_REMOVED, TriggerSet
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NO_TERM, OK, Op, observation

T_co = TypeVar("T_co", covariant=True)

FAULT_KIND_BY_ACTION: dict[type, str] = {
    BumpClock: CLOCK_SKEWED, StrobeClock: CLOCK_SKEWED, SlowDisk: DISK_SLOW, FillDisk: DISK_FULL, CorruptRecord: DISK_CORRUPTED
}  # fmt: skip
FAULT_STATES = {  # The affected part of a node, and its state while the fault is active.
    CLOCK_SKEWED: ("clock", "off"),
    DISK_SLOW: ("disk", "slow"),
    DISK_FULL: ("disk", "full"),
    DISK_CORRUPTED: ("disk", "damaged"),
}


class RoleTracker:
    """The role that each node last reported. A node's own highest epoch wins; a kill clears it.
    `on_observation` takes a line for the history when a node reports a new role or epoch."""

    def __init__(self) -> None:
        self._roles: dict[NodeId, Role] = {}
        self._reported: dict[NodeId, Op] = {}
        self.on_observation: Callable[[Op], object] = id

    def on_role_report(self, node: NodeId, data: Mapping[str, Any]) -> None:
        """Take in the data of a Note("role", ...) of this node's present incarnation."""
        self.set_role(node, Role(str(data["role"]), int(data["epoch"]), int(data.get("group", 0))))

    def set_role(
        self, node: NodeId, role: Role, *, is_confirmed: bool = True, is_term: bool = True
    ) -> None:
        """Take in a node's role. Faults aim by it at once; the history has it if it `is_confirmed`, and
        says of a leader whether its epoch `is_term`."""
        old = self._roles.get(node)
        if old is None or role.epoch >= old.epoch:
            self._roles[node] = role
        if is_confirmed and (op := _make_role_op(node, role, is_term)) != self._reported.get(node):
            self._reported[node] = op
            self.on_observation(op)

    def report_trigger(self, node: NodeId, trigger: str, description: str = "") -> None:
        """Take in the state of a Note("state", ...), or another moment and what happened in
        `description`."""
        self.on_observation(observation("state", trigger, node=node, observed=description or UNSET))

    def start_reporting(self, on_observation: Callable[[Op], object]) -> None:
        """Report changes of role to `on_observation` from now on, beginning with the roles known already."""
        self.on_observation = on_observation
        for op in self._reported.values():
            on_observation(op)

    def clear(self, node: NodeId) -> None:
        """Forget the role of a node that was killed."""
        self._roles.pop(node, None)

    def snapshot(self) -> dict[NodeId, Role]:
        """The roles now, by node."""
        return dict(self._roles)


def _make_role_op(node: NodeId, role: Role, is_term: bool) -> Op:
    if role.name == "leader" and role.epoch and not is_term:
        return observation("role", [role.name, role.epoch, role.group, NO_TERM], node=node)
    return observation(
        "role", [role.name, role.epoch, *([role.group] if role.group else [])], node=node
    )


class NodeFaults:
    """The faults of nodes' clocks and disks that are in force."""

    def __init__(self) -> None:
        self.active: frozenset[tuple[NodeId, str]] = frozenset()

    def record(self, action: Action) -> None:
        """Take in an action that was carried out."""
        if type(action) in FAULT_KIND_BY_ACTION:
            self.active |= {(action.node, FAULT_KIND_BY_ACTION[type(action)])}  # type: ignore[union-attr]
        elif isinstance(action, ResetClock):
            self.active -= {(action.node, CLOCK_SKEWED)}
        elif isinstance(action, HealDisk):
            self.active -= {(action.node, action.fault)}
        elif isinstance(action, WipeNode):
            self.active -= {(action.node, DISK_CORRUPTED)}


class MembershipTracker:
    """The nodes that vote, as nodes report it: the configuration of the highest epoch wins,
    whichever node is killed. Only reports of `nodes` count, not those of other servers. Each
    change is a moment that may be `awaited`."""

    def __init__(self, nodes: Collection[NodeId], triggers: TriggerSet | None = None) -> None:
        self.current: tuple[NodeId, ...] = ()
        self._nodes = frozenset(nodes)
        self._epoch = -1
        self._triggers = triggers

    def on_membership_report(self, data: Mapping[str, Any]) -> None:
        """Take in the data of a Note("members", ...)."""
        if int(data["epoch"]) >= self._epoch and self._nodes.issuperset(data["members"]):
            self._epoch = int(data["epoch"])
            before = {*self.current} or self._nodes
            self.current = tuple(str(node) for node in data["members"])
            if self._triggers:
                for node in sorted(before ^ {*self.current}):
                    self._triggers.on_membership_change(
                        node, MEMBER_REMOVED if node in before else MEMBER_ADDED
                    )


def skip_reason(
    action: Action, view: ClusterView, active_tags: Collection[str], supports: Collection[str] = ()
) -> str:
    """Why this action makes no sense now, or "" if it does. `active_tags` are those in force, `supports`
    the system's operations."""
    if isinstance(action, RunAdminOp):
        return "" if action.op.f in supports else f"the system has no {action.op.f}"
    if isinstance(action, HealLinks):
        return "" if action.tag in active_tags else f"nothing is in force under {action.tag!r}"
    if isinstance(action, StartCommand | AwaitCommand):
        return ""
    all_nodes = {*view.nodes, *view.managers}
    if isinstance(action, DropLinks | ShapeLinks):
        return _link_fault_skip_reason(action, all_nodes, active_tags)
    node = action.node
    if node not in all_nodes:
        return f"there is no node {node}"
    up, paused = node in view.up, node in view.paused
    if type(action) in FAULT_KIND_BY_ACTION or isinstance(action, ResetClock | HealDisk):
        if reason := _node_fault_skip_reason(action, view):
            return reason
    if isinstance(action, ResetClock | HealDisk | SlowDisk | FillDisk | Reconfigure):
        return ""
    if isinstance(action, StartNode | WipeNode | RestoreBackup | CorruptRecord):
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
    """Why a fault of a node makes no sense now: of each kind only one is in force at a time, and
    whoever begins it ends it."""
    node = action.node
    is_healing = isinstance(action, ResetClock | HealDisk)
    kind = FAULT_KIND_BY_ACTION.get(type(action)) or (
        action.fault if isinstance(action, HealDisk) else CLOCK_SKEWED
    )
    if ((node, kind) in view.node_faults) is is_healing:
        return ""
    part, state = FAULT_STATES[kind]
    return f"{node}'s {part} is {'not' if is_healing else 'already'} {state}"


def _link_fault_skip_reason(
    action: DropLinks | ShapeLinks, all_nodes: set[NodeId], active_tags: Collection[str]
) -> str:
    if action.tag in active_tags:
        return f"{action.tag!r} is in force already"
    if not action.links:
        return "no link is named"
    unknown = {end for link in action.links for end in link} - all_nodes - {CLIENTS}
    return f"there is no node {min(unknown)}" if unknown else ""


class FaultTarget(Protocol[T_co]):
    """A driver's cluster, as actions see it. Each method gives an Outcome, at once or awaited."""

    def start(self, node: NodeId, /, *, wait_until_ready: bool) -> T_co: ...
    def kill(self, node: NodeId, /) -> T_co: ...
    def terminate(self, node: NodeId, grace: Nanos, /) -> T_co: ...
    def crash(self, node: NodeId, /, *, torn: bool) -> T_co: ...
    def pause(self, node: NodeId, /) -> T_co: ...
    def resume(self, node: NodeId, /) -> T_co: ...
    def wipe(self, node: NodeId, /) -> T_co: ...
    def apply_link_fault(self, action: DropLinks | ShapeLinks, /) -> T_co: ...
    def heal_link_fault(self, tag: str, /) -> T_co: ...
    def set_clock(self, action: ClockAction, /) -> T_co: ...
    def apply_disk_fault(self, action: DiskAction, /) -> T_co: ...
    def run_admin_action(self, action: ExternalSystemAction, /) -> T_co: ...


def apply_action(action: Action, cluster: FaultTarget[T_co]) -> T_co:
    """Have a cluster do an action that makes sense now. An Administer is for a client to do."""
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
    assert isinstance(action, ExternalSystemAction), f"no cluster can do {action!r}"
    return cluster.run_admin_action(action)


def admin_op_result(op: Op) -> ActionResult:
    """The outcome of an Administer, from its operation's completion."""
    evidence = {"type": op.type, "value": op.value}
    if op.type == OK:
        return ActionResult(True, "", evidence)
    error = op.error if isinstance(op.error, list | tuple) else [op.error]
    reason = f"{op.f} {op.value}: {', '.join(map(str, error))}"
    return ActionResult(False, reason, {**evidence, "error": op.error})


def choose_admin_node(view: ClusterView) -> NodeId:
    """The node that an administrator's client turns to first: the leader, where one is known, else
    a member that runs."""
    running = [node for node in view.members or view.nodes if view.is_running(node)]
    return next(
        (n for n in view.nodes_with_role("leader") if n in running), (*running, *view.nodes)[0]
    )


def run_nemesis_op(
    op: Op, nemesis: Nemesis, view: ClusterView, rng: Random
) -> Generator[Sequence[Action], Sequence[ActionResult], Op]:
    """One nemesis op: yields its actions, is sent what became of each, and returns the op's
    completion. Those that it yields at once are carried out together: nodes that start may have to
    wait for one another."""
    planned = nemesis.plan_actions(op, view, rng)
    actions: list[Action] = []
    results: list[ActionResult] = []
    if isinstance(planned, Generator):
        try:
            action = next(planned)
            while True:
                actions.append(action)
                results += yield (action,)
                action = planned.send(results[-1])
        except StopIteration:
            pass
    else:
        all_starts = all(isinstance(action, StartNode) for action in planned)
        for batch in [planned] if all_starts else [(action,) for action in planned]:
            actions += batch
            results += yield batch
    return nemesis.complete_op(op, actions, results)
