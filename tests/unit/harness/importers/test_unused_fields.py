"""No verdict depends on ignoring a field that could be one that the history lacks."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any

import pytest

from tests.support.history_files import load_text
from tests.support.seeds import Seeds
from tests.unit.harness.importers.test_field_mapping import Record, format_records
from weaklink import check
from weaklink.harness.base.errors import HistoryError

FORMATS = ("jsonl", "edn", "csv")
NO_VERDICT = "none"


def judge(records: list[Record], format: str, model: str = "cas-register", **options: Any) -> str:
    """Return "valid", "invalid" or NO_VERDICT."""
    if format == "csv":  # A list has commas.
        records = [{name: quote_cell(cell) for name, cell in row.items()} for row in records]
    history = load_text(format_records(records, format), format, is_columnar=False, **options)
    if isinstance(history, str):
        return NO_VERDICT
    verdict = check(history, model, explain=False).verdict
    return NO_VERDICT if verdict == "unknown" else str(verdict)


def quote_cell(cell: Any) -> str:
    return "" if cell is None else f'"{cell}"'


def generate_calls(rng: Random) -> list[Record]:
    """Return a few operations on two registers, one per row. About one result in eight is wrong."""
    state: dict[str, Any] = {}
    calls = []
    for i in range(rng.randint(3, 6)):
        key = rng.choice("xy")
        f = rng.choice(["read", "read", "write", "write", "cas"])
        call = {"process": i % 3, "f": f, "key": key, "type": "ok", "value": None, "output": None}
        call |= {"start": 10 * i + 1, "end": 10 * i + rng.choice([5, 5, 15])}
        seen = state.get(key) if rng.random() < 0.87 else rng.randrange(3)
        if f == "read":
            call["output"] = seen
        elif f == "write":
            call |= {"value": rng.randrange(3), "type": rng.choice(["ok", "ok", "fail", "info"])}
            if call["type"] == "ok":
                state[key] = call["value"]
        else:
            old, new = call["value"] = [rng.randrange(3), rng.randrange(3)]
            if old == seen:
                state[key] = new
            else:
                call |= {"type": "fail", "error": "precondition-failed", "observed": seen}
        calls.append(call)
    return calls


def iter_events(call: Record) -> Iterator[Record]:
    common = {name: call[name] for name in ("process", "f", "key", "value")}
    yield common | {"type": "invoke", "time": call["start"]}
    details = {name: call[name] for name in ("type", "error", "observed") if name in call}
    result = call["output"] if call["f"] == "read" else call["value"]
    yield common | details | {"time": call["end"], "value": result}


def generate_layouts(rng: Random) -> Iterator[list[Record]]:
    """Yield one history by operation, by event in time order, and by event for each client."""
    calls = generate_calls(rng)
    events = [event for call in calls for event in iter_events(call)]
    yield calls
    yield sorted(events, key=lambda event: event["time"])
    yield sorted(events, key=lambda event: event["process"])


def rename_field(records: list[Record], old: str, new: str) -> list[Record]:
    return [{new if name == old else name: cell for name, cell in row.items()} for row in records]


def iter_changes(records: list[Record], rng: Random) -> Iterator[list[Record]]:
    """Yield the records with each field renamed, and with some fields added."""
    for name in dict.fromkeys(name for row in records for name in row):
        yield rename_field(records, name, rng.choice(["k", "ts", "data", "why", "Col 3"]))
    for choices in ([1, 2, 3], ["a", "b", None], [True, False], ["same"]):
        yield [row | {"extra": rng.choice(choices)} for row in records]


@pytest.mark.parametrize("format", FORMATS)
def test_renaming_or_adding_a_field_never_switches_the_verdict(format: str, seeds: Seeds) -> None:
    verdicts = Counter[tuple[str, str]]()
    for seed in seeds(12):
        rng = Random(f"{format}/{seed}")
        for records in generate_layouts(rng):
            before = judge(records, format)
            for changed in iter_changes(records, rng):
                after = judge(changed, format)
                assert {before, after} != {"valid", "invalid"}, (before, changed)
                verdicts[before, after] += 1
    for verdict in ("valid", "invalid"):
        assert verdicts[verdict, verdict] and verdicts[verdict, NO_VERDICT]


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("field", ["key", "time", "value", "error", "observed"])
def test_mapping_a_renamed_field_restores_the_verdict(
    format: str, field: str, seeds: Seeds
) -> None:
    for seed in seeds(6):
        *_, records = generate_layouts(Random(seed))
        records[0].setdefault(field, None)
        expected = judge(records, format, columns=f"{field}={field}")
        renamed = rename_field(records, field, "k")
        assert judge(renamed, format, columns=f"{field}=k") == expected != NO_VERDICT


def make_events(*ops: tuple[str, Any, Record]) -> list[Record]:
    """Return a sequential history of successful `(f, value, other fields)` operations."""
    events = [
        {"process": 0, "type": type_, "f": f, "value": value, **fields}
        for f, value, fields in ops
        for type_ in ("invoke", "ok")
    ]
    return [event | {"time": time} for time, event in enumerate(events)]


TWO_KEYS = make_events(("write", 1, {"k": "x"}), ("write", 2, {"k": "y"}), ("read", 1, {"k": "x"}))


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize("format", FORMATS)
def test_the_error_names_the_field_and_both_options(format: str, is_columnar: bool) -> None:
    error = load_text(format_records(TWO_KEYS, format), format, is_columnar=is_columnar)
    assert str(error).endswith(
        "cannot tell whether 'k' is the key of an operation. If it is, use --columns key=k. "
        "Otherwise, use --columns ignore=k"
    )


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("columns", ["ignore=k", "ignore=*", "key="])
def test_an_ignored_field_is_not_used(format: str, columns: str) -> None:
    records = [row | {"value": None} if row["time"] == 4 else row for row in TWO_KEYS]
    assert judge(records, format, columns=columns) == "invalid"


@pytest.mark.parametrize("format", ["jsonl", "edn"])
@pytest.mark.parametrize(
    "fields",
    [{"host": "a"}, {"final?": True, "poll-ms": 1000}, {"exception": {"via": [1]}, "debug": 1}],
)
def test_constant_fields_and_those_of_jepsen_need_no_option(format: str, fields: Record) -> None:
    records = make_events(("write", 1, fields), ("write", 2, {}), ("read", 2, fields))
    records[4]["value"] = None
    records[5]["latency"] = 7
    assert judge(records, format) == "valid"


@pytest.mark.parametrize("format", FORMATS)
def test_indices_in_another_order_than_the_lines_may_be_times(format: str) -> None:
    records = rename_field(make_events(("write", 1, {}), ("write", 2, {})), "time", "index")
    assert judge(records, format) == "valid"
    assert judge(records[2:] + records[:2], format) == NO_VERDICT
    assert judge(records[2:] + records[:2], format, columns="time=index") == "valid"


@pytest.mark.parametrize("name", ["result", "response", "got"])
@pytest.mark.parametrize("completion", [{}, {"value": None}])
def test_a_result_in_another_field_must_be_named(name: str, completion: Record) -> None:
    records = make_events(("write", 1, {}), ("read", None, {}))
    records[3] = {"process": 0, "type": "ok", "f": "read", "time": 3, name: 1, **completion}
    text = "\n".join(map(json.dumps, records))
    assert f"file:4: cannot tell whether '{name}' is the result" in str(
        load_text(text, "jsonl", is_columnar=False)
    )
    assert judge(records, "jsonl", columns=f"output={name}") == "valid"


@pytest.mark.parametrize("format", ["jsonl", "edn"])
def test_reads_without_any_recorded_result_are_not_empty(format: str) -> None:
    records = make_events(("write", 1, {}), ("read", None, {}))
    assert judge(records, format) == "invalid"
    del records[3]["value"]
    assert judge(records, format) == NO_VERDICT


@pytest.mark.parametrize("format", FORMATS)
def test_a_field_that_only_some_checkers_read_is_asked_for_by_those(format: str) -> None:
    records = make_events(("read", None, {"key": 1}), ("read", None, {"key": 1}))
    records[0]["zxid"] = records[2]["zxid"] = None
    records[1]["zxid"] = 9
    records[3]["zxid"] = 7
    columns = "output="
    assert judge(records, format, columns=columns) == "valid"
    with pytest.raises(HistoryError, match="--columns position=zxid"):
        judge(records, format, "zookeeper", columns=columns)
    assert judge(records, format, "zookeeper", columns=f"{columns},position=zxid") == "invalid"


@pytest.mark.parametrize("format", ["jsonl", "edn"])
def test_an_omitted_result_is_null_only_if_every_null_is_omitted(format: str) -> None:
    records = make_events(("read", None, {}), ("write", 1, {}), ("read", None, {}))
    records[5]["value"] = 1
    del records[1]["value"]
    assert judge(records, format) == NO_VERDICT
    del records[0]["value"], records[4]["value"]
    assert judge(records, format) == "valid"


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize("format", FORMATS)
def test_keys_in_completions_alone_are_not_ignored(format: str, is_columnar: bool) -> None:
    records = rename_field(TWO_KEYS, "k", "key")
    for invocation in records[::2]:
        del invocation["key"]
    error = load_text(format_records(records, format), format, is_columnar=is_columnar)
    assert "has no key" in str(error)
