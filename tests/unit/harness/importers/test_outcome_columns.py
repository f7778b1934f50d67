"""A column that may hold the outcomes of operations is neither guessed at nor ignored."""

from __future__ import annotations

import csv
import json
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.importers.file_loader import load_file


@pytest.fixture(params=["history.csv", "history.jsonl"])
def path(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return tmp_path / str(request.param)


def load_outcome(path: Path, cells: dict[str, Any], columns: str = "") -> str:
    """Return the outcome of a write whose row also has these cells."""
    row = {"client": 0, "op": "write", "value": 1, "start": 1, "end": 2, **cells}
    with path.open("w") as file:
        if path.suffix == ".csv":
            csv.writer(file).writerows([row.keys(), row.values()])
        else:
            json.dump(row, file)
    return load_file(path, columns=columns).ops[-1].type


@pytest.mark.parametrize(
    ("cells", "columns", "outcome"),
    [
        ({"err": "OK"}, "type.ok=OK,type.info=*", "ok"),
        ({"err": "ErrWrongLeader"}, "type.fail=ErrWrong*", "fail"),
        ({"error": "EOF"}, "type.ok=*not found,type.info=*", "info"),
        ({"http": 503}, "type=http,type.info=5*", "info"),
        ({"acked": False}, "type=acked", "info"),
        ({"message": "timeout"}, "error=message", "info"),
        ({"region": "west"}, "type=", "ok"),
        ({"error": "", "rc": 7}, "type=rc,type.fail=7", "fail"),
        ({"status": "ok", "error": "rolled back"}, "type.fail=rolled back", "fail"),
        ({"status": "ok", "httpCode": 503}, "type=status", "ok"),
    ],
)
def test_unclear_outcome_needs_a_mapping(
    path: Path, cells: dict[str, Any], columns: str, outcome: str
) -> None:
    with pytest.raises(HistoryError, match=r"--columns '?type"):
        load_outcome(path, cells)
    assert load_outcome(path, cells, columns) == outcome


@pytest.mark.parametrize(
    ("cells", "outcome"),
    [
        ({"comment": ""}, "ok"),
        ({"error": ""}, "ok"),
        ({"error": "Timeout"}, "info"),
        ({"status": "fail", "error": "EOF"}, "fail"),
        ({"status": "ok", "token": "a"}, "ok"),
    ],
)
def test_clear_outcome_needs_no_mapping(path: Path, cells: dict[str, Any], outcome: str) -> None:
    assert load_outcome(path, cells) == outcome


def test_pattern_for_all_errors_affects_no_other_rows(tmp_path: Path) -> None:
    path = tmp_path / "events.csv"
    path.write_text(
        "client,kind,op,result,value,error\n"
        "0,call,write,,1,\n0,return,write,,1,EOF\n1,call,read,,,\n1,return,read,1,,\n"
    )
    with pytest.raises(HistoryError, match="output=result"):
        load_file(path, columns="type.info=*")
    history = load_file(path, columns="type.info=*,output=result")
    assert [op.type for op in history] == ["invoke", "info", "invoke", "ok"]
