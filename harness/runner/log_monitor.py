"""Listening to nodes: what they write to their logs, and to their files of assertions.

What counts of it becomes lines at the end of the history, where checker/run/node_reports.py judges
it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from msgspec.structs import asdict

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import UserError, shortened
from weaklink.harness.base.log_patterns import LogPattern, PatternTimeout
from weaklink.harness.contracts.driver import Command, Steps
from weaklink.harness.history.assertions import FILES, Assertion, assertion_in
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import ASSERTION, LOGGED, Op, seen
from weaklink.harness.plan.schema import Logs
from weaklink.harness.store.node_logs import LOG, Growth, LogLine, log_of

LOOK_EVERY = 5 * MS  # at most; a millisecond for each node where that is longer
BEFORE, AFTER = 5, 10  # lines around a forbidden one: a stack trace comes after it
LONGEST = 500  # characters that are kept of a line
SMALL = 1 << 18  # bytes of a file of assertions that is read from its start whenever it changes


class Listener:
    """A driver's `Steps`, which looks at the nodes' files before it takes a step. So it needs no
    clock, and a simulated world does not notice it. `rules` has every node, with what its log must
    not say.

    Only what was written by the last `look` counts. After it nodes are ended one by one, and may
    complain of that.
    """

    def __init__(self, steps: Steps, folder: Path, rules: Mapping[NodeId, Logs]) -> None:
        self._steps, self._folder, self._rules = steps, folder, rules
        self._growth = Growth(folder, rules)
        self._asserted = [_Asserted(node, folder / node) for node in rules]
        self._every = max(LOOK_EVERY, len(rules) * MS)
        self._now: Nanos | None = None  # of the last look

    def start(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self._glance(now)
        return self._steps.start(now)

    def completed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self._glance(now)
        return self._steps.completed(op, now)

    def observed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self._glance(now)
        return self._steps.observed(op, now)

    def woken(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        self._glance(now)
        return self._steps.woken(now)

    def _glance(self, now: Nanos) -> None:
        if self._now is None or now >= self._now + self._every:
            self.look(now)

    def look(self, now: Nanos) -> None:
        """Take in what nodes have written. What is there at the first look has the time 0."""
        self._now = 0 if self._now is None else max(now, self._now)
        self._growth.look(self._now)
        for asserted in self._asserted:
            asserted.look(self._now)

    def close(self) -> list[Op]:
        """Keep the times of the logs; returns the lines for the history."""
        lines: list[Op] = []
        for node, count in self._growth.save().items():
            lines += logged(self._folder, node, self._rules[node], count)
            if node in self._growth.emptied and self._rules[node].forbid:
                why = f"{node} emptied its log, so a forbidden line may be lost"
                how = "in a script, write >&2 instead of > /dev/stderr"
                lines.append(seen(LOGGED, None, node=node, error=f"{why}: {how}"))
        told: set[tuple[str, str, bool | None]] = set()
        for asserted in self._asserted:
            for one, at in asserted.found.values():
                key = one.kind, one.message, one.holds
                if one.has_failed or key not in told:  # of others it does not matter who said it
                    told.add(key)
                    lines.append(seen(ASSERTION, {**asdict(one), "at": at}, node=asserted.node))
            if asserted.unread:
                lines.append(seen(ASSERTION, None, node=asserted.node, error=asserted.unread))
        return lines


def logged(folder: Path, node: NodeId, rule: Logs, count: int | None = None) -> Iterator[Op]:
    """A line for the history for each forbidden pattern in a node's log, with its first match. Only
    the first `count` lines are searched, where that is given."""
    if not rule.forbid or not (folder / node / LOG).exists():
        return
    try:
        log = log_of(folder, node)
    except UserError as error:
        yield seen(LOGGED, None, node=node, error=str(error))
        return
    exceptions = [LogPattern(pattern) for pattern in rule.allow]
    for pattern in rule.forbid:
        search = LogPattern(pattern).search
        found: list[LogLine] = []
        try:
            for line in log[:count]:
                if search(line.text) is None:
                    continue
                if all(exception.search(line.text) is None for exception in exceptions):
                    found.append(line)
        except PatternTimeout as error:
            yield seen(LOGGED, None, node=node, error=str(error))
        if found:
            yield seen(LOGGED, _match(pattern, found, log), node=node)


def _match(pattern: str, found: Sequence[LogLine], log: Sequence[LogLine]) -> dict[str, object]:
    first = found[0]
    place = first.number - 1
    return {
        "pattern": pattern,
        "at": first.time,
        "number": first.number,
        "text": shortened(first.text, LONGEST),
        "before": [shortened(it.text, LONGEST) for it in log[max(0, place - BEFORE) : place]],
        "after": [shortened(it.text, LONGEST) for it in log[place + 1 : place + 1 + AFTER]],
        "count": len(found),
    }


class _Asserted:
    """What one node has said of its assertions: `found` has each outcome of each, with the time at
    which it was first seen. `unread` says why a failure may be missing."""

    def __init__(self, node: NodeId, folder: Path) -> None:
        self.node, self._folder = node, folder
        self.found: dict[tuple[str, str, bool | None], tuple[Assertion, Nanos]] = {}
        self.unread = ""
        self._files: dict[str, tuple[int, int, int]] = {}  # size, time of change, bytes taken in
        self._known: set[bytes] = set()  # lines of small files

    def look(self, now: Nanos) -> None:
        """Read what is new. A second process of the node may have emptied the file, and written
        over it."""
        with suppress(OSError):  # a node on another machine has no folder here yet
            for name in sorted(os.listdir(self._folder)):
                if name.endswith(".jsonl") and fnmatch(name, FILES):
                    self._read(name, now)

    def _read(self, name: str, now: Nanos) -> None:
        status = os.stat(self._folder / name)
        size, changed, start = self._files.get(name, (0, 0, 0))
        if (status.st_size, status.st_mtime_ns) == (size, changed) or not status.st_size:
            return
        is_small = status.st_size <= SMALL
        start = 0 if is_small or status.st_size < size else start
        with (self._folder / name).open("rb") as file:
            file.seek(start)
            *lines, rest = file.read(status.st_size - start).split(b"\n")
        self._files[name] = status.st_size, status.st_mtime_ns, status.st_size - len(rest)
        for line in lines:
            try:
                if line not in self._known:
                    self._take(line, now)
            except ValueError as error:
                self.unread = self.unread or f"a line of {self.node}/{name} cannot be read: {error}"
        self._known.update(lines if is_small else ())
        with suppress(ValueError):  # it is still being written, or a kill has torn it
            self._take(rest, now)

    def _take(self, line: bytes, now: Nanos) -> None:
        if b"antithesis_assert" in line and (one := assertion_in(line.decode(errors="replace"))):
            self.found.setdefault((one.kind, one.message, one.holds), (one, now))
