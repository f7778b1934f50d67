"""Add to a generated plan those faults with which it can run."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.cluster_config import try_changes
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults, is_reusable


def add_valid_faults(current: ResolvedPlan, faults: Sequence[ComponentSpec]) -> ResolvedPlan:
    """Return `current` with those of `faults` added with which it can run."""
    if not faults:
        return current
    variant = try_changes(current, nemesis=(*current.plan.nemesis, *faults))
    if variant is not current or len(faults) == 1:
        return variant

    # At least one fault is invalid. Validation is slow, so find it by bisection.
    middle = len(faults) // 2
    return add_valid_faults(add_valid_faults(current, faults[:middle]), faults[middle:])


def keep_base_faults(
    current: ResolvedPlan, base: Plan, probability: float, rng: Random
) -> ResolvedPlan:
    """Add each fault of the `base` plan with this probability, if it suits the new cluster."""
    plan = current.plan
    has_base_cluster = plan.system == base.system and plan.nodes >= base.nodes
    tolerated = find_tolerated_faults(current.system, base.nemesis)
    kept = [
        fault
        for fault in base.nemesis
        if rng.random() < probability and (has_base_cluster or is_reusable(fault, tolerated))
    ]
    return add_valid_faults(current, kept)
