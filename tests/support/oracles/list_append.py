"""Brute-force oracles for the isolation levels of list-append histories."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import Any

from msgspec import Struct

from weaklink.harness.history.history import Call, History


class AppendTransaction(Struct, frozen=True):
    """A list-append transaction.

    `call` and `ret` are (time, position in the history). An indeterminate transaction has no `ret`,
    and its reads have the value None.
    """

    micro_ops: Sequence[Any]
    call: tuple[int, int]
    ret: tuple[int, int] | None
    is_definite: bool
    process: int


def extract_txns(history: History) -> list[AppendTransaction]:
    """Return the transactions that committed or may have committed."""
    position_by_index = {op.index: i for i, op in enumerate(history.ops)}
    return [txn for call in history.calls if (txn := _to_txn(call, position_by_index)) is not None]


def _to_txn(call: Call, position_by_index: dict[int, int]) -> AppendTransaction | None:
    op = call.invoke
    completion = call.completion
    start = (op.time, position_by_index[op.index])
    if completion is None or completion.type == "info":
        return AppendTransaction(op.value, start, None, False, op.process)  # type: ignore[arg-type]
    if completion.type == "fail":
        return None
    return AppendTransaction(
        completion.value,
        start,
        (completion.time, position_by_index[completion.index]),
        True,
        op.process,
    )  # type: ignore[arg-type]


def is_serializable(history: History, *, real_time: bool = False, process: bool = False) -> bool:
    """Return whether some serial order explains every read.

    The order contains all ok transactions and any subset of the indeterminate ones. With `process`,
    it must preserve each process's order. With `real_time`, it must preserve both process order and
    real-time order.
    """
    txns = extract_txns(history)
    precedence = {
        (i, j)
        for i, a in enumerate(txns)
        for j, b in enumerate(txns)
        if a.ret is not None
        and (
            (real_time and a.ret[0] < b.call[0])
            or ((process or real_time) and _is_session_order(a, b))
        )
    }
    return _search(txns, frozenset(range(len(txns))), {}, precedence, set())


def _is_session_order(a: AppendTransaction, b: AppendTransaction) -> bool:
    return a.process == b.process and a.call < b.call


def _search(
    txns: Sequence[AppendTransaction],
    remaining: frozenset[int],
    lists: dict[Any, tuple[Any, ...]],
    precedence: set[tuple[int, int]],
    visited: set[Any],
) -> bool:
    if not any(txns[i].is_definite for i in remaining):
        return True
    search_state = (remaining, tuple(sorted(lists.items())))
    if search_state in visited:
        return False
    visited.add(search_state)
    for i in sorted(remaining):
        if any((j, i) in precedence for j in remaining if txns[j].is_definite):
            continue
        next_lists = _apply_txn(txns[i], lists)
        if next_lists is not None and _search(
            txns, remaining - {i}, next_lists, precedence, visited
        ):
            return True
    return False


def _apply_txn(
    txn: AppendTransaction, lists: dict[Any, tuple[Any, ...]]
) -> dict[Any, tuple[Any, ...]] | None:
    next_lists = dict(lists)
    for f, key, value in txn.micro_ops:
        if f == "append":
            next_lists[key] = (*next_lists.get(key, ()), value)
        elif txn.is_definite and tuple(value or ()) != next_lists.get(key, ()):
            return None
    return next_lists


def has_one_write_order(history: History) -> bool:
    """Return whether one order of the ok transactions explains their elements in every read.

    A reader's own trailing appends show no order, because they may still be buffered.
    """
    txns = [txn for txn in extract_txns(history) if txn.is_definite]
    appends = [[(key, value) for f, key, value in txn.micro_ops if f == "append"] for txn in txns]
    committed = {element for own in appends for element in own}
    reads = []
    for txn, own in zip(txns, appends, strict=True):
        for f, key, value in txn.micro_ops:
            if f != "r":
                continue
            seen = [(key, element) for element in value or () if (key, element) in committed]
            others = [element for element in seen if element not in own]
            reads.append((key, others if others == seen[: len(others)] else seen))
    return any(
        all(
            [append for own in order for append in own if append[0] == key][: len(seen)] == seen
            for key, seen in reads
        )
        for order in permutations(filter(None, appends))
    )


def is_read_committed(history: History) -> bool:
    """Return whether a store that buffers appends until the commit can produce the history.

    In some commit order, each read must return a list that was committed before its transaction,
    followed by that transaction's appends so far.
    """
    txns = extract_txns(history)
    return any(
        _reads_committed_versions([txns[i] for i in order])
        for committed in _possible_commit_sets(txns)
        for order in permutations(committed)
    )


def _reads_committed_versions(order: Sequence[AppendTransaction]) -> bool:
    versions: dict[Any, list[list[Any]]] = defaultdict(lambda: [[]])
    for txn in order:
        buffered: dict[Any, list[Any]] = defaultdict(list)
        for f, key, value in txn.micro_ops:
            if f == "append":
                buffered[key].append(value)
            elif txn.is_definite:
                if list(value or ()) not in [old + buffered[key] for old in versions[key]]:
                    return False
        for key, elements in buffered.items():
            versions[key].append(versions[key][-1] + elements)
    return True


def is_snapshot_isolated(history: History) -> bool:
    """Return whether some schedule of starts and commits satisfies snapshot isolation.

    The schedule contains all ok transactions and any subset of the indeterminate ones. Reads see
    the state at the start of their transaction, and transactions that append to the same key must
    not overlap.
    """
    txns = extract_txns(history)
    return any(
        _search_snapshot_schedules(txns, committed) for committed in _possible_commit_sets(txns)
    )


def _possible_commit_sets(txns: Sequence[AppendTransaction]) -> Iterator[frozenset[int]]:
    indeterminate = [i for i, txn in enumerate(txns) if not txn.is_definite]
    definite = frozenset(i for i, txn in enumerate(txns) if txn.is_definite)
    for bits in range(1 << len(indeterminate)):
        yield definite | {i for n, i in enumerate(indeterminate) if bits >> n & 1}


def _search_snapshot_schedules(
    txns: Sequence[AppendTransaction], committed: frozenset[int]
) -> bool:
    writes = {i: {key for f, key, _ in txns[i].micro_ops if f == "append"} for i in committed}
    visited: set[Any] = set()

    def search(waiting: frozenset[int], running: frozenset[int], lists: dict[Any, Any]) -> bool:
        if not waiting and not running:
            return True
        search_state = (waiting, running, tuple(sorted(lists.items())))
        if search_state in visited:
            return False
        visited.add(search_state)
        for i in sorted(running):
            next_lists = dict(lists)
            for f, key, value in txns[i].micro_ops:
                if f == "append":
                    next_lists[key] = (*next_lists.get(key, ()), value)
            if search(waiting, running - {i}, next_lists):
                return True
        for i in sorted(waiting):
            if any(writes[i] & writes[j] for j in running):
                continue
            if _apply_txn(txns[i], lists) is not None and search(
                waiting - {i}, running | {i}, lists
            ):
                return True
        return False

    return search(committed, frozenset(), {})
