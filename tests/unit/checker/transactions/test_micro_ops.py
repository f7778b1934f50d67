"""Transactions that were read as columns are those that were read line by line."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.fakes import transactional_database
from tests.support.oracles import isolation_levels
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_agreement import scrambled
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.transactions.micro_ops import Parts, parts
from weaklink.checker.transactions.reads_from import observed
from weaklink.harness.history import history as reading
from weaklink.harness.history.history import History, encode
from weaklink.harness.store.history_loader import load

KEYS = {"x": 0, "y": -7, "z": 10**17}


def with_numbers(value: Any) -> Any:
    """Parts whose keys are whole numbers, which is what can be read as columns."""
    return [[f, KEYS.get(key, key), it] for f, key, it in value]


def told(asked: Parts) -> list[Any]:
    """All that it says, whatever numbers it uses."""
    return [
        [list(map(int, column)) for column in (asked.at, asked.done, asked.call, asked.ret)],
        [
            (int(txn), asked.names[key], bool(is_write), asked.told(i))
            for i, (txn, key, is_write) in enumerate(
                zip(asked.txn, asked.key, asked.is_write, strict=True)
            )
        ],
        asked.over_lists,
    ]


def from_lines(text: str, folder: Path) -> History:
    (folder / "h.jsonl").write_text(text)
    return load(folder / "h.jsonl")


@pytest.mark.parametrize("separators", [(",", ":"), (", ", ": ")])
@pytest.mark.parametrize("over", ["lists", "registers"])
def test_columns_say_what_lines_say(
    over: str, separators: Any, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "LONG", 0)
    for seed in seeds(20):
        drawn = isolation_levels.history(isolation_levels.drawn(seed, 12))
        history = scrambled(seed) if over == "lists" else drawn
        if history.ops[0].time == history.ops[-1].time:
            continue  # no times to speak of, which is read line by line
        lines = [json.loads(encode(op)) for op in history.ops]
        for line in lines:
            line["value"] = with_numbers(line["value"])
        text = "".join(json.dumps(line, separators=separators) + "\n" for line in lines)
        read = from_lines(text, tmp_path)
        assert read.columns is not None and read.columns.parts is not None
        plain = History(list(read.ops))
        asked, also = parts(read), parts(plain)
        assert told(asked) == told(also)
        came, too = observed(asked), observed(also)
        assert [(f.name, f.read) for f in came.flaws] == [(f.name, f.read) for f in too.flaws]
        assert np.array_equal(came.reads[2], too.reads[2])


@pytest.mark.parametrize("answer", ["null", "[]", "[1]", "1"])
def test_reads_alone_say_whether_keys_hold_lists(
    answer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "LONG", 0)
    line = '{"index":%d,"time":%d,"type":"%s","process":0,"f":"txn","value":[["r",1,%s]]}\n'
    text = line % (0, 0, "invoke", "null") + line % (1, 1, "ok", answer)
    read = from_lines(text, tmp_path)
    asked = parts(read)
    assert told(asked) == told(parts(History(list(read.ops))))
    assert asked.over_lists == (answer != "1")


def test_what_columns_do_not_hold_is_read_line_by_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "LONG", 0)
    history = transactional_database.history(
        transactional_database.Store, 1, 30
    )  # whose keys are texts
    text = b"".join(map(encode, history.ops)).decode()
    assert told(parts(from_lines(text, tmp_path))) == told(parts(history))


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        ('[["r",1,null]]', '[["r",2,null]]'),
        ('[["w",1,5]]', '[["w",1,6]]'),
        ('[["append",1,5],["r",1,null]]', '[["append",1,5],["r",1,5]]'),
        ('[["w",1,5]]', '[["w",1,5],["w",1,5]]'),
    ],
)
def test_an_answer_to_something_else_is_named_with_its_line(
    asked: str, answer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "LONG", 0)
    row = '{"process":0,"type":"%s","f":"txn","value":%s}\n'
    history = from_lines(row % ("invoke", asked) + row % ("ok", answer), tmp_path)
    assert history.columns is not None
    with pytest.raises(Unfit) as error:
        parts(history)
    assert error.value.at == 1
