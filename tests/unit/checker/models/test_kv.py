"""Keys of the `kv` models that are both incremented and written."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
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
def test_sum_compares_equal_as_integer_or_float(
    model: str, verdict: str, ops: list[tuple[str, Any, Any]]
) -> None:
    calls = [keyed_op(2 * i, 2 * i + 1, 0, *op) for i, op in enumerate([("write", 0.5, 0.5), *ops])]
    assert check(build_history(*calls), model).verdict == verdict


def test_value_both_written_and_summed_is_listed_once() -> None:
    both = keyed_op(0, 3, 0, "write", 2, 2), keyed_op(1, 2, 1, "increment", 2, None, "info")
    history = build_history(*both, keyed_op(1, 2, 2, "delete"), keyed_op(4, 5, 0, "read", None, 9))
    states = str(check(history, "kv").message).split("could only have been ")[1]
    assert states.count("2") == 1
