"""Compact builders for test histories."""

from __future__ import annotations

from typing import Any

from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

MS = 1_000_000


def history_from_rows(*rows: tuple[Any, ...], dumps: Any = None) -> History:
    """Build a history from rows of (time in ms, process, type, f, value[, extra fields])."""
    ops = []
    for i, (time, process, type_, f, value, *rest) in enumerate(rows):
        ops.append(Op(i, round(time * MS), process, type_, f, value, **(rest[0] if rest else {})))
    return History(ops, node_states=dumps)


def ok_op(start: float, end: float, process: int, f: str, value: Any, **fields: Any) -> list[Any]:
    """Return the invoke and ok rows of an operation. Reads are invoked with None."""
    argument = None if f in ("read", "get") else value
    key = {"key": fields["key"]} if "key" in fields else {}
    return [(start, process, "invoke", f, argument, key), (end, process, "ok", f, value, fields)]


def keyed_op(
    start: float,
    end: float,
    process: int,
    f: str,
    value: Any = None,
    result: Any = None,
    outcome: str = "ok",
    *,
    key: Any = 1,
    **fields: Any,
) -> list[Any]:
    """Return the invocation and completion rows of an operation on a key."""
    completion = (end, process, outcome, f, result, {"key": key, **fields})
    return [(start, process, "invoke", f, value, {"key": key}), completion]


def pending_op(start: float, process: int, f: str, value: Any, **fields: Any) -> list[Any]:
    """Return the invocation row of an operation that never completes."""
    return [(start, process, "invoke", f, value, fields)]


def fault_op(start: float, f: str, **report: Any) -> list[Any]:
    """Return the two rows of a nemesis operation that takes 1 ms."""
    return [
        (start, "nemesis", "info", f, None),
        (start + 1, "nemesis", "info", f, report or None),
    ]


def build_history(*row_groups: list[Any]) -> History:
    """Merge groups of rows into a history, ordered by time."""
    rows = sorted((row for group in row_groups for row in group), key=lambda row: row[0])
    return history_from_rows(*rows)
