"""Reject files whose values are in a field other than `value`, and would be read as null."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.json_loader import (
    HEAD_BYTES,
    JSON_ARRAY_START,
    iter_json_rows,
)
from weaklink.harness.history.formats.missing_fields import EventRow
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op

_VALUELESS_OPS = frozenset({"acquire", "release"})  # Lock operations.
_RESULT_FIELDS = ("result", "output", "response", "return")  # Common names for a result.


def require_value_field(history: History, rows: Iterable[EventRow], source: str) -> None:
    """Raise HistoryError if client ops need a `value` field but none has one.

    The field probably has another name in that case. `rows` is consumed only if all values are
    None.
    """
    columns = history.columns
    if columns is not None and (columns.has_values() or _VALUELESS_OPS.issuperset(columns.f_names)):
        return
    if any(op.is_client and op.value is not None for op in history):
        return
    if all(op.type != OK or op.f in _VALUELESS_OPS for op in history if op.is_client):
        return
    clients = [
        (line_number, row) for line_number, row in rows if not isinstance(row.get("process"), str)
    ]
    if any("value" in row for _, row in clients):
        return
    line_number, first = clients[0]
    unknown = [repr(str(name)) for name in first if name not in Op.__struct_fields__]
    hint = " (write null for no value)"
    if unknown:
        hint = f"; unknown fields here: {', '.join(unknown)}. Specify it with --columns value=NAME"
    raise HistoryError(
        f"{source}:{line_number}: no operation has the field 'value'{hint}",
        path=source,
        line=line_number,
    )


def reject_misnamed_results(data: bytes, source: str, format: str) -> None:
    """Raise HistoryError if a JSON or EDN history has results in a field other than `value`.

    The whole file is examined only if its first lines have such a result.
    """
    head = data
    head_end = data.find(b"\n", HEAD_BYTES)
    if head_end >= 0 and not JSON_ARRAY_START.match(data):
        head = data[: head_end + 1]
    spelling = ":{} " if format == "edn" else '"{}"'
    if not any(spelling.format(name).encode() in head for name in _RESULT_FIELDS):
        return
    if _find_misnamed_result(_iter_rows(head, source, format)) is None:
        return
    if found := _find_misnamed_result(_iter_rows(data, source, format)):
        line_number, f, name = found
        raise HistoryError(
            f"{source}:{line_number}: no completion of {f!r} has the field 'value', but this one "
            f"has the unknown field {name!r}. If that is the result, use --columns output={name}. "
            "Otherwise, use --columns output=",
            path=source,
            line=line_number,
        )


def _iter_rows(data: bytes, source: str, format: str) -> Iterator[EventRow]:
    """Yield rows until the first error. The loader does not validate unknown fields."""
    with suppress(HistoryError):
        if format == "edn":
            from weaklink.harness.history.formats.edn_loader import iter_edn_rows

            yield from iter_edn_rows(data, source, _RESULT_FIELDS)
        else:
            yield from iter_json_rows(data, source)


def _find_misnamed_result(rows: Iterable[EventRow]) -> tuple[int, str, str] | None:
    """Return `(line number, f, field)` for a completion whose result is not in `value`.

    An operation with an argument, such as a write, may not need a result. It counts only if no
    completion of any operation has a `value`.
    """
    suspects: dict[str, tuple[int, str, str]] = {}
    with_argument: set[str] = set()
    with_result: set[str] = set()
    for line_number, row in rows:
        f = str(row.get("f") or "txn")
        if isinstance(row.get("process"), str) or f in _VALUELESS_OPS:
            continue
        if row.get("type") == INVOKE and row.get("value") is not None:
            with_argument.add(f)
        elif row.get("type") == OK and "value" in row:
            with_result.add(f)
        elif row.get("type") == OK:
            for name in _RESULT_FIELDS:
                if row.get(name) not in (None, "ok", "OK"):
                    suspects.setdefault(f, (line_number, f, name))
    exempt = with_result | with_argument if with_result else set()
    return next((found for f, found in suspects.items() if f not in exempt), None)
