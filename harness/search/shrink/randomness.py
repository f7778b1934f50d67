"""Make a failure depend less on chance, or give a candidate plan another chance."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.build.describe import plan_info
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.profiles import RESEED_OPTIONS
from weaklink.harness.search.shrink.failing_run import FailingRun
from weaklink.harness.search.shrink.plan_times import round_times, shift_times

SHRINK_CHECK_EVERY = 5  # Simulator events between two invariant checks.


def perturb_randomness(plan: Plan, rng: Random) -> Plan:
    """Return a slightly changed copy of `plan`, so that a retry gives a different run.

    The copy has either a new seed, or a small delay added to all its events. The delay is the
    gentler change: it keeps the initial leader and the clock offsets.
    """
    plan = enable_reseeding(duplicate_all_messages(plan) if rng.random() < 0.5 else plan)
    if rng.random() < 0.3 or not (plan.ops or any("at" in fault.options for fault in plan.nemesis)):
        return replace(plan, seed=plan.seed + rng.randrange(1, 1000))
    offset = rng.randrange(1, 100) * MS
    return replace(shift_times(plan, offset), time_limit=plan.time_limit + offset)


def duplicate_all_messages(plan: Plan) -> Plan:
    """Raise the duplication probability of the plan's packet faults to 1, if it is nonzero.

    The message whose duplicate causes the failure is then duplicated regardless of timing.
    """
    faults = (
        ComponentSpec(fault.name, {**fault.options, "duplicate": 1})
        if fault.options.get("duplicate")
        else fault
        for fault in plan.nemesis
    )
    return replace(plan, nemesis=tuple(faults))


def stabilize_randomness(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the run's plan, changed to reseed the simulator's generators regularly.

    Reseeding helps shrinking: removing an early event then does not change the random choices after
    that event. Return None if the plan already reseeds, or does not use the `sim` driver.
    """
    plan = enable_reseeding(run.plan)
    return None if plan == run.plan else round_times(plan)


def enable_reseeding(plan: Plan) -> Plan:
    """Make a `sim` plan reseed the simulator's random generators periodically.

    Removing an early event then does not change the random choices after it.
    """
    if plan_info.driver_kind(plan) is not DriverKind.SIM:
        return plan
    return replace(plan, driver_options={**RESEED_OPTIONS, **plan.driver_options})


def check_invariants_often(run: FailingRun) -> Plan | None:
    """Propose frequent checks, since a run with few events could hide a brief violation."""
    plan = run.plan
    if run.counterexample:
        return None
    return replace(plan, driver_options={**plan.driver_options, "check_every": SHRINK_CHECK_EVERY})
