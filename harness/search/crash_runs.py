"""The runs of a live `fuzz` that only crash a small cluster, as fast as it recovers.

Most bugs of recovery need a crash at one moment among very many. These runs come between the
others, and take no turn from them, so each base plan still gets its faults, settings and tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans import choose_base_index, is_paced_by_measurement
from weaklink.harness.search.random_plans.live_plans import find_crash_cluster_size

CRASH_SHARE = 0.4  # Of the time after the standard tests.
# Such a run has had hundreds of crashes by then, and the next one has other settings.
MAX_CRASH_RUN_LENGTH = 40 * SECOND


class CrashRuns:
    """Decides when such a run is due. Of the base plans, those with the fewest nodes take turns.

    Args:
        plans: The base plans of the search.
        seeds: Endless seeds for these runs.

    Attributes:
        share: The fraction of the search's time that these runs get, which may be 0.
    """

    def __init__(self, plans: Sequence[Plan], seeds: Iterable[int]) -> None:
        sizes = {
            index: size
            for index, plan in enumerate(plans)
            if is_paced_by_measurement(plan) and (size := find_crash_cluster_size(plan))
        }
        chosen = {index for index, size in sizes.items() if size == min(sizes.values())}
        self.share = CRASH_SHARE if chosen else 0.0
        self._seeds = (seed for seed in seeds if choose_base_index(plans, seed) in chosen)
        self._own_time: Nanos = 0
        self._total_time: Nanos = 0

    def take_seed_if_due(self) -> int | None:
        """Return the seed of the next run, if these runs have had less than their share."""
        if self._own_time >= self.share * self._total_time:
            return None
        return next(self._seeds)

    def add_planned(self, plan: Plan, *, only_crashes: bool) -> None:
        """Count the time of any run after the standard tests, before it starts."""
        self._total_time += plan.time_limit
        if only_crashes:
            self._own_time += plan.time_limit
