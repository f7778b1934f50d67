"""Faults: what a nemesis may ask a driver to do, and what it sees of the cluster.

A nemesis op ("start-partition") is turned by a Nemesis into Actions, purely; a driver carries them
out and answers each with an Outcome; `Nemesis.done` makes the op's completion of them. Every start
op's completion says what was done, and every end op's carries the proof that it had happened.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence
from random import Random
from typing import Any, Protocol, get_args

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op

CUT, DELAY, LOSS, DUPLICATE, REORDER = "cut", "delay", "loss", "duplicate", "reorder"
LINK_EFFECTS = frozenset({CUT, DELAY, LOSS, DUPLICATE, REORDER})  # what can be done to a link

# Words for nodes that a fault aims at: by what they say they are, or by how many (nemesis.target).
ROLE_TARGETS = ("leader", "head", "tail", "middle", "manager", "follower")
QUORUM_SAFE = "quorum-safe"
TRIGGER_NODE = "trigger-node"  # the node at which a fault's trigger fired
COUNT_TARGETS = ("one", QUORUM_SAFE, "minority", "majority", "minority-third", "primaries", "all")

REPLACE_NODE = "replace-node"  # of an administrator: exchange a member for a new one of its name

CLIENTS = "clients"  # the name all clients share as one end of a link

DirectedLink = tuple[NodeId, NodeId]  # directed: source, target; either may be CLIENTS


class StartNode(Struct, frozen=True, tag=True):
    """Start a node that is not running, from what it had persisted. With `wait_until_ready` it is also waited
    for until it says that it serves, if nothing else is in its way, and for so long as the cluster
    had at the beginning."""

    node: NodeId
    wait_until_ready: bool = False


class KillNode(Struct, frozen=True, tag=True):
    """End a node at once (SIGKILL), losing what it had not persisted."""

    node: NodeId


class TerminateNode(Struct, frozen=True, tag=True):
    """Ask a node to end (SIGTERM), as operators do, and end it if it has not after `grace_period` ns. A
    core has nothing to put in order: it ends at once."""

    node: NodeId
    grace_period: Nanos = 10 * SECOND


class Reconfigure(Struct, frozen=True, tag=True):
    """From its next start on, start a node as if the plan's `system` had these options, too: those
    of another version, or other settings. Without any it is started as the plan says."""

    node: NodeId
    options: Mapping[str, Any] = {}


class Backup(Struct, frozen=True, tag=True):
    """Take a backup of what the system holds, at this node, by the system's own way."""

    node: NodeId


class RestoreBackup(Struct, frozen=True, tag=True):
    """Have a node begin anew from the last backup, instead of what it has persisted. Only of a node
    that is down."""

    node: NodeId


class StartCommand(Struct, frozen=True, tag=True):
    """Begin to run this command beside the clients, in which {n1} is where that node is, as a URL.
    It may take `timeout` ns. When it is over a node line of f "state" says `ended(tag)`."""

    tag: str
    command: tuple[str, ...]
    timeout: Nanos


class AwaitCommand(Struct, frozen=True, tag=True):
    """Wait for the command of this tag. Done if it ended with 0."""

    tag: str


class PauseNode(Struct, frozen=True, tag=True):
    """Stop a node's processor (SIGSTOP): it keeps its state and misses time."""

    node: NodeId


class ResumeNode(Struct, frozen=True, tag=True):
    """Let a paused node go on (SIGCONT)."""

    node: NodeId


class DropLinks(Struct, frozen=True, tag=True):
    """Drop every message on these directed links until Mend(tag)."""

    tag: str
    links: tuple[DirectedLink, ...]


class ShapeLinks(Struct, frozen=True, tag=True):
    """Disturb these directed links until Mend(tag): delay each message by `delay` plus or minus
    up to `jitter` ns, and lose, double or reorder it with these probabilities. A double comes up to
    `late` ns after the message."""

    tag: str
    links: tuple[DirectedLink, ...]
    delay: Nanos = 0
    jitter: Nanos = 0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    late: Nanos = 0


class HealLinks(Struct, frozen=True, tag=True):
    """Undo the Cut or Shape of this tag; others on the same links stay."""

    tag: str


class WipeNode(Struct, frozen=True, tag=True):
    """Take all that a node had persisted. Only of a node that is down."""

    node: NodeId


class RunAdminOp(Struct, frozen=True, tag=True):
    """Let an administrator's client of the system do this operation (its `f` is one of
    System.supports, such as add-node and remove-node), and wait for it. The outcome's proof is
    {"type": "ok", "value": ...} of the completion, with its "error" if it has one; done is false
    unless it is ok."""

    op: Op


class BumpClock(Struct, frozen=True, tag=True):
    """Move what a node's clock shows by so many ns, forward or (negative) back, as a wall clock
    jumps. Its timers keep true time."""

    node: NodeId
    delta: Nanos


