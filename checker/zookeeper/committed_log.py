"""The committed log, merged from the logs that the nodes held at the end of a run.

`validate_history_fields` checks that a third-party history has the fields that the rules need.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import UNSET, Struct, ValidationError, convert

from weaklink.checker.base.intervals import consecutive_ranges
from weaklink.checker.base.op_queries import is_list
from weaklink.checker.proof.exhibits import QuotedLogEntry
from weaklink.checker.zookeeper.request import (
    ADMIN_OPS,
    ARGUMENT_FORMATS,
    MULTI_SUB_OPS,
    SUPPORTED_OPS,
    has_valid_args,
)
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import INVOKE, Op, error_code
from weaklink.harness.history.values import values_equal

ZXID_INDEX_MASK = 0xFFFFFFFF  # The bits of a zxid that hold the entry's log index.
COMPARED_FIELDS = ("term", "position", "session", "seq", "type", "value", "time", "error")
REQUIRED_FIELDS = ("index", *COMPARED_FIELDS[:6])


class CommittedEntry(Struct, frozen=True, gc=False):
    """One entry of a node's log.

    Attributes:
        position: The zxid.
        error: None if the entry took effect.
        expired: Whether the entry closes a session because it timed out.
    """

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

    def differing_fields(self, other: CommittedEntry) -> list[str]:
        """Return the names of the fields in which `other` differs from this entry."""
        return [f for f in COMPARED_FIELDS if not values_equal(getattr(self, f), getattr(other, f))]

    @property
    def description(self) -> str:
        """The entry as text, such as "setData /a 5, request 7 of session 3"."""
        parts = self.value if is_list(self.value) else [self.value]
        if self.type == "multi":
            args = ", ".join(" ".join(str(part) for part in sub_op[:2]) for sub_op in parts)
        elif isinstance(self.value, Mapping):
            args = " ".join(f"{name} {value}" for name, value in self.value.items())
        elif self.type in ("setData", "delete") and has_valid_args(self.type, self.value):
            *arguments, version = parts
            args = " ".join(str(part) for part in arguments if part not in (None, ""))
            if version != -1:
                args += f" (if at version {version})"
        else:
            args = " ".join(str(part) for part in parts if part not in (None, ""))
        session_text = ""
        if self.session not in (None, self.value):
            request = f"request {self.seq} " if self.seq else ""
            session_text = f", {request}of session {self.session}"
        if self.expired is True:
            session_text += ", which had expired"
        error = f", rejected: {error_code(self.error)}" if self.error is not None else ""
        return f"{self.type} {args}".strip() + session_text + error

    def quote(self, node: str = "", remark: str = "") -> QuotedLogEntry:
        """Return the entry for a plot, as held by `node`. `remark` is added in parentheses."""
        place = f"entry {self.index}, zxid {format_zxid(self.position)}"
        text = f"{self.description} ({remark})" if remark else self.description
        return QuotedLogEntry(place, text, node)


NodeEntry = tuple[NodeId, CommittedEntry]  # An entry, and a node that held it.
EntryConflict = tuple[NodeEntry, NodeEntry]


class CommittedLog:
    """The entries of all nodes, by index. If nodes disagree, the longest log takes precedence.

    Attributes:
        spans: The `(first, last)` ranges of indexes that some node held.
        conflicts: Two different entries for each index at which nodes disagree.
        session_zxids: The zxid that created each session.
        timeouts_ms: The timeout of each session.
        missing_reason: Why there is no log, or None if there is one.
    """

    def __init__(
        self,
        entries: Sequence[CommittedEntry] = (),
        conflicts: Sequence[EntryConflict] = (),
        missing_reason: str | None = None,
    ) -> None:
        self.entries = entries
        self.conflicts = conflicts
        self.missing_reason = missing_reason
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
                name = str(entry.value.get("session"))
                timeout = entry.value.get("timeout_ms")
                self.session_zxids[name] = entry.position
                if type(timeout) is int:
                    self.timeouts_ms[name] = timeout
        self.spans = consecutive_ranges(self._by_index)
        self._span_starts = [first for first, _ in self.spans]

    def order_index(self, position: int) -> int:
        """Return a number by which to sort the zxid `position` in commit order.

        If the nodes reported their logs, the number is the log index, which is the counter part of
        the zxid. Otherwise the number is the whole zxid. Apache ZooKeeper needs the latter: it
        reports no log, and restarts the counter at 1 in each epoch.
        """
        return position & ZXID_INDEX_MASK if self.entries else position

    def last_gap(self, index: int) -> int:
        """Return the last missing log index at or before `index`, or 0 if none is missing.

        An index is missing if no node's log had an entry for it.
        """
        i = bisect_right(self._span_starts, index) - 1
        return index if i < 0 or index > self.spans[i][1] else self._span_starts[i] - 1

    def covers(self, position: int) -> bool:
        """Return whether the log has an entry at the same index as the zxid `position`.

        The index is the counter part of the zxid. The entry may be from another epoch.
        """
        return position & ZXID_INDEX_MASK in self._by_index

    def has_prefix_through(self, position: int) -> bool:
        """Return whether the log has every entry up to the zxid `position`."""
        first, last = self.spans[0] if self.spans else (0, 0)
        return first <= 1 and position & ZXID_INDEX_MASK <= last

    def find_request_entry(self, session: str | None, seq: int | None) -> CommittedEntry | None:
        """Return the log entry for request number `seq` of a session, or None if there is none.

        If the request was logged several times, this is the first entry that took effect, if any
        did.
        """
        return self._by_request.get((session, seq))

    def find_rival(self, position: int) -> CommittedEntry | None:
        """Return the entry which shows that the write with the zxid `position` was lost, or None.

        It is the entry at the same index, or else the last one. See `is_superseded`.
        """
        if not self.is_superseded(position):
            return None
        return self._by_index.get(position & ZXID_INDEX_MASK, self.entries[-1])

    def entry_at(self, position: int) -> CommittedEntry | None:
        """Return the entry with the zxid `position`, or None."""
        entry = self._by_index.get(position & ZXID_INDEX_MASK)
        return entry if entry is not None and entry.position == position else None

    def is_superseded(self, position: int) -> bool:
        """Return whether the write with the zxid `position` was lost in a leader change.

        The write was lost if the log has a different entry at its index. It was also lost if the
        log ends before that index with an entry from a later epoch.
        """
        if not self.entries or position & ZXID_INDEX_MASK <= 0:
            return False
        if self.covers(position):
            return self.entry_at(position) is None
        last = self.entries[-1]
        return position & ZXID_INDEX_MASK > last.index and position >> 32 < last.term

    @property
    def is_complete(self) -> bool:
        """Whether the log starts at the first entry and has no gaps."""
        return len(self.spans) == 1 and self.spans[0][0] <= 1


def merge_node_logs(states: Mapping[NodeId, NodeState]) -> CommittedLog:
    """Merge the nodes' final logs, and record the indexes at which they conflict."""
    logs: dict[NodeId, list[CommittedEntry]] = {}
    for node, state in sorted(states.items()):
        # A marker stands for the last entry of a snapshot, whose contents are unknown.
        log = [
            raw
            for raw in state.log
            if not (isinstance(raw, dict) and raw.get("type") == "snapshot")
        ]
        try:
            if entries := convert(log, list[CommittedEntry]):
                logs[node] = entries
        except ValidationError:
            return CommittedLog(
                missing_reason=f"the log of {node} is not in the format of a ZooKeeper log"
            )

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
                missing_reason=f"entry {entry.index} of the log is not a valid {entry.type}: "
                f"{entry.value!r}"
            )
    missing_reason = None if entries else "no node reported its log at the end"
    return CommittedLog(entries, [conflicts[index] for index in sorted(conflicts)], missing_reason)


