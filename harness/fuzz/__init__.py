"""Plans that are drawn: each run holds other things fixed.

A plan finds what it was made for. Here each run takes the system and the workload of a plan that
expects nothing to go wrong, so that it is known what is promised, and draws the rest: which faults,
whom they hit and when, how many nodes and clients there are, and how the system is set up. A run
that leaves out most of what could be finds more than one with all of it (swarm testing: Groce and
others, ISSTA 2012). Values are drawn near where something changes (edges.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.fuzz import boundary_values
from weaklink.harness.fuzz.cluster_config import randomize_config, runnable_or
from weaklink.harness.fuzz.fault_schedules import FaultSampler, is_cluster_specific
from weaklink.harness.plan.schema import NO_THRESHOLDS, ComponentSpec, Plan
from weaklink.harness.plan.tunables import SettingValue
from weaklink.harness.runner import plan_info

# A run STAYS what its plan was made for, or is CROSSED with the cluster and faults of another, or
# has one node ISOLATED while all else is well, or has faults of all kinds MIXED.
KEEP_BASE, CROSSOVER, ISOLATE_NODE, MIXED_FAULTS = "stays", "crossed", "isolated", "mixed"
WEIGHTED_STRATEGIES = (
    CROSSOVER,
    CROSSOVER,
    ISOLATE_NODE,
    ISOLATE_NODE,
    ISOLATE_NODE,
    MIXED_FAULTS,
    MIXED_FAULTS,
    MIXED_FAULTS,
)
KEEP_BASE_PERIOD = 4  # over all plans, after which what is drawn begins anew
# of the runs of simulated programs: those in which threads and messages are held
SCHEDULE_SEARCH_PROBABILITY = 0.3
# so that a failure is still there when `shrink` leaves something out
RESEED_OPTIONS = {"reseed": "25ms"}
MAX_FAULT_ATTEMPTS = 20  # for the faults: some systems cannot have every one


def select_base_plans(plans: Sequence[Plan]) -> list[Plan]:
    """The plans that expect nothing to go wrong. Where some of them have faults, those without are
    left out: what they expect may hold only while nothing is broken."""
    expected_valid = [
        plan for plan in plans if all(verdict == Verdict.VALID for verdict in plan.expect.values())
    ]
    return [plan for plan in expected_valid if plan.nemesis] or expected_valid


def list_fuzzable_settings(plan: Plan) -> list[str]:
    """The names of the settings that may get other values in plans drawn from this one."""
    return [
        name
        for name in boundary_values.list_fuzzable(plan_info.tunable_settings(plan))
        if name not in plan.overrides
    ]


def generate_plan(plans: Sequence[Plan], seed: int) -> Plan:
    """The plan of this seed, for the system and workload of one of `plans`. It has no file. Seeds
    that follow one another take the plans in turn, and once in ROUNDS times around each stays what
    it was made for, but for a fault or two."""
    rng = Random(seed)
    round_number, base_index = divmod(seed, len(plans))
    base, keeps_base = plans[base_index], (round_number + base_index) % KEEP_BASE_PERIOD == 0
    plan = replace(
        base,
        name=_generated_plan_name(base),
        title=f"Drawn from {base.name}",
        description="",
        nemesis=(),
        thresholds=NO_THRESHOLDS,
        seed=seed,
        test_count=1,
        path=None,
    )
    if not plan.driver.deterministic:
        plan = replace(plan, time_limit=max(plan.time_limit, 20 * SECOND))
    driver = plan_info.driver_kind(plan)
    strategy = KEEP_BASE if keeps_base else rng.choice(WEIGHTED_STRATEGIES)
    base_faults: Sequence[ComponentSpec] = base.nemesis
    if strategy == CROSSOVER and driver is DriverKind.SIM and not is_import_path(plan.system.name):
        plan, base_faults = _cross_with_other_plan(plan, plans, rng)
    if not keeps_base:
        plan = randomize_config(plan, plans, rng, maximize_observation=strategy == ISOLATE_NODE)
    if driver.capabilities.controls_schedule and rng.random() < SCHEDULE_SEARCH_PROBABILITY:
        plan = replace(
            plan,
            driver_options={"schedule_depth": rng.choice((1, 2, 2, 2, 3)), **plan.driver_options},
        )
    if driver is DriverKind.SIM:
        plan = replace(plan, driver_options={**RESEED_OPTIONS, **plan.driver_options})
    # of its own faults
    keep_probability = {ISOLATE_NODE: 0, MIXED_FAULTS: rng.choice((0, 0.5))}.get(strategy, 1)
    has_base_cluster = (
        plan.system == base.system and plan.nodes >= base.nodes and plan.overrides == base.overrides
    )
    for fault in base_faults:
        if rng.random() < keep_probability and (has_base_cluster or not is_cluster_specific(fault)):
            plan = _add_fault_if_valid(plan, fault)
    return _add_random_faults(
        plan, strategy, FaultSampler(plan, plans if driver is DriverKind.SIM else [base], rng), rng
    )


def get_generated_values(plan: Plan, plans: Sequence[Plan]) -> dict[str, SettingValue]:
    """The settings and the number of nodes that were drawn for a plan from these `plans`."""
    values = {"nodes": plan.nodes, **plan.overrides}
    bases = [base for base in plans if plan.name == _generated_plan_name(base)] or [plan]
    base_values = [{"nodes": base.nodes, **base.overrides} for base in bases]
    return {
        name: value
        for name, value in values.items()
        if all(base.get(name) != value for base in base_values)
    }


def _generated_plan_name(base: Plan) -> str:
    """What a plan drawn from `base` is called. Nothing else in its file says where it came from."""
    return f"explore-{base.name}"


def _add_random_faults(plan: Plan, strategy: str, sampler: FaultSampler, rng: Random) -> Plan:
    """The plan with the faults that are drawn for it."""
    if strategy == ISOLATE_NODE:
        for fault in (sampler.sample_isolation(), sampler.sample_triggered_kill())[
            : rng.choice((1, 2))
        ]:
            plan = _add_fault_if_valid(plan, fault)
    extra_counts = {
        KEEP_BASE: (0, 1, 2),
        CROSSOVER: (0, 1, 2),
        ISOLATE_NODE: (0,),
        MIXED_FAULTS: (1, 2, 2, 3, 4),
    }[strategy]
    target_count = max(1, len(plan.nemesis) + rng.choice(extra_counts))
    for _ in range(MAX_FAULT_ATTEMPTS):
        if len(plan.nemesis) < target_count:
            plan = _add_fault_if_valid(plan, sampler.sample_any())
    if plan_info.driver_kind(plan) is DriverKind.SIM:
        for probability, sample_fault in (
            (0.25, sampler.sample_duplication),
            (0.4 * (strategy != KEEP_BASE), sampler.sample_slow_network),
        ):
            plan = _add_fault_if_valid(plan, sample_fault()) if rng.random() < probability else plan
    return plan


def _cross_with_other_plan(
    plan: Plan, plans: Sequence[Plan], rng: Random
) -> tuple[Plan, Sequence[ComponentSpec]]:
    """The plan on the cluster of another, and that one's faults. Every kind of fault is as likely
    to be among them, however few plans have it."""
    kinds = sorted(
        {
            fault.name
            for candidate in plans
            for fault in candidate.nemesis
            if not is_cluster_specific(fault)
        }
    )
    kind = rng.choice(kinds or [""])
    other = rng.choice(
        [candidate for candidate in plans if kind in (f.name for f in candidate.nemesis)] or [plan]
    )
    options = {**other.system.options, **plan.system.options}
    crossed = replace(plan, nodes=other.nodes, system=ComponentSpec(plan.system.name, options))
    return runnable_or(crossed, plan), [
        fault for fault in other.nemesis if not is_cluster_specific(fault)
    ]


def _add_fault_if_valid(plan: Plan, fault: ComponentSpec) -> Plan:
    return runnable_or(replace(plan, nemesis=(*plan.nemesis, fault)), plan)
