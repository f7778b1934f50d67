"""Fit a sampled fault to a live system: to its services, and to the limits that it declares."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from msgspec import Struct

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.catalog import get_declared_name
from weaklink.nemesis.scenarios.tolerated_faults import DISK_LOSSES
from weaklink.nemesis.targets import (
    TARGET_KEYS,
    NameKind,
    NodeSetTarget,
    Target,
    TargetName,
    TargetNames,
    dump_targets,
    name_nodes,
    parse_targets,
)
from weaklink.nemesis.tolerance import FaultLimit

MIN_SIZE_WITH_MINORITY = 3
SHARD_WEIGHT = 6  # Shards hold the data and the open transactions, so they get most faults.
_RELATIVE_KINDS = (NameKind.ROLE, NameKind.COUNT, NameKind.PRIMARIES, NameKind.SHAPE)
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

    def qualify(self, targets: Sequence[Target]) -> tuple[Target, ...]:
        """Return `targets` with their roles and counts limited to this group.

        >>> targets = parse_targets({"targets": {"one_of": ["leader", "db2"]}})
        >>> dump_targets(ReplicaGroup("db", ("db1", "db2"), "db1").qualify(targets))
        {'targets': {'one_of': ['db.leader', 'db2']}}
        """
        if len(self.nodes) == 1 and len(targets) > 1:
            return (NodeSetTarget(name_nodes(self.nodes)),)
        return tuple(target.substitute(self._qualify_name) for target in targets)

    def _qualify_name(self, name: TargetName) -> TargetNames:
        if name.service or name.kind not in _RELATIVE_KINDS:
            return (name,)
        if len(self.nodes) == 1:
            return name_nodes(self.nodes)
        if self.service and name.kind is NameKind.SHAPE:
            return (TargetName(NameKind.COUNT, "one", self.service),)
        return (TargetName(name.kind, name.word, self.service),)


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
    if options.keys() & TARGET_KEYS:
        targets = parse_targets(options)
        qualified = group.qualify(targets)
        if qualified != targets:
            options |= dump_targets(qualified)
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
