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
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import (
    FAIL,
    INFO,
    INVOKE,
    NEMESIS,
    OK,
    TYPES,
    UNREADABLE,
    WATCH,
    Op,
)

if TYPE_CHECKING:
    import numpy as np

    from weaklink.harness.history.columnar import HistoryColumns
    from weaklink.harness.history.interning import CodedLines

LONG = 1 << 17  # bytes of a file that are read as columns, which is sooner done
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
    def is_unsure(self) -> bool:
        """Whether it may have taken effect, or may yet."""
        return self.completion is None or self.completion.type == INFO

    @property
    def last(self) -> Op:
        """Its last line: the completion, or the invocation where there is none."""
        return self.completion or self.invoke

    @property
    def end(self) -> Nanos:
        """The time of its last line."""
        return (self.completion or self.invoke).time

    @property
    def result(self) -> Any:
        """The value of the completion; None where there is no completion."""
        return None if self.completion is None else self.completion.value

    @property
    def served_by(self) -> str:
        """The node that answered, or else the one that was asked; "" where neither is known."""
        return next((op.node for op in (self.last, self.invoke) if isinstance(op.node, str)), "")

    @property
    def position(self) -> int | None:
        """The zxid, log index or version in the completion; None unless it is a whole number."""
        position = None if self.completion is None else self.completion.position
        return position if type(position) is int else None


