"""Divide a campaign's time between runs and shrinking, and account for it."""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.analysis.time_use import TimeUse
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.results.run_result import RunResult

# The limit for each failure.
MAX_SHRINK_TIME_S = {DriverMode.SIM: 60, DriverMode.LIVE: 600, DriverMode.VM: 600}
SHRINK_TIME_FRACTION = 0.25  # Runs take priority while shrinking has had more of the elapsed time.
MIN_LIVE_SHRINK_RUNS = 3  # Shrinking needs time for this many runs of the original's length.


class _ShrinkPeriod(Struct):
    start_s: float
    end_s: float  # The time limit, until shrinking has ended.


class CampaignBudget:
    """Decides when a campaign shrinks a failure, and for how long.

    Simulated failures are shrunk within the campaign's time. A live failure is rare and took long
    to find, so its shrinking may continue into an overtime, which is as long as its time limit.
    It starts earlier only if all of that limit fits into the share of the time for shrinking.
    A failure of the driver `vm` counts as a live one, because its runs cost as much.

    All times are seconds on one monotonic clock.

    Args:
        start_s: When the campaign started.
        max_time_s: How long it starts new runs.
        jobs: The number of parallel runs.

    Attributes:
        time_use: Where the time went until the latest live run ended, or None before the first.
    """

    def __init__(self, start_s: float, max_time_s: float, jobs: int) -> None:
        self.time_use: TimeUse | None = None
        self._start_s = start_s
        self._max_time_s = max_time_s
        self._jobs = jobs
        self._queue: list[RunResult] = []
        self._shrinks: dict[str, _ShrinkPeriod] = {}  # Keyed by signature.
        self._live_runs = TimeUse()
        self._virtual_runs_s = 0.0  # Runs in virtual time have no `time_use`.

    def extend(self, deadline_s: float) -> None:
        """Record that the campaign starts new runs until a later time."""
        self._max_time_s = deadline_s - self._start_s

    def request_shrink(self, failed: RunResult) -> None:
        """Queue a failed run for shrinking."""
        self._queue.append(failed)

    def start_shrink(
        self, now_s: float, *, is_idle: bool = False
    ) -> tuple[RunResult, float] | None:
        """Return the run to shrink now and its time limit, or None if there is none.

        `is_idle` says that the campaign has no run to start instead.
        """
        elapsed_s = now_s - self._start_s
        remaining_s = self._max_time_s - elapsed_s
        used_s = sum(shrink.end_s - shrink.start_s for shrink in self._shrinks.values())
        available_s = SHRINK_TIME_FRACTION * self._jobs * elapsed_s - used_s
        if remaining_s > 0 and available_s < 0:
            return None

        for failed in list(self._queue):
            limit_s = self._choose_time_limit(failed, remaining_s, used_s)
            is_costly = not failed.driver.capabilities.mode.is_simulated
            if is_costly and limit_s > available_s and not is_idle:
                continue
            self._queue.remove(failed)
            if limit_s > 0:
                self._shrinks[failed.signature] = _ShrinkPeriod(now_s, now_s + limit_s)
                return failed, limit_s
        return None

    def _choose_time_limit(self, failed: RunResult, remaining_s: float, used_s: float) -> float:
        """Return the time for shrinking a run. It is not positive if too little is left."""
        mode = failed.driver.capabilities.mode
        if not mode.is_simulated:
            overtime_s = min(MAX_SHRINK_TIME_S[mode], self._max_time_s)
            limit_s = min(overtime_s, remaining_s + overtime_s)
            return limit_s if limit_s >= MIN_LIVE_SHRINK_RUNS * failed.duration_s else 0
        allowance_s = SHRINK_TIME_FRACTION * self._jobs * self._max_time_s - used_s
        # Leave time to rerun and plot the shrunk plan, and for the next failure.
        share_s = allowance_s / max(1.5, len(self._queue))
        return min(MAX_SHRINK_TIME_S[mode], remaining_s / 2, share_s)

    def finish_shrink(self, signature: str, now_s: float) -> None:
        """Record that the shrinking of a failure has ended."""
        self._shrinks[signature].end_s = now_s

    def finish_run(self, run: RunResult, now_s: float) -> None:
        """Record that a run has ended, and update `time_use` if it was live."""
        if run.driver.capabilities.mode.is_deterministic:
            self._virtual_runs_s += run.duration_s
            return
        self._live_runs += run.time_use or TimeUse(other_s=run.duration_s)
        shrinking_s = sum(
            min(shrink.end_s, now_s) - shrink.start_s for shrink in self._shrinks.values()
        )
        total_s = self._jobs * (now_s - self._start_s) - shrinking_s - self._virtual_runs_s
        self.time_use = self._live_runs + TimeUse(other_s=max(0, total_s - self._live_runs.total_s))
