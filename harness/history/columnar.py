"""A history's lines as columns, and which line answers which."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.harness.history.interning import ABSENT, CodedLines, Lines
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, TYPES, Op

INVOKED = TYPES.index(INVOKE)
_OK, _FAIL, _INFO = TYPES.index(OK), TYPES.index(FAIL), TYPES.index(INFO)

_RADIX = 1 << 16  # numbers that NumPy sorts in linear time


class PartColumns(Struct, frozen=True):
    """The parts of transactions, one after the other, each a place in these arrays of int64: which
    `line` it stands in, what it does (`f`, a place in `fs`), its `key`, and its `value`, a whole
    number or NULL. Of a list, the value is the place of its first element in `elements`, and `size`
    how many it has; else that is -1."""

    line: Any
    f: Any
    key: Any
    value: Any
    size: Any
    elements: Any
    fs: tuple[str | None, ...]


class HistoryColumns(Struct, frozen=True):
    """Columns with a place for each line, arrays of int64 where nothing else is said.

    `time`; of a client's line its `process` (-1 for others), `type` (int8, its place in TYPES) and
    `f` (int32, its place in `fs`); its value: `a` a whole number or NULL, and `b` ABSENT, or a pair
    of such; `error` (int32, its place in `errors`, of which the first stands for none), `key` or
    ABSENT, and what was observed, `seen_a` and `seen_b`, as a value is; ABSENT for nothing.
    `others` are the lines of the nemesis and of watches; `partner` has for each line the place of
    the one that it is paired with, or -1. Lines read as columns are in the order of their times.
    Where `parts` has transactions, their lines have no other value.
    """

    time: Any
    process: Any
    type: Any
    f: Any
    a: Any
    b: Any
    error: Any
    key: Any
    seen_a: Any
    seen_b: Any
    fs: tuple[str, ...]
    errors: tuple[str | None, ...]
    others: Mapping[int, Op]
    partner: Any
    parts: PartColumns | None = None

    def __len__(self) -> int:
        return len(self.time)

    def invoked(self) -> Any:
        """The places of the clients' invocations."""
        return np.flatnonzero((self.type == INVOKED) & (self.process >= 0))

    def coded(self) -> CodedLines:
        """The columns that a check of linearizability takes. They must have no `parts`."""
        types = np.where(self.process < 0, np.int8(_INFO), self.type)
        values = self.a, self.b, self.seen_a, self.seen_b
        lines = Lines(types, self.f, self.error, self.process, self.key, *values, self.partner)
        return CodedLines(lines, self.fs, self.errors)

    def tied(self) -> dict[int, int]:
        """The time of each line that shares it with another."""
        firsts = (self.time[1:] == self.time[:-1]).nonzero()[0]
        times = zip(firsts.tolist(), self.time[firsts].tolist(), strict=True)
        return {line: time for first, time in times for line in (first, first + 1)}

    def has_ok(self) -> bool:
        """Whether any operation of a client was answered ok."""
        return bool(((self.type == _OK) & (self.process >= 0)).any())

    def has_keys(self) -> bool:
        """Whether every line of a client has a key."""
        return bool((self.key[self.process >= 0] != ABSENT).all())

    def ties(self) -> int:
        """The operations that are called at a time at which one of another process returns."""
        called, ended = self.invoked(), self._answered()
        ended = ended[self.type[ended] != _INFO]
        called = called[np.isin(self.time[called], self.time[ended])]
        ended = ended[np.isin(self.time[ended], self.time[called])]
        by: dict[int, set[int]] = {}
        for i in ended.tolist():
            by.setdefault(self.time[i], set()).add(self.process[i])
        return sum(1 for i in called.tolist() if by[self.time[i]] - {self.process[i]})

    def gone_on(self) -> int:
        """The processes that invoke again after an answer of info."""
        called, lost = self.invoked(), self._answered()
        lost = lost[self.type[lost] == _INFO]
        first: dict[int, int] = {}
        for i in lost.tolist():
            first.setdefault(self.process[i], i)
        again = called[np.isin(self.process[called], self.process[lost])].tolist()
        return len({self.process[i] for i in again if i > first[self.process[i]]})

    def silent(self) -> int:
        """The compare-and-sets that failed and do not say why."""
        if "cas" not in self.fs:
            return 0
        failed = (self.type == _FAIL) & (self.f == self.fs.index("cas")) & (self.process >= 0)
        return int((failed & (self.error == 0) & (self.seen_a == ABSENT)).sum())

    def _answered(self) -> Any:
        """The places of the answers to clients, in order."""
        return np.flatnonzero((self.type != INVOKED) & (self.process >= 0))


def pair(process: Any, types: Any, f: Any, time: Any, others: Mapping[int, Op]) -> Any:
    """The place of each line's partner, or -1; None where these columns cannot be those of a
    history. harness.history.history does so line by line."""
    partner = np.full(len(process), -1, np.int64)
    lines = np.flatnonzero(process >= 0)
    processes = process[lines]
    narrow = processes.astype(np.uint32) if processes.max(initial=0) < _RADIX else processes
    order = np.argsort(narrow, kind="stable")
    lines, processes = lines[order], processes[order]
    is_call = types[lines] == INVOKED
    # after a call comes its process's answer, and an answer only there
    is_answer = np.zeros(len(lines), np.bool_)
    is_answer[1:] = (processes[1:] == processes[:-1]) & is_call[:-1]
    if (is_call == is_answer).any():
        return None
    answers = np.flatnonzero(is_answer)
    called, answered = lines[answers - 1], lines[answers]
    if (time[answered] < time[called]).any() or (f[answered] != f[called]).any():
        return None
    partner[called], partner[answered] = answered, called
    _pair_faults(partner, others)
    return partner


def _pair_faults(partner: Any, others: Mapping[int, Op]) -> None:
    """Pair the nemesis's lines: the second of an f completes the first."""
    open_: dict[str, int] = {}
    for i, op in others.items():
        if op.process != NEMESIS:
            continue
        j = open_.pop(op.f, -1)
        if j < 0:
            open_[op.f] = i
        else:
            partner[i], partner[j] = j, i
