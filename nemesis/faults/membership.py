"""Faults that need the cluster's cooperation: membership changes, wipes and shard moves."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from random import Random
from typing import Annotated

from msgspec import Meta

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    ADD_NODE,
    REMOVE_NODE,
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    KillNode,
    Nemesis,
    RunAdminOp,
    StartNode,
    WipeNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.options import (
    FaultConflicts,
    FaultDefinition,
    FaultOptions,
    TargetedOptions,
)
from weaklink.nemesis.faults.process import ProcessNemesis, make_kill_nemesis
from weaklink.nemesis.faults.program_members import ProgramMembers, make_admin_action

MEMBERSHIP_OPS = frozenset({REMOVE_NODE, ADD_NODE})
MAX_ATTEMPTS = 3  # Per administrative operation. Each attempt includes the client's own retries.

ActionGenerator = Generator[Action, ActionResult, None]


def make_remove_action(node: NodeId) -> RunAdminOp:
    """Return the action that removes `node` from the cluster."""
    return make_admin_action(REMOVE_NODE, node)


def make_add_action(node: NodeId) -> RunAdminOp:
    """Return the action that adds `node` to the cluster."""
    return make_admin_action(ADD_NODE, node)


def retry_action(
    action: RunAdminOp, max_attempts: int = MAX_ATTEMPTS
) -> Generator[Action, ActionResult, ActionResult]:
    """Yield `action` until it is applied, up to `max_attempts` times; return the last result."""
    result = yield action
    for _ in range(max_attempts - 1):
        if result.applied:
            break
        result = yield action
    return result


class MembershipNemesis:
    """Removes members (`shrink`) and adds them back (`grow`).

    A removal never leaves fewer than `min_members` members, or no running majority. `grow` adds
    only running nodes that this fault removed or may have removed.
    """

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = MEMBERSHIP_OPS

    def __init__(self, *, min_members: int = 2) -> None:
        self._min_members = min_members
        self._removed: tuple[NodeId, ...] = ()  # Only state machines.
        self._programs = ProgramMembers()
        self._runs_programs = False
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Remove the targets one at a time, or add back the nodes that this fault removed."""
        self._runs_programs = view.runs_programs
        if op.f == "shrink":
            return self._shrink(op, target.narrow_to_service(op, view), rng)
        return self._programs.rejoin() if view.runs_programs else self._grow(view)

    def _shrink(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Yield the actions that remove each targeted node from the cluster, if that is safe."""
        removed = view.removed if view.runs_programs else self._removed
        members = [node for node in view.members or view.nodes if node not in removed]
        nodes, _ = target.select_nodes(
            op, view, rng, lambda node: node in members and view.is_running(node)
        )
        self._skip_reason = (
            "" if nodes else f"no running member matches the target {op.value['targets']}"
        )
        for node in nodes:
            remaining = [member for member in members if member != node]
            self._skip_reason = self._check_removal(node, members, remaining, view)
            if self._skip_reason:
                continue
            if view.runs_programs:
                if not (yield from self._programs.remove(node)):
                    return
                members = remaining
            elif fault_report.is_possibly_applied((yield make_remove_action(node))):
                members = remaining
                self._removed = tuple(sorted({*self._removed, node}))

    def _check_removal(
        self,
        node: NodeId,
        members: Sequence[NodeId],
        remaining: Sequence[NodeId],
        view: ClusterView,
    ) -> str:
        """Return why `node` must not be removed from the cluster now, or "" if it may be.

        `members` are the cluster's members before the removal, and `remaining` those after it.
        """
        if node not in members:
            return f"{node} is not a member"
        if len(remaining) < self._min_members:
            return (
                f"removing {node} would leave {len(remaining)} member(s), fewer than "
                f"{self._min_members}"
            )
        running = sum(view.is_running(member) for member in remaining)
        if running < len(remaining) // 2 + 1:
            return f"removing {node} would leave only {running} of {len(remaining)} members running"
        return ""

    def _grow(self, view: ClusterView) -> ActionGenerator:
        """Yield the actions that add back the running nodes that this fault removed."""
        self._skip_reason = fault_report.NOTHING_TO_HEAL
        for node in self._removed:
            if not view.is_running(node):
                self._skip_reason = f"{node} is not running"
            elif (yield from retry_action(make_add_action(node))).applied:
                self._removed = tuple(other for other in self._removed if other != node)
            else:  # Whatever blocks this node blocks the others too.
                return

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the completion of a nemesis operation that removed or re-added nodes.

        The completion lists those nodes. After a removal, it also lists the remaining members.

        A node that could not be added is retried by the next `grow` operation.
        """
        if op.f == "grow" and self._runs_programs:
            return self._programs.complete_rejoin(op, "membership", actions, results)
        actions, results = fault_report.select_by_type(actions, results, RunAdminOp)
        applied = fault_report.list_applied(actions, results)
        nodes = tuple(action.op.value for action in applied if isinstance(action, RunAdminOp))
        counts = fault_report.count_evidence(actions, results)
        if op.f == "grow":
            return fault_report.complete_stop(
                op,
                "membership",
                results,
                targets=nodes,
                skip_reason=self._skip_reason,
                evidence=counts,
            )
        remaining = next(
            (result.evidence["value"] for result in reversed(results) if result.applied), None
        )
        description = f"{' '.join(nodes)} out"
        if isinstance(remaining, list | tuple):
            description += f", {' '.join(map(str, remaining))} remaining"
        completion = fault_report.complete_start(
            op,
            "membership",
            results,
            targets=nodes,
            description=description,
            skip_reason=self._skip_reason,
            evidence=counts,
        )
        return self._programs.report_absent(completion)


# Counted at each kill, so that the checker can compare it with the actual wipes.
PENDING_WIPES = "to be wiped"


class KillAndWipeNemesis:
    """Kills nodes, and restarts them with empty disks.

    A member that forgets its votes and acknowledgments violates the assumptions of every replicated
    log, so even a correct one would lose writes. A killed node is therefore removed from the
    cluster, wiped, started, and added again. A node that cannot be removed restarts with its data.

    Args:
        reconfigure: If false, wipe nodes without changing the membership. This tests systems that
            detect a lost disk themselves.
        kill_nemesis: Replaces the default nemesis that kills and starts nodes.
        max_attempts: How many times a removal is attempted.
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
            self.required_actions = self.required_actions - {RunAdminOp}
            self.required_operations = frozenset()
        self._kill_nemesis = kill_nemesis or make_kill_nemesis()
        self._removed: tuple[NodeId, ...] = ()  # Only state machines.
        self._programs = ProgramMembers()
        self._runs_programs = False

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the actions for a nemesis operation that starts or heals this fault.

        A `kill` operation kills the targeted nodes. The healing operation wipes the disk of each
        killed node and restarts the node, one node at a time.
        """
        planned = self._kill_nemesis.plan_actions(op, view, rng)
        if op.f == "kill":
            return planned
        killed = [action.node for action in planned if isinstance(action, StartNode)]
        if not self._reconfigure:
            return [action for node in killed for action in (WipeNode(node), StartNode(node))]
        self._runs_programs = view.runs_programs
        if view.runs_programs:  # Another fault brings back the nodes that it has removed.
            return self._programs.rejoin([node for node in killed if node not in view.removed])
        return self._wipe_and_rejoin(killed, view)

    def _wipe_and_rejoin(self, killed: Sequence[NodeId], view: ClusterView) -> ActionGenerator:
        """Yield the actions that remove, wipe, restart and re-add each of the `killed` nodes.

        Also re-add running nodes whose earlier addition failed.
        """
        waiting = [node for node in self._removed if node in view.up]
        for node in killed:
            if (yield from self.remove_member(node, view)):
                yield WipeNode(node)
            if (yield StartNode(node)).applied and node in self._removed:
                yield from self._rejoin(node)
        for node in waiting:
            yield from self._rejoin(node)

    def remove_member(
        self, node: NodeId, view: ClusterView
    ) -> Generator[Action, ActionResult, bool]:
        """Yield the actions that remove `node` until the fault heals; return whether it is out."""
        # Remove it even if it does not appear to be a member, since the view may be stale.
        removal = yield from retry_action(make_remove_action(node), self._max_attempts)
        # The package that has already removed a node will add it back.
        was_removed = node in view.removed and node not in (view.members or view.nodes)
        if (
            not was_removed
            and node not in self._removed
            and fault_report.is_possibly_applied(removal)
        ):
            self._removed = (*self._removed, node)
        return removal.applied

    def _rejoin(self, node: NodeId) -> ActionGenerator:
        """Yield the action that adds `node` back to the cluster, retrying if it fails."""
        if (yield from retry_action(make_add_action(node))).applied:
            self._removed = tuple(other for other in self._removed if other != node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the completion of a nemesis operation that killed or restarted nodes.

        After a kill, the completion lists the killed nodes. After a restart, it also counts the
        nodes that were removed from the cluster, wiped, and added back.
        """
        inner_actions, inner_results = fault_report.select_by_type(
            actions, results, KillNode, StartNode
        )
        inner_completion = self._kill_nemesis.complete_op(op, inner_actions, inner_results)
        counts = fault_report.count_evidence(actions, results)
        if op.f == "kill":
            return fault_report.replace_evidence(
                self._programs.report_absent(inner_completion),
                {**counts, PENDING_WIPES: counts.get("killed", 0)},
            )
        targets = inner_completion.value.get("targets", ())
        fault = inner_completion.value["fault"]
        if self._runs_programs:
            return self._programs.complete_rejoin(op, fault, actions, results)
        return fault_report.complete_stop(op, fault, results, targets=targets, evidence=counts)


BEGIN_MOVE = "begin-move"
FINISH_MOVE = "move-range"
SLOT_COUNT = 64  # Keys hash into slots, and a move transfers a contiguous range of them.


class ShardMoveNemesis:
    """Moves a range of at least `min_slots` slots to a random shard.

    `start-move` only begins the move, so that other faults can overlap with it. `stop-move` waits
    for it to finish, and also moves the rest of a range that spanned several shards.
    """

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = frozenset({BEGIN_MOVE, FINISH_MOVE})

    def __init__(self, *, shards: int = 2, min_slots: int = 8) -> None:
        self._shards = shards
        self._min_slots = min_slots
        self._moving: tuple[int, int, int] | None = None  # (first slot, last slot, target shard)
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Return the actions that begin moving hash slots to another shard, or finish the move."""
        return self._begin_move(rng) if op.f == "start-move" else self._finish_move()

    def _begin_move(self, rng: Random) -> ActionGenerator:
        """Yield the actions that begin moving a random range of hash slots to another shard."""
        self._skip_reason = "the previous move has not finished"
        size = rng.randint(self._min_slots, max(self._min_slots, SLOT_COUNT // 2))
        first = rng.randint(0, SLOT_COUNT - size)
        for shard in rng.sample(range(self._shards), self._shards):
            if self._moving is not None:
                return
            move = (first, first + size - 1, shard)
            result = yield _make_move_action(BEGIN_MOVE, move)
            self._skip_reason = f"slots {first} to {move[1]} are in shard {shard} already"
            if result.evidence.get("value") != []:  # The move has begun, or still may.
                self._moving = move

    def _finish_move(self) -> ActionGenerator:
        """Yield the action that waits for the current move of hash slots to finish, if any."""
        self._skip_reason = fault_report.NOTHING_TO_HEAL
        if (
            self._moving is not None
            and (yield _make_move_action(FINISH_MOVE, self._moving)).applied
        ):
            self._moving = None

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report which hash slots began to move between which shards, or that the move finished.

        A move that could not be finished is retried by the next `stop-move`.
        """
        begun = [
            result.evidence["value"]
            for result in results
            if result.applied and result.evidence.get("value")
        ]
        if op.f == "stop-move":
            evidence = {"moved": 1} if any(result.applied for result in results) else {}
            return fault_report.complete_stop(
                op,
                "move-shards",
                results,
                targets=(),
                skip_reason=self._skip_reason,
                evidence=evidence,
            )
        description = "slots {} to {} from chain {} to {}".format(*begun[-1]) if begun else ""
        reported = [
            result for result in results if not result.applied or result.evidence.get("value")
        ]
        return fault_report.complete_start(
            op,
            "move-shards",
            reported,
            targets=(),
            description=description,
            skip_reason=self._skip_reason,
            evidence={},
        )


def _make_move_action(f: str, move: Sequence[int]) -> RunAdminOp:
    return RunAdminOp(invoke(f, list(move), process=NEMESIS))


def declare_membership_changes(nemesis: Nemesis, *op_names: str) -> FaultConflicts:
    """Declare that these operations change the members, if `nemesis` uses admin operations."""
    if not nemesis.required_operations:
        return FaultConflicts()
    return FaultConflicts("members", op_names)


class KillOptions(TargetedOptions):
    """Kill nodes with SIGKILL, and restart them when the fault ends.

    Attributes:
        wipe: Restart with an empty disk. The node is removed from the cluster before the wipe,
            and added again afterwards.
        silent_wipe: Restart with an empty disk, without any change of membership.
    """

    wipe: bool = False
    silent_wipe: bool = False


def kill_fault(options: KillOptions) -> FaultDefinition:
    """Define the `kill` fault, which kills nodes and restarts them, optionally wiped."""
    nemesis = (
        KillAndWipeNemesis(reconfigure=not options.silent_wipe)
        if options.wipe or options.silent_wipe
        else make_kill_nemesis()
    )
    # The kill happens on time. Only healing waits, because it replaces the wiped members.
    conflicts = declare_membership_changes(nemesis, "start")
    return FaultDefinition(nemesis, catalog.KILL, conflicts=conflicts)


class MembershipOptions(TargetedOptions):
    """Remove members from the cluster, and add them again when the fault ends.

    Attributes:
        min_members: The number of members that always remain.
    """

    min_members: Annotated[int, Meta(ge=1)] = 2


def membership_fault(options: MembershipOptions) -> FaultDefinition:
    """Define the `membership` fault, which removes cluster members and adds them back."""
    nemesis = MembershipNemesis(min_members=options.min_members)
    conflicts = declare_membership_changes(nemesis, "shrink", "grow")
    return FaultDefinition(nemesis, catalog.MEMBERSHIP, conflicts=conflicts)


class MoveShardsOptions(FaultOptions):
    """Move ranges of keys between shards.

    Attributes:
        shards: The number of shards that a range may move to.
        slots: The minimum size of a range, out of 64 hash slots.
    """

    shards: Annotated[int, Meta(ge=1)] = 2
    slots: Annotated[int, Meta(ge=1, le=SLOT_COUNT)] = 8


def move_shards_fault(options: MoveShardsOptions) -> FaultDefinition:
    """Define the `move-shards` fault, which moves ranges of keys between shards."""
    nemesis = ShardMoveNemesis(shards=options.shards, min_slots=options.slots)
    conflicts = FaultConflicts("shards", ("start-move", "stop-move"))
    return FaultDefinition(nemesis, catalog.MOVE_SHARDS, conflicts=conflicts)
