"""Choose the stages with which a failure is shrunk, according to its driver and its faults.

Faults on timers are shrunk in this order:

1. Give the faults explicit times and targets, and end the run at the failure. This changes nothing
   that happens before the failure. No two live runs are alike, and there is time for only a dozen,
   so these try short excerpts of the schedule instead, which cost the least and gain the most.
2. Remove what often names the bug if it must stay: strict directories, spellings and stalls.
3. Remove the start of the run, which makes all later attempts cheaper.
4. List the operations in the plan (`ops`), so that they stay fixed while faults are removed.
5. Remove operations. This comes last, because busy clients hit more race windows.

A live plan without episodes is replaced only by one that fails repeatedly. With the driver `vm`,
any change may reorder the threads, so each candidate gets several seeds.

A stage's share is a fraction of the time that remains, and only a limit. The shares of a profile
give about half of all the time to the size, and leave a fifth to confirm and measure the result.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.build.describe import plan_info
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.search.random_plans.features import list_spellings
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
from weaklink.harness.search.shrink.failing_run import FailingRun, ShrinkPass
from weaklink.harness.search.shrink.frequency import (
    GUEST_EFFORT,
    LIVE_EFFORT,
    SIMULATED_EFFORT,
    find_frequent_plan,
)
from weaklink.harness.search.shrink.live_episodes import fit_time_limit, narrow_episodes
from weaklink.harness.search.shrink.live_excerpts import try_excerpts
from weaklink.harness.search.shrink.randomness import check_invariants_often, stabilize_randomness
from weaklink.harness.search.shrink.repetition import list_variants
from weaklink.harness.search.shrink.schedule_choices import shrink_schedule_choices
from weaklink.harness.search.shrink.shrinker import (
    Goal,
    Profile,
    Shrinker,
    Stage,
    StageFunction,
    TrialPolicy,
    prepare_plan,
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

OPENING_SHARE = 0.5  # The first candidates cost the most and gain the most, and there are only few.
# The rest is for the runs that confirm and measure the plan, of which `verify` needs many.
SIMULATED_FREQUENCY_SHARE = 0.6
COSTLY_FREQUENCY_SHARE = 0.45


class _Shares(Struct, frozen=True):
    """The shares of the stages for faults on timers, after the opening.

    Attributes:
        brief: For a stage that is always needed, and whose passes return in the last one.
        telling: For a stage that is rarely needed or has few candidates, and gains much.
        last: For the last stage, which has all passes.
    """

    brief: float
    telling: float
    last: float


_STATE_MACHINE_SHARES = _Shares(brief=0.15, telling=0.35, last=0.45)
_PROGRAM_SHARES = replace(_STATE_MACHINE_SHARES, last=0.25)  # Their schedule is shrunk afterwards.
# The opening of real processes uses most of its share, and each stage overruns by part of a run.
_COSTLY_SHARES = _Shares(brief=0.1, telling=0.2, last=0.25)

_STATE_MACHINES = Profile(
    TrialPolicy(screens_without_recovery=True),
    SIMULATED_EFFORT,
    "state leaks between runs, or the code depends on the iteration order of a set",
)
_SIMULATED_PROGRAMS = replace(_STATE_MACHINES, policy=TrialPolicy())
# A plan that has failed in a guest always does, but any change may alter the guest's schedule.
_GUEST = Profile(
    TrialPolicy(seeds=(2, 5)),
    GUEST_EFFORT,
    "a file that the guest reads has changed, or a program does not repeat",
)
# A plan that fails in one run of five has three failures in a row once in 125 tries.
_LIVE = Profile(TrialPolicy(repeats=(2, 4)), LIVE_EFFORT, "it fails too rarely")


def choose_profile(original: FailingRun) -> Profile:
    """Return the profile for one failure. Its passes learn, so it serves only once."""
    plan = original.plan
    driver = plan_info.driver_kind(plan)
    if driver is DriverKind.SIM:
        profile = _STATE_MACHINES
        opening = [_pin_faults, _check_invariants_often]
        stages = _list_timer_stages(
            original, opening, _STATE_MACHINE_SHARES, has_state_machines=True
        )
    elif plan.driver is DriverMode.SIM:
        profile = _SIMULATED_PROGRAMS
        stages = _list_timer_stages(original, [_pin_faults], _PROGRAM_SHARES)
    elif plan.driver is DriverMode.VM:
        if plan.has_episodes:
            return replace(_GUEST, stages=[_EPISODE_EXCERPTS, _COSTLY_FREQUENCY])
        stages = _list_costly_stages(original, _try_guest_excerpts)
        return replace(_GUEST, stages=stages)
    elif plan.has_episodes:
        return replace(_LIVE, stages=_LIVE_EPISODES, policy=TrialPolicy(compares_size=False))
    else:
        return replace(_LIVE, stages=_list_costly_stages(original, _try_live_excerpts))

    if plan.has_episodes:  # A simulation may fail just as well if their faults are on timers.
        stages = [
            _EPISODE_EXCERPTS,
            Stage(_try_timers, OPENING_SHARE),
            *map(_skip_for_episodes, stages),
        ]
    if driver.capabilities.controls_schedule:
        stages.append(Stage(_shrink_schedule, _PROGRAM_SHARES.telling, goal=Goal.SIZE))
    return replace(profile, stages=[*stages, _SIMULATED_FREQUENCY])


def _list_costly_stages(original: FailingRun, try_excerpts: StageFunction) -> list[Stage]:
    """Return the stages for real processes. Listed operations would not fit an excerpt."""
    opening = try_excerpts if original.plan.ops is None else _pin_faults
    return [*_list_timer_stages(original, [opening], _COSTLY_SHARES), _COSTLY_FREQUENCY]


def _list_timer_stages(
    original: FailingRun,
    opening: Sequence[StageFunction],
    shares: _Shares,
    *,
    has_state_machines: bool = False,
) -> list[Stage]:
    """Return the stages for faults on timers. The `opening` ones are those of step 1."""
    delete_faults = ProbabilisticDeletion("nemesis", estimate_fault_priors)
    if original.depends_on_load:
        return [
            Stage(_try_applied_faults, OPENING_SHARE),
            Stage(_running(delete_faults), OPENING_SHARE, _has_several_faults, Goal.SIZE),
        ]

    delete_spellings = SpellingDeletion()
    delete_ops = ProbabilisticDeletion("ops", estimate_op_priors)
    fault_passes: list[ShrinkPass] = [delete_spellings, delete_faults]
    time_passes: list[ShrinkPass] = [trim_start, lower_thresholds, trim_end]
    if has_state_machines:
        fault_passes.append(merge_faults)
        time_passes.append(stabilize_randomness)
    all_passes: list[ShrinkPass] = [
        delete_ops,
        *fault_passes,
        narrow_stalls,
        trim_end,
        *time_passes,
        lower_rate,
    ]
    return [
        *(Stage(function, OPENING_SHARE) for function in opening),
        Stage(_try_lax_directories, shares.telling),
        Stage(_running(delete_spellings), shares.telling, _has_several_spellings),
        Stage(_running(narrow_stalls, trim_end), shares.telling, lambda run: run.stalled_nodes > 0),
        Stage(_running(*time_passes), shares.brief, _is_long),
        Stage(_try_explicit_ops, shares.telling),
        Stage(_running(*fault_passes), shares.brief, _has_several_faults),
        Stage(_running(*all_passes), shares.telling, lambda run: run.op_count > MAX_SCHEDULED_OPS),
        Stage(_try_explicit_ops, shares.telling),
        Stage(partial(_run_until_stable, all_passes), shares.last, goal=Goal.SIZE),
    ]


def _running(*passes: ShrinkPass) -> StageFunction:
    return lambda shrinker: shrinker.run_passes(passes)


def _has_several_faults(run: FailingRun) -> bool:
    return run.fault_count > 1


def _has_several_spellings(run: FailingRun) -> bool:
    return len(list_spellings(run.plan)) > 1


def _is_long(run: FailingRun) -> bool:
    return run.plan.ops is None and not is_short(run)


def _skip_for_episodes(stage: Stage) -> Stage:
    return replace(stage, is_needed=lambda run: not run.plan.has_episodes and stage.is_needed(run))


def _with_applied_faults(shrinker: Shrinker) -> FailingRun:
    """Return the current run, with explicit times and targets for the faults that it had."""
    run = shrinker.current
    faults = extract_applied_faults(run.plan, run.history)
    return replace(run, plan=replace(run.plan, nemesis=faults))


def _try_applied_faults(shrinker: Shrinker) -> None:
    shrinker.try_plans(_with_applied_faults(shrinker).plan)


def _pin_faults(shrinker: Shrinker) -> None:
    run = _with_applied_faults(shrinker)
    shrinker.try_plans(
        truncate_after_failure(run, FAILURE_SLACK), truncate_after_failure(run, 0), run.plan
    )


def _try_live_excerpts(shrinker: Shrinker) -> None:
    try_excerpts(shrinker, _with_applied_faults(shrinker))


def _try_guest_excerpts(shrinker: Shrinker) -> None:
    # Only an earlier end keeps the guest's schedule. The later faults must stay in the plan,
    # because the cluster is prepared for them.
    run = shrinker.current
    if truncated := truncate_after_failure(run, FAILURE_SLACK):
        shrinker.try_plans(replace(run.plan, time_limit=truncated.time_limit))
    _try_live_excerpts(shrinker)


def _check_invariants_often(shrinker: Shrinker) -> None:
    shrinker.try_plans(check_invariants_often(shrinker.current))


def _try_lax_directories(shrinker: Shrinker) -> None:
    shrinker.try_plans(relax_directories(shrinker.current.plan))


def _try_explicit_ops(shrinker: Shrinker) -> None:
    """Try a fixed list of the current run's operations, instead of random ones."""
    run = shrinker.current
    if run.plan.ops is None and (plan := make_ops_explicit(run)):
        candidates = filter(None, (truncate_after_failure(replace(run, plan=plan), 0), plan))
        shrinker.try_plans(*(plan for plan in candidates if not shrinker.has_tried(plan)))


