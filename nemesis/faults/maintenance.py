"""The `maintenance` fault: run one of the system's routine tasks, such as compaction."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import MAINTENANCE, Action, ActionResult, ClusterView, RunAdminOp
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.options import FaultDefinition, TargetedOptions

START = "start-maintenance"


class MaintenanceNemesis:
    """Runs a task on each target in turn. The fault lasts until the last one has finished."""

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = frozenset({MAINTENANCE})

    def __init__(self, task: str) -> None:
        self._task = task
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return a request for each target. The end of the fault needs no action."""
        if op.f != START:
            return []
        nodes, self._skip_reason = target.select_running_nodes(op, view, rng)
        return [
            RunAdminOp(invoke(MAINTENANCE, node, key=self._task, process=NEMESIS)) for node in nodes
        ]

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes on which the task succeeded."""
        if op.f != START:
            return fault_report.complete_stop(op, MAINTENANCE, results, targets=())
        applied = fault_report.list_applied(actions, results)
        nodes = [action.op.value for action in applied if isinstance(action, RunAdminOp)]
        completion = fault_report.complete_start(
            op,
            MAINTENANCE,
            results,
            targets=nodes,
            description=f"{self._task} on {' '.join(nodes)}",
            skip_reason=self._skip_reason,
            evidence=fault_report.count_evidence(actions, results),
        )
        return fault_report.mark_unconfirmed(completion, results)


class MaintenanceOptions(TargetedOptions):
    """Run one of the system's maintenance tasks on a node, while the clients continue.

    Attributes:
        task: The name of the task, such as `compact`.
    """

    task: str


def maintenance_fault(options: MaintenanceOptions) -> FaultDefinition:
    """Define the `maintenance` fault, which runs a named task on its targets."""
    nemesis = MaintenanceNemesis(options.task)
    return FaultDefinition(nemesis, catalog.MAINTENANCE, default_duration=0)
