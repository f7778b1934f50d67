"""Budgets: how much time and memory a check may take. Only this file of a check looks at the
clocks, and at how much memory this process has.

Time limits count processor time, so that a verdict does not depend on how busy the machine is. A
much longer limit on the wall clock ends a check that hardly gets to run."""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from mmap import PAGESIZE

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.contracts.checker import CheckBudget, CheckResult
from weaklink.harness.contracts.findings import Finding, FindingCode

DEFAULT_TIME_LIMIT: Nanos = 60 * SECOND
DEFAULT_MEMORY_LIMIT = 2 << 30  # bytes
EXPLANATION_TIME_LIMIT: Nanos = 3 * SECOND  # drawing takes up to two more on a slow machine
WALL_CLOCK_FACTOR = 10  # the wall-clock limit is so many times the time limit,
WALL_CLOCK_MARGIN: Nanos = 120 * SECOND  # and this much more, for compiling
MEMORY_POLL_INTERVAL: Nanos = 10 * MS  # at the memory, which takes longer than to look at a clock

_SIZE_PATTERN = re.compile(r"(\d+(?:\.\d+)?)\s*([KMGT]?)I?B?")
_BYTES_PER_UNIT = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_MAX_SIZE_BYTES = 1 << 60  # bytes
_STATM_PATH = "/proc/self/statm"
_CAN_MEASURE_MEMORY = os.path.exists(_STATM_PATH)


class TimeBudget:
    """Expires after `limit` ns of processor time, which `clock` tells, or at `wall_deadline` of the wall
    clock. Where `memory` says how many bytes this process has, it expires as well once there are
    `memory_limit` more: more than there were when it was made, or if `late` when it first looked,
    LOOK_EVERY after that. Processor time in which kernels are compiled does not count."""

    def __init__(
        self,
        cpu_clock: Callable[[], Nanos],
        limit: Nanos,
        memory_usage: Callable[[], int] | None = None,
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
        *,
        lazy_baseline: bool = False,
        wall_clock: Callable[[], Nanos] = time.monotonic_ns,
    ) -> None:
        self._cpu_clock, self._wall_clock = cpu_clock, wall_clock
        self.limit = limit
        self._cpu_start = cpu_clock()
        self.wall_deadline = wall_clock() + WALL_CLOCK_FACTOR * limit + WALL_CLOCK_MARGIN
        self._memory_usage = memory_usage
        self._memory_limit = memory_limit
        self._memory_ceiling = (
            memory_usage() + memory_limit if memory_usage and not lazy_baseline else None
        )
        self._next_memory_poll = MEMORY_POLL_INTERVAL
        self._compile_time_at_start = _compile_timer.spent

    @property
    def spent(self) -> Nanos:
        """The processor time that has counted so far."""
        return (
            self._cpu_clock()
            - self._cpu_start
            - (_compile_timer.spent - self._compile_time_at_start)
        )

    def exceeded_limit(self) -> Finding | None:
        """Return the limit that was reached, or None."""
        spent = self.spent
        if spent >= self.limit:
            message = f"processor time limit of {format_duration(self.limit)}"
            return FindingCode.TIME_LIMIT.finding(message, clock="cpu", limit_ns=self.limit)
        if self._wall_clock() >= self.wall_deadline:
            limit = WALL_CLOCK_FACTOR * self.limit + WALL_CLOCK_MARGIN
            message = f"wall-clock time limit of {format_duration(limit)}"
            return FindingCode.TIME_LIMIT.finding(message, clock="wall", limit_ns=limit)
        if self._memory_usage and spent >= self._next_memory_poll:
            self._next_memory_poll = spent + MEMORY_POLL_INTERVAL
            used_bytes = self._memory_usage()
            if self._memory_ceiling is None:
                self._memory_ceiling = used_bytes + self._memory_limit
            if used_bytes > self._memory_ceiling:
                return memory_limit_reached(self._memory_limit)
        return None


class UnlimitedBudget:
    """Never expires."""

    def exceeded_limit(self) -> Finding | None:
        return None


def default_budget(
    limit: Nanos = DEFAULT_TIME_LIMIT,
    memory_limit: int = DEFAULT_MEMORY_LIMIT,
    *,
    lazy_baseline: bool = False,
) -> TimeBudget:
    """A budget by this thread's processor time and this process's memory, from now on. `lazy_baseline` is
    for what is mostly over before the first look at the memory, which takes longer than some
    checks."""
    memory_usage = _read_resident_bytes if _CAN_MEASURE_MEMORY else None
    return TimeBudget(
        time.thread_time_ns, limit, memory_usage, memory_limit, lazy_baseline=lazy_baseline
    )


