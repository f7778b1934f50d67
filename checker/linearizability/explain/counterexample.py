"""A core: the few operations of a violation that contradict one another, whatever others did."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.base.op_queries import grouped
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, classes, forget
from weaklink.checker.linearizability.search.state_table import Table
from weaklink.checker.models.base import OBSERVER, READS, Model
from weaklink.harness.contracts.checker import OTHER_VALUE, Edge, Fold
from weaklink.harness.contracts.findings import Code

MOST_NAMED = 20  # operations that an explanation lists


class Core(Struct, frozen=True):
    """Tasks that have no order from any of `starts`, the states that the object may begin in. They
    begin at the rank `moment`, perhaps with an `anchor`
    (checker/linearizability/explain/start_states.py). The `optional` ones (by `at`) may have
    happened in their time or not."""

    tasks: list[Task]
    starts: list[Any]
    moment: int = -1
    anchor: Task | None = None
    optional: frozenset[int] = frozenset()

    @property
    def is_cut(self) -> bool:
        """Whether it begins in the middle of the history."""
        return self.moment >= 0

    @property
    def sure(self) -> list[Task]:
        """The tasks that must take effect."""
        return [task for task in self.tasks if task.must and task.at not in self.optional]

    @property
    def forgotten(self) -> list[Task]:
        """The tasks, of which the optional ones may take effect at any time after their calls."""
        return [forget(task) if task.at in self.optional else task for task in self.tasks]

    def precedes(self, task: Task) -> bool:
        """Whether a task certainly comes after its beginning."""
        if self.anchor is None:
            return task.call >= self.moment
        return task.at == self.anchor.at or task.call > self.anchor.ret


class Way(Struct, frozen=True):
    """An order, by its last step: `task` came after the order `before`, and led to `state`. `done`
    has a bit for each task that the search keeps count of. The empty order has no real task."""

    state: Any
    done: int = 0
    task: Task = Task("", None, None, -1, FOREVER, -1)
    before: Way | None = None
    time: int = -1  # the earliest rank at which it can have come so far

    def steps(self) -> list[Way]:
        """Its beginnings, from the empty order to itself."""
        ways = [self]
        while (before := ways[-1].before) is not None:
            ways.append(before)
        return ways[::-1]


class _Other:
    def __repr__(self) -> str:
        return OTHER_VALUE


OTHER = _Other()  # stands for all values that no operation looks for


def sought(task: Task) -> list[Any]:
    """The values that a task of a register or a store compares with, or has seen."""
    compared = [task.value[0]] if task.f in ("cas", "refused") else []
    return [*compared, task.result] if task.f in (*READS, "refused") else compared


def observing(model: Model, tasks: Sequence[Task]) -> Callable[[Task], bool]:
    """Tells of each of the tasks whether it never changes the state."""
    if model.defines(Model.kind):
        return lambda task: model.kind(task.f, task.value, task.result) == OBSERVER
    heads, class_of = classes(tasks)
    kinds = Table(model, heads).kinds
    observers = {task.at for task, c in zip(tasks, class_of, strict=True) if kinds[c] == OBSERVER}
    return lambda task: task.at in observers


# A story: which tasks contradict one another and how, before it is told as an anomaly.

CHAINED = "was replaced"  # the label of an edge from a writer to a compare-and-set of it
LEAST = 2  # operations between the ends of a chain: fewer are drawn as they are


class Explanation(Struct, frozen=True):
    """What contradicts what: tasks of the core, edges between them by `at`, and the sentence.

    `kind` is the kind of violation. `verified` says whether the core contradicts itself when it is
    judged alone, from the states `starts` (none: from the beginning). `more` tasks belong to it
    besides the core. `blamed` is the task that the sentence accuses, where that is not the one that
    returned last; `newer` the one that shows what it should have seen.

    Operations by `at`: those of `free` may have happened or not. `failed` failed, though somebody
    saw what it asked for. `needed` are those whose answers it rests on, if that is known already.
    """

    code: Code
    core: tuple[Task, ...]
    edges: tuple[Edge, ...]
    sentence: str
    kind: str = ""
    verified: bool | None = None
    starts: tuple[str, ...] = ()
    more: int = 0
    blamed: Task | None = None
    newer: Task | None = None
    free: frozenset[int] = frozenset()
    failed: int | None = None
    needed: frozenset[int] = frozenset()


def explanation_of(
    code: Code, tasks: Iterable[Task], edges: Iterable[Edge], sentence: str, kind: str
) -> Explanation:
    """An explanation whose core are these tasks, each once, in the order of the history."""
    core = {task.at: task for task in tasks}
    return Explanation(code, tuple(core[at] for at in sorted(core)), tuple(edges), sentence, kind)


def real_time(first: int, second: int) -> Edge:
    """The edge between two operations (by `at`) of which one returned before the other's call."""
    return Edge(first, second, "rt", "returned before it was called")


def real_time_edges(tasks: Sequence[Task]) -> list[Edge]:
    """Real time among few operations, without what follows from the rest."""
    before = {(a.at, b.at) for a in tasks for b in tasks if a.ret < b.call}
    ats = [task.at for task in tasks]
    return [
        real_time(a, b)
        for a, b in sorted(before)
        if not any((a, m) in before and (m, b) in before for m in ats)
    ]


def folded(edges: Sequence[Edge], keep: int) -> tuple[list[Edge], list[Fold]]:
    """The edges with every long chain of compare-and-sets as one arrow, which says how many lie
    between; and these chains. `keep` is an operation (by `at`) that no chain may hide."""
    into, out = grouped(edges, lambda edge: edge.target), grouped(edges, lambda edge: edge.source)

    def is_link(at: int) -> bool:
        """Whether an operation only leads on from one compare-and-set to the next."""
        labels = ([edge.label for edge in ends.get(at, ())] for ends in (into, out))
        return at != keep and all(one == [CHAINED] for one in labels)

    folds = []
    for first in edges:
        if first.label != CHAINED or is_link(first.source) or not is_link(first.target):
            continue
        chain = [first.target]
        while is_link(end := out[chain[-1]][0].target):
            chain.append(end)
        if len(chain) >= LEAST:
            folds.append(Fold(first.source, end, tuple(chain)))
    hidden = {at for fold in folds for at in fold.ops}
    left = [e for e in edges if e.source not in hidden and e.target not in hidden]
    arrows = [Edge(f.source, f.target, "ww", f"{len(f.ops)} cas between") for f in folds]
    return left + arrows, folds
