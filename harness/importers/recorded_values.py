"""Reject a JSON or EDN history in which an omitted field would be misread as an empty one."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from msgspec import UNSET

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op
from weaklink.harness.importers.missing_fields import EventRow
from weaklink.harness.importers.tabular.op_kinds import ARGUMENT_OPS, LOCK_OPS, READ_OPS

_QUERY_OPS = READ_OPS | {"elements", "drain"}
_NULL_HINT = "(write null for no value)"


def require_recorded_values(
    history: History,
    read_rows: Callable[[], Iterable[EventRow]],
    source: str,
    *,
    may_have_nulls: bool,
) -> None:
    """Raise HistoryError if a missing `value` may not mean null.

    A recorder may omit every null. But then it has none elsewhere, and records some result of a
    read and some argument of an update. `read_rows` parses the file `source` again, which is slow.
    That is rarely needed unless the file `may_have_nulls`.
    """
    columns = history.columns
    if columns is None or not _QUERY_OPS.isdisjoint(columns.f_names):
        are_null = (op.value is None for op in _iter_ok(history) if op.f in _QUERY_OPS)
        is_suspect = any(are_null) if may_have_nulls else all(are_null)
        if is_suspect:
            _require_results(read_rows(), source)
    if columns is None or not columns.has_values():
        _require_value_field(history, read_rows, source)
    if columns is None or not ARGUMENT_OPS.isdisjoint(columns.f_names):
        _require_arguments(history, read_rows, source)


def _require_value_field(
    history: History, read_rows: Callable[[], Iterable[EventRow]], source: str
) -> None:
    first = next((op for op in _iter_ok(history) if op.f not in LOCK_OPS), None)
    if first is None or any(op.value is not None for op in history if op.is_client):
        return
    if not any("value" in fields for _, fields in _select_clients(read_rows())):
        location = SourceLocation(source, history.line_number(first.index))
        message = f"no operation has the field 'value' {_NULL_HINT}"
        raise HistoryError.from_location(location, message)


def _require_results(rows: Iterable[EventRow], source: str) -> None:
    first_omission = None
    has_results = False
    has_nulls = False
    for line, fields in _select_clients(rows):
        has_nulls |= fields.get("value", UNSET) is None
        if fields.get("type") == OK and str(fields.get("f")) in _QUERY_OPS:
            has_results |= "value" in fields
            if "value" not in fields:
                first_omission = first_omission or (line, fields["f"])
    if first_omission and (has_nulls or not has_results):
        line, f = first_omission
        message = f"this {f} succeeded, but has no field 'value' with its result {_NULL_HINT}"
        raise HistoryError.from_location(SourceLocation(source, line), message)


def _require_arguments(
    history: History, read_rows: Callable[[], Iterable[EventRow]], source: str
) -> None:
    """Raise HistoryError if a history has updates, and none of them has the field `value`."""
    first = None
    for op in _iter_client_ops(history):
        if op.f in ARGUMENT_OPS:
            if op.value is not None:
                return
            first = first or op
    if first is None:
        return
    rows = _select_clients(read_rows())
    if not any("value" in fields for _, fields in rows if str(fields.get("f")) in ARGUMENT_OPS):
        location = SourceLocation(source, history.line_number(first.index))
        message = f"no {first.f} has the field 'value' {_NULL_HINT}"
        raise HistoryError.from_location(location, message)


def require_key_in_invocation(history: History, source: str) -> None:
    """Raise HistoryError if the first success shows that only completions have the key."""
    completion = next(_iter_ok(history), None)
    if completion is None or completion.key in (UNSET, None):
        return
    earlier = (history.ops[i] for i in reversed(range(completion.index)))
    invocation = next(op for op in earlier if op.process == completion.process)
    if invocation.key is UNSET:
        location = SourceLocation(source, history.line_number(invocation.index))
        message = "this invocation has no key, but its completion does. Record the key in both"
        raise HistoryError.from_location(location, message)


def _iter_ok(history: History) -> Iterator[Op]:
    return (op for op in _iter_client_ops(history) if op.type == OK)


def _iter_client_ops(history: History) -> Iterator[Op]:
    """Yield the clients' events. Indexing spares a large history from decoding all at once."""
    ops = (history.ops[i] for i in range(len(history)))
    return (op for op in ops if op.is_client)


def _select_clients(rows: Iterable[EventRow]) -> Iterator[EventRow]:
    return (row for row in rows if not isinstance(row[1].get("process"), str))
