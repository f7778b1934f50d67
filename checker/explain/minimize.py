"""Shrinking a violation: the fewest operations that still cannot be put in order.

First each other operation is tried together with the one that cannot be placed. If no two are
enough, only the latter is kept, and the history is cut off just before it. As long as there is an
order (see checker/explain/relaxed_search.py), an operation that refutes it is kept, too; or more of
the past, where none does. When there is no order any more, each kept operation is left out by way
of trial. What is left contradicts itself whatever all others did, of which those are told that
could have made a difference (`without_idle`).

Every step is sound: an order of the history is one of the core. The history is cut off at a moment
by letting the object be in any state that it can be in at all; where those are too many, at an
operation that says what was there (`anchored`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.decide.decide import now
from weaklink.checker.encode.string_abstraction import live, without_dark
from weaklink.checker.encode.tasks import Task, forget
from weaklink.checker.explain.core import Core, observing
from weaklink.checker.explain.relaxed_search import RelaxedSearch, Unsure
from weaklink.checker.explain.unknown_start import Anywhere, Starts
from weaklink.checker.model import BLIND, OBSERVER, UPDATE, Model, tag
from weaklink.checker.models.kv import KvAppend
from weaklink.checker.search.common import SLICE
from weaklink.harness.contracts.checker import Budget

FEW = 300  # tasks of a history that is short enough to be told from its beginning
MOST_KEPT = 40
MOST_PAIRS = 300
LOOKS = 20_000  # configurations looked at for all pairs
ENOUGH = 5  # cores of two, of which the smallest is taken
SMALL = 3  # operations of a core that is not made smaller
MOST_NEAR = 3_000  # tasks after the cut


def shrink(model: Model, tasks: Sequence[Task], last: Task, budget: Budget) -> Core:
    """A small core of a violating prefix; `last`, which returns at its end, stays."""
    starts = Starts(model, tasks)
    tried = Hunt(starts, last, budget).core(), anchored(model, tasks, last, budget)
    cores = [core for core in tried if core is not None]
    if not cores:
        return core_by_trials(starts, last, budget)
    return min(cores, key=lambda core: len(core.tasks))


class Hunt:
    """The search for operations to keep."""

    def __init__(self, starts: Starts, last: Task, budget: Budget) -> None:
        self._model, self._tasks = starts.model, starts.tasks
        self._last, self._budget = last, budget
        self._starts, self._observes = starts, starts.observes
        self._by_return = sorted(starts.tasks, key=lambda task: -task.ret)

    def core(self) -> Core | None:
        """The core, or None where none is found this way; of a short history one from its very
        beginning, where that is no larger."""
        place = next(i for i, task in enumerate(self._tasks) if task.at == self._last.at)
        late = self._pair() or self._from(place, 1)
        early = self._from(place, len(self._tasks)) if len(self._tasks) <= FEW else None
        if early is not None and (late is None or len(early.tasks) <= len(late.tasks)):
            return early
        return late

    def _pair(self) -> Core | None:
        """The smallest core of the last operation and one other, of those that returned last."""
        cores: list[Core] = []
        looks = 0
        for task in self._others():
            pair = [self._last, task]
            moment = min(task.call, self._last.call)
            window = self._window(moment, self._after(moment))
            if window is None:
                break
            if _contradict(window, pair):
                cores.append(self._build_core(moment, pair))
            looks += window.looks
            is_small = bool(cores) and len(cores[-1].tasks) <= SMALL
            if is_small or len(cores) >= ENOUGH or looks > LOOKS or self._budget.expired():
                break
        return min(cores, key=lambda core: len(core.tasks), default=None)

    def _others(self) -> Iterator[Task]:
        """The operations to try together with the last one: first those that had returned before it
        was called, then those that overlap it; of both the ones that returned last."""
        early = bisect_left(self._by_return, -self._last.call, key=lambda task: -task.ret)
        for first in (early, 0):
            for task in islice(self._by_return, first, first + MOST_PAIRS // 2):
                if task.must and task.at != self._last.at:
                    yield task

    def _from(self, place: int, size: int) -> Core | None:
        try:
            contradiction = self._contradiction(place, size)
            return None if contradiction is None else self._fewest(*contradiction)
        except Unsure:
            return None

    def _contradiction(self, place: int, size: int) -> tuple[int, list[Task]] | None:
        """A moment, and tasks after it that contradict one another. The first moment that is tried
        is `size` calls before that of the last one, which is at `place`."""
        core = [self._last]
        while True:
            moment = self._tasks[place - size].call if size <= place else -1
            near = self._after(moment)
            if len(near) > MOST_NEAR:
                return None
            window = self._window(moment, near)
            called = [task for task in near if task.call >= moment]
            while window is not None and not self._budget.expired():
                order = window.order(core)
                if order is None:
                    return moment, core
                refuting = window.refuting(order, called)
                if not refuting or len(core) >= MOST_KEPT:
                    break
                core.append(max(refuting, key=lambda task: task.ret))
            if moment < 0 or self._budget.expired():
                return None
            size *= 2

    def _after(self, moment: int) -> list[Task]:
        """What had not returned by a moment, by call."""
        return _open_since(self._by_return, moment, MOST_NEAR)

    def _window(self, moment: int, near: Sequence[Task]) -> RelaxedSearch | None:
        """The history from a moment on; None where the states that it may begin in are too many."""
        starts = self._starts.among(near, moment) if moment >= 0 else [self._model.initial()]
        if not starts:
            return None
        others = [task for task in near if not self._observes(task)]
        return RelaxedSearch(self._model, starts, moment, others, self._observes)

    def _fewest(self, moment: int, core: list[Task]) -> Core:
        """The core, with no more kept than needed, and cut as late as can be."""
        window = self._window(moment, self._after(moment))
        assert window is not None
        for task in core[1:]:
            fewer = [other for other in core if other.at != task.at]
            if _contradict(window, fewer):
                core = fewer
        late = min(task.call for task in core) if moment >= 0 else -1
        later = self._window(late, self._after(late))
        if late > moment and later is not None and _contradict(later, core):
            return self._fewest(late, core)
        return self._build_core(moment, core)

    def _build_core(self, moment: int, core: Sequence[Task]) -> Core:
        """The core: the contradicting tasks, and the other operations that could make a
        difference."""
        near = self._after(moment)
        tasks, optional = _with_updates(core, near, self._observes)
        starts = self._starts.among(near, moment) if moment >= 0 else [self._model.initial()]
        left = without_idle(self._model, tasks, starts, optional)
        starts = self._starts.among(left, moment) if moment >= 0 else starts
        return Core(left, starts, moment >= 0, optional & {task.at for task in left}, moment)


def _open_since(by_return: Sequence[Task], moment: int, most: int) -> list[Task]:
    """What had not returned by a moment, by call, from tasks of which the last to return come
    first; where they are more than `most`, one more than that."""
    near: list[Task] = []
    for task in by_return:
        if task.ret < moment or len(near) > most:
            break
        near.append(task)
    return sorted(near, key=lambda task: task.call)


def _with_updates(
    core: Sequence[Task], near: Sequence[Task], observes: Callable[[Task], bool]
) -> tuple[list[Task], frozenset[int]]:
    """The tasks of a core with all updates near it, and which those are (by `at`): each may have
    happened or not."""
    ats = {task.at for task in core}
    tasks = [task for task in near if task.at in ats or not observes(task)]
    return tasks, frozenset(task.at for task in tasks if task.at not in ats)


def _contradict(window: RelaxedSearch, tasks: Sequence[Task]) -> bool:
    try:
        return window.order(tasks) is None
    except Unsure:
        return False


# Cores that begin with an *anchor*: an operation that says itself what was there before it.

MOST_ANCHORS = 100
ANCHOR_NEAR = 300  # tasks from the anchor on
ANCHOR_KEPT = 12
MOST_LOOKS = 1_000  # configurations looked at for one order
ANCHOR_LOOKS = 10_000  # and for all


class Place(Struct, frozen=True):
    """Where a core begins: with an anchor, in the state that it needs; or with the history."""

    start: Any
    anchor: Task | None = None

    @property
    def moment(self) -> int:
        """What had returned by then is dropped."""
        return self.anchor.call if self.anchor else -1

    @property
    def end(self) -> int:
        """The rank at which the anchor returned, -1 without one: what was called later comes after
        the anchor."""
        return self.anchor.ret if self.anchor else -1


def anchored(model: Model, tasks: Sequence[Task], last: Task, budget: Budget) -> Core | None:
    """The smallest of the cores that begin with what returned last before `last` was called; None
    where none is found, or the model does not say what operations need.

    A history can be cut off where the object can be in few states. A text that grows can be in any
    number of them. But an order of the history places the anchor somewhere, in the state that it
    needs, and what comes after it there is an order from that state. So what had returned before
    the anchor was called is dropped; what overlaps it may have come before it, and is free; and
    what was called after it had returned may be kept.
    """
    says = model.defines(Model.needs) and model.defines(Model.kind)
    return _AnchoredHunt(model, tasks, last, budget).core() if says else None


class _AnchoredHunt:
    def __init__(self, model: Model, tasks: Sequence[Task], last: Task, budget: Budget) -> None:
        self._model, self._last, self._budget = model, last, budget
        self._is_text = type(model) is KvAppend
        self._observes = observing(model, tasks)
        self._by_return = sorted(tasks, key=lambda task: -task.ret)
        self._looks = 0

    def core(self) -> Core | None:
        cores: list[Core] = []
        for place in self._places():
            near = _open_since(self._by_return, place.moment, ANCHOR_NEAR)
            if len(near) > ANCHOR_NEAR or self._looks > ANCHOR_LOOKS or self._budget.expired():
                break
            contradiction = self._contradiction(place, near)
            if contradiction is not None:
                cores.append(self._build_core(place, near, contradiction))
            if cores and (len(cores) >= ENOUGH or len(cores[-1].tasks) <= SMALL):
                break
        return min(cores, key=lambda core: len(core.tasks), default=None)

    def _places(self) -> Iterator[Place]:
        """First the anchors that returned last, and in the end the beginning of the history."""
        early = [task for task in self._by_return if task.ret < self._last.call]
        for task in early[:MOST_ANCHORS]:
            head = task.f, task.value, task.result
            is_blind = self._model.kind(*head) == BLIND
            start = self._model.initial() if is_blind else self._model.needs(*head)
            if start is not None:
                yield Place(start, task)
        yield Place(self._model.initial())

    def _contradiction(self, place: Place, near: Sequence[Task]) -> list[Task] | None:
        """Few tasks that contradict one another, the anchor first; None where none are found."""
        window = self._window(place, near)
        core = [place.anchor, self._last] if place.anchor else [self._last]
        first, later = len(core), [task for task in near if task.call > place.end]
        try:
            while (order := window.order(core, MOST_LOOKS)) is not None:
                refuting = window.refuting(order, later)
                if not refuting or len(core) >= ANCHOR_KEPT:
                    return None
                core.append(max(refuting, key=lambda task: task.ret))
            for task in core[first:]:
                fewer = [other for other in core if other.at != task.at]
                if window.order(fewer, MOST_LOOKS) is None:
                    core = fewer
            return core
        except Unsure:
            return None
        finally:
            self._looks += window.looks

    def _window(self, place: Place, near: Sequence[Task]) -> RelaxedSearch:
        """The orders from a place on."""
        free = [task for task in near if not self._observes(task)]
        model = live(self._model, near)
        return RelaxedSearch(model, [place.start], place.moment, free, self._observes)

    def _build_core(self, place: Place, near: Sequence[Task], core: Sequence[Task]) -> Core:
        """The core: the contradicting tasks, and the other operations that could make a
        difference."""
        tasks, optional = _with_updates(core, near, self._observes)
        left = without_idle(self._model, tasks, [place.start], optional)
        if self._is_text:
            left = without_dark(left, place.start, optional)
        is_cut = place.anchor is not None
        return Core(left, [place.start], is_cut, optional & {t.at for t in left}, place.moment)


# Minimizing by trial: which answers are needed for a contradiction, all others forgotten.

MOST_WORK = 300_000  # tasks and configurations looked at: a core is for a human, not worth more
MOST_IDLE = 2_000  # tasks of which it is looked at whether they are idle
SLICES = 40  # of work for one trial; one that takes longer counts as not invalid


def core_by_trials(starts: Starts, last: Task, budget: Budget) -> Core:
    """A small core of a violating prefix; `last`, which returns at its end, stays. All of the
    prefix where none is found.

    A core is made of operations that are *kept*: all others are forgotten or dropped, and the past
    is cut off just before the first of them is called.

    Cut     If a history is legal, then so is what comes after a moment, from one of the states that
            the object can be in at all. What had returned by then is dropped. What was open then
            may have happened before, or not: it has no answer any more.
    Drop    what only observes: the others find the same states without it.
    Forget  answers: an order of the history is one of the history without them.
    Idle    what has no answer and is in no order's way to gain from: see `without_idle`.

    Keeping more never makes a contradiction go away. First those that returned last are kept, twice
    as many each time, until they contradict one another; then the one that made the difference is
    kept for good, and fewer of the others, again and again, until those that are kept for good are
    enough.
    """
    trials = Trials(starts, last, budget)
    others = sorted((t for t in starts.tasks if t.must and t.at != last.at), key=lambda t: -t.call)
    chosen: list[Task] = [last]
    best = trials.contradiction(chosen)
    count = 1
    while best is None and count < 2 * len(others) and trials.has_work:
        best = trials.contradiction([*chosen, *others[:count]])
        count *= 2
    if best is None:
        return trials.whole()
    left = others[: count // 2]
    while (core := trials.contradiction(chosen)) is None and left:
        needed, best = _fewest(trials, chosen, left, best)
        chosen.append(left[needed - 1])
        left = left[: needed - 1]
    return core or best


def _fewest(
    trials: Trials, chosen: Sequence[Task], left: Sequence[Task], best: Core
) -> tuple[int, Core]:
    """How many of those left, from the first on, must be kept for a contradiction; and its core."""
    low, high = 1, len(left)
    while low < high:
        middle = (low + high) // 2
        core = trials.contradiction([*chosen, *left[:middle]])
        if core is None:
            low = middle + 1
        else:
            high, best = middle, core
    return low, best


class Trials:
    """Tries what contradicts what by the searches, while there is budget for it."""

    def __init__(self, starts: Starts, last: Task, budget: Budget) -> None:
        tasks = starts.tasks
        self._model, self._tasks, self._last = starts.model, tasks, last
        self._budget = budget
        self._left = MOST_WORK
        self._starts = starts
        self._first = min(task.call for task in tasks)
        self._by_return = sorted(tasks, key=lambda task: -task.ret)
        self.observes = starts.observes

    @property
    def has_work(self) -> bool:
        """Whether there is budget left."""
        return self._left > 0 and not self._budget.expired()

    def whole(self) -> Core:
        """The whole prefix as a core, from its beginning."""
        return self._idle(Core(list(self._tasks), [self._model.initial()]))

    def contradiction(self, chosen: Collection[Task]) -> Core | None:
        """The core in which only these are kept, or None where they are not known to contradict
        one another."""
        if not self.has_work:
            return None
        core = self.core_with(chosen)
        return core if self._is_invalid(core) else None

    def core_with(self, chosen: Collection[Task]) -> Core:
        """What is left where only these are kept; from the beginning, if the first of all is kept
        or the states in between are not known."""
        moment = min(task.call for task in chosen)
        ats = {task.at for task in chosen}
        if moment > self._first:
            left = self._after(moment, ats)
            starts = self._starts.among(left, moment)
            if starts:
                return self._idle(Core(left, starts, is_cut=True, moment=moment))
        return self._idle(Core(self._after(-1, ats), [self._model.initial()]))

    def _after(self, moment: int, chosen: Collection[int]) -> list[Task]:
        """What had not returned by a moment; only these (by `at`) with their answers."""
        left = []
        for task in self._by_return:
            if task.ret <= moment:
                break
            if task.at in chosen:
                left.append(task)
            elif not self.observes(task):
                left.append(forget(task))
        return sorted(left, key=lambda task: task.call)

    def _idle(self, core: Core) -> Core:
        if len(core.tasks) > MOST_IDLE:
            return core
        return replace(core, tasks=without_idle(self._model, core.tasks, core.starts))

    def _is_invalid(self, core: Core) -> bool:
        """Whether a core is known to have no order from any of its states."""
        model, tasks = live(self._model, core.tasks), core.tasks
        if core.is_cut:
            model = Anywhere(model, core.starts)
            tasks = [*model.start_tasks(), *tasks]
        verdict, spent = now(model, tasks, SLICES)
        self._left -= len(tasks) + spent * SLICE
        return verdict is not None and not verdict.valid


def without_idle(
    model: Model, tasks: Sequence[Task], starts: Sequence[Any], optional: Collection[int] = ()
) -> list[Task]:
    """The tasks without those of unknown outcome, or of `optional` (by `at`), that no order from
    one of `starts` can gain from; all of them where the model does not say what kinds its
    operations are of.

    An operation is optional where its outcome is not known, or not looked at. It may be left out of
    an order, but leaving it out of a *history* can make a legal one illegal: it may be what
    explains a read. These can be dropped:

    Looking    what only observes. Proof: leave it out, and the others find the same states.
    Impossible what is legal in no state that the object can come to: neither in one that it begins
               in, nor in the landing of an operation that is blind or legal in another such state
               (the least set that is closed so). Proof: no order takes it. (`landing` is the one
               state that an update leads to.)
    Unseen     a set U of updates such that whatever is neither blind nor in U, and is legal in the
               landing of some u of U, had returned before u was called. Proof: where an order takes
               operations of U, look at what comes next that is not in U. It cannot be one that
               returned before the last u of that run was called, since it would come before u in
               real time; and no other is legal there, but for blind ones. So it is blind, or
               nothing comes. Leave the run out: a blind operation is still legal, and leads to the
               same state. The largest such set is found by taking out, again and again, whose
               landing somebody outside can see.

    Dropping some may bare others, hence the loop.
    """
    if not model.defines(Model.kind):
        return list(tasks)
    out = {task.at for task in tasks if not task.must or task.at in optional}
    left = [t for t in tasks if t.at not in out or _kind(model, t) != OBSERVER]
    while True:
        useful = _seen(model, _possible(model, left, starts, out), out)
        if len(useful) == len(left):
            return left
        left = useful


def _kind(model: Model, task: Task) -> int:
    return model.kind(task.f, task.value, task.result)


def landing(model: Model, task: Task) -> Any:
    """The state that an update leads to, or None where that is not known to be one."""
    kind = _kind(model, task)
    if kind == BLIND:
        return model.step(model.initial(), task.f, task.value, task.result)
    return model.lands(task.f, task.value, task.result) if kind == UPDATE else None


def _possible(
    model: Model, tasks: Sequence[Task], starts: Sequence[Any], optional: Collection[int]
) -> Sequence[Task]:
    """Leave out the optional tasks that are legal in no state that can be reached."""
    reached = {tag(state): state for state in starts}
    waiting = [task for task in tasks if _kind(model, task) != OBSERVER]
    grows = True
    while grows:
        grows = False
        for task in list(waiting):
            if not _is_legal_in(model, task, reached.values()):
                continue
            after = landing(model, task)
            if after is None:
                return tasks  # it may lead anywhere
            waiting.remove(task)
            grows = grows or tag(after) not in reached
            reached[tag(after)] = after
    never = {task.at for task in waiting if task.at in optional}
    return [task for task in tasks if task.at not in never]


def _is_legal_in(model: Model, task: Task, states: Iterable[Any]) -> bool:
    return any(model.step(s, task.f, task.value, task.result) is not None for s in states)


def _seen(model: Model, tasks: Sequence[Task], optional: Collection[int]) -> list[Task]:
    """Leave out the optional tasks whose state no task can see: go from the tasks that see back to
    what they can see."""
    hidden = {}
    for task in tasks:
        state = landing(model, task) if task.at in optional else None
        if state is not None:
            hidden[task.at] = (task, state)
    seers = [t for t in tasks if t.at not in hidden and _kind(model, t) != BLIND]
    while seers:
        seer = seers.pop()
        for task, state in list(hidden.values()):
            if seer.ret > task.call and _is_legal_in(model, seer, (state,)):
                del hidden[task.at]
                if _kind(model, task) != BLIND:
                    seers.append(task)
    return [task for task in tasks if task.at not in hidden]
