"""Monitor the log files and assertion files that nodes write.

Forbidden log lines and assertion results are appended to the history as observations, which
checker/run/node_reports.py checks.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from msgspec.structs import asdict

from weaklink.harness.analysis.antithesis_assertions import (
    ASSERTION_FILE_GLOB,
    AssertionReport,
    parse_assertion_line,
)
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import UserError, truncate_middle
from weaklink.harness.base.log_patterns import LogPattern, PatternTimeoutError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import ASSERTION_F, LOGGED_F, STUB_CALL_F, Op, observation
from weaklink.harness.interfaces.driver import DriverCommand, InterpreterPort
from weaklink.harness.plan.schema import LogRules
from weaklink.harness.results.node_logs import (
    NODE_LOG_FILE,
    LogGrowthTracker,
    LogLine,
    read_node_log,
    separate_stack_dumps,
)
from weaklink.nemesis.catalog import CORRUPT_FILE

MIN_POLL_INTERVAL = 5 * MS  # Raised to 1 ms per node in larger clusters.
# Context of a forbidden line. More follows it, because that is where a stack trace is.
CONTEXT_LINES_BEFORE = 5
CONTEXT_LINES_AFTER = 10
MAX_LINE_LENGTH = 500  # Longer lines are truncated, in characters.
# An assertion file up to this size is read from the start whenever it changes.
MAX_REREAD_BYTES = 1 << 18


class LogMonitor:
    """An `InterpreterPort` wrapper that polls the nodes' files before each interpreter step.

    It needs no timer, and therefore does not affect a simulation. `rules` has the log rules of
    every node.

    Only output up to the last `poll` counts. After that, the nodes are stopped one by one, which
    may make the remaining ones log errors.

    While `may_have_changed` returns False, the files are read only by an explicit `poll`.
    """

    def __init__(
        self,
        interpreter: InterpreterPort,
        run_dir: Path,
        rules: Mapping[NodeId, LogRules],
        may_have_changed: Callable[[], bool] = lambda: True,
    ) -> None:
        self._may_have_changed = may_have_changed
        self._interpreter = interpreter
        self._run_dir = run_dir
        self._rules = rules
        self._log_tracker = LogGrowthTracker(run_dir, rules)
        self._assertion_readers = [_AssertionReader(node, run_dir / node) for node in rules]
        self._poll_interval = max(MIN_POLL_INTERVAL, len(rules) * MS)
        self._last_poll: Nanos | None = None
        self._end_time: Nanos = 0  # Later than every event so far.

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """Poll the nodes' log files, then start the wrapped interpreter and return its commands."""
        self._poll_if_due(now)
        return self._interpreter.start(now)

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Poll the nodes' log files if due, then pass a completion to the wrapped interpreter."""
        if (
            op.f == CORRUPT_FILE.start_op
        ):  # The damage must not excuse lines that were logged earlier.
            self.poll(now)
        self._poll_if_due(now)
        return self._interpreter.on_completion(op, now)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Poll the nodes' log files if due, then pass a node's event to the wrapped interpreter."""
        if op.f == STUB_CALL_F:  # Lines that the caller logged before the call must precede it.
            self.poll(now)
        self._poll_if_due(now)
        return self._interpreter.on_observation(op, now)

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Poll the nodes' log files if due, then pass a wake-up to the wrapped interpreter."""
        self._poll_if_due(now)
        return self._interpreter.on_wake(now)

    def _poll_if_due(self, now: Nanos) -> None:
        """Read the nodes' new log output, unless the last poll was too recent."""
        self._end_time = max(self._end_time, now + 1)
        if self._last_poll is not None and now < self._last_poll + self._poll_interval:
            return
        if self._may_have_changed() or self._last_poll is None:
            self.poll(now)
        else:
            self._last_poll = now

    def poll(self, now: Nanos) -> None:
        """Read the nodes' new log lines and assertion results, and timestamp them with `now`.

        Output found by the very first poll gets the time 0.
        """
        self._last_poll = 0 if self._last_poll is None else max(now, self._last_poll)
        self._log_tracker.poll(self._last_poll)
        for reader in self._assertion_readers:
            reader.poll(self._last_poll)

    def close(self) -> list[Op]:
        """Finish monitoring, and return the forbidden log lines and assertion results as events.

        The caller appends the events to the history. The timestamps of the log lines are saved to
        disk.
        """
        events: list[Op] = []
        end_time = max(self._end_time, self._last_poll or 0)
        for node, line_count in self._log_tracker.save(end_time).items():
            events += find_forbidden_lines(self._run_dir, node, self._rules[node], line_count)
            if node in self._log_tracker.truncated_nodes and self._rules[node].forbid:
                problem = (
                    f"{node} truncated its log, so a line that matches a forbidden pattern may "
                    "have been missed"
                )
                hint = "in a script, write >&2 instead of > /dev/stderr"
                events.append(observation(LOGGED_F, None, node=node, error=f"{problem}: {hint}"))

        reported: set[tuple[str, str, bool | None]] = set()
        for reader in self._assertion_readers:
            for assertion, first_seen in reader.assertions.values():
                key = assertion.kind, assertion.message, assertion.holds
                # Failures are reported for each node, and other results only once.
                if assertion.has_failed or key not in reported:
                    reported.add(key)
                    events.append(
                        observation(
                            ASSERTION_F, {**asdict(assertion), "at": first_seen}, node=reader.node
                        )
                    )
            if reader.read_error:
                events.append(
                    observation(ASSERTION_F, None, node=reader.node, error=reader.read_error)
                )
        return events


