"""A history: what clients asked, what they were told, and when."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import get_close_matches
from functools import cached_property
from itertools import islice
from operator import gt
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.base.gc_paused import gc_paused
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
)

if TYPE_CHECKING:
    import numpy as np

    from weaklink.harness.history.columnar import HistoryColumns
    from weaklink.harness.history.integer_encoding import EncodedEvents

COLUMNAR_MIN_BYTES = 1 << 17  # bytes of a file that are read as columns, which is sooner done
_ENCODER = msgspec.json.Encoder()
_DECODER = msgspec.json.Decoder(Op)


class Call(Struct, frozen=True, gc=False):
    """One operation of a client: its invocation, and its completion if there was one."""

    invoke: Op
    completion: Op | None

    @property
    def outcome(self) -> str:
        """ok, fail or info. A call that never returned is info."""
        return INFO if self.completion is None else self.completion.type

    @property
    def is_ok(self) -> bool:
        """Whether it certainly took effect."""
        return self.completion is not None and self.completion.type == OK

    @property
    def is_failed(self) -> bool:
        """Whether it certainly did not take effect."""
        return self.completion is not None and self.completion.type == FAIL

    @property
    def is_indeterminate(self) -> bool:
        """Whether it may have taken effect, or may yet."""
        return self.completion is None or self.completion.type == INFO

    @property
    def last_op(self) -> Op:
        """Its last line: the completion, or the invocation where there is none."""
        return self.completion or self.invoke

    @property
    def end_time(self) -> Nanos:
        """The time of its last line."""
        return (self.completion or self.invoke).time

    @property
    def result(self) -> Any:
        """The value of the completion; None where there is no completion."""
        return None if self.completion is None else self.completion.value

    @property
    def served_by(self) -> str:
        """The node that answered, or else the one that was asked; "" where neither is known."""
        return next((op.node for op in (self.last_op, self.invoke) if isinstance(op.node, str)), "")

    @property
    def position(self) -> int | None:
        """The zxid, log index or version in the completion; None unless it is a whole number."""
        position = None if self.completion is None else self.completion.position
        return position if type(position) is int else None


class History:
    """Ops in the order they were recorded, with each completion paired to its invocation.

    `node_states` is what each node held at the end of the run, where that is known. Where a foreign file
    has no times, `is_timed` is false and an op's time is its place in the file. Raises HistoryError,
    naming `source` and the line, where a completion has no open invocation or a process invokes
    while its last operation is open. `partner` has for each op the place of the one that it is
    paired with, or -1; `invocation_indices` the places of the clients' invocations; `times` the times of all
    ops, which are in order where `is_time_ordered` says so. `columns` are the lines as columns, where they
    were read so, and `encoded` are the lines as whole numbers, where the reader made these.
    `assumptions` says what was taken to be so where a foreign file leaves something out;
    `details` has, by the place of the op, fields that only some workloads know (readers.foreign).
    """

    columns: HistoryColumns | None = None
    encoded: EncodedEvents | None = None
    assumptions: tuple[str, ...] = ()
    value_format = "json"  # how its file has them: a table has "cells", or with --columns "text"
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
        ops: Sequence[Op],
        columns: HistoryColumns,
        is_timed: bool,
        node_states: Mapping[NodeId, NodeState] | None = None,
    ) -> History:
        """The history of lines that were read as columns, and are in order."""
        history = cls.__new__(cls)
        history.ops, history.columns, history.node_states = ops, columns, node_states or {}
        history.is_timed, history.line_numbers, history.is_time_ordered = is_timed, None, True
        history.encoded = columns.to_encoded() if columns.micro_ops is None else None
        return history

    def line_number(self, index: int) -> int:
        """The line of op `index` in its file, from 1; of what was never in a file, its place."""
        if self.line_numbers is None or not 0 <= index < len(self.line_numbers):
            return index + 1
        return self.line_numbers[index]

    @cached_property
    def partner(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.partner.tolist()  # type: ignore[no-any-return]

    @cached_property
    def invocation_indices(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.invocation_indices().tolist()  # type: ignore[no-any-return]

    @cached_property
    def times(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.time.tolist()  # type: ignore[no-any-return]

    def tied_times(self) -> dict[int, int]:
        """The time of each op that shares it with another, by its place."""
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
        """The clients' operations, by invocation."""
        ops, partner = self.ops, self.partner
        return [
            Call(ops[i], ops[partner[i]] if partner[i] >= 0 else None)
            for i in self.invocation_indices
        ]

    @cached_property
    def faults(self) -> list[Op]:
        """The nemesis's ops, invocations and completions, in order."""
        return [op for op in self.ops if op.process == "nemesis"]

    def observations(self, f: str) -> list[Op]:
        """The lines of this f that complete nothing (harness.history.op.seen), in order."""
        return [op for op in self._observations if op.f == f]

    @cached_property
    def _observations(self) -> list[Op]:
        if self.columns is not None:
            return [op for op in self.columns.non_client_ops.values() if op.process == WATCH]
        unpaired = (self.ops[i] for i, j in enumerate(self.partner) if j < 0)
        return [op for op in unpaired if op.process == WATCH]

    @cached_property
    def time_column(self) -> np.ndarray[Any, np.dtype[np.int64]]:
        """Column: the time of each op in ns, shape (len(self),)."""
        import numpy as np

        return np.array(self.times, np.int64) if self.columns is None else self.columns.time

    @cached_property
    def type_column(self) -> np.ndarray[Any, np.dtype[np.int8]]:
        """Column: each op's type as its place in harness.history.op.TYPES, shape (len(self),)."""
        import numpy as np

        if self.columns is not None:
            return self.columns.type  # type: ignore[no-any-return]
        code = {name: i for i, name in enumerate(OP_TYPES)}
        return np.fromiter((code[op.type] for op in self.ops), np.int8, len(self.ops))

    def op_index(self, position: int) -> int:
        """What the op of a line is called by: its own index, or where it has none the line (-1,
        no line, stays so)."""
        index = self.ops[position].index if position >= 0 else -1
        return index if index >= 0 else position

    @property
    def end_time(self) -> int:
        """The time of the last op in ns; 0 for an empty history."""
        return self.ops[-1].time if self.ops else 0


