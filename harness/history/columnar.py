"""A columnar representation of histories, and vectorized pairing of their events."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.history.column_kernels import EventEncoder, UnsupportedEventError
from weaklink.harness.history.integer_encoding import (
    ABSENT,
    NULL,
    EncodedEvents,
    EventColumns,
    decode_value,
)
from weaklink.harness.history.nemesis_pairing import NemesisPairing
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    NEMESIS,
    OK,
    OP_TYPES,
    Op,
    OpFields,
    error_code,
)

INVOKE_CODE = OP_TYPES.index(INVOKE)
_OK_CODE = OP_TYPES.index(OK)
_FAIL_CODE = OP_TYPES.index(FAIL)
_INFO_CODE = OP_TYPES.index(INFO)

_RADIX_SORT_LIMIT = 1 << 16  # NumPy sorts 16-bit integers in linear time.
_COUNTING_BYTES = 1 << 16  # Bounds the temporary array of `count_newlines`.


class MicroOpColumns(Struct, frozen=True):
    """The micro-operations of all transactions, as arrays with one entry per micro-operation.

    Attributes:
        line: The index of the event that contains the micro-operation.
        f: The index of its function in `f_names`.
        key: The code of its key.
        value: The code of its value. For a read of a list, the index of the list in `elements`.
        size: The length of the list, or -1 for any other micro-operation.
        elements: The codes of the elements of all lists, concatenated.
        f_names: The function names.
    """

    line: Any
    f: Any
    key: Any
    value: Any
    size: Any
    elements: Any
    f_names: tuple[str, ...]


class HistoryColumns(Struct, frozen=True):
    """A history as arrays with one entry per event. Arrays are int64 unless noted.

    The columns hold every field of every op. Values have the codes of integer_encoding.py, but
    equal objects other than strings may have different codes.

    Attributes:
        time: The time in nanoseconds.
        process: The client process, or -1 for other events.
        type: The index of the type in `OP_TYPES` (int8).
        f: The index of the function in `f_names` (int32).
        value_a: The code of the value, or of the first element of a pair. ABSENT for a transaction.
        value_b: The code of the second element of a pair, the index of a transaction's first
            micro-operation, or else ABSENT.
        error: For a failure, the index of its error in `errors` (int32).
        key: The code of the key, or ABSENT.
        observed_a: For a failure, `Op.observed`, encoded like `value_a`. Otherwise ABSENT.
        observed_b: Its second element, encoded like `value_b`.
        f_names: The function names.
        errors: The error codes. The first is None, for no error.
        non_client_ops: The nemesis events and observations, by index.
        partner: The index of the matching invocation or completion, or -1. The column is None if
            the events cannot be paired.
        micro_ops: The contents of transactions.
        objects: The objects to which the codes above refer.
        extras: The codes of each optional field of `Op` that occurs, other than `key`, by name.
        extra_objects: The objects to which those codes refer.
        is_timed: False if the source has no times. The time of each event is then its index.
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
    micro_ops: MicroOpColumns
    objects: list[Any]
    extras: Mapping[str, Any]
    extra_objects: list[Any]
    is_timed: bool

    def __len__(self) -> int:
        return len(self.time)

    def invocation_indices(self) -> Any:
        """Return the indices of the client invocations."""
        return np.flatnonzero((self.type == INVOKE_CODE) & (self.process >= 0))

    def to_encoded(self) -> EncodedEvents | None:
        """Convert these arrays to the format that the linearizability checker reads.

        Returns None if the history contains transactions.
        """
        if (self.value_a == ABSENT).any():
            return None
        types = np.where(self.process < 0, np.int8(_INFO_CODE), self.type)
        values = self.value_a, self.value_b, self.observed_a, self.observed_b
        columns = EventColumns(
            types, self.f, self.error, self.process, self.key, *values, self.partner
        )
        return EncodedEvents(columns, self.f_names, self.errors, self.objects)

    def rename_operations(self, names: Mapping[str, str]) -> HistoryColumns:
        """Return a copy in which each client function `f` is called `names[f]`."""
        codes = {name: code for code, name in enumerate(dict.fromkeys(names.values()))}
        new_codes = np.array([codes[names[f]] for f in self.f_names], np.int32)
        return replace(self, f=new_codes[self.f], f_names=tuple(codes))

    def is_time_ordered(self) -> bool:
        """Return whether the events are sorted by time."""
        return bool((self.time[1:] >= self.time[:-1]).all())

    def tied_times(self) -> dict[int, int]:
        """Return `{index: time}` for the events that have the same time as another event."""
        times = self.time if self.is_time_ordered() else np.sort(self.time, kind="stable")
        repeated = times[1:][times[1:] == times[:-1]]
        if len(repeated) == 0:
            return {}
        tied = np.flatnonzero(np.isin(self.time, repeated))
        return dict(zip(tied.tolist(), self.time[tied].tolist(), strict=True))

    def has_ok(self) -> bool:
        """Return whether any client operation completed ok."""
        return bool(((self.type == _OK_CODE) & (self.process >= 0)).any())

    def has_values(self) -> bool:
        """Return whether any client event has a value other than null."""
        return bool((self.value_a != NULL).any() or (self.value_b != ABSENT).any())

    def count_ties(self) -> int:
        """Count the invocations that coincide with another process's ok or fail completion."""
        invocations = self.invocation_indices()
        completions = self._completion_indices()
        completions = completions[self.type[completions] != _INFO_CODE]
        completions = completions[np.argsort(self.time[completions], kind="stable")]
        times = self.time[completions]
        processes = self.process[completions]
        # The completions at the time of an invocation are those from `first` to `last`.
        first = np.searchsorted(times, self.time[invocations], "left")
        last = np.searchsorted(times, self.time[invocations], "right") - 1
        is_tied = first <= last
        invocations = invocations[is_tied]
        first = first[is_tied]
        last = last[is_tied]
        process_changes = np.cumsum(processes != np.roll(processes, 1))
        has_several_processes = process_changes[first] != process_changes[last]
        return int((has_several_processes | (processes[first] != self.process[invocations])).sum())

    def count_reused_processes(self) -> int:
        """Count the processes that invoke another operation after an info completion."""
        invocations = self.invocation_indices()
        infos = self._completion_indices()
        infos = infos[self.type[infos] == _INFO_CODE]
        first_info: dict[int, int] = {}
        for i in infos.tolist():
            first_info.setdefault(self.process[i], i)
        candidates = invocations[np.isin(self.process[invocations], self.process[infos])].tolist()
        return len({self.process[i] for i in candidates if i > first_info[self.process[i]]})

    def count_cas_failures(self) -> Counter[tuple[str | None, bool]]:
        """Count the failed compare-and-sets by error, and by whether they observed a value."""
        if "cas" not in self.f_names:
            return Counter()
        failed = (
            (self.type == _FAIL_CODE) & (self.f == self.f_names.index("cas")) & (self.process >= 0)
        )
        errors = [self.errors[index] for index in self.error[failed].tolist()]
        has_observed = (self.observed_a != ABSENT)[failed].tolist()
        return Counter(zip(errors, has_observed, strict=True))

    def _completion_indices(self) -> Any:
        return np.flatnonzero((self.type != INVOKE_CODE) & (self.process >= 0))