def find_forbidden_lines(
    run_dir: Path, node: NodeId, rules: LogRules, max_lines: int | None = None
) -> Iterator[Op]:
    """Yield one observation for each forbidden pattern in a node's log, with its first match.

    If `max_lines` is given, only that many lines are searched.
    """
    if not rules.forbid or not (run_dir / node / NODE_LOG_FILE).exists():
        return
    try:
        log = read_node_log(run_dir, node)
    except UserError as error:
        yield observation(LOGGED_F, None, node=node, error=str(error))
        return
    own_lines, _ = separate_stack_dumps(log[:max_lines])
    allowed = [LogPattern(pattern) for pattern in rules.allow]
    for pattern in rules.forbid:
        search = LogPattern(pattern).search
        matches: list[LogLine] = []
        try:
            for line in own_lines:
                if search(line.text) is None:
                    continue
                if all(allow.search(line.text) is None for allow in allowed):
                    matches.append(line)
        except PatternTimeoutError as error:
            yield observation(LOGGED_F, None, node=node, error=str(error))
        if matches:
            yield observation(LOGGED_F, _describe_match(pattern, matches, log), node=node)


def _describe_match(
    pattern: str, matches: Sequence[LogLine], log: Sequence[LogLine]
) -> dict[str, object]:
    """Return the details of a forbidden pattern's first match in a node's log.

    `matches` are the lines of `log` that match `pattern`. The result has the first matching line,
    the lines around it and the number of matches. It is stored in the history as the value of an
    event.
    """
    first = matches[0]
    index = first.number - 1
    return {
        "pattern": pattern,
        "at": first.time,
        "number": first.number,
        "text": truncate_middle(first.text, MAX_LINE_LENGTH),
        "before": [
            truncate_middle(line.text, MAX_LINE_LENGTH)
            for line in log[max(0, index - CONTEXT_LINES_BEFORE) : index]
        ],
        "after": [
            truncate_middle(line.text, MAX_LINE_LENGTH)
            for line in log[index + 1 : index + 1 + CONTEXT_LINES_AFTER]
        ],
        "count": len(matches),
        "last_at": matches[-1].time,
    }


class _AssertionReader:
    """An incremental reader of one node's assertion files.

    Attributes:
        assertions: Each distinct result of each assertion, with the time when it was first seen.
        read_error: The first read or parse error, which may hide a failed assertion, or "".
    """

    def __init__(self, node: NodeId, node_dir: Path) -> None:
        self.node = node
        self._node_dir = node_dir
        self.assertions: dict[tuple[str, str, bool | None], tuple[AssertionReport, Nanos]] = {}
        self.read_error = ""
        # By file name: size, modification time, and bytes consumed.
        self._file_states: dict[str, tuple[int, int, int]] = {}
        self._seen_lines: set[bytes] = set()  # Only from small files.

    def poll(self, now: Nanos) -> None:
        """Read the assertion results that the node has written to its files since the last call.

        Small files are read again in full, because another process of the node may have truncated
        and rewritten them.
        """
        try:
            for name in sorted(os.listdir(self._node_dir)):
                if name.endswith(".jsonl") and fnmatch(name, ASSERTION_FILE_GLOB):
                    self._read_file(name, now)
        except FileNotFoundError:  # A remote node has no local directory yet.
            pass
        except OSError as error:
            problem = f"the assertions of {self.node} cannot be read: {error.strerror}"
            self.read_error = self.read_error or problem

    def _read_file(self, name: str, now: Nanos) -> None:
        """Parse the new lines of one of the node's assertion files, if the file has changed."""
        stat = os.stat(self._node_dir / name)
        size, mtime_ns, offset = self._file_states.get(name, (0, 0, 0))
        if (stat.st_size, stat.st_mtime_ns) == (size, mtime_ns) or not stat.st_size:
            return
        is_small = stat.st_size <= MAX_REREAD_BYTES
        if is_small or stat.st_size < size:
            offset = 0
        with (self._node_dir / name).open("rb") as file:
            file.seek(offset)
            *lines, partial_line = file.read(stat.st_size - offset).split(b"\n")
        self._file_states[name] = stat.st_size, stat.st_mtime_ns, stat.st_size - len(partial_line)

        for line in lines:
            try:
                if line not in self._seen_lines:
                    self._parse_line(line, now)
            except ValueError as error:
                self.read_error = (
                    self.read_error or f"a line of {self.node}/{name} cannot be read: {error}"
                )
        if is_small:
            self._seen_lines.update(lines)
        with suppress(ValueError):  # The line is still being written, or was torn by a kill.
            self._parse_line(partial_line, now)

    def _parse_line(self, line: bytes, now: Nanos) -> None:
        """Record the Antithesis SDK assertion result in a JSON line, if it holds a new one."""
        if b"antithesis_assert" in line and (
            assertion := parse_assertion_line(line.decode(errors="replace"))
        ):
            self.assertions.setdefault(
                (assertion.kind, assertion.message, assertion.holds), (assertion, now)
            )
