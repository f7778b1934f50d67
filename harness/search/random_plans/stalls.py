"""Add thread stalls to the plans that are generated for the driver `vm`.

A race needs a stall that is longer than the work which must overtake the stalled thread. That
takes from a context switch to a few round trips and syncs, so the length varies over three orders
of magnitude. Longer stalls are rarer, so that the nodes keep serving requests.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, US, serialize_duration
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.cluster_config import try_changes
from weaklink.nemesis.catalog import STALL
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults
from weaklink.nemesis.targets import NodeSetTarget, dump_targets, name_nodes

STALL_PROBABILITY = 0.75  # The other runs can show that a failure needs no stalls.
MAX_LENGTH_US = (100, 100_000)
MEAN_DELAY_US = (50, 1_000)  # For each wake-up, whether or not it is followed by a stall.
ONE_IN = (2, 200)  # With rarer stalls, an idle node might have none.


def may_generate_stalls(base: ResolvedPlan) -> bool:
    """Return whether the plans that are generated from a base plan get stalls.

    A stall is a short pause of one thread, so a system that tolerates `pause` must tolerate it.
    """
    if base.driver is not DriverKind.VM or STALL.name in base.system.capabilities.excluded_faults:
        return False
    return has_stalls(base.plan) or "pause" in find_tolerated_faults(base.system, ())


def has_stalls(plan: Plan) -> bool:
    """Return whether a plan has a `stall` fault."""
    return any(fault.name == STALL.name for fault in plan.nemesis)


def add_random_stalls(plan: Plan, base: Plan) -> Plan:
    """Return a generated plan, usually with stalls, unless it has kept those of its `base` plan.

    The random choices are separate from the others, so the rest of the plan is as for `live`.
    """
    rng = Random(f"stalls {plan.seed}")
    if plan.driver is not DriverMode.VM or has_stalls(plan) or rng.random() >= STALL_PROBABILITY:
        return plan
    current = ResolvedPlan(plan)
    # The generated settings may have made the system less tolerant.
    if not may_generate_stalls(current.with_changes(nemesis=base.nemesis)):
        return plan
    # Like any fault, stalls excuse errors, so they spare half of the run.
    add_stalls = _add_to_episodes if plan.has_episodes else _add_period
    return try_changes(current, nemesis=add_stalls(plan, _sample_options(current, rng), rng)).plan


def _add_to_episodes(
    plan: Plan, options: Mapping[str, Any], rng: Random
) -> tuple[ComponentSpec, ...]:
    faults = []
    for name, entries in group_episodes(plan.nemesis):
        faults += [plan.nemesis[index] for index in entries]
        if rng.random() < 0.5:
            faults.append(ComponentSpec(STALL.name, {"episode": name, **options, "at": "0s"}))
    return tuple(faults)


def _add_period(plan: Plan, options: Mapping[str, Any], rng: Random) -> tuple[ComponentSpec, ...]:
    half_ms = plan.time_limit // MS // 2
    schedule = {
        "at": serialize_duration(rng.randint(0, half_ms) * MS),
        "duration": serialize_duration(max(1, half_ms) * MS),
    }
    return (*plan.nemesis, ComponentSpec(STALL.name, {**options, **schedule}))


def _sample_options(current: ResolvedPlan, rng: Random) -> dict[str, Any]:
    nodes = list(all_node_ids(current.system))
    if rng.random() < 0.25:
        nodes = [rng.choice(nodes)]
    max_length_us = round(log_uniform(rng, *MAX_LENGTH_US))
    one_in = round(max_length_us / 2 / log_uniform(rng, *MEAN_DELAY_US))
    return {
        **dump_targets([NodeSetTarget(name_nodes(nodes))]),
        "one_in": min(max(one_in, ONE_IN[0]), ONE_IN[1]),
        "max_length": serialize_duration(max_length_us * US),
    }
