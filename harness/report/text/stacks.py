"""Select the stacks of crashed and hung nodes for the failure report."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.crash_log_parser import DUMP_PROCESS
from weaklink.harness.base.text import pluralize, strip_control_chars
from weaklink.harness.results.node_logs import LogLine

MAX_NODES = 3
MAX_LINES = 100  # Of a crashed node's stack trace, all of which is about the crash.
MAX_DUMP_LINES = 50  # Of a hung node's threads, most of which are not involved.
MAX_THREAD_LINES = 16
MAX_LINE_CHARS = 160

# A server has many idle threads. Those that match come first, in the order of these patterns.
_NOTABLE_THREADS = (
    re.compile(r"Java-level deadlock|which is held by"),
    re.compile(r"Mutex\)\.R?Lock|State: BLOCKED|Lock\.lock\(|pthread_(mutex|rwlock)_\w*lock"),
    re.compile(r'\A(goroutine 1 |"main" |Thread 1 |Current thread )'),
)
_FRAME = re.compile(r'^(\s+at |  File "|#\d+ |\t\S+:\d+)', re.MULTILINE)
# Go's frames for scheduling and garbage collection, which say nothing about the program.
_GO_RUNTIME_FRAME = re.compile(r"\n(created by )?runtime\.\S+.*\n\t.*")
_GO_REGISTERS = re.compile(r" \+0x\w+( fp=.*)?$", re.MULTILINE)
# The outermost frames of a thread in Python or Java, which the standard library uses to start it.
_LIBRARY_CALLERS = re.compile(
    r'(\n  File "[^"\n]*/lib/python3[^/"]*/(?!site-packages|dist-packages).*'
    r"|\n\s+at (java|jdk|sun)\..*)+\Z"
)
_NODE_SPECIFIC = re.compile(r"\n\.\.\. .*|^" + re.escape(DUMP_PROCESS) + ".*", re.MULTILINE)
_THREAD_SPECIFIC = re.compile(r"0x[0-9a-f]+\??|goroutine \d+")


class ReportedStacks(Struct, frozen=True):
    """An excerpt of a node's stacks. `source` says when they were taken, and where the rest is."""

    node: str
    source: str
    text: str


def select_stacks(
    failures: Iterable[Mapping[str, Any]], dumps: Iterable[Sequence[LogLine]]
) -> tuple[ReportedStacks, ...]:
    """Return the first stacks of each node, for a few nodes.

    Args:
        failures: The fields of the run's errors and findings. Those of a crash have its stack.
        dumps: The stacks that the driver took of hung nodes, with their marker lines.
    """
    stacks: dict[str, ReportedStacks] = {}
    for fields in failures:
        if fields.get("stack_trace"):
            node = str(fields.get("node"))
            text = _limit_lines(str(fields["stack_trace"]), MAX_LINES)
            stacks.setdefault(
                node, ReportedStacks(node, "its last stack trace before it exited", text)
            )
    nodes_by_stacks: dict[str, str] = {}
    for dump in dumps:
        node = dump[0].node
        source = f"while it did not serve; see {node}/node.log, from line {dump[0].number}"
        text = condense_dump("\n".join(line.text for line in dump[1:-1]))
        first_node = nodes_by_stacks.setdefault(
            _THREAD_SPECIFIC.sub("", _NODE_SPECIFIC.sub("", text)).strip(), node
        )
        if first_node != node:
            text = f"The same stacks as {first_node}."
        stacks.setdefault(node, ReportedStacks(node, source, text))
    return tuple(stacks.values())[:MAX_NODES]


def condense_dump(dump: str) -> str:
    """Shorten a dump: merge equal stacks, and begin with the threads that wait for locks.

    A thread that runs none of the program's code is idle, as one that waits for a request is.
    """
    threads_by_stack: dict[str, list[str]] = {}
    processes: dict[str, str] = {}  # The heading of the first process that has each stack.
    process = ""
    idle_count = 0
    for block in _GO_REGISTERS.sub("", _GO_RUNTIME_FRAME.sub("", dump)).split("\n\n"):
        thread = block.strip("\n")
        if thread.startswith(DUMP_PROCESS):
            process = thread
        elif _FRAME.search(thread) or _rank_thread(thread) == 0:
            if _FRAME.search(own_frames := _LIBRARY_CALLERS.sub("", thread)):
                thread = own_frames
            elif _rank_thread(thread) == len(_NOTABLE_THREADS):
                idle_count += 1
                continue
            stack = _THREAD_SPECIFIC.sub("", thread.partition("\n")[2])
            threads_by_stack.setdefault(stack, []).append(thread)
            processes.setdefault(stack, process)
    if not threads_by_stack:  # The dump says why.
        return _limit_lines(dump.strip(), MAX_DUMP_LINES)

    parts = []
    process = ""
    for stack, threads in sorted(
        threads_by_stack.items(), key=lambda item: _rank_thread(item[1][0])
    ):
        if processes[stack] != process:
            process = processes[stack]
            parts.append(process)
        text = _limit_lines(threads[0], MAX_THREAD_LINES)
        if len(threads) > 1:
            text += f"\n... and {pluralize(len(threads) - 1, 'more thread')} with this stack"
        parts.append(text)
    if idle_count:
        parts.append(f"... and {pluralize(idle_count, 'idle thread')}")
    return _limit_lines("\n\n".join(parts), MAX_DUMP_LINES)


def _rank_thread(thread: str) -> int:
    for rank, pattern in enumerate(_NOTABLE_THREADS):
        if pattern.search(thread):
            return rank
    return len(_NOTABLE_THREADS)


def _limit_lines(text: str, limit: int) -> str:
    lines = [strip_control_chars(line.expandtabs(4))[:MAX_LINE_CHARS] for line in text.splitlines()]
    if len(lines) > limit:
        lines[limit:] = [f"... {pluralize(len(lines) - limit, 'more line')}"]
    return "\n".join(lines)
