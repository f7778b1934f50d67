"""Parse and validate the transactions of a history, and store them as columns.

A transaction is a `txn` operation whose value is a list of micro-operations. For lists, these are
`["r", key, null]` and `["append", key, element]`. Registers use `["w", key, value]` instead of
`append`. In the completion, the values that were read replace the nulls. `["d", key, null]` deletes
a list or a register, which then reads as it did initially.

A plain `read`, `write` or `delete` of a register is a transaction with one micro-operation.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import chain, count
from typing import Any

import numpy as np
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.columnar import HistoryColumns, MicroOpColumns
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.integer_encoding import (
    ABSENT,
    INLINE_INT_LIMIT,
    NULL,
    decode_value,
    object_code,
    replace_object_codes,
)
from weaklink.harness.history.micro_op_text import is_micro_op_list, is_plain_op, list_micro_ops
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, OP_TYPES, Op
from weaklink.harness.history.values import (
    SELF_KEYED_TYPES,
    format_key_name,
    value_key,
    values_equal,
)

TXN = "txn"
READ = "r"
APPEND = "append"
WRITE = "w"
DELETE = "d"

INITIAL_WRITER = -1  # the writer of each key's initial value
UNKNOWN_WRITER = -2  # for a read that found a key absent, which has several explanations

Column = np.ndarray[Any, np.dtype[Any]]

EXPECTED_FORMAT = '[["r", key, null], ["append", key, element], ...] (or "w" instead of "append")'

_LIST_READ_TYPES = frozenset({list, tuple, type(None)})  # valid types for the result of a list read
_TXN_FIELDS = ("invoke_index", "completion_index", "outcome", "call", "ret")
_MICRO_OP_FIELDS = (
    "txn", "position", "is_read", "key", "is_write", "value", "size", "is_delete", "absence_source",
)  # fmt: skip


class TransactionTable(Struct, frozen=True, dict=True):
    """The transactions of a history and their micro-operations, as columns.

    The micro-operations are stored consecutively, in transaction order. They come from the
    completion if the transaction is ok, and otherwise from the invocation. Keys and values are
    integer IDs, and value 0 is null.

    Attributes:
        history: The source history.
        invoke_index: By transaction, the index of its invocation in `history.ops`.
        completion_index: By transaction, the index of its completion, or -1.
        process: By transaction, its process or, for plain operations, a number for its session.
        outcome: By transaction, an index into OP_TYPES.
        call: By transaction, the rank of its call.
        ret: By transaction, the rank of its return, or FOREVER if it is indeterminate. Transaction
            a precedes b in real time if and only if `ret[a] < call[b]`.
        position: By micro-operation, its index within its transaction.
        is_read: By micro-operation, whether it is a read that is checked.
        txn: By micro-operation, its transaction.
        key: By micro-operation, an index into `key_names`.
        is_write: By micro-operation, whether it is a write, an append, or a delete of which it is
            known that it writes. A delete has the value 0.
        value: By micro-operation, its value ID or, for a list read, its offset in `elements`.
        size: By micro-operation, the length of the list that it read.
        elements: The value IDs of all lists that were read, concatenated.
        value_count: An exclusive upper bound on value IDs.
        key_names: The original keys.
        is_list_append: Whether the keys hold lists instead of registers.
        is_plain: Whether all transactions are plain reads and writes.
        is_delete: By micro-operation, whether it is a delete. None if the history has none.
        absence_source: With deletes, by read of an absent key, the transaction whose delete it
            observed, INITIAL_WRITER or UNKNOWN_WRITER.
        implied_by: By micro-operation, -1 unless it is a read that only stands for the list that
            an append extended. It is then the actual read, whose list begins with that one.
        initial_values: By key, its initial value, which value 0 then stands for. Empty if all are
            null.
        element_indices: The index of each entry of `elements` in the original list. None unless
            some elements were dropped.
        parent_keys: By key, the key of the history that it is a part of. None unless some lists
            were split into subkeys.
    """

    history: History
    invoke_index: Column
    completion_index: Column
    process: Column
    outcome: Column
    call: Column
    ret: Column
    position: Column
    is_read: Column
    txn: Column
    key: Column
    is_write: Column
    value: Column
    size: Column
    elements: Column
    value_count: int
    key_names: Sequence[Any]
    is_list_append: bool
    is_plain: bool = False
    is_delete: Column | None = None
    absence_source: Column | None = None
    implied_by: Column | None = None
    initial_values: Sequence[Any] = ()
    element_indices: Column | None = None
    parent_keys: Column | None = None

    def __len__(self) -> int:
        return len(self.invoke_index)

    def micro_ops(self, txn: int) -> range:
        """Return the indices of a transaction's micro-operations."""
        return range(*np.searchsorted(self.txn, [txn, txn + 1]).tolist())

    def get_call(self, txn: int) -> Call:
        """Return a transaction's invocation and completion from the history."""
        ops = self.history.ops
        completion = int(self.completion_index[txn])
        return Call(ops[int(self.invoke_index[txn])], ops[completion] if completion >= 0 else None)

    def raw_value(self, micro_op: int) -> Any:
        """Return a micro-operation's value as recorded in the history."""
        if (witness := self.find_witness(micro_op)) is not None:
            return self.raw_value(witness)[: self.size[micro_op]]
        return list_micro_ops(self.get_call(self.txn[micro_op]))[self.position[micro_op]][2]

    def find_witness(self, micro_op: int) -> int | None:
        """Return the actual read behind an implied one, or None for any other micro-operation."""
        if self.implied_by is None or self.implied_by[micro_op] < 0:
            return None
        return int(self.implied_by[micro_op])

    def deletes_key(self, micro_op: int) -> bool:
        """Return whether a micro-operation is a delete."""
        return self.is_delete is not None and bool(self.is_delete[micro_op])

    @cached_property
    def first_delete_call(self) -> Column:
        """By key, the rank of the first call that may have deleted it, or FOREVER."""
        ranks = np.full(len(self.key_names), FOREVER)
        if self.is_delete is not None:
            rows = np.flatnonzero(self.is_delete & (self.outcome[self.txn] != OP_TYPES.index(FAIL)))
            np.minimum.at(ranks, self.key[rows], self.call[self.txn[rows]])
        return ranks

    def is_growing_list(self, key: int) -> bool:
        """Return whether a key is a list that is never deleted, and so keeps all its appends."""
        return self.is_list_append and bool(self.first_delete_call[key] == FOREVER)

    def checked_indices(self, read: int) -> Sequence[int]:
        """Return the positions of the elements to check in the result of a list read.

        `read` is the index of the read. The result normally has every position. It omits elements
        that were dropped because the user allows their anomaly.
        """
        size = self.size[read]
        return (
            range(size)
            if self.element_indices is None
            else self.element_indices[self.value[read] :][:size].tolist()
        )

    def parent_key(self, key: Any) -> Any:
        """Return the ID of the original list to which the key ID `key` belongs.

        `ignore_element_order` splits a list into several synthetic keys. Any other key maps to
        itself. `key` may also be an array of key IDs.
        """
        return key if self.parent_keys is None else self.parent_keys[key]

    def without_reads(self, reads: Sequence[int]) -> TransactionTable:
        """Return a copy in which the given reads are not checked."""
        is_read = self.is_read.copy()
        is_read[list(reads)] = False
        return replace(self, is_read=is_read)


