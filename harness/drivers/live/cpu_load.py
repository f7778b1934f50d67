"""Measure how busy the controller and its machine are while the clients work."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple


class CpuTimes(NamedTuple):
    """Cumulative times. The machine's are in clock ticks, and are 0 if it does not report them."""

    elapsed_s: float = 0
    controller_s: float = 0
    machine_busy: float = 0
    machine_total: float = 0


def read_cpu_times() -> CpuTimes:
    """Read the times of this process, and of the CPUs that it may use."""
    machine = (0, 0)
    if sys.platform == "linux":
        with suppress(OSError), open("/proc/stat", "rb", buffering=0) as stat:
            machine = parse_proc_stat(stat.read().decode(), os.sched_getaffinity(0))
    return CpuTimes(time.monotonic(), time.process_time(), *machine)


def parse_proc_stat(text: str, cpus: Collection[int]) -> tuple[int, int]:
    r"""Return the busy and the total ticks of some CPUs.

    >>> parse_proc_stat("cpu0 9 0 0 0 0 0 0 0\ncpu1 5 0 2 10 3 0 0 1", {1})
    (8, 21)
    """
    prefixes = tuple(f"cpu{number} " for number in cpus)
    busy = 0
    total = 0
    for line in text.splitlines():
        if line.startswith(prefixes):
            ticks = [int(field) for field in line.split()[1:9]]
            idle, iowait = ticks[3:5]
            busy += sum(ticks) - idle - iowait
            total += sum(ticks)
    return busy, total


class CpuLoadMeter:
    """Averages the load over the intervals in which an operation was invoked.

    This leaves out the wait for the final reads.
    """

    def __init__(self, read_times: Callable[[], CpuTimes] = read_cpu_times) -> None:
        self._read_times = read_times
        self._previous = read_times()
        self._sums = CpuTimes()
        self._has_invocation = False

    def note_invocation(self) -> None:
        """Make the current interval count."""
        self._has_invocation = True

    def start_interval(self) -> None:
        """End the current interval, and start the next."""
        current = self._read_times()
        if self._has_invocation:
            columns = zip(self._sums, current, self._previous, strict=True)
            self._sums = CpuTimes(*(total + now - before for total, now, before in columns))
        self._previous = current
        self._has_invocation = False

    def collect_metrics(self) -> dict[str, float]:
        """Return `controller_cpu`, as a share of one CPU, and `machine_cpu`, as a share of all."""
        sums = self._sums
        metrics = {}
        if sums.elapsed_s:
            metrics["controller_cpu"] = round(sums.controller_s / sums.elapsed_s, 2)
        if sums.machine_total:
            metrics["machine_cpu"] = round(sums.machine_busy / sums.machine_total, 2)
        return metrics
