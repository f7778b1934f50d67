"""Tests for evaluating appends, increments and transactions against stored versions."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.systems.craq.message import VersionedWrite
from weaklink.systems.craq.update_evaluation import UpdateOutcome, evaluate_txn, evaluate_update

STORED_VERSIONS: dict[str, tuple[int, Any]] = {
    "list": (3, [1, 2]),
    "number": (5, 40),
    "word": (1, "a"),
}


def newest_version(key: str) -> tuple[int, Any]:
    return STORED_VERSIONS.get(key, (0, None))


@pytest.mark.parametrize(
    ("f", "key", "value", "new", "version", "result"),
    [
        ("append", "list", 3, [1, 2, 3], 4, 3),
        ("append", "none", 3, [3], 1, 3),
        ("increment", "number", 2, 42, 6, 42),
        ("increment", "number", -41, -1, 6, -1),
        ("increment", "none", 2, 2, 1, 2),
    ],
)
def test_update_starts_from_the_newest_version(
    f: str, key: str, value: int, new: Any, version: int, result: Any
) -> None:
    assert evaluate_update(f, key, value, newest_version) == UpdateOutcome(
        (VersionedWrite(key, version, new),), result, version
    )
    assert STORED_VERSIONS["list"] == (3, [1, 2])


@pytest.mark.parametrize(
    ("f", "key", "value", "code"),
    [
        ("append", "number", 1, "refused"),
        ("increment", "list", 1, "refused"),
        ("increment", "number", "x", "refused"),
        ("increment", "number", True, "refused"),
        ("rename", "word", 1, "unsupported"),
    ],
)
def test_invalid_update_writes_nothing(f: str, key: str, value: Any, code: str) -> None:
    version, old = newest_version(key)
    assert evaluate_update(f, key, value, newest_version) == UpdateOutcome((), old, version, code)


def test_transaction_reads_own_writes_and_creates_one_version_per_key() -> None:
    micro_ops = [
        ["r", "list", None],
        ["append", "list", 3],
        ["w", "word", "b"],
        ["append", "list", 4],
        ["r", "list", None],
        ["r", "none", None],
    ]
    result = [
        ["r", "list", [1, 2]],
        ["append", "list", 3],
        ["w", "word", "b"],
        ["append", "list", 4],
        ["r", "list", [1, 2, 3, 4]],
        ["r", "none", None],
    ]
    writes = (VersionedWrite("list", 4, [1, 2, 3, 4]), VersionedWrite("word", 2, "b"))
    assert evaluate_txn(micro_ops, newest_version) == UpdateOutcome(writes, result)


def test_transaction_with_invalid_micro_op_has_no_effect() -> None:
    micro_ops = [["w", "word", "b"], ["append", "number", 1]]
    assert evaluate_txn(micro_ops, newest_version) == UpdateOutcome((), None, 0, "refused")
