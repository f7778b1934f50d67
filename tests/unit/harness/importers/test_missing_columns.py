"""In no format does a missing value or outcome count as a match or as a success."""

from __future__ import annotations

import csv
import io
import json
from typing import Any

import pytest

from tests.support.history_files import load_text
from tests.unit.harness.importers.test_field_mapping import Record, format_records
from tests.unit.harness.importers.test_unused_fields import FORMATS, NO_VERDICT, judge, make_events
from weaklink import check


def make_calls(*calls: Record) -> list[Record]:
    """Return one record for each of several consecutive operations."""
    return [{"client": 0, "start": 10 * i, "end": 10 * i + 5} | c for i, c in enumerate(calls, 1)]


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("read", [{}, {"value": None}, {"output": None}])
def test_writes_without_values_are_refused(format: str, is_columnar: bool, read: Record) -> None:
    records = make_calls({"op": "write"}, {"op": "read", **read})
    text = format_records(records, format).replace("None", "")
    line = 2 if format == "csv" else 1
    error = load_text(text, format, is_columnar=is_columnar)
    assert str(error).startswith(f"file:{line}: no write has a value.")
    assert not isinstance(load_text(text, format, is_columnar=is_columnar, columns="value="), str)


@pytest.mark.parametrize("format", FORMATS)
def test_a_table_needs_values_only_if_its_operations_do(format: str) -> None:
    assert judge(make_calls({"op": "read"}), format) == NO_VERDICT
    assert judge(make_calls({"op": "acquire"}, {"op": "release"}), format, "mutex") == "valid"
    assert judge(make_calls({"op": "generate", "output": 1}), format, "unique-ids") == "valid"
    writes = ({"op": "write", "value": 1}, {"op": "write"})
    assert judge(make_calls(*writes, {"op": "read"}), format) == "valid"
    assert judge(make_calls(writes[0], {"op": "read"}), format) == "invalid"


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize("format", ["jsonl", "edn"])
def test_the_nulls_of_reads_do_not_supply_the_values_of_writes(
    format: str, is_columnar: bool
) -> None:
    records = make_events(("read", None, {}), ("write", None, {}))
    assert judge(records, format) == "valid"
    del records[2]["value"], records[3]["value"]
    error = load_text(format_records(records, format), format, is_columnar=is_columnar)
    assert str(error).startswith("file:3: no write has the field 'value'")


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("status", [{}, {"status": "ok"}])
def test_an_exception_may_be_the_outcome(format: str, status: Record) -> None:
    records = make_calls(
        {"op": "write", "value": 1, **status},
        {"op": "write", "value": 2, "exception": "Reset", **status},
        {"op": "read", "value": 1, **status},
    )
    assert judge(records, format) == NO_VERDICT
    assert judge(records, format, columns="error=exception,type.info=Reset") == "valid"
    assert judge(records, format, columns="ignore=exception") == "invalid"


@pytest.mark.parametrize("format", FORMATS)
def test_an_exception_beside_a_type_is_only_a_diagnostic(format: str) -> None:
    records = make_calls(
        {"op": "write", "value": 2, "type": "info", "exception": "Reset"},
        {"op": "read", "value": 2, "type": "ok"},
    )
    assert judge(records, format) == "valid"


def format_csv(*rows: tuple[Any, ...]) -> str:
    text = io.StringIO()
    for row in rows:
        csv.writer(text).writerow(json.dumps(cell) if type(cell) is dict else cell for cell in row)
    return text.getvalue()


@pytest.mark.parametrize(
    ("requested", "verdict"), [({"a": None}, "valid"), ({"a": None, "b": None}, "invalid")]
)
def test_a_table_keeps_the_keys_that_a_read_requested(requested: Record, verdict: str) -> None:
    both = {"a": 1, "b": 2}
    by_operation = format_csv(
        ("client", "op", "start", "end", "value", "output"),
        (0, "write", 1, 2, both, ""),
        (0, "read", 3, 4, requested, {"a": 1}),
    )
    by_event = format_csv(
        ("client", "type", "op", "value"),
        (0, "invoke", "write", both),
        (0, "ok", "write", both),
        (0, "invoke", "read", requested),
        (0, "ok", "read", {"a": 1}),
    )
    for text in (by_operation, by_event):
        history = load_text(text, "csv", is_columnar=False)
        assert check(history, "multi-register").verdict == verdict


LOG_PREFIXES = ("", "INFO [2019-11-08 06:38:56,868] jepsen worker 0 - jepsen.util ")
ERROR_TEXT = """\
the node sent this request:

{:type :write, :key "9", :value 6}
 :type :ok, :f :read
ERROR: no valid reply
"""


def format_crashed_write(prefix: str, error: str) -> str:
    return f"{prefix}1\t:invoke\t:write\t6\n{prefix}1\t:info\t:write\t6\t{error}"


@pytest.mark.parametrize("prefix", LOG_PREFIXES)
def test_an_error_may_have_several_lines(prefix: str) -> None:
    read = f"{prefix}0\t:invoke\t:read\tnil\n{prefix}0\t:ok\t:read\t6\n"
    text = format_crashed_write(prefix, ERROR_TEXT) + read
    history = load_text(text, "log", is_columnar=False)
    assert not isinstance(history, str), history
    assert [history.line_number(i) for i in range(len(history))] == [1, 2, 7, 8]
    assert str(load_text(f"{text}more", "log", is_columnar=False)).startswith("file:9: incomplete")
    text = format_crashed_write(prefix, ":timeout\nmore\n")
    assert str(load_text(text, "log", is_columnar=False)).startswith("file:3: incomplete")


@pytest.mark.parametrize("prefix", LOG_PREFIXES)
def test_a_damaged_operation_is_not_part_of_an_error(prefix: str) -> None:
    line = f"{prefix}0\t:invoke\t:read\t"
    damaged = [line[:end] for end in range(len(prefix) or 1, len(line))]
    for last in (*damaged, f"{prefix}0\t:done\t:read\t1"):
        text = format_crashed_write(prefix, ERROR_TEXT) + last
        assert str(load_text(text, "log", is_columnar=False)).startswith("file:7: ")
