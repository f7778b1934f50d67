"""Write and read the nodes' logs in a run directory, with each line's time on the run's clock.

Programs use their own timestamps, or none. `LogGrowthTracker` therefore samples the size of each
log during the run, and a line gets the time of the first sample that includes it. The logs of state
machines are written by Weaklink, which starts each line with its exact time.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import msgspec
from msgspec import Struct

from weaklink.harness.base.crash_log_parser import DUMP_BEGINS, DUMP_ENDS
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log_patterns import ANSI_COLOR
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.run_directory import safe_read_bytes, safe_read_json

NODE_LOG_FILE = "node.log"  # In each node's directory.
LOG_TIMES_FILE = "log-times.json"  # In the same directory.

_SizeSamples = list[tuple[int, Nanos]]  # (size of the log, time)
_TIMESTAMP_PREFIX = re.compile(r" +(\d{1,7}\.\d{6}) ")  # Written by the bundled systems.
_MAX_CLOCK_LEAD = SECOND  # Shorter than any stall of the controller.


class LogLine(Struct, frozen=True, gc=False):
    """A line of a node's log. `number` counts from 1.

    Lines written during startup have time 0, and those during teardown that of the run's end.
    """

    node: NodeId
    time: Nanos
    number: int
    text: str


def write_node_logs(run_dir: Path, logs: Mapping[NodeId, str]) -> None:
    """Write the log of each simulated node into a run directory."""
    for node, text in logs.items():
        (run_dir / node).mkdir(parents=True, exist_ok=True)
        (run_dir / node / NODE_LOG_FILE).write_text(text, encoding="utf-8")


def read_all_logs(run_dir: Path) -> list[LogLine]:
    """Return the lines of all nodes' logs in time order, skipping unreadable logs.

    The text is untrusted, and must be escaped for display.
    """
    lines: list[LogLine] = []
    for node in list_nodes_with_logs(run_dir):
        with suppress(UserError):
            lines += read_node_log(run_dir, node)
    return sorted(lines, key=lambda line: line.time)


def list_nodes_with_logs(run_dir: Path) -> list[NodeId]:
    """Return the names of the nodes that have a log in a run directory, sorted."""
    return sorted(path.parent.name for path in run_dir.glob(f"*/{NODE_LOG_FILE}"))


def read_node_log(run_dir: Path, node: NodeId) -> list[LogLine]:
    """Return the lines of one node's log.

    Raises:
        UserError: If the log cannot be read, or is a link that leads out of `run_dir`.
    """
    text, samples = read_log_text(run_dir, node)
    texts = [line.removesuffix("\r") for line in text.removesuffix("\n").split("\n") if text]
    timed = _timestamp_from_prefixes(texts)
    if samples:
        timed = _apply_live_prefixes(node, _timestamp_from_samples(texts, samples))
    return [LogLine(node, time, number, text) for number, (time, text) in enumerate(timed, 1)]


def read_log_text(run_dir: Path, node: NodeId) -> tuple[str, _SizeSamples]:
    """Return a node's log without colors, and its line counts over time.

    Raises:
        UserError: As `read_node_log` does.
    """
    log_path = run_dir / node / NODE_LOG_FILE
    times_path = run_dir / node / LOG_TIMES_FILE
    ensure_inside(run_dir, log_path, times_path)
    text = ANSI_COLOR.sub("", safe_read_bytes(log_path).decode(errors="replace"))
    return text, safe_read_json(times_path, _SizeSamples) if times_path.exists() else []


def find_line_time(samples: _SizeSamples, number: int) -> Nanos:
    """Return the time of the first sample that includes a line, or 0 if there are no samples."""
    if not samples:
        return 0
    _, time = samples[min(bisect_left(samples, (number,)), len(samples) - 1)]
    return time


def separate_stack_dumps(lines: Iterable[LogLine]) -> tuple[list[LogLine], list[list[LogLine]]]:
    """Return the nodes' own lines, and each stack dump that the driver took, with its markers."""
    own_lines = []
    dumps = []
    open_dumps: dict[NodeId, list[LogLine]] = {}
    for line in lines:
        if line.node in open_dumps:
            open_dumps[line.node].append(line)
            if line.text == DUMP_ENDS:
                del open_dumps[line.node]
        elif line.text == DUMP_BEGINS:
            open_dumps[line.node] = [line]
            dumps.append(open_dumps[line.node])
        else:
            own_lines.append(line)
    return own_lines, dumps


