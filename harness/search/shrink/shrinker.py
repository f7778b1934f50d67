"""Try candidate plans in stages, and keep the smallest run that reproduces the failure.

This is delta debugging (Zeller and Hildebrandt 2002): remove something and run again. A removal can
change the timing of everything after it, so one miss (a candidate that does not reproduce the
failure) proves little. The passes of a stage therefore take turns, the one with the fewest misses
first, and each is tried many times. A *pass* is a function that proposes its largest reduction
first, and returns None if it has no candidate.

Nothing here depends on the driver or on the kind of failure; `profiles` has those choices.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.build.describe import plan_info
from weaklink.harness.plan.schema import NO_THRESHOLDS, Plan
from weaklink.harness.search.shrink.failing_run import FailingRun, Reproducer, ShrinkPass
from weaklink.harness.search.shrink.frequency import NO_RUNS, FrequencyEffort
from weaklink.harness.search.shrink.plan_times import floor_to_ms
from weaklink.harness.search.shrink.randomness import perturb_randomness

# A pass is given up after as many misses as half of the run's size, because a larger run has more
# to try. Without this limit, the passes of a large run would never be restarted.
MAX_MISSES = 200
# The misses with which a late pass begins. The others cycle through six cuts, so each of those is
# tried first, and the late pass then works on a cheaper run.
LATE_PASS_MISSES = 8
FIRST_REDUCTION_ATTEMPTS = 2  # The original may fail rarely, so half as often must suffice.

StageFunction = Callable[["Shrinker"], object]


class Goal(Enum):
    """What is missing if a stage runs out of time."""

    HEAD_START = auto()  # Nothing, because a later stage has the same passes.
    SIZE = auto()
    FREQUENCY = auto()


class Stage(Struct, frozen=True):
    """One step of shrinking.

    Attributes:
        run: Tries the stage's candidates.
        share: The fraction of the remaining time that it may use. It leaves the rest to the later
            stages, and finally to confirming and measuring the result.
        is_needed: Whether it has anything to do for a run. Its passes stop once it has not.
        goal: What it achieves.
    """

    run: StageFunction
    share: float
    is_needed: Callable[[FailingRun], bool] = lambda run: True
    goal: Goal = Goal.HEAD_START


class TrialPolicy(Struct, frozen=True):
    """Which runs decide whether a candidate replaces the smallest plan.

    Attributes:
        seeds: How many seeds it gets to fail, at first and at most. One more is added whenever
            only the last one failed, because the failure may be too rare for so few.
        repeats: How often in a row it must then fail again, at first and at most. One more is added
            after each fluke. Otherwise one of many attempts would yield a plan that rarely fails.
        screens_without_recovery: Whether it first runs without the recovery phase, to save time,
            if the failure precedes that.
        compares_size: False if candidates are smaller by construction, however long they run.
    """

    seeds: tuple[int, int] = (1, 1)
    repeats: tuple[int, int] = (0, 0)
    screens_without_recovery: bool = False
    compares_size: bool = True


class Profile(Struct, frozen=True):
    """How one failure is shrunk.

    Attributes:
        policy: How candidates are tried.
        effort: How many runs the search for a frequent plan, and its confirmation, can afford.
        lost_failure_cause: Why a plan that failed as a candidate may not fail once it is saved.
        stages: The stages, in order.
    """

    policy: TrialPolicy
    effort: FrequencyEffort
    lost_failure_cause: str
    stages: Sequence[Stage] = ()


def prepare_plan(run: FailingRun) -> Plan:
    """Return the plan of a run, without the keys that would get in the way of changing it."""
    plan = replace(run.plan, description="", test_count=1, stop_on="")
    if plan.has_episodes:  # The thresholds say whether an episode waits for a failover.
        return plan
    plan = replace(plan, thresholds=NO_THRESHOLDS)
    end = plan_info.find_workload_end(plan, run.history)
    if end < plan.time_limit:
        # Otherwise a simpler plan would reach `max_events` later, and so run for longer.
        return replace(plan, time_limit=floor_to_ms(end) + MS)
    return plan


class Shrinker:
    """The state of shrinking one failure.

    Args:
        original: The run that failed.
        profile: How to shrink it.
        reproduce: Runs a plan once, and returns the run if it fails in the same way.
        budget_used: Returns the fraction of the time that has been spent.
        record_choices: Returns the decisions that a process simulation makes in a plan's run.

    Attributes:
        best: The smallest failing run so far. It is `original` itself until a candidate fails.
        current: The run from which candidates are derived. It is `best` with its plan prepared,
            except on a detour.
        frequent: The plan that fails with most seeds, if a stage has chosen one.
        first_runs: The runs of that plan which may count for its rate; see `measure_rate`.
        missed_goals: Those of the stages that ran out of time.
    """

    def __init__(
        self,
        original: FailingRun,
        profile: Profile,
        reproduce: Reproducer,
        budget_used: Callable[[], float],
        record_choices: Callable[[Plan], Mapping[str, int]] = lambda plan: {},
    ) -> None:
        self.original = self.best = original
        self.current = replace(original, plan=prepare_plan(original))
        self.profile = profile
        self.record_choices = record_choices
        self.frequent: Plan | None = None
        self.first_runs = NO_RUNS
        self.missed_goals: set[Goal] = set()
        self.rng = Random(original.plan.seed)
        self._reproduce = reproduce
        self._budget_used = budget_used
        self._largest = original  # No candidate may have more faults or operations.
        self._stage = profile.stages[0]
        self._stage_end = 1.0
        self._run_cost: float | None = None  # The fraction of the time that the latest run took.
        self._seed_count = profile.policy.seeds[0]
        self._repeat_count = profile.policy.repeats[0]
        self._tried: set[int] = set()

    def run_stages(self) -> None:
        """Give each stage that is needed its share of the time that remains."""
        for stage in self.profile.stages:
            if stage.is_needed(self.current):
                used = self._budget_used()
                self._stage = stage
                self._stage_end = used + stage.share * (1 - used)
                stage.run(self)
        self.missed_goals.discard(Goal.HEAD_START)

    def may_continue(self) -> bool:
        """Return whether the stage may start another run. If not, it has missed its goal.

        A live run may take minutes, so half of it must fit, going by the previous one, and half of
        the repeats that a smaller plan needs. The very first run always starts.
        """
        if self._run_cost is None:
            return True
        is_reducing = self._stage.goal is not Goal.FREQUENCY and self.best is not self.original
        run_count = 1 + self._repeat_count if is_reducing else 1
        if self._budget_used() + run_count * self._run_cost / 2 < self._stage_end:
            return True
        self.missed_goals.add(self._stage.goal)
        return False

    def run_once(self, plan: Plan) -> FailingRun | None:
        """Run a plan, and return the run if it shows the failure, whatever its size."""
        start = self._budget_used()
        run = self._reproduce(plan)
        self._run_cost = self._budget_used() - start
        return run

    def try_plans(self, *plans: Plan | None) -> bool:
        """Try `plans` until one fails and is no larger than `current`, which it then replaces.

        Return whether there was one.
        """
        for plan in filter(None, plans):
            if not self.may_continue():
                break
            self._tried.add(hash(repr(plan)))
            run = self._find_failure(plan)
            if run and self._is_no_larger(run, self.current) and self._fails_again(run.plan):
                self._keep(run)
                return True
        return False

    def has_tried(self, plan: Plan) -> bool:
        """Return whether a plan was among the candidates of `try_plans`."""
        return hash(repr(plan)) in self._tried

    def try_detour(self, plan: Plan) -> None:
        """Continue from a plan if it fails, even if it is larger, because it may shrink further."""
        if self.may_continue() and (run := self.run_once(plan)):
            self._largest = run
            self._keep(run)
            self.current = replace(run, plan=prepare_plan(run))

    def run_passes(
        self, passes: Sequence[ShrinkPass], late_passes: Sequence[ShrinkPass] = ()
    ) -> None:
        """Try the plans that passes propose, until the stage ends or each has missed too often."""
        misses = dict.fromkeys(passes, 0) | dict.fromkeys(late_passes, LATE_PASS_MISSES)
        while self._stage.is_needed(self.current):
            shrink_pass = min(misses, key=misses.__getitem__)
            if misses[shrink_pass] >= min(MAX_MISSES, self.current.size // 2):
                return
            if not self.may_continue():
                return
            plan = shrink_pass(self.current, misses[shrink_pass], self.rng)
            if plan and self.has_tried(plan):
                plan = perturb_randomness(plan, self.rng)
            misses[shrink_pass] = 0 if self.try_plans(plan) else misses[shrink_pass] + 1

    def _keep(self, run: FailingRun) -> None:
        self.current = run
        if self._is_no_larger(run, self.best) and self._fits_into(run, self.original):
            self.best = run

    def _is_no_larger(self, run: FailingRun, other: FailingRun) -> bool:
        return not self.profile.policy.compares_size or run.size <= other.size

    def _fits_into(self, run: FailingRun, other: FailingRun) -> bool:
        """Return whether `run` is no larger in any way. Fewer faults can mean more operations."""
        if not self.profile.policy.compares_size:
            return True
        return other.can_shrink_to(run.fault_count, run.op_count)

    def _find_failure(self, plan: Plan) -> FailingRun | None:
        """Run a candidate with its own seed and then with others, and return the first failure."""
        max_seeds = self.profile.policy.seeds[1]
        for attempt in range(1, self._seed_count + 1):
            if attempt > 1:
                if not self.may_continue():
                    break
                plan = replace(plan, seed=plan.seed + self.rng.randrange(1, 1000))
            run = self.run_once(plan) if self._passes_screening(plan) else None
            if run and self._fits_into(run, self._largest):
                if attempt == self._seed_count:
                    self._seed_count = min(max_seeds, self._seed_count + 1)
                return run
        return None

    def _passes_screening(self, plan: Plan) -> bool:
        """Return whether a candidate deserves a full run.

        It needs one even if it fails here, because its final reads may have started too early.
        """
        failure_time = self.current.failure_time
        is_early = failure_time is not None and failure_time <= self.current.plan.time_limit
        if not (is_early and self.profile.policy.screens_without_recovery):
            return True
        options = {**plan.driver_options, "cooldown": 0}
        return bool(self.run_once(replace(plan, recovery_time=0, driver_options=options)))

    def _fails_again(self, plan: Plan) -> bool:
        """Return whether a plan that has just failed does so often enough to be kept."""
        if not self._repeat_count:
            return True
        if self.best is self.original:
            attempts = range(FIRST_REDUCTION_ATTEMPTS)
            return any(not self._has_time_to_repeat() or self.run_once(plan) for _ in attempts)
        for _ in range(self._repeat_count):
            if not self._has_time_to_repeat():
                self.missed_goals.add(self._stage.goal)
                return False
            if self.run_once(plan) is None:
                self._repeat_count = min(self.profile.policy.repeats[1], self._repeat_count + 1)
                return False
        return True

    def _has_time_to_repeat(self) -> bool:
        """Allow a stage to overrun for a failing candidate, if it can then still be confirmed."""
        return self._budget_used() + 2 * (self._run_cost or 0) < 1
