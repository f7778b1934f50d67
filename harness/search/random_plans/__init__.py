"""Generate random test plans.

A fixed plan finds only the bugs that it was designed for. A generated plan takes its system
and workload from a base plan that expects valid results, so the guarantees are known. It randomizes
the rest: the faults, their targets and timing, the numbers of nodes and clients, and the system's
configuration.

Runs that each omit most features find more bugs than runs that enable all of them (Groce et al.,
"Swarm Testing", ISSTA 2012). Values are sampled near boundaries; see `boundary_values`.

A generated live plan also depends on an immutable `Experience`, such as the failover time that
earlier runs measured, so such a run is reproduced from its saved plan. `LiveSchedule` lays out the
simulator's strategies at that pace. `TwoGroupSchedule` chains pairs of faults in two shards or
services, and `DamageSchedule` damages the least-tried kinds of file. The driver `vm` gets the same
plans as `live`, with thread stalls in addition.

The search is not guided by coverage, and does not learn triggers from a system's file operations
or logs. In small trials, neither found bugs sooner: three seeded bugs for the first, and three bugs
of real systems with two seeds for the second.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from functools import partial
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND, Nanos, serialize_duration
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.interfaces.system import StateMachineSystem, all_node_ids, is_import_path
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import DEFAULT_RATE, NO_THRESHOLDS, ComponentSpec, Plan
from weaklink.harness.results.campaign_stats import FUZZ_PLAN_PREFIX
from weaklink.harness.search.random_plans.cluster_config import (
    ensure_lock_contention,
    list_cluster_sizes,
    randomize_config,
    set_safe_thresholds,
    try_changes,
)
from weaklink.harness.search.random_plans.damage_schedule import (
    DamageSchedule,
    can_damage_files,
    is_damage_turn,
)
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.fault_schedules import FaultSampler, SamplerFactory
from weaklink.harness.search.random_plans.features import add_spellings, remove_excluded_tasks
from weaklink.harness.search.random_plans.follow_up_faults import (
    MAX_BARE_MAJORITY_LAG,
    MAX_LASTING_FAULT_LAG,
    FollowUpSampler,
)
from weaklink.harness.search.random_plans.live_schedule import LiveSchedule
from weaklink.harness.search.random_plans.live_targets import MIN_SIZE_WITH_MINORITY
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.harness.search.random_plans.run_size import (
    DEFAULT_LIVE_RUN_LENGTH,
    LiveRunLength,
    choose_run_size,
    extend_for_liveness,
    raise_concurrency,
    raise_load,
)
from weaklink.harness.search.random_plans.stalls import add_random_stalls
from weaklink.harness.search.random_plans.strict_directories import add_strict_directories
from weaklink.harness.search.random_plans.two_group_schedule import TwoGroupSchedule
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults, is_reusable
from weaklink.systems import STATE_MACHINE_SYSTEMS


class FuzzStrategy(Enum):
    """How the faults of a generated plan are chosen."""

    KEEP_BASE = auto()  # Keep the base plan's cluster and faults, and add a few faults.
    KEEP_FAULTS = auto()  # The same, but with a random cluster.
    ISOLATE_NODE = auto()  # Isolate one node at a time, with clients on both sides.
    MIXED_FAULTS = auto()  # Mix faults of all kinds, with unrelated schedules.
    FOLLOW_UP = auto()  # Inject a second fault while the cluster reacts to the first.
    CHAINS = auto()  # Inject several faults in turn, and then rely on a node that they affected.
    CHURN = auto()  # Repeat several faults about as fast as the cluster recovers.
    COMBINATION = auto()  # Repeat a random subset of all the faults that the system tolerates.
    HIGH_LOAD = auto()  # Send many requests, with few faults to interrupt them.
    CRASH_POINTS = auto()  # Crash a node at each new kind of file operation, also as it catches up.
    TWO_GROUPS = auto()  # Disturb one shard or service while many requests wait for another.


# These strategies are paced by the failover time, in simulated and in live runs.
FAILOVER_STRATEGIES = {
    FuzzStrategy.FOLLOW_UP: FollowUpSampler.sample_episodes,
    FuzzStrategy.CHURN: FollowUpSampler.sample_churn,
    FuzzStrategy.COMBINATION: FollowUpSampler.sample_combination,
    FuzzStrategy.ISOLATE_NODE: FollowUpSampler.sample_isolation,
}
# An application has no failover. These also apply to all other simulated processes.
APPLICATION_STRATEGY_WEIGHTS = {
    FuzzStrategy.KEEP_FAULTS: 2,
    FuzzStrategy.ISOLATE_NODE: 3,
    FuzzStrategy.MIXED_FAULTS: 3,
}
SIM_STRATEGY_WEIGHTS = {
    FuzzStrategy.KEEP_FAULTS: 1,
    FuzzStrategy.MIXED_FAULTS: 1,
    FuzzStrategy.ISOLATE_NODE: 7,
    FuzzStrategy.FOLLOW_UP: 2,
    FuzzStrategy.CHAINS: 3,  # Twice this share found fewer seeded bugs, without step rules.
    FuzzStrategy.CHURN: 10,
    FuzzStrategy.COMBINATION: 3,
}
# The fraction of simulated runs that end with one long fault, during which progress is required.
LIVENESS_PHASE_PROBABILITY = 0.1
BARE_MAJORITY_PROBABILITY = 0.5  # The same for runs with chains, where that fault ends a chain.
MAX_DELAY_DURING_CHAINS = 0.05  # Of all links, in failovers.
# Each base plan gets KEEP_BASE once in this many rounds.
KEEP_BASE_PERIOD = 4
SIM_KEEP_BASE_PERIOD = 20
FULL_ROUND_PERIOD = 3
ROUNDS_PER_ORDER = FULL_ROUND_PERIOD * SIM_KEEP_BASE_PERIOD
# The fraction of process-sim runs that delay threads and messages to search for schedules.
SCHEDULE_SEARCH_PROBABILITY = 0.3
# Periodic reseeding keeps a failure reproducible when the shrinker removes earlier events.
RESEED_OPTIONS = {"reseed": "25ms"}
MAX_FAULT_ATTEMPTS = 20  # Sampled faults are retried, because some systems reject some faults.


def select_base_plans(plans: Sequence[Plan]) -> list[Plan]:
    """Return the plans that expect every check to be valid.

    If any of them has faults, a bundled system's plans without faults are excluded, because their
    expectations may hold only in a healthy cluster. A search draws faults on timers, so a plan's
    episodes are removed.
    """
    expected_valid = [
        _remove_episodes(plan)
        for plan in plans
        if all(verdict == Verdict.VALID for verdict in plan.expect.values())
    ]
    return [
        plan
        for plan in expected_valid
        if plan.nemesis or plan.system.name not in STATE_MACHINE_SYSTEMS
    ] or expected_valid


def _remove_episodes(plan: Plan) -> Plan:
    if not plan.has_episodes:
        return plan
    return replace(plan, nemesis=(), excluded_episodes={}, unavailable_episodes={})


def choose_base_index(plans: Sequence[Plan], seed: int) -> int:
    """Return the index of the base plan for `seed`.

    Consecutive seeds cycle through the plans, in an order that changes every ROUNDS_PER_ORDER
    rounds. Short campaigns therefore do not all miss the same plans. Every FULL_ROUND_PERIOD-th
    round has each plan once. In the others, most recipes give their turn to another plan, because
    their histories show little of what the system did.
    """
    round_number, position = divmod(seed, len(plans))
    indexes = range(len(plans))
    index = Random(round_number // ROUNDS_PER_ORDER).sample(indexes, len(plans))[position]
    if round_number % FULL_ROUND_PERIOD == 0 or len(plans) == 1:
        return index
    candidates = (index, *Random(f"base {seed}").choices(indexes, k=3))
    return next((candidate for candidate in candidates if not _is_recipe(plans[candidate])), index)


def _is_recipe(plan: Plan) -> bool:
    """Return whether simulated clients compose each operation from several of the system's."""
    resolved = ResolvedPlan(plan)
    return resolved.driver is DriverKind.SIM and resolved.workload.wrap_client is not None


