"""The `transfer` fault: ask the leader to hand over to another member."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import TRANSFER, Action, ActionResult, ClusterView, RunAdminOp
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.options import FaultConflicts, FaultDefinition, TargetedOptions


class LeadershipTransferNemesis:
    """Transfers the leadership. The fault lasts until the request completes."""

    required_actions: frozenset[type] = frozenset({RunAdminOp})
    required_operations = frozenset({TRANSFER})

    def __init__(self) -> None:
        self._skip_reason = ""

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return a transfer to each target in turn. The end of the fault needs no action."""
        if op.f != "start-transfer":
            return []
        view = target.narrow_to_service(op, view)
        successors = set(view.members or view.nodes) - set(view.nodes_with_role("leader"))
        if view.runs_programs:
            successors -= view.removed
        nodes, self._skip_reason = target.select_nodes(op, view, rng, successors.__contains__)
        if nodes:
            self._skip_reason = f"{nodes[0]} is the leader already, or is not a member"
        return [
            RunAdminOp(invoke(TRANSFER, node, process=NEMESIS))
            for node in nodes
            if node in successors
        ]

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes that became the leader."""
        if op.f != "start-transfer":
            return fault_report.complete_stop(op, TRANSFER, results, targets=())
        leaders = [str(result.evidence["value"]) for result in results if result.applied]
        completion = fault_report.complete_start(
            op,
            TRANSFER,
            results,
            targets=leaders,
            description=f"to {' '.join(leaders)}",
            skip_reason=self._skip_reason,
            evidence=fault_report.count_evidence(actions, results),
        )
        return fault_report.mark_unconfirmed(completion, results)


class TransferOptions(TargetedOptions):
    """Transfer the leadership to another member, as an operator does before maintenance."""


def transfer_fault(options: TransferOptions) -> FaultDefinition:
    """Define the `transfer` fault, which makes another member the leader."""
    return FaultDefinition(
        LeadershipTransferNemesis(),
        catalog.TRANSFER,
        default_duration=0,
        conflicts=FaultConflicts("leader", ("start-transfer", "stop-transfer")),
    )
