"""Versioned registers: the answers say which change came when, so there is no search.

Each change makes the next version, so there is one chain of states, as in
checker/linearizability/monitors/append_only.py.

1 Told     each version was made by one operation, which wrote what was read in it. A compare-and-
           set of a version makes the next one, also where its answer was lost.
2 Filled   a version up to the highest that was seen, of which no answer tells, was made by
           something without an answer, called before all that saw this version or a later one
           returned. By a compare-and-set of the version before, if there is one in time, which can
           do nothing else: by that called first. Else by a write. Versions of which the value is
           known come first, in order: each takes, of the writes of its value that are in time, the
           last one called. The others take what is left. (Proof: the bounds rise with the versions,
           so whatever is in time for one is so for the later ones; and to leave an earlier call
           instead of a later one is never worse for the versions to come.)
3 Ordered  nothing of one version returned before something of an earlier one was called.
4 Refused  compare-and-sets that were refused and do not say what they saw: at one moment of each
           the version was another. So the version began after the call, or the next one before the
           return. Going up, all that matters of a version is when it began; as early as it can, or
           just after one of these calls. After the highest version there may be more, of operations
           without an answer, where a refusal needs them.

1 to 3 are exact. In 4 writes without an answer could have been chosen otherwise: where there are
some and no beginnings are found, this is UNDECIDED.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.operations import FOREVER, Task
from weaklink.checker.linearizability.monitors.append_only import DOUBLED, PHANTOM, Chain, ordered
from weaklink.checker.linearizability.monitors.bad_prefix import (
    UNDECIDED,
    Contradiction,
    First,
    first_of,
    returns,
)
from weaklink.checker.models.base import Model, same, tag
from weaklink.checker.models.register import VersionedRegister, is_pair, may_answer, version_in

# Kinds, beside those of append_only.py. The value of a contradiction is a version.
MISTOLD = "an answer that its operation cannot give"
PARTED = "two values of one version"  # who told each; nobody tells the initial value
REFUSED = "refused though the version was right"  # the refusal; in a short history also why

UNSURE = Contradiction("unsure", ())

MOST_SHRUNK = 300  # tasks among which those are looked for that a refusal contradicts


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether these tasks are of a versioned register of which every answered write tells the
    version that it made."""
    if type(model) is not VersionedRegister:
        return False
    return all(version_in(t.result) is not None for t in tasks if t.must and t.f == "write")


def first_violation(model: Model, tasks: Sequence[Task]) -> First:
    """The rank of the return that ends the shortest prefix with a violation, or None; UNDECIDED:
    see the module. Yields after every look at a prefix."""

    def violated(end: int) -> int | None:
        wrong = _judge(model, tasks, end)
        return UNDECIDED if wrong is UNSURE else None if wrong is None else end

    return first_of(violated, returns(tasks))


