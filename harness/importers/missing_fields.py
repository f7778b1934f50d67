"""Infer the operation names, processes and invocations that a history omits."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from weaklink.harness.history.op import INVOKE, NEMESIS, WATCH
from weaklink.harness.history.values import values_equal
from weaklink.harness.importers.tabular.op_kinds import is_read_only_txn

EventRow = tuple[int, dict[str, Any]]  # (line number, fields)

NO_PROCESSES_NOTE = "no operation has a process"
ONLY_COMPLETIONS_NOTE = (
    "the history has only completions: assuming that each operation was invoked as early as "
    "possible"
)


def infer_missing_fields(
    rows: list[EventRow], has_keyed_value: Callable[[dict[str, Any]], bool]
) -> tuple[list[EventRow], tuple[str, ...]]:
    """Fill in the fields and events that histories written for Elle may omit.

    A transaction without `f` gets the function "txn".

    If no operation has a process, processes are assigned. A sequential history gets a single
    process. In any other history, each operation whose completion can be identified gets its own
    process.

    If there are only completions, invocations are inserted as early as possible. That is at the
    start of the history, or after the previous completion of the same process.

    Args:
        rows: The parsed rows.
        has_keyed_value: Returns whether a row's value is a `[key value]` pair. The invocation of
            such a read keeps the key.

    Returns:
        The completed rows, and a sentence for each assumption that was made.
    """
    clients = [fields for _, fields in rows if fields.get("process") not in (NEMESIS, WATCH)]
    for fields in clients:
        if fields.get("f") is None and is_txn(fields.get("value")):
            fields["f"] = "txn"
    types = [fields.get("type") for fields in clients]
    has_invocations = INVOKE in types
    assumptions: tuple[str, ...] = ()
    if clients and all(fields.get("process") is None for fields in clients):
        is_sequential = all((type_ == INVOKE) == (i % 2 == 0) for i, type_ in enumerate(types))
        if not has_invocations:
            for i, fields in enumerate(clients):
                fields["process"] = i
            assignment = "one process per operation"
        elif is_sequential:
            for fields in clients:
                fields["process"] = 0
            assignment = "a single process"
        else:
            _assign_processes(clients)
            assignment = "one process per operation"
        assumptions = (f"{NO_PROCESSES_NOTE}: assuming {assignment}",)

    if has_invocations or not clients:
        return rows, assumptions
    return _insert_invocations(rows, has_keyed_value), (*assumptions, ONLY_COMPLETIONS_NOTE)


def _assign_processes(clients: Sequence[dict[str, Any]]) -> None:
    """Add a `process` field to each client event in `clients`, in place.

    Each invocation gets a new process number. A completion gets the number of the pending
    invocation with the same `f`, preferring one with the same value. A completion without a unique
    match gets no process.
    """
    pending: list[dict[str, Any]] = []
    for index, fields in enumerate(clients):
        if fields.get("type") == INVOKE:
            fields["process"] = index
            pending.append(fields)
            continue
        candidates = [call for call in pending if call.get("f") == fields.get("f")]
        same_value = [
            call for call in candidates if values_equal(call.get("value"), fields.get("value"))
        ]
        candidates = same_value or candidates
        if len(candidates) == 1:
            fields["process"] = candidates[0]["process"]
            pending = [call for call in pending if call is not candidates[0]]


def _insert_invocations(
    rows: list[EventRow], has_keyed_value: Callable[[dict[str, Any]], bool]
) -> list[EventRow]:
    """Return the rows with an invocation inserted as early as possible for each completion."""
    invocations: dict[Any, deque[EventRow]] = {}
    for line_number, fields in rows:
        if isinstance(process := fields.get("process"), int):
            value = fields.get("value")
            if fields.get("f") in ("read", "get") and not is_read_only_txn(value):
                if not has_keyed_value(fields):
                    value = None
                elif isinstance(value, list) and len(value) == 2:
                    value = [value[0], None]
            call = {**fields, "type": INVOKE, "value": value}
            call.pop("error", None)
            invocations.setdefault(process, deque()).append((line_number, call))

    _, first_fields = rows[0]
    result = [
        _with_time(calls.popleft(), first_fields.get("time")) for calls in invocations.values()
    ]
    for line_number, fields in rows:
        result.append((line_number, fields))
        if calls := invocations.get(fields.get("process")):
            result.append(_with_time(calls.popleft(), fields.get("time")))
    return result


def _with_time(row: EventRow, time: Any) -> EventRow:
    line_number, fields = row
    return line_number, fields | ({} if time is None else {"time": time})


def is_txn(value: Any) -> bool:
    """Return whether a value is a non-empty list of `[f, key, value]` micro-operations."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(isinstance(part, list) and len(part) == 3 for part in value)
