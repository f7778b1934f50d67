"""Shrink a failing plan to a smaller one that still reproduces the failure.

This is delta debugging (Zeller and Hildebrandt 2002): remove something and run again. A removal can
change the timing of everything after it, so one miss (a candidate that does not reproduce the
failure) proves little. The passes therefore take turns, the one with the fewest misses first, and
each is tried many times.

1. Give faults explicit times and targets, and end the run at the failure.
2. Remove the start of the run, which makes all later attempts cheaper.
3. List the operations in the plan (`ops`), so that they stay fixed while faults are removed.
4. Remove operations. This comes last, because busy clients hit more race windows.

Step 1 does not change anything that happens before the failure.

A live system has time for only a dozen runs, and no two are alike. Its step 1 therefore tries short
excerpts of the fault schedule, which cost the least and gain the most. The driver `vm`
is as costly, and is treated alike. Before step 2, a database's spellings are deleted, because those
that remain often name the bug, and a guest's thread stalls are narrowed.

This module orders the steps, and keeps the smallest failing run. The other modules propose plans:
`explicit_faults`, `live_excerpts` and `stall_narrowing` for step 1, `trimming` and `randomness` for
step 2, and `explicit_ops`, `deletion` and `simplification` for the rest. A *pass* is a function
that proposes its largest reduction first, and returns None if it has no candidate.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.search.random_plans.features import SPELLINGS, list_spellings
from weaklink.harness.search.shrink.deletion import (
    ProbabilisticDeletion,
    estimate_fault_priors,
    estimate_op_priors,
    merge_faults,
)
from weaklink.harness.search.shrink.episodes import (
    list_episode_excerpts,
    replace_episodes_with_timers,
)
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.harness.search.shrink.explicit_ops import MAX_SCHEDULED_OPS, make_ops_explicit
from weaklink.harness.search.shrink.failing_run import FailingRun, Reproducer, ShrinkPass
from weaklink.harness.search.shrink.live_episodes import narrow_episodes
from weaklink.harness.search.shrink.live_excerpts import (
    list_damage_excerpts,
    list_excerpts,
    split_tasks_from_faults,
    truncate_live_run,
)
from weaklink.harness.search.shrink.plan_times import MIN_TIME_LIMIT, floor_to_ms
from weaklink.harness.search.shrink.randomness import (
    check_invariants_often,
    perturb_randomness,
    stabilize_randomness,
)
from weaklink.harness.search.shrink.simplification import relax_directories, simplify_config
from weaklink.harness.search.shrink.spellings import SpellingDeletion
from weaklink.harness.search.shrink.stall_narrowing import narrow_stalls
from weaklink.harness.search.shrink.trimming import (
    FAILURE_SLACK,
    is_short,
    lower_rate,
    lower_thresholds,
    trim_end,
    trim_start,
    truncate_after_failure,
)

SPELLING_PHASE_END = 0.7  # The fraction of the budget at which only deleting spellings ends.
STALL_PHASE_END = 0.6  # The fraction of the budget at which narrowing the stalls ends.
TIME_PHASE_END = 0.3  # The fraction of the budget at which step 2 ends.
FAULT_PHASE_END = 0.5  # The fraction at which step 3 ends.


def shrink_run(
    original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
) -> FailingRun:
    """Return the smallest failing run that is found within the time budget.

    The result is no larger than `original`, as `FailingRun.can_shrink_to` defines. It is
    `original` itself if no candidate reproduced the failure.
    `budget_used` returns the fraction of the budget that has been spent.
    """
    if original.plan.has_episodes:
        return _shrink_episodes(original, reproduce, budget_used)
    plan = prepare_plan(original)
    shrinker = _Shrinker(replace(original, plan=plan), reproduce, budget_used)
    start = shrinker.best

    # Step 1: fix the times and targets of the faults, and end the run at the failure.
    timed = replace(plan, nemesis=extract_applied_faults(plan, original.history))
    if original.depends_on_load:
        shrinker.try_plans(timed)
        deletion = ProbabilisticDeletion("nemesis", estimate_fault_priors)
        shrinker.run_passes((deletion,), 1, lambda run: run.fault_count <= 1)
        return original if shrinker.best is start else shrinker.best
    timed_run = replace(start, plan=timed)
    if plan.driver.is_simulated or plan.ops is not None:
        shrinker.try_plans(
            truncate_after_failure(timed_run, FAILURE_SLACK),
            truncate_after_failure(timed_run, 0),
            timed,
        )
        shrinker.try_plans(check_invariants_often(shrinker.best))
    elif plan.driver.is_deterministic:
        # Only an earlier end keeps the guest's schedule. The later faults must stay in the plan,
        # because the cluster is prepared for them.
        if truncated := truncate_after_failure(start, FAILURE_SLACK):
            shrinker.try_plans(replace(plan, time_limit=truncated.time_limit))
        best = shrinker.best
        faults = extract_applied_faults(best.plan, best.history)
        shrinker.try_excerpts(replace(best, plan=replace(best.plan, nemesis=faults)))
    else:
        shrinker.try_excerpts(timed_run)
    shrinker.try_plans(relax_directories(shrinker.best.plan))
    spelling_passes = (SpellingDeletion(),) if list_spellings(plan) else ()
    if spelling_passes:
        shrinker.run_passes(
            spelling_passes, SPELLING_PHASE_END, lambda run: len(list_spellings(run.plan)) <= 1
        )
    stall_passes = (narrow_stalls,) if shrinker.best.stalled_nodes else ()
    if stall_passes:
        shrinker.run_passes((narrow_stalls, trim_end), STALL_PHASE_END, lambda run: False)

    # Step 2: shorten the run.
    if shrinker.best.plan.ops is None:
        shrinker.run_passes(
            (trim_start, lower_thresholds, trim_end, stabilize_randomness),
            TIME_PHASE_END,
            is_short,
        )

    # Step 3: fix the operations, and remove faults.
    shrinker.try_explicit_ops()
    fault_passes: tuple[ShrinkPass, ...] = (
        *spelling_passes,
        ProbabilisticDeletion("nemesis", estimate_fault_priors),
        merge_faults,
    )
    shrinker.run_passes(fault_passes, FAULT_PHASE_END, lambda run: run.fault_count <= 1)

    # Step 4: remove operations, and try all other reductions again.
    passes: tuple[ShrinkPass, ...] = (
        ProbabilisticDeletion("ops", estimate_op_priors),
        *fault_passes,
        *stall_passes,
        trim_end,
        trim_start,
        lower_thresholds,
        lower_rate,
        stabilize_randomness,
        simplify_config,
    )
    if shrinker.best.op_count > MAX_SCHEDULED_OPS:
        shrinker.run_passes(passes, 1, lambda run: run.op_count <= MAX_SCHEDULED_OPS)
        shrinker.try_explicit_ops()
    previous_best = None
    while budget_used() < 1 and shrinker.best is not previous_best:  # Retry earlier misses.
        previous_best = shrinker.best
        shrinker.run_passes(passes, 1, lambda run: False)
        shrinker.try_explicit_ops()
    return original if shrinker.best is start else shrinker.best


def prepare_plan(original: FailingRun) -> Plan:
    """Return the plan of a run, without the keys that would get in the way of changing it."""
    plan = _simplify_metadata(original.plan)
    if plan.has_episodes:  # The thresholds say whether an episode waits for a failover.
        return replace(plan, thresholds=original.plan.thresholds)
    end = plan_info.find_workload_end(plan, original.history)
    if end < plan.time_limit:
        # Otherwise a simpler plan would reach `max_events` later, and so run for longer.
        return replace(plan, time_limit=floor_to_ms(end) + MS)
    return plan


def _simplify_metadata(plan: Plan) -> Plan:
    return replace(plan, description="", test_count=1, stop_on="", thresholds=NO_THRESHOLDS)


def _shrink_episodes(
    original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
) -> FailingRun:
    """Narrow a run down to a few episodes. If their faults also fail on timers, shrink those."""
    plan = prepare_plan(original)
    start = replace(original, plan=plan)
    if not plan.driver.is_deterministic:
        narrowed = narrow_episodes(start, reproduce, lambda: budget_used() < 1)
        return original if narrowed is start else narrowed
    shrinker = _Shrinker(start, reproduce, budget_used)
    while shrinker.try_plans(*list_episode_excerpts(shrinker.best)) and budget_used() < 1:
        pass  # Each failure names new suspects.
    best = original if shrinker.best.plan is plan else shrinker.best
    if best.plan.driver.is_simulated and budget_used() < 1:
        if timed := reproduce(_simplify_metadata(replace_episodes_with_timers(best))):
            shrunk = shrink_run(timed, reproduce, budget_used)
            if shrunk.size <= best.size and original.can_shrink_to(
                shrunk.fault_count, shrunk.op_count
            ):
                return shrunk
    return best


class _Shrinker:
    """Tries candidate plans, and keeps the smallest failing run in `best`.

    `reproduce(plan)` runs a candidate plan, and returns the run if it fails in the same way, or
    else None. `budget_used` returns the fraction of the time budget that has been spent.
    """

    def __init__(
        self, original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
    ) -> None:
        self.best = self._original = original
        self._reproduce = reproduce
        self._budget_used = budget_used
        self._rng = Random(original.plan.seed)
        self._tried: set[int] = set()

    def try_plans(self, *plans: Plan | None) -> bool:
        """Run `plans` until one reproduces the failure and is no larger than the best run so far.

        That run becomes the new `best`. Returns whether there was one.
        """
        for plan in filter(None, plans):
            self._tried.add(hash(repr(plan)))
            run = self._reproduce(plan)
            original = self._original
            if (
                run
                and original.can_shrink_to(run.fault_count, run.op_count)
                and run.size <= self.best.size
            ):
                self.best = run
                return True
            if self._budget_used() >= 1:
                break
        return False

    def try_excerpts(self, timed_run: FailingRun) -> None:
        """Narrow a live run down to a few faults. The plan of `timed_run` lists those applied."""
        plan = truncate_live_run(timed_run)
        excerpts = list_excerpts(plan)
        half_length = max(MIN_TIME_LIMIT, timed_run.plan.time_limit // 2)
        fault_free = replace(plan, nemesis=(), time_limit=min(plan.time_limit, half_length))
        candidates = list_damage_excerpts(plan, timed_run)
        candidates += [*excerpts[:1], fault_free, *split_tasks_from_faults(plan)]
        candidates += [*excerpts[1:], plan]
        while self.try_plans(*candidates) and self._budget_used() < 1:
            plan = truncate_live_run(self.best)
            candidates = [
                candidate
                for candidate in list_damage_excerpts(plan, self.best) + list_excerpts(plan)
                if hash(repr(candidate)) not in self._tried
            ]

    def try_explicit_ops(self) -> None:
        """Try to reproduce the failure with a fixed list of operations instead of random ones.

        The list is taken from the smallest failing run so far.
        """
        if self.best.plan.ops is not None or self._budget_used() >= 1:
            return
        if explicit_plan := make_ops_explicit(self.best):
            self.try_plans(
                truncate_after_failure(replace(self.best, plan=explicit_plan), 0), explicit_plan
            )

    def run_passes(
        self,
        passes: Sequence[ShrinkPass],
        budget_limit: float,
        is_done: Callable[[FailingRun], bool],
    ) -> None:
        """Shrink the failing run by repeatedly trying the smaller plans from `passes`.

        The smallest failing run is kept in `self.best`. Shrinking also stops once every pass has
        failed many times in a row; the limit is higher for larger runs.

        Args:
            passes: Functions that each propose a smaller plan.
            budget_limit: Stop when this fraction of the time budget has been spent.
            is_done: Stop when this function returns True for the smallest failing run.
        """
        misses = dict.fromkeys(passes, 0)
        if simplify_config in misses:  # Delay this pass, which is cheaper once the run is small.
            misses[simplify_config] = 8

        while self._budget_used() < budget_limit and not is_done(self.best):
            shrink_pass = min(passes, key=misses.__getitem__)
            if misses[shrink_pass] >= min(200, self.best.size // 2):
                return
            plan = shrink_pass(self.best, misses[shrink_pass], self._rng)
            if plan and hash(repr(plan)) in self._tried:
                plan = perturb_randomness(plan, self._rng)
            misses[shrink_pass] = 0 if self.try_plans(plan) else misses[shrink_pass] + 1


def describe_removals(original: Plan, shrunk_plan: Plan) -> tuple[str, ...]:
    """Describe what shrinking removed, in phrases such as "2 of 3 kill faults"."""
    old_counts = Counter(fault.name for fault in original.nemesis)
    new_counts = Counter(fault.name for fault in shrunk_plan.nemesis)
    removals = [
        f"{count} of {old_counts[name]} {name} faults"
        for name, count in (old_counts - new_counts).items()
    ]
    sizes = {
        "nodes": (original.nodes, shrunk_plan.nodes),
        "clients": (original.concurrency, shrunk_plan.concurrency),
        "spellings": (len(list_spellings(original)), len(list_spellings(shrunk_plan))),
        "keys": (original.workload.options.get("keys"), shrunk_plan.workload.options.get("keys")),
    }
    for noun, (before, after) in sizes.items():
        if isinstance(before, int) and isinstance(after, int) and after < before:
            removals.append(f"{before - after} of {before} {noun}")
    options = set(original.driver_options) - {*shrunk_plan.driver_options, "schedule_depth"}
    options |= set(original.workload.options) - set(shrunk_plan.workload.options)
    system_options = flatten_options(original.system.options)
    options |= set(system_options) - {*flatten_options(shrunk_plan.system.options), SPELLINGS}
    return (*removals, *(f"the option {name}" for name in sorted(options)))