class StrobeClock(Struct, frozen=True, tag=True):
    """Let a node's clock jump by `delta` ns and back, by turns of `period` ns."""

    node: NodeId
    delta: Nanos
    period: Nanos


class ResetClock(Struct, frozen=True, tag=True):
    """Let a node's clock show again what it would have shown."""

    node: NodeId


class PowerFailure(Struct, frozen=True, tag=True):
    """End a node at once, and with it what it has written since its last sync: all of that is lost
    or, if `torn`, a part stays that ends within a record. A model of a power cut."""

    node: NodeId
    torn: bool = False


class SlowDisk(Struct, frozen=True, tag=True):
    """Let each of a node's syncs take `delay` ns longer, until MendDisk(node, "slow")."""

    node: NodeId
    delay: Nanos


class FillDisk(Struct, frozen=True, tag=True):
    """Leave no room on a node's disk, until MendDisk(node, "full"): what it writes is refused, and
    a node that cannot write ends."""

    node: NodeId


class HealDisk(Struct, frozen=True, tag=True):
    """Undo a SlowDisk ("slow") or a FillDisk ("full"). It starts no node."""

    node: NodeId
    fault: str


class CorruptRecord(Struct, frozen=True, tag=True):
    """Change bytes of a record that a node has made durable: of the one at this place among all but
    the last, from 0 (the first) to below 1; or of the `last`. Only of a node that is down; it is
    mended by a Wipe."""

    node: NodeId
    position: float = 0.0
    last: bool = False


ClockAction = BumpClock | StrobeClock | ResetClock
# of a disk alone; a Crash ends the node, too
DiskAction = SlowDisk | FillDisk | HealDisk | CorruptRecord
# which nobody can do to our own systems
ExternalSystemAction = Reconfigure | Backup | RestoreBackup | StartCommand | AwaitCommand
Action = (
    StartNode | KillNode | TerminateNode | PowerFailure | PauseNode | ResumeNode | WipeNode | DropLinks | ShapeLinks | HealLinks | RunAdminOp
    | ClockAction | DiskAction | ExternalSystemAction
)  # fmt: skip
ALL_ACTIONS: frozenset[type] = frozenset(get_args(Action))
EXTERNAL_SYSTEM_ACTIONS: frozenset[type] = frozenset(get_args(ExternalSystemAction))

# What may be wrong with a node itself, until it is undone (View.ills).
CLOCK_SKEWED, DISK_SLOW, DISK_FULL, DISK_CORRUPTED = "clock", "slow", "full", "damaged"


class ActionResult(Struct, frozen=True):
    """What became of one action. `applied` is false where it was skipped, and `reason` says why.

    `evidence` counts what the driver saw: for Kill {"signal": 9}, for Terminate how the node ended,
    {"exit": 0} or {"signal": 15}, for Change {"was": "3.4.23"} where the node says its version, and
    for a Start after it {"is": "3.5.1"}, for Save {"bytes": n}, for Load {"restored": 1}, for a
    Finish {"exit": 0}, for Pause {"state": "stopped"}, for Wipe {"records": n} that were persisted,
    or {"files": n} of a program, for Mend {"dropped": n, "delayed": n, "lost": n, "duplicated": n,
    "reordered": n} over the time the tag was in force (only the counts that are not zero).

    For BumpClock and StrobeClock {"moved_ms": n}, by which readings of the node's own clock differ
    from what they would have been; for ResetClock {"off_ms": n}, how far it was off until then. For
    Crash {"signal": 9, "lost": records} and, of a torn one, {"torn": 1}; for MendDisk the syncs
    that took longer {"slowed": n}, or the writes that found no room {"refused": n} and
    {"ended": 1} where the node has ended of it and is down; for Corrupt {"damaged": 1}, and for a
    Start that a damaged node refuses {"refused": 1}.
    """

    applied: bool
    reason: str = ""
    evidence: dict[str, Any] = {}


class Role(Struct, frozen=True):
    """The role that a node last reported ("leader", "head", ...), its term or epoch, and its group
    where each of several groups has such roles."""

    name: str
    epoch: int
    group: int = 0


