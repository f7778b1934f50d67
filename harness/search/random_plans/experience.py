"""What the earlier runs of a search showed about a system."""

from __future__ import annotations

from statistics import median_low

from msgspec import Struct, field
from msgspec.structs import replace

from weaklink.harness.analysis.recovery_times import RecoveryTimes
from weaklink.harness.base.durations import Nanos
from weaklink.harness.store.learned_events import LearnedEvents
from weaklink.harness.store.run_result import RunResult

MAX_SAMPLES = 50  # Only the latest count, because the load on the machine changes.


class Experience(Struct, frozen=True, kw_only=True):
    """What the live runs of one system have shown. A generated plan depends on no other state.

    Simulated runs add nothing, so their seeds alone reproduce their plans.

    Attributes:
        recovery_times: The latest failovers and restarts.
        events: The system's events and kinds of files, also from earlier campaigns.
        overheads_s: The time that each of the latest runs spent outside its workload.
    """

    recovery_times: RecoveryTimes = RecoveryTimes()
    events: LearnedEvents = field(default_factory=LearnedEvents)
    overheads_s: tuple[float, ...] = ()

    def with_run(self, result: RunResult) -> Experience:
        """Return this experience, extended by what one more live run showed."""
        old = self.recovery_times
        new = result.recovery_times
        recovery_times = RecoveryTimes(
            (old.failovers + new.failovers)[-MAX_SAMPLES:],
            (old.restarts + new.restarts)[-MAX_SAMPLES:],
        )
        overheads_s = self.overheads_s
        if used := result.time_use:
            overheads_s += (used.total_s - used.faults_s - used.fault_free_s,)
        return replace(self, recovery_times=recovery_times, overheads_s=overheads_s[-MAX_SAMPLES:])

    @property
    def failover_time(self) -> Nanos | None:
        """The median failover or the median restart, whichever is longer. None if neither is known.

        The restart alone sets the pace for a system that has no leader, or never replaces it.
        """
        series = (self.recovery_times.failovers, self.recovery_times.restarts)
        return max((median_low(times) for times in series if times), default=None)


NO_EXPERIENCE = Experience()
