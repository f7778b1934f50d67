"""Infer how a table spells its values: quotes, whitespace, nulls and numerals."""

from __future__ import annotations

import re
from collections import Counter
from itertools import compress
from typing import Any

from msgspec import Struct

from weaklink.harness.history.op import INVOKE
from weaklink.harness.importers.table_cells import (
    NULL_WORDS,
    CellParser,
    Numeral,
    TableDialect,
    find_respelled_numbers,
    infer_dialect,
    iter_numerals,
    mentions_number,
    parse_numeral,
)
from weaklink.harness.importers.tabular.mapped_table import VALUE_FIELDS, MappedTable
from weaklink.harness.importers.tabular.op_kinds import (
    ARITHMETIC_OPS,
    READ_OPS,
    STORING_OPS,
    VALUELESS_OPS,
)
from weaklink.harness.importers.tabular.schedule import TableSchedule

_BARE_WORD = re.compile(r"""[^\d"\[{]\D{0,20}""")
_MAX_POSSIBLE_NULLS = 3  # Each costs another check of an invalid history.


class ValueSyntax(Struct, frozen=True):
    """How a table spells its values.

    Attributes:
        dialect: The rules for all cells.
        text_numerals: By key, the numerals that are labels instead of quantities.
    """

    dialect: TableDialect
    text_numerals: dict[str, set[str]] = {}


def infer_value_syntax(table: MappedTable, schedule: TableSchedule) -> ValueSyntax:
    """Infer what `--columns values=` leaves open, and restore significant whitespace in `table`."""
    if table.data.is_typed:
        return ValueSyntax(TableDialect())
    mode = table.mapping.settings.get("values")
    if mode in ("text", "json"):
        return ValueSyntax(infer_table_dialect(table, schedule.fs))
    if not ARITHMETIC_OPS.union({"add"}).isdisjoint(schedule.fs):
        table.reject_grouped_digits(*VALUE_FIELDS)
    spaced_texts = _restore_whitespace(table, schedule)
    dialect = infer_table_dialect(table, schedule.fs)
    dialect.plain_texts = spaced_texts | _find_non_null_words(table, schedule, dialect)
    if mode == "numbers":
        return ValueSyntax(dialect)
    return ValueSyntax(dialect, _find_text_numerals(table, schedule, dialect))


def infer_table_dialect(table: MappedTable, fs: list[str]) -> TableDialect:
    """Infer how values are spelled, given the operation name of each row."""
    names = set(fs)
    fields = set(VALUE_FIELDS)
    if "txn" in names:
        fields.add("key")
    fields &= set(table.field_columns)
    single_value_ops = names - VALUELESS_OPS - {"cas", "txn"}
    sends_one_value = map(single_value_ops.__contains__, fs)
    arguments = compress(table.get_text_column("value"), sends_one_value)
    return infer_dialect(list(map(table.get_text_column, fields)), arguments)


def _restore_whitespace(table: MappedTable, schedule: TableSchedule) -> set[str]:
    """Restore the whitespace that is part of a value or a key, and return those cells."""
    raw = table.data.unstripped
    names = table.field_columns
    fields = {field for field, name in names.items() if name in raw}
    spaced = {
        field: {cell for cell in raw[names[field]] if cell != cell.strip()} for field in fields
    }
    if not fields or any(map(spaced.get, ("f", "start", "end", "time"))):  # This is padding.
        return set()
    values = raw[names["value"]] if "value" in fields else table.get_column("value")
    written = schedule.find_event_cells(values, INVOKE, set(schedule.fs) - VALUELESS_OPS)
    spellings = Counter(map(str.strip, written | {""}))
    parse = CellParser(TableDialect()).parse_quickly

    def is_significant(cell: str) -> bool:
        """Return whether a cell is plain text, or differs from another write only in spaces."""
        text = cell.strip()
        if text.startswith(("[", "{", "(", '"')):
            return False
        return parse(text) == text or (cell in written and spellings[text] > 1)

    restored = set()
    for field in fields & {*VALUE_FIELDS, "key"}:
        kept = set(filter(is_significant, spaced[field]))
        pairs = zip(raw[names[field]], table.get_column(field), strict=True)
        table.data.columns[names[field]] = [
            original if original in kept else stripped for original, stripped in pairs
        ]
        restored |= kept
    return restored


def _find_non_null_words(
    table: MappedTable, schedule: TableSchedule, dialect: TableDialect
) -> frozenset[str]:
    """Return the NULL_WORDS that are text in this table."""
    if "null" in table.mapping.settings:
        return NULL_WORDS - {table.mapping.settings["null"]}
    cells = table.get_text_column("value")
    if dialect.quotes_strings or NULL_WORDS.isdisjoint(cells):
        return frozenset()
    words = NULL_WORDS & schedule.find_event_cells(cells, INVOKE, STORING_OPS)
    if words and ("output" in table.field_columns or "start" not in table.field_columns):
        words -= schedule.find_event_cells(cells, INVOKE, READ_OPS)  # A read has no argument.
    table.notes += [
        f"{word} was written: treating it as text (change this with --columns null={word})"
        for word in sorted(words)
    ]
    return words


