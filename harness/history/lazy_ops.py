"""Decode the ops of a columnar history on demand."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import overload

from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.column_kernels import decode_ops
from weaklink.harness.history.columnar import HistoryColumns
from weaklink.harness.history.op import Op

_BLOCK_OPS = 16  # Decoding these takes about as long as preparing to decode any.
_MAX_LAZY_BLOCKS = 1_000  # After this many blocks, all ops are decoded.


class LazyOps(Sequence[Op]):
    """A sequence of ops that are reconstructed from `columns` on first access.

    Ops with identical values may share one list or map, which must therefore not be modified.
    """

    def __init__(self, columns: HistoryColumns) -> None:
        self._columns = columns
        self._size = len(columns)
        self._blocks: dict[int, list[Op]] = {}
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
            or len(self._blocks) >= _MAX_LAZY_BLOCKS
        ):
            return self._decode_all()[index]
        block, offset = divmod(range(self._size)[index], _BLOCK_OPS)
        if block not in self._blocks:
            start = block * _BLOCK_OPS
            stop = min(start + _BLOCK_OPS, self._size)
            self._blocks[block] = decode_ops(self._columns, start, stop)
        return self._blocks[block][offset]

    def __iter__(self) -> Iterator[Op]:
        return iter(self._decode_all())

    def __eq__(self, other: object) -> bool:
        return self._decode_all() == (other._decode_all() if isinstance(other, LazyOps) else other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"LazyOps of {len(self)} lines"

    def _decode_all(self) -> list[Op]:
        if self._all_ops is None:
            self._blocks = {}
            with gc_paused():
                self._all_ops = decode_ops(self._columns, 0, self._size)
        return self._all_ops
