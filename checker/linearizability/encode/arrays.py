"""Columns of integers, and conversions between their representations.

Encoding and the monitors use `array.array`, so that a small check never imports NumPy.
"""

from __future__ import annotations

from array import array
from typing import Any

IntColumn = Any  # A list, `array.array` or one-dimensional NumPy array of integers.


def new_column(size: int, typecode: str = "q", fill: int = 0) -> IntColumn:
    """Return an `array.array` of `size` copies of `fill`. Typecode q is int64, and i is int32."""
    return array(typecode, (fill,)) * size


def as_buffer(numbers: IntColumn, typecode: str = "q") -> Any:
    """Convert a column to a contiguous, writable buffer for a kernel, copying only if necessary."""
    if isinstance(numbers, array) and numbers.typecode == typecode:
        return numbers
    if isinstance(numbers, (array, list)):
        return array(typecode, numbers)
    is_usable = numbers.dtype == typecode and numbers.flags.carray
    return memoryview(numbers if is_usable else numbers.astype(typecode))


def as_list(numbers: IntColumn) -> list[int]:
    """Convert a column to a list, without copying one that already is a list."""
    return numbers if isinstance(numbers, list) else numbers.tolist()


def as_array(numbers: IntColumn, dtype: str = "int64") -> Any:
    """Convert a column to a NumPy array, without copying an array of the right type."""
    import numpy as np

    return np.asarray(numbers, dtype)
