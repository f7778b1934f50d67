"""The committed log, merged from the logs that the nodes held at the end of a run.

`ask_for_fields` checks that a history which others recorded has what the rules need.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import UNSET, Struct, ValidationError, convert

from weaklink.checker.base.intervals import runs
from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import ADMINISTRATION, KNOWN, PARTS, SHAPES, fits, is_same
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import INVOKE, Op, code_of

INDEX = 0xFFFFFFFF  # the part of a zxid that is the entry's place in the log
FIELDS = ("term", "position", "session", "seq", "type", "value", "time", "error")
NEEDED = ("index", *FIELDS[:6])


class Entry(Struct, frozen=True, gc=False):
    """One line of a node's log. `error` is None where the entry took effect. `expired` is true
    where it ends a session that nobody has heard of."""

    index: int
    term: int
    position: int
    session: Any
    seq: int | None
    type: str
    value: Any
    time: Any = None
    error: Any = None
    expired: Any = False

    def differs_in(self, other: Entry) -> list[str]:
        """The fields in which another entry says something else."""
        return [f for f in FIELDS if not is_same(getattr(self, f), getattr(other, f))]

    @property
    def words(self) -> str:
        """What it says: "setData /a 5 -1, of session 3"."""
        parts = self.value if is_list(self.value) else [self.value]
        if self.type == "multi":
            what = ", ".join(" ".join(str(part) for part in one[:2]) for one in parts)
        elif isinstance(self.value, Mapping):
            what = " ".join(f"{name} {value}" for name, value in self.value.items())
        else:
            what = " ".join(str(part) for part in parts if part not in (None, ""))
        whose = "" if self.session in (None, self.value) else f", of session {self.session}"
        error = f", refused: {code_of(self.error)}" if self.error is not None else ""
        return f"{self.type} {what}".strip() + whose + error


Held = tuple[NodeId, Entry]  # an entry, and a node that held it
Clash = tuple[Held, Held]


class Log:
    """The entries of all nodes, by index; where nodes disagree, those of the longest log.

    `spans` are the stretches of indices that some node held, first and last. `clashes` has two
    different entries for each index at which nodes disagree. `births` says at which zxid which
    session was made, and `timeouts` what its timeout is (ms). `why` says why there is no log, where
    that is so.
    """

    def __init__(
        self, entries: Sequence[Entry] = (), clashes: Sequence[Clash] = (), why: str | None = None
    ) -> None:
        self.entries, self.clashes, self.why = entries, clashes, why
        self.births: dict[str, int] = {}
        self.timeouts: dict[str, int] = {}
        self._by_index = {entry.index: entry for entry in entries}
        self._by_request: dict[tuple[str | None, int | None], Entry] = {}
        for entry in entries:
            if entry.seq and entry.session is not None:
                first = self._by_request.setdefault((entry.session, entry.seq), entry)
                if first.error is not None and entry.error is None:
                    self._by_request[entry.session, entry.seq] = entry
            elif entry.type == "createSession" and isinstance(entry.value, dict):
                name, timeout = str(entry.value.get("session")), entry.value.get("timeout_ms")
                self.births[name] = entry.position
                if type(timeout) is int:
                    self.timeouts[name] = timeout
        self.spans = runs(self._by_index)
        self._starts = [first for first, _ in self.spans]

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
        return position & INDEX in self._by_index

    def reaches(self, position: int) -> bool:
        """Whether it has all entries up to this zxid."""
        first, last = self.spans[0] if self.spans else (0, 0)
        return first <= 1 and position & INDEX <= last

    def entry_of(self, session: str | None, seq: int | None) -> Entry | None:
        """The entry of a request: of those with its number, the first that was carried out."""
        return self._by_request.get((session, seq))

    def notes(self, *zxids: int) -> list[str]:
        """What the log has at these zxids, a line each: "log at zxid 1:35: setData /a 5"."""
        return [f"log at zxid {zxid(z)}: {self._held(z)}" for z in zxids if self.entries]

    def _held(self, position: int) -> str:
        entry = self._by_index.get(position & INDEX)
        if entry is None:
            return "not held by any node"
        if entry.position != position:
            return f"not there; the log has {entry.words} at zxid {zxid(entry.position)}"
        return entry.words

    def at(self, position: int) -> Entry | None:
        """The entry with this zxid."""
        entry = self._by_index.get(position & INDEX)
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
    logs: dict[NodeId, list[Entry]] = {}
    for node, dump in sorted(dumps.items()):
        # A first line may only say how far the snapshot goes that the node began with.
        first = dump.log[0] if dump.log else None
        is_snapshot = isinstance(first, dict) and first.get("type") == "snapshot"
        try:
            if entries := convert(dump.log[1:] if is_snapshot else dump.log, list[Entry]):
                logs[node] = entries
        except ValidationError:
            return Log(why=f"the log of {node} is not of this service")
    held: dict[int, Held] = {}
    clashes: dict[int, Clash] = {}
    for node in sorted(logs, key=lambda node: (-logs[node][-1].index, logs[node][0].index)):
        for entry in logs[node]:
            other = held.setdefault(entry.index, (node, entry))
            if other[1] != entry and other[1].differs_in(entry):
                clashes.setdefault(entry.index, (other, (node, entry)))
    entries = [held[index][1] for index in sorted(held)]
    for entry in entries:
        if (entry.type in PARTS or entry.type == "multi") and not fits(entry.type, entry.value):
            return Log(why=f"entry {entry.index} of the log is no {entry.type}: {entry.value!r}")
    why = None if entries else "no node said at the end what its log is"
    return Log(entries, [clashes[index] for index in sorted(clashes)], why)


def ask_for_fields(history: History, source: Path) -> None:
    """Raises HistoryError, with file and line, for the first operation that is none of the
    service's or lacks what it takes, and for the first line of a node's log that lacks a field.

    An operation is asked as in SHAPES. Its completion may name `position` (the zxid of the state
    that it was answered from, a whole number), `session`, `seq` and `node`; without zxids it takes
    a search. A node's log has a line for each committed entry, with at least the fields of NEEDED.
    """
    for at, op in enumerate(history.ops):
        if op.is_client and (trouble := _trouble(op)):
            raise HistoryError(
                f"{source}:{history.line(at)}: {trouble}", path=str(source), line=history.line(at)
            )
    for node, dump in history.dumps.items():
        for number, entry in enumerate(dump.log, 1):
            given = entry if isinstance(entry, Mapping) else ()
            if missing := ", ".join(name for name in NEEDED if name not in given):
                raise HistoryError.at(
                    SourceLocation(f"{source.parent / node}/log.jsonl", number),
                    f"no {missing}: an entry of the log has {', '.join(NEEDED)}, time and error",
                )


def _trouble(op: Op) -> str | None:
    if op.type != INVOKE:
        at = op.position
        if not (at is UNSET or at is None or (type(at) is int and at >= 0)):
            return f"position is the zxid as a whole number, not {formatting.value(at)}"
    elif op.f not in KNOWN and op.f not in ADMINISTRATION:
        known = ", ".join(sorted(KNOWN))
        return f"{op.f} is no request of a ZooKeeper-like service, which are {known}"
    elif not fits(op.f, op.value):
        return f"{op.f} takes {SHAPES[op.f]}, not {formatting.value(op.value)}"
    return None
