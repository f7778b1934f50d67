"""Registers in which no value is written twice: whether there is an order, and why not.

The rules are in blocks.py, and for refusals that do not say what they saw in refused_cas.py. This
file asks them about prefixes, and finds the operations that contradict one another.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.arrays import Speed, as_list
from weaklink.checker.linearizability.encode.operations import (
    CAS,
    FOREVER,
    READ,
    REFUSED,
    WRITE,
    Task,
    until,
)
from weaklink.checker.linearizability.encode.register_values import (
    INITIAL,
    Columns,
    Values,
    prepare,
)
from weaklink.checker.linearizability.monitors import failed_cas, register_zones
from weaklink.checker.linearizability.monitors.bad_prefix import ALL, UNDECIDED, First, first_of
from weaklink.checker.linearizability.monitors.register_zones import (
    NEEDED,
    UNNEEDED,
    UNWRITTEN,
    Blocks,
    Fault,
)
from weaklink.checker.models.base import Model
from weaklink.checker.models.register import CasRegister, Register

PHANTOM = "phantom"
IMPOSSIBLE = "impossible refusal"
DOUBLE_CAS = "double cas"
CAS_CYCLE = "cas cycle"
INSIDE = "order inside a block"
BETWEEN = "order between blocks"
KEPT = "refused though its value was there"

WORK = 2  # microseconds that Python takes to judge a task
SOON = 63  # ranks within which the operations that are under way have mostly returned
MOST_REFUSALS = 50  # refusals for which all other blocks are looked at


class Conflict(Struct, frozen=True):
    """A contradiction whose `tasks` are places in the tasks of its `values`.

    `first` and `second` are pairs in real time: one task returned before the other was called. For
    BETWEEN and INSIDE, the values that they belong to force the opposite order. For KEPT, `first`
    is a task that needs the value, and the refusal. `second` is the refusal, and a task that comes
    no later than the value's end; it is empty where nothing else could come before the refusal
    returned. The `proof` saw what tasks without an answer did, so these took effect.
    """

    kind: str
    tasks: tuple[int, ...]
    first: tuple[int, ...] = ()
    second: tuple[int, ...] = ()
    proof: tuple[int, ...] = ()
    values: Any = None

    @property
    def places(self) -> list[int]:
        """The tasks and the proof, by call."""
        return sorted({*self.tasks, *self.proof})

    @property
    def is_forced(self) -> bool:
        """Whether it is a cycle of edges that the operations at their ends force, whatever else
        there is. Then what contradicts itself alone does so among all."""
        return bool(self.second) or self.kind in (DOUBLE_CAS, CAS_CYCLE, INSIDE)


def is_fit(model: Model, tasks: Sequence[Task]) -> bool:
    """Whether it is a register. Whether its values are unique only shows once they are numbered."""
    return type(model) in (Register, CasRegister)


def first_violation(model: Model, tasks: Sequence[Task]) -> First:
    """The rank of the return that ends the shortest prefix with a violation, or None. UNDECIDED
    where a value is written twice, or what was refused can be placed in too many ways."""
    if (values := prepare(model, tasks)) is None:
        return UNDECIDED
    return (yield from first_of(partial(_violated, values), values.ranks))


def violation(model: Model, tasks: Sequence[Task], end: int) -> Conflict | None:
    """Why the prefix up to rank `end` has no order, with few operations. None where it has one, or
    where only a search can say that it has none."""
    values = prepare(model, tasks)
    conflict = _Prefix(values, end).conflict() if values else None
    return conflict and _smallest(conflict, end)


def _judged(values: Values, end: int) -> tuple[Columns, int, Blocks, Fault]:
    """Judge a prefix: the tasks, the end in their ranks, the blocks, and what is wrong."""
    speed = Speed(register_zones.judge, WORK * len(values.tasks))
    tasks = Columns(*map(speed.of, (values.call, values.ret, values.kind, values.old, values.new)))
    found = Blocks(*map(speed.empty, register_zones.sizes(values.count, len(values.ranks))))
    last = bisect_right(values.ranks, end) - 1
    return tasks, last, found, speed.run(register_zones.judge, tasks, last, found)


def _violated(values: Values, end: int) -> int | range | None:
    """Judge a prefix for `first_of`."""
    tasks, last, found, (kind, seen, _, _) = _judged(values, end)
    if kind != register_zones.FINE:
        return values.ranks[seen] if seen < last else end
    stuck = failed_cas.place(tasks, last, found) if values.refused else failed_cas.PLACED
    if stuck >= 0:  # a little early, since the sweep knows of later answers
        return range(stuck, stuck + SOON)
    return None if stuck == failed_cas.PLACED else UNDECIDED


class _Prefix:
    """A prefix that was judged, and the operations behind what is wrong with it. Tasks are places
    in Values.tasks, -1 for none, and `_rets` has FOREVER for what had not returned."""

    def __init__(self, values: Values, end: int) -> None:
        tasks, last, found, self._fault = _judged(values, end)
        known = bisect_right(tasks.call, last)
        self._calls, rets, self._kind, self._old, self._new = (as_list(it[:known]) for it in tasks)
        self._rets = [ret if ret <= last else FOREVER for ret in rets]
        self._blocks = Blocks(*map(as_list, found))
        self._values, self._writer = values, self._blocks.writer

    def conflict(self) -> Conflict | None:
        """What is wrong, unless only the search of refused_cas.py can say that."""
        found = self._broken_rule() or (self._values.refused and self._misplaced_refusal())
        return replace(found, values=self._values) if found else None

    def _broken_rule(self) -> Conflict | None:
        kind, _, a, b = self._fault
        if kind == register_zones.IMPOSSIBLE:
            return Conflict(IMPOSSIBLE, (a,))
        if kind == register_zones.PHANTOM:
            path = [a]
            while (writer := self._writer[self._old[path[-1]]]) >= 0:
                path.append(writer)
            return Conflict(PHANTOM, tuple(path))
        if kind == register_zones.DOUBLE_CAS:
            tasks = [i for i in (self._writer[self._old[a]], a, b) if i >= 0]
            return Conflict(DOUBLE_CAS, tuple(tasks), proof=self._proof(a, b))
        if kind == register_zones.INSIDE:
            return self._inside(a)
        if kind == register_zones.BETWEEN:
            return self._clash(self._called_at(a), self._called_at(b))
        return self._cycle() if kind == register_zones.CAS_CYCLE else None

    def _called_at(self, rank: int) -> int:
        return bisect_left(self._calls, rank)

    def _returning_at(self, rank: int) -> int:
        return self._rets.index(rank) if rank >= 0 else -1

    def _value(self, i: int) -> int:
        """The value that a task belongs to: what it read, or what it wrote."""
        return self._new[i] if self._new[i] >= 0 else self._old[i]

    def _own_writer(self, i: int) -> int:
        """The writer of the value that a task belongs to."""
        return self._writer[self._value(i)] if i >= 0 else -1

    def _chain(self, value: int) -> Iterator[int]:
        """A value and those that follow it."""
        while value >= 0:
            yield value
            value = self._blocks.after[value]

    def _path(self, value: int, last: int) -> list[int]:
        """The compare-and-sets that lead from one value to another of its chain, if any do."""
        writers = []
        for later in self._chain(value):
            writers.append(self._writer[later])
            if later == last:
                return writers[1:]
        return []

    def _proof(self, *unsure: int) -> tuple[int, ...]:
        """Why tasks took effect that may have no answer: who saw that, and who saw that one."""
        witnesses: dict[int, None] = {}
        for i in unsure:
            while self._rets[i] == FOREVER:
                i = self._blocks.by[self._new[i]]
                witnesses[i] = None
        return tuple(i for i in witnesses if i not in unsure)

    def _proofs(self, core: Iterable[int]) -> tuple[int, ...]:
        return self._proof(*[i for i in core if self._rets[i] == FOREVER])

    def _inside(self, value: int) -> Conflict:
        """The writer or a reader of a value returned before something earlier in its chain was
        called."""
        later, call = self._writer[value], self._blocks.before[value]
        if self._rets[later] > call:
            call = max(call, self._calls[later])
            reads = (i for i, kind in enumerate(self._kind) if kind == READ)
            later = next(i for i in reads if self._old[i] == value and self._rets[i] < call)
        earlier = self._called_at(call)
        chain = self._own_writer(earlier), *self._path(self._value(earlier), value)
        core = dict.fromkeys(i for i in (*chain, earlier, later) if i >= 0)
        return Conflict(INSIDE, tuple(core), (later, earlier), proof=self._proofs(core))

    def _cycle(self) -> Conflict:
        """A compare-and-set that is in no block follows from itself."""
        state, block = self._blocks.state, self._blocks.block
        value = next(new for new in self._new if new >= 0 > block[new] and state[new] == NEEDED)
        i, path = self._writer[value], []
        while i not in path:
            path.append(i)
            i = self._writer[self._old[i]]
        cycle = path[path.index(i) :][::-1]
        if any(self._rets[j] != FOREVER for j in cycle):
            return Conflict(CAS_CYCLE, tuple(cycle))
        by = next(by for j in cycle if (by := self._blocks.by[self._new[j]]) not in cycle)
        return Conflict(CAS_CYCLE, tuple(cycle), proof=(by, *self._proof(by)))

    def _clash(self, late_a: int, late_b: int) -> Conflict:
        """Two blocks, each before the other in real time. These tasks are their last calls."""
        early_a, early_b = (
            self._returning_at(self._blocks.start[self._blocks.block[self._value(late)]])
            for late in (late_a, late_b)
        )
        first, second = self._plainest(early_a, late_b), self._plainest(early_b, late_a)
        core: dict[int, None] = {}
        for i, j in ((first[0], second[1]), (second[0], first[1])):
            ends = [x for x in (i, j) if x >= 0]
            one, other = self._value(ends[0]), self._value(ends[-1])
            joined = self._path(one, other) or self._path(other, one)
            core |= {x: None for x in (*map(self._own_writer, ends), *ends, *joined) if x >= 0}
        return Conflict(BETWEEN, tuple(core), first, second, self._proofs(core))

    def _plainest(self, early: int, late: int) -> tuple[int, int]:
        """A pair in real time from one block to another: the writers themselves if that is one,
        since a reader would be one operation more to explain."""
        for a in (self._own_writer(early), early):
            for b in (self._own_writer(late), late):
                if a >= 0 and b >= 0 and self._rets[a] < self._calls[b]:
                    return a, b
        return early, late

    def _misplaced_refusal(self) -> Conflict | None:
        """A refusal whose value was certainly there all the time, where nothing else is wrong.

        The value had to be there before the refusal was called, since an operation of it, or of a
        later value of its chain, had returned by then. And it was still there when the refusal
        returned: an operation of it or of an earlier value, or the next of the chain, was called
        only after that; or nothing at all could come in between. Where neither holds, refusals
        exclude one another, which only the search of refused_cas.py can say.
        """
        calls, rets, old = self._calls, self._rets, self._old
        refused = [
            i
            for i, kind in enumerate(self._kind)
            if kind == REFUSED and rets[i] != FOREVER and self._blocks.state[old[i]] != UNWRITTEN
        ]
        refused.sort(key=lambda i: -rets[i])
        come = self._come()
        for i in refused:
            if come.get(old[i], FOREVER) < calls[i] and rets[i] < self._stays(old[i]):
                return self._kept(i, come[old[i]], self._called_at(self._stays(old[i])))
        for i in refused[:MOST_REFUSALS]:
            if come.get(old[i], FOREVER) < calls[i] and self._is_last(old[i], rets[i]):
                return self._kept(i, come[old[i]], None)
        return None

    def _come(self) -> dict[int, int]:
        """By when each needed value has come, for certain."""
        come, firsts = {}, self._blocks.firsts
        for first in firsts[: firsts.index(-1)]:
            rank = FOREVER
            for value in reversed(list(self._chain(first))):
                rank = come[value] = min(rank, self._blocks.latest[value])
        return come

    def _stays(self, value: int) -> int:
        """Until when a needed value stays, for certain."""
        found, after = self._blocks, self._blocks.after[value]
        replaced = self._calls[self._writer[after]] if after >= 0 else -1
        return max(found.before[value], found.earliest[value], replaced)

    def _is_last(self, value: int, ret: int) -> bool:
        """Whether nothing could come after a value and before rank `ret`: each other block comes
        before its own in real time, or was called later."""
        found, own = self._blocks, self._blocks.block[value]
        for i in range(bisect_left(self._calls, ret)):
            new = self._new[i]
            if self._kind[i] == CAS and self._old[i] == value:
                return False
            is_other = self._kind[i] == WRITE and new != own
            if is_other and (found.state[new] == UNNEEDED or found.start[new] > found.end[own]):
                return False
        return found.after[value] < 0  # type: ignore[no-any-return]

    def _kept(self, refused: int, come: int, late: int | None) -> Conflict:
        """A refusal whose value had come by that rank, and stayed until the call of `late`."""
        old, early = self._old[refused], self._returning_at(come)
        writer = self._writer[old]
        if writer >= 0 and self._rets[writer] < self._calls[refused]:
            early = writer  # the plainest reason
        tasks: list[int] = []
        for i in (early, late):
            if i is not None and i >= 0:
                value = self._value(i)
                tasks += self._writer[value], *self._path(value, old), *self._path(old, value), i
        core = dict.fromkeys(i for i in (*tasks, writer, refused) if i >= 0)
        second = () if late is None else (refused, late)
        return Conflict(KEPT, tuple(core), (early, refused), second, self._proofs(core))


# The fewest operations that contradict one another, and how to judge them alone.

MOST = 16  # operations of a core that is cut off from its chain, and made smaller all the same
LONGEST = 400  # operations of a core with its chains


def standalone(conflict: Conflict, end: int, places: Sequence[int] | None = None) -> list[Task]:
    """The operations of a conflict (or those at `places`), by call, such that they can be judged
    by themselves: their chain may have begun before, so a compare-and-set whose value nothing of
    them wrote is taken as a write, or, where it matters that the chain began with the initial
    value, as one of that. What contradicts itself then, does so with the comparison."""
    values, places = conflict.values, conflict.places if places is None else places
    writer = {values.new[i]: i for i in places if values.new[i] >= 0}
    first = _from_initial(conflict, writer)
    tasks = []
    for i in places:
        task = values.tasks[i]
        is_cut = values.kind[i] == CAS and values.old[i] not in (INITIAL, *writer)
        if is_cut and i == first:
            task = replace(task, value=(values.model.initial()[0], task.written))
        elif is_cut and conflict.kind != PHANTOM:
            task = replace(task, f="write", value=task.written)
        tasks.append(task)
    return list(until(tasks, end))


def _from_initial(conflict: Conflict, writer: dict[int, int]) -> int:
    """The compare-and-set with which the initial block's chain begins among the operations, where
    the conflict rests on that block's being first; else -1."""
    values, last = conflict.values, -1
    if conflict.second and min(conflict.first[0], conflict.second[0]) < 0:
        i = (conflict.second if conflict.first[0] < 0 else conflict.first)[1]
        value = values.new[i] if values.new[i] >= 0 else values.old[i]
        while value in writer and values.kind[writer[value]] == CAS:
            last = writer[value]
            value = values.old[last]
    return last


