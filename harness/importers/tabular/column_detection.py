"""Decide which column of a table holds each field of an operation."""

from __future__ import annotations

import re
import shlex

from weaklink.harness.importers.column_mapping import (
    DEFAULT_COLUMN_NAMES,
    DURATION_HINT,
    MAPPED_FIELDS,
    OPTIONAL_FIELDS,
    ColumnMapping,
)
from weaklink.harness.importers.table_cells import is_null, parse_boolean
from weaklink.harness.importers.tabular.mapped_table import MappedTable
from weaklink.harness.importers.tabular.op_kinds import READ_OPS
from weaklink.harness.importers.tabular.table import HistoryTable, normalize_column_name
from weaklink.harness.importers.unused_fields import select_unused_fields

_REQUIRED_CONTENTS = {
    "f": "the name of each operation, such as read or write",
    "process": "the client of each operation",
    "start": "the time at which each operation began",
    "end": "the time at which each operation ended",
}
_COMPLETION_WORDS = frozenset({"return", "response", "complete", "completion", "end"})
_OUTCOME_NAME = re.compile(
    r"(^|[_.])"
    r"(status|outcome|result|code|ok|success|failed|failure|err|errno|error|exception)"
    r"($|[_.])"
)


def map_columns(data: HistoryTable, mapping: ColumnMapping) -> MappedTable:
    """Apply `--columns` to a table, and guess the other columns. Raises HistoryError."""
    table = MappedTable(data, mapping)
    _find_columns(table)
    _reject_possible_durations(table)
    if null := mapping.settings.get("null"):
        table.clear_cells(null)
    _note_columns(table)
    return table


def list_unused_columns(table: MappedTable) -> list[str]:
    """Return the columns that hold no op field and filter no rows."""
    groups = table.mapping.pattern_groups
    used = {
        *table.field_columns.values(),
        *groups["only"],
        *groups["skip"],
        *table.list_extra_fields(),
    }
    return [name for name in table.column_names if name not in used]


def _find_columns(table: MappedTable) -> None:
    """Decide which table column holds each op field, and store that in `field_columns`.

    The user's `--columns` mapping takes precedence over the default column names.
    """
    explicit = {
        field: name for field, name in table.mapping.settings.items() if field in MAPPED_FIELDS
    }
    for name in table.mapping.named_columns:
        if name not in table.column_names:
            raise table.table_error(f"{name!r} was not found")
    unassigned = {
        normalize_column_name(name): name
        for name in table.column_names
        if name not in explicit.values()
    }
    columns = table.field_columns
    for field, defaults in DEFAULT_COLUMN_NAMES.items():
        candidates = [
            name
            for name in defaults
            if name in unassigned and _can_hold_field(table, field, unassigned[name])
        ]
        if explicit.get(field):
            columns[field] = explicit[field]
        elif candidates and field not in explicit:
            columns[field] = unassigned.pop(candidates[0])
    columns |= {field: explicit[field] for field in OPTIONAL_FIELDS if explicit.get(field)}

    required = ["f", "start", "end"]
    if not {"start", "end"} & set(columns) and {"type", "phase"} & set(columns):
        required = ["f", "process"]
    for field in required:
        if field not in columns:
            raise table.table_error(
                f"cannot find the `{field}` column, with {_REQUIRED_CONTENTS[field]}. Specify it "
                f"with --columns {field}=NAME{DURATION_HINT if field in ('start', 'end') else ''}"
            )
    if "start" in columns:
        columns.pop("time", None)
        columns.pop("phase", None)


def _reject_possible_durations(table: MappedTable) -> None:
    """Raise HistoryError if operations take no time, although an unused column may say how long."""
    columns = table.field_columns
    if "start" not in columns or columns["start"] != columns["end"]:
        return
    names = [
        name
        for name in select_unused_fields(list_unused_columns(table), table.mapping)
        if any(str(cell)[:1].isdigit() for cell in table.data.columns[name])
    ]
    if names:
        ignore = shlex.quote(",".join(f"ignore={name}" for name in names))
        raise table.table_error(
            f"operations start and end at the same time, but {' or '.join(map(repr, names))} could "
            "be their duration. If so, compute a column with the other end of each operation. "
            f"Otherwise, use --columns {ignore}"
        )


