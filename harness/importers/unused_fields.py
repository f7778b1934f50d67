"""Reject a history that lacks a field, if the file may have that field under another name.

A history without keys is one object, and one without times is in the order of its lines. If the
keys are really in a field named `k`, or the times in `ts`, the verdict is about another history.
So an unused field whose cells could be the missing field must be mapped or ignored by the user.
Only the cells decide that, because any name can mean anything.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

from msgspec import UNSET

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import NEMESIS
from weaklink.harness.history.values import values_equal
from weaklink.harness.importers.column_mapping import ColumnMapping
from weaklink.harness.importers.missing_fields import (
    NO_PROCESSES_NOTE,
    ONLY_COMPLETIONS_NOTE,
    is_txn,
)
from weaklink.harness.importers.tabular.op_kinds import LOCK_OPS, READ_OPS

# Jepsen adds these to operations. None of its checkers reads them.
_JEPSEN_DIAGNOSTICS = frozenset({"exception", "debug", "poll-ms"})
_RESULTLESS_OPS = LOCK_OPS | {"write", "put", "cas", "delete", "enqueue", "push"}
_TIME_LIKE = re.compile(r"\d")  # A time has digits, however it is spelled.


class _Cell(NamedTuple):
    """What an unused field holds in the invocation and in the completion of a call."""

    call: Call
    sent: Any
    returned: Any


class _MissingField(NamedTuple):
    """A field that a history lacks.

    Attributes:
        name: Its name in `--columns`.
        meaning: What it holds, as in "the key".
        could_be: Returns whether the cells of an unused field could be this field.
    """

    name: str
    meaning: str
    could_be: Callable[[Sequence[_Cell]], bool]


def select_unused_fields(names: Iterable[Any], mapping: ColumnMapping) -> list[Any]:
    """Return those of a file's unused fields that neither the user nor Jepsen declares harmless."""
    return [name for name in names if name not in _JEPSEN_DIAGNOSTICS and not mapping.ignores(name)]


class UnusedFields:
    """The unused fields of a file. Each method raises HistoryError if one of them may matter.

    Args:
        history: The history that the file's other fields describe.
        columns: The cells of each unused field, by the position of their event. Empty is None.
        mapping: The user's `--columns`, which may declare that a field does not exist.
        source: The file's name.
    """

    def __init__(
        self,
        history: History,
        columns: Mapping[str, Sequence[Any]],
        mapping: ColumnMapping,
        source: str,
    ) -> None:
        self._history = history
        self._columns = columns
        self._mapping = mapping
        self._source = source
        self._cells = {name: _pair_cells(history, column) for name, column in columns.items()}

    def list_names(self) -> tuple[str, ...]:
        """Return the fields that clients' operations or watch events have."""
        return tuple(
            name
            for name, column in self._columns.items()
            if name != "index"
            and any(
                cell is not None and op.process != NEMESIS
                for cell, op in zip(column, self._history, strict=True)
            )
        )

    def reject_possible_values(self) -> None:
        """Reject a field that could hold the arguments or the results of the operations."""
        if self._cells:
            self._reject(_iter_missing_values(self._history.calls))

    def reject_possible_context(self) -> None:
        """Reject a field that could hold the times, keys, clients or errors."""
        if self._cells:
            self._reject(_iter_missing_context(self._history))

    def _reject(self, missing: Iterable[_MissingField]) -> None:
        for field in missing:
            if field.name in self._mapping.settings:
                continue
            names = [name for name, cells in self._cells.items() if field.could_be(cells)]
            if field.name != "time" or _is_ascending(self._cells.get("index", ())):
                names = [name for name in names if name != "index"]
            if names:
                column = self._columns[names[0]]
                first = next(i for i, cell in enumerate(column) if cell is not None)
                location = SourceLocation(self._source, self._history.line_number(first))
                message = _format_mapping_request(field.name, field.meaning, names)
                raise HistoryError.from_location(location, message)


def _pair_cells(history: History, column: Sequence[Any]) -> list[_Cell]:
    cells = []
    for call, invocation in zip(history.calls, history.invocation_indices, strict=True):
        completion = history.partner[invocation]
        returned = column[completion] if completion >= 0 else None
        cells.append(_Cell(call, column[invocation], returned))
    return cells


def require_optional_fields(history: History, meanings: Mapping[str, str], source: str) -> None:
    """Raise HistoryError if a history has unused fields, and lacks one that its checker can use.

    `meanings` says what each such field holds, as in `{"position": "the zxid"}`.
    """
    if not history.unused_fields:
        return
    for field, meaning in meanings.items():
        if not _has_field(history, field):
            message = _format_mapping_request(field, meaning, history.unused_fields)
            raise HistoryError.from_location(SourceLocation(source, 1), message)


def _has_field(history: History, field: str) -> bool:
    if field == "output":
        return any(call.is_ok and call.result is not None for call in history.calls)
    if any(field in details for details in history.details.values()):
        return True
    return any(getattr(op, field, UNSET) is not UNSET for op in history)


def _format_mapping_request(field: str, meaning: str, names: Sequence[str]) -> str:
    """Ask the user whether one of the unused fields `names` is the missing `field`."""
    use = shlex.quote(f"{field}={names[0] if len(names) == 1 else 'NAME'}")
    ignore = shlex.quote(",".join(f"ignore={name}" for name in names))
    return (
        f"cannot tell whether {' or '.join(map(repr, names))} is {meaning}. If it is, use "
        f"--columns {use}. Otherwise, use --columns {ignore}"
    )


