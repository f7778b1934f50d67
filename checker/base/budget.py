"""Time and memory limits for checks.

This is the only checker module that reads clocks or the memory usage of the process. Time limits
count CPU time, so that a verdict does not depend on the load of the machine. A much longer
wall-clock limit stops a check that is starved of CPU time.

Searches poll their budget, so that they can stop with a report of their progress. The limits do not
depend on that: `run_within_limits` interrupts any code that is still running shortly afterwards.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import copy
from mmap import PAGESIZE
from types import FrameType
from typing import TypeVar

from msgspec.structs import replace

from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND, Nanos, format_duration
from weaklink.harness.base.sizes import format_size

T = TypeVar("T")

DEFAULT_TIME_LIMIT: Nanos = 60 * SECOND
DEFAULT_MEMORY_LIMIT = 2 << 30  # bytes
NO_MEMORY_LIMIT = 1 << 60
# The search for a small counterexample gets this share of the time limit, or else the minimum.
EXPLANATION_TIME_SHARE = 1 / 20
MIN_EXPLANATION_TIME: Nanos = 3 * SECOND
EXPLANATION_TIME_PER_OP: Nanos = 10_000  # In addition, for the passes over a long history.
# How far a check may exceed its limits before it is interrupted. Explanations may use half of this.
TIME_MARGIN: Nanos = 600 * MS
MEMORY_MARGIN = 128 << 20  # bytes
ENFORCEMENT_INTERVAL_S = 0.025  # CPU time between two tests for an overrun.
# The wall-clock limit is a multiple of the CPU time limit, plus a margin.
WALL_CLOCK_FACTOR = 10
WALL_CLOCK_MARGIN: Nanos = 120 * SECOND
WALL_CLOCK_GRACE: Nanos = 10 * SECOND  # For a search to stop cleanly after that limit.
MEMORY_POLL_INTERVAL: Nanos = 10 * MS  # Reading the memory usage is slower than reading a clock.

_STATM_PATH = "/proc/self/statm"
_CAN_MEASURE_MEMORY = os.path.exists(_STATM_PATH)


class TimeBudget:
    """A budget that limits CPU time, wall-clock time and, optionally, memory growth.

    Args:
        cpu_clock: Returns the CPU time, in nanoseconds.
        limit: The CPU time limit, in nanoseconds. The wall-clock limit is derived from it.
        memory_usage: Returns the memory usage of the process, in bytes. None disables the memory
            limit.
        memory_limit: The allowed growth over the baseline memory usage, in bytes.
        lazy_baseline: Whether to measure the baseline at the first poll, after
            MEMORY_POLL_INTERVAL, instead of now.
        wall_clock: Returns the wall-clock time, in nanoseconds.
    """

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
        self._cpu_clock = cpu_clock
        self._wall_clock = wall_clock
        self.limit = limit
        self._configured_limit = limit  # For messages. An explanation has a smaller `limit`.
        self._is_explanation_share = False  # Whether `limit` ends before the configured one.
        self._cpu_start = cpu_clock()
        self.wall_deadline = wall_clock() + wall_clock_limit(limit)
        self._memory_usage = memory_usage
        self._memory_limit = memory_limit
        self._memory_ceiling = (
            memory_usage() + memory_limit if memory_usage and not lazy_baseline else None
        )
        self._next_memory_poll = MEMORY_POLL_INTERVAL

    @property
    def spent(self) -> Nanos:
        """The CPU time used so far."""
        return self._cpu_clock() - self._cpu_start

    def charge(self, cpu_time: Nanos) -> None:
        """Count CPU time that was spent elsewhere. A negative amount is a refund."""
        self._cpu_start -= cpu_time

    def exceeded_limit(self) -> Finding | None:
        """Return a finding for the time or memory limit that was reached, or None if none was."""
        spent = self.spent
        if spent >= self.limit:
            return self._cpu_limit_reached()
        if self._wall_clock() >= self.wall_deadline:
            return self._wall_clock_limit_reached()
        if self._memory_usage and spent >= self._next_memory_poll:
            self._next_memory_poll = spent + MEMORY_POLL_INTERVAL
            used_bytes = self._memory_usage()
            if self._memory_ceiling is None:
                self._memory_ceiling = used_bytes + self._memory_limit
            if used_bytes > self._memory_ceiling:
                return memory_limit_reached(self._memory_limit)
        return None

    def find_overrun(self) -> Finding | None:
        """Return a finding for a limit that is exceeded by more than its margin, or None."""
        if self.spent >= self.limit + TIME_MARGIN:
            return self._cpu_limit_reached()
        if self._wall_clock() >= self.wall_deadline + WALL_CLOCK_GRACE:
            return self._wall_clock_limit_reached()
        if self._memory_usage and self._memory_ceiling is not None:
            if self._memory_usage() > self._memory_ceiling + MEMORY_MARGIN:
                return memory_limit_reached(self._memory_limit)
        return None

    def for_explanation(self, op_count: int) -> TimeBudget:
        """Return the part of this budget that a search for a small counterexample may use."""
        spent = self.spent
        part = copy(self)
        share = _explanation_time(self.limit) + op_count * EXPLANATION_TIME_PER_OP
        part.charge(-spent)
        part.limit = min(share, max(self.limit - spent, 0) + TIME_MARGIN // 2)
        part._is_explanation_share = share < self.limit - spent
        part._next_memory_poll = MEMORY_POLL_INTERVAL
        if part._memory_ceiling is not None:
            part._memory_ceiling += MEMORY_MARGIN // 2
        return part

    def _cpu_limit_reached(self) -> Finding:
        if not self._is_explanation_share:
            return time_limit_reached(self._configured_limit)
        finding = time_limit_reached(self.limit)
        rule = (
            f"{EXPLANATION_TIME_SHARE:.0%} of the check's limit, and at least "
            f"{format_duration(MIN_EXPLANATION_TIME)}"
        )
        return replace(finding, message=f"{finding.message} for explanations ({rule})")

    def _wall_clock_limit_reached(self) -> Finding:
        limit = wall_clock_limit(self._configured_limit)
        message = f"wall-clock time limit of {format_duration(limit)}"
        return FindingCode.TIME_LIMIT.finding(message, clock="wall", limit_ns=limit)


class UnlimitedBudget:
    """A budget that never expires."""

    def exceeded_limit(self) -> Finding | None:
        """Return None, because no limit is ever reached."""
        return None


def wall_clock_limit(cpu_limit: Nanos) -> Nanos:
    """Return the elapsed time that a check with this CPU time limit may take."""
    return WALL_CLOCK_FACTOR * cpu_limit + WALL_CLOCK_MARGIN


def default_budget(
    limit: Nanos = DEFAULT_TIME_LIMIT,
    memory_limit: int = DEFAULT_MEMORY_LIMIT,
    *,
    lazy_baseline: bool = False,
) -> TimeBudget:
    """Start a budget for the CPU time of this thread and the memory of this process.

    Args:
        limit: The CPU time limit, in nanoseconds.
        memory_limit: The allowed growth in memory usage, in bytes.
        lazy_baseline: Whether to measure the initial memory usage at the first poll instead of now.
            Set it for checks that usually finish sooner, because measuring takes longer than some
            of them.
    """
    memory_usage = _read_resident_bytes if _CAN_MEASURE_MEMORY else None
    return TimeBudget(
        time.thread_time_ns, limit, memory_usage, memory_limit, lazy_baseline=lazy_baseline
    )


def resume_budget(
    spent: Callable[[], Nanos], wall_deadline: Nanos, limit: Nanos, memory_limit: int
) -> TimeBudget:
    """Continue the budget of another process, of whose CPU time `limit` `spent()` is used.

    `wall_deadline` is the monotonic time at which the check must stop; all processes share that
    clock. `memory_limit` is the number of bytes by which this process may grow from now on.
    """
    memory_usage = _read_resident_bytes if _CAN_MEASURE_MEMORY else None
    budget = TimeBudget(spent, limit, memory_usage, memory_limit)
    budget._cpu_start = 0
    budget.wall_deadline = wall_deadline
    return budget


class LimitExceeded(BaseException):
    """Interrupts code that overran its budget. An `except Exception` clause does not catch it.

    Attributes:
        finding: The limit that was exceeded.
    """

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding)
        self.finding = finding


def run_within_limits(budget: TimeBudget, fn: Callable[[], T]) -> T:
    """Return `fn()`, unless it overruns `budget` by more than the margins.

    `fn` need not poll the budget: a CPU timer signal interrupts it. Python handles signals only in
    the main thread, and not during a call of a C function. Calls must not be nested.

    Raises:
        LimitExceeded: If `fn` was interrupted.
    """
    if threading.current_thread() is not threading.main_thread():
        return fn()
    previous_overrun: Finding | None = None

    def call() -> T:
        return fn()

    def on_timer(_signum: int, frame: FrameType | None) -> None:
        nonlocal previous_overrun
        # An interrupted import would leave a broken module behind.
        while frame and not frame.f_code.co_filename.startswith("<frozen importlib"):
            if frame.f_code is call.__code__:
                # A search that has just grown a table gets one interval to stop cleanly.
                if (overrun := budget.find_overrun()) and previous_overrun:
                    raise LimitExceeded(overrun)
                previous_overrun = overrun
                return
            frame = frame.f_back

    old_handler = signal.signal(signal.SIGPROF, on_timer)
    old_timer = signal.setitimer(signal.ITIMER_PROF, ENFORCEMENT_INTERVAL_S, ENFORCEMENT_INTERVAL_S)
    try:
        return call()
    finally:
        signal.setitimer(signal.ITIMER_PROF, *old_timer)
        # With the default action, a signal that is still pending would kill the process.
        signal.signal(signal.SIGPROF, old_handler if callable(old_handler) else lambda *_: None)


def time_limit_reached(limit: Nanos) -> Finding:
    """Create the finding for a check that needs more than `limit` nanoseconds of CPU time."""
    message = f"processor time limit of {format_duration(limit)}"
    return FindingCode.TIME_LIMIT.finding(message, clock="cpu", limit_ns=limit)


def memory_limit_reached(limit_bytes: int) -> Finding:
    """Create the finding for a check that needs more than `limit_bytes` bytes."""
    return FindingCode.MEMORY_LIMIT.finding(
        f"memory limit of {format_size(limit_bytes)}", limit_bytes=limit_bytes
    )


def with_limit_hint(result: CheckResult, time_hint: str, memory_hint: str) -> CheckResult:
    """If a time or memory limit stopped the check, make the matching hint its remedy.

    Each hint tells the user how to raise that limit. Other results are returned unchanged.

    >>> result = CheckResult.unknown(memory_limit_reached(1 << 30))
    >>> with_limit_hint(result, "wait", "buy more").findings[0].remedy
    'To allow more memory, buy more.'
    """
    findings = []
    for finding in result.findings:
        hint = _select_hint(finding, time_hint, memory_hint)
        findings.append(replace(finding, remedy=f"{hint}.") if hint else finding)
    return replace(result, findings=tuple(findings))


def format_limit_hint(finding: Finding, time_hint: str, memory_hint: str) -> str:
    """Return the sentence to append to the message of a limit, or "" for any other finding."""
    hint = _select_hint(finding, time_hint, memory_hint)
    return f". {hint}" if hint else ""


def _select_hint(finding: Finding, time_hint: str, memory_hint: str) -> str:
    if finding.code == FindingCode.TIME_LIMIT:
        return f"To allow more time, {time_hint}"
    if finding.code == FindingCode.MEMORY_LIMIT:
        return f"To allow more memory, {memory_hint}"
    return ""


def explanation_budget(budget: CheckBudget, op_count: int) -> CheckBudget:
    """Return a short budget for explaining a verdict on `op_count` operations under `budget`.

    A check with a quick verdict thus ends soon, and a verdict that used up its budget still gets a
    moment. Budgets other than TimeBudget are returned unchanged.
    """
    return budget.for_explanation(op_count) if isinstance(budget, TimeBudget) else budget


@contextmanager
def reserve_explanation_time(budget: CheckBudget) -> Iterator[None]:
    """Keep a `with` block from using up the time that a later explanation needs."""
    if not isinstance(budget, TimeBudget):
        yield
        return
    reserve = min(_explanation_time(budget.limit), max(budget.limit - budget.spent, 0) // 2)
    budget.charge(reserve)
    try:
        yield
    finally:
        budget.charge(-reserve)


def _explanation_time(time_limit: Nanos) -> Nanos:
    return max(MIN_EXPLANATION_TIME, int(time_limit * EXPLANATION_TIME_SHARE))


def _read_resident_bytes() -> int:
    """Return the resident set size of this process (Linux only)."""
    fd = os.open(_STATM_PATH, os.O_RDONLY)
    try:
        return int(os.read(fd, 200).split()[1]) * PAGESIZE
    finally:
        os.close(fd)
