"""The nodes' logs in a run's folder, line by line, in the run's time.

Programs write times of their own, or none. So a run notes how long each log is, again and again
(`LogGrowthTracker`), and a line's time is when it was first seen: it was written just before.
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
from weaklink.harness.store.run_directory import (
    ensure_inside,
    safe_read_bytes,
    safe_read_json,
    write_atomic,
)

NODE_LOG_FILE = "node.log"  # in a node's folder
LOG_TIMES_FILE = "log-times.json"  # beside it

_SizeSamples = list[tuple[int, Nanos]]  # how long a log was, and when
_TIMESTAMP_PREFIX = re.compile(r" +(\d{1,7}\.\d{6}) ")  # as bundled nodes begin their lines
_ANSI_COLOR = re.compile(r"\x1b\[[0-9;]*m")


class LogLine(Struct, frozen=True, gc=False):
    """A line of a node's log; `number` counts from 1. What was written while the nodes started has
    the time 0."""

    node: NodeId
    time: Nanos
    number: int
    text: str


def read_all_logs(run_dir: Path) -> list[LogLine]:
    """The lines of all nodes' logs in a run's folder, by time. A log that cannot be read is left
    out. The text may be a stranger's: escape it."""
    lines: list[LogLine] = []
    for node in list_nodes_with_logs(run_dir):
        with suppress(UserError):
            lines += read_node_log(run_dir, node)
    return sorted(lines, key=lambda line: line.time)


def list_nodes_with_logs(run_dir: Path) -> list[NodeId]:
    """The nodes that have a log in a run's folder."""
    return sorted(path.parent.name for path in run_dir.glob(f"*/{NODE_LOG_FILE}"))


def read_node_log(run_dir: Path, node: NodeId) -> list[LogLine]:
    """The lines of one node's log, in order. Raises UserError."""
    log_path, times_path = run_dir / node / NODE_LOG_FILE, run_dir / node / LOG_TIMES_FILE
    ensure_inside(run_dir, log_path, times_path)
    text = _ANSI_COLOR.sub("", safe_read_bytes(log_path).decode(errors="replace"))
    texts = [line.removesuffix("\r") for line in text.removesuffix("\n").split("\n") if text]
    samples = safe_read_json(times_path, _SizeSamples) if times_path.exists() else []
    timed = _timestamp_from_samples(texts, samples) if samples else _timestamp_from_prefixes(texts)
    return [LogLine(node, time, number, text) for number, (time, text) in enumerate(timed, 1)]


def _timestamp_from_samples(
    texts: Sequence[str], samples: _SizeSamples
) -> Iterator[tuple[Nanos, str]]:
    counts = [count for count, _ in samples]
    for index, text in enumerate(texts):
        yield samples[min(bisect_right(counts, index), len(samples) - 1)][1], text


def _timestamp_from_prefixes(texts: Sequence[str]) -> Iterator[tuple[Nanos, str]]:
    """A line without a time has that of the line before it."""
    time = 0
    for text in texts:
        if match := _TIMESTAMP_PREFIX.match(text):
            time, text = round(float(match[1]) * SECOND), text[match.end() :]
        yield time, text


class LogGrowthTracker:
    """Notes when the logs of these nodes grow, while a run goes on. `truncated_nodes` are the nodes whose
    log has lost lines: `echo > /dev/stderr` is enough for that."""

    def __init__(self, run_dir: Path, nodes: Iterable[NodeId]) -> None:
        self.truncated_nodes: set[NodeId] = set()
        self._log_paths = {node: str(run_dir / node / NODE_LOG_FILE) for node in nodes}
        self._samples: dict[NodeId, _SizeSamples] = {node: [(0, 0)] for node in self._log_paths}

    def poll(self, now: Nanos) -> None:
        """Note how many bytes each log has now."""
        for node, samples in self._samples.items():
            with suppress(OSError):
                if (size := os.stat(self._log_paths[node]).st_size) < samples[-1][0]:
                    self.truncated_nodes.add(node)
                    del samples[1:]
                if size > samples[-1][0]:
                    samples.append((size, now))

    def save(self) -> dict[NodeId, int | None]:
        """Keep it beside each log, counted in lines: these stay where they are when a secret is
        taken out. Returns how many lines each log had at the last look, None where it cannot be
        read. What cannot be written costs only the times."""
        counts: dict[NodeId, int | None] = dict.fromkeys(self._samples)
        for node, samples in self._samples.items():
            with suppress(OSError, UserError):
                path, lines, line_samples = Path(self._log_paths[node]), 0, []
                log = safe_read_bytes(path)
                for (start, _), (end, time) in pairwise(samples):
                    lines += log.count(b"\n", start, end)
                    line_samples.append((lines, time))
                last_size = samples[-1][0]
                counts[node] = lines + (log[last_size - 1 : last_size] not in (b"", b"\n"))
                if line_samples:
                    write_atomic(path.with_name(LOG_TIMES_FILE), msgspec.json.encode(line_samples))
        return counts
