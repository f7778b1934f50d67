"""Recognize the operations that only read."""

from __future__ import annotations

from collections.abc import Collection

from weaklink.harness.history.op import Op

READ_OPS = frozenset(
    {"read", "read-init", "elements", "exists", "getData", "getChildren", "sync", "requests"}
)


def is_read(op: Op, read_ops: Collection[str] = READ_OPS) -> bool:
    """Return whether `op` is named in `read_ops` or is a read-only transaction.

    >>> from weaklink.harness.history.op import invoke
    >>> is_read(invoke("read")), is_read(invoke("order")), is_read(invoke("txn", [["r", 1, None]]))
    (True, False, True)
    """
    if op.f in read_ops:
        return True
    return op.f == "txn" and bool(op.value) and all(micro_op[0] == "r" for micro_op in op.value)
