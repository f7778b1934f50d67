"""A search for stacks that represents all possible stack contents as one shared DAG.

When few distinct values repeat, each layer of a stack can have several orders, and the number of
possible stacks is their product. A DAG with shared substructure only needs their sum. The search
advances from return to return like the frontier search, using its rule R2 (see frontier.py), and
keeps one set of stacks for each subset of linearized open operations. Its cost grows with the
number of clients and indeterminate operations, but hardly with the size of the stack.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator, Hashable
from typing import Any

from weaklink.checker.linearizability.decide.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.history.values import value_key

# IDs of the empty set, and of the set of only the empty stack.
NO_STACKS = 0
EMPTY_STACK = 1


class StackSetDag:
    """Interned sets of stacks, identified by integers.

    `tops[s]` maps each possible top value of set `s` to the set of stacks below it. The key None
    means that the set includes the empty stack.
    """

    def __init__(self) -> None:
        self.tops: list[dict[Hashable, int]] = []
        self._ids: dict[frozenset[tuple[Hashable, int]], int] = {}
        self._unions: dict[tuple[int, int], int] = {}
        self._intern({})
        self._intern({None: EMPTY_STACK})

    def __len__(self) -> int:
        return len(self.tops) + len(self._unions)

    def apply_op(self, set_id: int, f: str, value: Any, result: Any) -> list[int]:
        """Apply a push or pop to the set of possible stacks `set_id`.

        Returns the IDs of the resulting sets: none if the operation is illegal, and one for each
        possible top value if its result is unknown.
        """
        if f == "push":
            return [self._intern({value_key(value): set_id})]
        tops = self.tops[set_id]
        if result is UNKNOWN:
            return list(tops.values())
        return [tops[value_key(result)]] if value_key(result) in tops else []

    def union(self, a: int, b: int) -> Generator[int, None, int]:
        """Return the ID of the union of two sets, yielding the DAG's size after each slice of work.

        The implementation is iterative, because stacks can be deep.
        """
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
        """Return the ID of the union of sets `a` and `b` if it is trivial or cached, else None."""
        if a == NO_STACKS:
            return b
        if b in (a, NO_STACKS):
            return a
        return self._unions.get((a, b))

    def _intern(self, tops: dict[Hashable, Any]) -> int:
        """Return the ID of a set of stacks, registering it if it is new.

        `tops` maps each possible top value to the ID of the set of stacks below it.
        """
        set_id = self._ids.setdefault(frozenset(tops.items()), len(self.tops))
        if set_id == len(self.tops):
            self.tops.append(tops)
        return set_id


def stack_dag_search(scan: EventScan, progress: SearchProgress) -> ResumableSearch:
    """Check whether a history of pushes and pops on a stack is linearizable.

    The search tracks all possible contents of the stack, which share structure in a DAG. It is a
    generator that periodically yields its size, so that the caller can suspend it. It returns the
    event number at which the history first becomes non-linearizable, or None if it never does.
    """
    dag = StackSetDag()
    frontier = {0: EMPTY_STACK}
    work = 0
    for step in range(len(scan.returns)):
        view = scan.view(step)
        groups = [(group.bits, group.op_class) for group in view.updates]
        groups += [((bit,), class_id) for bit, class_id in view.observers]
        levels: dict[int, dict[int, int]] = defaultdict(dict)  # by number of linearized operations
        for done, set_id in frontier.items():
            levels[done.bit_count()][done] = set_id
        frontier = {}
        while levels:
            count = min(levels)
            for done, set_id in levels.pop(count).items():
                if done & view.bit:
                    frontier[done & ~view.bit] = set_id
                    continue
                for bits, class_id in groups:
                    bit = next((bit for bit in bits if not done & bit), 0)
                    if not bit:
                        continue
                    for next_id in dag.apply_op(set_id, *scan.table.classes[class_id]):
                        level = levels[count + 1]
                        new_done = done | bit
                        level[new_done] = yield from dag.union(
                            level.get(new_done, NO_STACKS), next_id
                        )
                work += 1
                if work % CONFIGS_PER_SLICE == 0:
                    yield len(dag) + len(frontier) + sum(map(len, levels.values()))
        if not frontier:
            return scan.return_rank(step)
        progress.record_reached(scan, step + 1)
    return None