def find_possible_nulls(
    table: MappedTable, schedule: TableSchedule, dialect: TableDialect
) -> tuple[str, ...]:
    """Return the most frequent words that were read as text, but may mean null."""
    settings = table.mapping.settings
    if table.data.is_typed or "null" in settings or settings.get("values") in ("text", "json"):
        return ()
    counts = Counter(
        table.get_text_column("output" if "output" in table.field_columns else "value")
    )
    parse = CellParser(TableDialect()).parse
    words = {word for word in filter(_BARE_WORD.fullmatch, counts) if parse(word) == word}
    if words:
        words -= schedule.find_event_cells(table.get_column("value"), INVOKE, STORING_OPS)
    words |= NULL_WORDS.intersection(dialect.plain_texts)
    return tuple(sorted(words, key=lambda word: (-counts[word], word))[:_MAX_POSSIBLE_NULLS])


def _find_text_numerals(
    table: MappedTable, schedule: TableSchedule, dialect: TableDialect
) -> dict[str, set[str]]:
    """Return, by key, the numerals that are labels, such as the versions 1.1 and 1.10.

    If a key is written with two spellings of one number, merging them could hide a stale read.
    The same applies to generated IDs and to the keys in transactions. The spellings stay merged
    if a third shows that the store reformats numbers, or if the key is used for arithmetic.
    """
    cells = table.get_text_column("value")
    if "generate" in schedule.fs:
        cells = cells + table.get_text_column("output")
    numbers = find_respelled_numbers(cells)
    if not numbers:
        return {}

    parser = CellParser(dialect, Numeral)
    written: dict[tuple[str, Any, int], set[str]] = {}  # Keys and values are kept apart.
    seen: dict[tuple[str, Any], set[str]] = {}

    def collect_spellings(row: int) -> None:
        text = " ".join(str(table.get_cell(row, field)) for field in VALUE_FIELDS)
        if not mentions_number(text, numbers):
            return
        f = schedule.fs[row]
        key = str(table.get_cell(row, "key"))
        values = _read_spellings(table, row, parser)
        is_request = "start" in table.field_columns or table.read_type(row) == INVOKE
        for numeral in iter_numerals(values):
            seen.setdefault((key, parse_numeral(numeral)), set()).add(str(numeral))
        parts = _stored_parts(f, values[0]) if is_request else []
        for role, part in enumerate([values] if f == "generate" else parts):
            for numeral in iter_numerals(part):
                written.setdefault((key, parse_numeral(numeral), role), set()).add(str(numeral))

    table.map_rows(collect_spellings, "f", "key", "phase", "type", *VALUE_FIELDS)

    arithmetic_keys = _find_arithmetic_keys(table, schedule, parser)
    labels: dict[str, set[str]] = {}
    examples = []
    for (key, number, _), numerals in written.items():
        if len(numerals) > 1 and numerals == seen[key, number] and key not in arithmetic_keys:
            labels.setdefault(key, set()).update(numerals - {str(number)})
            examples.append(" and ".join(sorted(numerals)))
    if examples:
        table.notes.append(
            f"{examples[0]} were each written: treating them as different values (change this "
            "with --columns values=numbers)"
        )
    return labels


def _find_arithmetic_keys(
    table: MappedTable, schedule: TableSchedule, parser: CellParser
) -> set[str]:
    """Return the keys that are counters, accounts or priority queues."""
    keys = list(map(str, table.get_column("key")))
    uses = set(zip(schedule.fs, keys, strict=True))
    found = {key for f, key in uses if f in ARITHMETIC_OPS}
    for row, (f, key) in enumerate(zip(schedule.fs, keys, strict=True)):
        # An `add` is arithmetic if the key is read as a number instead of a set.
        if f in READ_OPS and ("add", key) in uses and key not in found:
            if Numeral in map(type, _read_spellings(table, row, parser)):
                found.add(key)
    return found


def _read_spellings(table: MappedTable, row: int, parser: CellParser) -> list[Any]:
    try:
        return [parser.parse(table.get_cell(row, field)) for field in VALUE_FIELDS]
    except RecursionError:
        raise table.row_error(row, "nested too deeply") from None


def _stored_parts(f: str, argument: Any) -> list[Any]:
    """Return the part of an argument that is stored, if any, followed by a transaction's keys."""
    if f in READ_OPS or f in ("contains", "remove"):
        return []
    if f == "cas" and isinstance(argument, list):
        return [argument[1:]]
    if f == "txn" and isinstance(argument, list):
        steps = [step for step in argument if isinstance(step, list) and len(step) == 3]
        values = [value for name, _, value in steps if name not in ("r", "read")]
        return [values, [key for _, key, _ in steps]]
    return [argument]
