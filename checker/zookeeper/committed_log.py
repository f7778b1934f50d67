"""The committed log, merged from the logs that the nodes held at the end of a run.

`validate_history_fields` checks that a history which others recorded has what the rules need.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import UNSET, Struct, ValidationError, convert

from weaklink.checker.base.intervals import consecutive_ranges
from weaklink.checker.base.op_queries import is_list
from weaklink.checker.zookeeper.request import (
    ADMIN_OPS,
    ARGUMENT_FORMATS,
    MULTI_SUB_OPS,
    SUPPORTED_OPS,
    has_valid_args,
    values_equal,
)
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import INVOKE, Op, error_code

ZXID_INDEX_MASK = 0xFFFFFFFF  # the part of a zxid that is the entry's place in the log
COMPARED_FIELDS = ("term", "position", "session", "seq", "type", "value", "time", "error")
REQUIRED_FIELDS = ("index", *COMPARED_FIELDS[:6])


class CommittedEntry(Struct, frozen=True, gc=False):
    """One line of a node's log. `error` is None where the entry took effect. `exceeded_limit` is true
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
    exceeded_limit: Any = False

    def differing_fields(self, other: CommittedEntry) -> list[str]:
        """The fields in which another entry says something else."""
        return [f for f in COMPARED_FIELDS if not values_equal(getattr(self, f), getattr(other, f))]

    @property
    def description(self) -> str:
        """What it says: "setData /a 5 -1, of session 3"."""
        parts = self.value if is_list(self.value) else [self.value]
        if self.type == "multi":
            args = ", ".join(" ".join(str(part) for part in sub_op[:2]) for sub_op in parts)
        elif isinstance(self.value, Mapping):
            args = " ".join(f"{name} {value}" for name, value in self.value.items())
        else:
            args = " ".join(str(part) for part in parts if part not in (None, ""))
        session_text = "" if self.session in (None, self.value) else f", of session {self.session}"
        error = f", refused: {error_code(self.error)}" if self.error is not None else ""
        return f"{self.type} {args}".strip() + session_text + error


NodeEntry = tuple[NodeId, CommittedEntry]  # an entry, and a node that held it
EntryConflict = tuple[NodeEntry, NodeEntry]


class CommittedLog:
    """The entries of all nodes, by index; where nodes disagree, those of the longest log.

    `spans` are the stretches of indices that some node held, first and last. `conflicts` has two
    different entries for each index at which nodes disagree. `session_zxids` says at which zxid which
    session was made, and `timeouts_ms` what its timeout is (ms). `missing_reason` says why there is no log, where
    that is so.
    """

    def __init__(
        self,
        entries: Sequence[CommittedEntry] = (),
        conflicts: Sequence[EntryConflict] = (),
        missing_reason: str | None = None,
    ) -> None:
        self.entries, self.conflicts, self.missing_reason = entries, conflicts, missing_reason
        self.session_zxids: dict[str, int] = {}
        self.timeouts_ms: dict[str, int] = {}
        self._by_index = {entry.index: entry for entry in entries}
        self._by_request: dict[tuple[str | None, int | None], CommittedEntry] = {}
        for entry in entries:
            if entry.seq and entry.session is not None:
                first = self._by_request.setdefault((entry.session, entry.seq), entry)
                if first.error is not None and entry.error is None:
                    self._by_request[entry.session, entry.seq] = entry
            elif entry.type == "createSession" and isinstance(entry.value, dict):
                name, timeout = str(entry.value.get("session")), entry.value.get("timeout_ms")
                self.session_zxids[name] = entry.position
                if type(timeout) is int:
                    self.timeouts_ms[name] = timeout
        self.spans = consecutive_ranges(self._by_index)
        self._span_starts = [first for first, _ in self.spans]

    def order_index(self, position: int) -> int:
        """Where a zxid stands in the order of all: by its index in the log. Where no node says its
        log, by the zxid itself: Apache ZooKeeper's own counts from 1 again in each epoch."""
        return position & ZXID_INDEX_MASK if self.entries else position

    def last_gap(self, index: int) -> int:
        """The last index up to this one that no node held; 0 where they held all."""
        i = bisect_right(self._span_starts, index) - 1
        return index if i < 0 or index > self.spans[i][1] else self._span_starts[i] - 1

    def covers(self, position: int) -> bool:
        """Whether some node held the entry with the index of this zxid."""
        return position & ZXID_INDEX_MASK in self._by_index

    def has_prefix_through(self, position: int) -> bool:
        """Whether it has all entries up to this zxid."""
        first, last = self.spans[0] if self.spans else (0, 0)
        return first <= 1 and position & ZXID_INDEX_MASK <= last

    def find_request_entry(self, session: str | None, seq: int | None) -> CommittedEntry | None:
        """The entry of a request: of those with its number, the first that was carried out."""
        return self._by_request.get((session, seq))

    def format_entries(self, *zxids: int) -> list[str]:
        """What the log has at these zxids, a line each: "log at zxid 1:35: setData /a 5"."""
        return [
            f"log at zxid {format_zxid(z)}: {self._describe_position(z)}"
            for z in zxids
            if self.entries
        ]

    def _describe_position(self, position: int) -> str:
        entry = self._by_index.get(position & ZXID_INDEX_MASK)
        if entry is None:
            return "not held by any node"
        if entry.position != position:
            return (
                f"not there; the log has {entry.description} at zxid {format_zxid(entry.position)}"
            )
        return entry.description

    def entry_at(self, position: int) -> CommittedEntry | None:
        """The entry with this zxid."""
        entry = self._by_index.get(position & ZXID_INDEX_MASK)
        return entry if entry is not None and entry.position == position else None

    def is_superseded(self, position: int) -> bool:
        """Whether the log went on, in a later epoch, without an entry of this zxid: it can never
        be part of it again."""
        if not self.entries or position & ZXID_INDEX_MASK <= 0:
            return False
        if self.covers(position):
            return self.entry_at(position) is None
        last = self.entries[-1]
        return position & ZXID_INDEX_MASK > last.index and position >> 32 < last.term

    @property
    def is_complete(self) -> bool:
        """Whether it has all entries from the first one on."""
        return len(self.spans) == 1 and self.spans[0][0] <= 1