def _can_hold_field(table: MappedTable, field: str, name: str) -> bool:
    """Return whether the contents of the column `name` suit the op field `field`.

    A column called `result` may hold outcomes or returned values. One called `kind` or `type` is
    the phase only if it tells invocations from completions, and says nothing about their outcome.
    """
    if field == "phase":
        return _holds_phases(table, name)
    if field != "type" or normalize_column_name(name) != "result":
        return True
    pairs = zip(table.map_rows(table.read_f, "f"), table.data.columns[name], strict=True)
    results = list(pairs) if table.data.is_typed else set(pairs)
    if any(f == "contains" and isinstance(parse_boolean(cell), bool) for f, cell in results):
        return False
    reads = [cell for f, cell in results if f in READ_OPS]
    if reads and all(map(is_null, reads)):  # The reads returned no value.
        return False
    if table.mapping.fallback_type and "type" not in table.mapping.settings:
        raise table.table_error(
            f"cannot tell whether {name!r} has outcomes or returned values, because * matches "
            f"both. Use --columns {shlex.quote(f'type={name}')} or {shlex.quote(f'output={name}')}"
        )
    return all(is_null(cell) or table.translate_type(cell) for _, cell in results)


def _holds_phases(table: MappedTable, name: str) -> bool:
    has_completions = False
    for word in set(map(str, table.data.columns[name])):
        if table.is_invocation(word) or is_null(word):
            continue
        is_outcome = table.translate_type(word) != table.mapping.fallback_type
        if is_outcome or word.lower() not in _COMPLETION_WORDS:
            return False
        has_completions = True
    return has_completions


def reject_possible_outcomes(table: MappedTable) -> None:
    """Raise HistoryError if an unused column may hold outcomes, unless the user has set `type`.

    Without a column of outcomes, any column may be that one. If one was recognized by its name,
    only a column with a similar name competes with it. Jepsen's diagnostics, such as `exception`,
    are harmless only if the table also has Jepsen's `type`.
    """
    if "type" in table.mapping.settings:
        return
    names = [
        name
        for name in list_unused_columns(table)
        if not table.mapping.ignores(name) and not all(map(is_null, table.data.columns[name]))
    ]
    if table.field_columns.get("type") == "type":
        names = select_unused_fields(names, table.mapping)
    if "type" in table.field_columns:
        names = [name for name in names if _OUTCOME_NAME.search(normalize_column_name(name))]
    if names:
        candidates = " or ".join(map(repr, names))
        name = names[0] if len(names) == 1 else "NAME"
        as_type, as_error = (shlex.quote(f"{field}={name}") for field in ("type", "error"))
        ignore = shlex.quote(",".join(f"ignore={name}" for name in names))
        raise table.table_error(
            f"cannot tell whether {candidates} is the outcome of an operation. If it is, use "
            f"--columns {as_type}, or {as_error} if it is empty after a success. Otherwise, "
            f"use --columns {ignore}"
        )


def _note_columns(table: MappedTable) -> None:
    """Add notes about the columns that were guessed, unused or missing."""
    guessed = [
        f"{field}={name}"
        for field, name in table.field_columns.items()
        if field not in table.mapping.settings
    ]
    remarks = []
    if guessed:
        remarks.append(f"guessed the column mapping: --columns {shlex.quote(','.join(guessed))}")
    if unused := list_unused_columns(table):
        remarks.append(f"unused columns: {', '.join(unused)}")
    if remarks:
        table.notes.append("; ".join(remarks))
    if not {"type", "error"} & set(table.field_columns):
        table.notes.append("no `type` column: treating every operation with an end time as ok")