def _iter_missing_values(calls: Sequence[Call]) -> Iterator[_MissingField]:
    if all(call.invoke.value is None for call in calls):
        yield _MissingField("value", "the value of an operation", _could_be_value)
    queries = _select_queries(calls)
    if not any(map(_has_result, queries)):
        could_be_result = partial(_could_be_result, {call.invoke.f for call in queries})
        yield _MissingField("output", "the result of an operation", could_be_result)
    yield _MissingField("output", "the result of a compare-and-set", _could_be_cas_result)


def _iter_missing_context(history: History) -> Iterator[_MissingField]:
    calls = history.calls
    failures = [call for call in calls if call.is_failed]
    if not history.is_timed:
        yield _MissingField("time", "the time of an operation", _could_be_time)
    elif ONLY_COMPLETIONS_NOTE in history.assumptions:
        yield _MissingField("start", "the start of an operation", _could_be_time)
    has_keys = any(call.invoke.key not in (UNSET, None) for call in calls)
    txn_count = sum(is_txn(call.invoke.value) for call in calls)
    if not has_keys and txn_count < len(calls):
        # Transactions name their keys, so even a single key of the other operations matters.
        could_be_key = partial(_could_be_name, min_count=1 if txn_count else 2)
        yield _MissingField("key", "the key of an operation", could_be_key)
    if any(note.startswith(NO_PROCESSES_NOTE) for note in history.assumptions):
        yield _MissingField("process", "the client of an operation", _could_be_name)
    if failures and all(call.last_op.code is None for call in failures):
        yield _MissingField("error", "the reason for a failure", _could_explain_failures)
    failed_cas = [call for call in failures if call.invoke.f == "cas"]
    if failed_cas and all(call.last_op.observed is UNSET for call in failed_cas):
        meaning = "the value that a failed compare-and-set found"
        yield _MissingField("observed", meaning, _could_explain_failures)


def _select_queries(calls: Sequence[Call]) -> list[Call]:
    """Return the successful reads, or else the other successes that may have a result."""
    successes = [call for call in calls if call.is_ok and call.invoke.f not in _RESULTLESS_OPS]
    return [call for call in successes if call.invoke.f in READ_OPS] or successes


def _has_result(call: Call) -> bool:
    """Return whether a completion does more than repeat the argument or the keys to read."""
    if call.invoke.f in READ_OPS and not isinstance(call.result, list | dict):
        return call.result is not None
    return call.result is not None and not values_equal(call.result, call.invoke.value)


def _could_be_value(cells: Sequence[_Cell]) -> bool:
    """Return whether updates send the field. A lock's only value is its owner, which varies."""
    updates = [cell for cell in cells if cell.call.invoke.f not in READ_OPS]
    is_lock = all(cell.call.invoke.f in LOCK_OPS for cell in updates)
    return _count_distinct(cell.sent for cell in updates) > (1 if is_lock else 0)


def _could_be_result(query_fs: Collection[str], cells: Sequence[_Cell]) -> bool:
    """Return whether queries return the field, and it is not the same in other operations."""
    queries = [cell for cell in cells if cell.call.is_ok and cell.call.invoke.f in query_fs]
    is_constant = len({repr(part) for cell in cells for part in (cell.sent, cell.returned)}) == 1
    if is_constant and len(queries) < len(cells):
        return False
    return any(cell.returned is not None for cell in queries)


def _could_be_cas_result(cells: Sequence[_Cell]) -> bool:
    """Return whether the field is false in a compare-and-set that is recorded as a success."""
    swaps = (cell for cell in cells if cell.call.is_ok and cell.call.invoke.f == "cas")
    return any(str(cell.returned).lower() in ("false", "f") for cell in swaps)


def _could_be_time(cells: Sequence[_Cell]) -> bool:
    """Return whether the field varies, and has digits in every invocation."""
    if not all(_TIME_LIKE.search(str(cell.sent)) for cell in cells):
        return False
    return _count_distinct(part for cell in cells for part in (cell.sent, cell.returned)) > 1


def _could_be_name(cells: Sequence[_Cell], min_count: int = 2) -> bool:
    """Return whether the field has `min_count` values, and never changes within an operation."""
    for cell in cells:
        is_comparable = cell.returned is not None and not isinstance(cell.sent, dict | None)
        if is_comparable and not values_equal(cell.sent, cell.returned):
            return False
    return _count_distinct(cell.sent for cell in cells) >= min_count


def _could_explain_failures(cells: Sequence[_Cell]) -> bool:
    """Return whether failures have the field, and successes have at most a placeholder."""
    in_successes = (cell.returned for cell in cells if cell.call.is_ok)
    in_failures = (cell.returned for cell in cells if cell.call.is_failed)
    return _count_distinct(in_successes) <= 1 and _count_distinct(in_failures) > 0


def _count_distinct(cells: Iterable[Any]) -> int:
    return len({repr(cell) for cell in cells if cell is not None})


def _is_ascending(cells: Sequence[_Cell]) -> bool:
    """Return whether the numbers in an `index` field agree with the order of the invocations."""
    numbers = [int(cell.sent) for cell in cells if str(cell.sent).isdecimal()]
    return all(first <= second for first, second in pairwise(numbers))
