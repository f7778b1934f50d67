"""The `replace` fault: swap members for new ones, as when a machine is retired."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    PREPARE_JOIN,
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    KillNode,
    RunAdminOp,
    StartNode,
    TerminateNode,
    WipeNode,
)
from weaklink.nemesis.faults import fault_report, target
from weaklink.nemesis.faults.membership import MEMBERSHIP_OPS, declare_membership_changes
from weaklink.nemesis.faults.options import FaultDefinition
from weaklink.nemesis.faults.program_members import ProgramMembers
from weaklink.nemesis.faults.rolling_restart import (
    DEFAULT_DOWNTIME,
    RollingNemesis,
    RollingOptions,
    make_restart_nemesis,
)

MIN_MEMBERS = 3
TOO_FEW_MEMBERS = (
    f"`replace` requires at least {MIN_MEMBERS} members: it stops one, and the others must be a "
    "majority to replace it"
)


class ReplaceNemesis:
    """Stops nodes (`replace`), and swaps each for a new member (`replaced`).

    The new member has the same name and an empty disk. A node that the cluster does not remove,
    perhaps because of another fault, restarts with its data. No node is stopped while another one
    is down, because such nodes could add up to a majority, which the cluster could never replace.

    A node has `grace_period` to exit on SIGTERM before it is killed.
    """

    required_actions: frozenset[type] = frozenset(
        {TerminateNode, KillNode, RunAdminOp, WipeNode, StartNode}
    )
    required_operations = MEMBERSHIP_OPS | {PREPARE_JOIN}

    def __init__(self, grace_period: Nanos) -> None:
        self._restart = make_restart_nemesis(grace_period, "replace")
        self._members = ProgramMembers()

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the actions for one of the two steps of a node replacement.

        A "replace" operation stops the target nodes. The operation that ends the fault starts new,
        empty members in their place.
        """
        view = target.narrow_to_service(op, view)
        planned = self._restart.plan_actions(op, view, rng)
        if op.f == "replace":
            if len(set(view.members or view.nodes) - view.removed) < MIN_MEMBERS:
                self._restart.skip_reason = TOO_FEW_MEMBERS
                return ()
            down = [
                node for node in view.nodes if node not in view.up or node in view.in_transition
            ]
            if down:
                self._restart.skip_reason = f"no member is replaced while {down[0]} is down"
            return () if down else planned
        nodes = [start.node for start in planned if isinstance(start, StartNode)]
        return self._members.rejoin([node for node in nodes if node not in view.removed])

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Build the history entry that completes one step of a node replacement.

        For a "replace" operation, the entry lists the nodes that were stopped. For the operation
        that ends the fault, it lists the new members and how many files were wiped.
        """
        inner_actions, inner_results = fault_report.select_by_type(
            actions, results, TerminateNode, StartNode
        )
        inner_completion = self._restart.complete_op(op, inner_actions, inner_results)
        if op.f == "replace":
            return self._members.report_absent(inner_completion)
        return self._members.complete_rejoin(op, "replace", actions, results)


class ReplaceOptions(RollingOptions):
    """Replace nodes one at a time, each with a new member that has the same name and no data."""


def replace_fault(options: ReplaceOptions) -> FaultDefinition:
    """Define the `replace` fault, which swaps nodes for new members one at a time."""
    nemesis = RollingNemesis(ReplaceNemesis(options.grace_period), "replace", options.node_interval)
    return FaultDefinition(
        nemesis,
        catalog.REPLACE,
        default_duration=DEFAULT_DOWNTIME,
        cycle=nemesis.fault_cycle,
        conflicts=declare_membership_changes(nemesis, "replaced"),
    )
