"""Generate random test plans.

A fixed plan finds only the bugs that it was designed for. A generated plan takes its system
and workload from a base plan that expects valid results, so the guarantees are known. It randomizes
the rest: the faults, their targets and timing, the numbers of nodes and clients, and the system's
configuration.

Runs that each omit most features find more bugs than runs that enable all of them (Groce et al.,
"Swarm Testing", ISSTA 2012). Values are sampled near boundaries; see `boundary_values`.

Runs in the simulator and of applications are generated in `profiles`. They draw one of the
`strategies`, then the cluster, then the `run_traits`, and take their faults from
`nemesis/scenarios/`. Such a run is small, because many small runs find more than a few large ones.
Its faults recur, come in pairs, or strike during an election, a snapshot or a change of membership.

A live run is of one of the `run_kinds`, each of which has a function in `live_plans`. Most consist
of episodes, which `live_episodes` draws for a `live_cluster`; `damaged_files` has those that
corrupt files. Such a plan also depends on an immutable `Experience`, such as the failover time that
earlier runs measured, so its run is reproduced from the saved plan. The driver `vm` gets the same
plans, with thread stalls in addition. A live search has few runs, so its guarantees, cluster sizes,
settings and loads take turns, and all come up early; see `rotation`.

The search is not guided by coverage, and does not learn triggers from a system's file operations
or logs. In small trials, neither found bugs sooner: three seeded bugs for the first, and three bugs
of real systems with two seeds for the second.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.experience import NO_EXPERIENCE, Experience
from weaklink.harness.search.random_plans.live_plans import LiveRun
from weaklink.harness.search.random_plans.profiles import (
    SIM_KEEP_BASE_PERIOD,
    generate_application_plan,
    generate_simulated_plan,
)
from weaklink.harness.search.random_plans.run_kinds import RunKind, draw_kind, weigh_kinds
from weaklink.harness.search.random_plans.run_size import DEFAULT_LIVE_RUN_LENGTH, LiveRunLength
from weaklink.harness.search.random_plans.run_traits import TrafficSource
from weaklink.harness.search.random_plans.variation import (
    is_paced_by_measurement,
    name_variation,
    start_variation,
)
from weaklink.systems import STATE_MACHINE_SYSTEMS

FULL_ROUND_PERIOD = 3
ROUNDS_PER_ORDER = FULL_ROUND_PERIOD * SIM_KEEP_BASE_PERIOD


def select_base_plans(plans: Sequence[Plan]) -> list[Plan]:
    """Return the plans that expect every check to be valid.

    If any of them has faults, a bundled system's plans without faults are excluded, because their
    expectations may hold only in a healthy cluster. A search draws its own faults, so a plan's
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
    return replace(plan, nemesis=(), unavailable_episodes={})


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
    traffic: Mapping[str, TrafficSource] = {},
    experience: Experience = NO_EXPERIENCE,
    run_length: LiveRunLength = DEFAULT_LIVE_RUN_LENGTH,
    *,
    kind: RunKind | None = None,
    is_first_run: bool = False,
) -> Plan:
    """Return a random variation of one of the base `plans`, determined by the arguments.

    `traffic` has what applications were seen to do, by the name of the plan. The other arguments
    are for live runs, as in `LiveRun`. Without a `kind`, one is drawn by its weight.
    """
    rng = Random(seed)
    base = plans[choose_base_index(plans, seed)]
    plan = start_variation(base, seed)
    turn = _count_turns(plans, seed)
    if is_paced_by_measurement(plan):
        kind = kind or draw_kind(weigh_kinds(base, experience), seed)
        run_length = run_length.cap(kind.max_length)
        run = LiveRun(plan, base, plans, turn, experience, run_length, rng, is_first_run)
        return kind.generate(run)
    current = ResolvedPlan(plan)
    if current.driver is DriverKind.SIM:
        return generate_simulated_plan(current, base, plans, turn, rng)
    return generate_application_plan(current, base, plans, turn, traffic.get(base.name), rng)


def _count_turns(plans: Sequence[Plan], seed: int) -> int:
    """Return a number that increases by one in each round of the base plans."""
    return sum(divmod(seed, len(plans)))


def get_generated_values(plan: Plan, plans: Sequence[Plan]) -> dict[str, Any]:
    """Return the settings that the fuzzer changed when it generated `plan` from one of `plans`.

    The result maps "nodes" and the names of settings to their new values.
    """
    values = _list_setting_values(plan)
    bases = [base for base in plans if plan.name == name_variation(base)] or [plan]
    base_values = [_list_setting_values(base) for base in bases]
    return {
        name: value
        for name, value in values.items()
        if all(base.get(name) != value for base in base_values)
    }


def _list_setting_values(plan: Plan) -> dict[str, Any]:
    return {"nodes": plan.nodes, **flatten_options(plan.system.options)}
