"""An oracle that checks register responses against a node's log, without any search.

Each response carries a log position. The oracle replays the log, and checks each value, each failed
compare-and-set, and that positions respect real-time order. It is independent of the systems and
the checkers.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import Any

from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op

VersionsByKey = dict[Any, tuple[list[int], list[Any]]]  # key -> (log positions, values)


def replay_log(node_state: NodeState) -> VersionsByKey:
    """Return the versions of each key, with the log position that created each one."""
    versions: VersionsByKey = {}
    applied: set[tuple[Any, Any]] = set()
    for entry in node_state.log:
        command = entry.get("command")
        request = (entry.get("client"), entry.get("seq"))
        if command is None or request in applied:
            continue
        applied.add(request)
        kind = command["type"]
        key = command["key"]
        positions, values = versions.setdefault(key, ([], []))
        previous = values[-1] if values else None
        if kind == "Swap" and previous != command["old"]:
            continue
        value = command["new" if kind == "Swap" else "value"]
        positions.append(entry["index"])
        values.append(value)
    return versions


def value_at(versions: VersionsByKey, key: Any, position: int) -> Any:
    """Return the value of a key after the log entry at `position`."""
    positions, values = versions.get(key, ([], []))
    index = bisect_right(positions, position)
    return values[index - 1] if index else None


def _compare_with_log(op: Op, versions: VersionsByKey) -> list[str]:
    """Describe how the values of a completion differ from the log at its position."""
    positions, values = versions.get(op.key, ([], []))
    logged = value_at(versions, op.key, op.position)
    problems = []
    if op.f != "read" and op.type == OK:
        new = op.value if op.f == "write" else op.value[1]
        if positions.count(op.position) != 1 or logged != new:
            problems.append("its write is not in the log")
        if op.f == "cas" and value_at(versions, op.key, op.position - 1) != op.value[0]:
            problems.append("it did not replace the old value")
    elif op.f == "read" and logged != op.value:
        problems.append(f"the value there was {logged}")
    elif op.f == "cas" and op.value[1] in values:
        problems.append("it failed, but its write is in the log")
    elif op.error == "precondition-failed" and logged != op.observed:
        problems.append(f"the value there was {logged}")
    return problems


def find_log_mismatches(
    history: Iterable[Op], node_state: NodeState, *, fresh_reads: bool
) -> list[str]:
    """Describe each mismatch between a register history and the log.

    With `fresh_reads`, a read must see every operation that completed before it was invoked.
    """
    versions = replay_log(node_state)
    problems: list[str] = []
    floors: dict[int, tuple[int, int]] = {}  # Highest (global, session) position at invocation.
    max_position = 0
    session_positions: dict[Any, int] = {}
    for op in history:
        if not op.is_client or op.type == INFO:
            continue
        client = f"c{op.process}"
        if op.type == INVOKE:
            floors[op.process] = (max_position, session_positions.get(client, 0))
            continue
        if op.type == FAIL and op.error == "timeout":
            continue
        prefix = f"{op}: "
        position = op.position
        is_write = op.f != "read" and op.type == OK
        problems += [prefix + problem for problem in _compare_with_log(op, versions)]
        global_floor, session_floor = floors[op.process]
        min_position = global_floor if is_write or fresh_reads else session_floor
        if position < min_position or (is_write and position == min_position):
            problems.append(prefix + f"it began after position {min_position} had been seen")
        if is_write or fresh_reads:
            max_position = max(max_position, position)
        session_positions[client] = max(session_positions.get(client, 0), position)
    return problems
