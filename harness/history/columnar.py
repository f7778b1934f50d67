"""A history's lines as columns, and which line answers which."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.harness.history.integer_encoding import ABSENT, EncodedEvents, EventColumns
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, OP_TYPES, Op

INVOKE_CODE = OP_TYPES.index(INVOKE)
_OK_CODE, _FAIL_CODE, _INFO_CODE = OP_TYPES.index(OK), OP_TYPES.index(FAIL), OP_TYPES.index(INFO)

_RADIX_SORT_LIMIT = 1 << 16  # numbers that NumPy sorts in linear time


class MicroOpColumns(Struct, frozen=True):
    """The parts of transactions, one after the other, each a place in these arrays of int64: which
    `line` it stands in, what it does (`f`, a place in `f_names`), its `key`, and its `value`, a whole
    number or NULL. Of a list, the value is the place of its first element in `elements`, and `size`
    how many it has; else that is -1."""

    line: Any
    f: Any
    key: Any
    value: Any
    size: Any
    elements: Any
    f_names: tuple[str | None, ...]


class HistoryColumns(Struct, frozen=True):
    """Columns with a place for each line, arrays of int64 where nothing else is said.

    `time`; of a client's line its `process` (-1 for others), `type` (int8, its place in TYPES) and
    `f` (int32, its place in `f_names`); its value: `value_a` a whole number or NULL, and `value_b` ABSENT, or a pair
    of such; `error` (int32, its place in `errors`, of which the first stands for none), `key` or
    ABSENT, and what was observed, `observed_a` and `observed_b`, as a value is; ABSENT for nothing.
    `non_client_ops` are the lines of the nemesis and of watches; `partner` has for each line the place of
    the one that it is paired with, or -1. Lines read as columns are in the order of their times.
    Where `micro_ops` has transactions, their lines have no other value.
    """

    time: Any
    process: Any
    type: Any
    f: Any
    value_a: Any
    value_b: Any
    error: Any
    key: Any
    observed_a: Any
    observed_b: Any
    f_names: tuple[str, ...]
    errors: tuple[str | None, ...]
    non_client_ops: Mapping[int, Op]
    partner: Any
    micro_ops: MicroOpColumns | None = None

    def __len__(self) -> int:
        return len(self.time)

    def invocation_indices(self) -> Any:
        """The places of the clients' invocations."""
        return np.flatnonzero((self.type == INVOKE_CODE) & (self.process >= 0))

    def to_encoded(self) -> EncodedEvents:
        """The columns that a check of linearizability takes. They must have no `parts`."""
        types = np.where(self.process < 0, np.int8(_INFO_CODE), self.type)
        values = self.value_a, self.value_b, self.observed_a, self.observed_b
        columns = EventColumns(
            types, self.f, self.error, self.process, self.key, *values, self.partner
        )
        return EncodedEvents(columns, self.f_names, self.errors)

    def tied_times(self) -> dict[int, int]:
        """The time of each line that shares it with another."""
        firsts = (self.time[1:] == self.time[:-1]).nonzero()[0]
        times = zip(firsts.tolist(), self.time[firsts].tolist(), strict=True)
        return {line: time for first, time in times for line in (first, first + 1)}

    def has_ok(self) -> bool:
        """Whether any operation of a client was answered ok."""
        return bool(((self.type == _OK_CODE) & (self.process >= 0)).any())

    def has_keys(self) -> bool:
        """Whether every line of a client has a key."""
        return bool((self.key[self.process >= 0] != ABSENT).all())

    def count_ties(self) -> int:
        """The operations that are called at a time at which one of another process returns."""
        invocations, completions = self.invocation_indices(), self._completion_indices()
        completions = completions[self.type[completions] != _INFO_CODE]
        invocations = invocations[np.isin(self.time[invocations], self.time[completions])]
        completions = completions[np.isin(self.time[completions], self.time[invocations])]
        processes_by_time: dict[int, set[int]] = {}
        for i in completions.tolist():
            processes_by_time.setdefault(self.time[i], set()).add(self.process[i])
        return sum(
            1 for i in invocations.tolist() if processes_by_time[self.time[i]] - {self.process[i]}
        )

    def count_reused_processes(self) -> int:
        """The processes that invoke again after an answer of info."""
        invocations, infos = self.invocation_indices(), self._completion_indices()
        infos = infos[self.type[infos] == _INFO_CODE]
        first_info: dict[int, int] = {}
        for i in infos.tolist():
            first_info.setdefault(self.process[i], i)
        candidates = invocations[np.isin(self.process[invocations], self.process[infos])].tolist()
        return len({self.process[i] for i in candidates if i > first_info[self.process[i]]})

    def count_unexplained_cas_failures(self) -> int:
        """The compare-and-sets that failed and do not say why."""
        if "cas" not in self.f_names:
            return 0
        failed = (
            (self.type == _FAIL_CODE) & (self.f == self.f_names.index("cas")) & (self.process >= 0)
        )
        return int((failed & (self.error == 0) & (self.observed_a == ABSENT)).sum())

    def _completion_indices(self) -> Any:
        """The places of the answers to clients, in order."""
        return np.flatnonzero((self.type != INVOKE_CODE) & (self.process >= 0))


def pair_columns(
    process: Any, types: Any, f: Any, time: Any, non_client_ops: Mapping[int, Op]
) -> Any:
    """The place of each line's partner, or -1; None where these columns cannot be those of a
    history. harness.history.history does so line by line."""
    partner = np.full(len(process), -1, np.int64)
    lines = np.flatnonzero(process >= 0)
    processes = process[lines]
    sort_keys = (
        processes.astype(np.uint32) if processes.max(initial=0) < _RADIX_SORT_LIMIT else processes
    )
    order = np.argsort(sort_keys, kind="stable")
    lines, processes = lines[order], processes[order]
    is_invocation = types[lines] == INVOKE_CODE
    # after a call comes its process's answer, and an answer only there
    is_completion = np.zeros(len(lines), np.bool_)
    is_completion[1:] = (processes[1:] == processes[:-1]) & is_invocation[:-1]
    if (is_invocation == is_completion).any():
        return None
    positions = np.flatnonzero(is_completion)
    invocations, completions = lines[positions - 1], lines[positions]
    if (time[completions] < time[invocations]).any() or (f[completions] != f[invocations]).any():
        return None
    partner[invocations], partner[completions] = completions, invocations
    _pair_nemesis_ops(partner, non_client_ops)
    return partner


def _pair_nemesis_ops(partner: Any, non_client_ops: Mapping[int, Op]) -> None:
    """Pair the nemesis's lines: the second of an f completes the first."""
    pending: dict[str, int] = {}
    for i, op in non_client_ops.items():
        if op.process != NEMESIS:
            continue
        j = pending.pop(op.f, -1)
        if j < 0:
            pending[op.f] = i
        else:
            partner[i], partner[j] = j, i
