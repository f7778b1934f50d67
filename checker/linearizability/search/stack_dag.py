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

from weaklink.checker.linearizability.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.models.base import UNKNOWN, strict_key

NO_STACKS, EMPTY_STACK = 0, 1  # the set of no stack, and that of the empty stack alone


class StackSetDag:
    """Sets of stacks, by number. `tops[s]` has each value that may be on top, with the set of what
    may be below it; and None, where the stack may be empty."""

    def __init__(self) -> None:
        self.tops: list[dict[Hashable, int]] = []
        self._ids: dict[frozenset[tuple[Hashable, int]], int] = {}
        self._unions: dict[tuple[int, int], int] = {}
        self._intern({})
        self._intern({None: EMPTY_STACK})

    def __len__(self) -> int:
        return len(self.tops) + len(self._unions)

    def apply_op(self, set_id: int, f: str, value: Any, result: Any) -> list[int]:
        """The sets of stacks that an operation may leave."""
        if f == "push":
            return [self._intern({strict_key(value): set_id})]
        tops = self.tops[set_id]
        if result is UNKNOWN:
            return list(tops.values())
        return [tops[strict_key(result)]] if strict_key(result) in tops else []

    def union(self, a: int, b: int) -> Generator[int, None, int]:
        """The stacks of both sets. Yields as a search does. A loop, since stacks may be deep."""
        todo = [(a, b)]
        while (result := self._cached_union(a, b)) is None:
            tops_a, tops_b = (self.tops[set_id] for set_id in todo[-1])
            pairs = {
                top: (tops_a.get(top, NO_STACKS), tops_b.get(top, NO_STACKS))
                for top in tops_a | tops_b
            }
            below = {top: self._cached_union(*pair) for top, pair in pairs.items()}
            if None in below.values():
                todo += [pairs[top] for top, set_id in below.items() if set_id is None]
                continue
            self._unions[todo.pop()] = self._intern(below)
            if len(self._unions) % CONFIGS_PER_SLICE == 0:
                yield len(self)
        return result

    def _cached_union(self, a: int, b: int) -> int | None:
        return a or b if a == b or NO_STACKS in (a, b) else self._unions.get((a, b))

    def _intern(self, tops: dict[Hashable, Any]) -> int:
        set_id = self._ids.setdefault(frozenset(tops.items()), len(self.tops))
        if set_id == len(self.tops):
            self.tops.append(tops)
        return set_id


def stack_dag_search(scan: EventScan, progress: SearchProgress) -> ResumableSearch:
    """Search for a contradiction, from return to return."""
    dag, frontier = StackSetDag(), {0: EMPTY_STACK}
    work = 0
    for k in range(len(scan.returns)):
        view = scan.view(k)
        groups = [(group.bits, group.op_class) for group in view.updates]
        groups += [((bit,), c) for bit, c in view.observers]
        levels: dict[int, dict[int, int]] = defaultdict(dict)  # by how many are done
        for done, set_id in frontier.items():
            levels[done.bit_count()][done] = set_id
        frontier = {}
        while levels:
            count = min(levels)
            for done, set_id in levels.pop(count).items():
                if done & view.bit:
                    frontier[done & ~view.bit] = set_id
                    continue
                for bits, c in groups:
                    bit = next((bit for bit in bits if not done & bit), 0)
                    for next_id in dag.apply_op(set_id, *scan.table.classes[c]) if bit else ():
                        level, new_done = levels[count + 1], done | bit
                        level[new_done] = yield from dag.union(
                            level.get(new_done, NO_STACKS), next_id
                        )
                work += 1
                if work % CONFIGS_PER_SLICE == 0:
                    yield len(dag) + len(frontier) + sum(map(len, levels.values()))
        if not frontier:
            return scan.return_rank(k)
        progress.record_reached(scan, k + 1)
    return None
