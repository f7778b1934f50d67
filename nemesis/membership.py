"""Faults that take the cluster's help: members leave and come again, killed nodes come back with an
empty disk, ranges of keys move."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from random import Random
from typing import Annotated

from msgspec import Meta

from weaklink.harness.contracts.nemesis import (
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    KillNode,
    RunAdminOp,
    StartNode,
    WipeNode,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op, invoke
from weaklink.nemesis import completion, target
from weaklink.nemesis.options import FaultDefinition, FaultOptions, TargetedOptions
from weaklink.nemesis.process import ProcessNemesis, make_kill_nemesis

REMOVE_NODE, ADD_NODE = "remove-node", "add-node"
MEMBERSHIP_OPS = frozenset({REMOVE_NODE, ADD_NODE})
MAX_ATTEMPTS = 3  # to take a node in again, each as long as the system's client tries

ActionGenerator = Generator[Action, ActionResult, None]


def make_remove_action(node: NodeId) -> RunAdminOp:
    """The action that removes a node from the cluster."""
    return RunAdminOp(invoke(REMOVE_NODE, node, process=NEMESIS))


def make_add_action(node: NodeId) -> RunAdminOp:
    """The action that adds a node to the cluster."""
    return RunAdminOp(invoke(ADD_NODE, node, process=NEMESIS))


def is_possibly_applied(result: ActionResult) -> bool:
    """Whether what was asked for took effect, or may yet."""
    return result.applied or result.evidence.get("type") == INFO


def retry_action(
    action: RunAdminOp, max_attempts: int = MAX_ATTEMPTS
) -> Generator[Action, ActionResult, ActionResult]:
    """Ask for something until it is done, or so many times; what became of the last."""
    result = yield action
    for _ in range(max_attempts - 1):
        if result.applied:
            break
        result = yield action
    return result


class MembershipNemesis:
    """shrink removes members, but never leaves fewer than `min_members`, nor so few of them running
    that they are no majority; grow adds what this package has removed and is running.

    It remembers which nodes it has out: those whose removal was done, or may have been.
    """

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = MEMBERSHIP_OPS

    def __init__(self, *, min_members: int = 2) -> None:
        self._min_members = min_members
        self._removed: tuple[NodeId, ...] = ()
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Remove the targets, one after another; or add all that this package has out."""
        if op.f == "shrink":
            return self._shrink(op, view, rng)
        return self._grow(view)

    def _shrink(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        members = [n for n in view.members or view.nodes if n not in self._removed]
        nodes, _ = target.select_nodes(op, view, rng, lambda n: n in members and view.is_running(n))
        self._skip_reason = "" if nodes else f"no member is {op.value['targets']} now"
        for node in nodes:
            remaining = [member for member in members if member != node]
            self._skip_reason = self._check_removal(node, members, remaining, view)
            if not self._skip_reason and is_possibly_applied((yield make_remove_action(node))):
                members = remaining
                self._removed = tuple(sorted({*self._removed, node}))

    def _check_removal(
        self,
        node: NodeId,
        members: Sequence[NodeId],
        remaining: Sequence[NodeId],
        view: ClusterView,
    ) -> str:
        """Why a node should not be removed now; "" if it may be."""
        if node not in members:
            return f"{node} is no member"
        if len(remaining) < self._min_members:
            return f"without {node} {len(remaining)} would be left, fewer than {self._min_members}"
        running = sum(view.is_running(member) for member in remaining)
        if running < len(remaining) // 2 + 1:
            return f"without {node} only {running} of {len(remaining)} members would run"
        return ""

    def _grow(self, view: ClusterView) -> ActionGenerator:
        self._skip_reason = completion.NOTHING_TO_HEAL
        for node in self._removed:
            if not view.is_running(node):
                self._skip_reason = f"{node} does not run"
            elif (yield from retry_action(make_add_action(node))).applied:
                self._removed = tuple(n for n in self._removed if n != node)
            else:  # whatever stands in the way of this one stands in the way of all
                return

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed with the nodes that were removed, and who is left; healed with those that were
        added. What could not be added is still out, and tried again by the next grow: no other
        fault begins or ends meanwhile, perhaps the one that stands in its way."""
        pairs = zip(actions, results, strict=True)
        nodes = tuple(
            action.op.value
            for action, result in pairs
            if isinstance(action, RunAdminOp) and result.applied
        )
        counts = completion.count_evidence(actions, results)
        if op.f == "grow":
            return completion.complete_stop(
                op, "member", results, targets=nodes, skip_reason=self._skip_reason, evidence=counts
            )
        remaining = next((r.evidence["value"] for r in reversed(results) if r.applied), None)
        description = f"{' '.join(nodes)} out"
        if isinstance(remaining, list | tuple):
            description += f", {' '.join(map(str, remaining))} left"
        return completion.complete_start(
            op,
            "member",
            results,
            targets=nodes,
            description=description,
            skip_reason=self._skip_reason,
            evidence=counts,
        )


PENDING_WIPES = "to be wiped"  # counted at a kill, for the checker to hold against what was wiped


class KillAndWipeNemesis:
    """kill; and start, by way of a removal, a wipe and an addition.

    It remembers which nodes it has out of the cluster: those whose removal was done or may have
    been, and which have not been added since. `kills` are kill and start under other names;
    `tries` is how often a removal is asked for.

    A member that forgets its votes and what it has acknowledged breaks what every replicated log
    relies on, so that even a correct one would lose writes. So a killed node is first removed from
    the cluster, then its disk is wiped, then it is started, and then added again. A node that
    cannot be removed is started with all that it had persisted.

    A system may see to this by itself: with `announced` false nobody is told that a disk is lost.
    """

    required_actions: frozenset[type] = frozenset({KillNode, StartNode, WipeNode, RunAdminOp})
    required_operations = MEMBERSHIP_OPS

    def __init__(
        self,
        *,
        reconfigure: bool = True,
        kill_nemesis: ProcessNemesis | None = None,
        max_attempts: int = 1,
    ) -> None:
        self._reconfigure = reconfigure
        self._max_attempts = max_attempts
        if not reconfigure:
            self.required_actions, self.required_operations = (
                self.required_actions - {RunAdminOp},
                frozenset(),
            )
        self._kill_nemesis = kill_nemesis or make_kill_nemesis()
        self._removed: tuple[NodeId, ...] = ()

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Kill the targets; or bring back all that this package holds, one after another."""
        planned = self._kill_nemesis.plan_actions(op, view, rng)
        if op.f == "kill":
            return planned
        killed = [action.node for action in planned if isinstance(action, StartNode)]
        if not self._reconfigure:
            return [action for node in killed for action in (WipeNode(node), StartNode(node))]
        return self._wipe_and_rejoin(killed, view)

    def _wipe_and_rejoin(self, killed: Sequence[NodeId], view: ClusterView) -> ActionGenerator:
        waiting = [node for node in self._removed if node in view.up]
        for node in killed:
            # also where it seems to be none: it may be, by now
            removal = yield from retry_action(make_remove_action(node), self._max_attempts)
            was_member = node in (view.members or view.nodes)
            if was_member and node not in self._removed and is_possibly_applied(removal):
                # else another package has it out, and adds it
                self._removed = (*self._removed, node)
            if removal.applied:
                yield WipeNode(node)
            if (yield StartNode(node)).applied and node in self._removed:
                yield from self._rejoin(node)
        for node in waiting:
            yield from self._rejoin(node)

    def _rejoin(self, node: NodeId) -> ActionGenerator:
        if (yield from retry_action(make_add_action(node))).applied:
            self._removed = tuple(n for n in self._removed if n != node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report what was killed; for a healed fault, how many nodes were removed, wiped and
        added."""
        pairs = [
            (action, result)
            for action, result in zip(actions, results, strict=True)
            if isinstance(action, KillNode | StartNode)
        ]
        inner_completion = self._kill_nemesis.complete_op(
            op, [a for a, _ in pairs], [r for _, r in pairs]
        )
        counts = completion.count_evidence(actions, results)
        if op.f == "kill":
            return completion.replace_evidence(
                inner_completion, {**counts, PENDING_WIPES: counts.get("killed", 0)}
            )
        targets = inner_completion.value.get("targets", ())
        fault = inner_completion.value["fault"]
        return completion.complete_stop(op, fault, results, targets=targets, evidence=counts)


BEGIN_MOVE, FINISH_MOVE = "begin-move", "move-range"
SLOT_COUNT = 64  # what keys are hashed into; a move is of some that follow one another


class ShardMoveNemesis:
    """start-move has a range begin to move, so that other faults may come while it is under way;
    stop-move waits until all of it is there, and has the rest of it follow if it began in several
    places. A range has at least `slots` slots, and goes to one of `shards`."""

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = frozenset({BEGIN_MOVE, FINISH_MOVE})

    def __init__(self, *, shards: int = 2, min_slots: int = 8) -> None:
        self._shards = shards
        self._min_slots = min_slots
        self._moving: tuple[int, int, int] | None = None  # first slot, last slot, where to
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Begin a move, or finish the move that this package has begun."""
        return self._begin_move(rng) if op.f == "start-move" else self._finish_move()

    def _begin_move(self, rng: Random) -> ActionGenerator:
        self._skip_reason = "the last one is not finished"
        size = rng.randint(self._min_slots, max(self._min_slots, SLOT_COUNT // 2))
        first = rng.randint(0, SLOT_COUNT - size)
        for shard in rng.sample(range(self._shards), self._shards):
            if self._moving is not None:
                return
            move = (first, first + size - 1, shard)
            result = yield _make_move_action(BEGIN_MOVE, move)
            self._skip_reason = f"slots {first} to {move[1]} are in shard {shard} already"
            if result.evidence.get("value") != []:  # it has begun, or may have, or begins later
                self._moving = move

    def _finish_move(self) -> ActionGenerator:
        self._skip_reason = completion.NOTHING_TO_HEAL
        if (
            self._moving is not None
            and (yield _make_move_action(FINISH_MOVE, self._moving)).applied
        ):
            self._moving = None

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed with the slots that are moving, from where and to where; healed when they are
        there. A move that could not be finished is tried again by the next stop-move."""
        begun = [r.evidence["value"] for r in results if r.applied and r.evidence.get("value")]
        if op.f == "stop-move":
            evidence = {"moved": 1} if any(r.applied for r in results) else {}
            return completion.complete_stop(
                op, "move", results, targets=(), skip_reason=self._skip_reason, evidence=evidence
            )
        description = "slots {} to {} from chain {} to {}".format(*begun[-1]) if begun else ""
        reported = [r for r in results if not r.applied or r.evidence.get("value")]
        return completion.complete_start(
            op,
            "move",
            reported,
            targets=(),
            description=description,
            skip_reason=self._skip_reason,
            evidence={},
        )


def _make_move_action(f: str, move: Sequence[int]) -> RunAdminOp:
    return RunAdminOp(invoke(f, list(move), process=NEMESIS))


class KillOptions(TargetedOptions):
    """Kill nodes with SIGKILL, and restart them when the fault ends.

    Attributes:
        wipe: Restart with an empty disk. The node is removed from the cluster before the wipe,
            and added again afterwards.
        silent_wipe: With `wipe`, do not remove the node from the cluster or add it again.
    """

    wipe: bool = False
    silent_wipe: bool = False


def kill_fault(options: KillOptions) -> FaultDefinition:
    nemesis = (
        KillAndWipeNemesis(reconfigure=not options.silent_wipe)
        if options.wipe
        else make_kill_nemesis()
    )
    return FaultDefinition(nemesis, "kill", "start")


class MembershipOptions(TargetedOptions):
    """Remove members from the cluster, and add them again when the fault ends.

    Attributes:
        min_members: The number of members that always remain.
    """

    min_members: Annotated[int, Meta(ge=1)] = 2


def membership_fault(options: MembershipOptions) -> FaultDefinition:
    return FaultDefinition(MembershipNemesis(min_members=options.min_members), "shrink", "grow")


class MoveShardsOptions(FaultOptions):
    """Move ranges of keys between shards.

    Attributes:
        shards: The number of shards that a range may move to.
        slots: The minimum size of a range, out of 64 hash slots.
    """

    shards: Annotated[int, Meta(ge=1)] = 2
    slots: Annotated[int, Meta(ge=1, le=SLOT_COUNT)] = 8


def move_shards_fault(options: MoveShardsOptions) -> FaultDefinition:
    return FaultDefinition(
        ShardMoveNemesis(shards=options.shards, min_slots=options.slots), "start-move", "stop-move"
    )
