"""Decide when another live run may start. Most of a run's time is spent waiting."""

from __future__ import annotations

import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.cpu_count import available_cpus

MAX_RUNS_PER_CPU = 8
_MAX_RUNS = 32
_START_INTERVAL_S = 1.0  # A run needs about this long to show in the CPU load.
_MAX_CPU_PERCENT = 75
_MIN_FREE_MEMORY = 0.3  # As a fraction of the total. The runs that are starting will still grow.
_CGROUP = Path("/sys/fs/cgroup")


class RunAdmission:
    """Admits one starting run for each CPU, and more while the CPUs are idle, if memory allows.

    Attributes:
        max_runs: The most runs that are ever in progress.
    """

    def __init__(self) -> None:
        import psutil  # It belongs to an extra, which a sweep checks after importing this module.

        self._cpus = available_cpus()
        self.max_runs = min(_MAX_RUNS, MAX_RUNS_PER_CPU * self._cpus)
        self._busy_s = 60.0  # After this time, a run is assumed to be waiting.
        self._sampled_at = time.monotonic()
        psutil.cpu_percent()  # Each call measures the load since the previous call.

    def note_start_up(self, duration_s: float) -> None:
        """Record how long the system of a run took to start."""
        self._busy_s = 2 * duration_s + 2 * _START_INTERVAL_S  # A case may restart it.

    def admits(self, start_times: Collection[float]) -> bool:
        """Return whether to start a run, given the `time.monotonic()` of those in progress."""
        import psutil

        if not start_times:
            return True
        now = time.monotonic()
        if now < max(self._sampled_at, *start_times) + _START_INTERVAL_S:
            return False

        self._sampled_at = now
        is_idle = psutil.cpu_percent() < _MAX_CPU_PERCENT
        starting = [start for start in start_times if now < start + self._busy_s]
        limit = 2 * self._cpus if is_idle else self._cpus
        return len(starting) < limit and _measure_free_memory() > _MIN_FREE_MEMORY


def _measure_free_memory() -> float:
    """Return the free fraction of the machine's memory, or of the container's if that is less."""
    import psutil

    memory = psutil.virtual_memory()
    fraction: float = memory.available / memory.total
    with suppress(OSError, ValueError, KeyError):  # The limit is "max" if there is none.
        limit = int((_CGROUP / "memory.max").read_text())
        usage = dict(line.split() for line in (_CGROUP / "memory.stat").read_text().splitlines())
        fraction = min(fraction, 1 - (int(usage["anon"]) + int(usage["shmem"])) / limit)
    return fraction