class History:
    """Ops in the order they were recorded, with each completion paired to its invocation.

    `dumps` is what each node held at the end of the run, where that is known. Where a foreign file
    has no times, `timed` is false and an op's time is its place in the file. Raises HistoryError,
    naming `source` and the line, where a completion has no open invocation or a process invokes
    while its last operation is open. `partner` has for each op the place of the one that it is
    paired with, or -1; `invoked` the places of the clients' invocations; `times` the times of all
    ops, which are in order where `in_order` says so. `columns` are the lines as columns, where they
    were read so, and `coded` are the lines as whole numbers, where the reader made these.
    `taken` says what was taken to be so where a foreign file leaves something out;
    `details` has, by the place of the op, fields that only some workloads know (readers.foreign).
    """

    columns: HistoryColumns | None = None
    coded: CodedLines | None = None
    taken: tuple[str, ...] = ()
    values = "json"  # how its file has them: a table has "cells", or with --columns "text"
    details: Mapping[int, Mapping[str, Any]] = MappingProxyType({})

    def __init__(
        self,
        ops: Sequence[Op],
        *,
        dumps: Mapping[NodeId, Dump] | None = None,
        source: str = "history",
        lines: Sequence[int] | None = None,
        timed: bool = True,
    ) -> None:
        self.ops = ops
        self.timed = timed
        self.lines = lines
        self.dumps: Mapping[NodeId, Dump] = dumps or {}
        self.partner, self.invoked = _pair(ops, source, lines)
        self.times = [op.time for op in ops]
        self.in_order = not any(map(gt, self.times, islice(self.times, 1, None)))
        if not self.in_order:
            _ask_one_at_a_time(self, source)

    @classmethod
    def of(
        cls,
        ops: Sequence[Op],
        columns: HistoryColumns,
        timed: bool,
        dumps: Mapping[NodeId, Dump] | None = None,
    ) -> History:
        """The history of lines that were read as columns, and are in order."""
        history = cls.__new__(cls)
        history.ops, history.columns, history.dumps = ops, columns, dumps or {}
        history.timed, history.lines, history.in_order = timed, None, True
        history.coded = columns.coded() if columns.parts is None else None
        return history

    def line(self, at: int) -> int:
        """The line of op `at` in its file, from 1; of what was never in a file, its place."""
        if self.lines is None or not 0 <= at < len(self.lines):
            return at + 1
        return self.lines[at]

    @cached_property
    def partner(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.partner.tolist()  # type: ignore[no-any-return]

    @cached_property
    def invoked(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.invoked().tolist()  # type: ignore[no-any-return]

    @cached_property
    def times(self) -> list[int]:
        """See the class; made here only of columns."""
        assert self.columns is not None
        return self.columns.time.tolist()  # type: ignore[no-any-return]

    def tied(self) -> dict[int, int]:
        """The time of each op that shares it with another, by its place."""
        if self.columns is not None:
            return self.columns.tied()
        count = Counter(self.times)
        times = self.times if len(count) < len(self.times) else ()
        return {place: time for place, time in enumerate(times) if count[time] > 1}

    def __len__(self) -> int:
        return len(self.ops)

    def __iter__(self) -> Iterator[Op]:
        return iter(self.ops)

    @cached_property
    def calls(self) -> list[Call]:
        """The clients' operations, by invocation."""
        ops, partner = self.ops, self.partner
        return [Call(ops[i], ops[partner[i]] if partner[i] >= 0 else None) for i in self.invoked]

    @cached_property
    def faults(self) -> list[Op]:
        """The nemesis's ops, invocations and completions, in order."""
        return [op for op in self.ops if op.process == "nemesis"]

    def watched(self, f: str) -> list[Op]:
        """The lines of this f that complete nothing (harness.history.op.seen), in order."""
        return [op for op in self._watched if op.f == f]

    @cached_property
    def _watched(self) -> list[Op]:
        if self.columns is not None:
            return [op for op in self.columns.others.values() if op.process == WATCH]
        unpaired = (self.ops[i] for i, j in enumerate(self.partner) if j < 0)
        return [op for op in unpaired if op.process == WATCH]

    @cached_property
    def time(self) -> np.ndarray[Any, np.dtype[np.int64]]:
        """Column: the time of each op in ns, shape (len(self),)."""
        import numpy as np

        return np.array(self.times, np.int64) if self.columns is None else self.columns.time

    @cached_property
    def type_code(self) -> np.ndarray[Any, np.dtype[np.int8]]:
        """Column: each op's type as its place in harness.history.op.TYPES, shape (len(self),)."""
        import numpy as np

        if self.columns is not None:
            return self.columns.type  # type: ignore[no-any-return]
        code = {name: i for i, name in enumerate(TYPES)}
        return np.fromiter((code[op.type] for op in self.ops), np.int8, len(self.ops))

    def index(self, line: int) -> int:
        """What the op of a line is called by: its own index, or where it has none the line (-1,
        no line, stays so)."""
        index = self.ops[line].index if line >= 0 else -1
        return index if index >= 0 else line

    @property
    def end(self) -> int:
        """The time of the last op in ns; 0 for an empty history."""
        return self.ops[-1].time if self.ops else 0


def _pair(
    ops: Sequence[Op], source: str, lines: Sequence[int] | None
) -> tuple[list[int], list[int]]:
    """For each op the place of its partner, or -1; and the places of the clients' invocations.
    Nemesis ops pair with the next op of that f; watch events have no partner. Of what a loop over
    millions of ops does, only what is wrong is looked at closely (`_wrong`)."""
    partner = [-1] * len(ops)
    invoked: list[int] = []
    open_: dict[Any, int] = {}
    take, add = open_.pop, invoked.append
    for i, op in enumerate(ops):
        process = op.process
        if isinstance(process, str):
            if process == NEMESIS:
                _pair_fault(partner, open_, i, op)
            continue
        type_, j = op.type, take(process, -1)
        if type_ == INVOKE:
            if j >= 0:
                raise _wrong(ops, source, lines, i, j)
            open_[process] = i
            add(i)
            continue
        if j < 0:
            raise _wrong(ops, source, lines, i, j)
        call = ops[j]
        if call.f != op.f or op.time < call.time:
            raise _wrong(ops, source, lines, i, j)
        partner[i] = j
        partner[j] = i
    return partner, invoked


def _wrong(
    ops: Sequence[Op], source: str, lines: Sequence[int] | None, i: int, j: int
) -> HistoryError:
    """Why op i cannot follow op j, the open one of its process (-1: none is open)."""
    op, place = ops[i], _location(source, lines, i)
    if j < 0:
        return HistoryError.at(
            place, f"{op.type} of {op.f!r} by process {op.process}, which has no operation open"
        )
    call, its_place = ops[j], f"line {_location(source, lines, j).line}"
    if op.type == INVOKE:
        return HistoryError.at(
            place,
            f"process {op.process} invokes {op.f!r} while its {call.f!r} of {its_place} is open",
        )
    if call.f != op.f:
        return HistoryError.at(
            place,
            f"{op.type} of {op.f!r} by process {op.process}, whose open operation "
            f"({its_place}) is {call.f!r}",
        )
    return HistoryError.at(
        place,
        f"{op.f!r} of process {op.process} returns at {op.time}, before it is called at "
        f"{call.time} ({its_place})",
    )


def _ask_one_at_a_time(history: History, source: str) -> None:
    """Raises HistoryError where a process did two things at once by their times, though not by
    their lines, which are in another order."""
    ops, lines = history.ops, history.lines
    last: dict[Any, int] = {}  # the place of each process's last completion
    for i in history.invoked:
        op = ops[i]
        j = last.get(op.process, i)
        if op.time < ops[j].time:
            raise HistoryError.at(
                _location(source, lines, i),
                f"process {op.process} invokes {op.f!r} at {op.time}, "
                f"while its {ops[j].f!r} is open, which returns at {ops[j].time} "
                f"(line {_location(source, lines, j).line})",
            )
        if history.partner[i] >= 0:
            last[op.process] = history.partner[i]


def _pair_fault(partner: list[int], open_: dict[Any, int], i: int, op: Op) -> None:
    """Nemesis ops are info both times: the second of the same f completes the first."""
    name = ("nemesis", op.f)
    j = open_.pop(name, -1)
    if j < 0:
        open_[name] = i
    else:
        partner[i] = j
        partner[j] = i


def _location(source: str, lines: Sequence[int] | None, i: int) -> SourceLocation:
    return SourceLocation(source, lines[i] if lines is not None else i + 1)


def encode(op: Op) -> bytes:
    """An op as one line of history.jsonl, newline included."""
    return _ENCODER.encode(op) + b"\n"


def dump_jsonl(ops: Iterable[Op], path: Path | str) -> None:
    """Write history.jsonl."""
    Path(path).write_bytes(_ENCODER.encode_lines(list(ops)))


def load_jsonl(
    path: Path | str, *, dumps: Mapping[NodeId, Dump] | None = None, data: bytes | None = None
) -> History:
    """Read history.jsonl; raises HistoryError naming the file, the line and what is wrong.

    `data` is the file's content where the caller has read it already.
    """
    data = Path(path).read_bytes() if data is None else data
    return by_columns(data, dumps, whole=True) or by_lines(data, str(path), dumps)


def by_columns(
    data: bytes, dumps: Mapping[NodeId, Dump] | None = None, *, whole: bool = False
) -> History | None:
    """The history of a long file, if it can be read as columns: see
    harness.history.formats.jsonl_columnar."""
    if len(data) < LONG:
        return None
    from weaklink.harness.history.formats.jsonl_columnar import read

    parts = read(data, whole=whole)
    return None if parts is None else History.of(*parts, dumps)


def by_lines(data: bytes, source: str, dumps: Mapping[NodeId, Dump] | None = None) -> History:
    """The history of any lines that have all that ours have; raises HistoryError."""
    with gc_paused():
        try:
            ops = _DECODER.decode_lines(data)
        except UNREADABLE:
            ops = _decode_slowly(data, source)
        lines = _line_numbers(data, len(ops))
        check_types(ops, source, lines)
        return History(ops, dumps=dumps, source=source, lines=lines)


def _line_numbers(data: bytes, ops: int) -> list[int] | None:
    """The line of each op, or None where there are no blank lines and so nothing to count."""
    if data.count(b"\n") + (not data.endswith(b"\n")) == ops:
        return None
    return [number for number, line in enumerate(data.split(b"\n"), 1) if line.strip()]


def _decode_slowly(data: bytes, source: str) -> list[Op]:
    """Line by line, to name the bad one."""
    ops = []
    lines = data.split(b"\n")
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            ops.append(_DECODER.decode(line))
        except UNREADABLE as error:
            is_cut = number == len(lines)
            raise unreadable(error, line, SourceLocation(source, number), is_cut=is_cut) from None
    return ops


def unreadable(
    error: Exception, line: bytes, place: SourceLocation, *, is_cut: bool = False
) -> HistoryError:
    """What is wrong with a line of JSON, of which decoding says `error`; `is_cut` if it is the last
    of its file, and was not ended."""
    what = "the last line is cut short" if is_cut else str(error)
    if isinstance(error, RecursionError):
        what = "nested too deeply"
    elif isinstance(error, msgspec.ValidationError):
        with suppress(*UNREADABLE):  # else it is no whole line
            fields = msgspec.json.decode(line)
            what = f"{error}{_misspelt(str(error), fields)}"
    return HistoryError.at(place, f"{what}: {line[:80].decode(errors='replace')!r}")


def _misspelt(error: str, fields: Any) -> str:
    """Which field may be meant to be the one that is missing, as the end of a sentence."""
    _, is_missing, name = error.partition("missing required field ")
    others = [field for field in fields if field not in Op.__struct_fields__] if is_missing else []
    close = get_close_matches(name.strip("`"), others, n=1)
    return f" (it has `{close[0]}`)" if close else ""


def check_types(ops: list[Op], source: str, lines: Sequence[int] | None = None) -> list[Op]:
    """Returns the ops. Raises HistoryError where a type is none of the four, or a process is named
    that is neither the nemesis nor a watch (only numbered ones are clients)."""
    known = frozenset(TYPES)
    if {op.type for op in ops} <= known and {type(op.process) for op in ops} == {int}:
        return ops
    for i, op in enumerate(ops):
        if op.type not in known:
            raise HistoryError.at(
                _location(source, lines, i),
                f"type is {op.type!r}; it must be one of {', '.join(TYPES)}",
            )
        if isinstance(op.process, str) and op.process not in (NEMESIS, WATCH):
            raise HistoryError.at(
                _location(source, lines, i),
                f"process is {op.process!r}; it must be a number, {NEMESIS} or {WATCH}",
            )
    return ops
