"""Histories of operations, and their JSON Lines format."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from io import BytesIO
from itertools import chain, islice
from operator import gt
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.base.json_errors import describe_lone_surrogate
from weaklink.harness.base.suggestions import find_misspelling
from weaklink.harness.history.nemesis_pairing import NemesisPairing
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    JSON_DECODE_ERRORS,
    NEMESIS,
    OK,
    OP_TYPES,
    WATCH,
    Op,
    OpFields,
)

if TYPE_CHECKING:
    import numpy as np

    from weaklink.harness.history.columnar import HistoryColumns
    from weaklink.harness.history.integer_encoding import EncodedEvents

COLUMNAR_MIN_BYTES = 1 << 17  # From this file size, the columnar reader is faster.
_BATCH_BYTES = 1 << 15  # Small enough for the ops of a batch to stay in the CPU cache.
_ENCODER = msgspec.json.Encoder()
_DECODER = msgspec.json.Decoder(Op)


class Call(Struct, frozen=True, gc=False):
    """One client operation.

    Attributes:
        invoke: The invocation.
        completion: The completion, or None if the operation never returned.
    """

    invoke: Op
    completion: Op | None

    @property
    def outcome(self) -> str:
        """The type of the completion: "ok", "fail" or "info". Without one, it is "info"."""
        return INFO if self.completion is None else self.completion.type

    @property
    def is_ok(self) -> bool:
        """Whether the operation certainly took effect."""
        return self.completion is not None and self.completion.type == OK

    @property
    def is_failed(self) -> bool:
        """Whether the operation certainly did not take effect."""
        return self.completion is not None and self.completion.type == FAIL

    @property
    def is_indeterminate(self) -> bool:
        """Whether the outcome is unknown: the operation may have taken effect, or still may."""
        return self.completion is None or self.completion.type == INFO

    @property
    def last_op(self) -> Op:
        """The completion, or the invocation if there is none."""
        return self.completion or self.invoke

    @property
    def end_time(self) -> Nanos:
        """The time of the completion, or of the invocation if there is none."""
        return (self.completion or self.invoke).time

    @property
    def result(self) -> Any:
        """The value of the completion, or None if there is no completion."""
        return None if self.completion is None else self.completion.value

    @property
    def served_by(self) -> str:
        """The node that responded, or else the node that was addressed, or "" if unknown."""
        for op in (self.last_op, self.invoke):
            if isinstance(op.node, str):
                return op.node
        return ""

    @property
    def position(self) -> int | None:
        """The zxid, log index or version in the completion, or None if it is not an integer."""
        position = None if self.completion is None else self.completion.position
        return position if type(position) is int else None


class History:
    """A sequence of events, in which each invocation is paired with its completion.

    Args:
        ops: The events, in the order in which they were recorded.
        node_states: The state of each node at the end of the run, if known.
        source: The file name to use in error messages.
        line_numbers: The line of each event in that file. The default is one event per line.
        is_timed: False if the source has no times. The time of each event is then its index.

    Attributes:
        ops: The events.
        node_states: The state of each node at the end of the run. Empty if unknown.
        is_timed: Whether the events have real times.
        is_time_ordered: Whether the events are sorted by time.
        columns: The events as arrays, if the columnar reader loaded them.
        encoded: The events encoded as integers, if the reader produced that form.
        assumptions: The assumptions made about information that an imported file lacks.
        possible_nulls: Words in a table that were read as text, but may be its spelling of null.
        value_format: How the file represents values: "json", "cells" for a table, or "text" for a
            table read with `--columns values=text`.
        unused_fields: The fields of an imported file that were neither used nor declared harmless.
        details: Workload-specific fields of imported events, by event index.

    Raises:
        HistoryError: If a completion has no matching invocation, or a process invokes an operation
            while its previous one is pending.
    """

    columns: HistoryColumns | None = None
    encoded: EncodedEvents | None = None
    assumptions: tuple[str, ...] = ()
    possible_nulls: tuple[str, ...] = ()
    value_format = "json"
    unused_fields: tuple[str, ...] = ()
    details: Mapping[int, Mapping[str, Any]] = MappingProxyType({})

    def __init__(
        self,
        ops: Sequence[Op],
        *,
        node_states: Mapping[NodeId, NodeState] | None = None,
        source: str = "history",
        line_numbers: Sequence[int] | None = None,
        is_timed: bool = True,
    ) -> None:
        self.ops = ops
        self.is_timed = is_timed
        self.line_numbers = line_numbers
        self.node_states: Mapping[NodeId, NodeState] = node_states or {}
        self.partner, self.invocation_indices = _pair_ops(ops, source, line_numbers)
        self.times = [op.time for op in ops]
        self.is_time_ordered = not any(map(gt, self.times, islice(self.times, 1, None)))
        if not self.is_time_ordered:
            _require_sequential_processes(self, source)

    @classmethod
    def from_columns(
        cls,
        columns: HistoryColumns,
        *,
        node_states: Mapping[NodeId, NodeState] | None = None,
        source: str = "history",
        line_numbers: Sequence[int] | None = None,
    ) -> History:
        """Create a history whose ops are reconstructed from arrays when they are needed.

        Args:
            columns: The events as arrays.
            node_states: The state of each node at the end of the run, if known.
            source: The file name to use in error messages.
            line_numbers: The line of each event in that file. The default is one event per line.

        Raises:
            HistoryError: If the events cannot be paired.
        """
        from weaklink.harness.history.lazy_ops import LazyOps

        ops = LazyOps(columns)
        if columns.partner is None:
            cls(list(ops), source=source, line_numbers=line_numbers)
            raise AssertionError("the constructor must reject events that cannot be paired")
        history = cls.__new__(cls)
        history.ops = ops
        history.columns = columns
        history.node_states = node_states or {}
        history.is_timed = columns.is_timed
        history.line_numbers = line_numbers
        history.is_time_ordered = columns.is_time_ordered()
        history.encoded = columns.to_encoded()
        return history

    def copy_annotations(self, source: History) -> None:
        """Take over what is known about a history besides its events.

        Args:
            source: The history from which this one was derived, event by event.
        """
        self.node_states = source.node_states
        self.assumptions = source.assumptions
        self.possible_nulls = source.possible_nulls
        self.value_format = source.value_format
        self.unused_fields = source.unused_fields
        self.details = source.details

    def line_number(self, index: int) -> int:
        """Return the line of an event in its file, starting at 1.

        Args:
            index: The event's index in `ops`.

        Returns:
            The line number, or `index + 1` if the history has no line numbers.
        """
        if self.line_numbers is None or not 0 <= index < len(self.line_numbers):
            return index + 1
        return self.line_numbers[index]

    @cached_property
    def partner(self) -> list[int]:
        """For each event, the index of the matching invocation or completion, or -1."""
        assert self.columns is not None
        return self.columns.partner.tolist()  # type: ignore[no-any-return]

    @cached_property
    def invocation_indices(self) -> list[int]:
        """The indices of the client invocations."""
        assert self.columns is not None
        return self.columns.invocation_indices().tolist()  # type: ignore[no-any-return]

    @cached_property
    def times(self) -> list[int]:
        """The time of each event, in nanoseconds."""
        assert self.columns is not None
        return self.columns.time.tolist()  # type: ignore[no-any-return]

    def tied_times(self) -> dict[int, int]:
        """Return `{index: time}` for the events that have the same time as another event."""
        if self.columns is not None:
            return self.columns.tied_times()
        counts = Counter(self.times)
        times = self.times if len(counts) < len(self.times) else ()
        return {index: time for index, time in enumerate(times) if counts[time] > 1}

    def __len__(self) -> int:
        return len(self.ops)

    def __iter__(self) -> Iterator[Op]:
        return iter(self.ops)

    @cached_property
    def calls(self) -> list[Call]:
        """The client operations, in order of invocation."""
        ops = self.ops
        partner = self.partner
        return [
            Call(ops[i], ops[partner[i]] if partner[i] >= 0 else None)
            for i in self.invocation_indices
        ]

    @cached_property
    def faults(self) -> list[Op]:
        """The invocations and completions of the nemesis, in order."""
        return [self.ops[i] for i in self.fault_positions]

    @cached_property
    def fault_positions(self) -> list[int]:
        """The positions in `ops` of the invocations and completions of the nemesis."""
        ops = enumerate(self.ops) if self.columns is None else self.columns.non_client_ops.items()
        return [i for i, op in ops if op.process == "nemesis"]

    def observations(self, f: str) -> list[Op]:
        """Return the recorded observations of one kind, in order.

        An observation is an event that is not part of an operation, such as a watch notification.

        Args:
            f: The kind of observation, such as "watch", "session" or "role".
        """
        return [op for op in self._observations if op.f == f]

    @cached_property
    def _observations(self) -> list[Op]:
        """All events that are neither client operations nor faults, such as role changes."""
        if self.columns is not None:
            return [op for op in self.columns.non_client_ops.values() if op.process == WATCH]
        unpaired = (self.ops[i] for i, j in enumerate(self.partner) if j < 0)
        return [op for op in unpaired if op.process == WATCH]

    @cached_property
    def time_column(self) -> np.ndarray[Any, np.dtype[np.int64]]:
        """The time of each event in nanoseconds, shape `(len(self),)`."""
        import numpy as np

        return np.array(self.times, np.int64) if self.columns is None else self.columns.time

    @cached_property
    def type_column(self) -> np.ndarray[Any, np.dtype[np.int8]]:
        """The type of each event as an index into `OP_TYPES`, shape `(len(self),)`."""
        import numpy as np

        if self.columns is not None:
            return self.columns.type  # type: ignore[no-any-return]
        code = {name: i for i, name in enumerate(OP_TYPES)}
        return np.fromiter((code[op.type] for op in self.ops), np.int8, len(self.ops))

    def op_index(self, position: int) -> int:
        """Return the number by which reports and counterexamples refer to an event.

        Args:
            position: The event's position in `ops`, or -1 for no event.

        Returns:
            The event's `index` field, or `position` if that field is not set or there is no event.
        """
        index = self.ops[position].index if position >= 0 else -1
        return index if index >= 0 else position

    @property
    def end_time(self) -> int:
        """The time of the last event in nanoseconds, or 0 for an empty history."""
        return self.ops[-1].time if self.ops else 0


def rename_operations(history: History, rename: Callable[[str], str]) -> History:
    """Return a history in which each client operation `f` is named `rename(f)`."""
    columns = history.columns
    lines = history.line_numbers
    old_names = {op.f for op in history if op.is_client} if columns is None else columns.f_names
    names = {f: rename(f) for f in old_names}
    if all(old == new for old, new in names.items()):
        return history
    if columns is None:
        ops = [replace(op, f=names[op.f]) if op.is_client else op for op in history]
        renamed = History(ops, line_numbers=lines, is_timed=history.is_timed)
    else:
        renamed = History.from_columns(columns.rename_operations(names), line_numbers=lines)
    renamed.copy_annotations(history)
    return renamed


def _pair_ops(
    ops: Sequence[Op], source: str, line_numbers: Sequence[int] | None
) -> tuple[list[int], list[int]]:
    """Pair each invocation with its completion.

    `NemesisPairing` has the rule for nemesis ops. Observations have no partner.
    The loop runs over millions of ops, so diagnosis is left to `_pairing_error`.

    Returns:
        The index of each op's partner (-1 for none), and the indices of the client invocations.
    """
    partner = [-1] * len(ops)
    invocations: list[int] = []
    pending: dict[Any, int] = {}
    nemesis_ops = NemesisPairing()
    pop_pending = pending.pop
    add_invocation = invocations.append
    for i, op in enumerate(ops):
        process = op.process
        if isinstance(process, str):
            if process == NEMESIS and (start := nemesis_ops.record(op, i)) is not None:
                partner[i] = start
                partner[start] = i
            continue
        type_ = op.type
        j = pop_pending(process, -1)
        if type_ == INVOKE:
            if j >= 0:
                raise _pairing_error(ops, source, line_numbers, i, j)
            pending[process] = i
            add_invocation(i)
            continue
        if j < 0:
            raise _pairing_error(ops, source, line_numbers, i, j)
        invocation = ops[j]
        if invocation.f != op.f or op.time < invocation.time:
            raise _pairing_error(ops, source, line_numbers, i, j)
        partner[i] = j
        partner[j] = i
    return partner, invocations


def _pairing_error(
    ops: Sequence[Op], source: str, line_numbers: Sequence[int] | None, i: int, j: int
) -> HistoryError:
    """Create the error for `ops[i]`, which breaks its process's invoke/complete alternation.

    `j` is the index of that process's pending invocation, or -1 if it has none.
    """
    op = ops[i]
    location = _op_location(source, line_numbers, i)
    if j < 0:
        return HistoryError.from_location(
            location,
            f"process {op.process} completes {op.f!r} as {op.type}, but has no pending operation",
        )
    invocation = ops[j]
    invocation_line = f"line {_op_location(source, line_numbers, j).line}"
    if op.type == INVOKE:
        return HistoryError.from_location(
            location,
            f"process {op.process} invokes {op.f!r} while its {invocation.f!r} of "
            f"{invocation_line} is pending",
        )
    if invocation.f != op.f:
        return HistoryError.from_location(
            location,
            f"process {op.process} completes {op.f!r} as {op.type}, but its pending operation "
            f"({invocation_line}) is {invocation.f!r}",
        )
    return HistoryError.from_location(
        location,
        f"{op.f!r} of process {op.process} returns at {op.time}, before it is called at "
        f"{invocation.time} ({invocation_line})",
    )


def _require_sequential_processes(history: History, source: str) -> None:
    """Raise HistoryError if two operations of one process overlap in time.

    Pairing does not detect this if the lines are not in time order.
    """
    ops = history.ops
    line_numbers = history.line_numbers
    last_completion: dict[Any, int] = {}  # The index of each process's last completion.
    for i in history.invocation_indices:
        op = ops[i]
        j = last_completion.get(op.process, i)
        if op.time < ops[j].time:
            raise HistoryError.from_location(
                _op_location(source, line_numbers, i),
                f"process {op.process} invokes {op.f!r} at {op.time}, while its {ops[j].f!r} is "
                f"pending until {ops[j].time} (line {_op_location(source, line_numbers, j).line})",
            )
        if history.partner[i] >= 0:
            last_completion[op.process] = history.partner[i]


def _op_location(source: str, line_numbers: Sequence[int] | None, i: int) -> SourceLocation:
    return SourceLocation(source, line_numbers[i] if line_numbers is not None else i + 1)


def encode_jsonl_line(op: Op) -> bytes:
    """Encode an op as one line of history.jsonl, including the newline."""
    return _ENCODER.encode(op) + b"\n"


def dump_jsonl(ops: Iterable[Op], path: Path | str) -> None:
    """Write a history as JSON Lines, in the format of a run's history.jsonl.

    Args:
        ops: The events, such as a `History` or `HistoryRecorder.ops`.
        path: The file to create or overwrite.
    """
    Path(path).write_bytes(_ENCODER.encode_lines(list(ops)))


def load_jsonl(
    path: Path | str,
    *,
    node_states: Mapping[NodeId, NodeState] | None = None,
    data: bytes | None = None,
) -> History:
    """Load a history.jsonl that Weaklink wrote. Pass `data` if the file was already read.

    Raises:
        HistoryError: If the file is invalid. The message names the file and line.
    """
    data = Path(path).read_bytes() if data is None else data
    history = try_load_columnar(data, str(path), require_native=True)
    history = history or load_line_by_line(data, str(path))
    history.node_states = node_states or {}
    return history


def is_large_file(data: bytes) -> bool:
    """Return whether a file should be stored as columns, which requires importing NumPy."""
    return len(data) >= COLUMNAR_MIN_BYTES


def try_build_columnar(
    events: Iterable[OpFields],
    source: str,
    line_numbers: Sequence[int] | None,
    *,
    split_key: bool = False,
) -> History | None:
    """Build a columnar history from the events of a file in any format.

    Args:
        events: The events, whose indices are ignored. A missing time is None.
        source: The file name to use in error messages.
        line_numbers: The line of each event. It is read only after `events` is exhausted.
        split_key: Whether the value of an event without a key is `[key, value]`.

    Returns:
        None if an event is invalid, or if processes or invocations are missing. The general loader
            then reports the error, or infers what is missing.

    Raises:
        HistoryError: If the events cannot be paired.
    """
    from weaklink.harness.history.columnar import build_columns

    columns = build_columns(events, split_key=split_key, require_native=False)
    if columns is None:
        return None
    return History.from_columns(columns, source=source, line_numbers=line_numbers)


def try_load_columnar(
    data: bytes,
    source: str,
    op_type: type[Struct] = Op,
    *,
    split_key: bool = False,
    require_native: bool = False,
) -> History | None:
    """Load a large JSON Lines file as `try_build_columnar` does. Return None for a small file.

    Each line is decoded as an `op_type`, which has the fields of `Op`. With `require_native`, every
    line must have a time, and its position as its index, as in the files that Weaklink writes.
    """
    if not is_large_file(data):
        return None
    from weaklink.harness.history.columnar import build_columns, count_newlines

    batches = map(msgspec.json.Decoder(op_type).decode_lines, _iter_line_batches(data))
    events = map(astuple, chain.from_iterable(batches))
    try:
        with gc_paused():
            columns = build_columns(events, split_key=split_key, require_native=require_native)
    except JSON_DECODE_ERRORS:
        return None
    if columns is None:
        return None
    line_numbers = _line_numbers(data, count_newlines(data), len(columns))
    if line_numbers is not None and len(line_numbers) != len(columns):
        return None  # A line does not have exactly one op.
    return History.from_columns(columns, source=source, line_numbers=line_numbers)


def _iter_line_batches(data: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(data):
        end = data.find(b"\n", start + _BATCH_BYTES) + 1 or len(data)
        yield data[start:end]
        start = end


def load_line_by_line(data: bytes, source: str) -> History:
    """Load a JSON Lines history with the general parser. Raises HistoryError.

    Every line must have all the required fields of `Op`.
    """
    with gc_paused():
        try:
            ops = _DECODER.decode_lines(data)
        except JSON_DECODE_ERRORS:
            ops = _decode_each_line(data, source)
        line_numbers = _line_numbers(data, data.count(b"\n"), len(ops))
        validate_op_types(ops, source, line_numbers)
        return History(ops, source=source, line_numbers=line_numbers)


def _line_numbers(data: bytes, newline_count: int, op_count: int) -> list[int] | None:
    """Return each op's line number, or None if no line is blank (op `i` is on line `i + 1`)."""
    line_count = newline_count
    if not data.endswith(b"\n"):
        line_count += 1
    if line_count == op_count:
        return None
    return [number for number, line in enumerate(BytesIO(data), 1) if not line.isspace()]


