"""The committed log, merged from the logs that the nodes held at the end of a run.

`ask_for_fields` checks that a history which others recorded has what the rules need.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.spans import runs
from weaklink.checker.zookeeper.request import ADMINISTRATION, KNOWN, PARTS, fits
from weaklink.harness import wording
from weaklink.harness.contracts.protocol import Dump, NodeId
from weaklink.harness.error import HistoryError
from weaklink.harness.history import History
from weaklink.harness.op import INVOKE, Op, code_of
from weaklink.harness.wording import zxid

INDEX = 0xFFFFFFFF  # the part of a zxid that is the entry's place in the log
UPDATES = PARTS | {"multi"}
FIELDS = ("term", "position", "session", "seq", "type", "value", "time", "error")
NEEDED = ("index", *FIELDS[:6])


class Entry(Struct, frozen=True, gc=False):
    """One line of a node's log. `error` is None where the entry took effect; `expired` whether it
    ends a session that nobody has heard of."""

    index: int
    term: int
    position: int
    session: str | None
    seq: int
    type: str
    value: Any
    time: int | None
    error: Any
    expired: bool = False

    @property
    def words(self) -> str:
        """What it says: "setData /a 5 -1, of session 3"."""
        parts = self.value if isinstance(self.value, (list, tuple)) else [self.value]
        if self.type == "multi":
            what = ", ".join(" ".join(str(part) for part in one[:2]) for one in parts)
        elif isinstance(self.value, Mapping):
            what = " ".join(f"{name} {value}" for name, value in self.value.items())
        else:
            what = " ".join(str(part) for part in parts if part not in (None, ""))
        whose = "" if self.session in (None, self.value) else f", of session {self.session}"
        error = f", refused: {code_of(self.error)}" if self.error is not None else ""
        return f"{self.type} {what}".strip() + whose + error


class Disagreement(Struct, frozen=True):
    """Two nodes hold different entries at one place of the log."""

    index: int
    first: NodeId
    second: NodeId
    entries: tuple[Entry, Entry]


class Log:
    """The entries of all nodes, by index; where nodes disagree, those of the longest log.

    `spans` are the stretches of indices that some node held, first and last. `backward` are pairs
    of neighbours whose term or zxid does not grow. `births` says at which zxid which session was
    made, `timeouts` what its timeout is (ms), `expired` are the zxids at which one was ended for
    its silence, as far as the nodes say so. `why` says why there is no log, where that is so.
    """

    def __init__(self, entries: Sequence[Entry], why: str | None = None) -> None:
        self.entries = entries
        self.why = why
        self.disagreements: list[Disagreement] = []
        self.by_index = {entry.index: entry for entry in entries}
        self.by_request: dict[tuple[str | None, int | None], list[Entry]] = {}
        self.births: dict[str, int] = {}
        self.timeouts: dict[str, int] = {}
        self.expired: set[int] = set()
        for entry in entries:
            if entry.expired:
                self.expired.add(entry.position)
            if entry.seq and entry.session is not None:
                self.by_request.setdefault((entry.session, entry.seq), []).append(entry)
            elif entry.type == "createSession" and isinstance(entry.value, dict):
                name, timeout = str(entry.value.get("session")), entry.value.get("timeout_ms")
                self.births[name] = entry.position
                if type(timeout) is int:
                    self.timeouts[name] = timeout
        self.spans = runs(self.by_index)
        self._starts = [first for first, _ in self.spans]
        self.backward = [
            (a, b) for a, b in pairwise(entries) if b.term < a.term or b.position <= a.position
        ]

    def place(self, position: int) -> int:
        """Where a zxid stands in the order of all: by its index in the log. Where no node says its
        log, by the zxid itself: Apache ZooKeeper's own counts from 1 again in each epoch."""
        return position & INDEX if self.entries else position

    def last_gap(self, index: int) -> int:
        """The last index up to this one that no node held; 0 where they held all."""
        i = bisect_right(self._starts, index) - 1
        return index if i < 0 or index > self.spans[i][1] else self._starts[i] - 1

    def covers(self, position: int) -> bool:
        """Whether some node held the entry with the index of this zxid."""
        return position & INDEX in self.by_index

    def entry_of(self, session: str | None, seq: int | None) -> Entry | None:
        """The entry of a request: of those with its number, the first that was carried out."""
        entries = self.by_request.get((session, seq), ())
        return next((e for e in entries if e.error is None), entries[0] if entries else None)

    def notes(self, *zxids: int) -> list[str]:
        """What the log has at these zxids, a line each: "log at zxid 1:35: setData /a 5"."""
        return [f"log at zxid {zxid(z)}: {self._held(z)}" for z in zxids if self.entries]

    def _held(self, position: int) -> str:
        entry = self.by_index.get(position & INDEX)
        if entry is None:
            return "not held by any node"
        if entry.position != position:
            return f"not there; the log has {entry.words} at zxid {zxid(entry.position)}"
        return entry.words

    def at(self, position: int) -> Entry | None:
        """The entry with this zxid."""
        entry = self.by_index.get(position & INDEX)
        return entry if entry is not None and entry.position == position else None

    def is_past(self, position: int) -> bool:
        """Whether the log went on, in a later epoch, without an entry of this zxid: it can never
        be part of it again."""
        if not self.entries or position & INDEX <= 0:
            return False
        if self.covers(position):
            return self.at(position) is None
        last = self.entries[-1]
        return position & INDEX > last.index and position >> 32 < last.term

    @property
    def is_whole(self) -> bool:
        """Whether it has all entries from the first one on."""
        return len(self.spans) == 1 and self.spans[0][0] <= 1


