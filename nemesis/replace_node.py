"""Members that are exchanged for new ones, as when a machine is given up."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import (
    REPLACE_NODE,
    Action,
    ActionPlan,
    ActionResult,
    ClusterView,
    RunAdminOp,
    StartNode,
    TerminateNode,
    WipeNode,
)
from weaklink.harness.faults.injection import choose_admin_node
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import NEMESIS, Op, invoke
from weaklink.nemesis import completion
from weaklink.nemesis.membership import ActionGenerator, retry_action
from weaklink.nemesis.options import FaultDefinition
from weaklink.nemesis.rolling_restart import (
    DEFAULT_DOWNTIME,
    RollingNemesis,
    RollingOptions,
    make_restart_nemesis,
)


class ReplaceNemesis:
    """replace ends nodes; replaced has the cluster exchange each for a new member of its name,
    which starts with an empty disk. One that could not be exchanged stays down until the next end:
    perhaps another fault stands in the way."""

    required_actions: frozenset[type] = frozenset({TerminateNode, RunAdminOp, WipeNode, StartNode})
    required_operations = frozenset({REPLACE_NODE})

    def __init__(self, grace_period: Nanos) -> None:
        self._restart = make_restart_nemesis(grace_period, "replace")

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """End the targets; or bring new members in their place."""
        planned = self._restart.plan_actions(op, view, rng)
        if op.f == "replace":
            return planned
        nodes = [start.node for start in planned if isinstance(start, StartNode)]
        return self._replace_nodes(nodes, choose_admin_node(view))

    def _replace_nodes(self, nodes: Sequence[NodeId], admin_node: NodeId) -> ActionGenerator:
        for node in nodes:
            request = invoke(REPLACE_NODE, node, process=NEMESIS, node=admin_node)
            if (yield from retry_action(RunAdminOp(request))).applied:
                yield WipeNode(node)
                yield StartNode(node, wait_until_ready=True)

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Installed with the nodes that ended; healed with the new ones, and how many files the old
        ones had."""
        pairs = zip(actions, results, strict=True)
        restart_pairs = [(a, r) for a, r in pairs if isinstance(a, TerminateNode | StartNode)]
        inner_completion = self._restart.complete_op(
            op, [a for a, _ in restart_pairs], [r for _, r in restart_pairs]
        )
        if op.f == "replace":
            return inner_completion
        counts = completion.count_evidence(actions, results)
        targets = inner_completion.value.get("targets", ())
        return completion.complete_stop(op, "replace", results, targets=targets, evidence=counts)


class ReplaceOptions(RollingOptions):
    """Replace nodes one at a time, each with a new member that has the same name and no data."""


def replace_fault(options: ReplaceOptions) -> FaultDefinition:
    nemesis = RollingNemesis(
        ReplaceNemesis(options.grace_period), "replace", options.node_interval, DEFAULT_DOWNTIME
    )
    return FaultDefinition(nemesis, "replace", "replaced")
