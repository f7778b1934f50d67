"""Integer columns for encoding and monitor kernels: lists in Python, arrays when compiled.

These kernels use only `len` and indexing, so either type works. Plain Python is four times as fast
with lists as with NumPy arrays, and a small check never needs to import NumPy.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any, NamedTuple

from weaklink.checker.base.jit import Kernel, compile_kernel, should_compile

IntColumn = Any  # A list or one-dimensional array of integers.
# Mixes the hash, so that small numbers in a row do not cancel each other.
HASH_MULTIPLIER = 0x2545F4914F6CDD1D


class KernelBackend:
    """Chooses between plain Python and compiled code for a group of kernels that share arrays.

    The choice is based on `kernel` and `work_us`; see checker/base/jit.py.
    """

    def __init__(self, kernel: Kernel, work_us: int) -> None:
        """Choose whether numeric code will run compiled with Numba or as plain Python.

        Compiled code is chosen if enough work has accumulated to justify compiling the function
        `kernel`. `work_us` estimates how long the upcoming work would take in plain Python, in
        microseconds.
        """
        self.is_compiled = should_compile(kernel, work_us)
        self._np: Any = import_module("numpy") if self.is_compiled else None

    def run(self, kernel: Kernel, *args: Any) -> Any:
        """Call a kernel, compiled or in plain Python as this backend has chosen."""
        return (compile_kernel(kernel) if self.is_compiled else kernel)(*args)

    def empty(self, size: int, dtype: str = "int64") -> IntColumn:
        """Allocate space for `size` integers, which the caller must write before reading.

        The result is an uninitialized NumPy array if this backend runs compiled code, and otherwise
        a list.
        """
        return self._np.empty(size, dtype) if self.is_compiled else [0] * size

    def convert(self, numbers: IntColumn, dtype: str = "int64") -> IntColumn:
        """Convert a sequence of integers to the type that this backend's code works on.

        Numba-compiled code uses a NumPy array of `dtype`. Plain Python uses a list.
        """
        return self._np.asarray(numbers, dtype) if self.is_compiled else as_list(numbers)

    def new_row_table(self, max_rows: int, width: int) -> RowTable:
        """Allocate a hash set for up to `max_rows` rows of `width` integers each.

        The caller must initialize its `slots` with `clear_slots` before adding rows.
        """
        if not self.is_compiled:
            return RowTable({}, [], [])
        return RowTable(
            None, self.empty(max_rows * width), self.empty(2 << max_rows.bit_length(), "int32")
        )


def as_list(numbers: IntColumn) -> list[int]:
    """Convert a column to a list, without copying one that already is a list."""
    return numbers if isinstance(numbers, list) else numbers.tolist()


def as_array(numbers: IntColumn, dtype: str = "int64") -> Any:
    """Convert a column to a NumPy array, without copying an array of the right type."""
    import numpy as np

    return np.asarray(numbers, dtype)


def upper_bound(column: IntColumn, low: int, high: int, limit: int) -> int:
    """Return the first index in [low, high) at which a sorted column exceeds `limit`, or `high`."""
    while low < high:
        middle = (low + high) // 2
        if column[middle] <= limit:
            low = middle + 1
        else:
            high = middle
    return low


class RowTable(NamedTuple):
    """A set of fixed-width integer rows, numbered in insertion order.

    Attributes:
        id_by_row: The dictionary that plain Python uses for lookups. None in compiled code.
        rows: The concatenated rows.
        slots: The hash table that compiled code uses for lookups. Its length is a power of two.
    """

    id_by_row: Any
    rows: IntColumn
    slots: IntColumn


def clear_slots(slots: IntColumn) -> None:
    """Mark all slots of a RowTable's hash table as empty."""
    for slot in range(len(slots)):
        slots[slot] = -1


def intern_row(
    row: tuple[int, ...], count: int, id_by_row: Any, rows: IntColumn, slots: IntColumn
) -> Any:
    """Return the ID of `row` in a hash set of integer rows, adding it if it is new.

    `id_by_row`, `rows` and `slots` are the fields of a RowTable that holds `count` rows. A new row
    gets the ID `count`.
    """
    if id_by_row is not None:
        row_id = id_by_row.setdefault(row, count)
        if row_id == count:
            rows += row
        return row_id
    width, mask, row_hash = len(row), len(slots) - 1, 0
    for i in range(width):
        row_hash = row_hash * HASH_MULTIPLIER ^ row[i]
    slot, row_id = (row_hash ^ row_hash >> 32) * HASH_MULTIPLIER >> 32, -1
    while row_id < 0:  # A `return` in this loop would make Numba count references on every call.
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
