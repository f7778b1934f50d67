"""A value that cannot be represented gets a short error that names the cause."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.base.json_errors import describe_lone_surrogate
from weaklink.harness.results.history_loader import load


@pytest.mark.parametrize("template", ["{}\n", "{}", "[{}]"])
@pytest.mark.parametrize("text", [r"\ud800", r"\ud800 and more", r"\uDC00", r"\ud800\u0041"])
def test_unpaired_surrogate_is_named(template: str, text: str, tmp_path: Path) -> None:
    op = f'{{"process": 0, "type": "invoke", "f": "write", "value": "{text}"}}'
    (path := tmp_path / "history.json").write_text(template.format(op))
    with pytest.raises(HistoryError, match=r":1: a string contains \\u.*unpaired surrogate"):
        load(path)


def test_surrogate_pair_and_escaped_backslash_are_not_reported() -> None:
    assert describe_lone_surrogate(rb'"\ud83d\ude00 \\ud800"') is None


def test_huge_edn_integer_is_abbreviated(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    path.write_text(f"{{:process 0 :type :invoke :f :write :value {'7' * 10_000}N}}\n")
    with pytest.raises(HistoryError, match=r":1: a number with too many digits: '.{,60}'$"):
        load(path)
