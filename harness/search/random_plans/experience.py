"""What the earlier runs of a search showed about a system."""

from __future__ import annotations

from statistics import mean, median_low

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.file_kinds import FileKinds
from weaklink.harness.analysis.recovery_times import RecoveryTimes
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.results.run_result import RunResult

MAX_SAMPLES = 50  # Only the latest count, because the load on the machine changes.


class Experience(Struct, frozen=True, kw_only=True):
    """What the live runs of one system have shown. A generated plan depends on no other state.

    Simulated runs add nothing, so their seeds alone reproduce their plans.

    Attributes:
        recovery_times: The latest failovers and restarts.
        overheads_s: The time that each of the latest passing runs spent outside its workload.
            Other runs wait for timeouts to expire, so they say little about the next one.
        file_kinds: The kinds of file that the nodes store, and the damage that they have had.
    """

    recovery_times: RecoveryTimes = RecoveryTimes()
    overheads_s: tuple[float, ...] = ()
    file_kinds: FileKinds = FileKinds()

    def with_run(self, result: RunResult) -> Experience:
        """Return this experience, extended by what one more live run showed."""
        old = self.recovery_times
        new = result.recovery_times
        recovery_times = RecoveryTimes(
            (old.failovers + new.failovers)[-MAX_SAMPLES:],
            (old.restarts + new.restarts)[-MAX_SAMPLES:],
        )
        overheads_s = self.overheads_s
        used = result.time_use
        if used and result.exit_code == EXIT_OK:
            workload_s = result.episodes.duration / SECOND or used.faults_s + used.fault_free_s
            overheads_s += (used.total_s - workload_s,)
        return replace(
            self,
            recovery_times=recovery_times,
            overheads_s=overheads_s[-MAX_SAMPLES:],
            file_kinds=self.file_kinds.merge(result.file_kinds),
        )

    @property
    def mean_overhead(self) -> Nanos | None:
        """The mean time that a run spends outside its workload, or None until one has passed."""
        return round(mean(self.overheads_s) * SECOND) if self.overheads_s else None

    @property
    def failover_time(self) -> Nanos | None:
        """The median failover or the median restart, whichever is longer. None if neither is known.

        The restart alone sets the pace for a system that has no leader, or never replaces it.
        """
        series = (self.recovery_times.failovers, self.recovery_times.restarts)
        return max((median_low(times) for times in series if times), default=None)


NO_EXPERIENCE = Experience()
