"""Models with a non-empty initial state."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from weaklink import check
from weaklink.harness.cli.main import main


def run_check(directory: Path, ops: list[tuple[str, Any, Any]], *options: str) -> int:
    """Run `weaklink check` on sequential `(f, value, result)` ops, and return the exit code."""
    lines = [
        json.dumps({"process": 0, "type": type_, "f": f, "value": payload})
        for f, value, result in ops
        for type_, payload in (("invoke", value), ("ok", result))
    ]
    (directory / "h").write_text("\n".join(lines))
    return main(["check", str(directory / "h"), "--jobs", "1", *options])


@pytest.mark.parametrize(
    ("model", "right", "wrong", "ops"),
    [
        ("register", "9", "8", [("read", None, 9)]),
        ("cas-register", "a", "b", [("cas", ["a", "b"], ["a", "b"])]),
        ("versioned-register", "9", "8", [("read", None, [9, 0])]),
        ("kv", "9", "8", [("increment", 1, 10)]),
        ("multi-kv", '{"x": 9}', "8", [("txn", [["r", "x", None]], [["r", "x", 9]])]),
        ("kv-append", "a", "b", [("append", "b", "b"), ("get", None, "ab")]),
        ("kv-append", "1", "2", [("get", None, "1")]),
        ("counter", "9", "8", [("add", 1, None), ("read", None, 10)]),
        ("append-list", "[1]", "[3]", [("append", 2, 2), ("read", None, [1, 2])]),
        ("set", "[1]", "[1, 3]", [("add", 2, 2), ("read", None, [2, 1])]),
        ("fifo-queue", "[1, 2]", "[2, 1]", [("enqueue", 3, 3), ("dequeue", None, 1)]),
        ("stack", "[1, 2]", "[2, 1]", [("pop", None, 2)]),
        ("priority-queue", "[2, 1]", "[0, 1]", [("extract-min", None, 1)]),
    ],
)
def test_hint_suggests_initial_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str, right: str, wrong: str, ops: Any
) -> None:
    assert run_check(tmp_path, ops, "--model", model) == 1
    assert " with --initial-value" in capsys.readouterr().out
    assert run_check(tmp_path, ops, "--model", model, "--initial-value", right) == 0
    assert run_check(tmp_path, ops, "--model", model, "--initial-value", wrong) == 1
    assert "--initial-value" not in capsys.readouterr().out


@pytest.mark.parametrize("model", ["counter:9", "kv:9"])
def test_explanation_respects_initial_counter_value(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str
) -> None:
    assert run_check(tmp_path, [("increment", 1, 10), ("read", None, 8)], "--model", model) == 1
    assert "had certainly been added" not in capsys.readouterr().out


def test_no_hint_if_initial_value_was_overwritten(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_check(tmp_path, [("write", 5, 5), ("read", None, 4)], "--model", "register") == 1
    assert "--initial-value" not in capsys.readouterr().out


@pytest.mark.parametrize(
    ("model", "ops"),
    [
        ("fifo-queue", [("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 2)]),
        ("stack", [("push", 1, 1), ("pop", None, 9)]),
        ("append-list", [("append", 1, 1), ("read", None, [1, 9])]),
        ("set", [("add", 1, 1), ("add", 2, 2), ("read", None, [2])]),
        ("counter", [("add", 2, None), ("add", 2, None), ("read", None, 2)]),
        ("kv-append", [("append", "a", "a"), ("append", "b", "b"), ("get", None, "b")]),
        ("multi-kv", [("txn", [[f, "x", n]], [[f, "x", n]]) for f, n in (("w", 1), ("r", 2))]),
        ("rw-register", [("txn", [[f, "x", n]], [[f, "x", n]]) for f, n in (("w", 1), ("r", 2))]),
    ],
)
def test_no_hint_if_initial_value_would_not_help(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str, ops: Any
) -> None:
    assert run_check(tmp_path, ops, "--model", model) == 1
    assert "--initial-value" not in capsys.readouterr().out


def test_map_of_initial_values_needs_multi_key_model(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "h").write_text("op,key,value,start,end\nread,1,5,1,2\nread,b,6,3,4\n")
    args = [
        "check",
        str(tmp_path / "h"),
        "--jobs",
        "1",
        "--initial-value",
        '{"1": 5, "b": 6}',
        "--model",
    ]
    assert main([*args, "register"]) == 1
    assert "use --model multi-kv" in capsys.readouterr().out
    assert main([*args, "multi-kv"]) == 0


@pytest.mark.parametrize(("model", "initial"), [("stack", "9"), ("counter", "a"), ("mutex", "1")])
def test_invalid_initial_value_is_rejected(tmp_path: Path, model: str, initial: str) -> None:
    assert (
        run_check(tmp_path, [("read", None, 1)], "--model", model, "--initial-value", initial)
        == 254
    )


@pytest.mark.parametrize(
    ("row", "options"),
    [
        ("read,0.0", "register --initial-value 0.0"),
        ("read,0", "register:0.0"),
        ("read,1e5", "register --initial-value 1e5"),
        ("read,True", "kv --initial-value True"),
        ("dequeue,1.0", "fifo-queue --initial-value [1.0]"),
        ('txn,"[[""r"", ""x"", 0.0]]"', 'rw-register --initial-value {"x":0.0}'),
        ("read,1.50", "register --initial-value 1.50 --columns values=text"),
        ("read,true", "register --initial-value true --columns values=text"),
        ("read,9", 'register --initial-value "9" --columns values=text'),
        ("get,1.0", "kv-append --initial-value 1.0 --columns values=text"),
    ],
)
def test_initial_value_is_parsed_like_csv_cells(tmp_path: Path, row: str, options: str) -> None:
    (tmp_path / "h.csv").write_text(f"op,value,start,end\n{row},1,2\n")
    assert main(["check", str(tmp_path / "h.csv"), "--jobs", "1", "--model", *options.split()]) == 0


def test_initial_value_matches_either_spelling_of_a_number(tmp_path: Path) -> None:
    (tmp_path / "h.csv").write_text("op,value,start,end\nread,0.0,1,2\n")
    assert check(tmp_path / "h.csv", "register:0.0").verdict == "valid"
    assert run_check(tmp_path, [("read", None, 0.0)], "--model", "register:0.0") == 0
    assert run_check(tmp_path, [("read", None, 0)], "--model", "register:0.0") == 0
    assert run_check(tmp_path, [("read", None, 1)], "--model", "register:0.0") == 1
