"""A JSON Lines file loads the same as columns and line by line."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from msgspec import UNSET

from tests.support.history_files import describe_loaded, load_text
from tests.support.seeds import Seeds
from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import (
    COLUMNAR_MIN_BYTES,
    History,
    encode_jsonl_line,
    load_jsonl,
    try_load_columnar,
)
from weaklink.harness.history.integer_encoding import ABSENT, NULL
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, WATCH, Op
from weaklink.harness.importers.import_assumptions import describe_assumptions
from weaklink.harness.results.history_loader import load

BOUNDARY_INTEGERS = (
    0,
    1,
    -1,
    9,
    10,
    12345678,
    123456789,
    -99999999,
    10**16,
    10**18 - 1,
    -(10**18) + 1,
)


def read_columnar(data: bytes) -> History | None:
    """Read `data` as columns regardless of its size, or return None if it is unsupported."""
    with patch("weaklink.harness.history.history.COLUMNAR_MIN_BYTES", 0):
        return try_load_columnar(data, "history", require_native=True)


def random_simple_ops(rng: random.Random, size: int = 60) -> list[Op]:
    """Generate a history that the columnar reader supports, with nemesis and watch events."""
    ops: list[Op] = []
    pending: dict[int, Op] = {}
    time = 0
    process = 0
    while len(ops) < size:
        time += rng.choice((0, 1, 20, 10**7, 10**9))
        i = len(ops)
        if ops and rng.random() < 0.1:
            nemesis = Op(i, time, NEMESIS, INFO, rng.choice(("kill", "start")), {"did": ["n1"]})
            ops.append(rng.choice((nemesis, Op(i, time, WATCH, INFO, "watch", ["x", "/é"]))))
            continue
        slot = rng.randrange(5)
        if slot not in pending:
            f = rng.choice(("read", "write", "cas", "compare-and-set-é"))
            key = rng.choice((UNSET, 1, 1234567890))
            pending[slot] = Op(i, time, process + slot, INVOKE, f, random_value(rng), key=key)
            ops.append(pending[slot])
            continue
        invocation = pending.pop(slot)
        type_ = rng.choice((OK, FAIL, INFO))
        error = rng.choice(("timeout", "é", "")) if type_ != OK else UNSET
        if type_ == INFO:
            process += rng.choice((0, 5, 100_000))
        completion = Op(
            i, time, invocation.process, type_, invocation.f, random_value(rng), error,
            invocation.key, node=rng.choice((UNSET, "n1", "n2")),
            session=rng.choice((UNSET, "0x1")),
            seq=rng.choice((UNSET, 3)), position=rng.choice((UNSET, 4294967446)),
            observed=rng.choice((UNSET, random_value(rng))),
        )  # fmt: skip
        ops.append(completion)
    return ops


def random_value(rng: random.Random) -> Any:
    first = rng.choice((None, *BOUNDARY_INTEGERS))
    second = rng.choice((None, *BOUNDARY_INTEGERS))
    return rng.choice((first, [first, second]))


def assert_same_history(actual: History, expected: History) -> None:
    assert list(actual.ops) == list(expected.ops)
    assert (actual.partner, actual.invocation_indices) == (
        expected.partner,
        expected.invocation_indices,
    )
    assert (actual.times, actual.is_time_ordered) == (expected.times, expected.is_time_ordered)
    assert actual.type_column.tolist() == expected.type_column.tolist()
    assert actual.time_column.tolist() == expected.time_column.tolist()
    columns = actual.columns
    assert columns is not None
    for i, op in enumerate(expected.ops):
        if not op.is_client:
            assert columns.process[i] == -1 and columns.non_client_ops[i] == op
            continue
        assert (columns.process[i], columns.f_names[columns.f[i]]) == (op.process, op.f)
        assert expected_column_pair(op.value) == (columns.value_a[i], columns.value_b[i])
        if op.type == FAIL:
            assert expected_column_pair(op.observed) == (
                columns.observed_a[i],
                columns.observed_b[i],
            )
            assert columns.errors[columns.error[i]] == op.code
        assert columns.key[i] == (ABSENT if op.key is UNSET else op.key)


def expected_column_pair(value: Any) -> tuple[int, int]:
    def encode_part(part: Any) -> int:
        return NULL if part is None else part

    if value is UNSET:
        return ABSENT, ABSENT
    return (
        (encode_part(value[0]), encode_part(value[1]))
        if isinstance(value, list)
        else (encode_part(value), ABSENT)
    )


def test_columnar_reader_agrees_with_msgspec(seeds: Seeds) -> None:
    for seed in seeds(30):
        ops = random_simple_ops(random.Random(seed), size=seed % 60 + 1)
        data = b"".join(map(encode_jsonl_line, ops))
        for text in (data, data[:-1]):
            actual = read_columnar(text)
            assert actual is not None
            assert_same_history(actual, History(ops))


UNKNOWN_FIELD_VALUES: tuple[Any, ...] = (
    7, -0.25, 1e-7, 12345678.12345678, None, True, "n1", 'a, "b": 1}', "é\\", "x" * 300,
    [], {}, [1, [{}, "]"]], {"value": 5, "time": {"x": ","}},
)  # fmt: skip


def encode_with_random_layout(ops: list[Op], rng: random.Random) -> bytes:
    """Encode ops with random field order, spacing, unknown fields and omitted fields."""
    omitted = rng.choice(((), (), ("index",), ("time",), ("index", "time")))
    unknown_fields = {
        name: rng.choice((UNKNOWN_FIELD_VALUES, *[[value] for value in UNKNOWN_FIELD_VALUES]))
        for name in ("id", "at", "é")
    }
    unknown_fields = dict(rng.sample(sorted(unknown_fields.items()), rng.randrange(4)))
    order = rng.random()
    is_mixed = rng.random() < 0.2
    comma, colon = rng.choice(((",", ":"), (", ", ": "), (" , ", " : ")))
    lines = []
    for op in ops:
        row = {
            name: value for name, value in msgspec.to_builtins(op).items() if name not in omitted
        }
        if row["value"] is None and rng.random() < 0.5:
            del row["value"]
        row |= {
            name: rng.choice(choices)
            for name, choices in unknown_fields.items()
            if rng.random() < 0.9
        }
        names = sorted(row)
        random.Random(rng.random() if is_mixed else order).shuffle(names)
        members = [f"{json.dumps(name)}{colon}{json.dumps(row[name])}" for name in names]
        lines.append("{" + comma.join(members) + "}" + rng.choice(("", " ") if is_mixed else ("",)))
    return rng.choice(("\n", "\r\n")).join(lines).encode()


def load_or_error(path: Path, split_key: bool) -> Any:
    """Return the loaded history's contents as a comparable tuple, or the error message."""
    try:
        history = load(path, split_key=split_key)
    except HistoryError as error:
        return str(error)
    assert history.columns is None or len(history.columns) == len(history)
    return (
        list(history.ops),
        history.partner,
        history.invocation_indices,
        history.times,
        history.is_timed,
        history.is_time_ordered,
    )


