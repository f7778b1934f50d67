"""A history pairs invocations with completions, and rejects malformed input."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import History, dump_jsonl, load_jsonl
from weaklink.harness.history.op import Op

VALID_OPS = [
    Op(0, 0, 0, "invoke", "write", 1),
    Op(1, 1, 1, "invoke", "read"),
    Op(2, 2, "nemesis", "info", "kill"),
    Op(3, 3, 1, "ok", "read", None, node="n1"),
    Op(4, 4, "nemesis", "info", "kill", {"state": "installed"}),
    Op(5, 5, 0, "info", "write", 1, "timeout"),
    Op(6, 6, 2, "invoke", "cas", [1, 2], key="k"),
]


def json_line(**fields: object) -> str:
    import json

    return json.dumps({"index": 0, "time": 0, "process": 0, "type": "invoke", "f": "read"} | fields)


def test_calls_are_paired_with_their_completions() -> None:
    history = History(VALID_OPS)
    assert [(c.invoke.index, c.completion and c.completion.index) for c in history.calls] == [
        (0, 5),
        (1, 3),
        (6, None),
    ]
    assert history.partner == [5, 3, 4, 1, 2, 0, -1]
    assert [op.index for op in history.faults] == [2, 4]


def test_columns() -> None:
    history = History(VALID_OPS)
    assert history.time_column.tolist() == [0, 1, 2, 3, 4, 5, 6]
    assert history.type_column.tolist() == [0, 0, 3, 1, 3, 3, 0]


def test_jsonl_round_trips(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    dump_jsonl(VALID_OPS, path)
    assert load_jsonl(path).ops == VALID_OPS


def test_path_may_be_a_string(tmp_path: Path) -> None:
    path = str(tmp_path / "history.jsonl")
    dump_jsonl(VALID_OPS, path)
    assert load_jsonl(path).ops == VALID_OPS


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        (
            [json_line(), json_line()],
            ":2: process 0 invokes 'read' while its 'read' of line 1 is pending",
        ),
        (
            [json_line(type="ok")],
            ":1: process 0 completes 'read' as ok, but has no pending operation",
        ),
        (
            [json_line(), json_line(type="ok", f="write")],
            ":2: process 0 completes 'write' as ok, but its pending operation (line 1) is 'read'",
        ),
        (
            [json_line(time=5), "", json_line(type="ok", time=4)],
            ":3: 'read' of process 0 returns at 4, before it is called at 5 (line 1)",
        ),
        (
            ["", json_line(type="done")],
            ":2: type is 'done'; it must be one of invoke, ok, fail, info",
        ),
        ([json_line(process="p1")], ":1: process is 'p1'; it must be a number, nemesis or watch"),
        ([json_line(), json_line()[:30]], ":2: the last line is truncated: "),
        ([json_line(), "garbage", json_line()], ":2: "),
        ([json_line(time="soon")], ":1: "),
    ],
)
def test_malformed_history_is_rejected_with_its_line_number(
    tmp_path: Path, lines: list[str], message: str
) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text("\n".join(lines))
    with pytest.raises(HistoryError) as error:
        load_jsonl(path)
    assert str(error.value).startswith(f"{path}{message}")
