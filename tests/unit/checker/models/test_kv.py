"""A key of a store that is incremented, and written too."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import call, merged
from weaklink import check


@pytest.mark.parametrize("model", ["kv", 'multi-kv:{"other": 1}'])
@pytest.mark.parametrize(
    ("verdict", "ops"),
    [
        ("valid", [("increment", 0.5, 1)]),
        ("valid", [("increment", 0.5, None), ("read", None, 1), ("read", None, 1.0)]),
        ("valid", [("increment", 0.5, 1), ("cas", [1, 1], None), ("cas", [1.0, "a"], None)]),
        ("invalid", [("increment", 0.5, 2)]),
        ("invalid", [("increment", 0.5, 1), ("read", None, True)]),
        ("invalid", [("increment", 0.5, 1), ("write", 1, 1), ("read", None, 1.0)]),
    ],
)
def test_a_sum_is_the_same_with_a_decimal_point_or_without(
    model: str, verdict: str, ops: list[tuple[str, Any, Any]]
) -> None:
    calls = [call(2 * i, 2 * i + 1, 0, *op) for i, op in enumerate([("write", 0.5, 0.5), *ops])]
    assert check(merged(*calls), model).verdict == verdict


def test_a_value_that_was_written_or_summed_is_named_once() -> None:
    both = call(0, 3, 0, "write", 2, 2), call(1, 2, 1, "increment", 2, None, "info")
    history = merged(*both, call(1, 2, 2, "delete"), call(4, 5, 0, "read", None, 9))
    states = str(check(history, "kv").cause).split("could only have been ")[1]
    assert states.count("2") == 1
