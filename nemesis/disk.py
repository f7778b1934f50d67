"""Faults of disks: slow syncs, no room, and kills that lose or tear what was not synced.

A kill (SIGKILL) takes a process away, and leaves what it had written to the machine, synced or not.
`lose-unsynced` and `torn-write` take away from the node's file what was not synced, which is a
model of a power cut: the harness knows up to where it was synced, and cuts the file there.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.options import Period
from weaklink.harness.contracts.nemesis import (
    DISK_FULL,
    DISK_SLOW,
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    CorruptRecord,
    FillDisk,
    HealDisk,
    KillNode,
    PowerFailure,
    SlowDisk,
    StartNode,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion, target
from weaklink.nemesis.base import NodeFaultNemesis, get_action_nodes
from weaklink.nemesis.membership import MAX_ATTEMPTS, ActionGenerator, KillAndWipeNemesis
from weaklink.nemesis.options import FaultDefinition, TargetedOptions
from weaklink.nemesis.process import ProcessNemesis

HEAL_DISK = "mend-disk"


class DiskNemesis(NodeFaultNemesis):
    """slow-disk or fill-disk, and mend-disk: which mends each disk that it broke, and starts a node
    that has ended since its disk was full."""

    def __init__(
        self,
        start_f: str,
        disk_fault: str,
        make_action: Callable[[NodeId], Action],
        description: str,
    ) -> None:
        required_actions = frozenset(
            {type(make_action("n1")), HealDisk, *([StartNode] if disk_fault == DISK_FULL else [])}
        )
        super().__init__("disk", start_f, required_actions, description)
        self._disk_fault, self._make_action = disk_fault, make_action
        self._crashed: tuple[NodeId, ...] = ()

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Break the disks of the targets; or mend all that it broke."""
        if op.f != self._start_f:
            return self._heal(view)
        faulty = {node for node, fault in view.node_faults if fault == self._disk_fault}
        nodes, self.skip_reason = target.select_nodes(
            op, view, rng, lambda n: n in view.up - faulty
        )
        return [self._make_action(node) for node in nodes]

    def _heal(self, view: ClusterView) -> ActionGenerator:
        for node in self._affected:
            result = yield HealDisk(node, self._disk_fault)
            if result.evidence.get("ended"):
                self._crashed = (*self._crashed, node)
        for node in self._crashed:
            yield StartNode(node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed; healed with what the disks counted, once the nodes are up again."""
        if op.f == self._start_f:
            return super().complete_op(op, actions, results)
        pairs = list(zip(actions, results, strict=True))
        healed = get_action_nodes([a for a, r in pairs if r.applied and isinstance(a, HealDisk)])
        started = get_action_nodes([a for a, r in pairs if r.applied and isinstance(a, StartNode)])
        self._affected = tuple(node for node in self._affected if node not in healed)
        self._crashed = tuple(node for node in self._crashed if node not in started)
        return completion.complete_stop(op, "disk", results, targets=healed or started)


def make_slow_disk_nemesis(delay: Nanos) -> DiskNemesis:
    """The fault that delays each sync."""
    return DiskNemesis(
        "slow-disk",
        DISK_SLOW,
        lambda node: SlowDisk(node, delay),
        f"syncs +{format_duration(delay)}",
    )


def make_fill_disk_nemesis() -> DiskNemesis:
    """The fault that fills a disk: a node that has to write then ends."""
    return DiskNemesis("fill-disk", DISK_FULL, FillDisk, "full")


def make_lose_unsynced_nemesis() -> ProcessNemesis:
    """A kill that loses what was not synced; the nodes start when the disk is mended."""
    return ProcessNemesis(
        "disk", "lose-unsynced", PowerFailure, StartNode, "lost what was not synced"
    )


def make_torn_write_nemesis() -> ProcessNemesis:
    """A kill that leaves a part of what was not synced, which ends within a record."""
    return ProcessNemesis(
        "disk", "torn-write", lambda node: PowerFailure(node, torn=True), StartNode, "torn"
    )


class CorruptionNemesis:
    """corrupt: kill a node, damage a record, and see it refuse to start; and mend-disk, which
    brings it back with an empty disk, or (with `last`) as it is.

    A node finds that out when it starts, by the record's checksum, and must not start then. To
    start from the intact records before it would not be sound: the damaged one, and all behind it,
    hold votes and entries that the node has told others of; it would vote twice, or take back what
    a majority has counted on. So the disk is mended as a lost one is (KillAndWipe): the node is
    removed, its disk wiped, and it comes in again as a new member.

    The last record is another matter: a checksum cannot tell a record that was damaged from one
    that was torn when the node was killed, and which nobody was told of. It is dropped, and the
    node starts. With `last` this is what happens: no replicated log that believes its disk survives
    that for certain (Alagappan et al., Protocol-Aware Recovery for Consensus-Based Storage, FAST
    2018).
    """

    def __init__(self, *, reconfigure: bool = True, last_record: bool = False) -> None:
        self._last_record = last_record
        kill_nemesis = ProcessNemesis("disk", "corrupt", KillNode, StartNode)
        self._wipe_nemesis = KillAndWipeNemesis(
            reconfigure=reconfigure, kill_nemesis=kill_nemesis, max_attempts=MAX_ATTEMPTS
        )
        self._kill_nemesis = kill_nemesis
        self.required_operations: frozenset[str] = (
            frozenset() if last_record else self._wipe_nemesis.required_operations
        )
        required_actions = (
            frozenset({KillNode, StartNode}) if last_record else self._wipe_nemesis.required_actions
        )
        self.required_actions: frozenset[type] = required_actions | {CorruptRecord}

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Kill the targets; then damage a record on each node that is down. A node whose damaged
        record is not the last one tries to start, in vain."""
        if op.f == HEAL_DISK:
            return (
                self._kill_nemesis.plan_actions(op, view, rng)
                if self._last_record
                else self._wipe_nemesis.plan_actions(op, view, rng)
            )
        kills = self._kill_nemesis.plan_actions(op, view, rng)
        nodes = [action.node for action in kills if isinstance(action, KillNode)]
        return self._corrupt(
            nodes if self._last_record else self._limit_to_minority(nodes, view), rng
        )

    def _limit_to_minority(self, nodes: Sequence[NodeId], view: ClusterView) -> Sequence[NodeId]:
        """The replicas among these nodes, but so few that a majority of the others runs: a damaged
        node can only come back if that majority takes it in."""
        replicas = [node for node in nodes if node in view.nodes]
        tolerated_failures = (len(view.nodes) - 1) // 2 - sum(
            node not in view.up for node in view.nodes
        )
        if nodes and not replicas:
            self._kill_nemesis.skip_reason = (
                f"{' '.join(nodes)} is no replica: it could not come in again"
            )
        elif replicas and tolerated_failures <= 0:
            self._kill_nemesis.skip_reason = "too few others run, which have to take it in again"
        return replicas[: max(0, tolerated_failures)]

    def _corrupt(self, nodes: Sequence[NodeId], rng: Random) -> ActionGenerator:
        for node in nodes:
            if not (yield KillNode(node)).applied:
                continue
            result = yield CorruptRecord(node, rng.random(), self._last_record)
            if not self._last_record or not result.applied:
                yield StartNode(node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed where a record was damaged, with counts of damaged nodes and of nodes that
        would not start; healed as after a lost disk."""
        if op.f == HEAL_DISK:
            inner = self._kill_nemesis if self._last_record else self._wipe_nemesis
            return inner.complete_op(op, actions, results)
        pairs = list(zip(actions, results, strict=True))
        damaged = tuple(a.node for a, r in pairs if isinstance(a, CorruptRecord) and r.applied)
        up = {a.node for a, r in pairs if isinstance(a, StartNode) and r.applied}
        kills = [
            (a, r) for a, r in pairs if isinstance(a, KillNode) and r.applied and a.node not in up
        ]
        # it holds these now
        self._kill_nemesis.complete_op(op, [a for a, _ in kills], [r for _, r in kills])
        evidence = completion.sum_evidence(results)
        reported = [r for a, r in pairs if isinstance(a, CorruptRecord)] or [r for _, r in pairs]
        suffix = "last record damaged" if self._last_record else "record damaged"
        description = " ".join((*damaged, suffix))
        return completion.complete_start(
            op, "disk", reported, targets=damaged, description=description, skip_reason=self._kill_nemesis.skip_reason, evidence=evidence
        )  # fmt: skip


class SlowDiskOptions(TargetedOptions):
    """Delay every sync to disk.

    Attributes:
        delay: The additional time that each sync takes.
    """

    delay: Period = 20 * MS


def slow_disk_fault(options: SlowDiskOptions) -> FaultDefinition:
    return FaultDefinition(make_slow_disk_nemesis(options.delay), "slow-disk", HEAL_DISK)


class FillDiskOptions(TargetedOptions):
    """Fill disks. A node that crashes on a write is restarted when the fault ends."""


def fill_disk_fault(options: FillDiskOptions) -> FaultDefinition:
    return FaultDefinition(make_fill_disk_nemesis(), "fill-disk", HEAL_DISK)


class LoseUnsyncedOptions(TargetedOptions):
    """Kill nodes and discard their unsynced writes, as a power failure does."""


def lose_unsynced_fault(options: LoseUnsyncedOptions) -> FaultDefinition:
    return FaultDefinition(make_lose_unsynced_nemesis(), "lose-unsynced", HEAL_DISK)


class TornWriteOptions(TargetedOptions):
    """Kill nodes and keep a torn prefix of their unsynced writes."""


def torn_write_fault(options: TornWriteOptions) -> FaultDefinition:
    return FaultDefinition(make_torn_write_nemesis(), "torn-write", HEAL_DISK)


class CorruptOptions(TargetedOptions):
    """Kill nodes and corrupt a stored record, then restart them with empty disks.

    Attributes:
        silent_wipe: Wipe a node's disk without removing the node from the cluster first.
        last: Corrupt the last record, which a node cannot distinguish from a torn write. The
            node then restarts with its disk.
    """

    silent_wipe: bool = False
    last: bool = False


def corrupt_fault(options: CorruptOptions) -> FaultDefinition:
    return FaultDefinition(
        CorruptionNemesis(reconfigure=not options.silent_wipe, last_record=options.last),
        "corrupt",
        HEAL_DISK,
    )