def parse_transactions(history: History) -> TransactionTable:
    """Parse the transactions of a history, in invocation order.

    Raises:
        MalformedHistoryError: If an operation is not a valid transaction, or a completion does not
            match its invocation.
    """
    columns = history.columns
    if columns is None:
        invokes = np.array(history.invocation_indices, np.int64)
        partner = np.array(history.partner, np.int64)
        process = np.array([history.ops[i].process for i in history.invocation_indices], np.int64)
    else:
        invokes = columns.invocation_indices()
        partner = columns.partner
        process = columns.process[invokes]
    completions = partner[invokes]
    ranks = np.empty(len(partner), np.int64)  # At equal times, calls precede returns.
    order = np.lexsort((history.type_column != OP_TYPES.index(INVOKE), history.time_column))
    ranks[order] = np.arange(len(order))
    outcome = np.where(completions >= 0, history.type_column[completions], OP_TYPES.index(INFO))
    ret = np.where(outcome != OP_TYPES.index(INFO), ranks[completions], FOREVER)
    is_ok = outcome == OP_TYPES.index(OK)
    sources = np.where(is_ok, completions, invokes)  # Only an ok completion has the results.
    with gc_paused():
        micro_op_columns = (columns and _parse_columns(columns, invokes, sources)) or _parse_ops(
            history
        )
    txn, _, is_write, *_ = micro_op_columns
    is_read = is_ok[txn] & ~is_write
    table = TransactionTable(
        history,
        invokes,
        completions,
        process,
        outcome,
        ranks[invokes],
        ret,
        positions_in_group(txn),
        is_read,
        *micro_op_columns,
    )
    if not table.is_plain:
        return table
    # A client whose session has expired, as in ZooKeeper, continues in a new one.
    sessions = [(call.invoke.process, call.last_op.session) for call in history.calls]
    return replace(table, process=_intern_values(sessions))