def merge_node_logs(states: Mapping[NodeId, NodeState]) -> CommittedLog:
    """The log of all nodes."""
    logs: dict[NodeId, list[CommittedEntry]] = {}
    for node, state in sorted(states.items()):
        # A first line may only say how far the snapshot goes that the node began with.
        first = state.log[0] if state.log else None
        is_snapshot = isinstance(first, dict) and first.get("type") == "snapshot"
        try:
            if entries := convert(
                state.log[1:] if is_snapshot else state.log, list[CommittedEntry]
            ):
                logs[node] = entries
        except ValidationError:
            return CommittedLog(missing_reason=f"the log of {node} is not of this service")
    by_index: dict[int, NodeEntry] = {}
    conflicts: dict[int, EntryConflict] = {}
    for node in sorted(logs, key=lambda node: (-logs[node][-1].index, logs[node][0].index)):
        for entry in logs[node]:
            other = by_index.setdefault(entry.index, (node, entry))
            if other[1] != entry and other[1].differing_fields(entry):
                conflicts.setdefault(entry.index, (other, (node, entry)))
    entries = [by_index[index][1] for index in sorted(by_index)]
    for entry in entries:
        if (entry.type in MULTI_SUB_OPS or entry.type == "multi") and not has_valid_args(
            entry.type, entry.value
        ):
            return CommittedLog(
                missing_reason=f"entry {entry.index} of the log is no {entry.type}: {entry.value!r}"
            )
    missing_reason = None if entries else "no node said at the end what its log is"
    return CommittedLog(entries, [conflicts[index] for index in sorted(conflicts)], missing_reason)


def validate_history_fields(history: History, source: Path) -> None:
    """Raises HistoryError, with file and line, for the first operation that is none of the
    service's or lacks what it takes, and for the first line of a node's log that lacks a field.

    An operation is asked as in SHAPES. Its completion may name `position` (the zxid of the state
    that it was answered from, a whole number), `session`, `seq` and `node`; without zxids it takes
    a search. A node's log has a line for each committed entry, with at least the fields of NEEDED.
    """
    for i, op in enumerate(history.ops):
        if op.is_client and (problem := _validate_op(op)):
            raise HistoryError(
                f"{source}:{history.line_number(i)}: {problem}",
                path=str(source),
                line=history.line_number(i),
            )
    for node, state in history.node_states.items():
        for line_no, entry in enumerate(state.log, 1):
            fields = entry if isinstance(entry, Mapping) else ()
            if missing := ", ".join(name for name in REQUIRED_FIELDS if name not in fields):
                raise HistoryError.from_location(
                    SourceLocation(f"{source.parent / node}/log.jsonl", line_no),
                    f"no {missing}: an entry of the log has {', '.join(REQUIRED_FIELDS)}, time and error",
                )


def _validate_op(op: Op) -> str | None:
    if op.type != INVOKE:
        position = op.position
        if not (position is UNSET or position is None or (type(position) is int and position >= 0)):
            return (
                f"position is the zxid as a whole number, not {formatting.format_value(position)}"
            )
    elif op.f not in SUPPORTED_OPS and op.f not in ADMIN_OPS:
        supported = ", ".join(sorted(SUPPORTED_OPS))
        return f"{op.f} is no request of a ZooKeeper-like service, which are {supported}"
    elif not has_valid_args(op.f, op.value):
        return f"{op.f} takes {ARGUMENT_FORMATS[op.f]}, not {formatting.format_value(op.value)}"
    return None