def generate_plan(
    plans: Sequence[Plan],
    seed: int,
    samplers: Mapping[str, SamplerFactory] = {},
    experience: Experience = NO_EXPERIENCE,
    run_length: LiveRunLength = DEFAULT_LIVE_RUN_LENGTH,
    *,
    is_first_run: bool = False,
) -> Plan:
    """Return a random variation of one of the base `plans`, determined by the arguments.

    `samplers` has what replaces `FaultSampler`, by the name of the base plan. `experience` is what
    earlier live runs showed about the system of the base plan for `seed`. `is_first_run` says
    whether the search has not run that base plan yet.
    """
    rng = Random(seed)
    base = plans[choose_base_index(plans, seed)]
    plan = replace(
        base,
        name=_generated_plan_name(base),
        title=f"Generated from {base.name}",
        description=base.description if may_declare_guarantees(str(base.path)) else "",
        nemesis=(),
        thresholds=NO_THRESHOLDS,
        limits=(),
        wait_until_ready=False,  # Faults during the start-up can reveal bugs too.
        expect={name: verdict for name, verdict in base.expect.items() if name != LIMITS_CHECK},
        seed=seed,
        test_count=1,
        path=None,
    )
    turn = sum(divmod(seed, len(plans)))  # It increases by one in each round of the base plans.
    is_live_cluster = is_paced_by_measurement(plan)
    first_strategy = _choose_first_strategy(plan) if is_first_run and is_live_cluster else None
    plan = replace(plan, time_limit=_choose_length(plan, run_length, experience, first_strategy))
    current = ResolvedPlan(plan)
    driver = current.driver

    strategy = first_strategy or _choose_strategy(base, current, turn, rng)
    keeps_config = strategy is FuzzStrategy.KEEP_BASE or first_strategy is not None
    may_damage = is_live_cluster and not keeps_config
    if is_live_cluster and not (strategy is FuzzStrategy.KEEP_BASE and base.nemesis):
        current = add_spellings(current, turn)
    if may_damage and is_damage_turn(current.system, experience.file_kinds, seed):
        return remove_excluded_tasks(
            _generate_damage_plan(current, plans, experience, run_length, rng)
        )
    if not keeps_config:
        is_isolation = strategy is FuzzStrategy.ISOLATE_NODE
        current = randomize_config(current, plans, rng, maximize_observation=is_isolation)
    if strategy is FuzzStrategy.CHAINS and current.plan.nodes < MIN_SIZE_WITH_MINORITY:
        # Most steps wait for a failover, which a smaller cluster cannot perform.
        current = try_changes(current, nodes=min(base.nodes, MIN_SIZE_WITH_MINORITY))

    keeps_faults = strategy in (FuzzStrategy.KEEP_BASE, FuzzStrategy.KEEP_FAULTS)
    options = current.plan.driver_options
    if driver.capabilities.controls_schedule and rng.random() < SCHEDULE_SEARCH_PROBABILITY:
        options = {"schedule_depth": rng.choice((1, 2, 2, 2, 3)), **options}
    current = current.with_changes(driver_options=options)
    if driver is DriverKind.SIM:
        current = current.with_changes(driver_options={**RESEED_OPTIONS, **options})
        current = choose_run_size(ensure_lock_contention(current), rng, keeps_length=keeps_faults)

    if is_live_cluster and keeps_faults:  # The base plan's faults may need all of its time.
        current = current.with_changes(time_limit=max(plan.time_limit, base.time_limit))
    keep_probability = rng.choice((0, 0.5))  # Always drawn, so that published seeds stay valid.
    if strategy is not FuzzStrategy.MIXED_FAULTS:
        keep_probability = 1 if keeps_faults else 0
    current = _keep_base_faults(current, base, keep_probability, rng)
    if is_live_cluster:
        plan = _add_live_faults(current, base, strategy, experience, turn, rng)
        plan = add_strict_directories(remove_excluded_tasks(plan))
        return add_random_stalls(plan, base)
    sources = plans if driver is DriverKind.SIM else [base]
    create_sampler = samplers.get(base.name, FaultSampler)
    sampler = create_sampler(current, sources, rng)
    if strategy is FuzzStrategy.CHAINS:
        return _add_chains(current, sampler, rng)
    return _add_random_faults(current, strategy, sampler, rng)