def split_by_key(txns: TransactionTable) -> TransactionTable:
    """Split each transaction into one transaction for each key that it accesses.

    The result is strict serializable if and only if each key is linearizable (locality; Herlihy and
    Wing 1990).
    """
    key_count = len(txns.key_names)
    key = txns.parent_key(txns.key)
    order = np.lexsort((key, txns.txn))
    pairs, txn = np.unique((txns.txn * key_count + key)[order], return_inverse=True)
    process = (
        np.unique(txns.process, return_inverse=True)[1][pairs // key_count] * key_count
        + pairs % key_count
    )
    return replace(
        select_micro_ops(txns, order),
        txn=txn,
        process=process,  # one for each key, so that the pieces have no session order
        **{name: getattr(txns, name)[pairs // key_count] for name in _TXN_FIELDS},
    )


def select_micro_ops(txns: TransactionTable, rows: Column) -> TransactionTable:
    """Return a table with copies of the given micro-operations. Implied reads become actual."""
    columns = {name: getattr(txns, name) for name in _MICRO_OP_FIELDS}
    selected = {name: column[rows] for name, column in columns.items() if column is not None}
    return replace(txns, implied_by=None, **selected)


def select_transactions(
    txns: TransactionTable, members: Sequence[int]
) -> tuple[TransactionTable, Column]:
    """Return a table of the sorted `members`, and the former index of each micro-operation.

    `absence_source` must not name a transaction, because it is not renumbered.
    """
    rows = np.flatnonzero(np.isin(txns.txn, members))
    table = replace(
        select_micro_ops(txns, rows),
        txn=np.searchsorted(members, txns.txn[rows]),
        **{name: getattr(txns, name)[members] for name in (*_TXN_FIELDS, "process")},
    )
    return table, rows


def apply_initial_values(
    txns: TransactionTable, initial: Any
) -> tuple[TransactionTable, dict[int, int]]:
    """Return a table in which value ID 0 stands for each register's initial value.

    `initial` is one value for all registers, or a mapping by key.

    A read of the initial value is ambiguous if another transaction wrote the same value. Such a
    read is attributed to the initial state if it returned before every such write was called.
    Otherwise it is attributed to a write.

    Returns:
        The new table, and a mapping from each ambiguous read to the value ID that was not chosen.
    """
    initial_values = [initial] * len(txns.key_names)
    if isinstance(initial, Mapping):
        by_key = {value_key(name): value for name, value in initial.items()}
        initial_values = [
            by_key.get(value_key(name), by_key.get(format_key_name(name)))
            for name in txns.key_names
        ]
    initial_keys = list(map(value_key, initial_values))

    txn = txns.txn.tolist()
    key = txns.key.tolist()
    # Null becomes an ordinary value.
    value = np.where(txns.value == 0, txns.value_count, txns.value)
    matching = [i for i in range(len(key)) if value_key(txns.raw_value(i)) == initial_keys[key[i]]]

    # by key and transaction, the first write of the initial value
    writers: dict[int, dict[int, int]] = {}
    for i in matching:
        if txns.is_write[i] and OP_TYPES[txns.outcome[txn[i]]] != FAIL:
            writers.setdefault(key[i], {}).setdefault(txn[i], i)

    ambiguous = {}
    for i in matching:
        writes = writers.get(key[i], {})
        if txns.is_write[i] or writes.get(txn[i], i) < i:
            continue
        others = [other for other in writes if other != txn[i]]
        reads_initial = all(txns.ret[txn[i]] < txns.call[other] for other in others)
        if reads_initial:
            alternative = value[i]
            value[i] = 0
        else:
            alternative = 0
        if others and txns.is_read[i]:
            ambiguous[i] = int(alternative)

    table = replace(
        txns, value=value, value_count=txns.value_count + 1, initial_values=initial_values
    )
    return table, ambiguous


def positions_in_group(group: Column) -> Column:
    """Return each row's index within its run of equal values in the sorted array `group`.

    For example, `[5, 5, 8]` gives `[0, 1, 0]`.
    """
    return np.arange(len(group)) - np.searchsorted(group, group)


def _parse_columns(
    columns: HistoryColumns, invokes: Column, sources: Column
) -> tuple[Any, ...] | None:
    """Parse the reads and writes of all transactions with vectorized NumPy operations.

    This is a faster alternative to `_parse_ops` for a history that is stored as columns.

    Args:
        columns: The history.
        invokes: For each transaction, the history index of its invocation.
        sources: For each transaction, the history index of the entry to parse. That is the
            completion if the transaction is ok, and otherwise the invocation.

    Returns:
        The `TransactionTable` fields from `txn` to `is_list_append`. None means that the history is
            malformed or needs `_parse_ops`.
    """
    if (
        not len(columns.micro_ops.line)
        or (columns.value_a[np.stack((invokes, sources))] != ABSENT).any()
        or (columns.key[invokes] != ABSENT).any()
        or {columns.f_names[f] for f in np.unique(columns.f[invokes])} != {TXN}
    ):
        return None
    micro_ops = _merge_equal_objects(columns)
    offsets = np.searchsorted(micro_ops.line, np.arange(len(columns) + 1))
    counts = np.diff(offsets)
    txn = np.repeat(np.arange(len(invokes)), counts[sources])
    if (counts[sources] != counts[invokes]).any():
        return None
    invoked, rows = offsets[np.stack((invokes, sources))][:, txn] + positions_in_group(txn)
    f = micro_ops.f[rows]
    is_write = np.array(micro_ops.f_names)[f] != READ
    is_list = micro_ops.size[rows] >= 0
    value = micro_ops.value[rows]
    no_write = not is_write.any()
    is_list_append = APPEND in micro_ops.f_names or bool(
        no_write and (is_list | (value == NULL)).all()
    )
    is_valid = (f == micro_ops.f[invoked]) & (micro_ops.key[rows] == micro_ops.key[invoked])
    is_valid &= ~is_write | (value == micro_ops.value[invoked])
    is_valid &= is_list <= (is_list_append & ~is_write)
    if is_list_append:
        is_valid &= is_write | is_list | (value == NULL)
    if not is_valid.all() or not set(micro_ops.f_names) <= {
        READ,
        APPEND if is_list_append else WRITE,
    }:
        return None
    names, key = _number_keys(micro_ops.key[rows], columns.objects)
    codes = np.concatenate([value[~is_list], micro_ops.elements])
    value_count = _number_values(codes, len(columns.objects), INLINE_INT_LIMIT // (len(names) + 1))
    value[~is_list], elements = np.split(codes, [len(codes) - len(micro_ops.elements)])
    size = np.where(is_list, micro_ops.size[rows], 0)
    return txn, key, is_write, value, size, elements, value_count, names, is_list_append


def _merge_equal_objects(columns: HistoryColumns) -> MicroOpColumns:
    """Return the micro-operations with one code for all keys and values that are equal."""
    micro_ops = columns.micro_ops
    if SELF_KEYED_TYPES.issuperset(map(type, columns.objects)):
        return micro_ops
    first: dict[Any, int] = {}
    keys = enumerate(map(value_key, columns.objects))
    codes = np.array([first.setdefault(key, object_code(i)) for i, key in keys], np.int64)
    names = "key", "value", "elements"
    return replace(
        micro_ops, **{name: replace_object_codes(getattr(micro_ops, name), codes) for name in names}
    )


def _number_keys(codes: Column, objects: Sequence[Any]) -> tuple[list[Any], Column]:
    """Return the distinct keys, and the index of each of `codes` among them."""
    if (codes > NULL).all():
        distinct, key = np.unique(codes, return_inverse=True)
        return distinct.tolist(), key
    items = codes.tolist()
    names = [decode_value(code, ABSENT, objects) for code in dict.fromkeys(items)]
    return names, _intern_values(items)


def _number_values(codes: Column, object_count: int, max_count: int) -> int:
    """Replace codes with value IDs below `max_count`, in place, and return a bound on the IDs."""
    is_int = codes > NULL
    shift = int(codes.min(initial=0, where=is_int)) - (NULL - object_code(object_count))
    value_count = int(codes.max(initial=0)) - shift + 1
    if value_count > max_count:
        distinct, ranks = np.unique(codes, return_inverse=True)
        codes[:] = np.where(codes == NULL, 0, ranks + 1)
        return len(distinct) + 1
    np.subtract(codes, shift, out=codes, where=is_int)
    np.subtract(NULL, codes, out=codes, where=~is_int)
    return value_count


def _parse_ops(history: History) -> tuple[Any, ...]:
    """Parse the reads and writes of all transactions into the columns of a `TransactionTable`.

    The result has its fields from `txn` to `is_delete`.

    Raises:
        MalformedHistoryError: If a transaction is malformed.
    """
    _validate(history, "")
    txn_values = list(map(list_micro_ops, history.calls))
    plain_count = sum(is_plain_op(call.invoke) for call in history.calls)
    rows = list(chain.from_iterable(txn_values))
    fs, keys, cells = zip(*rows, strict=True) if rows else ((), (), ())
    is_list_append = APPEND in fs or (
        WRITE not in fs and not plain_count and _LIST_READ_TYPES.issuperset(map(type, cells))
    )
    is_write = np.array([f != READ for f in fs], np.bool_)

    is_delete = None
    if DELETE in fs:
        is_delete = np.array([f == DELETE for f in fs], np.bool_)
        cells = tuple(None if f == DELETE else cell for f, cell in zip(fs, cells, strict=True))

    size = np.zeros(len(fs), np.int64)
    lists = list[Any]()
    if is_list_append:
        lists = [cell if f == READ else None for f, cell in zip(fs, cells, strict=True)]
        if not _LIST_READ_TYPES.issuperset(map(type, lists)):
            _validate(history, APPEND)  # The malformed read precedes the first append.
        lists = [cell or () for cell in lists]
        size[:] = list(map(len, lists))
        cells = tuple(cell if f != READ else None for f, cell in zip(fs, cells, strict=True))

    numbers = _intern_values([None, *cells, *chain.from_iterable(lists)])
    _, value, elements = np.split(numbers, [1, 1 + len(cells)])
    if is_list_append:
        value = np.where(is_write, value, np.cumsum(size) - size)
    txn = np.repeat(np.arange(len(txn_values)), list(map(len, txn_values)))
    key = _intern_values(keys)
    names = tuple(dict(zip(key.tolist(), keys, strict=True)).values())
    is_plain = 0 < plain_count == len(txn_values)
    columns = txn, key, is_write, value, size, elements
    return *columns, len(numbers), names, is_list_append, is_plain, is_delete


def _intern_values(values: Sequence[Any]) -> Column:
    """Return an ID for each value, numbered from 0 by first appearance. True and 1 are distinct."""
    keys = (
        values if SELF_KEYED_TYPES.issuperset(map(type, values)) else list(map(value_key, values))
    )
    ids = dict(zip(dict.fromkeys(keys), count(), strict=False))
    return np.fromiter(map(ids.__getitem__, keys), np.int64, len(keys))


def _validate(history: History, write_f: str) -> None:
    """Raise MalformedHistoryError for the first malformed transaction in the history.

    `write_f` is the history's write function (APPEND or WRITE), or "" to infer it from the first
    write.
    """
    for index in history.invocation_indices:
        op = history.ops[index]
        completion = history.partner[index]
        if is_plain_op(op) and write_f != APPEND:
            write_f = WRITE
            continue
        if error := _invocation_error(op):
            raise MalformedHistoryError(error, index)

        lines = [(index, op.value)]
        if completion >= 0 and history.ops[completion].type == OK:
            lines.append((completion, history.ops[completion].value))
        for line, value in lines:
            if not isinstance(value, (list, tuple)):
                raise MalformedHistoryError(
                    f"a transaction must be {EXPECTED_FORMAT}, not "
                    f"{formatting.format_value(value)}",
                    line,
                )
            for micro_op in value:
                if error := _micro_op_error(micro_op, write_f):
                    raise MalformedHistoryError(error, line)
                if not write_f and micro_op[0] not in (READ, DELETE):
                    write_f = micro_op[0]
        if len(lines) == 2 and (error := _completion_error(op.value, lines[1][1], write_f)):
            raise MalformedHistoryError(error, completion)


def _invocation_error(op: Op) -> str:
    """Return an error message if `op` does not invoke a transaction, and otherwise ""."""
    if op.f != TXN and not is_micro_op_list(op.value):
        return f"{op.f} is not a transaction: its value must be {EXPECTED_FORMAT}"
    if op.key is not UNSET and op.key is not None:
        key_text = f"key {formatting.format_value(op.key)}"
        return f"unexpected {key_text}: a transaction lists its keys in its micro-operations"
    return ""


def _micro_op_error(micro_op: Any, write_f: str) -> str:
    """Return an error message if `micro_op` is not a valid `[f, key, value]`, and otherwise "".

    `write_f` is the name that writes have in this history ("append" or "w"), or "" if not yet
    known.
    """
    if not isinstance(micro_op, (list, tuple)) or len(micro_op) != 3:
        return f"a micro-operation must be [f, key, value], not {formatting.format_value(micro_op)}"
    if micro_op[0] not in (READ, DELETE, write_f or APPEND, write_f or WRITE):
        expected = f"r, {write_f} or d" if write_f else "r, d, and either append or w"
        return (
            f"the micro-operations in this history must be {expected}, not "
            f"{formatting.format_value(micro_op[0])}"
        )
    return ""


def _completion_error(invoked: Sequence[Any], completed: Sequence[Any], write_f: str) -> str:
    """Return an error message if a transaction's completion does not match its invocation.

    The result is "" if it does. `invoked` and `completed` are the two lists of micro-operations,
    and `write_f` is the name that writes have in this history ("append" or "w").
    """
    if len(invoked) != len(completed):
        return (
            f"the completion has {len(completed)} micro-operations, but the invocation has "
            f"{len(invoked)}"
        )
    for micro_op, reply in zip(invoked, completed, strict=True):
        f, key, value = micro_op
        reply_f, reply_key, reply_value = reply
        is_same = f == reply_f and values_equal(key, reply_key)
        if not is_same or (f not in (READ, DELETE) and not values_equal(value, reply_value)):
            return (
                f"the completion has {formatting.format_value(reply)} where the invocation has "
                f"{formatting.format_value(micro_op)}"
            )
        if f == READ and write_f == APPEND and type(reply_value) not in _LIST_READ_TYPES:
            return f"a read must return a list, not {formatting.format_value(reply_value)}"
    return ""
