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

from weaklink.checker.base.op_queries import Unfit, name_of
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.columnar import HistoryColumns
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.interning import ABSENT, MOST, NULL
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, TYPES

TXN = "txn"
READ, APPEND, WRITE = "r", "append", "w"

Column = np.ndarray[Any, np.dtype[Any]]

SHAPE = '[["r", key, null], ["append", key, element], ...], or with w for append'

_READ = frozenset({list, tuple, type(None)})  # of a list
_PLAIN = frozenset({int, str, type(None)})


class Parts(Struct, frozen=True):
    """The transactions of a history by number, as columns, and their parts one after the other.

    Of each transaction: `at` and `done`, the places of its lines in the history's ops (`done` -1
    where there is none), its `process`, its `outcome` as a place in TYPES, and when it was: a was
    over before b in real time exactly if ret[a] < call[b]. What may yet happen returns FOREVER.

    Of each part, as answered where the transaction came out ok, else as asked: its `place` in that
    line, whether it is a read that is judged (`is_read`), its transaction (`txn`), the number of
    its key (one of `names`), whether it is a write, and the number of its value, below `values`, 0
    being null. Where keys hold lists (`over_lists`) a read has the place of its first element among
    all `elements`, which are such numbers, and how many it has (`size`). `first` has what each key
    holds at first, where that is not null: then number 0 stands for it. Where some elements are not
    judged, `kept` has the place of each of `elements` in its list as that was read.
    """

    history: History
    at: Column
    done: Column
    process: Column
    outcome: Column
    call: Column
    ret: Column
    place: Column
    is_read: Column
    txn: Column
    key: Column
    is_write: Column
    value: Column
    size: Column
    elements: Column
    values: int
    names: Sequence[Any]
    over_lists: bool
    first: Sequence[Any] = ()
    kept: Column | None = None

    def __len__(self) -> int:
        return len(self.at)

    def of(self, txn: int) -> range:
        """The places of a transaction's parts."""
        return range(*np.searchsorted(self.txn, [txn, txn + 1]).tolist())

    def operation(self, txn: int) -> Call:
        """A transaction as it stands in the history."""
        ops, done = self.history.ops, int(self.done[txn])
        return Call(ops[int(self.at[txn])], ops[done] if done >= 0 else None)

    def told(self, part: int) -> Any:
        """The value of a part as it stands in the history."""
        txn = self.txn[part]
        lines = self.done if TYPES[self.outcome[txn]] == OK else self.at
        return self.history.ops[int(lines[txn])].value[self.place[part]][2]

    def judged(self, read: int) -> Sequence[int]:
        """The places of the elements that are judged, in a list as it was read."""
        size = self.size[read]
        return range(size) if self.kept is None else self.kept[self.value[read] :][:size].tolist()

    def without(self, reads: Sequence[int]) -> Parts:
        """The same, but these reads are not judged."""
        is_read = self.is_read.copy()
        is_read[list(reads)] = False
        return replace(self, is_read=is_read)


def parts(history: History) -> Parts:
    """The transactions of a history, in the order of their lines. Raises Unfit for an operation
    that is none, or an answer to something else than was asked."""
    columns = history.columns
    if columns is None:
        at, partner = np.array(history.invoked, np.int64), np.array(history.partner, np.int64)
        process = np.array([history.ops[i].process for i in history.invoked], np.int64)
    else:
        at, partner = columns.invoked(), columns.partner
        process = columns.process[at]
    done = partner[at]
    ranks = np.empty(len(partner), np.int64)  # calls before returns of the same time
    order = np.lexsort((history.type_code != TYPES.index(INVOKE), history.time))
    ranks[order] = np.arange(len(order))
    outcome = np.where(done >= 0, history.type_code[done], TYPES.index(INFO))
    ret = np.where(outcome != TYPES.index(INFO), ranks[done], FOREVER)
    is_ok = outcome == TYPES.index(OK)
    told = np.where(is_ok, done, at)  # the line that says most
    with gc_paused():
        rest = (columns and _of_columns(columns, at, told)) or _of_ops(history, at, told)
    txn, _, is_write, *_ = rest
    is_read = is_ok[txn] & ~is_write
    return Parts(history, at, done, process, outcome, ranks[at], ret, places(txn), is_read, *rest)


