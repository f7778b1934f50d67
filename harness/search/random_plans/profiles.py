"""Generate a plan for state machines in the simulator, or for an application."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, serialize_duration
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import StateMachineSystem, is_import_path
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.cluster_config import (
    ensure_lock_contention,
    randomize_config,
    try_changes,
)
from weaklink.harness.search.random_plans.run_size import choose_run_size, extend_for_liveness
from weaklink.harness.search.random_plans.run_traits import (
    UNKNOWN_TRAFFIC,
    TrafficSource,
    draw_traits,
)
from weaklink.harness.search.random_plans.strategies import KEEP_BASE, STRATEGIES, Ending, Strategy
from weaklink.harness.search.random_plans.valid_faults import add_valid_faults, keep_base_faults
from weaklink.nemesis.scenarios.random_faults import add_random_fault
from weaklink.nemesis.scenarios.timeline import Scenario, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import find_tolerated_faults, is_reusable
from weaklink.nemesis.scenarios.traits import RunTraits

# Each base plan gets KEEP_BASE once in this many rounds.
KEEP_BASE_PERIOD = 4
SIM_KEEP_BASE_PERIOD = 20
# The fraction of process-sim runs that delay threads and messages to search for schedules.
SCHEDULE_SEARCH_PROBABILITY = 0.3
# Periodic reseeding keeps a failure reproducible when the shrinker removes earlier events.
RESEED_OPTIONS = {"reseed": "25ms"}
MIN_LIVE_APPLICATION_TIME = 20 * SECOND
MAX_FAULT_ATTEMPTS = 20  # Random faults are retried, because some systems reject some faults.


def generate_simulated_plan(
    current: ResolvedPlan, base: Plan, plans: Sequence[Plan], turn: int, rng: Random
) -> Plan:
    """Return a small run of state machines, whose faults are paced by the failover time.

    `current` is the `base` plan without its faults, and `plans` are all base plans. `turn`
    increases by one in each round of those.
    """
    strategy = _choose_sim_strategy(current, base, turn, rng)
    current = _vary_config(current, base, plans, strategy, rng)
    current = current.with_changes(driver_options={**RESEED_OPTIONS, **current.plan.driver_options})
    current = ensure_lock_contention(current)
    current = choose_run_size(current, rng, keeps_length=strategy.keeps_faults)
    current = keep_base_faults(current, base, rng.choice(strategy.keep_probabilities), rng)

    base_faults = [fault for plan in plans for fault in plan.nemesis]
    traits = draw_traits(
        current, base_faults, rng, early_start_probability=strategy.early_start_probability
    )
    current = _add_main_faults(current, strategy, traits, rng)
    current = add_valid_faults(current, _draw_faults(strategy.background, traits, rng))
    if strategy.ending:
        current = _add_ending(current, strategy.ending, traits, rng)
    return current.plan


def generate_application_plan(
    current: ResolvedPlan,
    base: Plan,
    plans: Sequence[Plan],
    turn: int,
    traffic_source: TrafficSource | None,
    rng: Random,
) -> Plan:
    """Return a run of an application or of other simulated processes, which need no failover.

    The arguments are as for `generate_simulated_plan`.
    """
    strategy = KEEP_BASE
    if turn % KEEP_BASE_PERIOD:
        (strategy,) = rng.choices(STRATEGIES, [row.application_weight for row in STRATEGIES])
    if not base.driver.is_simulated:
        current = current.with_changes(time_limit=max(base.time_limit, MIN_LIVE_APPLICATION_TIME))
    current = _vary_config(current, base, plans, strategy, rng)
    if current.driver.capabilities.controls_schedule and rng.random() < SCHEDULE_SEARCH_PROBABILITY:
        options = {"schedule_depth": rng.choice((1, 2, 2, 2, 3)), **current.plan.driver_options}
        current = current.with_changes(driver_options=options)
    current = keep_base_faults(current, base, rng.choice(strategy.keep_probabilities), rng)

    traffic = traffic_source(current.system) if traffic_source else UNKNOWN_TRAFFIC
    traits = draw_traits(current, base.nemesis, rng, traffic=traffic)
    return _add_main_faults(current, strategy, traits, rng).plan


def _choose_sim_strategy(current: ResolvedPlan, base: Plan, turn: int, rng: Random) -> Strategy:
    tolerated = find_tolerated_faults(current.system, base.nemesis)
    # A user's system may not work with random settings, and some faults need their own cluster.
    needs_base = is_import_path(base.system.name) or not all(
        is_reusable(fault, tolerated) for fault in base.nemesis
    )
    if turn % (KEEP_BASE_PERIOD if needs_base else SIM_KEEP_BASE_PERIOD) == 0:
        return KEEP_BASE
    return rng.choices(STRATEGIES, [row.sim_weight for row in STRATEGIES])[0]


def _vary_config(
    current: ResolvedPlan, base: Plan, plans: Sequence[Plan], strategy: Strategy, rng: Random
) -> ResolvedPlan:
    if strategy.keeps_config:
        return current
    current = randomize_config(
        current, plans, rng, maximize_observation=strategy.maximizes_observation
    )
    if current.plan.nodes < strategy.min_nodes:
        return try_changes(current, nodes=min(base.nodes, strategy.min_nodes))
    return current


def _draw_faults(
    scenarios: Sequence[Scenario], traits: RunTraits, rng: Random
) -> list[ComponentSpec]:
    timeline = Timeline(traits)
    for scenario in scenarios:
        scenario(timeline, rng)
    return timeline.to_faults()


def _add_main_faults(
    current: ResolvedPlan, strategy: Strategy, traits: RunTraits, rng: Random
) -> ResolvedPlan:
    """Add the strategy's scenario and its random faults. The plan gets at least one fault."""
    if strategy.scenario:
        current = add_valid_faults(current, _draw_faults([strategy.scenario], traits, rng))
    count = max(1, len(current.plan.nemesis) + rng.choice(strategy.random_fault_counts))
    timeline = Timeline(traits)
    for _ in range(MAX_FAULT_ATTEMPTS):
        if len(current.plan.nemesis) >= count or not traits.kinds:
            break
        tried = len(timeline.to_faults())
        add_random_fault(timeline, rng)
        current = add_valid_faults(current, timeline.to_faults()[tried:])
    return current


def _add_ending(
    current: ResolvedPlan, ending: Ending, traits: RunTraits, rng: Random
) -> ResolvedPlan:
    """Sometimes heal the faults at the time limit, and add an ending that outlasts the timeouts.

    Faults that come and go would hide a stall, because each change may get the system going again.
    """
    system = current.system
    assert isinstance(system, StateMachineSystem)
    if rng.random() >= (
        ending.probability_with_managers if system.managers else ending.probability
    ):
        return current
    rule = system.liveness()
    if rule is None or current.plan.ops is not None or current.workload.wrap_client:
        return current
    end = serialize_duration(current.plan.time_limit)
    faults = [
        replace(fault, options={"until": end, **fault.options}) for fault in current.plan.nemesis
    ]
    extended = extend_for_liveness(current.with_changes(nemesis=()), rule.time_limit, ending.lag)
    return add_valid_faults(extended, [*faults, *_draw_faults([ending.scenario], traits, rng)])
