"""Finding a small core of a violation that a search found.

A core is a cut (checker/linearizability/explain/start_states.py) and a few operations after it that
are *kept*. Every other update may have happened or not, and other observers are dropped. An order
of the history is an order of every such core, so a core without an order proves that the history
has none.

Keeping more never makes a contradiction go away. So operations are kept until they contradict one
another, and then `fewest` leaves out those that are not needed. The relaxed search judges first: it
is quick however many operations overlap, and its orders show what to keep next. It cannot follow an
object with many states, such as a queue. Then the algorithms that decide are asked, by trial.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.bounded_check import Trials
from weaklink.checker.linearizability.explain.counterexample import MOST_NAMED, Core
from weaklink.checker.linearizability.explain.relaxed_search import RelaxedSearch, Unsure
from weaklink.checker.linearizability.explain.start_states import Cuts
from weaklink.checker.linearizability.explain.string_abstraction import without_dark
from weaklink.harness.contracts.checker import Budget

FEW = 300  # tasks of a history that is short enough to be told from its beginning
MOST_NEAR = 3_000  # tasks with an answer after a cut, for the relaxed search
MOST_KEPT, MOST_ANCHORED = 40, 12  # tasks that are added to a core, and to one with an anchor
MOST_PAIRS = 150  # of operations before the last one, and again of those that overlap it
LOOKS = 20_000  # configurations looked at for all pairs, and again for all anchors
ENOUGH = 5  # cores, of which the smallest is taken
SMALL = 3  # operations of a core that is small enough
WORK = 300_000  # for all trials

Guess = tuple[Core, list[Task]]  # a cut, and the tasks that are kept in any case


def shrink(cuts: Cuts, last: Task, budget: Budget) -> Core:
    """A small core of a violating prefix. `last` returns at its end, and is always kept."""
    hunt = Hunt(cuts, last, budget)
    core = hunt.smallest(hunt.anchors(), MOST_ANCHORED)
    if core is None:
        early = hunt.going_back(len(cuts.tasks)) if len(cuts.tasks) <= FEW else None
        core = _smallest([early, hunt.smallest(hunt.pairs(), 0) or hunt.going_back(1)])
    return core or by_trials(cuts, last, budget)


def _smallest(cores: Iterable[Core | None]) -> Core | None:
    return min(filter(None, cores), key=lambda core: len(core.tasks), default=None)


class Hunt:
    """Looks for cores with the relaxed search."""

    def __init__(self, cuts: Cuts, last: Task, budget: Budget) -> None:
        self._cuts, self._last, self._budget = cuts, last, budget

    def pairs(self) -> Iterator[Guess]:
        """The last operation with one other: first those that had returned before it was called,
        then those that overlap it. Of both, the ones that returned last come first."""
        cuts, last = self._cuts, self._last
        for first in (cuts.count(last.call), 0):
            for task in cuts.by_return[first : first + MOST_PAIRS]:
                if task.must and task.at != last.at:
                    yield cuts.at(min(task.call, last.call)), [last, task]

    def anchors(self) -> Iterator[Guess]:
        """The last operation with an anchor."""
        for cut in self._cuts.anchors(self._last):
            yield cut, [cut.anchor, self._last] if cut.anchor else [self._last]

    def smallest(self, guesses: Iterable[Guess], most: int) -> Core | None:
        """The smallest of the first cores that these guesses lead to, with `most` tasks more."""
        cores: list[Core] = []
        looks = 0
        for cut, given in guesses:
            if not cut.starts or len(cut.sure) > MOST_NEAR or self._budget.expired():
                break
            search = self._search(cut)
            added: list[Task] = []
            with suppress(Unsure):
                if self._contradict(search, given, added, most):
                    cores.append(self._core(search, given, added))
            looks += search.looks
            if looks > LOOKS or len(cores) >= ENOUGH or (cores and len(cores[-1].tasks) <= SMALL):
                break
        return _smallest(cores)

    def going_back(self, calls: int) -> Core | None:
        """The first core that is found by cutting so many calls before the last operation's, and
        then twice as far back each time."""
        tasks, given = self._cuts.tasks, [self._last]
        place = next(i for i, task in enumerate(tasks) if task.at == self._last.at)
        added: list[Task] = []
        with suppress(Unsure):
            while not self._budget.expired():
                cut = self._cuts.at(tasks[place - calls].call if calls <= place else -1)
                if len(cut.sure) > MOST_NEAR:
                    break
                search = self._search(cut)
                if cut.starts and self._contradict(search, given, added, MOST_KEPT):
                    return self._core(search, given, added)
                if not cut.is_cut:
                    break
                calls *= 2
        return None

    def _search(self, cut: Core) -> RelaxedSearch:
        return RelaxedSearch(self._cuts.model, cut, self._cuts.observes)

    def _contradict(
        self, search: RelaxedSearch, given: list[Task], added: list[Task], most: int
    ) -> bool:
        """Whether the given and the added tasks come to contradict one another. As long as they
        have an order, a task that refutes it is added."""
        while (order := search.order(given + added)) is not None:
            refuting = search.refuting(order, given + added) if len(added) < most else []
            if not refuting or self._budget.expired():
                return False
            added.append(max(refuting, key=lambda task: task.ret))
        return True

    def _core(self, search: RelaxedSearch, given: list[Task], added: list[Task]) -> Core:
        """The core of tasks that contradict one another: as few as can be, cut as late as can
        be."""
        cuts, cut = self._cuts, search.cut
        added = fewest(added, lambda some: search.has_no_order(given + some))
        moment = min(task.call for task in given + added)
        if cut.is_cut and moment > cut.moment:
            later = self._search(cuts.at(moment))
            if later.cut.starts and later.has_no_order(given + added):
                return self._core(later, given, added)
        core = cuts.keeping(cut, given + added)
        return without_dark(cuts.model, cuts.without_idle(core, core.optional))


def by_trials(cuts: Cuts, last: Task, budget: Budget) -> Core:
    """A core that is found by trial; the whole prefix if none is. The operations that were called
    last are kept, twice as many each time, until they contradict one another."""
    trials = Trials(budget, WORK)

    def are_enough(kept: Sequence[Task]) -> bool:
        if trials.are_over:
            return False
        core = core_of(cuts, [*kept, last])
        trials.work -= len(core.tasks)
        return bool(trials.has_no_order(cuts.model, core))

    others = [task for task in cuts.tasks if task.must and task.at != last.at]
    kept: list[Task] = []
    while not are_enough(kept):
        if len(kept) == len(others):
            return cuts.without_idle(cuts.at(-1), ())
        kept = others[-2 * len(kept) or -1 :]
    return core_of(cuts, [*fewest(kept, are_enough, MOST_NAMED), last])


def core_of(cuts: Cuts, kept: Sequence[Task]) -> Core:
    """The core in which all but the kept tasks are forgotten. It is cut just before the first of
    them, if the states there are known."""
    cut = cuts.at(min(task.call for task in kept))
    if not cut.starts or cut.moment == cuts.tasks[0].call:
        cut = cuts.at(-1)
    core = cuts.keeping(cut, kept)
    return cuts.without_idle(replace(core, tasks=core.forgotten, optional=frozenset()), ())