def violation(model: Model, tasks: Sequence[Task], end: int) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, or None. What returned later may not have
    happened, and if it did, then with the same answer."""

    def is_refused(some: Sequence[Task]) -> bool:
        wrong = _judge(model, some, end)
        return wrong is not None and wrong.kind == REFUSED

    if len(tasks) > MOST_SHRUNK or not is_refused(tasks):
        wrong = _judge(model, tasks, end)
        return None if wrong is UNSURE else wrong
    needed = fewest([task for task in tasks if task.call <= end], is_refused)
    wrong = _judge(model, needed, end)
    assert wrong is not None
    others = [task for task in needed if task.at != wrong.tasks[0].at]
    return Contradiction(REFUSED, (*wrong.tasks, *others), wrong.value)


def _judge(model: Model, tasks: Sequence[Task], end: int) -> Contradiction | None:
    """Why the prefix up to rank `end` has no order, None where it has one, or UNSURE."""
    known = [task for task in tasks if task.call <= end]
    versions = _Versions(*model.initial())
    for task in known:
        if task.ret > end:
            versions.unsure(task)
        elif wrong := versions.sure(task):
            return wrong
    chain = versions.chain
    if chain.top() - chain.first > len(known):
        return Contradiction(PHANTOM, (chain.highest(),), chain.top())
    return versions.fill() or ordered(chain) or versions.refuse()


class _Versions:
    """The operations of a prefix by the versions that they made or saw: the places of `chain`."""

    def __init__(self, value: Any, version: int) -> None:
        self.chain = Chain({}, {}, version)
        self._values: dict[int, Any] = {version: value}
        self._whose: dict[int, Task] = {}  # who told the value of a version
        self._maybe: dict[int, list[Task]] = {}  # what can have made only this version, by call
        self._spare: dict[Any, list[Task]] = {}  # writes without an answer by value, by call
        self._left: list[Task] = []  # those of them that no version needs, the last call first
        self._refused: dict[int, list[Task]] = {}  # by the version that was not there
        self._bounds: dict[int, int] = {}

    def sure(self, task: Task) -> Contradiction | None:
        """Part 1: sort in an operation that was answered."""
        chain, version = self.chain, _version(task)
        if version is None:
            if task.f == "refused":
                self._refused.setdefault(task.value[0], []).append(task)
            return None
        if task.f in ("write", "cas"):
            if not may_answer((task.written, version), task.result):
                return Contradiction(MISTOLD, (task,), version)
            if version <= chain.first:
                return Contradiction(PHANTOM, (task,), version)
            if (maker := chain.writers.setdefault(version, task)) is not task:
                return Contradiction(DOUBLED, (maker, task), version)
            return self._told(version, task.written, task)
        if task.f == "refused" and version == task.value[0]:
            return Contradiction(MISTOLD, (task,), version)
        if version < chain.first:
            return Contradiction(PHANTOM, (task,), version)
        chain.readers.setdefault(version, []).append(task)
        return self._told(version, task.result[0], task) if is_pair(task.result) else None

    def _told(self, version: int, value: Any, task: Task) -> Contradiction | None:
        """An operation says that a version has this value."""
        if version not in self._values:
            self._values[version], self._whose[version] = value, task
        elif not same(self._values[version], value):
            whose = self._whose.get(version)
            return Contradiction(PARTED, (whose, task) if whose else (task,), version)
        return None

    def unsure(self, task: Task) -> None:
        """Sort in an operation that may not have happened."""
        if task.f not in ("write", "cas"):
            return
        if (version := _version(task)) is None:
            self._spare.setdefault(tag(task.value), []).append(task)
        elif may_answer((task.written, version), task.result):
            self._maybe.setdefault(version, []).append(task)

    def fill(self) -> Contradiction | None:
        """Part 2: find who made the versions of which no answer tells."""
        makers, values = self.chain.writers, self._values
        bounds = self._bounds = self.chain.bounds()
        for version, tasks in self._maybe.items():
            for task in tasks:
                fits = version not in values or same(values[version], task.written)
                if fits and task.call <= bounds.get(version, -1):
                    makers.setdefault(version, task)
        gaps = sorted(bounds.keys() - makers.keys())
        for version in (gap for gap in gaps if gap in values):
            writes = self._spare.get(tag(values[version]), [])
            in_time = bisect_right(writes, bounds[version], key=lambda t: t.call)
            if not in_time:
                return Contradiction(PHANTOM, (self._whose[version],), version)
            makers[version] = writes.pop(in_time - 1)
        self._left = sorted((t for ts in self._spare.values() for t in ts), key=lambda t: -t.call)
        for version in (gap for gap in gaps if gap not in values):
            if not self._left or self._left[-1].call > bounds[version]:
                seers = self.chain.readers.get(version) or [self.chain.highest()]
                return Contradiction(PHANTOM, (seers[0],), version)
            makers[version] = self._left.pop()
        return None

    def refuse(self) -> Contradiction | None:
        """Part 4: a refusal that says nothing but that the version differed, where it did not; None
        if all can be placed. `fill` must have been done, and the order be right."""
        chain, top = self.chain, self.chain.top()
        begun, low, version = [-1], -1, chain.first
        while self._refused:
            refused = self._refused.get(version, ())
            begun = _useful(begun, refused)
            if version >= top and _over(begun[-1], refused) == FOREVER:
                break
            if version >= top and not self._more(version + 1):
                return self._impossible_refusal(version, begun[-1])
            seers = chain.readers.get(version, ())
            low = max(low, chain.writers[version + 1].call, *(t.call for t in seers))
            calls = [t.call for t in self._refused.get(version + 1, ())]
            starts = set()
            for x in begun:
                earliest = max(x, low)
                last = min(self._bounds.get(version + 1, FOREVER), _over(x, refused))
                starts |= {y for y in (earliest, *calls) if earliest <= y < last}
            if not starts:
                return self._impossible_refusal(version, begun[-1])
            begun, version = sorted(starts), version + 1
        return None

    def _more(self, version: int) -> bool:
        """Let one version more be made, by what was called first."""
        able = [*self._maybe.get(version, ())[:1], *self._left[-1:]]
        if not able:
            return False
        task = self.chain.writers[version] = min(able, key=lambda t: t.call)
        if self._left and task is self._left[-1]:
            self._left.pop()
        return True

    def _impossible_refusal(self, version: int, begun: int) -> Contradiction:
        """The refusal that returned first of those called after a version began; else one that
        kept an earlier version from being there. UNSURE if there are writes without an answer."""
        if self._spare:
            return UNSURE
        late = [t for t in self._refused.get(version, ()) if t.call > begun]
        some = late or [t for ts in self._refused.values() for t in ts]
        return Contradiction(REFUSED, (min(some, key=lambda t: t.ret),), version)


def _version(task: Task) -> int | None:
    """The version that an operation made or saw, None where that is not known."""
    version: int | None = task.value[0] + 1 if task.f == "cas" else version_in(task.result)
    return version


def _over(begun: int, refused: Sequence[Task]) -> int:
    """By when a version that began just after a moment must be over."""
    return min((t.ret for t in refused if t.call > begun), default=FOREVER)


def _useful(begun: Sequence[int], refused: Sequence[Task]) -> list[int]:
    """The beginnings of which each leaves more time than the ones before it."""
    useful: list[int] = []
    for x in begun:
        if not useful or _over(x, refused) > _over(useful[-1], refused):
            useful.append(x)
    return useful
