"""Create the functions that parse the value cells of a row."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any

from msgspec import json

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.importers.cell_kernels import read_common_cell
from weaklink.harness.importers.table_cells import CellParser, TableDialect, is_empty, parse_numeral
from weaklink.harness.importers.tabular.mapped_table import MappedTable
from weaklink.harness.importers.tabular.value_syntax import ValueSyntax


def create_value_readers(
    table: MappedTable, syntax: ValueSyntax, fields: Iterable[str]
) -> list[Callable[[int], Any]]:
    """Return a reader for each of `fields`. They share one cache of parsed cells."""
    parse = _create_cell_parser(syntax.dialect, ())
    return [_create_value_reader(table, syntax, field, parse) for field in fields]


def _create_value_reader(
    table: MappedTable, syntax: ValueSyntax, field: str, parse: Callable[[Any], Any]
) -> Callable[[int], Any]:
    """Return a function that gives the value of a row's cell for a field such as "value"."""
    cells = table.get_column(field)
    if table.data.is_typed:
        return cells.__getitem__
    mode = table.mapping.settings.get("values")
    if mode == "text" or field not in table.field_columns:
        texts = table.data.unstripped.get(table.field_columns.get(field, ""), cells)
        return lambda row: None if is_empty(texts[row]) else str(texts[row])
    if mode == "json":
        return partial(_read_json_cell, table, cells)

    parsers_by_key = {
        key: _create_cell_parser(syntax.dialect, labels)
        for key, labels in syntax.text_numerals.items()
    }
    keys = table.get_column("key")

    def read(row: int) -> Any:
        parse_cell = parsers_by_key.get(str(keys[row]), parse) if parsers_by_key else parse
        try:
            return parse_cell(cells[row])
        except RecursionError:
            raise table.row_error(row, "nested too deeply") from None

    if "null" in syntax.dialect.plain_texts:
        return read
    return partial(read_common_cell, cells, read)


def _create_cell_parser(dialect: TableDialect, labels: Collection[str]) -> Callable[[Any], Any]:
    """Return a parser that keeps the numerals in `labels` as text."""
    parser = CellParser(
        dialect, lambda numeral: numeral if numeral in labels else parse_numeral(numeral)
    )
    return parser.parse_quickly


def _read_json_cell(table: MappedTable, cells: list[Any], row: int) -> Any:
    cell = cells[row]
    try:
        return json.decode(cell or "null") if isinstance(cell, str) else cell
    except JSON_DECODE_ERRORS as error:
        message = f"values=json is set, but {truncate_middle(cell, 60)!r} is not JSON: {error}"
        raise table.row_error(row, message) from None
