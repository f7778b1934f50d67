"""Decide which column of a table holds each field of an operation."""

from __future__ import annotations

from weaklink.harness.history.formats.column_mapping import DEFAULT_COLUMN_NAMES, ColumnMapping
from weaklink.harness.history.formats.table_cells import is_null, parse_boolean
from weaklink.harness.history.formats.tabular.mapped_table import MappedTable
from weaklink.harness.history.formats.tabular.op_kinds import READ_OPS
from weaklink.harness.history.formats.tabular.table import HistoryTable, normalize_column_name


def map_columns(data: HistoryTable, mapping: ColumnMapping) -> MappedTable:
    """Apply `--columns` to a table, and guess the other columns. Raises HistoryError."""
    table = MappedTable(data, mapping)
    _find_columns(table)
    if null := mapping.settings.get("null"):
        table.clear_cells(null)
    _note_columns(table)
    return table


def list_unused_columns(table: MappedTable) -> list[str]:
    """Return the columns that hold no op field and filter no rows, except built-in span data."""
    groups = table.mapping.pattern_groups
    used = {*table.field_columns.values(), *groups["only"], *groups["skip"]}
    builtin_prefixes = ("span.", "service.", "telemetry.") if table.data.is_spans else ()
    return [
        name
        for name in table.column_names
        if name not in used and not name.startswith(builtin_prefixes)
    ]


def _find_columns(table: MappedTable) -> None:
    """Decide which table column holds each op field, and store that in `field_columns`.

    The user's `--columns` mapping takes precedence over the default column names.
    """
    explicit = {
        field: name
        for field, name in table.mapping.settings.items()
        if field in DEFAULT_COLUMN_NAMES
    }
    for name in (
        *explicit.values(),
        *table.mapping.pattern_groups["only"],
        *table.mapping.pattern_groups["skip"],
    ):
        if name and name not in table.column_names:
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

    required = ("f", "start", "end")
    if not {"start", "end"} & set(columns) and "type" in columns:
        required = ("f", "process", "type")
    for field in required:
        if field not in columns:
            raise table.table_error(
                f"cannot find the `{field}` column. Specify it with --columns {field}=NAME"
            )
    if "start" in columns:
        columns.pop("time", None)


def _can_hold_field(table: MappedTable, field: str, name: str) -> bool:
    """Return whether the contents of the column `name` suit the op field `field`.

    This matters only for a column called `result`, which may hold outcomes or returned values.
    """
    if field != "type" or normalize_column_name(name) != "result":
        return True
    pairs = zip(table.map_rows(table.read_f, "f"), table.data.columns[name], strict=True)
    results = list(pairs) if table.data.is_spans else set(pairs)
    if any(f == "contains" and isinstance(parse_boolean(cell), bool) for f, cell in results):
        return False
    reads = [cell for f, cell in results if f in READ_OPS]
    if reads and all(map(is_null, reads)):  # The reads returned no value.
        return False
    return all(is_null(cell) or table.translate_type(cell) for _, cell in results)


def _note_columns(table: MappedTable) -> None:
    """Add notes about the columns that were guessed, unused or missing."""
    guessed = [
        f"{field}={name}"
        for field, name in table.field_columns.items()
        if field not in table.mapping.settings
    ]
    remarks = []
    if guessed:
        remarks.append(f"guessed the column mapping: --columns {','.join(guessed)}")
    if unused := list_unused_columns(table):
        remarks.append(f"unused columns: {', '.join(unused)}")
    if remarks:
        table.notes.append("; ".join(remarks))
    if not {"type", "error"} & set(table.field_columns):
        table.notes.append("no `type` column: treating every operation with an end time as ok")
