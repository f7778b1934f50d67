"""The shrink pass that makes a plan easier to read: a smaller cluster, and fewer options."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

from msgspec.structs import replace

from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import flatten_options, omit_settings
from weaklink.harness.build.workload_builder import build_plan_workload
from weaklink.harness.plan.schema import ComponentSpec, PinnedClients, Plan
from weaklink.harness.search.random_plans.cluster_config import (
    FUZZABLE_WORKLOAD_OPTIONS,
    can_resize_cluster,
)
from weaklink.harness.search.random_plans.profiles import RESEED_OPTIONS
from weaklink.harness.search.random_plans.system_settings import list_tuning_options
from weaklink.harness.search.shrink.explicit_faults import omit_keys
from weaklink.harness.search.shrink.explicit_ops import has_explicit_ops
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.plan_times import round_times
from weaklink.nemesis.scenarios.fault_variation import FAULT_VARIATIONS


def simplify_config(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Propose one of the simpler variants of the plan. Each miss selects the next variant."""
    plans = [plan for plan in generate_simpler_plans(run.plan) if plan != run.plan]
    plan = plans[misses % len(plans)] if plans else None
    return plan if plan and is_runnable(plan) else None


def relax_directories(plan: Plan) -> Plan | None:
    """Return a plan without `strict_directories`, or None if it does not set that option.

    This deserves an early try, because it shows whether common file systems are affected too.
    """
    if not plan.driver_options.get("strict_directories"):
        return None
    return replace(plan, driver_options=omit_keys(plan.driver_options, "strict_directories"))


def generate_simpler_plans(plan: Plan) -> Iterable[Plan]:
    """Yield variants of `plan` that are easier to read.

    They round times to milliseconds, use fewer keys, clients or nodes, or reset options to their
    defaults. The options of the system and the workload on which a guarantee may depend are kept.
    """
    workload = plan.workload
    fuzzable = sorted(workload.options.keys() & FUZZABLE_WORKLOAD_OPTIONS - {"keys"})
    yield round_times(plan)
    yield replace(plan, burst_on_role_change=0)
    yield replace(plan, nemesis=tuple(map(_simplify_fault, plan.nemesis)))
    yield replace(
        plan,
        pinned_clients=PinnedClients(),
        concurrency=plan.concurrency - len(plan.pinned_clients),
    )
    yield from _generate_default_settings(plan)
    if has_explicit_ops(plan):  # These options then have no effect.
        yield replace(
            plan,
            workload=ComponentSpec(workload.name, omit_keys(workload.options, *fuzzable)),
            rate=None,
        )
    yield from _generate_smaller_clusters(plan)

    essential = {"schedule_choices", "invariants", "max_events", *RESEED_OPTIONS}
    for name in sorted(plan.driver_options.keys() - essential):
        yield replace(plan, driver_options=omit_keys(plan.driver_options, name))
    for name in fuzzable:
        yield replace(
            plan, workload=ComponentSpec(workload.name, omit_keys(workload.options, name))
        )


def _generate_default_settings(plan: Plan) -> Iterable[Plan]:
    """Yield `plan` without all of its system's tuning options, and then without each one."""
    written = flatten_options(plan.system.options)
    if not written:
        return
    names = [name for name in list_tuning_options(ResolvedPlan(plan)) if name in written]
    yield replace(plan, system=omit_settings(plan.system, names))
    if len(names) > 1:
        for name in names:
            yield replace(plan, system=omit_settings(plan.system, [name]))


def _generate_smaller_clusters(plan: Plan) -> Iterable[Plan]:
    """Yield variants of `plan` with fewer keys, nodes or clients."""
    workload = plan.workload
    keys = workload.options.get("keys", build_plan_workload(plan).keys)
    if isinstance(keys, int) and keys > 1 and not has_explicit_ops(plan):
        for key_count in (1, keys // 2):
            options = {**workload.options, "keys": key_count}
            yield replace(plan, workload=ComponentSpec(workload.name, options))

    if can_resize_cluster(plan):
        for nodes in range(1, plan.nodes):
            yield replace(plan, nodes=nodes)

    for clients in dict.fromkeys((plan.nodes, plan.concurrency // 2, 2, 1)):
        if 0 < clients < plan.concurrency:
            ops = plan.ops and tuple(
                op if op.client is None else replace(op, client=op.client % clients)
                for op in plan.ops
            )
            yield replace(plan, concurrency=clients, ops=ops)


def _simplify_fault(fault: ComponentSpec) -> ComponentSpec:
    variation = FAULT_VARIATIONS.get(fault.name)
    return variation.simplify(fault) if variation else fault
