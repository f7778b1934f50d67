"""The search for stacks that keeps all that a stack may hold as one set.

Where few values repeat, each layer of a stack can be in several orders, and the stacks that are
possible are the product of these. As a graph in which equal parts are shared they are only the sum.
The search goes from return to return as the frontier search does, with its rule R2
(checker/linearizability/search/frontier.py), and has one such set for each choice of open tasks
that are done. So its time grows with the clients and the unanswered operations, but hardly with
what is inside.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Hashable
from typing import Any

from weaklink.checker.linearizability.search.common import SLICE, Progress, Scan, Search
from weaklink.checker.models.base import UNKNOWN, tag

NONE, EMPTY = 0, 1  # the set of no stack, and that of the empty stack alone


class Sets:
    """Sets of stacks, by number. `tops[s]` has each value that may be on top, with the set of what
    may be below it; and None, where the stack may be empty."""

    def __init__(self) -> None:
        self.tops: list[dict[Hashable, int]] = []
        self._numbers: dict[frozenset[tuple[Hashable, int]], int] = {}
        self._unions: dict[tuple[int, int], int] = {}
        self._number({})
        self._number({None: EMPTY})

    def __len__(self) -> int:
        return len(self.tops) + len(self._unions)

    def after(self, s: int, f: str, value: Any, result: Any) -> list[int]:
        """The sets of stacks that an operation may leave."""
        if f == "push":
            return [self._number({tag(value): s})]
        tops = self.tops[s]
        if result is UNKNOWN:
            return list(tops.values())
        return [tops[tag(result)]] if tag(result) in tops else []

    def union(self, a: int, b: int) -> Generator[int, None, int]:
        """The stacks of both sets. Yields as a search does. A loop, since stacks may be deep."""
        todo = [(a, b)]
        while (known := self._known(a, b)) is None:
            one, other = (self.tops[s] for s in todo[-1])
            pairs = {top: (one.get(top, NONE), other.get(top, NONE)) for top in one | other}
            below = {top: self._known(*pair) for top, pair in pairs.items()}
            if None in below.values():
                todo += [pairs[top] for top, s in below.items() if s is None]
                continue
            self._unions[todo.pop()] = self._number(below)
            if len(self._unions) % SLICE == 0:
                yield len(self)
        return known

    def _known(self, a: int, b: int) -> int | None:
        return a or b if a == b or NONE in (a, b) else self._unions.get((a, b))

    def _number(self, tops: dict[Hashable, Any]) -> int:
        number = self._numbers.setdefault(frozenset(tops.items()), len(self.tops))
        if number == len(self.tops):
            self.tops.append(tops)
        return number


def all_stacks(scan: Scan, progress: Progress) -> Search:
    """Search for a contradiction, from return to return."""
    sets, front = Sets(), {0: EMPTY}
    spent = 0
    for k in range(len(scan.returns)):
        view = scan.view(k)
        groups = [(group.bits, group.c) for group in view.updates]
        groups += [((bit,), c) for bit, c in view.observers]
        levels: dict[int, dict[int, int]] = defaultdict(dict)  # by how many are done
        for done, s in front.items():
            levels[done.bit_count()][done] = s
        front = {}
        while levels:
            count = min(levels)
            for done, s in levels.pop(count).items():
                if done & view.bit:
                    front[done & ~view.bit] = s
                    continue
                for bits, c in groups:
                    bit = next((bit for bit in bits if not done & bit), 0)
                    for after in sets.after(s, *scan.table.classes[c]) if bit else ():
                        level, more = levels[count + 1], done | bit
                        level[more] = yield from sets.union(level.get(more, NONE), after)
                spent += 1
                if spent % SLICE == 0:
                    yield len(sets) + len(front) + sum(map(len, levels.values()))
        if not front:
            return scan.ends(k)
        progress.passed(scan, k + 1)
    return None
