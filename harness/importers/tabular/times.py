"""Convert the time columns of a table to nanoseconds."""

from __future__ import annotations

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

from weaklink.harness.importers.column_mapping import GUESSED_UNIT_NOTE, NANOS_PER_UNIT
from weaklink.harness.importers.table_cells import (
    NUMERIC_TIME,
    find_shapes,
    is_null,
    parse_time_column,
)
from weaklink.harness.importers.tabular.mapped_table import MappedTable
from weaklink.harness.importers.tabular.table import UNIT_SUFFIX, to_snake_case

_TIME_ZONE = re.compile(r":\d\d(?:[.,]\d+)? ?[-+ZU]")
# In ns: the year 1973 as a timestamp, and longer than any test.
_EPOCH_TIMESTAMP_THRESHOLD = 10**17
_TIME_LIMIT_NS = 2**62  # About 146 years.


def read_times(table: MappedTable, fields: Sequence[str]) -> list[list[Any]]:
    """Return a column of nanoseconds for each of the given time fields.

    Absolute timestamps become relative to the earliest one. A missing end time is None, as is
    every time if the table has no time column.
    """
    if fields[0] not in table.field_columns:
        return [table.get_column(fields[0])]
    shapes = set().union(*(find_shapes(table.get_text_column(field)) for field in fields))
    if shapes:
        table.reject_grouped_digits(*fields)
    has_fractions = any("." in shape or "e-" in shape.lower() for shape in shapes)
    unit = _infer_time_units(table, fields, has_fractions=has_fractions)
    if len({bool(_TIME_ZONE.search(shape)) for shape in shapes if ":" in shape}) > 1:
        table.notes.append("only some times have a time zone: assuming UTC for the others")
    columns = [_read_time_column(table, field, unit[field]) for field in fields]
    origin = min(columns[0])
    for times in columns:
        if not 0 <= origin < _EPOCH_TIMESTAMP_THRESHOLD:
            times[:] = [None if time is None else time - origin for time in times]
        if max(filter(None, times), default=0) >= _TIME_LIMIT_NS:
            raise table.row_error(
                next(row for row, time in enumerate(times) if time and time >= _TIME_LIMIT_NS),
                "this time is centuries after the first time in the file. If the unit is "
                "wrong, set it with --columns unit=ns",
            )
    return columns


def _infer_time_units(
    table: MappedTable, fields: Sequence[str], *, has_fractions: bool
) -> dict[str, int]:
    """Return the number of nanoseconds per unit for each time field, such as "start".

    The unit comes from `--columns`, the column name or the magnitude of the values, in that
    order.
    """
    unit = table.mapping.settings.get("unit", "")
    suffixes = {
        field: UNIT_SUFFIX.search(to_snake_case(table.field_columns[field])) for field in fields
    }
    unit = unit or next((match[1] for match in suffixes.values() if match), "")
    first = str(table.get_cell(0, fields[0]))
    if not unit and NUMERIC_TIME.fullmatch(first):
        # In the right unit, a Unix timestamp falls between the years 2001 and 2286.
        epoch_units = (
            name
            for name, nanos in NANOS_PER_UNIT.items()
            if 10**18 <= Decimal(first) * nanos < 10**19
        )
        epoch_unit = next(epoch_units, "")
        unit = epoch_unit or ("s" if has_fractions else "ns")
        is_specified = table.field_columns.get("time") == "time"  # The format defines its unit.
        prefix = "assuming" if epoch_unit or is_specified else GUESSED_UNIT_NOTE
        table.notes.append(f"{prefix} that times are in {unit} (change this with --columns unit=)")

    units = dict.fromkeys(fields, unit or "ns")
    if "unit" not in table.mapping.settings:
        units |= {field: match[1] for field, match in suffixes.items() if match}
    return {field: NANOS_PER_UNIT[name] for field, name in units.items()}


def _read_time_column(table: MappedTable, field: str, unit: int) -> list[Any]:
    """Parse the cells of a time field into nanoseconds, with None for a missing end time.

    A plain number is multiplied by `unit`, which is in nanoseconds.
    """
    cells = table.get_text_column(field) if table.data.is_typed else table.get_column(field)
    times = parse_time_column(cells, unit)
    if None not in times:
        return times
    for row, cell, time in zip(table.data.rows, cells, times, strict=True):
        if time is None and not (field == "end" and is_null(cell)):
            raise table.row_error(
                row,
                f"{table.field_columns[field]} is {cell!r}: expected a number or an ISO 8601 time. "
                "If a spreadsheet saved the file, it may have shortened the times",
            )
    return times
