"""Keep a sweep's time limit, and estimate how long its current phase will take."""

from __future__ import annotations

import time
from collections.abc import Collection

from weaklink.apps.sweep.events import SweepProgress

PROGRESS_INTERVAL_S = 20.0


class SweepClock:
    """Measures a sweep and its phases in real time.

    Attributes:
        phase: As in `SweepProgress`.
    """

    def __init__(self, max_time_s: float) -> None:
        self._max_time_s = max_time_s
        self._started = time.monotonic()
        self._reported = self._started
        self._deadline = self._started + max_time_s
        self.begin_phase("recording")

    @property
    def is_late(self) -> bool:
        """Whether the time limit has passed."""
        return time.monotonic() > self._deadline

    @property
    def is_report_due(self) -> bool:
        """Whether it is time for the next `report_progress`."""
        return time.monotonic() >= self._reported + PROGRESS_INTERVAL_S

    def restart_time_limit(self) -> None:
        """Count the time limit from now."""
        self._deadline = time.monotonic() + self._max_time_s

    def begin_phase(self, phase: str) -> None:
        """Start a phase, whose estimates ignore the runs of earlier phases."""
        self.phase = phase
        self._phase_started = time.monotonic()
        self._finished_runs = 0
        self._longest_run_s = 0.0

    def note_finished_run(self) -> None:
        """Count a run of the current phase."""
        self._finished_runs += 1

    def report_progress(
        self, done: int, total: int, start_times: Collection[float], remaining_runs: int
    ) -> SweepProgress:
        """Return a report with an estimate for the rest of the phase.

        Args:
            done: How many of the phase's requests or cases are finished.
            total: How many there are.
            start_times: The `time.monotonic()` at which each run in progress started.
            remaining_runs: How many runs are still needed, including those in progress.
        """
        now = time.monotonic()
        self._reported = now
        remaining_s = None
        if start_times:
            in_progress = len(start_times) / 2  # Each run in progress counts as half done.
            run_time_s = (now - self._phase_started) / (self._finished_runs + in_progress)
            remaining_s = run_time_s * (remaining_runs - in_progress)
            self._longest_run_s = max(self._longest_run_s, now - min(start_times))
            remaining_s += self._longest_run_s  # The last runs leave the other workers idle.
        return SweepProgress(self.phase, done, total, now - self._started, remaining_s)