def merge(dumps: Mapping[NodeId, Dump]) -> Log:
    """The log of all nodes."""
    logs: dict[NodeId, list[Any]] = {node: _entries(dump.log) for node, dump in dumps.items()}
    logs = {node: lines for node, lines in logs.items() if lines}
    if not logs:
        return Log((), "no node said at the end what its log is")
    for node, lines in sorted(logs.items()):
        if not all(isinstance(lines[i], dict) and set(NEEDED) <= set(lines[i]) for i in (0, -1)):
            return Log((), f"the log of {node} is not of this service")
    try:
        return _merged(logs)
    except (KeyError, TypeError, AttributeError) as error:
        return Log((), f"the nodes' logs are not of this service: {error!r}")


def _entries(lines: list[Any]) -> list[Any]:
    """A log without a first line that only says how far the snapshot goes that its node began
    with."""
    first = lines[0] if lines else None
    return lines[1:] if isinstance(first, dict) and first.get("type") == "snapshot" else lines


def _merged(logs: Mapping[NodeId, Sequence[Any]]) -> Log:
    order = sorted(logs, key=lambda node: (-logs[node][-1]["index"], logs[node][0]["index"], node))
    held: dict[int, tuple[NodeId, Any]] = {}
    clashes: dict[int, tuple[NodeId, Any]] = {}
    for node in order:
        for line in logs[node]:
            index = line["index"]
            have = held.get(index)
            if have is None:
                held[index] = (node, line)
            elif have[1] is not line and have[1] != line and _differ(have[1], line):
                clashes.setdefault(index, (node, line))
    log = Log([_entry(held[index][1]) for index in sorted(held)])
    for entry in log.entries:
        if entry.type in UPDATES and not fits(entry.type, entry.value):
            return Log((), f"entry {entry.index} of the log is no {entry.type}: {entry.value!r}")
    log.disagreements = [
        Disagreement(i, held[i][0], node, (_entry(held[i][1]), _entry(line)))
        for i, (node, line) in sorted(clashes.items())
    ]
    return log


def _differ(a: Any, b: Any) -> bool:
    return any(plain(a.get(name)) != plain(b.get(name)) for name in FIELDS)


def _entry(line: Any) -> Entry:
    return Entry(
        line["index"], line["term"], line["position"], line["session"], line["seq"] or 0,
        line["type"], line["value"], line.get("time"), line.get("error"),
        line.get("expired") is True and line.get("error") is None,
    )  # fmt: skip


def plain(value: Any) -> Any:
    """The value with lists for tuples, as JSON has it.

    >>> plain(("a", ({"b": (1,)},)))
    ['a', [{'b': [1]}]]
    """
    if isinstance(value, (list, tuple)):
        return [plain(v) for v in value]
    if isinstance(value, dict):
        return {k: plain(v) for k, v in value.items()}
    return value


SHAPES = {
    "create": '[path, data] or [path, data, flags], flags of "e" (ephemeral) and "s" (sequential)',
    "setData": "[path, data, version], version -1 for any",
    "delete": "[path, version], version -1 for any",
    "exists": "a path, or [path, true] to leave a watch",
    "getData": "a path, or [path, true] to leave a watch",
    "getChildren": "a path, or [path, true] to leave a watch",
    "multi": '[["check", path, version], ["create", path, data], ...]',
    "cas": "[old, new]",
}


def ask_for_fields(history: History, source: Path) -> None:
    """Raises HistoryError, with file and line, for the first operation that is none of the
    service's or lacks what it takes, and for the first line of a node's log that lacks a field.

    An operation is asked as in SHAPES. Its completion may name `position` (the zxid of the state
    that it was answered from, a whole number), `session`, `seq` and `node`; without zxids it takes
    a search. A node's log has a line for each committed entry, with at least the fields of NEEDED.
    """
    for at, op in enumerate(history.ops):
        if not op.is_client:
            continue
        if trouble := _request_error(op) if op.type == INVOKE else _answer_error(op):
            raise HistoryError(f"{source}:{history.line(at)}: {trouble}")
    for node, dump in history.dumps.items():
        for number, entry in enumerate(dump.log, 1):
            trouble = _entry_error(entry)
            if trouble:
                raise HistoryError(f"{source.parent / node}/log.jsonl:{number}: {trouble}")


def _request_error(op: Op) -> str | None:
    if op.f in ADMINISTRATION:
        return None
    if op.f not in KNOWN:
        known = ", ".join(sorted(KNOWN))
        return f"{op.f} is no request of a ZooKeeper-like service, which are {known}"
    if not fits(op.f, op.value):
        return f"{op.f} takes {SHAPES[op.f]}, not {wording.value(op.value)}"
    return None


def _answer_error(op: Op) -> str | None:
    at = op.position
    if at is UNSET or at is None or (type(at) is int and at >= 0):
        return None
    return f"position is the zxid as a whole number, not {wording.value(at)}"


def _entry_error(entry: Any) -> str | None:
    given = set(entry) if isinstance(entry, Mapping) else set()
    missing = [name for name in NEEDED if name not in given]
    if not missing:
        return None
    return f"no {', '.join(missing)}: an entry of the log has {', '.join(NEEDED)}, time and error"
