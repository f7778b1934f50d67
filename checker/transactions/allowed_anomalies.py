"""Rewrite transactions so that an allowed anomaly disappears, and the rest of its read remains.

Ignoring an anomalous read would also hide whatever else is wrong with it: a list that contains an
element twice may be stale too. Each function here therefore gives up only the one guarantee that
its anomaly breaks. docs/transactions.md states the resulting semantics.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.micro_ops import Column, TransactionTable, positions_in_group
from weaklink.checker.transactions.reads_from import ReadsFromBuilder
from weaklink.harness.history.op import FAIL, OK, OP_TYPES

# Anomalies in which a list contains an element that it should not.
STRAY_ELEMENT_ANOMALIES = frozenset({"phantom", "G1a", "future-read", "duplicate-elements"})
MAX_MEMBERSHIP_READS = 5_000_000  # pairs of a read and a writer in `ignore_element_order`


class TooManyReadsError(Exception):
    """Checking lists without their order would need too much memory."""


def drop_allowed_elements(
    txns: TransactionTable, allowed: Collection[str]
) -> tuple[TransactionTable, Counter[str]]:
    """Remove from each list read the elements whose anomaly is named in `allowed`.

    Four kinds of element can be removed: those that were never written, those from aborted
    transactions, those that the reader itself only wrote later, and repetitions of an earlier
    element.

    A duplicate is a separate anomaly. An element that occurs twice in a list is therefore
    removed only if duplicates are allowed too.

    Returns:
        The new table, and the number of affected reads for each anomaly name.

    Raises:
        MalformedHistoryError: If an element has several possible writers.
    """
    if not txns.is_list_append or STRAY_ELEMENT_ANOMALIES.isdisjoint(allowed):
        return txns, Counter()
    builder = ReadsFromBuilder(txns)
    reads, values, index = builder.expand_elements(np.flatnonzero(txns.is_read), txns.size)
    writes = builder.find_writes(reads, values, index)
    is_future = (writes > reads) & (txns.txn[writes] == txns.txn[reads])
    builder.add_anomalies("future-read", is_future, reads, writes, index)

    _, first, group, copies = np.unique(
        reads * txns.value_count + values,
        return_index=True,
        return_inverse=True,
        return_counts=True,
    )
    is_repeat = first[group] != np.arange(len(reads))
    builder.add_anomalies("duplicate-elements", is_repeat, reads, writes, index)

    offsets = np.searchsorted(reads, np.arange(len(txns.txn))).tolist()
    dropped = {}
    for anomaly in builder.anomalies:
        if anomaly.name in allowed:
            row = offsets[anomaly.read] + anomaly.element_index
            if copies[group[row]] == 1 or "duplicate-elements" in allowed:
                dropped[anomaly] = row

    kept = np.delete(np.arange(len(reads)), list(dropped.values()))
    size = np.bincount(reads[kept], minlength=len(txns.txn))
    value = np.where(txns.is_write, txns.value, np.cumsum(size) - size)
    counts = Counter(
        name for name, _ in group_by(dropped, lambda anomaly: (anomaly.name, anomaly.read))
    )
    filtered = replace(
        txns, value=value, size=size, elements=values[kept], element_indices=index[kept]
    )
    return filtered, counts


def drop_uncommitted_elements(txns: TransactionTable) -> TransactionTable:
    """Remove from each list read the appends of failed and indeterminate transactions."""
    outcome = np.where(txns.outcome == OP_TYPES.index(OK), txns.outcome, OP_TYPES.index(FAIL))
    return drop_allowed_elements(replace(txns, outcome=outcome), ["G1a"])[0]


def ignore_element_order(txns: TransactionTable, keys: Collection[int]) -> TransactionTable:
    """Rewrite transactions so that the order of the elements in the lists `keys` is ignored.

    Each of these lists is split into synthetic keys, called subkeys, one per appending transaction.
    One more subkey holds the elements that were aborted or never written. A read of the list
    becomes a read of all its subkeys. It then shows which appends the reader saw, but not their
    order.

    The original appends are kept as well, so that the writers of a list still conflict.

    Raises:
        TooManyReadsError: If the result would exceed MAX_MEMBERSHIP_READS.
    """
    builder = ReadsFromBuilder(txns)
    no_writer = len(txns)
    is_selected = np.isin(txns.key, list(keys))
    reads, writes = (np.flatnonzero(is_selected & mask) for mask in (txns.is_read, txns.is_write))
    element_read, values, index = builder.expand_elements(reads, txns.size)
    element_write = builder.find_writes(element_read, values)
    writer = np.where(txns.outcome[txns.txn] == OP_TYPES.index(FAIL), no_writer, txns.txn)
    element_writer = np.where(element_write < 0, no_writer, writer[element_write])
    pairs, subkey = np.unique(
        txns.key[np.append(writes, element_read)] * (no_writer + 1)
        + np.append(writer[writes], element_writer),
        return_inverse=True,
    )
    parent = pairs // (no_writer + 1)
    key_count = len(txns.key_names)
    first_subkey = np.searchsorted(parent, np.arange(key_count + 1))
    fan_out = np.diff(first_subkey)[txns.key[reads]]
    if fan_out.sum() > MAX_MEMBERSHIP_READS:
        raise TooManyReadsError(
            "the lists with incompatible orders are too long to check without their order. Use "
            "more keys, so that each gets fewer appends"
        )
    subreads = np.repeat(reads, fan_out)
    element_row = (
        np.searchsorted(subreads, element_read)
        + subkey[len(writes) :]
        - first_subkey[txns.key[element_read]]
    )
    size = np.bincount(element_row, minlength=len(subreads))
    element_order = np.lexsort((element_write, element_row))
    if txns.element_indices is None:  # Only the entries of the reads that are checked matter.
        indices = np.zeros(len(txns.elements), np.int64)
        read, _, position = builder.expand_elements(np.flatnonzero(txns.is_read), txns.size)
        indices[txns.value[read] + position] = position
    else:
        indices = txns.element_indices
    source = np.concatenate((np.arange(len(txns.txn)), writes, subreads))
    order = np.argsort(source, kind="stable")

    def merge(original: Column, of_writes: Column, of_reads: Column) -> Column:
        return np.concatenate((original, of_writes, of_reads))[order]

    read_subkey = first_subkey[txns.key[subreads]] + positions_in_group(subreads)
    offset = len(txns.elements) + np.cumsum(size) - size
    return replace(
        txns,
        txn=txns.txn[source[order]],
        position=txns.position[source[order]],
        is_write=txns.is_write[source[order]],
        is_read=merge(txns.is_read & ~is_selected, txns.is_read[writes], txns.is_read[subreads]),
        key=merge(txns.key, key_count + subkey[: len(writes)], key_count + read_subkey),
        value=merge(txns.value, txns.value[writes], offset),
        size=merge(txns.size, txns.size[writes], size),
        elements=np.append(txns.elements, values[element_order]),
        element_indices=np.append(
            indices, indices[txns.value[element_read] + index][element_order]
        ),
        key_names=[*txns.key_names, *(txns.key_names[key] for key in parent.tolist())],
        parent_keys=np.append(np.arange(key_count), parent),
    )


def detach_reads(
    txns: TransactionTable, reads: Sequence[int], *, in_session: bool
) -> TransactionTable:
    """Return a table in which each of `reads` is moved to a new read-only transaction.

    The new transaction is concurrent with the transaction that made the read.

    Args:
        txns: The transactions.
        reads: Micro-operation indices. If `ignore_element_order` has split a read into parts, the
            parts move together.
        in_session: Whether the reads must also follow the earlier transactions of their process.
            Real-time order implies this, and is cheaper to check.
    """
    origin = txns.txn * (txns.position.max() + 1) + txns.position
    moved = np.flatnonzero(np.isin(origin, origin[list(reads)]) & txns.is_read)
    size = ReadsFromBuilder(txns).external_sizes() if txns.is_list_append else txns.size
    copied = _copy_reads(txns, moved[size[moved] >= 0], size, in_session)
    return copied.without_reads(moved.tolist())


def _copy_reads(
    txns: TransactionTable, reads: Column, size: Column, in_session: bool
) -> TransactionTable:
    """Return a table with a new read-only transaction that repeats each of `reads`.

    The new transaction has the call and return times of the original, and runs in a new process.

    Args:
        txns: The transactions.
        reads: The micro-operation indices of the reads.
        size: For each micro-operation, how many leading list elements its copy keeps.
        in_session: Whether to add a second copy in the original process. That copy starts just
            before the original and never returns. It therefore follows the process's earlier
            transactions, and precedes none.
    """
    if not len(reads):
        return txns
    is_first = (
        np.diff(txns.txn[reads], prepend=-1) | np.diff(txns.position[reads], prepend=-1)
    ) != 0
    source = txns.txn[reads[is_first]]
    txn = len(txns) + np.cumsum(is_first) - 1
    process = txns.process.max() + 1 + np.arange(len(source))
    call = txns.call[source]
    ret = txns.ret[source]
    if in_session:
        process = np.append(process, txns.process[source])
        call = np.append(call, call - 1)
        ret = np.append(ret, np.full_like(ret, FOREVER))
        txn = np.append(txn, txn + len(source))
        source = np.tile(source, 2)
        reads = np.tile(reads, 2)
    copied = {
        name: np.append(getattr(txns, name), getattr(txns, name)[rows])
        for rows, names in (
            (source, ("invoke_index", "completion_index", "outcome")),
            (reads, ("position", "is_read", "key", "is_write", "value")),
        )
        for name in names
    }
    return replace(
        txns,
        process=np.append(txns.process, process),
        call=np.append(txns.call, call),
        ret=np.append(txns.ret, ret),
        txn=np.append(txns.txn, txn),
        size=np.append(txns.size, size[reads]),
        **copied,
    )
