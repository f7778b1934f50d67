"""Disk faults: slow syncs, full disks, I/O errors, corruption, and lost or torn unsynced writes.

SIGKILL ends a process, but the operating system keeps what it wrote, synced or not. `lose-unsynced`
and `torn-write` model a power failure instead: the harness knows how much of the node's file was
synced, and truncates the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.options import Count, OptionError, Period
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    DISK_FAILING,
    DISK_FULL,
    DISK_SLOW,
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    CorruptRecord,
    FailDiskCalls,
    FillDisk,
    HealDisk,
    KillNode,
    PowerFailure,
    SlowDisk,
    StagedPlan,
    StartNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.base import NodeFaultNemesis, get_action_nodes
from weaklink.nemesis.faults.membership import (
    MAX_ATTEMPTS,
    ActionGenerator,
    KillAndWipeNemesis,
    declare_membership_changes,
)
from weaklink.nemesis.faults.options import FaultDefinition, TargetedOptions
from weaklink.nemesis.faults.process import ProcessNemesis
from weaklink.nemesis.runtime.chain_guard import CHAIN_ROLES

HEAL_DISK = "heal-disk"


class DiskNemesis(NodeFaultNemesis):
    """Makes disks slow, full or failing. Healing also restarts nodes that exited as a result."""

    def __init__(
        self,
        start_f: str,
        disk_fault: str,
        make_action: Callable[[NodeId], Action],
        description: str,
    ) -> None:
        required_actions = {type(make_action("n1")), HealDisk}
        if disk_fault != DISK_SLOW:
            required_actions.add(StartNode)  # A node may exit when it cannot write.
        super().__init__("disk", start_f, frozenset(required_actions), description)
        self._disk_fault = disk_fault
        self._make_action = make_action
        self._crashed: tuple[NodeId, ...] = ()

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Inject the fault on the targets' disks, or heal all disks that it affects."""
        if op.f != self._start_f:
            heals = [HealDisk(node, self._disk_fault) for node in self._affected]
            return StagedPlan(heals, self._restart_crashed)
        faulty = {node for node, fault in view.node_faults if fault == self._disk_fault}
        nodes, self.skip_reason = target.select_nodes(
            op, view, rng, lambda node: node in view.up - faulty
        )
        return [self._make_action(node) for node in nodes]

    def _restart_crashed(self, heals: Sequence[ActionResult]) -> ActionGenerator:
        """Yield the actions that restart the nodes that exited because they could not write."""
        for node, result in zip(self._affected, heals, strict=True):
            if result.evidence.get("ended"):
                self._crashed = (*self._crashed, node)
        for node in self._crashed:
            yield StartNode(node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes whose disks were made faulty, or were healed.

        A report of healing includes each disk's counters, which show that the fault had an effect.
        """
        if op.f == self._start_f:
            return super().complete_op(op, actions, results)
        applied = fault_report.list_applied(actions, results)
        healed = get_action_nodes([action for action in applied if isinstance(action, HealDisk)])
        started = get_action_nodes([action for action in applied if isinstance(action, StartNode)])
        self._affected = tuple(node for node in self._affected if node not in healed)
        self._crashed = tuple(node for node in self._crashed if node not in started)
        return fault_report.complete_stop(op, "disk", results, targets=healed or started)


def make_slow_disk_nemesis(delay: Nanos) -> DiskNemesis:
    """Return a nemesis that delays each sync by `delay`."""
    return DiskNemesis(
        "slow-disk",
        DISK_SLOW,
        lambda node: SlowDisk(node, delay),
        f"syncs +{format_duration(delay)}",
    )


def make_fill_disk_nemesis() -> DiskNemesis:
    """Return a nemesis that fills disks, so that a node crashes on its next write."""
    return DiskNemesis("fill-disk", DISK_FULL, FillDisk, "full")


def make_lose_unsynced_nemesis() -> ProcessNemesis:
    """Return a nemesis that kills nodes and discards their unsynced writes."""
    return ProcessNemesis("disk", "lose-unsynced", PowerFailure, StartNode, "lost unsynced writes")


def make_torn_write_nemesis() -> ProcessNemesis:
    """Return a nemesis that kills nodes and keeps only a part of their unsynced writes."""
    return ProcessNemesis(
        "disk", "torn-write", lambda node: PowerFailure(node, torn=True), StartNode, "torn"
    )


def _has_chains(view: ClusterView) -> bool:
    return any(role.name in CHAIN_ROLES for role in view.roles.values())


class CorruptionNemesis:
    """Kills a node and corrupts one of its stored records.

    The node detects the corruption by a checksum when it starts, and must refuse to start. Starting
    from the intact prefix would be unsafe: the corrupt record and those after it hold votes and
    entries that the node has acknowledged, so it could vote twice or retract an entry that a
    majority relies on. The fault is therefore healed like a lost disk (KillAndWipeNemesis): the
    node is removed, wiped, and added again as a new member.

    With `last_record`, the last record is corrupted instead. A checksum cannot distinguish that
    from a torn write that was never acknowledged, so the node drops the record and restarts with
    its disk. No replicated log that trusts its disk is certain to survive this (Alagappan et al.,
    "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).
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
        """Return the actions that kill the targets and corrupt a record on each, or heal them.

        Unless the `last_record` option is set, each corrupted node is restarted immediately, to
        check that it detects the corruption and exits.
        """
        if op.f == HEAL_DISK:
            if self._last_record:
                return self._kill_nemesis.plan_actions(op, view, rng)
            return self._wipe_nemesis.plan_actions(op, view, rng)
        kills = self._kill_nemesis.plan_actions(op, view, rng)
        nodes = [action.node for action in kills if isinstance(action, KillNode)]
        victims = nodes if self._last_record else self._limit_to_minority(nodes, view)
        return StagedPlan(
            [KillNode(node) for node in victims], partial(self._corrupt, victims, view, rng)
        )

    def _limit_to_minority(self, nodes: Sequence[NodeId], view: ClusterView) -> Sequence[NodeId]:
        """Return those of `nodes` that can be corrupted without losing the majority.

        A corrupted node can rejoin the cluster only if a majority is running to add it back. Nodes
        that are not replicas are never returned.
        """
        replicas = [node for node in nodes if node in view.nodes]
        down_count = sum(node not in view.up for node in view.nodes)
        tolerated_failures = (len(view.nodes) - 1) // 2 - down_count
        if nodes and not replicas:
            self._kill_nemesis.skip_reason = (
                f"{' '.join(nodes)} is not a replica, so it could not rejoin the cluster after "
                "its disk was corrupted"
            )
        elif replicas and tolerated_failures <= 0:
            self._kill_nemesis.skip_reason = (
                "too few other nodes are running for a corrupted node to rejoin"
            )
        return replicas[: max(0, tolerated_failures)]

    def _corrupt(
        self, nodes: Sequence[NodeId], view: ClusterView, rng: Random, kills: Sequence[ActionResult]
    ) -> ActionGenerator:
        """Yield the actions that corrupt a stored record of each killed node, and restart it.

        With the `last_record` option, a corrupted node is not restarted here. The node stays down
        until the fault is healed.

        A node of a chain is removed before it is corrupted. Until then, other faults can still make
        it the chain's last node.
        """
        removes_first = bool(self.required_operations) and _has_chains(view)
        for node, kill in zip(nodes, kills, strict=True):
            if not kill.applied:
                continue
            if removes_first and not (yield from self._wipe_nemesis.remove_member(node, view)):
                yield StartNode(node)
                continue
            result = yield CorruptRecord(node, rng.random(), self._last_record)
            if not self._last_record or not result.applied:
                yield StartNode(node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes that were corrupted or healed.

        A report of corruption counts the corrupted nodes, and those that then refused to start.
        """
        if op.f == HEAL_DISK:
            inner = self._kill_nemesis if self._last_record else self._wipe_nemesis
            return inner.complete_op(op, actions, results)

        applied = fault_report.list_applied(actions, results)
        damaged = tuple(action.node for action in applied if isinstance(action, CorruptRecord))
        restarted = {action.node for action in applied if isinstance(action, StartNode)}

        # Tell the kill nemesis which nodes it must restart later.
        kills = []
        kill_results = []
        for action, result in zip(actions, results, strict=True):
            if isinstance(action, KillNode) and result.applied and action.node not in restarted:
                kills.append(action)
                kill_results.append(result)
        self._kill_nemesis.complete_op(op, kills, kill_results)

        evidence = fault_report.count_evidence(actions, results)
        _, reported = fault_report.select_by_type(actions, results, CorruptRecord)
        if not reported:
            reported = [result for result in results if not result.applied]
        suffix = "last record damaged" if self._last_record else "record damaged"
        description = " ".join((*damaged, suffix))
        return fault_report.complete_start(
            op,
            "disk",
            reported,
            targets=damaged,
            description=description,
            skip_reason=self._kill_nemesis.skip_reason,
            evidence=evidence,
        )


class SlowDiskOptions(TargetedOptions):
    """Delay every sync to disk.

    Attributes:
        delay: The additional time that each sync takes.
    """

    delay: Period = 20 * MS


def slow_disk_fault(options: SlowDiskOptions) -> FaultDefinition:
    """Define the `slow-disk` fault, which delays every sync to disk."""
    return FaultDefinition(make_slow_disk_nemesis(options.delay), catalog.SLOW_DISK)


class FillDiskOptions(TargetedOptions):
    """Fill disks. A node that crashes on a write is restarted when the fault ends."""


def fill_disk_fault(options: FillDiskOptions) -> FaultDefinition:
    """Define the `fill-disk` fault, which makes writes fail for lack of space."""
    return FaultDefinition(make_fill_disk_nemesis(), catalog.FILL_DISK)


class IoErrorOptions(TargetedOptions):
    """Make writes or syncs fail with EIO. A node that then exits is restarted when the fault ends.

    Attributes:
        call: The calls that fail. A failed `write` changes nothing. After a failed `sync`, no later
            sync stores the data, although the node can read it until it restarts.
        files: A glob that matches a file's name, or its path relative to the data directory.
        count: How many calls fail on each node. By default, all do until the fault ends.
    """

    call: Literal["sync", "write"] = "sync"
    files: Annotated[str, Meta(max_length=1000)] = "*"
    count: Count | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid option of the fault."""
        yield from super().find_errors()
        yield from check_data_glob(self.files)


def check_data_glob(files: str) -> Iterator[OptionError]:
    """Yield an error if a fault's option `files` can match no path in a data directory."""
    if {"", ".", "..", "{data}"}.intersection(files.split("/")):
        message = 'expected a glob relative to the data directory, such as "wal/*.log"'
        yield OptionError(("files",), message)


def io_error_fault(options: IoErrorOptions) -> FaultDefinition:
    """Define the `io-error` fault, which makes the writes or syncs of some files fail."""
    nemesis = DiskNemesis(
        catalog.IO_ERROR.name,
        DISK_FAILING,
        lambda node: FailDiskCalls(node, options.call, options.files, options.count),
        f"{options.call}s of {options.files} fail",
    )
    return FaultDefinition(nemesis, catalog.IO_ERROR)


class LoseUnsyncedOptions(TargetedOptions):
    """Kill nodes and discard their unsynced writes, as a power failure does."""


def lose_unsynced_fault(options: LoseUnsyncedOptions) -> FaultDefinition:
    """Define the `lose-unsynced` fault, which kills nodes and drops their unsynced writes."""
    return FaultDefinition(make_lose_unsynced_nemesis(), catalog.LOSE_UNSYNCED)


class TornWriteOptions(TargetedOptions):
    """Kill nodes and keep only a part of their unsynced writes."""


def torn_write_fault(options: TornWriteOptions) -> FaultDefinition:
    """Define the `torn-write` fault, which kills nodes in the middle of a write."""
    return FaultDefinition(make_torn_write_nemesis(), catalog.TORN_WRITE)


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
    """Define the `corrupt` fault, which kills nodes and corrupts a stored record."""
    nemesis = CorruptionNemesis(reconfigure=not options.silent_wipe, last_record=options.last)
    conflicts = declare_membership_changes(nemesis, HEAL_DISK)
    return FaultDefinition(nemesis, catalog.CORRUPT, conflicts=conflicts)
