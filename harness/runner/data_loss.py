"""Recognize the plans whose faults destroy more data than the system tolerates."""

from __future__ import annotations

from weaklink.harness.contracts.nemesis import QUORUM_SAFE, TRIGGER_NODE, get_declared_name
from weaklink.harness.contracts.system import System
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.nemesis import target

# The other faults that destroy a node's data first remove the node from the cluster.
_UNANNOUNCED_LOSSES = ("silent-wipe", "corrupt-last")
_MINORITY_TARGETS = ("one", "minority", "minority-third", QUORUM_SAFE)


def may_destroy_data(plan: Plan, system: System | None) -> bool:
    """Return whether a correct system may stop for good under the plan's faults.

    That is so if a fault loses data in a way that the system does not declare to tolerate, or on
    half of its nodes at once. `QuorumGuard` keeps smaller losses from adding up. `system` is None
    if it is user code that has not been imported.
    """
    return any(_exceeds_tolerance(fault, system) for fault in plan.nemesis)


def _exceeds_tolerance(fault: ComponentSpec, system: System | None) -> bool:
    name = get_declared_name(fault.name, fault.options)
    if name not in _UNANNOUNCED_LOSSES:
        return False
    if system is None or name not in system.capabilities.tolerated_faults:
        return True
    limit = system.capabilities.tolerated_faults[name]
    small_targets = {*_MINORITY_TARGETS, *system.nodes, "head", "middle", "tail"}
    if not (limit.replicas_only and system.managers):
        small_targets |= {*system.roles, *system.managers, TRIGGER_NODE}
    for alternative in target.list_alternatives(target.get_targets(fault.options)):
        names = alternative if isinstance(alternative, list) else [alternative]
        if not small_targets.issuperset(names) or len(names) > max(1, (len(system.nodes) - 1) // 2):
            return True
    return False
