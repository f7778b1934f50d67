"""Draw the faults of scenarios for a plan, without generating the rest of it."""

from __future__ import annotations

from random import Random

from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.run_traits import draw_traits
from weaklink.nemesis.scenarios.timeline import Scenario, Timeline


def draw_faults(plan: Plan, seed: int, *scenarios: Scenario) -> tuple[ComponentSpec, ...]:
    """Return the faults that the scenarios add to one timeline, with `plan` as the base plan."""
    rng = Random(seed)
    timeline = Timeline(draw_traits(ResolvedPlan(plan), plan.nemesis, rng))
    for scenario in scenarios:
        scenario(timeline, rng)
    return tuple(timeline.to_faults())