class ClusterView(Struct, frozen=True):
    """The cluster as the driver sees it now."""

    nodes: tuple[NodeId, ...]
    managers: tuple[NodeId, ...]
    up: frozenset[NodeId]
    paused: frozenset[NodeId]
    roles: Mapping[NodeId, Role]
    members: tuple[NodeId, ...] = ()  # who votes, as last said by a node; empty where none said
    node_faults: frozenset[tuple[NodeId, str]] = frozenset()  # ("n1", "slow"): see CLOCK, SLOW, ...
    isolated: frozenset[NodeId] = frozenset()  # by the plan's faults: from a majority of the nodes
    services: Mapping[str, tuple[NodeId, ...]] = {}  # the nodes of each, where there are several

    def for_service(self, service: str) -> ClusterView:
        """The same cluster, as a fault sees it that aims at one of its services: the nodes are that
        service's, and all others are managers."""
        nodes = self.services[service]
        others = tuple(node for node in (*self.nodes, *self.managers) if node not in nodes)
        return replace(self, nodes=nodes, managers=others)

    def is_running(self, node: NodeId) -> bool:
        """Whether it is up, and not paused."""
        return node in self.up and node not in self.paused

    def nodes_with_role(self, name: str) -> tuple[NodeId, ...]:
        """Nodes and managers that claim this role at the highest epoch claimed by anyone up of
        their group, in name order; for "leader" or "head" that is one or none a group."""
        claims = {n: r for n, r in self.roles.items() if r.name == name and n in self.up}
        latest_epochs: dict[int, int] = {}
        for role in claims.values():
            latest_epochs[role.group] = max(role.epoch, latest_epochs.get(role.group, 0))
        return tuple(sorted(n for n, r in claims.items() if r.epoch == latest_epochs[r.group]))


ActionPlan = Sequence[Action] | Generator[Action, ActionResult, None]


class Nemesis(Protocol):
    """One kind of fault, pure. One of links has `disturbs` too, which of DEEDS it does to them;
    what has none is taken to do them all."""

    required_actions: frozenset[type]  # the Action types a driver must be able to do
    # the operations that the system must support, for Administer
    required_operations: frozenset[str]

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """The actions that carry out a nemesis op; empty when there is nothing to do. Where one
        depends on what became of another it is a generator, which is sent each one's outcome."""
        ...

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """The op's completion (type info), whose value is a FaultReport as a dict."""
        ...


def command_ended_state(tag: str) -> str:
    """What is said when the command of a Run is over."""
    return f"{tag} ended"


def has_clock_faults(nemesis: Nemesis) -> bool:
    """Whether this may set a node's clock back: then it must not begin at zero."""
    return not nemesis.required_actions.isdisjoint((BumpClock, StrobeClock))


class FaultReport(Struct, frozen=True, omit_defaults=True):
    """The value of a nemesis op's completion: what it did.

    `fault` is the kind ("partition"); `state` is installed, skipped or healed; `targets` the nodes
    it hit; `shape` says it in words ("[n1] | [n2 n3]"); `why` explains a skip; `proof` sums up
    the drivers' proofs; `package` tells two packages of one kind apart. For a partition that does
    not have two sides, `blocked` maps each node to those from which it receives nothing.
    """

    fault: str
    state: str
    package: str = ""
    targets: tuple[NodeId, ...] = ()
    shape: str = ""
    why: str = ""
    proof: dict[str, Any] = {}
    blocked: dict[NodeId, tuple[NodeId, ...]] = {}


CUSTOM_FAULT = "fault"  # the kind of all that a plan's own code does


class FaultKind(Struct, frozen=True):
    """A kind of fault as histories know it: the ops that start it, and those that end it."""

    name: str
    start_ops: tuple[str, ...]
    end_ops: tuple[str, ...]


FAULT_KINDS: tuple[FaultKind, ...] = (
    FaultKind("partition", ("start-partition",), ("stop-partition",)),
    FaultKind("packet", ("start-packet",), ("stop-packet",)),
    FaultKind("kill", ("kill",), ("start",)),
    FaultKind("pause", ("pause",), ("resume",)),
    FaultKind("restart", ("restart",), ("restarted",)),
    FaultKind("upgrade", ("upgrade",), ("roll-back",)),
    FaultKind("restore", ("backup",), ("restore",)),
    FaultKind("replace", ("replace",), ("replaced",)),
    FaultKind("run", ("run",), ("ran",)),
    FaultKind("member", ("shrink",), ("grow",)),
    FaultKind(CUSTOM_FAULT, ("start-fault",), ("stop-fault",)),
    FaultKind("move", ("start-move",), ("stop-move",)),
    FaultKind("clock", ("bump-clock", "strobe-clock"), ("reset-clock",)),
    FaultKind(
        "disk", ("slow-disk", "lose-unsynced", "torn-write", "corrupt", "fill-disk"), ("mend-disk",)
    ),
)


_HISTORY_NAMES = {"exec": "run", "membership": "member", "move-shards": "move"}


def fault_history_name(fault: str) -> str:
    """Return the name under which histories record the fault that a plan calls `fault`.

    The history format is independent of plan keys, so that saved runs stay readable.
    """
    return _HISTORY_NAMES.get(fault, fault)


def find_fault_kind(f: str) -> FaultKind | None:
    """The kind of fault that a nemesis op starts or ends."""
    return next((kind for kind in FAULT_KINDS if f in kind.start_ops or f in kind.end_ops), None)
