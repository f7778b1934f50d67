"""The ops of a long file, which are only read where somebody looks at them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any, overload

import msgspec
from msgspec.structs import astuple

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.interning import ABSENT
from weaklink.harness.history.op import Op

_FEW = 1_000  # ops that are read one by one; who asks for more gets them all
_DECODER = msgspec.json.Decoder(Op)


class Line(Op, frozen=True, kw_only=True, gc=False):
    """An op as others write it, perhaps without index and time."""

    index: int = ABSENT
    time: Nanos = ABSENT


_LINE = msgspec.json.Decoder(Line)


def op_of(line: Line, index: int, time: Nanos) -> Op:
    """The op of a line with this index and time."""
    return Op(index, time, *astuple(line)[:-2])  # which are its last fields


class LazyOps(Sequence[Op]):
    """The ops of lines that are known to be good; `bounds` says where each line begins, and then
    where one after the last would. With `times` they have these, and are numbered as they stand."""

    def __init__(self, data: bytes, bounds: Any, times: Any = None) -> None:
        self._data = data
        self._bounds = bounds
        self._times = times
        self._size = len(bounds) - 1
        self._read: dict[int, Op] = {}
        self._all: list[Op] | None = None

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, place: int) -> Op: ...
    @overload
    def __getitem__(self, place: slice) -> list[Op]: ...
    def __getitem__(self, place: int | slice) -> Op | list[Op]:
        if self._all is not None or isinstance(place, slice) or len(self._read) >= _FEW:
            return self._ops()[place]
        place = range(len(self))[place]
        if place not in self._read:
            line = self._data[self._bounds[place] : self._bounds[place + 1] - 1]
            if self._times is None:
                self._read[place] = _DECODER.decode(line)
            else:
                self._read[place] = op_of(_LINE.decode(line), place, int(self._times[place]))
        return self._read[place]

    def __iter__(self) -> Iterator[Op]:
        return iter(self._ops())

    def __eq__(self, other: object) -> bool:
        return self._ops() == (other._ops() if isinstance(other, LazyOps) else other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"LazyOps of {len(self)} lines"

    def _ops(self) -> list[Op]:
        if self._all is None:
            self._read = {}
            with gc_paused():
                if self._times is None:
                    self._all = _DECODER.decode_lines(self._data)
                else:
                    lines = _LINE.decode_lines(self._data)
                    self._all = list(map(op_of, lines, count(), self._times.tolist()))
        return self._all
