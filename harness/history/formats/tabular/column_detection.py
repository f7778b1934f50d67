"""Decide which column of a table holds each field of an operation."""

from __future__ import annotations

from weaklink.harness.history.formats.column_mapping import DEFAULT_COLUMN_NAMES, ColumnMapping
from weaklink.harness.history.formats.table_cells import is_null, parse_boolean
from weaklink.harness.history.formats.tabular.mapped_table import MappedTable
from weaklink.harness.history.formats.tabular.op_kinds import READ_OPS
from weaklink.harness.history.formats.tabular.table import HistoryTable, normalize_column_name
from weaklink.harness.history.op import INVOKE

_COMPLETION_WORDS = frozenset({"return", "response", "complete", "completion", "end"})


def map_columns(data: HistoryTable, mapping: ColumnMapping) -> MappedTable:
    """Apply `--columns` to a table, and guess the other columns. Raises HistoryError."""
    table = MappedTable(data, mapping)
    _find_columns(table)
    if null := mapping.settings.get("null"):
        table.clear_cells(null)
    if data.is_typed:
        _reject_unused_flags(table)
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
        field: name
        for field, name in table.mapping.settings.items()
        if field in DEFAULT_COLUMN_NAMES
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

    required = ["f", "start", "end"]
    if not {"start", "end"} & set(columns) and {"type", "phase"} & set(columns):
        required = ["f", "process"]
    for field in required:
        if field not in columns:
            raise table.table_error(
                f"cannot find the `{field}` column. Specify it with --columns {field}=NAME"
            )
    if "start" in columns:
        columns.pop("time", None)
        columns.pop("phase", None)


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
    return all(is_null(cell) or table.translate_type(cell) for _, cell in results)


def _holds_phases(table: MappedTable, name: str) -> bool:
    has_completions = False
    for word in set(map(str, table.data.columns[name])):
        type_ = table.translate_type(word)
        if type_ is None and word.lower() in _COMPLETION_WORDS:
            has_completions = True
        elif type_ != INVOKE and not is_null(word):
            return False
    return has_completions


def _reject_unused_flags(table: MappedTable) -> None:
    """Raise HistoryError if there is no outcome, but an unused field such as `"ok": false`."""
    if "type" in table.field_columns or "type" in table.mapping.settings:
        return
    for name in list_unused_columns(table):
        if bool in map(type, table.data.columns[name]):
            raise table.table_error(
                f"cannot tell whether {name!r} is the outcome of an operation. If it is, use "
                f"--columns type={name}, and map its values as in type.ok=true,type.info=false. "
                "Otherwise, use --columns type="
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
        remarks.append(f"guessed the column mapping: --columns {','.join(guessed)}")
    if unused := list_unused_columns(table):
        remarks.append(f"unused columns: {', '.join(unused)}")
    if remarks:
        table.notes.append("; ".join(remarks))
    if not {"type", "error"} & set(table.field_columns):
        table.notes.append("no `type` column: treating every operation with an end time as ok")
