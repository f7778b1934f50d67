"""What the kernels of `encode` and `exact` work on: lists in Python, arrays in machine code.

These kernels only take lengths and single members of what they are given, so either will do. Python
is four times as fast with a list as with NumPy's array, and a small check never imports NumPy.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any, NamedTuple

from weaklink.checker.base.jit import Kernel, compile_kernel, should_compile

IntColumn = Any  # whole numbers: a list, or a flat array
# mixes a hash, so that no small number in a row cancels another
HASH_MULTIPLIER = 0x2545F4914F6CDD1D


class KernelBackend:
    """Plain Python or machine code, for a kernel and those that share its arrays. `work` is as in
    checker/base/jit.py."""

    def __init__(self, kernel: Kernel, work_us: int) -> None:
        self.is_compiled = should_compile(kernel, work_us)
        self._np: Any = import_module("numpy") if self.is_compiled else None

    def run(self, kernel: Kernel, *args: Any) -> Any:
        """Call a kernel."""
        return (compile_kernel(kernel) if self.is_compiled else kernel)(*args)

    def empty(self, size: int, dtype: str = "int64") -> IntColumn:
        """Room for so many numbers, which a kernel must write before it reads them."""
        return self._np.empty(size, dtype) if self.is_compiled else [0] * size

    def convert(self, numbers: IntColumn, dtype: str = "int64") -> IntColumn:
        """Numbers in the form that kernels take at this speed."""
        return self._np.asarray(numbers, dtype) if self.is_compiled else as_list(numbers)

    def new_row_table(self, max_rows: int, width: int) -> RowTable:
        """Room for at most so many rows. A kernel must `clear_slots` its spots first."""
        if not self.is_compiled:
            return RowTable({}, [], [])
        return RowTable(
            None, self.empty(max_rows * width), self.empty(2 << max_rows.bit_length(), "int32")
        )


def as_list(numbers: IntColumn) -> list[int]:
    """Numbers as a list. A list is not copied."""
    return numbers if isinstance(numbers, list) else numbers.tolist()


def as_array(numbers: IntColumn, dtype: str = "int64") -> Any:
    """Numbers as a NumPy array. An array of the right type is not copied."""
    import numpy as np

    return np.asarray(numbers, dtype)


def upper_bound(column: IntColumn, low: int, high: int, limit: int) -> int:
    """The first place from `low` to `high` at which a sorted column is above the limit."""
    while low < high:
        middle = (low + high) // 2
        if column[middle] <= limit:
            low = middle + 1
        else:
            high = middle
    return low


class RowTable(NamedTuple):
    """Distinct rows of numbers, all of one width, numbered as they come. `rows` has them one after
    the other. Python finds their numbers in the dictionary `id_by_row`. Machine code has None there,
    and finds them in the hash table `slots`, whose length is a power of two."""

    id_by_row: Any
    rows: IntColumn
    slots: IntColumn


def clear_slots(slots: IntColumn) -> None:
    """Make all spots of a new table free."""
    for slot in range(len(slots)):
        slots[slot] = -1


def intern_row(
    row: tuple[int, ...], count: int, id_by_row: Any, rows: IntColumn, slots: IntColumn
) -> Any:
    """The number of a row in a table that has `count` rows. It is `count` if the row is new."""
    if id_by_row is not None:
        row_id = id_by_row.setdefault(row, count)
        if row_id == count:
            rows += row
        return row_id
    width, mask, row_hash = len(row), len(slots) - 1, 0
    for i in range(width):
        row_hash = row_hash * HASH_MULTIPLIER ^ row[i]
    slot, row_id = (row_hash ^ row_hash >> 32) * HASH_MULTIPLIER >> 32, -1
    while row_id < 0:  # with a `return` in it, Numba would count references in every call
        slot = (slot + 1) & mask
        row_id = slots[slot]
        if row_id < 0:
            row_id = slots[slot] = count
            for i in range(width):
                rows[count * width + i] = row[i]
        else:
            offset = row_id * width
            for i in range(width):
                row_id = row_id if rows[offset + i] == row[i] else -1
    return row_id
