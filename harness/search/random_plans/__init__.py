"""Generate random test plans.

A handwritten plan finds only the bugs that it was designed for. A generated plan takes its system
and workload from a base plan that expects valid results, so the guarantees are known. It randomizes
the rest: the faults, their targets and timing, the numbers of nodes and clients, and the system's
configuration.

Runs that each omit most features find more bugs than runs that enable all of them (Groce et al.,
"Swarm Testing", ISSTA 2012). Values are sampled near boundaries; see `boundary_values`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.steps import StepEvent
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import NO_THRESHOLDS, ComponentSpec, Plan
from weaklink.harness.plan.tunables import SettingValue
from weaklink.harness.runner.resolved_plan import ResolvedPlan
from weaklink.harness.search.random_plans import boundary_values
from weaklink.harness.search.random_plans.cluster_config import (
    configure_for_follow_ups,
    randomize_config,
    try_changes,
)
from weaklink.harness.search.random_plans.fault_schedules import FaultSampler, is_cluster_specific

# The strategies: keep the base plan, take the cluster and faults of another plan, isolate one node
# of an otherwise healthy cluster, or mix faults of all kinds.
KEEP_BASE, CROSSOVER, ISOLATE_NODE, MIXED_FAULTS = "stays", "crossed", "isolated", "mixed"
FOLLOW_UP = "follow-up"  # Inject a second fault while the cluster reacts to the first.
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
KEEP_BASE_PERIOD = 4  # Each base plan uses KEEP_BASE once in this many rounds.
# The fraction of process-sim runs that delay threads and messages to search for schedules.
SCHEDULE_SEARCH_PROBABILITY = 0.3
# Periodic reseeding keeps a failure reproducible when the shrinker removes earlier events.
RESEED_OPTIONS = {"reseed": "25ms"}
MAX_EVENTS = 40_000  # Bounds the main phase of a `sim` run to about a second of CPU time.
# The fraction of the MIXED_FAULTS and ISOLATE_NODE runs in `sim` that use FOLLOW_UP instead.
FOLLOW_UP_PROBABILITY = 0.6
MAX_FAULT_ATTEMPTS = 20  # Sampled faults are retried, because some systems reject some faults.


def select_base_plans(plans: Sequence[Plan]) -> list[Plan]:
    """Return the plans that expect every check to be valid.

    If any of them has faults, those without faults are excluded, because their expectations may
    hold only in a healthy cluster.
    """
    expected_valid = [
        plan for plan in plans if all(verdict == Verdict.VALID for verdict in plan.expect.values())
    ]
    return [plan for plan in expected_valid if plan.nemesis] or expected_valid


def list_fuzzable_settings(plan: Plan) -> list[str]:
    """Return the names of the settings that the fuzzer may change for this base plan."""
    return [
        name
        for name in boundary_values.list_fuzzable(ResolvedPlan(plan).settings)
        if name not in plan.overrides
    ]


def generate_plan(
    plans: Sequence[Plan], seed: int, steps: Mapping[str, Sequence[StepEvent]] = {}
) -> Plan:
    """Return a random variation of one of the base `plans`, determined by `seed`.

    Consecutive seeds cycle through the base plans. Most variations change both the configuration
    and the faults. One in every KEEP_BASE_PERIOD variations of a base plan keeps both, and only
    adds a few faults. `steps` has the recorded steps of applications, by the name of the base plan.
    """
    rng = Random(seed)
    round_number, base_index = divmod(seed, len(plans))
    base, keeps_base = plans[base_index], (round_number + base_index) % KEEP_BASE_PERIOD == 0
    plan = replace(
        base,
        name=_generated_plan_name(base),
        title=f"Generated from {base.name}",
        description="",
        nemesis=(),
        thresholds=NO_THRESHOLDS,
        seed=seed,
        test_count=1,
        path=None,
    )
    if not plan.driver.deterministic:
        plan = replace(plan, time_limit=max(plan.time_limit, 20 * SECOND))
    current = ResolvedPlan(plan)
    driver = current.driver
    strategy = KEEP_BASE if keeps_base else rng.choice(WEIGHTED_STRATEGIES)
    if driver is DriverKind.SIM and strategy in (ISOLATE_NODE, MIXED_FAULTS):
        # A separate stream leaves the plans of all other seeds as they were.
        is_follow_up = Random(f"{FOLLOW_UP} {seed}").random() < FOLLOW_UP_PROBABILITY
        strategy = FOLLOW_UP if is_follow_up else strategy
    base_faults: Sequence[ComponentSpec] = base.nemesis
    if strategy == CROSSOVER and driver is DriverKind.SIM and not is_import_path(plan.system.name):
        current, base_faults = _cross_with_other_plan(current, plans, rng)
    if not keeps_base:
        current = randomize_config(
            current, plans, rng, maximize_observation=strategy in (ISOLATE_NODE, FOLLOW_UP)
        )
    if strategy == FOLLOW_UP:
        current = configure_for_follow_ups(current.with_changes(time_limit=base.time_limit), rng)
    plan, options = current.plan, current.plan.driver_options
    if driver.capabilities.controls_schedule and rng.random() < SCHEDULE_SEARCH_PROBABILITY:
        options = {"schedule_depth": rng.choice((1, 2, 2, 2, 3)), **options}
    if driver is DriverKind.SIM:
        options = {**RESEED_OPTIONS, "max_events": MAX_EVENTS, **options}
    current = current.with_changes(driver_options=options)
    # The probability of keeping each fault of the base plan.
    keep_probability = {ISOLATE_NODE: 0, FOLLOW_UP: 0, MIXED_FAULTS: rng.choice((0, 0.5))}.get(
        strategy, 1
    )
    has_base_cluster = (
        plan.system == base.system and plan.nodes >= base.nodes and plan.overrides == base.overrides
    )
    for fault in base_faults:
        if rng.random() < keep_probability and (has_base_cluster or not is_cluster_specific(fault)):
            current = _add_fault_if_valid(current, fault)
    sources = plans if driver is DriverKind.SIM else [base]
    sampler = FaultSampler(current, sources, rng, steps.get(base.name, ()))
    return _add_random_faults(current, strategy, sampler, rng)


def get_generated_values(plan: Plan, plans: Sequence[Plan]) -> dict[str, SettingValue]:
    """Return the settings that the fuzzer changed when it generated `plan` from one of `plans`.

    The result maps "nodes" and the names of overridden settings to their new values.
    """
    values = {"nodes": plan.nodes, **plan.overrides}
    bases = [base for base in plans if plan.name == _generated_plan_name(base)] or [plan]
    base_values = [{"nodes": base.nodes, **base.overrides} for base in bases]
    return {
        name: value
        for name, value in values.items()
        if all(base.get(name) != value for base in base_values)
    }


def _generated_plan_name(base: Plan) -> str:
    return f"fuzz-{base.name}"


def _add_random_faults(
    current: ResolvedPlan, strategy: str, sampler: FaultSampler, rng: Random
) -> Plan:
    """Return `current` with random faults added. The `strategy` decides how many and which."""
    if strategy == FOLLOW_UP:
        for fault in sampler.sample_follow_up():
            current = _add_fault_if_valid(current, fault)
        if current.plan.nemesis:
            return current.plan
        strategy = MIXED_FAULTS  # The system excludes these faults.
    if strategy == ISOLATE_NODE:
        for fault in (sampler.sample_isolation(), sampler.sample_triggered_kill())[
            : rng.choice((1, 2))
        ]:
            current = _add_fault_if_valid(current, fault)
    extra_counts = {
        KEEP_BASE: (0, 1, 2),
        CROSSOVER: (0, 1, 2),
        ISOLATE_NODE: (0,),
        MIXED_FAULTS: (1, 2, 2, 3, 4),
    }[strategy]
    target_count = max(1, len(current.plan.nemesis) + rng.choice(extra_counts))
    for _ in range(MAX_FAULT_ATTEMPTS):
        if len(current.plan.nemesis) < target_count:
            current = _add_fault_if_valid(current, sampler.sample_any())
    if current.driver is DriverKind.SIM:
        for probability, sample_fault in (
            (0.25, sampler.sample_duplication),
            (0.4 * (strategy != KEEP_BASE), sampler.sample_slow_network),
        ):
            if rng.random() < probability:
                current = _add_fault_if_valid(current, sample_fault())
    return current.plan


def _cross_with_other_plan(
    current: ResolvedPlan, plans: Sequence[Plan], rng: Random
) -> tuple[ResolvedPlan, Sequence[ComponentSpec]]:
    """Mix `current` with one of `plans`, chosen at random, as in genetic crossover.

    The choice first picks a kind of fault and then a plan that has that kind. Rare kinds are
    therefore as likely as common ones.

    Returns:
        `(mixed plan, faults)`. The mixed plan is `current` with the other plan's node count and
            additional system options. The faults are those of the other plan, for the caller to
                add.
    """
    plan = current.plan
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
    crossed = try_changes(
        current, nodes=other.nodes, system=ComponentSpec(plan.system.name, options)
    )
    return crossed, [fault for fault in other.nemesis if not is_cluster_specific(fault)]


def _add_fault_if_valid(current: ResolvedPlan, fault: ComponentSpec) -> ResolvedPlan:
    """Return `current` with `fault` added, or unchanged if the result could not run."""
    return try_changes(current, nemesis=(*current.plan.nemesis, fault))
