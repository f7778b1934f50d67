"""A columnar representation of histories, and vectorized pairing of their events."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec import Struct

from weaklink.harness.history.integer_encoding import ABSENT, EncodedEvents, EventColumns
from weaklink.harness.history.nemesis_pairing import NemesisPairing
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, OP_TYPES, Op

INVOKE_CODE = OP_TYPES.index(INVOKE)
_OK_CODE, _FAIL_CODE, _INFO_CODE = OP_TYPES.index(OK), OP_TYPES.index(FAIL), OP_TYPES.index(INFO)

_RADIX_SORT_LIMIT = 1 << 16  # NumPy sorts 16-bit integers in linear time.


class MicroOpColumns(Struct, frozen=True):
    """The micro-operations of all transactions, as arrays with one entry per micro-operation.

    Attributes:
        line: The index of the event that contains the micro-operation.
        f: The index of its function in `f_names`.
        key: Its key.
        value: An integer or NULL. For a list, the index of its first element in `elements`.
        size: The length of the list, or -1 if the value is not a list.
        elements: The elements of all lists, concatenated.
        f_names: The function names.
    """

    line: Any
    f: Any
    key: Any
    value: Any
    size: Any
    elements: Any
    f_names: tuple[str | None, ...]


class HistoryColumns(Struct, frozen=True):
    """A history as arrays with one entry per event. Arrays are int64 unless noted.

    The events are in time order.

    Attributes:
        time: The time in nanoseconds.
        process: The client process, or -1 for other events.
        type: The index of the type in `OP_TYPES` (int8).
        f: The index of the function in `f_names` (int32).
        value_a: The value, or the first element of a pair: an integer or NULL.
        value_b: The second element of a pair, or ABSENT.
        error: The index of the error in `errors` (int32).
        key: The key, or ABSENT.
        observed_a: `Op.observed`, encoded like `value_a`, or ABSENT.
        observed_b: Its second element, encoded like `value_b`.
        f_names: The function names.
        errors: The error codes. The first is None, for no error.
        non_client_ops: The nemesis events and observations, by index.
        partner: The index of the matching invocation or completion, or -1.
        micro_ops: The contents of transactions, if any. Their events have no other value.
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
        """Return the indices of the client invocations."""
        return np.flatnonzero((self.type == INVOKE_CODE) & (self.process >= 0))

    def to_encoded(self) -> EncodedEvents:
        """Convert these arrays to the format that the linearizability checker reads.

        The history must not contain transactions; that is, `micro_ops` must be None.
        """
        types = np.where(self.process < 0, np.int8(_INFO_CODE), self.type)
        values = self.value_a, self.value_b, self.observed_a, self.observed_b
        columns = EventColumns(
            types, self.f, self.error, self.process, self.key, *values, self.partner
        )
        return EncodedEvents(columns, self.f_names, self.errors)

    def tied_times(self) -> dict[int, int]:
        """Return `{index: time}` for the events that have the same time as another event."""
        firsts = (self.time[1:] == self.time[:-1]).nonzero()[0]
        times = zip(firsts.tolist(), self.time[firsts].tolist(), strict=True)
        return {line: time for first, time in times for line in (first, first + 1)}

    def has_ok(self) -> bool:
        """Return whether any client operation completed ok."""
        return bool(((self.type == _OK_CODE) & (self.process >= 0)).any())

    def has_keys(self) -> bool:
        """Return whether every client event has a key."""
        return bool((self.key[self.process >= 0] != ABSENT).all())

    def count_ties(self) -> int:
        """Count the invocations that coincide with another process's ok or fail completion."""
        invocations, completions = self.invocation_indices(), self._completion_indices()
        completions = completions[self.type[completions] != _INFO_CODE]
        times, processes = self.time[completions], self.process[completions]
        # The completions at the time of an invocation are those from `first` to `last`.
        first = np.searchsorted(times, self.time[invocations], "left")
        last = np.searchsorted(times, self.time[invocations], "right") - 1
        is_tied = first <= last
        invocations, first, last = invocations[is_tied], first[is_tied], last[is_tied]
        process_changes = np.cumsum(processes != np.roll(processes, 1))
        has_several_processes = process_changes[first] != process_changes[last]
        return int((has_several_processes | (processes[first] != self.process[invocations])).sum())

    def count_reused_processes(self) -> int:
        """Count the processes that invoke another operation after an info completion."""
        invocations, infos = self.invocation_indices(), self._completion_indices()
        infos = infos[self.type[infos] == _INFO_CODE]
        first_info: dict[int, int] = {}
        for i in infos.tolist():
            first_info.setdefault(self.process[i], i)
        candidates = invocations[np.isin(self.process[invocations], self.process[infos])].tolist()
        return len({self.process[i] for i in candidates if i > first_info[self.process[i]]})

    def count_unexplained_cas_failures(self) -> int:
        """Count the failed compare-and-sets that have neither an error nor an observed value."""
        if "cas" not in self.f_names:
            return 0
        failed = (
            (self.type == _FAIL_CODE) & (self.f == self.f_names.index("cas")) & (self.process >= 0)
        )
        return int((failed & (self.error == 0) & (self.observed_a == ABSENT)).sum())

    def _completion_indices(self) -> Any:
        return np.flatnonzero((self.type != INVOKE_CODE) & (self.process >= 0))


def pair_columns(
    process: Any, types: Any, f: Any, time: Any, non_client_ops: Mapping[int, Op]
) -> Any:
    """Match each invocation with its completion, given NumPy arrays with one entry per event.

    This is the vectorized form of `history._pair_ops`. `process`, `types`, `f` and `time` hold
    those fields of the events as integers. `non_client_ops` has the nemesis events and
    observations, by index.

    Returns:
        An array with the index of each event's matching event (-1 for none), or None if the history
            is malformed.
    """
    partner = np.full(len(process), -1, np.int64)
    lines = np.flatnonzero(process >= 0)
    processes = process[lines]
    sort_keys = (
        processes.astype(np.uint32) if processes.max(initial=0) < _RADIX_SORT_LIMIT else processes
    )
    order = np.argsort(sort_keys, kind="stable")
    lines, processes = lines[order], processes[order]
    is_invocation = types[lines] == INVOKE_CODE
    # Within a process, invocations and completions must alternate.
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
    """Match each nemesis invocation with its completion.

    Each event's index is stored at the other's position in the array `partner`.
    """
    pairing = NemesisPairing()
    for i, op in non_client_ops.items():
        if op.process == NEMESIS and (j := pairing.record(op, i)) is not None:
            partner[i], partner[j] = j, i