def _choose_length(
    plan: Plan,
    run_length: LiveRunLength,
    experience: Experience,
    first_strategy: FuzzStrategy | None,
) -> Nanos:
    if first_strategy is FuzzStrategy.KEEP_BASE:
        return run_length.shortest
    if first_strategy is FuzzStrategy.TWO_GROUPS:  # Earlier runs measured only smaller clusters.
        return run_length.longest
    if is_paced_by_measurement(plan):
        return run_length.choose(experience)
    return plan.time_limit if plan.driver.is_simulated else max(plan.time_limit, 20 * SECOND)


def is_paced_by_measurement(plan: Plan) -> bool:
    """Return whether the plans generated from `plan` depend on the measured failover time."""
    return not plan.driver.is_simulated and plan.kind == STANDARD_KIND


def get_generated_values(plan: Plan, plans: Sequence[Plan]) -> dict[str, Any]:
    """Return the settings that the fuzzer changed when it generated `plan` from one of `plans`.

    The result maps "nodes" and the names of settings to their new values.
    """
    values = _list_setting_values(plan)
    bases = [base for base in plans if plan.name == _generated_plan_name(base)] or [plan]
    base_values = [_list_setting_values(base) for base in bases]
    return {
        name: value
        for name, value in values.items()
        if all(base.get(name) != value for base in base_values)
    }


