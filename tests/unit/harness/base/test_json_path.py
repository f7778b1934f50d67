"""Tests for selecting values from a response by path."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.json_path import PathNotFoundError, find_path_error, select_path

DOCUMENT = {"items": [{"id": 1, "state": "paid"}, {"id": 2}], "none": None, "x-raw": '{"n": 1}'}


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("items.1.id", 2),
        ("x-raw", '{"n": 1}'),
        ('from_json("x-raw").n', 1),
        ("items[*].id", [1, 2]),
        ("length(items[?state == 'lost'])", 0),
        ("items[?error]", []),
        ("items[?error != `null`]", []),
        ("errors || `[]`", []),
        ("none[*].id", None),
    ],
)
def test_path_selects_value(path: str, value: Any) -> None:
    assert find_path_error(path) is None
    assert select_path(DOCUMENT, path) == value


@pytest.mark.parametrize(
    "path",
    ["item", "items[*].key", "[*].id", "length(item)", "sum(items[*].n)", "items[?stat == 'a']"],
)
def test_missing_key_is_not_an_empty_result(path: str) -> None:
    with pytest.raises(PathNotFoundError):
        select_path(DOCUMENT, path)


@pytest.mark.parametrize("path", ["a[", "$.items", "size(a)", "length(a, b)", "[?ok == false]"])
def test_invalid_path_is_reported(path: str) -> None:
    assert find_path_error(path)
