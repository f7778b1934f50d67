"""Progress displays: a bar on a terminal, and periodic lines in a pipe."""

from __future__ import annotations

import io
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, TextIO

from msgspec import ValidationError, convert

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.log import is_quiet
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.nemesis_pairing import NemesisPairing
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op
from weaklink.harness.interfaces.service_check import STAGE_F, RunStage
from weaklink.nemesis.catalog import find_fault_kind, find_recorded_type, get_fault_name
from weaklink.nemesis.recorded.episodes import EPISODE_END_F, EPISODE_START_F, EpisodeStart
from weaklink.nemesis.recorded.labels import label_fault

if TYPE_CHECKING:
    from weaklink.harness.interfaces.driver import DriverStatus
    from weaklink.harness.plan.schema import Plan

# Between progress lines in a pipe. They only show the reader of a log that the command is alive.
LINE_INTERVAL_S = 60.0
BAR_DELAY_S = 0.3  # Work that finishes sooner gets no count bar.


class LineTimer:
    """Spaces out the progress lines in a pipe."""

    def __init__(self) -> None:
        self._last_line = time.monotonic()

    def restart_if_due(self) -> bool:
        """Return whether the next line is due. If so, start to wait for the one after it."""
        now = time.monotonic()
        if now - self._last_line < LINE_INTERVAL_S:
            return False
        self._last_line = now
        return True


