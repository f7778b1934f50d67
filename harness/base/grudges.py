"""Build and describe grudges, which is Jepsen's term for the links that a partition cuts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

Grudge = dict[str, tuple[str, ...]]  # Maps a node to the nodes whose messages it drops.


def split_grudge(*groups: Sequence[str]) -> Grudge:
    """Return a partition that cuts all links between the disjoint `groups`, both ways.

    The result (a grudge) maps each node to the nodes whose messages it drops.
    """
    grudge: Grudge = {}
    for group in groups:
        outside = tuple(node for other in groups if other is not group for node in other)
        grudge.update(dict.fromkeys(group, outside))
    return grudge


def find_two_sides(
    grudge: Mapping[str, Sequence[str]], all_nodes: Sequence[str]
) -> list[list[str]]:
    """Return the two sides of a partition, smaller first, or [] if it is not a two-way split.

    `grudge` maps each node to the nodes whose messages it drops.
    """
    in_order = {node: tuple(sorted(senders)) for node, senders in grudge.items()}
    for node in sorted(grudge):
        far = sorted(grudge[node])
        near = [n for n in all_nodes if n not in far]
        if in_order == split_grudge(sorted(near), far):
            return sorted((near, far), key=len)
    return []


def describe_grudge(grudge: Mapping[str, Sequence[str]], all_nodes: Sequence[str]) -> str:
    """Describe a grudge as two sides if it is a complete partition, or else node by node.

    >>> describe_grudge(split_grudge(["n1"], ["n2", "n3"]), ["n1", "n2", "n3"])
    '[n1] | [n2 n3]'
    >>> describe_grudge({"n1": ("n2",)}, ["n1", "n2", "n3"])
    'n1 drops messages from n2'
    """
    if sides := find_two_sides(grudge, all_nodes):
        return " | ".join(f"[{' '.join(side)}]" for side in sides)
    return ", ".join(
        f"{node} drops messages from {' '.join(grudge[node])}" for node in sorted(grudge)
    )
