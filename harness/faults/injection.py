"""Injection: a nemesis op becomes actions, their outcomes, and the op's completion. Pure.

Both drivers use it. So there is one rule for which actions make sense (`refusal`), one for what a
cluster does for each (`carry_out`), and one for who has which role.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from random import Random
from typing import Any, Protocol, TypeVar

from msgspec import UNSET

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    CLOCK,
    DAMAGED,
    FULL,
    SLOW,
    Action,
    Administer,
    BumpClock,
    Change,
    ClockFault,
    Corrupt,
    Crash,
    Cut,
    DiskFault,
    FillDisk,
    Finish,
    Kill,
    Load,
    Mend,
    MendDisk,
    Nemesis,
    OfPrograms,
    Outcome,
    Pause,
    ResetClock,
    Resume,
    Role,
    Run,
    Save,
    Shape,
    SlowDisk,
    Start,
    StrobeClock,
    Terminate,
    View,
    Wipe,
)
from weaklink.harness.faults.triggers import ADDED, REMOVED, Awaited
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NO_TERM, OK, Op, seen

T_co = TypeVar("T_co", covariant=True)

BEGUN: dict[type, str] = {
    BumpClock: CLOCK, StrobeClock: CLOCK, SlowDisk: SLOW, FillDisk: FULL, Corrupt: DAMAGED
}  # fmt: skip
FAULT_STATES = {  # The affected part of a node, and its state while the fault is active.
    CLOCK: ("clock", "off"),
    SLOW: ("disk", "slow"),
    FULL: ("disk", "full"),
    DAMAGED: ("disk", "damaged"),
}


class Roles:
    """The role that each node last reported. A node's own highest epoch wins; a kill clears it.
    `tell` takes a line for the history when a node reports a new role or epoch."""

    def __init__(self) -> None:
        self._roles: dict[NodeId, Role] = {}
        self._reported: dict[NodeId, Op] = {}
        self.tell: Callable[[Op], object] = id

    def note(self, node: NodeId, data: Mapping[str, Any]) -> None:
        """Take in the data of a Note("role", ...) of this node's present incarnation."""
        self.take(node, Role(str(data["role"]), int(data["epoch"]), int(data.get("group", 0))))

    def take(self, node: NodeId, role: Role, *, is_sure: bool = True, is_term: bool = True) -> None:
        """Take in a node's role. Faults aim by it at once; the history has it if it `is_sure`, and
        says of a leader whether its epoch `is_term`."""
        old = self._roles.get(node)
        if old is None or role.epoch >= old.epoch:
            self._roles[node] = role
        if is_sure and (line := _line(node, role, is_term)) != self._reported.get(node):
            self._reported[node] = line
            self.tell(line)

    def begins(self, node: NodeId, state: str, words: str = "") -> None:
        """Take in the state of a Note("state", ...), or another moment and what happened in
        `words`."""
        self.tell(seen("state", state, node=node, observed=words or UNSET))

    def begin(self, tell: Callable[[Op], object]) -> None:
        """Report changes of role to `tell` from now on, beginning with the roles known already."""
        self.tell = tell
        for line in self._reported.values():
            tell(line)

    def clear(self, node: NodeId) -> None:
        """Forget the role of a node that was killed."""
        self._roles.pop(node, None)

    def copy(self) -> dict[NodeId, Role]:
        """The roles now, by node."""
        return dict(self._roles)


def _line(node: NodeId, role: Role, is_term: bool) -> Op:
    if role.name == "leader" and role.epoch and not is_term:
        return seen("role", [role.name, role.epoch, role.group, NO_TERM], node=node)
    return seen("role", [role.name, role.epoch, *([role.group] if role.group else [])], node=node)


class Ills:
    """The faults of nodes' clocks and disks that are in force."""

    def __init__(self) -> None:
        self.now: frozenset[tuple[NodeId, str]] = frozenset()

    def note(self, action: Action) -> None:
        """Take in an action that was carried out."""
        if type(action) in BEGUN:
            self.now |= {(action.node, BEGUN[type(action)])}  # type: ignore[union-attr]
        elif isinstance(action, ResetClock):
            self.now -= {(action.node, CLOCK)}
        elif isinstance(action, MendDisk):
            self.now -= {(action.node, action.what)}
        elif isinstance(action, Wipe):
            self.now -= {(action.node, DAMAGED)}


class Members:
    """The nodes that vote, as nodes report it: the configuration of the highest epoch wins,
    whichever node is killed. Only reports of `nodes` count, not those of other servers. Each
    change is a moment that may be `awaited`."""

    def __init__(self, nodes: Collection[NodeId], awaited: Awaited | None = None) -> None:
        self.now: tuple[NodeId, ...] = ()
        self._nodes = frozenset(nodes)
        self._epoch = -1
        self._awaited = awaited

    def note(self, data: Mapping[str, Any]) -> None:
        """Take in the data of a Note("members", ...)."""
        if int(data["epoch"]) >= self._epoch and self._nodes.issuperset(data["members"]):
            self._epoch = int(data["epoch"])
            before = {*self.now} or self._nodes
            self.now = tuple(str(node) for node in data["members"])
            if self._awaited:
                for node in sorted(before ^ {*self.now}):
                    self._awaited.member(node, REMOVED if node in before else ADDED)


