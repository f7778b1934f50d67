"""Select the log lines that a failure report shows."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.results.node_logs import LogLine

MAX_LINES_BEFORE = 18
MAX_LINES_AFTER = 6
MAX_OUTAGE_LINES = 18
MAX_LINES_PER_NODE = 8  # Keeps one verbose node from displacing the others.
MAX_LINE_CHARS = 240
_NUMBER = re.compile(r"\d[\da-f]*")


def select_lines_around(lines: Sequence[LogLine], time: Nanos) -> tuple[LogLine, ...]:
    """Select the last lines before a moment, and the first ones after it."""
    before = [line for line in reversed(lines) if line.time <= time and line.text.strip()]
    after = [line for line in lines if time < line.time <= time + SECOND]
    return _clean([*reversed(_take(before, MAX_LINES_BEFORE)), *after[:MAX_LINES_AFTER]])


def select_outage_lines(
    lines: Sequence[LogLine], time: Nanos, details: Mapping[str, Any]
) -> tuple[LogLine, ...]:
    """Select the lines that may explain why programs crashed, or stopped serving at `time`.

    These are the last messages before that time, and the new messages after it. The first start is
    left out, and so is what a restart repeats of it. The nodes that `details` names have priority.
    """
    failed_nodes = [details.get("node"), *details.get("nodes", ())]
    latest: dict[tuple[str, str], LogLine] = {}  # Of each message before the failure, in order.
    new_lines: dict[str, list[LogLine]] = {}
    seen = set()
    for line in _cut_at_stack_trace(lines, details):
        if not line.text.strip() or line.text.startswith("\t"):  # A frame of a stack trace.
            continue
        message = (line.node, _NUMBER.sub("", line.text[:MAX_LINE_CHARS]))
        if 0 < line.time <= time or time == 0:
            latest.pop(message, None)
            latest[message] = line
        elif line.time > time and message not in seen:
            new_lines.setdefault(line.node, []).append(line)
        seen.add(message)

    after = []
    half = MAX_LINES_PER_NODE // 2
    for node_lines in new_lines.values():  # How the outage began, and where the node got stuck.
        after += node_lines[:half] + node_lines[half:][-half:]
    before = list(reversed(latest.values()))
    before.sort(key=lambda line: line.node not in failed_nodes)
    after.sort(key=lambda line: line.node not in failed_nodes)
    selected = {*_take(before, MAX_LINES_BEFORE), *after[:MAX_OUTAGE_LINES]}
    return _clean([line for line in lines if line in selected])


def _cut_at_stack_trace(lines: Sequence[LogLine], details: Mapping[str, Any]) -> Sequence[LogLine]:
    """End a crashed node's log where its stack trace begins, which the report shows separately."""
    trace = str(details.get("stack_trace", "")).splitlines()
    if not trace:
        return lines
    node = details.get("node")
    own_lines = [line for line in lines if line.node == node]
    texts = [line.text[:MAX_LINE_CHARS] for line in own_lines]
    if "..." in trace:  # Its middle was omitted.
        trace = trace[: trace.index("...")]
    for index, first in enumerate(own_lines):
        if texts[index : index + len(trace)] == trace:
            return [line for line in lines if line.node != node or line.number <= first.number]
    return lines


def _take(lines: Sequence[LogLine], limit: int) -> list[LogLine]:
    """Return the first `limit` lines, skipping those beyond a node's share."""
    counts = Counter[str]()
    taken = []
    for line in lines:
        counts[line.node] += 1
        if counts[line.node] <= MAX_LINES_PER_NODE:
            taken.append(line)
    return taken[:limit]


def _clean(lines: Sequence[LogLine]) -> tuple[LogLine, ...]:
    distinct = {(line.node, line.time, line.text): line for line in lines}.values()
    return tuple(
        replace(line, text=strip_control_chars(line.text[:MAX_LINE_CHARS])) for line in distinct
    )
