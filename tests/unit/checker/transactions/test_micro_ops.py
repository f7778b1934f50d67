"""Tests that columnar and line-by-line parsing yield the same transactions."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest

from tests.support.oracles import isolation_levels
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_list_append_differential import random_list_append_history
from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.transactions.micro_ops import TransactionTable, parse_transactions
from weaklink.checker.transactions.reads_from import build_reads_from
from weaklink.harness.history import history as history_module
from weaklink.harness.history.history import History, encode_jsonl_line
from weaklink.harness.history.values import value_key
from weaklink.harness.results.history_loader import load

INTEGER_KEYS = {"x": 0, "y": -7, "z": 10**17}


def with_integer_keys(value: Any) -> Any:
    """Replace the keys of the micro-operations with integers, as columnar parsing requires."""
    return [[f, INTEGER_KEYS.get(key, key), argument] for f, key, argument in value]


def normalize(parsed: TransactionTable) -> list[Any]:
    """Return the table's contents in a form that does not depend on its internal numbering."""
    return [
        [
            list(map(int, column))
            for column in (parsed.invoke_index, parsed.completion_index, parsed.call, parsed.ret)
        ],
        [
            (int(txn), parsed.key_names[key], bool(is_write), parsed.raw_value(i))
            for i, (txn, key, is_write) in enumerate(
                zip(parsed.txn, parsed.key, parsed.is_write, strict=True)
            )
        ],
        parsed.is_list_append,
    ]


def load_jsonl(text: str, directory: Path) -> History:
    (directory / "h.jsonl").write_text(text)
    return load(directory / "h.jsonl")


@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": ")])
@pytest.mark.parametrize("datatype", ["lists", "registers"])
def test_columnar_and_line_by_line_parsing_agree(
    datatype: str, separators: Any, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_module, "COLUMNAR_MIN_BYTES", 0)
    for seed in seeds(20):
        registers = isolation_levels.to_history(isolation_levels.generate_txns(seed, 12))
        history = random_list_append_history(seed) if datatype == "lists" else registers
        if history.ops[0].time == history.ops[-1].time:
            continue  # A history without distinct timestamps is parsed line by line.
        lines = [json.loads(encode_jsonl_line(op)) for op in history.ops]
        for line in lines:
            line["value"] = with_integer_keys(line["value"])
        text = "".join(json.dumps(line, separators=separators) + "\n" for line in lines)
        loaded = load_jsonl(text, tmp_path)
        assert loaded.columns is not None and len(loaded.columns.micro_ops.line)
        plain = History(list(loaded.ops))
        columnar = parse_transactions(loaded)
        by_line = parse_transactions(plain)
        assert normalize(columnar) == normalize(by_line)
        columnar_reads = build_reads_from(columnar)
        by_line_reads = build_reads_from(by_line)
        assert [(f.name, f.read) for f in columnar_reads.anomalies] == [
            (f.name, f.read) for f in by_line_reads.anomalies
        ]
        assert np.array_equal(columnar_reads.reads[2], by_line_reads.reads[2])


@pytest.mark.parametrize("read_value", ["null", "[]", "[1]", "1"])
def test_list_keys_are_inferred_from_reads_alone(
    read_value: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_module, "COLUMNAR_MIN_BYTES", 0)
    line = '{"index":%d,"time":%d,"type":"%s","process":0,"f":"txn","value":[["r",1,%s]]}\n'
    text = line % (0, 0, "invoke", "null") + line % (1, 1, "ok", read_value)
    loaded = load_jsonl(text, tmp_path)
    parsed = parse_transactions(loaded)
    assert normalize(parsed) == normalize(parse_transactions(History(list(loaded.ops))))
    assert parsed.is_list_append == (read_value != "1")


@pytest.mark.slow
@pytest.mark.parametrize("write", ["append", "w"])
def test_keys_and_values_of_any_type_are_parsed_from_columns(
    write: str, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_module, "COLUMNAR_MIN_BYTES", 0)
    maps = [{"a": 1, "b": 2}, {"b": 2, "a": 1}]
    values = [0, 1, 1.0, "1", True, -3, 2**59, -(2**59), 2**70, [1], [1.0], None, *maps]
    for seed in seeds(40):
        rng = Random(seed)
        pool = rng.sample(values, rng.randint(1, len(values)))
        txns: list[Any] = [[]]
        for _ in range(8):
            read = rng.choices(pool, k=rng.randrange(4)) if write == "append" else rng.choice(pool)
            txns.append([[write, *rng.choices(pool, k=2)], ["r", rng.choice(pool), read]])
        rows = (
            {"process": 0, "type": t, "f": "txn", "value": v}
            for v in txns
            for t in ("invoke", "ok")
        )
        loaded = load_jsonl("\n".join(map(json.dumps, rows)), tmp_path)
        expected = parse_transactions(History(list(loaded.ops)))
        with patch("weaklink.checker.transactions.micro_ops._parse_ops", None):
            actual = parse_transactions(loaded)
        assert renumber_ids(actual) == renumber_ids(expected)


def renumber_ids(txns: TransactionTable) -> list[Any]:
    """Describe each micro-operation, with keys and values numbered by first appearance."""
    keys = dict[int, int]()
    values = {0: 0}
    result = []
    for key, is_write, value, size in zip(
        txns.key, txns.is_write, txns.value, txns.size, strict=True
    ):
        ids = txns.elements[value:][:size] if txns.is_list_append and not is_write else [value]
        assert all(0 <= i < txns.value_count for i in ids)
        numbers = [values.setdefault(i, len(values)) for i in ids]
        result.append((keys.setdefault(key, len(keys)), value_key(txns.key_names[key]), numbers))
    return result


@pytest.mark.parametrize(
    ("invoked", "completed"),
    [
        ('[["r",1,null]]', '[["r",2,null]]'),
        ('[["w",1,5]]', '[["w",1,6]]'),
        ('[["append",1,5],["r",1,null]]', '[["append",1,5],["r",1,5]]'),
        ('[["w",1,5]]', '[["w",1,5],["w",1,5]]'),
    ],
)
def test_mismatched_completion_is_rejected_with_line_number(
    invoked: str, completed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history_module, "COLUMNAR_MIN_BYTES", 0)
    row = '{"process":0,"type":"%s","f":"txn","value":%s}\n'
    history = load_jsonl(row % ("invoke", invoked) + row % ("ok", completed), tmp_path)
    assert history.columns is not None
    with pytest.raises(MalformedHistoryError) as error:
        parse_transactions(history)
    assert error.value.position == 1