class RunProgress:
    """The operation counts and active faults of a run, computed from its growing history.

    Args:
        episodes: The names of the test's episodes, in the order of the rows of its table.
    """

    def __init__(self, episodes: Sequence[str] = ()) -> None:
        self._episode_names = episodes
        self._start_over(())

    def _start_over(self, ops: Sequence[Op]) -> None:
        """Follow another history, as when a test continues with a fresh cluster."""
        self.counts = {OK: 0, FAIL: 0, INFO: 0}
        self._first_op = ops[0] if ops else None
        self._next_index = 0
        self._workload_start: Nanos = 0
        self._stage: str = RunStage.WORKLOAD
        self._episode: EpisodeStart | None = None
        self._is_in_episode = False
        self._nemesis_ops = NemesisPairing()
        self._active_faults: dict[tuple[str, str], str] = {}

    def update(self, ops: Sequence[Op]) -> None:
        """Update the operation counts and active faults from the history recorded so far."""
        if ops and ops[0] is not self._first_op:
            self._start_over(ops)
        for op in ops[self._next_index :]:
            if op.process == "nemesis":
                self._track_fault(op)
            elif op.type != INVOKE and isinstance(op.process, int):
                self.counts[op.type] += 1
            elif op.f == STAGE_F and not op.is_client:
                self._stage = op.value
                if op.value == RunStage.WORKLOAD and self._episode is None:
                    self._workload_start = op.time
            elif op.f in (EPISODE_START_F, EPISODE_END_F) and not op.is_client:
                self._track_episode(op)
        self._next_index = max(self._next_index, len(ops))

    def _track_episode(self, op: Op) -> None:
        self._is_in_episode = op.f == EPISODE_START_F
        if self._is_in_episode:
            with suppress(ValidationError):  # A guest's history is untrusted.
                self._episode = convert(op.value, EpisodeStart)

    def _track_fault(self, op: Op) -> None:
        """Update the displayed set of active faults from the nemesis operation `op`.

        Each operation appears twice in the history. Its invocation is only remembered. Its
        completion adds or removes the fault.
        """
        if self._nemesis_ops.record(op) is None:
            return
        kind = find_fault_kind(op.f)
        if kind is None:
            return
        report = op.value if isinstance(op.value, dict) else {}
        package = str(report.get("package", ""))
        key = (kind.name, package)
        if op.f in kind.end_ops:
            if not report.get("absent"):  # Otherwise, a node has failed to join again.
                self._active_faults.pop(key, None)
        elif report.get("state") != "skipped":
            nodes = report.get("targets")  # A guest's history is untrusted.
            targets = list(map(str, nodes)) if isinstance(nodes, (list, tuple)) else []
            self._active_faults[key] = label_fault(
                find_recorded_type(op.f, package),
                get_fault_name(kind.name, op.f, package),
                str(report.get("description") or " ".join(targets)),
                targets,
                has_groups=bool(report.get("groups")),
            ).text

    @property
    def faults_text(self) -> str:
        """The active and starting faults as a comma-separated list, or "none"."""
        starting = [
            f"{get_fault_name(kind.name, f, package)} (starting)"
            for f, package in self._nemesis_ops.pending
            if (kind := find_fault_kind(f)) and f in kind.start_ops
        ]
        return sanitize_line(", ".join([*self._active_faults.values(), *starting])) or "none"

    @property
    def counts_text(self) -> str:
        """The number of completed operations, in total and by outcome."""
        counts = self.counts
        done = sum(counts.values())
        outcomes = f"{counts[OK]:,} ok, {counts[FAIL]:,} failed, {counts[INFO]:,} unknown"
        return f"{done:,} ops ({outcomes})"

    def format_time_left(self, now: Nanos, total: Nanos) -> str:
        """Format the remaining time as "8 s left", or say what else the run is doing."""
        if self._episode and self._is_in_episode:
            return sanitize_line(self._describe_episode(self._episode))
        if self._stage in (RunStage.BASELINE, RunStage.SERVICE_CHECK):
            return "checking that the system answers requests"
        if not self._episode and (remaining := seconds_left(now - self._workload_start, total)):
            return f"{remaining} s left"
        if self._nemesis_ops.pending:
            return "waiting for faults to end"
        return "checking the history so far" if self._episode else "final reads and checks"

    def _describe_episode(self, episode: EpisodeStart) -> str:
        """Return a phrase such as "episode 3 of 20: isolate leader"."""
        names = self._episode_names
        if len(names) < 2 or episode.name not in names:
            return f"episode {episode.label}"
        return f"episode {names.index(episode.name) + 1} of {len(names)}: {episode.label}"

    def estimate_elapsed(self, now: Nanos, total: Nanos) -> Nanos:
        """Return how much of `total` has passed. A run also lasts until its last episode."""
        elapsed = min(now, total)
        if self._episode is None:
            return elapsed
        finished = self._episode.number - 1 if self._is_in_episode else self._episode.number
        return min(elapsed, total * finished // max(self._episode.total, 1))


def show_run_progress(
    plan: Plan, label: str, out: TextIO | None = None, first_status: str = "starting ..."
) -> RunProgressLines | RunProgressBar:
    """Return a progress display for a run: a bar if `out` is a terminal, and lines otherwise.

    `out` defaults to standard error. Use the display as a context manager, and pass its `update`
    method as the run's status callback. Until its first call, a bar shows `first_status`.
    """
    from weaklink.harness.run.series import list_episode_names  # `check` must not load the runner.

    out = out or _default_stream()
    label = sanitize_line(label)
    total = plan.time_limit
    progress = RunProgress(list_episode_names(plan) if plan.has_episodes else ())
    if out.isatty():
        return RunProgressBar(label, total, progress, first_status)
    return RunProgressLines(label, total, progress, out)


@contextmanager
def show_activity(text: str, out: TextIO | None = None) -> Iterator[None]:
    """Show `text` on a terminal's last line until the block ends. A pipe gets nothing.

    `out` defaults to standard error.
    """
    out = out or _default_stream()

    def replace_line(line: str) -> None:
        if out.isatty():
            out.write(f"\x1b[K{line}\r")
            out.flush()

    replace_line(text)
    try:
        yield
    finally:
        replace_line("")


def _default_stream() -> TextIO:
    return io.StringIO() if is_quiet() else sys.stderr


class RunProgressLines:
    """A run's progress as one plain line a minute."""

    def __init__(self, label: str, total: Nanos, progress: RunProgress, out: TextIO) -> None:
        self._label = label
        self._total = total
        self._out = out
        self._progress = progress
        self._timer = LineTimer()

    def __enter__(self) -> RunProgressLines:
        return self

    def __exit__(self, *_: object) -> None:
        return None

    @contextmanager
    def make_room(self) -> Iterator[None]:
        """Let the block print. Its output replaces a progress line as a sign of life."""
        yield
        self._timer = LineTimer()

    def update(self, status: DriverStatus, ops: Sequence[Op]) -> None:
        """Print a progress line for the run, at most once every LINE_INTERVAL_S seconds."""
        if not self._timer.restart_if_due():
            return
        self._progress.update(ops)
        remaining = self._progress.format_time_left(status.now, self._total)
        faults = self._progress.faults_text
        text = f"{self._progress.counts_text}; active faults: {faults}; {remaining}"
        self._out.write(f"{self._label}: {text}\n")
        self._out.flush()


class RunProgressBar:
    """A run's progress as a bar on the terminal's last line, which is removed at the end."""

    def __init__(self, label: str, total: Nanos, progress: RunProgress, first_status: str) -> None:
        self._total = total
        self._progress = progress
        self._display = _make_rich_progress(auto_refresh=False)
        self._task = self._display.add_task(label, total=total, status=first_status)

    def __enter__(self) -> RunProgressBar:
        self._display.start()
        self._display.refresh()
        return self

    def __exit__(self, *_: object) -> None:
        self._display.stop()

    @contextmanager
    def make_room(self) -> Iterator[None]:
        """Remove the bar while the block prints."""
        self._display.stop()
        try:
            yield
        finally:
            self._display.start()

    def update(self, status: DriverStatus, ops: Sequence[Op]) -> None:
        """Redraw the progress bar with the run's operation counts, faults and remaining time."""
        self._progress.update(ops)
        remaining = self._progress.format_time_left(status.now, self._total)
        # A narrow terminal cuts off the end of the line.
        text = f"{remaining}  {self._progress.counts_text}  faults: {self._progress.faults_text}"
        done = self._progress.estimate_elapsed(status.now, self._total)
        self._display.update(self._task, completed=done, status=text, refresh=True)


def show_count_progress(
    label: str, unit: str, out: TextIO | None = None
) -> CountProgressLines | CountProgressBar:
    """Return a display of "N of M `unit`": a bar if `out` is a terminal, and lines otherwise.

    `out` defaults to standard error. Use the display as a context manager, and call its `update`
    method as items complete.
    """
    out = out or _default_stream()
    label = sanitize_line(label)
    return CountProgressBar(label, unit) if out.isatty() else CountProgressLines(label, unit, out)


class CountProgressLines:
    """A count of completed items as one plain line a minute."""

    def __init__(self, label: str, unit: str, out: TextIO) -> None:
        self._label = label
        self._unit = unit
        self._out = out
        self._timer = LineTimer()

    def __enter__(self) -> CountProgressLines:
        return self

    def __exit__(self, *_: object) -> None:
        self.pause()

    def update(self, done: int, total: int) -> None:
        """Print "`done` of `total`" as a line, at most once every LINE_INTERVAL_S seconds."""
        if total > 1 and self._timer.restart_if_due():
            self._out.write(f"{self._label}: {done:,} of {total:,} {self._unit}\n")
            self._out.flush()

    def pause(self) -> None:
        """Do nothing. Unlike a progress bar, plain lines need not make way for other output."""


class CountProgressBar:
    """A count of completed items as a bar. It is not shown for a single item or for quick work."""

    def __init__(self, label: str, unit: str) -> None:
        self._label = label
        self._unit = unit
        self._start_time = time.monotonic()
        self._display: Any = None
        self._task: Any = None

    def __enter__(self) -> CountProgressBar:
        return self

    def __exit__(self, *_: object) -> None:
        self.pause()

    def update(self, done: int, total: int) -> None:
        """Update the progress bar to show that `done` of `total` items are complete.

        The bar stays hidden for the first BAR_DELAY_S seconds, and is never shown for a single
        item.
        """
        if total == 1 or time.monotonic() - self._start_time < BAR_DELAY_S:
            return
        if self._display is None:
            self._start(total)
        text = f"{done:,} of {total:,} {self._unit}"
        self._display.update(self._task, completed=done, status=text)

    def pause(self) -> None:
        """Remove the bar until the next update, so that other output can be printed."""
        if self._display is not None:
            self._display.stop()
            self._display = None

    def _start(self, total: int) -> None:
        """Create and show the progress bar for `total` items."""
        from rich.progress import TimeElapsedColumn

        self._display = _make_rich_progress(TimeElapsedColumn())
        self._task = self._display.add_task(self._label, total=total, status="")
        self._display.tasks[0].start_time = self._start_time
        self._display.start()


def _make_rich_progress(*extra_columns: Any, **options: Any) -> Any:
    """Create a Rich display on standard error: label, bar, status text and `extra_columns`."""
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn

    columns = (
        TextColumn("{task.description}", markup=False),
        BarColumn(bar_width=24),
        TextColumn("{task.fields[status]}", markup=False),
        *extra_columns,
    )
    return Progress(*columns, console=Console(stderr=True), transient=True, **options)


def seconds_left(now: Nanos, total: Nanos) -> int:
    """Return the run's remaining time in seconds, rounded up.

    >>> seconds_left(2_500_000_000, 10_000_000_000)
    8
    """
    return max(0, (total - now + SECOND - 1) // SECOND)
