"""An oracle that checks ZooKeeper register responses against a server's log.

It replays the log, without any search. It checks each entry's error, each response at its zxid,
that no request is applied twice, and that zxids respect real-time and session order. It is
independent of the service and the checkers.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from weaklink.harness.history.op import FAIL, INVOKE, OK, Op

ZkLogRecord = Mapping[str, Any]
# The cause of these errors is in the request, which the log does not contain.
UNVERIFIABLE_ERRORS = ("session-moved", "out-of-order")


class ReplayedZkLog:
    """A replayed log, with its inconsistencies in `problems` and its `entries` by zxid."""

    def __init__(self, log: Iterable[ZkLogRecord]) -> None:
        self.problems: list[str] = []
        self.entries: dict[int, ZkLogRecord] = {}
        self._values: dict[str, tuple[list[int], list[Any]]] = {}  # by path: positions, values
        self._versions: dict[str, int] = {}
        self._last_seq: dict[str, int] = {}  # The last logged request of each open session.
        for entry in log:
            self.entries[entry["position"]] = entry
            expected = self._apply_entry(entry)
            if entry["error"] != expected and entry["error"] not in UNVERIFIABLE_ERRORS:
                self.problems.append(f"{entry}: expected error {expected}")

    def value_at(self, path: str, position: int) -> Any:
        """Return a register's value at a zxid, or None if it did not exist."""
        positions, values = self._values.get(path, ([], []))
        index = bisect_right(positions, position)
        return values[index - 1] if index else None

    def _apply_entry(self, entry: ZkLogRecord) -> str | None:
        """Apply a log entry, and return the error that it should have, if any."""
        kind = entry["type"]
        session = entry["session"]
        value = entry["value"]
        if kind == "createSession":
            self._last_seq[value["session"]] = 0
        elif kind == "attach":
            return None if value["session"] in self._last_seq else "session-expired"
        elif kind == "closeSession":
            return None if self._last_seq.pop(value, None) is not None else "session-expired"
        if kind not in ("create", "setData"):
            return None
        if entry["error"] in UNVERIFIABLE_ERRORS:
            return None
        if session not in self._last_seq:
            return "session-expired"
        if entry["seq"] <= self._last_seq[session]:
            return "duplicate"
        self._last_seq[session] = entry["seq"]
        return self._apply_write(kind, value, entry["position"])

    def _apply_write(self, kind: str, value: Sequence[Any], position: int) -> str | None:
        path, data, *rest = value
        version = self._versions.get(path)
        if kind == "create":
            if version is not None:
                return "node-exists"
            self._versions[path] = 0
        elif version is None:
            return "no-node"
        elif rest[0] not in (-1, version):
            return "bad-version"
        else:
            self._versions[path] = version + 1
        positions, values = self._values.setdefault(path, ([], []))
        positions.append(position)
        values.append(data)
        return None


def find_zxid_mismatches(
    history: Iterable[Op], log: Iterable[ZkLogRecord], *, fresh_reads: bool
) -> list[str]:
    """Describe each mismatch between a register history and the log.

    With `fresh_reads`, a read must see every operation that completed before it was invoked.
    """
    replayed = ReplayedZkLog(log)
    problems = list(replayed.problems)
    # Highest zxid at invocation: overall, and per session.
    floors: dict[Any, tuple[int, dict[Any, int]]] = {}
    max_position = 0
    session_positions = dict[Any, int]()
    for op in history:
        if not op.is_client:
            continue
        if op.type == INVOKE:
            floors[op.process] = (max_position, dict(session_positions))
            continue
        if op.type == FAIL and not isinstance(op.position, int):
            continue  # The request was never sent, or a read timed out.
        if not isinstance(op.position, int):
            continue  # Indeterminate.
        if problem := _check_response(op, replayed):
            problems.append(f"{op}: {problem}")
        is_write = op.type == OK and op.f != "read"
        global_floor, session_floors = floors[op.process]
        min_position = (
            global_floor if is_write or fresh_reads else session_floors.get(op.session, 0)
        )
        if op.position < min_position or (is_write and op.position == min_position):
            problems.append(f"{op}: it began after position {min_position} had been seen")
        if is_write or fresh_reads:
            max_position = max(max_position, op.position)
        session_positions[op.session] = max(session_positions.get(op.session, 0), op.position)
    return problems


def _check_response(op: Op, replayed: ReplayedZkLog) -> str | None:
    """Describe how a response contradicts the log, or return None."""
    path = f"/k{op.key}"
    zxid = op.position
    value = replayed.value_at(path, zxid)
    entry = replayed.entries.get(zxid, {})
    if op.f == "read":
        return None if value == op.value else f"the value there was {value}"
    if op.error == "precondition-failed":
        return None if value == op.observed else f"the value there was {value}"
    if op.type == FAIL:
        if op.error == "bad-version" and entry.get("error") != "bad-version":
            return "its rejection is not in the log"
        return None
    if (entry.get("session"), entry.get("seq"), entry.get("error")) != (op.session, op.seq, None):
        return "its write is not in the log"
    old, new = (None, op.value) if op.f == "write" else op.value
    if value != new:
        return f"it wrote {value}"
    if op.f == "cas" and replayed.value_at(path, zxid - 1) != old:
        return "it did not replace the old value"
    return None