def resume_budget(
    spent: Nanos, wall_deadline: Nanos, limit: Nanos, memory_limit: int
) -> TimeBudget:
    """What is left of another process's budget, which has `spent` so much. It has the same `wall_deadline`,
    since the wall clock is the machine's."""
    budget = default_budget(limit, memory_limit)
    budget._cpu_start -= spent
    budget.wall_deadline = wall_deadline
    return budget


def memory_limit_reached(limit_bytes: int) -> Finding:
    """Create the finding for a check that needs more than `limit_bytes` bytes."""
    return FindingCode.MEMORY_LIMIT.finding(
        f"memory limit of {format_size(limit_bytes)}", limit_bytes=limit_bytes
    )


def with_limit_hint(result: CheckResult, time_hint: str, memory_hint: str) -> CheckResult:
    """Append advice on raising the limit to the cause, if a limit made the verdict unknown.

    >>> with_limit_hint(CheckResult.unknown(memory_limit_reached(1 << 30)), "wait", "buy more").cause
    'memory limit of 1 GB. To allow more memory, buy more'
    """
    for finding in result.findings:
        if finding.code == FindingCode.TIME_LIMIT:
            return replace(result, cause=f"{result.cause}. To allow more time, {time_hint}")
        if finding.code == FindingCode.MEMORY_LIMIT:
            return replace(result, cause=f"{result.cause}. To allow more memory, {memory_hint}")
    return result


class _CompileTimer(threading.local):
    """The processor time that this thread has spent on getting machine code."""

    def __init__(self) -> None:
        self.listener: Callable[[bool], object] = bool  # which does nothing
        self.depth = 0  # we may wait for several workers that compile
        self.accumulated = 0  # ns, without the present time
        self.started_at = 0

    @property
    def spent(self) -> Nanos:
        """How long that has taken so far, in ns."""
        return self.accumulated + (time.thread_time_ns() - self.started_at if self.depth else 0)


_compile_timer = _CompileTimer()


@contextmanager
def exclude_compile_time(*, notify: bool = True) -> Iterator[None]:
    """The block gets machine code, so its time counts against no budget. If it `notify`, whoever
    asked with `set_compile_listener` is told."""
    timer = _compile_timer
    timer.accumulated, timer.started_at = timer.spent, time.thread_time_ns()
    timer.depth += 1
    if notify and timer.depth == 1:
        timer.listener(True)
    try:
        yield
    finally:
        timer.accumulated, timer.started_at = timer.spent, time.thread_time_ns()
        timer.depth -= 1
        if notify and timer.depth == 0:
            timer.listener(False)


def set_compile_listener(listener: Callable[[bool], object]) -> None:
    """Have `listener` called with true when kernels begin to be compiled, which may take half a minute
    on a slow machine, and with false when that is over."""
    _compile_timer.listener = listener


def explanation_budget(budget: CheckBudget) -> CheckBudget:
    """The budget for explaining a verdict that `budget` was for: short, and its own. So a verdict
    that came late is explained, and one that came soon is not told late."""
    return default_budget(EXPLANATION_TIME_LIMIT) if isinstance(budget, TimeBudget) else budget


def parse_size(size: str | float) -> int:
    """Bytes in a size such as "1GB" or "500 MB", or in a number of them.

    >>> parse_size("1GB"), parse_size("500 kb"), parse_size(2e9)
    (1073741824, 512000, 2000000000)

    Raises ValueError for anything else.
    """
    if isinstance(size, str):
        match = _SIZE_PATTERN.fullmatch(size.strip().upper())
        if match:
            return round(float(match[1]) * _BYTES_PER_UNIT[match[2]])
    elif (
        isinstance(size, (int, float)) and not isinstance(size, bool) and 0 < size < _MAX_SIZE_BYTES
    ):
        return round(size)
    raise ValueError(f"expected a size such as 1GB, got {size!r}")


def format_size(size_bytes: int) -> str:
    """A size as people write it.

    >>> format_size(2 << 30), format_size(500_000_000), format_size(1000)
    ('2 GB', '477 MB', '1000 B')
    """
    for unit_bytes, unit in ((1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")):
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:.3g} {unit}"
    return f"{size_bytes} B"


def _read_resident_bytes() -> int:
    """The bytes of memory that this process has now (Linux)."""
    fd = os.open(_STATM_PATH, os.O_RDONLY)
    try:
        return int(os.read(fd, 200).split()[1]) * PAGESIZE
    finally:
        os.close(fd)