def _list_setting_values(plan: Plan) -> dict[str, Any]:
    return {"nodes": plan.nodes, **flatten_options(plan.system.options)}


def _generated_plan_name(base: Plan) -> str:
    return FUZZ_PLAN_PREFIX + base.name


def _choose_first_strategy(plan: Plan) -> FuzzStrategy | None:
    """Return the strategy that a live plan needs most, if any. It runs with the plan's settings."""
    resolved = ResolvedPlan(plan)
    if len(resolved.system.capabilities.shard_services) > 1:
        return FuzzStrategy.TWO_GROUPS
    # Isolation bugs need many transactions rather than faults, so they are the cheapest to find.
    if resolved.workload.rate > DEFAULT_RATE:
        return FuzzStrategy.KEEP_BASE
    return None


def _choose_strategy(base: Plan, current: ResolvedPlan, turn: int, rng: Random) -> FuzzStrategy:
    """Choose a strategy. `turn` increases by one in each round of the base plans."""
    if is_paced_by_measurement(base):
        return _choose_live_strategy(base, current, turn)
    is_sim = current.driver is DriverKind.SIM
    tolerated = find_tolerated_faults(current.system, base.nemesis)
    # A user's system may not work with random settings, and some faults need their own cluster.
    needs_base = (
        not is_sim
        or is_import_path(base.system.name)
        or not all(is_reusable(fault, tolerated) for fault in base.nemesis)
    )
    if turn % (KEEP_BASE_PERIOD if needs_base else SIM_KEEP_BASE_PERIOD) == 0:
        return FuzzStrategy.KEEP_BASE
    weights = SIM_STRATEGY_WEIGHTS if is_sim else APPLICATION_STRATEGY_WEIGHTS
    return rng.choice(list(Counter(weights).elements()))