def key_by_key(whole: Parts) -> Parts:
    """What each transaction did to one key, as a transaction by itself. These are strict
    serializable exactly if each key is linearizable (Herlihy and Wing 1990, locality)."""
    keys = len(whole.names)
    order = np.lexsort((whole.key, whole.txn))
    pairs, txn = np.unique((whole.txn * keys + whole.key)[order], return_inverse=True)
    process = np.unique(whole.process, return_inverse=True)[1][pairs // keys] * keys + pairs % keys
    of_txns = ("at", "done", "outcome", "call", "ret")
    of_parts = ("place", "is_read", "key", "is_write", "value", "size")
    return replace(
        whole,
        txn=txn,
        process=process,  # one for each key: the parts of a transaction have no order
        **{name: getattr(whole, name)[pairs // keys] for name in of_txns},
        **{name: getattr(whole, name)[order] for name in of_parts},
    )


def starting(asked: Parts, initial: Any) -> tuple[Parts, dict[int, int]]:
    """The parts where registers hold `initial` at first, or what this map has for their key.

    Also the reads of a first value that another transaction wrote again. Each is taken to be of
    that write, unless it was over before that was called; the map has its other possible value.
    """
    first = [
        initial.get(name, initial.get(str(name))) if isinstance(initial, Mapping) else initial
        for name in asked.names
    ]
    tags = list(map(name_of, first))
    txn, key = asked.txn.tolist(), asked.key.tolist()
    value = np.where(asked.value == 0, asked.values, asked.value)  # null is a value like any other
    places = [i for i in range(len(key)) if name_of(asked.told(i)) == tags[key[i]]]
    writers: dict[int, dict[int, int]] = {}  # by key: the first such write of each transaction
    for i in places:
        if asked.is_write[i] and TYPES[asked.outcome[txn[i]]] != FAIL:
            writers.setdefault(key[i], {}).setdefault(txn[i], i)
    doubtful = {}
    for i in places:
        writes = writers.get(key[i], {})
        if asked.is_write[i] or writes.get(txn[i], i) < i:
            continue
        others = [other for other in writes if other != txn[i]]
        is_first = all(asked.ret[txn[i]] < asked.call[other] for other in others)
        value[i], otherwise = (0, value[i]) if is_first else (value[i], 0)
        if others and asked.is_read[i]:
            doubtful[i] = int(otherwise)
    return replace(asked, value=value, values=asked.values + 1, first=first), doubtful


def places(group: Column) -> Column:
    """The place of each row in its group. Groups are sorted."""
    return np.arange(len(group)) - np.searchsorted(group, group)


def _of_columns(columns: HistoryColumns, at: Column, told: Column) -> tuple[Any, ...] | None:
    """The last columns of Parts, from lines that were read as columns; None where there is more to
    it, or something is wrong."""
    parts = columns.parts
    if (
        parts is None
        or (columns.key[at] != ABSENT).any()
        or {columns.fs[f] for f in np.unique(columns.f[at])} != {TXN}
    ):
        return None
    first = np.searchsorted(parts.line, np.arange(len(columns) + 1))
    counts = np.diff(first)
    txn = np.repeat(np.arange(len(at)), counts[told])
    if (counts[told] != counts[at]).any() or not counts[at].all():
        return None
    asked, rows = first[np.stack((at, told))][:, txn] + places(txn)
    f = parts.f[rows]
    is_write = np.array(parts.fs)[f] != READ
    is_list, value = parts.size[rows] >= 0, parts.value[rows]
    no_write = not is_write.any()
    over_lists = APPEND in parts.fs or bool(no_write and (is_list | (value == NULL)).all())
    is_right = (f == parts.f[asked]) & (parts.key[rows] == parts.key[asked])
    is_right &= ~is_write | (value == parts.value[asked])
    is_right &= is_list <= (over_lists & ~is_write)
    if over_lists:
        is_right &= is_write | is_list | (value == NULL)
    if not is_right.all() or not {*parts.fs} <= {READ, APPEND if over_lists else WRITE}:
        return None
    names, key = np.unique(parts.key[rows], return_inverse=True)
    numbers = np.concatenate([value[~is_list & (value != NULL)], parts.elements])
    null = int(numbers.min(initial=0)) - 1
    values = int(numbers.max(initial=0)) - null + 1
    if values * len(names) > MOST:
        return None
    value = np.where(is_list, value, np.where(value != NULL, value - null, 0))
    size = np.where(is_list, parts.size[rows], 0)
    elements = parts.elements - null
    return txn, key, is_write, value, size, elements, values, names.tolist(), over_lists


def _of_ops(history: History, at: Column, told: Column) -> tuple[Any, ...]:
    """The last columns of Parts. Raises Unfit."""
    _validate(history, "")
    answers = [history.ops[i].value for i in told.tolist()]
    rows = list(chain.from_iterable(answers))
    fs, keys, cells = zip(*rows, strict=True) if rows else ((), (), ())
    over_lists = APPEND in fs or (WRITE not in fs and _READ.issuperset(map(type, cells)))
    is_write = np.array([f != READ for f in fs], np.bool_)
    size, lists = np.zeros(len(fs), np.int64), list[Any]()
    if over_lists:
        lists = [cell if f == READ else None for f, cell in zip(fs, cells, strict=True)]
        if not _READ.issuperset(map(type, lists)):
            _validate(history, APPEND)  # it is a read before the first append
        lists = [cell or () for cell in lists]
        size[:] = list(map(len, lists))
        cells = tuple(cell if f != READ else None for f, cell in zip(fs, cells, strict=True))
    numbers = _numbered([None, *cells, *chain.from_iterable(lists)])
    _, value, elements = np.split(numbers, [1, 1 + len(cells)])
    if over_lists:
        value = np.where(is_write, value, np.cumsum(size) - size)
    txn = np.repeat(np.arange(len(at)), list(map(len, answers)))
    key = _numbered(keys)
    names = tuple(dict(zip(key.tolist(), keys, strict=True)).values())
    return txn, key, is_write, value, size, elements, len(numbers), names, over_lists


def _numbered(values: Sequence[Any]) -> Column:
    """A number for each value, from 0 as they come. Equal values have the same; true is not 1."""
    tags = values if _PLAIN.issuperset(map(type, values)) else list(map(name_of, values))
    numbers = dict(zip(dict.fromkeys(tags), count(), strict=False))
    return np.fromiter(map(numbers.__getitem__, tags), np.int64, len(tags))


def _validate(history: History, over: str) -> None:
    """Raises Unfit for the first line that is wrong. `over` is the one kind of write that there is,
    once that is known."""
    for at in history.invoked:
        op, done = history.ops[at], history.partner[at]
        if op.f != TXN:
            raise Unfit(f"{op.f} is no transaction: the operation is called {TXN}", at)
        if op.key is not UNSET:
            named = f"key {formatting.value(op.key)}"
            raise Unfit(f"{named}: a transaction names its keys in its value", at)
        lines = [(at, op.value)]
        if done >= 0 and history.ops[done].type == OK:
            lines.append((done, history.ops[done].value))
        for line, value in lines:
            if not isinstance(value, (list, tuple)):
                raise Unfit(f"a transaction is {SHAPE}, not {formatting.value(value)}", line)
            for part in value:
                if why := _misshapen(part, over):
                    raise Unfit(why, line)
                over = over or (part[0] if part[0] != READ else "")
        if len(lines) == 2 and (why := _no_answer(op.value, lines[1][1], over)):
            raise Unfit(why, done)


def _misshapen(part: Any, over: str) -> str:
    """Why something is no part of a transaction here, or nothing."""
    if not isinstance(part, (list, tuple)) or len(part) != 3:
        return f"a part of a transaction is [f, key, value], not {formatting.value(part)}"
    if part[0] not in (READ, over or APPEND, over or WRITE):
        known = f"r and {over}" if over else "r and append, or r and w"
        return f"a transaction has {known} here, not {formatting.value(part[0])}"
    return ""


def _no_answer(asked: Sequence[Any], told: Sequence[Any], over: str) -> str:
    """Why an answer is none to what was asked, or nothing."""
    if len(asked) != len(told):
        return f"{len(told)} parts in the answer to {len(asked)} that were asked"
    for part, reply in zip(asked, told, strict=True):
        is_same = part[0] == reply[0] and part[1] == reply[1]
        if not is_same or (part[0] != READ and part[2] != reply[2]):
            return f"the answer has {formatting.value(reply)} for {formatting.value(part)}"
        if part[0] == READ and over == APPEND and type(reply[2]) not in _READ:
            return f"a read gives a list, not {formatting.value(reply[2])}"
    return ""
