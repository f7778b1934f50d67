"""Operation classes, stored as rows of integers that kernels can read.

An *operation class* is a distinct `(f, argument, result)`. Values are represented by the codes of
harness/history/integer_encoding.py.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, overload

from weaklink.checker.linearizability.encode.arrays import IntColumn, as_list
from weaklink.checker.models.base import UNKNOWN, OpClass
from weaklink.harness.history.integer_encoding import (
    ABSENT,
    INLINE_INT_LIMIT,
    NULL,
    ValueInterner,
    decode_value,
    object_code,
)
from weaklink.harness.history.values import freeze, value_key

# The columns of a class's row: its f, two codes for its argument, two for its result (ABSENT if
# unknown), its process (ABSENT unless the model takes it), and its key.
COL_F, COL_ARG0, COL_ARG1, COL_RESULT0, COL_RESULT1, COL_PROCESS, COL_KEY = range(7)
CLASS_ROW_WIDTH = 7


def identify_value(value: Any) -> tuple[Hashable, Any]:
    """Return a hashable key for `value`, and an immutable copy of `value` to pass to models.

    The key distinguishes values that Python considers equal, such as 1 and True.
    """
    frozen = freeze(value)
    return value_key(frozen), frozen


class InternedObjects(tuple[Any, ...]):
    """The values in a history that are not encoded inline as an integer or null."""

    @cached_property
    def index_by_key(self) -> dict[Hashable, int]:
        """A mapping from the `value_key` of each stored value to its index in this tuple."""
        return {value_key(value): i for i, value in enumerate(self)}

    @cached_property
    def packed_strings(self) -> Any:
        """The stored strings, joined and encoded as one NumPy array of UTF-8 bytes.

        The separator is a control character that occurs in none of the strings. It precedes each
        string, and appears twice at the end. The value is None if a stored object is not a string,
        or if no separator is available.
        """
        import numpy as np

        for separator in map(chr, range(32)):
            try:
                joined = separator.join(["", *self, "", ""])
            except TypeError:
                return None
            if joined.count(separator) == len(self) + 2:
                return np.frombuffer(joined.encode("utf-8", "surrogatepass"), np.uint8)
        return None

    @cached_property
    def string_offsets(self) -> Any:
        """The offset after each separator in `packed_strings`, which must not be None."""
        return (self.packed_strings == self.packed_strings[0]).nonzero()[0] + 1


class OpClassTable(Sequence[OpClass]):
    """A sequence of `(f, argument, result)` tuples that are decoded on demand.

    Attributes:
        names: The operation names. The COL_F column holds indices into it.
        rows: The concatenated rows, each of length CLASS_ROW_WIDTH.
        objects: The values to which the codes refer.
    """

    def __init__(self, names: Sequence[str], rows: IntColumn, objects: InternedObjects) -> None:
        self.names = names
        self.rows = rows
        self.objects = objects
        self._decoded: list[OpClass] | None = None

    def column(self, column_index: int) -> list[int]:
        """Return one column of the table, such as COL_F."""
        return as_list(self.rows[column_index::CLASS_ROW_WIDTH])

    def op_names(self) -> set[str]:
        """Return the names of the operations that occur in the table."""
        return {self.names[f] for f in set(self.column(COL_F))}

    def name_ids(self, *names: str) -> tuple[int, ...]:
        """Return the index of each name in `self.names`, or -2 if it is absent."""
        return tuple([self.names.index(f) if f in self.names else -2 for f in names])

    def encode_value(self, value: Any) -> int:
        """Return this table's integer code for `value`, or an unused code if it has none."""
        if value is None:
            return NULL
        if type(value) is int and abs(value) < INLINE_INT_LIMIT:
            return value
        return object_code(self.objects.index_by_key.get(value_key(value), len(self.objects)))

    def __len__(self) -> int:
        return len(self.rows) // CLASS_ROW_WIDTH

    @overload
    def __getitem__(self, index: int) -> OpClass: ...
    @overload
    def __getitem__(self, index: slice) -> list[OpClass]: ...
    def __getitem__(self, index: int | slice) -> OpClass | list[OpClass]:
        if self._decoded is not None or isinstance(index, slice):
            return self._decode_all()[index]
        offset = CLASS_ROW_WIDTH * range(len(self))[index]
        return self._decode_row(*as_list(self.rows[offset : offset + COL_PROCESS]))

    def __iter__(self) -> Iterator[OpClass]:
        return iter(self._decode_all())

    def _decode_all(self) -> list[OpClass]:
        """Decode every row to an `(f, argument, result)` tuple, and cache the list."""
        if self._decoded is None:
            self._decoded = list(
                map(
                    self._decode_row,
                    *map(self.column, (COL_F, COL_ARG0, COL_ARG1, COL_RESULT0, COL_RESULT1)),
                )
            )
        return self._decoded

    def _decode_row(self, f: int, arg0: int, arg1: int, result0: int, result1: int) -> OpClass:
        """Convert the integer codes of one table row to an `(f, argument, result)` tuple."""
        result = UNKNOWN if result0 == ABSENT else decode_value(result0, result1, self.objects)
        return self.names[f], decode_value(arg0, arg1, self.objects), result


def build_class_table(op_classes: Sequence[OpClass]) -> OpClassTable:
    """Encode `(f, argument, result)` tuples as a table with one row of integers each.

    The operations are those of a register or a key-value store. Each value gets one integer code,
    which is the same wherever the value appears. A compare-and-set's argument has two codes: one
    for the expected value, and one for the new value.
    """
    name_ids: dict[str, int] = {}
    codes = ValueInterner(lambda value: (value_key(value), value))
    rows: list[int] = []
    for f, value, result in op_classes:
        arg0, arg1 = (
            codes.encode_pair(value)
            if f in ("cas", "refused")
            else (codes.encode_atom(value), ABSENT)
        )
        result0 = ABSENT if result is UNKNOWN or f == "cas" else codes.encode_atom(result)
        rows += name_ids.setdefault(f, len(name_ids)), arg0, arg1, result0, ABSENT, ABSENT, ABSENT
    return OpClassTable(tuple(name_ids), rows, InternedObjects(codes.objects))