def build_columns(
    events: Iterable[OpFields], *, split_key: bool, require_native: bool
) -> HistoryColumns | None:
    """Store events as columns, numbering them in order. See `history.try_build_columnar`."""
    encoder = EventEncoder(split_key)
    try:
        encoder.add_events(events)
    except UnsupportedEventError:
        return None
    fields = _to_numpy(encoder.finish())
    fields |= {"type": fields["type"].astype(np.int8), "f": fields["f"].astype(np.int32)}
    time = fields["time"]
    process = fields["process"]
    types = fields["type"]
    if require_native and (not encoder.is_numbered or (time < 0).any()):
        return None

    # A missing time is -1, and so is the process of an event that has no client.
    is_timed = bool(((time >= 0) & (process >= 0)).any())
    lacks_times = is_timed and ((time < 0) & (process >= 0)).any()
    if lacks_times or not ((types == INVOKE_CODE) & (process >= 0)).any():
        return None
    if is_timed and not require_native:
        for i in np.flatnonzero(time < 0).tolist():
            time[i] = time[i - 1] if i else time[np.argmax(process >= 0)]
        is_timed = len(time) <= 2 or bool((time != time[0]).any())
    if not is_timed:
        time[:] = np.arange(len(time))

    non_client_ops = {
        i: Op(i, int(time[i]), *event[2:]) for i, event in encoder.non_client_events.items()
    }
    error, errors = _encode_failures(types, fields["extras"].get("error"), fields["extra_objects"])
    return HistoryColumns(
        error=error,
        errors=errors,
        non_client_ops=non_client_ops,
        partner=_pair_columns(process, types, fields["f"], time, non_client_ops),
        micro_ops=MicroOpColumns(**fields.pop("micro_ops")),
        is_timed=is_timed,
        **fields,
    )