def _pair_ops(
    ops: Sequence[Op], source: str, line_numbers: Sequence[int] | None
) -> tuple[list[int], list[int]]:
    """For each op the place of its partner, or -1; and the places of the clients' invocations.
    Nemesis ops pair with the next op of that f; watch events have no partner. Of what a loop over
    millions of ops does, only what is wrong is looked at closely (`_pairing_error`)."""
    partner = [-1] * len(ops)
    invocations: list[int] = []
    pending: dict[Any, int] = {}
    pop_pending, add_invocation = pending.pop, invocations.append
    for i, op in enumerate(ops):
        process = op.process
        if isinstance(process, str):
            if process == NEMESIS:
                _pair_nemesis_op(partner, pending, i, op)
            continue
        type_, j = op.type, pop_pending(process, -1)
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
    """Why op i cannot follow op j, the open one of its process (-1: none is open)."""
    op, location = ops[i], _op_location(source, line_numbers, i)
    if j < 0:
        return HistoryError.from_location(
            location, f"{op.type} of {op.f!r} by process {op.process}, which has no operation open"
        )
    invocation, invocation_line = ops[j], f"line {_op_location(source, line_numbers, j).line}"
    if op.type == INVOKE:
        return HistoryError.from_location(
            location,
            f"process {op.process} invokes {op.f!r} while its {invocation.f!r} of {invocation_line} is open",
        )
    if invocation.f != op.f:
        return HistoryError.from_location(
            location,
            f"{op.type} of {op.f!r} by process {op.process}, whose open operation "
            f"({invocation_line}) is {invocation.f!r}",
        )
    return HistoryError.from_location(
        location,
        f"{op.f!r} of process {op.process} returns at {op.time}, before it is called at "
        f"{invocation.time} ({invocation_line})",
    )


def _require_sequential_processes(history: History, source: str) -> None:
    """Raises HistoryError where a process did two things at once by their times, though not by
    their lines, which are in another order."""
    ops, line_numbers = history.ops, history.line_numbers
    last_completion: dict[Any, int] = {}  # the place of each process's last completion
    for i in history.invocation_indices:
        op = ops[i]
        j = last_completion.get(op.process, i)
        if op.time < ops[j].time:
            raise HistoryError.from_location(
                _op_location(source, line_numbers, i),
                f"process {op.process} invokes {op.f!r} at {op.time}, "
                f"while its {ops[j].f!r} is open, which returns at {ops[j].time} "
                f"(line {_op_location(source, line_numbers, j).line})",
            )
        if history.partner[i] >= 0:
            last_completion[op.process] = history.partner[i]


