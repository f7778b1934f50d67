"""Compact builders for histories of list-append transactions.

`list_txn(0, 1, 9, "ax1 ry")` is a transaction of process 0, from 1 ms to 9 ms, that appends 1 to x
and reads y. `"rx12"` reads x as [1, 2], and `"rx"` reads x as [].
"""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import build_history
from weaklink.harness.history.history import History


def parse_micro_ops(text: str) -> list[list[Any]]:
    """Parse the compact notation into completed micro-operations."""
    micro_ops: list[list[Any]] = []
    for token in text.split():
        f = token[0]
        key = token[1]
        digits = [int(digit) for digit in token[2:]]
        micro_ops += [["append", key, digits[0]]] if f == "a" else [["r", key, digits]]
    return micro_ops


def list_txn(process: int, start: float, end: float, text: str, type_: str = "ok") -> list[Any]:
    """Return the rows of a transaction. `type_="open"` omits the completion."""
    completed = parse_micro_ops(text)
    invoked = [[f, key, None if f == "r" else value] for f, key, value in completed]
    rows: list[Any] = [(start, process, "invoke", "txn", invoked)]
    if type_ != "open":
        rows.append((end, process, type_, "txn", completed if type_ == "ok" else invoked))
    return rows


def txn_history(*transactions: list[Any]) -> History:
    return build_history(*transactions)
