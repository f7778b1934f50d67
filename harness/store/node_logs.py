"""The nodes' logs in a run's folder, line by line, in the run's time.

Programs write times of their own, or none. So a run notes how long each log is, again and again
(`Growth`), and a line's time is when it was first seen: it was written just before.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.store.run_directory import ask_inside, contents, decoded, write_whole

LOG = "node.log"  # in a node's folder
TIMES = "log-times.json"  # beside it

_Marks = list[tuple[int, Nanos]]  # how long a log was, and when
_OWN_TIME = re.compile(r" +(\d{1,7}\.\d{6}) ")  # as bundled nodes begin their lines
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


class LogLine(Struct, frozen=True, gc=False):
    """A line of a node's log; `number` counts from 1. What was written while the nodes started has
    the time 0."""

    node: NodeId
    time: Nanos
    number: int
    text: str


def log_lines(folder: Path) -> list[LogLine]:
    """The lines of all nodes' logs in a run's folder, by time. A log that cannot be read is left
    out. The text may be a stranger's: escape it."""
    lines: list[LogLine] = []
    for node in logging_nodes(folder):
        with suppress(UserError):
            lines += log_of(folder, node)
    return sorted(lines, key=lambda line: line.time)


def logging_nodes(folder: Path) -> list[NodeId]:
    """The nodes that have a log in a run's folder."""
    return sorted(path.parent.name for path in folder.glob(f"*/{LOG}"))


def log_of(folder: Path, node: NodeId) -> list[LogLine]:
    """The lines of one node's log, in order. Raises UserError."""
    log, times = folder / node / LOG, folder / node / TIMES
    ask_inside(folder, log, times)
    text = _COLOUR.sub("", contents(log).decode(errors="replace"))
    texts = [line.removesuffix("\r") for line in text.removesuffix("\n").split("\n") if text]
    marks = decoded(times, _Marks) if times.exists() else []
    timed = _by_marks(texts, marks) if marks else _by_own_times(texts)
    return [LogLine(node, time, number, text) for number, (time, text) in enumerate(timed, 1)]


def _by_marks(texts: Sequence[str], marks: _Marks) -> Iterator[tuple[Nanos, str]]:
    counts = [count for count, _ in marks]
    for before, text in enumerate(texts):
        yield marks[min(bisect_right(counts, before), len(marks) - 1)][1], text


def _by_own_times(texts: Sequence[str]) -> Iterator[tuple[Nanos, str]]:
    """A line without a time has that of the line before it."""
    time = 0
    for text in texts:
        if own := _OWN_TIME.match(text):
            time, text = round(float(own[1]) * SECOND), text[own.end() :]
        yield time, text


class Growth:
    """Notes when the logs of these nodes grow, while a run goes on. `emptied` are the nodes whose
    log has lost lines: `echo > /dev/stderr` is enough for that."""

    def __init__(self, folder: Path, nodes: Iterable[NodeId]) -> None:
        self.emptied: set[NodeId] = set()
        self._logs = {node: str(folder / node / LOG) for node in nodes}
        self._marks: dict[NodeId, _Marks] = {node: [(0, 0)] for node in self._logs}

    def look(self, now: Nanos) -> None:
        """Note how many bytes each log has now."""
        for node, marks in self._marks.items():
            with suppress(OSError):
                if (size := os.stat(self._logs[node]).st_size) < marks[-1][0]:
                    self.emptied.add(node)
                    del marks[1:]
                if size > marks[-1][0]:
                    marks.append((size, now))

    def save(self) -> dict[NodeId, int | None]:
        """Keep it beside each log, counted in lines: these stay where they are when a secret is
        taken out. Returns how many lines each log had at the last look, None where it cannot be
        read. What cannot be written costs only the times."""
        counts: dict[NodeId, int | None] = dict.fromkeys(self._marks)
        for node, marks in self._marks.items():
            with suppress(OSError, UserError):
                path, lines, kept = Path(self._logs[node]), 0, []
                log = contents(path)
                for (start, _), (end, time) in pairwise(marks):
                    lines += log.count(b"\n", start, end)
                    kept.append((lines, time))
                last = marks[-1][0]
                counts[node] = lines + (log[last - 1 : last] not in (b"", b"\n"))
                if kept:
                    write_whole(path.with_name(TIMES), msgspec.json.encode(kept))
        return counts