def _pair_nemesis_op(partner: list[int], pending: dict[Any, int], i: int, op: Op) -> None:
    """Nemesis ops are info both times: the second of the same f completes the first."""
    name = ("nemesis", op.f)
    j = pending.pop(name, -1)
    if j < 0:
        pending[name] = i
    else:
        partner[i] = j
        partner[j] = i


def _op_location(source: str, line_numbers: Sequence[int] | None, i: int) -> SourceLocation:
    return SourceLocation(source, line_numbers[i] if line_numbers is not None else i + 1)


def encode_jsonl_line(op: Op) -> bytes:
    """An op as one line of history.jsonl, newline included."""
    return _ENCODER.encode(op) + b"\n"


def dump_jsonl(ops: Iterable[Op], path: Path | str) -> None:
    """Write history.jsonl."""
    Path(path).write_bytes(_ENCODER.encode_lines(list(ops)))


def load_jsonl(
    path: Path | str,
    *,
    node_states: Mapping[NodeId, NodeState] | None = None,
    data: bytes | None = None,
) -> History:
    """Read history.jsonl; raises HistoryError naming the file, the line and what is wrong.

    `data` is the file's content where the caller has read it already.
    """
    data = Path(path).read_bytes() if data is None else data
    return try_load_columnar(data, node_states, require_native=True) or load_line_by_line(
        data, str(path), node_states
    )


def try_load_columnar(
    data: bytes,
    node_states: Mapping[NodeId, NodeState] | None = None,
    *,
    require_native: bool = False,
) -> History | None:
    """The history of a long file, if it can be read as columns: see
    harness.history.formats.jsonl_columnar."""
    if len(data) < COLUMNAR_MIN_BYTES:
        return None
    from weaklink.harness.history.formats.jsonl_columnar import read_columns

    parts = read_columns(data, require_native=require_native)
    return None if parts is None else History.from_columns(*parts, node_states)


def load_line_by_line(
    data: bytes, source: str, node_states: Mapping[NodeId, NodeState] | None = None
) -> History:
    """The history of any lines that have all that ours have; raises HistoryError."""
    with gc_paused():
        try:
            ops = _DECODER.decode_lines(data)
        except JSON_DECODE_ERRORS:
            ops = _decode_each_line(data, source)
        line_numbers = _line_numbers(data, len(ops))
        validate_op_types(ops, source, line_numbers)
        return History(ops, node_states=node_states, source=source, line_numbers=line_numbers)


def _line_numbers(data: bytes, op_count: int) -> list[int] | None:
    """The line of each op, or None where there are no blank lines and so nothing to count."""
    if data.count(b"\n") + (not data.endswith(b"\n")) == op_count:
        return None
    return [number for number, line in enumerate(data.split(b"\n"), 1) if line.strip()]


def _decode_each_line(data: bytes, source: str) -> list[Op]:
    """Line by line, to name the bad one."""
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
    """What is wrong with a line of JSON, of which decoding says `error`; `is_truncated` if it is the last
    of its file, and was not ended."""
    message = "the last line is cut short" if is_truncated else str(error)
    if isinstance(error, RecursionError):
        message = "nested too deeply"
    elif isinstance(error, msgspec.ValidationError):
        with suppress(*JSON_DECODE_ERRORS):  # else it is no whole line
            fields = msgspec.json.decode(line)
            message = f"{error}{_misspelled_field_hint(str(error), fields)}"
    return HistoryError.from_location(
        location, f"{message}: {line[:80].decode(errors='replace')!r}"
    )


def _misspelled_field_hint(error: str, fields: Any) -> str:
    """Which field may be meant to be the one that is missing, as the end of a sentence."""
    _, is_missing, name = error.partition("missing required field ")
    unknown_fields = (
        [field for field in fields if field not in Op.__struct_fields__] if is_missing else []
    )
    matches = get_close_matches(name.strip("`"), unknown_fields, n=1)
    return f" (it has `{matches[0]}`)" if matches else ""


def validate_op_types(
    ops: list[Op], source: str, line_numbers: Sequence[int] | None = None
) -> list[Op]:
    """Returns the ops. Raises HistoryError where a type is none of the four, or a process is named
    that is neither the nemesis nor a watch (only numbered ones are clients)."""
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
