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

from weaklink.harness.base.durations import MS, SECOND, Nanos, show
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code, Finding

DEFAULT_TIME_LIMIT: Nanos = 60 * SECOND
DEFAULT_MEMORY_LIMIT = 2 << 30  # bytes
EXPLAINING: Nanos = 3 * SECOND  # drawing takes up to two more on a slow machine
BUSY = 10  # the wall-clock limit is so many times the time limit,
SPARE: Nanos = 120 * SECOND  # and this much more, for compiling
LOOK_EVERY: Nanos = 10 * MS  # at the memory, which takes longer than to look at a clock

_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*([KMGT]?)I?B?")
_SIZES = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_MOST = 1 << 60  # bytes
_STATM = "/proc/self/statm"
_KNOWS_MEMORY = os.path.exists(_STATM)


class TimeBudget:
    """Expires after `limit` ns of processor time, which `clock` tells, or at `end` of the wall
    clock. Where `memory` says how many bytes this process has, it expires as well once there are
    `memory_limit` more: more than there were when it was made, or if `late` when it first looked,
    LOOK_EVERY after that. Processor time in which kernels are compiled does not count."""

    def __init__(
        self,
        clock: Callable[[], Nanos],
        limit: Nanos,
        memory: Callable[[], int] | None = None,
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
        *,
        late: bool = False,
        wall: Callable[[], Nanos] = time.monotonic_ns,
    ) -> None:
        self._clock, self._wall = clock, wall
        self.limit = limit
        self._begun = clock()
        self.end = wall() + BUSY * limit + SPARE
        self._memory = memory
        self._memory_limit = memory_limit
        self._most = memory() + memory_limit if memory and not late else None
        self._look = LOOK_EVERY
        self._compiled = _compiling.spent

    @property
    def spent(self) -> Nanos:
        """The processor time that has counted so far."""
        return self._clock() - self._begun - (_compiling.spent - self._compiled)

    def expired(self) -> Finding | None:
        """Return the limit that was reached, or None."""
        now = self.spent
        if now >= self.limit:
            message = f"processor time limit of {show(self.limit)}"
            return Code.TIME_LIMIT.finding(message, clock="cpu", limit_ns=self.limit)
        if self._wall() >= self.end:
            limit = BUSY * self.limit + SPARE
            message = f"wall-clock time limit of {show(limit)}"
            return Code.TIME_LIMIT.finding(message, clock="wall", limit_ns=limit)
        if self._memory and now >= self._look:
            self._look = now + LOOK_EVERY
            held = self._memory()
            if self._most is None:
                self._most = held + self._memory_limit
            if held > self._most:
                return memory_limit_reached(self._memory_limit)
        return None


class Unlimited:
    """Never expires."""

    def expired(self) -> Finding | None:
        return None


def default_budget(
    limit: Nanos = DEFAULT_TIME_LIMIT,
    memory_limit: int = DEFAULT_MEMORY_LIMIT,
    *,
    late: bool = False,
) -> TimeBudget:
    """A budget by this thread's processor time and this process's memory, from now on. `late` is
    for what is mostly over before the first look at the memory, which takes longer than some
    checks."""
    memory = _resident if _KNOWS_MEMORY else None
    return TimeBudget(time.thread_time_ns, limit, memory, memory_limit, late=late)


def budget_after(spent: Nanos, end: Nanos, limit: Nanos, memory_limit: int) -> TimeBudget:
    """What is left of another process's budget, which has `spent` so much. It has the same `end`,
    since the wall clock is the machine's."""
    budget = default_budget(limit, memory_limit)
    budget._begun -= spent
    budget.end = end
    return budget


def memory_limit_reached(limit: int) -> Finding:
    """Create the finding for a check that needs more than `limit` bytes."""
    return Code.MEMORY_LIMIT.finding(f"memory limit of {bytes_words(limit)}", limit_bytes=limit)


def advised(result: Result, time: str, memory: str) -> Result:
    """Append advice on raising the limit to the cause, if a limit made the verdict unknown.

    >>> advised(Result.unknown(memory_limit_reached(1 << 30)), "wait", "buy more").cause
    'memory limit of 1 GB. To allow more memory, buy more'
    """
    for finding in result.findings:
        if finding.code == Code.TIME_LIMIT:
            return replace(result, cause=f"{result.cause}. To allow more time, {time}")
        if finding.code == Code.MEMORY_LIMIT:
            return replace(result, cause=f"{result.cause}. To allow more memory, {memory}")
    return result


class _Compiling(threading.local):
    """The processor time that this thread has spent on getting machine code."""

    def __init__(self) -> None:
        self.tell: Callable[[bool], object] = bool  # which does nothing
        self.depth = 0  # we may wait for several workers that compile
        self.before = 0  # ns, without the present time
        self.begun = 0

    @property
    def spent(self) -> Nanos:
        """How long that has taken so far, in ns."""
        return self.before + (time.thread_time_ns() - self.begun if self.depth else 0)


_compiling = _Compiling()


@contextmanager
def compiling(*, is_long: bool = True) -> Iterator[None]:
    """The block gets machine code, so its time counts against no budget. If it `is_long`, whoever
    asked with `tell_compiling` is told."""
    now = _compiling
    now.before, now.begun = now.spent, time.thread_time_ns()
    now.depth += 1
    if is_long and now.depth == 1:
        now.tell(True)
    try:
        yield
    finally:
        now.before, now.begun = now.spent, time.thread_time_ns()
        now.depth -= 1
        if is_long and now.depth == 0:
            now.tell(False)


def tell_compiling(tell: Callable[[bool], object]) -> None:
    """Have `tell` called with true when kernels begin to be compiled, which may take half a minute
    on a slow machine, and with false when that is over."""
    _compiling.tell = tell


def explaining(budget: Budget) -> Budget:
    """The budget for explaining a verdict that `budget` was for: short, and its own. So a verdict
    that came late is explained, and one that came soon is not told late."""
    return default_budget(EXPLAINING) if isinstance(budget, TimeBudget) else budget


def size(text: str | float) -> int:
    """Bytes in a size such as "1GB" or "500 MB", or in a number of them.

    >>> size("1GB"), size("500 kb"), size(2e9)
    (1073741824, 512000, 2000000000)

    Raises ValueError for anything else.
    """
    if isinstance(text, str):
        match = _SIZE.fullmatch(text.strip().upper())
        if match:
            return round(float(match[1]) * _SIZES[match[2]])
    elif isinstance(text, (int, float)) and not isinstance(text, bool) and 0 < text < _MOST:
        return round(text)
    raise ValueError(f"expected a size such as 1GB, got {text!r}")


def bytes_words(limit: int) -> str:
    """A size as people write it.

    >>> bytes_words(2 << 30), bytes_words(500_000_000), bytes_words(1000)
    ('2 GB', '477 MB', '1000 B')
    """
    for size, unit in ((1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")):
        if limit >= size:
            return f"{limit / size:.3g} {unit}"
    return f"{limit} B"


def _resident() -> int:
    """The bytes of memory that this process has now (Linux)."""
    file = os.open(_STATM, os.O_RDONLY)
    try:
        return int(os.read(file, 200).split()[1]) * PAGESIZE
    finally:
        os.close(file)
