"""An oracle for "Selecting nodes and links" in docs/faults.md.

It decides for one message at a time, and shares no code with the resolver.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import permutations
from random import Random
from typing import Any


def generate_selection(names: Sequence[str], rng: Random) -> dict[str, Any]:
    """Return random keys of a selection. `names` are at least three different nodes or roles."""
    ends = rng.sample([*names, "clients"], len(names) + 1)
    form = rng.choice(("targets", "groups", "links"))
    keys: dict[str, Any] = {}
    if form == "targets":
        keys["targets"] = {"together": rng.sample(names, rng.randint(1, len(names) - 1))}
        if rng.random() < 0.6:
            keys["clients"] = rng.random() < 0.5
    elif form == "links":
        keys["links"] = [rng.sample(ends, 2) for _ in range(rng.randint(1, 3))]
    else:
        groups = [[ends.pop()] for _ in range(rng.randint(2, 3))]
        while ends and rng.random() < 0.6:
            rng.choice(groups).append(ends.pop())
        if set(ends) - {"clients"} and rng.random() < 0.5:
            rng.choice(groups).append("others")
        keys["groups"] = groups
    if rng.random() < 0.7:
        keys["direction"] = rng.choice(("both", "inbound", "outbound"))
    return keys


def list_affected_links(
    fault: str, keys: Mapping[str, Any], node_of: Mapping[str, str]
) -> set[tuple[str, str]]:
    """Return the affected `(sender, receiver)` pairs. `node_of` has one name for every node."""
    ends = {**node_of, "clients": "clients"}
    direction = keys.get("direction", "both")
    affected = set()
    for sender, receiver in permutations(ends, 2):
        is_outbound = direction != "inbound" and _leads_away(fault, keys, sender, receiver)
        is_inbound = direction != "outbound" and _leads_away(fault, keys, receiver, sender)
        if is_outbound or is_inbound:
            affected.add((ends[sender], ends[receiver]))
    return affected


def _leads_away(fault: str, keys: Mapping[str, Any], near: str, far: str) -> bool:
    if "links" in keys:
        return [near, far] in keys["links"]
    if "groups" in keys:
        near_group = _find_group(keys["groups"], near)
        far_group = _find_group(keys["groups"], far)
        if near_group is None or far_group is None or near_group == far_group:
            return False
        return near_group == 0 or keys.get("direction", "both") == "both"
    targets = keys["targets"]["together"]
    if near not in targets:
        return False
    if far == "clients":
        return bool(keys.get("clients", fault != "partition"))
    return fault != "partition" or far not in targets


def _find_group(groups: Sequence[Sequence[str]], name: str) -> int | None:
    index_of = {member: index for index, group in enumerate(groups) for member in group}
    if name in index_of or name == "clients":
        return index_of.get(name)
    return index_of.get("others")
