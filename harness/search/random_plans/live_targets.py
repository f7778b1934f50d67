"""Fit a sampled fault to a live system: to its services, and to the limits that it declares."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.contracts.fault_tolerance import FaultLimit
from weaklink.harness.contracts.nemesis import (
    COUNT_TARGETS,
    QUORUM_SAFE,
    ROLE_TARGETS,
    get_declared_name,
)
from weaklink.harness.contracts.system import System, all_node_ids
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.search.random_plans.tolerated_faults import DISK_LOSSES
from weaklink.nemesis.target import ONE_OF, has_form

MIN_SIZE_WITH_MINORITY = 3
SHARD_WEIGHT = 6  # Shards hold the data and the open transactions, so they get most faults.
_PARTITION_SHAPES = ("one-way", "bridge", "majorities-ring")
_NETEM_OPTIONS = ("duplicate", "duplicate_delay", "reorder")  # Many kernels lack netem.


class ReplicaGroup(Struct, frozen=True):
    """The nodes of one service or shard, or all replicas of a system without services.

    Attributes:
        service: The name of the service, or "".
        nodes: Its nodes.
        victim: The one node that gets all faults that only a minority may have. However they
            overlap, and however long their damage lasts, they then stay within that limit.
        weight: How often it gets a fault, relative to the other groups.
    """

    service: str
    nodes: Sequence[NodeId]
    victim: NodeId
    weight: int = 1

    def qualify(self, targets: Any) -> Any:
        """Return `targets`, in any of its forms, with its roles and counts limited to this group.

        >>> ReplicaGroup("db", ("db1", "db2"), "db1").qualify({"one_of": ["leader", "db2"]})
        {'one_of': ['db.leader', 'db2']}
        """
        if len(self.nodes) == 1 and has_form(targets, ONE_OF):
            return self.nodes[0]
        if isinstance(targets, dict):
            return {key: self.qualify(entries) for key, entries in targets.items()}
        if isinstance(targets, list):
            return [self.qualify(entry) for entry in targets]
        if targets not in (*ROLE_TARGETS, *COUNT_TARGETS, QUORUM_SAFE, *_PARTITION_SHAPES):
            return targets
        if len(self.nodes) == 1:
            return self.nodes[0]
        if not self.service:
            return targets
        return f"{self.service}.{'one' if targets in _PARTITION_SHAPES else targets}"


def list_replica_groups(system: System, rng: Random) -> list[ReplicaGroup]:
    """Return the groups of a system, each with a random victim."""
    services = system.services or {"": system.nodes}
    groups = []
    for name, nodes in services.items():
        weight = SHARD_WEIGHT if name in system.capabilities.shard_services else len(nodes)
        groups.append(ReplicaGroup(name, nodes, rng.choice(nodes), weight))
    return groups


def fit_fault(
    fault: ComponentSpec, group: ReplicaGroup, system: System, tolerated: Mapping[str, FaultLimit]
) -> ComponentSpec | None:
    """Return `fault` aimed at `group` and within its limit, or None if that is impossible."""
    name = get_declared_name(fault.name, fault.options)
    limit = tolerated.get(name)
    if limit is None or (limit.replicas_only and group.victim not in system.nodes):
        return None

    options = dict(fault.options)
    for key in ("targets", "groups", "links"):
        if key in options:
            options[key] = group.qualify(options[key])
    if limit.minority_only or name in DISK_LOSSES:
        if len(group.nodes) < MIN_SIZE_WITH_MINORITY or options.keys() & {"groups", "links"}:
            return None
        options["targets"] = group.victim

    if name == "membership":
        options.pop("min_members", None)  # Few real clusters can shrink to one member.
    if name == "packet":
        options = {key: value for key, value in options.items() if key not in _NETEM_OPTIONS}
        if not options.keys() & {"delay", "loss"}:
            return None
    if (
        name in ("partition", "packet")
        and "links" not in options
        and len(all_node_ids(system)) == 1
    ):
        options["clients"] = True  # A single node has no other links.
    return ComponentSpec(fault.name, options)