def refusal(
    action: Action, view: View, tags: Collection[str], supports: Collection[str] = ()
) -> str:
    """Why this action makes no sense now, or "" if it does. `tags` are those in force, `supports`
    the system's operations."""
    if isinstance(action, Administer):
        return "" if action.op.f in supports else f"the system has no {action.op.f}"
    if isinstance(action, Mend):
        return "" if action.tag in tags else f"nothing is in force under {action.tag!r}"
    if isinstance(action, Run | Finish):
        return ""
    everyone = {*view.nodes, *view.managers}
    if isinstance(action, Cut | Shape):
        return _refusal_of_links(action, everyone, tags)
    node = action.node
    if node not in everyone:
        return f"there is no node {node}"
    up, paused = node in view.up, node in view.paused
    if type(action) in BEGUN or isinstance(action, ResetClock | MendDisk):
        if why := _refusal_of_ills(action, view):
            return why
    if isinstance(action, ResetClock | MendDisk | SlowDisk | FillDisk | Change):
        return ""
    if isinstance(action, Start | Wipe | Load | Corrupt):
        return f"{node} is up" if up else ""
    if not up:
        return f"{node} is down"
    if isinstance(action, BumpClock | StrobeClock | Pause | Terminate | Save):
        return f"{node} is paused" if paused else ""
    if isinstance(action, Resume):
        return "" if paused else f"{node} is not paused"
    assert isinstance(action, Kill | Crash), f"unknown action {action!r}"
    return ""


def _refusal_of_ills(action: Any, view: View) -> str:
    """Why a fault of a node makes no sense now: of each kind only one is in force at a time, and
    whoever begins it ends it."""
    node = action.node
    ends = isinstance(action, ResetClock | MendDisk)
    ill = BEGUN.get(type(action)) or (action.what if isinstance(action, MendDisk) else CLOCK)
    if ((node, ill) in view.ills) is ends:
        return ""
    part, state = FAULT_STATES[ill]
    return f"{node}'s {part} is {'not' if ends else 'already'} {state}"


def _refusal_of_links(action: Cut | Shape, everyone: set[NodeId], tags: Collection[str]) -> str:
    if action.tag in tags:
        return f"{action.tag!r} is in force already"
    if not action.links:
        return "no link is named"
    strangers = {end for link in action.links for end in link} - everyone - {CLIENTS}
    return f"there is no node {min(strangers)}" if strangers else ""


class Breakable(Protocol[T_co]):
    """A driver's cluster, as actions see it. Each method gives an Outcome, at once or awaited."""

    def start(self, node: NodeId, /, *, serves: bool) -> T_co: ...
    def kill(self, node: NodeId, /) -> T_co: ...
    def terminate(self, node: NodeId, grace: Nanos, /) -> T_co: ...
    def crash(self, node: NodeId, /, *, torn: bool) -> T_co: ...
    def pause(self, node: NodeId, /) -> T_co: ...
    def resume(self, node: NodeId, /) -> T_co: ...
    def wipe(self, node: NodeId, /) -> T_co: ...
    def disturb(self, action: Cut | Shape, /) -> T_co: ...
    def mend(self, tag: str, /) -> T_co: ...
    def set_clock(self, action: ClockFault, /) -> T_co: ...
    def touch_disk(self, action: DiskFault, /) -> T_co: ...
    def operate(self, action: OfPrograms, /) -> T_co: ...


def carry_out(action: Action, cluster: Breakable[T_co]) -> T_co:
    """Have a cluster do an action that makes sense now. An Administer is for a client to do."""
    match action:
        case Start(node, serves):
            return cluster.start(node, serves=serves)
        case Kill(node):
            return cluster.kill(node)
        case Terminate(node, grace):
            return cluster.terminate(node, grace)
        case Crash(node, torn):
            return cluster.crash(node, torn=torn)
        case Pause(node):
            return cluster.pause(node)
        case Resume(node):
            return cluster.resume(node)
        case Wipe(node):
            return cluster.wipe(node)
        case Cut() | Shape():
            return cluster.disturb(action)
        case Mend(tag):
            return cluster.mend(tag)
    if isinstance(action, ClockFault):
        return cluster.set_clock(action)
    if isinstance(action, DiskFault):
        return cluster.touch_disk(action)
    assert isinstance(action, OfPrograms), f"no cluster can do {action!r}"
    return cluster.operate(action)


def administered(op: Op) -> Outcome:
    """The outcome of an Administer, from its operation's completion."""
    proof = {"type": op.type, "value": op.value}
    if op.type == OK:
        return Outcome(True, "", proof)
    error = op.error if isinstance(op.error, list | tuple) else [op.error]
    why = f"{op.f} {op.value}: {', '.join(map(str, error))}"
    return Outcome(False, why, {**proof, "error": op.error})


def home_of_administrator(view: View) -> NodeId:
    """The node that an administrator's client turns to first: the leader, where one is known, else
    a member that runs."""
    fit = [node for node in view.members or view.nodes if view.runs(node)]
    return next((n for n in view.with_role("leader") if n in fit), (*fit, *view.nodes)[0])


def injection(
    op: Op, nemesis: Nemesis, view: View, rng: Random
) -> Generator[Sequence[Action], Sequence[Outcome], Op]:
    """One nemesis op: yields its actions, is sent what became of each, and returns the op's
    completion. Those that it yields at once are carried out together: nodes that start may have to
    wait for one another."""
    planned = nemesis.plan(op, view, rng)
    actions: list[Action] = []
    outcomes: list[Outcome] = []
    if isinstance(planned, Generator):
        try:
            action = next(planned)
            while True:
                actions.append(action)
                outcomes += yield (action,)
                action = planned.send(outcomes[-1])
        except StopIteration:
            pass
    else:
        start = all(isinstance(action, Start) for action in planned)
        for together in [planned] if start else [(action,) for action in planned]:
            actions += together
            outcomes += yield together
    return nemesis.done(op, actions, outcomes)