def _decode_each_line(data: bytes, source: str) -> list[Op]:
    """Decode the lines one at a time, so that a HistoryError can name the invalid one."""
    ops = []
    raw_lines = data.split(b"\n")
    for line_number, line in enumerate(raw_lines, 1):
        if not line.strip():
            continue
        try:
            ops.append(_DECODER.decode(line))
        except JSON_DECODE_ERRORS as error:
            is_truncated = line_number == len(raw_lines)
            raise json_decode_error(
                error, line, SourceLocation(source, line_number), is_truncated=is_truncated
            ) from None
    return ops


def json_decode_error(
    error: Exception, line: bytes, location: SourceLocation, *, is_truncated: bool = False
) -> HistoryError:
    """Convert an error from decoding a JSON line to a HistoryError.

    `is_truncated` means that this is the last line of the file and has no newline.
    """
    message = "the last line is truncated" if is_truncated else str(error)
    if isinstance(error, RecursionError):
        message = "nested too deeply"
    elif isinstance(error, msgspec.ValidationError):
        with suppress(*JSON_DECODE_ERRORS):  # The line may also be incomplete.
            fields = msgspec.json.decode(line)
            message = f"{error}{_misspelled_field_hint(str(error), fields)}"
    elif surrogate := describe_lone_surrogate(line):
        message = surrogate
    return HistoryError.from_location(
        location, f"{message}: {line[:80].decode(errors='replace')!r}"
    )