@pytest.mark.slow
def test_third_party_layouts_load_the_same_by_column_and_by_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    path = tmp_path / "x.jsonl"
    accepted = 0
    for seed in seeds(60):
        rng = random.Random(seed)
        data = bytearray(
            encode_with_random_layout(random_simple_ops(rng, rng.randrange(1, 20)), rng)
        )
        if seed % 2:
            offset = rng.randrange(len(data))
            data[offset : offset + rng.randrange(3)] = bytes(
                rng.choices(b'019-.e,:"{}[] \n\\nulx', k=1)
            )
        path.write_bytes(data)
        split_key = rng.random() < 0.1
        monkeypatch.setattr("weaklink.harness.history.history.COLUMNAR_MIN_BYTES", 1 << 60)
        expected = load_or_error(path, split_key)
        monkeypatch.setattr("weaklink.harness.history.history.COLUMNAR_MIN_BYTES", 0)
        assert load_or_error(path, split_key) == expected
        if not isinstance(expected, str) and load(path).columns is not None:
            accepted += 1
    assert accepted > seeds.case_count / 3


def write_long_file(path: Path, *extra_lines: str) -> int:
    """Write a file that is large enough for the columnar reader, ending with `extra_lines`.

    Returns:
        The number of lines before `extra_lines`.
    """
    f = "write"
    lines = []
    size = 0
    while size < COLUMNAR_MIN_BYTES:
        i = len(lines)
        lines.append(encode_jsonl_line(Op(i, i, 0, OK if i % 2 else INVOKE, f, i // 2)).decode())
        size += len(lines[-1])
    path.write_text("".join(lines) + "\n".join(extra_lines))
    return len(lines)


def test_long_file_is_columnar_and_its_ops_are_decoded_lazily(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = write_long_file(tmp_path / "x.jsonl")
    history = load(tmp_path / "x.jsonl")
    assert history.columns is not None
    assert len(history) == len(history.ops) == size
    assert history.ops[-1] == history.ops[size - 1] and history.ops[3].value == 1
    assert [op.index for op in history.ops[:5]] == list(range(5))
    with pytest.raises(IndexError):
        history.ops[size]
    monkeypatch.setattr("weaklink.harness.history.lazy_ops._MAX_LAZY_BLOCKS", 10)
    assert [history.ops[i].index for i in range(size)] == list(range(size))


@pytest.mark.parametrize(
    ("last_fields", "error"),
    [
        ({"value": 1}, None),
        ({"value": 1, "node": "n1"}, None),
        ({"value": 1, "host": "a"}, None),
        ({}, "file:2000: this read succeeded, but has no field 'value'"),
        ({"node": "n1"}, "file:2000: this read succeeded, but has no field 'value'"),
    ],
)
def test_only_the_last_line_of_a_third_party_file_has_other_fields(
    last_fields: dict[str, Any], error: str | None
) -> None:
    invocation = {"process": 0, "type": INVOKE, "f": "read", "value": None}
    completion = {"process": 0, "type": OK, "f": "read"}
    rows = [invocation, completion | {"value": 1}] * 999 + [invocation, completion | last_fields]
    text = "\n".join(map(json.dumps, rows))
    loaded = load_text(text, "jsonl", is_columnar=True)
    assert describe_loaded(loaded) == describe_loaded(load_text(text, "jsonl", is_columnar=False))
    if error:
        assert str(loaded).startswith(error)
    else:
        assert isinstance(loaded, History) and loaded.columns is not None


@pytest.mark.parametrize("omitted", [(), ("index",), ("index", "time")])
def test_long_third_party_file_is_columnar(tmp_path: Path, omitted: tuple[str, ...]) -> None:
    path = tmp_path / "x.jsonl"
    write_long_file(path)
    original = load(path)
    with path.open("w") as file:
        for op in original.ops:
            row = {"host": "a", **msgspec.to_builtins(op), "took": op.time / 7, "tags": [{}, "}"]}
            rest = {name: value for name, value in row.items() if name not in omitted}
            file.write(json.dumps(rest) + "\n")
    rewritten = load(path, columns="ignore=took")
    assert rewritten.columns is not None
    assert rewritten.is_timed == ("time" not in omitted)
    assert rewritten.ops[5] == original.ops[5] and rewritten.ops == original.ops


def test_values_of_a_long_file_are_split_into_key_and_value(tmp_path: Path) -> None:
    path = tmp_path / "x.jsonl"
    size = write_long_file(path)
    with pytest.raises(HistoryError, match=r"x\.jsonl:1: the value should be"):
        load(path, split_key=True)
    path.write_text(path.read_text().replace('"value":', '"value":[5,').replace("}", "]}"))
    assert load(path).columns is not None
    split = load(path, split_key=True)
    assert split.ops[size - 1].key == 5 and split.ops[2].value == 1
    path.write_text(path.read_text().replace("]}", '],"key":6}'))
    assert load(path, split_key=True).columns is not None
    assert load(path, split_key=True).ops[2].value == [5, 1]


@pytest.mark.parametrize(
    ("bad_line", "message"),
    [
        ("garbage\n", "JSON is malformed"),
        ('{"index":1,"time":', "the last line is truncated"),
        ('{"index":7,"time":7,"process":7,"type":"ok","f":"read"}', "has no pending operation"),
        ('{"index":7,"time":7,"process":"x","type":"ok","f":"read"}', "process is 'x'"),
        ('{"index":7,"time":7,"process":7,"type":"okay","f":"read"}', "type is 'okay'"),
    ],
)
def test_error_in_a_long_file_has_its_line_number(
    tmp_path: Path, bad_line: str, message: str
) -> None:
    path = tmp_path / "x.jsonl"
    size = write_long_file(path, bad_line)
    with pytest.raises(HistoryError, match=f"x.jsonl:{size + 1}: .*{message}"):
        load_jsonl(path)


def test_notes_are_the_same_for_columnar_and_row_histories(seeds: Seeds) -> None:
    covered = set()
    for seed in seeds(60):
        ops = random_simple_ops(random.Random(seed), size=seed % 20 + 1)
        actual = read_columnar(b"".join(map(encode_jsonl_line, ops)))
        assert actual is not None and actual.columns is not None
        assert describe_assumptions(actual) == describe_assumptions(History(ops))
        assert actual.columns.has_ok() == any(op.type == OK and op.is_client for op in ops)
        covered.add(
            (
                actual.columns.count_ties() > 0,
                actual.columns.count_reused_processes() > 0,
                actual.columns.has_ok(),
            )
        )
    assert {has_reuse for _, has_reuse, _ in covered} == {False, True}
    assert {ties for ties, _, _ in covered} == {ok for _, _, ok in covered} == {False, True}
