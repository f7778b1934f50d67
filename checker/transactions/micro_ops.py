"""Reads the transactions of a history into columns, and says which line is malformed.

A transaction is an operation `txn` with value `[["r", key, null], ["append", key, element], ...]`
where keys hold lists, and `["w", key, value]` for `append` where they are registers. Its answer has
what was read in place of the nulls.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain, count
from typing import Any

import numpy as np
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, value_key
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.columnar import HistoryColumns
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.integer_encoding import ABSENT, INLINE_INT_LIMIT, NULL
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, OP_TYPES

TXN = "txn"
READ, APPEND, WRITE = "r", "append", "w"

Column = np.ndarray[Any, np.dtype[Any]]

EXPECTED_FORMAT = '[["r", key, null], ["append", key, element], ...], or with w for append'

_LIST_READ_TYPES = frozenset({list, tuple, type(None)})  # of a list
_SIMPLE_TYPES = frozenset({int, str, type(None)})


class TransactionTable(Struct, frozen=True):
    """The transactions of a history by number, as columns, and their parts one after the other.

    Of each transaction: `invoke_index` and `completion_index`, the places of its lines in the history's ops (`completion_index` -1
    where there is none), its `process`, its `outcome` as a place in TYPES, and when it was: a was
    over before b in real time exactly if ret[a] < call[b]. What may yet happen returns FOREVER.

    Of each part, as answered where the transaction came out ok, else as asked: its `position` in that
    line, whether it is a read that is judged (`is_read`), its transaction (`txn`), the number of
    its key (one of `key_names`), whether it is a write, and the number of its value, below `value_count`, 0
    being null. Where keys hold lists (`is_list_append`) a read has the place of its first element among
    all `elements`, which are such numbers, and how many it has (`size`). `initial_values` has what each key
    holds at first, where that is not null: then number 0 stands for it. Where some elements are not
    judged, `element_indices` has the place of each of `elements` in its list as that was read.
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
    initial_values: Sequence[Any] = ()
    element_indices: Column | None = None

    def __len__(self) -> int:
        return len(self.invoke_index)

    def micro_ops(self, txn: int) -> range:
        """The places of a transaction's parts."""
        return range(*np.searchsorted(self.txn, [txn, txn + 1]).tolist())

    def get_call(self, txn: int) -> Call:
        """A transaction as it stands in the history."""
        ops, completion = self.history.ops, int(self.completion_index[txn])
        return Call(ops[int(self.invoke_index[txn])], ops[completion] if completion >= 0 else None)

    def raw_value(self, micro_op: int) -> Any:
        """The value of a part as it stands in the history."""
        txn = self.txn[micro_op]
        indices = self.completion_index if OP_TYPES[self.outcome[txn]] == OK else self.invoke_index
        return self.history.ops[int(indices[txn])].value[self.position[micro_op]][2]

    def checked_indices(self, read: int) -> Sequence[int]:
        """The places of the elements that are judged, in a list as it was read."""
        size = self.size[read]
        return (
            range(size)
            if self.element_indices is None
            else self.element_indices[self.value[read] :][:size].tolist()
        )

    def without_reads(self, reads: Sequence[int]) -> TransactionTable:
        """The same, but these reads are not judged."""
        is_read = self.is_read.copy()
        is_read[list(reads)] = False
        return replace(self, is_read=is_read)


