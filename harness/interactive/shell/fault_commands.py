"""Translate the shell's fault commands into actions, and format their results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import permutations, product
from random import Random

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.shell.parser import NodeFaultCommand
from weaklink.nemesis.actions import (
    CLIENTS,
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
from weaklink.nemesis.runtime.target_resolution import (
    explain_no_match,
    resolve_groups,
    resolve_nodes,
)
from weaklink.nemesis.targets import TargetNames

PARTITION_TAG = "partition"
ACTION_BY_VERB: dict[str, Callable[[NodeId], Action]] = {
    "kill": KillNode,
    "start": StartNode,
    "pause": PauseNode,
    "resume": ResumeNode,
}
RESULT_BY_VERB = {"kill": "killed", "start": "started", "pause": "paused", "resume": "resumed"}


def build_node_actions(
    command: NodeFaultCommand, view: ClusterView, rng: Random
) -> list[tuple[NodeId, Action]]:
    """Return `(node, action)` for each node that a kill, start, pause or resume command targets.

    Without targets, `start` applies to all nodes that are down, and `resume` to all paused nodes.
    """
    all_nodes = (*view.nodes, *view.managers)
    if command.targets:
        nodes = list(resolve_nodes(command.targets, view, rng))
    elif command.verb == "start":
        nodes = [node for node in all_nodes if node not in view.up]
    else:
        nodes = [node for node in all_nodes if node in view.paused]
    return [(node, ACTION_BY_VERB[command.verb](node)) for node in nodes]


def explain_no_targets(command: NodeFaultCommand) -> str:
    """Explain why a command applies to no node.

    >>> explain_no_targets(NodeFaultCommand("start", ()))
    'start: all nodes are up'
    """
    if command.targets:
        return f"{command.verb}: nothing to do: {explain_no_match(command.targets)}"
    reason = "all nodes are up" if command.verb == "start" else "no node is paused"
    return f"{command.verb}: {reason}"


def resolve_partition(
    groups: Sequence[TargetNames], view: ClusterView, rng: Random
) -> list[tuple[NodeId, ...]]:
    """Resolve groups of targets into the disjoint sides of a partition.

    A single group is isolated from all other nodes. With several groups, nodes that are in none of
    them keep their links.
    """
    sides = resolve_groups(groups, view, rng)
    if not sides:  # A role is vacant, or another group names its holder.
        sides = [resolve_nodes(group, view, rng) for group in groups]
    if len(sides) == 1:
        sides.append(tuple(node for node in (*view.nodes, *view.managers) if node not in sides[0]))
    assigned: set[NodeId] = set()
    for i, group in enumerate(sides):  # In "leader|n1 n2 n3", a node joins its first group.
        sides[i] = tuple(node for node in group if node not in assigned)
        assigned |= set(group)
    return [group for group in sides if group]


def build_partition_action(groups: Sequence[Sequence[NodeId]]) -> DropLinks:
    """Return an action that cuts all links between the groups. Clients are not affected."""
    links: list[DirectedLink] = []
    for sources, targets in permutations(groups, 2):
        links += product(sources, targets)
    return DropLinks(PARTITION_TAG, tuple(links))


def build_heal_action() -> HealLinks:
    """Return the action that heals the shell's partition."""
    return HealLinks(PARTITION_TAG)


def format_partition(groups: Sequence[Sequence[NodeId]]) -> str:
    """Format the sides of a partition.

    >>> format_partition([("n3",), ("n1", "n2")])
    'n3 is cut off from n1 n2'
    >>> format_partition([("n1", "n2"), ("n3",), ("n4",)])
    'n1 n2 are cut off from n3 n4; n3 is cut off from n4'
    """
    phrases = []
    for index, group in enumerate(groups[:-1]):
        others = [node for later in groups[index + 1 :] for node in later]
        verb = "is" if len(group) == 1 and CLIENTS not in group else "are"
        phrases.append(f"{' '.join(group)} {verb} cut off from {' '.join(others)}")
    return "; ".join(phrases)


def format_action_result(node: NodeId, verb: str, result: ActionResult) -> str:
    """Format the outcome of a fault on one node, such as "n1 killed", or why it was skipped."""
    if not result.applied:
        return f"{node}: skipped: {result.reason}"
    return f"{node} {RESULT_BY_VERB[verb]}"


def format_heal_result(result: ActionResult) -> str:
    """Format the response to `heal`: how many messages the partition dropped, if there was one."""
    if not result.applied:
        return "no partition is active"
    return f"healed: {result.evidence.get('dropped', 0)} messages were dropped"
