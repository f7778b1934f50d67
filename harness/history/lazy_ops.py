"""Decode the ops of a large JSON Lines file on demand."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any, overload

import msgspec
from msgspec.structs import astuple

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.integer_encoding import ABSENT
from weaklink.harness.history.op import Op

_MAX_LAZY_OPS = 1_000  # After this many individual accesses, all ops are decoded.
_DECODER = msgspec.json.Decoder(Op)


class UnindexedOp(Op, frozen=True, kw_only=True, gc=False):
    """An imported op whose `index` and `time` may be missing."""

    index: int = ABSENT
    time: Nanos = ABSENT


_UNINDEXED_DECODER = msgspec.json.Decoder(UnindexedOp)


def with_index_and_time(op: UnindexedOp, index: int, time: Nanos) -> Op:
    """Convert an `UnindexedOp` to an `Op` with the given index and time."""
    return Op(index, time, *astuple(op)[:-2])  # `index` and `time` are the last fields.


class LazyOps(Sequence[Op]):
    """A sequence of ops that are decoded from already validated JSON lines on first access.

    Args:
        data: The content of the file.
        line_offsets: The offset of each line, followed by the offset at which another would start.
        times: If given, the ops get these times and are numbered in file order.
    """

    def __init__(self, data: bytes, line_offsets: Any, times: Any = None) -> None:
        self._data = data
        self._line_offsets = line_offsets
        self._times = times
        self._size = len(line_offsets) - 1
        self._cache: dict[int, Op] = {}
        self._all_ops: list[Op] | None = None

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, index: int) -> Op: ...
    @overload
    def __getitem__(self, index: slice) -> list[Op]: ...
    def __getitem__(self, index: int | slice) -> Op | list[Op]:
        if (
            self._all_ops is not None
            or isinstance(index, slice)
            or len(self._cache) >= _MAX_LAZY_OPS
        ):
            return self._decode_all()[index]
        index = range(len(self))[index]
        if index not in self._cache:
            line = self._data[self._line_offsets[index] : self._line_offsets[index + 1] - 1]
            if self._times is None:
                self._cache[index] = _DECODER.decode(line)
            else:
                self._cache[index] = with_index_and_time(
                    _UNINDEXED_DECODER.decode(line), index, int(self._times[index])
                )
        return self._cache[index]

    def __iter__(self) -> Iterator[Op]:
        return iter(self._decode_all())

    def __eq__(self, other: object) -> bool:
        return self._decode_all() == (other._decode_all() if isinstance(other, LazyOps) else other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"LazyOps of {len(self)} lines"

    def _decode_all(self) -> list[Op]:
        if self._all_ops is None:
            self._cache = {}
            with gc_paused():
                if self._times is None:
                    self._all_ops = _DECODER.decode_lines(self._data)
                else:
                    lines = _UNINDEXED_DECODER.decode_lines(self._data)
                    self._all_ops = list(
                        map(with_index_and_time, lines, count(), self._times.tolist())
                    )
        return self._all_ops
