"""Kinds of operations as columns of whole numbers, as a HistoryColumns has them."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, overload

import numpy as np

from weaklink.checker.encode.tasks import Tasks
from weaklink.checker.model import UNKNOWN, Head, tag
from weaklink.harness.columns import ABSENT, MOST, NULL, coded, decoded, plain

# Rows: f, the argument and the result as a HistoryColumns has them, whose it is, the number of its
# key, and its own among the classes of that key
F, A, B, C, D, WHO, OF, OWN = range(8)
OF_NOBODY, OF_PROCESS, OF_KEY = 0, 1, 2  # what operations are told apart by, too


class Objects(tuple[Any, ...]):
    """The values of a sheet that no whole number stands for."""

    @cached_property
    def places(self) -> dict[Hashable, int]:
        """The place of each, by its tag: every key asks for that of its initial value."""
        return {tag(value): place for place, value in enumerate(self)}

    @cached_property
    def texts(self) -> Any:
        """The texts as UTF-8, uint8, each followed by a mark that occurs in no text, and the mark
        once more at the end. None where some value is no text, or no mark is left."""
        for mark in map(chr, range(32)):
            try:
                whole = mark.join([*self, "", ""])
            except TypeError:
                return None
            if whole.count(mark) == len(self) + 1:
                return np.frombuffer(whole.encode("utf-8", "surrogatepass"), np.uint8)
        return None


class Coded(Sequence[Head]):
    """Heads (f, argument, result) that are only made where somebody looks at one.

    `columns`, (8, n), int64, have the rows named above, with an f's place in `names`; `objects` are
    those of the sheet; and `whose` says what is part of the argument, too (and of the result, where
    it is the key).
    """

    def __init__(
        self, names: Sequence[str], columns: Any, objects: Objects, whose: int = OF_NOBODY
    ) -> None:
        self.names, self.columns, self.objects, self.whose = names, columns, objects, whose

    def __len__(self) -> int:
        return int(self.columns.shape[1])

    @overload
    def __getitem__(self, place: int) -> Head: ...
    @overload
    def __getitem__(self, place: slice) -> Coded: ...
    def __getitem__(self, place: int | slice) -> Head | Coded:
        if isinstance(place, slice):
            return Coded(self.names, self.columns[:, place], self.objects, self.whose)
        return self._head(*self.columns[:OF, place].tolist())

    def __iter__(self) -> Iterator[Head]:
        return map(self._head, *self.columns[:OF].tolist())

    def __eq__(self, other: object) -> bool:
        return list(self) == (list(other) if isinstance(other, Coded) else other)

    __hash__ = None  # type: ignore[assignment]

    def fs(self) -> set[str]:
        """The names of all that was done."""
        return {self.names[f] for f in set(self.columns[F].tolist())}

    def places(self, *names: str) -> tuple[int, ...]:
        """The places of names; -2 where no operation has one."""
        return tuple([self.names.index(f) if f in self.names else -2 for f in names])

    def code(self, value: Any) -> int | None:
        """How a value stands in these columns; None where that may be in several ways."""
        if value is None:
            return NULL
        if type(value) is int and abs(value) < MOST:
            return value
        if type(value) is tuple and len(value) == 2:
            return None
        return coded(self.objects.places.get(tag(value), len(self.objects)))

    def replaced(self, ask: str, tell: Callable[[str, Any, Any], Head | None]) -> list[Head | None]:
        """All heads. Those whose names begin with `ask` are replaced by what `tell` makes of them,
        None where that is nothing."""
        heads: list[Head | None] = []
        for *row, who in zip(*self.columns[:OF].tolist(), strict=True):
            f, value, result = self._plainly(*row)
            head = tell(f[len(ask) :], value, result) if f.startswith(ask) else (f, value, result)
            heads.append(head and self._with(who, head))
        return heads

    def _head(self, f: int, a: int, b: int, c: int, d: int, who: int) -> Head:
        return self._with(who, self._plainly(f, a, b, c, d))

    def _plainly(self, f: int, a: int, b: int, c: int, d: int) -> Head:
        objects = self.objects
        result = UNKNOWN if c == ABSENT else decoded(c, d, objects)
        return self.names[f], decoded(a, b, objects), result

    def _with(self, who: int, head: Head) -> Head:
        if self.whose == OF_NOBODY:
            return head
        f, value, result = head
        whose = None if who == ABSENT else decoded(who, ABSENT, self.objects)
        if self.whose == OF_KEY and result is not UNKNOWN:
            result = whose, result
        return f, (whose, value), result


def coded_of(heads: Sequence[Head]) -> Coded:
    """Heads as columns, of whose values none is a list but where two are asked for."""
    names = {f: i for i, f in enumerate(dict.fromkeys(f for f, _, _ in heads))}
    objects: dict[Any, int] = {}

    def code(value: Any) -> int:
        number = ABSENT if value is UNKNOWN else plain(value)
        return coded(objects.setdefault(tag(value), len(objects))) if number is None else number

    rows = []
    for f, value, result in heads:
        a, b = value if f in ("cas", "refused") else (value, UNKNOWN)
        rows.append((names[f], code(a), code(b), code(result), ABSENT, 0, 0, 0))
    columns = np.array(rows, np.int64).reshape(-1, 8).T
    return Coded(tuple(names), np.ascontiguousarray(columns), Objects(objects))


# The tasks of many keys in the same columns, one key after the other.


class Keys(Sequence[Tasks]):
    """The tasks of each key, made where somebody asks for them; `columns` are a Sorted of
    checker/kernels/sort.py, `classes` its classes, and `bounds` its bounds as lists."""

    def __init__(self, columns: Any, classes: Coded) -> None:
        self.columns, self.classes = columns, classes
        self.names, self.events, self.firsts, self.starts = columns.bounds.tolist()
        self._known: dict[int, Tasks] = {}

    def _tasks(self, key: int) -> Tasks:
        part = slice(self.starts[key], self.starts[key + 1])
        columns = self.columns
        classes = self.classes[self.firsts[key] : self.firsts[key + 1]]
        events = self.events[key + 1] - self.events[key]
        return Tasks(
            columns.call[part], columns.ret[part], columns.class_of[part], columns.at[part],
            classes, events=events,
        )  # fmt: skip

    def __len__(self) -> int:
        return len(self.starts) - 1

    @overload
    def __getitem__(self, place: int) -> Tasks: ...
    @overload
    def __getitem__(self, place: slice) -> list[Tasks]: ...
    def __getitem__(self, place: int | slice) -> Tasks | list[Tasks]:
        if isinstance(place, slice):
            return [self[i] for i in range(len(self))[place]]
        i = range(len(self))[place]
        if i not in self._known:
            self._known[i] = self._tasks(i)
        return self._known[i]
