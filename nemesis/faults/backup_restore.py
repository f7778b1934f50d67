"""The `restore` fault: take a backup, and later restart the cluster from it."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Duration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    Action,
    ActionResult,
    Backup,
    ClusterView,
    KillNode,
    RestoreBackup,
    StartNode,
    TerminateNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.membership import ActionGenerator
from weaklink.nemesis.faults.options import FaultConflicts, FaultDefinition, TargetedOptions


class BackupRestoreNemesis:
    """Takes a backup on one node (`backup`), and restarts all nodes from it (`restore`).

    Nodes that fail to start are retried by the next `restore`.

    Before a restore, each node has `grace_period` to exit on SIGTERM.
    """

    required_actions: frozenset[type] = frozenset(
        {Backup, TerminateNode, KillNode, RestoreBackup, StartNode}
    )
    required_operations: frozenset[str] = frozenset()

    def __init__(self, grace_period: Nanos) -> None:
        self._grace_period = grace_period
        self._nodes: tuple[NodeId, ...] = ()  # The nodes of the service that was backed up.
        self._stopped: tuple[NodeId, ...] = ()
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Take a backup on one of the targets, or restore the last backup."""
        if op.f == "backup":
            return self._backup(op, view, rng)
        return self._restore(view)

    def _backup(self, op: Op, view: ClusterView, rng: Random) -> ActionGenerator:
        """Yield the action that takes a backup on one of the nodes that `op` targets."""
        nodes, self._skip_reason = target.select_running_nodes(op, view, rng)
        for node in rng.sample(nodes, min(len(nodes), 1)):
            if (yield Backup(node)).applied:
                self._nodes = view.nodes

    def _restore(self, view: ClusterView) -> ActionGenerator:
        """Yield the actions that stop the backed-up nodes, restore their data and restart them."""
        nodes = self._nodes
        self._nodes = ()
        for node in nodes:
            if node in view.up:
                if node in view.paused:
                    yield KillNode(node)  # A paused node cannot shut down gracefully.
                else:
                    yield TerminateNode(node, self._grace_period)

        for node in nodes:
            result = yield RestoreBackup(node)
            if not result.applied:
                break

        self._stopped = (*self._stopped, *(node for node in nodes if node in view.up))
        for node in self._stopped:
            is_last = node == self._stopped[-1]
            result = yield StartNode(node, wait_until_ready=is_last)
            if result.applied:
                self._stopped = tuple(other for other in self._stopped if other != node)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the node that took the backup, or the nodes that restarted from it."""
        applied = fault_report.list_applied(actions, results)
        nodes = tuple(action.node for action in applied if isinstance(action, Backup | StartNode))
        if op.f == "restore":
            return fault_report.complete_stop(op, "restore", results, targets=nodes)
        description = f"of {' '.join(nodes)}"
        return fault_report.complete_start(
            op,
            "restore",
            results,
            targets=nodes,
            description=description,
            skip_reason=self._skip_reason,
        )


class RestoreOptions(TargetedOptions):
    """Take a backup on one target, and restart all nodes from it when the fault ends.

    Attributes:
        grace_period: How long a node may take to exit before it is killed.
    """

    grace_period: Duration = 10 * SECOND


def restore_fault(options: RestoreOptions) -> FaultDefinition:
    """Define the `restore` fault, which takes a backup and later restarts all nodes from it."""
    # All nodes must stay down until they have the backup.
    conflicts = FaultConflicts(exclusive_ops=("restore",))
    return FaultDefinition(
        BackupRestoreNemesis(options.grace_period),
        catalog.RESTORE,
        conflicts=conflicts,
    )
