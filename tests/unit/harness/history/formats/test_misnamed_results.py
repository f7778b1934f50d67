"""A JSON history whose results are not in `value` is rejected instead of misread."""

import json
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.file_loader import load_file


def write_history(directory: Path, write: dict[str, Any], read: dict[str, Any]) -> Path:
    """Write a history of one write and one read, whose completions have the given fields."""
    rows: list[dict[str, Any]] = [
        {"type": "invoke", "f": "write", "value": 1},
        {"type": "ok", "f": "write", **write},
        {"type": "invoke", "f": "read"},
        {"type": "ok", "f": "read", **read},
    ]
    path = directory / "history.jsonl"
    path.write_text("".join(json.dumps({"process": 0, **row}) + "\n" for row in rows))
    return path


@pytest.mark.parametrize("name", ["result", "output", "response", "return"])
@pytest.mark.parametrize("write", [{}, {"value": 1}])
def test_a_result_in_another_field_is_rejected(
    name: str, write: dict[str, Any], tmp_path: Path
) -> None:
    with pytest.raises(HistoryError, match=f":4: .*'{name}'"):
        load_file(write_history(tmp_path, write, {name: 1}))


@pytest.mark.parametrize("read", [{"value": 1, "result": 200}, {"value": None, "result": 404}])
def test_an_extra_field_is_ignored_if_reads_have_values(
    read: dict[str, Any], tmp_path: Path
) -> None:
    assert load_file(write_history(tmp_path, {"result": 200}, read)).ops[3].value == read["value"]
