"""Each fast path gives the same values, line numbers and errors as its reference."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from tests.support.history_files import (
    CELL_ATOMS,
    GENERATORS,
    describe_loaded,
    generate_value,
    load_text,
    mutate_text,
    with_types,
)
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.encode.op_classes import identify_value
from weaklink.harness.base.errors import SourceLocation
from weaklink.harness.history.history import History
from weaklink.harness.history.integer_encoding import (
    ABSENT,
    EncodedEvents,
    encode_events,
    merge_equal_objects,
)
from weaklink.harness.importers import edn_history, edn_loader
from weaklink.harness.importers.cell_kernels import read_common_cell
from weaklink.harness.importers.edn import EdnReader
from weaklink.harness.importers.edn_values import NotationTable
from weaklink.harness.importers.table_cells import (
    CellParser,
    TableDialect,
    parse_numeral,
    parse_time_column,
    parse_time_ns,
)


def parse_without_scanner(
    data: bytes, source: str, other_fields: Iterable[str] = ()
) -> Iterator[tuple[int, Any]]:
    fields = edn_loader._EDN_FIELDS.union(other_fields)
    reader = EdnReader(data.decode(), source)
    notations = NotationTable()
    for offset, form in reader.iter_records():
        location = SourceLocation(source, reader.line_number(offset))
        batch = edn_history._convert_entry(form, location, fields, notations)
        yield batch.lines[0], batch.entries[0]


def renumber_objects(events: EncodedEvents) -> Any:
    """Return the codes of all keys, values and errors, with objects numbered by appearance."""
    columns = events.columns
    numbers = dict[int, str]()
    codes = [
        *columns.key,
        *columns.value_a,
        *columns.value_b,
        *columns.observed_a,
        *columns.observed_b,
    ]
    renumbered = [numbers.setdefault(c, f"#{len(numbers)}") if c < ABSENT else c for c in codes]
    objects = [events.objects[ABSENT - 1 - code] for code in numbers]
    return renumbered, objects, [events.errors[code] for code in columns.error]


@pytest.mark.slow
@pytest.mark.parametrize("format", GENERATORS)
def test_generated_and_mutated_files_load_as_with_the_reference(format: str, seeds: Seeds) -> None:
    columnar = 0
    for seed in seeds(100):
        rng = Random(seed)
        text = GENERATORS[format](rng)
        text = mutate_text(text, rng) if seed % 2 else text
        options = rng.choice([{}, {}, {"split_key": True}, {"columns": "f.read=write"}])
        with patch.object(edn_loader, "iter_edn_rows", parse_without_scanner):
            expected = describe_loaded(load_text(text, format, is_columnar=False, **options))
        for is_columnar in (False, True):
            actual = load_text(text, format, is_columnar=is_columnar, **options)
            assert describe_loaded(actual) == expected, text
        if isinstance(actual, History) and actual.columns and actual.encoded:
            columnar += 1
            merged = merge_equal_objects(actual.encoded, identify_value)
            direct = encode_events(actual.ops, actual.partner, identify_value)
            assert renumber_objects(merged) == renumber_objects(direct), text
    assert columnar >= seeds.case_count // 10


def test_only_the_irregular_entry_of_a_jepsen_history_is_parsed_slowly() -> None:
    regular = r"""
        #jepsen.history.Op{:time 1, :type :invoke, :process 0, :f :write, :value [7 "a"]}
        {:process :nemesis, :type :info, :f :start, :value [:isolated {"n1" #{"n2" "n3"}}]}
        {:f :write, :type :info, :process 0, :value [7 "a"], :time 1, :error [:timeout "\"x\""],
         :exception {:via [{:type java.io.IOException, :data #object[a.B 0x1f "b"]}],
                     :trace [[a.b$fn__1 invoke "b.clj" -2] [a.B <init> nil 3]]}}"""
    irregular = rf'{{:process :nemesis, :type :info, :f [:a], 1 2, :value \a, :log "{"é" * 5000}"}}'
    text = f"[{regular * 400}\n{irregular}{regular * 400}]"
    with patch.object(edn_history, "_convert_entry", wraps=edn_history._convert_entry) as convert:
        history = load_text(text, "edn", is_columnar=True, split_key=True)
    assert isinstance(history, History) and history.columns is not None
    assert convert.call_count == 1
    assert (history.ops[1200].value, history.line_number(1200)) == ("a", 2002)
    assert (history.ops[2400].key, history.ops[2400].value, history.line_number(2400)) == (
        7,
        "a",
        4000,
    )


def test_keywords_in_a_set_are_plain_strings() -> None:
    history = load_text(
        "{:process 0 :type :invoke :f :add :value #{:a [:b]}}", "edn", is_columnar=False
    )
    assert isinstance(history, History)
    assert with_types(history.ops[0].value) == with_types(frozenset({"a", ("b",)}))


@pytest.mark.slow
@pytest.mark.parametrize("labels", [(), ("1.10", "1.0", "-0")])
def test_cell_shortcuts_agree_with_the_reference(labels: tuple[str, ...], seeds: Seeds) -> None:
    dialect = TableDialect({"1", "a", "None", "[1]", "1.10"}, has_json_maps=bool(labels))
    parser = CellParser(dialect, lambda n: n if n in labels else parse_numeral(n))
    for seed in seeds(1000):
        rng = Random(seed)
        text = generate_value(rng, CELL_ATOMS)
        for cell in (text, mutate_text(text, rng)):
            expected = parser.parse(cell)
            assert with_types(parser.parse_quickly(cell)) == with_types(expected), cell
            if (common := read_common_cell([cell], lambda _: ..., 0)) is not ...:
                assert with_types(common) == with_types(expected), cell


def test_time_column_agrees_with_parse_time_ns(seeds: Seeds) -> None:
    examples = (
        "0", "1790000000123456789", "1790000000.123456789", "1.0000000019", "-1.5", "1.5e3", "1.",
        "2026-01-01T00:00:59.25Z", "2026-01-01 00:00:00.1234567891+01:00", "1969-12-31T23:59:59.5",
        "2026-01-01 00:00:01 UTC", "2026-01-01T00:00:01,5", "20260101T000001.5",
    )  # fmt: skip
    for seed in seeds(1000):
        rng = Random(seed)
        cell = mutate_text(rng.choice(examples), rng)
        unit = 1000 ** rng.randrange(4)
        try:
            expected = parse_time_ns(cell, unit)
        except ValueError:
            expected = None
        assert parse_time_column([cell], unit) == [expected], cell
