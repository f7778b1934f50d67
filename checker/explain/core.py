"""A core: the few operations of a violation that contradict one another, whatever others did."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.encode.string_abstraction import live
from weaklink.checker.encode.tasks import Task, classes
from weaklink.checker.explain import verify_core
from weaklink.checker.explain.relaxed_search import RelaxedSearch, Unsure
from weaklink.checker.model import OBSERVER, Model
from weaklink.checker.search.state_table import Table
from weaklink.harness.contracts.checker import Edge, Fold


class Core(Struct, frozen=True):
    """Tasks that have no order from any of `starts`, the states that the object may begin in;
    `is_cut` says whether that is in the middle of the history, at `moment`. Those of `optional`
    (by `at`) may have happened in their time or not."""

    tasks: list[Task]
    starts: list[Any]
    is_cut: bool = False
    optional: frozenset[int] = frozenset()
    moment: int = -1


def contradicts(model: Model, core: Core) -> bool | None:
    """Whether a core has no order, judged alone: by the plainest search, or where that takes too
    long, with what may have happened free to happen any number of times. None where that, too,
    takes too long, or does not say."""
    verdict = verify_core.has_no_order(model, core.tasks, core.starts, core.optional)
    return _leniently(model, core) if verdict is None else verdict


def _leniently(model: Model, core: Core) -> bool | None:
    free = [task for task in core.tasks if task.at in core.optional]
    required = [task for task in core.tasks if task.at not in core.optional]
    observes = observing(model, core.tasks)
    window = RelaxedSearch(live(model, core.tasks), core.starts, core.moment, free, observes)
    try:
        return True if window.order(required) is None else None
    except Unsure:
        return None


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

    `kind` is the kind of violation. `judged` are the tasks to judge alone, where they are not those
    of the core: some may be without their answers, or nothing but a moment; `starts` are the
    states they may begin in (none: the initial one). `more` tasks belong to it besides the core.
    `failed` is an operation (by `at`) that failed, though somebody saw what it asked for.
    `blamed` is the task that the sentence accuses, where that is not the one that returned last;
    `newer` the one that shows what it should have seen. `needed` are the operations (by `at`) whose
    answers it rests on, where that is known already (checker/explain/answers.py).
    """

    core: tuple[Task, ...]
    edges: tuple[Edge, ...]
    sentence: str
    kind: str = ""
    judged: tuple[Task, ...] = ()
    starts: tuple[Any, ...] = ()
    more: int = 0
    failed: int | None = None
    blamed: Task | None = None
    newer: Task | None = None
    needed: frozenset[int] = frozenset()


def explanation_of(
    tasks: Iterable[Task], edges: Iterable[Edge], sentence: str, kind: str
) -> Explanation:
    """An explanation whose core are these tasks, each once, in the order of the history."""
    core = {task.at: task for task in tasks}
    return Explanation(tuple(core[at] for at in sorted(core)), tuple(edges), sentence, kind)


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
    into: dict[int, list[Edge]] = {}
    out: dict[int, list[Edge]] = {}
    for edge in edges:
        into.setdefault(edge.target, []).append(edge)
        out.setdefault(edge.source, []).append(edge)

    def is_link(at: int) -> bool:
        """Whether an operation only leads on from one compare-and-set to the next."""
        ends = into.get(at, []), out.get(at, [])
        one = len(ends[0]) == len(ends[1]) == 1
        return one and at != keep and all(e[0].label == CHAINED for e in ends)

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
