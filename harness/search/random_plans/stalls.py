"""Add thread stalls to the plans that are generated for the driver `vm`.

A race needs a stall that is longer than the work which must overtake the stalled thread. That
takes from a context switch to a few round trips and syncs, so the length varies over three orders
of magnitude. Longer stalls are rarer, so that the nodes keep serving requests.
"""

from __future__ import annotations

from random import Random

from weaklink.harness.base.durations import MS, US, serialize_duration
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.cluster_config import try_changes
from weaklink.nemesis.catalog import STALL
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
    return try_changes(current, nemesis=(*plan.nemesis, _sample_stalls(current, rng))).plan


def _sample_stalls(current: ResolvedPlan, rng: Random) -> ComponentSpec:
    """Sample one period of stalls. Like any fault it excuses errors, so it spares half the run."""
    nodes = list(all_node_ids(current.system))
    if rng.random() < 0.25:
        nodes = [rng.choice(nodes)]
    max_length_us = round(log_uniform(rng, *MAX_LENGTH_US))
    one_in = round(max_length_us / 2 / log_uniform(rng, *MEAN_DELAY_US))
    half_ms = current.plan.time_limit // MS // 2
    options = {
        **dump_targets([NodeSetTarget(name_nodes(nodes))]),
        "one_in": min(max(one_in, ONE_IN[0]), ONE_IN[1]),
        "max_length": serialize_duration(max_length_us * US),
        "at": serialize_duration(rng.randint(0, half_ms) * MS),
        "duration": serialize_duration(max(1, half_ms) * MS),
    }
    return ComponentSpec(STALL.name, options)