def _choose_live_strategy(base: Plan, current: ResolvedPlan, turn: int) -> FuzzStrategy:
    """Take the strategies in turn, because a live search has too few runs to rely on chance."""
    strategies = [*FAILOVER_STRATEGIES, FuzzStrategy.HIGH_LOAD]
    if len(all_node_ids(current.system)) == 1:  # Isolating the only node just stops the test.
        strategies[strategies.index(FuzzStrategy.ISOLATE_NODE)] = FuzzStrategy.HIGH_LOAD
    if isinstance(current.system, ExternalSystem):
        strategies += [FuzzStrategy.CRASH_POINTS] * 2
    if len(current.system.capabilities.shard_services) > 1:
        strategies += [FuzzStrategy.TWO_GROUPS] * len(strategies)
    elif len(current.system.services) > 1:
        strategies.append(FuzzStrategy.TWO_GROUPS)
    if base.nemesis:
        strategies.append(FuzzStrategy.KEEP_FAULTS)
    elif current.system.capabilities.tolerated_faults:
        return rotate(strategies, current.plan.seed, "strategy")
    base_runs, position = divmod(turn, KEEP_BASE_PERIOD)
    if position == 0:
        return FuzzStrategy.KEEP_BASE
    return rotate(strategies, turn - base_runs - 1, "strategy")


def _keep_base_faults(
    current: ResolvedPlan, base: Plan, probability: float, rng: Random
) -> ResolvedPlan:
    plan = current.plan
    has_base_cluster = plan.system == base.system and plan.nodes >= base.nodes
    tolerated = find_tolerated_faults(current.system, base.nemesis)
    kept = [
        fault
        for fault in base.nemesis
        if rng.random() < probability and (has_base_cluster or is_reusable(fault, tolerated))
    ]
    return _add_valid_faults(current, kept)


def _generate_damage_plan(
    base: ResolvedPlan,
    plans: Sequence[Plan],
    experience: Experience,
    run_length: LiveRunLength,
    rng: Random,
) -> Plan:
    """Return a plan that damages files. The largest cluster can try the most kinds at once."""
    current = randomize_config(base, plans, rng, maximize_observation=False)
    current = try_changes(current, nodes=max(list_cluster_sizes(base), default=base.plan.nodes))
    if not can_damage_files(current.system):
        current = base
    schedule = DamageSchedule(current.system, experience, run_length, rng)
    current = current.with_changes(time_limit=schedule.time_limit)
    return _add_valid_faults(current, schedule.list_faults()).plan


def _add_live_faults(
    current: ResolvedPlan,
    base: Plan,
    strategy: FuzzStrategy,
    experience: Experience,
    turn: int,
    rng: Random,
) -> Plan:
    if strategy is FuzzStrategy.TWO_GROUPS:
        current = raise_concurrency(current)
        chain = TwoGroupSchedule(current, base.nemesis, experience, turn, rng)
        return _add_valid_faults(current, chain.sample_two_group_run()).plan
    if strategy is FuzzStrategy.HIGH_LOAD:
        current = raise_load(current)
    if strategy is FuzzStrategy.CRASH_POINTS:
        current = set_safe_thresholds(current, rng)
    schedule = LiveSchedule(current, base.nemesis, experience, turn, rng)
    if strategy in FAILOVER_STRATEGIES:
        faults = schedule.sample_run(FAILOVER_STRATEGIES[strategy])
    elif strategy is FuzzStrategy.CRASH_POINTS:
        faults = schedule.sample_crash_points()
    else:
        faults = schedule.sample_few_faults()
    return _add_valid_faults(current, faults).plan


