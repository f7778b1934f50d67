"""The nemesis that serves all faults of a run, and knows how they affect each other."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import (
    Action,
    ActionPlan,
    ActionResult,
    AwaitCommand,
    ClusterView,
    ConnectionFault,
    DirectedLink,
    DropLinks,
    HealLinks,
    Nemesis,
    ShapeLinks,
    StartCommand,
)
from weaklink.nemesis.faults import target
from weaklink.nemesis.faults.fault_report import get_package_name
from weaklink.nemesis.faults.options import FaultConflicts
from weaklink.nemesis.schedule.target_wait import mark_missing_target

# The faults that use only these actions neither touch a node nor ask the cluster for a change.
_NodelessAction = DropLinks | ShapeLinks | ConnectionFault | HealLinks | StartCommand | AwaitCommand


def find_isolated_nodes(
    nodes: Sequence[NodeId], dropped_links: Collection[DirectedLink]
) -> frozenset[NodeId]:
    """Return the nodes that cannot exchange messages with a majority, counting themselves.

    >>> find_isolated_nodes(["n1", "n2", "n3"], [("n1", "n2"), ("n1", "n3")])
    frozenset({'n1'})
    """

    def count_reachable(node: NodeId) -> int:
        return sum(
            (node, peer) not in dropped_links and (peer, node) not in dropped_links
            for peer in nodes
        )

    majority = len(nodes) // 2 + 1
    return frozenset(node for node in nodes if count_reachable(node) < majority)


class CompositeNemesis:
    """Combines several nemeses, and routes each op to the package that it names.

    Each package sees the nodes that any package has isolated or corrupted.
    `nemeses` and `conflicts` are keyed by the name of the package.
    """

    def __init__(
        self, nemeses: Mapping[str, Nemesis], conflicts: Mapping[str, FaultConflicts]
    ) -> None:
        self._nemeses = nemeses
        self._conflicts = conflicts
        self.required_actions = frozenset(
            action for nemesis in nemeses.values() for action in nemesis.required_actions
        )
        self.required_operations = frozenset(
            f for nemesis in nemeses.values() for f in nemesis.required_operations
        )
        link_effects: list[frozenset[str]] = [
            getattr(nemesis, "disturbs", frozenset()) for nemesis in nemeses.values()
        ]
        self.disturbs: frozenset[str] = frozenset().union(*link_effects)
        self._dropped_links: dict[str, Sequence[DirectedLink]] = {}  # Active partitions, by tag.
        self._planned_cuts: dict[str, Sequence[DirectedLink]] = {}  # Being applied, by package.

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> ActionPlan:
        """Return the actions for `op`, as planned by the nemesis that `op` names.

        If `op` targets one service, that nemesis sees only the service's nodes.
        """
        view = self._add_active_faults(target.narrow_to_service(op, view))

        planned = self._nemeses[get_package_name(op)].plan_actions(op, view, rng)
        if isinstance(planned, Sequence):
            cuts = (action for action in planned if isinstance(action, DropLinks))
            self._planned_cuts[get_package_name(op)] = [link for cut in cuts for link in cut.links]
        return planned

    def _add_active_faults(self, view: ClusterView) -> ClusterView:
        """Return `view` with the nodes that any package has isolated or corrupted."""
        partitions = (*self._dropped_links.values(), *self._planned_cuts.values())
        links = {link for partition in partitions for link in partition}
        corrupted = frozenset[NodeId]().union(
            *(getattr(nemesis, "corrupted_nodes", ()) for nemesis in self._nemeses.values())
        )
        return replace(view, isolated=find_isolated_nodes(view.nodes, links), corrupted=corrupted)

    def are_related(self, first: Op, second: Op) -> bool:
        """Return whether one of two operations must complete before the other one is planned."""
        for op, other in ((first, second), (second, first)):
            if op.f in self._conflicts[get_package_name(op)].exclusive_ops:
                return _may_affect_nodes(self._nemeses[get_package_name(other)])
        resource = self._get_resource(first)
        return resource is not None and resource == self._get_resource(second)

    def _get_resource(self, op: Op) -> str | None:
        conflicts = self._conflicts[get_package_name(op)]
        return conflicts.resource if op.f in conflicts.resource_ops else None

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Return the completion of the fault operation `op`, given its actions' results.

        The work is delegated to the nemesis that owns `op`. This method also keeps track of which
        network links are cut.
        """
        self._planned_cuts.pop(get_package_name(op), None)
        for action, result in zip(actions, results, strict=True):
            if isinstance(action, DropLinks) and result.applied:
                self._dropped_links[action.tag] = action.links
            elif isinstance(action, HealLinks) and result.applied:
                self._dropped_links.pop(action.tag, None)
        completion = self._nemeses[get_package_name(op)].complete_op(op, actions, results)
        return completion if actions else mark_missing_target(op, completion)


def _may_affect_nodes(nemesis: Nemesis) -> bool:
    if not nemesis.required_actions:  # A user's fault need not list its actions.
        return True
    return not all(issubclass(action, _NodelessAction) for action in nemesis.required_actions)
