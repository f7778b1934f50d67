"""Classes of operations as rows of codes (harness/history/interning.py), which kernels can read."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, overload

from weaklink.checker.linearizability.encode.arrays import Ints, as_array, as_list
from weaklink.checker.models.base import UNKNOWN, Head, freeze, tag
from weaklink.harness.history.interning import ABSENT, MOST, NULL, Codes, coded, decoded

# A class's row: its f, two codes each of its argument and its result (ABSENT if nobody saw one),
# its process (ABSENT unless the model asks for it), and its key.
F, A, B, C, D, PROCESS, KEY = range(7)
WIDTH = 7


def identify(value: Any) -> tuple[Hashable, Any]:
    """An object's identity, and the form in which a model gets it."""
    frozen = freeze(value)
    return tag(frozen), frozen


class Objects(tuple[Any, ...]):
    """The values of a history that are neither whole numbers nor null."""

    @cached_property
    def places(self) -> dict[Hashable, int]:
        """The place of each, by its tag: every key asks for that of its initial value."""
        return {tag(value): place for place, value in enumerate(self)}

    @cached_property
    def texts(self) -> Any:
        """The texts as UTF-8, uint8. A mark that occurs in no text stands before each, and twice
        at the end. None where some value is no text, or no mark is left."""
        import numpy as np

        for mark in map(chr, range(32)):
            try:
                whole = mark.join(["", *self, "", ""])
            except TypeError:
                return None
            if whole.count(mark) == len(self) + 2:
                return np.frombuffer(whole.encode("utf-8", "surrogatepass"), np.uint8)
        return None


class Coded(Sequence[Head]):
    """Heads (f, argument, result) that are only made where somebody looks at them. `rows` has the
    row of each, one after the other, in which an f is a place in `names`."""

    def __init__(self, names: Sequence[str], rows: Ints, objects: Objects) -> None:
        self.names, self.rows, self.objects = names, rows, objects
        self._heads: list[Head] | None = None

    @property
    def columns(self) -> Any:
        """The rows as an int64 array of shape (WIDTH, n)."""
        return as_array(self.rows, "int64").reshape(-1, WIDTH).T

    def column(self, which: int) -> list[int]:
        """One member of each row."""
        return as_list(self.rows[which::WIDTH])

    def fs(self) -> set[str]:
        """The names of all that was done."""
        return {self.names[f] for f in set(self.column(F))}

    def places(self, *names: str) -> tuple[int, ...]:
        """The places of names; -2 where no operation has one."""
        return tuple([self.names.index(f) if f in self.names else -2 for f in names])

    def code(self, value: Any) -> int:
        """The code of a value that is not taken apart. If no row has it, a code that none has."""
        if value is None:
            return NULL
        if type(value) is int and abs(value) < MOST:
            return value
        return coded(self.objects.places.get(tag(value), len(self.objects)))

    def __len__(self) -> int:
        return len(self.rows) // WIDTH

    @overload
    def __getitem__(self, place: int) -> Head: ...
    @overload
    def __getitem__(self, place: slice) -> list[Head]: ...
    def __getitem__(self, place: int | slice) -> Head | list[Head]:
        if self._heads is not None or isinstance(place, slice):
            return self._all()[place]
        at = WIDTH * range(len(self))[place]
        return self._head(*as_list(self.rows[at : at + PROCESS]))

    def __iter__(self) -> Iterator[Head]:
        return iter(self._all())

    def _all(self) -> list[Head]:
        if self._heads is None:
            self._heads = list(map(self._head, *map(self.column, (F, A, B, C, D))))
        return self._heads

    def _head(self, f: int, a: int, b: int, c: int, d: int) -> Head:
        result = UNKNOWN if c == ABSENT else decoded(c, d, self.objects)
        return self.names[f], decoded(a, b, self.objects), result


def coded_of(heads: Sequence[Head]) -> Coded:
    """The heads of a register or a store as rows. No value is taken apart but the argument of a
    compare-and-set, so a value has the same code wherever it stands."""
    names: dict[str, int] = {}
    codes = Codes(lambda value: (tag(value), value))
    rows: list[int] = []
    for f, value, result in heads:
        a, b = codes.two(value) if f in ("cas", "refused") else (codes.one(value), ABSENT)
        c = ABSENT if result is UNKNOWN or f == "cas" else codes.one(result)
        rows += names.setdefault(f, len(names)), a, b, c, ABSENT, ABSENT, ABSENT
    return Coded(tuple(names), rows, Objects(codes.objects))