def parse_transactions(history: History) -> TransactionTable:
    """The transactions of a history, in the order of their lines. Raises Unfit for an operation
    that is none, or an answer to something else than was asked."""
    columns = history.columns
    if columns is None:
        invokes, partner = (
            np.array(history.invocation_indices, np.int64),
            np.array(history.partner, np.int64),
        )
        process = np.array([history.ops[i].process for i in history.invocation_indices], np.int64)
    else:
        invokes, partner = columns.invocation_indices(), columns.partner
        process = columns.process[invokes]
    completions = partner[invokes]
    ranks = np.empty(len(partner), np.int64)  # calls before returns of the same time
    order = np.lexsort((history.type_column != OP_TYPES.index(INVOKE), history.time_column))
    ranks[order] = np.arange(len(order))
    outcome = np.where(completions >= 0, history.type_column[completions], OP_TYPES.index(INFO))
    ret = np.where(outcome != OP_TYPES.index(INFO), ranks[completions], FOREVER)
    is_ok = outcome == OP_TYPES.index(OK)
    sources = np.where(is_ok, completions, invokes)  # the line that says most
    with gc_paused():
        micro_op_columns = (columns and _parse_columns(columns, invokes, sources)) or _parse_ops(
            history, invokes, sources
        )
    txn, _, is_write, *_ = micro_op_columns
    is_read = is_ok[txn] & ~is_write
    return TransactionTable(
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


def split_by_key(txns: TransactionTable) -> TransactionTable:
    """What each transaction did to one key, as a transaction by itself. These are strict
    serializable exactly if each key is linearizable (Herlihy and Wing 1990, locality)."""
    key_count = len(txns.key_names)
    order = np.lexsort((txns.key, txns.txn))
    pairs, txn = np.unique((txns.txn * key_count + txns.key)[order], return_inverse=True)
    process = (
        np.unique(txns.process, return_inverse=True)[1][pairs // key_count] * key_count
        + pairs % key_count
    )
    txn_fields = ("invoke_index", "completion_index", "outcome", "call", "ret")
    micro_op_fields = ("position", "is_read", "key", "is_write", "value", "size")
    return replace(
        txns,
        txn=txn,
        process=process,  # one for each key: the parts of a transaction have no order
        **{name: getattr(txns, name)[pairs // key_count] for name in txn_fields},
        **{name: getattr(txns, name)[order] for name in micro_op_fields},
    )


def apply_initial_values(
    txns: TransactionTable, initial: Any
) -> tuple[TransactionTable, dict[int, int]]:
    """The parts where registers hold `initial` at first, or what this map has for their key.

    Also the reads of a first value that another transaction wrote again. Each is taken to be of
    that write, unless it was over before that was called; the map has its other possible value.
    """
    initial_values = [
        initial.get(name, initial.get(str(name))) if isinstance(initial, Mapping) else initial
        for name in txns.key_names
    ]
    initial_keys = list(map(value_key, initial_values))
    txn, key = txns.txn.tolist(), txns.key.tolist()
    # null is a value like any other
    value = np.where(txns.value == 0, txns.value_count, txns.value)
    matching = [i for i in range(len(key)) if value_key(txns.raw_value(i)) == initial_keys[key[i]]]
    writers: dict[int, dict[int, int]] = {}  # by key: the first such write of each transaction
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
        value[i], alternative = (0, value[i]) if reads_initial else (value[i], 0)
        if others and txns.is_read[i]:
            ambiguous[i] = int(alternative)
    return replace(
        txns, value=value, value_count=txns.value_count + 1, initial_values=initial_values
    ), ambiguous


def positions_in_group(group: Column) -> Column:
    """The place of each row in its group. Groups are sorted."""
    return np.arange(len(group)) - np.searchsorted(group, group)


def _parse_columns(
    columns: HistoryColumns, invokes: Column, sources: Column
) -> tuple[Any, ...] | None:
    """The last columns of Parts, from lines that were read as columns; None where there is more to
    it, or something is wrong."""
    micro_ops = columns.micro_ops
    if (
        micro_ops is None
        or (columns.key[invokes] != ABSENT).any()
        or {columns.f_names[f] for f in np.unique(columns.f[invokes])} != {TXN}
    ):
        return None
    offsets = np.searchsorted(micro_ops.line, np.arange(len(columns) + 1))
    counts = np.diff(offsets)
    txn = np.repeat(np.arange(len(invokes)), counts[sources])
    if (counts[sources] != counts[invokes]).any() or not counts[invokes].all():
        return None
    invoked, rows = offsets[np.stack((invokes, sources))][:, txn] + positions_in_group(txn)
    f = micro_ops.f[rows]
    is_write = np.array(micro_ops.f_names)[f] != READ
    is_list, value = micro_ops.size[rows] >= 0, micro_ops.value[rows]
    no_write = not is_write.any()
    is_list_append = APPEND in micro_ops.f_names or bool(
        no_write and (is_list | (value == NULL)).all()
    )
    is_valid = (f == micro_ops.f[invoked]) & (micro_ops.key[rows] == micro_ops.key[invoked])
    is_valid &= ~is_write | (value == micro_ops.value[invoked])
    is_valid &= is_list <= (is_list_append & ~is_write)
    if is_list_append:
        is_valid &= is_write | is_list | (value == NULL)
    if not is_valid.all() or not {*micro_ops.f_names} <= {
        READ,
        APPEND if is_list_append else WRITE,
    }:
        return None
    names, key = np.unique(micro_ops.key[rows], return_inverse=True)
    numbers = np.concatenate([value[~is_list & (value != NULL)], micro_ops.elements])
    null = int(numbers.min(initial=0)) - 1
    value_count = int(numbers.max(initial=0)) - null + 1
    if value_count * len(names) > INLINE_INT_LIMIT:
        return None
    value = np.where(is_list, value, np.where(value != NULL, value - null, 0))
    size = np.where(is_list, micro_ops.size[rows], 0)
    elements = micro_ops.elements - null
    return txn, key, is_write, value, size, elements, value_count, names.tolist(), is_list_append


def _parse_ops(history: History, invokes: Column, sources: Column) -> tuple[Any, ...]:
    """The last columns of Parts. Raises Unfit."""
    _validate(history, "")
    txn_values = [history.ops[i].value for i in sources.tolist()]
    rows = list(chain.from_iterable(txn_values))
    fs, keys, cells = zip(*rows, strict=True) if rows else ((), (), ())
    is_list_append = APPEND in fs or (
        WRITE not in fs and _LIST_READ_TYPES.issuperset(map(type, cells))
    )
    is_write = np.array([f != READ for f in fs], np.bool_)
    size, lists = np.zeros(len(fs), np.int64), list[Any]()
    if is_list_append:
        lists = [cell if f == READ else None for f, cell in zip(fs, cells, strict=True)]
        if not _LIST_READ_TYPES.issuperset(map(type, lists)):
            _validate(history, APPEND)  # it is a read before the first append
        lists = [cell or () for cell in lists]
        size[:] = list(map(len, lists))
        cells = tuple(cell if f != READ else None for f, cell in zip(fs, cells, strict=True))
    numbers = _intern_values([None, *cells, *chain.from_iterable(lists)])
    _, value, elements = np.split(numbers, [1, 1 + len(cells)])
    if is_list_append:
        value = np.where(is_write, value, np.cumsum(size) - size)
    txn = np.repeat(np.arange(len(invokes)), list(map(len, txn_values)))
    key = _intern_values(keys)
    names = tuple(dict(zip(key.tolist(), keys, strict=True)).values())
    return txn, key, is_write, value, size, elements, len(numbers), names, is_list_append


def _intern_values(values: Sequence[Any]) -> Column:
    """A number for each value, from 0 as they come. Equal values have the same; true is not 1."""
    keys = values if _SIMPLE_TYPES.issuperset(map(type, values)) else list(map(value_key, values))
    ids = dict(zip(dict.fromkeys(keys), count(), strict=False))
    return np.fromiter(map(ids.__getitem__, keys), np.int64, len(keys))


def _validate(history: History, write_f: str) -> None:
    """Raises Unfit for the first line that is wrong. `write_f` is the one kind of write that there is,
    once that is known."""
    for index in history.invocation_indices:
        op, completion = history.ops[index], history.partner[index]
        if op.f != TXN:
            raise MalformedHistoryError(
                f"{op.f} is no transaction: the operation is called {TXN}", index
            )
        if op.key is not UNSET:
            key_text = f"key {formatting.format_value(op.key)}"
            raise MalformedHistoryError(
                f"{key_text}: a transaction names its keys in its value", index
            )
        lines = [(index, op.value)]
        if completion >= 0 and history.ops[completion].type == OK:
            lines.append((completion, history.ops[completion].value))
        for line, value in lines:
            if not isinstance(value, (list, tuple)):
                raise MalformedHistoryError(
                    f"a transaction is {EXPECTED_FORMAT}, not {formatting.format_value(value)}",
                    line,
                )
            for micro_op in value:
                if error := _micro_op_error(micro_op, write_f):
                    raise MalformedHistoryError(error, line)
                write_f = write_f or (micro_op[0] if micro_op[0] != READ else "")
        if len(lines) == 2 and (error := _completion_error(op.value, lines[1][1], write_f)):
            raise MalformedHistoryError(error, completion)


def _micro_op_error(micro_op: Any, write_f: str) -> str:
    """Why something is no part of a transaction here, or nothing."""
    if not isinstance(micro_op, (list, tuple)) or len(micro_op) != 3:
        return (
            f"a part of a transaction is [f, key, value], not {formatting.format_value(micro_op)}"
        )
    if micro_op[0] not in (READ, write_f or APPEND, write_f or WRITE):
        expected = f"r and {write_f}" if write_f else "r and append, or r and w"
        return f"a transaction has {expected} here, not {formatting.format_value(micro_op[0])}"
    return ""


def _completion_error(invoked: Sequence[Any], completed: Sequence[Any], write_f: str) -> str:
    """Why an answer is none to what was asked, or nothing."""
    if len(invoked) != len(completed):
        return f"{len(completed)} parts in the answer to {len(invoked)} that were asked"
    for micro_op, reply in zip(invoked, completed, strict=True):
        is_same = micro_op[0] == reply[0] and micro_op[1] == reply[1]
        if not is_same or (micro_op[0] != READ and micro_op[2] != reply[2]):
            return f"the answer has {formatting.format_value(reply)} for {formatting.format_value(micro_op)}"
        if micro_op[0] == READ and write_f == APPEND and type(reply[2]) not in _LIST_READ_TYPES:
            return f"a read gives a list, not {formatting.format_value(reply[2])}"
    return ""
