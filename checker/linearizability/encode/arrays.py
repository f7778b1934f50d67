"""What the kernels of `encode` and `exact` work on: lists in Python, arrays in machine code.

These kernels only take lengths and single members of what they are given, so either will do. Python
is four times as fast with a list as with NumPy's array, and a small check never imports NumPy.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any, NamedTuple

from weaklink.checker.base.jit import Kernel, machine_code, pays

Ints = Any  # whole numbers: a list, or a flat array
ODD = 0x2545F4914F6CDD1D  # mixes a hash, so that no small number in a row cancels another


class Speed:
    """Plain Python or machine code, for a kernel and those that share its arrays. `work` is as in
    checker/base/jit.py."""

    def __init__(self, kernel: Kernel, work: int) -> None:
        self.is_compiled = pays(kernel, work)
        self._np: Any = import_module("numpy") if self.is_compiled else None

    def run(self, kernel: Kernel, *arguments: Any) -> Any:
        """Call a kernel."""
        return (machine_code(kernel) if self.is_compiled else kernel)(*arguments)

    def empty(self, size: int, dtype: str = "int64") -> Ints:
        """Room for so many numbers, which a kernel must write before it reads them."""
        return self._np.empty(size, dtype) if self.is_compiled else [0] * size

    def of(self, numbers: Ints, dtype: str = "int64") -> Ints:
        """Numbers in the form that kernels take at this speed."""
        return self._np.asarray(numbers, dtype) if self.is_compiled else as_list(numbers)

    def table(self, most: int, width: int) -> Table:
        """Room for at most so many rows. A kernel must `clear` its spots first."""
        if not self.is_compiled:
            return Table({}, [], [])
        return Table(None, self.empty(most * width), self.empty(2 << most.bit_length(), "int32"))


def as_list(numbers: Ints) -> list[int]:
    """Numbers as a list. A list is not copied."""
    return numbers if isinstance(numbers, list) else numbers.tolist()


def as_array(numbers: Ints, dtype: str = "int64") -> Any:
    """Numbers as a NumPy array. An array of the right type is not copied."""
    import numpy as np

    return np.asarray(numbers, dtype)


def beyond(column: Ints, low: int, high: int, limit: int) -> int:
    """The first place from `low` to `high` at which a sorted column is above the limit."""
    while low < high:
        middle = (low + high) // 2
        if column[middle] <= limit:
            low = middle + 1
        else:
            high = middle
    return low


class Table(NamedTuple):
    """Distinct rows of numbers, all of one width, numbered as they come. `rows` has them one after
    the other. Python finds their numbers in the dictionary `known`. Machine code has None there,
    and finds them in the hash table `spots`, whose length is a power of two."""

    known: Any
    rows: Ints
    spots: Ints


def clear(spots: Ints) -> None:
    """Make all spots of a new table free."""
    for spot in range(len(spots)):
        spots[spot] = -1


def number_of(row: tuple[int, ...], count: int, known: Any, rows: Ints, spots: Ints) -> Any:
    """The number of a row in a table that has `count` rows. It is `count` if the row is new."""
    if known is not None:
        number = known.setdefault(row, count)
        if number == count:
            rows += row
        return number
    width, mask, mixed = len(row), len(spots) - 1, 0
    for i in range(width):
        mixed = mixed * ODD ^ row[i]
    spot, number = (mixed ^ mixed >> 32) * ODD >> 32, -1
    while number < 0:  # with a `return` in it, Numba would count references in every call
        spot = (spot + 1) & mask
        number = spots[spot]
        if number < 0:
            number = spots[spot] = count
            for i in range(width):
                rows[count * width + i] = row[i]
        else:
            at = number * width
            for i in range(width):
                number = number if rows[at + i] == row[i] else -1
    return number
