"""Faults that were typed, as actions on the cluster, and what came of them in words."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.contracts.nemesis import (
    Action,
    ActionResult,
    ClusterView,
    DirectedLink,
    DropLinks,
    HealLinks,
    KillNode,
    PauseNode,
    ResumeNode,
    StartNode,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.shell.parser import NodeFaultCommand

PARTITION_TAG = "partition"
ACTION_BY_VERB: dict[str, Callable[[NodeId], Action]] = {
    "kill": KillNode,
    "start": StartNode,
    "pause": PauseNode,
    "resume": ResumeNode,
}
RESULT_BY_VERB = {"kill": "killed", "start": "started", "pause": "paused", "resume": "goes on"}

TargetResolver = Callable[[str], Sequence[NodeId]]  # the nodes that a target names now


def build_node_actions(
    command: NodeFaultCommand, view: ClusterView, resolve: TargetResolver
) -> list[tuple[NodeId, Action]]:
    """The nodes that a command hits, each with what is done to it."""
    all_nodes = (*view.nodes, *view.managers)
    nodes: Sequence[NodeId] = [node for target in command.targets for node in resolve(target)]
    if not command.targets:
        nodes = [n for n in all_nodes if n not in view.up or n in view.paused]
        if command.verb == "start":
            nodes = [n for n in nodes if n not in view.up]
        else:
            nodes = [n for n in nodes if n in view.paused]
    return [(node, ACTION_BY_VERB[command.verb](node)) for node in dict.fromkeys(nodes)]


def explain_no_targets(command: NodeFaultCommand) -> str:
    """Why a command hits no node, in words.

    >>> explain_no_targets(NodeFaultCommand("start", ())), explain_no_targets(NodeFaultCommand("kill", ("leader",)))
    ('start: all nodes are up', 'kill: nothing to do: no node is leader now')
    """
    if command.targets:
        return f"{command.verb}: nothing to do: no node is {' or '.join(command.targets)} now"
    reason = "all nodes are up" if command.verb == "start" else "no node is paused"
    return f"{command.verb}: {reason}"


def resolve_partition(
    groups: Sequence[Sequence[str]], view: ClusterView, resolve: TargetResolver
) -> list[tuple[NodeId, ...]]:
    """The groups of nodes that are to hear nothing of one another; one that is alone is cut off
    from all the rest. Nodes that are in no group keep their links."""
    sides = [tuple(dict.fromkeys(n for name in group for n in resolve(name))) for group in groups]
    if len(sides) == 1:
        sides.append(tuple(n for n in (*view.nodes, *view.managers) if n not in sides[0]))
    assigned: set[NodeId] = set()
    for i, group in enumerate(sides):  # "leader|n1 n2 n3": whoever comes first has the node
        sides[i] = tuple(n for n in group if n not in assigned)
        assigned |= set(group)
    return [group for group in sides if group]


def build_partition_action(groups: Sequence[Sequence[NodeId]]) -> DropLinks:
    """Cut every link between two groups, in both directions; clients keep their links."""
    links: list[DirectedLink] = [
        (a, b)
        for i, left in enumerate(groups)
        for j, right in enumerate(groups)
        if i != j
        for a in left
        for b in right
    ]
    return DropLinks(PARTITION_TAG, tuple(links))


def build_heal_action() -> HealLinks:
    """Undo the Cut."""
    return HealLinks(PARTITION_TAG)


def format_partition(groups: Sequence[Sequence[NodeId]]) -> str:
    """A partition as people write it.

    >>> format_partition([("n3",), ("n1", "n2")])
    '[n3] | [n1 n2]'
    """
    return " | ".join(f"[{' '.join(group)}]" for group in groups)


def format_action_result(node: NodeId, verb: str, result: ActionResult) -> str:
    """The outcome of one action, in words."""
    if not result.applied:
        return f"{node}: nothing done: {result.reason}"
    return f"{node} {RESULT_BY_VERB[verb]}"


def format_heal_result(result: ActionResult) -> str:
    """The outcome of a heal, in words."""
    if not result.applied:
        return "no partition is in force"
    return f"healed: {result.evidence.get('dropped', 0)} messages were dropped"
