"""Choose a plan that fails with most seeds, and measure how often it does.

Each candidate runs with new seeds. A run without the failure makes the candidate longer, until one
fails many times in a row. The candidate that has cost the least for its failures runs next, so most
of the time goes to the one that shows the failure soonest.

Those runs chose the plan, so they overstate its rate. `measure_rate` therefore uses new runs.
Only those of the smallest plan, which ran before there was any choice, may make up for a lack of
time.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.failure_rate import FailureRate
from weaklink.harness.search.shrink.failing_run import Reproducer, get_failure_time
from weaklink.harness.search.shrink.repetition import repeat_plan

GROWTH = 1.6  # How much longer a candidate becomes after a run without the failure.
RUN_OVERHEAD = 3 * SECOND  # The cost of starting and ending a run, as a length of its workload.
MAX_SEED = 1_000_000_000
NO_RUNS = FailureRate(0, 0)


class FrequencyEffort(Struct, frozen=True):
    """How many runs a driver can afford.

    Attributes:
        streak: The failures in a row that end the search.
        max_misses: The runs without the failure after which a candidate is given up.
        max_length: The time limit beyond which no candidate grows.
        confirmations: The attempts that the chosen plan gets to fail once it is saved.
        measured_runs: The runs that then measure it.
    """

    streak: int
    max_misses: int
    max_length: Nanos
    confirmations: int
    measured_runs: int


# A plan that fails in half of its runs has this streak once in 4,096 tries, or once in 16 with the
# few runs that real processes allow. The misses let a candidate grow a thousandfold, or 17-fold.
SIMULATED_EFFORT = FrequencyEffort(
    streak=12, max_misses=15, max_length=300 * SECOND, confirmations=1, measured_runs=20
)
GUEST_EFFORT = FrequencyEffort(
    streak=4, max_misses=6, max_length=60 * SECOND, confirmations=1, measured_runs=10
)
LIVE_EFFORT = replace(GUEST_EFFORT, confirmations=5)  # A live run does not repeat with its seed.


class _Candidate(Struct):
    """A plan, and the results of its runs so far. `failing_plan` has the seed of the last hit."""

    plan: Plan
    max_repeats: int
    repeats: int = 1
    hits: int = 0
    misses: int = 0
    streak: int = 0
    cost: Nanos = 0
    failing_plan: Plan | None = None

    def run(self, reproduce: Reproducer, seed: int) -> None:
        plan = replace(repeat_plan(self.plan, self.repeats), seed=seed)
        run = reproduce(plan)
        self.cost += RUN_OVERHEAD + (get_failure_time(run) if run else plan.time_limit)
        if run:
            self.hits += 1
            self.streak += 1
            self.failing_plan = plan
        else:
            self.misses += 1
            self.streak = 0
            self.repeats = min(self.max_repeats, math.ceil(GROWTH * self.repeats))

    @property
    def priority(self) -> float:
        """Lower runs sooner. The root leaves some time for those that were merely unlucky."""
        return self.cost / math.sqrt(1 + self.hits)


def find_frequent_plan(
    smallest: Plan,
    variants: Sequence[Plan],
    reproduce: Reproducer,
    effort: FrequencyEffort,
    has_time_left: Callable[[], bool],
) -> tuple[Plan, FailureRate]:
    """Return a plan that fails often, with a seed with which it has failed, and its first runs.

    That is `smallest` itself if it fails in each of its runs, or if no variant does better. The
    runs are for `measure_rate`, and a variant has none.
    """
    rng = Random(smallest.seed)
    unchanged = _Candidate(smallest, max_repeats=1)
    while not unchanged.misses and unchanged.streak < effort.streak and has_time_left():
        unchanged.run(reproduce, rng.randrange(MAX_SEED))
    first_runs = FailureRate(unchanged.hits, unchanged.hits + unchanged.misses)
    if not unchanged.misses:
        return smallest, first_runs

    candidates = [
        _Candidate(plan, max(1, effort.max_length // plan.time_limit)) for plan in variants
    ]
    while has_time_left():
        remaining = [entry for entry in candidates if entry.misses < effort.max_misses]
        if not remaining:
            break
        candidate = min(remaining, key=lambda entry: entry.priority)
        candidate.run(reproduce, rng.randrange(MAX_SEED))
        if candidate.streak >= effort.streak:
            assert candidate.failing_plan is not None
            return candidate.failing_plan, NO_RUNS

    # No run of the smallest plan is repeated, so only its share of hits can be compared.
    best = max(candidates, key=lambda entry: entry.hits / max(1, entry.cost), default=None)
    if best is None or best.failing_plan is None or best.hits <= unchanged.hits:
        return smallest, first_runs
    return best.failing_plan, NO_RUNS


def measure_rate(
    plan: Plan,
    reproduce: Reproducer,
    max_runs: int,
    has_time_left: Callable[[], bool],
    first_runs: FailureRate = NO_RUNS,
) -> FailureRate:
    """Run a plan with new seeds, at least once, and count the runs that show the failure.

    The plan's `first_runs` count too, if time runs out.
    """
    rng = Random(f"measure {plan.seed}")
    failed = 0
    runs = 0
    while runs < max_runs and (not runs or has_time_left()):
        runs += 1
        if reproduce(replace(plan, seed=rng.randrange(MAX_SEED))):
            failed += 1
    rate = FailureRate(failed, runs)
    return rate if runs == max_runs else rate + first_runs