def _timestamp_from_samples(
    texts: Sequence[str], samples: _SizeSamples
) -> Iterator[tuple[Nanos, str]]:
    """Yield `(time, text)` for each line of a log that has no timestamps.

    `samples` are `(line count, time)` pairs that were recorded while the log grew. Each line gets
    the time of the first sample that includes the line.
    """
    counts = [count for count, _ in samples]
    for index, text in enumerate(texts):
        _, time = samples[min(bisect_right(counts, index), len(samples) - 1)]
        yield time, text


def _apply_live_prefixes(
    node: NodeId, sampled: Iterable[tuple[Nanos, str]]
) -> Iterator[tuple[Nanos, str]]:
    """Use and remove the time and the node's name with which a live state machine starts a line.

    A line keeps its sampled time if its own is much later: the history's clock stops while the
    controller is stalled, and the node's does not.
    """
    prefix = re.compile(f"{_TIMESTAMP_PREFIX.pattern}{re.escape(node)} ")
    lines = list(sampled)
    for index in reversed(range(len(lines))):
        time, text = lines[index]
        if match := prefix.match(text):
            own_time = round(float(match[1]) * SECOND)
            if own_time <= time + _MAX_CLOCK_LEAD:
                time = own_time
            text = text[match.end() :]
        if index + 1 < len(lines):  # Keep a line without a prefix before the next line.
            time = min(time, lines[index + 1][0])
        lines[index] = (time, text)
    return iter(lines)


def _timestamp_from_prefixes(texts: Sequence[str]) -> Iterator[tuple[Nanos, str]]:
    """Yield `(time, text)` for each log line, parsing and removing its leading timestamp.

    A line without a timestamp gets the time of the previous line.
    """
    time = 0
    for text in texts:
        if match := _TIMESTAMP_PREFIX.match(text):
            time = round(float(match[1]) * SECOND)
            text = text[match.end() :]
        yield time, text


def is_log_truncated(run_dir: Path, node: NodeId) -> bool:
    """Return whether a node's log ends within a line, or has fewer lines than during the run.

    Raises:
        UserError: If the log cannot be read.
    """
    log = safe_read_bytes(run_dir / node / NODE_LOG_FILE)
    if log and not log.endswith(b"\n"):
        return True
    times_path = run_dir / node / LOG_TIMES_FILE
    samples = safe_read_json(times_path, _SizeSamples) if times_path.exists() else []
    return bool(samples) and log.count(b"\n") < samples[-1][0]


class LogGrowthTracker:
    """Samples the sizes of the nodes' logs during a run.

    `truncated_nodes` are the nodes whose logs have shrunk. `echo > /dev/stderr` can cause that.
    """

    def __init__(self, run_dir: Path, nodes: Iterable[NodeId]) -> None:
        self.truncated_nodes: set[NodeId] = set()
        self._log_paths = {node: str(run_dir / node / NODE_LOG_FILE) for node in nodes}
        self._samples: dict[NodeId, _SizeSamples] = {node: [(0, 0)] for node in self._log_paths}

    def poll(self, now: Nanos) -> None:
        """Record the current size of each log that has grown."""
        for node, samples in self._samples.items():
            with suppress(OSError):
                size = os.stat(self._log_paths[node]).st_size
                last_size, _ = samples[-1]
                if size < last_size:
                    self.truncated_nodes.add(node)
                    del samples[1:]  # Keep only the initial sample, of the empty log.
                    last_size = 0
                if size > last_size:
                    samples.append((size, now))

    def save(self, end_time: Nanos) -> dict[NodeId, int | None]:
        """Write the recorded growth of each node's log to its log-times.json file.

        Sizes are saved as line counts, because redacting secrets later changes byte counts. Write
        errors are ignored, since only the timestamps are lost.

        Args:
            end_time: The time for lines that were written after the last poll, as nodes stopped.

        Returns:
            The last recorded line count of each node's log, or None if the log is unreadable.
        """
        counts: dict[NodeId, int | None] = dict.fromkeys(self._samples)
        for node, samples in self._samples.items():
            with suppress(OSError, UserError):
                path = Path(self._log_paths[node])
                lines = 0
                line_samples = []
                log = safe_read_bytes(path)
                for (start, _), (end, time) in pairwise(samples):
                    lines += log.count(b"\n", start, end)
                    line_samples.append((lines, time))
                last_size, _ = samples[-1]
                ends_within_line = log[last_size - 1 : last_size] not in (b"", b"\n")
                counts[node] = lines + 1 if ends_within_line else lines
                if len(log) > last_size:
                    line_samples.append((log.count(b"\n"), end_time))
                if line_samples:
                    write_atomic(path.with_name(LOG_TIMES_FILE), msgspec.json.encode(line_samples))
        return counts