def validate_history_fields(history: History, source: Path) -> None:
    """Check that a history and its nodes' logs have the format that the checker needs.

    An invocation must match `ARGUMENT_FORMATS`. Its completion may have `position` (the zxid that
    it was served from, as an integer), `session`, `seq` and `node`. Without zxids, the checker
    falls back to a search. A node's log has one line per committed entry, with at least
    `REQUIRED_FIELDS`.

    Raises:
        HistoryError: For the first invalid operation or log entry, with its file and line.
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
                    f"missing {missing}: a log entry must have {', '.join(REQUIRED_FIELDS)}, time "
                    "and error",
                )


def _validate_op(op: Op) -> str | None:
    """Return why a history entry is not a valid ZooKeeper request or reply, or None if it is."""
    if op.type != INVOKE:
        position = op.position
        if not (position is UNSET or position is None or (type(position) is int and position >= 0)):
            return (
                f"position must be the zxid as an integer, not {formatting.format_value(position)}"
            )
    elif op.f not in SUPPORTED_OPS and op.f not in ADMIN_OPS:
        supported = ", ".join(sorted(SUPPORTED_OPS))
        return f"{op.f} is not a ZooKeeper request; the supported requests are {supported}"
    elif not has_valid_args(op.f, op.value):
        return f"{op.f} takes {ARGUMENT_FORMATS[op.f]}, not {formatting.format_value(op.value)}"
    return None