def _misspelled_field_hint(error: str, fields: Any) -> str:
    """Return a hint such as " (found `typ` instead)" for a missing-field error, or "".

    `error` is the JSON decoder's message, and `fields` are the keys of the rejected object. The
    hint names the unknown key that resembles the missing field.
    """
    _, is_missing, name = error.partition("missing required field ")
    unknown_fields = (
        [field for field in fields if field not in Op.__struct_fields__] if is_missing else []
    )
    misspelling = find_misspelling(name.strip("`"), unknown_fields)
    return f" (found `{misspelling}` instead)" if misspelling else ""


def validate_op_types(
    ops: list[Op], source: str, line_numbers: Sequence[int] | None = None
) -> list[Op]:
    """Validate the type and process of each op, and return `ops`.

    Raises:
        HistoryError: If a type is unknown, or a process is a string other than "nemesis" or
            "watch".
    """
    known = frozenset(OP_TYPES)
    if {op.type for op in ops} <= known and {type(op.process) for op in ops} == {int}:
        return ops
    for i, op in enumerate(ops):
        if op.type not in known:
            raise HistoryError.from_location(
                _op_location(source, line_numbers, i),
                f"type is {op.type!r}; it must be one of {', '.join(OP_TYPES)}",
            )
        if isinstance(op.process, str) and op.process not in (NEMESIS, WATCH):
            raise HistoryError.from_location(
                _op_location(source, line_numbers, i),
                f"process is {op.process!r}; it must be a number, {NEMESIS} or {WATCH}",
            )
    return ops