def _smallest(conflict: Conflict, end: int) -> Conflict:
    """A conflict of the same kind among as few of its operations as can be, if it is forced."""
    if not conflict.is_forced and conflict.kind != KEPT:
        return conflict
    whole = _grounded(conflict)
    conflict = whole or conflict
    if not conflict.is_forced or not (whole or len(conflict.places) <= MOST):
        return conflict

    def among(some: list[int]) -> Conflict | None:
        return _alone(conflict, _drop_unwritten(conflict.values, some) if whole else some, end)

    kept = fewest(conflict.places, lambda some: among(some) is not None)
    smaller = among(kept) if kept != conflict.places else None
    return (whole and smaller and _grounded(smaller)) or smaller or conflict


def _grounded(conflict: Conflict) -> Conflict | None:
    """Add the writes that the conflict's compare-and-sets follow from, back to a plain write or to
    the initial value: without them a compare-and-set would seem to be what is wrong. None where the
    chains are too long for that."""
    values, core = conflict.values, set(conflict.places)
    writer = {new: i for i, new in enumerate(values.new) if new >= 0}
    for i in conflict.places:
        while values.kind[i] == CAS and (i := writer.get(values.old[i], i)) not in core:
            core.add(i)
            if len(core) > LONGEST:
                return None
    return replace(conflict, tasks=(*sorted(core.difference(conflict.places)), *conflict.tasks))


def _drop_unwritten(values: Values, places: list[int]) -> list[int]:
    """Leave out the tasks that saw a value which none of the tasks left has written."""
    while True:
        written = {INITIAL, *(values.new[i] for i in places)}
        left = [i for i in places if values.kind[i] not in (READ, CAS) or values.old[i] in written]
        if left == places:
            return left
        places = left


def _alone(conflict: Conflict, places: Sequence[int], end: int) -> Conflict | None:
    """The conflict among some of the tasks alone, if it is of the same kind and forced."""
    part = prepare(conflict.values.model, standalone(conflict, end, places))
    again = _Prefix(part, ALL).conflict() if part else None
    if again is None or again.kind != conflict.kind or not again.is_forced:
        return None
    tasks, first, second, proof = (
        tuple(places[i] if i >= 0 else i for i in some)
        for some in (again.tasks, again.first, again.second, again.proof)
    )
    return Conflict(conflict.kind, tasks, first, second, proof, conflict.values)
