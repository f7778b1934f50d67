"""Account for the wall time of live runs."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import astuple

from weaklink.harness.analysis.ledger import find_interruptions, get_ledger
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import is_local
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import PROMPT_RESPONSE
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.nemesis.recorded.episodes import find_episodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals


class TimeUse(Struct, frozen=True):
    """Where the wall time of a live run or search went, in seconds.

    Attributes:
        faults_s: The workload, until the end of the last fault that was applied.
        fault_free_s: The rest of the workload, or all of it if no fault was applied.
        start_s: Starting the cluster, until it served a request.
        recovery_s: The final healing, the recovery, the final reads and the replicas' dumps.
            It includes the checks after each episode.
        teardown_s: Stopping the cluster, and saving the history.
        checking_s: Checking the history.
        other_s: Stalls of the controller. In a search, also all time outside the finished runs.
    """

    faults_s: float = 0.0
    fault_free_s: float = 0.0
    start_s: float = 0.0
    recovery_s: float = 0.0
    teardown_s: float = 0.0
    checking_s: float = 0.0
    other_s: float = 0.0

    @property
    def total_s(self) -> float:
        """The sum of all parts."""
        return float(sum(astuple(self)))

    @property
    def fault_share(self) -> float:
        """The fraction of the time that was spent under the workload with faults scheduled."""
        return self.faults_s / self.total_s if self.total_s else 0.0

    def __add__(self, other: TimeUse) -> TimeUse:
        pairs = zip(astuple(self), astuple(other), strict=True)
        return TimeUse(*(round(first + second, 3) for first, second in pairs))

    def describe(self) -> str:
        """Return one line with the share of each part, omitting those that round to 0%."""
        parts = {
            "workload without faults": self.fault_free_s,
            "start": self.start_s,
            "recovery and final reads": self.recovery_s,
            "teardown": self.teardown_s,
            "checking": self.checking_s,
            "other": self.other_s,
        }
        shares = [f"{self.fault_share:.0%} under the workload with faults scheduled"]
        for name, seconds in parts.items():
            if seconds > 0.005 * self.total_s:
                shares.append(f"{seconds / self.total_s:.0%} {name}")
        return f"time: {', '.join(shares)}"


def divide_run_clock(
    history: History, time_limit: Nanos, end: Nanos, *, awaits_startup: bool
) -> TimeUse:
    """Divide the time from 0 to `end` on a run's clock.

    Args:
        history: The history of the run.
        time_limit: The plan's time limit.
        end: When the driver had collected the final states.
        awaits_startup: Whether the time limit counted from the first response, if that was late.
    """
    ledger = get_ledger(history)
    served = (request for request in ledger.select(RunStage.WORKLOAD) if request.is_served)
    start = min((r.end for r in served if not is_local(r.call.invoke)), default=None)
    if start is None:
        return TimeUse(start_s=end / SECOND)

    if find_episodes(history):
        workload_end = max(request.end for request in ledger.select(RunStage.WORKLOAD))
        checks = sum(
            max(0, min(check_end, workload_end) - max(check_start, start))
            for check_start, check_end in find_interruptions(history)
        )
        return TimeUse(
            start_s=start / SECOND,
            faults_s=(workload_end - start - checks) / SECOND,
            recovery_s=(end - workload_end + checks) / SECOND,
        )

    if ledger.workload_start:
        time_limit += ledger.workload_start
    elif awaits_startup and start > PROMPT_RESPONSE:
        time_limit += start
    last_activity = max(call.last_op.time for call in history.calls)
    workload_end = max(start, min(time_limit, last_activity))
    last_fault_end = max((fault.end for fault in find_fault_intervals(history)), default=0)
    faults_end = max(start, min(last_fault_end, workload_end))
    return TimeUse(
        start_s=start / SECOND,
        faults_s=(faults_end - start) / SECOND,
        fault_free_s=(workload_end - faults_end) / SECOND,
        recovery_s=(end - workload_end) / SECOND,
    )
