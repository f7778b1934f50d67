"""Progress: a bar in a terminal, plain lines in a pipe; operations, faults in force, time left."""

from __future__ import annotations

import io
import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TextIO

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.log import is_quiet
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.history.formatting import clean
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.plan.schema import Plan

if TYPE_CHECKING:
    from weaklink.harness.contracts.driver import Status

LINE_EVERY = 5.0  # seconds between two lines in a pipe
BAR_AFTER = 0.3  # seconds before there is a bar of keys


class Tally:
    """How many operations ended how, and which faults are in force; fed with a growing list."""

    def __init__(self) -> None:
        self.counts = {OK: 0, FAIL: 0, INFO: 0}
        self._seen = 0
        self._open: set[str] = set()  # nemesis ops asked for and not yet done
        self._faults: dict[tuple[str, str], str] = {}

    def feed(self, ops: Sequence[Op]) -> None:
        """Count the ops that are new since the last call."""
        for op in ops[self._seen :]:
            if op.process == "nemesis":
                self._fault(op)
            elif op.type != INVOKE and isinstance(op.process, int):
                self.counts[op.type] += 1
        self._seen = len(ops)

    def _fault(self, op: Op) -> None:
        if op.f not in self._open:
            self._open.add(op.f)
            return
        self._open.discard(op.f)
        kind = kind_of(op.f)
        if kind is None:
            return
        report = op.value if isinstance(op.value, dict) else {}
        name = (kind.name, str(report.get("package", "")))
        if op.f in kind.ends:
            self._faults.pop(name, None)
        elif report.get("state") != "skipped":
            targets = " ".join(str(node) for node in report.get("targets", ()))
            self._faults[name] = f"{kind.name} {report.get('shape') or targets}".strip()

    @property
    def faults(self) -> str:
        """The faults in force, in words; "none" where there is none."""
        return ", ".join(self._faults.values()) or "none"

    @property
    def words(self) -> str:
        """How many operations are done, and how they ended."""
        counts = self.counts
        done = sum(counts.values())
        return f"{done:,} ops ({counts[OK]:,} ok, {counts[FAIL]:,} failed, {counts[INFO]:,} open)"


def progress(plan: Plan, label: str, out: TextIO | None = None) -> Lines | Bar:
    """Shows how one run goes: a bar where `out` (standard error) is a terminal, else lines. `with`
    it, and give the driver `update`."""
    out, label = out or _default_stream(), clean(label)
    total = plan.time_limit + plan.recovery_time
    return Bar(label, total) if out.isatty() else Lines(label, total, out)


def _default_stream() -> TextIO:
    return io.StringIO() if is_quiet() else sys.stderr


class Lines:
    """A plain line every few seconds; one key alone has none."""

    def __init__(self, label: str, total: Nanos, out: TextIO) -> None:
        self._label = label
        self._total = total
        self._out = out
        self._tally = Tally()
        self._last = time.monotonic()

    def __enter__(self) -> Lines:
        return self

    def __exit__(self, *_: object) -> None:
        return None

    def update(self, status: Status, ops: Sequence[Op]) -> None:
        """Write a line if the last one is long enough ago."""
        now = time.monotonic()
        if now - self._last < LINE_EVERY:
            return
        self._last = now
        self._tally.feed(ops)
        left = words_left(status.now, self._total)
        text = f"{self._tally.words}, faults: {self._tally.faults}, {left}"
        self._out.write(f"{self._label}: {text}\n")
        self._out.flush()


class Bar:
    """A bar on the terminal's last line, which goes away at the end."""

    def __init__(self, label: str, total: Nanos) -> None:
        self._total = total
        self._tally = Tally()
        self._rich = _bar(auto_refresh=False)
        self._task = self._rich.add_task(label, total=total, said="starting ...")

    def __enter__(self) -> Bar:
        self._rich.start()
        self._rich.refresh()
        return self

    def __exit__(self, *_: object) -> None:
        self._rich.stop()

    def update(self, status: Status, ops: Sequence[Op]) -> None:
        """Draw the bar again."""
        self._tally.feed(ops)
        left = words_left(status.now, self._total)
        text = f"{self._tally.words}  faults: {self._tally.faults}  {left}"
        done = min(status.now, self._total)
        self._rich.update(self._task, completed=done, said=text, refresh=True)


def counted(label: str, what: str, out: TextIO | None = None) -> CountLines | CountBar:
    """Shows how many of something are done ("keys decided"), of how many: a bar where `out`
    (standard error) is a terminal, else a line every few seconds. `with` it, and tell `update`."""
    out, label = out or _default_stream(), clean(label)
    return CountBar(label, what) if out.isatty() else CountLines(label, what, out)


class CountLines:
    """Writes a plain line every few seconds."""

    def __init__(self, label: str, what: str, out: TextIO) -> None:
        self._label, self._what, self._out = label, what, out
        self._last = time.monotonic()

    def __enter__(self) -> CountLines:
        return self

    def __exit__(self, *_: object) -> None:
        self.pause()

    def update(self, done: int, total: int) -> None:
        """Write a line if the last one is long enough ago."""
        now = time.monotonic()
        if total > 1 and now - self._last >= LINE_EVERY:
            self._last = now
            self._out.write(f"{self._label}: {done:,} of {total:,} {self._what}\n")
            self._out.flush()

    def pause(self) -> None:
        """Nothing to remove."""


class CountBar:
    """A bar on the terminal's last line; one thing alone has none, nor what is soon over."""

    def __init__(self, label: str, what: str) -> None:
        self._label, self._what = label, what
        self._begun = time.monotonic()
        self._rich: Any = None
        self._task: Any = None

    def __enter__(self) -> CountBar:
        return self

    def __exit__(self, *_: object) -> None:
        self.pause()

    def update(self, done: int, total: int) -> None:
        """Draw the bar again."""
        if total == 1 or time.monotonic() - self._begun < BAR_AFTER:
            return
        if self._rich is None:
            self._start(total)
        text = f"{done:,} of {total:,} {self._what}"
        self._rich.update(self._task, completed=done, said=text)

    def pause(self) -> None:
        """Remove the bar until the next update, so that something can be said."""
        if self._rich is not None:
            self._rich.stop()
            self._rich = None

    def _start(self, total: int) -> None:
        from rich.progress import TimeElapsedColumn

        self._rich = _bar(TimeElapsedColumn())
        self._task = self._rich.add_task(self._label, total=total, said="")
        self._rich.tasks[0].start_time = self._begun
        self._rich.start()


def _bar(*more: Any, **options: Any) -> Any:
    """A bar of Rich's on standard error, with a label before it, words after it, and `more`."""
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn

    columns = (
        TextColumn("{task.description}", markup=False),
        BarColumn(bar_width=24),
        TextColumn("{task.fields[said]}", markup=False),
        *more,
    )
    return Progress(*columns, console=Console(stderr=True), transient=True, **options)


def words_left(now: Nanos, total: Nanos) -> str:
    """The time that is left, in words; at the end what is still done, whose time nobody knows."""
    left = seconds_left(now, total)
    return f"{left} s left" if left else "reading once more, judging"


def seconds_left(now: Nanos, total: Nanos) -> int:
    """Whole seconds of the run's own time that are left.

    >>> seconds_left(2_500_000_000, 10_000_000_000)
    8
    """
    return max(0, -(-(total - now) // SECOND))