def _run_until_stable(passes: Sequence[ShrinkPass], shrinker: Shrinker) -> None:
    """Run all passes, and again after any reduction, which may turn an earlier miss into a hit."""
    previous = None
    while shrinker.current is not previous:
        previous = shrinker.current
        shrinker.run_passes(passes, late_passes=[simplify_config])
        _try_explicit_ops(shrinker)


def _try_episode_excerpts(shrinker: Shrinker) -> None:
    while shrinker.try_plans(*list_episode_excerpts(shrinker.current)):
        pass  # Each failure names new suspects.


def _try_timers(shrinker: Shrinker) -> None:
    plan = replace_episodes_with_timers(shrinker.current)
    shrinker.try_detour(replace(plan, thresholds=NO_THRESHOLDS))


def _shrink_schedule(shrinker: Shrinker) -> None:
    best = shrinker.best

    def reproduces(plan: Plan) -> bool:
        run = shrinker.run_once(plan)
        return bool(run and shrinker.original.can_shrink_to(run.fault_count, run.op_count))

    choices = shrinker.record_choices(best.plan)
    plan = shrink_schedule_choices(best.plan, choices, reproduces, shrinker.may_continue)
    if plan is not best.plan:
        shrinker.best = replace(best, plan=plan)


def _find_frequent_plan(shrinker: Shrinker) -> None:
    original = replace(shrinker.original, plan=prepare_plan(shrinker.original))
    shrinker.frequent, shrinker.first_runs = find_frequent_plan(
        shrinker.best.plan,
        list(filter(is_runnable, list_variants(original, shrinker.best))),
        shrinker.run_once,
        shrinker.profile.effort,
        shrinker.may_continue,
    )


_EPISODE_EXCERPTS = Stage(_try_episode_excerpts, OPENING_SHARE, goal=Goal.SIZE)
_SIMULATED_FREQUENCY = Stage(_find_frequent_plan, SIMULATED_FREQUENCY_SHARE, goal=Goal.FREQUENCY)
_COSTLY_FREQUENCY = Stage(_find_frequent_plan, COSTLY_FREQUENCY_SHARE, goal=Goal.FREQUENCY)
_LIVE_EPISODES = (
    Stage(narrow_episodes, OPENING_SHARE, goal=Goal.SIZE),
    Stage(fit_time_limit, COSTLY_FREQUENCY_SHARE, goal=Goal.FREQUENCY),
)