def _add_chains(current: ResolvedPlan, sampler: FaultSampler, rng: Random) -> Plan:
    """Add chains, but no unrelated fault or very slow link, with which steps miss their moments."""
    chains = sampler.sample_around_failovers(FollowUpSampler.sample_chains)
    network = sampler.sample_around_failovers(
        partial(FollowUpSampler.sample_network, max_delay=MAX_DELAY_DURING_CHAINS)
    )
    current = _add_valid_faults(current, [*chains, *network])
    if not current.plan.nemesis:  # The system tolerates none of these faults.
        return _add_random_faults(current, FuzzStrategy.MIXED_FAULTS, sampler, rng)
    # Managers replace the replicas that are lost, so the others do not stay a bare majority.
    has_managers = bool(current.system.managers)
    if rng.random() < (LIVENESS_PHASE_PROBABILITY if has_managers else BARE_MAJORITY_PROBABILITY):
        ending = sampler.sample_around_failovers(FollowUpSampler.sample_bare_majority)
        current = _add_liveness_phase(current, ending, MAX_BARE_MAJORITY_LAG)
    return current.plan


def _add_random_faults(
    current: ResolvedPlan, strategy: FuzzStrategy, sampler: FaultSampler, rng: Random
) -> Plan:
    """Return `current` with random faults added. The `strategy` decides how many and which."""
    extra_counts: Sequence[int] = (0,)
    match strategy:
        case _ if strategy in FAILOVER_STRATEGIES and current.driver is DriverKind.SIM:
            faults = sampler.sample_around_failovers(FAILOVER_STRATEGIES[strategy])
        case FuzzStrategy.ISOLATE_NODE:
            faults = [sampler.sample_isolation(), sampler.sample_triggered_kill()]
            fault_count = rng.choice((1, 2))
            faults = faults[:fault_count]
        case _:
            extra_counts = (1, 2, 2, 3, 4) if strategy is FuzzStrategy.MIXED_FAULTS else (0, 1, 2)
            faults = []
    current = _add_valid_faults(current, faults)

    target_count = max(1, len(current.plan.nemesis) + rng.choice(extra_counts))
    for _ in range(MAX_FAULT_ATTEMPTS):
        if len(current.plan.nemesis) < target_count:
            current = _add_valid_faults(current, [sampler.sample_any()])

    if current.driver is DriverKind.SIM and strategy is not FuzzStrategy.KEEP_BASE:
        network = sampler.sample_around_failovers(FollowUpSampler.sample_network)
        extra = sampler.sample_around_failovers(FollowUpSampler.sample_extra_fault)
        current = _add_valid_faults(current, [*extra, *network])
        if rng.random() < LIVENESS_PHASE_PROBABILITY:
            ending = sampler.sample_around_failovers(FollowUpSampler.sample_lasting_fault)
            current = _add_liveness_phase(current, ending, MAX_LASTING_FAULT_LAG)
    return current.plan


def _add_liveness_phase(
    current: ResolvedPlan, ending: Sequence[ComponentSpec], lag_failovers: int
) -> ResolvedPlan:
    """Heal the faults at the time limit, and continue with an `ending` that outlasts the timeouts.

    Faults that come and go would hide a stall, because each change may get the system going again.
    """
    assert isinstance(current.system, StateMachineSystem)
    rule = current.system.liveness()
    if rule is None or current.plan.ops is not None or current.workload.wrap_client:
        return current
    end = serialize_duration(current.plan.time_limit)
    faults = [
        replace(fault, options={"until": end, **fault.options}) for fault in current.plan.nemesis
    ]
    extended = extend_for_liveness(current.with_changes(nemesis=()), rule.time_limit, lag_failovers)
    return _add_valid_faults(extended, [*faults, *ending])


def _add_valid_faults(current: ResolvedPlan, faults: Sequence[ComponentSpec]) -> ResolvedPlan:
    """Return `current` with those of `faults` added with which it can run."""
    if not faults:
        return current
    variant = try_changes(current, nemesis=(*current.plan.nemesis, *faults))
    if variant is not current or len(faults) == 1:
        return variant

    # At least one fault is invalid. Validation is slow, so find it by bisection.
    middle = len(faults) // 2
    return _add_valid_faults(_add_valid_faults(current, faults[:middle]), faults[middle:])