def count_newlines(data: bytes) -> int:
    """Count the newlines of a large file, about five times as fast as `bytes.count`."""
    characters = np.frombuffer(data, np.uint8)
    starts = range(0, len(data), _COUNTING_BYTES)
    chunks = (characters[start : start + _COUNTING_BYTES] for start in starts)
    return sum(int(np.count_nonzero(chunk == ord("\n"))) for chunk in chunks)


def _to_numpy(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _to_numpy(member) for name, member in value.items()}
    return np.frombuffer(value, np.int64) if isinstance(value, array) else value


def _encode_failures(
    types: Any, codes: Any, objects: list[Any]
) -> tuple[Any, tuple[str | None, ...]]:
    """Return `HistoryColumns.error` and `errors`, given the codes of the field `error`, if any."""
    column = np.zeros(len(types), np.int32)
    errors: dict[str | None, int] = {None: 0}
    if codes is not None:
        rows = np.flatnonzero((types == _FAIL_CODE) & (codes != ABSENT))
        failures = codes[rows].tolist()
        indices = {}
        for code in dict.fromkeys(failures):
            name = error_code(decode_value(code, ABSENT, objects))
            name = name if isinstance(name, str | None) else ""
            indices[code] = errors.setdefault(name, len(errors))
        column[rows] = list(map(indices.__getitem__, failures))
    return column, tuple(errors)


def _pair_columns(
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
        processes.astype(np.uint16) if processes.max(initial=0) < _RADIX_SORT_LIMIT else processes
    )
    order = np.argsort(sort_keys, kind="stable")
    lines = lines[order]
    processes = processes[order]
    is_invocation = types[lines] == INVOKE_CODE
    # Within a process, invocations and completions must alternate.
    is_completion = np.zeros(len(lines), np.bool_)
    is_completion[1:] = (processes[1:] == processes[:-1]) & is_invocation[:-1]
    if (is_invocation == is_completion).any():
        return None
    positions = np.flatnonzero(is_completion)
    invocations = lines[positions - 1]
    completions = lines[positions]
    goes_back = (processes[1:] == processes[:-1]) & (np.diff(time[lines]) < 0)
    if goes_back.any() or (f[completions] != f[invocations]).any():
        return None
    partner[invocations] = completions
    partner[completions] = invocations
    _pair_nemesis_ops(partner, non_client_ops)
    return partner


def _pair_nemesis_ops(partner: Any, non_client_ops: Mapping[int, Op]) -> None:
    """Match each nemesis invocation with its completion.

    Each event's index is stored at the other's position in the array `partner`.
    """
    pairing = NemesisPairing()
    for i, op in non_client_ops.items():
        if op.process == NEMESIS and (j := pairing.record(op, i)) is not None:
            partner[i] = j
            partner[j] = i
