"""Classify operations by what they do with values. No model is known while a table is read."""

from __future__ import annotations

from typing import Any

READ_OPS = frozenset({"read", "get", "dequeue", "receive", "pop", "extract-min", "generate"})
LOCK_OPS = frozenset({"acquire", "release"})
VALUELESS_OPS = READ_OPS | LOCK_OPS | {"delete"}
STORING_OPS = frozenset(
    {"write", "put", "cas", "add", "append", "enqueue", "push", "insert", "broadcast", "echo"}
)
ARITHMETIC_OPS = frozenset({"increment", "transfer", "insert"})
ARGUMENT_OPS = STORING_OPS | ARITHMETIC_OPS  # Without their argument, these mean nothing.


def is_read_only_txn(value: Any) -> bool:
    """Return whether a value is a non-empty list of `["r", key, value]` micro-operations."""
    is_list = isinstance(value, list) and bool(value)
    return is_list and all(
        isinstance(part, list) and len(part) == 3 and part[0] == "r" for part in value
    )


def normalize_op_name(name: str) -> str:
    """Convert `GET` and `Get` to `get`, but keep a name such as `getData`."""
    return name if name[:1].islower() else name.lower()
