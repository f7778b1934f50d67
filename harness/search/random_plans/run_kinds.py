"""The table of the kinds of live run, which says when a search has each.

The base plans take turns, and a turn goes to one of the kinds that have a weight for its base plan.
The weights are judgments, not measurements: a default search has only about seven turns, so a
weight is roughly the number of runs that it gives to a kind.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random

from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import DEFAULT_RATE, Plan
from weaklink.harness.results.run_origin import Purpose
from weaklink.harness.search.random_plans import live_plans
from weaklink.harness.search.random_plans.damaged_files import can_damage_files, has_untried_damage
from weaklink.harness.search.random_plans.experience import Experience


class RunKind(Struct, frozen=True, eq=False):
    """A kind of live run. It has a `weight`, a `reserved_share`, or `opens_search`.

    Attributes:
        name: Its name in tests and random seeds.
        generate: Returns the plan of such a run.
        weight: Returns its part of the time of a base plan's turns, relative to the other kinds.
        comes_first: Whether a base plan gives it the first turn, because it needs it most.
        has_episodes: Whether its faults are episodes, which listed `ops` rule out.
        reserved_share: The fraction of the search's time that it gets between the turns.
        opens_search: Whether it precedes all other runs, for as long as it takes.
        select_bases: Returns the indexes of the base plans that get it, if it has no `weight`.
        max_length: The longest time limit that is of use to it, if there is one.
        purpose: What the origin of its runs says. Only runs with one purpose are compared.
    """

    name: str
    generate: Callable[[live_plans.LiveRun], Plan]
    weight: Callable[[ResolvedPlan, Experience], int] = lambda base, experience: 0
    comes_first: Callable[[ResolvedPlan], bool] = lambda base: False
    has_episodes: bool = True
    reserved_share: float = 0
    opens_search: bool = False
    select_bases: Callable[[Mapping[int, Plan]], list[int]] = list
    max_length: Nanos | None = None
    purpose: Purpose = Purpose.GENERATED


def _select_standard_bases(bases: Mapping[int, Plan]) -> list[int]:
    """Select each base plan, but of a system's guarantees only a few.

    Those of an adapter share one test for each workload, because a workload decides what the test
    can see. Those of a built-in database share a single one, on the most nodes: a released database
    rarely has ordinary bugs, and five tests would take longer than the search.
    """

    def rank(index: int) -> tuple[int, bool]:
        """Prefer many nodes, and then a workload that waits for no lease or quiet period."""
        return -bases[index].nodes, ResolvedPlan(bases[index]).workload.needs_final_reads

    selected = []
    covered = set()
    for index in sorted(bases, key=rank):
        base = bases[index]
        subject = (base.path, base.workload.name if is_import_path(base.system.name) else "")
        if subject in covered and may_declare_guarantees(str(base.path)):
            continue
        if live_plans.can_run_standard_test(base):
            selected.append(index)
            covered.add(subject)
    return selected


def _select_smallest_clusters(bases: Mapping[int, Plan]) -> list[int]:
    sizes = {index: live_plans.find_crash_cluster_size(base) for index, base in bases.items()}
    smallest = min(filter(None, sizes.values()), default=0)
    return [index for index, size in sizes.items() if size == smallest]


def _is_sharded(base: ResolvedPlan) -> bool:
    return len(base.system.capabilities.shard_services) > 1


def _has_transactions(base: ResolvedPlan) -> bool:
    return base.workload.rate > DEFAULT_RATE


def _has_timers(base: ResolvedPlan) -> bool:
    return bool(base.plan.nemesis) or base.plan.ops is not None


def _weigh_two_groups(base: ResolvedPlan, experience: Experience) -> int:
    if _is_sharded(base):
        return 7  # Half of the turns. No other kind aims at what only a sharded system does.
    return 1 if len(base.system.services) > 1 else 0


def _needs_damage(base: ResolvedPlan, experience: Experience) -> bool:
    return can_damage_files(base.system) and has_untried_damage(base.system, experience.file_kinds)


def _weigh_damage(base: ResolvedPlan, experience: Experience) -> int:
    if _needs_damage(base, experience):
        return 5  # A run tries only a few kinds of file, and a short search should reach most.
    return 1 if can_damage_files(base.system) else 0


def _weigh_crash_points(base: ResolvedPlan, experience: Experience) -> int:
    """Give two turns in seven to programs with real files, also while damage takes many."""
    if not isinstance(base.system, ExternalSystem):
        return 0
    return 4 if _needs_damage(base, experience) else 2


def _weigh_own_settings(base: ResolvedPlan, experience: Experience) -> int:
    """Give about a quarter of the turns to a system that may not work with random settings."""
    is_declared = bool(base.system.capabilities.tolerated_faults)
    return 0 if is_declared or _has_timers(base) else 2


def _weigh_base_plan(base: ResolvedPlan, experience: Experience) -> int:
    """Give about a quarter of the turns to the user's faults, which may need the user's cluster."""
    return 3 if base.plan.nemesis else int(_has_timers(base))


def _weigh_base_faults(base: ResolvedPlan, experience: Experience) -> int:
    if base.plan.ops is not None:
        return 6  # No other kind varies the settings of such a plan.
    return 1 if base.plan.nemesis else 0


STANDARD = RunKind(
    "standard",
    live_plans.generate_standard_test,
    opens_search=True,
    select_bases=_select_standard_bases,
    purpose=Purpose.STANDARD,
)
RUN_KINDS = (
    STANDARD,
    # Most bugs of recovery need a crash at one moment among very many. A run has had hundreds of
    # crashes after 40 s, and the next one has other settings.
    RunKind(
        "crash",
        live_plans.generate_crashes,
        reserved_share=0.4,
        select_bases=_select_smallest_clusters,
        max_length=40 * SECOND,
        purpose=Purpose.CRASH,
    ),
    RunKind("mixed", live_plans.generate_mixed, lambda base, experience: 3),
    RunKind("watchful", live_plans.generate_watchful, lambda base, experience: 1),
    RunKind("two-groups", live_plans.generate_two_groups, _weigh_two_groups, _is_sharded),
    # Isolation bugs need many transactions rather than faults, so they are the cheapest to find.
    RunKind("busy", live_plans.generate_busy, lambda base, experience: 1, _has_transactions),
    RunKind("crash-points", live_plans.generate_crash_points, _weigh_crash_points),
    RunKind("damage", live_plans.generate_damage, _weigh_damage),
    RunKind("own-settings", live_plans.generate_with_own_settings, _weigh_own_settings),
    RunKind("base-plan", live_plans.generate_base_plan, _weigh_base_plan, has_episodes=False),
    RunKind("base-faults", live_plans.generate_base_faults, _weigh_base_faults, has_episodes=False),
)


def weigh_kinds(base: Plan, experience: Experience) -> dict[RunKind, float]:
    """Return the kinds that may get a base plan's turn, each with its fraction of those turns."""
    resolved = ResolvedPlan(base)
    weights = {
        kind: weight
        for kind in RUN_KINDS
        if (base.ops is None or not kind.has_episodes)
        and (weight := kind.weight(resolved, experience))
    }
    return {kind: weight / sum(weights.values()) for kind, weight in weights.items()}


def draw_kind(weights: Mapping[RunKind, float], seed: int) -> RunKind:
    """Return a random kind, according to the `weights`."""
    return Random(f"kind {seed}").choices(list(weights), list(weights.values()))[0]
